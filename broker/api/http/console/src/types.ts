// Generated from Rust. To update it, run: UPDATE_EXPECT=1 cargo test --workspace --lib console::typescript

export type AclSummary = { total: number, enforced: boolean, };

/**
 * A list's length, and whether the viewer may change its rows.
 */
export type AlterableList = { total: number, may_alter: boolean, };

export type BackupDetails = { total: number, time: number, consistent: boolean, inconsistencies: Array<string>, commit_delay_us: number, };

/**
 * The topics whose records a backup leaves out.
 */
export type BackupOmissions = { topics: number, examples: Array<string>, };

export type BackupOrder = {
/**
 * Empty at first, and then the ticket of the previous response.
 */
ticket: string, };

export type BackupRow = { id: string, time: number, consistent: boolean,
/**
 * Null until the backup's description has been read.
 */
left_out: BackupOmissions | null, };

/**
 * The controller's knowledge of the backups. Times are in milliseconds since 1970.
 */
export type BackupStatus = { now: number,
/**
 * The time of the newest consistent backup.
 */
consistent_at: number | null,
/**
 * The reason why the last attempt failed or is not consistent.
 */
problem: string | null,
/**
 * The time and the cause of the last failed attempt.
 */
failure: [number, string] | null,
/**
 * Zero if backups are taken only on request.
 */
interval_ms: number, retention_ms: number, };

export type BackupStep = { ticket: string,
/**
 * Null until the backup is finished.
 */
id: string | null, inconsistencies: Array<string>, };

export type BackupTopicRow = { name: string, partitions: number, offsets: number | null,
/**
 * The reason, or an empty string if the records are included.
 */
left_out: string, };

/**
 * The balancer's mode and activity.
 */
export type BalancerState = { automatic: boolean,
/**
 * Whether an operator's rebalance is unfinished. It may not be planned yet.
 */
requested: boolean, delay: string | null, drained: Array<number>, brokers: Array<Forecast>, rebalance: Rebalance | null, pause: string | null, obstacles: Array<string>, obstacles_total: number, };

/**
 * The settings of a broker to change. An absent field keeps its value.
 */
export type BrokerChange = { cordoned: boolean | null, leader_priority: number | null, };

/**
 * A startup option. The field names are part of the protocol between brokers.
 */
export type BrokerConfig = { name: string, value: string | null, source: string | null, documentation: string, };

/**
 * A broker's samples, oldest first.
 */
export type BrokerHistory = { node: number,
/**
 * False if the samples are only copies from earlier.
 */
answers: boolean, samples: Array<HistorySample>, };

/**
 * A broker's metadata, with its report if it answered.
 */
export type BrokerOverview = { node: number, address: string, up: boolean, report: BrokerReport | null, leads: number, replicas: number,
/**
 * The advertised address of each Kafka listener.
 */
kafka: { [key in string]: string }, rack: string | null, cordoned: boolean,
/**
 * Whether an operator has drained the broker, so that the balancer moves no replica to it.
 */
drained: boolean, leader_priority: number, };

export type BrokerReplicaRow = { topic: string, partition: number, leads: boolean, witness: boolean, in_sync: boolean, bytes: number | null,
/**
 * The reason why the replica is offline.
 */
closed: string | null, };

/**
 * A broker's own status. The field names are part of the protocol between brokers.
 */
export type BrokerReport = { version: string, uptime_ms: number, disk_free_bytes: number, received_bytes: number, sent_bytes: number, problems: Array<string>, warnings: Array<string>,
/**
 * The reasons, or nothing while the broker is still checking.
 */
not_safe_to_stop: Array<string> | null, };

export type BucketFacts = { total: number,
/**
 * Null if the viewer may not describe the configs.
 */
url: string | null,
/**
 * The uploaded bytes of all topics, whatever the filter.
 */
size: number, };

/**
 * The response to a cancellation.
 */
export type Cancellation = {
/**
 * False if no rebalance was running.
 */
cancelled: boolean, };

export type Caveats = { pause: string | null, obstacles: Array<string>, obstacles_total: number, };

/**
 * The health of the cluster and its brokers.
 */
export type ClusterOverview = { healthy: boolean, sentence: string, problems: Array<string>, warnings: Array<string>,
/**
 * The problems and then the warnings, with their codes and subjects.
 */
findings: Array<OverviewFinding>, brokers: Array<BrokerOverview>,
/**
 * The controller.
 */
coordinator: number | null, topics: number, partitions: number, };

