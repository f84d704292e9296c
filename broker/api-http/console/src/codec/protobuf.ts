// Protobuf's wire format, with Confluent's prefix that selects a message type. Bytes appear in hex.

import { fromText, Reader, toHex, toText, Writer } from "./bytes";
import {
  asArray,
  asBoolean,
  asBytes,
  asFloat,
  asInteger,
  asObject,
  asString,
  isObject,
  mismatch,
  rejectUnknownFields,
} from "./values";

interface Field {
  name: string;
  type: string;
  /** The full name of a message or enum type. */
  of?: string | null;
  repeated?: boolean;
}

/** The broker's summary of a compiled schema. */
export interface Outline {
  top: string[];
  messages: Record<string, { fields: Record<string, Field>; nested: string[] }>;
  enums: Record<string, Record<string, string>>;
}

export function decodeProtobuf({ top, messages, enums }: Outline, whole: Reader): unknown {
  function read({ type, of }: Field, reader: Reader): unknown {
    if (type === "float" || type === "double") return reader.float(type === "float" ? 4 : 8);
    if (type.startsWith("fixed")) return reader.fixed(type.endsWith("32") ? 4 : 8);
    if (type.startsWith("sfixed"))
      return type.endsWith("32") ? BigInt.asIntN(32, reader.fixed(4)) : BigInt.asIntN(64, reader.fixed(8));
    if (type.startsWith("sint")) return reader.zigzag();
    const number = reader.varint();
    if (type === "message") return message(of!, new Reader(reader.take(number)));
    if (type === "string") return toText(reader.take(number));
    if (type === "bytes") return toHex(reader.take(number));
    if (type === "bool") return number !== 0n;
    const signed = type.startsWith("uint") ? number : BigInt.asIntN(64, number);
    return (type === "enum" && enums[of!]?.[`${signed}`]) || signed;
  }
  function message(name: string, reader: Reader): unknown {
    const found = Object.create(null) as Record<string, unknown>;
    while (reader.rest.length) {
      const tag = Number(reader.varint());
      const field = messages[name]!.fields[tag >>> 3] ?? { name: `field ${tag >>> 3}`, type: UNKNOWN_FIELD_TYPES[tag & 7]! };
      if (!field.repeated) {
        found[field.name] = read(field, reader);
        continue;
      }
      const items = (found[field.name] ??= []) as unknown[];
      if ((tag & 7) !== 2 || wireType(field) === 2) items.push(read(field, reader));
      else for (const packed = new Reader(reader.take(reader.varint())); packed.rest.length;) items.push(read(field, packed));
    }
    return found;
  }
  // The prefix holds the message type's index in the file, then its index within that message, and so on.
  let name = top[0]!;
  for (let left = whole.zigzag(), among = top; left > 0; left--, among = messages[name]!.nested)
    name = among[Number(whole.zigzag())]!;
  return message(name, whole);
}

/** Returns the indexes that select each message type of a schema, by the type's name. */
export function messageTypes({ top, messages }: Outline): Map<string, number[]> {
  const within = (names: string[], path: number[]): [string, number[]][] =>
    names.flatMap((name, nth) => [[name, [...path, nth]], ...within(messages[name]!.nested, [...path, nth])]);
  return new Map(within(top, []));
}

export function encodeProtobuf(outline: Outline, typeName: string, value: unknown, out: Writer): void {
  function message(name: string, given: unknown, path: string): number[] {
    const [record, { fields }, own] = [asObject(given, path), outline.messages[name]!, new Writer()];
    rejectUnknownFields(record, Object.values(fields), path);
    for (const [number, field] of Object.entries(fields)) {
      if (!Object.hasOwn(record, field.name) || record[field.name] === null) continue;
      for (const item of itemsOf(field, record[field.name], `${path}.${field.name}`)) {
        own.varint(Number(number) * 8 + wireType(field));
        write(field, item, `${path}.${field.name}`, own);
      }
    }
    return own.bytes;
  }
  function itemsOf(field: Field, given: unknown, path: string): unknown[] {
    if (!field.repeated) return [given];
    if (!isObject(given) || !field.of?.endsWith("Entry")) return asArray(given, path);
    // A map is a list of entries. JSON writes its keys as strings, whatever their type.
    const keyType = outline.messages[field.of]?.fields[1]?.type ?? "";
    const key = (text: string) => (keyType.endsWith("32") ? Number(text) : keyType === "bool" ? text === "true" : text);
    return Object.entries(given).map(([text, item]) => ({ key: key(text), value: item }));
  }
  function write({ type, of }: Field, given: unknown, path: string, own: Writer): void {
    if (type === "message" || type === "string" || type === "bytes") {
      const data =
        type === "message"
          ? message(of!, given, path)
          : type === "string"
            ? fromText(asString(given, path))
            : asBytes(given, path);
      own.varint(data.length);
      return own.raw(data);
    }
    if (type === "float" || type === "double") return own.float(type === "float" ? 4 : 8, asFloat(given, path));
    if (type === "bool") return own.varint(Number(asBoolean(given, path)));
    if (type === "enum") {
      const symbols = outline.enums[of!]!;
      const number = Object.keys(symbols).find((it) => symbols[it] === given || Number(it) === given);
      return own.varint(Number(number ?? mismatch(path, `one of ${Object.values(symbols).join(", ")}`)));
    }
    if (type === "group") throw new RangeError(`${path} is a group, which the console cannot encode`);
    const bits = type.endsWith("32") ? 32 : 64;
    const number = asInteger(given, path, bits, /^(uint|fixed)/.test(type) ? "unsigned" : "signed");
    if (type.includes("fixed")) own.fixed(bits === 32 ? 4 : 8, number);
    else if (type.startsWith("sint")) own.zigzag(number);
    else own.varint(number);
  }
  const indexes = messageTypes(outline).get(typeName);
  if (!indexes) throw new RangeError("the schema has no such message type");
  // The first message type has the short prefix 0.
  for (const number of indexes.join() === "0" ? [0] : [indexes.length, ...indexes]) out.zigzag(number);
  out.raw(message(typeName, value, "value"));
}

function wireType({ type }: Field): number {
  return /^(message|string|bytes)$/.test(type) ? 2 : /double|fixed64/.test(type) ? 1 : /float|fixed32/.test(type) ? 5 : 0;
}

/** The type as which a field that the schema lacks is read, by its wire type. */
const UNKNOWN_FIELD_TYPES: Record<number, string> = { 0: "uint64", 1: "fixed64", 2: "bytes", 5: "fixed32" };
