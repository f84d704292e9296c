//! Handles ConsumerGroupHeartbeat: identifies the member, updates its subscription and the group's target assignment,
//! and moves the member towards that assignment.

use super::convert::session_ends;
use super::reconcile::reconcile;
use super::{ConsumerGroup, Session};
use crate::consumer_groups::assignor::{assign, preferred};
use crate::consumer_groups::expression_cache::Catalog;
use crate::consumer_groups::limits::{
    ASSIGNMENT_INTERVAL, LARGE_GROUP_MEMBERS, MEMBERS_MAX, RECONCILING_HEARTBEAT_INTERVAL,
};
use crate::consumer_groups::names::uuid;
use crate::consumer_groups::pending_log::CallContext;
use crate::consumer_groups::record::{
    Assignment, ConsumerMemberValue, CurrentValue, GroupRecord, MemberState,
};
use crate::consumer_groups::types::{
    ConsumerHeartbeat, ConsumerHeartbeatAnswer, GroupError, GroupResponse,
};
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;
use raftline_collections::CollectOrdered;
use raftline_proto::time::Monotonic;
use raftline_shard::types::RequestId;

/// Whether the sender of a heartbeat is a new member, an existing member, or a restarted static member.
enum Sender {
    /// A consumer that is not a member yet.
    New,
    /// An existing member.
    Known,
    /// A restarted static member, which replaces the given member id.
    Replaces(String),
}

impl ConsumerGroup {
    /// Handles a joining or regular heartbeat. The response waits until the resulting records are committed.
    pub fn heartbeat(
        &mut self,
        mut beat: ConsumerHeartbeat,
        request: RequestId,
        catalog: &mut Catalog<'_>,
        turn: &mut CallContext<'_>,
    ) {
        if beat.member_id.is_empty() {
            beat.member_id = uuid(beat.fresh_id);
        }

        let who = match self.identify(&beat, turn) {
            Ok(who) => who,
            Err(error) => return turn.refuse(request, error),
        };

        // New topics can take an admitted expression over the limit, so every heartbeat is checked.
        let member = self.state.members.get(&beat.member_id);
        let stored_regex = member.and_then(|member| member.subscribed_regex.as_ref());
        if let Some(regex) = beat.subscribed_regex.as_ref().or(stored_regex)
            && let Err(error) = catalog.check_matches(regex, beat.topic_filter.as_ref())
        {
            return turn.refuse(request, error);
        }

        let mut plan = Vec::new();
        if let Sender::Replaces(old_id) = &who {
            self.tracker.hand_over(old_id, &beat.member_id);
            self.replace(old_id, &beat.member_id, &mut plan);
        }

        let resolves = self.resolve_expressions();
        let resubscribes = self.update_member(&beat, &mut plan);
        let sees_other_topics =
            self.update_filter(&beat.member_id, beat.topic_filter.take(), catalog);
        if resubscribes || sees_other_topics || resolves || matches!(who, Sender::New) {
            self.bump_epoch(catalog, turn.now.wall, &mut plan);
        }
        if self.group_value().epoch > self.target_epoch() {
            let now = turn.now.monotonic;
            self.is_assignment_deferred = self.state.members.len() >= LARGE_GROUP_MEMBERS
                && self
                    .assigned_at
                    .is_some_and(|at| now < at + ASSIGNMENT_INTERVAL);
            if !self.is_assignment_deferred {
                self.make_target(catalog, now, &mut plan);
            }
        }

        let before = self.step(&beat.member_id, beat.owned.as_ref(), &mut plan);
        self.begin_session(&beat.member_id, before.as_ref(), turn);
        turn.append_each(plan);

        let subscribes = beat.subscribed_topics.is_some() || beat.subscribed_regex.is_some();
        let full = beat.rebalance_timeout_ms >= 0 && subscribes && beat.owned.is_some();

        // An old epoch means that the response with the current epoch was lost.
        let after = &self.state.currents[&beat.member_id];
        let before = before.as_ref().unwrap_or(after);
        let told = beat.member_epoch == before.member_epoch && before.assigned == after.assigned;
        let usual = turn.config.heartbeat_interval_of(&self.id);
        let interval = if !self.is_assignment_deferred && self.is_reconciled() {
            usual
        } else {
            usual.min(RECONCILING_HEARTBEAT_INTERVAL)
        };
        let answer = ConsumerHeartbeatAnswer {
            member_id: beat.member_id,
            member_epoch: after.member_epoch,
            heartbeat_interval_ms: millis(interval),
            session_timeout_ms: millis(turn.config.session_timeout_of(&self.id)),
            assignment: (beat.member_epoch == 0 || full || !told).then(|| after.assigned.clone()),
        };

        turn.respond_committed(request, &self.id, GroupResponse::ConsumerHeartbeat(answer));
    }

