// Picks fields out of a message's JSON. It works on tokens, because parsing would round large integers and decimals.

import type { MessageRow, ShownPart } from "./types";

export const isJson = (part: ShownPart): boolean => ["json", "schema", "internal"].includes(part.format);

/** Returns a part's text for reading, in which Avro's dates and times are not numbers. */
export const textOf = (part: ShownPart): string => part.readable ?? part.text;

/** Splits a list of paths at the commas outside quoted names. */
export function fieldList(text = ""): string[] {
  const paths = text.match(/(?:\[\s*(["'])(?:\\.|(?!\1)[^\\])*\1|[^,])+/g) ?? [];
  return [...new Set(paths.map((path) => path.trim()))].filter(Boolean);
}

/** One step of a path: `.name`, `[0]`, `["name"]` or `['name']`. */
const STEP = /\.([^.[\]]+)|\[\s*(?:([^"'[\]\s]+)|(["'])((?:\\.|(?!\3)[^\\])*)\3)\s*\]/gy;

/** Returns the root of a path and the names below it, or undefined if the path is malformed. */
export function parsePath(path: string): string[] | undefined {
  const steps = `.${path}`;
  if (steps.replace(STEP, "")) return undefined;

  return [...steps.matchAll(STEP)].map(([, name, index, , quoted = ""]) => name ?? index ?? quoted.replace(/\\(["'\\])/g, "$1"));
}

/** Returns the text of a field such as `value.items[0].price`, `key.id` or `headers["trace-id"]`. */
export function fieldOf(row: MessageRow, path: string): string | null | undefined {
  const [root, ...names] = parsePath(path) ?? [];
  if (!root) return undefined;
  if (root === "headers") return row.shown_headers.findLast(([name]) => name === names.join("."))?.[1];

  const part = root === "key" ? row.shown_key : row.shown_value;
  if (!part) return undefined;
  if (!names.length) return textOf(part);
  if (!isJson(part)) return undefined;

  const json = names.reduce<string | undefined>((outer, name) => outer && members(outer).get(name), textOf(part));
  return json?.startsWith('"') ? (JSON.parse(json) as string) : json;
}

/** Splits a compact object or array into its members' JSON. It omits a member that is cut off. */
export function members(json: string): Map<string, string> {
  const found = new Map<string, string>();
  let depth = 0;
  let from = 1;
  let name: string | undefined;

  for (const { 0: token, index } of json.matchAll(/"(?:[^"\\]|\\.)*"?|[{}[\],:]/g)) {
    if (depth === 1 && ":,]}".includes(token)) {
      const text = json.slice(from, index);
      if (token === ":") name = JSON.parse(text) as string;
      else if (text) found.set(name ?? `${found.size}`, text);
      from = index + 1;
    }

    if ("{[".includes(token)) depth++;
    else if ("]}".includes(token)) depth--;
  }

  return found;
}
