// Encodes and decodes data in Confluent's wire format: a zero byte, a schema id, and the payload.

import { get, messageOf } from "../api";
import { decodeAvro, encodeAvro } from "./avro";
import { fromText, readable, Reader, Writer } from "./bytes";
import { decodeProtobuf, encodeProtobuf, type Outline } from "./protobuf";

export type Schema = { language: "PROTOBUF"; definition: Outline } | { language: "AVRO" | "JSON"; definition: string[] };

export interface Decoded {
  text: string;
  /** The schema that was used, or the reason why none was. */
  remark?: string;
}

export async function decode(data: Uint8Array): Promise<Decoded> {
  const id = data.length >= 5 && data[0] === 0 && new DataView(data.buffer, data.byteOffset).getUint32(1);
  if (!id) return { text: readable(data) };
  try {
    const [schema, reader] = [await cachedSchema(id), new Reader(data.subarray(5))];
    const remark = `${schema.language} schema ${id}`;
    if (schema.language === "JSON") return { text: readable(reader.rest), remark };
    const value =
      schema.language === "PROTOBUF" ? decodeProtobuf(schema.definition, reader) : decodeAvro(schema.definition, reader);
    return { text: boundedJson(value), remark };
  } catch {
    return { text: readable(data), remark: `cannot be decoded with schema ${id}` };
  }
}

/** Encodes JSON text with a schema. `messageType` applies only to Protobuf. */
export function encode(id: number, schema: Schema, messageType: string, json: string): Uint8Array {
  const out = new Writer();
  out.raw([0, ...[24, 16, 8, 0].map((shift) => (id >>> shift) & 255)]);
  try {
    const value: unknown = JSON.parse(json);
    if (schema.language === "PROTOBUF") encodeProtobuf(schema.definition, messageType, value, out);
    else if (schema.language === "AVRO") encodeAvro(schema.definition, value, out);
    else out.raw(fromText(json));
  } catch (error) {
    throw new Error(`does not match schema ${id}: ${messageOf(error)}`, { cause: error });
  }
  return Uint8Array.from(out.bytes);
}

/** Writes JSON in which numbers that JavaScript cannot hold exactly are strings. */
function boundedJson(value: unknown): string {
  let length = 0;
  return JSON.stringify(value, (name, item: unknown) => {
    length += name.length + (typeof item === "string" ? item.length : 1);
    if (length > TEXT_LENGTH_MAX) throw new RangeError("the text is too long");
    if (typeof item === "bigint") return Number.isSafeInteger(Number(item)) ? Number(item) : `${item}`;
    return typeof item === "number" && !Number.isFinite(item) ? `${item}` : item;
  });
}

const schemas = new Map<number, Promise<Schema>>();
let queue: Promise<unknown> = Promise.resolve();
let missing = 0;

/** Fetches one schema at a time. Binary data may only appear to start with an id, so lookups pause after several failures. */
function cachedSchema(id: number): Promise<Schema> {
  let schema = schemas.get(id);
  if (!schema) {
    schema = queue.then(async () => {
      if (missing >= MISSING_MAX) {
        schemas.delete(id);
        throw new Error("too many schemas were not found");
      }
      return get<Schema>("schema", { number: id }).catch((error: unknown) => {
        missing++;
        setTimeout(() => {
          missing--;
          schemas.delete(id);
        }, 60_000);
        throw error;
      });
    });
    queue = schema.catch(() => undefined);
    schemas.set(id, schema);
  }
  return schema;
}

/** The longest decoded text. Field names come from the schema, so a small record can decode to a huge text. */
const TEXT_LENGTH_MAX = 500_000;
const MISSING_MAX = 8;
