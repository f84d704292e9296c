//! The sizes, counts and timeouts that this crate enforces.

pub(crate) use raftline_engine::limits::LISTING_INTERVAL;
pub(crate) use raftline_peer::limits::PEER_BACKOFF_MAX;
use std::time::Duration;

/// The HTTP/2 flow control window of one stream. It fits two batches of the maximum size.
pub const HTTP2_STREAM_WINDOW_BYTES: u32 = 16 << 20;

/// The HTTP/2 connection window: the maximum unread bytes over all streams of one connection.
pub const HTTP2_CONNECTION_WINDOW_BYTES: u32 = 64 << 20;

/// The maximum size of an HTTP/2 frame.
pub const HTTP2_FRAME_BYTES: u32 = 1 << 20;

/// How often the rollback marker is rewritten, if Raft terms or votes have been stored since the last rewrite. The
/// marker is a file that lets the next start detect a data directory that was restored from an older copy.
pub const ROLLBACK_MARKER_INTERVAL: Duration = Duration::from_secs(1);

/// The maximum concurrent HTTP/2 streams per connection. Clients open up to 200 subscriptions on one connection, so the
/// limit must stay above that.
pub const STREAMS_PER_CONNECTION_MAX: u32 = 256;

/// The most concurrent calls on one connection of the etcd listener. etcd's clients use a single connection, even for
/// calls that wait for a lock.
pub const ETCD_STREAMS_PER_CONNECTION_MAX: u32 = 4096;

/// The number of threads for the few blocking disk calls of network tasks, such as writes of the identity file.
pub const BLOCKING_THREADS_MAX: usize = 8;

/// How often an idle client connection is pinged.
pub const SERVER_PING_INTERVAL: Duration = Duration::from_secs(10);

/// How often an idle connection of the etcd listener is pinged, as in etcd. A paused process cannot answer a ping, and
/// must not lose its watches.
pub const ETCD_PING_INTERVAL: Duration = Duration::from_secs(2 * 3600);

/// The idle time before, and between, the TCP keepalive probes that find etcd and Redis clients whose hosts have vanished.
pub const TCP_KEEPALIVE: Duration = Duration::from_secs(30);

/// A client that does not answer a ping within this time is disconnected.
pub const SERVER_PING_TIMEOUT: Duration = Duration::from_secs(10);

/// The extra time that a shutdown waits for the shards to finish, on top of their time limit for transferring
/// leadership.
pub const DRAIN_SLACK: Duration = Duration::from_millis(500);

/// How long open connections get to finish when the process stops.
pub const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
