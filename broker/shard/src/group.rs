//! One Raft group on this shard: its engine and the tail of its log. What the group is for stands above (`kind`), and hears
//! from `replica` what happens here.
//!
//! The stages: *opening* (the executor replays the log), *open*, *closed* (its log failed or something impossible
//! happened: it is quarantined, and the node goes on). Messages that come while a group is not open are dropped: its
//! peers send again.

pub(crate) mod context;
mod epochs;
mod healing;
pub(crate) mod outputs;
pub(crate) mod parking;
mod reads;
mod shipping;
mod shrinking;
pub(crate) mod status;
pub(crate) mod tail;

use crate::config::ShardConfig;
use crate::image::MetadataImage;
use crate::limits::RECOVERY_TERMS;
use crate::pacer::Pacer;
use crate::peers::Peers;
use crate::types::{
    DiskSpace, Effect, FailureCause, FollowerDescription, LogConfig, OpenedGroup, ReplicaDescription,
    ShardAlarm,
};
use alloc::borrow::ToOwned;
use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;
use healing::Healing;
use raftline_proto::entry::{EntryBody, EntryInfo};
use raftline_proto::ids::{EntryId, GroupId, Index, Membership, NodeId, PartitionIndex, Term, TopicId};
use raftline_proto::metadata::{PartitionRecord, UnsafeRecovery};
use raftline_proto::time::{Monotonic, Now};
use raftline_raft::Raft;
use raftline_raft::config::{Config, FirstCampaign};
use raftline_raft::types::{LogStart, Message, Output, Recovered, Role, Urgency};
use reads::Barrier;
use shipping::Shipment;
use shrinking::Shrinking;
use status::RaftStatus;
use tail::Tail;

/// A Raft group on this node, whatever it is for: its engine, its log's end, and how far both are.
#[derive(Debug)]
pub(crate) struct Group {
    pub id: GroupId,
    pub node: NodeId,
    pub log_config: LogConfig,
    pub stage: Stage,
    pub tail: Tail,
    /// The term this replica leads, as last reported. Invariant: requests are parked only while it is `Some`.
    pub leading: Option<Term>,
    /// The deadline that the shard's timers hold for this group.
    pub armed: Option<Monotonic>,
    /// The commit index last noted for the next start.
    pub noted: Index,
    /// What closes the group as soon as whoever proposes is done.
    failure: Option<Box<ShardAlarm>>,
    /// Who voted when the group began.
    first: Vec<NodeId>,
    /// Where the metadata have replicas of a partition.
    replicas: Vec<NodeId>,
    /// When to tell the others that this replica is open again after a repair, unless a leader has noticed.
    pub reopened: Option<Monotonic>,
    /// Who is to lead, if it can.
    preferred: Option<NodeId>,
    /// If this node had a replica before and let it go: the term in which the group was settled last.
    pub left: Option<Term>,
    /// Who alone is to vote or to have a copy, if that was ever said. A leader that knows of the last wish but one may have begun to go elsewhere.
    wanted: Option<Box<Membership>>,
    /// The wish that the coordinator waits to hear of: see [`ReplicaChanges::wish`](raftline_proto::metadata::ReplicaChanges::wish).
    wish: Option<u64>,
    recovery: Option<UnsafeRecovery>,
    /// While this is set, the leader makes no step towards `wanted`.
    shrinking: Option<Box<Shrinking>>,
    /// The term in which this replica reported that it is.
    reported: Option<Term>,
    /// Reads that wait, the oldest first. Invariant: none unless the group is open.
    barriers: Vec<Barrier>,
    shipments: Vec<Shipment>,
}

/// How far the group is.
#[derive(Debug)]
pub(crate) enum Stage {
    /// The executor replays its log. Holds the membership entries seen.
    Opening(Replayed),
    /// It takes part.
    Open(Box<Raft>),
    /// It is quarantined.
    Closed(Box<Closed>),
}

impl Stage {
    fn closed_mut(&mut self) -> Option<&mut Closed> {
        if let Self::Closed(closed) = self { Some(closed) } else { None }
    }
}

/// What a replay has shown so far.
#[derive(Debug, Default)]
pub(crate) struct Replayed {
    memberships: Vec<(Index, Membership)>,
    last: Option<EntryId>,
}

