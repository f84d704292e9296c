//! The bounds of this process's own queues. What both ends of a wire must agree on stands in `raftline_proto::limits`.

pub mod console;
pub mod requests;
pub mod security;

use std::time::Duration;

/// Slots of a shard's inbox ring. A power of two, at least 64.
pub const INBOX_SLOTS: usize = 4096;

/// How many of them may be taken at once by anybody. Less than the ring, so that a publish never finds it full.
pub const INBOX_QUEUED_MAX: usize = INBOX_SLOTS - 64;

/// How many of them clients may take: peers' messages still get in when clients have filled their share.
pub const INBOX_QUEUED_BY_CLIENTS_MAX: usize = INBOX_QUEUED_MAX * 3 / 4;

/// Producers wait while an inbox holds so many batches and messages of peers. Each batch brings several such messages, and those that wait for
/// longer than a leader does are asked after: which brings more.
pub const INBOX_BACKLOG_MAX: usize = 2 * TURN_EVENTS_MAX;

/// Payload bytes waiting in a shard's inbox. One larger payload is let in alone.
pub const INBOX_BYTES_MAX: usize = 64 << 20;

/// With more payload in its inbox a shard is woken at once, though the socket has more for it.
pub const UNCALLED_BYTES_MAX: usize = 64 << 10;

/// Events handled in one turn of a shard: bounds how long effects wait for company, and how long peers wait for their share of a burst.
pub const TURN_EVENTS_MAX: usize = 128;

/// A parked shard looks again after this even if nobody wakes it. Not needed by the protocol; bounds the harm of a
/// bug in it.
pub const PARK_MAX: Duration = Duration::from_secs(1);

/// While one thread of a shard syncs, its deadlines are late by so much at most: the other one looks so often,
pub const STANDBY_MAX: Duration = Duration::from_millis(20);

/// until they have gone to sleep so many times since the last sync.
pub const STANDBY_SLEEPS: u32 = 16;

/// A shard writes the answers to Kafka's produces itself if a turn has no more than these.
pub const REPLIES_WRITTEN_MAX: usize = 2;

/// A commit notice, or the answer to one, waits so long at most for another message to the same peer.
pub const UNHURRIED_WAIT_MAX: Duration = Duration::from_millis(5);

/// Entries in one `Replay` event while a group opens.
pub const REPLAY_ENTRIES_MAX: usize = 4096;

/// Payload bytes read for one `Replay` event.
pub const REPLAY_BYTES_MAX: u64 = 8 << 20;

/// How much a shard's thread gives way to others once it serves nobody any more: about a tenth of a core that they want.
pub const STOP_NICENESS: i32 = 10;

/// One half of a shard's journal. A start replays two at most.
pub const LAP_BYTES: u64 = 16 << 20;

/// Entries are durable in the journal alone for about so long at most. Well below [`REST_INTERVAL`]: it holds their files open.
pub const LAP_AGE: Duration = Duration::from_secs(10);

/// Durable floors and commit hints are written at least this often while they change.
pub const LAZY_FLUSH_INTERVAL: Duration = Duration::from_secs(1);

/// Entries that wait for room in their log's files go on after this in any case: the write takes the room then, or says
/// what is wrong.
pub const ROOM_WAIT_MAX: Duration = Duration::from_secs(1);

/// So many bytes of entries wait for room at once in a shard; what comes beyond does not wait.
pub const ROOM_WAIT_BYTES_MAX: u64 = 64 << 20;

/// A group that nothing was read from or written to for between one and two of these closes its files.
pub const REST_INTERVAL: Duration = Duration::from_secs(30);

/// After so many groups have gone to rest, a shard gives the memory back that it needed for them.
pub const RESTED_BEFORE_TRIM: usize = 256;

/// How often a broker whose copy of the metadata is closed asks another one for the topics.
pub const SECOND_HAND_INTERVAL: Duration = Duration::from_secs(1);

/// The least time between two such questions.
pub const SECOND_HAND_PAUSE: Duration = Duration::from_millis(50);

/// How often the open files of groups are counted that could have more open than they may.
pub const FILES_COUNT_INTERVAL: Duration = Duration::from_millis(100);

