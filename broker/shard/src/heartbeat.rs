//! Heartbeats and failure detection between brokers (docs/decisions/0003). Each broker sends each peer one small
//! message per interval, however many Raft groups they share.
//!
//! Heartbeats run outside the shards (the threads that run the Raft groups). If one shard's thread or disk hangs, peers
//! must notice that, but must not consider the broker's other shards down. Each heartbeat therefore lists the sender's
//! stuck shards, and the receiver starts elections only for the Raft groups on those shards.

use crate::clock_skew::{self, ClockDoubt, PeerTime, WallClock};
use crate::config::Timings;
use crate::limits::{FEATURE_LEVEL_MAX, STOPPED_MACHINES_MAX};
use crate::topic_configs::options::TopicOptions;
use crate::types::{ChangeProgress, Condition, FreeCapacity, LivenessChange};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;
use raftline_collections::CollectOrdered;
use raftline_proto::ids::{BootId, GroupId, NodeId};
use raftline_proto::time::{Monotonic, Now, Timestamp};

/// The content of one heartbeat.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HeartbeatPayload {
    /// The sender's wall clock time. If the sender suspects that its clock is wrong, it subtracts the estimated error.
    pub wall: Timestamp,
    /// The number of records that the sender has written to its files of Raft terms and votes since its data directory
    /// was created. If a peer returns with a lower number, its disk was restored from an older copy.
    pub recorded: u64,
    /// True if the sender has received nothing from the receiver for the heartbeat timeout. The sender then does not
    /// accept the receiver as a leader, and votes for other brokers.
    pub deaf: bool,
    /// The sender's current health.
    pub condition: Condition,
    /// The time of sending, on the sender's monotonic clock.
    pub sent: Monotonic,
    /// The last heartbeat that the sender got from the receiver, which lets the receiver measure the round-trip time.
    pub echo: Option<Echo>,
}

/// A heartbeat's timestamp, returned to its sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Echo {
    /// The original [`HeartbeatPayload::sent`] value.
    pub sent: Monotonic,
    /// How long the peer held the heartbeat before it returned the timestamp. This time is not part of the network
    /// round trip.
    pub held: Duration,
}

/// The local measurements that go into a heartbeat.
#[derive(Clone, Copy, Debug)]
pub struct Vitals<'a> {
    /// The activity of each shard.
    pub shards: &'a [ShardVitals],
    /// When the disk last completed any fsync.
    pub synced: Option<Monotonic>,
    /// The start time of the pending probe, if there is one. A probe is an fsync whose only purpose is to check that
    /// the disk responds.
    pub probe: Option<Monotonic>,
    /// Whether the disk is too full to accept records.
    pub full: bool,
    /// Whether this broker does not follow the metadata; see [`Condition::metadata_closed`].
    pub metadata_closed: bool,
    /// The number of records written to this broker's files of Raft terms and votes; see
    /// [`HeartbeatPayload::recorded`].
    pub recorded: u64,
}

/// A shard's activity at the time of a heartbeat.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShardVitals {
    /// The number of event batches that the shard has started to process.
    pub turns: u64,
    /// When the shard started its current batch of events, if it is processing one.
    pub turn: Option<Monotonic>,
    /// When the shard's pending fsync started, if there is one.
    pub sync: Option<Monotonic>,
    /// Whether events are waiting for the shard to process them.
    pub has_work: bool,
}

/// An action that the heartbeat monitor asks its caller to perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HeartbeatAction {
    /// Send a heartbeat to a peer.
    Send { to: NodeId, sign: HeartbeatPayload },
    /// Report a liveness change to all local shards.
    Notify {
        peer: NodeId,
        change: LivenessChange,
    },
    /// Record the round-trip time to a peer, including scheduling delays on both sides.
    RoundTrip { peer: NodeId, took: Duration },
}

