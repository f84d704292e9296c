//! The pulse of a node: what keeps node pairs informed that they live (docs/decisions/0003). One small message per pair and interval,
//! however many groups the pair shares.
//!
//! It beats beside the shards, not on one of them: a shard whose thread or disk hangs must not keep the others from being
//! heard, nor be covered by their signs of life. Each sign says which of the sender's shards do not go on; whoever hears it
//! lets those shards' groups look for other leaders, and no others.

use crate::config::Timings;
use crate::limits::FEATURE_LEVEL_MAX;
use crate::types::{Condition, LivenessChange};
use crate::wall::{self, ClockDoubt, PeerTime, WallClock};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;
use raftline_proto::ids::{BootId, NodeId};
use raftline_proto::time::{Monotonic, Now, Timestamp};

/// What a node says of itself with each sign of life.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sign {
    /// The time as the sender knows it: its wall clock, or, while that is doubted, what it should say.
    pub wall: Timestamp,
    /// How many records the sender's disk has on record, since it was formatted. A peer that comes with less than it told
    /// has an older disk.
    pub recorded: u64,
    /// Whether the sender has not heard the receiver for as long as makes a node count as down: it does not follow what that
    /// one says, and votes for others.
    pub deaf: bool,
    /// How the sender is.
    pub condition: Condition,
    /// When it was sent, by the sender's own clock.
    pub sent: Monotonic,
    /// What the sender heard last of the receiver: so that one learns how long the way there and back takes.
    pub echo: Option<Echo>,
}

/// A sign of life, on its way back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Echo {
    /// As [`Sign::sent`] said.
    pub sent: Monotonic,
    /// For how long it was kept since it came.
    pub held: Duration,
}

/// What a node sees of itself when its pulse beats.
#[derive(Clone, Copy, Debug)]
pub struct Vitals<'a> {
    /// What each of its shards is at.
    pub shards: &'a [ShardVitals],
    /// When its disk finished a sync last, whoever asked for it.
    pub synced: Option<Monotonic>,
    /// Since when the disk has been asked for a sync that no shard needs: only to see whether it goes on.
    pub probe: Option<Monotonic>,
    /// Whether the disk takes no records.
    pub full: bool,
    /// See [`Condition::metadata_closed`].
    pub metadata_closed: bool,
    /// See [`Sign::recorded`].
    pub recorded: u64,
}

/// What a shard is at when the pulse beats.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShardVitals {
    /// How many turns it has begun.
    pub turns: u64,
    /// Since when it has been at its present turn, if it is at one.
    pub turn: Option<Monotonic>,
    /// Since when a sync of its has been in flight, if one is.
    pub sync: Option<Monotonic>,
    /// Whether something waits for its next turn.
    pub has_work: bool,
}

/// What the pulse wants done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Beat {
    /// Send a sign of life.
    Send {
        to: NodeId,
        /// What it says.
        sign: Sign,
    },
    /// Tell all shards of this node.
    Tell {
        peer: NodeId,
        /// What was found out.
        change: LivenessChange,
    },
    /// The way to the peer and back took so long, with what either's threads added.
    RoundTrip { peer: NodeId, took: Duration },
}

/// What this node knows of its peers, and when it tells them that it lives.
#[derive(Debug)]
pub struct Pulse {
    own: NodeId,
    shards: u32,
    replicas_max: u32,
    timings: Timings,
    peers: BTreeMap<NodeId, Peer>,
    /// How this node is, as last said.
    condition: Condition,
    wall: WallClock,
    next_beat: Monotonic,
    /// Since when it has beaten in time: before that, nothing here may have had a core.
    awake_since: Monotonic,
    /// When a peer whose connection broke counts as down. Invariant: one item for each peer with a grace.
    graces: BTreeSet<(Monotonic, NodeId)>,
    /// When it began to listen.
    began: Monotonic,
    /// Of each shard that has work and has not begun a turn since: how many it had begun, and since when.
    waiting: Vec<Option<(u64, Monotonic)>>,
    /// Up with each beat that finds a sync overdue, down with each other; from 0 to [`SLOW_BEATS`].
    slowness: u32,
    stopping: bool,
}

