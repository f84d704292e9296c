//! The sizes, counts and timeouts that this crate enforces.

pub(crate) use raftline_common::limits::{LAP_AGE, REGISTRATION_WAIT};
pub use raftline_machines::limits::CLOCK_JUMP_MS;
use std::time::Duration;

/// The number of slots in the ring buffer of a shard's inbox, its queue of incoming events. Must be a power of two, and
/// at least 64.
pub const INBOX_SLOTS: usize = 4096;

/// The maximum number of events in a shard's inbox. It is below the ring buffer's size, so that a sender never finds
/// the ring full.
pub const INBOX_QUEUED_MAX: usize = INBOX_SLOTS - 64;

/// A shard's event queue rejects client requests once it holds this many events. The remaining space stays available
/// for messages from other brokers.
pub const INBOX_QUEUED_BY_CLIENTS_MAX: usize = INBOX_QUEUED_MAX * 3 / 4;

/// Producers must wait once a shard's inbox holds this many batches and peer messages. Without this limit a backlog
/// would keep growing: each batch causes several peer messages, and a leader resends the messages that wait too long.
pub const INBOX_BACKLOG_MAX: usize = 2 * TURN_EVENTS_MAX;

/// The maximum payload bytes in a shard's inbox. A larger payload is admitted alone.
pub const INBOX_BYTES_MAX: usize = 64 << 20;

/// The number of queued payload bytes above which a socket's reader wakes the shard's thread immediately. Below it, the
/// reader first queues all messages that have arrived, and then wakes the thread once.
pub const DEFERRED_WAKE_BYTES_MAX: usize = 64 << 10;

/// The maximum events that a shard handles in one iteration of its event loop. This bounds how long writes and sends
/// are held back for batching, and how long peers wait during a burst. A peer's frame is never split, so the
/// last one may exceed the limit.
pub const TURN_EVENTS_MAX: usize = 256;

/// The longest that an idle shard sleeps without being woken. The protocol does not need this; it limits the harm of a
/// lost wake-up.
pub const PARK_MAX: Duration = Duration::from_secs(1);

/// The longest sleep of a shard's second thread. Each shard has two threads, so that one can run the shard's timers
/// while the other is blocked in an fsync. Timers therefore fire at most this late.
pub const STANDBY_MAX: Duration = Duration::from_millis(20);

/// A shard counts as idle once its two threads have gone to sleep this many times with no fsync in between. Neither
/// thread is then likely to block in an fsync, so both may sleep longer than `STANDBY_MAX`.
pub const STANDBY_SLEEPS: u32 = 16;

/// A shard thread writes Kafka produce responses to their sockets itself if one iteration of its event loop yields at
/// most this many.
pub const INLINE_REPLIES_MAX: usize = 16;

/// The most connections to which a shard thread writes those responses itself. Each takes one write.
pub const INLINE_CONNECTIONS_MAX: usize = 2;

/// The longest delay of a non-urgent Raft message, which waits to share a socket write with another message to the same
/// peer. Announcements of a new commit index, their replies and spare appends are non-urgent.
pub const UNHURRIED_WAIT_MAX: Duration = Duration::from_millis(5);

/// The nice value of a shard thread that no longer serves requests. It then gets about a tenth of a contended core.
pub const STOP_NICENESS: i32 = 10;

/// The bytes of a deleted file that are freed in one step (docs/decisions/0032).
pub const FREE_STEP_BYTES: u64 = 4 << 20;

/// The pause after freeing part of a deleted file, as a multiple of the time that the freeing took.
pub const FREE_PAUSE_FACTOR: u32 = 9;

/// The longest pause between two steps of freeing deleted files. It bounds how late the freeing thread notices low disk
/// space.
pub const FREE_PAUSE_MAX: Duration = Duration::from_millis(200);

/// The free disk space, above the amount that the broker must keep free, below which deleted files are freed without
/// pauses.
pub const FREE_HEADROOM_BYTES_MIN: u64 = 1 << 30;

/// The waiting time after which a deleted file's disk space is freed without pauses. This keeps the queue of deleted
/// files from growing without bound.
pub const FREE_WAIT_MAX: Duration = Duration::from_secs(600);

/// How long the broker waits for a deleted file to be closed elsewhere before it frees the file's space. The wait must
/// cover the write-ahead journal, which may keep a segment open until it has fsynced that segment.
pub const FREE_IN_USE_WAIT_MAX: Duration = LAP_AGE.saturating_mul(2);