export type ComparisonOrder = { topic: string, partition: number,
/**
 * Empty at first, and then the cursor of the previous response.
 */
cursor: string,
/**
 * Whether to also report the topics and groups that the link selects, but lacks.
 */
check_selection: boolean, };

export type ComparisonStep = { done: boolean, cursor: string, records: number, difference_count: number,
/**
 * The offset and the description of the first differences.
 */
differences: Array<[number, string]>, problems: Array<LinkProblem>, };

/**
 * The response to a compatibility check. Only a verbose one has messages.
 */
export type CompatibilityVerdict = { is_compatible: boolean, messages?: Array<string>, };

export type DrainMove = { topic: string, partition: number, to: number | null, };

export type DrainPreview = { total: number, blocked: number, blocked_examples: Array<string>, };

export type DrainProgress = { started: number, remaining: number, blocked: number, };

/**
 * The response to an action that has nothing to report.
 */
export type Empty = Record<symbol, never>;

export type EncodedPart = { base64: string, };

/**
 * Consecutive lines of a JSON Lines file.
 */
export type FileLines = {
/**
 * The number of the first line, for error messages.
 */
first: number, text: string, };

export type Forecast = { node: number, liveness: string, before: Load, after: Load, };

export type GroupListFacts = { total: number,
/**
 * Whether every coordinator answered.
 */
is_whole: boolean,
/**
 * Whether every group's lag was measured.
 */
has_lags: boolean,
/**
 * Whether the viewer may list every group.
 */
sees_all: boolean, };

export type GroupMember = { id: string, client: string, host: string, partitions: number, };

export type GroupPartition = { topic: string, partition: number, committed: number | null, end: number | null, lag: number | null, uncommitted: number, deleted: number, member: string | null, };

export type GroupRow = { name: string, state: string, type: string, members: number, coordinator: number, lag: number | null, lag_gap: string | null, };

export type GroupSummary = { state: string, members: Array<GroupMember>, lag: number | null, lag_gap: string | null, total: number, topics: Array<string>, may_reset: boolean, may_delete: boolean, };

/**
 * One broker's measurements of one interval. The field names are part of the protocol between brokers.
 */
export type HistorySample = {
/**
 * The end of the interval in seconds since 1970. It is a multiple of the interval, so all brokers' samples align.
 */
time: number,
/**
 * Bytes per second.
 */
produced: number,
/**
 * Bytes per second.
 */
consumed: number,
/**
 * The 99th percentile of the commit latency, or `None` if nothing was produced.
 */
latency_ms: number | null,
/**
 * The total lag, in records, of the consumer groups that this broker coordinates.
 */
lag: number,
/**
 * The size of all logs on this broker.
 */
disk_bytes: number, };

/**
 * A change that takes effect only if the key is as the user saw it. Without `revision` and `previous`, a written key
 * must be new, and a Redis key is deleted whatever it holds.
 */
export type KeyChange = { key: string,
/**
 * Null deletes the key. The field must be present.
 */
value: string | null,
/**
 * The revision that an etcd key must have.
 */
revision: number | null,
/**
 * The value that a Redis string must have.
 */
previous: string | null, };

export type KeyContent = {
/**
 * The whole value, or null for a collection.
 */
value: string | null,
/**
 * The revision of an etcd key.
 */
revision: number | null,
/**
 * The first items of a collection. Each has one or more truncated parts, such as a field and its value.
 */
items: Array<Array<string>>, };

export type KeyPage = { rows: Array<KeyRow>, api: string, cursor: string | null,
/**
 * The id of the table's topic.
 */
id: string,
/**
 * The database of these keys.
 */
database: number,
/**
 * The number of databases in the table.
 */
databases: number, may_write: boolean, };

/**
 * A key. The fields of the other API are null.
 */
export type KeyRow = { key: string,
/**
 * If this is false, `key` is truncated, and could name another key.
 */
is_key_whole: boolean, value: string | null, size: number | null, revision: number | null, lease: string | null, type: string | null, ttl_ms: number | null,
/**
 * The number of items in a Redis collection.
 */
items: number | null, };

export type LeaderTransfer = { leader: number, preferred: number, };

export type LeaseRow = { id: string, ttl: number, granted: number, keys: number, first_key: string | null, };

