//! How a group stands in Raft's terms, for those who decide about requests.

use crate::types::{FetchError, FollowerDescription, ProduceError};
use alloc::vec::Vec;
use raftline_proto::ids::{Index, Membership, NodeId, Term};
use raftline_raft::Raft;

/// An open group, as this replica knows it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RaftStatus<'a> {
    raft: &'a Raft,
    node: NodeId,
    leading: Option<Term>,
    /// Committed through here.
    pub commit: Index,
    /// On this replica's stable storage through here.
    pub durable: Index,
}

impl<'a> RaftStatus<'a> {
    pub(super) fn of(raft: &'a Raft, leading: Option<Term>, node: NodeId) -> Self {
        Self { raft, node, leading, commit: raft.commit(), durable: raft.durable() }
    }

    /// Whether this replica leads.
    pub fn leads(&self) -> bool {
        self.leading.is_some()
    }

    /// Who leads, if known, and not this replica itself (which may lead and not yet have said so, or the reverse).
    pub fn leader(&self) -> Option<NodeId> {
        self.raft.leader()
    }

    /// This replica's term.
    pub fn term(&self) -> Term {
        self.raft.term()
    }

    /// Whether this replica leads and an entry of its own term is committed: before that it does not know how much is.
    pub fn knows_commit(&self) -> bool {
        self.raft.knows_commit()
    }

    /// Whether this replica leads and a majority is up, as far as it knows.
    pub fn has_quorum(&self) -> bool {
        self.raft.has_quorum()
    }

    pub fn not_leader_fetch(&self) -> FetchError {
        FetchError::NotLeader { leader: self.leader(), term: self.term() }
    }

    pub fn not_leader_produce(&self) -> ProduceError {
        ProduceError::NotLeader { leader: self.leader(), term: self.term() }
    }

    /// The replicas known to have `index` on stable storage. Exact on the leader only.
    pub fn durable_on(&self, index: Index) -> Vec<NodeId> {
        let own = (self.durable >= index).then_some(self.node);
        let peers = self.raft.peers().filter(|peer| peer.matched >= index).map(|peer| peer.node);
        let mut nodes: Vec<NodeId> = peers.chain(own).collect();
        nodes.sort_unstable();
        nodes
    }

    /// The last entry that this replica and each of the others is known to have on stable storage. Exact on the leader
    /// only.
    pub fn held_by_all(&self) -> Index {
        let held = self.raft.peers().map(|peer| peer.matched);
        held.fold(self.durable, Index::min)
    }

    /// What the leader knows of its followers, in the order of their numbers.
    pub fn followers(&self) -> Vec<FollowerDescription> {
        self.raft
            .peers()
            .map(|peer| FollowerDescription {
                node: peer.node,
                matched: peer.matched,
                alive: peer.alive,
                in_flight_bytes: peer.in_flight_bytes,
                is_probed: !peer.streaming,
                asked_since: peer.asked_since,
                consecutive_errors: peer.consecutive_errors,
                bytes_behind: 0,
                bytes_per_second: 0,
                bytes_shipped: 0,
            })
            .collect()
    }

    /// The same, of those that vote.
    pub fn voting_followers(&self) -> Vec<FollowerDescription> {
        let votes = |follower: &FollowerDescription| self.raft.membership().is_voter(follower.node);
        self.followers().into_iter().filter(votes).collect()
    }

    /// Whether the replica on `node` votes, by the membership in force.
    pub fn is_voter(&self, node: NodeId) -> bool {
        self.raft.membership().is_voter(node)
    }

    /// Whether this replica adds nothing to a majority yet, whatever the members say.
    pub fn is_joining(&self) -> bool {
        self.raft.hard_state().joining
    }

    /// Whether those that satisfy `holds` can commit by themselves.
    pub fn is_majority(&self, holds: impl Fn(NodeId) -> bool) -> bool {
        self.raft.membership().is_majority(holds)
    }

    /// Who votes, ascending, and whether all the others answer.
    pub fn voters(&self) -> (&[NodeId], bool) {
        (&self.raft.membership().voters, self.raft.peers().all(|peer| peer.alive))
    }

    /// The members in force, committed or not.
    pub fn members(&self) -> &'a Membership {
        self.raft.membership()
    }

    /// The group's members, if this replica leads, they are committed, and nothing changes them.
    pub fn settled_members(&self) -> Option<&'a Membership> {
        self.raft.settled_membership()
    }

    /// The last entry of this replica's log.
    pub fn last(&self) -> Index {
        self.raft.last().index
    }
}
