// A topic's messages: browsing, search, live tail and export. The audit log uses the same browser.

import { useEffect, useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import { type Choices, useAddress } from "../address";
import { ApiError, type Listing, messageOf, pause, useView } from "../api";
import { indented } from "../bytes";
import { Form, Opener, type Values } from "../components/forms";
import { matchPattern, Snippet } from "../components/marked";
import { Badge, Heading, Input, Note, Problem, Select, Status, Time } from "../components/parts";
import { type Column, Table } from "../components/table";
import { fieldList, fieldOf, parsePath } from "../fields";
import { count, localTime, plural } from "../format";
import { Scan } from "../scan";
import type { MessageRow, ShownPart, TopicSummary } from "../types";
import { Export, ImportDialog } from "./files";
import { headerLines, MessagePane, Outcome } from "./message";
import { FORMATS } from "./produce";

interface AuditEvent {
  principal?: string;
  address?: string;
  action?: string;
  resource?: string;
  outcome?: string;
  api?: string;
}

export function Audit() {
  const topics = useView<Listing<{ name: string }>>("topics", { filter: "__audit" }, 10_000);
  const text = (it: MessageRow) => it.shown_value?.text ?? "{}";
  const event = (it: MessageRow) => JSON.parse(text(it)) as AuditEvent;
  const details = (it: MessageRow) => (
    <details>
      <summary>{event(it).api || "event"}</summary>
      <pre>{indented(text(it))}</pre>
    </details>
  );
  const columns: Column<MessageRow>[] = [
    { title: "Time", cell: (it) => <Time ms={it.time} />, kind: "wide" },
    { title: "Principal", kind: "wide", cell: (it) => event(it).principal },
    { title: "Action", cell: (it) => event(it).action },
    { title: "Resource", kind: "wide", cell: (it) => event(it).resource },
    { title: "Outcome", cell: (it) => <Badge kind={event(it).outcome === "done" ? "good" : "bad"}>{event(it).outcome}</Badge> },
    { title: "Details", cell: details, kind: "wide" },
  ];
  return (
    <>
      <Heading title="Audit log" />
      <Status view={topics} />
      {topics.data?.rows.some((it) => it.name === "__audit") ? (
        <Messages name="__audit" columns={columns} />
      ) : (
        topics.data && (
          <Note>The audit log does not exist, or you lack permission. Brokers with --audit write it to __audit.</Note>
        )
      )}
    </>
  );
}

interface Props {
  name: string;
  /** Without it, the list has no record options and no detail pane. */
  topic?: TopicSummary;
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

  const fields = fieldList(choices.columns);
  const pattern = matchPattern(choices.search, choices.filter);
  const rows = useMemo(() => scan.found.slice(0, goal.wanted), [scan.found, goal.wanted]);
  const table = useMemo(() => {
    const shown = columns ?? recordColumns(choices, rows, (open) => choose({ open }));
    return <Table label="Messages" columns={shown} rows={rows} rowKey={placeOf} />;
  }, [rows, choices]);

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
      <SearchForm key={visits} choices={choices} hasRecordOptions={!!topic} onSearch={restart} />
      <div class="pager">
        <span role="status">{status}</span>
        <div class="actions">
          {isReading && !goal.follows && (
            <progress aria-label="Offsets read" value={scan.offsetsRead} max={scan.offsetsTotal || 1} />
          )}
          {(isReading || isPaused) && !goal.follows && (
            <button onClick={() => setGoal({ ...goal, isStopped: isReading })}>{isReading ? "Stop" : "Continue"}</button>
          )}
          {scan.options.from === "newest" && (
            <button aria-pressed={!!goal.follows} onClick={() => restart({ follow: goal.follows ? "" : "1" })}>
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
      <div class={topic && "messages"}>
        <div>{table}</div>
        {topic && choices.open && (
          <MessagePane
            key={visits}
            scan={scan}
            topic={topic}
            place={choices.open}
            places={rows.map(placeOf)}
            onPlace={(open) => choose({ open })}
            pattern={pattern}
            fields={fields}
            onFields={(chosen) => choose({ columns: chosen.join() })}
            close={() => choose({ open: "" })}
          />
        )}
      </div>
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

function SearchForm({
  choices,
  hasRecordOptions,
  onSearch,
}: {
  choices: Choices;
  hasRecordOptions: boolean;
  onSearch: (choices: Choices) => void;
}) {
  const [from, setFrom] = useState(choices.from);
  const formats = { auto: "Automatic", ...FORMATS };

  function submit(values: Values) {
    const unknown = fieldList(values("columns")).find((path) => !/^(key|value|headers)($|[.[])/.test(path));
    if (unknown) throw new Error(`A column must start with key, value or headers, such as value.${unknown}.`);

    const malformed = fieldList(values("columns")).find((path) => !parsePath(path));
    if (malformed) throw new Error(`The column ${malformed} is invalid. Write it like value.items[0] or headers["trace-id"].`);

    const entries = Object.entries(DEFAULTS).map(([name, usual]) => [name, values(name) === usual ? "" : values(name)] as const);
    onSearch({ ...Object.fromEntries(entries), time: values("time") && `${Math.max(0, Date.parse(values("time")))}` });
  }

  return (
    <Form class="search" submit={submit}>
      <div class="toolbar">
        <Input label="Search keys, values and headers" name="search" type="search" defaultValue={choices.search} />
        <Input
          label="Filter by field"
          name="filter"
          type="search"
          defaultValue={choices.filter}
          placeholder={'e.g. value.status == "REFUNDED" && value.total > 100'}
        />
        <button class="primary">Search</button>
      </div>
      <div class="toolbar">
        <Select
          label="From"
          name="from"
          options={{ newest: "Newest", start: "Oldest", offset: "An offset", time: "A time" }}
          initial={choices.from}
          onChange={setFrom}
        />
        {from === "offset" && <Input label="Offset" name="offset" type="number" min={0} defaultValue={choices.offset} required />}
        {from === "time" && (
          <Input
            label="Local time"
            name="time"
            type="datetime-local"
            step={1}
            defaultValue={choices.time && localTime(Number(choices.time)).slice(0, 19)}
            required
          />
        )}
        {hasRecordOptions && (
          <>
            <Input label="Partition" name="partition" type="number" min={0} placeholder="All" defaultValue={choices.partition} />
            <Select
              label="Transactions"
              name="transactions"
              options={{ all: "All", committed: "Committed" }}
              initial={choices.transactions}
            />
            <Select label="Key format" name="key" options={formats} initial={choices.key} />
            <Select label="Value format" name="value" options={formats} initial={choices.value} />
            <ColumnsInput chosen={choices.columns ?? ""} />
          </>
        )}
      </div>
    </Form>
  );
}

/** The list of columns, which the detail pane changes too. */
function ColumnsInput({ chosen }: { chosen: string }) {
  const [text, setText] = useState(chosen);
  useLayoutEffect(() => setText(chosen), [chosen]);

  return (
    <Input
      label="Columns"
      name="columns"
      type="search"
      placeholder="e.g. value.status, headers.trace"
      value={text}
      onInput={(event) => setText(event.currentTarget.value)}
    />
  );
}

function recordColumns(choices: Choices, rows: MessageRow[], open: (place: string) => void): Column<MessageRow>[] {
  const pattern = matchPattern(choices.search, choices.filter);
  const line = (text?: string | null) => (text == null ? null : <Snippet text={text} pattern={pattern} />);
  const part = (shown: ShownPart | null) =>
    shown && (
      <>
        {shown.error && <Badge kind="warn">not decoded</Badge>}
        {line(shown.text)}
      </>
    );
  const opener = (row: MessageRow) => (
    <>
      <Outcome row={row} />
      <button
        id={`message-${placeOf(row)}`}
        aria-label={`Open offset ${row.offset} of partition ${row.partition}`}
        aria-description={row.shown_value ? `Value ${row.shown_value.text.slice(0, 200)}` : undefined}
        aria-expanded={choices.open === placeOf(row)}
        onClick={() => open(placeOf(row))}
      >
        {row.offset}
      </button>
    </>
  );

  const columns: Column<MessageRow>[] = [
    { title: "Partition", cell: (it) => it.partition, kind: "number" },
    { title: "Offset", cell: opener, kind: "number" },
    { title: "Key", cell: (it) => part(it.shown_key) },
    ...fieldList(choices.columns).map((path) => ({ title: path, cell: (it: MessageRow) => line(fieldOf(it, path)) })),
  ];

  // Beside the detail pane, there is room for either the chosen fields or the time and the value.
  if (!choices.open || !choices.columns) {
    columns.unshift({ title: "Time", cell: (it) => <Time ms={it.time} />, kind: "wide" });
    columns.push({ title: "Value", cell: (it) => part(it.shown_value) ?? <Badge>tombstone</Badge>, kind: "wide" });
  }
  if (!choices.open && rows.some((it) => it.headers.length))
    columns.push({ title: "Headers", cell: (it) => line(headerLines(it).join(", ") || null), kind: "wide" });

  return columns;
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

const placeOf = (row: MessageRow) => `${row.partition}-${row.offset}`;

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

/** The search form's fields. The address omits those that have these values. */
const DEFAULTS = {
  search: "",
  filter: "",
  from: "newest",
  offset: "",
  partition: "",
  transactions: "all",
  key: "auto",
  value: "auto",
  columns: "",
};

const PAGE_MESSAGES = 100;
const MESSAGES_MAX = 2000;
/** A search pauses after this time, so that a forgotten tab does not read a whole topic. */
const READING_MS_MAX = 30_000;
