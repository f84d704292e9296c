//! The sizes, counts and timeouts that this crate enforces.

pub(crate) use raftline_common::limits::{LAP_AGE, READ_BYTES_HELD_MAX};
use std::time::Duration;

/// The maximum entries in one `Replay` event while a group opens.
pub const REPLAY_ENTRIES_MAX: usize = 4096;

/// The maximum payload bytes read for one `Replay` event.
pub const REPLAY_BYTES_MAX: u64 = 8 << 20;

/// The size of one half of a shard's journal. Startup replays at most both halves.
pub const LAP_BYTES: u64 = 16 << 20;

/// Durable floors and commit hints are written at least this often while they change.
pub const LAZY_FLUSH_INTERVAL: Duration = Duration::from_secs(1);

/// The longest that entries wait for preallocation of their segment. The write then allocates the space itself, or
/// fails.
pub const SPACE_WAIT_MAX: Duration = Duration::from_secs(1);

/// The maximum bytes of entries that wait for preallocation in one shard. Further entries do not wait.
pub const SPACE_WAIT_BYTES_MAX: u64 = 64 << 20;

/// A log closes its files after one to two of these intervals without a read or write.
pub const IDLE_LOG_INTERVAL: Duration = Duration::from_secs(30);

/// The number of logs that must have become idle before a shard returns their memory to the kernel.
pub const IDLE_LOGS_BEFORE_TRIM: usize = 256;

/// How often a shard counts its logs' open files while they could exceed its limit.
pub const FILES_COUNT_INTERVAL: Duration = Duration::from_millis(100);

/// The delay before retrying a log that failed to open for lack of a descriptor.
pub const SHORTAGE_INTERVAL: Duration = Duration::from_secs(1);

/// The minimum time between warnings that the process lacks descriptors, or disk space for its votes.
pub const SHORTAGE_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The maximum memory for a compaction's key map. More keys need more passes over the log.
pub const COMPACTION_MEMORY_BYTES: u64 = 16 << 20;

/// The maximum fetches that one shard runs on the reader threads, and separately the maximum other reads. Each holds
/// one file open, and up to four while it runs.
pub const BACKGROUND_READS_MAX: usize = 8;

/// The maximum bytes of a corrupt range that another replica sends at once. A single entry may be larger.
pub const REPAIR_BYTES_MAX: u64 = 4 << 20;

/// The smallest sealed segment that gets a footer. Startup loads a smaller one in a single read anyway.
pub const FOOTER_FROM_BYTES: u64 = 256 << 10;

/// The minimum total size of sealed segments for shipping them as files. Less data arrives sooner as entries.
pub const SHIPPED_BYTES_MIN: u64 = 256 << 10;

/// The maximum segments in one shipment, so that their names fit into one message.
pub const SHIPPED_SEGMENTS_MAX: usize = 100_000;

/// The maximum chunks of shipped segments, each of up to 256 KiB, that wait for a shard's disk.
pub const CHUNKS_WAITING_MAX: usize = 256;

/// The timeout of a group coordinator's append, after which the coordinator restarts.
pub const GROUP_APPEND_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// The bytes of its log that a loading group coordinator reads at once.
pub const GROUP_LOAD_BYTES: u64 = 4 << 20;
