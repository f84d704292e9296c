//! The shard itself: its groups, the turn, and the deadlines.

pub mod footprint;

mod drain;
mod events;
mod liveness;
mod preferred;
mod reconcile;
mod room;
mod timers;

use crate::config::ShardConfig;
use crate::coordinator::Coordinator;
use crate::coordinator::configs::Settings;
use crate::group::context::Context;
use crate::group::{Group, Turn};
use crate::image::MetadataImage;
use crate::kind::Kind;
use crate::limits::{IN_SYNC_LOOK_INTERVAL, RETAINED_AT_ONCE, RETENTION_PACE};
use crate::pacer::Pacer;
use crate::partition::Partition;
use crate::partition::retention::Look;
use crate::peers::Peers;
use crate::replica::Replica;
use crate::types::{DiskSpace, Effect, Event, ReplicaDescription, Reply, RequestId};
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use drain::Drain;
use preferred::StandIns;
use raftline_proto::entry::ProducerBatch;
use raftline_proto::ids::{GroupId, Index, NodeId, Term};
use raftline_proto::time::{Monotonic, Now};
use raftline_raft::types::Output;
use timers::Timers;

/// Many groups as one function of what happens to them.
#[derive(Debug)]
pub struct Shard {
    pub(crate) config: ShardConfig,
    pub(crate) groups: BTreeMap<GroupId, Box<Replica>>,
    /// Groups that something happened to since the last [`Shard::end_turn`].
    pub(crate) dirty: BTreeSet<GroupId>,
    pub(crate) timers: Timers,
    pub(crate) peers: Peers,
    pacer: Pacer,
    /// Groups whose files were found at the start and that no image has accounted for yet.
    pub(crate) found: BTreeSet<GroupId>,
    /// The coordinator's entry through which earlier processes have followed deletions, and replicas that came back: no older image
    /// counts.
    pub(crate) followed: Index,
    /// The last image that did not count for that reason.
    pub(crate) passed_over: Option<Arc<MetadataImage>>,
    /// The image that this shard's groups follow.
    pub(crate) image: Arc<MetadataImage>,
    /// Groups that are still to look what of their logs may go, in this round of the slow timer.
    retaining: BTreeSet<GroupId>,
    pub(crate) disk: DiskSpace,
    /// When to look again for others to lead what is led here without room.
    pub(crate) room_wanted: Option<Monotonic>,
    pub(crate) stand_ins: StandIns,
    pub(crate) drain: Option<Drain>,
    counters: Counters,
    outputs: Vec<Output>,
}

/// What is dropped without an answer, counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Messages for groups that this shard does not have (yet, or any more).
    pub messages_to_unknown_groups: u64,
    /// Messages for groups that are not open.
    pub messages_to_closed_groups: u64,
}

impl Shard {
    /// A shard before its start.
    #[must_use]
    pub fn new(config: ShardConfig) -> Self {
        Self {
            timers: Timers::default(),
            groups: BTreeMap::new(),
            dirty: BTreeSet::new(),
            peers: Peers::new(config.node),
            pacer: Pacer::default(),
            found: BTreeSet::new(),
            passed_over: None,
            followed: config.joined.map_or(Index::ZERO, |joined| joined.applied),
            image: Arc::new(MetadataImage::default()),
            retaining: BTreeSet::new(),
            disk: DiskSpace::Enough,
            room_wanted: None,
            stand_ins: StandIns::default(),
            drain: None,
            counters: Counters::default(),
            outputs: Vec::new(),
            config,
        }
    }

    /// The groups of this shard whose files are on the disk, before [`Shard::start`]. Those that turn out to belong to
    /// a deleted topic are deleted: the process stopped before it came to that. `followed` is the highest that an
    /// [`Effect::Delete`] or [`Effect::Followed`] ever said here.
    pub fn found(&mut self, groups: impl IntoIterator<Item = GroupId>, followed: Index) {
        self.found.extend(groups.into_iter().filter(|group| *group != GroupId::COORDINATOR));
        self.followed = self.followed.max(followed);
    }

    /// What is to be done first: shard 0 opens the coordinator's log.
    pub fn start<P>(&mut self, effects: &mut Vec<Effect<P>>) {
        if self.config.shard == 0 {
            self.open_coordinator(Coordinator::default(), effects);
        }
    }

    fn open_coordinator<P>(&mut self, coordinator: Coordinator, effects: &mut Vec<Effect<P>>) {
        let log_config = Settings::of(&BTreeMap::new()).log_config();
        let group = GroupId::COORDINATOR;
        let peers = self.config.peers.clone();
        let mut coordinators = Group::new(group, self.config.node, peers, log_config);
        coordinators.left = self.config.joined.map(|joined| joined.term);
        self.add(coordinators, Kind::Coordinator(Box::new(coordinator)));
        effects.push(Effect::Open { group, config: log_config });
    }

    pub(crate) fn add(&mut self, group: Group, kind: Kind) {
        self.groups.insert(group.id, Box::new(Replica { group, kind }));
    }

