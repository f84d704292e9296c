//! The shard: a set of Raft groups and their timers. Each call, or *turn*, handles a batch of events and returns
//! effects.

pub mod footprint;

mod drain;
mod events;
mod leader_shedding;
mod liveness;
mod preferred_leaders;
mod producer_count;
mod reconcile;
mod timers;
mod topic_changes;
mod turn_end;

use crate::config::ShardConfig;
use crate::controller::Controller;
use crate::deadlines::earliest;
use crate::group::commit_notices::ProduceRate;
use crate::group::context::Context;
use crate::group::resends::Acknowledgements;
use crate::group::{Change, Group, Turn};
use crate::image::MetadataImage;
use crate::kind::GroupKind;
use crate::limits::{
    IN_SYNC_CHECK_INTERVAL, NOTICE_DELAY_MAX, NOTICE_DELAY_PER_GROUP, RETENTION_CHECKS_AT_ONCE,
    RETENTION_PACE,
};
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
use producer_count::ProducerCount;
use raftline_collections::GroupMap;
use raftline_proto::entry::ProducerBatch;
use raftline_proto::ids::{GroupId, Index, NodeId};
use raftline_proto::time::{Monotonic, Now};
use raftline_raft::types::{Message, Output};
use timers::{Priority, Timers};
use topic_changes::Confirmations;
use turn_end::DirtyGroups;

/// A set of Raft groups, driven as a pure function from events to effects.
#[derive(Debug)]
pub struct Shard {
    pub(crate) config: ShardConfig,
    pub(crate) groups: GroupMap<Box<Replica>>,
    pub(crate) dirty: DirtyGroups,
    pub(crate) timers: Timers,
    pub(crate) peers: Peers,
    pacer: Pacer,
    produce_rate: ProduceRate,
    producer_count: ProducerCount,
    acknowledgements: Acknowledgements,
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
    /// The index passed to [`Shard::confirm_metadata`].
    pub(crate) confirmed_at: Option<Index>,
    confirmations: Confirmations,
    /// Whether the topics' configs are current enough for retention and compaction.
    may_clean_up: bool,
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
            dirty: DirtyGroups::default(),
            peers: Peers::new(config.node),
            pacer: Pacer::default(),
            produce_rate: ProduceRate::default(),
            producer_count: ProducerCount::default(),
            acknowledgements: Acknowledgements::default(),
            found: BTreeSet::new(),
            ignored_image: None,
            followed: config.joined.map_or(Index::ZERO, |joined| joined.applied),
            image: Arc::new(MetadataImage::default()),
            confirmed_at: None,
            confirmations: Confirmations::default(),
            may_clean_up: false,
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

    /// Reports that the metadata through `index` includes every change from before the broker's start. With
    /// [`ShardConfig::confirms_metadata`], partitions accept writes and linearizable reads only once the shard has that
    /// metadata.
    pub fn confirm_metadata(&mut self, index: Index) {
        self.confirmed_at = Some(index);
    }