#[derive(Clone, Debug, Default)]
struct Peer {
    /// The process last heard of.
    boot: Option<BootId>,
    /// When it was last heard of; `None` while it is silent.
    heard: Option<Monotonic>,
    /// Whether it said last that it does not hear this node.
    deaf: bool,
    /// Whether it counts as up: it is heard, and hears this node.
    is_up: bool,
    grace: Option<Monotonic>,
    condition: Condition,
    /// How far the time that it told was from this node's monotonic clock when it was last heard, in milliseconds: a jump of
    /// this node's own wall clock does not change that.
    wall: Option<i64>,
    /// When its last sign of life was sent, by its clock, and when that came. Gone once it is on its way back.
    sign: Option<(Monotonic, Monotonic)>,
}

impl Pulse {
    /// The pulse of a node with so many shards, before it has heard of anybody. `now` is the right time as far as it is known.
    pub fn new(
        own: NodeId,
        shards: u32,
        timings: Timings,
        peers: impl IntoIterator<Item = NodeId>,
        now: Now,
    ) -> Self {
        let mut pulse = Self {
            own,
            shards,
            replicas_max: 0,
            timings,
            peers: BTreeMap::new(),
            condition: Condition { shards, ..Condition::default() },
            wall: WallClock::right(now),
            next_beat: now.monotonic,
            awake_since: now.monotonic,
            graces: BTreeSet::new(),
            began: now.monotonic,
            waiting: Vec::new(),
            slowness: 0,
            stopping: false,
        };
        pulse.learn(peers);
        pulse
    }

    /// The process is about to stop. The next beat says so, and is due now.
    pub fn announce_stop(&mut self, now: Monotonic) {
        (self.stopping, self.next_beat) = (true, self.next_beat.min(now));
    }

    /// What this node said of itself last.
    #[must_use]
    pub const fn condition(&self) -> &Condition {
        &self.condition
    }

    /// Says how many replicas this node can hold.
    #[must_use]
    pub fn holding(self, replicas_max: u32) -> Self {
        Self { replicas_max, ..self }
    }

    /// The wall clock was found wrong, or was set to another time, before this process began.
    #[must_use]
    pub fn doubting_its_clock(mut self, found: ClockDoubt) -> Self {
        self.wall.doubt(found);
        self
    }

    /// What is wrong with this node's wall clock, if it cannot be trusted.
    #[must_use]
    pub fn clock_doubt(&self) -> Option<ClockDoubt> {
        self.wall.doubted()
    }

    /// Whoever looks after this node has set its wall clock right.
    pub fn trust_clock(&mut self, now: Now) {
        self.wall.trust(now);
    }

    /// More nodes to keep in touch with; known ones stay as they are.
    pub fn learn(&mut self, nodes: impl IntoIterator<Item = NodeId>) {
        for node in nodes.into_iter().filter(|node| *node != self.own) {
            self.peers.entry(node).or_default();
        }
    }

    /// A sign of life came at `now`.
    pub fn heard(&mut self, from: NodeId, boot: BootId, sign: Sign, now: Now, beats: &mut Vec<Beat>) {
        let Some(peer) = self.peers.get_mut(&from) else { return };
        let restarted = peer.boot.replace(boot).is_some_and(|known| known != boot);
        let changed = peer.condition != sign.condition;
        peer.condition = sign.condition;
        peer.deaf = sign.deaf;
        peer.wall = Some(wall::distance(Now { wall: sign.wall, ..now }));
        peer.sign = Some((sign.sent, now.monotonic));
        // What a process before this one sent may come back to it, with a time that this one's clock has yet to reach.
        if let Some(echo) = sign.echo.filter(|echo| echo.sent + echo.held <= now.monotonic) {
            let took = now.monotonic.since(echo.sent + echo.held);
            beats.push(Beat::RoundTrip { peer: from, took });
        }
        if changed {
            // First of all: what comes up with a stuck shard is not up for that shard's groups.
            let change = LivenessChange::Condition(peer.condition.clone());
            beats.push(Beat::Tell { peer: from, change });
        }
        self.answers(from, now.monotonic, restarted, beats);
    }

    /// A connection to the peer was made, perhaps anew: both have heard each other.
    pub fn connected(&mut self, to: NodeId, now: Monotonic, beats: &mut Vec<Beat>) {
        if let Some(peer) = self.peers.get_mut(&to) {
            peer.deaf = false;
        }
        self.answers(to, now, true, beats);
    }

