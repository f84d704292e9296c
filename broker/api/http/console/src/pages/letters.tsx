// The letters of a dead-letter topic, and the redrive of chosen ones.

import type { ComponentChildren } from "preact";
import { useEffect, useMemo, useState } from "preact/hooks";
import { useAddress } from "../address";
import { get, send, useView } from "../api";
import { readableBase64 } from "../bytes";
import { Action } from "../components/forms";
import { Badge, Checkbox, href, Note, Status } from "../components/parts";
import { Hidden } from "../components/permission";
import { PAGE_ROWS } from "../components/table";
import { count, plural } from "../format";
import { Scan } from "../scan";
import type { LetterChoice, LetterOrigin, LetterPage, LetterRow, MessageRow, MessageSlice, RedriveReport } from "../types";
import { MessageList, placeOf } from "./message-list";

export function DeadLetters({ topic }: { topic: string }) {
  // `starts` holds the start of every page up to the current one.
  const [{ from, starts }, setPlace] = useState({ from: "", starts: [] as number[] });
  const [ticked, setTicked] = useState<Record<string, LetterRow>>({});
  const view = useView<LetterPage>("letters", { name: topic, from, first: starts.at(-1) }, 5000);
  const page = view.data;
  const rows = useMessages(topic, page);
  const scan = useMemo(() => new Scan({ name: topic, from: "start", formats: {} }), [topic]);
  const { choices, choose } = useAddress();
  if (!page) return <Status view={view} />;

  // A tick must not pass to a letter of a recreated topic.
  const keyOf = (it: LetterRow) => `${page.id}/${nameOf(it)}`;
  const waiting = page.rows.filter((it) => !it.is_redriven);
  const isChosen = (it: LetterRow) => keyOf(it) in ticked && !it.is_redriven;
  const chosen = Object.entries(ticked).flatMap(([key, it]) => (key === keyOf(it) ? it : []));

  function tick(some: LetterRow[], isTicked: boolean) {
    const others = chosen.filter((it) => !some.some((changed) => keyOf(changed) === keyOf(it)));
    setTicked(Object.fromEntries([...others, ...(isTicked ? some : [])].map((it) => [keyOf(it), it])));
  }

  const letters = new Map(page.rows.map((it) => [placeOf(it), it]));
  const letterOf = (row: MessageRow) => letters.get(placeOf(row))!;

  const redrive = async () => {
    let records = 0;
    let duplicates = 0;

    // A repetition after a failure skips the letters that were redriven.
    for (let first = 0; first < chosen.length; first += PAGE_ROWS) {
      const choice: LetterChoice = { letters: chosen.slice(first, first + PAGE_ROWS).map((it) => [it.partition, it.offset]) };
      const report = await send<RedriveReport>("PUT", "redrive", { name: topic, id: page.id }, choice);
      records += report.records;
      duplicates += report.duplicates;
    }

    setTicked({});
    return `Redrove ${plural(records, "record")}.${duplicates ? ` Skipped ${count(duplicates)} already redriven.` : ""}`;
  };

  const checkbox = (it: LetterRow) => (
    <input
      type="checkbox"
      aria-label={`Choose letter ${nameOf(it)}`}
      disabled={!!it.is_redriven}
      checked={isChosen(it)}
      onChange={() => tick([it], !isChosen(it))}
    />
  );

  return (
    <div class="letters">
      <Status view={view} />
      {!page.may_redrive && (
        <Note>
          To redrive, you need read and write on the topic raftline-redrives, and write on the transactional id{" "}
          {`raftline-redrive-${topic}`}.
        </Note>
      )}
      <div class="toolbar">
        {page.may_redrive && (
          <>
            <Action
              label="Redrive"
              kind="primary"
              title={`Redrive ${plural(chosen.length, "dead letter")}?`}
              isDisabled={!chosen.length}
              submit={redrive}
            >
              <p>
                {chosen.length
                  ? "Each record is appended to its source partition again. Every group of that topic receives it, not only this one."
                  : "Choose some letters in the list first."}
              </p>
            </Action>
            <Checkbox
              label="Choose all on this page"
              checked={waiting.length > 0 && waiting.every(isChosen)}
              onChange={(event) => tick(waiting, event.currentTarget.checked)}
            />
          </>
        )}
        {page.waiting != null && (
          <Checkbox
            label="Hide redriven"
            checked={!!from}
            onChange={() => setPlace({ from: from ? "" : "waiting", starts: [] })}
          />
        )}
      </div>
      <MessageList
        label="Dead letters"
        rows={rows}
        scan={scan}
        choices={choices}
        choose={choose}
        leading={[
          page.may_redrive && { title: "Choose", cell: (it) => checkbox(letterOf(it)) },
          { title: "State", cell: (it) => state(letterOf(it)) },
        ]}
        omitted={page.rows.some((it) => it.partition) ? ["Headers"] : ["Headers", "Partition"]}
        aroundValue={(row, value) => withOrigin(letterOf(row), value)}
      />
      {!rows.length && <p class="empty">No dead letters to show.</p>}
      <div class="pager">
        <span role="status">
          Letters: {count(page.letters)}
          {page.waiting != null && `, waiting: ${count(page.waiting)}`}
          {chosen.length > 0 && `, chosen: ${count(chosen.length)}`}
        </span>
        {(page.next != null || starts.length > 0) && (
          <div class="actions">
            <button disabled={!starts.length} onClick={() => setPlace({ from, starts: starts.slice(0, -1) })}>
              Previous
            </button>
            <button
              disabled={page.next == null || page.next === starts.at(-1)}
              onClick={() => setPlace({ from, starts: [...starts, page.next!] })}
            >
              Next
            </button>
          </div>
        )}
      </div>
    </div>
  );
}

