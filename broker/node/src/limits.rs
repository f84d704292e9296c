//! The bounds and timeouts of this process. Limits on which both ends of a connection must agree are in
//! `raftline_proto::limits`.

pub mod console;
pub mod requests;
pub mod security;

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
pub const UNCALLED_BYTES_MAX: usize = 64 << 10;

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
pub const REPLIES_WRITTEN_MAX: usize = 2;

/// The longest that a commit notice, or its reply, waits to be sent together with another message to the same peer.
pub const UNHURRIED_WAIT_MAX: Duration = Duration::from_millis(5);

/// The maximum entries in one `Replay` event while a group opens.
pub const REPLAY_ENTRIES_MAX: usize = 4096;

/// The maximum payload bytes read for one `Replay` event.
pub const REPLAY_BYTES_MAX: u64 = 8 << 20;

/// The nice value of a shard thread that no longer serves requests. It then gets about a tenth of a contended core.
pub const STOP_NICENESS: i32 = 10;

/// The size of one half of a shard's journal. Startup replays at most both halves.
pub const LAP_BYTES: u64 = 16 << 20;

/// Roughly the longest that entries are durable only in the journal. Such entries keep their files open, so this is
/// well below `REST_INTERVAL`.
pub const LAP_AGE: Duration = Duration::from_secs(10);

/// Durable floors and commit hints are written at least this often while they change.
pub const LAZY_FLUSH_INTERVAL: Duration = Duration::from_secs(1);

/// The longest that entries wait for preallocation of their segment. The write then allocates the space itself, or
/// fails.
pub const ROOM_WAIT_MAX: Duration = Duration::from_secs(1);

/// The maximum bytes of entries that wait for preallocation in one shard. Further entries do not wait.
pub const ROOM_WAIT_BYTES_MAX: u64 = 64 << 20;

/// A log closes its files after one to two of these intervals without a read or write.
pub const REST_INTERVAL: Duration = Duration::from_secs(30);

/// The number of logs that must have become idle before a shard returns their memory to the kernel.
pub const RESTED_BEFORE_TRIM: usize = 256;

/// How often a broker whose metadata replica is closed fetches the metadata from another broker.
pub const SECOND_HAND_INTERVAL: Duration = Duration::from_secs(1);

/// The minimum time between two such fetches.
pub const SECOND_HAND_PAUSE: Duration = Duration::from_millis(50);

/// How often a shard counts its logs' open files while they could exceed its limit.
pub const FILES_COUNT_INTERVAL: Duration = Duration::from_millis(100);

/// The delay before retrying a log that failed to open for lack of a descriptor.
pub const SHORTAGE_INTERVAL: Duration = Duration::from_secs(1);

/// The minimum time between warnings that the process lacks descriptors, or disk space for its votes.
pub const SHORTAGE_LINE_EVERY: Duration = Duration::from_secs(60);

/// The bytes of a deleted file that are freed in one step (docs/decisions/0032).
pub const FREE_STEP_BYTES: u64 = 4 << 20;

/// The pause after a freeing step, as a multiple of the step's duration.
pub const FREE_REST_FACTOR: u32 = 9;

/// The longest such pause. It bounds how late the file reclaimer notices low disk space.
pub const FREE_REST_MAX: Duration = Duration::from_millis(200);

/// Files are freed without pauses if less than this is free above the disk reserve.
pub const FREE_ROOM_BYTES_MIN: u64 = 1 << 30;

/// A deleted file that has waited this long is freed without pauses. This bounds the queue.
pub const FREE_WAIT_MAX: Duration = Duration::from_secs(600);

/// How long a deleted file waits for its remaining users to close it. A journal lap may hold a segment open.
pub const FREE_IN_USE_WAIT_MAX: Duration = LAP_AGE.saturating_mul(2);

/// The number of threads that write and rename files.
pub const FILE_LANES: usize = 1;

/// The default number of fsync threads.
pub const SYNC_THREADS: usize = 4;

/// The number of threads that open logs. After a reboot they mostly wait for small reads, so more threads start faster.
pub const OPEN_LANES: usize = 8;

/// The number of concurrent compactions. Each takes disk bandwidth, memory and a core from clients.
pub const COMPACTION_LANES: usize = 1;

/// The maximum memory for a compaction's key map. More keys need more passes over the log.
pub const COMPACTION_MEMORY_BYTES: u64 = 16 << 20;

