//! Rebalances of classic groups, from the join phase to the next generation, and the groups' timeouts.

use super::{AssignmentProgress, ClassicGroup, ClassicState, InitialDelay, JoinPhase, Member};
use crate::consumer_groups::pending_log::CallContext;
use crate::consumer_groups::types::{GroupError, GroupResponse, JoinedMember};
use alloc::borrow::ToOwned;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;
use core::time::Duration;
use raftline_proto::time::Monotonic;

impl ClassicGroup {
    /// Handles the group's expired timeouts: unused member ids, member sessions, and the deadlines for JoinGroup and
    /// SyncGroup.
    pub fn tick(&mut self, turn: &mut CallContext<'_>) {
        let now = turn.now.monotonic;
        let pending = self.pending.len();
        self.pending.retain(|_, deadline| *deadline > now);
        if self.pending.len() < pending {
            self.maybe_complete_join(turn);
        }

        let silent = |member: &Member| member.session.is_some_and(|session| session <= now);
        self.remove_where(silent, turn);
        if let ClassicState::PreparingRebalance(joining) = self.state
            && joining.deadline <= now
        {
            self.join_deadline(joining, turn);
        }

        if self.sync_deadline.is_some_and(|deadline| deadline <= now) {
            self.sync_deadline = None;
            self.remove_where(|member| member.owes_sync, turn);
        }
    }

    /// Starts or advances a rebalance, in which all members must rejoin.
    pub fn rebalance(&mut self, turn: &mut CallContext<'_>) {
        match self.state {
            ClassicState::PreparingRebalance(_) => self.maybe_complete_join(turn),
            ClassicState::Empty => self.prepare_first(turn),
            ClassicState::CompletingRebalance(_) | ClassicState::Stable => {
                self.refuse_syncs(&GroupError::RebalanceInProgress, turn);
                let deadline = turn.now.monotonic + self.rebalance_timeout();
                self.state = ClassicState::PreparingRebalance(JoinPhase {
                    deadline,
                    initial: None,
                });
                self.maybe_complete_join(turn);
            }
        }
    }

    /// Removes the matching members, and rebalances if there were any.
    pub(super) fn remove_where(
        &mut self,
        remove: impl Fn(&Member) -> bool,
        turn: &mut CallContext<'_>,
    ) {
        let gone = self
            .members
            .iter()
            .filter(|(_, member)| remove(member))
            .map(|(id, _)| id.clone());
        let gone: Vec<String> = gone.collect();
        for id in &gone {
            self.remove(id, turn);
        }

        if !gone.is_empty() {
            self.rebalance(turn);
        }
    }

    /// Removes a member and fails its waiting requests, without starting a rebalance.
    pub(super) fn remove(&mut self, id: &str, turn: &mut CallContext<'_>) {
        let Some(mut member) = self.members.remove(id) else {
            return;
        };

        for waiting in [member.joining.take(), member.syncing.take()]
            .into_iter()
            .flatten()
        {
            turn.refuse(waiting, GroupError::UnknownMemberId);
        }

        if let Some(instance_id) = &member.instance_id {
            self.instances.remove(instance_id);
        }
        if self.leader.as_deref() == Some(id) {
            self.leader = self.members.keys().next().cloned();
        }
    }

    /// Starts the next generation if all members have rejoined and no initial delay is running.
    pub(super) fn maybe_complete_join(&mut self, turn: &mut CallContext<'_>) {
        let ClassicState::PreparingRebalance(JoinPhase { initial: None, .. }) = self.state else {
            return;
        };
        if self.pending.is_empty() && self.members.values().all(|member| member.joining.is_some()) {
            self.complete_join(turn);
        }
    }

    /// Fails the waiting SyncGroup requests, and restarts the sessions of their members.
    pub(super) fn refuse_syncs(&mut self, error: &GroupError, turn: &mut CallContext<'_>) {
        self.sync_deadline = None;
        for member in self.members.values_mut() {
            member.owes_sync = false;
            if let Some(request) = member.syncing.take() {
                turn.refuse(request, error.clone());
                member.renew_session(turn.now.monotonic);
            }
        }
    }

    /// Returns the protocol that most members prefer, among those that all members offer. A tie goes to the name that
    /// sorts first. Returns `None` if there are no members.
    pub(super) fn select_protocol(&self) -> Option<String> {
        let offers = |member: &Member, name: &str| {
            member.protocols.iter().any(|offered| offered.name == name)
        };
        let shared = |name: &str| self.members.values().all(|member| offers(member, name));

        let mut votes: BTreeMap<&str, usize> = BTreeMap::new();
        for member in self.members.values() {
            if let Some(vote) = member
                .protocols
                .iter()
                .find(|protocol| shared(&protocol.name))
            {
                *votes.entry(&vote.name).or_default() += 1;
            }
        }

        let most = votes.values().copied().max()?;
        votes
            .iter()
            .find(|(_, count)| **count == most)
            .map(|(name, _)| (*name).to_owned())
    }