    /// One turn: the executor's answers first, since the shard has to know what became of its last orders before it gives new
    /// ones; then what else happened; then what is due; then what all of that brought.
    pub fn turn<P>(
        &mut self,
        now: Now,
        answers: impl IntoIterator<Item = Event<P>>,
        events: impl IntoIterator<Item = Event<P>>,
        effects: &mut Vec<Effect<P>>,
    ) {
        self.watched_turn(now, answers, events, effects, |_, _| {});
    }

    /// The same for those who look at the shard before each event.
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
        if self.deadline().is_some_and(|deadline| deadline <= now.monotonic) {
            self.handle(now, Event::Tick, effects);
        }
        self.end_turn(now, effects);
    }

    /// Ends a batch of events: what the batch brought leaves now, and deadlines are set.
    fn end_turn<P>(&mut self, now: Now, effects: &mut Vec<Effect<P>>) {
        while let Some(id) = self.dirty.pop_first() {
            let level = self.image.feature_level;
            let mut is_void = false;
            self.visit(now, id, effects, |replica, turn| {
                replica.end_turn(level, turn);
                is_void = replica.group.is_of_old_epoch();
            });
            if is_void {
                self.renew(now, id, effects);
            }
            self.rearm(now, id);
            self.look_in_sync(now, id, effects);
            self.note_stand_in(now, id);
            if id == GroupId::COORDINATOR {
                self.publish_image(now, effects);
            }
        }
        self.end_drain(now, effects);
    }

    /// When the next [`Shard::turn`] is due, at the latest, whether anything happens or not.
    #[must_use]
    pub fn deadline(&self) -> Option<Monotonic> {
        let drain = self.drain.as_ref().and_then(Drain::deadline);
        self.timers
            .first()
            .into_iter()
            .chain(drain)
            .chain(self.room_wanted)
            .chain(self.stand_ins.deadline())
            .min()
    }

    /// What was dropped without an answer so far.
    #[must_use]
    pub const fn counters(&self) -> Counters {
        self.counters
    }

    /// The committed cluster as this shard knows it.
    #[must_use]
    pub const fn image(&self) -> &Arc<MetadataImage> {
        &self.image
    }

    /// The groups on this shard.
    pub fn groups(&self) -> impl Iterator<Item = GroupId> + '_ {
        self.groups.keys().copied()
    }

    /// A group as this node sees it, if it has a replica.
    #[must_use]
    pub fn describe(&self, group: GroupId) -> Option<ReplicaDescription> {
        self.groups.get(&group).map(|replica| replica.describe())
    }

    /// What this replica knows of a partition's idempotent producers: of each, the stamp that its next batch is to have.
    /// For those who watch a replica from outside.
    #[must_use]
    pub fn producers(&self, group: GroupId) -> Vec<ProducerBatch> {
        self.groups.get(&group).map(|replica| replica.kind.producers()).unwrap_or_default()
    }

    fn tick<P>(&mut self, now: Now, effects: &mut Vec<Effect<P>>) {
        while let Some(id) = self.timers.pop_group(now.monotonic) {
            let Some(replica) = self.groups.get_mut(&id) else { continue };
            replica.group.armed = None;
            match replica.group.asks_at().filter(|at| *at <= now.monotonic) {
                Some(since) => self.timers.queue(id, since),
                None => drop(self.touch(now, id, effects, Replica::tick)),
            }
        }
        while let Some(id) = self.timers.pop_queued(now.monotonic, |id, since| {
            self.groups.get(&id).is_some_and(|it| it.group.asks_at() == Some(since))
        }) {
            self.touch(now, id, effects, Replica::tick);
        }
        if self.timers.pop_note(now.monotonic) {
            self.note_commits(effects);
        }
        if self.timers.pop_look(now.monotonic) {
            self.look_in_sync_again(now, effects);
        }
        if self.timers.pop_retention(now.monotonic) {
            self.retain(now, Look::Due, effects);
        }
        self.tick_room(now, effects);
        self.tick_preferred(now, effects);
        self.tick_drain(now, effects);
    }

    /// Sets the group's deadline, and remembers that its commit index is to be noted.
    fn rearm(&mut self, now: Now, id: GroupId) {
        let Some(replica) = self.groups.get_mut(&id) else { return };
        let deadline = replica.deadline();
        let Replica { group, kind } = &mut **replica;
        if group.armed != deadline {
            self.timers.rearm(id, group.armed, deadline);
            group.armed = deadline;
        }
        if group.notable_commit() > group.noted {
            self.timers.want_note(id, now.monotonic + self.config.timings.note_interval);
        }
        if let Some(due) = kind.slow_due(group) {
            let soonest = now.monotonic + self.config.timings.retention_interval;
            self.timers.want_retention(due.max(soonest));
        }
    }

    /// Lets partitions look whether something of their logs may go.
    fn retain<P>(&mut self, now: Now, look: Look, effects: &mut Vec<Effect<P>>) {
        self.peers.watch_clock(now, &self.config.timings);
        let goes_on = look == Look::Due && !self.retaining.is_empty();
        if !goes_on {
            for (id, replica) in &self.groups {
                match replica.kind.slow_due(&replica.group) {
                    Some(at) if at <= now.monotonic || look == Look::All => drop(self.retaining.insert(*id)),
                    Some(at) => self.timers.want_retention(at),
                    None => {}
                }
            }
        }
        let at_once = if look == Look::All { usize::MAX } else { RETAINED_AT_ONCE };
        let later = self.retaining.iter().nth(at_once).copied();
        let rest = later.map(|later| self.retaining.split_off(&later)).unwrap_or_default();
        if !rest.is_empty() {
            self.timers.want_retention(now.monotonic + RETENTION_PACE);
        } else if goes_on {
            // The timer holds one plan: when the others are due was lost over these.
            self.timers.want_retention(now.monotonic + self.config.timings.retention_interval);
        }
        for id in core::mem::replace(&mut self.retaining, rest) {
            self.touch(now, id, effects, |replica, turn| {
                replica.tell(turn, |kind, context| kind.look(look, context));
            });
        }
    }

    /// Looks which replicas are in sync, in a group to which something happened.
    fn look_in_sync<P>(&mut self, now: Now, id: GroupId, effects: &mut Vec<Effect<P>>) {
        let is_due_later = self.timers.wants_look(id);
        let is_known = |replica: &Replica| replica.kind.is_in_sync_known(&replica.group, is_due_later);
        if self.groups.get(&id).is_none_or(|replica| is_known(replica)) {
            return;
        }
        let mut again = false;
        self.visit(now, id, effects, |replica, turn| again = replica.tell(turn, Kind::look_in_sync));
        if again {
            self.timers.want_look(id, now.monotonic + IN_SYNC_LOOK_INTERVAL);
        }
    }

    /// Looks at the groups where something was missing at the last look.
    fn look_in_sync_again<P>(&mut self, now: Now, effects: &mut Vec<Effect<P>>) {
        for id in self.timers.take_looks() {
            self.look_in_sync(now, id, effects);
        }
    }

    /// Notes the commit index of every group where it moved.
    pub(crate) fn note_all_commits<P>(&mut self, effects: &mut Vec<Effect<P>>) {
        let ids: Vec<GroupId> = self.groups.keys().copied().collect();
        self.note(ids, effects);
    }

    fn note_commits<P>(&mut self, effects: &mut Vec<Effect<P>>) {
        let ids = self.timers.take_notes();
        self.note(ids, effects);
    }

    fn note<P>(&mut self, ids: impl IntoIterator<Item = GroupId>, effects: &mut Vec<Effect<P>>) {
        for id in ids {
            if let Some(group) = self.groups.get_mut(&id).map(|replica| &mut replica.group) {
                let commit = group.notable_commit();
                if commit > group.noted {
                    group.noted = commit;
                    effects.push(Effect::NoteCommit { group: id, commit });
                }
            }
        }
    }

    /// Lets the group handle something and marks it for the end of the turn; says whether there is such a group.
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
        let Some(replica) = self.groups.get_mut(&id) else { return false };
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

    /// As [`Shard::touch`], for what only partitions do; says whether the group is one.
    fn ask_partition<P>(
        &mut self,
        now: Now,
        id: GroupId,
        effects: &mut Vec<Effect<P>>,
        ask: impl FnOnce(&mut Partition, &mut Context<'_, '_, P>),
    ) -> bool {
        let mut is_one = false;
        self.touch(now, id, effects, |replica, turn| is_one = replica.ask_partition(turn, ask));
        is_one
    }

    /// As [`Shard::answered`], for what only partitions had asked for.
    fn partition_answered<P>(
        &mut self,
        now: Now,
        id: GroupId,
        effects: &mut Vec<Effect<P>>,
        take: impl FnOnce(&mut Partition, &mut Context<'_, '_, P>),
    ) {
        self.touch(now, id, effects, |replica, turn| {
            replica.ask_partition(turn, take);
        });
    }

    fn count_dropped(&mut self, group: GroupId, term: Term) {
        match self.groups.get_mut(&group).map(|replica| replica.group.hears(term)) {
            Some(true) => {}
            Some(false) => self.counters.messages_to_closed_groups += 1,
            None => self.counters.messages_to_unknown_groups += 1,
        }
    }

    fn disk_space<P>(&mut self, now: Now, disk: DiskSpace, effects: &mut Vec<Effect<P>>) {
        let was_enough = self.disk == DiskSpace::Enough;
        self.disk = disk;
        if was_enough && disk != DiskSpace::Enough {
            // What retention lets go is let go now.
            self.retain(now, Look::All, effects);
        }
        self.look_for_room(now, effects);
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
            self.touch(now, id, effects, |replica, turn| begun += usize::from(replica.hand_over(to, turn)));
        }
        effects.push(Effect::Reply { request, reply: Reply::Transferring(begun) });
    }
}
