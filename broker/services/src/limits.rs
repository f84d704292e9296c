//! The sizes, counts and timeouts that this crate enforces. The memory budgets that `budget_sizes.rs` names are
//! defaults, which `--memory` scales.

pub(crate) use raftline_common::limits::READ_BYTES_HELD_MAX;
pub(crate) use raftline_engine::limits::{INBOX_BYTES_MAX, PRODUCE_KIBIBYTES_MAX, TAIL_BYTES_MAX};
pub use raftline_peer::limits::{FORWARD_TIMEOUT, PEER_BULK_BYTES_MAX, PEER_CONTROL_BYTES_MAX};
use std::ops::RangeInclusive;
use std::time::Duration;

/// How often a broker fetches the metadata from another broker while its own metadata replica is offline after a
/// failure.
pub const REMOTE_METADATA_INTERVAL: Duration = Duration::from_secs(1);

/// The minimum time between two fetches of the metadata by a broker whose own metadata replica is offline after a
/// failure.
pub const REMOTE_METADATA_PAUSE: Duration = Duration::from_millis(50);

/// The memory that is divided among all subscription streams to set the size limit of their replies. Actual use can be
/// double, because a stream whose client does not read holds two replies.
pub const SUBSCRIBED_BYTES: u64 = 32 << 20;

/// The smallest size limit of a subscription's reply, however many subscriptions exist. One batch always fits.
pub const SUBSCRIPTION_BYTES_MIN: u64 = 16 << 10;

/// When a listener is at its connection limit, a connection that has been idle this long is closed to admit a new one.
pub const CONNECTION_IDLE_MIN: Duration = Duration::from_secs(30);

/// How long after startup a broker delays clients while it catches up on the metadata. This is longer than an election.
/// A broker that finds no majority then serves the metadata that it has.
pub const CATCH_UP_WAIT: Duration = Duration::from_secs(3);

/// How long a broker waits for a leader to be elected, when it must forward a request to that leader.
pub const FORWARD_LEADER_WAIT: Duration = Duration::from_secs(3);

/// How long a leadership transfer waits for the new leader. A transfer takes at most one election.
pub const LEADERSHIP_TRANSFER_WAIT: Duration = Duration::from_secs(3);

/// How long metrics wait for another broker's high watermarks before omitting them.
pub const ENDS_WAIT: Duration = Duration::from_secs(1);

/// The maximum partitions whose high watermark is queried for consumer lag metrics.
pub const ENDS_MAX: usize = 1000;

/// The maximum KiB of Kafka requests being received or served, over all connections. Requests that fit a small buffer
/// are not counted. The largest request fits twice.
pub const KAFKA_FRAME_KIBIBYTES_MAX: usize = 256 << 10;

/// The minimum time between log lines about the same unsupported or unavailable request, which clients retry
/// constantly.
pub const REPEATED_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// A Kafka connection is closed if a partly received request makes no progress for this long.
pub const KAFKA_FRAME_TIMEOUT: Duration = Duration::from_secs(60);

/// The maximum requests queued for one state machine. Further requests get a retriable error.
pub const MACHINE_REQUESTS_MAX: usize = 4096;

/// The most requests that a state machine handles before it looks at its log again.
pub(crate) const MACHINE_REQUESTS_AT_ONCE: usize = 256;

/// How long a state machine handles requests before the other machines of its thread get a turn.
pub(crate) const MACHINE_TIME_SLICE: Duration = Duration::from_millis(10);

/// How long one step of a state machine may take before the broker's health reports it.
pub(crate) const MACHINE_STALL_TIME: Duration = Duration::from_secs(5);

/// How long a state machine may load without a break before it counts as stopped. Every replica loads briefly when it
/// starts or after a burst of writes, which is no reason to move its leadership.
pub(crate) const MACHINE_LOAD_TIME: Duration = Duration::from_secs(1);

/// The pause between two searches for transactions that a restore or an unsafe recovery has left open.
pub(crate) const ORPHAN_CHECK_PAUSE: Duration = Duration::from_millis(500);

/// The most threads in one pool of state machines. A pool has one for every two cores.
pub(crate) const MACHINE_THREADS_MAX: usize = 8;

/// How long an application may take to freeze its state. Another leader would need just as long, so a short limit would
/// only pass the leadership around.
pub(crate) const SNAPSHOT_STALL_TIME: Duration = Duration::from_secs(60);

