// Bytes for people: as text, in hex, or by the schema whose id they begin with.

import { get } from "./api.js";

/** In one record. A few bytes can claim endless lists of nothing. */
const VALUES_MAX = 100_000;
/** The same of characters: names come from the schema, and cost the record nothing. */
const TEXT_MAX = 500_000;
/** Binary values may only look as if they began with an id. While so many were not found, no other is asked for. */
const MISSING_MAX = 8;

export const fromBase64 = (text) => Uint8Array.from(atob(text), (character) => character.charCodeAt(0));
const hex = (data) => Array.from(data, (byte) => byte.toString(16).padStart(2, "0")).join(" ");
export const hexDump = (data) => hex(data).replace(/(.{47}) /g, "$1\n");

/** As text if it is any, else in hex. */
export function readable(data) {
  const text = new TextDecoder().decode(data, { stream: data.length >= 1024 });
  return /[\0-\x08\x0e-\x1a\ufffd]/.test(text) ? hexDump(data) : text;
}

/** JSON over several lines, and anything else as it is. Token by token: parsing would round numbers beyond 2^53. */
export function indented(text) {
  try {
    JSON.parse(text);
  } catch {
    return text;
  }
  let depth = 0;
  const line = (step) => `\n${"  ".repeat(Math.min((depth += step), 30))}`;
  return text.replace(/"(?:[^"\\]|\\.)*"|\{\}|\[\]|[{}[\],:]|\s+/g, (token) => {
    if (token === "{" || token === "[") return token + line(1);
    if (token === "}" || token === "]") return line(-1) + token;
    return token === "," ? token + line(0) : token === ":" ? ": " : token.trim();
  });
}

/** By id. One that could not be had is asked for again after a while. */
const schemas = new Map();
let [asking, missing] = [Promise.resolve(), 0];

/** One question at a time. */
function schema(id) {
  if (schemas.has(id)) return schemas.get(id);
  const asked = asking.then(() => (missing < MISSING_MAX ? get("schema", { number: id }) : void schemas.delete(id)));
  asking = asked.catch(() => {
    missing++;
    setTimeout(() => {
      missing--;
      schemas.delete(id);
    }, 60_000);
  });
  schemas.set(id, asked);
  return asked;
}

/** The text, and by what it was read. */
export async function decoded(data) {
  const id = data.length >= 5 && data[0] === 0 && new DataView(data.buffer).getUint32(1);
  if (!id) return [readable(data)];

  try {
    const { language, definition } = await schema(id);
    const [read, rest] = [{ AVRO: avro, PROTOBUF: protobuf }[language], data.subarray(5)];
    let length = 0;
    function bounded(name, it) {
      length += name.length + (typeof it === "string" ? it.length : 1);
      if (length > TEXT_MAX) throw new RangeError("too long a text");
      return exact(it);
    }
    const exact = (it) =>
      typeof it === "bigint" && Number.isSafeInteger(Number(it))
        ? Number(it)
        : ["bigint", "number"].includes(typeof it) && !Number.isFinite(it)
          ? `${it}`
          : it;
    return [read ? JSON.stringify(read(definition, new Reader(rest)), bounded) : readable(rest), `${language} schema ${id}`];
  } catch {
    return [readable(data), `cannot be decoded with schema ${id}`];
  }
}

class Reader {
  constructor(data) {
    this.rest = data;
  }

  take(size) {
    if (size < 0 || size > this.rest.length) throw new RangeError("it ends too soon");
    const taken = this.rest.subarray(0, Number(size));
    this.rest = this.rest.subarray(taken.length);
    return taken;
  }

  varint() {
    for (let value = 0n, shift = 0n; shift < 70n; shift += 7n) {
      const [byte] = this.take(1);
      value |= BigInt(byte & 127) << shift;
      if (byte < 128) return value;
    }
    throw new RangeError("a number has no end");
  }

  zigzag() {
    const value = this.varint();
    return (value >> 1n) ^ -(value & 1n);
  }

  /** `kind` as DataView calls it: Float32, BigInt64. */
  fixed(kind) {
    return new DataView(this.take(kind.slice(-2) / 8).slice().buffer)[`get${kind}`](0, true);
  }
}

