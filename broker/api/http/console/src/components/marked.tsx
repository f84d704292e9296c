// Text with the syntax colours of JSON, and with highlights on the matches of a search.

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
  isJson?: boolean;
}

/** Shows a text from the position `from`. The part before it is needed to tell whether a string is open there. */
export function Marked({ text, pattern, isJson, from = 0 }: Props & { from?: number }) {
  const tokens = isJson ? [...text.slice(0, COLOURED_LENGTH_MAX).matchAll(TOKEN)] : [];
  const pieces = pattern ? text.slice(from).split(pattern, 2 * MARKS_MAX) : [];

  const nodes = [];
  let at = from;
  for (const [nth, piece] of pieces.entries()) {
    nodes.push(nth % 2 ? <mark>{piece}</mark> : coloured(text, tokens, at, at + piece.length));
    at += piece.length;
  }

  return <>{[...nodes, coloured(text, tokens, at, text.length)]}</>;
}

/** One line of a text. It starts near the first match, if that would be out of sight. */
export function Snippet({ text, pattern, isJson }: Props) {
  const match = pattern ? text.search(pattern) : 0;
  const from = match > 40 ? match - 20 : 0;
  const start = text.slice(0, from + 200);

  return (
    <code>
      {from > 0 && "…"}
      {start.trim() ? <Marked text={start} from={from} pattern={pattern} isJson={isJson} /> : "(blank)"}
    </code>
  );
}

function coloured(text: string, tokens: RegExpExecArray[], from: number, upTo: number) {
  const nodes = [];
  let at = from;

  for (const { 0: token, index, groups } of tokens) {
    const start = Math.max(index, at);
    const end = Math.min(index + token.length, upTo);
    if (start >= end) continue;

    const kind = Object.keys(groups!).find((name) => groups![name]);
    nodes.push(text.slice(at, start), <span class={`json-${kind}`}>{text.slice(start, end)}</span>);
    at = end;
  }

  return [...nodes, text.slice(at, upTo)];
}

/** A string may be cut off. */
const TOKEN =
  /(?<name>"(?:[^"\\]|\\.)*"(?=\s*:))|(?<string>"(?:[^"\\]|\\.)*"?)|(?<number>-?\d[\d.eE+-]*)|(?<word>true|false|null)/g;

const MARKS_MAX = 200;
/** The rest of a longer text stays plain, because each colour costs an element. */
const COLOURED_LENGTH_MAX = 65_536;
