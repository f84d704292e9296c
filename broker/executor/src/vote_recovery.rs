//! Keeps each replica that lost its votes closed until enough other brokers have reported their terms
//! (docs/decisions/0024).

use std::collections::BTreeMap;

use raftline_proto::ids::{GroupId, Index};
use raftline_shard::types::{Event, FailureCause, RepairOutcome};
use raftline_storage::{Disk, GROUPS_UNKNOWN, GroupState, LazyWrites, StateFile};

use super::{Environment, Executor};
use crate::payload::Payload;
use crate::readmission::{Readmitted, VOTES_LOST};

/// The replicas of a shard that lost their term and vote. Each stays closed until that state has been rebuilt from its
/// peers' terms and is durable.
#[derive(Debug)]
pub(crate) struct VoteRecovery {
    /// The groups that wait for their peers' terms. The value is true once the shard has been told that the replica is
    /// closed.
    pub(crate) groups: BTreeMap<GroupId, bool>,
    /// The index of the metadata from which the rebuilt list of groups was taken. It is reported to the shard once that
    /// list is durable in the state file.
    followed: Option<Index>,
}

impl VoteRecovery {
    pub(crate) fn of<D: Disk>(state: &StateFile<D>) -> Self {
        let unknown = state.groups().filter(|(_, state)| state.hard_state == GroupState::VOTES_UNKNOWN);
        Self { groups: unknown.map(|(group, _)| (group, false)).collect(), followed: None }
    }
}

impl<D: Disk> Executor<D> {
    /// Writes the hard states that were derived from the other brokers' terms. Known hard states are kept, so a
    /// repeated call is harmless.
    pub fn readmit(&mut self, Readmitted { mut groups, followed }: Readmitted) {
        if self.state.deletions_through() == GROUPS_UNKNOWN {
            self.state.advance_deletions(followed);
            self.vote_recovery.followed = Some(followed);
            // These groups were known only from the floors file.
            for (group, _) in self.vote_recovery.groups.extract_if(.., |group, _| !groups.contains_key(group))
            {
                self.state.remove(group, followed);
            }
            groups.retain(|group, _| self.state.get(*group).hard_state.term.get() == 0);
        } else {
            groups.retain(|group, _| self.state.get(*group).hard_state == GroupState::VOTES_UNKNOWN);
        }
        for (group, GroupState { hard_state, floor, .. }) in groups {
            self.vote_recovery.groups.entry(group).or_default();
            self.state.set_hard_state(group, hard_state);
            if self.state.get(group).floor.0 == 0 {
                self.state.note_floor(group, floor);
            }
        }
    }

    /// Closes the replica and returns true if it has lost its votes.
    pub(crate) fn refuses_voteless(
        &mut self,
        group: GroupId,
        outside: &mut impl Environment<D>,
        answers: &mut Vec<Event<Payload>>,
    ) -> bool {
        let Some(is_told) = self.vote_recovery.groups.get_mut(&group) else { return false };
        *is_told = true;
        self.fail(group, FailureCause::Other, VOTES_LOST.to_owned(), outside, answers);
        true
    }

    /// Lets the replicas open whose rebuilt term and vote are now durable. They could not open earlier, because opening
    /// a log tells Raft that its term and vote are durable.
    pub(crate) fn release_readmitted(
        &mut self,
        outside: &mut impl Environment<D>,
        answers: &mut Vec<Event<Payload>>,
    ) {
        let state = &self.state;
        let is_known = |group: &GroupId, _: &mut bool| {
            state.get(*group).hard_state != GroupState::VOTES_UNKNOWN && !state.is_due_for(*group)
        };
        for (group, _) in self.vote_recovery.groups.extract_if(.., is_known).filter(|(_, is_told)| *is_told) {
            outside.group_readmitted(group);
            answers.push(Event::Repaired { group, outcome: RepairOutcome::Done });
        }
        let followed = self.vote_recovery.followed.take_if(|_| !state.is_due(LazyWrites::Hold));
        answers.extend(followed.map(|followed| Event::GroupsKnown { followed }));
    }
}
