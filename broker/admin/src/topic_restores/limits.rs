//! The bounds of topic restores.

use std::time::Duration;

/// The partitions that a broker copies at a time. Each holds one manifest and one block.
pub(super) const COPIES_MAX: usize = 4;

/// The appends after which a partition lets a waiting one take its place.
pub(super) const TURN_APPENDS: usize = 64;

/// The batches that are checked and appended together.
pub(super) const APPEND_BATCHES_MAX: usize = 8_192;

/// The decompressed bytes after which a check yields its validation thread.
pub(super) const CHECKED_BYTES_MAX: usize = 16 << 20;

/// The descriptions that the search for a topic loads at a time.
pub(super) const SEARCHED_AT_ONCE: usize = 8;

/// The failures that one response lists.
pub(super) const ERRORS_MAX: usize = 5;

/// The time within which an append must commit.
pub(super) const APPEND_TIMEOUT: Duration = Duration::from_secs(30);

/// The pause between two looks at the metadata or at the progress, and the first pause after a failure.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The longest pause after a failure.
pub(super) const RETRY_PAUSE_MAX: Duration = Duration::from_secs(5);

/// The time for which a failure must last to be reported. Elections cause shorter ones.
pub(super) const FAILURE_GRACE: Duration = Duration::from_secs(2);

/// The reads after which an object counts as damaged.
pub(super) const READ_ATTEMPTS: usize = 3;