/// How long a log that could not be opened for want of a descriptor waits before it is tried again.
pub const SHORTAGE_INTERVAL: Duration = Duration::from_secs(1);

/// Between two lines that say that this process lacks descriptors, or room for its votes.
pub const SHORTAGE_LINE_EVERY: Duration = Duration::from_secs(60);

/// So much of a file is freed at once (docs/decisions/0032).
pub const FREE_STEP_BYTES: u64 = 4 << 20;

/// A rest after freeing lasts so many times as long as the step before it.
pub const FREE_REST_FACTOR: u32 = 9;

/// The longest such rest: how late a lack of room is noticed there.
pub const FREE_REST_MAX: Duration = Duration::from_millis(200);

/// With less room than this above the reserve, freeing takes no rests.
pub const FREE_ROOM_BYTES_MIN: u64 = 1 << 30;

/// Trash that has waited so long is freed without rests. This bounds its queue.
pub const FREE_WAIT_MAX: Duration = Duration::from_secs(600);

/// How long trash waits for those who have it open. A lap of the journal may hold a segment.
pub const FREE_IN_USE_WAIT_MAX: Duration = LAP_AGE.saturating_mul(2);

/// Threads that write and rename files.
pub const FILE_LANES: usize = 1;

/// Threads that sync files, unless configured.
pub const SYNC_THREADS: usize = 4;

/// Threads that open logs, which mostly wait for small reads after a reboot: the more, the quicker a start.
pub const OPEN_LANES: usize = 8;

/// Compactions at once: each takes disk, memory and a core from the clients.
pub const COMPACTION_LANES: usize = 1;

/// What a compaction remembers of a log's keys at most. More keys take more rounds over the log.
pub const COMPACTION_MEMORY_BYTES: u64 = 16 << 20;

/// The stack of threads that only do I/O.
pub const SMALL_STACK_BYTES: usize = 256 << 10;

/// How often free space is looked at.
pub const DISK_SPACE_INTERVAL: Duration = Duration::from_secs(1);

/// However little is left above the reserve, free space is not looked at more often than after so many bytes.
pub const DISK_LOOK_BYTES_MIN: u64 = 1 << 20;

/// What is kept free on the data directory's disk, unless configured: this much or a twentieth of the disk,
/// whichever is smaller.
pub const DISK_RESERVE_BYTES: u64 = 256 << 20;

/// How long a graceful stop waits for leaderships to be handed over.
pub const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Messages of one turn are coalesced into a batch for a peer up to this size; a larger message goes alone.
pub const PEER_BATCH_BYTES: u64 = 1 << 20;

/// Appends waiting for one peer's socket: how far a slow peer may lag behind before its groups wait.
pub const PEER_BULK_BYTES_MAX: u64 = 32 << 20;

/// Votes, replies and signs of life waiting for one peer's socket.
pub const PEER_CONTROL_BYTES_MAX: u64 = 4 << 20;

/// Votes and replies of one peer that wait for room in an inbox, while its signs of life are read: several for each of 10,000 groups.
pub const PEER_CONTROL_WAITING_MAX: usize = 65_536;

/// What a message counts for beside its entries.
pub const PEER_MESSAGE_OVERHEAD_BYTES: u64 = 128;

/// So much that a turn has queued for a peer is written by the shard's own thread; more is left to the connection's task.
pub const PEER_AT_ONCE_BYTES_MAX: u64 = 64 << 10;

/// A hello or a verdict is a few fields and one text.
pub const PEER_HANDSHAKE_BYTES_MAX: usize = 64 << 10;

/// How long connecting to a peer, or its answer to a hello, may take.
pub const PEER_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);

/// Partitions in one answer to DescribeTopicPartitions: Kafka's `max.request.partition.size.limit`.
pub const PARTITIONS_A_PAGE_MAX: usize = 2000;

/// The brokers of a cluster are started one after another: for so long it is no news that a peer is not there yet.
pub const PEER_START_GRACE: Duration = Duration::from_secs(5);

/// What is wrong with a peer's connection is found again at each attempt: each text is logged once in this time.
pub const PEER_LINE_EVERY: Duration = Duration::from_secs(30);

