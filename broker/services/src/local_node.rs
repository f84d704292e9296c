//! The handles to the engine, the peer connections and the broker's identity. Each service keeps only those that it
//! needs.

use raftline_common::clock::Clock;
use raftline_engine::threads::handle::Shards;
use raftline_engine::threads::heartbeat::HeartbeatSender;
use raftline_engine::view::NodeView;
use raftline_identity::Identity;
use raftline_peer::Peers;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// This broker's identity, engine, peer connections and clock.
pub struct LocalNode {
    pub identity: Arc<Identity>,
    /// The state that the shard threads publish for the rest of the broker, such as the metadata and the partition
    /// leaders.
    pub view: Arc<NodeView>,
    pub shards: Shards,
    pub peers: Peers,
    pub heartbeat: HeartbeatSender,
    pub clock: Clock,
    /// The free disk space, in bytes, below which produce requests are rejected.
    pub reserve_bytes: u64,
    /// A token that is cancelled when the process stops.
    pub stop: CancellationToken,
}