/// The memory for the large commands and queries that wait for one replica of an application.
pub(crate) const APPLICATION_QUEUED_BYTES: usize = 32 << 20;

/// The size up to which [`MACHINE_REQUESTS_MAX`] alone bounds the requests for an application.
pub(crate) const APPLICATION_SMALL_BYTES: usize = 2 << 10;

/// How long an application's state machine waits for a thread before another one is started.
pub(crate) const APPLICATION_THREAD_WAIT: Duration = Duration::from_millis(20);

/// The most threads for applications' state machines, and so the most replicas that can be blocked at once.
pub(crate) const APPLICATION_THREADS_MAX: usize = 512;

/// The interval at which a broker looks for applications' replicas that have stopped.
pub(crate) const APPLICATION_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// How long a request to a table waits for a leader and for its answer, as in etcd.
pub const TABLE_REQUEST_TIMEOUT: Duration = Duration::from_secs(7);

/// The longest wait for a request that has reached a table's replica, if its client has set so late a deadline.
pub(crate) const TABLE_ANSWER_WAIT_MAX: Duration = Duration::from_secs(60);

/// The interval at which a leader checks whether its region must be split.
pub(crate) const REGION_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The pause before a deletion of records is sent to a busy partition again.
pub(crate) const DELETION_RETRY_PAUSE: Duration = Duration::from_millis(25);

/// The pause before a split continues after a failed step.
pub(crate) const SPLIT_PAUSE: Duration = Duration::from_millis(100);

/// The size of the replies that may wait for an earlier step of their pipeline, above which later steps are not sent.
pub(crate) const REDIS_HELD_REPLY_BYTES: usize = 1 << 20;

/// The size at which a request to a region takes no further steps of its pipeline.
pub(crate) const REDIS_REQUEST_BYTES: usize = 1 << 20;

/// The size of a table's answer that needs no reservation, because the request itself takes more memory.
pub(crate) const TABLE_UNRESERVED_BYTES: usize = 1 << 10;

/// The memory that is reserved for a table's answer whose size is unknown, and probably small.
pub(crate) const TABLE_SMALL_GUESS_BYTES: usize = 32 << 10;

/// The same for an answer that is probably large. A good guess saves a second execution of the request.
pub(crate) const TABLE_LARGE_GUESS_BYTES: usize = 2 << 20;

/// How long a request to a table waits for the memory of its answer.
pub(crate) const TABLE_MEMORY_WAIT: Duration = Duration::from_secs(60);

/// The memory for large answers of tables that other brokers have asked for.
pub(crate) const FORWARDED_ANSWERS_BYTES: u32 = 128 << 20;

/// How long a forwarded request waits for [`FORWARDED_ANSWERS_BYTES`], before its sender must repeat it.
pub(crate) const FORWARDED_MEMORY_WAIT: Duration = Duration::from_secs(2);

/// The memory that the waiting polls of etcd watches divide among themselves, for events that are sent unannounced.
pub(crate) const POLLED_EVENTS_BYTES: usize = 16 << 20;

/// The size from which identical unread responses of tables are stored once.
pub const SHARED_RESPONSE_BYTES_MIN: usize = 64 << 10;

/// The memory for the large unread responses that etcd's clients share.
pub(crate) const ETCD_RESPONSES_KIBIBYTES: usize = 64 << 10;

/// The most etcd watches and election observers on one broker.
pub(crate) const WATCHES_MAX: usize = 250_000;

/// The part of [`WATCHES_MAX`] that one user may hold while ACLs are enforced.
pub(crate) const WATCHES_SHARE: usize = 200_000;

/// The memory for the keys of etcd watches, beyond a short key for each.
pub(crate) const WATCH_KEYS_BYTES: usize = 32 << 20;

/// The size limit of the messages that one Redis subscriber has not read. It is disconnected above that.
pub(crate) const SUBSCRIBER_BACKLOG_BYTES_MAX: usize = 32 << 20;

/// The memory for the unread messages of all subscribers. A message's payload counts once.
pub(crate) const SUBSCRIBER_BACKLOGS_BYTES: usize = 128 << 20;

/// The size limit of a subscriber's unread messages while [`SUBSCRIBER_BACKLOGS_BYTES`] is used up.
pub(crate) const SUBSCRIBER_BACKLOG_BYTES_MIN: usize = 256 << 10;

/// The number of consecutive polls after which a feed without clients is closed.
pub(crate) const FEED_IDLE_POLLS: u32 = 10;