/// The stack size of threads that only do I/O.
pub const SMALL_STACK_BYTES: usize = 256 << 10;

/// How often free disk space is checked.
pub const DISK_SPACE_INTERVAL: Duration = Duration::from_secs(1);

/// The minimum bytes written between two checks of free disk space, however little is left above the reserve.
pub const DISK_LOOK_BYTES_MIN: u64 = 1 << 20;

/// The default disk reserve, unless a twentieth of the disk is smaller.
pub const DISK_RESERVE_BYTES: u64 = 256 << 20;

/// How long a graceful shutdown waits for leadership transfers.
pub const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The size up to which messages to one peer are combined into a batch. A larger message is sent alone.
pub const PEER_BATCH_BYTES: u64 = 1 << 20;

/// The maximum bytes of appends queued for one peer. Beyond it, replication to a slow peer pauses.
pub const PEER_BULK_BYTES_MAX: u64 = 32 << 20;

/// The maximum bytes of votes, replies and heartbeats queued for one peer.
pub const PEER_CONTROL_BYTES_MAX: u64 = 4 << 20;

/// The maximum votes and replies from one peer that wait for a full inbox, while its heartbeats are still read. This
/// allows several for each of 10,000 groups.
pub const PEER_CONTROL_WAITING_MAX: usize = 65_536;

/// The bytes charged for a peer message in addition to its entries.
pub const PEER_MESSAGE_OVERHEAD_BYTES: u64 = 128;

/// A shard thread writes up to this many queued bytes to a peer itself. More is left to the connection's task.
pub const PEER_AT_ONCE_BYTES_MAX: u64 = 64 << 10;

/// The maximum size of a hello or a verdict, which has a few fields and one message.
pub const PEER_HANDSHAKE_BYTES_MAX: usize = 64 << 10;

/// The timeout for connecting to a peer, and for its reply to a hello.
pub const PEER_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);

/// The maximum partitions in one DescribeTopicPartitions response, like Kafka's `max.request.partition.size.limit`.
pub const PARTITIONS_A_PAGE_MAX: usize = 2000;

/// How long after startup an unreachable peer causes no warning, since a cluster's brokers start one after another.
pub const PEER_START_GRACE: Duration = Duration::from_secs(5);

/// The minimum time between identical log lines about a peer's connection, whose error recurs at every attempt.
pub const PEER_LINE_EVERY: Duration = Duration::from_secs(30);

/// The first delay before reconnecting to a peer. It doubles up to `PEER_BACKOFF_MAX`.
pub const PEER_BACKOFF_MIN: Duration = Duration::from_millis(50);

/// The longest delay before reconnecting to a peer.
pub const PEER_BACKOFF_MAX: Duration = Duration::from_secs(1);

/// A peer connection that is silent for this long is closed, because the network may have dropped it.
pub const PEER_PING_TIMEOUT: Duration = Duration::from_secs(3);

/// The same timeout for the bulk connection. A slow link must deliver all data in flight, about 10 MiB, within it.
pub const PEER_BULK_PING_TIMEOUT: Duration = Duration::from_secs(60);

/// How often an idle peer connection is pinged.
pub const PEER_PING_INTERVAL: Duration = Duration::from_secs(2);

/// The minimum time between metadata requests caused by an unknown node's connection. Also the timeout of each request.
pub const PEER_ASK_INTERVAL: Duration = Duration::from_secs(1);

/// A node stops if a peer rejects its identity and no other peer accepts it within this time.
pub const PEER_REFUSED_GRACE: Duration = Duration::from_secs(2);

/// How often the record counts that peers report are saved to disk, if they have changed.
pub const PEER_KEEP_HEARD: Duration = Duration::from_secs(60);

/// The HTTP/2 window of one stream. It fits two batches of the maximum size.
pub const HTTP2_STREAM_WINDOW_BYTES: u32 = 16 << 20;

/// The HTTP/2 connection window: the maximum unread bytes over all streams of one connection.
pub const HTTP2_CONNECTION_WINDOW_BYTES: u32 = 64 << 20;

/// The maximum size of an HTTP/2 frame.
pub const HTTP2_FRAME_BYTES: u32 = 1 << 20;

/// The maximum uncommitted requests of one produce stream. The broker stops reading the stream at this limit.
pub const PRODUCE_IN_FLIGHT_MAX: usize = 4096;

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