export type LetterChoice = {
/**
 * Pairs of a partition and an offset.
 */
letters: Array<[number, number]>, };

export type LetterOrigin = { topic: string, partition: number, offset: number, };

export type LetterPage = { rows: Array<LetterRow>,
/**
 * The id of the dead-letter topic.
 */
id: string,
/**
 * The number of offsets in the topic.
 */
letters: number,
/**
 * Null without permission to read the progress.
 */
waiting: number | null,
/**
 * The parameter `first` of the next page.
 */
next: number | null, may_redrive: boolean, };

export type LetterRow = { partition: number, offset: number, time: number, group: string | null, origin: LetterOrigin | null, deliveries: string | null, cause: string | null, has_copy: boolean,
/**
 * The start of the copy's key, in base64.
 */
key: string | null,
/**
 * The start of the copy's value, in base64.
 */
value: string | null,
/**
 * Null without permission to read the progress.
 */
is_redriven: boolean | null, };

export type LinkDetails = { total: number, link: LinkRow | null, problems: Array<LinkProblem>, offsets_copied_at: number | null, groups: number, };

export type LinkProblem = { severity: string, resource: string, message: string, next_step: string, };

export type LinkRow = { name: string, source: Array<string>, rate: number | null, state: string, topics: number, partitions: number, stopped: number, retrying: number, unknown: number, problems: number, lag: number, lag_ms: number | null, verdict: { tone: "good" | "info" | "warn" | "bad", title: string, detail: string } | null, };

export type LinkedPartition = { topic: string, partition: number, state: string, copied_end: number | null, lag: number | null, lag_ms: number | null, problem: LinkProblem | null, };

/**
 * One page of a list.
 */
export type Listing<Row> = { rows: Array<Row>,
/**
 * The number of rows on all pages.
 */
total: number, };

export type Load = { replicas: number, leaders: number, traffic: number, disk: Usage, memory: Usage, };

export type LockListFacts = { total: number, is_whole: boolean, };

export type LockRow = { name: string, lease: string, revision: number, waiting: number,
/**
 * The value of the holder's key, in which a holder can name itself.
 */
holder: string | null, };

export type LoginRequired = { needs_login: boolean, };

export type MessageRow = { shown_key: ShownPart | null, shown_value: ShownPart | null,
/**
 * Each header's name and value as text.
 */
shown_headers: Array<[string, string | null]>,
/**
 * The record in the JSON Lines format. It is null unless the row holds the whole record exactly.
 */
line: string | null,
/**
 * Null unless the record was written in a transaction.
 */
transaction: RecordOutcome | null, partition: number, offset: number, time: number, key: string | null, value: string | null,
/**
 * Size of the whole value in bytes. `value` may be truncated.
 */
size: number | null, headers: Array<[string | null, string | null]>, };

export type MessageSlice = { rows: Array<MessageRow>, scans: Array<ScanProgress>, };

export type MissingBucket = { total: number,
/**
 * The reason why the cluster cannot use a bucket.
 */
disabled: string, };

/**
 * A request to turn the automatic mode on or off.
 */
export type ModeChange = { automatic: boolean, };

export type Move = {
/**
 * Empty if the user may not describe the topic.
 */
topic: string, partition: number, from: Array<number>, to: Array<number>, bytes: number, reason: string, state: string, };

/**
 * Records to produce to one partition, all or none.
 */
export type NewBatch = { partition: number, records: Array<RecordContent>, };

/**
 * A record to produce. Its key, value and header values are in base64.
 */
export type NewRecord = { partition: number, key: string | null, value: string | null, headers: Array<[string, string | null]>, };

/**
 * A problem or a warning of the health check.
 */
export type OverviewFinding = { code: string, is_problem: boolean, message: string, broker: number | null, topic: string | null, link: string | null, };

export type ParsedLine = { partition: number | null, content: RecordContent, };

export type PartitionRow = { partition: number, leader: number | null, term: number | null, start: number | null, end: number | null,
/**
 * The last stable offset.
 */
stable: number | null, replicas: Array<ReplicaCell>, };

export type ProducedAt = { partition: number, offset: number, };

export type PromotionOrder = { dry_run: boolean, };

export type PromotionStep = {
/**
 * One of `blocked`, `ready`, `ending` and `done`.
 */
state: string, blockers: Array<LinkProblem>, warnings: Array<LinkProblem>, topics: number,
/**
 * The transactions that were open when copying ended.
 */
aborted_transactions: number,
/**
 * The offsets that the source has beyond the copy.
 */
late_records: number, };