/// The first wait before a peer is dialled again; doubles up to [`PEER_BACKOFF_MAX`].
pub const PEER_BACKOFF_MIN: Duration = Duration::from_millis(50);

/// The longest wait before a peer is dialled again.
pub const PEER_BACKOFF_MAX: Duration = Duration::from_secs(1);

/// A connection without an answer to a ping for this long is given up: the network may have swallowed it.
pub const PEER_PING_TIMEOUT: Duration = Duration::from_secs(3);

/// The same for a connection that carries entries, which a slow link takes long for: in this time it has to take what waits
/// between the queue for a peer and the peer, some 10 MiB.
pub const PEER_BULK_PING_TIMEOUT: Duration = Duration::from_secs(60);

/// How often a quiet connection is pinged.
pub const PEER_PING_INTERVAL: Duration = Duration::from_secs(2);

/// A node that hears of one that it does not know asks the others no more often who there is, and none of them for longer.
pub const PEER_ASK_INTERVAL: Duration = Duration::from_secs(1);

/// A node that was refused for what it is, and let in by nobody for this long, stops.
pub const PEER_REFUSED_GRACE: Duration = Duration::from_secs(2);

/// How often it is noted on the disk what peers said of their directories, if there is news.
pub const PEER_KEEP_HEARD: Duration = Duration::from_secs(60);

/// HTTP/2 window of one stream: a batch of the largest size fits twice.
pub const HTTP2_STREAM_WINDOW_BYTES: u32 = 16 << 20;

/// What may be on its way to a broker over all streams of an HTTP/2 connection, unread.
pub const HTTP2_CONNECTION_WINDOW_BYTES: u32 = 64 << 20;

/// HTTP/2 frame size.
pub const HTTP2_FRAME_BYTES: u32 = 1 << 20;

/// Requests of one produce stream that may wait for their quorum; the stream is not read on beyond it.
pub const PRODUCE_IN_FLIGHT_MAX: usize = 4096;

/// KiB of batches that may wait for their quorum, all produce streams of the process together.
pub const PRODUCE_KIBIBYTES_MAX: usize = 128 << 10;

/// The produce window is at least one batch of the usual largest size,
pub const WINDOW_BYTES_MIN: u64 = 1 << 20;

/// so large at a start,
pub const WINDOW_BYTES_FIRST: u64 = 8 << 20;

/// and at most what fits into memory.
pub const WINDOW_BYTES_MAX: u64 = (PRODUCE_KIBIBYTES_MAX as u64) << 10;

/// It shrinks after a sync round that took so much longer than two of the quickest. Far below the 2 s of a disk that hangs.
pub const ROUND_TARGET: Duration = Duration::from_millis(100);

/// The same while a light connection produces.
pub const ROUND_TARGET_LIGHT: Duration = Duration::from_millis(4);

/// A round of fewer bytes would be no quicker with a smaller window.
pub const LARGE_ROUND_BYTES: u64 = 256 << 10;

/// A full window of which nothing comes back for so long grows, unless such a round is in flight.
pub const WINDOW_STALL: Duration = Duration::from_millis(20);

/// A connection is light if it has had no more bytes of produces in flight
pub const LIGHT_BYTES_MAX: u64 = 64 << 10;

/// within this time. So long after its last request it counts as producing.
pub const FLOW_MEMORY: Duration = Duration::from_secs(1);

/// How long a produce waits for its quorum, unless it says.
pub const PRODUCE_TIMEOUT: Duration = Duration::from_secs(30);

/// The longest that a produce may ask to wait.
pub const PRODUCE_TIMEOUT_MAX: Duration = Duration::from_secs(600);

/// What a fetch gets at most, unless it says.
pub const FETCH_BYTES: u64 = 1 << 20;

/// The most that a fetch may ask for. A single batch may still be larger.
pub const FETCH_BYTES_MAX: u64 = 8 << 20;

/// Threads that read from logs what is large or not in memory.
pub const READ_LANES: usize = 4;

/// How many fetches a shard has with them at once, and how many other reads: each holds a file open, and up to four while it runs.
pub const READS_OUT_MAX: usize = 8;

