//! Limits and timeouts of share groups. The limits that configs refer to are in `raftline_shard::limits`.

use core::time::Duration;
use raftline_machines::machine::RuntimeConfig;

/// The coordinator's append timeout. It writes no snapshots, because compaction keeps its log short.
pub const RUNTIME: RuntimeConfig = RuntimeConfig {
    append_timeout: Duration::from_secs(4),
    snapshot_after: u64::MAX,
};

/// The most members of one group.
pub const MEMBERS_MAX: usize = 1000;

/// The shortest time without a write after which a member counts as stalled. It exceeds [`OWNER_CHECK_INTERVAL`], within
/// which any fetch causes a write.
pub const STALL_TIME_MIN: Duration = Duration::from_secs(15);

/// How long other members also read the partitions of a member that has stalled.
pub const STALL_COVER_TIME: Duration = Duration::from_secs(300);

/// The most topics in one member's subscription.
pub const SUBSCRIPTION_TOPICS_MAX: usize = 1000;

/// The longest member id, rack or topic name in a heartbeat, in bytes. A longer client id is truncated.
pub const NAME_BYTES_MAX: usize = 255;

/// The size of one coordinator's state above which it accepts no new members, topics or groups.
pub const STATE_BYTES_MAX: usize = 512 << 20;

/// The most responses that wait for a commit at one coordinator. Further requests fail with a retriable error.
pub const RESPONSES_WAITING_MAX: usize = 20_000;

/// The most tombstones in one batch.
pub const TOMBSTONES_AT_ONCE: usize = 1000;

/// The most unfinished records in one page, which is the unit in which a queue writes its progress.
pub const PAGE_RECORDS_MAX: usize = 256;

/// A page with fewer records is merged into its neighbour when that is written.
pub const PAGE_RECORDS_MIN: usize = 64;

/// The most records that one read loads for redelivery.
pub const REREAD_RECORDS_MAX: usize = 4096;

/// The most records that a worker holds along with a record that was lost twice, including that record.
pub const SUSPECTS_AT_ONCE: usize = 8;

/// The most dead letters that a queue writes at once.
pub const DEAD_LETTERS_AT_ONCE: usize = 256;

/// How long a queue keeps reading ahead, and keeps its batches in memory, after the last fetch has ended.
pub const READ_AHEAD_TIME: Duration = Duration::from_secs(2);

/// The shortest interval between two searches for expired locks, each of which visits all unfinished records.
pub const LOCK_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// How often a queue with delayed records compares their due times with the wall clock, which may jump.
pub const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The longest time for which a queue serves fetches without a write. Only a write reveals that the group was reset.
pub const OWNER_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The longest delay that a consumer may request when it releases a record.
pub const DELAY_MAX: Duration = Duration::from_secs(365 * 86_400);

/// Returns the latest due time of a record, in milliseconds after its timestamp. Workers then have a sixteenth of the
/// retention, or an hour if that is less, before the record can be deleted.
#[must_use]
pub fn delay_ms_max(retention_ms: i64) -> i64 {
    retention_ms - (retention_ms / 16).min(3_600_000)
}