export type QuotaRow = {
/**
 * The entity's names by type. A null name is the default for that type.
 */
entity: { [key in string]: string | null }, key: string, rate: number, };

export type ReaderFacts = {
/**
 * Whether every group that the viewer may describe was examined.
 */
is_whole: boolean,
/**
 * Whether the viewer may describe every group.
 */
sees_all: boolean, };

/**
 * A group that reads a topic, with its lag in that topic.
 */
export type ReaderRow = { name: string, state: string, members: number, lag: number | null, lag_gap: string | null, is_share: boolean, };

export type ReassignmentRow = { topic: string, partition: number, adding: Array<number>, removing: Array<number>, bytes: number | null, copied: number | null, };

export type Rebalance = { started_at: number, requested: boolean, state: string, moves_done: number, bytes_done: number, moves: Array<Move>, moves_total: number, bytes_total: number, brokers: Array<Forecast>, };

export type RebalancePlan = { moves: Array<Move>, moves_total: number, bytes_total: number, brokers: Array<Forecast>, };

/**
 * The result of a dry run.
 */
export type RebalancePreview = { unreported: Array<number>, moves: Array<Move>, moves_total: number, bytes_total: number, brokers: Array<Forecast>, pause: string | null, obstacles: Array<string>, obstacles_total: number, };

/**
 * A record of a batch. Its key, value and header values are in base64.
 */
export type RecordContent = {
/**
 * The default is the broker's time.
 */
timestamp: number | null, key: string | null, value: string | null, headers: Array<[string, string | null]>, };

export type RecordCursor = { cursor: string, is_at_end: boolean, remarks: Array<string>, };

export type RecordOutcome = "committed" | "aborted" | "open" | "unknown";

export type RecordRow = { partition: number, offset: number, time: number, key: string | null, value: string | null,
/**
 * Size of the whole value in bytes. `value` may be truncated.
 */
size: number | null, headers: Array<[string | null, string | null]>, };

export type RedriveReport = { records: number,
/**
 * The chosen letters whose records had been redriven before.
 */
duplicates: number, };

export type ReplicaCell = { node: number, up: boolean, in_sync: boolean, witness: boolean, log: ReplicaLogState | null, };

/**
 * The state of a replica's log. `last`, `commit` and `durable` are entry indexes; `start` and `end` are offsets.
 * `stable` is the last stable offset, which older brokers omit.
 */
export type ReplicaLogState = { term: number, last: number, commit: number, durable: number, start: number, end: number, stable: number | null, bytes: number, } | { closed: string, };

export type RestoreOrder = { backup: string, new_name: string, with_groups: boolean, dry_run: boolean, };

export type RestorePlan = { topic: string, backup: string,
/**
 * The time of the backup.
 */
time: number, warnings: Array<string>, };

export type RestoreProgress = { backup: string, done: boolean, offsets_done: number, offsets_total: number, errors: Array<string>, losses: Array<string>, };

export type ScanProgress = { partition: number,
/**
 * The first offset that has not been scanned.
 */
next: number, is_at_end: boolean,
/**
 * The timestamps of the first and the last scanned record, whether or not they matched.
 */
times: [number, number] | null,
/**
 * The reason why the partition cannot be read further.
 */
error: string | null,
/**
 * The reason why a record was not fully searched, so that matches may be missing.
 */
warning: string | null,
/**
 * The number of records that did not match and were not fully searched.
 */
undecoded: number, };

/**
 * The response to a registration.
 */
export type SchemaRegistration = { guid: string, id: number, version: number, };

export type SchemaTemplate = { id: number,
/**
 * The Protobuf message types. The first is the default.
 */
messages: Array<string>, text: string, };

/**
 * The viewer's identity, and its permissions on the cluster.
 */
export type SessionDetails = { cluster: string, node: number, principal: string, can_log_in: boolean, csrf_token: string | null, may_describe: boolean, may_alter: boolean, may_alter_configs: boolean, };

export type ShareConfig = { name: string, value: string, default: string, is_set: boolean, documentation: string,
/**
 * The valid values, if they are a few words.
 */
choices: Array<string>, };

export type ShareConfigList = { rows: Array<ShareConfig>, may_alter: boolean, };

