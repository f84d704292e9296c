//! The other brokers: those that this one was configured with, and those that have joined the cluster since.

use super::PeerState;
use super::outbox::PeerQueues;
use arc_swap::ArcSwap;
use parking_lot::Mutex;
use raftline_proto::ids::{Incarnation, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

type Map = BTreeMap<NodeId, Arc<KnownPeer>>;

/// All of them. Whoever sends looks here without a lock.
#[derive(Debug)]
pub(super) struct KnownPeers {
    own: NodeId,
    peers: ArcSwap<Map>,
    /// Disks that were part of the cluster and are not any more.
    removed: ArcSwap<BTreeSet<(NodeId, Incarnation)>>,
}

/// One, and what waits to leave for it.
#[derive(Debug)]
pub(super) struct KnownPeer {
    places: Mutex<Places>,
    pub(super) queues: PeerQueues,
    pub(super) state: Mutex<PeerState>,
    /// Rung when it dials in: whoever waits to dial it again need not wait any longer.
    pub(super) bell: Notify,
    /// It is no peer any more: its connections end.
    pub(super) gone: CancellationToken,
}

/// Where a peer may be. Either address may be out of date: the configuration's if the peer has moved, the registered one if all have.
#[derive(Debug)]
struct Places {
    configured: Option<String>,
    registered: String,
    /// Whether nobody was found at the configured one, when that was tried last.
    is_elsewhere: bool,
}

impl KnownPeer {
    fn new(address: &str, configured: Option<String>) -> Arc<Self> {
        Arc::new(Self {
            places: Mutex::new(Places { configured, registered: address.to_owned(), is_elsewhere: false }),
            queues: PeerQueues::new(),
            state: Mutex::default(),
            bell: Notify::new(),
            gone: CancellationToken::new(),
        })
    }

    /// Where it is dialled.
    pub(super) fn address(&self) -> String {
        let places = self.places.lock();
        places.configured.as_ref().filter(|_| !places.is_elsewhere).unwrap_or(&places.registered).clone()
    }

    /// It is not there: from now on it is dialled at its other address. Says whether it has one.
    pub(super) fn turn_to_other_address(&self) -> bool {
        let mut places = self.places.lock();
        let has_other = places.configured.as_ref().is_some_and(|configured| *configured != places.registered);
        places.is_elsewhere = has_other && !places.is_elsewhere;
        has_other
    }
}

impl KnownPeers {
    /// Those that are configured, at these addresses; this node's own is skipped.
    pub(super) fn new(own: NodeId, addresses: &BTreeMap<NodeId, String>) -> Arc<Self> {
        let others = addresses.iter().filter(|(node, _)| **node != own);
        let peers: Map =
            others.map(|(node, address)| (*node, KnownPeer::new(address, Some(address.clone())))).collect();
        Arc::new(Self { own, peers: ArcSwap::from_pointee(peers), removed: ArcSwap::default() })
    }

    /// Whether the configuration has it at this address.
    pub(super) fn is_configured_at(&self, node: NodeId, address: &str) -> bool {
        self.lend(node, |peer| peer.places.lock().configured.as_deref() == Some(address)).unwrap_or(false)
    }

    /// A broker has registered at this address. Says whether it was not known.
    pub(super) fn add(&self, node: NodeId, address: &str) -> bool {
        if node == self.own {
            return false;
        }
        if let Some(known) = self.get(node) {
            if std::mem::replace(&mut known.places.lock().registered, address.to_owned()) != address {
                known.bell.notify_one();
            }
            return false;
        }
        let before = self.peers.rcu(|peers| {
            let mut peers = Map::clone(peers);
            peers.entry(node).or_insert_with(|| KnownPeer::new(address, None));
            peers
        });
        !before.contains_key(&node)
    }

    /// A broker is no peer any more, or comes back with another disk.
    pub(super) fn remove(&self, node: NodeId) {
        let before = self.peers.rcu(|peers| {
            let mut peers = Map::clone(peers);
            peers.remove(&node);
            peers
        });
        if let Some(peer) = before.get(&node) {
            peer.gone.cancel();
        }
    }

    /// Takes in which disks were removed from the cluster.
    pub(super) fn set_removed(&self, removed: &Arc<BTreeSet<(NodeId, Incarnation)>>) {
        self.removed.store(Arc::clone(removed));
    }

    /// Whether this disk of the node was.
    pub(super) fn was_removed(&self, node: NodeId, disk: Incarnation) -> bool {
        self.removed.load().contains(&(node, disk))
    }

    pub(super) fn get(&self, node: NodeId) -> Option<Arc<KnownPeer>> {
        self.peers.load().get(&node).cloned()
    }

    /// Lets `with` have a peer, without a count for who has it.
    pub(super) fn lend<T>(&self, node: NodeId, with: impl FnOnce(&KnownPeer) -> T) -> Option<T> {
        self.peers.load().get(&node).map(|peer| with(peer))
    }

    pub(super) fn all(&self) -> Arc<Map> {
        self.peers.load_full()
    }

    /// All brokers of the cluster, this one among them, as far as is known.
    pub(super) fn members(&self) -> Vec<NodeId> {
        let mut members: Vec<NodeId> = self.peers.load().keys().copied().chain([self.own]).collect();
        members.sort_unstable();
        members
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_registers_is_known_and_who_is_configured_is_looked_for_there_first() {
        let addresses = BTreeMap::from([(NodeId(1), "a:1".to_owned()), (NodeId(2), "b:1".to_owned())]);
        let known = KnownPeers::new(NodeId(1), &addresses);
        assert!(!known.add(NodeId(1), "x:1") && !known.add(NodeId(2), "x:1"));
        assert!(known.add(NodeId(4), "d:1") && !known.add(NodeId(4), "d:2"));
        assert_eq!(known.members(), [1, 2, 4].map(NodeId));
        let at = |node| known.get(NodeId(node)).map(|peer| peer.address());
        assert_eq!((at(2).as_deref(), at(4).as_deref()), (Some("b:1"), Some("d:2")));
        let before = known.get(NodeId(2)).expect("known");
        assert!(before.turn_to_other_address() && before.address() == "x:1");
        assert!(before.turn_to_other_address() && before.address() == "b:1");
        assert!(!known.get(NodeId(4)).expect("known").turn_to_other_address());
        known.remove(NodeId(2));
        assert!(before.gone.is_cancelled() && known.get(NodeId(2)).is_none());
        assert!(known.add(NodeId(2), "c:1"), "it may come back elsewhere");
        assert_eq!(at(2).as_deref(), Some("c:1"));
    }
}
