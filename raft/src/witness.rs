//! Witnesses: voters that store terms and entry headers but no records, and never lead (docs/decisions/0027).
//!
//! Raft's rules apply unchanged. A group with a voting witness adds three rules for its data voters, which store
//! records:
//!
//! 1. An entry commits only when all data voters hold it too.
//! 2. A witness receives only entries that all data voters hold. If it were ahead of one, it would deny that voter its
//!    vote after the leader fails.
//! 3. A data voter that delays commits for too long is demoted to a learner. No entry commits without it until the
//!    demotion has committed.

use crate::raft::{Raft, RoleState};
use crate::types::Output;
use alloc::vec::Vec;
use raftline_proto::entry::HEADER_BYTES;
use raftline_proto::ids::{Index, Membership, NodeId};
use raftline_proto::time::Monotonic;

/// An entry whose commit is waiting for a voter that stores records. Only a group with a witness (a voter without
/// records) waits like this.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lag {
    index: Index,
    /// The time until which the leader of a group with a witness waits for lagging voters before it demotes one to a
    /// learner. `None` once that time has passed.
    pub(crate) deadline: Option<Monotonic>,
}

impl Raft {
    pub(crate) fn is_witness(&self) -> bool {
        self.membership().witnesses.contains(&self.config.node)
    }

    /// Returns the index that may be committed, given that a majority holds `agreed`. In a group with a witness (a
    /// voter without records), an entry commits only once all other voters hold it, so the result may be lower.
    pub(crate) fn cap_at_data_voters(&self, agreed: Index) -> Index {
        let stored_through = self
            .held_by_data_voters(self.membership())
            .map_or(agreed, |stored_through| stored_through.min(agreed));
        let old_membership = self
            .log
            .membership_before()
            .filter(|_| stored_through < self.log.membership_index());
        old_membership
            .and_then(|membership| self.held_by_data_voters(membership))
            .map_or(stored_through, |index| index.min(stored_through))
    }

    /// Demotes a voter to a learner if it has delayed commits for too long in a group with a witness (a voter without
    /// records). Returns the last entry that the witness may receive, if there is a limit: the witness must not get
    /// ahead of any other voter.
    pub(crate) fn await_data_voters(
        &mut self,
        now: Monotonic,
        outputs: &mut Vec<Output>,
    ) -> Option<Index> {
        let stored_through = self.held_by_data_voters(self.membership());
        let last = self.log.last().index;
        let RoleState::Leader(leading) = &mut self.state else {
            return None;
        };

        if let Some(lag) = leading.lag
            && stored_through.is_none_or(|index| index >= lag.index)
        {
            leading.lag = None;
        }

        let stored_through = stored_through.filter(|stored_through| *stored_through < last)?;
        let deadline = Some(now + self.config.election_timeout_max * LAG_TIMEOUTS_MAX);
        let lag = leading.lag.get_or_insert(Lag {
            index: last,
            deadline,
        });
        if lag.deadline.is_some_and(|deadline| deadline <= now) {
            lag.deadline = None;
        }

        if lag.deadline.is_some() {
            return Some(stored_through);
        }

        let index = lag.index;
        let agreed = leading.agreed;
        let membership = self.log.membership();
        let lags = |node: &NodeId| *node != self.config.node && leading.matched(*node) < index;
        let lagging = membership
            .data_voters()
            .find(lags)
            .filter(|_| membership.data_voters().count() > 1);
        let Some(lagging) = lagging else {
            return Some(stored_through);
        };

        // Raft's ordinary commit rule suffices to start a membership change: a majority holds the last membership and
        // an entry of this term.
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

    /// Returns the last index that all voters with records hold, or `None` if no witness votes or this replica is not
    /// the leader.
    fn held_by_data_voters(&self, membership: &Membership) -> Option<Index> {
        let RoleState::Leader(leading) = &self.state else {
            return None;
        };

        membership
            .witnesses
            .iter()
            .find(|node| membership.is_voter(**node))?;

        let durable_index = |node| {
            if node == self.config.node {
                self.log.durable()
            } else {
                leading.matched(node)
            }
        };
        membership.data_voters().map(durable_index).min()
    }
}

/// Returns the next membership on the way to demoting `node` to a learner. A change in progress is completed first.
fn step_without(current: &Membership, node: NodeId) -> Membership {
    let mut next = Membership {
        outgoing: Vec::new(),
        ..current.clone()
    };

    if !current.is_joint() {
        next.outgoing.clone_from(&current.voters);
        next.voters.retain(|voter| *voter != node);
        next.learners.push(node);
        next.learners.sort_unstable();
    }

    next
}

/// How many maximum election timeouts the leader of a group with a witness waits for a lagging voter before demoting
/// it: 4.5 s by default.
const LAG_TIMEOUTS_MAX: u32 = 5;
