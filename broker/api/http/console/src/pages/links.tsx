// Cluster links: their lag, their partitions and their problems.

import { session } from "../api";
import { LinkProblems } from "../components/link-problems";
import { Badge, Facts, Heading, LinkTo, type PageProps, ZonedTime } from "../components/parts";
import { type Column, List } from "../components/table";
import { Verdict } from "../components/verdict";
import { bytes, count, duration, plural } from "../format";
import type { LinkDetails, LinkRow, LinkedPartition } from "../types";
import { LinkActions } from "./link-actions";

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
          { title: "Lag", kind: "number", cell: lagOf },
          { title: "Behind", kind: "number", cell: (it) => duration(it.lag_ms) },
        ]}
      />
    </>
  );
}

export function ClusterLink({ name }: PageProps) {
  const summary = (details?: LinkDetails) => (
    <>
      <Heading title={name} parent={["Links", "links"]}>
        {details?.link && session.may_alter && <LinkActions link={details.link} />}
      </Heading>
      {details?.link && <Summary {...details} link={details.link} />}
    </>
  );

  return (
    <List<LinkedPartition, LinkDetails>
      label="Partitions"
      view="link"
      query={{ name }}
      pollMs={2000}
      filter="Topic contains"
      empty="The link copies no partitions."
      rowKey={(it) => `${it.topic}/${it.partition}`}
      above={summary}
      columns={PARTITION_COLUMNS}
    />
  );
}

function Summary({ link, problems, offsets_copied_at, groups }: LinkDetails & { link: LinkRow }) {
  return (
    <>
      {link.verdict && (
        <Verdict tone={link.verdict.tone} title={link.verdict.title}>
          {link.verdict.detail}
        </Verdict>
      )}
      <Facts
        facts={{
          State: <Condition link={link} />,
          Source: link.source.join(", "),
          Lag: lagOf(link),
          Behind: duration(link.lag_ms),
          "Rate limit": link.rate && `${bytes(link.rate)}/s`,
          Groups: count(groups),
          "Group offsets as of": <ZonedTime ms={offsets_copied_at} />,
        }}
      />
      <LinkProblems problems={problems} />
    </>
  );
}

/** A link's state, and everything that needs attention. */
function Condition({ link }: { link: LinkRow }) {
  return (
    <>
      <State state={link.state} /> {link.stopped > 0 && <Badge kind="bad">{count(link.stopped)} stopped</Badge>}{" "}
      {(link.lag_ms ?? 0) > LAGGING_MS && <Badge kind="warn">lagging</Badge>}{" "}
      {link.retrying > 0 && <Badge kind="warn">{count(link.retrying)} retrying</Badge>}{" "}
      {link.problems > 0 && <Badge kind="warn">{plural(link.problems, "problem")}</Badge>}
    </>
  );
}

const State = ({ state }: { state: string }) => <Badge kind={BADGES[state]}>{state}</Badge>;

/** The lag counts up to the source's end as it was last seen, so it is only a lower bound while that end is unknown. */
function lagOf(row: LinkRow | LinkedPartition) {
  if (row.lag == null) return "unknown";
  if ("unknown" in row && row.unknown) return row.lag ? `at least ${count(row.lag)}` : "unknown";
  return count(row.lag);
}

/** The same limit as in the health check. */
const LAGGING_MS = 60_000;

const BADGES: Record<string, "good" | "warn" | "bad"> = {
  active: "good",
  copying: "good",
  paused: "warn",
  retrying: "warn",
  stopped: "bad",
};

const PARTITION_COLUMNS: Column<LinkedPartition>[] = [
  { title: "Topic", cell: (it) => <LinkTo section="topics" name={it.topic} /> },
  { title: "Partition", kind: "number", cell: (it) => it.partition },
  { title: "State", cell: (it) => <State state={it.state} /> },
  { title: "Copied end", kind: "number", cell: (it) => count(it.copied_end) },
  { title: "Lag", kind: "number", cell: lagOf },
  { title: "Behind", kind: "number", cell: (it) => duration(it.lag_ms) },
  { title: "Cause", kind: "wide", cell: (it) => it.problem?.message },
  { title: "Next step", kind: "wide", cell: (it) => it.problem?.next_step },
];