/// Bytes read for fetches and peers that are in memory until their sockets have taken them. Beyond it a fetch gets one
/// batch a partition.
pub const READ_BYTES_HELD_MAX: u64 = 256 << 20;

/// How much of the logs the scrub reads in each [`SCRUB_INTERVAL`]: 2.5 MiB a second.
pub const SCRUB_STEP_BYTES: u64 = 256 << 10;

/// The same in its first pass, and for [`SCRUB_FAST_BYTES`] of each later one: 40 MiB a second.
pub const SCRUB_FAST_STEP_BYTES: u64 = 4 << 20;

/// A GiB of records with their headers.
pub const SCRUB_FAST_BYTES: u64 = 1152 << 20;

/// How much of a damaged range another replica sends at once, but for one entry that is larger.
pub const REPAIR_BYTES_MAX: u64 = 4 << 20;

/// Sealed segments get a footer from this size on. A smaller one takes a start one read, too.
pub const FOOTER_FROM_BYTES: u64 = 256 << 10;

/// Sealed segments are shipped as files if they have so much together. Less travels sooner as entries.
pub const SHIPPED_BYTES_MIN: u64 = 256 << 10;

/// The names of so many segments fit into one message.
pub const SHIPPED_SEGMENTS_MAX: usize = 100_000;

/// Chunks of shipped segments, of 256 KiB at most, that wait for a shard's disk.
pub const CHUNKS_WAITING_MAX: usize = 256;

/// How many files it opens in each interval at most.
pub const SCRUB_STEP_FILES: usize = 16;

/// See [`SCRUB_STEP_BYTES`].
pub const SCRUB_INTERVAL: Duration = Duration::from_millis(100);

/// How often a broker looks whether its files are there still,
pub const LISTING_INTERVAL: Duration = Duration::from_secs(5);

/// or so long for each log, if that is more.
pub const LISTING_REST_PER_LOG: Duration = Duration::from_millis(10);

/// A pass over all logs begins no sooner after the one before. The scrub rests four times as long as it was slow,
pub const SCRUB_PERIOD_MIN: Duration = Duration::from_secs(40);

/// and at most so long.
pub const SCRUB_REST_MAX: Duration = Duration::from_secs(600);

/// A stream of the native API copies so much of small batches at once,
pub const REPLY_CHUNK_BYTES: usize = 128 << 10;

/// and none of this size or more.
pub const REPLY_SLICE_BYTES_MIN: usize = 60 << 10;

/// One reply for each subscription of the process holds so much in all. A stream that is not read keeps two.
pub const SUBSCRIBED_BYTES: u64 = 32 << 20;

/// However many there are, a subscription's reply may hold so much; and one batch in any case.
pub const SUBSCRIPTION_BYTES_MIN: u64 = 16 << 10;

/// The longest that a fetch may ask to wait.
pub const FETCH_WAIT_MAX: Duration = Duration::from_secs(60);

/// How long a subscription waits in the shard for records before it asks again: what a vanished client may leave
/// behind there.
pub const SUBSCRIBE_WAIT: Duration = Duration::from_secs(10);

/// Topics named in one metadata request.
pub const METADATA_TOPICS_MAX: usize = 1000;

/// Replicas described in one status answer.
pub const STATUS_GROUPS_MAX: usize = 10_000;

/// How long the answer to a change of metadata waits for the brokers that answer to have applied it. Longer than it takes to
/// find out that one does not answer any more.
pub const APPLIED_WAIT: Duration = Duration::from_secs(2);

pub use raftline_machines::limits::CLOCK_JUMP_MS;

/// A connection on which no byte has moved for so long gives its place up to another one, if there is none left.
pub const CONNECTION_IDLE_MIN: Duration = Duration::from_secs(30);

/// How often it is noted how much this node has put on record, if that has grown.
pub const RECORDED_NOTE_INTERVAL: Duration = Duration::from_secs(1);

/// How long a group coordinator's append may be under way at all: then the coordinator begins anew.
pub const GROUP_APPEND_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// Between two looks at whether the note of the wall clock is still true.
pub const CLOCK_NOTE_INTERVAL: Duration = Duration::from_secs(10);