    /// Builds the member list for the leader's JoinGroup response.
    pub(super) fn joined_members(&self) -> Vec<JoinedMember> {
        let protocol = self.protocol.as_deref().unwrap_or_default();
        let joined = |(member_id, member): (&String, &Member)| JoinedMember {
            member_id: member_id.clone(),
            instance_id: member.instance_id.clone(),
            metadata: member.subscription(protocol).to_owned(),
        };
        self.members.iter().map(joined).collect()
    }

    /// Starts the first rebalance of an empty group, with an initial delay in which more members can join.
    fn prepare_first(&mut self, turn: &mut CallContext<'_>) {
        let delay = turn.config.initial_rebalance_delay;
        if delay.is_zero() {
            let deadline = turn.now.monotonic;
            self.state = ClassicState::PreparingRebalance(JoinPhase {
                deadline,
                initial: None,
            });
            self.complete_join(turn);
            return;
        }

        let remaining = self.rebalance_timeout().saturating_sub(delay);
        let initial = Some(InitialDelay {
            remaining,
            member_added: false,
        });
        let deadline = turn.now.monotonic + delay;
        self.state = ClassicState::PreparingRebalance(JoinPhase { deadline, initial });
    }

    /// Ends the join phase, or extends the initial delay if members are still arriving.
    fn join_deadline(&mut self, joining: JoinPhase, turn: &mut CallContext<'_>) {
        match joining.initial {
            Some(InitialDelay {
                remaining,
                member_added: true,
            }) if !remaining.is_zero() => {
                let delay = turn.config.initial_rebalance_delay.min(remaining);
                let remaining = remaining.saturating_sub(delay);
                let initial = Some(InitialDelay {
                    remaining,
                    member_added: false,
                });
                let deadline = turn.now.monotonic + delay;
                self.state = ClassicState::PreparingRebalance(JoinPhase { deadline, initial });
            }
            Some(_) | None => self.complete_join(turn),
        }
    }

    /// Starts the next generation. It consists of the members that rejoined and all static members.
    fn complete_join(&mut self, turn: &mut CallContext<'_>) {
        let gone = |member: &Member| member.joining.is_none() && member.instance_id.is_none();
        let gone: Vec<String> = self
            .members
            .iter()
            .filter(|(_, member)| gone(member))
            .map(|(id, _)| id.clone())
            .collect();

        for id in &gone {
            self.remove(id, turn);
        }

        if !self.members.is_empty() && !self.elect_leader() {
            // Only static members remain, and none has rejoined. Wait until one does or their sessions expire.
            let deadline = turn.now.monotonic + self.rebalance_timeout().max(SILENT_WAIT_MIN);
            self.state = ClassicState::PreparingRebalance(JoinPhase {
                deadline,
                initial: None,
            });
            return;
        }

        // The generation wraps around to 1. No member from the previous cycle can remain.
        self.generation = self.generation.checked_add(1).unwrap_or(1);
        self.protocol = self.select_protocol();
        self.state_timestamp = turn.now.wall;
        self.sync_deadline = None;

        if self.members.is_empty() {
            self.state = ClassicState::Empty;
            self.leader = None;
            self.recorded = true;
            turn.append(vec![self.record()]);
            return;
        }

        self.state = ClassicState::CompletingRebalance(AssignmentProgress::Awaited);
        self.sync_deadline = Some(turn.now.monotonic + self.rebalance_timeout());
        self.answer_joins(turn.now.monotonic, turn);
    }

    fn answer_joins(&mut self, now: Monotonic, turn: &mut CallContext<'_>) {
        let ids: Vec<String> = self.members.keys().cloned().collect();
        for id in ids {
            let joined = self.join_response(&id);
            let Some(member) = self.members.get_mut(&id) else {
                continue;
            };

            member.is_new = false;
            member.owes_sync = true;

            // The previous generation's assignment does not carry over.
            member.assignment = Vec::new();
            if let Some(request) = member.joining.take() {
                member.renew_session(now);
                turn.respond(request, Ok(GroupResponse::Joined(joined)));
            }
        }
    }

    /// Chooses the group's leader: the current leader if it has rejoined, and otherwise any member that has rejoined.
    /// Returns false if no member has rejoined.
    fn elect_leader(&mut self) -> bool {
        let joined = |id: &String| {
            self.members
                .get(id)
                .is_some_and(|member| member.joining.is_some())
        };

        if !self.leader.as_ref().is_some_and(joined) {
            let Some(id) = self.members.keys().find(|id| joined(id)) else {
                return false;
            };
            self.leader = Some(id.clone());
        }

        true
    }

    /// Returns the longest rebalance timeout of any member.
    fn rebalance_timeout(&self) -> Duration {
        self.members
            .values()
            .map(|member| member.rebalance_timeout)
            .max()
            .unwrap_or_default()
    }
}

/// The minimum time by which a rebalance is extended when the group has only static members and none of them has
/// rejoined. It applies even if their rebalance timeouts are shorter.
const SILENT_WAIT_MIN: Duration = Duration::from_secs(1);
