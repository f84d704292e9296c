// Avro's binary encoding. Logical types appear as their underlying types, unions as their value, and bytes in hex.

import { fromText, type Reader, toHex, toText, Writer } from "./bytes";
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

/** A type as the schema's JSON has it. */
type Declared =
  | string
  | Declared[]
  | {
      type: Declared;
      name?: string;
      namespace?: string;
      fields?: { name: string; type: Declared; default?: unknown }[];
      items?: Declared;
      values?: Declared;
      symbols?: string[];
      size?: number;
    };

/** A type whose names are resolved. `parts` holds a union's variants, or the item type of an array or map. */
interface Type {
  kind: string;
  name?: string;
  parts: Type[];
  fields: { name: string; type: Type; default?: unknown }[];
  symbols?: string[];
  size?: number;
}

/** Resolves the last schema of `texts`. The others are the schemas that it references. */
function resolveAll(texts: string[]): Type {
  const named = new Map<string, Type>();
  const fullName = (name: string, space?: string) => (name.includes(".") || !space ? name : `${space}.${name}`);
  const plain = (kind: string, parts: Type[] = []): Type => ({ kind, parts, fields: [] });
  function resolve(declared: Declared, space?: string): Type {
    if (typeof declared === "string") return named.get(fullName(declared, space)) ?? named.get(declared) ?? plain(declared);
    if (Array.isArray(declared))
      return plain(
        "union",
        declared.map((it) => resolve(it, space)),
      );
    const { type: kind, symbols, size } = declared;
    if (kind === "array" || kind === "map") return plain(kind, [resolve((declared.items ?? declared.values)!, space)]);
    if (kind !== "record" && kind !== "error" && kind !== "enum" && kind !== "fixed") return resolve(kind, space);
    const name = fullName(declared.name ?? "", declared.namespace ?? space);
    const [type, inner] = [{ ...plain(kind), name, symbols, size }, name.split(".").slice(0, -1).join(".")];
    named.set(name, type);
    type.fields = (declared.fields ?? []).map((field) => ({ ...field, type: resolve(field.type, inner) }));
    return type;
  }
  return texts.map((text) => resolve(JSON.parse(text) as Declared)).at(-1)!;
}

export function decodeAvro(texts: string[], reader: Reader): unknown {
  let values = 0;
  function blocks<Item>(item: () => Item): Item[] {
    const items = [];
    for (let count; (count = reader.zigzag());) {
      // A negative count is followed by the block's size.
      if (count < 0) reader.zigzag();
      for (let left = Math.abs(Number(count)); left > 0; left--) items.push(item());
    }
    return items;
  }
  const text = () => toText(reader.take(reader.zigzag()));
  function read(type?: Type): unknown {
    if (!type || ++values > VALUES_MAX) throw new RangeError("unknown union variant, or too many values");
    switch (type.kind) {
      case "null":
        return null;
      case "boolean":
        return reader.take(1)[0] !== 0;
      case "int":
      case "long":
        return reader.zigzag();
      case "float":
        return reader.float(4);
      case "double":
        return reader.float(8);
      case "string":
        return text();
      case "bytes":
      case "fixed":
        return toHex(reader.take(type.size ?? reader.zigzag()));
      case "enum":
        return type.symbols?.[Number(reader.zigzag())];
      case "union":
        return read(type.parts[Number(reader.zigzag())]);
      case "array":
        return blocks(() => read(type.parts[0]));
      case "map":
        return Object.fromEntries(blocks(() => [text(), read(type.parts[0])]));
      default:
        return Object.fromEntries(type.fields.map((field) => [field.name, read(field.type)]));
    }
  }
  const value = read(resolveAll(texts));
  if (reader.rest.length) throw new RangeError("bytes are left over");
  return value;
}

export function encodeAvro(texts: string[], value: unknown, out: Writer): void {
  write(resolveAll(texts), value, "value", out);
}

function write(type: Type, value: unknown, path: string, out: Writer): void {
  function sized(data: Uint8Array) {
    out.zigzag(data.length);
    out.raw(data);
  }
  switch (type.kind) {
    case "null":
      return value === null ? undefined : mismatch(path, "null");
    case "boolean":
      return out.raw([Number(asBoolean(value, path))]);
    case "int":
    case "long":
      return out.zigzag(asInteger(value, path, type.kind === "int" ? 32 : 64));
    case "float":
    case "double":
      return out.float(type.kind === "float" ? 4 : 8, asFloat(value, path));
    case "string":
      return sized(fromText(asString(value, path)));
    case "bytes":
      return sized(asBytes(value, path));
    case "fixed": {
      const data = asBytes(value, path);
      return data.length === type.size ? out.raw(data) : mismatch(path, `${type.size} bytes`);
    }
    case "enum": {
      const index = type.symbols!.indexOf(value as string);
      return index < 0 ? mismatch(path, `one of ${type.symbols!.join(", ")}`) : out.zigzag(index);
    }
    case "union":
      return writeUnion(type.parts, value, path, out);
    case "array":
    case "map": {
      const entries = Object.entries(type.kind === "map" ? asObject(value, path) : asArray(value, path));
      if (entries.length) out.zigzag(entries.length);
      for (const [key, item] of entries) {
        if (type.kind === "map") sized(fromText(key));
        write(type.parts[0]!, item, `${path}[${key}]`, out);
      }
      return out.zigzag(0);
    }
    default: {
      const record = asObject(value, path);
      rejectUnknownFields(record, type.fields, path);
      for (const field of type.fields) {
        const given = Object.hasOwn(record, field.name) ? record[field.name] : defaultOf(field.type, field.default);
        if (given === undefined) throw new RangeError(`${path}.${field.name} is missing`);
        write(field.type, given, `${path}.${field.name}`, out);
      }
    }
  }
}

/** Converts a field's default. A schema writes bytes as one character each, not in hex. */
function defaultOf(type: Type, value: unknown): unknown {
  const { kind } = type.kind === "union" ? type.parts[0]! : type;
  const isBytes = typeof value === "string" && (kind === "bytes" || kind === "fixed");
  return isBytes ? toHex(Uint8Array.from(value, (it) => it.charCodeAt(0))) : value;
}

/** Writes the first variant that matches. Avro's own JSON form, `{"TYPE": VALUE}`, selects a variant. */
function writeUnion(variants: Type[], value: unknown, path: string, out: Writer): void {
  const nameOf = (type: Type) => type.name ?? type.kind;
  const [only, second] = isObject(value) ? Object.entries(value) : [];
  const chosen = second ? undefined : variants.find((it) => nameOf(it) === only?.[0]);
  // A string such as "12" is also a valid long or hex value, but should stay a string.
  const preferred = typeof value === "string" ? variants.filter((it) => it.kind === "string") : [];
  let failure: unknown;
  for (const variant of chosen ? [chosen] : [...preferred, ...variants]) {
    try {
      const attempt = new Writer();
      write(variant, chosen ? only?.[1] : value, path, attempt);
      out.zigzag(variants.indexOf(variant));
      return out.raw(attempt.bytes);
    } catch (error) {
      if (variant.kind !== "null") failure = error;
    }
  }
  if (failure instanceof Error && variants.filter((it) => it.kind !== "null").length === 1) throw failure;
  mismatch(path, variants.map(nameOf).join(" or "));
}

/** The most values in one record. A few bytes can claim an endless list of nulls. */
const VALUES_MAX = 100_000;
