// Exports messages to a file, and produces the records of such a file.

import { useState } from "preact/hooks";
import { messageOf, send } from "../api";
import { Action, type Closable, Dialog, useClosing, type Values } from "../components/forms";
import { Checkbox, Input, Select } from "../components/parts";
import { textOf } from "../fields";
import { count, plural } from "../format";
import type { Scan } from "../scan";
import type { FileLines, MessageRow, NewBatch, ParsedLine, RecordContent } from "../types";
import { partitionFor } from "./produce";

export function Export({ scan, rows }: { scan: Scan; rows: MessageRow[] }) {
  async function submit(values: Values) {
    const isCsv = values("format") === "csv";
    const lines = isCsv
      ? ["partition,offset,timestamp,key,value,headers,truncated", ...rows.map(csvLine)]
      : await jsonLines(scan, rows);

    const url = URL.createObjectURL(new Blob(lines.map((line) => `${line}\n`)));
    Object.assign(document.createElement("a"), { href: url, download: `${scan.options.name}.${values("format")}` }).click();
    setTimeout(() => URL.revokeObjectURL(url), 60_000);
    return `Exported ${plural(rows.length, "message")}.`;
  }

  return (
    <Action label="Export" title={`Export ${plural(rows.length, "message")}`} submit={submit}>
      <p>JSON Lines holds the exact bytes of the listed messages, and can be produced again. CSV holds the displayed text.</p>
      <Select label="File format" name="format" options={{ jsonl: "JSON Lines", csv: "CSV" }} />
    </Action>
  );
}

export function ImportDialog({ name, partitions, close }: Closable & { name: string; partitions: number }) {
  const [file, setFile] = useState<File>();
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
    <Dialog title={`Import into ${name}`} confirm="Produce" submit={submit} close={close}>
      <Input
        label="File"
        type="file"
        required
        hint="JSON Lines from Export or from raftline consume -o json."
        onChange={(event) => setFile(event.currentTarget.files?.[0])}
      />
      <Checkbox label="Keep partitions" name="partitions" defaultChecked />
      <Checkbox label="Keep timestamps" name="timestamps" defaultChecked />
      <p role="status">{progress}</p>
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

const CHUNK_ITEMS_MAX = 1000;
const CHUNK_LENGTH_MAX = 65_536;