/// Tracks the liveness of this broker's peers, and schedules its own heartbeats.
#[derive(Debug)]
pub struct HeartbeatMonitor {
    own: NodeId,
    shards: u32,
    replicas_max: u32,
    capacity: FreeCapacity,
    timings: Timings,
    peers: BTreeMap<NodeId, Peer>,
    /// This broker's health, as last reported.
    condition: Condition,
    wall: WallClock,
    next_beat: Monotonic,
    /// The time since which the monitor's timer has fired without delay. A peer's silence counts only from then on,
    /// because this process may have been paused or starved of CPU before.
    awake_since: Monotonic,
    /// The time at which each disconnected peer will be considered down, unless a heartbeat from it arrives first.
    /// Invariant: one item for each peer in such a grace period.
    graces: Vec<(Monotonic, NodeId)>,
    /// The time at which the monitor started to wait for heartbeats.
    began: Monotonic,
    /// For each shard that has waiting events: the number of event batches that it has started, and since when that
    /// number is unchanged. This detects a shard that has stopped taking events.
    waiting: Vec<Option<(u64, Monotonic)>>,
    /// A measure of how slow the disk is, from 0 to [`SLOW_BEATS`]. It rises with each timer tick at which a pending
    /// fsync has taken longer than normal, and falls with each other tick.
    slowness: u32,
    stopping: bool,
    stopped_machines: Arc<BTreeSet<GroupId>>,
    /// The leader of the metadata group that this broker follows.
    controller: Option<NodeId>,
    topic_changes: ChangeProgress,
    topic_options: TopicOptions,
}

#[derive(Clone, Debug, Default)]
struct Peer {
    /// The boot id in the peer's last heartbeat, which changes when the peer restarts.
    boot: Option<BootId>,
    /// When the peer's last heartbeat arrived, or `None` if the peer has timed out or was never heard from.
    heard: Option<Monotonic>,
    /// Whether the peer's last heartbeat said that it receives no heartbeats from this broker.
    deaf: bool,
    /// True if this broker and the peer each receive the other's heartbeats.
    is_up: bool,
    grace: Option<Monotonic>,
    condition: Condition,
    /// The offset of the peer's reported time from the local monotonic clock, in milliseconds. A jump of the local wall
    /// clock does not affect it.
    wall: Option<i64>,
    /// The send time (on the peer's clock) and the arrival time of the peer's last heartbeat. This broker's next
    /// heartbeat echoes them for the round-trip measurement, and then clears them.
    sign: Option<(Monotonic, Monotonic)>,
}

impl HeartbeatMonitor {
    /// Creates a monitor that has not heard from any peer yet. The wall clock in `now` is assumed to be correct.
    pub fn new(
        own: NodeId,
        shards: u32,
        timings: Timings,
        peers: impl IntoIterator<Item = NodeId>,
        now: Now,
    ) -> Self {
        let mut heartbeat = Self {
            own,
            shards,
            replicas_max: 0,
            capacity: FreeCapacity::default(),
            timings,
            peers: BTreeMap::new(),
            condition: Condition {
                shards,
                ..Condition::default()
            },
            wall: WallClock::right(now),
            next_beat: now.monotonic,
            awake_since: now.monotonic,
            graces: Vec::new(),
            began: now.monotonic,
            waiting: Vec::new(),
            slowness: 0,
            stopping: false,
            stopped_machines: Arc::default(),
            controller: Some(own),
            topic_changes: ChangeProgress::default(),
            topic_options: TopicOptions::default(),
        };

        heartbeat.add_peers(peers);
        heartbeat
    }

    /// Announces that the process is about to stop, in a heartbeat that is due immediately.
    pub fn announce_stop(&mut self, now: Monotonic) {
        (self.stopping, self.next_beat) = (true, self.next_beat.min(now));
    }

    /// Sets [`Condition::stopped_machines`] for the next heartbeats, to the first [`STOPPED_MACHINES_MAX`] of `groups`.
    pub fn set_stopped_machines(&mut self, groups: &BTreeSet<GroupId>) {
        let listed = groups.iter().take(STOPPED_MACHINES_MAX);
        if !listed.clone().eq(self.stopped_machines.iter()) {
            self.stopped_machines = Arc::new(listed.copied().collect_set());
        }
    }

    /// Sets the controller whose metadata this broker follows. It counts only while its heartbeats arrive.
    pub const fn set_controller(&mut self, controller: Option<NodeId>) {
        self.controller = controller;
    }

    /// Sets [`Condition::topic_changes`]. New progress is announced immediately, because a client waits for it.
    pub fn set_topic_changes(&mut self, progress: ChangeProgress, now: Monotonic) {
        if progress != self.topic_changes {
            self.topic_changes = progress;
            self.next_beat = self.next_beat.min(now);
        }
    }

    /// Sets the options that this broker reports.
    #[must_use]
    pub fn with_topic_options(self, topic_options: TopicOptions) -> Self {
        Self {
            topic_options,
            ..self
        }
    }

    /// Sets [`Condition::capacity`] for the next heartbeats, unless it has hardly changed.
    pub fn set_capacity(&mut self, measured: FreeCapacity) {
        self.capacity.follow(measured);
    }

