//! The heartbeat thread, which exchanges heartbeats with peers and reports changes of their liveness to the shards.
//!
//! It is separate from the shard threads, does no I/O and never waits for another thread. Neither a busy shard nor a
//! hung disk can therefore delay sending or receiving heartbeats.

use raftline_common::log_fields::comma_separated;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, TrySendError, sync_channel};
use std::thread::{Builder, JoinHandle};

use arc_swap::ArcSwap;
use raftline_proto::ids::{BootId, GroupId, NodeId};
use raftline_proto::time::{Monotonic, Now};
use raftline_shard::heartbeat::{
    HeartbeatAction, HeartbeatMonitor, HeartbeatPayload, ShardVitals, Vitals,
};
use raftline_shard::types::{ChangeProgress, Condition};
use raftline_shard::types::{Event, LivenessChange};

use crate::limits;
use crate::panic_guard::AbortOnPanic;
use crate::threads::handle::Shards;
use crate::view::NodeView;
use raftline_common::clock::Clock;
use raftline_executor::payload::{PeerBody, PeerMessage, PeerSender};
use raftline_identity::Recorded;

/// An input of the heartbeat thread.
#[derive(Debug)]
pub enum HeartbeatEvent {
    /// A heartbeat has arrived.
    Sign {
        from: NodeId,
        boot: BootId,
        sign: Box<HeartbeatPayload>,
        at: Now,
    },
    /// A new peer has joined the cluster.
    Joined { peer: NodeId },
    /// The connection to a peer is established.
    Connected { peer: NodeId, at: Monotonic },
    /// The connection to a peer has broken.
    Disconnected { peer: NodeId, at: Monotonic },
    /// The peer's host refused the connection.
    Refused { peer: NodeId },
    /// The disk has become too full for records, or has space again.
    Full(bool),
    /// A shard has made progress with topic changes.
    TopicChanges,
    /// An operator has declared this broker's wall clock correct.
    TrustClock { at: Now },
    /// The broker is shutting down, and is transferring its leaderships to other brokers.
    Draining,
    /// The process is stopping.
    Stop,
}

impl HeartbeatEvent {
    /// Describes the event for the log.
    fn description(&self) -> String {
        match self {
            Self::Sign { from, .. } => format!("a heartbeat from broker {from}"),
            Self::Joined { peer } => format!("broker {peer} joined"),
            Self::Connected { peer, .. } => format!("broker {peer} connected"),
            Self::Disconnected { peer, .. } => format!("broker {peer} disconnected"),
            Self::Refused { peer } => format!("broker {peer} refused a connection"),
            Self::Full(true) => "this broker's disk is full".to_owned(),
            Self::Full(false) => "this broker's disk has space again".to_owned(),
            Self::TopicChanges => "this broker applied a change of a topic".to_owned(),
            Self::TrustClock { .. } => "an operator confirmed this broker's clock".to_owned(),
            Self::Draining | Self::Stop => "this broker is stopping".to_owned(),
        }
    }
}

/// The sender of events to the heartbeat thread. Cheap to clone.
#[derive(Clone, Debug)]
pub struct HeartbeatSender(SyncSender<HeartbeatEvent>);

/// The heartbeat thread's receiver of events.
pub struct HeartbeatInbox(pub Receiver<HeartbeatEvent>);

/// Creates the heartbeat thread's event channel.
pub fn channel() -> (HeartbeatSender, HeartbeatInbox) {
    let (sender, receiver) = sync_channel(limits::HEARTBEAT_EVENTS_MAX);
    (HeartbeatSender(sender), HeartbeatInbox(receiver))
}

impl HeartbeatSender {
    /// Reports that an operator has declared this broker's wall clock correct.
    pub fn trust_clock(&self, at: Now) {
        self.send(HeartbeatEvent::TrustClock { at });
    }

    /// Sends an event without blocking. If the channel is full, the event is dropped like a lost message, and the next
    /// heartbeat repeats its information.
    pub fn send(&self, news: HeartbeatEvent) {
        if let Err(TrySendError::Full(news)) = self.0.try_send(news) {
            tracing::warn!(
                news = news.description(),
                "this broker is overloaded, so its failure detector missed the event shown in `news`. Leader \
                 failover may be delayed. If this repeats, check this broker's CPU load"
            );
        }
    }
}

/// The start times of the running event loop iterations, fsyncs and disk probe. The shard and probe threads record
/// them, so that the heartbeat thread can detect a hang.
#[derive(Debug)]
pub(crate) struct ShardActivity {
    shards: Vec<ShardBusy>,
    /// The time at which the disk last completed an fsync or a test write. The broker makes test writes to detect a
    /// hung disk while it is idle.
    synced: AtomicTime,
    /// The start time of the running test write, with which an idle broker checks that its disk responds.
    probe: AtomicTime,
}