/// How long after its start a broker holds clients back until it knows what was committed while it was away. Longer than an
/// election; one that finds no majority tells what it has.
pub const CATCH_UP_WAIT: Duration = Duration::from_secs(3);

/// How long a change of metadata waits for its commit.
pub const COORDINATE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the creation of a topic waits for brokers that have not registered yet.
pub const REGISTRATION_WAIT: Duration = Duration::from_secs(5);

/// How long a broker looks for a leader to pass a request on to.
pub const FORWARD_LEADER_WAIT: Duration = Duration::from_secs(3);

/// How long whoever asked for a leader waits for it to lead; a hand-over takes an election at most.
pub const HAND_OVER_WAIT: Duration = Duration::from_secs(3);

/// How long a request that is passed on may take, all told.
pub const FORWARD_TIMEOUT: Duration = Duration::from_secs(10);

/// How long an OffsetFetch waits for a coordinator elsewhere. Its member's heartbeats wait behind it.
pub const OFFSET_FETCH_FORWARD_WAIT: Duration = Duration::from_secs(1);

/// How long a heartbeat is held. Less than [`FORWARD_TIMEOUT`]: the coordinator may be another broker.
pub const HEARTBEAT_HOLD_MAX: Duration = Duration::from_secs(5);

/// How long another broker may take to say how far partitions are committed, for metrics: else it is left out.
pub const ENDS_WAIT: Duration = Duration::from_secs(1);

/// Groups that are too many for a metric each, and whose lag is told all the same, as a sum.
pub const OTHER_LAGS_MAX: usize = 1000;

/// Partitions that are asked how far they are committed, for the lag of groups in metrics.
pub const ENDS_MAX: usize = 1000;

/// For so long at least a request of Kafka's clients may wait for a leader, though it says less.
pub const ELECTION_PATIENCE: Duration = Duration::from_secs(5);

/// Requests of one Kafka connection that are taken and not yet answered. Kafka's clients keep five.
pub const KAFKA_PIPELINE_MAX: usize = 64;

/// KiB of Kafka requests larger than a small buffer that are being received or served, all connections together. Fits
/// the largest request twice.
pub const KAFKA_FRAME_KIBIBYTES_MAX: usize = 256 << 10;

/// How long a gRPC client that came to a Kafka port may take to read that it is wrong there.
pub const WRONG_DOOR_WAIT: Duration = Duration::from_secs(1);

/// Clients at the wrong port try again and again: of each port one line in this time.
pub const WRONG_DOOR_LINE_EVERY: Duration = Duration::from_secs(60);

/// Clients that ask for what there is not try again and again: about each one line in this time.
pub const REPEATED_LINE_EVERY: Duration = Duration::from_secs(60);

/// A Kafka request that was begun and of which nothing more comes for this long ends its connection.
pub const KAFKA_FRAME_TIMEOUT: Duration = Duration::from_secs(60);

/// A Kafka client that reads nothing of an answer for this long is gone.
pub const KAFKA_WRITE_TIMEOUT: Duration = Duration::from_secs(60);

/// Log lines a second about Kafka connections that had to be closed: whoever sends garbage is not to fill the disk.
pub const KAFKA_CLOSE_LINES_PER_SECOND: u32 = 10;

/// The least that a Kafka produce waits for its quorum: some clients send no timeout.
pub const KAFKA_PRODUCE_TIMEOUT_MIN: Duration = Duration::from_millis(100);

/// Batches up to this size are copied out of their request, so that a small batch does not keep a large one in memory.
pub const KAFKA_COPIED_BATCH_BYTES: usize = 4 << 10;

/// What one Kafka fetch is given at most, over all partitions, whatever it asks for. A single batch may be larger.
pub const KAFKA_FETCH_BYTES_MAX: u64 = 64 << 20;

/// Fetch sessions at once, of all Kafka connections together. As Kafka's `max.incremental.fetch.session.cache.slots`.
pub const KAFKA_SESSIONS_MAX: usize = 1000;

/// Fetch sessions that one connection began: consumers have one. A further one takes the oldest one's place.
pub const KAFKA_SESSIONS_PER_CONNECTION_MAX: usize = 4;

/// What one fetch session may take in memory: some ten thousand partitions. Larger fetches have no session.
pub const KAFKA_SESSION_BYTES_MAX: usize = 4 << 20;