/// The fewest threads that write and rename files. More cores raise this and the other pools (`capacity.rs`).
pub const FILE_THREADS: usize = 1;

/// The number of threads that open logs. After a reboot they mostly wait for small reads, so more threads start faster.
pub const OPEN_THREADS: usize = 8;

/// The number of concurrent compactions of ordinary topics, and that of internal topics. Each takes disk bandwidth,
/// memory and a core from clients.
pub const COMPACTION_THREADS: usize = 1;

/// The stack size of threads that only do I/O.
pub const SMALL_STACK_BYTES: usize = 256 << 10;

/// How often free disk space is checked.
pub const DISK_SPACE_INTERVAL: Duration = Duration::from_secs(1);

/// The minimum bytes written between two checks of free disk space, even if the disk is nearly full.
pub const DISK_CHECK_BYTES_MIN: u64 = 1 << 20;

/// The disk space that a broker keeps free by default, or a twentieth of the disk if that is less.
pub const DISK_RESERVE_BYTES: u64 = 256 << 20;

/// The maximum KiB of uncommitted batches, over all produce streams of the process.
pub const PRODUCE_KIBIBYTES_MAX: usize = 128 << 10;

/// The lowest value of the adaptive limit on produced bytes that are not committed yet (the produce window). It fits
/// one batch of the default maximum size.
pub const WINDOW_BYTES_MIN: u64 = 1 << 20;

/// The initial size of the produce window, the limit on produced bytes that wait for a majority.
pub const WINDOW_BYTES_FIRST: u64 = 8 << 20;

/// The maximum of the produce window (the limit on produced bytes that wait for a majority). It equals the memory limit
/// for uncommitted batches.
pub const WINDOW_BYTES_MAX: u64 = (PRODUCE_KIBIBYTES_MAX as u64) << 10;

/// The target duration of a batch of fsyncs. If a batch takes longer than this value plus twice the duration of the
/// fastest batch (three times while batches overlap), the broker lowers its limit on uncommitted produced bytes. The
/// value is far below the 2 s after which a disk counts as hung.
pub const ROUND_TARGET: Duration = Duration::from_millis(100);

/// The target duration of a batch of fsyncs while any producer connection has only a few bytes in flight. It is shorter
/// than `ROUND_TARGET`, to keep that producer's latency low.
pub const ROUND_TARGET_LIGHT: Duration = Duration::from_millis(4);

/// The number of bytes from which a batch of fsyncs counts as large. Only a large batch gets faster when the broker
/// accepts fewer produced bytes.
pub const LARGE_ROUND_BYTES: u64 = 256 << 10;

/// If the limit on uncommitted produced bytes is reached and no produce request completes for this long, the broker
/// raises the limit. It does not do so while a large batch of fsyncs is running, because the disk is then the cause of
/// the delay.
pub const WINDOW_STALL: Duration = Duration::from_millis(20);

/// A connection is exempt from the broker's limit on uncommitted produced bytes if it has had at most this many bytes
/// in flight during the last `FLOW_MEMORY`.
pub const LIGHT_BYTES_MAX: u64 = 64 << 10;

/// How long the broker remembers a connection's peak of produced bytes in flight. A connection also counts as an active
/// producer for this long after its last produce request.
pub const FLOW_MEMORY: Duration = Duration::from_secs(1);

/// The memory for entries that are not yet written to their segments, over all logs of the broker.
pub const TAIL_BYTES_MAX: u64 = 64 << 20;

/// The size up to which one log collects small appends in memory.
pub const LOG_TAIL_BYTES_MAX: u64 = 256 << 10;

/// The size from which a follower writes with direct I/O. Smaller appends go to the journal.
pub const DIRECT_BYTES_MIN: u64 = 128 << 10;

/// The pause of consumers that read from disk while producers write, as a multiple of the time that their reads took.
pub const COLD_READ_PAUSE_FACTOR: u32 = 3;

/// The longest that the response to a read from disk is delayed.
pub const COLD_READ_PAUSE_MAX: Duration = Duration::from_millis(250);

/// The most bytes that consumers may read from disk in a burst without a pause.
pub const COLD_READ_ALLOWANCE_MAX: u64 = 16 << 20;

/// The number of threads for large or uncached log reads.
pub const READ_THREADS: usize = 4;

/// The fewest bytes that the background checksum scan reads in each `SCRUB_INTERVAL`: 2.5 MiB per second.
pub const SCRUB_STEP_BYTES: u64 = 256 << 10;

