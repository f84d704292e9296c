// The list of messages with its detail pane, for topics and for dead letters.

import type { ComponentChildren } from "preact";
import { useMemo } from "preact/hooks";
import type { Choices } from "../address";
import { matchPattern, Snippet } from "../components/marked";
import { Badge, ShortTime } from "../components/parts";
import { type Column, Table } from "../components/table";
import { fieldList, fieldOf, isJson, textOf } from "../fields";
import type { Scan } from "../scan";
import type { MessageRow, ShownPart, TopicSummary } from "../types";
import { headerLines, MessagePane, Outcome } from "./message";

interface Props {
  label: string;
  rows: MessageRow[];
  scan: Scan;
  /** Without it, a message cannot be resent. */
  topic?: TopicSummary;
  choices: Choices;
  choose: (changes: Choices) => void;
  /** Further columns, which come first. */
  leading?: (Column<MessageRow> | false)[];
  /** The titles of the columns to leave out. */
  omitted?: string[];
  /** Wraps the content of the value's cell. */
  aroundValue?: (row: MessageRow, value: ComponentChildren) => ComponentChildren;
}

export function MessageList(props: Props) {
  const { label, rows, scan, topic, choices, choose, leading, aroundValue } = props;
  const table = useMemo(
    () => <Table label={label} columns={[...(leading ?? []), ...columnsOf(props)]} rows={rows} rowKey={placeOf} />,
    [rows, choices, leading, props.omitted, aroundValue],
  );

  return (
    <div class="messages">
      <div>{table}</div>
      {choices.open && (
        <MessagePane
          scan={scan}
          topic={topic}
          place={choices.open}
          places={rows.map(placeOf)}
          onPlace={(open) => choose({ open })}
          pattern={matchPattern(choices.search, choices.filter)}
          fields={fieldList(choices.columns)}
          onFields={(chosen) => choose({ columns: chosen.join() })}
          close={() => choose({ open: "" })}
        />
      )}
    </div>
  );
}

export const placeOf = (row: { partition: number; offset: number }) => `${row.partition}-${row.offset}`;

function columnsOf({ rows, choices, choose, omitted, aroundValue = (_, value) => value }: Props): Column<MessageRow>[] {
  const pattern = matchPattern(choices.search, choices.filter);
  const line = (text?: string | null) => (text == null ? null : <Snippet text={text} pattern={pattern} />);
  const part = (shown: ShownPart | null) =>
    shown && (
      <>
        {shown.error && <Badge kind="warn">not decoded</Badge>}
        <Snippet text={textOf(shown)} pattern={pattern} isJson={isJson(shown)} />
      </>
    );

  const opener = (row: MessageRow) => (
    <>
      <Outcome row={row} />
      <button
        id={`message-${placeOf(row)}`}
        aria-label={`Open offset ${row.offset} of partition ${row.partition}`}
        aria-description={row.shown_value ? `Value ${textOf(row.shown_value).slice(0, 200)}` : undefined}
        aria-expanded={choices.open === placeOf(row)}
        title={row.shown_key ? `Key ${textOf(row.shown_key).slice(0, 200)}` : undefined}
        onClick={() => choose({ open: placeOf(row) })}
      >
        {row.offset}
      </button>
    </>
  );

  // Headers take the value's width only if they explain why a message was found.
  function headers(row: MessageRow) {
    const matching = headerLines(row).find((text) => pattern?.test(text));
    return matching ? line(matching) : row.headers.length || null;
  }

  const columns: Column<MessageRow>[] = [
    { title: "Partition", cell: (it) => it.partition, kind: "number" },
    { title: "Offset", cell: opener, kind: "number" },
    { title: "Key", cell: (it) => part(it.shown_key) },
    ...fieldList(choices.columns).map((path) => ({ title: path, cell: (it: MessageRow) => line(fieldOf(it, path)) })),
  ];

  // Beside the detail pane, which shows the time, there is room for either the chosen fields or the value.
  if (!choices.open) columns.unshift({ title: "Time", cell: (it) => <ShortTime ms={it.time} /> });
  if (!choices.open || !choices.columns) {
    const value = (it: MessageRow) => aroundValue(it, part(it.shown_value) ?? <Badge>tombstone</Badge>);
    columns.push({ title: "Value", cell: value, kind: "wide" });
  }
  if (!choices.open && rows.some((it) => it.headers.length)) columns.push({ title: "Headers", cell: headers, kind: "number" });

  return columns.filter((it) => !omitted?.includes(it.title));
}
