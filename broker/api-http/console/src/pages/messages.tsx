// A topic's messages: browsing, search, live tail and export. The audit log uses the same browser.

import { useEffect, useMemo, useState } from "preact/hooks";
import { ApiError, type Listing, messageOf, pause, useView } from "../api";
import { fromBase64, hexDump, indented, readableBase64, toText } from "../codec/bytes";
import { decode, type Decoded } from "../codec/registry";
import { Action, Form, type Values } from "../components/forms";
import { Badge, Heading, Input, Note, Problem, Select, Status, Time } from "../components/parts";
import { type Column, Table } from "../components/table";
import { bytes, count, plural } from "../format";
import { type Message, Scan, type ScanOptions } from "../scan";

export function Messages({ name }: { name: string }) {
  const columns = (format: string): Column<Message>[] => [
    { title: "Time", cell: (it) => <Time ms={it.time} />, kind: "wide" },
    { title: "Partition", cell: (it) => it.partition, kind: "number" },
    { title: "Offset", cell: (it) => it.offset, kind: "number" },
    { title: "Key", cell: (it) => it.key && <Key encoded={it.key} /> },
    { title: "Value", cell: (it) => <Value message={it} format={format} />, kind: "wide" },
    { title: "Headers", cell: (it) => (it.headers.length ? <Headers message={it} /> : null), kind: "wide" },
  ];
  return <Browser name={name} columns={columns} hasRecordOptions />;
}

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
  const text = (it: Message) => toText(fromBase64(it.value ?? ""));
  const event = (it: Message) => JSON.parse(text(it)) as AuditEvent;
  const details = (it: Message) => (
    <details>
      <summary>{event(it).api || "event"}</summary>
      <pre>{indented(text(it))}</pre>
    </details>
  );
  const columns = (): Column<Message>[] => [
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
        <Browser name="__audit" columns={columns} />
      ) : (
        topics.data && (
          <Note>The audit log does not exist, or you lack permission. Brokers with --audit write it to __audit.</Note>
        )
      )}
    </>
  );
}

interface BrowserProps {
  name: string;
  columns: (format: string) => Column<Message>[];
  hasRecordOptions?: boolean;
}

