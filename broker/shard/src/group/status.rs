//! A read-only view of a group's Raft state, for the code that handles requests.

use crate::types::{FetchError, FollowerDescription, ProduceError};
use alloc::vec::Vec;
use raftline_proto::ids::{Index, Membership, NodeId, Term};
use raftline_raft::Raft;
use smallvec::SmallVec;

/// The Raft state of a running replica.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RaftStatus<'a> {
    raft: &'a Raft,
    node: NodeId,
    leading: Option<Term>,
    /// The last committed entry.
    pub commit: Index,
    /// The last entry that this replica has fsynced.
    pub durable: Index,
}

impl<'a> RaftStatus<'a> {
    pub(super) fn of(raft: &'a Raft, leading: Option<Term>, node: NodeId) -> Self {
        Self {
            raft,
            node,
            leading,
            commit: raft.commit(),
            durable: raft.durable(),
        }
    }

    pub fn leads(&self) -> bool {
        self.leading.is_some()
    }

    /// Returns Raft's current leader, if known. This can briefly disagree with the `leads` field, which changes only
    /// when Raft's outputs are processed.
    pub fn leader(&self) -> Option<NodeId> {
        self.raft.leader()
    }

    pub fn term(&self) -> Term {
        self.raft.term()
    }

    /// Returns whether this replica leads and has committed an entry of its own term. Until then its commit index may
    /// be too low.
    pub fn knows_commit(&self) -> bool {
        self.raft.knows_commit()
    }

    /// Returns whether this replica leads and considers a majority to be up.
    pub fn has_quorum(&self) -> bool {
        self.raft.has_quorum()
    }

    pub fn not_leader_fetch(&self) -> FetchError {
        FetchError::NotLeader {
            leader: self.leader(),
            term: self.term(),
        }
    }

    pub fn not_leader_produce(&self) -> ProduceError {
        ProduceError::NotLeader {
            leader: self.leader(),
            term: self.term(),
        }
    }

    /// Returns the replicas known to have fsynced `index`. Exact only on the leader.
    pub fn durable_on(&self, index: Index) -> SmallVec<NodeId, 4> {
        let mut nodes = SmallVec::new();
        if self.durable >= index {
            nodes.push(self.node);
        }
        for peer in self.raft.peers().filter(|peer| peer.matched >= index) {
            nodes.push(peer.node);
        }

        nodes.sort_unstable();
        nodes
    }

    /// Returns the last entry that every replica is known to have fsynced, or `None` if a follower is down or has not
    /// confirmed its log since it returned. Exact only on the leader.
    pub fn held_by_all(&self) -> Option<Index> {
        let mut held = self
            .raft
            .peers()
            .map(|peer| (peer.alive && peer.streaming).then_some(peer.matched));
        held.try_fold(self.durable, |least, held| Some(least.min(held?)))
    }

    /// Returns the leader's view of its followers, sorted by node id.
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

    /// Returns the leader's view of the followers that vote.
    pub fn voting_followers(&self) -> Vec<FollowerDescription> {
        let votes = |follower: &FollowerDescription| self.raft.membership().is_voter(follower.node);
        self.followers().into_iter().filter(votes).collect()
    }

    /// Returns whether `node` is a voter in the current membership.
    pub fn is_voter(&self, node: NodeId) -> bool {
        self.raft.membership().is_voter(node)
    }

    /// Returns whether this replica rejoined its Raft group without its earlier state and has not caught up yet. It
    /// then does not count towards a majority, even if the membership lists it as a voter.
    pub fn is_joining(&self) -> bool {
        self.raft.hard_state().joining
    }

    /// Returns whether the voters that satisfy `holds` form a majority.
    pub fn is_majority(&self, holds: impl Fn(NodeId) -> bool) -> bool {
        self.raft.membership().is_majority(holds)
    }

    /// Returns the voters in sorted order, and whether all members other than this replica are up.
    pub fn voters(&self) -> (&[NodeId], bool) {
        (
            &self.raft.membership().voters,
            self.raft.peers().all(|peer| peer.alive),
        )
    }

    /// Returns the current membership, which may be uncommitted.
    pub fn members(&self) -> &'a Membership {
        self.raft.membership()
    }

    /// Returns the membership if this replica leads, the membership is committed, and no change is in progress.
    pub fn settled_members(&self) -> Option<&'a Membership> {
        self.raft.settled_membership()
    }

    /// Returns whether this replica's log has an entry of the current term.
    pub fn has_entry_of_term(&self) -> bool {
        self.raft.last().term == self.term()
    }

    /// Returns the index of this replica's last entry.
    pub fn last(&self) -> Index {
        self.raft.last().index
    }
}
