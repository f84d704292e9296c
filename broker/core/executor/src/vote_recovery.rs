//! Keeps a replica offline after its saved term and vote were lost, until enough other brokers have reported their
//! terms to derive a safe one (docs/decisions/0024).

use raftline_collections::GroupMap;
use raftline_proto::ids::{GroupId, Index};
use raftline_shard::types::{Event, FailureCause, RepairOutcome};
use raftline_storage::{Disk, GROUPS_UNKNOWN, GroupState, LazyWrites, StateFile};

use super::{Environment, Executor};
use crate::payload::Payload;
use crate::readmission::{Readmitted, VOTES_LOST};

/// The replicas of a shard whose saved term and vote were lost. Each stays offline until a safe term has been derived
/// from its peers' terms and fsynced.
#[derive(Debug)]
pub(crate) struct VoteRecovery {
    /// The Raft groups whose replica waits for other brokers to report their terms. The value is true once the shard
    /// has been told that the replica is offline.
    pub(crate) groups: GroupMap<bool>,
    /// The index of the metadata version that supplied the list of this shard's Raft groups after that list was lost.
    /// The shard is given this index once the rebuilt list is fsynced.
    followed: Option<Index>,
}

impl VoteRecovery {
    pub(crate) fn of<D: Disk>(state: &StateFile<D>) -> Self {
        let mut groups = GroupMap::default();
        for (group, saved) in state.groups() {
            if saved.hard_state == GroupState::VOTES_UNKNOWN {
                groups.insert(group, false);
            }
        }

        Self {
            groups,
            followed: None,
        }
    }
}

impl<D: Disk> Executor<D> {
    /// Saves the rebuilt term and vote of each replica that had lost them. A replica whose term and vote are already
    /// known keeps them, so a repeated call is harmless.
    pub fn readmit(
        &mut self,
        Readmitted {
            mut groups,
            followed,
        }: Readmitted,
    ) {
        if self.state.deletions_through() == GROUPS_UNKNOWN {
            self.state.advance_deletions(followed);
            self.vote_recovery.followed = Some(followed);

            // These groups were known only from the floors file.
            for (group, _) in self
                .vote_recovery
                .groups
                .remove_if(|group, _| !groups.contains_key(&group))
            {
                self.state.remove(group, followed);
            }

            groups.retain(|group, _| self.state.get(*group).hard_state.term.get() == 0);
        } else {
            groups
                .retain(|group, _| self.state.get(*group).hard_state == GroupState::VOTES_UNKNOWN);
        }

        for (
            group,
            GroupState {
                hard_state, floor, ..
            },
        ) in groups
        {
            self.vote_recovery
                .groups
                .get_or_insert_with(group, || false);
            self.state.set_hard_state(group, hard_state);
            if self.state.get(group).floor.0 == 0 {
                self.state.note_floor(group, floor);
            }
        }
    }

    /// Returns true if the replica's saved term and vote are lost, and in that case reports the replica as offline.
    pub(crate) fn refuses_voteless(
        &mut self,
        group: GroupId,
        outside: &mut impl Environment<D>,
        answers: &mut Vec<Event<Payload>>,
    ) -> bool {
        let Some(is_told) = self.vote_recovery.groups.get_mut(&group) else {
            return false;
        };

        *is_told = true;
        self.fail(
            group,
            FailureCause::VotesLost,
            VOTES_LOST.to_owned(),
            outside,
            answers,
        );

        true
    }

    /// Starts the replicas that were offline because their saved term and vote were lost, once the rebuilt values are
    /// fsynced. Starting earlier would be unsafe, because Raft assumes that the term and vote it starts with are
    /// durable.
    pub(crate) fn release_readmitted(
        &mut self,
        outside: &mut impl Environment<D>,
        answers: &mut Vec<Event<Payload>>,
    ) {
        let state = &self.state;
        let is_known = |group: GroupId, _: &bool| {
            state.get(group).hard_state != GroupState::VOTES_UNKNOWN && !state.is_due_for(group)
        };

        for (group, _) in self
            .vote_recovery
            .groups
            .remove_if(is_known)
            .into_iter()
            .filter(|(_, is_told)| *is_told)
        {
            outside.group_readmitted(group);
            answers.push(Event::Repaired {
                group,
                outcome: RepairOutcome::Done,
            });
        }

        let followed = self
            .vote_recovery
            .followed
            .take_if(|_| !state.is_due(LazyWrites::Hold));
        answers.extend(followed.map(|followed| Event::GroupsKnown { followed }));
    }
}
