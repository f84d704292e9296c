//! Tracks which brokers are up, and fences those that have been down for a while: clients' metadata omits them
//! (KIP-631).
//!
//! In Kafka the controller fences brokers for the whole cluster. Here each broker decides from the heartbeats that it
//! receives, and only while it hears a majority. An isolated broker cannot tell which side has failed, so it keeps
//! listing all brokers, like a Kafka broker without a controller. A client that knows only this broker can then find
//! the others when the network recovers.
//!
//! Unreachable brokers that together hold a majority of a partition's replicas are not fenced either. Only they can
//! lead that partition, and clients may still reach them. This does not apply to a broker whose host reports that the
//! process is gone.

use super::local_node::LocalNode;
use super::partitions::fetches::ReadRoute;
use super::replicas::{ReplicaSets, replicas};
use parking_lot::Mutex;
use raftline_collections::CollectOrdered;
use raftline_common::clock::Clock;
use raftline_engine::view::NodeView;
use raftline_identity::Identity;
use raftline_peer::Peers;
use raftline_proto::ids::{NodeId, Term};
use raftline_proto::metadata::PartitionRecord;
use raftline_proto::time::Monotonic;
use raftline_shard::types::ServedBy;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// A snapshot of which brokers are up, as seen from this one.
#[derive(Debug)]
pub struct LivenessSnapshot {
    own: NodeId,
    /// The other brokers from which this broker receives heartbeats.
    heard: BTreeSet<NodeId>,
    /// The peers whose hosts refuse connections, which shows that the broker process is not running.
    gone: BTreeSet<NodeId>,
    /// The brokers that clients' metadata omits. This broker is never among them.
    fenced: BTreeSet<NodeId>,
}

/// Whether the leader epoch that a client sent is older or newer than the Raft term that this broker knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TermMismatch {
    Earlier,
    Later,
}

/// The service that tracks which brokers are up. From that, it decides which leaders and replicas are reported to
/// clients.
pub struct BrokerLiveness {
    identity: Arc<Identity>,
    view: Arc<NodeView>,
    peers: Peers,
    clock: Clock,
    /// How long a broker that is down stays in clients' metadata.
    session_timeout: Duration,
    /// The time at which this service started, just before the broker first connected to its peers. A peer that has
    /// never sent a heartbeat counts as silent since this time.
    opened: Monotonic,
    /// The cached snapshot of which brokers are up, with the `NodeView` change count and the time at which it was
    /// taken.
    last: Mutex<Option<(u64, Monotonic, Arc<LivenessSnapshot>)>>,
}

impl BrokerLiveness {
    pub(crate) fn new(node: &LocalNode, session_timeout: Duration) -> Self {
        Self {
            identity: Arc::clone(&node.identity),
            view: Arc::clone(&node.view),
            peers: node.peers.clone(),
            clock: node.clock,
            session_timeout,
            opened: node.clock.monotonic(),
            last: Mutex::default(),
        }
    }

    /// Returns a snapshot of which brokers are up. It comes from the cache if no leader, peer or metadata has changed.
    pub fn snapshot(&self) -> Arc<LivenessSnapshot> {
        let change = self.view.change_count();
        let now = self.clock.monotonic();
        let mut last = self.last.lock();
        if let Some((known, made, liveness)) = &*last
            && *known == change
            && now.since(*made) < SNAPSHOT_AGE_MAX
        {
            return Arc::clone(liveness);
        }

        let liveness = Arc::new(self.take_snapshot(now));
        *last = Some((change, now, Arc::clone(&liveness)));
        liveness
    }

    fn take_snapshot(&self, now: Monotonic) -> LivenessSnapshot {
        let own = self.identity.node();
        let view = &self.view;
        let image = self.view.image();
        let brokers: BTreeSet<NodeId> = image.brokers.keys().copied().collect_set();
        let fenced = timed_out(&brokers, self.session_timeout, |node| {
            if node == own {
                Duration::ZERO
            } else {
                view.silence(node, self.opened, now)
            }
        });

        let mut liveness = LivenessSnapshot {
            own,
            heard: view.alive(),
            gone: self.peers.stopped_peers(),
            fenced,
        };

        if !liveness.fenced.is_empty() {
            let partitions = image.topics.iter().flat_map(|topic| &topic.partitions);
            for partition in partitions {
                for node in liveness.unreachable_majority(&partition.replicas) {
                    liveness.fenced.remove(&node);
                }
            }
        }

        liveness
    }

    /// Compares a client's leader epoch with the partition's latest known Raft term.
    ///
    /// # Errors
    /// Fails if they differ. The client or this broker, whichever has the older value, must catch up before the read.
    pub fn check_term(&self, record: &PartitionRecord, known: Term) -> Result<(), TermMismatch> {
        let latest = self
            .view
            .leader_and_epoch(record.group)
            .map_or(Term(0), |(_, epoch)| epoch);

        if known < latest {
            Err(TermMismatch::Earlier)
        } else if known > latest {
            Err(TermMismatch::Later)
        } else {
            Ok(())
        }
    }

