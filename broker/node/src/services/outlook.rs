//! The brokers as this one sees them: who answers, whose process is gone, and which of them clients are not told of, because
//! they have been down for a while, as Kafka's controller fences them (KIP-631).
//!
//! Kafka's controller decides this for the whole cluster. Here each broker goes by what it hears itself, and only while
//! it hears a majority. One that is cut off cannot tell whether it is the others that are gone. It goes on telling of
//! all, as a broker of Kafka's does that has lost its controller: a client that knows no other broker finds the rest of
//! the cluster through it once the network is whole again.
//!
//! Nor are brokers fenced that may lead what nobody else can: those out of reach that have the majority of a partition's
//! replicas between them. Clients may reach them although this broker does not. A broker whose host says that no such process
//! runs leads nothing.

use super::local_node::LocalNode;
use super::partitions::fetches::ReadRoute;
use super::replicas::{Replicas, replicas};
use crate::clock::Clock;
use crate::engine::view::NodeView;
use crate::identity::Identity;
use crate::peer::Peers;
use parking_lot::Mutex;
use raftline_proto::ids::{NodeId, Term};
use raftline_proto::metadata::PartitionRecord;
use raftline_proto::time::Monotonic;
use raftline_shard::types::ServedBy;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The brokers as this one sees them at one moment.
#[derive(Debug)]
pub(crate) struct Outlook {
    own: NodeId,
    /// The peers that answer.
    heard: BTreeSet<NodeId>,
    /// Those whose hosts say that no such process runs.
    gone: BTreeSet<NodeId>,
    /// Those that clients are not told of. Never this one.
    fenced: BTreeSet<NodeId>,
}

/// How the term that a client knows differs from ours.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OtherTerm {
    Earlier,
    Later,
}

/// The service that tracks which brokers are up, and so which leaders and replicas clients are sent to.
pub(crate) struct BrokerLiveness {
    identity: Arc<Identity>,
    view: Arc<NodeView>,
    peers: Peers,
    clock: Clock,
    /// How long clients are still told of a broker that is down.
    session_timeout: Duration,
    /// When the doors were opened, just before the peers were first called: who was not heard of is silent since then.
    opened: Monotonic,
    /// With the count of changes that it goes by, and when it was made.
    last: Mutex<Option<(u64, Monotonic, Arc<Outlook>)>>,
}

