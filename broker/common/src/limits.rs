//! Limits that more than one of the broker's crates enforce.

use std::time::Duration;

/// Roughly the longest that entries are durable only in the journal. Such entries keep their files open, so this is
/// well below `IDLE_LOG_INTERVAL`.
pub const LAP_AGE: Duration = Duration::from_secs(10);

/// The maximum bytes read for fetches and peers that are not yet written to sockets. Beyond it, a fetch gets one batch
/// per partition.
pub const READ_BYTES_HELD_MAX: u64 = 256 << 20;

/// How long topic creation waits for brokers that have not registered yet.
pub const REGISTRATION_WAIT: Duration = Duration::from_secs(5);
