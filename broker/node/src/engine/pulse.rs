//! The pulse's thread: hears of peers, tells them that this node lives, and tells the shards who does not.
//!
//! It is beside the shards' threads, does no I/O of its own and waits for nobody: neither a long turn nor a disk that hangs
//! keeps signs of life from being sent, or from being heard.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, TrySendError, sync_channel};
use std::thread::{Builder, JoinHandle};

use raftline_proto::ids::{BootId, GroupId, NodeId};
use raftline_proto::time::{Monotonic, Now};
use raftline_shard::pulse::{Beat, Pulse, ShardVitals, Sign, Vitals};
use raftline_shard::types::Condition;
use raftline_shard::types::{Event, LivenessChange};

use crate::clock::Clock;
use crate::engine::handle::Shards;
use crate::engine::panic_guard::AbortOnPanic;
use crate::engine::payload::{PeerBody, PeerMessage, PeerSender};
use crate::engine::view::NodeView;
use crate::identity::Recorded;
use crate::limits;

/// What the pulse is told.
#[derive(Debug)]
pub(crate) enum PulseEvent {
    /// A sign of life came.
    Sign { from: NodeId, boot: BootId, sign: Sign, at: Now },
    /// There is another node to keep in touch with.
    Joined { peer: NodeId },
    /// The connection to a peer stands.
    Connected { peer: NodeId, at: Monotonic },
    /// It broke.
    Disconnected { peer: NodeId, at: Monotonic },
    /// The peer's host says that nothing listens there.
    Refused { peer: NodeId },
    /// The disk takes no records, or does again.
    Full(bool),
    /// Whoever looks after this node has set its wall clock right.
    TrustClock { at: Now },
    /// The process hands its leaderships over.
    Draining,
    /// The process stops.
    Stop,
}

/// The way to the pulse. Cheap to clone.
#[derive(Clone, Debug)]
pub struct PulseLine(SyncSender<PulseEvent>);

/// The pulse's end of it.
pub(crate) struct PulseInbox(pub(crate) Receiver<PulseEvent>);

/// A way to the pulse.
pub(crate) fn line() -> (PulseLine, PulseInbox) {
    let (sender, receiver) = sync_channel(limits::PULSE_NEWS_MAX);
    (PulseLine(sender), PulseInbox(receiver))
}

impl PulseLine {
    /// Whoever looks after this node has set its wall clock right.
    pub(crate) fn trust_clock(&self, at: Now) {
        self.tell(PulseEvent::TrustClock { at });
    }

    /// Never waits. What finds no room is lost, as on a network: the next sign of life says it again.
    pub(crate) fn tell(&self, news: PulseEvent) {
        if let Err(TrySendError::Full(news)) = self.0.try_send(news) {
            tracing::warn!(?news, "the heartbeat thread is falling behind");
        }
    }
}

/// What the shards are at, and what their disk is asked: written by their threads, and by the one that asks it.
#[derive(Debug)]
pub(crate) struct ShardActivity {
    shards: Vec<ShardBusy>,
    /// When a sync was done last, and since when there has been a probe: as a [`Moment`] each.
    synced: Moment,
    probe: Moment,
}

#[derive(Debug, Default)]
struct ShardBusy {
    turns: AtomicU64,
    turn: Moment,
    sync: Moment,
}

/// A moment, or none: microseconds and one, or 0.
#[derive(Debug, Default)]
struct Moment(AtomicU64);

