//! Replicas whose votes are lost stay closed, each until enough others have told their terms (docs/decisions/0024).

use std::collections::BTreeMap;

use raftline_proto::ids::{GroupId, Index};
use raftline_shard::types::{Event, FailureCause, RepairOutcome};
use raftline_storage::{Disk, GROUPS_UNKNOWN, GroupState, Lazy, StateFile};

use super::{Executor, Outside};
use crate::engine::payload::Payload;
use crate::engine::readmission::{Readmitted, VOTES_LOST};

/// What of a shard waits for a readmission, or for that to be durable.
#[derive(Debug)]
pub(super) struct Voteless {
    /// With whether the shard was told that the replica is closed.
    pub(super) groups: BTreeMap<GroupId, bool>,
    /// What the shard is to hear, once the state file knows its groups.
    followed: Option<Index>,
}

impl Voteless {
    pub(super) fn of<D: Disk>(state: &StateFile<D>) -> Self {
        let unknown = state.groups().filter(|(_, state)| state.hard_state == GroupState::VOTES_UNKNOWN);
        Self { groups: unknown.map(|(group, _)| (group, false)).collect(), followed: None }
    }
}

impl<D: Disk> Executor<D> {
    /// Takes in what the others have told. What is known already stays as it is, so this may come twice.
    pub fn readmit(&mut self, Readmitted { mut groups, followed }: Readmitted) {
        if self.state.followed() == GROUPS_UNKNOWN {
            self.state.follow(followed);
            self.voteless.followed = Some(followed);
            // Of these the floors alone have told.
            for (group, _) in self.voteless.groups.extract_if(.., |group, _| !groups.contains_key(group)) {
                self.state.remove(group, followed);
            }
            groups.retain(|group, _| self.state.get(*group).hard_state.term.get() == 0);
        } else {
            groups.retain(|group, _| self.state.get(*group).hard_state == GroupState::VOTES_UNKNOWN);
        }
        for (group, GroupState { hard_state, floor, .. }) in groups {
            self.voteless.groups.entry(group).or_default();
            self.state.set_hard_state(group, hard_state);
            if self.state.get(group).floor.0 == 0 {
                self.state.note_floor(group, floor);
            }
        }
    }

    /// Says whether the group may not be opened, and closes it then.
    pub(super) fn refuses_voteless(
        &mut self,
        group: GroupId,
        outside: &mut impl Outside<D>,
        answers: &mut Vec<Event<Payload>>,
    ) -> bool {
        let Some(is_told) = self.voteless.groups.get_mut(&group) else { return false };
        *is_told = true;
        self.fail(group, FailureCause::Other, VOTES_LOST.to_owned(), outside, answers);
        true
    }

    /// After a round: a log that is opened vouches for its hard state, so that has to be durable.
    pub(super) fn release_readmitted(
        &mut self,
        outside: &mut impl Outside<D>,
        answers: &mut Vec<Event<Payload>>,
    ) {
        let state = &self.state;
        let is_known = |group: &GroupId, _: &mut bool| {
            state.get(*group).hard_state != GroupState::VOTES_UNKNOWN && !state.is_due_for(*group)
        };
        for (group, _) in self.voteless.groups.extract_if(.., is_known).filter(|(_, is_told)| *is_told) {
            outside.group_readmitted(group);
            answers.push(Event::Repaired { group, outcome: RepairOutcome::Done });
        }
        let followed = self.voteless.followed.take_if(|_| !state.is_due(Lazy::Hold));
        answers.extend(followed.map(|followed| Event::GroupsKnown { followed }));
    }
}