#[derive(Debug, Default)]
struct ShardBusy {
    turns: AtomicU64,
    turn: AtomicTime,
    sync: AtomicTime,
    change_progress: ArcSwap<ChangeProgress>,
}

/// An atomic optional time, stored as microseconds plus one, or 0 for none.
#[derive(Debug, Default)]
struct AtomicTime(AtomicU64);

impl AtomicTime {
    fn set(&self, at: Monotonic) {
        self.0.store(at.0.saturating_add(1), Ordering::Relaxed);
    }

    fn clear(&self) {
        self.0.store(0, Ordering::Relaxed);
    }

    fn get(&self) -> Option<Monotonic> {
        self.0.load(Ordering::Relaxed).checked_sub(1).map(Monotonic)
    }
}

impl ShardActivity {
    pub(crate) fn new(shards: usize) -> Self {
        let shards = (0..shards).map(|_| ShardBusy::default()).collect();
        Self {
            shards,
            synced: AtomicTime::default(),
            probe: AtomicTime::default(),
        }
    }

    /// Records the start of an iteration of a shard's event loop.
    pub(crate) fn begin_turn(&self, shard: usize, now: Monotonic) {
        let busy = &self.shards[shard];
        busy.turns.fetch_add(1, Ordering::Relaxed);
        busy.turn.set(now);
    }

    pub(crate) fn end_turn(&self, shard: usize) {
        self.shards[shard].turn.clear();
    }

    pub(crate) fn set_change_progress(&self, shard: usize, progress: &ChangeProgress) {
        self.shards[shard]
            .change_progress
            .store(Arc::new(progress.clone()));
    }

    fn change_progress(&self) -> ChangeProgress {
        let shards = self
            .shards
            .iter()
            .map(|shard| shard.change_progress.load_full());
        let shards: Vec<Arc<ChangeProgress>> = shards.collect();
        ChangeProgress::of_shards(shards.iter().map(Arc::as_ref))
    }

    /// Records the start of a shard's batch of fsyncs.
    pub(crate) fn begin_sync(&self, shard: usize, now: Monotonic) {
        self.shards[shard].sync.set(now);
    }

    pub(crate) fn end_sync(&self, shard: usize, now: Monotonic) {
        self.shards[shard].sync.clear();
        self.synced.set(now);
    }

    /// Returns true if an fsync is running or has completed since `then`. That fsync would reveal a hung disk, so the
    /// broker need not check the disk with a test write.
    pub(crate) fn is_disk_known(&self, then: Monotonic) -> bool {
        self.synced.get().is_some_and(|synced| synced >= then)
            || self.shards.iter().any(|shard| shard.sync.get().is_some())
    }

    /// Records the start of a test write that checks whether the disk responds.
    pub(crate) fn begin_probe(&self, now: Monotonic) {
        self.probe.set(now);
    }

    pub(crate) fn end_probe(&self, now: Monotonic) {
        self.probe.clear();
        self.synced.set(now);
    }

    /// Returns the data from which the heartbeat logic decides whether each shard hangs. `has_work` says for each shard
    /// whether its inbox has work.
    fn shards(&self, has_work: impl Iterator<Item = bool>) -> Vec<ShardVitals> {
        let vitals = |(busy, has_work): (&ShardBusy, bool)| {
            let turns = busy.turns.load(Ordering::Relaxed);
            // A shard that has had no turn is still starting, not stuck.
            let has_work = has_work && turns > 0;
            ShardVitals {
                turns,
                turn: busy.turn.get(),
                sync: busy.sync.get(),
                has_work,
            }
        };

        self.shards.iter().zip(has_work).map(vitals).collect()
    }
}

/// The heartbeat state machine, with its inputs and outputs.
pub(crate) struct HeartbeatThread<S: PeerSender> {
    pub(crate) own: NodeId,
    /// This broker's health (stalled shards, disk and clock) when it was last logged.
    pub(crate) logged_condition: Condition,
    pub(crate) heartbeat: HeartbeatMonitor,
    pub(crate) inbox: HeartbeatInbox,
    pub(crate) clock: Clock,
    pub(crate) busy: Arc<ShardActivity>,
    pub(crate) recorded: Recorded,
    pub(crate) shards: Shards,
    pub(crate) view: Arc<NodeView>,
    pub(crate) peers: S,
}

