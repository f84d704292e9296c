//! A group that uses the consumer protocol of KIP-848: the coordinator assigns, and members converge individually.
//!
//! Every change of members or subscriptions bumps the *group epoch*, for which a *target assignment* is computed. Each
//! member moves towards its target through its own heartbeats. It first revokes the partitions that it must lose and
//! reports that. Then its *member epoch* advances, and it receives the partitions that other members have released. A
//! partition never has two owners.
//!
//! Invariant: `state` equals what the store will hold for this group once all appended records are committed. New
//! records are planned from it, and no response is sent until all earlier records are committed.
//!
//! Suggested reading order: this file (the state), `heartbeat` (handling a heartbeat), `reconcile` (a member's next
//! step), `classic` (classic members), `convert` (migration), `topic_tracker` (topic changes and regex subscriptions),
//! `leave` (removing members), `view` (descriptions and checks).

mod classic;
mod convert;
mod heartbeat;
mod leave;
mod reconcile;
mod topic_tracker;
mod view;

pub(super) use topic_tracker::TopicsChange;

use super::expression_cache::Catalog;
use super::limits::GroupsConfig;
use super::record::{ConsumerValue, GroupRecord, MemberState};
use super::store::ConsumerState;
use alloc::borrow::ToOwned;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;
use raftline_collections::CollectOrdered;
use raftline_machines::machine::TopicSummary;
use raftline_proto::time::{Monotonic, Timestamp};
use topic_tracker::TopicTracker;

/// The cluster's topics, by name.
pub(super) type Topics = BTreeMap<String, TopicSummary>;

/// One KIP-848 group on its coordinator: the state including uncommitted records, and the members' sessions.
#[derive(Debug)]
pub(super) struct ConsumerGroup {
    id: String,
    state: ConsumerState,
    /// Deadlines by member id. Invariant: one entry for each member in `state`.
    sessions: BTreeMap<String, Session>,
    tracker: TopicTracker,
    /// When this leader last computed the target assignment.
    assigned_at: Option<Monotonic>,
    /// Whether a heartbeat has left the target assignment stale. Its member soon sends another, which computes it.
    is_assignment_deferred: bool,
}

/// The deadlines after which a member is removed.
#[derive(Clone, Copy, Debug)]
struct Session {
    /// The end of the session timeout.
    ends: Monotonic,
    /// The deadline for revoking partitions.
    revoke_by: Option<Monotonic>,
    /// The deadline for a classic member's next JoinGroup or SyncGroup.
    rejoin_by: Option<Monotonic>,
}

impl ConsumerGroup {
    /// Creates a group with no members and no records.
    pub fn new(id: String) -> Self {
        let state = ConsumerState::default();
        let sessions = BTreeMap::new();
        let following = TopicTracker::default();
        Self {
            id,
            state,
            sessions,
            tracker: following,
            assigned_at: None,
            is_assignment_deferred: false,
        }
    }

    /// Restores a group from its committed state. All sessions restart at `now`.
    pub fn load(id: &str, state: &ConsumerState, config: &GroupsConfig, now: Monotonic) -> Self {
        let session = |(member_id, member): (&String, &super::record::ConsumerMemberValue)| {
            let current = state.currents.get(member_id);
            let revoking =
                current.is_some_and(|current| current.state == MemberState::UnrevokedPartitions);
            let span = Duration::from_millis(u64::from(member.rebalance_timeout_ms));
            let ends = convert::session_ends(Some(member), config.session_timeout_of(id), now);
            let revoke_by = revoking.then(|| now + span);

            (
                member_id.clone(),
                Session {
                    ends,
                    revoke_by,
                    rejoin_by: None,
                },
            )
        };
        let sessions = state.members.iter().map(session).collect_map();
        let following = if config.filters_topics {
            TopicTracker::awaiting_filters(&state.members)
        } else {
            TopicTracker::default()
        };

        Self {
            id: id.to_owned(),
            state: state.clone(),
            sessions,
            tracker: following,
            assigned_at: None,
            is_assignment_deferred: false,
        }
    }

