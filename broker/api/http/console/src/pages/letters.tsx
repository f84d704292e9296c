// The letters of a dead-letter topic, and the redrive of chosen ones.

import { useState } from "preact/hooks";
import { send, useView } from "../api";
import { Action } from "../components/forms";
import { Badge, Checkbox, href, Note, Status, Time } from "../components/parts";
import { Hidden } from "../components/permission";
import { Stored } from "../components/stored";
import { type Column, Table } from "../components/table";
import { count, plural } from "../format";
import type { LetterChoice, LetterOrigin, LetterPage, LetterRow, RedriveReport } from "../types";

export function DeadLetters({ topic }: { topic: string }) {
  // `starts` holds the start of every page up to the current one.
  const [{ from, starts }, setPlace] = useState({ from: "", starts: [] as number[] });
  const [ticked, setTicked] = useState<string[]>([]);
  const view = useView<LetterPage>("letters", { name: topic, from, first: starts.at(-1) }, 5000);
  const page = view.data;
  if (!page) return <Status view={view} />;

  // A tick must not pass to a letter of a recreated topic.
  const keyOf = (it: LetterRow) => `${page.id}/${nameOf(it)}`;
  const waiting = page.rows.filter((it) => !it.is_redriven);
  const chosen = waiting.filter((it) => ticked.includes(keyOf(it)));

  const redrive = async () => {
    const choice: LetterChoice = { letters: chosen.map((it) => [it.partition, it.offset]) };
    const { records, duplicates } = await send<RedriveReport>("PUT", "redrive", { name: topic, id: page.id }, choice);
    setTicked([]);
    return `Redrove ${plural(records, "record")}.${duplicates ? ` Skipped ${count(duplicates)} already redriven.` : ""}`;
  };

  const checkbox = (it: LetterRow) => (
    <input
      type="checkbox"
      aria-label={`Choose letter ${nameOf(it)}`}
      disabled={!!it.is_redriven}
      checked={chosen.includes(it)}
      onChange={() => setTicked(chosen.includes(it) ? ticked.filter((key) => key !== keyOf(it)) : [...ticked, keyOf(it)])}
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
              checked={chosen.length > 0 && chosen.length === waiting.length}
              onChange={(event) => setTicked(event.currentTarget.checked ? waiting.map(keyOf) : [])}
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
      <Table
        label="Dead letters"
        rows={page.rows}
        rowKey={keyOf}
        empty="No dead letters to show."
        columns={[
          page.may_redrive && { title: "Choose", cell: checkbox },
          { title: "Letter", cell: (it) => <a href={recordLink({ ...it, topic })}>{nameOf(it)}</a> },
          ...COLUMNS,
          page.rows.some((it) => it.has_copy) && { title: "Key", cell: key },
          { title: "Value", kind: "wide", cell: value },
        ]}
      />
      <div class="pager">
        <span role="status">
          Letters: {count(page.letters)}
          {page.waiting != null && `, waiting: ${count(page.waiting)}`}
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

function key(it: LetterRow) {
  if (!it.has_copy) return <span class="quiet">not copied</span>;
  return it.key && <Stored encoded={it.key} />;
}

function value(it: LetterRow) {
  if (!it.has_copy) return it.origin && <a href={recordLink(it.origin)}>Open the record</a>;
  return it.value && <Stored encoded={it.value} isTruncated={atob(it.value).length >= 4096} />;
}

/** Several groups may share a dead-letter topic, so each row names its group. */
const COLUMNS: Column<LetterRow>[] = [
  { title: "State", cell: state },
  { title: "Time", kind: "wide", cell: (it) => <Time ms={it.time} /> },
  { title: "Group", cell: (it) => it.group },
  {
    title: "Origin",
    cell: ({ origin }) => origin && <a href={recordLink(origin)}>{`${origin.topic}/${origin.partition} at ${origin.offset}`}</a>,
  },
  { title: "Deliveries", kind: "number", cell: (it) => it.deliveries },
  { title: "Cause", kind: "wide", cell: (it) => it.cause },
];
