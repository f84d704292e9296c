// The dialogs that create, edit, show and delete one key of a table.

import { useEffect, useState } from "preact/hooks";
import { get, messageOf, type Query, send, type View } from "../api";
import { fromBase64, fromHex, fromText, readableBase64, toBase64, toHex, toText } from "../bytes";
import { Action, type Closable, Dialog, Opener, type Values } from "../components/forms";
import { Input, Note, Problem, Select, Status, TextArea } from "../components/parts";
import { Stored } from "../components/stored";
import { Table } from "../components/table";
import { count, plural } from "../format";
import type { KeyChange, KeyContent, KeyRow } from "../types";

interface KeyProps {
  /** The table's name and id, and the database. */
  table: Query;
  row: KeyRow;
}

export function CreateKey({ table }: { table: Query }) {
  async function submit(values: Values) {
    await change(table, { key: toBase64(fromText(values("key"))), value: typedValue(values), revision: null, previous: null });
    return `Created key ${values("key")}.`;
  }
  return (
    <Action label="Create key" kind="primary" submit={submit}>
      <Input label="Key" name="key" required />
      <ValueFields encoded="" />
    </Action>
  );
}

export function KeyActions(props: KeyProps) {
  return (
    <>
      {props.row.value != null && (
        <Opener label="Edit" of={nameOf(props.row)} dialog={(close) => <Editor {...props} close={close} />} />
      )}
      <Opener label="Delete" kind="danger" of={nameOf(props.row)} dialog={(close) => <Deletion {...props} close={close} />} />
    </>
  );
}

/** A Redis collection, whose items are read when it is expanded. */
export function Collection(props: KeyProps) {
  const [isOpen, setOpen] = useState(false);
  return (
    <details onToggle={(event) => setOpen(event.currentTarget.open)}>
      <summary>{plural(props.row.items ?? 0, "item")}</summary>
      {isOpen && <Items {...props} />}
    </details>
  );
}

function Items({ table, row }: KeyProps) {
  const view = useContent({ table, row });
  const items = view.data?.items ?? [];
  const titles = ITEM_TITLES[row.type ?? ""] ?? ["Item"];
  const part = (item: string[], nth: number) =>
    row.type === "stream" && nth > 0 ? (
      item.slice(1).map((it, at) => [<Stored encoded={it} />, at % 2 ? <br /> : " = "])
    ) : (
      <Stored encoded={item[nth] ?? ""} />
    );

  return (
    <>
      <Status view={view} />
      <Table<string[]>
        label={`Items of ${nameOf(row)}`}
        rows={items}
        rowKey={(it) => items.indexOf(it)}
        columns={titles.map((title, nth) => ({ title, cell: (it) => part(it, nth) }))}
      />
      {view.data && items.length < (row.items ?? 0) && <Note>Only {count(items.length)} items are shown.</Note>}
    </>
  );
}

function Editor({ close, ...props }: KeyProps & Closable) {
  const [{ table, row }] = useState(props);
  const view = useContent({ table, row });
  const value = view.data?.value ?? null;
  const revision = view.data?.revision ?? null;

  async function submit(values: Values) {
    await change(table, { key: row.key, value: typedValue(values), revision, previous: revision == null ? value : null });
    return `Saved key ${nameOf(row)}.`;
  }

  return (
    <Dialog title={`Edit key ${nameOf(row)}`} confirm="Save" isDisabled={value == null} submit={submit} close={close}>
      <Status view={view} />
      {value != null && <ValueFields encoded={value} />}
      {row.lease && <p>The key keeps its lease.</p>}
      {row.ttl_ms != null && <p>The key keeps its expiry time.</p>}
    </Dialog>
  );
}

function Deletion({ close, ...props }: KeyProps & Closable) {
  // The list refreshes behind the dialog, but the condition must be the state that the user saw.
  const [{ table, row }] = useState(props);

  async function submit() {
    const isWholeString = row.type === "string" && atob(row.value ?? "").length === row.size;
    await change(table, { key: row.key, value: null, revision: row.revision, previous: isWholeString ? row.value : null });
    return `Deleted key ${nameOf(row)}.`;
  }

  return (
    <Dialog title={`Delete key ${nameOf(row)}?`} confirm="Delete key" isDestructive submit={submit} close={close}>
      <p>This permanently deletes the key and its value.</p>
      {row.lease && <Note>The key has a lease. If it holds a lock, the next contender gets that lock at once.</Note>}
    </Dialog>
  );
}

/** Offers a value in hex unless a text area would return the same bytes. Changing the format keeps the bytes. */
function ValueFields({ encoded }: { encoded: string }) {
  const [{ format, text, error }, setState] = useState<ValueState>(() => {
    const data = fromBase64(encoded);
    return isEditableText(data) ? { format: "Text", text: toText(data) } : { format: "Hex", text: toHex(data) };
  });

  function convert(next: string) {
    try {
      const data = bytesOf(format, text);
      if (next === "Text" && !isEditableText(data)) throw new RangeError("a text field would change some of these bytes");
      setState({ format: next, text: next === "Hex" ? toHex(data) : toText(data) });
    } catch (failure) {
      setState({ format, text, error: `The value stays in hex: ${(failure as Error).message}.` });
    }
  }

  return (
    <>
      <TextArea
        label="Value"
        name="value"
        rows={8}
        value={text}
        onInput={(event) => setState({ format, text: event.currentTarget.value })}
      />
      <Select label="Written as" name="format" options={["Text", "Hex"]} value={format} onChange={convert} />
      <Problem text={error} />
    </>
  );
}

interface ValueState {
  format: string;
  text: string;
  error?: string;
}

const isEditableText = (data: Uint8Array) =>
  toBase64(fromText(toText(data))) === toBase64(data) && data.every((byte) => byte >= 32 || byte === 9 || byte === 10);

const bytesOf = (format: string, text: string) => (format === "Hex" ? fromHex(text) : fromText(text.replaceAll("\r\n", "\n")));

/** Reads a key once. A refresh would let an edit overwrite a change that the user has not seen. */
function useContent({ table, row }: KeyProps): View<KeyContent> {
  const [view, setView] = useState<View<KeyContent>>({});
  useEffect(() => {
    get<KeyContent>("key", { ...table, key: row.key }).then(
      (data) => setView({ data }),
      (error) => setView({ error: messageOf(error) }),
    );
  }, []);
  return view;
}

const typedValue = (values: Values) => toBase64(bytesOf(values("format"), values("value")));

const change = (table: Query, wanted: KeyChange) => send("PUT", "key", table, wanted);

const nameOf = (row: KeyRow) => readableBase64(row.key)!.slice(0, 100);

const ITEM_TITLES: Record<string, string[]> = { hash: ["Field", "Content"], zset: ["Member", "Score"], stream: ["Id", "Fields"] };
