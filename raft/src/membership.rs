//! Membership changes by joint consensus (docs/decisions/0016).
//!
//! A change takes two entries. The first lists both the old and the new voters. Once a replica has appended it,
//! committed or not, every decision needs a majority of both sets. After it is committed, every later leader has it,
//! and the current leader appends the second entry, which lists only the new voters. A leader that is not among them
//! keeps leading until that entry is committed, and then transfers leadership.

use crate::election::Transfer;
use crate::raft::{Raft, RoleState};
use crate::types::{Output, ProposeError};
use alloc::vec::Vec;
use raftline_proto::entry::HEADER_BYTES;
use raftline_proto::ids::{Membership, NodeId, Term};
use raftline_proto::time::Monotonic;

/// A group's progress towards the desired membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pursuit {
    /// The desired membership is committed, and the leader is one of its voters.
    Settled,
    /// The desired membership has not been reached, or this replica cannot determine that it has.
    UnderWay,
}

impl Raft {
    /// Takes the next step towards the desired membership `target`, which must not be joint, if this replica leads and
    /// the step is possible. Call it again after every event. All progress is in the log, so a later leader resumes the
    /// change.
    ///
    /// A new voter first joins as a learner and is promoted once it has caught up. The group can therefore keep
    /// committing during the change. A former member that lost its state also receives the committed entries before it
    /// may vote again.
    pub fn pursue(
        &mut self,
        now: Monotonic,
        target: &Membership,
        outputs: &mut Vec<Output>,
    ) -> Pursuit {
        if self.settled_membership().is_none() {
            return Pursuit::UnderWay;
        }

        let current = self.log.membership();
        if target.assignment_epoch < current.assignment_epoch {
            // The group has already adopted a newer assignment epoch.
            return Pursuit::UnderWay;
        }

        if current == target {
            // A departing leader must first transfer leadership. If its replica were deleted, its followers would keep
            // waiting for it, because its node is up.
            return if target.is_voter(self.config.node) {
                Pursuit::Settled
            } else {
                Pursuit::UnderWay
            };
        }

        let is_new = |node: &NodeId| !current.voters.contains(node);
        let new_voters: Vec<NodeId> = target.voters.iter().copied().filter(is_new).collect();
        let target_learners = target.learners.iter().copied().filter(is_new);
        let mut learners: Vec<NodeId> = new_voters.iter().copied().chain(target_learners).collect();
        learners.sort_unstable();

        let last = self.log.last().index;
        let within = self.config.election_timeout_min;
        let RoleState::Leader(leading) = &mut self.state else {
            return Pursuit::UnderWay;
        };

        let mut keeps_up = |node: &NodeId| {
            *node == self.config.node
                || leading
                    .progress_mut(*node)
                    .is_some_and(|progress| progress.keeps_up(now, last, within))
        };
        let next = if learners != current.learners {
            Membership {
                voters: current.voters.clone(),
                learners,
                ..target.clone()
            }
        } else {
            // Leaving the joint membership needs a majority of the target voters, new or not, so that majority must be
            // ready.
            let mut ready_voters = Vec::new();
            for node in &target.voters {
                if keeps_up(node) {
                    ready_voters.push(*node);
                }
            }

            let can_decide = target.voters == current.voters
                || target.is_majority(|node| ready_voters.contains(&node));
            if !(can_decide && new_voters.iter().all(|node| ready_voters.contains(node))) {
                return Pursuit::UnderWay;
            }
            target.clone()
        };

        // The proposal fails while the leader is busy or transferring leadership. A later call retries it.
        let _ = self.propose(now, HEADER_BYTES as u64, Some(next), outputs);
        Pursuit::UnderWay
    }

    /// **Unsafe recovery.** Appends a membership with this replica as the only voter, and campaigns. The entry's term
    /// is `term` or the current term plus one, whichever is higher. Entries committed without this replica are lost.
    ///
    /// The caller must ensure that no other replica has used the term, and that no replica with a different log is ever
    /// heard from again. Does nothing during a campaign.
    pub fn recover(
        &mut self,
        now: Monotonic,
        term: Term,
        membership: Membership,
        outputs: &mut Vec<Output>,
    ) {
        assert!(
            membership.electors().eq([self.config.node]),
            "other voters remain: {membership:?}"
        );

        if matches!(self.state, RoleState::Candidate(_)) {
            return;
        }

        self.become_follower(now, term.max(self.hard_state.term.next()), None, outputs);
        self.hard_state.joining = false;
        self.append_own(now, HEADER_BYTES as u64, Some(membership), outputs);
        self.campaign(now, Transfer::None, outputs);
    }

    /// Returns the membership if this replica leads, the membership is committed, and no change is in progress.
    #[must_use]
    pub fn settled_membership(&self) -> Option<&Membership> {
        let is_pending = self.log.membership_index() > self.commit || !self.knows_commit();
        Some(self.log.membership()).filter(|current| !is_pending && !current.is_joint())
    }

    /// Returns the previous voters while the voters are changing, and an empty slice otherwise. A majority of them may
    /// be needed until the final membership entry is committed, because other replicas may still be using the joint
    /// membership.
    #[must_use]
    pub fn voters_before(&self) -> &[NodeId] {
        let committed = self.log.membership_at(self.commit);
        match committed.is_joint() {
            true => &committed.outgoing,
            false if committed.voters == self.membership().voters => &[],
            false => &committed.voters,
        }
    }

    /// Returns the next membership to append on the way to `target`.
    pub(crate) fn next_membership(&self, target: Membership) -> Result<Membership, ProposeError> {
        let current = self.membership();
        let target = Membership {
            outgoing: Vec::new(),
            ..target
        };

        if current.is_joint() {
            return Err(ProposeError::ChangeUnderWay);
        }
        if target.voters == current.voters {
            return Ok(target);
        }

        // Another leader may still replace an uncommitted membership with one whose voters do not overlap with
        // `target`.
        if self.log.membership_index() > self.commit || !self.knows_commit() {
            return Err(ProposeError::ChangeUnderWay);
        }

        Ok(Membership {
            outgoing: current.voters.clone(),
            ..target
        })
    }

    /// Continues a membership change after the commit index has advanced, if the membership in force is committed.
    pub(crate) fn settle_membership(&mut self, now: Monotonic, outputs: &mut Vec<Output>) {
        if self.log.membership_index() > self.commit {
            return;
        }

        if !self.is_voter() && !self.must_announce_step_down() {
            self.election = None;
        }

        if !self.knows_commit() {
            // This replica is not the leader, or has not committed an entry of its term yet.
            return;
        }

        let membership = self.membership();
        if membership.is_joint() {
            let settled = Membership {
                outgoing: Vec::new(),
                ..membership.clone()
            };
            self.append_own(now, HEADER_BYTES as u64, Some(settled), outputs);
        } else {
            self.transfer_if_not_voter(now, outputs);
        }
    }

    /// Starts a leadership transfer if this leader is no longer a voter, and keeps leading until a transfer succeeds.
    /// Simply stepping down would be unreliable: if the announcement were lost, the followers would still see this
    /// node's heartbeats and never campaign.
    pub(crate) fn transfer_if_not_voter(&mut self, now: Monotonic, outputs: &mut Vec<Output>) {
        if matches!(self.state, RoleState::Leader(_)) && !self.is_voter() {
            self.on_transfer(now, None, outputs);
        }
    }
}
