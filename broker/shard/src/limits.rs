//! The bounds of a shard's own queues and tables. Whatever would pass one is refused as busy, or makes room by a
//! rule that every replica follows alike.

use core::time::Duration;

pub use raftline_proto::limits::{BATCHES_REMEMBERED, PRODUCERS_MAX};
pub use raftline_raft::limits::IN_FLIGHT_BYTES_MAX;

/// Produces that wait for their acknowledgement, per partition.
pub const PARKED_PRODUCES_MAX: usize = 16_384;

/// Entries that are appended and not yet committed, per group led here.
pub const PENDING_ENTRIES_MAX: usize = 16_384;

/// Fetches that wait for records, per partition.
pub const PARKED_FETCHES_MAX: usize = 4_096;

/// Questions that wait until a leader is sure of itself, per partition.
pub const PARKED_QUESTIONS_MAX: usize = 4_096;

/// Deletions of records that wait for their commit, per partition.
pub const PARKED_DELETIONS_MAX: usize = 1_024;

/// Coordinator commands that wait for their commit.
pub const PARKED_COMMANDS_MAX: usize = 1_024;

/// Producer ids that a broker gets at once. A change of the metadata costs what there is of it; what is left of a block when
/// the broker ends is lost.
pub const PRODUCER_IDS_BLOCK: u64 = 1_000;

/// What one fetch is given at most, whatever it asks for. One whole batch is always given.
pub const FETCH_BYTES_MAX: u64 = 16 << 20;

/// Partitions of the internal topic that holds consumer groups: over so many leaders they are spread.
pub const GROUP_PARTITIONS: u32 = 16;

/// Partitions of the whole cluster, over all topics.
pub const CLUSTER_PARTITIONS_MAX: usize = 200_000;

/// A replica that has not held all of its leader's log at any moment of this long is not in sync.
pub const IN_SYNC_LAG_MAX: Duration = Duration::from_secs(10);

/// Between two looks of a leader at followers that lack something.
pub const IN_SYNC_LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// So many partitions look at once what of their logs may go: each writes to its log then, and those that others write to wait for
/// the same syncs.
pub const RETAINED_AT_ONCE: usize = 8;

/// From those to the next.
pub const RETENTION_PACE: Duration = Duration::from_millis(50);

/// So many partitions of a shard are handed over to their preferred replicas at once, and so many of the cluster get other ones.
pub const PREFERRED_AT_ONCE: usize = 16;

/// That is done so often within the time for which a node has to be well before it leads again.
pub const PREFERRED_LOOKS_PER_WAIT: u32 = 10;

/// The highest feature level that this version knows. docs/decisions/0013 says what belongs to each: nothing of it is written, to disk
/// or to a peer, before the cluster has that level.
pub const FEATURE_LEVEL_MAX: u32 = 10;

/// From this level on the coordinator group's log has snapshots, and lets go of what is below them.
pub const SNAPSHOT_LEVEL: u32 = 3;

/// From this level on all brokers have the service `Forwarding`.
pub const FORWARDING_LEVEL: u32 = 4;

/// From this level on the coordinator group holds schemas.
pub const SCHEMAS_LEVEL: u32 = 5;

/// From this level on the replicas of partitions can be moved.
pub const MOVES_LEVEL: u32 = 6;

/// From this level on groups can be recovered without a majority. A broker that knows it takes side messages, and honours leases.
pub const RECOVERY_LEVEL: u32 = 7;

/// From this level on the coordinator spreads preferred leaders, but for those that an operator has pinned.
pub const BALANCING_LEVEL: u32 = 8;

/// From this level on a move outlasts the loss of a replica that comes, or its replacement by a new one.
pub const NEWCOMERS_LEVEL: u32 = 8;

/// From this feature level on entries may be durable in a shard's journal alone.
pub const JOURNAL_LEVEL: u32 = 9;

/// From this level on the coordinator group holds users, ACLs (with address ranges) and quotas, and brokers take each other's audit events.
pub const ACCESS_LEVEL: u32 = 10;

/// Credentials, ACLs and quotas of a cluster together.
pub const ACCESS_RECORDS_MAX: usize = 100_000;

/// So many of them change in one entry: some 2 MiB if all names are as long as they can be.
pub const ACCESS_CHANGES_MAX: usize = 1_000;

/// A recovery raises its group's term by so much. No elections make half as many terms, so a replica can tell a message of a later epoch.
pub const RECOVERY_TERMS: u64 = 1 << 24;

/// So many brokers vote in the coordinator group, where there are as many and nobody wanted it otherwise.
pub const COORDINATOR_VOTERS: usize = 3;

/// Versions of one subject, those that are marked as deleted among them.
pub const SUBJECT_VERSIONS_MAX: usize = 10_000;

/// Memory that the registry may use on each broker: texts, metadata, rules, references, names, settings and their indexes.
pub const SCHEMAS_BYTES_MAX: u64 = 256 << 20;

/// Subjects in all contexts, including those that have settings but no version.
pub const SUBJECTS_MAX: usize = 100_000;

/// Named schema contexts. A context is never deleted, because it must not reuse its ids.
pub const SCHEMA_CONTEXTS_MAX: usize = 1_000;

/// After so many changes of the metadata, partitions counted, the leader writes a snapshot, or after as many as there are topics and
/// partitions, if that is more: a start reads no more than a few times what there is.
pub const SNAPSHOT_AFTER: usize = 1_000;

/// So much of a snapshot goes into one entry, about.
pub const SNAPSHOT_PART_BYTES: usize = 1 << 20;

const _: () =
    assert!(PENDING_ENTRIES_MAX <= PARKED_PRODUCES_MAX, "every pending entry may have a produce waiting");
const _: () = assert!(FETCH_BYTES_MAX >= raftline_proto::limits::BATCH_BYTES_MAX as u64);

/// So many of the longest election timeouts, or twice as many, the rebuild of a replica waits for a newcomer that is down.
pub const NEWCOMER_PATIENCE_TIMEOUTS: u32 = 5;

/// Groups that a shard that stops has between two leaders. More are handed over when half of them have a new one.
pub const DRAIN_WINDOW: usize = 128;

/// Or after so long, whatever their heirs do.
pub const DRAIN_WINDOW_WAIT: Duration = Duration::from_millis(50);

/// Segments on their way to one follower, each with one chunk in flight.
pub const SHIPPED_AT_ONCE: usize = 8;

/// After more failures than this, or as many timeouts in a row, a follower gets entries in place of segments.
pub const SHIPPING_FAILURES_MAX: u32 = 3;

/// So many partitions of a shard campaign, or ask a silent follower again, in each [`STAGGER_INTERVAL`]: 3,200 a second. Without a bound, thousands of
/// groups whose answers are late ask again and again, which makes the answers later still.
pub const STAGGERED_AT_ONCE: usize = 64;

/// See [`STAGGERED_AT_ONCE`].
pub const STAGGER_INTERVAL: Duration = Duration::from_millis(20);
