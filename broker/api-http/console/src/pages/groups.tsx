// Consumer groups: their members and lag, offset resets and deletion.

import { useRef, useState } from "preact/hooks";
import { get, send } from "../api";
import { Action, type Closable, Dialog, Opener, type Values } from "../components/forms";
import { Badge, Facts, Heading, Input, LinkTo, navigate, Note, type PageProps, Select } from "../components/parts";
import { List, PAGE_ROWS, Pager, Table } from "../components/table";
import { count, plural } from "../format";

interface GroupRow {
  name: string;
  state: string;
  type: string;
  members: number;
  coordinator: number;
  lag: number | null;
}

interface GroupSummary {
  state: string;
  lag: number | null;
  topics: string[];
  members: { id: string; client: string; host: string; partitions: number }[];
  may_reset: boolean;
  may_delete: boolean;
}

interface Progress {
  topic: string;
  partition: number;
  committed: number | null;
  end: number | null;
  lag: number | null;
  member: string | null;
}

interface PlannedOffset {
  topic: string;
  partition: number;
  current: number | null;
  new: number;
  end: number;
}

export const GroupState = ({ state }: { state: string }) => (
  <Badge kind={state === "Stable" ? "good" : state === "Empty" ? undefined : "warn"}>{state}</Badge>
);

export function Groups() {
  return (
    <>
      <Heading title="Consumer groups" />
      <List<GroupRow, { is_whole: boolean; has_lags: boolean }>
        label="Groups"
        view="groups"
        filter="Name contains"
        empty="There are no consumer groups yet."
        rowKey={(it) => it.name}
        above={(data) => (
          <>
            {data?.is_whole === false && <Note>Groups without an available coordinator are not listed.</Note>}
            {data?.has_lags === false && <Note>To see lag, narrow the filter to 20 groups or open a group.</Note>}
          </>
        )}
        columns={[
          { title: "Group", kind: "wide", cell: (it) => <LinkTo section="groups" name={it.name} /> },
          { title: "State", cell: (it) => <GroupState state={it.state} /> },
          { title: "Protocol", cell: (it) => it.type },
          { title: "Members", kind: "number", cell: (it) => it.members },
          { title: "Lag", kind: "number", cell: (it) => count(it.lag) },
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
  const summary = (group?: GroupSummary) => (
    <>
      <Heading title={name} parent={["Consumer groups", "groups"]}>
        {group?.may_reset && (
          <Opener label="Reset offsets" kind="primary" dialog={(close) => <Reset name={name} group={group} close={close} />} />
        )}
        {group?.may_delete && (
          <Action label="Delete group" title={`Delete group ${name}?`} kind="danger" submit={remove}>
            <p>This permanently deletes the group's committed offsets. The group must have no members.</p>
          </Action>
        )}
      </Heading>
      {group && (
        <>
          <Facts
            facts={{
              State: <GroupState state={group.state} />,
              Members: group.members.length,
              Topics: group.topics.length,
              Lag: count(group.lag),
            }}
          />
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
    <List<Progress, GroupSummary>
      label="Partitions"
      view="group"
      query={{ name }}
      empty="The group has no committed offsets."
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

/** A dialog that commits exactly the offsets that it has shown. Any edit discards the preview. */
function Reset({ name, group, close }: Closable & { name: string; group: GroupSummary }) {
  const [to, setTo] = useState("start");
  const [plan, setPlan] = useState<PlannedOffset[]>();
  const [page, setPage] = useState(0);
  const edits = useRef(0);
  async function submit(values: Values) {
    if (plan) {
      await send("PUT", "reset", { name }, { offsets: plan.map((it) => [it.topic, it.partition, it.new]) });
      return `Reset the offsets of ${name} in ${plural(plan.length, "partition")}.`;
    }
    const number = to === "time" ? Math.max(0, Date.parse(values("time"))) : values("offset");
    const [target, editsBefore] = [to === "shift" ? { shift: values("shift") } : { from: to, number }, edits.current];
    const { rows } = await get<{ rows: PlannedOffset[] }>("reset", {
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
