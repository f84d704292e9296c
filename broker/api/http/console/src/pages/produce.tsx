// The dialog that produces one record: a new one, or an edited copy. The broker encodes the text.

import { useEffect, useState } from "preact/hooks";
import { get, type Listing, messageOf, send, useView, type View } from "../api";
import { fromBase64, fromText, indented, partitionOf, toBase64 } from "../bytes";
import { type Closable, Dialog, pairs, type Values } from "../components/forms";
import { Input, Problem, Select, TextArea } from "../components/parts";
import type {
  EncodedPart,
  MessageRow,
  NewRecord,
  ProducedAt,
  SchemaTemplate,
  ShownPart,
  SubjectRow,
  SubjectVersion,
  TypedPart,
} from "../types";

type Part = "key" | "value";

export const FORMATS = {
  text: "Text",
  json: "JSON",
  schema: "Schema",
  hex: "Hex",
  base64: "Base64",
  short: "Short",
  integer: "Integer",
  long: "Long",
  float: "Float",
  double: "Double",
  uuid: "UUID",
};

export function ProduceDialog({
  name,
  partitions,
  original,
  close,
}: Closable & { name: string; partitions: number; original?: MessageRow }) {
  const headerLines = original?.shown_headers.map(([header, text]) => `${header}=${text ?? ""}`.replace(/[\r\n]/g, " ")) ?? [];

  /** An unchanged line keeps its header's bytes, which may be binary or null. */
  function headers(text: string): NewRecord["headers"] {
    const unused: (string | null)[] = [...headerLines];

    return text.split(/\r?\n/).flatMap((line): NewRecord["headers"] => {
      const nth = unused.indexOf(line);
      if (!original || nth < 0) return pairs(line).map(([header, value]) => [header, toBase64(fromText(value))]);

      unused[nth] = null;
      return [[original.shown_headers[nth]![0], original.headers[nth]![1]]];
    });
  }

  async function submit(values: Values) {
    const key = await encodePart(name, "key", values, original);
    const value = await encodePart(name, "value", values, original);

    // Other clients hash keys differently, and a tombstone deletes nothing in another partition.
    if (key != null && value == null && partitions > 1 && original?.key !== key && !values("partition")) {
      throw new Error(
        "A tombstone deletes its key in only one partition. Search for the key and enter its partition, or use raftline produce --tombstone.",
      );
    }

    const automatic = original?.key === key ? original.partition : partitionFor(key, partitions);
    const record: NewRecord = {
      partition: Number(values("partition") || automatic),
      key,
      value,
      headers: headers(values("headers")),
    };

    const { partition, offset } = await send<ProducedAt>("PUT", "records", { name }, record);
    dispatchEvent(new Event("records-changed"));
    return `Produced to partition ${partition} at offset ${offset}.`;
  }

  return (
    <Dialog
      title={original ? `Resend offset ${original.offset} to ${name} as a new record` : `Produce to ${name}`}
      confirm="Produce"
      submit={submit}
      close={close}
    >
      <PartEditor part="key" topic={name} original={original?.shown_key} />
      <PartEditor part="value" topic={name} original={original?.shown_value} />
      <div class="row">
        <TextArea
          label="Headers"
          name="headers"
          rows={2}
          defaultValue={headerLines.join("\n")}
          hint="One NAME=VALUE on each line."
        />
        <Input
          label="Partition"
          name="partition"
          type="number"
          min={0}
          max={partitions - 1}
          placeholder={original ? `${original.partition}, unless the key changes` : "By key, or random"}
        />
      </div>
    </Dialog>
  );
}

/** Chooses a partition for a key in base64, as Kafka's producers do. */
export const partitionFor = (key: string | null, partitions: number): number =>
  key == null ? Math.floor(Math.random() * partitions) : partitionOf(fromBase64(key), partitions);

