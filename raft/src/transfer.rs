//! Leadership transfer. The leader rejects proposals, waits until the target has all entries, and asks it to campaign
//! immediately. If the target does not take over within an election timeout, the leader resumes.

use crate::election::Transfer;
use crate::raft::{Raft, RoleState};
use crate::types::{Message, Output};
use alloc::vec::Vec;
use raftline_proto::ids::{NodeId, Term};
use raftline_proto::time::Monotonic;

/// A leadership transfer in progress.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeadershipTransfer {
    pub(crate) to: NodeId,
    /// When the transfer is abandoned.
    pub(crate) deadline: Monotonic,
    /// Whether the intended new leader was asked to campaign.
    asked: bool,
}

impl Raft {
    /// Returns the node to which leadership is being transferred, if any.
    #[must_use]
    pub fn transferring(&self) -> Option<NodeId> {
        match &self.state {
            RoleState::Leader(leading) => leading.hand_over.map(|hand_over| hand_over.to),
            RoleState::Follower(_) | RoleState::PreCandidate(_) | RoleState::Candidate(_) => None,
        }
    }

    /// Starts a transfer to `to`, or to the most up-to-date voter. Does nothing if this replica is not the leader, a
    /// transfer is in progress, or the target is unsuitable. [`Self::transferring`] shows whether it started.
    pub(crate) fn on_transfer(
        &mut self,
        now: Monotonic,
        to: Option<NodeId>,
        outputs: &mut Vec<Output>,
    ) {
        let membership = self.log.membership();
        let RoleState::Leader(leading) = &mut self.state else {
            return;
        };
        if leading.hand_over.is_some() {
            return;
        }

        // An outgoing voter would have to transfer leadership again.
        let is_eligible = |node: NodeId, alive: bool| {
            alive && membership.data_voters().any(|voter| voter == node)
        };
        let target = match to {
            Some(node) => leading
                .progress(node)
                .filter(|progress| is_eligible(progress.node, progress.alive)),
            None => leading
                .peers()
                .iter()
                .filter(|progress| is_eligible(progress.node, progress.alive))
                .max_by_key(|progress| {
                    (
                        progress.matched,
                        progress.received,
                        u64::from(progress.node.get()) ^ self.config.rotation,
                    )
                }),
        };

        if let Some(target) = target.map(|progress| progress.node) {
            let deadline = now + self.config.election_timeout_max;
            leading.hand_over = Some(LeadershipTransfer {
                to: target,
                deadline,
                asked: false,
            });
            self.advance_transfer(outputs);
        }
    }

    /// Asks the intended new leader to campaign once all entries are durable on it, so that it can win.
    pub(crate) fn advance_transfer(&mut self, outputs: &mut Vec<Output>) {
        let last = self.log.last().index;
        let RoleState::Leader(leading) = &mut self.state else {
            return;
        };
        let Some(hand_over) = leading.hand_over else {
            return;
        };

        let has_all = leading
            .progress(hand_over.to)
            .is_some_and(|progress| progress.matched == last);
        if has_all && !hand_over.asked {
            leading.hand_over = Some(LeadershipTransfer {
                asked: true,
                ..hand_over
            });
            leading.lease.forfeit();

            let message = Message::TimeoutNow {
                term: self.hard_state.term,
            };
            outputs.push(Output::Send {
                to: hand_over.to,
                message,
            });
        }
    }

    /// Handles the leader's request to campaign immediately.
    pub(crate) fn on_timeout_now(
        &mut self,
        now: Monotonic,
        from: NodeId,
        term: Term,
        outputs: &mut Vec<Output>,
    ) {
        // A late request from an abandoned transfer is obeyed. It costs an election but is safe, because the votes
        // follow the usual rules. A request from an older term or a non-leader is ignored.
        let from_leader = term == self.hard_state.term && self.leader == Some(from);
        if from_leader
            && matches!(self.state, RoleState::Follower(_))
            && self.is_voter()
            && !self.hard_state.joining
        {
            self.campaign(now, Transfer::Asked, outputs);
        }
    }
}
