// The audit log, in the browser of messages.

import { type Listing, useView } from "../api";
import { indented } from "../bytes";
import { Marked } from "../components/marked";
import { Badge, Heading, Note, Status, Time } from "../components/parts";
import type { Column } from "../components/table";
import type { MessageRow } from "../types";
import { Messages } from "./messages";

interface AuditEvent {
  principal?: string;
  address?: string;
  action?: string;
  resource?: string;
  outcome?: string;
  api?: string;
}

export function Audit() {
  const topics = useView<Listing<{ name: string }>>("topics", { filter: "__audit" }, 10_000);
  const text = (it: MessageRow) => it.shown_value?.text ?? "{}";
  const event = (it: MessageRow) => JSON.parse(text(it)) as AuditEvent;
  const details = (it: MessageRow) => (
    <details>
      <summary>{event(it).api || "event"}</summary>
      <pre>
        <Marked text={indented(text(it))} isJson />
      </pre>
    </details>
  );
  const columns: Column<MessageRow>[] = [
    { title: "Time", cell: (it) => <Time ms={it.time} />, kind: "wide" },
    { title: "Principal", kind: "wide", cell: (it) => event(it).principal },
    { title: "Action", cell: (it) => event(it).action },
    { title: "Resource", kind: "wide", cell: (it) => event(it).resource },
    { title: "Outcome", cell: (it) => <Badge kind={event(it).outcome === "done" ? "good" : "bad"}>{event(it).outcome}</Badge> },
    { title: "Details", cell: details, kind: "wide" },
  ];
  return (
    <>
      <Heading title="Audit log" />
      <Status view={topics} />
      {topics.data?.rows.some((it) => it.name === "__audit") ? (
        <Messages name="__audit" columns={columns} />
      ) : (
        topics.data && (
          <Note>The audit log does not exist, or you lack permission. Brokers with --audit write it to __audit.</Note>
        )
      )}
    </>
  );
}