    /// Validates the member id, instance id and epoch, without changing the group.
    fn identify(
        &self,
        beat: &ConsumerHeartbeat,
        turn: &CallContext<'_>,
    ) -> Result<Sender, GroupError> {
        let joins = beat.member_epoch == 0;
        if let Some(instance_id) = &beat.instance_id
            && let Some(holder) = self.holder(instance_id)
            && *holder != beat.member_id
        {
            return match self.state.currents.get(holder) {
                // The holder has left temporarily, or is a classic member that restarted with the KIP-848 protocol.
                Some(current)
                    if joins
                        && (current.member_epoch == STATIC_LEAVE_EPOCH
                            || self.is_classic(holder)) =>
                {
                    Ok(Sender::Replaces(holder.clone()))
                }
                Some(_) | None if joins => Err(GroupError::UnreleasedInstanceId),
                Some(_) | None => Err(GroupError::FencedInstanceId),
            };
        }

        if self.state.members.contains_key(&beat.member_id) {
            if !joins {
                if beat
                    .instance_id
                    .as_ref()
                    .is_some_and(|id| self.holder(id).is_none())
                {
                    return Err(GroupError::UnknownMemberId);
                }
                self.check_epoch(beat)?;
            }
            return Ok(Sender::Known);
        }

        if !joins {
            return Err(GroupError::UnknownMemberId);
        }
        if self.state.members.len() >= turn.config.members_max.min(MEMBERS_MAX) {
            return Err(GroupError::too_many_members(turn.config.members_max));
        }

        Ok(Sender::New)
    }

    /// Checks the epoch in a heartbeat. The member's current epoch is accepted. Its previous epoch is accepted too,
    /// because a response may have been lost, but only if all partitions that the member owns are still assigned to it.
    fn check_epoch(&self, beat: &ConsumerHeartbeat) -> Result<(), GroupError> {
        let current = self
            .state
            .currents
            .get(&beat.member_id)
            .ok_or(GroupError::FencedMemberEpoch)?;
        let lost = beat.member_epoch < current.member_epoch
            && beat.member_epoch == current.previous_epoch
            && beat
                .owned
                .as_ref()
                .is_some_and(|owned| is_subset(owned, &current.assigned));

        if beat.member_epoch == current.member_epoch || lost {
            return Ok(());
        }

        Err(GroupError::FencedMemberEpoch)
    }

    /// Transfers a static member's subscription, target assignment and current partitions to its new member id.
    pub(super) fn replace(&mut self, old_id: &str, id: &str, plan: &mut Vec<GroupRecord>) {
        let member = self.state.members.get(old_id).cloned();
        let target = self.state.targets.get(old_id).cloned();
        let assigned = self
            .state
            .currents
            .get(old_id)
            .map(|current| current.assigned.clone());

        for tombstone in self.member_tombstones(old_id) {
            self.plan(tombstone, plan);
        }
        self.sessions.remove(old_id);

        let group = self.id.clone();
        let member_id = String::from(id);
        let current = CurrentValue {
            assigned: assigned.unwrap_or_default(),
            ..CurrentValue::default()
        };
        let records = [
            GroupRecord::ConsumerMember {
                group: group.clone(),
                member_id: member_id.clone(),
                value: member,
            },
            GroupRecord::ConsumerTarget {
                group: group.clone(),
                member_id: member_id.clone(),
                value: target,
            },
            GroupRecord::ConsumerCurrent {
                group,
                member_id,
                value: Some(current),
            },
        ];

        for record in records {
            self.plan(record, plan);
        }
    }

    /// Applies the heartbeat's fields to the member. Returns whether the change affects the target assignment.
    fn update_member(&mut self, beat: &ConsumerHeartbeat, plan: &mut Vec<GroupRecord>) -> bool {
        let known = self.state.members.get(&beat.member_id);
        if known.is_some_and(|member| has_no_settings_for(beat, member)) {
            return false;
        }

        let known = known.cloned();
        let before = known.clone().unwrap_or_default();
        let mut after = ConsumerMemberValue {
            client_id: beat.client_id.clone(),
            client_host: beat.client_host.clone(),
            ..before.clone()
        };

        if beat.instance_id.is_some() {
            after.instance_id.clone_from(&beat.instance_id);
        }
        if beat.rack_id.is_some() {
            after.rack_id.clone_from(&beat.rack_id);
        }
        if let Ok(ms) = u32::try_from(beat.rebalance_timeout_ms) {
            after.rebalance_timeout_ms = ms;
        }

        if let Some(topics) = &beat.subscribed_topics {
            after.subscribed_topics = topics.iter().cloned().collect_set();
        }

        if let Some(text) = &beat.subscribed_regex {
            after.subscribed_regex = Some(text.clone()).filter(|text| !text.is_empty());
            self.note_unresolved(&after);
        }
        after.classic = None;

        if beat.server_assignor.is_some() {
            after.server_assignor.clone_from(&beat.server_assignor);
        }

        let matters = before.subscribed_topics != after.subscribed_topics
            || before.subscribed_regex != after.subscribed_regex
            || before.server_assignor != after.server_assignor;
        if known.as_ref() != Some(&after) {
            let group = self.id.clone();
            let member_id = beat.member_id.clone();
            self.plan(
                GroupRecord::ConsumerMember {
                    group,
                    member_id,
                    value: Some(after),
                },
                plan,
            );
        }

        matters
    }

