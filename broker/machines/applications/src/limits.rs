//! Limits and timeouts of applications' state machines.
//!
//! The limits on replies and sessions decide whether a command is applied, so all replicas must agree on them. A change
//! needs a new feature level.

use core::time::Duration;
use raftline_machines::machine::RuntimeConfig;

/// The runtime's settings. It writes no snapshots, because these machines write their own.
pub const RUNTIME: RuntimeConfig = RuntimeConfig {
    // Senders have their own deadlines. A short timeout would include the time in the application's code, and would
    // cancel the snapshot of a slow machine.
    append_timeout: Duration::from_secs(3600),
    snapshot_after: u64::MAX,
};

/// The largest encoded command, query, reply or answer.
pub const MESSAGE_BYTES_MAX: usize = 1 << 20;

/// The most sessions of one group. Opening another closes the least recently used one.
pub const SESSIONS_MAX: usize = 1024;

/// The memory for the replies that one group keeps for retries.
pub const KEPT_REPLIES_BYTES_MAX: usize = 16 << 20;

/// The most applied commands that one group remembers for retries, with or without their replies. It equals the number
/// of empty replies that fit into [`KEPT_REPLIES_BYTES_MAX`].
pub const KEPT_SEQUENCES_MAX: usize = KEPT_REPLIES_BYTES_MAX / OVERHEAD_BYTES;

/// The size of the commands that may wait for their commit on a leader.
pub const WAITING_BYTES_MAX: usize = 16 << 20;

/// The approximate size of a command or kept reply, apart from its content.
pub const OVERHEAD_BYTES: usize = 48;

/// The largest piece of a snapshot in one record.
pub const CHUNK_BYTES: usize = 256 << 10;

/// The pause before a leader asks again for a chunk that was not ready.
pub const CHUNK_PAUSE: Duration = Duration::from_millis(1);

/// How long a snapshot may produce no chunk before the broker's health reports it.
pub const CHUNK_WARNING_TIME: Duration = Duration::from_secs(60);

/// The pause before a snapshot part that the log rejected is appended again.
pub const PART_RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The pause after the application failed to write a snapshot.
pub const SNAPSHOT_RETRY_PAUSE: Duration = Duration::from_secs(10);

/// The time between a snapshot and the deletion of the log before it. Without it, a follower that is only a few
/// commands behind would have to restore the snapshot.
pub const TRIM_DELAY: Duration = Duration::from_secs(1);

/// How often a leader requests each deletion, with pauses that double. A request can be rejected under load, and
/// repeating a successful one writes nothing.
pub const TRIM_ATTEMPTS: u32 = 12;

/// The time from a change of a persistent state to its checkpoint. A restart replays about this much of the log.
pub const CHECKPOINT_DELAY: Duration = Duration::from_secs(5);

/// The size of the commands after which a checkpoint is due at once. It bounds the application's open transaction.
pub const CHECKPOINT_BYTES: usize = 8 << 20;

/// The most requests that wait for a group's next snapshot.
pub const SNAPSHOT_REQUESTS_MAX: usize = 1024;
