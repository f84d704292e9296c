//! The sizes, counts and timeouts that this crate enforces.

pub(crate) use raftline_common::limits::{LAP_AGE, REGISTRATION_WAIT};
pub use raftline_machines::limits::CLOCK_JUMP_MS;
use std::time::Duration;

/// The number of slots in the ring buffer of a shard's inbox. Must be a power of two, and at least 64.
pub const INBOX_SLOTS: usize = 4096;

/// The maximum number of events in a shard's inbox. It is below the ring buffer's size, so that a sender never finds
/// the ring full.
pub const INBOX_QUEUED_MAX: usize = INBOX_SLOTS - 64;

/// The maximum number of events in a shard's inbox at which client requests are still accepted. The rest stays
/// available for peers' messages.
pub const INBOX_QUEUED_BY_CLIENTS_MAX: usize = INBOX_QUEUED_MAX * 3 / 4;

/// The number of batches and peer messages in a shard's inbox at which producers must wait. Without this limit the
/// backlog would feed itself: each batch causes several peer messages, and a leader resends the messages that wait too
/// long.
pub const INBOX_BACKLOG_MAX: usize = 2 * TURN_EVENTS_MAX;

/// The maximum payload bytes in a shard's inbox. A larger payload is admitted alone.
pub const INBOX_BYTES_MAX: usize = 64 << 20;

/// A socket's reader normally wakes a shard once, after it has queued all messages that have arrived. Above this many
/// queued payload bytes, it wakes the shard immediately.
pub const DEFERRED_WAKE_BYTES_MAX: usize = 64 << 10;

/// The maximum events that a shard handles in one iteration of its event loop. This bounds how long writes and sends
/// are held back for batching, and how long peers wait during a burst.
pub const TURN_EVENTS_MAX: usize = 128;

/// The longest that an idle shard sleeps without being woken. The protocol does not need this; it limits the harm of a
/// lost wake-up.
pub const PARK_MAX: Duration = Duration::from_secs(1);

/// Each shard has two threads. This is how often the idle thread wakes while the other may be blocked in an fsync, so
/// the shard's timers fire at most this late.
pub const STANDBY_MAX: Duration = Duration::from_millis(20);

/// After this many sleeps without an fsync, a shard counts as idle and its threads may sleep longer than `STANDBY_MAX`.
pub const STANDBY_SLEEPS: u32 = 16;

/// A shard thread writes Kafka produce responses to their sockets itself if one iteration of its event loop yields at
/// most this many.
pub const INLINE_REPLIES_MAX: usize = 2;

/// The longest that a message which only announces a new commit index, or the reply to it, waits to be sent together
/// with another message to the same peer.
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

/// Deleted files are freed without pauses once the free disk space is less than this above the disk reserve.
pub const FREE_HEADROOM_BYTES_MIN: u64 = 1 << 30;

/// A deleted file that has waited this long is freed without pauses. This bounds the queue.
pub const FREE_WAIT_MAX: Duration = Duration::from_secs(600);

/// How long the freeing of a deleted file waits for its remaining users to close it. The shard's write-ahead journal
/// may hold a segment open until its next checkpoint.
pub const FREE_IN_USE_WAIT_MAX: Duration = LAP_AGE.saturating_mul(2);

/// The number of threads that write and rename files.
pub const FILE_THREADS: usize = 1;

/// The number of threads that open logs. After a reboot they mostly wait for small reads, so more threads start faster.
pub const OPEN_THREADS: usize = 8;

/// The number of concurrent compactions. Each takes disk bandwidth, memory and a core from clients.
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

/// The minimum of the produce window (the limit on produced bytes that wait for a majority): one batch of the default
/// maximum size.
pub const WINDOW_BYTES_MIN: u64 = 1 << 20;

/// The initial size of the produce window, the limit on produced bytes that wait for a majority.
pub const WINDOW_BYTES_FIRST: u64 = 8 << 20;

/// The maximum of the produce window (the limit on produced bytes that wait for a majority). It equals the memory limit
/// for uncommitted batches.
pub const WINDOW_BYTES_MAX: u64 = (PRODUCE_KIBIBYTES_MAX as u64) << 10;

/// The limit on uncommitted produced bytes shrinks when a batch of fsyncs takes longer than this plus twice the fastest
/// batch. This is far below the 2 s after which a disk counts as hung.
pub const ROUND_TARGET: Duration = Duration::from_millis(100);