impl Moment {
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
        Self { shards, synced: Moment::default(), probe: Moment::default() }
    }

    /// The shard begins a turn.
    pub(crate) fn begin_turn(&self, shard: usize, now: Monotonic) {
        let busy = &self.shards[shard];
        busy.turns.fetch_add(1, Ordering::Relaxed);
        busy.turn.set(now);
    }

    pub(crate) fn end_turn(&self, shard: usize) {
        self.shards[shard].turn.clear();
    }

    /// The shard has something synced.
    pub(crate) fn begin_sync(&self, shard: usize, now: Monotonic) {
        self.shards[shard].sync.set(now);
    }

    pub(crate) fn end_sync(&self, shard: usize, now: Monotonic) {
        self.shards[shard].sync.clear();
        self.synced.set(now);
    }

    /// Whether the disk has shown by itself since `then` whether it goes on, or is about to.
    pub(crate) fn is_disk_known(&self, then: Monotonic) -> bool {
        self.synced.get().is_some_and(|synced| synced >= then)
            || self.shards.iter().any(|shard| shard.sync.get().is_some())
    }

    /// The disk is asked whether it goes on.
    pub(crate) fn begin_probe(&self, now: Monotonic) {
        self.probe.set(now);
    }

    pub(crate) fn end_probe(&self, now: Monotonic) {
        self.probe.clear();
        self.synced.set(now);
    }

    /// What the pulse is to know of the shards; of each, whether it `has_work`.
    fn shards(&self, has_work: impl Iterator<Item = bool>) -> Vec<ShardVitals> {
        let vitals = |(busy, has_work): (&ShardBusy, bool)| {
            let turns = busy.turns.load(Ordering::Relaxed);
            // Before its first turn it is being started.
            let has_work = has_work && turns > 0;
            ShardVitals { turns, turn: busy.turn.get(), sync: busy.sync.get(), has_work }
        };
        self.shards.iter().zip(has_work).map(vitals).collect()
    }
}

/// The pulse and what it is told by and tells.
pub(crate) struct PulseThread<S: PeerSender> {
    pub(crate) own: NodeId,
    /// How this node was, as last logged.
    pub(crate) said: Condition,
    pub(crate) pulse: Pulse,
    pub(crate) inbox: PulseInbox,
    pub(crate) clock: Clock,
    pub(crate) busy: Arc<ShardActivity>,
    pub(crate) recorded: Recorded,
    pub(crate) shards: Shards,
    pub(crate) view: Arc<NodeView>,
    pub(crate) peers: S,
}

impl<S: PeerSender> PulseThread<S> {
    pub(crate) fn spawn(self) -> io::Result<JoinHandle<()>> {
        Builder::new().name("pulse".to_owned()).spawn(move || {
            let _guard = AbortOnPanic;
            self.run();
        })
    }

    fn run(mut self) {
        let mut full = false;
        let mut beats = Vec::new();
        loop {
            match self.inbox.0.recv_timeout(self.pulse.deadline().since(self.clock.monotonic())) {
                Ok(PulseEvent::Sign { from, boot, sign, at }) => {
                    self.pulse.heard(from, boot, sign, at, &mut beats);
                }
                Ok(PulseEvent::Joined { peer }) => self.pulse.learn([peer]),
                Ok(PulseEvent::Connected { peer, at }) => self.pulse.connected(peer, at, &mut beats),
                Ok(PulseEvent::Disconnected { peer, at }) => self.pulse.disconnected(peer, at),
                Ok(PulseEvent::Refused { peer }) => self.pulse.refused(peer, &mut beats),
                Ok(PulseEvent::Full(now_full)) => full = now_full,
                Ok(PulseEvent::TrustClock { at }) => self.pulse.trust_clock(at),
                Ok(PulseEvent::Draining) => self.pulse.announce_stop(self.clock.monotonic()),
                Ok(PulseEvent::Stop) | Err(RecvTimeoutError::Disconnected) => return,
                Err(RecvTimeoutError::Timeout) => {}
            }
            let now = self.clock.of_the_machine();
            if self.pulse.deadline() <= now.monotonic {
                let metadata_closed = self.view.failure(GroupId::COORDINATOR).is_some();
                let shards = self.busy.shards(self.shards.have_work());
                let (synced, probe) = (self.busy.synced.get(), self.busy.probe.get());
                let recorded = self.recorded.sum();
                let vitals = Vitals { shards: &shards, synced, probe, full, metadata_closed, recorded };
                self.pulse.tick(now, vitals, &mut beats);
                let doubt = self.pulse.clock_doubt();
                self.view.set_clock_doubt(doubt);
                self.clock.follow(doubt.and_then(|doubt| doubt.ahead).unwrap_or(0));
            }
            for beat in beats.drain(..) {
                match beat {
                    Beat::Send { to, sign } => {
                        let body = PeerBody::Alive(sign);
                        // A full queue is as good as a lost message.
                        let _ = self.peers.send(to, PeerMessage { group: GroupId::COORDINATOR, body });
                    }
                    Beat::RoundTrip { peer, took } => self.view.counts.note_round_trip(peer, took),
                    Beat::Tell { peer, change } => {
                        self.log(peer, &change);
                        if let LivenessChange::Condition(condition) = &change
                            && peer == self.own
                        {
                            self.shards.sinks().set_stuck(&condition.stuck);
                            self.said.clone_from(condition);
                        }
                        self.view.set_liveness(peer, &change, now.monotonic);
                        // Never refused: see `Shards::submit`.
                        let _ = self.shards.submit(Event::Liveness { peer, change });
                    }
                }
            }
            self.peers.flush();
            self.view.say_new_leaders(self.clock.monotonic());
        }
    }
}