    /// Reverts the group to its `committed` state after the log rejected an append. The remaining members keep their
    /// sessions. Work whose deadline has passed, such as removing an expired member, is not retried before the time
    /// `again`.
    #[must_use]
    pub fn reverted_to(self, mut committed: Self, again: Monotonic) -> Self {
        for (id, session) in &mut committed.sessions {
            let Some(earlier) = self.sessions.get(id) else {
                // The rejected append would have removed this member.
                session.ends = again;
                continue;
            };

            session.ends = earlier.ends.max(again);

            // The revocation deadline applies only if the committed state requires a revocation.
            session.revoke_by = session
                .revoke_by
                .map(|by| earlier.revoke_by.map_or(by, |by| by.max(again)));
            session.rejoin_by = earlier.rejoin_by.map(|by| by.max(again));
        }

        committed.tracker = self.tracker;
        if !committed.is_empty() {
            committed.tracker.schedule_check(again);
        }
        committed
    }

    /// Returns whether the group has no members.
    pub fn is_empty(&self) -> bool {
        self.state.members.is_empty()
    }

    /// Returns whether the group can be dropped from memory, because it has no committed or pending records.
    pub fn is_forgettable(&self) -> bool {
        self.state == ConsumerState::default()
    }

    /// Returns the earliest time at which `tick` has work to do.
    pub fn deadline(&self) -> Option<Monotonic> {
        let sessions = self.sessions.values();
        let ends = sessions.flat_map(|session| {
            let calls = session.revoke_by.into_iter().chain(session.rejoin_by);
            calls.chain([session.ends])
        });
        ends.chain(self.tracker.deadline()).min()
    }

    /// Returns the time of the last epoch bump, for offset retention.
    pub fn epoch_timestamp(&self) -> Option<Timestamp> {
        self.state.group.as_ref().map(|group| group.epoch_timestamp)
    }

    /// Returns the tombstones that delete all of the group's records, except its offsets.
    pub fn tombstones(&self) -> Vec<GroupRecord> {
        let mut ids: BTreeSet<&String> = self.state.members.keys().collect_set();
        ids.extend(self.state.targets.keys());
        ids.extend(self.state.currents.keys());

        let mut tombstones: Vec<GroupRecord> = ids
            .into_iter()
            .flat_map(|member_id| self.member_tombstones(member_id))
            .collect();

        if self.state.group.is_some() {
            tombstones.push(GroupRecord::Consumer {
                group: self.id.clone(),
                value: None,
            });
        }

        if self.state.target_epoch.is_some() {
            tombstones.push(GroupRecord::ConsumerTargetEpoch {
                group: self.id.clone(),
                value: None,
            });
        }

        tombstones
    }

    /// Adds a record to `plan`, the list of records to append. Also applies the record to `state` now, before it is
    /// committed.
    fn plan(&mut self, record: GroupRecord, plan: &mut Vec<GroupRecord>) {
        self.state.apply(&record);
        plan.push(record);
    }

    fn group_value(&self) -> ConsumerValue {
        let none = ConsumerValue {
            epoch: 0,
            topics_digest: 0,
            epoch_timestamp: Timestamp::default(),
        };
        self.state.group.clone().unwrap_or(none)
    }

    /// Returns the epoch of the target assignment, or 0 if there is none yet.
    fn target_epoch(&self) -> i32 {
        self.state.target_epoch.unwrap_or_default()
    }

    /// Bumps the group epoch, which makes the target assignment stale.
    fn bump_epoch(
        &mut self,
        catalog: &mut Catalog<'_>,
        now: Timestamp,
        plan: &mut Vec<GroupRecord>,
    ) {
        let value = ConsumerValue {
            epoch: self.group_value().epoch.saturating_add(1),
            topics_digest: self.topics_digest(catalog),
            epoch_timestamp: now,
        };

        self.plan(
            GroupRecord::Consumer {
                group: self.id.clone(),
                value: Some(value),
            },
            plan,
        );
    }

    fn member_tombstones(&self, member_id: &str) -> [GroupRecord; 3] {
        let group = self.id.clone();
        let member_id = member_id.to_owned();
        [
            GroupRecord::ConsumerCurrent {
                group: group.clone(),
                member_id: member_id.clone(),
                value: None,
            },
            GroupRecord::ConsumerTarget {
                group: group.clone(),
                member_id: member_id.clone(),
                value: None,
            },
            GroupRecord::ConsumerMember {
                group,
                member_id,
                value: None,
            },
        ]
    }
}
