//! The shard: a set of Raft groups and their timers. Each call, or *turn*, handles a batch of events and returns
//! effects.

pub mod footprint;

mod drain;
mod events;
mod leader_shedding;
mod liveness;
mod preferred_leaders;
mod reconcile;
mod timers;

use crate::config::ShardConfig;
use crate::controller::Controller;
use crate::group::commit_notices::ProduceRate;
use crate::group::context::Context;
use crate::group::{Group, Turn};
use crate::image::MetadataImage;
use crate::kind::GroupKind;
use crate::limits::{IN_SYNC_CHECK_INTERVAL, RETENTION_CHECKS_AT_ONCE, RETENTION_PACE};
use crate::pacer::Pacer;
use crate::partition::Partition;
use crate::partition::retention::CleanupScope;
use crate::peers::Peers;
use crate::replica::Replica;
use crate::topic_configs::Settings;
use crate::types::{DiskSpace, Effect, Event, ReplicaDescription, Reply, RequestId};
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use drain::Drain;
use preferred_leaders::PreferredTransfers;
use raftline_proto::entry::ProducerBatch;
use raftline_proto::group_map::GroupMap;
use raftline_proto::ids::{GroupId, Index, NodeId, Term};
use raftline_proto::time::{Monotonic, Now};
use raftline_raft::types::Output;
use timers::Timers;

/// A set of Raft groups, driven as a pure function from events to effects.
#[derive(Debug)]
pub struct Shard {
    pub(crate) config: ShardConfig,
    pub(crate) groups: GroupMap<Box<Replica>>,
    /// The Raft groups that have handled an event since the last [`Shard::end_turn`].
    pub(crate) dirty: BTreeSet<GroupId>,
    pub(crate) timers: Timers,
    pub(crate) peers: Peers,
    pacer: Pacer,
    produce_rate: ProduceRate,
    /// The Raft groups whose files were found at startup, and that the metadata has not yet shown to be in use or
    /// deleted.
    pub(crate) found: BTreeSet<GroupId>,
    /// The highest metadata index at which this broker deleted or recreated a replica before its last restart. Metadata
    /// older than this index is ignored, because acting on it would undo those steps.
    pub(crate) followed: Index,
    /// The last version of the metadata that this shard ignored, because acting on it could undo a replica deletion
    /// from before the restart. See `followed`.
    pub(crate) ignored_image: Option<Arc<MetadataImage>>,
    /// The version of the cluster metadata according to which this shard's replicas were last started, configured and
    /// deleted.
    pub(crate) image: Arc<MetadataImage>,
    /// The partitions that have not been checked for expired records yet, in the current pass over all partitions.
    retaining: BTreeSet<GroupId>,
    pub(crate) disk: DiskSpace,
    /// The time of the next attempt to transfer this broker's leaderships to other brokers. Set while its disk is full
    /// or slow, or its leader priority is 0.
    pub(crate) shedding_due: Option<Monotonic>,
    pub(crate) preferred_transfers: PreferredTransfers,
    pub(crate) drain: Option<Drain>,
    counters: Counters,
    outputs: Vec<Output>,
}

/// The counts of messages that were dropped without a response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// The number of messages for Raft groups that have no replica on this shard, either yet or any more.
    pub messages_to_unknown_groups: u64,
    /// The number of messages for replicas that were still starting or were offline.
    pub messages_to_closed_groups: u64,
}

impl Shard {
    /// Creates a shard that has no groups and has not started.
    #[must_use]
    pub fn new(config: ShardConfig) -> Self {
        Self {
            timers: Timers::default(),
            groups: GroupMap::default(),
            dirty: BTreeSet::new(),
            peers: Peers::new(config.node),
            pacer: Pacer::default(),
            produce_rate: ProduceRate::default(),
            found: BTreeSet::new(),
            ignored_image: None,
            followed: config.joined.map_or(Index::ZERO, |joined| joined.applied),
            image: Arc::new(MetadataImage::default()),
            retaining: BTreeSet::new(),
            disk: DiskSpace::Enough,
            shedding_due: None,
            preferred_transfers: PreferredTransfers::default(),
            drain: None,
            counters: Counters::default(),
            outputs: Vec::new(),
            config,
        }
    }

    /// Registers the Raft groups whose files are on disk. Must be called before [`Shard::start`]. Files of deleted
    /// topics are removed later, in case the previous process stopped before removing them. `followed` is the highest
    /// metadata index that an earlier [`Effect::Delete`] or [`Effect::Followed`] saved, and older metadata is ignored.
    pub fn found(&mut self, groups: impl IntoIterator<Item = GroupId>, followed: Index) {
        self.found.extend(
            groups
                .into_iter()
                .filter(|group| *group != GroupId::COORDINATOR),
        );
        self.followed = self.followed.max(followed);
    }

