//! The group coordinator's state that exists only on the partition's leader: the groups in memory and their timers.
//! Also dispatches requests to those groups.

use super::classic::ClassicGroup;
use super::consumer::{ConsumerGroup, Topics, TopicsChange};
use super::expression_cache::{Catalog, ExpressionCache};
use super::held_heartbeats::HeldHeartbeats;
use super::limits::{GROUPS_MAX, GroupsConfig, MEMBERS_MAX};
use super::pending_log::{CallContext, PendingLog};
use super::setbacks::Review;
use super::store::Store;
use super::transactional::RecentMarkers;
use super::types::{
    ConsumerHeartbeat, GroupError, GroupRequest, GroupResponse, Heartbeat, JoinGroup, LeaveGroup,
    LeftMember, SyncGroup,
};
use alloc::borrow::ToOwned;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use raftline_collections::CollectOrdered;
use raftline_machines::history::LogHistory;
use raftline_proto::time::{Monotonic, Now};
use raftline_shard::types::RequestId;

/// The state that the group coordinator keeps in memory while it leads, in addition to the committed state.
#[derive(Debug)]
pub(super) struct LeaderState {
    pub groups: LiveGroups,
    pub log: PendingLog,
    pub expressions: ExpressionCache,
    pub markers: RecentMarkers,
    /// The time of the next check for expired offsets.
    pub cleanup_at: Monotonic,
    /// The group at which an unfinished check for the offsets of unsubscribed topics resumes.
    pub expiry_cursor: Option<String>,
    /// `Some` while stored offsets may disagree with the history of their logs.
    pub review: Option<Review>,
}

/// The consumer groups that have members or a group record. Groups that have only offsets are not included.
///
/// Invariant: `timers` has one entry for each group whose `armed` time is set, and a group's timer never fires later
/// than its earliest deadline.
#[derive(Debug, Default)]
pub(super) struct LiveGroups {
    groups: BTreeMap<String, LiveGroup>,
    timers: BTreeSet<(Monotonic, String)>,
    held: HeldHeartbeats,
}

/// A group and the time for which its timer is set.
#[derive(Debug)]
pub(super) struct LiveGroup {
    timer_at: Option<Monotonic>,
    pub body: ProtocolState,
}

/// A consumer group that uses either the classic or the KIP-848 protocol.
#[derive(Debug)]
pub(super) enum ProtocolState {
    Classic(ClassicGroup),
    Consumer(ConsumerGroup),
}

/// The references to the group coordinator's state that its leader needs to handle one request or timer tick.
pub(super) struct LeaderContext<'a> {
    pub store: &'a Store,
    /// The cluster's topics. `None` until the state machine's runtime has first reported them.
    pub topics: Option<&'a Topics>,
    pub history: &'a LogHistory,
    pub groups: &'a mut LiveGroups,
    pub expressions: &'a mut ExpressionCache,
    pub markers: &'a mut RecentMarkers,
    pub expiry_cursor: &'a mut Option<String>,
    pub turn: CallContext<'a>,
}

impl LeaderState {
    /// Restores all groups from the committed store.
    pub fn load(store: &Store, config: &GroupsConfig, now: Now) -> Self {
        let mut groups = LiveGroups::default();
        for id in store.consumer.keys().chain(store.classic.keys()) {
            if let Some(body) = ProtocolState::load(id, store, config, now.monotonic) {
                groups.insert(id.clone(), body);
            }
        }

        let cleanup_at = now.monotonic + config.offsets_check_interval;
        let log = PendingLog::new(store);
        let markers = RecentMarkers::new(now.monotonic);
        Self {
            groups,
            log,
            expressions: ExpressionCache::default(),
            markers,
            cleanup_at,
            expiry_cursor: None,
            review: None,
        }
    }
}

impl LiveGroups {
    /// Adds a group that was restored from the store, and sets its timer.
    pub fn insert(&mut self, id: String, body: ProtocolState) {
        self.insert_new(id.clone(), body);
        self.rearm(&id);
    }

    /// Adds or replaces a group without setting its timer. If no member joins the group, the next call of `rearm`
    /// removes it.
    pub fn insert_new(&mut self, id: String, body: ProtocolState) {
        self.remove(&id);
        self.groups.insert(
            id,
            LiveGroup {
                timer_at: None,
                body,
            },
        );
    }