/// What all fetch sessions together may take in memory.
pub const KAFKA_SESSIONS_BYTES_MAX: usize = 64 << 20;

/// A fetch session that was not used for this long gives its place to a new one; one that is older than this, to a
/// larger one. As in Kafka.
pub const KAFKA_SESSION_REST: Duration = Duration::from_secs(120);

/// Requests that wait for one group coordinator. Beyond: `COORDINATOR_LOAD_IN_PROGRESS`.
pub const GROUP_REQUESTS_MAX: usize = 4096;

/// A group coordinator that could not go on begins anew after this.
pub const GROUP_RESTART_PAUSE: Duration = Duration::from_millis(200);

/// What a new group coordinator reads of its log at once.
pub const GROUP_LOAD_BYTES: u64 = 4 << 20;

/// Connections to the gRPC listener at once, peers' and clients', and to all Kafka listeners together; further ones are closed.
/// This is the default: fewer descriptors lower it, and `--max-connections` raises it (`capacity.rs`).
pub const CONNECTIONS_MAX: usize = 2048;

/// How often the disk is asked whether it goes on, while nobody syncs anything. One that hangs is asked after twice this at the
/// latest, and known to hang 2 s later.
pub const DISK_PROBE_INTERVAL: Duration = Duration::from_millis(500);

/// How long the listener rests when no connection can be accepted (no descriptors).
pub const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// HTTP/2 streams of one connection at once. Clients count on no fewer: they keep 200 subscriptions open on one.
pub const STREAMS_PER_CONNECTION_MAX: u32 = 256;

/// Threads for the few calls from sockets that block on the disk (identities).
pub const BLOCKING_THREADS_MAX: usize = 8;

/// How often a quiet client's connection is pinged.
pub const SERVER_PING_INTERVAL: Duration = Duration::from_secs(10);

/// A client that does not answer a ping for this long is gone.
pub const SERVER_PING_TIMEOUT: Duration = Duration::from_secs(10);

/// News that may wait for the pulse's thread.
pub const PULSE_NEWS_MAX: usize = 16_384;

/// How long a client of the native API waits for a leader that does not know yet how much is committed.
pub const NEW_LEADER_WAIT: Duration = Duration::from_secs(10);

/// A shard's turn that takes this long is logged.
pub const SLOW_TURN: Duration = Duration::from_millis(500);

/// A sync that takes this long is logged.
pub const SLOW_SYNC: Duration = Duration::from_secs(1);

/// What a stop waits beyond the shards' own limit for handing leadership over, for their last word.
pub const DRAIN_SLACK: Duration = Duration::from_millis(500);

/// How long open connections may take to end when the process stops.
pub const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

const _: () = assert!(INBOX_SLOTS.is_power_of_two() && INBOX_SLOTS >= 64);
const _: () = assert!(INBOX_QUEUED_BY_CLIENTS_MAX < INBOX_QUEUED_MAX && INBOX_QUEUED_MAX < INBOX_SLOTS);
const _: () = assert!(KAFKA_SESSION_BYTES_MAX <= KAFKA_SESSIONS_BYTES_MAX);
const _: () = assert!(INBOX_BYTES_MAX >= raftline_proto::limits::MESSAGE_BYTES_MAX);

/// The largest body of an HTTP request. A schema has up to 1 MiB, and may need twice that in JSON.
pub const HTTP_BODY_BYTES_MAX: usize = 4 << 20;

/// The largest head of one.
pub const HTTP_HEADER_BYTES_MAX: usize = 64 << 10;

/// How long a head may take to arrive, and a connection without a request may stay.
pub const HTTP_HEADER_TIMEOUT: Duration = Duration::from_secs(60);

/// As [`CONNECTION_IDLE_MIN`]: HTTP clients connect again by themselves, and health is asked for here.
pub const HTTP_IDLE_MIN: Duration = Duration::from_secs(1);

/// How long a body may take to arrive and a request to be answered.
pub const HTTP_REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a client of the HTTP door may take nothing of its answer.
pub const HTTP_WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// Schemas that are read or compared at once.
pub const SCHEMA_READERS: usize = 2;
