// Groups the findings of the health check by their cause, and chooses the page that shows each cause.

import { count, plural } from "./format";
import type { BackupStatus, Listing, OverviewFinding, TroubledGroup } from "./types";

export interface Cause {
  isProblem: boolean;
  title: string;
  /** The parts of the page's address. */
  page: [section: string, ...rest: (string | number)[]];
  brokers: number[];
  /** The distinct messages. */
  messages: string[];
}

export function causesOf(findings: OverviewFinding[]): Cause[] {
  const groups = new Map<string, [OverviewFinding, ...OverviewFinding[]]>();

  // The findings about a failure's effects follow the failure's own.
  const isEffect = (it: OverviewFinding) => findings.some(({ code, link }) => code === FAILURES[it.code] && link === it.link);
  const effects = findings.filter(isEffect).map((it) => ({ ...it, code: FAILURES[it.code]! }));

  for (const finding of [...findings.filter((it) => !isEffect(it)), ...effects]) {
    // `broker_warning` stands for every cause that has no code of its own.
    const subject = finding.code === "broker_warning" ? textOf(finding) : finding.link;
    const key = `${finding.is_problem}/${finding.code}/${subject}`;
    groups.set(key, [...(groups.get(key) ?? []), finding]);
  }

  return [...groups.values()].map((group) => {
    const [{ code, is_problem, link }] = group;
    const title = TITLES[code] ?? code.replaceAll("_", " ");
    const brokers = distinct(group.map((it) => it.broker));

    return {
      isProblem: is_problem,
      title: link ? `Link ${link} ${title}` : title,
      page: pageOf(group[0], brokers, distinct(group.map((it) => it.topic))),
      brokers,
      messages: distinct(group.map(textOf)),
    };
  });
}

/** The health check reports failing backups only after several intervals. */
export function backupCauses(status: Partial<BackupStatus> | undefined, findings: OverviewFinding[]): Cause[] {
  if (!status?.problem || findings.some((it) => it.code === "backup_old" || it.code === "backup_damaged")) return [];

  return [{ isProblem: false, title: "The last backup failed", page: ["backups"], brokers: [], messages: [status.problem] }];
}

/** Names the groups in trouble that lag the most, and counts the others. */
export function groupCauses({ rows, total }: Listing<TroubledGroup>): Cause[] {
  const causes = rows.slice(0, GROUPS_MAX).map(({ name, lag, title, detail }): Cause => ({
    isProblem: false,
    title: `Group ${name}: ${title.slice(0, -1).toLowerCase()}`,
    page: ["groups", name],
    brokers: [],
    messages: [`${detail} Its lag is ${count(lag)}.`],
  }));

  if (total > GROUPS_MAX) {
    const others = rows.slice(GROUPS_MAX, GROUPS_MAX + 20).map((it) => it.name);
    const title = `${plural(total - GROUPS_MAX, "more group")} in trouble`;
    causes.push({ isProblem: false, title, page: ["groups"], brokers: [], messages: [others.join(", ")] });
  }

  return causes;
}

function pageOf({ code, link }: OverviewFinding, brokers: number[], topics: string[]): Cause["page"] {
  if (link) return ["links", link];
  if (topics.length === 1) return ["topics", topics[0]!, "partitions"];

  const section = Object.keys(CODES_BY_SECTION).find((it) => CODES_BY_SECTION[it]!.includes(code));
  if (section) return [section];
  return brokers.length === 1 ? ["brokers", brokers[0]!] : ["brokers"];
}

/** Removes the broker's name from the start, so that the same message of several brokers is shown once. */
const textOf = ({ message, broker }: OverviewFinding) => message.replace(new RegExp(`^broker ${broker}: `), "");

const distinct = <Value>(values: (Value | null)[]) => [...new Set(values)].filter((it) => it != null);

/** The failure that explains a finding, by the finding's code. */
const FAILURES: Record<string, string> = {
  bucket_unverified: "bucket_failing",
  link_lagging: "link_failing",
  upload_lagging: "bucket_failing",
};

const CODES_BY_SECTION: Record<string, string[]> = {
  backups: ["backup_damaged", "backup_old"],
  bucket: ["bucket_failing", "bucket_missing", "bucket_unverified", "inherited_objects", "upload_lagging"],
  balancer: ["balancer_paused", "disk_usage_high", "replica_stuck", "table_memory_high", "uneven_leaders"],
  topics: ["last_copy", "no_leader", "out_of_sync"],
};

/** By the codes of `FindingCode`. A link's name precedes the titles of its findings. */
const TITLES: Record<string, string> = {
  alarm: "A broker raised an alarm",
  backup_damaged: "The last backup is damaged",
  backup_old: "There is no recent backup",
  balancer_paused: "The balancer is paused",
  broker_data_lost: "A broker lost its data",
  broker_down: "A broker is down",
  broker_not_checked: "A broker was not checked",
  broker_not_ready: "A broker is not ready",
  broker_warning: "A broker reports a warning",
  bucket_failing: "The bucket is failing",
  bucket_missing: "The bucket is missing",
  bucket_unverified: "The bucket is not verified",
  clock_skew: "A clock is wrong",
  connection_limit: "Connections are rejected",
  disk_full: "A disk is full",
  disk_low: "A disk is nearly full",
  disk_slow: "A disk is slow",
  disk_usage_high: "Disk usage is high",
  few_voters: "The metadata has too few voters",
  file_descriptors_exhausted: "File descriptors ran out",
  file_descriptors_low: "File descriptors are running out",
  inherited_objects: "Objects are still in the old cluster's folder",
  inodes_low: "Inodes are running out",
  kafka_listener_missing: "A Kafka listener is missing",
  last_copy: "Partitions have one copy left",
  link_failing: "is failing",
  link_lagging: "is lagging",
  link_stopped: "has stopped",
  more_problems: "There are more problems",
  no_controller: "There is no controller",
  no_leader: "Partitions have no leader",
  not_formed: "The cluster has not formed",
  out_of_sync: "Replicas are out of sync",
  peer_unreachable: "Brokers cannot reach each other",
  replica_behind: "Replicas are behind",
  replica_joining: "Replicas cannot vote yet",
  replica_loading: "Replicas are loading",
  replica_offline: "Replicas are offline",
  replica_stuck: "Replicas cannot be moved",
  shard_stalled: "A partition thread hangs",
  state_not_loaded: "A table or coordinator is not loaded",
  state_stalled: "A table or coordinator hangs",
  table_memory_high: "Tables use much memory",
  uneven_leaders: "Leaders are uneven",
  unreachable: "The cluster is unreachable",
  upgrade_not_finalized: "The upgrade is not finalized",
  upload_lagging: "Uploads are lagging",
  voters_changing: "The metadata's voters are changing",
};

const GROUPS_MAX = 5;
