//! Read-only accessors for the engine's state.

use crate::progress::Phase;
use crate::raft::{Raft, RoleState};
use crate::types::{LogStart, Role};
use raftline_proto::ids::{EntryId, HardState, Index, Membership, NodeId, Term};
use raftline_proto::time::Monotonic;

/// A leader's view of one peer's replication progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerView {
    pub node: NodeId,
    /// Whether the peer's node is up.
    pub alive: bool,
    /// The last index known to be durable on the peer.
    pub matched: Index,
    /// The last index that the peer is known to hold, at least in memory.
    pub received: Index,
    /// The next entry to send.
    pub next: Index,
    /// The commit index that the peer last reported.
    pub commit: Index,
    /// Bytes sent and not acknowledged.
    pub in_flight_bytes: u64,
    /// True if entries are pipelined, and false while the leader probes for the last matching entry.
    pub streaming: bool,
    /// The send time of the oldest append since the peer's last reply.
    pub asked_since: Option<Monotonic>,
    /// The number of rejections and resend timeouts since the peer last made progress.
    pub consecutive_errors: u16,
}

impl Raft {
    /// Returns this replica's current role.
    #[must_use]
    pub const fn role(&self) -> Role {
        match self.state {
            RoleState::Follower(_) => Role::Follower,
            RoleState::PreCandidate(_) => Role::PreCandidate,
            RoleState::Candidate(_) => Role::Candidate,
            RoleState::Leader(_) => Role::Leader,
        }
    }

    /// Returns the current term.
    #[must_use]
    pub const fn term(&self) -> Term {
        self.hard_state.term
    }

    /// Returns the current term and vote, which may not be durable yet.
    #[must_use]
    pub const fn hard_state(&self) -> HardState {
        self.hard_state
    }

    /// Returns the leader, if this replica knows one.
    #[must_use]
    pub const fn leader(&self) -> Option<NodeId> {
        self.leader
    }

    /// Returns the commit index.
    #[must_use]
    pub const fn commit(&self) -> Index {
        self.commit
    }

    /// Returns the last entry of this replica's log.
    #[must_use]
    pub fn last(&self) -> EntryId {
        self.log.last()
    }

    /// Returns the last index that is fsynced on this replica.
    #[must_use]
    pub const fn durable(&self) -> Index {
        self.log.durable()
    }

    /// Returns the start of the log.
    #[must_use]
    pub const fn start(&self) -> LogStart {
        self.log.start()
    }

    /// Returns the id of the entry at `index`, if the log holds it or starts right after it.
    #[must_use]
    pub fn id_at(&self, index: Index) -> Option<EntryId> {
        self.log.id_at(index)
    }

    /// Returns the number of terms that have entries in the log. The engine's memory use grows with this number.
    #[must_use]
    pub fn term_count(&self) -> usize {
        self.log.term_count()
    }

    /// Returns the membership in force.
    #[must_use]
    pub fn membership(&self) -> &Membership {
        self.log.membership()
    }

    /// Returns whether no timer is running and the log and hard state are durable.
    #[must_use]
    pub fn idle(&self) -> bool {
        self.deadline().is_none()
            && self.saved == self.hard_state
            && self.log.durable() == self.log.last().index
    }

    /// Returns whether the node is up, according to the last `Input::PeerUp`, `PeerReset` or `PeerDown`.
    #[must_use]
    pub fn is_up(&self, node: NodeId) -> bool {
        self.up.binary_search(&node).is_ok()
    }

    /// Returns the last index that a majority holds at least in memory. A non-leader returns the commit index.
    #[must_use]
    pub fn received(&self) -> Index {
        match &self.state {
            RoleState::Leader(leading) => leading.received.max(self.commit),
            RoleState::Follower(_) | RoleState::PreCandidate(_) | RoleState::Candidate(_) => {
                self.commit
            }
        }
    }

    /// Returns the leader's view of its peers, sorted by node id. Empty on a non-leader.
    pub fn peers(&self) -> impl Iterator<Item = PeerView> + '_ {
        let peers = match &self.state {
            RoleState::Leader(leading) => leading.peers(),
            RoleState::Follower(_) | RoleState::PreCandidate(_) | RoleState::Candidate(_) => &[],
        };

        peers.iter().map(|progress| PeerView {
            node: progress.node,
            alive: progress.alive,
            matched: progress.matched,
            received: progress.received,
            next: progress.next,
            commit: progress.commit,
            in_flight_bytes: progress.in_flight_bytes(),
            streaming: progress.phase == Phase::Stream,
            asked_since: progress.asked_since,
            consecutive_errors: progress.errors,
        })
    }
}
