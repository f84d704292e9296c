// Exports messages to a file, and produces the records of such a file.

import { useState } from "preact/hooks";
import { get, messageOf, send } from "../api";
import { type Closable, Dialog, Opener, useClosing, type Values } from "../components/forms";
import { Checkbox, Input, Select } from "../components/parts";
import { textOf } from "../fields";
import { count, plural } from "../format";
import type { Scan } from "../scan";
import type { CheckTimestampReply, FileLines, MessageRow, NewBatch, ParsedLine, RecordContent } from "../types";
import { partitionFor } from "./produce";

export const Export = (props: { scan: Scan; rows: MessageRow[] }) => (
  <Opener label="Export" dialog={(close) => <ExportDialog {...props} close={close} />} />
);

function ExportDialog({ close, ...props }: Closable & { scan: Scan; rows: MessageRow[] }) {
  const [{ scan, rows }] = useState(props);
  const [progress, setProgress] = useState("");
  const closing = useClosing();

  async function submit(values: Values) {
    const isCsv = values("format") === "csv";
    const parts = [new Blob(isCsv ? ["partition,offset,timestamp,key,value,headers,truncated,transaction\n"] : [])];
    let saved = 0;
    let size = 0;

    for await (const some of values("scope") === "all" ? scan.everyMatch(closing) : [rows]) {
      const lines = isCsv ? some.map(csvLine) : await jsonLines(scan, some);
      parts.push(new Blob(lines.map((line) => `${line}\n`)));
      saved += some.length;
      size += parts.at(-1)!.size;

      if (size > EXPORT_BYTES_MAX) throw new Error("Nothing was saved: the file would exceed 256 MiB. Use `raftline consume`.");
      setProgress(`Found ${plural(saved, "message")}…`);
    }

    const url = URL.createObjectURL(new Blob(parts));
    Object.assign(document.createElement("a"), { href: url, download: `${scan.options.name}.${values("format")}` }).click();
    setTimeout(() => URL.revokeObjectURL(url), 60_000);
    return `Exported ${plural(saved, "message")}.`;
  }

  const scopes = { all: scan.isSearch ? "All matches" : "All messages", listed: `The ${plural(rows.length, "listed message")}` };

  return (
    <Dialog title="Export messages" confirm="Export" submit={submit} close={close}>
      <p>JSON Lines holds the exact bytes of the messages, and can be produced again. CSV holds the displayed text.</p>
      <div class="row">
        <Select label="Messages to save" name="scope" options={scopes} initial={scan.isSearch ? "all" : "listed"} />
        <Select label="File format" name="format" options={{ jsonl: "JSON Lines", csv: "CSV" }} />
      </div>
      <p role="status">{progress}</p>
    </Dialog>
  );
}