/// The most bytes that the background checksum scan reads in each `SCRUB_INTERVAL`: 40 MiB per second, a third of a
/// small cloud volume's throughput.
pub const SCRUB_FAST_STEP_BYTES: u64 = 4 << 20;

/// The time in which a background checksum scan reads all logs, if that takes a rate between the two above.
pub const SCRUB_PASS_TARGET: Duration = Duration::from_hours(7 * 24);

/// The bytes that a background checksum scan reads at 40 MiB per second before it slows down. The
/// first scan after startup never slows down. The value covers 1 GiB of records with their headers.
pub const SCRUB_FAST_BYTES: u64 = 1152 << 20;

/// The maximum files that the background checksum scan opens in each `SCRUB_INTERVAL`.
pub const SCRUB_STEP_FILES: usize = 16;

/// The files that a background checksum scan opens before `SCRUB_TIME_PER_FILE` applies. It never applies to the first
/// scan after startup.
pub const SCRUB_FAST_FILES: u32 = 640;

/// The least time that a background checksum scan takes per file, on average. It bounds the cost of idle partitions,
/// whose files are small. Time that the scan has spent on large files counts towards it.
pub const SCRUB_TIME_PER_FILE: Duration = Duration::from_micros(62_500);

/// The shortest time between two reads of the background checksum scan.
pub const SCRUB_INTERVAL: Duration = Duration::from_millis(100);

/// How often a broker checks that its log files still exist.
pub const LISTING_INTERVAL: Duration = Duration::from_secs(5);

/// The time per log between two checks that the log files still exist. The checks run every `LISTING_INTERVAL`, or
/// every this value times the number of logs if that is longer.
pub const LISTING_PAUSE_PER_LOG: Duration = Duration::from_millis(10);

/// The number of logs to which `LISTING_PAUSE_PER_SMALL_LOG` does not apply, however little data they hold.
pub const LISTING_FAST_LOGS: u32 = 1000;

/// The stored bytes that exempt one more log from `LISTING_PAUSE_PER_SMALL_LOG`.
pub const LISTING_BYTES_PER_LOG: u64 = 1 << 20;

/// The additional time per small log between two checks that the log files still exist.
pub const LISTING_PAUSE_PER_SMALL_LOG: Duration = Duration::from_millis(50);

/// The minimum time between the starts of two checksum scans of all logs. After a long scan, the pause is four times
/// the time that the scan spent beyond `SCRUB_FAST_BYTES`.
pub const SCRUB_PERIOD_MIN: Duration = Duration::from_secs(40);

/// The longest pause between two background checksum scans of all logs.
pub const SCRUB_PAUSE_MAX: Duration = Duration::from_secs(600);

/// How long the response to a metadata change waits for all reachable brokers to apply it. This is longer than it takes
/// to detect a broker that is down.
pub const APPLIED_WAIT: Duration = Duration::from_secs(2);

/// How often the broker updates, if necessary, the file with which a restarted broker detects a jump of the wall clock.
pub const CLOCK_FILE_INTERVAL: Duration = Duration::from_secs(10);

/// How long a metadata change waits for its commit.
pub const METADATA_COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The most connections of one API that get descriptors set aside for them. The Kafka listeners share further
/// descriptors with the logs, and `--max-connections` raises any limit (`capacity.rs`).
pub const CONNECTIONS_MAX: usize = 2048;

/// How often the broker writes to a test file to detect a hung disk, while nothing else is being fsynced. A test write
/// starts within two intervals of a hang, and the hang is detected 2 s later.
pub const DISK_PROBE_INTERVAL: Duration = Duration::from_millis(500);

/// The maximum events queued for the heartbeat thread.
pub const HEARTBEAT_EVENTS_MAX: usize = 16_384;

/// An iteration of a shard's event loop that takes this long is logged.
pub const SLOW_TURN: Duration = Duration::from_millis(500);

/// An fsync that takes this long is logged.
pub const SLOW_SYNC: Duration = Duration::from_secs(1);

const _: () = assert!(INBOX_SLOTS.is_power_of_two() && INBOX_SLOTS >= 64);
const _: () =
    assert!(INBOX_QUEUED_BY_CLIENTS_MAX < INBOX_QUEUED_MAX && INBOX_QUEUED_MAX < INBOX_SLOTS);
const _: () = assert!(INBOX_BYTES_MAX >= raftline_proto::limits::MESSAGE_BYTES_MAX);

/// The number of consecutive failures of a replica's compaction from which the broker's health names it.
pub const COMPACTION_FAILURES_REPORTED: u32 = 3;