/// The value that replaces `ROUND_TARGET` while a light connection, one with few bytes in flight, is producing.
pub const ROUND_TARGET_LIGHT: Duration = Duration::from_millis(4);

/// A batch of fsyncs counts as large if it covers at least this many bytes. Admitting fewer produced bytes would not
/// make a smaller batch faster.
pub const LARGE_ROUND_BYTES: u64 = 256 << 10;

/// If the limit on uncommitted produced bytes is reached and none complete for this long, the limit grows. It does not
/// grow while a large batch of fsyncs is in flight, since the disk is then the cause.
pub const WINDOW_STALL: Duration = Duration::from_millis(20);

/// A connection counts as light, and is exempt from the produce window, if its produced bytes in flight have not
/// exceeded this within `FLOW_MEMORY`.
pub const LIGHT_BYTES_MAX: u64 = 64 << 10;

/// How long a connection's peak bytes in flight are remembered. It also counts as producing for this long after a
/// request.
pub const FLOW_MEMORY: Duration = Duration::from_secs(1);

/// The number of threads for large or uncached log reads.
pub const READ_THREADS: usize = 4;

/// The bytes that the scrubber reads in each `SCRUB_INTERVAL`: 2.5 MiB per second.
pub const SCRUB_STEP_BYTES: u64 = 256 << 10;

/// The bytes that the scrubber reads in each `SCRUB_INTERVAL` during its first pass, and for the first
/// `SCRUB_FAST_BYTES` of later passes: 40 MiB per second.
pub const SCRUB_FAST_STEP_BYTES: u64 = 4 << 20;

/// The bytes that are scrubbed at the fast rate in each pass after the first: 1 GiB of records with their headers.
pub const SCRUB_FAST_BYTES: u64 = 1152 << 20;

/// The maximum files that the scrubber opens in each interval.
pub const SCRUB_STEP_FILES: usize = 16;

/// The time between two steps of the scrubber.
pub const SCRUB_INTERVAL: Duration = Duration::from_millis(100);

/// How often a broker checks that its log files still exist.
pub const LISTING_INTERVAL: Duration = Duration::from_secs(5);

/// With many logs, the check that log files still exist runs less often: every this long times the number of logs, if
/// that exceeds `LISTING_INTERVAL`.
pub const LISTING_PAUSE_PER_LOG: Duration = Duration::from_millis(10);

/// The minimum time between the starts of two scrub passes. The pause after a pass is four times as long as the pass
/// ran at the slow rate.
pub const SCRUB_PERIOD_MIN: Duration = Duration::from_secs(40);

/// The longest pause between scrub passes.
pub const SCRUB_PAUSE_MAX: Duration = Duration::from_secs(600);

/// How long the response to a metadata change waits for all reachable brokers to apply it. This is longer than it takes
/// to detect a broker that is down.
pub const APPLIED_WAIT: Duration = Duration::from_secs(2);

/// How often the broker updates, if necessary, the file with which a restarted broker detects a jump of the wall clock.
pub const CLOCK_FILE_INTERVAL: Duration = Duration::from_secs(10);

/// How long a metadata change waits for its commit.
pub const METADATA_COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The default limit on connections to the gRPC listener (peers and clients), and to all Kafka listeners together.
/// Further connections are closed. A low descriptor limit lowers it, and `--max-connections` raises it (`capacity.rs`).
pub const CONNECTIONS_MAX: usize = 2048;

/// How often the disk is probed while nothing is being fsynced. A hung disk is probed within two intervals, and
/// detected 2 s later.
pub const DISK_PROBE_INTERVAL: Duration = Duration::from_millis(500);

/// The maximum events queued for the heartbeat thread.
pub const HEARTBEAT_EVENTS_MAX: usize = 16_384;

/// An iteration of a shard's event loop that takes this long is logged.
pub const SLOW_TURN: Duration = Duration::from_millis(500);

/// An fsync that takes this long is logged.
pub const SLOW_SYNC: Duration = Duration::from_secs(1);

const _: () = assert!(INBOX_SLOTS.is_power_of_two() && INBOX_SLOTS >= 64);
const _: () = assert!(INBOX_QUEUED_BY_CLIENTS_MAX < INBOX_QUEUED_MAX && INBOX_QUEUED_MAX < INBOX_SLOTS);
const _: () = assert!(INBOX_BYTES_MAX >= raftline_proto::limits::MESSAGE_BYTES_MAX);
