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

/// The number of rows that move from a manifest into one page.
pub const PAGE_ROWS: usize = 256;

/// The time for which records wait for their object to fill.
pub const UPLOAD_DELAY: Duration = Duration::from_secs(300);

/// The age, in milliseconds, at which the uploads of a compacted log are replaced by a new base.
pub const BASE_AGE_MS: i64 = 24 * 3600 * 1000;

/// The time for which compaction waits for each object of a base.
pub const BASE_HOLD: Duration = Duration::from_secs(60);