impl BrokerLiveness {
    pub(super) fn new(node: &LocalNode, session_timeout: Duration) -> Self {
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

    /// How things look at present.
    pub(crate) fn outlook(&self) -> Arc<Outlook> {
        let (change, now) = (self.view.change_count(), self.clock.monotonic());
        let mut last = self.last.lock();
        if let Some((known, made, outlook)) = &*last
            && *known == change
            && now.since(*made) < OUTLOOK_AGE_MAX
        {
            return Arc::clone(outlook);
        }
        let outlook = Arc::new(self.look(now));
        *last = Some((change, now, Arc::clone(&outlook)));
        outlook
    }

    fn look(&self, now: Monotonic) -> Outlook {
        let (own, view, image) = (self.identity.node(), &self.view, self.view.image());
        let brokers: BTreeSet<NodeId> = image.brokers.keys().copied().collect();
        let fenced = lapsed(&brokers, self.session_timeout, |node| {
            if node == own { Duration::ZERO } else { view.silence(node, self.opened, now) }
        });
        let mut outlook = Outlook { own, heard: view.alive(), gone: self.peers.gone(), fenced };
        if !outlook.fenced.is_empty() {
            let partitions = image.topics.iter().flat_map(|topic| &topic.partitions);
            for partition in partitions {
                for node in outlook.majority_out_of_reach(&partition.replicas) {
                    outlook.fenced.remove(&node);
                }
            }
        }
        outlook
    }

    /// Compares the term in which a client takes a partition to be led with the latest one that is known here.
    ///
    /// # Errors
    /// They differ: who is behind has to look again before it reads.
    pub(crate) fn check_term(&self, record: &PartitionRecord, known: Term) -> Result<(), OtherTerm> {
        let latest = self.view.leader_and_epoch(record.group).map_or(Term(0), |(_, epoch)| epoch);
        if known < latest {
            Err(OtherTerm::Earlier)
        } else if known > latest {
            Err(OtherTerm::Later)
        } else {
            Ok(())
        }
    }

    /// Whom clients are sent to as a partition's leader, if there is anybody, and the latest term that is known of it. The term
    /// never goes back; 0 if nothing was heard of the partition since the start.
    pub(crate) fn leader_told(&self, outlook: &Outlook, record: &PartitionRecord) -> (Option<NodeId>, Term) {
        let (leader, epoch) = self.known_leader(outlook, record);
        let leader = leader.or_else(|| {
            self.view.leader(record.group)?;
            let last = self.view.last_leader(record.group);
            outlook.where_led_out_of_reach(&record.replicas, last, self.clock.monotonic())
        });
        (leader, epoch)
    }

    /// Like [`Self::leader_told`], but never guesses a leader among the unreachable brokers.
    pub(crate) fn known_leader(&self, outlook: &Outlook, record: &PartitionRecord) -> (Option<NodeId>, Term) {
        let (leader, epoch) = self.view.leader_and_epoch(record.group).unwrap_or_default();
        (leader.filter(|node| outlook.tells(*node) && !outlook.is_gone(*node)), epoch)
    }

    /// Its leader, if that is heard here, and who is in sync.
    pub(crate) fn standing(
        &self,
        outlook: &Outlook,
        record: &PartitionRecord,
    ) -> (Option<NodeId>, Vec<NodeId>) {
        let leader =
            self.view.leader(record.group).and_then(|known| known.leader).filter(|it| outlook.hears(*it));
        (leader, outlook.replicas(&self.view, record, leader).in_sync)
    }

    /// For a consumer in this rack; empty if it names none. Only replicas that are in sync are read from.
    pub(crate) fn read_route(&self, record: &PartitionRecord, rack: &str) -> ReadRoute {
        let from_leader = ReadRoute::Here(ServedBy::Leader);
        if rack.is_empty() {
            return from_leader;
        }
        let (own, image) = (self.identity.node(), self.view.image());
        let leader = self.view.leader(record.group).and_then(|known| known.leader);
        let mut near = self.outlook().replicas(&self.view, record, leader).in_sync;
        near.retain(|node| image.rack(*node) == Some(rack) && !record.witnesses().contains(node));
        match near.first() {
            _ if near.contains(&own) => ReadRoute::Here(ServedBy::AnyReplica),
            Some(follower) if leader == Some(own) => ReadRoute::Follower(*follower),
            _ => from_leader,
        }
    }
}

impl Outlook {
    /// What is known of a partition's replicas.
    pub(crate) fn replicas(
        &self,
        view: &NodeView,
        record: &PartitionRecord,
        leader: Option<NodeId>,
    ) -> Replicas {
        replicas(view, (self.own, &self.heard), record, leader)
    }

    /// Whether the broker answers, or is this one.
    pub(crate) fn hears(&self, node: NodeId) -> bool {
        node == self.own || self.heard.contains(&node)
    }

    /// Whether clients are told of the broker.
    pub(crate) fn tells(&self, node: NodeId) -> bool {
        !self.fenced.contains(&node)
    }

    /// Whether the broker's host says that no such process runs.
    fn is_gone(&self, node: NodeId) -> bool {
        node != self.own && !self.heard.contains(&node) && self.gone.contains(&node)
    }