    /// Returns the broker that clients should treat as the partition's leader, if any, and the latest known term. The
    /// term never decreases, and is 0 until this broker hears of the partition.
    pub fn advertised_leader(
        &self,
        liveness: &LivenessSnapshot,
        record: &PartitionRecord,
    ) -> (Option<NodeId>, Term) {
        let (leader, epoch) = self.known_leader(liveness, record);
        let leader = leader.or_else(|| {
            self.view.leader(record.group)?;
            let last = self.view.last_leader(record.group);
            liveness.guess_unreachable_leader(&record.replicas, last, self.clock.monotonic())
        });
        (leader, epoch)
    }

    /// Returns the partition's known leader, if any, and its latest known term. Unlike [`Self::advertised_leader`],
    /// this never guesses a leader among the unreachable brokers.
    pub fn known_leader(
        &self,
        liveness: &LivenessSnapshot,
        record: &PartitionRecord,
    ) -> (Option<NodeId>, Term) {
        let (leader, epoch) = self.view.leader_and_epoch(record.group).unwrap_or_default();
        (
            leader.filter(|node| liveness.is_advertised(*node) && !liveness.is_gone(*node)),
            epoch,
        )
    }

    /// Returns the partition's leader, if it is up, and its in-sync replicas.
    pub fn leader_and_in_sync(
        &self,
        liveness: &LivenessSnapshot,
        record: &PartitionRecord,
    ) -> (Option<NodeId>, Vec<NodeId>) {
        let leader = self
            .view
            .leader(record.group)
            .and_then(|known| known.leader)
            .filter(|it| liveness.is_up(*it));
        (
            leader,
            liveness.replicas(&self.view, record, leader).in_sync,
        )
    }

    /// Chooses the replica from which a consumer in `rack` reads. Only in-sync replicas qualify, and an empty rack
    /// selects the leader.
    pub fn read_route(&self, record: &PartitionRecord, rack: &str) -> ReadRoute {
        let from_leader = ReadRoute::Here(ServedBy::Leader);
        if rack.is_empty() {
            return from_leader;
        }

        let own = self.identity.node();
        let image = self.view.image();
        let leader = self
            .view
            .leader(record.group)
            .and_then(|known| known.leader);
        let mut near = self.snapshot().replicas(&self.view, record, leader).in_sync;
        near.retain(|node| image.rack(*node) == Some(rack) && !record.witnesses().contains(node));

        match near.first() {
            _ if near.contains(&own) => ReadRoute::Here(ServedBy::AnyReplica),
            Some(follower) if leader == Some(own) => ReadRoute::Follower(*follower),
            _ => from_leader,
        }
    }
}

impl LivenessSnapshot {
    /// Returns the partition's in-sync and offline replicas.
    pub fn replicas(
        &self,
        view: &NodeView,
        record: &PartitionRecord,
        leader: Option<NodeId>,
    ) -> ReplicaSets {
        replicas(view, (self.own, &self.heard), record, leader)
    }

    /// Returns true for this broker, and for any other broker whose heartbeats arrive.
    pub fn is_up(&self, node: NodeId) -> bool {
        node == self.own || self.heard.contains(&node)
    }

    /// Returns whether clients' metadata includes the broker.
    pub fn is_advertised(&self, node: NodeId) -> bool {
        !self.fenced.contains(&node)
    }

    /// Returns whether the broker's host refuses connections, which shows that the process is not running.
    fn is_gone(&self, node: NodeId) -> bool {
        node != self.own && !self.heard.contains(&node) && self.gone.contains(&node)
    }

    /// Guesses the leader of a partition when a majority of its replicas is unreachable from this broker. The guess is
    /// the last known leader if that is among them, and otherwise changes between them over time. If the guess is
    /// wrong, that broker redirects the client to the real leader, with a later epoch.
    fn guess_unreachable_leader(
        &self,
        replicas: &[NodeId],
        last: Option<NodeId>,
        now: Monotonic,
    ) -> Option<NodeId> {
        let there = self.unreachable_majority(replicas);
        let turn = usize::try_from(now.0 / TURN_MICROS).unwrap_or_default();
        let next = there.get(turn.checked_rem(there.len())?).copied();
        last.filter(|node| there.contains(node)).or(next)
    }

    /// Returns whether a majority of the partition's replicas is unreachable from here but may be running. Only those
    /// brokers can then lead the partition.
    pub fn has_unreachable_majority(&self, replicas: &[NodeId]) -> bool {
        !self.unreachable_majority(replicas).is_empty()
    }

