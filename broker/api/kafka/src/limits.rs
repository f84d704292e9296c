//! The sizes, counts and timeouts that this crate enforces.

pub(crate) use raftline_common::limits::REGISTRATION_WAIT;
pub(crate) use raftline_listener::limits::{
    FETCH_WAIT_MAX, LOGIN_MESSAGE_BYTES_MAX, PRODUCE_TIMEOUT_MAX, PROTOCOL_MISMATCH_WAIT,
};
pub(crate) use raftline_services::limits::{KAFKA_FRAME_TIMEOUT, REPEATED_LOG_INTERVAL};
use std::time::Duration;

/// The maximum partitions in one DescribeTopicPartitions response, like Kafka's `max.request.partition.size.limit`.
pub const PARTITIONS_PER_PAGE_MAX: usize = 2000;

/// How long a forwarded OffsetFetch waits for the group coordinator on another broker. The wait is short, because it
/// delays the consumer's heartbeats on the same connection.
pub const OFFSET_FETCH_FORWARD_WAIT: Duration = Duration::from_secs(1);

/// The minimum time that a Kafka request may wait for a leader, even if its own timeout is shorter.
pub const LEADER_WAIT_MIN: Duration = Duration::from_secs(5);

/// The maximum unanswered requests on one Kafka connection. Kafka's clients send up to five.
pub const KAFKA_PIPELINE_MAX: usize = 64;

/// A Kafka connection is closed if its client reads nothing of a response for this long.
pub const KAFKA_WRITE_TIMEOUT: Duration = Duration::from_secs(60);

/// After a write has taken this long, even a small response counts as unread.
pub(crate) const BLOCKED_WRITE_TIME: Duration = Duration::from_secs(1);

/// The maximum log lines per second about closed Kafka connections, so that a client sending garbage cannot fill the
/// disk.
pub const KAFKA_CLOSE_LINES_PER_SECOND: u32 = 10;

/// The minimum time that a Kafka produce waits for its commit. Some clients send no timeout.
pub const KAFKA_PRODUCE_TIMEOUT_MIN: Duration = Duration::from_millis(100);

/// The maximum size of one Kafka fetch response, whatever the client requests. A single batch may be larger.
pub const KAFKA_FETCH_BYTES_MAX: u64 = 64 << 20;

/// The maximum encoded size of a response other than those of Produce and the fetches.
pub const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// The memory that is reserved for each encoded byte while a response is built, for its structures and its encoding.
pub(crate) const RESPONSE_BUILD_FACTOR: usize = 3;

/// The longest wait of a fetch with long lists while memory for such lists is short. It is Kafka's default wait.
pub(crate) const CROWDED_FETCH_WAIT_MS: i32 = 500;

/// The maximum fetch sessions over all connections, like Kafka's `max.incremental.fetch.session.cache.slots`.
pub const KAFKA_SESSIONS_MAX: usize = 1000;

/// The maximum fetch sessions created by one connection; a consumer needs one. A further session evicts the oldest.
pub const KAFKA_SESSIONS_PER_CONNECTION_MAX: usize = 4;

/// The maximum memory of one fetch session, enough for tens of thousands of partitions. Larger fetches get no session.
pub const KAFKA_SESSION_BYTES_MAX: usize = 4 << 20;

/// The maximum memory of all fetch sessions together.
pub const KAFKA_SESSIONS_BYTES_MAX: usize = 64 << 20;

/// The age at which a fetch session can be evicted, as in Kafka. A new session may evict a session that was unused for
/// this long, or a smaller session that was created this long ago.
pub const KAFKA_SESSION_EVICTION_AGE: Duration = Duration::from_secs(120);

/// The maximum memory of the waits that all connections keep between their Fetch requests. Beyond it, the connections
/// that have not fetched for the longest time lose their waits.
pub(crate) const KEPT_WAITS_BYTES_MAX: usize = 64 << 20;

/// The maximum memory of the waits that one connection keeps, enough for the largest fetch session.
pub(crate) const CONNECTION_WAITS_BYTES_MAX: usize = 16 << 20;

/// After a Kafka request larger than this, the connection replaces its receive buffer, which would otherwise stay that
/// large.
pub const KAFKA_BUFFER_KEPT_BYTES_MAX: usize = 2 << 20;

/// How often a connection that waits for its next request frees its receive buffer. A busy connection allocates a new
/// one, which is cheaper than restarting a timer for every request.
pub(crate) const KAFKA_BUFFER_KEPT_TIME: Duration = Duration::from_secs(1);

/// The size of an idle connection's receive buffer. It fits a heartbeat.
pub(crate) const KAFKA_IDLE_BUFFER_BYTES: usize = 512;

// A principal's share must fit the largest request. The services do not depend on the crate that defines its size.
const _: () = assert!(
    raftline_services::limits::KAFKA_FRAMES_SHARE_BYTES
        == raftline_kafka::limits::FRAME_BYTES_MAX as usize
);

/// The maximum number of Kafka requests before a client has authenticated. It allows two ApiVersions requests, the SASL
/// handshake, two SCRAM steps, and a few more.
pub const LOGIN_REQUESTS_MAX: u32 = 8;

/// The longest that a Kafka connection is paused for exceeding a quota. If its throttle time is longer, the connection
/// is closed after this time, since its client has timed out by then.
pub const MUTE_MAX: Duration = Duration::from_secs(60);

const _: () = assert!(KAFKA_SESSION_BYTES_MAX <= KAFKA_SESSIONS_BYTES_MAX);

/// The most share sessions of Kafka clients on one broker. Each share consumer needs one.
pub const SHARE_SESSIONS_MAX: usize = 4096;

/// The most partitions in one share session.
pub const SHARE_SESSION_PARTITIONS_MAX: usize = 16_384;
