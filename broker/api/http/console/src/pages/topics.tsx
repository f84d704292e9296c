// The topic list, and a topic's page with its actions.

import { useState } from "preact/hooks";
import { type Listing, session, useView } from "../api";
import { Opener, pairs, type Values } from "../components/forms";
import { GroupState } from "../components/group-state";
import { Lag } from "../components/lag";
import {
  Badge,
  Facts,
  Heading,
  Input,
  LinkTo,
  navigate,
  Note,
  type PageProps,
  Select,
  Status,
  Tabs,
  TextArea,
} from "../components/parts";
import { clusterFigure, Hidden, HiddenNote } from "../components/permission";
import { PlanAction, selectionOf } from "../components/plan";
import { List, Table } from "../components/table";
import { bytes, configValue, count, perSecond, plural } from "../format";
import type { ReaderFacts, ReaderRow, TopicRow, TopicSummary, VisibleTotal } from "../types";
import { TopicConfigs } from "./configs";
import { Messages } from "./messages";
import { Partitions, RaftState } from "./partitions";
import { ProduceDialog } from "./produce";
import { RestoreLosses, Restoring } from "./restore";
import { ReadOnlyReason, TraitBadges } from "./topic-traits";

export function Topics() {
  function state(it: TopicRow) {
    if (it.leaderless) return <Badge kind="bad">{count(it.leaderless)} without a leader</Badge>;
    return it.under_replicated ? (
      <Badge kind="warn">{count(it.under_replicated)} under-replicated</Badge>
    ) : (
      <Badge kind="good">in sync</Badge>
    );
  }
  return (
    <>
      <Heading title="Topics">
        <CreateTopic />
      </Heading>
      <List<TopicRow, VisibleTotal>
        label="Topics"
        view="topics"
        filter="Name contains"
        sort="name"
        empty={(it) => (it.may_hide ? "There are no topics that you may see." : "There are no topics yet.")}
        above={(it) => it?.may_hide && <HiddenNote what="topics" needs="describe on that topic" />}
        rowKey={(it) => it.name}
        columns={[
          {
            title: "Topic",
            sort: "name",
            kind: "wide",
            cell: (it) => [<LinkTo section="topics" name={it.name} />, " ", <TraitBadges {...it} />],
          },
          { title: "Partitions", sort: "partitions", kind: "number", cell: (it) => count(it.partitions) },
          { title: "Replicas", sort: "replication", kind: "number", cell: (it) => it.replication },
          { title: "Records", sort: "records", kind: "number", cell: (it) => count(it.records) },
          { title: "Size", sort: "size", kind: "number", cell: (it) => clusterFigure(bytes(it.size)) },
          { title: "Rate", sort: "rate", kind: "number", cell: (it) => clusterFigure(perSecond(it.rate)) },
          { title: "Cleanup", sort: "cleanup", cell: (it) => it.cleanup ?? <HiddenConfig /> },
          { title: "State", cell: state },
        ]}
      />
    </>
  );
}

const HiddenConfig = () => <Hidden needs="describe-configs on the topic" />;

function CreateTopic() {
  function changes(values: Values) {
    const given = [...["cleanup.policy", "retention.ms"].map((key) => [key, values(key)] as const), ...pairs(values("configs"))];
    const topic = {
      name: values("name").trim(),
      partitions: Number(values("partitions")),
      replication: Number(values("replication")),
      configs: Object.fromEntries(given.filter(([, value]) => value.trim())),
    };
    return [{ create_topic: topic }];
  }

  const policies = { "": "Default", delete: "delete", compact: "compact", "compact,delete": "compact,delete" };
  return (
    <PlanAction
      label="Create topic"
      kind="primary"
      changes={changes}
      onDone={(values) => navigate("topics", values("name").trim())}
    >
      <Input label="Name" name="name" required />
      <div class="row">
        <Input label="Partitions" name="partitions" type="number" min={1} placeholder="Default" />
        <Input label="Replication factor" name="replication" type="number" min={1} placeholder="Default" />
      </div>
      <div class="row">
        <Select label="Cleanup policy" name="cleanup.policy" options={policies} />
        <Input label="Retention" name="retention.ms" placeholder="Default" hint="Such as 12h or 7d. -1 is unlimited." />
      </div>
      <TextArea label="Other configs" name="configs" hint="One NAME=VALUE on each line, such as retention.bytes=10GiB." />
    </PlanAction>
  );
}

const TABS = { messages: "Messages", partitions: "Partitions", consumers: "Consumers", configs: "Configs", raft: "Raft" };

export function Topic({ name, tab }: PageProps) {
  const view = useView<TopicSummary>("topic", { name }, 2000);
  const topic = view.data;
  return (
    <>
      <Heading title={name} parent={["Topics", "topics"]} badges={topic && <TraitBadges name={name} traits={topic.traits} />}>
        {topic && <ReadOnlyReason name={name} traits={topic.traits} />}
        {topic?.may_write && (
          <Opener
            label="Produce"
            kind="primary"
            dialog={(close) => <ProduceDialog name={name} partitions={topic.partitions} close={close} />}
          />
        )}
        {topic?.may_add_partitions && <AddPartitions name={name} partitions={topic.partitions} />}
        {topic?.may_delete_records && <DeleteRecords name={name} />}
        {topic?.may_delete && <DeleteTopic name={name} />}
      </Heading>
      <Status view={view} />
      {topic && (
        <TopicDetails key={topic.id} name={name} topic={topic} tab={tab ?? (topic.may_read ? "messages" : "partitions")} />
      )}
    </>
  );
}