    /// Drops a group. The caller must already have answered its waiting requests.
    pub fn remove(&mut self, id: &str) {
        let _ = self.take(id);
    }

    /// Removes and returns a group, and cancels its timer.
    pub fn take(&mut self, id: &str) -> Option<ProtocolState> {
        let LiveGroup {
            timer_at: armed,
            body,
        } = self.groups.remove(id)?;
        if let Some(deadline) = armed {
            self.timers.remove(&(deadline, id.to_owned()));
        }
        Some(body)
    }

    pub fn get(&self, id: &str) -> Option<&ProtocolState> {
        self.groups.get(id).map(|live| &live.body)
    }

    pub fn get_mut(&mut self, id: &str) -> Option<&mut ProtocolState> {
        self.groups.get_mut(id).map(|live| &mut live.body)
    }

    /// Returns the group with this id, if it exists and uses the classic protocol.
    pub fn classic(&mut self, id: &str) -> Option<&mut ClassicGroup> {
        match self.get_mut(id)? {
            ProtocolState::Classic(group) => Some(group),
            ProtocolState::Consumer(_) => None,
        }
    }

    pub fn iter(&self) -> impl Iterator<Item = (&String, &ProtocolState)> {
        self.groups.iter().map(|(id, live)| (id, &live.body))
    }

    /// Returns the distinct regular expressions of all members of all groups.
    pub fn expressions(&self) -> BTreeSet<String> {
        let expressions = self.groups.values().flat_map(|live| match &live.body {
            ProtocolState::Consumer(group) => Some(group.expressions()),
            ProtocolState::Classic(_) => None,
        });
        expressions.flatten().cloned().collect_set()
    }

    pub fn len(&self) -> usize {
        self.groups.len()
    }

    pub fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    /// Returns the earliest timer of any group.
    pub fn deadline(&self) -> Option<Monotonic> {
        self.timers.first().map(|(deadline, _)| *deadline)
    }

    /// Sets a group's timer to its earliest deadline, or drops the group if it has no members and no records.
    pub fn rearm(&mut self, id: &str) {
        let Some(live) = self.groups.get_mut(id) else {
            return;
        };
        if live.body.is_forgettable() {
            self.remove(id);
            return;
        }

        let deadline = live.body.deadline();
        if deadline != live.timer_at {
            if let Some(armed) = live.timer_at {
                self.timers.remove(&(armed, id.to_owned()));
            }
            if let Some(deadline) = deadline {
                self.timers.insert((deadline, id.to_owned()));
            }
            live.timer_at = deadline;
        }
    }

    /// Removes and returns the requests that wait in any group, including long-polling HoldHeartbeat requests.
    pub fn take_waiting(&mut self) -> Vec<RequestId> {
        self.groups
            .values_mut()
            .flat_map(|live| live.body.take_waiting())
            .chain(self.held.take_all())
            .collect()
    }

    fn due(&self, now: Monotonic) -> Vec<String> {
        self.timers
            .iter()
            .take_while(|(deadline, _)| *deadline <= now)
            .map(|(_, id)| id.clone())
            .collect()
    }
}

impl ProtocolState {
    /// Restores a group from the store, if it has records. All sessions restart at `now`.
    pub fn load(id: &str, store: &Store, config: &GroupsConfig, now: Monotonic) -> Option<Self> {
        let consumer = store
            .consumer
            .get(id)
            .map(|state| ConsumerGroup::load(id, state, config, now));

        match (consumer, store.classic.get(id)) {
            // A conversion is one batch, so both should never exist. If they do, a KIP-848 group with members wins.
            (Some(group), Some(_)) if !group.is_empty() => Some(Self::Consumer(group)),
            (_, Some(value)) => Some(Self::Classic(ClassicGroup::load(id, value, now))),
            (Some(group), None) => Some(Self::Consumer(group)),
            (None, None) => None,
        }
    }

    fn is_forgettable(&self) -> bool {
        match self {
            Self::Classic(group) => group.is_forgettable(),
            Self::Consumer(group) => group.is_forgettable(),
        }
    }

    fn deadline(&self) -> Option<Monotonic> {
        match self {
            Self::Classic(group) => group.deadline(),
            Self::Consumer(group) => group.deadline(),
        }
    }

