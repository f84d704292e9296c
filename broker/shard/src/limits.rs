//! The feature levels, and the bounds of a shard's queues and tables. A request that would exceed a bound is rejected
//! as busy, or evicts an item by a rule that is the same on every replica.

use core::ops::RangeInclusive;
use core::time::Duration;

pub use raftline_proto::limits::{
    BATCHES_REMEMBERED, BROKER_MACHINES_MAX, MACHINE_NAME_BYTES_MAX, PRODUCERS_KEPT, PRODUCERS_MAX,
};
pub use raftline_raft::limits::IN_FLIGHT_BYTES_MAX;

/// The maximum number of produce requests that wait for their acknowledgement, per partition.
pub const PARKED_PRODUCES_MAX: usize = 16_384;

/// The maximum number of uncommitted entries in each Raft group that this broker leads.
pub const PENDING_ENTRIES_MAX: usize = 16_384;

/// The maximum number of fetches that wait for records, per partition.
pub const PARKED_FETCHES_MAX: usize = 4_096;

/// The maximum number of queries per partition that wait for a majority to confirm that this replica still leads.
pub const PARKED_QUERIES_MAX: usize = 4_096;

/// The maximum number of record deletions that wait for their commit, per partition.
pub const PARKED_DELETIONS_MAX: usize = 1_024;

/// The maximum number of a link's requests that wait in one partition. A link normally sends one at a time.
pub const PARKED_COPIES_MAX: usize = 16;

/// The maximum number of requests about a manifest that wait in one partition.
pub const PARKED_TIER_REQUESTS_MAX: usize = 16;

/// The time for which compaction waits for an upload. It then proceeds, and the next upload is a new base.
pub const UPLOAD_WAIT_MAX: Duration = Duration::from_secs(3600);

/// The time for which a compaction that `max.compaction.lag.ms` demands waits for an upload or a backup.
pub const URGENT_UPLOAD_WAIT_MAX: Duration = Duration::from_secs(60);

/// The maximum number of controller commands that wait for their reply.
pub const PARKED_COMMANDS_MAX: usize = 2_048;

/// The number of producer ids that a broker allocates at once, since each allocation is a metadata change. The unused
/// ids of a block are lost when the broker stops.
pub const PRODUCER_IDS_BLOCK: u64 = 1_000;

/// The shortest time for which an idempotent producer is remembered after its last write. Kafka's clients stop
/// retrying a batch after 2 to 5 minutes.
pub const PRODUCER_MEMORY_MIN: Duration = Duration::from_mins(15);

/// A broker leads one idempotent producer in one partition per this many bytes of its memory. With three replicas, the
/// producers then take at most about a quarter of the memory.
pub const MEMORY_BYTES_PER_PRODUCER: u64 = 4 << 10;

/// How long a partition refuses the later batches of a new producer whose first batch it has refused.
pub const REFUSED_PRODUCER_TIME: Duration = Duration::from_secs(5);

/// The most refused producers that a partition remembers. Their later batches normally follow within milliseconds.
pub const REFUSED_PRODUCERS_MAX: usize = 256;

/// How often a shard that leads too many idempotent producers looks for idle ones.
pub const PRODUCER_SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// The feature level from which a partition keeps more than [`PRODUCERS_KEPT`] idempotent producers.
pub const MANY_PRODUCERS_LEVEL: u32 = 18;

/// The feature level from which a compaction command has the times from which tombstones expire.
pub const TOMBSTONE_TIMES_LEVEL: u32 = 18;

/// The maximum size of one fetch, regardless of the request. One whole batch is always returned.
pub const FETCH_BYTES_MAX: u64 = 16 << 20;

/// The number of partitions of `__consumer_offsets`, and therefore the number of group coordinators.
pub const GROUP_PARTITIONS: u32 = 16;

/// The number of partitions of `__transaction_state`, and therefore the number of transaction coordinators.
pub const TRANSACTION_PARTITIONS: u32 = 16;

