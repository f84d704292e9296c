//! Limits, defaults and intervals.

use std::time::Duration;

/// The largest key: 4 KiB.
pub const KEY_BYTES_MAX: usize = 4 << 10;

/// The largest value: 256 KiB.
pub const VALUE_BYTES_MAX: usize = 256 << 10;

/// The largest batch: 768 KiB. Each change counts 64 bytes more than its key and value.
pub const BATCH_BYTES_MAX: usize = 768 << 10;

pub(crate) const NAME_BYTES_MAX: usize = 200;

/// The least size at which regions may split. They never merge, so a mistaken unit would leave a group for each key.
pub(crate) const SPLIT_BYTES_MIN: u64 = 64 << 10;

/// Counted for each pair of a batch or a page, so that a limit in bytes also bounds the number of pairs.
pub(crate) const PAIR_OVERHEAD_BYTES: usize = 64;

/// The data that one step of a scan, a copy or a deletion handles. Replicas must agree on it, so it cannot change.
pub(crate) const PAGE_BYTES: usize = 256 << 10;

/// The writes to a moving half after which the region seals it, because the copy is not catching up. It cannot change.
pub(crate) const SPLIT_WRITTEN_BYTES_MAX: u64 = 64 << 20;

/// The size of a region's list of moves at which its splits wait, so that its state fits an answer. It cannot change.
pub(crate) const MOVES_BYTES_MAX: usize = 256 << 10;

/// redb's cache for one region: enough for its inner pages. The operating system caches the rest. The pages are allocated
/// by changing threads, so the allocator may hold a multiple of this.
pub(crate) const CACHE_BYTES: usize = 512 << 10;

/// The pages of a snapshot that are restored in one transaction.
pub(crate) const RESTORE_COMMIT_PAGES: usize = 64;

pub(crate) const DEFAULT_SPLIT_BYTES: u64 = 64 << 20;
pub(crate) const DEFAULT_RETENTION: Duration = Duration::from_secs(3600);
pub(crate) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);

/// The pause before the first retry of a request. It doubles with each further one.
pub(crate) const RETRY_PAUSE_MIN: Duration = Duration::from_millis(2);
pub(crate) const RETRY_PAUSE_MAX: Duration = Duration::from_millis(50);

/// How long an unavailable region can delay the routing of other regions' keys.
pub(crate) const ROUTING_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a list of the regions waits for keys that are between two regions.
pub(crate) const HAND_OVER_WAIT: Duration = Duration::from_secs(2);

/// The interval at which a leader looks at its region's state.
pub(crate) const DRIVER_INTERVAL: Duration = Duration::from_millis(250);

/// The interval at which a leader looks at other groups, while it keeps moved keys or its group is not active.
pub(crate) const REVIEW_INTERVAL: Duration = Duration::from_secs(2);

/// The time for one call of the driver, and its pause after a failure.
pub(crate) const DRIVER_TIMEOUT: Duration = Duration::from_secs(15);
pub(crate) const DRIVER_FAILURE_PAUSE: Duration = Duration::from_millis(500);

/// The time for creating a child's group. The parent counts writes meanwhile, and may seal the moving half.
pub(crate) const CREATION_TIMEOUT: Duration = Duration::from_secs(5);

/// The pause after a failed split. It doubles with each further failure.
pub(crate) const SPLIT_PAUSE_MIN: Duration = Duration::from_secs(1);
pub(crate) const SPLIT_PAUSE_MAX: Duration = Duration::from_secs(16);
