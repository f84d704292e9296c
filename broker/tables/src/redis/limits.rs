//! Limits and timeouts of Redis tables. `docs/limits.md` lists those that users can meet. The limits that all tables
//! share are in [`crate::tables::limits`].

use core::time::Duration;

/// The size limit of a string.
pub const STRING_BYTES_MAX: usize = 8 << 20;

/// The size limit of the reply to one command or transaction.
pub const REPLY_BYTES_MAX: usize = 64 << 20;

/// Once a request has this many bytes of replies or of changes, its remaining steps are left to the next request.
pub const REQUEST_OUTPUT_BYTES: usize = 1 << 20;

/// The size limit of a pattern. Matching takes time in proportion to the product of both lengths.
pub const PATTERN_BYTES_MAX: usize = 4096;

/// The most elements that one call of the SCAN family examines.
pub const SCAN_COUNT_MAX: usize = 100_000;

/// The most random elements that one command may draw with repetitions.
pub const SAMPLES_MAX: u64 = 1_000_000;

/// Once a request has done this much work, its remaining steps are left to the next request, so that other clients get
/// a turn. [`work_max`](crate::tables::limits::work_max) defines the unit.
pub const REQUEST_WORK: u64 = 500_000;

/// A collection with at most this many elements is scanned in one call, and is returned in sorted order.
pub const SMALL_COLLECTION_MAX: usize = 128;

/// The leader remembers at least this many recently watched keys. A transaction that watches an older one fails.
pub const WATCHES_MIN: usize = 100_000;

/// The most keys and elements that one step of expiry or garbage removal deletes.
pub const UPKEEP_CELLS_MAX: usize = 1000;

/// The pause between two such steps.
pub const UPKEEP_PAUSE: Duration = Duration::from_millis(5);

/// The pause after a step has failed. It is also the longest wait for an expiry, because the wall clock can change.
pub const UPKEEP_RETRY: Duration = Duration::from_millis(500);

/// The approximate size of one page of a split's copy.
pub const PAGE_BYTES: u64 = 512 << 10;

/// The size limit of the recent changes that the source of a split remembers. A copy that falls further behind starts again.
pub const CHANGE_LIST_BYTES_MAX: u64 = 32 << 20;

/// The source of a split delays writes while this many bytes of changes wait to be copied, so that the copy can finish.
pub const COPY_BACKLOG_BYTES_MAX: u64 = 4 << 20;

/// Writes are not delayed for a copy that has made no request for this long.
pub const COPY_IDLE: Duration = Duration::from_millis(500);
