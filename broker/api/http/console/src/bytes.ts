// Conversions between bytes and text. The broker decodes and encodes records.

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