/// The maximum number of open transactions in one partition. It is below [`PRODUCERS_KEPT`], so that a new producer can
/// always evict one without an open transaction.
pub const OPEN_TRANSACTIONS_MAX: usize = 2_000;

/// The maximum number of abort markers within one `read_committed` read. It bounds the list of aborted transactions
/// that the read carries.
pub const ABORTED_PER_READ: usize = 1_024;

/// The maximum number of partitions in the cluster, over all topics.
pub const CLUSTER_PARTITIONS_MAX: usize = 200_000;

/// A replica is out of sync if it has not caught up with its leader's log at any moment in this period.
pub const IN_SYNC_LAG_MAX: Duration = Duration::from_secs(10);

/// The interval between a leader's in-sync checks while a follower lags.
pub const IN_SYNC_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The number of partitions that check at once whether records have exceeded their retention. It is small because each
/// check may append to a log, and those writes delay the fsyncs that produce requests wait for.
pub const RETENTION_CHECKS_AT_ONCE: usize = 8;

/// The pause between two batches of retention checks.
pub const RETENTION_PACE: Duration = Duration::from_millis(50);

/// The maximum number of partitions handled at once, both when leadership is transferred to preferred leaders and when
/// the controller chooses new preferred leaders.
pub const PREFERRED_AT_ONCE: usize = 16;

/// How many times in each period of `Timings::preferred_after` a batch of partitions is moved to its preferred leaders,
/// or is given new preferred leaders.
pub const PREFERRED_CHECKS_PER_WAIT: u32 = 10;

/// The lowest feature level at which this version runs: that of the previous release. Older data is raised to it.
pub const FEATURE_LEVEL_MIN: u32 = 17;

/// The highest feature level that this version supports. A format that is newer than [`FEATURE_LEVEL_MIN`] is not
/// written to disk or sent to a peer before the cluster reaches its level.
pub const FEATURE_LEVEL_MAX: u32 = 18;

/// The feature level from which the metadata has the brokers' `--default-*` options, which apply to existing topics.
pub const TOPIC_OPTIONS_LEVEL: u32 = 18;

/// The feature level from which the metadata tracks a topic's deletion or config change until it is in force.
pub const TOPIC_CHANGES_LEVEL: u32 = 18;

/// The most unconfirmed topic changes that one heartbeat lists. All later changes then count as unconfirmed.
pub const UNCONFIRMED_CHANGES_MAX: usize = 1_024;

/// The feature level from which a topic stores that nobody chose its replication factor.
pub const DEFAULT_REPLICATION_LEVEL: u32 = 18;

/// The feature level from which the backup before a topic's deletion looks up every object.
pub const DELETION_BACKUP_LEVEL: u32 = 18;

/// The most partitions that start to gain replicas in one turn of the controller.
pub const REPLICA_ADDITIONS_AT_ONCE: usize = 64;

/// The feature level from which backups include every topic by default. An upgrade thus starts no large upload before
/// it is finalized.
pub const BACKUP_ALL_TOPICS_LEVEL: u32 = 18;

/// The feature level from which the metadata has the last id of a backup or a clean-up.
pub const BACKUP_IDS_LEVEL: u32 = 18;

/// The most groups of one login. Microsoft Entra lists up to 200.
pub const USER_GROUPS_MAX: usize = 256;

/// The most bytes in the names of one login's groups together.
pub const USER_GROUP_NAMES_BYTES_MAX: usize = 16 << 10;

/// The valid times between load reports.
pub const BALANCER_REPORT_INTERVAL: RangeInclusive<Duration> =
    Duration::from_millis(100)..=Duration::from_mins(10);

/// The valid times after which the replicas of a broker that is down are replaced.
pub const BALANCER_REPLACE_AFTER: RangeInclusive<Duration> =
    Duration::from_secs(1)..=Duration::from_hours(30 * 24);

