//! Limits and timeouts of the runtime. Each state machine has its own `limits` module too.

use core::time::Duration;

/// The target size of an appended batch, counting keys and values. It is small enough that the log never rejects a
/// batch for its size.
pub const APPEND_BYTES: usize = 256 << 10;

/// The approximate size of one part of a snapshot.
pub const SNAPSHOT_PART_BYTES: usize = 256 << 10;

/// The minimum number of records appended between two snapshots. If the last snapshot held more records than this, the
/// next one waits for that larger number of records.
pub const SNAPSHOT_AFTER: u64 = 10_000;

/// The interval at which a new leader checks whether its whole log is committed: about one round trip.
pub const SETTLE_PAUSE: Duration = Duration::from_millis(5);

/// A wall clock change larger than this, in milliseconds, counts as a jump.
pub const CLOCK_JUMP_MS: i64 = 60_000;

/// How long time-based expiry, such as that of committed offsets, is paused after the wall clock jumps. This gives the
/// brokers time to compare their clocks and detect a wrong one.
pub const CLOCK_JUMP_PAUSE: Duration = Duration::from_secs(10);

/// The most reads that wait for a leadership confirmation. Further reads fail with a retriable error.
pub const READS_WAITING_MAX: usize = 10_000;

/// The longest pause between two attempts to read the log, while the replica is offline or has no leader.
pub const RETRY_PAUSE_MAX: Duration = Duration::from_millis(200);

/// The pause before the log is loaded again, after the state machine rejected one of its records.
pub const FAILURE_PAUSE: Duration = Duration::from_secs(10);

/// How long a follower's read of the log waits for new records. It bounds the life of a read that was abandoned.
pub const FOLLOW_WAIT: Duration = Duration::from_secs(30);

/// How long a linearizable read waits for the state machine to apply the records that its replica has committed.
pub const APPLY_WAIT: Duration = Duration::from_secs(1);

/// How long a call to another partition may take before it is sent again.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(3);

/// The pause after a call's first failure. It doubles with each further failure, up to [`CALL_PAUSE_MAX`].
pub const CALL_PAUSE_MIN: Duration = Duration::from_millis(5);

/// The longest pause between two attempts of a call.
pub const CALL_PAUSE_MAX: Duration = Duration::from_millis(200);

/// How often in a row an elected replica loads its log without reaching a correct state, before it concludes that
/// records are missing. A single failure can be caused by a compaction that ran meanwhile.
pub const LOAD_ATTEMPTS_MAX: u32 = 4;

/// The most confirmed reads that are served in one step. Between steps, the runtime's caller can do other work, and
/// drop the reads whose clients have left.
pub const READS_AT_ONCE: usize = 4;