/// What is left of a quarantined group.
#[derive(Debug)]
pub(crate) struct Closed {
    /// `None` unless it is damaged.
    healing: Option<Box<Healing>>,
    /// The wish for the group's replicas under which the damage was reported last.
    reported: Option<u64>,
    pub reason: String,
    pub term: Term,
    pub membership: Membership,
    /// The term that this replica led when it was closed: its followers are to be told.
    pub led: Option<Term>,
    /// When they are told again, and how long was waited the last time: it doubles.
    pub again: (Monotonic, Duration),
}

/// Whether this node takes writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WriteAdmission {
    pub disk: DiskSpace,
    pub draining: bool,
}

/// Why a log that was replayed is not open.
pub(crate) enum NotOpened {
    /// What the replay showed has closed the group.
    Closed,
    /// It was open before.
    Twice,
    /// The log is not what was replayed.
    Wrong(&'static str),
}

/// What a group needs of its shard while it handles an event.
pub(crate) struct Turn<'a, P> {
    pub now: Now,
    pub config: &'a ShardConfig,
    pub admission: WriteAdmission,
    /// The other nodes.
    pub peers: &'a Peers,
    pub pacer: &'a mut Pacer,
    /// Scratch space.
    pub outputs: &'a mut Vec<Output>,
    pub effects: &'a mut Vec<Effect<P>>,
}

impl Group {
    /// A group that began with these replicas, the preferred leader first.
    pub fn new(id: GroupId, node: NodeId, replicas: Vec<NodeId>, log_config: LogConfig) -> Self {
        Self {
            preferred: replicas.first().copied(),
            first: replicas,
            replicas: Vec::new(),
            reopened: None,
            left: None,
            wanted: None,
            wish: None,
            recovery: None,
            shrinking: None,
            barriers: Vec::new(),
            reported: None,
            id,
            node,
            log_config,
            stage: Stage::Opening(Replayed::default()),
            tail: Tail::default(),
            leading: None,
            armed: None,
            noted: Index::ZERO,
            failure: None,
            shipments: Vec::new(),
        }
    }

    /// The group of a partition, whose replicas may have been others before.
    pub fn of(
        partition: &PartitionRecord,
        preferred: Option<NodeId>,
        node: NodeId,
        log_config: LogConfig,
    ) -> Self {
        let mut group = Self::new(partition.group, node, partition.first().to_vec(), log_config);
        let changes = partition.changes.as_deref();
        group.left = changes.filter(|changes| changes.former.contains(&node)).map(|changes| changes.settled);
        // Any new replica begins in the present epoch.
        group.left =
            group.left.or(changes.map(|changes| changes.settled).filter(|term| term.0 >= RECOVERY_TERMS / 2));
        group.place(partition, preferred);
        group
    }

    /// Takes in where the partition's replicas are to be, and which is to lead. Says whether that is news.
    pub fn place(&mut self, partition: &PartitionRecord, preferred: Option<NodeId>) -> bool {
        self.replicas.clone_from(&partition.replicas);
        self.recovery = partition.recovery();
        let is_another = core::mem::replace(&mut self.preferred, preferred) != preferred;
        let changes = partition.changes.as_deref();
        let wanted = changes
            .map(|changes| Membership {
                wish: changes.wish,
                witnesses: changes.witnesses.clone(),
                ..Membership::of_voters(partition.wanted().collect())
            })
            .map(Box::new);
        let wish = changes.filter(|_| partition.is_moving()).map(|changes| changes.wish);
        let is_news = (&self.wanted, self.wish) != (&wanted, wish);
        if is_news {
            (self.wanted, self.wish) = (wanted, wish);
            self.reported = None;
            self.shrinking = Shrinking::of(partition);
        }
        is_news || is_another
    }

    /// The next entry of the log, while the group opens. Says whether it is to be taken in.
    pub fn replaying(&mut self, entry: &EntryInfo) -> bool {
        let Stage::Opening(replayed) = &mut self.stage else { return false };
        if replayed.last.is_none() {
            // The log may begin anywhere; what is before its first entry is known only when it is open.
            let index = entry.header.id.index.previous().unwrap_or_default();
            let previous = EntryId::new(Term::ZERO, index);
            self.tail.begin(LogStart { previous, offset: entry.header.base_offset });
        }
        replayed.last = Some(entry.header.id);
        if let EntryBody::Membership(membership) = &entry.body {
            replayed.memberships.push((entry.header.id.index, membership.clone()));
        }
        true
    }

