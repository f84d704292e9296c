//! SyncGroup, Heartbeat and LeaveGroup for classic groups.

use super::{AssignmentProgress, ClassicGroup, ClassicState};
use crate::consumer_groups::limits::GROUP_BYTES_MAX;
use crate::consumer_groups::pending_log::{CallContext, CommitAction};
use crate::consumer_groups::types::{
    GroupError, GroupResponse, Heartbeat, LeaveGroup, LeavingMember, LeftMember, SyncGroup, Synced,
};
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;
use raftline_collections::CollectOrdered;
use raftline_shard::types::RequestId;

impl ClassicGroup {
    /// Handles SyncGroup. The leader's request carries the assignments of all members.
    pub fn sync(&mut self, sync: SyncGroup, request: RequestId, turn: &mut CallContext<'_>) {
        if let Err(error) = self.check_sync(&sync) {
            turn.refuse(request, error);
            return;
        }
        let Some(member) = self.members.get_mut(&sync.member_id) else {
            turn.refuse(request, GroupError::UnknownMemberId);
            return;
        };

        match self.state {
            ClassicState::Empty => turn.refuse(request, GroupError::UnknownMemberId),
            ClassicState::PreparingRebalance(_) => {
                turn.refuse(request, GroupError::RebalanceInProgress)
            }
            ClassicState::CompletingRebalance(assigning) => {
                member.owes_sync = false;
                member.session = None;
                if let Some(earlier) = member.syncing.replace(request) {
                    turn.refuse(earlier, GroupError::RebalanceInProgress);
                }

                if assigning == AssignmentProgress::Awaited
                    && self.leader.as_ref() == Some(&sync.member_id)
                {
                    self.assign(sync.assignments, turn);
                }
            }
            ClassicState::Stable => {
                member.owes_sync = false;
                member.renew_session(turn.now.monotonic);
                let assignment = member.assignment.clone();
                let synced = self.sync_response(assignment);
                turn.respond(request, Ok(synced));
            }
        }

        self.maybe_all_synced();
    }

    /// Marks the group stable after its assignment is committed, and answers the waiting SyncGroup requests.
    pub fn complete_sync(&mut self, generation: i32, turn: &mut CallContext<'_>) {
        if generation != self.generation
            || self.state != ClassicState::CompletingRebalance(AssignmentProgress::Storing)
        {
            return;
        }

        self.state = ClassicState::Stable;
        let ids: Vec<String> = self.members.keys().cloned().collect();
        for id in ids {
            let Some(member) = self.members.get_mut(&id) else {
                continue;
            };
            let Some(request) = member.syncing.take() else {
                continue;
            };

            member.renew_session(turn.now.monotonic);
            let assignment = member.assignment.clone();
            let synced = self.sync_response(assignment);
            turn.respond(request, Ok(synced));
        }

        self.maybe_all_synced();
    }

    /// Handles a failed or timed-out write of the group's assignment. The record may still commit later, so this
    /// generation cannot be reused and the group rebalances.
    pub fn sync_failed(&mut self, generation: i32, turn: &mut CallContext<'_>) {
        if generation == self.generation
            && self.state == ClassicState::CompletingRebalance(AssignmentProgress::Storing)
        {
            self.refuse_syncs(&GroupError::CoordinatorNotAvailable, turn);
            self.rebalance(turn);
        }
    }

    /// Handles Heartbeat, which restarts the member's session timeout.
    ///
    /// # Errors
    /// Fails if the member is unknown or fenced, has another generation, or must rejoin.
    pub fn heartbeat(
        &mut self,
        heartbeat: &Heartbeat,
        turn: &CallContext<'_>,
    ) -> Result<(), GroupError> {
        self.check_member(&heartbeat.member_id, heartbeat.instance_id.as_ref())?;
        if heartbeat.generation != self.generation {
            return Err(GroupError::IllegalGeneration);
        }

        if let Some(member) = self.members.get_mut(&heartbeat.member_id) {
            member.renew_session(turn.now.monotonic);
        }

        match self.state {
            ClassicState::Empty => Err(GroupError::UnknownMemberId),
            ClassicState::PreparingRebalance(_) => Err(GroupError::RebalanceInProgress),
            ClassicState::CompletingRebalance(_) | ClassicState::Stable => Ok(()),
        }
    }