/// The valid times for which a moved partition is left alone.
pub const BALANCER_COOLDOWN: RangeInclusive<Duration> =
    Duration::ZERO..=Duration::from_hours(30 * 24);

/// The valid limits on the use of a disk or of table memory.
pub const BALANCER_USAGE_PERCENT: RangeInclusive<u32> = 20..=90;

/// The valid traffic thresholds, in bytes per second.
pub const BALANCER_TRAFFIC: RangeInclusive<u64> = 0..=1 << 40;

/// The valid numbers of concurrent copies to one broker.
pub const BALANCER_COPIES: RangeInclusive<u32> = 1..=64;

/// The longest value of a cluster-wide default. Every topic that inherits it holds a copy.
pub const TOPIC_DEFAULT_BYTES_MAX: usize = 64;

/// The most stopped state machines that one heartbeat lists. Further replicas are treated as able to lead.
pub const STOPPED_MACHINES_MAX: usize = 4096;

/// The number of partitions of `__share_group_state`, and therefore the number of share coordinators.
pub const SHARE_PARTITIONS: u32 = 8;

/// The longest id of a share group, in bytes.
pub const SHARE_GROUP_ID_BYTES_MAX: usize = 255;

/// The most groups that have configs.
pub const CONFIGURED_GROUPS_MAX: usize = 10_000;

/// The highest limit on a share group's unfinished records in one partition. Their state must fit into one batch.
pub const UNFINISHED_RECORDS_MAX: i64 = 200_000;

/// The most regions of one table. Their first slots must fit into one config value.
pub const REGIONS_MAX: u16 = 128;

/// The delay of commit announcements for each partition of a busy shard that delays its own. The announcements thus
/// cost a shard about a thousand messages per second and follower.
pub const NOTICE_DELAY_PER_GROUP: Duration = Duration::from_millis(1);

/// The longest that a busy shard waits for a partition's next batch before it announces the last commit.
pub const NOTICE_DELAY_MAX: Duration = Duration::from_secs(1);

/// The time without progress after which a busy shard probes a follower even if its broker is merely slow.
pub const RESEND_DELAY_MAX: Duration = Duration::from_secs(1);

/// How often a follower that serves consumers reminds its leader to announce commits without delay.
pub const READERS_ANNOUNCE_INTERVAL: Duration = Duration::from_secs(2);

/// How long a leader announces commits without delay after a follower has reported consumers.
pub const READERS_REMEMBERED: Duration = Duration::from_secs(60);

/// The maximum total number of credentials, ACLs and quotas in a cluster.
pub const ACCESS_RECORDS_MAX: usize = 100_000;

/// The maximum number of credentials, ACLs and quotas changed in one entry: about 2 MiB with the longest names.
pub const ACCESS_CHANGES_MAX: usize = 1_000;

/// The maximum number of cluster links.
pub const LINKS_MAX: usize = 64;

/// The most topics that one command of a link names. Each takes up to two records of the command's entry.
pub const LINK_COMMAND_TOPICS_MAX: usize = 5_000;

/// The amount by which an unsafe recovery raises its Raft group's term. Ordinary elections never raise a term by even
/// half this amount, so a replica can tell from a message's term that it missed a recovery.
pub const RECOVERY_TERMS: u64 = 1 << 24;

/// How long a partition rejects records while the metadata lacks its unsafe recovery, if the metadata was itself
/// recovered. It allows for many controller elections, and is well below a Kafka producer's default delivery timeout.
pub const RECOVERY_RECORD_WAIT: Duration = Duration::from_secs(30);

/// The number of Raft group ids in an *era*. A restore or an unsafe recovery of the metadata starts the next era, so
/// that no id or history stamp in the lost metadata is used again.
pub const ERA_GROUPS: u64 = 1_000_000_000;