/** Logical types are shown as what they are written as. */
function avro(texts, reader) {
  const named = new Map();
  const full = (name, space) => (name.includes(".") || !space ? name : `${space}.${name}`);
  /** Puts types in the place of their names. */
  function resolve(type, space) {
    if (typeof type === "string") return named.get(full(type, space)) ?? named.get(type) ?? { type };
    if (Array.isArray(type)) return { type: "union", variants: type.map((it) => resolve(it, space)) };
    if (["record", "error", "enum", "fixed"].includes(type.type)) {
      const name = full(type.name, type.namespace ?? space);
      named.set(name, type);
      type.fields?.forEach((it) => (it.type = resolve(it.type, name.split(".").slice(0, -1).join("."))));
      return type;
    }
    return ["array", "map"].includes(type.type)
      ? { ...type, items: resolve(type.items ?? type.values, space) }
      : resolve(type.type, space);
  }
  function blocks(item) {
    const items = [];
    for (let count; (count = reader.zigzag());) {
      if (count < 0) reader.zigzag();
      for (let left = Math.abs(Number(count)); left > 0; left--) items.push(item());
    }
    return items;
  }
  let values = 0;
  function read(it) {
    if (++values > VALUES_MAX) throw new RangeError("too many values");
    switch (it.type) {
      case "null":
        return null;
      case "boolean":
        return reader.take(1)[0] !== 0;
      case "int":
      case "long":
        return reader.zigzag();
      case "float":
        return reader.fixed("Float32");
      case "double":
        return reader.fixed("Float64");
      case "string":
        return new TextDecoder().decode(reader.take(reader.zigzag()));
      case "bytes":
      case "fixed":
        return hex(reader.take(it.size ?? reader.zigzag()));
      case "enum":
        return it.symbols[reader.zigzag()];
      case "union":
        return read(it.variants[reader.zigzag()]);
      case "array":
        return blocks(() => read(it.items));
      case "map":
        return Object.fromEntries(blocks(() => [read({ type: "string" }), read(it.items)]));
      default:
        return Object.fromEntries(it.fields.map((field) => [field.name, read(field.type)]));
    }
  }
  const value = read(texts.map((text) => resolve(JSON.parse(text))).at(-1));
  if (reader.rest.length) throw new RangeError("bytes are left over");
  return value;
}

const FIXED = {
  float: "Float32",
  double: "Float64",
  fixed32: "Uint32",
  sfixed32: "Int32",
  fixed64: "BigUint64",
  sfixed64: "BigInt64",
};
/** What a field is read as that the schema does not have, by its wire type. */
const UNKNOWN = { 0: "uint64", 1: "fixed64", 2: "bytes", 5: "fixed32" };

function protobuf({ top, messages, enums }, whole) {
  function read({ type, of }, reader) {
    if (FIXED[type]) return reader.fixed(FIXED[type]);
    if (type.startsWith("sint")) return reader.zigzag();
    const number = reader.varint();
    if (type === "message") return message(of, new Reader(reader.take(number)));
    if (type === "string") return new TextDecoder().decode(reader.take(number));
    if (type === "bytes") return hex(reader.take(number));
    if (type === "bool") return number !== 0n;
    const signed = type.startsWith("uint") ? number : BigInt.asIntN(64, number);
    return (type === "enum" && enums[of][signed]) || signed;
  }
  function message(name, reader) {
    const found = Object.create(null);
    while (reader.rest.length) {
      const tag = reader.varint();
      const field = messages[name].fields[tag >> 3n] ?? { name: `field ${tag >> 3n}`, type: UNKNOWN[tag & 7n] };
      if (!field.repeated) found[field.name] = read(field, reader);
      else if ((tag & 7n) !== 2n || ["message", "string", "bytes"].includes(field.type))
        (found[field.name] ??= []).push(read(field, reader));
      else
        for (const packed = new Reader(reader.take(reader.varint())); packed.rest.length;)
          (found[field.name] ??= []).push(read(field, packed));
    }
    return found;
  }
  // Which message it is: its place in the file, then in that message, and so on.
  let name = top[0];
  for (let left = whole.zigzag(), among = top; left > 0; left--, among = messages[name].nested) name = among[whole.zigzag()];
  return message(name, whole);
}
