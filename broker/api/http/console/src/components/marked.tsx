// Text in which the matches of a search are highlighted.

/** Returns a pattern for a search text, and for the strings and numbers that a filter looks for. */
export function matchPattern(search = "", filter = ""): RegExp | undefined {
  const literals = [...filter.matchAll(/(?:==|\()\s*(?:"([^"]+)"|'([^']+)'|(-?\d[\d.]*))/g)].map((it) => it[1] ?? it[2] ?? it[3]);
  const terms = [search, ...literals].flatMap((term) =>
    term ? term.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&").replace(/": ?/g, '": ?') : [],
  );

  return terms.length ? new RegExp(`(${terms.join("|")})`, "i") : undefined;
}

interface Props {
  text: string;
  pattern?: RegExp;
}

export function Marked({ text, pattern }: Props) {
  const pieces = pattern ? text.split(pattern, 2 * MARKS_MAX) : [];

  return (
    <>
      {pieces.map((piece, nth) => (nth % 2 ? <mark>{piece}</mark> : piece))}
      {text.slice(pieces.join("").length)}
    </>
  );
}

/** One line of a text. It starts near the first match, if that would be out of sight. */
export function Snippet({ text, pattern }: Props) {
  const match = pattern ? text.search(pattern) : 0;
  const line = match > 40 ? `…${text.slice(match - 20, match + 180)}` : text.slice(0, 200);

  return (
    <code>
      <Marked text={line.trim() || "(blank)"} pattern={pattern} />
    </code>
  );
}

const MARKS_MAX = 200;
