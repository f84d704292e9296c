//! Services without a running engine, for unit tests.

use super::broker::{Broker, ServiceOptions};
use super::cluster::NewTopicDefaults;
use super::connection_slots::ListenerSlots;
use super::local_node::LocalNode;
use raftline_common::clock::Clock;
use raftline_engine::capacity::SharedDescriptors;
use raftline_engine::threads::handle::Shards;
use raftline_engine::threads::inbox::{InboxBounds, inbox};
use raftline_identity::Identity;
use raftline_peer::Peers;
use raftline_proto::ids::{BootId, Incarnation, NodeId};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Returns a broker whose shard never answers.
pub fn broker(data_dir: &Path) -> Arc<Broker> {
    let (sender, _) = inbox(InboxBounds::default());
    let options = ServiceOptions {
        addresses: <_>::default(),
        bucket: None,
        transactions: <_>::default(),
        security: Arc::default(),
        gate: None,
        slots: ListenerSlots::new(1, 1, 1, &SharedDescriptors::new(None, 0)),
        budgets: <_>::default(),
        new_topics: new_topics(),
        groups: <_>::default(),
        tables: <_>::default(),
        applications: <_>::default(),
        broker_session: Duration::ZERO,
        trace_every: 0,
        settings: <_>::default(),
    };

    Arc::new(Broker::new(
        &node(data_dir, Shards::new(vec![sender]), &BTreeMap::new()),
        options,
    ))
}

/// Returns the handles of node 1, with an empty view.
pub(crate) fn node(data_dir: &Path, shards: Shards, peers: &BTreeMap<NodeId, String>) -> LocalNode {
    let identity = Identity::claim(data_dir, NodeId(1), "test", Incarnation(1));
    let identity = Arc::new(identity.expect("the data directory is unused"));
    LocalNode {
        peers: Peers::new(Arc::clone(&identity), BootId(1), peers),
        identity,
        view: Arc::default(),
        shards,
        heartbeat: raftline_engine::threads::heartbeat::channel().0,
        clock: Clock::start(),
        reserve_bytes: 0,
        stop: CancellationToken::new(),
    }
}

pub(crate) fn new_topics() -> NewTopicDefaults {
    NewTopicDefaults {
        has_bucket: false,
        auto_create: false,
        replication: Some(1),
        partitions: 1,
        segment_bytes: None,
        configs: <_>::default(),
    }
}