/// The default time that a produce waits for its commit.
pub const PRODUCE_TIMEOUT: Duration = Duration::from_secs(30);

/// The longest timeout that a produce may request.
pub const PRODUCE_TIMEOUT_MAX: Duration = Duration::from_secs(600);

/// The default size limit of a fetch.
pub const FETCH_BYTES: u64 = 1 << 20;

/// The largest size limit that a fetch may request. A single batch may still be larger.
pub const FETCH_BYTES_MAX: u64 = 8 << 20;

/// The number of threads for large or uncached log reads.
pub const READ_LANES: usize = 4;

/// The maximum fetches that one shard runs on the reader threads, and separately the maximum other reads. Each holds
/// one file open, and up to four while it runs.
pub const READS_OUT_MAX: usize = 8;

/// The maximum bytes read for fetches and peers that are not yet written to sockets. Beyond it, a fetch gets one batch
/// per partition.
pub const READ_BYTES_HELD_MAX: u64 = 256 << 20;

/// The bytes that the scrubber reads in each `SCRUB_INTERVAL`: 2.5 MiB per second.
pub const SCRUB_STEP_BYTES: u64 = 256 << 10;

/// The scrubber's step during its first pass, and for the first `SCRUB_FAST_BYTES` of later passes: 40 MiB per second.
pub const SCRUB_FAST_STEP_BYTES: u64 = 4 << 20;

/// The bytes of each later pass that are scrubbed at the fast rate: 1 GiB of records with their headers.
pub const SCRUB_FAST_BYTES: u64 = 1152 << 20;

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

/// The maximum files that the scrubber opens in each interval.
pub const SCRUB_STEP_FILES: usize = 16;

/// The time between two steps of the scrubber.
pub const SCRUB_INTERVAL: Duration = Duration::from_millis(100);

/// How often a broker checks that its files still exist.
pub const LISTING_INTERVAL: Duration = Duration::from_secs(5);

/// The time per log between two such checks, if the total exceeds `LISTING_INTERVAL`.
pub const LISTING_REST_PER_LOG: Duration = Duration::from_millis(10);

/// The minimum time between scrub passes. The pause after a pass is four times the time that it ran at the slow rate.
pub const SCRUB_PERIOD_MIN: Duration = Duration::from_secs(40);

/// The longest pause between scrub passes.
pub const SCRUB_REST_MAX: Duration = Duration::from_secs(600);

/// The bytes of small batches that a native API stream copies into one chunk.
pub const REPLY_CHUNK_BYTES: usize = 128 << 10;

/// Batches of at least this size are sent without being copied.
pub const REPLY_SLICE_BYTES_MIN: usize = 60 << 10;

/// The total size of one reply for every subscription of the process. A stream that is not read holds two replies.
pub const SUBSCRIBED_BYTES: u64 = 32 << 20;

/// The smallest size limit of a subscription's reply, however many subscriptions exist. One batch always fits.
pub const SUBSCRIPTION_BYTES_MIN: u64 = 16 << 10;

/// The longest wait that a fetch may request.
pub const FETCH_WAIT_MAX: Duration = Duration::from_secs(60);

/// How long a subscription's fetch is parked before it is renewed. This bounds how long a vanished client's fetch stays
/// in the shard.
pub const SUBSCRIBE_WAIT: Duration = Duration::from_secs(10);

/// The maximum topics named in one metadata request.
pub const METADATA_TOPICS_MAX: usize = 1000;

/// The maximum replicas described in one status response.
pub const STATUS_GROUPS_MAX: usize = 10_000;

/// How long the response to a metadata change waits for all reachable brokers to apply it. This is longer than it takes
/// to detect a broker that is down.
pub const APPLIED_WAIT: Duration = Duration::from_secs(2);

pub use raftline_machines::limits::CLOCK_JUMP_MS;

/// When all connection slots are taken, a connection that has been idle this long is evicted for a new one.
pub const CONNECTION_IDLE_MIN: Duration = Duration::from_secs(30);

/// How often the rollback marker is rewritten, if the record count has grown.
pub const RECORDED_NOTE_INTERVAL: Duration = Duration::from_secs(1);

/// The timeout of a group coordinator's append, after which the coordinator restarts.
pub const GROUP_APPEND_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// How often the broker checks that its clock file is still accurate.
pub const CLOCK_NOTE_INTERVAL: Duration = Duration::from_secs(10);