/// The memory for large Redis commands and transactions that are arriving or being served.
pub const REDIS_COMMANDS_BYTES: usize = 256 << 20;

/// The part of [`REDIS_COMMANDS_BYTES`] that one connection reserves, which fits the largest transaction.
pub const REDIS_INPUT_BYTES_MAX: usize = 16 << 20;

/// The memory for open Redis transactions and incomplete commands, counted by their current size.
pub(crate) const REDIS_BUFFERS_BYTES: usize = 128 << 20;

/// The memory for replies that Redis clients have not read yet, beyond a small allowance per connection.
pub const REDIS_REPLIES_KIBIBYTES: usize = 256 << 10;

/// How long a gRPC request waits for a new leader to learn its commit index.
pub const NEW_LEADER_WAIT: Duration = Duration::from_secs(10);

/// The maximum size of an HTTP request body. A schema has up to 1 MiB, which may double when escaped as JSON.
pub const HTTP_BODY_BYTES_MAX: usize = 4 << 20;

/// When the HTTP listener is at its connection limit, a connection that has been idle this long is closed to admit a
/// new one. The time is short because HTTP clients simply reconnect, and idle connections must not lock out health
/// checks.
pub const HTTP_IDLE_MIN: Duration = Duration::from_secs(1);

/// The most bytes of referenced schemas that are inlined into one response.
pub(crate) const RESOLVED_REFERENCES_BYTES_MAX: usize = 4 << 20;

/// The maximum schemas that are parsed or compared concurrently.
pub const SCHEMA_READERS: usize = 2;

/// The number of threads that validate compressed batches: half of the cores, within this range.
pub const VALIDATION_THREADS: RangeInclusive<usize> = 2..=8;

/// The base decompression budget of a produce request, in decompressed bytes. Once the budget is used up, the remaining
/// compressed batches get a retriable error.
pub const DECOMPRESSED_BYTES_BASE: usize = 64 << 20;

/// Every compressed byte of a produce request adds this many bytes to its decompression budget, so ordinary compression
/// ratios never exhaust it.
pub const DECOMPRESSED_BYTES_PER_BYTE: usize = 16;

/// The most decompressed bytes of one request that are validated on the connection's own thread, which takes about a
/// millisecond. It fits a full batch of librdkafka. Avoiding the thread pool saves two thread switches.
pub const INLINE_DECOMPRESSED_BYTES: usize = 1 << 20;

/// Each byte of a gzip or zstd batch counts as at least this many of `INLINE_DECOMPRESSED_BYTES`. A few bytes can make
/// these decoders build their tables again without any output.
pub const INLINE_TABLE_CODEC_WEIGHT: usize = 16;

/// Each batch counts as at least this many of `INLINE_DECOMPRESSED_BYTES`, for the cost of setting up a decompressor.
pub const INLINE_SETUP_BYTES: usize = 4 << 10;

/// One principal's smallest share of the memory for Kafka requests: one request of the maximum size.
pub const KAFKA_FRAMES_SHARE_BYTES: usize = 100 << 20;

/// The memory for gRPC messages that are arriving or waiting to be served, over all connections.
pub const GRPC_MESSAGES_BYTES: usize = 256 << 20;

/// The bytes that a gRPC connection may always buffer for request handlers that have not read them yet.
pub const READ_AHEAD_STEP_BYTES: usize = 1 << 20;

/// The memory that all gRPC connections share for buffering unread request data beyond their first
/// `READ_AHEAD_STEP_BYTES`.
pub const READ_AHEAD_BYTES: usize = 128 << 20;

/// The memory for the bodies of HTTP requests, over all connections.
pub const HTTP_BODIES_BYTES: usize = 64 << 20;

/// The memory for responses that are being built or are unread, over all connections and APIs.
pub const RESPONSES_BYTES: usize = 256 << 20;

/// One connection's share of [`RESPONSES_BYTES`]. A single response may be larger.
pub const RESPONSES_SHARE_BYTES: usize = 64 << 20;

/// The largest response that can use its connection's allowance.
pub const SMALL_RESPONSE_BYTES_MAX: usize = 64 << 10;

/// The memory that each connection has for small responses, outside [`RESPONSES_BYTES`].
pub const RESPONSE_ALLOWANCE_BYTES: usize = 128 << 10;