const nameOf = (it: LetterRow) => `${it.partition}@${it.offset}`;

const recordLink = (it: LetterOrigin) => `${href("topics", it.topic)}?partition=${it.partition}&offset=${it.offset}`;

function state({ is_redriven }: LetterRow) {
  if (is_redriven == null) return <Hidden needs="read on the topic raftline-redrives" />;
  return is_redriven ? <Badge kind="good">redriven</Badge> : <Badge kind="warn">waiting</Badge>;
}

/** Several groups may share a dead-letter topic, so each letter names its group. */
function withOrigin({ has_copy, origin, group, deliveries, cause }: LetterRow, value: ComponentChildren) {
  const facts = [group, deliveries && plural(Number(deliveries), "delivery", "deliveries"), cause];

  return (
    <>
      {has_copy ? value : <span class="quiet">The letter has no copy of the record.</span>}
      <small>
        {origin && <a href={recordLink(origin)}>{`${origin.topic}/${origin.partition} at ${origin.offset}`}</a>}
        {facts.map((fact) => fact && ` · ${fact}`)}
      </small>
    </>
  );
}

/** Returns a page's letters as messages. Until the broker has decoded a letter, its start is shown as it is stored. */
function useMessages(topic: string, page?: LetterPage): MessageRow[] {
  const [decoded, setDecoded] = useState<{ id?: string; rows: Map<string, MessageRow> }>({ rows: new Map() });
  const known = decoded.id === page?.id ? decoded.rows : undefined;
  const letters = page?.rows ?? [];

  useEffect(() => {
    const controller = new AbortController();

    async function decode(id: string) {
      const rows = new Map<string, MessageRow>();
      for (const letter of letters) {
        const place = placeOf(letter);
        if (known?.has(place)) rows.set(place, known.get(place)!);
        if (rows.has(place)) continue;

        const ranges = `${letter.partition}:${letter.offset}:${letter.offset + PAGE_ROWS}`;
        const slice = await get<MessageSlice>("messages", { name: topic, id, ranges }, controller.signal);
        for (const row of slice.rows) rows.set(placeOf(row), row);
      }

      setDecoded({ id, rows });
    }

    // The list works without decoding, and reports a failure of the topic itself.
    if (page) decode(page.id).catch(() => undefined);
    return () => controller.abort();
  }, [page?.id, letters.map(placeOf).join()]);

  return letters.map((it) => known?.get(placeOf(it)) ?? undecoded(it));
}

function undecoded({ partition, offset, time, key, value }: LetterRow): MessageRow {
  const shown = (encoded: string | null) =>
    encoded == null
      ? null
      : { text: readableBase64(encoded)!, readable: null, format: "text", schema_id: null, message: null, error: null };
  const parts = { key, value, shown_key: shown(key), shown_value: shown(value) };

  return { partition, offset, time, ...parts, size: null, headers: [], shown_headers: [], line: null, transaction: null };
}
