// Share groups: their members, their backlog and their dead letters.

import { useState } from "preact/hooks";
import { session, useView } from "../api";
import type { Values } from "../components/forms";
import { Lag, LagNote } from "../components/lag";
import { Badge, Checkbox, Facts, Heading, href, Input, LinkTo, type PageProps, Select, Status, Tabs } from "../components/parts";
import { Hidden, HiddenNote } from "../components/permission";
import { PlanAction } from "../components/plan";
import { type Column, List, Pager, PAGE_ROWS, Table } from "../components/table";
import { configValue, count, duration, editableValue, unitHint } from "../format";
import type { ShareConfig, ShareConfigList, ShareListFacts, SharePartition, ShareRow, ShareSummary } from "../types";
import { DeleteGroup, Reset } from "./groups";
import { DeadLetters } from "./letters";

const HiddenConfig = () => <Hidden needs="describe-configs on the group" />;

export function ShareGroups() {
  return (
    <>
      <Heading title="Share groups" />
      <List<ShareRow, ShareListFacts>
        label="Share groups"
        view="share-groups"
        pollMs={2000}
        filter="Name contains"
        sort="name"
        empty={session.may_describe ? "There are no share groups yet." : "There are no groups that you may see."}
        above={(data) => data?.sees_all === false && <HiddenNote what="groups" needs="describe on the group" />}
        rowKey={(it) => it.name}
        columns={[
          { title: "Group", sort: "name", kind: "wide", cell: (it) => <LinkTo section="shares" name={it.name} /> },
          { title: "Members", kind: "number", sort: "members", cell: (it) => it.members },
          { title: "Backlog", kind: "number", sort: "lag", cell: (it) => <Lag records={it.backlog} gap={it.backlog_gap} /> },
          {
            title: "Dead-letter topic",
            cell: (it) =>
              !it.sees_configs ? (
                <HiddenConfig />
              ) : (
                it.dead_letter_topic && <a href={href("shares", it.name, "dead-letters")}>{it.dead_letter_topic}</a>
              ),
          },
        ]}
      />
    </>
  );
}

const TABS = { partitions: "Partitions", members: "Members", "dead-letters": "Dead letters", configs: "Configs" };

export function ShareGroup({ name, tab = "partitions" }: PageProps) {
  const [page, setPage] = useState(0);
  const view = useView<ShareSummary>("share-group", { name, first: page * PAGE_ROWS }, 2000);
  const group = view.data;
  const letters = group?.dead_letter_topic;
  return (
    <>
      <Heading title={name} parent={["Share groups", "shares"]}>
        {group?.may_reset && <Reset name={name} topics={group.topics} isShare />}
        {group?.may_delete && <DeleteGroup name={name} isShare />}
      </Heading>
      <Status view={view} />
      {group && (
        <>
          <Facts
            isInline
            facts={{
              Members: group.members.length,
              Backlog: <Lag records={group.backlog} gap={group.backlog_gap} />,
              "Dead-letter topic": !group.sees_configs ? <HiddenConfig /> : letters && <LinkTo section="topics" name={letters} />,
            }}
          />
          <LagNote gap={group.backlog_gap} />
          <Tabs base={["shares", name]} tabs={TABS} current={tab} />
          {tab === "partitions" && (
            <>
              <Table
                label="Partitions"
                rows={group.rows}
                rowKey={(it) => `${it.topic}/${it.partition}`}
                empty={group.backlog_gap ? undefined : "The group has not read any partition yet."}
                columns={PROGRESS_COLUMNS}
              />
              <Pager label="Partitions" total={group.total} page={page} onPage={setPage} />
            </>
          )}
          {tab === "configs" && <Configs group={name} />}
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
              <DeadLetters key={letters} topic={letters} />
            ) : (
              <p class="empty">
                {group.sees_configs
                  ? "The group has no dead-letter topic. Set errors.deadletterqueue.topic.name under Configs."
                  : "To find the dead-letter topic, you need describe-configs on the group."}
              </p>
            ))}
        </>
      )}
    </>
  );
}

const PROGRESS_COLUMNS: Column<SharePartition>[] = [
  { title: "Topic", cell: (it) => <LinkTo section="topics" name={it.topic} /> },
  { title: "Partition", kind: "number", cell: (it) => it.partition },
  { title: "Start offset", kind: "number", cell: (it) => count(it.start) },
  { title: "Backlog", kind: "number", cell: (it) => count(it.backlog) },
  { title: "In flight", kind: "number", cell: (it) => count(it.in_flight) },
  { title: "Delayed", kind: "number", cell: (it) => count(it.delayed) },
  { title: "Pending dead letters", kind: "number", cell: (it) => count(it.pending_dead_letters) },
  { title: "Oldest", kind: "number", cell: (it) => duration(it.oldest_ms) },
];

function Configs({ group }: { group: string }) {
  const view = useView<ShareConfigList>("share-configs", { name: group }, 3000);
  return (
    <div class="configs">
      <Status view={view} />
      <Table
        label="Configs"
        rows={view.data?.rows ?? []}
        rowKey={(it) => it.name}
        columns={[
          {
            title: "Config",
            kind: "wide",
            cell: (it) => (
              <>
                <b>{it.name}</b>
                <small>{it.documentation}</small>
              </>
            ),
          },
          { title: "Value", kind: "wide", cell: (it) => configValue(it.name, it.value) || null },
          { title: "Source", cell: (it) => (it.is_set ? <Badge kind="warn">group</Badge> : "default") },
          view.data?.may_alter && { title: "Actions", kind: "buttons", cell: (it) => <ConfigEditor group={group} config={it} /> },
        ]}
      />
    </div>
  );
}

function ConfigEditor({ group, config }: { group: string; config: ShareConfig }) {
  const { name, choices } = config;

  const changes = (values: Values) => [
    { alter_group: { name: group, ...(values("reset") ? { reset: [name] } : { set: { [name]: values("value") } }) } },
  ];

  const hint = `${unitHint(name) ?? ""} Default: ${configValue(name, config.default) || "none"}.`;
  return (
    <PlanAction label="Edit" of={name} title={`Change ${name}`} confirm="Save" changes={changes}>
      {choices.length ? (
        <Select label="New value" name="value" options={choices} initial={config.value} hint={hint} />
      ) : (
        <Input label="New value" name="value" defaultValue={editableValue(name, config.value)} hint={hint} />
      )}
      {config.is_set && <Checkbox label="Use the default instead" name="reset" />}
    </PlanAction>
  );
}