    /// Where clients find out about a partition that can be led out of reach alone: the last leader, if it is there, else
    /// each of those there in turn. One that does not lead tells them who does, in a later epoch.
    fn where_led_out_of_reach(
        &self,
        replicas: &[NodeId],
        last: Option<NodeId>,
        now: Monotonic,
    ) -> Option<NodeId> {
        let there = self.majority_out_of_reach(replicas);
        let turn = usize::try_from(now.0 / TURN_MICROS).unwrap_or_default();
        let next = there.get(turn.checked_rem(there.len())?).copied();
        last.filter(|node| there.contains(node)).or(next)
    }

    /// Whether a partition can only be led out of reach: its replicas on this side follow nobody.
    pub(crate) fn is_led_out_of_reach(&self, replicas: &[NodeId]) -> bool {
        !self.majority_out_of_reach(replicas).is_empty()
    }

    /// The replicas that are out of reach, and not known to be gone, if they are a majority; else none.
    fn majority_out_of_reach(&self, replicas: &[NodeId]) -> Vec<NodeId> {
        let is_there = |node: &NodeId| !self.hears(*node) && !self.is_gone(*node);
        let there: Vec<NodeId> = replicas.iter().copied().filter(is_there).collect();
        if there.len() * 2 > replicas.len() { there } else { Vec::new() }
    }
}

/// The brokers that were silent for the whole of `session_timeout`; none unless a majority was not.
fn lapsed(
    brokers: &BTreeSet<NodeId>,
    session_timeout: Duration,
    silence: impl Fn(NodeId) -> Duration,
) -> BTreeSet<NodeId> {
    let lapsed: BTreeSet<NodeId> =
        brokers.iter().copied().filter(|node| silence(*node) >= session_timeout).collect();
    if lapsed.len() * 2 < brokers.len() { lapsed } else { BTreeSet::new() }
}

/// After so many the thread does what else waits for it: clients would notice milliseconds.
pub(super) const PARTITIONS_AT_ONCE: usize = 256;

/// An outlook is not made anew more often than this, unless the node's view has changed.
const OUTLOOK_AGE_MAX: Duration = Duration::from_millis(100);

/// For how long clients are sent to one of several brokers out of reach.
const TURN_MICROS: u64 = 2_000_000;

#[cfg(test)]
mod tests {
    use super::*;

    /// Asserts where clients of a partition with these replicas are sent by broker 3, which hears 4 and 5 and knows that
    /// broker 6's process is gone, after so many seconds.
    fn check_out_of_reach(replicas: &[u32], last: Option<u32>, seconds: u64, expected: Option<u32>) {
        let nodes = |nodes: &[u32]| nodes.iter().copied().map(NodeId).collect::<BTreeSet<_>>();
        let outlook =
            Outlook { own: NodeId(3), heard: nodes(&[4, 5]), gone: nodes(&[6]), fenced: BTreeSet::new() };
        let replicas: Vec<NodeId> = replicas.iter().copied().map(NodeId).collect();
        let at = Monotonic::ZERO + Duration::from_secs(seconds);
        let found = outlook.where_led_out_of_reach(&replicas, last.map(NodeId), at);
        assert_eq!(found.map(|node| node.0), expected, "{replicas:?}, last led by {last:?}");
    }

    #[test]
    fn what_only_brokers_out_of_reach_can_lead_is_sought_there() {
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

    /// Asserts which of the brokers 1, 2 … are fenced that were silent for so many seconds.
    fn check(silences: &[u64], expected: &[u32]) {
        let brokers = (1..).zip(silences).map(|(node, _)| NodeId(node)).collect();
        let silence = |node: NodeId| Duration::from_secs(silences[node.0 as usize - 1]);
        let found = lapsed(&brokers, Duration::from_secs(9), silence);
        let expected = expected.iter().copied().map(NodeId).collect();
        assert_eq!(found, expected, "silent for {silences:?}");
    }

    #[test]
    fn who_was_silent_for_a_session_is_fenced() {
        check(&[0, 0, 0], &[]);
        check(&[0, 8, 0], &[]);
        check(&[0, 9, 0], &[2]);
        // The third one may be back in a moment.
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
