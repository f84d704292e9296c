// A line-by-line comparison of two texts.

export type DiffLine = [mark: " " | "+" | "-", text: string];

/** Compares by the longest common subsequence. If the changed part is huge, all of it is shown as replaced. */
export function diff(before: string, after: string): DiffLine[] {
  const [old, now] = [before.split("\n"), after.split("\n")];
  const [head, tail]: [DiffLine[], DiffLine[]] = [[], []];

  // The common start is removed before the common end. Otherwise a new field's type would appear added to the previous field.
  const start = old.findIndex((line, nth) => line !== now[nth]);
  for (const line of old.splice(0, start < 0 ? old.length : start)) head.push([" ", line]);
  now.splice(0, head.length);

  while (old.length && old.at(-1) === now.at(-1)) {
    old.pop();
    tail.push([" ", now.pop()!]);
  }

  // common(i, j) is the number of lines that old[i..] and now[j..] share.
  const [width, isSmall] = [now.length + 1, old.length * now.length <= CELLS_MAX];
  const lengths = new Uint16Array(isSmall ? (old.length + 1) * width : 0);
  const common = (i: number, j: number) => lengths[i * width + j] ?? 0;
  for (let i = old.length - 1; isSmall && i >= 0; i--) {
    for (let j = now.length - 1; j >= 0; j--) {
      lengths[i * width + j] = old[i] === now[j] ? common(i + 1, j + 1) + 1 : Math.max(common(i + 1, j), common(i, j + 1));
    }
  }
  for (let i = 0, j = 0; i < old.length || j < now.length;) {
    if (old[i] === now[j]) {
      head.push([" ", old[i++]!]);
      j++;
    } else if (i < old.length && (j === now.length || common(i + 1, j) >= common(i, j + 1))) head.push(["-", old[i++]!]);
    else head.push(["+", now[j++]!]);
  }
  return [...head, ...tail.reverse()];
}

/** Replaces each run of lines that are far from any change with its length. */
export function folded(lines: DiffLine[]): (DiffLine | number)[] {
  const parts: (DiffLine | number)[] = [];
  for (const [nth, line] of lines.entries()) {
    const nearby = lines.slice(Math.max(0, nth - CONTEXT_LINES), nth + CONTEXT_LINES + 1);
    const last = parts.at(-1);

    if (nearby.some(([mark]) => mark !== " ")) parts.push(line);
    else if (typeof last === "number") parts[parts.length - 1] = last + 1;
    else parts.push(1);
  }
  return parts;
}

const CONTEXT_LINES = 3;
const CELLS_MAX = 9_000_000;