export function ImportDialog({ name, partitions, close }: Closable & { name: string; partitions: number }) {
  const [file, setFile] = useState<File>();
  const [warning, setWarning] = useState<string>();
  const [progress, setProgress] = useState("");
  const closing = useClosing();

  async function submit(values: Values) {
    const lines = await parse(name, file!, closing);
    const byPartition = Array.from({ length: partitions }, (): RecordContent[] => []);
    for (const { partition, content } of lines) {
      const records = byPartition[(values("partitions") ? partition : null) ?? partitionFor(content.key, partitions)];
      if (!records) throw new Error(`Nothing was produced: the topic has no partition ${partition}. Untick Keep partitions.`);
      records.push(values("timestamps") ? content : { ...content, timestamp: null });
    }

    const times = lines.flatMap((it) => it.content.timestamp ?? []).filter((time) => time >= 0);
    if (values("timestamps") && times.length && !warning) {
      const oldest = times.reduce((one, other) => Math.min(one, other));
      const check = await get<CheckTimestampReply>("timestamp", { name, number: oldest }, closing);
      if (check.warning) return setWarning(check.warning);
    }

    let produced = 0;
    try {
      for (const [partition, all] of byPartition.entries()) {
        for (const records of chunks(all)) {
          closing.throwIfAborted();
          await send("PUT", "batch", { name }, { partition, records } satisfies NewBatch);
          produced += records.length;
          setProgress(`Produced ${count(produced)} of ${count(lines.length)}.`);
        }
      }
    } catch (error) {
      if (!closing.aborted) throw new Error(`Stopped after ${plural(produced, "record")}. ${messageOf(error)}`, { cause: error });
    } finally {
      dispatchEvent(new Event("records-changed"));
    }

    return `Produced ${plural(produced, "record")}.`;
  }

  return (
    <Dialog
      title={`Import into ${name}`}
      confirm={warning ? "Produce anyway" : "Produce"}
      submit={submit}
      onInput={() => setWarning(undefined)}
      close={close}
    >
      <Input
        label="File"
        type="file"
        required
        hint="JSON Lines from Export or from raftline consume -o json."
        onChange={(event) => setFile(event.currentTarget.files?.[0])}
      />
      <Checkbox label="Keep partitions" name="partitions" defaultChecked />
      <Checkbox label="Keep timestamps" name="timestamps" defaultChecked />
      <div role="status">
        {warning && <p class="note warn">Nothing was produced yet: {warning}.</p>}
        {progress}
      </div>
    </Dialog>
  );
}

/** Returns the lines in the order of their offsets, so that producing them keeps the order of each key. */
async function jsonLines(scan: Scan, rows: MessageRow[]): Promise<string[]> {
  const lines = [];
  for (const row of rows.toSorted((one, other) => one.partition - other.partition || one.offset - other.offset)) {
    const line = row.line ?? (await scan.whole(row.partition, row.offset)).line;
    if (!line)
      throw new Error(`Offset ${row.offset} of partition ${row.partition} cannot be exported exactly. Use raftline consume.`);
    lines.push(row.transaction === "aborted" ? `${line.slice(0, -1)},"aborted":true}` : line);
  }

  return lines;
}

function csvLine(row: MessageRow): string {
  const cells = [
    row.partition,
    row.offset,
    row.time,
    row.shown_key && textOf(row.shown_key),
    row.shown_value && textOf(row.shown_value),
    JSON.stringify(row.shown_headers),
    !row.line,
    row.transaction,
  ];

  // A spreadsheet would run a cell that starts like a formula.
  return cells.map((cell) => `"${`${cell ?? ""}`.replace(/^[=+\-@\t\r]/, "'$&").replaceAll('"', '""')}"`).join();
}

/** Has the broker parse the whole file, so that a malformed line is found before anything is produced. */
async function parse(name: string, file: File, signal: AbortSignal): Promise<ParsedLine[]> {
  if (file.size > 64 << 20) throw new Error("The file is larger than 64 MiB. Use raftline produce --json.");

  const text = new TextDecoder("utf-8", { fatal: true }).decode(await file.arrayBuffer());
  const parsed = [];
  let first = 1;
  for (const lines of chunks(text.split("\n"))) {
    signal.throwIfAborted();
    parsed.push(...(await send<ParsedLine[]>("PUT", "lines", { name }, { first, text: lines.join("\n") } satisfies FileLines)));
    first += lines.length;
  }

  return parsed;
}

function* chunks<Item>(items: Item[]): Generator<Item[]> {
  let chunk: Item[] = [];
  let length = 0;

  for (const item of items) {
    const added = JSON.stringify(item).length;
    if (chunk.length === CHUNK_ITEMS_MAX || (chunk.length && length + added > CHUNK_LENGTH_MAX)) {
      yield chunk;
      chunk = [];
      length = 0;
    }

    chunk.push(item);
    length += added;
  }

  if (chunk.length) yield chunk;
}

const EXPORT_BYTES_MAX = 256 << 20;
const CHUNK_ITEMS_MAX = 1000;
const CHUNK_LENGTH_MAX = 65_536;