    /// Registers the Raft groups whose files are on disk. Must be called before [`Shard::start`]. Files of deleted
    /// topics are removed later, in case the previous process stopped before removing them. `followed` is the highest
    /// metadata index that an earlier [`Effect::Delete`] or [`Effect::Followed`] saved, and older metadata is ignored.
    pub fn found(&mut self, groups: impl IntoIterator<Item = GroupId>, followed: Index) {
        self.found.extend(
            groups
                .into_iter()
                .filter(|group| *group != GroupId::METADATA),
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
        let group = GroupId::METADATA;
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
        self.peers.note_clock(now);
        for answer in answers {
            watch(self, &answer);
            self.handle(now, answer, effects);
        }
        for event in events {
            watch(self, &event);
            self.handle(now, event, effects);
        }

        if self
            .deadline()
            .is_some_and(|deadline| deadline <= now.monotonic)
        {
            self.handle(now, Event::Tick, effects);
        }

        self.limit_producers(now, effects);
        self.end_turn(now, effects);
    }

    /// Returns when the next [`Shard::turn`] is due even if no event arrives.
    #[must_use]
    pub fn deadline(&self) -> Option<Monotonic> {
        let drain = self.drain.as_ref().and_then(Drain::deadline);
        earliest([
            self.timers.first(),
            drain,
            self.shedding_due,
            self.preferred_transfers.deadline(),
        ])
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
        let is_busy =
            self.produce_rate.recent(now.monotonic) >= self.config.timings.busy_batches_per_second;
        while let Some(id) = self.timers.pop_group(now.monotonic) {
            let Some(replica) = self.groups.get_mut(&id) else {
                continue;
            };

            replica.group.armed = None;
            if is_busy && id != GroupId::METADATA {
                self.acknowledgements
                    .postpone_resends(&mut replica.group, now.monotonic);
            }

            let expired = replica
                .group
                .raft_request_deadline()
                .filter(|at| *at <= now.monotonic);

            // The better candidate does not wait. A voter with a torn tail learns this log's end from the campaign,
            // and would support the outdated rival after a few seconds without it.
            if let Some(since) = expired
                && !core::mem::take(&mut replica.group.has_outdated_rival)
            {
                let priority = if replica.group.leading.is_some() {
                    Priority::Leader
                } else if replica.group.awaits_leadership() {
                    Priority::PreferredLeader
                } else {
                    Priority::Normal
                };
                self.timers.queue(id, since, priority);
            } else {
                self.touch(now, id, effects, Replica::tick);
            }
        }

        self.timers.begin_interval(now.monotonic, |id| {
            self.groups
                .get(&id)
                .is_some_and(|it| it.group.awaits_votes())
        });
        while let Some(id) = self.timers.pop_queued(now.monotonic, |id, since| {
            self.groups
                .get(&id)
                .is_some_and(|it| it.group.raft_request_deadline() == Some(since))
        }) {
            self.touch(now, id, effects, Replica::tick);
        }

        self.release_commit_notices(now.monotonic);
        self.note_commits(now.monotonic, effects);
        self.recheck_in_sync(now, effects);
        if self.timers.pop_retention(now.monotonic) {
            self.retain(now, CleanupScope::Due, effects);
        }

        self.tick_shedding(now, effects);
        self.tick_preferred(now, effects);
        self.tick_drain(now, effects);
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

    /// Lets the groups that have had neither a produce nor a commit for a while announce their commit index. The delay
    /// grows with the number of groups, because each of them then receives batches less often.
    fn release_commit_notices(&mut self, now: Monotonic) {
        let ids = self.timers.commit_notices.take_due(now);
        let count = u32::try_from(ids.len()).unwrap_or(u32::MAX);
        let delay = (NOTICE_DELAY_PER_GROUP * count)
            .min(NOTICE_DELAY_MAX)
            .max(self.config.timings.notice_delay_min());
        let next_check = now + delay / 8;

        for id in ids {
            let Some(replica) = self.groups.get_mut(&id) else {
                continue;
            };

            let group = &mut replica.group;
            let expects_commit = group.leading.is_some() && group.tail.pending().len() > 0;
            if group
                .commit_notices
                .held_since
                .is_some_and(|since| expects_commit || now < since + delay)
            {
                self.timers.commit_notices.add(id, next_check);
            } else {
                group.commit_notices.is_listed = false;
                group.release_commit_notices();
                self.dirty.add(group, Change::Progress);
            }
        }
    }

    /// Checks a group's in-sync replicas, and schedules another check if a follower lags.
    fn check_in_sync<P>(&mut self, now: Now, id: GroupId, effects: &mut Vec<Effect<P>>) {
        let mut needs_timer = false;
        self.visit(now, id, None, effects, |replica, turn| {
            let lags = replica.with_kind(turn, GroupKind::check_in_sync);
            needs_timer = lags && !replica.group.is_in_sync_check_due;
            replica.group.is_in_sync_check_due |= lags;
        });

        if needs_timer {
            self.timers
                .in_sync_checks
                .add(id, now.monotonic + IN_SYNC_CHECK_INTERVAL);
        }
    }

    /// Checks again the groups that had a lagging follower at their last check.
    fn recheck_in_sync<P>(&mut self, now: Now, effects: &mut Vec<Effect<P>>) {
        for id in self.timers.in_sync_checks.take_due(now.monotonic) {
            if let Some(replica) = self.groups.get_mut(&id) {
                replica.group.is_in_sync_check_due = false;
            }
            self.check_in_sync(now, id, effects);
        }
    }

    /// Saves the commit index of every group in which it has advanced, so that a restart knows which entries were
    /// committed.
    pub(crate) fn note_all_commits<P>(&mut self, effects: &mut Vec<Effect<P>>) {
        let ids: Vec<GroupId> = self.groups.keys().copied().collect();
        self.note(ids, effects);
    }

    fn note_commits<P>(&mut self, now: Monotonic, effects: &mut Vec<Effect<P>>) {
        let ids = self.timers.commit_hints.take_due(now);
        for id in &ids {
            if let Some(Replica { group, kind }) =
                self.groups.get_mut(id).map(|replica| &mut **replica)
            {
                group.is_commit_save_due = false;
                // Most groups stay idle now. A busy one allocates its buffers again, once per interval.
                group.tail.free_unused();
                if let Some(partition) = kind.partition_mut() {
                    partition.free_unused();
                    partition.note_producer_age(&group.tail, now);
                }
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
        self.visit(now, id, Some(Change::Any), effects, act)
    }

    /// Runs `act` like [`Shard::touch`], for a step in the replication of entries. Raft's outputs report any wider change.
    #[inline]
    fn advance<P>(
        &mut self,
        now: Now,
        id: GroupId,
        effects: &mut Vec<Effect<P>>,
        act: impl FnOnce(&mut Replica, &mut Turn<'_, P>),
    ) -> bool {
        self.visit(now, id, Some(Change::Progress), effects, act)
    }

    #[inline]
    fn visit<P>(
        &mut self,
        now: Now,
        id: GroupId,
        change: Option<Change>,
        effects: &mut Vec<Effect<P>>,
        act: impl FnOnce(&mut Replica, &mut Turn<'_, P>),
    ) -> bool {
        let admission = self.admission(id);
        let Some(replica) = self.groups.get_mut(&id) else {
            return false;
        };

        if let Some(change) = change {
            self.dirty.add(&mut replica.group, change);
        }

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

    /// Counts a peer's message if it will be dropped, and otherwise records how fast the peer responds. Also notes the
    /// pre-votes that affect the order of elections.
    #[inline]
    fn observe_message(&mut self, from: NodeId, group: GroupId, message: &Message) {
        let Some(replica) = self.groups.get_mut(&group) else {
            self.counters.messages_to_unknown_groups += 1;
            return;
        };

        if let Message::PreVote { last, .. } = message {
            replica.group.observe_rival(*last);
        } else if let Message::PreVoteReply { granted: false, .. } = message {
            // This campaign may wait for another broker's, which may in turn be queued behind campaigns that wait
            // for this shard's.
            self.timers.end_campaign(group);
        }

        if replica.group.observe_term(message.term()) {
            self.acknowledgements.observe(&replica.group, from, message);
        } else {
            self.counters.messages_to_closed_groups += 1;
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
