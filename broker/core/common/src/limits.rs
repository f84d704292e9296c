//! Limits that more than one of the broker's crates enforce.

use std::time::Duration;

/// The most characters of untrusted text that an error or a log line quotes.
pub const EXCERPT_CHARS_MAX: usize = 400;

/// Roughly the longest time that entries are durable only in the shared write-ahead journal, before their own segment
/// files are fsynced. Those files must stay open until that fsync. This time is therefore well below
/// `IDLE_LOG_INTERVAL`, after which an idle log closes its files.
pub const LAP_AGE: Duration = Duration::from_secs(10);

/// The limit on bytes that were read for consumers and peers but not yet written to their sockets. Above the limit, a
/// fetch gets only one batch per partition.
pub const READ_BYTES_HELD_MAX: u64 = 256 << 20;

/// How long topic creation waits for brokers that have not registered yet.
pub const REGISTRATION_WAIT: Duration = Duration::from_secs(5);