/// The unread responses of a Kafka connection above which its next request needs free response memory.
pub(crate) const RESPONSE_BACKLOG_BYTES: usize = 4 << 20;

/// The estimated memory for one list element of a request: its decoded form, its copies, and its result.
pub(crate) const LIST_ELEMENT_BYTES: usize = 512;

/// The estimated number of copies of a topic's name for each of its partitions in a request.
pub(crate) const LIST_NAME_COPIES: usize = 4;

/// Lists that need at most this much memory are not counted against a budget.
pub(crate) const UNCOUNTED_LISTS_BYTES_MAX: usize = 512 << 10;

/// Lists that need more memory than this use [`LONG_LISTS_BYTES`], so that they do not delay ordinary requests.
pub(crate) const ORDINARY_LISTS_BYTES_MAX: usize = 8 << 20;

/// The memory for the lists of ordinary requests. One principal may hold half while ACLs are enforced.
pub(crate) const ORDINARY_LISTS_BYTES: usize = 128 << 20;

/// The memory for the lists of unusually long requests.
pub(crate) const LONG_LISTS_BYTES: usize = 224 << 20;

/// The longest that a consumer's wait stays registered with a partition before it is renewed. A renewal also makes a
/// follower report its readers again, so this is shorter than the time for which a leader remembers them.
pub(crate) const FETCH_WAIT_LIFETIME: Duration = Duration::from_secs(40);

/// The shortest time for which a fetch of several partitions waits for the bucket, while it has no records at all.
pub(crate) const REMOTE_FETCH_WAIT_MIN: Duration = Duration::from_millis(500);

/// How long a read or a search of the bucket may take. It is shorter than a forwarded request's timeout.
pub(crate) const REMOTE_READ_TIMEOUT: Duration = Duration::from_secs(8);

/// The delay of the error after a failed read of the bucket, which keeps a caller from retrying in a busy loop.
pub(crate) const REMOTE_FAILURE_PAUSE: Duration = Duration::from_millis(100);

/// How often a read of both tiers starts over because the local start offset has moved.
pub(crate) const REMOTE_ATTEMPTS_MAX: usize = 8;

/// The memory for the lists of fetches.
pub(crate) const FETCH_LISTS_BYTES: usize = 256 << 20;

/// The most memory for the lists of one request, which is also one principal's share of [`LONG_LISTS_BYTES`].
pub(crate) const LISTS_BYTES_MAX: usize = 192 << 20;

/// The most descriptions or listings that one kind of coordinator builds at a time. Their size is known only afterwards.
pub const DESCRIPTIONS_AT_ONCE: usize = 8;

/// A fetch of more committed offsets than this counts against [`DESCRIPTIONS_AT_ONCE`].
pub(crate) const SMALL_OFFSET_FETCH_MAX: usize = 64;

/// The most states and types by which one request filters the list of groups. Each is compared with every group.
pub const GROUP_FILTERS_MAX: usize = 64;

/// In the queue for response memory, this many bytes count as arriving one microsecond later.
pub(crate) const RESPONSE_QUEUE_BYTES_PER_MICROSECOND: usize = 4;

/// While response memory is short, a connection with unread responses is closed if it takes this long to read
/// [`RESPONSE_READ_BYTES_MIN`].
pub(crate) const RESPONSE_STALL_TIME: Duration = Duration::from_secs(2);

/// The fewest bytes that count as progress in reading responses.
pub(crate) const RESPONSE_READ_BYTES_MIN: usize = 128 << 10;

/// While response memory is short, a connection is closed if one of its responses has been unread for this long.
pub(crate) const RESPONSE_UNREAD_TIME_MAX: Duration = Duration::from_secs(20);

/// How often the broker looks for stalled connections while response memory is short.
pub(crate) const RESPONSE_STALL_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Beyond its connection limit, each API has a reserve for connections that have not authenticated yet: a quarter of
/// that limit, clamped to this range.
pub const PENDING_RESERVE: RangeInclusive<usize> = 16..=1024;

/// When that reserve is used up, a new connection evicts an unauthenticated one that has been silent for this long.
pub const PENDING_SILENCE_MIN: Duration = Duration::from_secs(5);

/// The unauthenticated connections per address and listener from which that address may not use the reserve.
/// `--max-connections-per-address` overrides it.
pub const UNPROVEN_CONNECTIONS_MAX: u32 = 128;