/// How long after startup a broker delays clients while it catches up on the metadata. This is longer than an election.
/// A broker that finds no majority then serves the metadata that it has.
pub const CATCH_UP_WAIT: Duration = Duration::from_secs(3);

/// How long a metadata change waits for its commit.
pub const COORDINATE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long topic creation waits for brokers that have not registered yet.
pub const REGISTRATION_WAIT: Duration = Duration::from_secs(5);

/// How long a broker waits for a leader to forward a request to.
pub const FORWARD_LEADER_WAIT: Duration = Duration::from_secs(3);

/// How long a leadership transfer waits for the new leader. A transfer takes at most one election.
pub const HAND_OVER_WAIT: Duration = Duration::from_secs(3);

/// The total timeout of a forwarded request.
pub const FORWARD_TIMEOUT: Duration = Duration::from_secs(10);

/// How long an OffsetFetch waits for a coordinator on another broker. The member's heartbeats queue behind it.
pub const OFFSET_FETCH_FORWARD_WAIT: Duration = Duration::from_secs(1);

/// The longest that a group heartbeat is held. It is below `FORWARD_TIMEOUT`, because the coordinator may be remote.
pub const HEARTBEAT_HOLD_MAX: Duration = Duration::from_secs(5);

/// How long metrics wait for another broker's high watermarks before omitting them.
pub const ENDS_WAIT: Duration = Duration::from_secs(1);

/// The maximum consumer groups without their own metric series whose lag is still reported, as a sum.
pub const OTHER_LAGS_MAX: usize = 1000;

/// The maximum partitions whose high watermark is queried for consumer lag metrics.
pub const ENDS_MAX: usize = 1000;

/// The minimum time that a Kafka request may wait for a leader, even if its own timeout is shorter.
pub const ELECTION_PATIENCE: Duration = Duration::from_secs(5);

/// The maximum unanswered requests on one Kafka connection. Kafka's clients send up to five.
pub const KAFKA_PIPELINE_MAX: usize = 64;

/// The maximum KiB of Kafka requests being received or served, over all connections. Requests that fit a small buffer
/// are not counted. The largest request fits twice.
pub const KAFKA_FRAME_KIBIBYTES_MAX: usize = 256 << 10;

/// How long a gRPC client that connected to a Kafka port gets to read the error.
pub const WRONG_DOOR_WAIT: Duration = Duration::from_secs(1);

/// The minimum time between log lines about clients with the wrong protocol, per port. Such clients retry constantly.
pub const WRONG_DOOR_LINE_EVERY: Duration = Duration::from_secs(60);

/// The minimum time between log lines about the same unsupported or unavailable request, which clients retry
/// constantly.
pub const REPEATED_LINE_EVERY: Duration = Duration::from_secs(60);

/// A Kafka connection is closed if a partly received request makes no progress for this long.
pub const KAFKA_FRAME_TIMEOUT: Duration = Duration::from_secs(60);

/// A Kafka connection is closed if its client reads nothing of a response for this long.
pub const KAFKA_WRITE_TIMEOUT: Duration = Duration::from_secs(60);

/// The maximum log lines per second about closed Kafka connections, so that a client sending garbage cannot fill the
/// disk.
pub const KAFKA_CLOSE_LINES_PER_SECOND: u32 = 10;

/// The minimum time that a Kafka produce waits for its commit. Some clients send no timeout.
pub const KAFKA_PRODUCE_TIMEOUT_MIN: Duration = Duration::from_millis(100);

/// Batches up to this size are copied out of their request, so that a small batch does not keep a large one in memory.
pub const KAFKA_COPIED_BATCH_BYTES: usize = 4 << 10;

/// The maximum size of one Kafka fetch response, whatever the client requests. A single batch may be larger.
pub const KAFKA_FETCH_BYTES_MAX: u64 = 64 << 20;

/// The maximum fetch sessions over all connections, like Kafka's `max.incremental.fetch.session.cache.slots`.
pub const KAFKA_SESSIONS_MAX: usize = 1000;

/// The maximum fetch sessions created by one connection; a consumer needs one. A further session evicts the oldest.
pub const KAFKA_SESSIONS_PER_CONNECTION_MAX: usize = 4;