    /// Computes the target assignment for the group epoch. The record with the target's epoch is written last. If a new
    /// leader finds only some members' targets in the log, it sees the old epoch and computes them again.
    pub(super) fn make_target(
        &mut self,
        catalog: &mut Catalog<'_>,
        now: Monotonic,
        plan: &mut Vec<GroupRecord>,
    ) {
        self.assigned_at = Some(now);
        self.is_assignment_deferred = false;

        let assignor = preferred(&self.state.members);
        let matches = self.matches(catalog);
        let targets = assign(
            assignor,
            &self.state.members,
            &matches,
            &self.state.targets,
            catalog.topics,
        );

        for (member_id, target) in targets {
            if self.state.targets.get(&member_id) != Some(&target) {
                let group = self.id.clone();
                self.plan(
                    GroupRecord::ConsumerTarget {
                        group,
                        member_id,
                        value: Some(target),
                    },
                    plan,
                );
            }
        }

        let group = self.id.clone();
        let epoch = self.group_value().epoch;
        self.plan(
            GroupRecord::ConsumerTargetEpoch {
                group,
                value: Some(epoch),
            },
            plan,
        );
    }

    /// Moves the member one step towards its target assignment. Returns its earlier state, if that has changed.
    pub(super) fn step(
        &mut self,
        id: &str,
        owned: Option<&Assignment>,
        plan: &mut Vec<GroupRecord>,
    ) -> Option<CurrentValue> {
        let known = self.state.currents.get(id);
        let initial = CurrentValue::default();
        let before = known.unwrap_or(&initial);
        let nothing = Assignment::new();
        let target = self.state.targets.get(id).unwrap_or(&nothing);
        let others = self
            .state
            .currents
            .iter()
            .filter(|(other, _)| **other != id);
        let others: Vec<&CurrentValue> = others.map(|(_, current)| current).collect();

        let after = match reconcile(before, self.target_epoch(), target, owned, &others) {
            Some(after) if known != Some(&after) => after,
            None if known.is_none() => CurrentValue::default(),
            Some(_) | None => return None,
        };

        let before = before.clone();
        let record = GroupRecord::ConsumerCurrent {
            group: self.id.clone(),
            member_id: String::from(id),
            value: Some(after),
        };
        self.plan(record, plan);
        Some(before)
    }

    /// Renews the member's session after [`Self::step`], which returned `before`.
    pub(super) fn begin_session(
        &mut self,
        member_id: &str,
        before: Option<&CurrentValue>,
        turn: &CallContext<'_>,
    ) {
        let now = turn.now.monotonic;
        let after = &self.state.currents[member_id];
        let before = before.unwrap_or(after);
        let member = self.state.members.get(member_id);
        let span = Duration::from_millis(u64::from(
            member.map_or(0, |member| member.rebalance_timeout_ms),
        ));
        let earlier = self
            .sessions
            .get(member_id)
            .and_then(|session| session.revoke_by);
        let revoke_by = match after.state {
            MemberState::UnrevokedPartitions if before.revoking == after.revoking => {
                earlier.or(Some(now + span))
            }
            MemberState::UnrevokedPartitions => Some(now + span),
            MemberState::Stable | MemberState::UnreleasedPartitions => None,
        };

        let ends = session_ends(member, turn.config.session_timeout_of(&self.id), now);
        self.sessions.insert(
            String::from(member_id),
            Session {
                ends,
                revoke_by,
                rejoin_by: None,
            },
        );
    }
}

/// The member epoch of a static member that has left temporarily.
pub(super) const STATIC_LEAVE_EPOCH: i32 = -2;

/// Returns whether a heartbeat leaves all of a member's settings out, as most do.
fn has_no_settings_for(beat: &ConsumerHeartbeat, member: &ConsumerMemberValue) -> bool {
    let names = [
        &beat.instance_id,
        &beat.rack_id,
        &beat.subscribed_regex,
        &beat.server_assignor,
    ];
    let is_same_client = member.classic.is_none()
        && member.client_id == beat.client_id
        && member.client_host == beat.client_host;

    is_same_client
        && names.iter().all(|name| name.is_none())
        && beat.subscribed_topics.is_none()
        && beat.rebalance_timeout_ms < 0
}

fn is_subset(owned: &Assignment, assigned: &Assignment) -> bool {
    owned.iter().all(|(topic, partitions)| {
        partitions.is_empty()
            || assigned
                .get(topic)
                .is_some_and(|assigned| partitions.is_subset(assigned))
    })
}

fn millis(span: Duration) -> i32 {
    i32::try_from(span.as_millis()).unwrap_or(i32::MAX)
}