    fn answers(&mut self, node: NodeId, now: Monotonic, anew: bool, beats: &mut Vec<Beat>) {
        let Some(peer) = self.peers.get_mut(&node) else { return };
        if let Some(grace) = peer.grace.take() {
            self.graces.remove(&(grace, node));
        }
        peer.heard = Some(now);
        if !peer.judge(node, beats) && peer.is_up && anew {
            beats.push(Beat::Tell { peer: node, change: LivenessChange::Reset });
        }
    }

    /// A connection broke: the peer has a short while to be heard of again.
    pub fn disconnected(&mut self, from: NodeId, now: Monotonic) {
        let Some(peer) = self.peers.get_mut(&from) else { return };
        if peer.heard.is_some() && peer.grace.is_none() {
            let grace = now + self.timings.disconnect_grace;
            peer.grace = Some(grace);
            self.graces.insert((grace, from));
        }
    }

    /// The peer's host says that nothing listens there: its process is gone.
    pub fn refused(&mut self, by: NodeId, beats: &mut Vec<Beat>) {
        let Some(peer) = self.peers.get_mut(&by) else { return };
        if let Some(grace) = peer.grace.take() {
            self.graces.remove(&(grace, by));
        }
        peer.heard = None;
        peer.judge(by, beats);
    }