    /// Returns this broker's health, as last reported.
    #[must_use]
    pub const fn condition(&self) -> &Condition {
        &self.condition
    }

    /// Sets the replica limit that this broker reports.
    #[must_use]
    pub fn with_replicas_max(self, replicas_max: u32) -> Self {
        Self {
            replicas_max,
            ..self
        }
    }

    /// Marks the wall clock as suspect from the start, because it was found to be wrong, or was changed, before this
    /// process started.
    #[must_use]
    pub fn with_clock_doubt(mut self, found: ClockDoubt) -> Self {
        self.wall.doubt(found);
        self
    }

    /// Returns the wall clock's suspected error, or `None` if the clock is trusted.
    #[must_use]
    pub fn clock_doubt(&self) -> Option<ClockDoubt> {
        self.wall.doubted()
    }

    /// Returns the wall clock's offset from the monotonic clock in milliseconds, as of [`Self::clock_doubt`].
    #[must_use]
    pub const fn checked_distance(&self) -> Option<i64> {
        self.wall.checked_distance()
    }

    /// Trusts the wall clock again, after an operator has corrected it.
    pub fn trust_clock(&mut self, now: Now) {
        self.wall.trust(now);
    }

    /// Adds peers to monitor. Known peers keep their state.
    pub fn add_peers(&mut self, nodes: impl IntoIterator<Item = NodeId>) {
        for node in nodes.into_iter().filter(|node| *node != self.own) {
            self.peers.entry(node).or_default();
        }
    }

    /// Handles a heartbeat that arrived at `now`.
    pub fn heard(
        &mut self,
        from: NodeId,
        boot: BootId,
        sign: HeartbeatPayload,
        now: Now,
        beats: &mut Vec<HeartbeatAction>,
    ) {
        let Some(peer) = self.peers.get_mut(&from) else {
            return;
        };

        let restarted = peer.boot.replace(boot).is_some_and(|known| known != boot);
        let changed = peer.condition != sign.condition;
        peer.condition = sign.condition;
        peer.deaf = sign.deaf;
        peer.wall = Some(clock_skew::distance(Now {
            wall: sign.wall,
            ..now
        }));

        peer.sign = Some((sign.sent, now.monotonic));

        // Ignore an echo from the future: it answers a heartbeat of this broker's previous process.
        if let Some(echo) = sign
            .echo
            .filter(|echo| echo.sent + echo.held <= now.monotonic)
        {
            let took = now.monotonic.since(echo.sent + echo.held);
            beats.push(HeartbeatAction::RoundTrip { peer: from, took });
        }

        if changed {
            // Report the health first, so that a peer that comes up with a stuck shard is never up for that shard's
            // groups.
            let change = LivenessChange::Condition(peer.condition.clone());
            beats.push(HeartbeatAction::Notify { peer: from, change });
        }

        self.mark_heard(from, now.monotonic, restarted, beats);
    }

    /// Handles a new connection to a peer, which proves that messages pass in both directions.
    pub fn connected(&mut self, to: NodeId, now: Monotonic, beats: &mut Vec<HeartbeatAction>) {
        if let Some(peer) = self.peers.get_mut(&to) {
            peer.deaf = false;

            if peer.boot.is_some() && !core::mem::replace(&mut peer.condition.is_outdated, true) {
                let change = LivenessChange::Condition(peer.condition.clone());
                beats.push(HeartbeatAction::Notify { peer: to, change });
            }
        }
        self.mark_heard(to, now, true, beats);
    }

    fn mark_heard(
        &mut self,
        node: NodeId,
        now: Monotonic,
        anew: bool,
        beats: &mut Vec<HeartbeatAction>,
    ) {
        let Some(peer) = self.peers.get_mut(&node) else {
            return;
        };

        if let Some(grace) = peer.grace.take() {
            self.graces.retain(|item| *item != (grace, node));
        }
        peer.heard = Some(now);

        if !peer.update_liveness(node, beats) && peer.is_up && anew {
            beats.push(HeartbeatAction::Notify {
                peer: node,
                change: LivenessChange::Reset,
            });
        }
    }

    /// Handles a broken connection to a peer. The peer is considered down after a short grace period, unless it is
    /// heard from again.
    pub fn disconnected(&mut self, from: NodeId, now: Monotonic) {
        let Some(peer) = self.peers.get_mut(&from) else {
            return;
        };
        if peer.heard.is_some() && peer.grace.is_none() {
            let grace = now + self.timings.disconnect_grace;
            peer.grace = Some(grace);
            self.graces.push((grace, from));
        }
    }

