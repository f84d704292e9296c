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
    /// The state that the shards publish.
    pub view: Arc<NodeView>,
    pub shards: Shards,
    pub peers: Peers,
    pub pulse: HeartbeatSender,
    pub clock: Clock,
    /// The disk space that is kept free.
    pub reserve_bytes: u64,
    /// Cancelled when the process stops.
    pub stop: CancellationToken,
}
