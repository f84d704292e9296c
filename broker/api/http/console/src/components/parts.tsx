// Small components that all pages use.

import { type ComponentChildren, createContext, type InputHTMLAttributes, type JSX, type TextareaHTMLAttributes } from "preact";
import { useContext, useId } from "preact/hooks";
import type { View } from "../api";
import { localTime, NONE, zonedTime } from "../format";

export interface Parent {
  children?: ComponentChildren;
}

/** The parts of the address after the section: `#/topics/NAME/TAB`. */
export interface PageProps {
  name: string;
  tab?: string;
}

export const href = (...parts: (string | number)[]): string => `#/${parts.map(encodeURIComponent).join("/")}`;

export function navigate(...parts: (string | number)[]): void {
  location.hash = href(...parts);
}

/** Shows the outcome of an action for a few seconds, and announces it to screen readers. */
export function notify(text: string): void {
  dispatchEvent(new CustomEvent("notice", { detail: text }));
}

export const LinkTo = ({ section, name }: { section: string; name: string }) => <a href={href(section, name)}>{name}</a>;

export const Badge = ({ kind, children }: Parent & { kind?: "good" | "warn" | "bad" | "info" }) => (
  <span class={`badge ${kind ?? ""}`}>{children}</span>
);

export const Note = ({ children }: Parent) => <p class="note">{typeof children === "string" ? withCode(children) : children}</p>;

/** Shows the commands and names that a message has in backticks as code. */
export const withCode = (text: string) => text.split(/`([^`]+)`/).map((piece, nth) => (nth % 2 ? <code>{piece}</code> : piece));

export const Problem = ({ text }: { text?: string }) =>
  text ? (
    <p class="note bad" role="alert">
      {withCode(text)}
    </p>
  ) : null;

/** The error of a view, or a placeholder while it loads. */
export const Status = ({ view }: { view: View<unknown> }) =>
  view.error || view.data ? <Problem text={view.error} /> : <p class="quiet">Loading…</p>;

export const Time = ({ ms }: { ms: number | null }) =>
  ms == null ? <>{NONE}</> : <time title={new Date(ms).toJSON()}>{localTime(ms)}</time>;

/** Shows only the time of day for today, and otherwise omits the milliseconds. */
export function ShortTime({ ms }: { ms: number }) {
  const text = localTime(ms);
  const isToday = text.startsWith(localTime(Date.now()).slice(0, 10));

  return <time title={new Date(ms).toJSON()}>{isToday ? text.slice(11) : text.slice(0, 19)}</time>;
}

export const ZonedTime = ({ ms }: { ms: number | null }) =>
  ms == null ? <>{NONE}</> : <time title={new Date(ms).toJSON()}>{zonedTime(ms)}</time>;

/** The content that follows a page's heading, such as the tabs of related sections. */
export const BelowHeading = createContext<ComponentChildren>(null);

interface HeadingProps extends Parent {
  title: string;
  parent?: [label: string, section: string];
  badges?: ComponentChildren;
}

/** A page's title, with its actions as children. */
export function Heading({ title, parent, badges, children }: HeadingProps) {
  return (
    <>
      <div class="heading">
        <div class="title">
          {parent && (
            <a class="parent" href={href(parent[1])}>
              {parent[0]}
            </a>
          )}
          <h1 tabIndex={-1}>{title}</h1>
          {badges}
        </div>
        <div class="actions">{children}</div>
      </div>
      {useContext(BelowHeading)}
    </>
  );
}

/** `isInline` puts the facts on one line, for a page whose list needs the height. */
export function Facts({ facts, isInline }: { facts: Record<string, ComponentChildren>; isInline?: boolean }) {
  return (
    <dl class={isInline ? "facts inline" : "facts"}>
      {Object.entries(facts).map(([label, value]) => (
        <div key={label}>
          <dt>{label}</dt>
          <dd>{value ?? NONE}</dd>
        </div>
      ))}
    </dl>
  );
}

export function Tabs({ base, tabs, current }: { base: string[]; tabs: Record<string, string>; current: string }) {
  return (
    <nav class="tabs" aria-label="Tabs">
      {Object.entries(tabs).map(([key, label]) => (
        <a key={key} href={href(...base, key)} aria-current={key === current ? "page" : undefined}>
          {label}
        </a>
      ))}
    </nav>
  );
}

interface FieldProps {
  label: string;
  hint?: string;
}

function Field({
  label,
  hint,
  control,
}: FieldProps & { control: (ids: { id: string; "aria-describedby"?: string }) => JSX.Element }) {
  const id = useId();
  return (
    <div class="field">
      <label for={id}>{label}</label>
      {control({ id, "aria-describedby": hint && `${id}-hint` })}
      {hint && <small id={`${id}-hint`}>{hint}</small>}
    </div>
  );
}

export const Input = ({ label, hint, ...rest }: FieldProps & InputHTMLAttributes) => (
  <Field label={label} hint={hint} control={(ids) => <input autocomplete="off" spellcheck={false} {...ids} {...rest} />} />
);

export const TextArea = ({ label, hint, ...rest }: FieldProps & TextareaHTMLAttributes) => (
  <Field label={label} hint={hint} control={(ids) => <textarea spellcheck={false} rows={3} {...ids} {...rest} />} />
);

interface SelectProps extends FieldProps {
  name?: string;
  /** The values, or the label of each value. */
  options: string[] | Record<string, string>;
  initial?: string;
  /** The chosen value, if the parent decides it. */
  value?: string;
  onChange?: (value: string) => void;
}

export function Select({ label, hint, name, options, initial, value: chosen, onChange }: SelectProps) {
  const pairs = Array.isArray(options) ? options.map((it) => [it, it]) : Object.entries(options);
  // The `selected` attribute only sets the default, so a live update does not undo the user's choice.
  const preselect = (option: HTMLOptionElement | null) => {
    if (option && option.value === initial && !option.defaultSelected) option.defaultSelected = true;
  };
  const control = (ids: object) => (
    <select {...ids} name={name} value={chosen} onChange={(event) => onChange?.(event.currentTarget.value)}>
      {pairs.map(([value, text]) => (
        <option key={value} value={value} ref={preselect}>
          {text}
        </option>
      ))}
    </select>
  );
  return <Field label={label} hint={hint} control={control} />;
}

export const Checkbox = ({ label, ...rest }: { label: string } & Omit<InputHTMLAttributes, "type" | "role" | "list">) => (
  <label class="checkbox">
    <input type="checkbox" {...rest} /> {label}
  </label>
);
