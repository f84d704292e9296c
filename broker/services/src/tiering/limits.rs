//! The bounds and intervals of transfers.

use std::time::Duration;

/// The most concurrent requests for uploads, backups and clean-ups. Consumers have as many again.
pub(super) const REQUESTS_MAX: usize = 64;

/// The most downloads of one cache that run or wait for memory.
pub(super) const LOADS_MAX: usize = 48;

/// The part of [`LOADS_MAX`] that read-ahead leaves to waiting readers.
pub(super) const LOADS_RESERVED: usize = 16;

/// The size up to which a chunk goes to the cache for footers and pages.
pub(super) const SMALL_CHUNK_BYTES: u32 = 64 << 10;

/// The part of the cache that unsent responses may hold.
pub(super) const SHARED_PERCENT_MAX: u64 = 75;

/// The memory that a cache needs for an entry, besides the chunk.
pub(super) const ENTRY_BYTES: u64 = 512;

/// How long a download may wait for memory, and a reader for a download.
pub(super) const DOWNLOAD_WAIT: Duration = Duration::from_secs(5);

/// How long readers get a failed download's error before it is retried.
pub(super) const FAILURE_KEPT: Duration = Duration::from_secs(1);

/// How long after its last read a consumer is expected to continue.
pub(super) const READER_IDLE_TIME: Duration = Duration::from_secs(5);

/// How long a download waits for a finished block before it evicts one that a consumer still needs.
pub(super) const EVICTION_WAIT: Duration = Duration::from_millis(50);

/// The interval at which the first waiting download looks for memory.
pub(super) const MEMORY_CHECK_INTERVAL: Duration = Duration::from_millis(2);

/// The fewest and the most blocks that are read ahead of a sequential reader, if memory allows.
pub(super) const BLOCKS_AHEAD_MIN: usize = 4;
pub(super) const BLOCKS_AHEAD_MAX: usize = 32;

/// The most readers whose position is tracked, and the most partitions whose folder is remembered.
pub(super) const READERS_MAX: usize = 16_384;

/// The most status queries that uploaders have in the shards' inboxes, which they share with clients.
pub(super) const QUERIES_MAX: usize = 64;

/// How long a request to a partition may wait for a commit.
pub(super) const COMMIT_WAIT: Duration = Duration::from_secs(5);

/// The shortest time between two comparisons of the uploaders with the metadata and the leaderships.
pub(super) const RECONCILE_INTERVAL: Duration = Duration::from_millis(100);

/// The shortest time between two checks of a partition that has nothing to upload.
pub(super) const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(250);

/// An idle partition's check interval, for each running uploader. It keeps the broker's rate of checks constant.
pub(super) const IDLE_INTERVAL_PER_UPLOADER: Duration = Duration::from_millis(6);
pub(super) const IDLE_INTERVAL_MIN: Duration = Duration::from_secs(2);

/// The longest pause after a failed upload, unless idle partitions are checked less often.
pub(super) const RETRY_PAUSE_MAX: Duration = Duration::from_secs(8);

/// The shortest time between two log lines about failed uploads, or about failed reads.
pub(super) const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// How long an upload may be overdue without a warning.
pub(super) const OVERDUE_MAX: Duration = Duration::from_secs(600);

/// The age of the newest consistent backup that causes a warning, in backup intervals, and its lower bound.
pub(super) const BACKUP_INTERVALS_MAX: u32 = 3;
pub(super) const BACKUP_AGE_TOLERATED: Duration = Duration::from_secs(60);

/// The uploads whose records are decompressed at once. Each holds a thread and one decompressed record.
pub(super) const UPLOAD_SCANS_MAX: usize = 2;

/// How long writes wait for the controller to adopt a bucket, and the pause between their checks.
pub(super) const IDENTITY_WAIT: Duration = Duration::from_secs(10);
pub(super) const IDENTITY_POLL_PAUSE: Duration = Duration::from_millis(20);

/// How long an answer to the controller waits for a listing of the bucket.
pub(super) const SEARCH_WAIT: Duration = Duration::from_millis(500);

/// The pause before a broker looks again into a bucket that it cannot use.
pub(super) const SEARCH_RETRY_PAUSE: Duration = Duration::from_secs(5);

/// How long a request waits for missing objects to be uploaded again, which then continues in the background.
pub(super) const REPLACEMENT_WAIT: Duration = Duration::from_secs(1);

/// The lost ranges of one partition that are named.
pub(super) const LOSSES_NAMED_MAX: usize = 5;
