//! Witnesses: voters that keep terms and headers, no records, and never lead (docs/decisions/0027).
//!
//! Raft's rules hold as they are. Three are added, for a group in which a witness votes:
//!
//! 1. An entry is committed only when all voters with records hold it, too.
//! 2. A witness is sent only what these hold. Were it ahead of one, it would refuse that one its vote when the leader is gone.
//! 3. One that keeps the others waiting for too long becomes a learner. Nothing is committed without it before that change is.

use crate::raft::{Raft, RoleState};
use crate::types::Output;
use alloc::vec::Vec;
use raftline_proto::entry::HEADER_BYTES;
use raftline_proto::ids::{Index, Membership, NodeId};
use raftline_proto::time::Monotonic;

/// An entry that not all voters with records hold.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lag {
    index: Index,
    /// Until when they are waited for; `None` once that has passed.
    pub(crate) deadline: Option<Monotonic>,
}

impl Raft {
    pub(crate) fn is_witness(&self) -> bool {
        self.membership().witnesses.contains(&self.config.node)
    }

    /// Rule 1: how much may be committed of what a majority holds.
    pub(crate) fn held_with_records(&self, agreed: Index) -> Index {
        let held = self.held_by_data_voters(self.membership()).map_or(agreed, |held| held.min(agreed));
        let before = self.log.membership_before().filter(|_| held < self.log.membership_index());
        before.and_then(|before| self.held_by_data_voters(before)).map_or(held, |before| before.min(held))
    }

    /// Rules 2 and 3, before a leader sends: gives the last entry that a witness may be sent, if there is a limit.
    pub(crate) fn await_data_voters(&mut self, now: Monotonic, outputs: &mut Vec<Output>) -> Option<Index> {
        let (held, last) = (self.held_by_data_voters(self.membership()), self.log.last().index);
        let RoleState::Leader(leading) = &mut self.state else { return None };
        leading.lag.take_if(|lag| held.is_none_or(|held| held >= lag.index));
        let held = held.filter(|held| *held < last)?;
        let deadline = Some(now + self.config.election_timeout_max * PATIENCE_TIMEOUTS);
        let lag = leading.lag.get_or_insert(Lag { index: last, deadline });
        lag.deadline.take_if(|deadline| *deadline <= now);
        let (Lag { index, deadline: None }, agreed) = (*lag, leading.agreed) else { return Some(held) };
        let membership = self.log.membership();
        let lags = |node: &NodeId| *node != self.config.node && leading.matched(*node) < index;
        let Some(lagging) =
            membership.data_voters().find(lags).filter(|_| membership.data_voters().count() > 1)
        else {
            return Some(held);
        };
        // For a change of members Raft's own commit is enough: a majority holds the last one, and an entry of this term.
        if agreed >= self.log.membership_index() && agreed > Index::ZERO {
            self.append_own(
                now,
                HEADER_BYTES as u64,
                Some(step_without(self.membership(), lagging)),
                outputs,
            );
        }
        None
    }

    /// What all voters with records hold; `None` if no witness votes, or this replica does not lead.
    fn held_by_data_voters(&self, membership: &Membership) -> Option<Index> {
        let RoleState::Leader(leading) = &self.state else { return None };
        membership.witnesses.iter().find(|node| membership.is_voter(**node))?;
        let held = |node| if node == self.config.node { self.log.durable() } else { leading.matched(node) };
        membership.data_voters().map(held).min()
    }
}

/// The next membership on the way to one in which `node` is a learner. A change that is under way ends first.
fn step_without(current: &Membership, node: NodeId) -> Membership {
    let mut next = Membership { outgoing: Vec::new(), ..current.clone() };
    if !current.is_joint() {
        next.outgoing.clone_from(&current.voters);
        next.voters.retain(|voter| *voter != node);
        next.learners.push(node);
        next.learners.sort_unstable();
    }
    next
}

/// So many of the longest election timeouts a voter with records is waited for: 4.5 s by default.
const PATIENCE_TIMEOUTS: u32 = 5;