    /// Marks a peer as down at once, because a refused connection means that its process is gone.
    pub fn refused(&mut self, by: NodeId, beats: &mut Vec<HeartbeatAction>) {
        let Some(peer) = self.peers.get_mut(&by) else {
            return;
        };
        if let Some(grace) = peer.grace.take() {
            self.graces.retain(|item| *item != (grace, by));
        }
        peer.heard = None;
        peer.update_liveness(by, beats);
    }

    /// Returns the number of peers whose connection has broken, but that do not count as down yet because they may
    /// still reconnect.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.graces.len()
    }

    /// Returns when [`HeartbeatMonitor::tick`] is next due.
    #[must_use]
    pub fn deadline(&self) -> Monotonic {
        let grace = self.graces.iter().min().map(|(grace, _)| *grace);
        grace.map_or(self.next_beat, |grace| grace.min(self.next_beat))
    }

    /// Detects peers that have timed out, and sends the heartbeats that are due.
    pub fn tick(&mut self, now: Now, vitals: Vitals<'_>, beats: &mut Vec<HeartbeatAction>) {
        let Vitals {
            full,
            metadata_closed,
            recorded,
            ..
        } = vitals;

        let Now { monotonic, wall } = now;
        let late = monotonic.since(self.next_beat);
        if late >= self.timings.heartbeat_interval {
            // Time during which this process was paused or starved of CPU does not count toward a peer's timeout.
            self.discount_pause(late, monotonic);
            self.awake_since = monotonic;
        }

        while let Some((grace, node)) = self
            .graces
            .iter()
            .min()
            .copied()
            .filter(|(grace, _)| *grace <= monotonic)
        {
            self.graces.retain(|item| *item != (grace, node));
            if let Some(peer) = self.peers.get_mut(&node) {
                peer.grace = None;
                peer.heard = None;
                peer.update_liveness(node, beats);
            }
        }

        if monotonic < self.next_beat {
            return;
        }

        // A broker without peers only checks its own clock and shards, so it can tick less often.
        let beats_apart = if self.peers.is_empty() {
            IDLE_INTERVALS
        } else {
            1
        };
        self.next_beat = monotonic + self.timings.heartbeat_interval * beats_apart;

        for (node, peer) in &mut self.peers {
            if peer
                .heard
                .is_some_and(|heard| monotonic.since(heard) >= self.timings.heartbeat_timeout)
            {
                peer.heard = None;
                if let Some(grace) = peer.grace.take() {
                    self.graces.retain(|item| *item != (grace, *node));
                }
                peer.update_liveness(*node, beats);
            }
        }

        let distance = clock_skew::distance(now);
        let answering = self.peers.values().filter(|peer| peer.heard.is_some());
        let told = |peer: &Peer| {
            let ahead = peer.wall?.saturating_sub(distance);
            Some(PeerTime {
                ahead,
                is_doubted: peer.condition.clock_off,
            })
        };
        let told: Vec<PeerTime> = answering.filter_map(told).collect();

        self.wall.check(now, &told, &self.timings);
        let clock_off = self.wall.is_doubted();
        let stuck = self.stuck(monotonic, &vitals);
        let slow = self.is_slow(monotonic, &vitals);
        let shards = self.shards;
        let replicas_max = self.replicas_max;
        let feature_level_max = FEATURE_LEVEL_MAX;
        let is_reachable =
            |node| node == self.own || self.peers.get(&node).is_some_and(|peer| peer.is_up);
        let condition = Condition {
            lacks_controller: metadata_closed || !self.controller.is_some_and(is_reachable),
            is_outdated: false,
            topic_changes: self.topic_changes.clone(),
            topic_options: self.topic_options,
            shards,
            stuck,
            full,
            slow,
            stopping: self.stopping,
            capacity: self.capacity,
            stopped_machines: Arc::clone(&self.stopped_machines),
            clock_off,
            metadata_closed,
            replicas_max,
            feature_level_max,
        };

        if self.condition != condition {
            self.condition.clone_from(&condition);
            // Tell the local shards too: one whose disk hangs but whose thread runs can still resign its leaderships.
            let change = LivenessChange::Condition(condition.clone());
            beats.push(HeartbeatAction::Notify {
                peer: self.own,
                change,
            });
        }

        let ahead = self
            .wall
            .doubted()
            .and_then(|doubt| doubt.ahead)
            .unwrap_or(0);
        let wall = Timestamp(wall.get().saturating_sub(ahead));

        // Do not report a peer as unheard before listening for a full heartbeat timeout.
        let has_listened =
            monotonic.since(self.began.max(self.awake_since)) >= self.timings.heartbeat_timeout;
        beats.extend(self.peers.iter_mut().map(|(to, peer)| {
            let deaf = has_listened && peer.heard.is_none();
            let condition = condition.clone();
            let back = |(sent, came)| Echo {
                sent,
                held: monotonic.since(came),
            };
            let echo = peer.sign.take().map(back);

            HeartbeatAction::Send {
                to: *to,
                sign: HeartbeatPayload {
                    wall,
                    recorded,
                    deaf,
                    condition,
                    sent: monotonic,
                    echo,
                },
            }
        }));
    }

    /// Returns the stuck shards. A shard is stuck if one batch of events or one fsync takes too long, if it does not
    /// start on its waiting events, or if the disk completes no fsync at all.
    fn stuck(&mut self, now: Monotonic, vitals: &Vitals<'_>) -> Vec<u32> {
        let Vitals {
            shards,
            synced,
            probe,
            ..
        } = vitals;
        let asked = shards
            .iter()
            .filter_map(|shard| shard.sync)
            .chain(*probe)
            .min();
        let disk = asked.map(|asked| synced.map_or(asked, |synced| synced.max(asked)));

        self.waiting.resize(shards.len(), None);
        let mut stuck = Vec::new();
        for ((number, shard), waiting) in (0..).zip(*shards).zip(&mut self.waiting) {
            let known = waiting.filter(|(turns, _)| *turns == shard.turns);
            *waiting = shard.has_work.then(|| known.unwrap_or((shard.turns, now)));
            let waits = waiting.map(|(_, since)| since);
            let since = [shard.turn, shard.sync, waits, disk]
                .into_iter()
                .flatten()
                .min();

            if since
                .is_some_and(|since| now.since(since.max(self.awake_since)) >= self.timings.stuck)
            {
                stuck.push(number);
            }
        }

        stuck
    }

    /// Returns whether the disk is slow, meaning that its fsyncs have recently exceeded the expected time on most timer
    /// ticks. A slow disk needs as many good ticks to count as fast again.
    fn is_slow(&mut self, now: Monotonic, vitals: &Vitals<'_>) -> bool {
        let oldest = vitals.shards.iter().filter_map(|shard| shard.sync).min();
        let is_overdue = oldest.is_some_and(|since| {
            now.since(since.max(self.awake_since)) >= self.timings.stuck / OVERDUE_FRACTION
        });
        self.slowness = if is_overdue {
            (self.slowness + 1).min(SLOW_BEATS)
        } else {
            self.slowness.saturating_sub(1)
        };
        self.slowness == SLOW_BEATS || self.condition.slow && self.slowness > 0
    }

    fn discount_pause(&mut self, late: Duration, now: Monotonic) {
        for peer in self.peers.values_mut() {
            peer.heard = peer.heard.map(|heard| (heard + late).min(now));
        }

        let graces = core::mem::take(&mut self.graces);
        for (grace, node) in graces {
            let grace = grace + late;
            if let Some(peer) = self.peers.get_mut(&node) {
                peer.grace = Some(grace);
                self.graces.push((grace, node));
            }
        }
    }
}

impl Peer {
    /// Reports the peer as up or down if its state changed, and returns whether it did.
    fn update_liveness(&mut self, node: NodeId, beats: &mut Vec<HeartbeatAction>) -> bool {
        let is_up = self.heard.is_some() && !self.deaf;
        let has_changed = is_up != core::mem::replace(&mut self.is_up, is_up);
        if has_changed {
            let change = if is_up {
                LivenessChange::Up
            } else {
                LivenessChange::Down
            };
            beats.push(HeartbeatAction::Notify { peer: node, change });
        }

        has_changed
    }
}

/// An fsync counts as slower than normal once it has taken the timeout for a hung shard, divided by this value. By
/// default, that is 100 ms.
const OVERDUE_FRACTION: u32 = 20;
/// A disk counts as slow once the timer ticks at which an fsync is slower than normal outnumber the other ticks by this
/// many. By default, that takes at least 5 s.
const SLOW_BEATS: u32 = 50;

/// The time between two runs of the heartbeat timer while this broker has no peers, in heartbeat intervals.
const IDLE_INTERVALS: u32 = 10;

#[cfg(test)]
mod tests;