impl<S: PeerSender> HeartbeatThread<S> {
    pub(crate) fn spawn(self) -> io::Result<JoinHandle<()>> {
        Builder::new().name("heartbeat".to_owned()).spawn(move || {
            let _guard = AbortOnPanic;
            self.run();
        })
    }

    fn run(mut self) {
        let mut full = false;
        let mut beats = Vec::new();
        loop {
            match self
                .inbox
                .0
                .recv_timeout(self.heartbeat.deadline().since(self.clock.monotonic()))
            {
                Ok(HeartbeatEvent::Sign {
                    from,
                    boot,
                    sign,
                    at,
                }) => {
                    self.heartbeat.heard(from, boot, *sign, at, &mut beats);
                }
                Ok(HeartbeatEvent::Joined { peer }) => self.heartbeat.add_peers([peer]),
                Ok(HeartbeatEvent::Connected { peer, at }) => {
                    self.heartbeat.connected(peer, at, &mut beats)
                }
                Ok(HeartbeatEvent::Disconnected { peer, at }) => {
                    self.heartbeat.disconnected(peer, at)
                }
                Ok(HeartbeatEvent::Refused { peer }) => self.heartbeat.refused(peer, &mut beats),
                Ok(HeartbeatEvent::Full(now_full)) => full = now_full,
                Ok(HeartbeatEvent::TrustClock { at }) => self.heartbeat.trust_clock(at),
                Ok(HeartbeatEvent::Draining) => {
                    self.heartbeat.announce_stop(self.clock.monotonic())
                }
                Ok(HeartbeatEvent::Stop) | Err(RecvTimeoutError::Disconnected) => return,
                Ok(HeartbeatEvent::TopicChanges) | Err(RecvTimeoutError::Timeout) => {}
            }

            let now = self.clock.system_now();
            self.heartbeat
                .set_topic_changes(self.busy.change_progress(), now.monotonic);
            if self.heartbeat.deadline() <= now.monotonic {
                let metadata_closed = self.view.failure(GroupId::METADATA).is_some()
                    || self.view.has_outdated_metadata(self.own);
                let shards = self.busy.shards(self.shards.have_work());
                let synced = self.busy.synced.get();
                let probe = self.busy.probe.get();
                let recorded = self.recorded.sum();
                let vitals = Vitals {
                    shards: &shards,
                    synced,
                    probe,
                    full,
                    metadata_closed,
                    recorded,
                };

                self.heartbeat
                    .set_stopped_machines(&self.view.stopped_machines.read());
                self.heartbeat.set_capacity(*self.view.capacity.read());
                self.heartbeat
                    .set_controller(self.view.followed_controller(self.own));
                self.heartbeat.tick(now, vitals, &mut beats);
                let doubt = self.heartbeat.clock_doubt();
                self.view.set_clock_doubt(doubt);
                if let Some(checked) = self.heartbeat.checked_distance() {
                    let ahead = doubt.and_then(|doubt| doubt.ahead).unwrap_or(0);
                    self.clock.sync_to_checked(checked, ahead);
                }
            }

            for beat in beats.drain(..) {
                match beat {
                    HeartbeatAction::Send { to, sign } => {
                        let body = PeerBody::Alive(sign);
                        // A message that does not fit into the queue counts as lost.
                        let _ = self.peers.send(
                            to,
                            PeerMessage {
                                group: GroupId::METADATA,
                                body,
                            },
                        );
                    }
                    HeartbeatAction::RoundTrip { peer, took } => {
                        self.view.counts.note_round_trip(peer, took)
                    }
                    HeartbeatAction::Notify { peer, change } => {
                        self.log(peer, &change);
                        if let LivenessChange::Condition(condition) = &change
                            && peer == self.own
                        {
                            self.shards.sinks().set_stuck(&condition.stuck);
                            self.logged_condition.clone_from(condition);
                        }

                        self.view.set_liveness(peer, &change, now.monotonic);

                        // Node-level broadcasts are never rejected: see `Shards::submit`.
                        let _ = self.shards.submit(Event::Liveness { peer, change });
                    }
                }
            }

            self.peers.flush();
            self.view.log_new_leaders(self.clock.monotonic());
        }
    }
}

impl<S: PeerSender> HeartbeatThread<S> {
    /// Returns whether a peer's new condition differs only in its stopped state machines, its free capacity or its
    /// progress with the metadata.
    fn is_health_unchanged(&self, peer: NodeId, condition: &Condition) -> bool {
        let before = Condition {
            stopped_machines: Arc::clone(&condition.stopped_machines),
            capacity: condition.capacity,
            ..self.view.condition(peer)
        };
        before.has_same_health(condition)
    }