    /// How many peers it waits for whose connections broke.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.graces.len()
    }

    /// When [`Pulse::tick`] is next due.
    #[must_use]
    pub fn deadline(&self) -> Monotonic {
        let grace = self.graces.first().map(|(grace, _)| *grace);
        grace.map_or(self.next_beat, |grace| grace.min(self.next_beat))
    }

    /// Looks for peers that fell silent, and sends signs of life when they are due.
    pub fn tick(&mut self, now: Now, vitals: Vitals<'_>, beats: &mut Vec<Beat>) {
        let Vitals { full, metadata_closed, recorded, .. } = vitals;
        let Now { monotonic, wall } = now;
        let late = monotonic.since(self.next_beat);
        if late >= self.timings.alive_interval {
            // Nobody listened here meanwhile, be it that the process was stopped or had no core: that is not the peers'
            // silence.
            self.excuse(late, monotonic);
            self.awake_since = monotonic;
        }
        while let Some((grace, node)) = self.graces.first().copied().filter(|(grace, _)| *grace <= monotonic)
        {
            self.graces.remove(&(grace, node));
            if let Some(peer) = self.peers.get_mut(&node) {
                (peer.grace, peer.heard) = (None, None);
                peer.judge(node, beats);
            }
        }
        if monotonic < self.next_beat {
            return;
        }
        // Alone it only looks at its own clock and shards.
        let beats_apart = if self.peers.is_empty() { LONELY_INTERVALS } else { 1 };
        self.next_beat = monotonic + self.timings.alive_interval * beats_apart;
        for (node, peer) in &mut self.peers {
            if peer.heard.is_some_and(|heard| monotonic.since(heard) >= self.timings.alive_lapse) {
                peer.heard = None;
                if let Some(grace) = peer.grace.take() {
                    self.graces.remove(&(grace, *node));
                }
                peer.judge(*node, beats);
            }
        }
        let distance = wall::distance(now);
        let answering = self.peers.values().filter(|peer| peer.heard.is_some());
        let told = |peer: &Peer| {
            let ahead = peer.wall?.saturating_sub(distance);
            Some(PeerTime { ahead, is_doubted: peer.condition.clock_off })
        };
        let told: Vec<PeerTime> = answering.filter_map(told).collect();
        self.wall.look(now, &told, &self.timings);
        let clock_off = self.wall.is_doubted();
        let stuck = self.stuck(monotonic, &vitals);
        let slow = self.is_slow(monotonic, &vitals);
        let (shards, replicas_max) = (self.shards, self.replicas_max);
        let feature_level_max = FEATURE_LEVEL_MAX;
        let condition = Condition {
            shards,
            stuck,
            full,
            slow,
            stopping: self.stopping,
            clock_off,
            metadata_closed,
            replicas_max,
            feature_level_max,
        };
        if self.condition != condition {
            self.condition.clone_from(&condition);
            // Its own shards hear of it, too: one whose disk alone hangs can still give up what it leads.
            let change = LivenessChange::Condition(condition.clone());
            beats.push(Beat::Tell { peer: self.own, change });
        }
        let ahead = self.wall.doubted().and_then(|doubt| doubt.ahead).unwrap_or(0);
        let wall = Timestamp(wall.get().saturating_sub(ahead));
        // One that has not been heard yet may be about to.
        let has_listened = monotonic.since(self.began.max(self.awake_since)) >= self.timings.alive_lapse;
        beats.extend(self.peers.iter_mut().map(|(to, peer)| {
            let (deaf, condition) = (has_listened && peer.heard.is_none(), condition.clone());
            let back = |(sent, came)| Echo { sent, held: monotonic.since(came) };
            let echo = peer.sign.take().map(back);
            Beat::Send { to: *to, sign: Sign { wall, recorded, deaf, condition, sent: monotonic, echo } }
        }));
    }

    /// The shards that do not go on: they have been at one turn or one sync for too long, do not begin a turn though they have
    /// work, or have a disk under them that finishes nothing any more.
    fn stuck(&mut self, now: Monotonic, vitals: &Vitals<'_>) -> Vec<u32> {
        let Vitals { shards, synced, probe, .. } = vitals;
        let asked = shards.iter().filter_map(|shard| shard.sync).chain(*probe).min();
        let disk = asked.map(|asked| synced.map_or(asked, |synced| synced.max(asked)));
        self.waiting.resize(shards.len(), None);
        let mut stuck = Vec::new();
        for ((number, shard), waiting) in (0..).zip(*shards).zip(&mut self.waiting) {
            let known = waiting.filter(|(turns, _)| *turns == shard.turns);
            *waiting = shard.has_work.then(|| known.unwrap_or((shard.turns, now)));
            let waits = waiting.map(|(_, since)| since);
            let since = [shard.turn, shard.sync, waits, disk].into_iter().flatten().min();
            if since.is_some_and(|since| now.since(since.max(self.awake_since)) >= self.timings.stuck) {
                stuck.push(number);
            }
        }
        stuck
    }

    /// Whether syncs are overdue most of the time. It takes as many beats to get out of that as into it.
    fn is_slow(&mut self, now: Monotonic, vitals: &Vitals<'_>) -> bool {
        let oldest = vitals.shards.iter().filter_map(|shard| shard.sync).min();
        let is_overdue = oldest.is_some_and(|since| {
            now.since(since.max(self.awake_since)) >= self.timings.stuck / OVERDUE_FRACTION
        });
        self.slowness =
            if is_overdue { (self.slowness + 1).min(SLOW_BEATS) } else { self.slowness.saturating_sub(1) };
        self.slowness == SLOW_BEATS || self.condition.slow && self.slowness > 0
    }

    fn excuse(&mut self, late: Duration, now: Monotonic) {
        for peer in self.peers.values_mut() {
            peer.heard = peer.heard.map(|heard| (heard + late).min(now));
        }
        let graces = core::mem::take(&mut self.graces);
        for (grace, node) in graces {
            let grace = grace + late;
            if let Some(peer) = self.peers.get_mut(&node) {
                peer.grace = Some(grace);
                self.graces.insert((grace, node));
            }
        }
    }
}

impl Peer {
    /// Tells whether it counts as up or down, if that has changed; says whether it has.
    fn judge(&mut self, node: NodeId, beats: &mut Vec<Beat>) -> bool {
        let is_up = self.heard.is_some() && !self.deaf;
        let has_changed = is_up != core::mem::replace(&mut self.is_up, is_up);
        if has_changed {
            let change = if is_up { LivenessChange::Up } else { LivenessChange::Down };
            beats.push(Beat::Tell { peer: node, change });
        }
        has_changed
    }
}

/// A sync is overdue after this fraction of the time that makes its shard stuck: 100 ms by default.
const OVERDUE_FRACTION: u32 = 20;
/// 5 s by default.
const SLOW_BEATS: u32 = 50;

/// So many intervals pass between two looks where there are no peers.
const LONELY_INTERVALS: u32 = 10;

#[cfg(test)]
mod tests;