export type ShareListFacts = { total: number,
/**
 * Whether the viewer may list every group.
 */
sees_all: boolean, };

export type ShareMember = { id: string, client: string, host: string, topics: Array<string>, };

export type SharePartition = { topic: string, partition: number, start: number, backlog: number | null, in_flight: number, delayed: number, pending_dead_letters: number, oldest_ms: number | null, };

export type ShareRow = { name: string, members: number, backlog: number | null, backlog_gap: string | null, dead_letter_topic: string | null, sees_configs: boolean, };

export type ShareSummary = { rows: Array<SharePartition>, total: number, members: Array<ShareMember>, topics: Array<string>, backlog: number | null, backlog_gap: string | null, dead_letter_topic: string | null, sees_configs: boolean, may_reset: boolean, may_delete: boolean, };

/**
 * A key or value as it is displayed. JSON stays text, so that the browser cannot round its numbers.
 */
export type ShownPart = { text: string,
/**
 * The text with Avro's dates and times in ISO 8601, if it has any.
 */
readable: string | null, format: string, schema_id: number | null,
/**
 * The Protobuf message type.
 */
message: string | null,
/**
 * The reason why the chosen format or the schema was not used.
 */
error: string | null, };

export type SubjectReference = { name: string, subject: string, version: number, };

export type SubjectRow = { name: string, version: number, id: number, language: string, };

export type SubjectVersion = { version: number, id: number, language: string, text: string, versions: Array<number>,
/**
 * Null only if the viewer may not describe the configs.
 */
compatibility: string | null, references: Array<SubjectReference>, may_write: boolean, may_delete: boolean, may_configure: boolean, };

export type TableListFacts = { total: number,
/**
 * Whether the viewer may describe every table. It ignores the filter, which could otherwise probe names.
 */
sees_all: boolean, };

export type TableRow = { name: string, api: string, regions: number, keys: number | null, bytes: number | null, quota_bytes: number, };

export type TopicConfig = { name: string, value: string, documentation: string, source: string, default: string,
/**
 * False if the documentation says that the config is only accepted for compatibility.
 */
has_effect: boolean, choices: Array<string>, };

export type TopicOffsets = { rows: Array<[number, number] | null>,
/**
 * The topic's id.
 */
id: string, };

export type TopicRow = { name: string, partitions: number, replication: number, records: number | null, size: number | null, rate: number | null,
/**
 * Null only if the viewer may not describe the configs.
 */
cleanup: string | null, leaderless: number, under_replicated: number, traits: TopicTraits, };

export type TopicSummary = { id: string, partitions: number, replication: number, records: number | null, size: number | null, rate: number | null,
/**
 * Null only if the viewer may not describe the configs.
 */
cleanup: string | null, retention_ms: string | null, remote_size: number | null, may_read: boolean, may_write: boolean, may_add_partitions: boolean, may_delete_records: boolean, may_delete: boolean, traits: TopicTraits, };

/**
 * The ways in which a topic differs from a plain one.
 */
export type TopicTraits = {
/**
 * False if the viewer may not describe the configs.
 */
tiered: boolean, table: boolean,
/**
 * The link that copies the topic.
 */
link: string | null, restoring: boolean,
/**
 * Whether a restore has created the topic, and is complete.
 */
restored: boolean,
/**
 * The reason why clients cannot write to the topic.
 */
read_only: string | null, };

export type TransactionListFacts = { total: number,
/**
 * Whether the viewer may describe every transactional id. It ignores the filter, which could otherwise probe names.
 */
sees_all: boolean, };

export type TransactionPartition = { topic: string, partition: number, };

export type TransactionRow = { name: string, state: string, producer: string, epoch: number, started: number | null, };

export type TransactionSummary = { total: number, state: string, producer: string, epoch: number, started: number | null, timeout_ms: number | null, may_abort: boolean,
/**
 * Whether the viewer may describe every topic of the transaction.
 */
sees_all: boolean, };

export type TroubledGroup = { name: string, lag: number, title: string, detail: string, };

/**
 * A key or value as it was typed. JSON stays text, so that the browser cannot round its numbers.
 */
export type TypedPart = { text: string, format: string, schema_id: number | null,
/**
 * The Protobuf message type.
 */
message: string | null, };

export type UploadRow = { name: string, not_uploaded: string, size: number | null, waiting: number | null, lag_ms: number | null, error: string | null, };