    /// The whole log was replayed, and this is what it is: gives the memberships in it.
    pub fn replayed(&mut self, found: &OpenedGroup) -> Result<Vec<(Index, Membership)>, NotOpened> {
        let replayed = match &mut self.stage {
            Stage::Opening(replayed) => replayed,
            Stage::Closed(_) => return Err(NotOpened::Closed),
            Stage::Open(_) => return Err(NotOpened::Twice),
        };
        let memberships = core::mem::take(&mut replayed.memberships);
        let expected = replayed.last.unwrap_or(found.start.previous);
        if expected != found.last {
            return Err(NotOpened::Wrong("the replay does not end where the log does"));
        }
        if replayed.last.is_none() {
            self.tail.begin(found.start);
        } else if (self.tail.start().previous.index, self.tail.start().offset)
            != (found.start.previous.index, found.start.offset)
        {
            return Err(NotOpened::Wrong("the replay does not begin where the log does"));
        }
        self.tail.trimmed(found.start);
        Ok(memberships)
    }

    /// The group takes part from here on. What is committed `through` is applied.
    pub fn open<P>(
        &mut self,
        found: OpenedGroup,
        memberships: Vec<(Index, Membership)>,
        through: Index,
        turn: &mut Turn<'_, P>,
    ) {
        self.noted = through;
        let recovered = Recovered {
            hard_state: found.hard_state,
            left: self.left,
            start: found.start,
            start_membership: found.start_membership,
            term_starts: found.term_starts,
            last: found.last,
            torn: found.torn,
            commit_hint: self.tail.applied().min(found.last.index),
            memberships,
        };
        let raft = Raft::new(self.raft_config(turn.config), recovered, turn.now.monotonic);
        // Opening is news by itself: the node's view has the group from now on, with or without a leader.
        let (group, term, role) = (self.id, raft.term(), raft.role());
        self.stage = Stage::Open(Box::new(raft));
        turn.effects.push(Effect::LeaderChanged { group, term, leader: None, role });
    }

    /// The membership that the group began with.
    pub fn bootstrap(&self) -> Membership {
        Membership::of_voters(self.first.clone())
    }

    fn raft_config(&self, config: &ShardConfig) -> Config {
        let timings = &config.timings;
        // Spreads the groups of a node, and the replicas of a group, over the election timeout.
        let seed =
            config.seed ^ self.id.get().wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ u64::from(config.node.get());
        let first_campaign = if self.first.first() == Some(&config.node) {
            FirstCampaign::AtOnce
        } else {
            FirstCampaign::AfterTimeout
        };
        Config {
            election_timeout_min: timings.election_min,
            election_timeout_max: timings.election_max,
            resend: timings.resend,
            in_flight_bytes_max: config.in_flight_bytes_max,
            first_campaign,
            // Not the number itself: the groups of a leader, or of a shard, follow a pattern.
            rotation: self.id.get().wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32,
            ..Config::new(config.node, self.bootstrap(), seed)
        }
    }

    /// Takes in which brokers there are, and who of them is to vote if that was ever said: the others follow. Says whether that is news.
    /// Members from a recovery that `image` does not know yet have a later wish, and so they stay.
    pub fn copy_to(&mut self, image: &MetadataImage) -> bool {
        let voters =
            image.coordinators.as_ref().map_or_else(|| self.bootstrap().voters, |now| now.voters.clone());
        let learners = image.brokers.keys().copied().filter(|node| !voters.contains(node)).collect();
        let wanted =
            Some(Box::new(Membership { voters, learners, wish: image.recoveries, ..Membership::default() }));
        let is_news = self.wanted != wanted;
        self.wanted = wanted;
        is_news
    }

