//! Changing who votes, by joint consensus (docs/decisions/0016).
//!
//! A change takes two entries. The first names the voters of before and those to come, and from when a replica has it on, committed or
//! not, whatever needs a majority needs one of each: so neither can decide anything alone. Once it is committed every later leader has
//! it, and whoever leads appends the second one, which names those to come alone. A leader that is not among them goes on until that is
//! committed, and then lets another one lead.

use crate::election::Transfer;
use crate::raft::{Raft, RoleState};
use crate::types::{Output, ProposeError};
use alloc::vec::Vec;
use raftline_proto::entry::HEADER_BYTES;
use raftline_proto::ids::{Membership, NodeId, Term};
use raftline_proto::time::Monotonic;

/// How far a group is on the way to its members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pursuit {
    /// It has these members, one that votes leads, and that is committed.
    Settled,
    /// They do not yet, or this replica cannot tell.
    UnderWay,
}

impl Raft {
    /// Goes the next step towards `target`, which is not joint, if this replica leads and the step can be taken. Call it again after whatever
    /// happens: all that it needs to know is in the log, so that any later leader goes on where this one was.
    ///
    /// Who did not vote before first follows as a learner, and votes once it keeps up. So the group commits at any time with voters
    /// that have what it takes, and whoever was a member before, and forgot it, has learnt what it may not contradict.
    pub fn pursue(&mut self, now: Monotonic, target: &Membership, outputs: &mut Vec<Output>) -> Pursuit {
        if self.settled_membership().is_none() {
            return Pursuit::UnderWay;
        }
        let current = self.log.membership();
        if target.wish < current.wish {
            // Somebody has known better before.
            return Pursuit::UnderWay;
        }
        if current == target {
            // A leader that is to go hands over first: were it gone, its followers would wait for it, as its node is up.
            return if target.is_voter(self.config.node) { Pursuit::Settled } else { Pursuit::UnderWay };
        }
        let is_new = |node: &NodeId| !current.voters.contains(node);
        let newcomers: Vec<NodeId> = target.voters.iter().copied().filter(is_new).collect();
        let others = target.learners.iter().copied().filter(is_new);
        let mut learners: Vec<NodeId> = newcomers.iter().copied().chain(others).collect();
        learners.sort_unstable();
        let (last, within) = (self.log.last().index, self.config.election_timeout_min);
        let RoleState::Leader(leading) = &mut self.state else { return Pursuit::UnderWay };
        let keeps_up = |node: &NodeId| {
            *node == self.config.node
                || leading.progress_mut(*node).is_some_and(|progress| progress.keeps_up(now, last, within))
        };
        let next = if learners != current.learners {
            Membership { voters: current.voters.clone(), learners, ..target.clone() }
        } else {
            // There is no way back from the joint membership without a majority of those to come, be they new or not.
            let ready: Vec<NodeId> = target.voters.iter().copied().filter(keeps_up).collect();
            let can_decide =
                target.voters == current.voters || target.is_majority(|node| ready.contains(&node));
            if !(can_decide && newcomers.iter().all(|node| ready.contains(node))) {
                return Pursuit::UnderWay;
            }
            target.clone()
        };
        // Refused while too much waits, or another one is to lead: then later.
        let _ = self.propose(now, HEADER_BYTES as u64, Some(next), outputs);
        Pursuit::UnderWay
    }

    /// **Not safe.** Appends a membership in which this replica alone votes, in `term` or the next one after its own, and campaigns. What others have
    /// committed without it is lost. The caller sees to it that no other replica has used the term, and that none with another log is heard again.
    /// Without effect while a campaign is under way.
    pub fn recover(&mut self, now: Monotonic, term: Term, membership: Membership, outputs: &mut Vec<Output>) {
        assert!(membership.electors().eq([self.config.node]), "others would have to agree: {membership:?}");
        if matches!(self.state, RoleState::Candidate(_)) {
            return;
        }
        self.become_follower(now, term.max(self.hard_state.term.next()), None, outputs);
        self.hard_state.joining = false;
        self.append_own(now, HEADER_BYTES as u64, Some(membership), outputs);
        self.campaign(now, Transfer::None, outputs);
    }

    /// The members, if this replica leads, they are committed, and nobody is on the way in or out.
    #[must_use]
    pub fn settled_membership(&self) -> Option<&Membership> {
        let is_pending = self.log.membership_index() > self.commit || !self.knows_commit();
        Some(self.log.membership()).filter(|current| !is_pending && !current.is_joint())
    }

    /// While the voters change: those of before; else none. A majority of them may be needed until the second entry is committed, though
    /// this replica has it: others may not.
    #[must_use]
    pub fn voters_before(&self) -> &[NodeId] {
        let committed = self.log.membership_at(self.commit);
        match committed.is_joint() {
            true => &committed.outgoing,
            false if committed.voters == self.membership().voters => &[],
            false => &committed.voters,
        }
    }

    /// What to append on the way from the membership in force to `target`.
    pub(crate) fn first_step(&self, target: Membership) -> Result<Membership, ProposeError> {
        let current = self.membership();
        let target = Membership { outgoing: Vec::new(), ..target };
        if current.is_joint() {
            return Err(ProposeError::ChangeUnderWay);
        }
        if target.voters == current.voters {
            return Ok(target);
        }
        // One that is not committed may yet be replaced by another leader's, and the voters of that need not overlap with `target`.
        if self.log.membership_index() > self.commit || !self.knows_commit() {
            return Err(ProposeError::ChangeUnderWay);
        }
        Ok(Membership { outgoing: current.voters.clone(), ..target })
    }

    /// More is committed: if the membership in force is, what follows from it.
    pub(crate) fn settle_membership(&mut self, now: Monotonic, outputs: &mut Vec<Output>) {
        if self.log.membership_index() > self.commit {
            return;
        }
        if !self.is_voter() && !self.owes_notice() {
            self.election = None;
        }
        if !self.knows_commit() {
            // It does not lead, or not for long enough.
            return;
        }
        let membership = self.membership();
        if membership.is_joint() {
            let settled = Membership { outgoing: Vec::new(), ..membership.clone() };
            self.append_own(now, HEADER_BYTES as u64, Some(settled), outputs);
        } else {
            self.make_way(now, outputs);
        }
    }

    /// A leader that votes no more lets another one lead. It goes on until that has taken over, and asks again whenever it did not: were
    /// it to step down instead, and not be heard, nobody would campaign, as its node is up.
    pub(crate) fn make_way(&mut self, now: Monotonic, outputs: &mut Vec<Output>) {
        if matches!(self.state, RoleState::Leader(_)) && !self.is_voter() {
            self.on_transfer(now, None, outputs);
        }
    }
}
