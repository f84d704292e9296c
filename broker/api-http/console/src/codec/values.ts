// Checks on the JSON values that a user wants to encode with a schema. `path` names the value in errors.

import { fromHex } from "./bytes";

export function mismatch(path: string, expected: string): never {
  throw new RangeError(`${path} must be ${expected}`);
}

export const isObject = (value: unknown): value is Record<string, unknown> =>
  typeof value === "object" && value !== null && !Array.isArray(value);

export const asObject = (value: unknown, path: string) => (isObject(value) ? value : mismatch(path, "an object"));

export const asArray = (value: unknown, path: string) =>
  Array.isArray(value) ? (value as unknown[]) : mismatch(path, "an array");

export const asString = (value: unknown, path: string) => (typeof value === "string" ? value : mismatch(path, "a string"));

export const asBoolean = (value: unknown, path: string) => (typeof value === "boolean" ? value : mismatch(path, "true or false"));

export function asFloat(value: unknown, path: string): number {
  const isNumber = typeof value === "number" || (typeof value === "string" && /^(NaN|-?Infinity)$/.test(value));
  return isNumber ? Number(value) : mismatch(path, "a number");
}

/** Accepts a string of digits for 64 bits, because JSON numbers above 2^53 lose precision. */
export function asInteger(value: unknown, path: string, bits: 32 | 64, sign: "signed" | "unsigned" = "signed"): bigint {
  const isExact = Number.isSafeInteger(value) || (bits === 64 && typeof value === "string" && /^-?\d+$/.test(value));
  if (!isExact) mismatch(path, Number.isInteger(value) ? "written in quotes, because it exceeds 2^53" : "an integer");
  const number = BigInt(value as number | string);
  const truncated = sign === "signed" ? BigInt.asIntN(bits, number) : BigInt.asUintN(bits, number);
  return truncated === number ? number : mismatch(path, `in the range of ${sign} ${bits}-bit integers`);
}

export function asBytes(value: unknown, path: string): Uint8Array {
  try {
    return fromHex(asString(value, path));
  } catch {
    return mismatch(path, "a string of hex digits");
  }
}

export function rejectUnknownFields(value: object, fields: { name: string }[], path: string): void {
  const unknown = Object.keys(value).find((name) => !fields.some((field) => field.name === name));
  if (unknown != null) throw new RangeError(`the schema has no field ${path}.${unknown}`);
}