    /// Whether the replica on `node` keeps no records. The metadata say so from its beginning, and so does each membership that has it.
    pub fn is_witness(&self, node: NodeId) -> bool {
        let is_by_log =
            matches!(&self.stage, Stage::Open(raft) if raft.membership().witnesses.contains(&node));
        is_by_log || self.wanted.as_ref().is_some_and(|wanted| wanted.witnesses.contains(&node))
    }

    /// Whether replicas are on their way, by the metadata, or by a log that knows of a later wish than these.
    pub fn is_moving(&self) -> bool {
        let known = self.wanted.as_ref().map_or(0, |wanted| wanted.wish);
        self.wish.is_some() || matches!(&self.stage, Stage::Open(raft) if raft.membership().wish > known)
    }

    /// Whether the group has a replica on `node`.
    pub fn has_member(&self, node: NodeId) -> bool {
        match &self.stage {
            Stage::Open(raft) => raft.membership().contains(node),
            Stage::Opening(_) | Stage::Closed(_) => false,
        }
    }

    /// Whether the engine takes the node to answer. It has to hear otherwise of one that is no member, too: a leader that removes itself is none.
    pub fn counts_as_up(&self, node: NodeId) -> bool {
        matches!(&self.stage, Stage::Open(raft) if raft.is_up(node))
    }

    /// Who is to lead instead, if this replica leads and is not the preferred one.
    pub fn stands_in_for(&self) -> Option<NodeId> {
        self.preferred.filter(|preferred| self.leading.is_some() && *preferred != self.node)
    }

