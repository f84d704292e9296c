//! The handles on the layers below the services. Each service keeps only those that it needs.

use crate::clock::Clock;
use crate::engine::handle::Shards;
use crate::engine::pulse::PulseLine;
use crate::engine::view::NodeView;
use crate::identity::Identity;
use crate::peer::Peers;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// This broker's identity, engine, peer connections and clock.
pub(crate) struct LocalNode {
    pub(crate) identity: Arc<Identity>,
    /// The state that the shards publish.
    pub(crate) view: Arc<NodeView>,
    pub(crate) shards: Shards,
    pub(crate) peers: Peers,
    pub(crate) pulse: PulseLine,
    pub(crate) clock: Clock,
    /// The disk space that is kept free.
    pub(crate) reserve_bytes: u64,
    /// Cancelled when the process stops.
    pub(crate) stop: CancellationToken,
}
