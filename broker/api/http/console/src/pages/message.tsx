// The pane that shows one whole message.

import { useEffect, useRef, useState } from "preact/hooks";
import { messageOf, type View } from "../api";
import { indented } from "../bytes";
import { type Closable, Opener } from "../components/forms";
import { Marked } from "../components/marked";
import { Badge, Checkbox, Note, notify, Status, Time } from "../components/parts";
import { isJson, members, textOf } from "../fields";
import { bytes } from "../format";
import type { Scan } from "../scan";
import type { MessageRow, ShownPart, TopicSummary } from "../types";
import { ProduceDialog } from "./produce";

interface Props extends Closable {
  scan: Scan;
  topic?: TopicSummary;
  /** The partition and the offset, joined by a hyphen. */
  place: string;
  /** The places of the listed messages. */
  places: string[];
  onPlace: (place: string) => void;
  pattern?: RegExp;
  fields: string[];
  onFields: (fields: string[]) => void;
}

export function MessagePane({ scan, topic, place, places, onPlace, pattern, fields, onFields, close }: Props) {
  const [partition = 0, offset = 0] = place.split("-").map(Number);
  const [loaded, setLoaded] = useState<View<MessageRow> & { place?: string }>({});
  const view = loaded.place === place ? loaded : {};
  const heading = useRef<HTMLHeadingElement>(null);

  useEffect(() => {
    if (!document.activeElement?.closest(".pane")) heading.current?.focus();

    let isCurrent = true;
    scan.whole(partition, offset).then(
      (data) => isCurrent && setLoaded({ place, data }),
      (error) => isCurrent && setLoaded({ place, error: messageOf(error) }),
    );
    return () => void (isCurrent = false);
  }, [place]);

  function stepButton(label: string, arrow: string, step: number) {
    const target = places[places.indexOf(place) + step];

    return (
      <button aria-label={label} title={label} aria-disabled={!target} onClick={() => target && onPlace(target)}>
        {arrow}
      </button>
    );
  }

  function dismiss() {
    document.getElementById(`message-${place}`)?.focus();
    close();
  }

  const row = view.data;
  const names = row?.shown_value && isJson(row.shown_value) ? [...members(row.shown_value.text.slice(0, 65_536)).keys()] : [];
  const paths = names
    .filter((name) => /^[^.,[\]]+$/.test(name))
    .slice(0, 40)
    .map((name) => `value.${name}`);

  return (
    <section
      class="card pane"
      aria-label="Message"
      onKeyDown={(event) => {
        if (event.key === "Escape" && !document.querySelector("dialog[open]")) dismiss();
      }}
    >
      <div class="pager">
        <h2 ref={heading} tabIndex={-1}>
          Partition {partition}, offset {offset}
        </h2>
        <div class="actions">
          {stepButton("Previous message", "↑", -1)}
          {stepButton("Next message", "↓", 1)}
          <button onClick={dismiss}>Close</button>
        </div>
      </div>
      <Status view={view} />
      {row && (
        <>
          <p>
            <Time ms={row.time} /> · {bytes(row.size)} <Outcome row={row} />
          </p>
          {!row.line && (
            <Note>This message is too large or has a binary header name, so it is shown in part. Use raftline consume.</Note>
          )}
          <div class="actions">
            {row.line && topic?.may_write && (
              <Opener
                label="Edit and resend"
                kind="primary"
                dialog={(done) => (
                  <ProduceDialog name={scan.options.name} partitions={topic.partitions} original={row} close={done} />
                )}
              />
            )}
            {row.line && <Copy what="record" text={row.line} />}
            <Copy what="link" text={location.href} />
          </div>
          <Part label="Value" part={row.shown_value} pattern={pattern} />
          <Part label="Key" part={row.shown_key} pattern={pattern} />
          <h3>Headers</h3>
          <pre>
            <Marked text={headerLines(row).join("\n") || "(none)"} pattern={pattern} />
          </pre>
          {paths.length > 0 && (
            <fieldset class="operations">
              <legend>Show as columns</legend>
              {paths.map((path) => (
                <Checkbox
                  key={path}
                  label={path}
                  checked={fields.includes(path)}
                  onChange={() => onFields(fields.includes(path) ? fields.filter((it) => it !== path) : [...fields, path])}
                />
              ))}
            </fieldset>
          )}
        </>
      )}
    </section>
  );
}

export const headerLines = (row: MessageRow): string[] =>
  row.shown_headers.map(([name, value]) => `${name}: ${value ?? "(null)"}`);

export function Outcome({ row: { transaction } }: { row: MessageRow }) {
  if (!transaction || transaction === "committed") return null;

  return (
    <Badge kind={transaction === "aborted" ? "bad" : "warn"}>{transaction === "unknown" ? "outcome unknown" : transaction}</Badge>
  );
}

function Part({ label, part, pattern }: { label: string; part: ShownPart | null; pattern?: RegExp }) {
  const text = part && isJson(part) ? indented(textOf(part)) : part?.text;

  return (
    <>
      <div class="pager">
        <h3>
          {label}{" "}
          <Badge>
            {part?.format ?? "null"} {part?.schema_id} {part?.message}
          </Badge>
        </h3>
        {text != null && <Copy what={label.toLowerCase()} text={text} />}
      </div>
      {part?.error && <Note>Not decoded: {part.error}.</Note>}
      {part && text && (
        <pre>
          <Marked text={text} pattern={pattern} isJson={isJson(part)} />
        </pre>
      )}
    </>
  );
}

function Copy({ what, text }: { what: string; text: string }) {
  // `navigator.clipboard` does not exist on plain HTTP.
  function copy() {
    const fill = (event: ClipboardEvent) => {
      event.clipboardData?.setData("text/plain", text);
      event.preventDefault();
    };

    document.addEventListener("copy", fill);
    notify(document.execCommand("copy") ? `Copied the ${what}.` : "The browser did not allow copying.");
    document.removeEventListener("copy", fill);
  }

  return <button onClick={copy}>Copy {what}</button>;
}