    /// Returns the replicas that are unreachable but may be running, if they are a majority. Otherwise returns none.
    fn unreachable_majority(&self, replicas: &[NodeId]) -> Vec<NodeId> {
        let is_there = |node: &NodeId| !self.is_up(*node) && !self.is_gone(*node);
        let there: Vec<NodeId> = replicas.iter().copied().filter(is_there).collect();
        if there.len() * 2 > replicas.len() {
            there
        } else {
            Vec::new()
        }
    }
}

/// Returns the brokers that have sent no heartbeat for `session_timeout`, provided that they are a minority. Otherwise
/// returns an empty set, because this broker may be the one that is isolated.
fn timed_out(
    brokers: &BTreeSet<NodeId>,
    session_timeout: Duration,
    silence: impl Fn(NodeId) -> Duration,
) -> BTreeSet<NodeId> {
    let lapsed: BTreeSet<NodeId> = brokers
        .iter()
        .copied()
        .filter(|node| silence(*node) >= session_timeout)
        .collect_set();
    if lapsed.len() * 2 < brokers.len() {
        lapsed
    } else {
        BTreeSet::new()
    }
}

/// The number of partitions that a loop processes before it yields to other tasks. A longer run would delay client
/// requests by milliseconds.
pub const PARTITIONS_AT_ONCE: usize = 256;

/// How long a liveness snapshot is reused while no leader, peer or metadata changes.
const SNAPSHOT_AGE_MAX: Duration = Duration::from_millis(100);

/// How long, in microseconds, this broker names the same unreachable broker to clients as a partition's leader before
/// it tries the next one. It must guess the leader when it cannot reach a majority of the replicas.
const TURN_MICROS: u64 = 2_000_000;

#[cfg(test)]
mod tests {
    use super::*;

    /// Asserts which leader broker 3 guesses after `seconds`. Broker 3 receives heartbeats from brokers 4 and 5, and
    /// knows that broker 6 is not running.
    fn check_out_of_reach(
        replicas: &[u32],
        last: Option<u32>,
        seconds: u64,
        expected: Option<u32>,
    ) {
        let nodes = |nodes: &[u32]| nodes.iter().copied().map(NodeId).collect::<BTreeSet<_>>();
        let liveness = LivenessSnapshot {
            own: NodeId(3),
            heard: nodes(&[4, 5]),
            gone: nodes(&[6]),
            fenced: BTreeSet::new(),
        };

        let replicas: Vec<NodeId> = replicas.iter().copied().map(NodeId).collect();
        let at = Monotonic::ZERO + Duration::from_secs(seconds);
        let found = liveness.guess_unreachable_leader(&replicas, last.map(NodeId), at);
        assert_eq!(
            found.map(|node| node.0),
            expected,
            "{replicas:?}, last led by {last:?}"
        );
    }

    #[test]
    fn clients_are_sent_to_an_unreachable_majority() {
        check_out_of_reach(&[1, 2, 3], Some(2), 0, Some(2));
        check_out_of_reach(&[1, 2, 3], Some(3), 0, Some(1));
        check_out_of_reach(&[1, 2, 3], None, 2, Some(2));
        check_out_of_reach(&[1, 3, 4], Some(1), 0, None);
        check_out_of_reach(&[1, 3], Some(1), 0, None);
        check_out_of_reach(&[1], None, 7, Some(1));
        check_out_of_reach(&[6], Some(6), 0, None);
        check_out_of_reach(&[1, 6, 3], Some(6), 0, None);
        check_out_of_reach(&[1, 6, 2], Some(6), 0, Some(1));
    }

    /// Asserts which brokers are fenced. `silences` gives the seconds since the last heartbeat of brokers 1, 2, and so
    /// on.
    fn check(silences: &[u64], expected: &[u32]) {
        let brokers = (1..).zip(silences).map(|(node, _)| NodeId(node)).collect();
        let silence = |node: NodeId| Duration::from_secs(silences[node.0 as usize - 1]);
        let found = timed_out(&brokers, Duration::from_secs(9), silence);
        let expected = expected.iter().copied().map(NodeId).collect();
        assert_eq!(found, expected, "silent for {silences:?}");
    }

    #[test]
    fn a_broker_that_is_silent_for_the_session_timeout_is_fenced() {
        check(&[0, 0, 0], &[]);
        check(&[0, 8, 0], &[]);
        check(&[0, 9, 0], &[2]);
        // Broker 3 has not timed out yet, so it still counts towards the majority.
        check(&[0, 90, 8], &[2]);
        check(&[0, 0, 10, 0, 11], &[3, 5]);
    }

    #[test]
    fn without_a_majority_nobody_is_fenced() {
        check(&[0, 90, 9], &[]);
        check(&[0, 9], &[]);
        check(&[0, 9, 9, 0], &[]);
        check(&[0], &[]);
        check(&[], &[]);
    }
}
