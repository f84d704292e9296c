// Conversions between bytes and text, and the primitives that Avro and Protobuf share.

export const fromBase64 = (text: string): Uint8Array => Uint8Array.from(atob(text), (it) => it.charCodeAt(0));

export const toBase64 = (data: Uint8Array): string => btoa(Array.from(data, (it) => String.fromCharCode(it)).join(""));

export const fromText = (text: string): Uint8Array => new TextEncoder().encode(text);

export const toText = (data: Uint8Array): string => new TextDecoder().decode(data);

export const toHex = (data: Uint8Array): string => Array.from(data, (it) => it.toString(16).padStart(2, "0")).join(" ");

export const hexDump = (data: Uint8Array): string => toHex(data).replace(/(.{47}) /g, "$1\n");

export function fromHex(text: string): Uint8Array {
  const digits = text.replace(/\s/g, "");
  if (digits.length % 2 || /[^0-9a-f]/i.test(digits)) throw new RangeError("expected pairs of hex digits");
  return Uint8Array.from(digits.match(/../g) ?? [], (it) => parseInt(it, 16));
}

/** Returns the bytes as text if they are UTF-8 without control characters, and otherwise in hex. */
export function readable(data: Uint8Array): string {
  // The broker may have truncated long data within a character.
  const text = new TextDecoder().decode(data, { stream: data.length >= 1024 });
  return /[\0-\x08\x0e-\x1a\ufffd]/.test(text) ? hexDump(data) : text;
}

export const readableBase64 = (text: string | null): string | null => (text == null ? null : readable(fromBase64(text)));

/** Indents JSON, and returns other text unchanged. It works on tokens, because parsing would round numbers above 2^53. */
export function indented(text: string): string {
  try {
    JSON.parse(text);
  } catch {
    return text;
  }
  let depth = 0;
  const line = (step: number) => `\n${"  ".repeat(Math.min((depth += step), 30))}`;
  return text.replace(/"(?:[^"\\]|\\.)*"|\{\}|\[\]|[{}[\],:]|\s+/g, (token) => {
    if (token === "{" || token === "[") return token + line(1);
    if (token === "}" || token === "]") return line(-1) + token;
    return token === "," ? token + line(0) : token === ":" ? ": " : token.trim();
  });
}

/** Returns the partition that Kafka's default partitioner (murmur2) chooses for a key. */
export function partitionOf(key: Uint8Array, partitions: number): number {
  const mix = (value: number) => Math.imul(value, 0x5bd1e995);
  const [view, whole] = [new DataView(key.buffer, key.byteOffset), key.length & ~3];
  let hash = 0x9747b28c ^ key.length;
  for (let at = 0; at < whole; at += 4) {
    const word = mix(view.getInt32(at, true));
    hash = mix(hash) ^ mix(word ^ (word >>> 24));
  }
  if (whole < key.length) hash = mix(key.subarray(whole).reduce((sum, byte, nth) => sum ^ (byte << (8 * nth)), hash));
  hash = mix(hash ^ (hash >>> 13));
  return ((hash ^ (hash >>> 15)) & 0x7fffffff) % partitions;
}

export class Reader {
  constructor(public rest: Uint8Array) {}

  take(size: number | bigint): Uint8Array {
    if (size < 0 || size > this.rest.length) throw new RangeError("the value is truncated");
    const taken = this.rest.subarray(0, Number(size));
    this.rest = this.rest.subarray(taken.length);
    return taken;
  }

  varint(): bigint {
    for (let value = 0n, shift = 0n; shift < 70n; shift += 7n) {
      const byte = this.take(1)[0]!;
      value |= BigInt(byte & 127) << shift;
      if (byte < 128) return value;
    }
    throw new RangeError("a varint is too long");
  }

  zigzag(): bigint {
    const value = this.varint();
    return (value >> 1n) ^ -(value & 1n);
  }

  /** Reads a little-endian unsigned integer. */
  fixed(size: 4 | 8): bigint {
    return this.take(size).reduceRight((sum, byte) => (sum << 8n) | BigInt(byte), 0n);
  }

  float(size: 4 | 8): number {
    const view = new DataView(this.take(size).slice().buffer);
    return size === 4 ? view.getFloat32(0, true) : view.getFloat64(0, true);
  }
}

export class Writer {
  readonly bytes: number[] = [];

  raw(data: Iterable<number>): void {
    for (const byte of data) this.bytes.push(byte);
  }

  /** Writes a varint. A negative number takes 64 bits, as in Protobuf. */
  varint(value: number | bigint): void {
    let rest = BigInt.asUintN(64, BigInt(value));
    for (; rest > 127n; rest >>= 7n) this.bytes.push(Number(rest & 127n) | 128);
    this.bytes.push(Number(rest));
  }

  zigzag(value: number | bigint): void {
    this.varint((BigInt(value) << 1n) ^ (BigInt(value) >> 63n));
  }

  fixed(size: 4 | 8, value: bigint): void {
    for (let nth = 0n; nth < size; nth++) this.bytes.push(Number((value >> (8n * nth)) & 255n));
  }

  float(size: 4 | 8, value: number): void {
    const view = new DataView(new ArrayBuffer(size));
    if (size === 4) view.setFloat32(0, value, true);
    else view.setFloat64(0, value, true);
    this.raw(new Uint8Array(view.buffer));
  }
}
