// A topic's messages: browsing, search, live tail and export. The audit log uses the same browser.

import { useEffect, useMemo, useRef, useState } from "preact/hooks";
import { type Choices, useAddress } from "../address";
import { ApiError, messageOf, pause } from "../api";
import { Opener } from "../components/forms";
import { Note, Problem } from "../components/parts";
import { type Column, Table } from "../components/table";
import { count, plural } from "../format";
import { Scan } from "../scan";
import type { MessageRow, TopicSummary } from "../types";
import { Export, ImportDialog } from "./files";
import { MessageList, placeOf } from "./message-list";
import { SearchForm } from "./message-search";

interface Props {
  name: string;
  /** Without it, the list has no record options. */
  topic?: TopicSummary;
  /** Columns that replace the usual ones, and the detail pane. */
  columns?: Column<MessageRow>[];
}

export function Messages({ name, topic, columns }: Props) {
  const { choices, visits, choose } = useAddress();
  const [restarts, setRestarts] = useState(0);
  const scan = useMemo(() => scanOf(name, choices), [visits, restarts]);

  // A new goal object restarts the reading.
  const firstGoal = useMemo<Goal>(
    () => ({ wanted: PAGE_MESSAGES, follows: !!choices.follow && scan.options.from === "newest" }),
    [scan],
  );
  const [later, setLater] = useState<{ scan: Scan; goal: Goal }>();
  const goal = later?.scan === scan ? later.goal : firstGoal;
  const setGoal = (next: Goal) => setLater({ scan, goal: next });
  const { isReading, error } = useScan(scan, goal);

  // A list that had nothing to read looks again when the topic gets records.
  const knownRecords = useRef(topic?.records);
  useEffect(() => {
    if (topic?.records !== knownRecords.current && !scan.offsetsTotal && !error) setGoal({ ...goal });
    knownRecords.current = topic?.records;
  }, [topic?.records]);

  const reload = () => setRestarts((old) => old + 1);
  useEffect(() => {
    addEventListener("records-changed", reload);
    return () => removeEventListener("records-changed", reload);
  }, []);

  function restart(changes: Choices) {
    choose({ ...changes, open: "" }, "pushState");
    reload();
  }

  const rows = useMemo(() => scan.found.slice(0, goal.wanted), [scan.found, goal.wanted]);

  const undecoded = rows.map((it) => it.shown_value?.error).find(Boolean);
  const hasMore = !scan.isComplete || scan.found.length > rows.length;
  const progress = `${count(scan.offsetsRead)} of ${plural(scan.offsetsTotal, "offset")}`;
  const failure = [...scan.failures][0];
  const isPaused = !isReading && !goal.follows && !scan.has(goal.wanted) && !(error && !scan.offsetsRead);
  let status = `${plural(rows.length, "message")}${scan.isSearch ? ` found in ${progress}` : ""}.`;
  if (goal.follows) status = "Following new messages.";
  else if (isReading) status = `Reading… ${scan.offsetsRead ? progress : ""}`;
  else if (isPaused) status = `Paused after ${progress}.`;
  else if (error && !rows.length) status = "";
  else if (scan.isSearch && scan.found.length > rows.length) status = `More than ${status}`;

  return (
    <>
      <SearchForm key={`form-${visits}`} choices={choices} hasRecordOptions={!!topic} onSearch={restart} />
      <div class="pager compact">
        <span role="status">{status}</span>
        <div class="actions">
          {isReading && !goal.follows && (
            <progress aria-label="Offsets read" value={scan.offsetsRead} max={scan.offsetsTotal || 1} />
          )}
          {(isReading || isPaused) && !goal.follows && (
            <button onClick={() => setGoal({ ...goal, isStopped: isReading })}>{isReading ? "Stop" : "Continue"}</button>
          )}
          {scan.options.from === "newest" && (
            <button form="message-search" name="follow" value={goal.follows ? "off" : "on"} aria-pressed={!!goal.follows}>
              Follow
            </button>
          )}
          <Export scan={scan} rows={rows} />
          {topic?.may_write && (
            <Opener label="Import" dialog={(close) => <ImportDialog name={name} partitions={topic.partitions} close={close} />} />
          )}
        </div>
      </div>
      <Problem text={error} />
      <Problem
        text={failure && `${plural(scan.failures.size, "partition")} could not be read. Partition ${failure[0]}: ${failure[1]}.`}
      />
      {scan.undecoded > 0 ? (
        <Note>
          {plural(scan.undecoded, "message")} could not be decoded or fully searched: {scan.warning}.
        </Note>
      ) : (
        undecoded && <Note>Some values are not decoded: {undecoded}.</Note>
      )}
      {columns ? (
        <Table label="Messages" columns={columns} rows={rows} rowKey={placeOf} />
      ) : (
        <MessageList key={visits} label="Messages" rows={rows} scan={scan} topic={topic} choices={choices} choose={choose} />
      )}
      {!rows.length && !isReading && !error && !hasMore && (
        <p class="empty">{scan.isSearch ? "No messages match." : "No messages to show."}</p>
      )}
      {hasMore && rows.length > 0 && !goal.follows && (
        <div class="pager">
          {goal.wanted < MESSAGES_MAX || !scan.has(goal.wanted) ? (
            <button onClick={() => setGoal({ wanted: goal.wanted + (scan.has(goal.wanted) ? PAGE_MESSAGES : 0) })}>
              Load more
            </button>
          ) : (
            `At most ${count(MESSAGES_MAX)} messages are shown. Search, or start from an offset or a time.`
          )}
        </div>
      )}
    </>
  );
}

function scanOf(name: string, choices: Choices): Scan {
  const from = (["start", "offset", "time"] as const).find((it) => it === choices.from) ?? "newest";
  const number = (text?: string) => (text ? Number(text) : undefined);

  return new Scan({
    name,
    from,
    number: number(choices[from]),
    partition: number(choices.partition),
    search: choices.search,
    condition: choices.filter,
    transactions: choices.transactions,
    formats: { key_format: choices.key, value_format: choices.value },
  });
}

interface Goal {
  wanted: number;
  follows?: boolean;
  isStopped?: boolean;
}

/** Advances a scan until it reaches the goal, and renders after each step. */
function useScan(scan: Scan, goal: Goal) {
  const { wanted, follows, isStopped } = goal;
  const [state, setState] = useState<{ isReading: boolean; error?: string }>({ isReading: true });
  useEffect(() => {
    const controller = new AbortController();
    const { signal } = controller;
    async function read() {
      const began = performance.now();
      if (follows || scan.offsetsTotal === 0) await scan.discover(signal);
      while (!scan.has(wanted) && (follows || performance.now() - began < READING_MS_MAX)) {
        await scan.step(wanted, signal);
        setState({ isReading: true });
      }
      if (follows) scan.trim(wanted);
    }
    async function run() {
      do {
        const began = performance.now();
        const error = await read().catch((failure: unknown) => failure);
        if (signal.aborted) return;
        setState({ isReading: false, error: error ? messageOf(error) : undefined });
        if (error instanceof ApiError && error.status <= 403) return;
        // A topic with many partitions is polled less often.
        if (follows) await pause(Math.max(1000, 2 * (performance.now() - began)), signal);
      } while (follows && !signal.aborted);
    }
    setState({ isReading: !isStopped });
    if (!isStopped) void run();
    return () => controller.abort();
  }, [scan, goal]);
  return state;
}

const PAGE_MESSAGES = 100;
const MESSAGES_MAX = 2000;
/** A search pauses after this time, so that a forgotten tab does not read a whole topic. */
const READING_MS_MAX = 30_000;