impl<S: PeerSender> PulseThread<S> {
    fn log(&self, peer: NodeId, change: &LivenessChange) {
        match change {
            LivenessChange::Condition(condition) if peer == self.own => log_own(&self.said, condition),
            LivenessChange::Condition(Condition { stopping: true, .. }) => {
                tracing::info!(%peer, "peer is stopping")
            }
            LivenessChange::Up => tracing::info!(%peer, "peer answers"),
            LivenessChange::Down => tracing::warn!(%peer, "peer is down: it does not answer"),
            LivenessChange::Reset => tracing::info!(%peer, "peer restarted or reconnected"),
            LivenessChange::Condition(Condition { stuck, full, slow, clock_off, .. })
                if stuck.is_empty() && !full && !slow && !clock_off =>
            {
                tracing::info!(%peer, "peer is well");
            }
            LivenessChange::Condition(Condition { stuck, full, slow, clock_off, .. }) => {
                let ills = [
                    (!stuck.is_empty()).then_some("shards, or the disk under them, hang"),
                    full.then_some("its disk is full"),
                    slow.then_some("its disk is slow"),
                    clock_off.then_some("its clock is off"),
                ];
                let ills: Vec<&str> = ills.into_iter().flatten().collect();
                tracing::warn!(%peer, "peer is not well: {}", ills.join("; "));
            }
        }
    }
}

/// That the disk is full is told where it is found out.
fn log_own(before: &Condition, now: &Condition) {
    match (now.stuck.as_slice(), before.stuck == now.stuck) {
        (_, true) => {}
        ([], _) => tracing::info!("all shards are making progress again"),
        (stuck, _) => tracing::error!(
            shards = ?stuck,
            "shards are stalled: their thread or disk hangs. Other brokers take over their leaderships; \
             check the disk"
        ),
    }
    match (before.clock_off, now.clock_off) {
        (false, true) => tracing::error!(
            "time-based retention is paused: this broker's wall clock jumped, or differs from the other \
             brokers' by more than a minute. Correct the clock. It is trusted again after a minute near \
             the median of three brokers' clocks; with fewer brokers, run: raftline cluster trust-clock \
             NODE"
        ),
        (true, false) => tracing::info!("this broker's wall clock is trusted again"),
        (false, false) | (true, true) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_and_their_disk_are_seen_as_they_are() {
        let busy = ShardActivity::new(2);
        let see = || busy.shards([false, true].into_iter());
        let idle = ShardVitals::default();
        assert_eq!(see(), [idle, idle], "none has begun");
        assert!(!busy.is_disk_known(Monotonic(0)));
        busy.begin_sync(1, Monotonic(0));
        busy.begin_turn(1, Monotonic(7));
        let (turn, sync) = (Some(Monotonic(7)), Some(Monotonic(0)));
        assert_eq!(see()[1], ShardVitals { turns: 1, turn, sync, has_work: true });
        assert!(busy.is_disk_known(Monotonic(9)), "the sync will tell");
        busy.end_sync(1, Monotonic(8));
        busy.end_turn(1);
        assert_eq!(see()[1], ShardVitals { turns: 1, has_work: true, ..idle });
        assert!(busy.is_disk_known(Monotonic(8)) && !busy.is_disk_known(Monotonic(9)));
        busy.begin_probe(Monotonic(10));
        assert_eq!((busy.synced.get(), busy.probe.get()), (Some(Monotonic(8)), Some(Monotonic(10))));
        busy.end_probe(Monotonic(11));
        assert_eq!((busy.synced.get(), busy.probe.get()), (Some(Monotonic(11)), None));
    }

    #[test]
    fn a_line_that_nobody_reads_loses_news_and_waits_for_nobody() {
        let (line, _inbox) = line();
        for _ in 0..=limits::PULSE_NEWS_MAX {
            line.tell(PulseEvent::Full(true));
        }
    }
}
