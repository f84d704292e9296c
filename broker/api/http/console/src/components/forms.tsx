// Forms, and the dialogs in which users enter and confirm actions.

import type { ComponentChildren } from "preact";
import { useId, useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import { messageOf, refreshViews } from "../api";
import { notify, type Parent, Problem } from "./parts";

/** Returns the value of a form's field, or an empty string if the form has no such field. */
export type Values = (name: string) => string;

/** Runs an action. A returned text reports success and closes the dialog; without one, the dialog stays open. */
export type Submit = (values: Values) => Promise<string | void> | string | void;

interface FormProps extends Parent {
  id?: string;
  class?: string;
  submit: Submit;
  buttons?: ComponentChildren;
  onDone?: () => void;
  onInput?: () => void;
}

export function Form({ submit, buttons, onDone, children, ...rest }: FormProps) {
  const [error, setError] = useState<string>();
  const [isBusy, setBusy] = useState(false);
  async function run(data: FormData) {
    setError(undefined);
    setBusy(true);
    try {
      const outcome = await submit((name) => (data.get(name) as string | null) ?? "");
      if (outcome) {
        onDone?.();
        notify(outcome);
        refreshViews();
      }
    } catch (failure) {
      setError(messageOf(failure));
    } finally {
      setBusy(false);
    }
  }
  return (
    <form
      {...rest}
      aria-busy={isBusy}
      onSubmit={(event) => {
        event.preventDefault();
        if (!isBusy) void run(new FormData(event.currentTarget, event.submitter));
      }}
    >
      {children}
      <Problem text={error} />
      {buttons && <div class="actions">{buttons}</div>}
    </form>
  );
}

export interface Closable {
  close: () => void;
}

interface DialogProps extends Parent, Closable {
  title: string;
  submit: Submit;
  /** The label of the submit button. */
  confirm: string;
  /** The label of the button that closes the dialog. */
  dismissal?: string;
  isDestructive?: boolean;
  isDisabled?: boolean;
  moreButtons?: ComponentChildren;
  onInput?: () => void;
}

export function Dialog({
  title,
  submit,
  confirm,
  dismissal = "Cancel",
  isDestructive,
  isDisabled,
  moreButtons,
  onInput,
  close,
  children,
}: DialogProps) {
  const [dialog, id] = [useRef<HTMLDialogElement>(null), useId()];
  useLayoutEffect(() => dialog.current?.showModal(), []);
  // The element's own `close` returns the focus to the button that opened the dialog.
  const dismiss = () => dialog.current?.close();
  const buttons = (
    <>
      <button type="button" onClick={dismiss}>
        {dismissal}
      </button>
      {moreButtons}
      <button class={isDestructive ? "destructive" : "primary"} disabled={isDisabled}>
        {confirm}
      </button>
    </>
  );
  return (
    <dialog ref={dialog} aria-labelledby={id} onClose={close}>
      <h2 id={id}>{title}</h2>
      <Form submit={submit} buttons={buttons} onDone={dismiss} onInput={onInput}>
        {children}
      </Form>
    </dialog>
  );
}

/** Returns a signal that ends a dialog's work when the dialog closes. */
export function useClosing(): AbortSignal {
  const controller = useMemo(() => new AbortController(), []);
  // The cleanup of `useEffect` would wait for the next paint, and the work could send another change until then.
  useLayoutEffect(() => () => controller.abort(), []);

  return controller.signal;
}

interface OpenerProps {
  label: string;
  /** The resource, which screen readers add to the label of a button in a table row. */
  of?: string;
  kind?: "primary" | "danger";
  /** Hides the button, but not a dialog that is open. */
  isHidden?: boolean;
}

/** A button that opens a dialog. */
export function Opener({
  label,
  of,
  kind,
  isHidden,
  dialog,
}: OpenerProps & { dialog: (close: () => void) => ComponentChildren }) {
  const [isOpen, setOpen] = useState(false);
  return (
    <>
      {!isHidden && (
        <button type="button" class={kind} aria-label={of && `${label} ${of}`} onClick={() => setOpen(true)}>
          {label}
        </button>
      )}
      {isOpen && dialog(() => setOpen(false))}
    </>
  );
}

/** A button whose action runs after the user has filled in or confirmed a dialog. */
export function Action({
  label,
  of,
  kind,
  title,
  confirm,
  ...rest
}: OpenerProps & Parent & { title?: string; confirm?: string; isDisabled?: boolean; submit: Submit }) {
  const dialog = (close: () => void) => (
    <FrozenDialog title={title ?? label} confirm={confirm ?? label} isDestructive={kind === "danger"} close={close} {...rest} />
  );
  return <Opener label={label} of={of} kind={kind} dialog={dialog} />;
}

/** The page refreshes behind a dialog, but the user must confirm the action that they chose. */
function FrozenDialog(props: DialogProps) {
  const [opened] = useState(props);
  return <Dialog {...opened} />;
}

/** Parses lines of the form `NAME=VALUE`. */
export function pairs(text: string): [string, string][] {
  const lines = text.split(/\r?\n/).filter((line) => line.trim());
  return lines.map((line) => {
    const at = line.indexOf("=");
    if (at < 1) throw new Error(`"${line}" must have the form NAME=VALUE.`);
    return [line.slice(0, at).trim(), line.slice(at + 1)];
  });
}