    fn log(&self, peer: NodeId, change: &LivenessChange) {
        match change {
            LivenessChange::Condition(condition) if peer == self.own => {
                log_own(&self.logged_condition, condition)
            }
            LivenessChange::Condition(condition) if self.is_health_unchanged(peer, condition) => {}
            LivenessChange::Condition(Condition { stopping: true, .. }) => {
                tracing::info!(%peer, "broker {peer} is stopping")
            }
            LivenessChange::Up => tracing::info!(%peer, "broker {peer} is up"),
            LivenessChange::Down => {
                tracing::warn!(
                    event_type = "peer_down",
                    %peer,
                    "broker {peer} is down: it does not answer. The \
                     partitions that it led elect new leaders if they still have a majority. Check that broker \
                     and the network"
                )
            }
            LivenessChange::Reset => {
                tracing::info!(%peer, "broker {peer} restarted or reconnected")
            }
            LivenessChange::Condition(Condition {
                stuck,
                full,
                slow,
                clock_off,
                ..
            }) if stuck.is_empty() && !full && !slow && !clock_off => {
                tracing::info!(%peer, "broker {peer} is healthy");
            }
            LivenessChange::Condition(Condition {
                stuck,
                full,
                slow,
                clock_off,
                ..
            }) => {
                let ills = [
                    (!stuck.is_empty()).then_some("some of its partitions are stalled"),
                    full.then_some("its disk is full"),
                    slow.then_some("its disk is slow"),
                    clock_off.then_some(
                        "its clock jumped or is over a minute off, which pauses time-based \
                        retention there",
                    ),
                ];
                let ills: Vec<&str> = ills.into_iter().flatten().collect();

                tracing::warn!(%peer, "broker {peer} is unhealthy: {}. Check broker {peer}'s machine and \
                    its log", ills.join(", and "));
            }
        }
    }
}

/// Logs changes of this broker's own health. A full disk is not logged here, but where it is detected.
fn log_own(before: &Condition, now: &Condition) {
    match (now.stuck.as_slice(), before.stuck == now.stuck) {
        (_, true) => {}
        ([], _) => tracing::info!("all partition threads (shards) are making progress again"),
        (stuck, _) => tracing::error!(
            shards = %comma_separated(stuck),
            "some of this broker's partition threads (shards) are stalled. Other brokers take over as \
             leaders of the affected partitions. Check the disk"
        ),
    }

    match (before.clock_off, now.clock_off) {
        (false, true) => tracing::error!(
            "time-based retention is paused: this broker's wall clock jumped, or differs from the other \
             brokers' by more than a minute. Check the machine's time, and correct it if it is wrong. Then \
             run `raftline cluster trust-clock` with this broker's id"
        ),
        (true, false) => tracing::info!(
            "time-based retention resumes, because this broker's wall clock is considered correct again"
        ),
        (false, false) | (true, true) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shard_activity_tracks_turns_fsyncs_and_probes() {
        let busy = ShardActivity::new(2);
        let see = || busy.shards([false, true].into_iter());
        let idle = ShardVitals::default();
        assert_eq!(see(), [idle, idle], "none has begun");
        assert!(!busy.is_disk_known(Monotonic(0)));

        busy.begin_sync(1, Monotonic(0));
        busy.begin_turn(1, Monotonic(7));
        let turn = Some(Monotonic(7));
        let sync = Some(Monotonic(0));
        assert_eq!(
            see()[1],
            ShardVitals {
                turns: 1,
                turn,
                sync,
                has_work: true
            }
        );
        assert!(
            busy.is_disk_known(Monotonic(9)),
            "a running fsync replaces the probe"
        );

        busy.end_sync(1, Monotonic(8));
        busy.end_turn(1);
        assert_eq!(
            see()[1],
            ShardVitals {
                turns: 1,
                has_work: true,
                ..idle
            }
        );
        assert!(busy.is_disk_known(Monotonic(8)) && !busy.is_disk_known(Monotonic(9)));

        busy.begin_probe(Monotonic(10));
        assert_eq!(
            (busy.synced.get(), busy.probe.get()),
            (Some(Monotonic(8)), Some(Monotonic(10)))
        );

        busy.end_probe(Monotonic(11));
        assert_eq!(
            (busy.synced.get(), busy.probe.get()),
            (Some(Monotonic(11)), None)
        );
    }

    #[test]
    fn full_channel_drops_events_without_blocking() {
        let (line, _inbox) = channel();
        for _ in 0..=limits::HEARTBEAT_EVENTS_MAX {
            line.send(HeartbeatEvent::Full(true));
        }
    }
}