    pub fn take_waiting(&mut self) -> Vec<RequestId> {
        match self {
            Self::Classic(group) => group.take_waiting(),
            Self::Consumer(_) => Vec::new(),
        }
    }
}

impl LeaderContext<'_> {
    /// Dispatches a validated request to its handler.
    pub fn handle(mut self, id: RequestId, request: GroupRequest) {
        match request {
            GroupRequest::Join(join) => self.join(join, id),
            GroupRequest::Sync(sync) => self.sync(sync, id),
            GroupRequest::Heartbeat(heartbeat) => self.heartbeat(&heartbeat, id),
            GroupRequest::Leave(leave) => self.leave(leave, id),
            GroupRequest::OffsetCommit(commit) => self.commit_offsets(commit, None, id),
            GroupRequest::OffsetCopy(copy) => self.copy_offsets(copy, id),
            GroupRequest::TransactionalCommit(commit, within) => {
                self.commit_offsets(commit, Some(&within), id)
            }
            GroupRequest::Marker(write) => self.end_transaction(&write, id),
            GroupRequest::PendingProducers => self.list_pending_producers(id),
            GroupRequest::OffsetFetch(fetch) => self.fetch_offsets(fetch, id),
            GroupRequest::OffsetDelete(delete) => self.delete_offsets(delete, id),
            GroupRequest::DeleteGroup { group } => self.delete_group(&group, id),
            GroupRequest::Describe { group } => self.describe(&group, id),
            GroupRequest::List(list) => self.list(&list, id),
            GroupRequest::ConsumerHeartbeat(beat) => self.consumer_heartbeat(beat, id),
            GroupRequest::HoldHeartbeat {
                group,
                member_id,
                member_epoch,
            } => {
                self.groups
                    .held
                    .hold(&group, member_id, (id, member_epoch), &mut self.turn);
                self.release_held(&group);
            }
            GroupRequest::ConsumerDescribe { group } => self.consumer_describe(&group, id),
        }
    }

    /// Ticks the groups whose timers have expired.
    pub fn tick_groups(&mut self) {
        let none = Topics::new();
        let topics = self.topics.unwrap_or(&none);
        for id in self.groups.due(self.turn.now.monotonic) {
            let catalog = &mut Catalog {
                topics,
                expressions: self.expressions,
            };
            match self.groups.get_mut(&id) {
                Some(ProtocolState::Classic(group)) => group.tick(&mut self.turn),
                Some(ProtocolState::Consumer(group)) => group.tick(catalog, &mut self.turn),
                None => {}
            }

            self.finish_update(&id);
        }
    }

    /// Bumps the epoch of KIP-848 groups whose topics changed.
    pub fn follow_topics(mut self, change: TopicsChange) {
        let Some(topics) = self.topics else { return };

        let catalog = &mut Catalog {
            topics,
            expressions: self.expressions,
        };

        let mut behind = Vec::new();
        for (id, live) in &mut self.groups.groups {
            match &mut live.body {
                ProtocolState::Consumer(group) => {
                    group.topics_changed(change, catalog, &mut self.turn);
                    if group.is_behind() {
                        behind.push(id.clone());
                    }
                }
                ProtocolState::Classic(_) => {}
            }
        }

        for id in behind {
            self.groups.rearm(&id);
        }
        for id in self.groups.held.groups().cloned().collect::<Vec<_>>() {
            self.release_held(&id);
        }
    }

    /// Removes all members of a group, as if their sessions had expired.
    pub fn remove_members(&mut self, id: &str) {
        let none = Topics::new();
        let catalog = &mut Catalog {
            topics: self.topics.unwrap_or(&none),
            expressions: self.expressions,
        };
        match self.groups.get_mut(id) {
            Some(ProtocolState::Classic(group)) => group.remove_members(&mut self.turn),
            Some(ProtocolState::Consumer(group)) => group.remove_members(catalog, &mut self.turn),
            None => {}
        }

        self.finish_update(id);
    }

    fn release_held(&mut self, id: &str) {
        let group = match self.groups.groups.get(id).map(|live| &live.body) {
            Some(ProtocolState::Consumer(group)) => Some(group),
            Some(ProtocolState::Classic(_)) | None => None,
        };
        self.groups.held.release(id, group, &mut self.turn);
    }

    fn join(&mut self, join: JoinGroup, request: RequestId) {
        let id = join.group.clone();
        if let Some(ProtocolState::Consumer(group)) = self.groups.get_mut(&id)
            && !group.is_empty()
        {
            let Some(topics) = self.topics else {
                self.turn
                    .refuse(request, GroupError::CoordinatorLoadInProgress);
                return;
            };

            let catalog = &mut Catalog {
                topics,
                expressions: self.expressions,
            };
            group.join_classic(join, request, catalog, &mut self.turn);
            self.finish_update(&id);
            return;
        }

        if let Err(error) = self.ensure_classic_group(&join) {
            self.turn.refuse(request, error);
            return;
        }

        if let Some(group) = self.groups.classic(&id) {
            group.join(join, request, &mut self.turn);
        }
        self.groups.rearm(&id);
    }

    /// Ensures that a classic group exists for the JoinGroup, by creating one or replacing an empty KIP-848 group.
    fn ensure_classic_group(&mut self, join: &JoinGroup) -> Result<(), GroupError> {
        let tombstones = match self.groups.get(&join.group) {
            Some(ProtocolState::Classic(_)) => return Ok(()),
            Some(ProtocolState::Consumer(_)) | None if !join.member_id.is_empty() => {
                return Err(GroupError::UnknownMemberId);
            }
            Some(ProtocolState::Consumer(group)) => group.tombstones(),
            None if self.groups.len() >= GROUPS_MAX => return Err(GroupError::too_many_groups()),
            None => Vec::new(),
        };
        self.turn.append(tombstones);

        let group = ClassicGroup::new(join.group.clone(), self.turn.now.wall);
        self.groups
            .insert_new(join.group.clone(), ProtocolState::Classic(group));
        Ok(())
    }

    fn sync(&mut self, sync: SyncGroup, request: RequestId) {
        let id = sync.group.clone();
        match self.groups.get_mut(&id) {
            Some(ProtocolState::Classic(group)) => group.sync(sync, request, &mut self.turn),
            Some(ProtocolState::Consumer(group)) => {
                group.sync_classic(&sync, request, &mut self.turn)
            }
            None => self.turn.refuse(request, GroupError::UnknownMemberId),
        }
        self.groups.rearm(&id);
    }

    fn heartbeat(&mut self, heartbeat: &Heartbeat, request: RequestId) {
        let beaten = match self.groups.get_mut(&heartbeat.group) {
            // The timer needs no update, because a heartbeat only postpones deadlines.
            Some(ProtocolState::Classic(group)) => group.heartbeat(heartbeat, &self.turn),
            Some(ProtocolState::Consumer(group)) => {
                let beaten = group.heartbeat_classic(heartbeat, &self.turn);
                self.groups.rearm(&heartbeat.group);
                beaten
            }
            None => Err(GroupError::UnknownMemberId),
        };

        self.turn
            .respond(request, beaten.map(|()| GroupResponse::Done));
    }

    fn leave(&mut self, leave: LeaveGroup, request: RequestId) {
        let id = leave.group.clone();
        let none = Topics::new();
        let catalog = &mut Catalog {
            topics: self.topics.unwrap_or(&none),
            expressions: self.expressions,
        };
        if let Some(ProtocolState::Consumer(group)) = self.groups.get_mut(&id) {
            group.leave_classic(leave, request, catalog, &mut self.turn);
            self.finish_update(&id);
            return;
        }

        if let Some(group) = self.groups.classic(&id) {
            group.leave(leave, request, &mut self.turn);
        } else {
            let unknown = leave.members.into_iter().map(|leaving| LeftMember {
                member_id: leaving.member_id,
                instance_id: leaving.instance_id,
                error: Some(GroupError::UnknownMemberId),
            });
            let left = unknown.collect();
            self.turn.respond(request, Ok(GroupResponse::Left(left)));
        }

        self.groups.rearm(&id);
    }

    fn consumer_heartbeat(&mut self, beat: ConsumerHeartbeat, request: RequestId) {
        let id = beat.group.clone();
        let Some(topics) = self.topics else {
            self.turn
                .refuse(request, GroupError::CoordinatorLoadInProgress);
            return;
        };

        if let Err(error) = self
            .admit_expression(&beat)
            .and_then(|()| self.ensure_consumer_group(&beat))
        {
            self.turn.refuse(request, error);
            return;
        }

        let catalog = &mut Catalog {
            topics,
            expressions: self.expressions,
        };

        if let Some(ProtocolState::Consumer(group)) = self.groups.get_mut(&id) {
            if beat.member_epoch < 0 {
                group.leave(beat, request, catalog, &mut self.turn);
            } else {
                group.heartbeat(beat, request, catalog, &mut self.turn);
            }
        }

        self.finish_update(&id);
    }

    /// Finishes a change to a consumer group. A KIP-848 group with only classic members left is converted to a classic
    /// group and rebalances. Then the group's timer is set. Members whose assignment can now change get a response to
    /// their long-polling heartbeats.
    fn finish_update(&mut self, id: &str) {
        let classic = match self.groups.get(id) {
            Some(ProtocolState::Consumer(group))
                if group.is_all_classic() && self.turn.config.migration.downgrades() =>
            {
                group
                    .to_classic(&self.turn)
                    .map(|classic| (classic, group.tombstones()))
            }
            Some(ProtocolState::Consumer(_) | ProtocolState::Classic(_)) | None => None,
        };

        if let Some((mut classic, mut records)) = classic {
            records.push(classic.to_record());
            self.turn.append(records);
            classic.rebalance(&mut self.turn);
            self.groups
                .insert_new(id.to_owned(), ProtocolState::Classic(classic));
        }

        self.groups.rearm(id);
        self.release_held(id);
    }

    /// Checks that the heartbeat's regular expression, if any, is valid and fits in the cache.
    fn admit_expression(&mut self, beat: &ConsumerHeartbeat) -> Result<(), GroupError> {
        match beat.subscribed_regex.as_deref() {
            Some(text) if !text.is_empty() && beat.member_epoch >= 0 => {
                self.expressions.admit(text, || self.groups.expressions())
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Ensures that a KIP-848 group exists for the heartbeat, by creating one or by replacing or converting a classic
    /// group.
    fn ensure_consumer_group(&mut self, beat: &ConsumerHeartbeat) -> Result<(), GroupError> {
        if self.upgrade(beat)? {
            return Ok(());
        }

        let tombstone = match self.groups.get(&beat.group) {
            Some(ProtocolState::Consumer(_)) => return Ok(()),
            Some(ProtocolState::Classic(group))
                if beat.member_epoch == 0 && group.is_deletable() =>
            {
                group.tombstone()
            }
            None if beat.member_epoch == 0 => {
                if self.groups.len() >= GROUPS_MAX {
                    return Err(GroupError::too_many_groups());
                }
                None
            }
            Some(ProtocolState::Classic(_)) | None => return Err(GroupError::GroupIdNotFound),
        };

        self.turn.append(tombstone.into_iter().collect());
        let group = ConsumerGroup::new(beat.group.clone());
        self.groups
            .insert_new(beat.group.clone(), ProtocolState::Consumer(group));
        Ok(())
    }

    /// Converts a classic group with members when a KIP-848 consumer joins it. Returns whether the group was converted.
    fn upgrade(&mut self, beat: &ConsumerHeartbeat) -> Result<bool, GroupError> {
        let (Some(topics), Some(ProtocolState::Classic(group))) =
            (self.topics, self.groups.get_mut(&beat.group))
        else {
            return Ok(false);
        };

        if beat.member_epoch != 0 || group.is_deletable() || !self.turn.config.migration.upgrades()
        {
            return Ok(false);
        }
        let Some(migrating) = group.to_migrated(self.turn.config) else {
            return Ok(false);
        };
        if group.members_len() >= self.turn.config.members_max.min(MEMBERS_MAX) {
            return Err(GroupError::too_many_members(self.turn.config.members_max));
        }

        for waiting in group.take_waiting() {
            self.turn.refuse(waiting, GroupError::RebalanceInProgress);
        }

        let mut records: Vec<_> = group.tombstone().into_iter().collect();
        let catalog = &mut Catalog {
            topics,
            expressions: self.expressions,
        };
        let (group, made) = ConsumerGroup::from_classic(
            &beat.group,
            migrating,
            group.generation(),
            catalog,
            &self.turn,
        );

        records.extend(made);
        self.turn.append(records);
        self.groups
            .insert_new(beat.group.clone(), ProtocolState::Consumer(group));
        Ok(true)
    }
}
