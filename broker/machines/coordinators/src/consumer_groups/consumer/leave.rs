//! Removes members from a KIP-848 group when they leave, time out, or fail to revoke partitions in time.

use super::heartbeat::STATIC_LEAVE_EPOCH;
use super::{ConsumerGroup, TopicsChange};
use crate::consumer_groups::expression_cache::Catalog;
use crate::consumer_groups::pending_log::CallContext;
use crate::consumer_groups::record::{Assignment, CurrentValue, GroupRecord, MemberState};
use crate::consumer_groups::types::{
    ConsumerHeartbeat, ConsumerHeartbeatAnswer, GroupError, GroupResponse,
};
use alloc::string::String;
use alloc::vec::Vec;
use raftline_shard::types::RequestId;

impl ConsumerGroup {
    /// Handles a heartbeat that leaves the group permanently (epoch -1) or temporarily (epoch -2).
    pub fn leave(
        &mut self,
        beat: ConsumerHeartbeat,
        request: RequestId,
        catalog: &mut Catalog<'_>,
        turn: &mut CallContext<'_>,
    ) {
        if let Err(error) = self.check_leave(&beat) {
            turn.refuse(request, error);
            return;
        }

        let mut plan = Vec::new();
        if beat.member_epoch == STATIC_LEAVE_EPOCH {
            self.leave_temporarily(&beat.member_id, &mut plan);
        } else {
            self.fence(
                core::slice::from_ref(&beat.member_id),
                catalog,
                turn,
                &mut plan,
            );
        }

        turn.append_each(plan);
        let answer = ConsumerHeartbeatAnswer {
            member_id: beat.member_id,
            member_epoch: beat.member_epoch,
            heartbeat_interval_ms: 0,
            session_timeout_ms: 0,
            assignment: None,
        };
        turn.respond_committed(request, &self.id, GroupResponse::ConsumerHeartbeat(answer));
    }

    /// Removes members whose deadlines have passed. Also checks for new topics, unless a recent rebalance for changed
    /// topics still delays that check.
    pub fn tick(&mut self, catalog: &mut Catalog<'_>, turn: &mut CallContext<'_>) {
        let now = turn.now.monotonic;
        let due = self.sessions.iter().filter(|(_, session)| {
            let is_due = |deadline: Option<_>| deadline.is_some_and(|deadline| deadline <= now);
            session.ends <= now || is_due(session.revoke_by) || is_due(session.rejoin_by)
        });
        let due: Vec<String> = due.map(|(id, _)| id.clone()).collect();

        if !due.is_empty() {
            let mut plan = Vec::new();
            self.fence(&due, catalog, turn, &mut plan);
            turn.append_each(plan);
        }

        if self
            .tracker
            .deadline()
            .is_some_and(|deadline| deadline <= now)
        {
            self.topics_changed(TopicsChange::Added, catalog, turn);
        }
    }

    /// Removes all members, as if their sessions had expired.
    pub fn remove_members(&mut self, catalog: &mut Catalog<'_>, turn: &mut CallContext<'_>) {
        let members: Vec<String> = self.state.members.keys().cloned().collect();
        if members.is_empty() {
            return;
        }

        let mut plan = Vec::new();
        self.fence(&members, catalog, turn, &mut plan);
        turn.append_each(plan);
    }

    fn check_leave(&self, beat: &ConsumerHeartbeat) -> Result<(), GroupError> {
        if let Some(instance_id) = &beat.instance_id {
            let holder = self
                .holder(instance_id)
                .ok_or(GroupError::UnknownMemberId)?;
            if *holder != beat.member_id {
                return Err(GroupError::FencedInstanceId);
            }
        }

        if !self.state.members.contains_key(&beat.member_id) {
            return Err(GroupError::UnknownMemberId);
        }

        Ok(())
    }

    /// Removes members from the group. The record that bumps the group epoch is written first, so that a new leader
    /// computes a new target assignment even if only some of the records were committed.
    pub(super) fn fence(
        &mut self,
        ids: &[String],
        catalog: &mut Catalog<'_>,
        turn: &CallContext<'_>,
        plan: &mut Vec<GroupRecord>,
    ) {
        self.bump_epoch(catalog, turn.now.wall, plan);
        for id in ids {
            for tombstone in self.member_tombstones(id) {
                self.plan(tombstone, plan);
            }
            self.sessions.remove(id);
        }
    }

    /// Marks a static member as temporarily absent. It keeps its partitions until its session expires, and any pending
    /// revocation counts as complete.
    fn leave_temporarily(&mut self, id: &str, plan: &mut Vec<GroupRecord>) {
        let current = self.state.currents.get(id).cloned().unwrap_or_default();
        let value = CurrentValue {
            previous_epoch: current.member_epoch,
            member_epoch: STATIC_LEAVE_EPOCH,
            state: MemberState::Stable,
            revoking: Assignment::new(),
            ..current.clone()
        };
        let value = value.with_epochs_from(&current);
        let group = self.id.clone();
        let member_id = String::from(id);

        self.plan(
            GroupRecord::ConsumerCurrent {
                group,
                member_id,
                value: Some(value),
            },
            plan,
        );

        if let Some(session) = self.sessions.get_mut(id) {
            session.revoke_by = None;
        }
    }
}
