// The dialog that produces one record.

import { useEffect, useState } from "preact/hooks";
import { get, type Listing, messageOf, send, useView } from "../api";
import { fromHex, fromText, partitionOf, toBase64 } from "../codec/bytes";
import { messageTypes } from "../codec/protobuf";
import { encode, type Schema } from "../codec/registry";
import { type Closable, Dialog, pairs, type Values } from "../components/forms";
import { Input, Problem, Select, TextArea } from "../components/parts";

type Part = "key" | "value";

export function ProduceDialog({ name, partitions, close }: Closable & { name: string; partitions: number }) {
  async function submit(values: Values) {
    const [key, value] = [await encodePart("key", values), await encodePart("value", values)];
    const automatic = key ? partitionOf(key, partitions) : Math.floor(Math.random() * partitions);
    const record = {
      partition: values("partition") ? Number(values("partition")) : automatic,
      key: key && toBase64(key),
      value: value && toBase64(value),
      headers: pairs(values("headers")).map(([header, text]) => [header, toBase64(fromText(text))]),
    };
    const { partition, offset } = await send<{ partition: number; offset: number }>("PUT", "records", { name }, record);
    dispatchEvent(new Event("records-changed"));
    return `Produced to partition ${partition} at offset ${offset}.`;
  }
  return (
    <Dialog title={`Produce to ${name}`} confirm="Produce" submit={submit} close={close}>
      <Input label="Key" name="key" hint="Leave it empty for no key." />
      <Encoding part="key" topic={name} />
      <TextArea label="Value" name="value" rows={5} hint="With a schema, write the value as JSON." />
      <Encoding part="value" topic={name} />
      <TextArea label="Headers" name="headers" rows={2} hint="One NAME=VALUE on each line." />
      <Input label="Partition" name="partition" type="number" min={0} max={partitions - 1} placeholder="By key, or random" />
    </Dialog>
  );
}

/** The choice of an encoding. It starts as the topic's own subject, if that exists. */
function Encoding({ part, topic }: { part: Part; topic: string }) {
  const own = `${topic}-${part}`;
  const subjects = useView<Listing<{ name: string }>>("subjects", { filter: own }, 60_000);
  const [chosen, setChosen] = useState<string>();
  const [subject, setSubject] = useState(own);
  const [schema, setSchema] = useState<{ found?: Schema; error?: string }>({});
  const encoding = chosen ?? (subjects.data?.rows.some((it) => it.name === own) ? "schema" : "text");
  useEffect(() => {
    let isCurrent = true;
    setSchema({});
    if (encoding === "schema") {
      void latestSchema(subject)
        .then(([, found]) => ({ found }))
        .catch((error: unknown) => ({ error: messageOf(error) }))
        .then((it) => isCurrent && setSchema(it));
    }
    return () => void (isCurrent = false);
  }, [encoding, subject]);
  const label = part === "key" ? "Key" : "Value";
  const options = { text: "Text", schema: "Schema", hex: "Hex", ...(part === "value" && { null: "Null (tombstone)" }) };
  return (
    <>
      <div class="row">
        <Select label={`${label} encoding`} name={`${part}-encoding`} options={options} initial={encoding} onChange={setChosen} />
        {encoding === "schema" && (
          <Input
            label={`${label} subject`}
            name={`${part}-subject`}
            defaultValue={subject}
            required
            onChange={(event) => setSubject(event.currentTarget.value)}
          />
        )}
        {schema.found?.language === "PROTOBUF" && (
          <Select
            label={`${label} message type`}
            name={`${part}-type`}
            options={[...messageTypes(schema.found.definition).keys()]}
          />
        )}
      </div>
      <Problem text={schema.error} />
    </>
  );
}

async function latestSchema(subject: string): Promise<[number, Schema]> {
  // Each context has its own schema ids, and the broker resolves ids for the console only in the default context.
  if (subject.startsWith(":.")) throw new Error("The console can only use subjects of the default context.");
  const { id } = await get<{ id: number }>("subject", { name: subject });
  return [id, await get<Schema>("schema", { number: id })];
}

async function encodePart(part: Part, values: Values): Promise<Uint8Array | null> {
  const [text, encoding] = [values(part), values(`${part}-encoding`)];
  if (encoding === "null" || (part === "key" && !text)) return null;
  const schema = encoding === "schema" ? await latestSchema(values(`${part}-subject`)) : undefined;
  try {
    return schema ? encode(...schema, values(`${part}-type`), text) : encoding === "hex" ? fromHex(text) : fromText(text);
  } catch (error) {
    throw new Error(`The ${part} ${schema ? "" : "is invalid: "}${messageOf(error)}.`, { cause: error });
  }
}