    /// Emits the startup effects: shard 0 opens the metadata log.
    pub fn start<P>(&mut self, effects: &mut Vec<Effect<P>>) {
        if self.config.shard == 0 {
            self.open_metadata_group(Controller::default(), effects);
        }
    }

    fn open_metadata_group<P>(&mut self, controller: Controller, effects: &mut Vec<Effect<P>>) {
        let log_config = Settings::of(&BTreeMap::new()).log_config();
        let group = GroupId::COORDINATOR;
        let peers = self.config.peers.clone();
        let mut metadata_group = Group::new(group, self.config.node, peers, log_config);
        metadata_group.rejoin_term = self.config.joined.map(|joined| joined.term);
        self.add(metadata_group, GroupKind::Controller(Box::new(controller)));
        effects.push(Effect::Open {
            group,
            config: log_config,
        });
    }

    pub(crate) fn add(&mut self, group: Group, kind: GroupKind) {
        self.groups
            .insert(group.id, Box::new(Replica { group, kind }));
    }

    /// Handles one batch of events (a *turn*). The executor's `answers` come first, because the shard must know the
    /// results of its last effects before it emits new ones. It then handles `events` and expired timers, and finally
    /// sends the affected groups' queued messages.
    pub fn turn<P>(
        &mut self,
        now: Now,
        answers: impl IntoIterator<Item = Event<P>>,
        events: impl IntoIterator<Item = Event<P>>,
        effects: &mut Vec<Effect<P>>,
    ) {
        self.watched_turn(now, answers, events, effects, |_, _| {});
    }

    /// Handles one batch of events like `turn`, and calls `watch` before each event.
    pub fn watched_turn<P>(
        &mut self,
        now: Now,
        answers: impl IntoIterator<Item = Event<P>>,
        events: impl IntoIterator<Item = Event<P>>,
        effects: &mut Vec<Effect<P>>,
        mut watch: impl FnMut(&Self, &Event<P>),
    ) {
        for event in answers.into_iter().chain(events) {
            watch(self, &event);
            self.handle(now, event, effects);
        }

        if self
            .deadline()
            .is_some_and(|deadline| deadline <= now.monotonic)
        {
            self.handle(now, Event::Tick, effects);
        }

        self.end_turn(now, effects);
    }

    /// Sends the queued messages of every group that had an event in this batch, and updates its timers.
    fn end_turn<P>(&mut self, now: Now, effects: &mut Vec<Effect<P>>) {
        while let Some(id) = self.dirty.pop_first() {
            let level = self.image.feature_level;
            let mut is_void = false;
            self.visit(now, id, effects, |replica, turn| {
                replica.end_turn(level, turn);
                is_void = replica.group.is_of_old_epoch();
            });

            if is_void {
                self.replace_with_empty(now, id, effects);
            }
            self.rearm(now, id);
            self.check_in_sync(now, id, effects);
            self.schedule_preferred_check(now, id);

            if id == GroupId::COORDINATOR {
                self.publish_image(now, effects);
            }
        }

        self.end_drain(now, effects);
    }

    /// Returns when the next [`Shard::turn`] is due even if no event arrives.
    #[must_use]
    pub fn deadline(&self) -> Option<Monotonic> {
        let drain = self.drain.as_ref().and_then(Drain::deadline);
        self.timers
            .first()
            .into_iter()
            .chain(drain)
            .chain(self.shedding_due)
            .chain(self.preferred_transfers.deadline())
            .min()
    }

    /// Returns the counts of dropped messages so far.
    #[must_use]
    pub const fn counters(&self) -> Counters {
        self.counters
    }

    /// Returns the committed metadata that this shard currently follows.
    #[must_use]
    pub const fn image(&self) -> &Arc<MetadataImage> {
        &self.image
    }