/** A text and its encoding. A new record starts with the topic's own subject, if that exists, and its template. */
function PartEditor({ part, topic, original }: { part: Part; topic: string; original?: ShownPart | null }) {
  const own = `${topic}-${part}`;
  const subjects = useView<Listing<SubjectRow>>("subjects", { filter: own }, 60_000);
  const [chosen, setChosen] = useState(original === undefined ? undefined : initialEncoding(part, original));
  const [text, setText] = useState(original === undefined ? undefined : initialText(original));
  const [subject, setSubject] = useState(original?.schema_id ? "" : own);
  const [message, setMessage] = useState(original?.message ?? undefined);
  const [template, setTemplate] = useState<View<SchemaTemplate>>({});
  const encoding = chosen ?? (subjects.data?.rows.some((it) => it.name === own) ? "schema" : "text");

  useEffect(() => {
    let isCurrent = true;
    if (encoding !== "schema") return setTemplate({});

    void schemaId(subject, original)
      .then(async (number) => ({ data: await get<SchemaTemplate>("template", { number, message }) }))
      .catch((error: unknown) => ({ error: messageOf(error) }))
      .then((it) => isCurrent && setTemplate(it));
    return () => void (isCurrent = false);
  }, [encoding, subject, message]);

  const label = part === "key" ? "Key" : "Value";
  return (
    <>
      <TextArea
        label={label}
        name={part}
        rows={part === "key" ? 1 : 9}
        placeholder={part === "key" ? "No key" : undefined}
        value={text ?? indented(template.data?.text ?? "")}
        onInput={(event) => setText(event.currentTarget.value)}
      />
      <div class="row">
        <Select
          label={`${label} encoding`}
          name={`${part}-encoding`}
          options={{ ...FORMATS, ...(part === "value" && { null: "Null (tombstone)" }) }}
          initial={encoding}
          onChange={setChosen}
        />
        {encoding === "schema" && (
          <Input
            label={`${label} subject`}
            name={`${part}-subject`}
            defaultValue={subject}
            required={!original?.schema_id}
            placeholder={original?.schema_id ? `Keep schema ${original.schema_id}` : undefined}
            onChange={(event) => {
              if (event.currentTarget.value !== subject) setMessage(undefined);
              setSubject(event.currentTarget.value);
            }}
          />
        )}
        {!!template.data?.messages.length && (
          <Select
            label={`${label} message type`}
            name={`${part}-type`}
            options={template.data.messages}
            initial={message}
            onChange={setMessage}
          />
        )}
      </div>
      <Problem text={template.error} />
    </>
  );
}

const initialEncoding = (part: Part, shown: ShownPart | null) => shown?.format ?? (part === "key" ? "text" : "null");

/** Returns a part's text as a text area holds it, which is without carriage returns. */
const initialText = (shown: ShownPart | null) =>
  (shown?.schema_id ? indented(shown.text) : (shown?.text ?? "")).replace(/\r\n?/g, "\n");

/** Restores the line ends of the original in an edited text. A new line ends like the original's first. */
function withLineEnds(text: string, shown: ShownPart | null): string {
  if (!shown || shown.schema_id) return text;
  const lines = (whole: string) => whole.match(/[^\r\n]*(?:\r\n?|\n)|[^\r\n]+/g) ?? [];
  const content = (line: string) => line.replace(/[\r\n]+$/, "");
  const old = lines(shown.text);
  const usual = /\r\n?|\n/.exec(shown.text)?.[0] ?? "\n";
  const edited = lines(text);

  return edited
    .map((line, nth) => {
      if (!line.endsWith("\n")) return line;
      // With as many lines as before, an edited line keeps its own end too.
      const before = edited.length === old.length ? old[nth] : old.find((it) => content(it) === content(line));
      return content(line) + (before?.slice(content(before).length) || usual);
    })
    .join("");
}

async function schemaId(subject: string, original?: ShownPart | null): Promise<number> {
  if (!subject && original?.schema_id) return original.schema_id;

  // Each context has its own schema ids, and the broker resolves ids for the console only in the default context.
  if (subject.startsWith(":.")) throw new Error("The console can only use subjects of the default context.");
  return (await get<SubjectVersion>("subject", { name: subject })).id;
}

/** Returns a part's bytes in base64. A part that was not edited keeps the original's bytes. */
async function encodePart(name: string, part: Part, values: Values, original?: MessageRow): Promise<string | null> {
  const shown = original?.[`shown_${part}`] ?? null;
  const text = values(part);
  const format = values(`${part}-encoding`);
  const subject = values(`${part}-subject`);
  const message = values(`${part}-type`) || (shown?.message ?? null);

  const hasSameEncoding = format === initialEncoding(part, shown) && !subject && message === (shown?.message ?? null);
  if (original && hasSameEncoding && text === initialText(shown)) return original[part];
  if (original && format === "null" && !shown && text) throw new Error("A tombstone has no value. Choose another encoding.");
  if (format === "null" || (part === "key" && !text)) return null;

  try {
    const typed: TypedPart = {
      text: withLineEnds(text, shown),
      format,
      message,
      schema_id: format === "schema" ? await schemaId(subject, shown) : null,
    };
    return (await send<EncodedPart>("PUT", "encoding", { name }, typed)).base64;
  } catch (error) {
    throw new Error(`The ${part} was not encoded. ${messageOf(error)}`, { cause: error });
  }
}