/// The default number of metadata voters, if the cluster has that many brokers.
pub const METADATA_VOTERS: usize = 3;

/// The maximum number of versions of one subject, including soft-deleted ones.
pub const SUBJECT_VERSIONS_MAX: usize = 10_000;

/// The maximum memory of the schema registry on each broker, counting texts, metadata, rules, references, names,
/// settings and their indexes.
pub const SCHEMAS_BYTES_MAX: u64 = 256 << 20;

/// The maximum number of subjects in all schema contexts (namespaces), including subjects that have settings but no
/// version.
pub const SUBJECTS_MAX: usize = 100_000;

/// The maximum number of named schema contexts (namespaces). A context is never deleted, so that its schema ids are
/// never reused.
pub const SCHEMA_CONTEXTS_MAX: usize = 1_000;

/// The number of metadata changes after which the controller writes a snapshot. Each changed partition counts as one
/// change. If the metadata has more items than this, the snapshot waits for that many changes instead. A restart thus
/// replays at most a few times the metadata's size.
pub const SNAPSHOT_AFTER: usize = 1_000;

/// The approximate size of one snapshot entry.
pub const SNAPSHOT_PART_BYTES: usize = 1 << 20;

const _: () = assert!(
    PENDING_ENTRIES_MAX <= PARKED_PRODUCES_MAX,
    "every pending entry may have a produce waiting"
);
const _: () = assert!(FETCH_BYTES_MAX >= raftline_proto::limits::BATCH_BYTES_MAX as u64);

/// How long the controller waits for a broker that is down, if a reassignment is adding that broker and so keeps
/// another replica from being rebuilt. The controller then drops the broker from the reassignment. The unit is the
/// maximum election timeout, and the actual wait can be up to twice as long.
pub const ADDING_REPLICA_WAIT_TIMEOUTS: u32 = 5;

/// The number of concurrent leadership transfers during shutdown. More start when half of them have completed.
pub const DRAIN_WINDOW: usize = 128;

/// The time after which a shutdown starts more leadership transfers, even if the earlier ones have not completed.
pub const DRAIN_WINDOW_WAIT: Duration = Duration::from_millis(50);

/// The number of segment files that are copied to one follower concurrently, each with one chunk in flight.
pub const SHIPPED_AT_ONCE: usize = 8;

/// Copying segment files to a follower falls back to normal replication after more than this many failures or
/// consecutive timeouts.
pub const SHIPPING_FAILURES_MAX: u32 = 3;

/// The number of a shard's partitions that may start an election or probe a silent follower per [`STAGGER_INTERVAL`]:
/// 3,200 a second. Without a bound, thousands of Raft groups with late responses would keep retrying, and the retries
/// would delay the responses further.
pub const STAGGERED_AT_ONCE: usize = 64;

/// The period to which [`STAGGERED_AT_ONCE`] applies.
pub const STAGGER_INTERVAL: Duration = Duration::from_millis(20);

/// The number of a shard's campaigns that may await their result. Brokers that handle fewer elections than
/// [`STAGGERED_AT_ONCE`] admits would otherwise answer after the election timeout, and each election would be repeated.
pub const CAMPAIGNS_MAX: usize = 256;

/// The longest that a campaign counts towards [`CAMPAIGNS_MAX`]. A candidate has no timer while it saves its vote.
pub const CAMPAIGN_COUNTED_MAX: Duration = Duration::from_secs(1);

/// The head start of a preferred leader's campaign among a shard's waiting Raft groups. After a restart of all brokers,
/// each thus begins with different partitions, and few leaderships have to be transferred later.
pub const PREFERRED_HEAD_START: Duration = Duration::from_secs(2);

/// The time for which local retention relies on the uploader having found an object in the bucket.
pub const UPLOAD_CONFIRMATION_TIME: Duration = Duration::from_secs(60);

const _: () = assert!(OPEN_TRANSACTIONS_MAX < PRODUCERS_KEPT);
