//! Limits and timeouts of the runtime. Each state machine has its own `limits` module too.

use core::time::Duration;

/// The target size of an appended batch, counting keys and values. It is small enough for any log to accept.
pub const APPEND_BYTES: usize = 256 << 10;

/// The approximate size of one part of a snapshot.
pub const SNAPSHOT_PART_BYTES: usize = 256 << 10;

/// The minimum number of records appended between two snapshots. If the last snapshot represented more records than
/// this, its record count is the minimum.
pub const SNAPSHOT_AFTER: u64 = 10_000;

/// The interval at which a new leader checks whether its whole log is committed: about one round trip.
pub const SETTLE_PAUSE: Duration = Duration::from_millis(5);

/// A wall clock change larger than this, in milliseconds, counts as a jump.
pub const CLOCK_JUMP_MS: i64 = 60_000;

/// How long expiry by age is paused after a wall clock jump. This gives the brokers time to compare their clocks and
/// detect a wrong one.
pub const CLOCK_JUMP_PAUSE: Duration = Duration::from_secs(10);

/// The most reads that wait for a leadership confirmation. Further reads fail with a retriable error.
pub const READS_WAITING_MAX: usize = 10_000;

/// The delay before a failed group coordinator restarts.
pub const GROUP_RESTART_PAUSE: Duration = Duration::from_millis(200);
