//! The sizes, counts and timeouts that this crate enforces.

pub(crate) use raftline_common::limits::{LAP_AGE, READ_BYTES_HELD_MAX};
use std::time::Duration;

/// The maximum number of entries in one `Replay` event, which passes a log's stored entries to the shard when a replica
/// starts.
pub const REPLAY_ENTRIES_MAX: usize = 4096;

/// The maximum payload bytes read for one `Replay` event.
pub const REPLAY_BYTES_MAX: u64 = 8 << 20;

/// The size of each of the two regions of a shard's write-ahead journal file, until it is enlarged.
pub const LAP_BYTES: u64 = 16 << 20;

/// The largest size of each region. With 4,096 logs, a checkpoint then writes 64 KiB for each fsync. Startup replays at
/// most twice this size.
pub const LARGE_LAP_BYTES: u64 = 256 << 20;

/// The number of busy logs in one shard from which its journal is enlarged.
pub const LARGE_LAP_FROM_FILES: usize = 256;

/// The number of logs with unsynced writes from which small appends wait for space in the journal. Fewer logs fsync
/// their own files.
pub const JOURNAL_WAIT_FROM_LOGS: usize = 64;

/// The longest wait for space in the journal. The thread that runs checkpoints may be busy with other work.
pub const JOURNAL_WAIT_MAX: Duration = Duration::from_secs(2);

/// The longest delay before a shard saves how far each log is fsynced and committed. It saves these values in its file
/// of Raft terms and votes.
pub const LAZY_FLUSH_INTERVAL: Duration = Duration::from_secs(1);

/// The longest time that entries wait for disk space to be preallocated in their segment. After that, the write
/// allocates the space itself, or fails.
pub const SPACE_WAIT_MAX: Duration = Duration::from_secs(1);

/// The limit on the bytes of entries that wait for disk space preallocation in one shard. Beyond it, entries are
/// written without waiting.
pub const SPACE_WAIT_BYTES_MAX: u64 = 64 << 20;

/// A log closes its files after one to two of these intervals without a read or write.
pub const IDLE_LOG_INTERVAL: Duration = Duration::from_secs(30);

/// The number of logs that must have become idle before a shard returns their memory to the kernel.
pub const IDLE_LOGS_BEFORE_TRIM: usize = 256;

/// How often a shard counts its logs' open files while they could exceed its limit.
pub const FILES_COUNT_INTERVAL: Duration = Duration::from_millis(100);

/// The delay before retrying a log that failed to open for lack of a descriptor.
pub const SHORTAGE_INTERVAL: Duration = Duration::from_secs(1);

/// The minimum time between two warnings that the process has run out of file descriptors, or of disk space for saving
/// Raft votes.
pub const SHORTAGE_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The maximum memory for a compaction's key map. More keys need a temporary file.
pub const COMPACTION_MEMORY_BYTES: u64 = 16 << 20;

/// The limit on fetches that one shard runs on the reader threads at once. Other reads have a separate limit of the
/// same size. Each read holds one file open, and up to four while it runs.
pub const BACKGROUND_READS_MAX: usize = 8;

/// The maximum size of the entries that one message carries to repair a corrupt range of another replica's log. A
/// single entry may exceed it.
pub const REPAIR_BYTES_MAX: u64 = 4 << 20;

/// The minimum size of a sealed segment that gets a footer, which is an index that lets startup skip scanning the
/// segment. A smaller segment needs none, because scanning it takes a single read.
pub const FOOTER_FROM_BYTES: u64 = 256 << 10;

/// Sealed segments are copied to a replica as files only if Raft would send at least this many bytes for them. For
/// less data, ordinary replication is faster.
pub const SHIPPED_BYTES_MIN: u64 = 256 << 10;

/// The maximum number of segment files copied to a replica in one transfer, so that their list fits into one message.
pub const SHIPPED_SEGMENTS_MAX: usize = 100_000;

/// The maximum number of received segment file chunks, each of up to 256 KiB, that wait to be written by one shard.
pub const CHUNKS_WAITING_MAX: usize = 256;

/// How long a shard keeps a state machine's append waiting. The machine's runtime has a much shorter timeout of its own.
pub const MACHINE_APPEND_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// The number of bytes that a state machine reads from its log at once.
pub const MACHINE_READ_BYTES: u64 = 1 << 20;

/// The number of records after which a share group's read omits its remaining batches.
pub const SHARE_SCAN_RECORDS_MAX: usize = 32_768;

/// The decompressed size after which a share group's read omits its remaining batches.
pub const SHARE_SCAN_BYTES_MAX: usize = 4 << 20;

/// The decompressed bytes after which a link stops checking one partition's fetched batches, and fetches the rest
/// again. It bounds the time for which one partition occupies a validation thread.
pub const COPY_DECOMPRESSED_BYTES_MAX: usize = 64 << 20;

/// The minimum time, in milliseconds, between two log entries that only advance a link's time of the last sync.
pub const SYNC_LOG_INTERVAL_MS: i64 = 60_000;

/// The most batches that a restore writes at once. Each may start a segment, so this bounds a log's open files.
pub const RESTORE_BUFFERED_BATCHES_MAX: usize = 32;

/// The most entry bytes in a message that may wait for another. A larger one costs about as much alone as in company.
pub const UNHURRIED_BYTES_MAX: u64 = 32 << 10;
