// Pauses, resumes, verifies and promotes a cluster link.

import { useState } from "preact/hooks";
import { get, type Listing, pause, send } from "../api";
import { Action, type Closable, Dialog, Opener, useClosing, type Values } from "../components/forms";
import { LinkProblems } from "../components/link-problems";
import { Input } from "../components/parts";
import { PAGE_ROWS, Table } from "../components/table";
import { Verdict } from "../components/verdict";
import { count, plural } from "../format";
import type {
  ComparisonOrder,
  ComparisonStep,
  LinkedPartition,
  LinkProblem,
  LinkRow,
  PromotionOrder,
  PromotionStep,
} from "../types";

export function LinkActions({ link }: { link: LinkRow }) {
  const { name, state, stopped } = link;
  const isOpen = state !== "ended";
  // The dialog lives here, because it must outlast its button, which disappears when the link ends.
  const [isPromoting, setPromoting] = useState(false);

  async function setPaused(method: "PUT" | "DELETE") {
    await send(method, "link-pause", { name });
    return `${method === "PUT" ? "Paused" : "Resumed"} link ${name}.`;
  }

  return (
    <>
      {isOpen && (state === "paused" || stopped > 0) && (
        <Action label="Resume" title={`Resume link ${name}?`} kind="primary" submit={() => setPaused("DELETE")}>
          <p>Copying continues, and stopped partitions try again. No record is skipped.</p>
        </Action>
      )}
      {state === "active" && (
        <Action label="Pause" title={`Pause link ${name}?`} submit={() => setPaused("PUT")}>
          <p>Copying stops, and the topics stay read-only. Records that the source deletes meanwhile cannot be copied.</p>
        </Action>
      )}
      {isOpen && <Opener label="Verify" dialog={(close) => <VerifyDialog link={link} close={close} />} />}
      {isOpen && (
        <button class="danger" onClick={() => setPromoting(true)}>
          Promote
        </button>
      )}
      {isPromoting && <PromoteDialog name={name} close={() => setPromoting(false)} />}
    </>
  );
}

interface Comparison {
  partitions: number;
  partitionsDone: number;
  records: number;
  differenceCount: number;
  differences: { place: string; message: string }[];
  problems: LinkProblem[];
}

function VerifyDialog({ link, close }: Closable & { link: LinkRow }) {
  const closing = useClosing();
  const [found, setFound] = useState<Comparison>();

  async function submit() {
    const partitions = await partitionsOf(link.name, closing);
    const sum: Comparison = {
      partitions: partitions.length,
      partitionsDone: 0,
      records: 0,
      differenceCount: 0,
      differences: [],
      problems: [],
    };
    setFound({ ...sum });

    for (const { topic, partition } of partitions) {
      let step: ComparisonStep | undefined;
      while (!step?.done) {
        closing.throwIfAborted();
        const order: ComparisonOrder = { topic, partition, cursor: step?.cursor ?? "", check_selection: !sum.partitionsDone };
        step = await send<ComparisonStep>("PUT", "link-comparison", { name: link.name }, order);

        const listed = step.differences.map(([offset, message]) => ({ place: `${topic}/${partition} at ${offset}`, message }));
        sum.differences = [...sum.differences, ...listed].slice(0, PAGE_ROWS);
        sum.problems = [...sum.problems, ...step.problems];
        sum.records += step.records;
        sum.differenceCount += step.difference_count;
        sum.partitionsDone += Number(step.done);
        setFound({ ...sum });
      }
    }
  }

  const isDone = found && found.partitionsDone === found.partitions;
  return (
    <Dialog title={`Verify link ${link.name}`} confirm="Compare" dismissal="Close" submit={submit} close={close}>
      <p>This reads every copied record again from the source, and compares it. Closing the dialog stops the comparison.</p>
      {found && !isDone && (
        <p>
          <progress aria-label="Partitions compared" value={found.partitionsDone} max={found.partitions} />{" "}
          {count(found.partitionsDone)} of {plural(found.partitions, "partition")}, {plural(found.records, "record")}
        </p>
      )}
      <div role="status">{isDone && <ComparisonVerdict found={found} lag={link.lag} />}</div>
      <LinkProblems problems={found?.problems ?? []} />
      <Table
        label="Differences"
        rows={found?.differences ?? []}
        rowKey={(it) => `${it.place}/${it.message}`}
        columns={[
          { title: "Record", cell: (it) => it.place },
          { title: "Difference", kind: "wide", cell: (it) => it.message },
        ]}
      />
    </Dialog>
  );
}

