// Consumer groups: their members and lag, offset resets and deletion.

import { useRef, useState } from "preact/hooks";
import { get, type Listing, send, session } from "../api";
import { Action, type Closable, Dialog, Opener, type Values } from "../components/forms";
import { GroupState } from "../components/group-state";
import { Lag } from "../components/lag";
import { Heading, Input, LinkTo, navigate, Note, type PageProps, Select } from "../components/parts";
import { HiddenNote } from "../components/permission";
import { List, PAGE_ROWS, Pager, Table } from "../components/table";
import { count, plural } from "../format";
import type { GroupListFacts, GroupPartition, GroupRow, GroupSummary, NewOffsets, PlannedOffset, ResetPlan } from "../types";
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
  async function remove() {
    await send("DELETE", "group", { name });
    navigate("groups");
    return `Deleted group ${name}.`;
  }
  const summary = (group?: GroupSummary & Listing<GroupPartition>) => (
    <>
      <Heading title={name} parent={["Consumer groups", "groups"]}>
        {group?.may_reset && (
          <Opener
            label="Reset offsets"
            kind="primary"
            dialog={(close) => <Reset path="reset" name={name} group={group} close={close} />}
          />
        )}
        {group?.may_delete && (
          <Action label="Delete group" title={`Delete group ${name}?`} kind="danger" submit={remove}>
            <p>This permanently deletes the group's committed offsets. The group must have no members.</p>
          </Action>
        )}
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
        { title: "Lag", kind: "number", cell: (it) => count(it.lag) },
        { title: "Member", kind: "wide", cell: (it) => it.member },
      ]}
    />
  );
}

interface ResetProps extends Closable {
  path: "reset" | "share-reset";
  name: string;
  group: { topics: string[]; members: unknown[] };
}

/** A dialog that commits exactly the offsets that it has shown. Any edit discards the preview. */
export function Reset({ path, name, group, close }: ResetProps) {
  const [to, setTo] = useState("start");
  const [plan, setPlan] = useState<PlannedOffset[]>();
  const [page, setPage] = useState(0);
  const edits = useRef(0);
  async function submit(values: Values) {
    if (plan) {
      await send("PUT", path, { name }, { offsets: plan.map((it) => [it.topic, it.partition, it.new]) } satisfies NewOffsets);
      return `Reset the offsets of ${name} in ${plural(plan.length, "partition")}.`;
    }
    const number = to === "time" ? Math.max(0, Date.parse(values("time"))) : values("offset");
    const [target, editsBefore] = [to === "shift" ? { shift: values("shift") } : { from: to, number }, edits.current];
    const { rows } = await get<ResetPlan>(path, {
      name,
      topic: values("topic"),
      partition: values("partition"),
      ...target,
    });
    if (edits.current === editsBefore) setPlan(rows);
  }
  function discard() {
    edits.current++;
    setPlan(undefined);
  }
  const targets = { start: "Earliest", end: "Latest", time: "A time", offset: "An offset", shift: "Shift by" };
  const topics = { "": "All topics of the group", ...Object.fromEntries(group.topics.map((it) => [it, it])) };
  return (
    <Dialog
      title={`Reset offsets of ${name}`}
      confirm={plan ? "Reset offsets" : "Preview"}
      isDestructive={!!plan}
      submit={submit}
      close={close}
    >
      {group.members.length > 0 && <Note>The group has members. Stop its consumers before you reset it.</Note>}
      {path === "share-reset" && <p>The group forgets its delivery counts, and receives every record from the new offsets on.</p>}
      <div class="row" onInput={discard}>
        <Select label="Topic" name="topic" options={topics} />
        <Input label="Partition" name="partition" type="number" min={0} placeholder="All" />
      </div>
      <div class="row" onInput={discard}>
        <Select label="Reset to" options={targets} onChange={setTo} />
        {to === "time" && <Input label="Local time" name="time" type="datetime-local" step={1} required />}
        {to === "offset" && <Input label="Offset" name="offset" type="number" min={0} required />}
        {to === "shift" && <Input label="Records" name="shift" type="number" required hint="A negative number rewinds." />}
      </div>
      {plan && (
        <>
          <Table
            label="Preview"
            rows={plan.slice(page * PAGE_ROWS, (page + 1) * PAGE_ROWS)}
            rowKey={(it) => `${it.topic}/${it.partition}`}
            columns={[
              { title: "Partition", kind: "wide", cell: (it) => `${it.topic}/${it.partition}` },
              { title: "Current offset", kind: "number", cell: (it) => count(it.current) },
              { title: "New offset", kind: "number", cell: (it) => <b>{count(it.new)}</b> },
              { title: "New lag", kind: "number", cell: (it) => count(it.end - it.new) },
            ]}
          />
          <Pager label="Partitions" total={plan.length} page={page} onPage={setPage} />
        </>
      )}
    </Dialog>
  );
}
