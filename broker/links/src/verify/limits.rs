//! The bounds on the work and the memory of one call.

use std::time::Duration;

/// The most calls that a process serves at the same time.
pub(super) const CALLS_MAX: usize = 2;

/// The time after which a call reads no further page.
pub(super) const CALL_TIME: Duration = Duration::from_secs(1);

/// The time for which a comparison waits for a running link to reach the source's end, and the pause between its checks.
pub(super) const CATCH_UP_WAIT: Duration = Duration::from_secs(5);
pub(super) const CATCH_UP_POLL_PAUSE: Duration = Duration::from_millis(50);

/// The most pages that a call reads.
pub(super) const PAGES_MAX: usize = 512;

/// The size of a fetch from the source.
pub(super) const FETCH_BYTES: u32 = 1 << 20;

/// The time for which the source may wait for records, such as those in tiered storage.
pub(super) const FETCH_WAIT: Duration = Duration::from_secs(2);

/// The attempts to get a batch from a leader that has one. A throttled fetch returns none.
pub(super) const READ_ATTEMPTS_MAX: usize = 3;

/// The most records in a page.
pub(super) const PAGE_RECORDS_MAX: usize = 1 << 16;

/// The decompressed bytes after which a page takes no further batch.
pub(super) const PAGE_BYTES: usize = 16 << 20;

/// The most keys in a cursor. Further keys wait for another pass over the logs.
pub(super) const SUSPECTS_MAX: usize = 1 << 17;

/// The largest encoded cursor, which is below gRPC's usual limit of 4 MiB.
pub(super) const CURSOR_BYTES_MAX: usize = 24 * SUSPECTS_MAX;

/// The number of times that a search moves its end to the end of a growing log.
pub(super) const SEARCH_EXTENSIONS_MAX: u8 = 4;

/// The most differences that a response lists. It counts all of them.
pub(super) const DIFFERENCES_MAX: usize = 100;
