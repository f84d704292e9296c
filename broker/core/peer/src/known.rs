//! The set of other brokers: the configured ones, and those that have joined the cluster since.

use super::PeerState;
use super::outbox::PeerQueues;
use arc_swap::ArcSwap;
use parking_lot::Mutex;
use raftline_collections::CollectOrdered;
use raftline_proto::ids::{Incarnation, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

type Map = BTreeMap<NodeId, Arc<KnownPeer>>;

/// All known peers. Senders read the set without a lock.
#[derive(Debug)]
pub(crate) struct KnownPeers {
    own: NodeId,
    peers: ArcSwap<Map>,
    /// The node id and data directory id of each broker that was removed from the cluster.
    removed: ArcSwap<BTreeSet<(NodeId, Incarnation)>>,
}

/// One peer, with its addresses and send queues.
#[derive(Debug)]
pub(crate) struct KnownPeer {
    addresses: Mutex<PeerAddresses>,
    pub(crate) queues: PeerQueues,
    pub(crate) state: Mutex<PeerState>,
    /// Notified when the peer connects or changes its address, which ends the reconnection backoff.
    pub(crate) reconnect: Notify,
    /// Cancelled when the peer is removed, which closes its connections.
    pub(crate) gone: CancellationToken,
}

/// A peer's two possible addresses: from this broker's configuration, and as registered in the metadata. The configured
/// address is stale if the peer has moved. The registered address is stale if all brokers have moved at once.
#[derive(Debug)]
struct PeerAddresses {
    configured: Option<String>,
    registered: String,
    /// Whether to dial the registered address, because the last attempt at the configured address did not find the
    /// peer.
    uses_registered: bool,
}

impl KnownPeer {
    fn new(address: &str, configured: Option<String>) -> Arc<Self> {
        Arc::new(Self {
            addresses: Mutex::new(PeerAddresses {
                configured,
                registered: address.to_owned(),
                uses_registered: false,
            }),
            queues: PeerQueues::new(),
            state: Mutex::default(),
            reconnect: Notify::new(),
            gone: CancellationToken::new(),
        })
    }

    /// Returns the address to dial next.
    pub(crate) fn address(&self) -> String {
        let places = self.addresses.lock();
        places
            .configured
            .as_ref()
            .filter(|_| !places.uses_registered)
            .unwrap_or(&places.registered)
            .clone()
    }

    /// Switches to the peer's other address. Returns whether it has one.
    pub(crate) fn switch_address(&self) -> bool {
        let mut places = self.addresses.lock();
        let has_other = places
            .configured
            .as_ref()
            .is_some_and(|configured| *configured != places.registered);
        places.uses_registered = has_other && !places.uses_registered;
        has_other
    }
}

impl KnownPeers {
    /// Creates the set from the configured addresses, skipping this node.
    pub(crate) fn new(own: NodeId, addresses: &BTreeMap<NodeId, String>) -> Arc<Self> {
        let others = addresses.iter().filter(|(node, _)| **node != own);
        let peers: Map = others
            .map(|(node, address)| (*node, KnownPeer::new(address, Some(address.clone()))))
            .collect_map();
        Arc::new(Self {
            own,
            peers: ArcSwap::from_pointee(peers),
            removed: ArcSwap::default(),
        })
    }

    /// Returns whether the configuration lists the node at this address.
    pub(crate) fn is_configured_at(&self, node: NodeId, address: &str) -> bool {
        self.with_peer(node, |peer| {
            peer.addresses.lock().configured.as_deref() == Some(address)
        })
        .unwrap_or(false)
    }

    /// Records a broker's registered address. Returns whether the broker was unknown.
    pub(crate) fn add(&self, node: NodeId, address: &str) -> bool {
        if node == self.own {
            return false;
        }

        if let Some(known) = self.get(node) {
            if std::mem::replace(&mut known.addresses.lock().registered, address.to_owned())
                != address
            {
                known.reconnect.notify_one();
            }
            return false;
        }

        let before = self.peers.rcu(|peers| {
            let mut peers = Map::clone(peers);
            peers
                .entry(node)
                .or_insert_with(|| KnownPeer::new(address, None));
            peers
        });
        !before.contains_key(&node)
    }

    /// Removes a broker that has left the cluster or whose disk was replaced, and closes its connections.
    pub(crate) fn remove(&self, node: NodeId) {
        let before = self.peers.rcu(|peers| {
            peers
                .iter()
                .filter(|(other, _)| **other != node)
                .map(|(other, peer)| (*other, Arc::clone(peer)))
                .collect_map()
        });
        if let Some(peer) = before.get(&node) {
            peer.gone.cancel();
        }
    }

    /// Replaces the set of removed brokers, each given by its node id and data directory id.
    pub(crate) fn set_removed(&self, removed: &Arc<BTreeSet<(NodeId, Incarnation)>>) {
        self.removed.store(Arc::clone(removed));
    }

    /// Returns whether the node was removed from the cluster while it had the data directory with this id.
    pub(crate) fn was_removed(&self, node: NodeId, disk: Incarnation) -> bool {
        self.removed.load().contains(&(node, disk))
    }

    pub(crate) fn get(&self, node: NodeId) -> Option<Arc<KnownPeer>> {
        self.peers.load().get(&node).cloned()
    }

    /// Calls `with` on a peer without cloning its `Arc`.
    pub(crate) fn with_peer<T>(
        &self,
        node: NodeId,
        with: impl FnOnce(&KnownPeer) -> T,
    ) -> Option<T> {
        self.peers.load().get(&node).map(|peer| with(peer))
    }

    pub(crate) fn all(&self) -> Arc<Map> {
        self.peers.load_full()
    }

    /// Returns all known brokers, including this one, in order.
    pub(crate) fn members(&self) -> Vec<NodeId> {
        let mut members: Vec<NodeId> = self
            .peers
            .load()
            .keys()
            .copied()
            .chain([self.own])
            .collect();
        members.sort_unstable();
        members
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn registered_peers_are_added_and_configured_addresses_are_tried_first() {
        let addresses =
            BTreeMap::from([(NodeId(1), "a:1".to_owned()), (NodeId(2), "b:1".to_owned())]);
        let known = KnownPeers::new(NodeId(1), &addresses);
        assert!(!known.add(NodeId(1), "x:1") && !known.add(NodeId(2), "x:1"));
        assert!(known.add(NodeId(4), "d:1") && !known.add(NodeId(4), "d:2"));
        assert_eq!(known.members(), [1, 2, 4].map(NodeId));

        let at = |node| known.get(NodeId(node)).map(|peer| peer.address());
        assert_eq!(
            (at(2).as_deref(), at(4).as_deref()),
            (Some("b:1"), Some("d:2"))
        );

        let before = known.get(NodeId(2)).expect("known");
        assert!(before.switch_address() && before.address() == "x:1");
        assert!(before.switch_address() && before.address() == "b:1");
        assert!(!known.get(NodeId(4)).expect("known").switch_address());

        known.remove(NodeId(2));
        assert!(before.gone.is_cancelled() && known.get(NodeId(2)).is_none());
        assert!(known.add(NodeId(2), "c:1"), "it may come back elsewhere");
        assert_eq!(at(2).as_deref(), Some("c:1"));
    }
}