function ComparisonVerdict({ found, lag }: { found: Comparison; lag: number }) {
  const isComplete = found.problems.every((it) => it.severity !== "error");
  const equal = isComplete ? "No differences." : "The records are equal, but the link lacks topics or groups.";

  return (
    <Verdict
      tone={isComplete && !found.differenceCount ? "good" : "bad"}
      title={found.differenceCount ? `${plural(found.differenceCount, "difference")}.` : equal}
    >
      Compared {plural(found.records, "record")} in {plural(found.partitions, "partition")}.
      {lag > 0 && ` The link is ${plural(lag, "record")} behind, and only copied records were compared.`}
    </Verdict>
  );
}

async function partitionsOf(name: string, signal: AbortSignal): Promise<LinkedPartition[]> {
  const partitions = new Map<string, LinkedPartition>();
  let total = 1;

  for (let first = 0; first < total; first += PAGE_ROWS) {
    const page = await get<Listing<LinkedPartition>>("link", { name, first }, signal);
    for (const row of page.rows) partitions.set(`${row.topic}/${row.partition}`, row);
    total = page.total;
  }

  if (!total) throw new Error("The link has no topics to verify yet.");
  // A partition that stops moves to the first page.
  if (partitions.size !== total) throw new Error("Nothing was compared, because the link changed meanwhile. Try again.");
  return [...partitions.values()];
}

/** Checks the link first, and promotes it only once that check has passed and the user has typed its name. */
function PromoteDialog({ name, close }: Closable & { name: string }) {
  const closing = useClosing();
  const [step, setStep] = useState<PromotionStep>();
  const request = (dry_run: boolean) =>
    send<PromotionStep>("PUT", "link-promotion", { name }, { dry_run } satisfies PromotionOrder);

  async function submit(values: Values) {
    if (step?.state !== "ready" && step?.state !== "ending") return setStep(await request(true));
    if (step.state === "ready" && values("confirmation").trim() !== name)
      throw new Error("Nothing was promoted: the name does not match.");

    // Some warnings are reported only once.
    const warnings = new Map<string, LinkProblem>();
    while (!closing.aborted) {
      const next = await request(false);
      for (const warning of next.warnings) warnings.set(`${warning.resource}/${warning.message}`, warning);
      setStep({ ...next, warnings: [...warnings.values()] });

      if (next.state !== "ending") return;
      await pause(500, closing);
    }
  }

  const isReady = step?.state === "ready";
  return (
    <Dialog
      title={`Promote link ${name}?`}
      confirm={isReady ? "Promote" : "Check"}
      dismissal={step?.state === "done" || step?.state === "ending" ? "Close" : undefined}
      isDestructive={isReady}
      isDisabled={step?.state === "done"}
      submit={submit}
      close={close}
    >
      <p>This ends the link for good, and makes its topics writable here. Stop the source's producers and consumers first.</p>
      <div role="status">{step && <PromotionVerdict {...step} />}</div>
      {step && <LinkProblems problems={[...step.blockers, ...step.warnings]} />}
      {isReady && <Input label={`Type ${name} to confirm`} name="confirmation" required />}
    </Dialog>
  );
}

function PromotionVerdict({ state, topics, aborted_transactions, late_records }: PromotionStep) {
  const subject = `The promotion of ${plural(topics, "topic")}`;

  if (state === "blocked") return <Verdict tone="warn" title={`${subject} is blocked.`} />;
  if (state === "ready") return <Verdict tone="good" title={`${subject} can begin.`} />;
  if (state !== "done")
    return <Verdict tone="info" title={`${subject} is under way. It finishes even if you close this dialog.`} />;

  return (
    <Verdict tone={late_records || aborted_transactions ? "warn" : "good"} title={`${subject} is complete.`}>
      Restart the clients with this cluster's addresses.
      {late_records > 0 && <p>The source has {plural(late_records, "offset")} beyond the copy. A producer was still running.</p>}
      {aborted_transactions > 0 && (
        <p>The copy aborted {plural(aborted_transactions, "open transaction")}, which may have committed on the source.</p>
      )}
    </Verdict>
  );
}
