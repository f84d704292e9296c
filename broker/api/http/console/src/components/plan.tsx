// Shows the broker's plan for a change, and confirms exactly that plan. The pages have no rules of their own.
import type { ComponentChildren } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { ApiError, messageOf, send, sentenceOf } from "../api";
import { count } from "../format";
import type { Change, ChangesReply, OffsetChange, Plan } from "../types";
import { Message } from "./findings";
import { type Closable, Dialog, Opener, type Values } from "./forms";
import { Input, type Parent, Problem } from "./parts";
import { type Column, PAGE_ROWS, Pager, Table } from "./table";

/** A message in which every field with a default value may be left out. */
export type Draft<Value> = Value extends object ? { [Name in keyof Value]?: Draft<Value[Name]> } : Value;

export type Changes = Draft<Change>[];

export const planChanges = async (changes: Changes): Promise<Plan[]> =>
  (await send<ChangesReply>("PUT", "plan", {}, { changes })).plans;

/** Makes changes, and returns the broker's report. If only a part is made, the error says which. */
export async function applyChanges(changes: Changes): Promise<string> {
  const { plans } = await send<ChangesReply>("PUT", "changes", {}, { changes });
  const report = plans.flatMap((it) => (it.outcome === "SKIPPED" ? [] : it.summary));
  const failure = plans.find((it) => it.error);

  if (failure) {
    const done = plans.filter((it) => it.outcome === "DONE" || it.offsets.some((part) => part.outcome === "DONE"));
    throw new Error([...done.map((it) => it.summary), sentenceOf(failure.error!.message)].join(" "));
  }

  return report.length > REPORTED_MAX ? `${report[0]} And ${report.length - 1} more.` : report.join(" ");
}

export const confirmPlans = (plans: Plan[]): Promise<string> => applyChanges(plans.map((it) => it.change!));

export const needsReview = (plans: Plan[]): boolean => plans.some((it) => it.losses.length || it.warnings.length);

interface PlanProps extends Parent {
  title: string;
  /** The label of the button that makes the change. */
  confirm: string;
  changes: (values: Values) => Changes;
  /** When the plan is shown: as the dialog opens, after Preview, or by default only if it has a loss or a warning. */
  preview?: "open" | "button";
  isDestructive?: boolean;
  /** A name that the user must type before a loss. */
  typedName?: string;
  /** The last column of the plan's offsets. */
  offsetColumn?: Column<OffsetChange>;
  /** Runs after an attempt, which may have made a part of the change. */
  onAttempt?: () => void;
  onDone?: (values: Values) => void;
}

/** A dialog whose children are the fields of a change. Any edit discards the plan. */
export function PlanDialog(props: PlanProps & Closable) {
  const { title, confirm, changes, preview, isDestructive, typedName, children, close } = props;
  const [plans, setPlans] = useState<Plan[]>();
  const [error, setError] = useState<string>();
  const edits = useRef(0);
  const hasLoss = !!plans?.some((it) => it.losses.length);

  useEffect(() => {
    if (preview === "open") planChanges(changes(() => "")).then(setPlans, (failure) => setError(messageOf(failure)));
  }, []);

  async function submit(values: Values) {
    const editsBefore = edits.current;
    const current = plans ?? (await planChanges(changes(values)));
    if (edits.current !== editsBefore) return;
    if (!plans && (preview || needsReview(current))) return setPlans(current);
    if (typedName && hasLoss && values("confirmation").trim() !== typedName)
      throw new Error("Nothing was deleted: the name does not match.");

    try {
      const report = await confirmPlans(current);
      props.onDone?.(values);
      return report;
    } catch (failure) {
      if (failure instanceof ApiError && failure.status === 409) setPlans(await planChanges(changes(values)));
      throw failure;
    } finally {
      props.onAttempt?.();
    }
  }

  function discard() {
    edits.current++;
    setPlans(undefined);
  }

  return (
    <Dialog
      title={title}
      confirm={preview === "button" && !plans ? "Preview" : confirm}
      isDestructive={hasLoss || (isDestructive && (!!plans || !preview))}
      isDisabled={preview === "open" && !plans}
      submit={submit}
      close={close}
    >
      <div class="fields" onInput={discard}>
        {children}
      </div>
      <div class="fields" role="status">
        {plans && <PlanSummary plans={plans} />}
      </div>
      {plans?.map((it) => it.offsets.length > 0 && <Offsets offsets={it.offsets} last={props.offsetColumn} />)}
      {typedName && hasLoss && <Input label={`Type ${typedName} to confirm`} name="confirmation" required />}
      <Problem text={error} />
    </Dialog>
  );
}

/** A button that opens a `PlanDialog`. */
export function PlanAction(props: Omit<PlanProps, "title" | "confirm"> & ButtonProps) {
  const { label, of, kind, isHidden, title = label, confirm = label, ...rest } = props;
  const dialog = (close: () => void): ComponentChildren => (
    <PlanDialog title={title} confirm={confirm} isDestructive={kind === "danger"} close={close} {...rest} />
  );
  return <Opener label={label} of={of} kind={kind} isHidden={isHidden} dialog={dialog} />;
}

interface ButtonProps {
  isHidden?: boolean;
  label: string;
  of?: string;
  kind?: "primary" | "danger";
  title?: string;
  confirm?: string;
}

function PlanSummary({ plans }: { plans: Plan[] }) {
  const notes = (kind: string, texts: string[]) =>
    [...new Set(texts)].slice(0, PAGE_ROWS).map((text) => (
      <div key={text} class={`note ${kind}`}>
        <Message text={text} />
      </div>
    ));

  // A deletion's loss already says what its summary does.
  const hasSummary = (plan: Plan) => !plan.losses.length || plan.change?.alter_topic || plan.change?.alter_group;

  return (
    <>
      {plans.map((it) => hasSummary(it) && <Message key={it.summary} text={it.summary} />)}
      {notes(
        "bad",
        plans.flatMap((it) => it.losses),
      )}
      {notes(
        "warn",
        plans.flatMap((it) => it.warnings),
      )}
    </>
  );
}

function Offsets({ offsets, last }: { offsets: OffsetChange[]; last?: Column<OffsetChange> }) {
  const [page, setPage] = useState(0);

  return (
    <>
      <Table
        label="Preview"
        rows={offsets.slice(page * PAGE_ROWS, (page + 1) * PAGE_ROWS)}
        rowKey={(it) => `${it.topic}/${it.partition}`}
        columns={[
          { title: "Partition", kind: "wide", cell: (it) => `${it.topic}/${it.partition}` },
          { title: "Current offset", kind: "number", cell: (it) => count(it.from) },
          { title: "New offset", kind: "number", cell: (it) => <b>{count(it.to)}</b> },
          last,
        ]}
      />
      <Pager label="Partitions" total={offsets.length} page={page} onPage={setPage} />
    </>
  );
}

/** Reads the position and the partition of a dialog that has the fields `position`, `offset`, `time` or `shift`. */
export function selectionOf(topics: string[], values: Values) {
  const positions: Record<string, object> = {
    start: { start: true },
    end: { end: true },
    offset: { offset: Number(values("offset")) },
    time: { time_ms: Math.max(0, Date.parse(values("time"))) },
    shift: { shift: Number(values("shift")) },
  };

  return { topics, partitions: values("partition") ? [Number(values("partition"))] : [], ...positions[values("position")] };
}

const REPORTED_MAX = 2;