    /// Handles LeaveGroup. If the group becomes empty, the response waits for the commit of its record.
    pub fn leave(&mut self, leave: LeaveGroup, request: RequestId, turn: &mut CallContext<'_>) {
        let mut left = Vec::with_capacity(leave.members.len());
        let members = self.members.len();
        for leaving in leave.members {
            let error = self.leave_one(&leaving, turn).err();
            let LeavingMember {
                member_id,
                instance_id,
            } = leaving;

            left.push(LeftMember {
                member_id,
                instance_id,
                error,
            });
        }

        if self.members.len() < members {
            self.rebalance(turn);
        } else {
            // A pending member id may have been removed, so the rebalance need not wait for it any longer.
            self.maybe_complete_join(turn);
        }

        if self.state == ClassicState::Empty {
            turn.respond_committed(request, &self.id, GroupResponse::Left(left));
        } else {
            turn.respond(request, Ok(GroupResponse::Left(left)));
        }
    }

    /// Removes all members, as if their sessions had expired.
    pub fn remove_members(&mut self, turn: &mut CallContext<'_>) {
        let members: Vec<_> = self.members.keys().cloned().collect();
        for id in &members {
            self.remove(id, turn);
        }

        if !members.is_empty() {
            self.rebalance(turn);
        }
    }

    fn leave_one(
        &mut self,
        leaving: &LeavingMember,
        turn: &mut CallContext<'_>,
    ) -> Result<(), GroupError> {
        if leaving.instance_id.is_none() && self.pending.remove(&leaving.member_id).is_some() {
            return Ok(());
        }

        let id = match &leaving.instance_id {
            Some(instance_id) if leaving.member_id.is_empty() => self
                .instances
                .get(instance_id)
                .cloned()
                .ok_or(GroupError::UnknownMemberId)?,
            Some(_) | None => {
                self.check_member(&leaving.member_id, leaving.instance_id.as_ref())?;
                leaving.member_id.clone()
            }
        };

        self.remove(&id, turn);
        Ok(())
    }

    fn check_sync(&self, sync: &SyncGroup) -> Result<(), GroupError> {
        self.check_member(&sync.member_id, sync.instance_id.as_ref())?;
        if sync.generation != self.generation {
            return Err(GroupError::IllegalGeneration);
        }

        let differs =
            |asked: &Option<String>, ours: &Option<String>| asked.is_some() && asked != ours;
        if differs(&sync.protocol_type, &self.protocol_type)
            || differs(&sync.protocol, &self.protocol)
        {
            return Err(GroupError::InconsistentGroupProtocol);
        }

        Ok(())
    }

    /// Stores and appends the leader's assignment. Members that it omits get an empty assignment.
    fn assign(&mut self, assignments: Vec<(String, Vec<u8>)>, turn: &mut CallContext<'_>) {
        let mut assignments: BTreeMap<String, Vec<u8>> = assignments.into_iter().collect_map();
        let bytes: usize = assignments.values().map(Vec::len).sum();
        if bytes > GROUP_BYTES_MAX {
            self.refuse_syncs(&GroupError::UnknownServerError, turn);
            self.rebalance(turn);
            return;
        }

        for (id, member) in &mut self.members {
            member.assignment = assignments.remove(id).unwrap_or_default();
        }
        self.state = ClassicState::CompletingRebalance(AssignmentProgress::Storing);
        self.state_timestamp = turn.now.wall;
        self.recorded = true;
        turn.append(vec![self.record()]);

        turn.after_commit(CommitAction::Synced {
            group: self.id.clone(),
            generation: self.generation,
        });
    }

    fn sync_response(&self, assignment: Vec<u8>) -> GroupResponse {
        GroupResponse::Synced(Synced {
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            protocol: self.protocol.clone().unwrap_or_default(),
            assignment,
        })
    }

    fn maybe_all_synced(&mut self) {
        if !self.members.values().any(|member| member.owes_sync) {
            self.sync_deadline = None;
        }
    }
}