    /// Returns the ids of this shard's groups.
    pub fn groups(&self) -> impl Iterator<Item = GroupId> + '_ {
        self.groups.keys().copied()
    }

    /// Describes this broker's replica of a group, if it has one.
    #[must_use]
    pub fn describe(&self, group: GroupId) -> Option<ReplicaDescription> {
        self.groups.get(&group).map(|replica| replica.describe())
    }

    /// Returns the id, epoch and next expected sequence of a partition's idempotent producers, for external checkers.
    #[must_use]
    pub fn producers(&self, group: GroupId) -> Vec<ProducerBatch> {
        self.groups
            .get(&group)
            .map(|replica| replica.kind.producers())
            .unwrap_or_default()
    }

    fn tick<P>(&mut self, now: Now, effects: &mut Vec<Effect<P>>) {
        while let Some(id) = self.timers.pop_group(now.monotonic) {
            let Some(replica) = self.groups.get_mut(&id) else {
                continue;
            };

            replica.group.armed = None;
            match replica
                .group
                .raft_request_deadline()
                .filter(|at| *at <= now.monotonic)
            {
                Some(since) => self.timers.queue(id, since),
                None => drop(self.touch(now, id, effects, Replica::tick)),
            }
        }

        while let Some(id) = self.timers.pop_queued(now.monotonic, |id, since| {
            self.groups
                .get(&id)
                .is_some_and(|it| it.group.raft_request_deadline() == Some(since))
        }) {
            self.touch(now, id, effects, Replica::tick);
        }

        if self.timers.are_commit_hints_due(now.monotonic) {
            self.note_commits(effects);
        }
        if self.timers.are_in_sync_checks_due(now.monotonic) {
            self.recheck_in_sync(now, effects);
        }
        if self.timers.pop_retention(now.monotonic) {
            self.retain(now, CleanupScope::Due, effects);
        }

        self.tick_shedding(now, effects);
        self.tick_preferred(now, effects);
        self.tick_drain(now, effects);
    }

    /// Sets the Raft group's timer to its next deadline. Also schedules its retention check, and the saving of its
    /// commit index to disk.
    fn rearm(&mut self, now: Now, id: GroupId) {
        let Some(replica) = self.groups.get_mut(&id) else {
            return;
        };

        let deadline = replica.deadline();
        let Replica { group, kind } = &mut **replica;

        // A busy group's deadline moves with every entry. One early tick costs less than moving its timer each time.
        let is_early = group.is_commit_save_due
            && group
                .armed
                .zip(deadline)
                .is_some_and(|(set, due)| set <= due);

        if group.armed != deadline && !is_early {
            self.timers.rearm(id, group.armed, deadline);
            group.armed = deadline;
        }

        if !group.is_commit_save_due && group.commit_hint() > group.saved_commit {
            group.is_commit_save_due = true;
            self.timers
                .schedule_commit_hint(id, now.monotonic + self.config.timings.commit_hint_interval);
        }

        if let Some(due) = kind.cleanup_due(group) {
            let soonest = now.monotonic + self.config.timings.retention_interval;
            self.timers.schedule_retention(due.max(soonest));
        }
    }

    /// Runs the retention and compaction checks of the partitions that `look` selects.
    fn retain<P>(&mut self, now: Now, look: CleanupScope, effects: &mut Vec<Effect<P>>) {
        self.peers.watch_clock(now, &self.config.timings);
        let goes_on = look == CleanupScope::Due && !self.retaining.is_empty();
        if !goes_on {
            for (id, replica) in self.groups.iter() {
                match replica.kind.cleanup_due(&replica.group) {
                    Some(at) if at <= now.monotonic || look == CleanupScope::All => {
                        self.retaining.insert(*id);
                    }
                    Some(at) => self.timers.schedule_retention(at),
                    None => {}
                }
            }
        }

        let at_once = if look == CleanupScope::All {
            usize::MAX
        } else {
            RETENTION_CHECKS_AT_ONCE
        };
        let later = self.retaining.iter().nth(at_once).copied();
        let rest = later
            .map(|later| self.retaining.split_off(&later))
            .unwrap_or_default();

        if !rest.is_empty() {
            self.timers
                .schedule_retention(now.monotonic + RETENTION_PACE);
        } else if goes_on {
            // The timer holds a single deadline, so the batches of this round overwrote the other groups' deadlines.
            self.timers
                .schedule_retention(now.monotonic + self.config.timings.retention_interval);
        }

        for id in core::mem::replace(&mut self.retaining, rest) {
            self.touch(now, id, effects, |replica, turn| {
                replica.with_kind(turn, |kind, context| kind.check_cleanup(look, context));
            });
        }
    }

    /// Checks the in-sync replicas of a group that had an event.
    fn check_in_sync<P>(&mut self, now: Now, id: GroupId, effects: &mut Vec<Effect<P>>) {
        let is_due_later = self.timers.has_in_sync_check(id);
        let is_known =
            |replica: &Replica| replica.kind.is_in_sync_known(&replica.group, is_due_later);
        if self.groups.get(&id).is_none_or(|replica| is_known(replica)) {
            return;
        }

        let mut again = false;
        self.visit(now, id, effects, |replica, turn| {
            again = replica.with_kind(turn, GroupKind::check_in_sync)
        });

        if again {
            self.timers
                .schedule_in_sync_check(id, now.monotonic + IN_SYNC_CHECK_INTERVAL);
        }
    }

    /// Checks again the groups that had a lagging follower at their last check.
    fn recheck_in_sync<P>(&mut self, now: Now, effects: &mut Vec<Effect<P>>) {
        for id in self.timers.take_in_sync_checks() {
            self.check_in_sync(now, id, effects);
        }
    }

    /// Saves the commit index of every group in which it has advanced, so that a restart knows which entries were
    /// committed.
    pub(crate) fn note_all_commits<P>(&mut self, effects: &mut Vec<Effect<P>>) {
        let ids: Vec<GroupId> = self.groups.keys().copied().collect();
        self.note(ids, effects);
    }

    fn note_commits<P>(&mut self, effects: &mut Vec<Effect<P>>) {
        let ids = self.timers.take_commit_hints();
        for id in &ids {
            if let Some(Replica { group, kind }) =
                self.groups.get_mut(id).map(|replica| &mut **replica)
            {
                group.is_commit_save_due = false;
                // Most groups stay idle now. A busy one allocates its buffers again, once per interval.
                group.tail.free_unused();
                kind.partition_mut()
                    .into_iter()
                    .for_each(Partition::free_unused);
            }
        }

        self.note(ids, effects);
    }

    fn note<P>(&mut self, ids: impl IntoIterator<Item = GroupId>, effects: &mut Vec<Effect<P>>) {
        for id in ids {
            if let Some(group) = self.groups.get_mut(&id).map(|replica| &mut replica.group) {
                let commit = group.commit_hint();
                if commit > group.saved_commit {
                    group.saved_commit = commit;
                    effects.push(Effect::NoteCommit { group: id, commit });
                }
            }
        }
    }

    /// Runs `act` on a Raft group, and marks the group so that its queued messages are sent after this batch of events.
    /// Returns whether the group exists.
    pub(crate) fn touch<P>(
        &mut self,
        now: Now,
        id: GroupId,
        effects: &mut Vec<Effect<P>>,
        act: impl FnOnce(&mut Replica, &mut Turn<'_, P>),
    ) -> bool {
        let found = self.visit(now, id, effects, act);
        if found {
            self.dirty.insert(id);
        }
        found
    }

    pub(crate) fn visit<P>(
        &mut self,
        now: Now,
        id: GroupId,
        effects: &mut Vec<Effect<P>>,
        act: impl FnOnce(&mut Replica, &mut Turn<'_, P>),
    ) -> bool {
        let admission = self.admission(id);
        let Some(replica) = self.groups.get_mut(&id) else {
            return false;
        };

        let mut turn = Turn {
            now,
            config: &self.config,
            admission,
            peers: &self.peers,
            pacer: &mut self.pacer,
            outputs: &mut self.outputs,
            effects,
        };
        act(replica, &mut turn);
        true
    }

    /// Runs `ask` on a partition, as [`Shard::touch`] does. Returns false if the group is missing or is not a
    /// partition.
    fn with_partition<P>(
        &mut self,
        now: Now,
        id: GroupId,
        effects: &mut Vec<Effect<P>>,
        ask: impl FnOnce(&mut Partition, &mut Context<'_, '_, P>),
    ) -> bool {
        let mut is_one = false;
        self.touch(now, id, effects, |replica, turn| {
            is_one = replica.with_partition(turn, ask)
        });
        is_one
    }

    /// Passes an executor's answer to the partition that requested it, if that partition still exists.
    fn partition_answered<P>(
        &mut self,
        now: Now,
        id: GroupId,
        effects: &mut Vec<Effect<P>>,
        take: impl FnOnce(&mut Partition, &mut Context<'_, '_, P>),
    ) {
        self.touch(now, id, effects, |replica, turn| {
            replica.with_partition(turn, take);
        });
    }

    fn count_dropped(&mut self, group: GroupId, term: Term) {
        match self
            .groups
            .get_mut(&group)
            .map(|replica| replica.group.observe_term(term))
        {
            Some(true) => {}
            Some(false) => self.counters.messages_to_closed_groups += 1,
            None => self.counters.messages_to_unknown_groups += 1,
        }
    }

    fn disk_space<P>(&mut self, now: Now, disk: DiskSpace, effects: &mut Vec<Effect<P>>) {
        let was_enough = self.disk == DiskSpace::Enough;
        self.disk = disk;
        if was_enough && disk != DiskSpace::Enough {
            // Run retention immediately, to free disk space.
            self.retain(now, CleanupScope::All, effects);
        }
        self.update_shedding(now, effects);
    }

    fn transfer<P>(
        &mut self,
        now: Now,
        request: RequestId,
        group: Option<GroupId>,
        to: Option<NodeId>,
        effects: &mut Vec<Effect<P>>,
    ) {
        let ids: Vec<GroupId> = match group {
            Some(group) => [group].into_iter().collect(),
            None => self.groups.keys().copied().collect(),
        };

        let mut begun = 0;
        for id in ids {
            self.touch(now, id, effects, |replica, turn| {
                begun += usize::from(replica.hand_over(to, turn))
            });
        }

        effects.push(Effect::Reply {
            request,
            reply: Reply::Transferring(begun),
        });
    }
}