/// The maximum memory of one fetch session, enough for tens of thousands of partitions. Larger fetches get no session.
pub const KAFKA_SESSION_BYTES_MAX: usize = 4 << 20;

/// The maximum memory of all fetch sessions together.
pub const KAFKA_SESSIONS_BYTES_MAX: usize = 64 << 20;

/// As in Kafka, a new fetch session may evict one that was unused for this long, or a smaller one that is older than
/// this.
pub const KAFKA_SESSION_REST: Duration = Duration::from_secs(120);

/// The maximum requests queued for one group coordinator. Further requests get `COORDINATOR_LOAD_IN_PROGRESS`.
pub const GROUP_REQUESTS_MAX: usize = 4096;

/// The delay before a failed group coordinator restarts.
pub const GROUP_RESTART_PAUSE: Duration = Duration::from_millis(200);

/// The bytes of its log that a loading group coordinator reads at once.
pub const GROUP_LOAD_BYTES: u64 = 4 << 20;

/// The default limit on connections to the gRPC listener (peers and clients), and to all Kafka listeners together.
/// Further connections are closed. A low descriptor limit lowers it, and `--max-connections` raises it (`capacity.rs`).
pub const CONNECTIONS_MAX: usize = 2048;

/// How often the disk is probed while nothing is being fsynced. A hung disk is probed within two intervals, and
/// detected 2 s later.
pub const DISK_PROBE_INTERVAL: Duration = Duration::from_millis(500);

/// How long a listener pauses when `accept` fails, for example for lack of descriptors.
pub const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The maximum concurrent HTTP/2 streams per connection. Clients rely on it: they keep 200 subscriptions on one
/// connection.
pub const STREAMS_PER_CONNECTION_MAX: u32 = 256;

/// The number of threads for the few blocking disk calls of network tasks, such as writes of the identity file.
pub const BLOCKING_THREADS_MAX: usize = 8;

/// How often an idle client connection is pinged.
pub const SERVER_PING_INTERVAL: Duration = Duration::from_secs(10);

/// A client that does not answer a ping within this time is disconnected.
pub const SERVER_PING_TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum events queued for the heartbeat thread.
pub const PULSE_NEWS_MAX: usize = 16_384;

/// How long a native API request waits for a new leader to learn its commit index.
pub const NEW_LEADER_WAIT: Duration = Duration::from_secs(10);

/// A shard's turn that takes this long is logged.
pub const SLOW_TURN: Duration = Duration::from_millis(500);

/// An fsync that takes this long is logged.
pub const SLOW_SYNC: Duration = Duration::from_secs(1);

/// How long a shutdown waits for the shards' final reports, beyond their own time limit for leadership transfers.
pub const DRAIN_SLACK: Duration = Duration::from_millis(500);

/// How long open connections get to finish when the process stops.
pub const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

const _: () = assert!(INBOX_SLOTS.is_power_of_two() && INBOX_SLOTS >= 64);
const _: () = assert!(INBOX_QUEUED_BY_CLIENTS_MAX < INBOX_QUEUED_MAX && INBOX_QUEUED_MAX < INBOX_SLOTS);
const _: () = assert!(KAFKA_SESSION_BYTES_MAX <= KAFKA_SESSIONS_BYTES_MAX);
const _: () = assert!(INBOX_BYTES_MAX >= raftline_proto::limits::MESSAGE_BYTES_MAX);

/// The maximum size of an HTTP request body. A schema has up to 1 MiB, which may double when escaped as JSON.
pub const HTTP_BODY_BYTES_MAX: usize = 4 << 20;

/// The maximum size of an HTTP request's headers.
pub const HTTP_HEADER_BYTES_MAX: usize = 64 << 10;

/// The timeout for receiving a request's headers, and for a connection without a request.
pub const HTTP_HEADER_TIMEOUT: Duration = Duration::from_secs(60);

/// Like `CONNECTION_IDLE_MIN`, for HTTP. It is short because HTTP clients reconnect, and health checks need a slot.
pub const HTTP_IDLE_MIN: Duration = Duration::from_secs(1);

/// The timeout for receiving a request's body and answering it.
pub const HTTP_REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// An HTTP connection is closed if its client reads nothing of a response for this long.
pub const HTTP_WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// The maximum schemas that are parsed or compared concurrently.
pub const SCHEMA_READERS: usize = 2;
