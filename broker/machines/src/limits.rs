//! The bounds of the runtime. Each machine has its own beside it.

use core::time::Duration;

/// Records are appended together as long as their keys and values take no more than this: a batch that every log takes.
pub const APPEND_BYTES: usize = 256 << 10;

/// What a part of a snapshot takes, about.
pub const SNAPSHOT_PART_BYTES: usize = 256 << 10;

/// After so many records a machine's state is written into its log again, or after as many as it last stood for, if that is more.
pub const SNAPSHOT_AFTER: u64 = 10_000;

/// Between two looks whether all of a new leader's log is committed: a round trip, mostly.
pub const SETTLE_PAUSE: Duration = Duration::from_millis(5);

/// A wall clock that was set by more than this, in milliseconds, is doubted.
pub const CLOCK_JUMP_MS: i64 = 60_000;

/// For so long after a jump nothing goes by its age: who compares the brokers' clocks has found out by then.
pub const CLOCK_JUMP_PAUSE: Duration = Duration::from_secs(10);

/// So many reads wait for their leader to be confirmed. More are told to come again.
pub const READS_WAITING_MAX: usize = 10_000;
