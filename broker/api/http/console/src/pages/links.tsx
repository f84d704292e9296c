// Cluster links: their lag, their partitions and their problems.

import { Badge, Facts, Heading, LinkTo, type PageProps, ZonedTime } from "../components/parts";
import { type Column, List, Table } from "../components/table";
import { bytes, count, duration, plural } from "../format";
import type { LinkDetails, LinkProblem, LinkRow, LinkedPartition } from "../types";

export function ClusterLinks() {
  return (
    <>
      <Heading title="Links" />
      <List<LinkRow>
        label="Links"
        view="links"
        pollMs={2000}
        empty="There are no links yet. To copy topics from Kafka or Raftline, run raftline link create."
        rowKey={(it) => it.name}
        columns={[
          { title: "Link", kind: "wide", cell: (it) => <LinkTo section="links" name={it.name} /> },
          { title: "Source", kind: "wide", cell: (it) => it.source.join(", ") },
          { title: "State", cell: (it) => <Condition link={it} /> },
          { title: "Topics", kind: "number", cell: (it) => count(it.topics) },
          { title: "Partitions", kind: "number", cell: (it) => count(it.partitions) },
          { title: "Lag", kind: "number", cell: (it) => count(it.lag) },
          { title: "Behind", kind: "number", cell: (it) => duration(it.lag_ms) },
        ]}
      />
    </>
  );
}

export function ClusterLink({ name }: PageProps) {
  return (
    <>
      <Heading title={name} parent={["Links", "links"]} />
      <List<LinkedPartition, LinkDetails>
        label="Partitions"
        view="link"
        query={{ name }}
        pollMs={2000}
        filter="Topic contains"
        empty="The link copies no partitions."
        rowKey={(it) => `${it.topic}/${it.partition}`}
        above={(it) => it && <Summary {...it} />}
        columns={PARTITION_COLUMNS}
      />
    </>
  );
}

function Summary({ link, problems, offsets_copied_at, groups }: LinkDetails) {
  if (!link) return null;

  return (
    <>
      <Facts
        facts={{
          State: <Condition link={link} />,
          Source: link.source.join(", "),
          Lag: count(link.lag),
          Behind: duration(link.lag_ms),
          "Rate limit": link.rate && `${bytes(link.rate)}/s`,
          Groups: count(groups),
          "Group offsets as of": <ZonedTime ms={offsets_copied_at} />,
        }}
      />
      <Table label="Problems" rows={problems} rowKey={(it) => `${it.resource}/${it.message}`} columns={PROBLEM_COLUMNS} />
    </>
  );
}

/** A link's state, and everything that needs attention. */
function Condition({ link }: { link: LinkRow }) {
  return (
    <>
      <State state={link.state} /> {link.stopped > 0 && <Badge kind="bad">{count(link.stopped)} stopped</Badge>}{" "}
      {link.retrying > 0 && <Badge kind="warn">{count(link.retrying)} retrying</Badge>}{" "}
      {link.unknown > 0 && <Badge kind="warn">{count(link.unknown)} unreported</Badge>}{" "}
      {link.problems > 0 && <Badge kind="warn">{plural(link.problems, "problem")}</Badge>}
    </>
  );
}

const State = ({ state }: { state: string }) => <Badge kind={BADGES[state]}>{state}</Badge>;

const BADGES: Record<string, "good" | "warn" | "bad"> = {
  active: "good",
  copying: "good",
  paused: "warn",
  retrying: "warn",
  warning: "warn",
  stopped: "bad",
  error: "bad",
};

const PARTITION_COLUMNS: Column<LinkedPartition>[] = [
  { title: "Topic", cell: (it) => <LinkTo section="topics" name={it.topic} /> },
  { title: "Partition", kind: "number", cell: (it) => it.partition },
  { title: "State", cell: (it) => <State state={it.state} /> },
  { title: "Copied end", kind: "number", cell: (it) => count(it.copied_end) },
  { title: "Lag", kind: "number", cell: (it) => count(it.lag) },
  { title: "Behind", kind: "number", cell: (it) => duration(it.lag_ms) },
  { title: "Cause", kind: "wide", cell: (it) => it.problem?.message },
  { title: "Next step", kind: "wide", cell: (it) => it.problem?.next_step },
];

const PROBLEM_COLUMNS: Column<LinkProblem>[] = [
  { title: "Severity", cell: (it) => <State state={it.severity} /> },
  { title: "Resource", cell: (it) => it.resource || null },
  { title: "Problem", kind: "wide", cell: (it) => it.message },
  { title: "Next step", kind: "wide", cell: (it) => it.next_step },
];