export type Usage = { used: number,
/**
 * Zero if unknown or unlimited.
 */
limit: number, };

export type UserRow = { name: string, mechanisms: Array<string>, };

/**
 * The length of a list that has only the rows that the viewer may see.
 */
export type VisibleTotal = { total: number,
/**
 * Whether missing permissions may hide further rows.
 */
may_hide: boolean, };

export type AclText = {
principal: string,
permission: string,
operation: string,
hosts: string,
resource: string,
pattern: string,
name: string,
};

export type AddPartitions = {
name: string,
total: number,
};

export type Blocker = {
topic: string,
partition: number,
last_stable_offset: number,
is_waiting: boolean,
transactional_id?: string,
message: string,
next_step: string,
};

export type Change = {
create_topic?: CreateTopic,
alter_topic?: ChangeConfigs,
add_partitions?: AddPartitions,
delete_topic?: DeleteTopic,
delete_records?: DeleteRecords,
reset_offsets?: ResetOffsets,
delete_group?: DeleteGroup,
alter_group?: ChangeConfigs,
create_acl?: AclText,
delete_acl?: AclText,
set_quota?: SetQuota,
create_user?: UserPassword,
set_password?: UserPassword,
delete_user?: string,
abort_transaction?: string,
state: string,
};

export type ChangeConfigs = {
name: string,
set: Record<string, string>,
reset: Array<string>,
};

export type ChangesReply = {
error?: { message: string },
refused_change: number,
refused_field: string,
fault: "FAULT_UNSPECIFIED" | "OUTDATED" | "INVALID_ARGUMENT" | "INVALID_STATE" | "NOT_FOUND" | "ALREADY_EXISTS" | "UNKNOWN_PARTITION" | "PARTIAL_WILDCARD" | "WILDCARD_ENTITY" | "UNKNOWN_GROUP",
plans: Array<Plan>,
};

export type CheckTimestampReply = {
error?: { message: string },
warning?: string,
};

export type CreateTopic = {
name: string,
partitions: number,
replication: number,
configs: Record<string, string>,
if_not_exists: boolean,
};

export type DeleteGroup = {
group: string,
is_share: boolean,
topic?: string,
};

export type DeleteRecords = {
selections: Array<Selection>,
};

export type DeleteTopic = {
name: string,
if_exists: boolean,
};

export type DescribeLagReply = {
error?: { message: string },
partitions: Array<PartitionLag>,
lag?: number,
lag_gap?: string,
uncommitted_records: number,
deleted_records: number,
lag_ms?: number,
is_lag_ms_partial: boolean,
blockers: Array<Blocker>,
verdict?: Verdict,
samples: Array<LagSample>,
produced_rate?: number,
committed_rate?: number,
};

export type LagSample = {
time: number,
lag: number,
uncommitted_records: number,
};

export type OffsetChange = {
topic: string,
partition: number,
from?: number,
to: number,
end: number,
outcome: "PLANNED" | "DONE" | "NOTHING_TO_DO" | "FAILED" | "UNKNOWN" | "SKIPPED",
};

export type PartitionLag = {
topic: string,
partition: number,
committed_offset?: number,
metadata: string,
start_offset?: number,
end_offset?: number,
lag?: number,
uncommitted_records: number,
deleted_records: number,
member_id?: string,
};

export type Plan = {
change?: Change,
outcome: "PLANNED" | "DONE" | "NOTHING_TO_DO" | "FAILED" | "UNKNOWN" | "SKIPPED",
summary: string,
losses: Array<string>,
warnings: Array<string>,
deletes_records: boolean,
records?: number,
offsets: Array<OffsetChange>,
partitions: number,
error?: { message: string },
};

export type QuotaEntityPart = {
entity_type: string,
name?: string,
};

export type ResetOffsets = {
group: string,
is_share: boolean,
is_new: boolean,
selections: Array<Selection>,
};

export type Selection = {
topics: Array<string>,
partitions: Array<number>,
start?: boolean,
end?: boolean,
offset?: number,
time_ms?: number,
shift?: number,
};

export type SetQuota = {
entity: Array<QuotaEntityPart>,
key: string,
rate?: string,
};

export type UserPassword = {
name: string,
password: string,
};

export type Verdict = {
tone: "INFO" | "GOOD" | "WARN" | "BAD",
title: string,
detail: string,
};