function TopicDetails({ name, topic, tab }: { name: string; topic: TopicSummary; tab: string }) {
  const readers = useView<Listing<ReaderRow> & ReaderFacts>("readers", { name }, 10_000);
  const groups = readers.data?.rows;
  const mayHideGroups = readers.data?.sees_all === false;
  const noGroup = mayHideGroups ? "no group that you may see" : "no group";
  const links = groups
    ?.slice(0, 3)
    .map((it, nth) => [nth > 0 && ", ", <LinkTo section={it.is_share ? "shares" : "groups"} name={it.name} />]);
  return (
    <>
      {topic.traits.restoring && session.may_describe && <Restoring topic={name} />}
      {topic.traits.restored && session.may_describe && <RestoreLosses topic={name} />}
      <Facts
        isInline
        facts={{
          Records: count(topic.records),
          Size: clusterFigure(bytes(topic.size)),
          ...(!!topic.remote_size && { "Remote size": bytes(topic.remote_size) }),
          Rate: clusterFigure(perSecond(topic.rate)),
          Partitions: count(topic.partitions),
          Replicas: topic.replication,
          Cleanup: topic.cleanup ?? <HiddenConfig />,
          Retention:
            topic.cleanup === "compact" ? null : topic.retention_ms ? (
              configValue("retention.ms", topic.retention_ms)
            ) : (
              <HiddenConfig />
            ),
          "Read by": groups && (groups.length ? [links, groups.length > 3 && ` and ${groups.length - 3} more`] : noGroup),
        }}
      />
      <Tabs base={["topics", name]} tabs={TABS} current={tab} />
      {tab === "messages" && <Messages name={name} topic={topic} />}
      {tab === "partitions" && <Partitions name={name} />}
      {tab === "configs" && <TopicConfigs name={name} />}
      {tab === "raft" && <RaftState name={name} />}
      {tab === "consumers" && (
        <>
          <Status view={readers} />
          {mayHideGroups && <HiddenNote what="groups" needs="describe on that group" />}
          {readers.data?.is_whole === false && <Note>Some groups were not examined, so the list may be incomplete.</Note>}
          {groups && (
            <Table
              label="Consumer groups"
              rows={groups}
              rowKey={(it) => it.name}
              empty={mayHideGroups ? undefined : "No group reads this topic."}
              columns={[
                {
                  title: "Group",
                  kind: "wide",
                  cell: (it) => <LinkTo section={it.is_share ? "shares" : "groups"} name={it.name} />,
                },
                { title: "Type", cell: (it) => (it.is_share ? "share" : "consumer") },
                { title: "State", cell: (it) => <GroupState state={it.state} /> },
                { title: "Members", kind: "number", cell: (it) => it.members },
                { title: "Lag in this topic", kind: "number", cell: (it) => <Lag records={it.lag} gap={it.lag_gap} /> },
              ]}
            />
          )}
        </>
      )}
    </>
  );
}

function AddPartitions({ name, partitions }: { name: string; partitions: number }) {
  return (
    <PlanAction label="Add partitions" changes={(values) => [{ add_partitions: { name, total: Number(values("total")) } }]}>
      <p>
        {name} has {plural(partitions, "partition")}. Partitions cannot be removed again, and keys may move to other partitions.
      </p>
      <Input label="New total" name="total" type="number" min={partitions + 1} required />
    </PlanAction>
  );
}

const DeleteTopic = ({ name }: { name: string }) => (
  <PlanAction
    label="Delete topic"
    title={`Delete topic ${name}?`}
    kind="danger"
    preview="open"
    typedName={name}
    changes={() => [{ delete_topic: { name } }]}
    onDone={() => navigate("topics")}
  />
);

const DeleteRecords = ({ name }: { name: string }) => (
  <PlanAction
    label="Delete records"
    title={`Delete records of ${name}?`}
    kind="danger"
    preview="button"
    typedName={name}
    changes={(values) => [{ delete_records: { selections: [selectionOf([name], values)] } }]}
    offsetColumn={{ title: "Records", kind: "number", cell: (it) => count(it.to - (it.from ?? 0)) }}
    onAttempt={() => dispatchEvent(new Event("records-changed"))}
  >
    <p>This permanently deletes the oldest records. The topic and its configs remain.</p>
    <DeletionFields />
  </PlanAction>
);

function DeletionFields() {
  const [position, setPosition] = useState("end");
  const positions = { end: "All", offset: "Below an offset", time: "Older than a time" };

  return (
    <div class="row">
      <Select label="Records" name="position" options={positions} onChange={setPosition} />
      {position === "offset" && <Input label="First offset to keep" name="offset" type="number" min={0} required />}
      {position === "time" && <Input label="Local time" name="time" type="datetime-local" step={1} required />}
      <Input label="Partition" name="partition" type="number" min={0} placeholder="All" />
    </div>
  );
}
