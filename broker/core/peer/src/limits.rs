//! The sizes, counts and timeouts that this crate enforces.

use std::time::Duration;

/// The size up to which messages to one peer are combined into a batch. A larger message is sent alone.
pub const PEER_BATCH_BYTES: u64 = 1 << 20;

/// The maximum bytes of appends queued for one peer, on all its bulk connections together. Beyond it, replication to a
/// slow peer pauses.
pub const PEER_BULK_BYTES_MAX: u64 = 32 << 20;

/// The maximum bulk connections from one broker to another. Receivers reject more, so a higher value needs a new
/// protocol version.
pub(crate) const PEER_BULK_CONNECTIONS_MAX: u8 = 4;

/// The bulk connections that a broker divides among its peers, though each peer gets at least one. Many peers already
/// occupy many threads, and further connections would only use up the gRPC listener's connection limit.
pub(crate) const PEER_BULK_CONNECTIONS_SHARED: usize = 32;

/// The maximum bytes of votes, replies and heartbeats queued for one peer.
pub const PEER_CONTROL_BYTES_MAX: u64 = 4 << 20;

/// The maximum votes and replies from one peer that are buffered while a shard's inbox is full, so that the peer's
/// heartbeats can still be read. This allows several messages for each of 10,000 groups.
pub const PEER_CONTROL_WAITING_MAX: usize = 65_536;

/// The bytes that a peer message counts toward the send queue's limit, in addition to its entries.
pub const PEER_MESSAGE_OVERHEAD_BYTES: u64 = 128;

/// The number of decoded messages for which an incoming connection keeps memory between frames, per shard.
pub(crate) const DECODED_MESSAGES_KEPT: usize = 256;

/// A shard thread writes up to this many queued bytes to a peer itself. More is left to the connection's task.
pub const PEER_INLINE_BYTES_MAX: u64 = 64 << 10;

/// The maximum size of a handshake request or reply, which has a few fields and one error text.
pub const PEER_HANDSHAKE_BYTES_MAX: usize = 64 << 10;

/// The timeout for connecting to a peer, and for its reply to a hello.
pub const PEER_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);

/// How long after startup an unreachable peer causes no warning, since a cluster's brokers start one after another.
pub const PEER_START_GRACE: Duration = Duration::from_secs(5);

/// The minimum time between identical log lines about a peer's connection, whose error recurs at every attempt.
pub const PEER_LOG_INTERVAL: Duration = Duration::from_secs(30);

/// The first delay before reconnecting to a peer. It doubles up to `PEER_BACKOFF_MAX`.
pub const PEER_BACKOFF_MIN: Duration = Duration::from_millis(50);

/// The longest delay before reconnecting to a peer.
pub const PEER_BACKOFF_MAX: Duration = Duration::from_secs(1);

/// A peer connection that is silent for this long is closed, because the network may have dropped it.
pub const PEER_PING_TIMEOUT: Duration = Duration::from_secs(3);

/// The silence after which a peer connection that carries log entries is closed. It is longer than
/// `PEER_PING_TIMEOUT`, because a slow link must deliver all data in flight, about 10 MiB, within this time.
pub const PEER_BULK_PING_TIMEOUT: Duration = Duration::from_secs(60);

/// How often an idle peer connection is pinged.
pub const PEER_PING_INTERVAL: Duration = Duration::from_secs(2);

/// The minimum time between two requests for newer metadata, which this broker sends to its peers when an unknown node
/// connects. It is also the timeout of each request.
pub const PEER_METADATA_INTERVAL: Duration = Duration::from_secs(1);

/// A node stops if a peer rejects its identity and no other peer accepts it within this time.
pub const PEER_REFUSED_GRACE: Duration = Duration::from_secs(2);

/// How often the peers' counts of Raft state records are saved to disk, if they have changed. They reveal a peer whose
/// disk was rolled back.
pub const PEER_COUNTS_SAVE_INTERVAL: Duration = Duration::from_secs(60);

/// The total timeout of a forwarded request.
pub const FORWARD_TIMEOUT: Duration = Duration::from_secs(10);

/// The most requests for another broker's state machines that wait to be sent. Further requests are retried later.
pub(crate) const MACHINE_CALLS_QUEUED_MAX: usize = 8192;

/// The size at which a batch of requests for another broker's state machines, or of their replies, is sent.
pub const MACHINE_BATCH_BYTES: usize = 256 << 10;

/// The size limit of a batch of state machine replies. It must hold a table's largest response.
pub const MACHINE_REPLY_BYTES_MAX: usize = 96 << 20;

/// How often the address of a replaced broker is contacted. A broker that founds a cluster waits longer than
/// `PEER_BACKOFF_MAX` before it accepts records.
pub const VACANCY_PROBE_INTERVAL: Duration = Duration::from_millis(500);

/// How long the address of a replaced broker is contacted even if no partition waits for that broker.
pub const VACANCY_AGE_MIN: Duration = Duration::from_secs(3600);
