// Share groups: their members, their backlog and their dead letters.

import { useState } from "preact/hooks";
import { type Listing, send, useView } from "../api";
import { readableBase64 } from "../codec/bytes";
import { Action } from "../components/forms";
import { Facts, Heading, href, LinkTo, navigate, type PageProps, Status, Tabs, Time } from "../components/parts";
import { type Column, List, Pager, PAGE_ROWS, Table } from "../components/table";
import { count, duration } from "../format";
import type { Message } from "../scan";
import { Browser, Key, Value } from "./messages";

interface Progress {
  topic: string;
  partition: number;
  start: number;
  backlog: number | null;
  in_flight: number;
  delayed: number;
  pending_dead_letters: number;
  oldest_ms: number | null;
}

interface ShareGroupState extends Listing<Progress> {
  members: { id: string; client: string; host: string; topics: string[] }[];
  backlog: number | null;
  dead_letter_topic: string | null;
  may_delete: boolean;
}

export function ShareGroups() {
  return (
    <>
      <Heading title="Share groups" />
      <List<{ name: string; members: number; dead_letter_topic: string | null }>
        label="Share groups"
        view="share-groups"
        pollMs={2000}
        filter="Name contains"
        empty="There are no share groups yet."
        rowKey={(it) => it.name}
        columns={[
          { title: "Group", kind: "wide", cell: (it) => <LinkTo section="shares" name={it.name} /> },
          { title: "Members", kind: "number", cell: (it) => it.members },
          {
            title: "Dead letters",
            cell: (it) => it.dead_letter_topic && <a href={href("shares", it.name, "dead-letters")}>{it.dead_letter_topic}</a>,
          },
        ]}
      />
    </>
  );
}

const TABS = { partitions: "Partitions", members: "Members", "dead-letters": "Dead letters" };

export function ShareGroup({ name, tab = "partitions" }: PageProps) {
  const [page, setPage] = useState(0);
  const view = useView<ShareGroupState>("share-group", { name, first: page * PAGE_ROWS }, 2000);
  const group = view.data;
  const letters = group?.dead_letter_topic;
  async function remove() {
    await send("DELETE", "share-group", { name });
    navigate("shares");
    return `Deleted share group ${name}.`;
  }
  return (
    <>
      <Heading title={name} parent={["Share groups", "shares"]}>
        {group?.may_delete && (
          <Action label="Delete group" title={`Delete share group ${name}?`} kind="danger" submit={remove}>
            <p>
              This permanently deletes the group's progress. Its configs and dead letters remain. The group must have no members.
            </p>
          </Action>
        )}
      </Heading>
      <Status view={view} />
      {group && (
        <>
          <Facts
            facts={{
              Members: group.members.length,
              Backlog: count(group.backlog),
              "Dead-letter topic": letters && <LinkTo section="topics" name={letters} />,
            }}
          />
          <Tabs base={["shares", name]} tabs={TABS} current={tab} />
          {tab === "partitions" && (
            <>
              <Table
                label="Partitions"
                rows={group.rows}
                rowKey={(it) => `${it.topic}/${it.partition}`}
                empty="The group has not read any partition yet."
                columns={PROGRESS_COLUMNS}
              />
              <Pager label="Partitions" total={group.total} page={page} onPage={setPage} />
            </>
          )}
          {tab === "members" && (
            <Table
              label="Members"
              rows={group.members}
              rowKey={(it) => it.id}
              empty="The group has no members."
              columns={[
                { title: "Member", kind: "wide", cell: (it) => it.id },
                { title: "Client", cell: (it) => it.client },
                { title: "Host", cell: (it) => it.host },
                { title: "Topics", cell: (it) => it.topics.join(", ") },
              ]}
            />
          )}
          {tab === "dead-letters" &&
            (letters ? (
              <Browser key={letters} name={letters} columns={letterColumns} />
            ) : (
              <p class="empty">
                The group has no dead-letter topic (errors.deadletterqueue.topic.name), or you may not see its configs.
              </p>
            ))}
        </>
      )}
    </>
  );
}

const PROGRESS_COLUMNS: Column<Progress>[] = [
  { title: "Topic", cell: (it) => <LinkTo section="topics" name={it.topic} /> },
  { title: "Partition", kind: "number", cell: (it) => it.partition },
  { title: "Start offset", kind: "number", cell: (it) => count(it.start) },
  { title: "Backlog", kind: "number", cell: (it) => count(it.backlog) },
  { title: "In flight", kind: "number", cell: (it) => count(it.in_flight) },
  { title: "Delayed", kind: "number", cell: (it) => count(it.delayed) },
  { title: "Pending dead letters", kind: "number", cell: (it) => count(it.pending_dead_letters) },
  { title: "Oldest", kind: "number", cell: (it) => duration(it.oldest_ms) },
];

/** Several groups may share a dead-letter topic, so each row names its group. */
function letterColumns(format: string): Column<Message>[] {
  const header = (it: Message, name: string) =>
    readableBase64(it.headers.findLast(([key]) => atob(key) === `__dlq.errors.${name}`)?.[1] ?? null);
  const origin = (it: Message) =>
    header(it, "topic") && `${header(it, "topic")}/${header(it, "partition")} at ${header(it, "offset")}`;
  return [
    { title: "Time", kind: "wide", cell: (it) => <Time ms={it.time} /> },
    { title: "Group", cell: (it) => header(it, "group") },
    { title: "Origin", cell: origin },
    { title: "Deliveries", kind: "number", cell: (it) => header(it, "delivery.count") },
    { title: "Cause", kind: "wide", cell: (it) => header(it, "message") },
    { title: "Key", cell: (it) => it.key && <Key encoded={it.key} /> },
    { title: "Value", kind: "wide", cell: (it) => it.value && <Value message={it} format={format} /> },
  ];
}
