//! The sizes and times of uploads.

use std::time::Duration;

/// The size of the batches at which an object is full. Its last batch may exceed that.
pub const OBJECT_BYTES: u64 = 32 << 20;

/// The size at which a block ends. A block is the unit in which batches are downloaded, verified and cached.
pub const BLOCK_BYTES: usize = 2 << 20;

/// The size above which a reference to a chunk is invalid.
pub const CHUNK_BYTES_MAX: u32 = 32 << 20;

/// The bytes that an upload reads from its partition at a time.
pub const READ_BYTES: u64 = 1 << 20;

/// The decompressed bytes after which an upload lets others read their timestamps, and after which a search trusts
/// every plausible batch header.
pub const SCAN_BYTES_MAX: u64 = 32 << 20;

/// The number of rows that move from a manifest into one page.
pub const PAGE_ROWS: usize = 256;

/// The time for which records wait for their object to fill.
pub const UPLOAD_DELAY: Duration = Duration::from_secs(300);

/// The age, in milliseconds, at which the uploads of a compacted log are replaced by a new base.
pub const BASE_AGE_MS: i64 = 24 * 3600 * 1000;

/// The time for which compaction waits for each object of a base.
pub const BASE_HOLD: Duration = Duration::from_secs(60);

/// The size above which a backup's description or metadata snapshot is invalid.
pub const CATALOG_OBJECT_BYTES_MAX: u64 = 1 << 30;

/// The attempts to read the newest roster of backups.
pub const CATALOG_ATTEMPTS: usize = 3;

/// The attempts at a consistent cut, after which a backup is inconsistent.
pub const CUT_ATTEMPTS: usize = 3;

/// The pause after a failed attempt, in which commits are not delayed.
pub const CUT_RETRY_PAUSE: Duration = Duration::from_millis(500);

/// The time for which a backup waits for an election or a region split to end.
pub const OBSTACLE_WAIT: Duration = Duration::from_secs(5);

/// The pause before a backup repeats a check.
pub const BACKUP_POLL_PAUSE: Duration = Duration::from_millis(100);

/// The time for which a backup waits for uploads while no partition finishes.
pub const STORE_WAIT: Duration = Duration::from_secs(30 * 60);

/// The most causes that an inconsistent backup or a clean-up names.
pub const CAUSES_MAX: usize = 20;

/// The number of a partition's oldest stored manifests that a clean-up remembers and reads.
pub const FLOOR_MANIFESTS: usize = 4;

/// The partitions that are cleaned at once, and the deletions that each runs at once.
pub const CLEANUPS_AT_ONCE: usize = 6;

/// The partitions of a backup whose objects are looked up at once.
pub const INSPECTIONS_AT_ONCE: usize = 16;

/// The separate losses that are kept for one partition of a backup. The last one covers any further ones.
pub const LOSSES_MAX: usize = 8;
