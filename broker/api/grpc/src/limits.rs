//! The sizes, counts and timeouts that this crate enforces.

pub(crate) use raftline_listener::limits::{
    FETCH_WAIT_MAX, PRODUCE_TIMEOUT_MAX, UNCOUNTED_BYTES_MAX,
};
use raftline_proto::resp::request::COMMAND_BYTES_MAX;
pub(crate) use raftline_services::limits::{ENDS_MAX, KAFKA_FRAME_TIMEOUT};
use std::time::Duration;

/// The maximum number of requests on one produce stream that may wait for their commit. At this limit, the broker stops
/// reading the stream.
pub const PRODUCE_IN_FLIGHT_MAX: usize = 4096;

/// The default time that a produce waits for its commit.
pub const PRODUCE_TIMEOUT: Duration = Duration::from_secs(30);

/// The size limit of a fetch reply if the request sets none.
pub const FETCH_BYTES: u64 = 1 << 20;

/// The largest size limit that a fetch may request. A single batch may still be larger.
pub const FETCH_BYTES_MAX: u64 = 8 << 20;

/// The maximum bytes of small batches that a gRPC fetch stream copies together into one HTTP/2 body chunk.
pub const REPLY_CHUNK_BYTES: usize = 128 << 10;

/// Batches of at least this size are sent without being copied.
pub const REPLY_SLICE_BYTES_MIN: usize = 60 << 10;

/// How long a subscription's fetch waits in its partition for new records before the gRPC API submits the fetch again.
/// A disconnected client's fetch therefore keeps waiting for at most this long.
pub const SUBSCRIBE_WAIT: Duration = Duration::from_secs(10);

/// The most replies that wait for the client on a queue consumer's stream.
pub(crate) const QUEUE_REPLIES_QUEUED: usize = 2;

/// The most acknowledge requests of one stream that wait for their commit. At this limit, the broker stops reading.
pub(crate) const QUEUE_ACKNOWLEDGEMENTS_WAITING_MAX: usize = 16;

/// The most partitions in one fetch of a queue consumer.
pub(crate) const QUEUE_FETCH_PARTITIONS_MAX: usize = 20_000;

/// The longest that the coordinator may delay its response to a consumer group heartbeat. It is below
/// `FORWARD_TIMEOUT`, because the heartbeat may have been forwarded to a coordinator on another broker.
pub const HEARTBEAT_HOLD_MAX: Duration = Duration::from_secs(5);

/// How long an incoming gRPC message waits for space within the broker-wide memory limit for such messages, before its
/// stream fails.
///
/// The timeout breaks a deadlock. The waiting stream's unread data fills the HTTP/2 connection window. Other streams on
/// that connection then cannot finish receiving their messages, so they never release the memory that they hold.
pub const GRPC_MEMORY_WAIT: Duration = Duration::from_secs(10);

/// The maximum size of a gRPC request that the broker must decode before it can check the client's permissions. Produce
/// requests are exempt. The decoded request can take forty times as much memory as its encoding.
pub const AUTHORIZED_REQUEST_BYTES_MAX: usize = 4 << 20;

/// The size limit of a request to a Redis table: one command of the largest size, and the message's own fields.
pub(crate) const REDIS_REQUEST_BYTES_MAX: usize = COMMAND_BYTES_MAX + 16;

/// The size limit of a login request of etcd's API.
pub(crate) const LOGIN_BYTES_MAX: usize = 48 << 10;

/// The size limit of one request to etcd's JSON gateway. The largest gRPC request takes 2 MiB in base64.
pub(crate) const JSON_REQUEST_BYTES_MAX: usize = 2304 << 10;

/// The most fields and list items in one JSON request, which bounds the memory of its parsed form.
pub(crate) const JSON_ELEMENTS_MAX: usize = 16_384;

/// The largest message of a JSON stream that is sent as one HTTP/1.1 chunk. Its buffer may be twice as large, and must
/// leave the connection enough of its share of the response memory to fetch the next page.
pub(crate) const JSON_MESSAGE_CHUNK_BYTES_MAX: usize = 16 << 20;

/// How long a client may take to send one JSON request.
pub(crate) const JSON_REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a watch waits at a table for a change. An idle watch that wants progress notifications gets one this often.
pub(crate) const WATCH_POLL_WAIT_MS: u32 = 10_000;

/// The most watches on one stream, counting cancelled ones until their last poll has ended.
pub(crate) const WATCHES_PER_STREAM_MAX: usize = 50_000;

/// The most lease renewals of one stream that are handled at the same time.
pub(crate) const RENEWALS_IN_FLIGHT_MAX: usize = 256;

/// The most bytes of responses that wait for the client on a stream of etcd's API. A single response may be larger.
pub(crate) const STREAM_QUEUED_BYTES: u32 = 16 << 10;

/// The most bytes of a table's responses that the transport holds for one stream.
pub(crate) const TABLE_CHUNK_BYTES: usize = 64 << 10;

/// How long a stream keeps large encoded events, in case another of its watches wants the same.
pub(crate) const EVENTS_REUSE_TIME: Duration = Duration::from_millis(250);

/// How long a table may have no leader before the streams that require one are ended.
pub(crate) const LEADERLESS_WAIT: std::time::Duration = std::time::Duration::from_secs(3);

/// The time to live, in seconds, of the lease that is granted for a lock or a candidate that has none.
pub(crate) const IMPLIED_LEASE_TTL: i64 = 60;