    /// How the group stands, if it is open.
    pub fn status(&self) -> Option<RaftStatus<'_>> {
        match &self.stage {
            Stage::Open(raft) => Some(RaftStatus::of(raft, self.leading, self.node)),
            Stage::Opening(_) | Stage::Closed(_) => None,
        }
    }

    /// A message of this term came while the group may not be open. Says whether it is.
    pub fn hears(&mut self, term: Term) -> bool {
        if let Stage::Closed(closed) = &mut self.stage {
            // Somebody else campaigns or leads: nobody waits for this replica any more.
            closed.led = closed.led.filter(|led| *led >= term);
        }
        matches!(self.stage, Stage::Open(_))
    }

    /// Whether a hand-over is under way.
    pub fn is_transferring(&self) -> bool {
        matches!(&self.stage, Stage::Open(raft) if raft.transferring().is_some())
    }

    /// Whether something was proposed that the kind has not been told of.
    pub fn has_news(&self) -> bool {
        self.failure.is_some() || self.tail.has_untold()
    }

    pub fn is_closed(&self) -> bool {
        matches!(self.stage, Stage::Closed(_))
    }

    /// Closes the group, whose kind has answered everybody: its log failed or something impossible happened. `led` is the
    /// term that it led till now.
    pub fn close<P>(&mut self, cause: FailureCause, reason: &str, led: Option<Term>, turn: &mut Turn<'_, P>) {
        let (term, membership) = match &self.stage {
            Stage::Open(raft) => (raft.term(), raft.membership().clone()),
            Stage::Opening(_) => (Term::ZERO, self.bootstrap()),
            Stage::Closed(_) => return,
        };
        self.refuse_reads(turn);
        let again = (turn.now.monotonic, turn.config.timings.election_min);
        self.stage = Stage::Closed(Box::new(Closed {
            healing: (cause == FailureCause::Damage).then(|| Box::new(Healing::begin(self.id, turn))),
            reported: None,
            reason: reason.to_owned(),
            term,
            membership,
            led,
            again,
        }));
        self.say_stepped_down(turn);
        let (group, role) = (self.id, Role::Follower);
        turn.effects.push(Effect::LeaderChanged { group, term, leader: None, role });
        turn.effects.push(Effect::Closed { group, reason: reason.to_owned() });
    }

    /// The wish under which this replica is to be reported as damaged: once for each. Also if it is to go: that may be a long time coming.
    pub fn take_damage(&mut self) -> Option<u64> {
        let Some(Closed { healing: Some(healing), reported, .. }) = self.stage.closed_mut() else {
            return None;
        };
        let wish = self.wanted.as_ref().map_or(0, |wanted| wanted.wish);
        (healing.is_in_vain() && reported.replace(wish) != Some(wish)).then_some(wish)
    }

    /// A quarantined leader tells its followers, who hear its node and so would wait for it for ever. Said again because
    /// it may be lost: soon, as nobody serves the group meanwhile, then less and less often.
    pub fn say_stepped_down<P>(&mut self, turn: &mut Turn<'_, P>) {
        let Some(Closed { led: Some(term), membership, again, .. }) = self.stage.closed_mut() else {
            return;
        };
        let (at, wait) = *again;
        if turn.now.monotonic < at {
            return;
        }
        *again = (turn.now.monotonic + wait, (wait * 2).min(turn.config.timings.retention_interval));
        for to in membership.all().filter(|node| *node != self.node) {
            let message = Message::SteppedDown { term: *term };
            turn.effects.push(Effect::Send { group: self.id, to, message, urgency: Urgency::Now });
        }
    }

    /// When a partition's engine will ask other replicas something, unless they speak first.
    pub fn asks_at(&self) -> Option<Monotonic> {
        let Stage::Open(raft) = &self.stage else { return None };
        raft.deadline().filter(|_| self.id != GroupId::COORDINATOR && self.replicas.len() > 1)
    }

    /// When the engine wants to be looked at next.
    pub fn deadline(&self) -> Option<Monotonic> {
        match &self.stage {
            Stage::Open(raft) => raft
                .deadline()
                .into_iter()
                .chain(self.reopened)
                .chain(self.shipments.iter().filter_map(Shipment::deadline))
                .chain(self.barriers.first().map(|first| first.deadline))
                .min(),
            Stage::Closed(closed) => {
                let healing = closed.healing.as_ref().and_then(|healing| healing.due);
                closed.led.map(|_| closed.again.0).into_iter().chain(healing).min()
            }
            Stage::Opening(_) => None,
        }
    }

    /// The commit index that is safe to note: what is committed *and* durable in this log. A hint beyond the durable
    /// end could, after a crash, name entries of an older, divergent tail:
    ///
    /// 1. the log ends with entries 9 and 10 of a lost leader; they are cut, and 9' and 10' arrive and are committed;
    /// 2. "committed through 10" reaches the disk, the cut and 9', 10' do not; power fails;
    /// 3. the log comes back with 9 and 10, and the hint would make them committed.
    pub fn notable_commit(&self) -> Index {
        match &self.stage {
            Stage::Open(raft) => raft.commit().min(raft.durable()),
            Stage::Opening(_) | Stage::Closed(_) => self.noted,
        }
    }

    /// The group as operators see it; `partition` is what it is for, if it is one.
    pub fn describe(&self, partition: Option<(TopicId, PartitionIndex)>) -> ReplicaDescription {
        let (start_offset, high_watermark, end_offset) =
            (self.tail.start_offset(), self.tail.high_watermark(), self.tail.end_offset());
        let unopened = |term, membership, failure| ReplicaDescription {
            group: self.id,
            partition,
            role: Role::Follower,
            is_joining: false,
            term,
            leader: None,
            membership,
            voters_before: Vec::new(),
            last: EntryId::new(term, self.tail.last_index()),
            commit: self.tail.applied(),
            durable: Index::ZERO,
            start_offset,
            high_watermark,
            end_offset,
            followers: Vec::new(),
            failure,
        };
        match &self.stage {
            Stage::Opening(_) => unopened(Term::ZERO, self.bootstrap(), None),
            Stage::Closed(closed) => {
                unopened(closed.term, closed.membership.clone(), Some(closed.reason.clone()))
            }
            Stage::Open(raft) => ReplicaDescription {
                group: self.id,
                partition,
                role: raft.role(),
                is_joining: raft.hard_state().joining,
                term: raft.term(),
                leader: raft.leader(),
                membership: raft.membership().clone(),
                voters_before: raft.voters_before().to_vec(),
                last: raft.last(),
                commit: raft.commit(),
                durable: raft.durable(),
                start_offset,
                high_watermark,
                end_offset,
                followers: RaftStatus::of(raft, self.leading, self.node)
                    .followers()
                    .into_iter()
                    .map(|seen| FollowerDescription { bytes_shipped: self.bytes_shipped(seen.node), ..seen })
                    .collect(),
                failure: None,
            },
        }
    }
}