/// The lowest limit on unauthenticated connections per address. Another broker must be able to open all of its
/// connections at once.
pub const UNPROVEN_CONNECTIONS_MIN: u32 = 16;

/// The number of threads that run PBKDF2 concurrently.
pub const PASSWORD_THREADS: usize = 1;

/// The maximum verified passwords that are cached to avoid PBKDF2.
pub const PASSWORDS_CACHED_MAX: usize = 10_000;

/// The number of counters of failed logins. Each client address is mapped to one counter by a hash that clients cannot
/// predict.
pub const LOGIN_QUEUES: usize = 4096;

/// The response delay after an address's first failed login. It doubles with each further failure.
pub const LOGIN_DELAY_MIN: Duration = Duration::from_millis(100);

/// The longest response delay after a failed login. It is still within clients' timeouts.
pub const LOGIN_DELAY_MAX: Duration = Duration::from_secs(1);

/// The pause after a failure before the address's next login is checked. This allows ten guesses per second, however
/// many connections the address has.
pub const LOGIN_PAUSE: Duration = Duration::from_millis(100);

/// How long after its last failure an address's failure count is reset.
pub const LOGIN_FAILURES_EXPIRY: Duration = Duration::from_secs(60);

/// A login that has waited this long to be checked gets a retriable error.
pub const LOGIN_WAIT_MAX: Duration = Duration::from_secs(5);

/// How long the gRPC and etcd APIs accept the tokens that they issue after a login, unless the configured session
/// lifetime is shorter.
pub const TICKET_LIFETIME: Duration = Duration::from_secs(3600);

/// The feature level from which every broker verifies the signed tokens of etcd's clients.
pub const CLUSTER_TOKENS_LEVEL: u32 = 18;

/// The first pause between two checks of a table's replicas. It doubles up to [`REPLICA_POLL_PAUSE_MAX`].
pub const REPLICA_POLL_PAUSE_MIN: Duration = Duration::from_millis(2);

/// The longest pause between two checks of a table's replicas.
pub const REPLICA_POLL_PAUSE_MAX: Duration = Duration::from_millis(100);

/// How long etcd's `Defragment` waits for the compaction.
pub const COMPACTION_WAIT_MAX: Duration = Duration::from_secs(600);

/// The maximum cached authorisation decisions. A full cache is cleared.
pub const DECISIONS_MAX: usize = 100_000;

/// The maximum distinct sets of users' groups in the cached authorisation decisions. A set takes up to 18 KiB.
pub const DECISION_GROUP_SETS_MAX: usize = 1024;

/// The feature level from which the controller takes commands on the stream of machine calls.
pub(crate) const STREAMED_COMMANDS_LEVEL: u32 = 18;

/// The most items of one request's list that are in progress together.
pub(crate) const LIST_ITEMS_AT_ONCE: usize = 512;

/// The most such items of all requests, besides each request's first. It leaves half of the controller's queue, and
/// most of a shard's inbox, to other requests.
pub(crate) const LIST_SLOTS: usize = raftline_shard::limits::PARKED_COMMANDS_MAX / 2;

/// The unused quota that a new or idle client may spend at once, measured as time at the quota's rate. It equals
/// Kafka's window.
pub const QUOTA_BURST: Duration = Duration::from_secs(10);

/// The size of a fetch response under a quota, measured as time at the quota's rate.
pub(crate) const QUOTA_FETCH_TIME: Duration = Duration::from_millis(250);

/// The shortest time between two searches for the token buckets of idle clients.
pub(crate) const QUOTA_SWEEP_INTERVAL: Duration = Duration::from_millis(500);

/// The longest single throttle of a client. Any excess usage that remains counts toward its next throttle.
pub const THROTTLE_MAX: Duration = Duration::from_secs(3600);

/// The maximum clients whose quota usage is tracked individually. Further clients share one bucket.
pub const QUOTA_BUCKETS_MAX: usize = 100_000;

/// A connection that the connection rate limit would delay for longer is closed (KIP-612).
pub const CONNECTION_WAIT_MAX: Duration = Duration::from_secs(1);

/// The maximum events queued for the audit topic. Denials and failures may take a quarter of the queue.
pub const AUDIT_QUEUE_MAX: usize = 10_000;

/// The size at which an audit event's details are truncated.
pub const AUDIT_DETAILS_BYTES_MAX: usize = 8 << 10;

/// The maximum audit events in one append.
pub const AUDIT_BATCH_MAX: usize = 100;

