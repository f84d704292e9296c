//! The sizes, counts and timeouts that this crate enforces.

pub(crate) use raftline_common::limits::{LAP_AGE, REGISTRATION_WAIT};
pub use raftline_machines::limits::CLOCK_JUMP_MS;
use std::time::Duration;

/// The number of slots in a shard's inbox ring. Must be a power of two, and at least 64.
pub const INBOX_SLOTS: usize = 4096;

/// The maximum number of occupied slots. It is below the ring's size, so that a publish never finds the ring full.
pub const INBOX_QUEUED_MAX: usize = INBOX_SLOTS - 64;

/// The maximum number of slots that clients may occupy. The rest stays available for peers' messages.
pub const INBOX_QUEUED_BY_CLIENTS_MAX: usize = INBOX_QUEUED_MAX * 3 / 4;

/// The number of queued batches and peer messages at which producers must wait. Each batch causes several peer
/// messages, and a leader resends those that wait too long, which adds more.
pub const INBOX_BACKLOG_MAX: usize = 2 * TURN_EVENTS_MAX;

/// The maximum payload bytes in a shard's inbox. A larger payload is admitted alone.
pub const INBOX_BYTES_MAX: usize = 64 << 20;

/// The queued payload bytes above which a shard is woken immediately, even if the socket has more data for it.
pub const DEFERRED_WAKE_BYTES_MAX: usize = 64 << 10;

/// The maximum events per turn. This bounds how long effects are batched, and how long peers wait during a burst.
pub const TURN_EVENTS_MAX: usize = 128;

/// The longest that an idle shard sleeps without being woken. The protocol does not need this; it limits the harm of a
/// lost wake-up.
pub const PARK_MAX: Duration = Duration::from_secs(1);

/// How often a shard's standby thread wakes while the other thread may be in an fsync. Deadlines are late by at most
/// this.
pub const STANDBY_MAX: Duration = Duration::from_millis(20);

/// The number of sleeps without an fsync after which a shard's threads stop observing `STANDBY_MAX`.
pub const STANDBY_SLEEPS: u32 = 16;

/// A shard thread writes Kafka produce responses itself if a turn has at most this many.
pub const INLINE_REPLIES_MAX: usize = 2;

/// The longest that a commit notice, or its reply, waits to be sent together with another message to the same peer.
pub const UNHURRIED_WAIT_MAX: Duration = Duration::from_millis(5);

/// The nice value of a shard thread that no longer serves requests. It then gets about a tenth of a contended core.
pub const STOP_NICENESS: i32 = 10;

/// The bytes of a deleted file that are freed in one step (docs/decisions/0032).
pub const FREE_STEP_BYTES: u64 = 4 << 20;

/// The pause after a freeing step, as a multiple of the step's duration.
pub const FREE_PAUSE_FACTOR: u32 = 9;

/// The longest such pause. It bounds how late the file reclaimer notices low disk space.
pub const FREE_PAUSE_MAX: Duration = Duration::from_millis(200);

/// Files are freed without pauses if less than this is free above the disk reserve.
pub const FREE_HEADROOM_BYTES_MIN: u64 = 1 << 30;

/// A deleted file that has waited this long is freed without pauses. This bounds the queue.
pub const FREE_WAIT_MAX: Duration = Duration::from_secs(600);

/// How long a deleted file waits for its remaining users to close it. A journal lap may hold a segment open.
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

/// The minimum bytes written between two checks of free disk space, however little is left above the reserve.
pub const DISK_CHECK_BYTES_MIN: u64 = 1 << 20;

/// The default disk reserve, unless a twentieth of the disk is smaller.
pub const DISK_RESERVE_BYTES: u64 = 256 << 20;

/// The maximum KiB of uncommitted batches, over all produce streams of the process.
pub const PRODUCE_KIBIBYTES_MAX: usize = 128 << 10;

/// The smallest produce window: one batch of the default maximum size.
pub const WINDOW_BYTES_MIN: u64 = 1 << 20;

/// The produce window at startup.
pub const WINDOW_BYTES_FIRST: u64 = 8 << 20;

/// The largest produce window, which is the memory limit for uncommitted batches.
pub const WINDOW_BYTES_MAX: u64 = (PRODUCE_KIBIBYTES_MAX as u64) << 10;

/// The produce window shrinks when a sync round takes this much longer than twice the fastest one. This is far below
/// the 2 s after which a disk counts as hung.
pub const ROUND_TARGET: Duration = Duration::from_millis(100);

/// The same target while a light connection is producing.
pub const ROUND_TARGET_LIGHT: Duration = Duration::from_millis(4);

/// The smallest sync round that a smaller produce window could make faster.
pub const LARGE_ROUND_BYTES: u64 = 256 << 10;

/// A full produce window grows if no bytes are released for this long, unless a large sync round is in flight.
pub const WINDOW_STALL: Duration = Duration::from_millis(20);

/// A connection is light if its produce bytes in flight have not exceeded this within `FLOW_MEMORY`.
pub const LIGHT_BYTES_MAX: u64 = 64 << 10;

/// How long a connection's peak bytes in flight are remembered. It also counts as producing for this long after a
/// request.
pub const FLOW_MEMORY: Duration = Duration::from_secs(1);

/// The number of threads for large or uncached log reads.
pub const READ_THREADS: usize = 4;

/// The bytes that the scrubber reads in each `SCRUB_INTERVAL`: 2.5 MiB per second.
pub const SCRUB_STEP_BYTES: u64 = 256 << 10;

/// The scrubber's step during its first pass, and for the first `SCRUB_FAST_BYTES` of later passes: 40 MiB per second.
pub const SCRUB_FAST_STEP_BYTES: u64 = 4 << 20;

/// The bytes of each later pass that are scrubbed at the fast rate: 1 GiB of records with their headers.
pub const SCRUB_FAST_BYTES: u64 = 1152 << 20;

/// The maximum files that the scrubber opens in each interval.
pub const SCRUB_STEP_FILES: usize = 16;

/// The time between two steps of the scrubber.
pub const SCRUB_INTERVAL: Duration = Duration::from_millis(100);

/// How often a broker checks that its files still exist.
pub const LISTING_INTERVAL: Duration = Duration::from_secs(5);

/// The time per log between two such checks, if the total exceeds `LISTING_INTERVAL`.
pub const LISTING_PAUSE_PER_LOG: Duration = Duration::from_millis(10);

/// The minimum time between scrub passes. The pause after a pass is four times the time that it ran at the slow rate.
pub const SCRUB_PERIOD_MIN: Duration = Duration::from_secs(40);

/// The longest pause between scrub passes.
pub const SCRUB_PAUSE_MAX: Duration = Duration::from_secs(600);

/// How long the response to a metadata change waits for all reachable brokers to apply it. This is longer than it takes
/// to detect a broker that is down.
pub const APPLIED_WAIT: Duration = Duration::from_secs(2);

/// How often the broker checks that its clock file is still accurate.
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

/// A shard's turn that takes this long is logged.
pub const SLOW_TURN: Duration = Duration::from_millis(500);

/// An fsync that takes this long is logged.
pub const SLOW_SYNC: Duration = Duration::from_secs(1);

const _: () = assert!(INBOX_SLOTS.is_power_of_two() && INBOX_SLOTS >= 64);
const _: () = assert!(INBOX_QUEUED_BY_CLIENTS_MAX < INBOX_QUEUED_MAX && INBOX_QUEUED_MAX < INBOX_SLOTS);
const _: () = assert!(INBOX_BYTES_MAX >= raftline_proto::limits::MESSAGE_BYTES_MAX);
