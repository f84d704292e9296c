// Consumer groups: their members and lag, offset resets and deletion.

import { useState } from "preact/hooks";
import { type Listing, session } from "../api";
import type { Values } from "../components/forms";
import { GroupState } from "../components/group-state";
import { Lag } from "../components/lag";
import { Badge, Heading, Input, LinkTo, navigate, Note, type PageProps, Select } from "../components/parts";
import { HiddenNote } from "../components/permission";
import { PlanAction, selectionOf } from "../components/plan";
import { List, Table } from "../components/table";
import { count } from "../format";
import type { GroupListFacts, GroupPartition, GroupRow, GroupSummary } from "../types";
import { GroupLag } from "./group-lag";

export function Groups() {
  return (
    <>
      <Heading title="Consumer groups" />
      <List<GroupRow, GroupListFacts>
        label="Groups"
        view="groups"
        filter="Name contains"
        sort="name"
        empty={session.may_describe ? "There are no consumer groups yet." : "There are no groups that you may see."}
        rowKey={(it) => it.name}
        above={(data) => (
          <>
            {data?.is_whole === false && <Note>Groups without an available coordinator are not listed.</Note>}
            {data?.has_lags === false && <Note>Some groups were not fully measured. Narrow the filter or open a group.</Note>}
            {data?.sees_all === false && <HiddenNote what="groups" needs="describe on the group" />}
          </>
        )}
        columns={[
          { title: "Group", sort: "name", kind: "wide", cell: (it) => <LinkTo section="groups" name={it.name} /> },
          { title: "State", cell: (it) => <GroupState state={it.state} /> },
          { title: "Protocol", cell: (it) => it.type },
          { title: "Members", sort: "members", kind: "number", cell: (it) => it.members },
          { title: "Lag", kind: "number", sort: "lag", cell: (it) => <Lag records={it.lag} gap={it.lag_gap} /> },
          { title: "Coordinator", kind: "number", cell: (it) => it.coordinator },
        ]}
      />
    </>
  );
}

export function Group({ name }: PageProps) {
  const summary = (group?: GroupSummary & Listing<GroupPartition>) => (
    <>
      <Heading title={name} parent={["Consumer groups", "groups"]}>
        {group?.may_reset && <Reset name={name} topics={group.topics} kind="primary" />}
        {group?.may_delete && <DeleteGroup name={name} />}
      </Heading>
      {group && (
        <>
          <GroupLag name={name} group={group} />
          {group.members.length > 0 && <h2>Members</h2>}
          <Table
            label="Members"
            rows={group.members}
            rowKey={(it) => it.id}
            columns={[
              { title: "Member", kind: "wide", cell: (it) => it.id },
              { title: "Client", cell: (it) => it.client },
              { title: "Host", cell: (it) => it.host },
              { title: "Partitions", kind: "number", cell: (it) => it.partitions },
            ]}
          />
          <h2>Offsets</h2>
        </>
      )}
    </>
  );
  return (
    <List<GroupPartition, GroupSummary>
      label="Partitions"
      view="group"
      query={{ name }}
      empty="There are no offsets to show."
      rowKey={(it) => `${it.topic}/${it.partition}`}
      above={summary}
      columns={[
        { title: "Topic", cell: (it) => <LinkTo section="topics" name={it.topic} /> },
        { title: "Partition", kind: "number", cell: (it) => it.partition },
        { title: "Committed offset", kind: "number", cell: (it) => count(it.committed) },
        { title: "End offset", kind: "number", cell: (it) => count(it.end) },
        { title: "Lag", kind: "number", cell: lagOf },
        { title: "Member", kind: "wide", cell: (it) => it.member },
      ]}
    />
  );
}

function lagOf({ lag, uncommitted, deleted }: GroupPartition) {
  if (uncommitted) return <Badge kind="warn">{count(uncommitted)} without a commit</Badge>;
  return [deleted > 0 && [<Badge kind="warn">{count(deleted)} deleted unread</Badge>, " "], count(lag)];
}

export function DeleteGroup({ name, isShare }: { name: string; isShare?: boolean }) {
  return (
    <PlanAction
      label="Delete group"
      title={`Delete ${isShare ? "share " : ""}group ${name}?`}
      kind="danger"
      preview="open"
      changes={() => [{ delete_group: { group: name, is_share: isShare } }]}
      onDone={() => navigate(isShare ? "shares" : "groups")}
    >
      {isShare && <p>The group's configs and dead letters remain.</p>}
    </PlanAction>
  );
}

export function Reset({ name, topics, isShare, kind }: { name: string; topics: string[]; isShare?: boolean; kind?: "primary" }) {
  function changes(values: Values) {
    const selection = selectionOf(values("topic") ? [values("topic")] : [], values);
    return [{ reset_offsets: { group: name, is_share: isShare, selections: [selection] } }];
  }

  return (
    <PlanAction
      label="Reset offsets"
      title={`Reset offsets of ${name}`}
      kind={kind}
      preview="button"
      isDestructive
      changes={changes}
      offsetColumn={{ title: "New lag", kind: "number", cell: (it) => count(it.end - it.to) }}
    >
      {isShare && <p>The group forgets its delivery counts, and receives every record from the new offsets on.</p>}
      <ResetFields topics={topics} />
    </PlanAction>
  );
}

function ResetFields({ topics }: { topics: string[] }) {
  const [to, setTo] = useState("start");
  const targets = { start: "Earliest", end: "Latest", time: "A time", offset: "An offset", shift: "Shift by" };
  const names = { "": "All topics of the group", ...Object.fromEntries(topics.map((it) => [it, it])) };

  return (
    <>
      <div class="row">
        <Select label="Topic" name="topic" options={names} />
        <Input label="Partition" name="partition" type="number" min={0} placeholder="All" />
      </div>
      <div class="row">
        <Select label="Reset to" name="position" options={targets} onChange={setTo} />
        {to === "time" && <Input label="Local time" name="time" type="datetime-local" step={1} required />}
        {to === "offset" && <Input label="Offset" name="offset" type="number" min={0} required />}
        {to === "shift" && <Input label="Records" name="shift" type="number" required hint="A negative number rewinds." />}
      </div>
    </>
  );
}