/// How long the response to a change waits for its audit event to commit.
pub const AUDIT_WAIT: Duration = Duration::from_secs(1);

/// The minimum time between identical denials in the audit log, so that repeats cannot crowd out other denials.
pub const SAME_REFUSAL_EVERY: Duration = Duration::from_secs(600);

/// The maximum denials audited per minute for one principal at one address.
pub const REFUSALS_PER_CLIENT_MAX: usize = 10;

/// The maximum number of failed changes that are audited per minute, for one principal at one address. A failed change
/// is one that the client had permission to make.
pub const FAILURES_PER_CLIENT_MAX: usize = 50;

/// The limit on audited denials or failures for all clients together, as a multiple of the limit for one client.
pub const REFUSAL_SHARES: usize = 10;

/// The maximum number of open console pages with live updates. A quarter of this number is reserved for users who may
/// describe the cluster.
pub const STREAMS_MAX: usize = 64;

/// The maximum rows of a list in one response.
pub const ROWS_MAX: usize = 100;

/// The timeout for another broker's answer to a query about its state. It is short so that the console shows a hung
/// broker as down within three seconds.
pub const INQUIRY_WAIT: Duration = Duration::from_millis(800);

/// How long a request waits for its transaction coordinator, including an election and the previous transaction's
/// markers.
pub const TRANSACTION_REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a request to a share coordinator, or to another partition's leader, is retried.
pub const SHARE_REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a share group's fetch or acknowledgement waits for its commit. It outlasts an election.
pub const SHARE_COMMIT_WAIT: Duration = Duration::from_secs(10);

/// How late a share group member's heartbeat may be before other members also read its partitions.
pub const SHARE_HEARTBEAT_GRACE: Duration = Duration::from_secs(2);

/// How long a heartbeat waits for the start offsets of newly assigned partitions.
pub const SHARE_PREPARE_WAIT: Duration = Duration::from_secs(3);

/// How long a request waits for information about share groups that it can do without.
pub const SHARE_LOOKUP_WAIT: Duration = Duration::from_secs(1);

/// The longest heartbeat interval of a member that has subscribed to a topic that does not exist yet.
pub const SHARE_TOPIC_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The most partitions or share groups that one request asks about at the same time.
pub const SHARE_CALLS_AT_ONCE: usize = 64;

/// The most pairs of share group and partition that one broker serves.
pub const SHARE_QUEUES_MAX: usize = 20_000;

/// The size of one read of a queue. The queue keeps the results of up to four reads in memory.
pub const SHARE_READ_BYTES: usize = 512 << 10;

/// The total size of one read of each queue. With many queues, this limits reads more than [`SHARE_READ_BYTES`].
pub const SHARE_CACHE_BYTES: usize = 32 << 20;

/// The records that may wait for their first due time in all of a broker's queues together, at about 130 bytes each.
/// Further ones count towards their group's limit of unfinished records.
pub const SHARE_SCHEDULED_RECORDS: usize = 1_000_000;

/// How long a queue's read waits for new records.
pub const SHARE_READ_WAIT: Duration = Duration::from_secs(10);

/// The pause before a queue repeats a failed read or write.
pub const SHARE_RETRY_PAUSE: Duration = Duration::from_millis(50);

/// The pause before a queue tries again to write dead letters.
pub const DEAD_LETTER_PAUSE: Duration = Duration::from_secs(1);

/// How long a broker pauses a worker at another broker's request, unless that request is repeated.
pub const SHARE_PAUSE_TIME: Duration = Duration::from_secs(4);

/// How often a broker repeats its request to pause a worker, and how long it keeps a pause that it no longer needs.
pub const SHARE_PAUSE_INTERVAL: Duration = Duration::from_millis(500);

/// The longest time for which a worker gets no records because a suspect waits for it to finish its others.
pub const SHARE_DRAIN_TIME_MAX: Duration = Duration::from_secs(30);

/// The time without consumers after which a queue stops.
pub const SHARE_IDLE_TIME: Duration = Duration::from_secs(60);

/// The shortest interval between two checks of all queues against the metadata.
pub const SHARE_SUPERVISION_PAUSE: Duration = Duration::from_millis(10);

/// The shortest interval between two warnings about one share group.
pub const SHARE_WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The copies of the bucket's records after which a response takes no further partition from the bucket.
pub(crate) const REMOTE_COPY_BYTES_MAX: usize = 2 << 20;