export function Browser({ name, columns, hasRecordOptions }: BrowserProps) {
  const [scan, setScan] = useState(() => new Scan({ name, from: "newest", search: "", transactions: "all" }));
  const [from, setFrom] = useState("newest");
  const [format, setFormat] = useState("auto");
  // A new goal object restarts the reading.
  const [goal, setGoal] = useState<Goal>({ wanted: PAGE_MESSAGES });
  const { isReading, error } = useScan(scan, goal);

  function restart(options: ScanOptions, follows = goal.follows && options.from === "newest") {
    setScan(new Scan(options));
    setGoal({ wanted: PAGE_MESSAGES, follows });
  }
  useEffect(() => {
    const reload = () => restart(scan.options);
    addEventListener("records-changed", reload);
    return () => removeEventListener("records-changed", reload);
  });
  function submit(values: Values) {
    const number =
      from === "time" ? Math.max(0, Date.parse(values("time"))) : from === "offset" ? Number(values("offset")) : undefined;
    const partition = values("partition") ? Number(values("partition")) : undefined;
    restart({
      name,
      from: from as ScanOptions["from"],
      number,
      partition,
      search: values("search"),
      transactions: values("transactions"),
    });
  }

  const rows = useMemo(() => scan.found.slice(0, goal.wanted), [scan.found, goal.wanted]);
  const table = useMemo(
    () => <Table label="Messages" columns={columns(format)} rows={rows} rowKey={(it) => `${it.partition}/${it.offset}`} />,
    [rows, format],
  );
  const hasMore = !scan.isComplete || scan.found.length > rows.length;
  const progress = `${count(scan.offsetsRead)} of ${plural(scan.offsetsTotal, "offset")}`;
  const failure = [...scan.failures][0];
  let status = `${plural(rows.length, "message")}${scan.options.search ? ` found in ${progress}` : ""}.`;
  if (goal.follows) status = "Following new messages.";
  else if (isReading) status = `Reading… ${scan.offsetsRead ? progress : ""}`;
  else if (!scan.has(goal.wanted)) status = `Paused after ${progress}.`;

  return (
    <>
      <Form class="toolbar" submit={submit}>
        <Input label="Search keys, values and headers" name="search" type="search" />
        <Select
          label="From"
          options={{ newest: "Newest", start: "Oldest", offset: "An offset", time: "A time" }}
          onChange={setFrom}
        />
        {from === "offset" && <Input label="Offset" name="offset" type="number" min={0} required />}
        {from === "time" && <Input label="Local time" name="time" type="datetime-local" step={1} required />}
        {hasRecordOptions && (
          <>
            <Input label="Partition" name="partition" type="number" min={0} placeholder="All" />
            <Select label="Transactions" name="transactions" options={{ all: "All", committed: "Committed" }} />
            <Select label="Format" options={{ auto: "Automatic", text: "Text", json: "JSON", hex: "Hex" }} onChange={setFormat} />
          </>
        )}
        <button class="primary">Search</button>
      </Form>
      <div class="pager">
        <span role="status">{status}</span>
        <div class="actions">
          {isReading && !goal.follows && <button onClick={() => setGoal({ ...goal, isStopped: true })}>Stop</button>}
          {scan.options.from === "newest" && (
            <button aria-pressed={!!goal.follows} onClick={() => restart(scan.options, !goal.follows)}>
              Follow
            </button>
          )}
          <Action
            label="Export"
            title={`Export ${plural(rows.length, "message")}`}
            submit={(values) => download(name, rows, values("format"))}
          >
            <p>The file holds the messages that are shown, decoded with their schemas. Long keys and values are truncated.</p>
            <Select label="File format" name="format" options={{ jsonl: "JSON Lines", csv: "CSV" }} />
          </Action>
        </div>
      </div>
      <Problem text={error} />
      <Problem
        text={failure && `${plural(scan.failures.size, "partition")} could not be read. Partition ${failure[0]}: ${failure[1]}.`}
      />
      {table}
      {!rows.length && !isReading && !error && !hasMore && (
        <p class="empty">
          {scan.options.search
            ? "No messages match. In Avro and Protobuf, the search finds only strings."
            : "No messages to show."}
        </p>
      )}
      {hasMore && !goal.follows && (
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

function useDecoded(encoded: string | null, format: string): Decoded | undefined {
  const [decoded, setDecoded] = useState<Decoded>();
  useEffect(() => {
    let isCurrent = true;
    const data = fromBase64(encoded ?? "");
    if (format === "auto") void decode(data).then((it) => isCurrent && setDecoded(it));
    else setDecoded({ text: format === "hex" ? hexDump(data) : toText(data) });
    return () => void (isCurrent = false);
  }, [encoded, format]);
  return decoded;
}

export const Key = ({ encoded }: { encoded: string }) => <code>{useDecoded(encoded, "auto")?.text}</code>;

const Headers = ({ message }: { message: Message }) => (
  <code class="lines">{message.headers.map((pair) => pair.map(readableBase64).join(": ")).join("\n")}</code>
);

export function Value({ message, format }: { message: Message; format: string }) {
  const decoded = useDecoded(message.value, format);
  if (message.value == null) return <Badge>tombstone</Badge>;
  const remark = isTruncated(message) ? `the start of ${bytes(message.size)}` : decoded?.remark;
  return decoded ? <Expandable text={decoded.text} remark={remark} format={format} /> : null;
}

/** One line of a text, which expands to the whole text. */
export function Expandable({ text, remark, format }: Decoded & { format?: string }) {
  const [isOpen, setOpen] = useState(false);
  useEffect(() => setOpen(format === "json"), [format]);
  return (
    <details open={isOpen} onToggle={(event) => setOpen(event.currentTarget.open)}>
      <summary>
        {remark && <Badge>{remark}</Badge>} <code>{text.slice(0, 200).trim() || "(blank)"}</code>
      </summary>
      {isOpen && <pre>{format === "text" ? text : indented(text)}</pre>}
    </details>
  );
}

const isTruncated = ({ value, size }: Message) => value != null && Math.ceil((size ?? 0) / 3) * 4 > value.length;

async function download(name: string, messages: Message[], format: string): Promise<string> {
  const text = async (encoded: string | null) => (encoded == null ? null : (await decode(fromBase64(encoded))).text);
  const rows = await Promise.all(
    messages.map(async (it) => ({
      partition: it.partition,
      offset: it.offset,
      timestamp: it.time,
      key: await text(it.key),
      value: await text(it.value),
      headers: it.headers.map((pair) => pair.map(readableBase64)),
      truncated: isTruncated(it),
    })),
  );
  // A spreadsheet would run a cell that starts like a formula.
  const cell = (value: unknown) => {
    const plain = value == null ? "" : typeof value === "string" ? value : JSON.stringify(value);
    return `"${plain.replace(/^[=+\-@\t\r]/, "'$&").replaceAll('"', '""')}"`;
  };
  const lines =
    format === "csv"
      ? ["partition,offset,timestamp,key,value,headers,truncated", ...rows.map((row) => Object.values(row).map(cell).join())]
      : rows.map((row) => JSON.stringify(row));
  const url = URL.createObjectURL(new Blob(lines.map((line) => `${line}\n`)));
  Object.assign(document.createElement("a"), { href: url, download: `${name}.${format}` }).click();
  setTimeout(() => URL.revokeObjectURL(url), 60_000);
  return `Exported ${plural(rows.length, "message")}.`;
}

const PAGE_MESSAGES = 100;
const MESSAGES_MAX = 2000;
/** A search pauses after this time, so that a forgotten tab does not read a whole topic. */
const READING_MS_MAX = 30_000;
