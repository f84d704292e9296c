//! Limits and timeouts of Redis tables. `docs/limits.md` lists those that users can meet. The limits that all tables
//! share are in [`crate::tables::limits`].

use core::time::Duration;

/// The number of databases in a table that is not sharded.
pub const DATABASES: u8 = 16;

/// The most entries that one `XREADGROUP` or `XAUTOCLAIM` delivers. Each is a write, so an unlimited read of a long
/// backlog would never fit into a batch.
pub const STREAM_DELIVERIES_MAX: usize = 10_000;

/// Approximate trimming removes whole blocks of this many entries, as Redis does by default.
pub const STREAM_BLOCK_ENTRIES: usize = 100;

/// The most entries that a trim deletes at once. It hides the others, and the leader deletes them afterwards.
pub const TRIM_DELETIONS_MAX: usize = 200;

/// A consumer that receives nothing has its time of last contact logged at most once in this many milliseconds.
pub const CONSUMER_REFRESH_MILLIS: u64 = 10_000;

/// The largest product of the lengths of the two strings in `LCS`. Each pair of bytes takes one bit of memory.
pub const LCS_PAIRS_MAX: usize = 128 << 20;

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

/// A step with more work than this is *costly*, and counts against its user's share of time. It is about 5 ms.
pub const CHEAP_STEP_WORK: u64 = 100_000;

/// A collection with at most this many elements is scanned in one call, and is returned in sorted order.
pub const SMALL_COLLECTION_MAX: usize = 128;

/// The leader remembers at least this many recently watched keys, divided equally among their users. A transaction
/// that watches an older one fails.
pub const WATCHES_MIN: usize = 100_000;

/// The most keys and elements that one step of expiry or garbage removal deletes.
pub const UPKEEP_CELLS_MAX: usize = 1000;

/// The pause between two such steps.
pub const UPKEEP_PAUSE: Duration = Duration::from_millis(5);

/// The pause after a step has failed. It is also the longest wait for an expiry, because the wall clock can change.
pub const UPKEEP_RETRY: Duration = Duration::from_millis(500);

/// The cost of the names in one list of a large removal. The tombstones of a list are logged in one batch.
pub const REMOVAL_LIST_BYTES: u64 = 512 << 10;

/// The longest key that those tombstones name. With longer ones, they might not fit into the batch.
pub const SWEPT_KEY_BYTES_MAX: usize = 1024;

/// The approximate size of one page of a split's copy.
pub const PAGE_BYTES: u64 = 512 << 10;

/// The size limit of the recent changes that the source of a split remembers. A copy that falls further behind starts again.
pub const CHANGE_LIST_BYTES_MAX: u64 = 32 << 20;

/// The source of a split delays writes while this many bytes of changes wait to be copied, so that the copy can finish.
pub const COPY_BACKLOG_BYTES_MAX: u64 = 4 << 20;

/// Writes are not delayed for a copy that has made no request for this long.
pub const COPY_IDLE: Duration = Duration::from_millis(500);

/// The instructions of a script that count as one unit of work.
pub const INSTRUCTIONS_PER_UNIT: usize = 5;

/// The size limit of the script texts that a region's leader remembers.
pub const SCRIPT_CACHE_BYTES: usize = 4 << 20;

/// The size limit of the messages of one script or transaction.
pub const PUBLISHED_BYTES_MAX: usize = 10 << 20;

/// The most feeds of one region. Each broker needs one.
pub const FEEDS_MAX: usize = 1024;

/// The size limit of the events that a broker has not fetched. A feed that exceeds it ends.
pub const FEED_BYTES_MAX: usize = 64 << 20;

/// The memory of an event, or of one of its patterns, beyond the names and the payload.
pub const EVENT_OVERHEAD_BYTES: usize = 128;

/// How long a poll waits for events. After that time, the leader checks that it still leads.
pub const FEED_POLL_WAIT: Duration = Duration::from_secs(1);

/// A feed ends if its broker sends no poll for this long.
pub const FEED_TIMEOUT: Duration = Duration::from_secs(8);

/// How long a woken client keeps its place in the queue.
pub const WAKE_TIMEOUT: Duration = Duration::from_millis(500);

/// The most keys that one command may wait for.
pub const WAITER_KEYS_MAX: usize = 1024;

/// The most pairs of a blocked client and a key in one region.
pub const WAITS_MAX: usize = 500_000;

/// The part of [`WAITS_MAX`] that one user may take while ACLs are enforced.
pub const USER_WAITS_MAX: usize = 250_000;

/// The most work of matching one batch's keyspace notifications with one feed's patterns. A feed that needs more ends.
pub const NOTIFICATIONS_WORK: u64 = 2_000_000;

/// The memory of a tracked key beyond its name.
pub const TRACKED_KEY_OVERHEAD_BYTES: usize = 256;

/// The size limit of one connection's tracked keys in a region. Above it, the connection must drop its whole cache.
pub const TRACKER_BYTES_MAX: usize = 32 << 20;

/// The memory for the tracked keys of all regions that a broker leads. Above it, a region that tracks a further key
/// tells its largest trackers to drop their caches.
pub const BROKER_TRACKED_BYTES: usize = 128 << 20;

/// The tracked keys that a region may keep although other regions have used up [`BROKER_TRACKED_BYTES`].
pub const REGION_TRACKED_BYTES_MIN: usize = 1 << 20;

/// The time over which a slot's traffic is averaged.
pub const SLOT_TRAFFIC_DECAY_SECONDS: u64 = 16;

/// The share of a region's traffic that a split by load must leave on each side.
pub const SPLIT_SIDE_PERCENT_MIN: u64 = 20;
