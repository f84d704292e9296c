//! Drives each node's heartbeat monitor. The monitor runs independently of the node's shards, because a real broker
//! gives it its own thread.

use raftline_executor::payload::{PeerBody, PeerMessage};
use raftline_proto::ids::{BootId, GroupId, NodeId};
use raftline_proto::time::{Monotonic, Now};
use raftline_shard::heartbeat::{
    HeartbeatAction, HeartbeatMonitor, HeartbeatPayload, ShardVitals, Vitals,
};
use raftline_shard::types::{ChangeProgress, Event, LivenessChange};
use raftline_storage::SimDisk;

use super::port::Port;
use super::{Step, World};
use crate::facts::Life;
use crate::marks::Mark;
use crate::trace::{Place, mix};

/// An event that is delivered to a heartbeat monitor.
#[derive(Clone, Debug)]
pub enum HeartbeatInput {
    /// A heartbeat arrived.
    Heartbeat(NodeId, BootId, Box<HeartbeatPayload>),
    /// A connection was established.
    Connected(NodeId),
    /// A connection broke.
    Disconnected(NodeId),
    /// A connection was refused.
    Refused(NodeId),
}

impl World {
    /// Delivers a heartbeat or connection event to the heartbeat monitor of a node. If the process is paused, it
    /// receives the event when it resumes.
    pub(super) fn notify_monitor(&mut self, to: NodeId, news: HeartbeatInput) {
        if let Some(life) = self.nodes.get(&to).and_then(|node| node.life()) {
            self.deliver_to_monitor(life, news);
        }
    }

    pub(super) fn deliver_to_monitor(&mut self, life: Life, news: HeartbeatInput) {
        let now = self.heap.now();
        // Ignore the count of state changes in a heartbeat about a disk that the sender has since lost.
        let is_of_lost_disk = match &news {
            HeartbeatInput::Heartbeat(from, boot, _) => self.nodes.get(from).is_some_and(|node| {
                node.former_image.is_some()
                    && node
                        .process
                        .as_ref()
                        .is_none_or(|process| process.boot != *boot)
            }),
            _ => false,
        };

        let Some(node) = self
            .nodes
            .get_mut(&life.node)
            .filter(|node| node.life() == Some(life))
        else {
            return;
        };

        if node.paused_until > now {
            let resumed = node.paused_until;
            self.heap
                .push(resumed, Step::HeartbeatInput(life, Box::new(news)));
            return;
        }

        let clocks = node.clocks(now);
        let clock = clocks.monotonic;
        let Some(process) = &mut node.process else {
            return;
        };

        let mut beats = Vec::new();
        let heartbeat = &mut process.heartbeat;
        match news {
            HeartbeatInput::Heartbeat(from, boot, sign) => {
                let heard = process.heard.entry(from).or_default();
                if !is_of_lost_disk {
                    *heard = sign.recorded.max(*heard);
                }
                heartbeat.heard(from, boot, *sign, clocks, &mut beats);
            }
            HeartbeatInput::Connected(peer) => heartbeat.connected(peer, clock, &mut beats),
            HeartbeatInput::Disconnected(peer) => heartbeat.disconnected(peer, clock),
            HeartbeatInput::Refused(peer) => heartbeat.refused(peer, &mut beats),
        }

        self.perform_heartbeat_actions(life, beats);
        self.schedule_heartbeat(life);
    }

    /// Runs the heartbeat monitor's timer that was scheduled for `at`, unless the timer has been rescheduled since.
    pub(super) fn tick_heartbeat(&mut self, life: Life, at: Monotonic) {
        let now = self.heap.now();
        let Some(node) = self
            .nodes
            .get_mut(&life.node)
            .filter(|node| node.life() == Some(life))
        else {
            return;
        };

        if node.paused_until > now {
            let resumed = node.paused_until;
            self.heap.push(resumed, Step::HeartbeatTick(life, at));
            return;
        }

        let clocks = node.clocks(now);
        let full = node.is_full;
        let clock_rate = node.clock_rate;
        let Some(process) = &mut node.process else {
            return;
        };
        if process.heartbeat_at != Some(at) {
            return;
        }

        process.heartbeat_at = None;
        let born = process.born;
        let local = |at: Monotonic| Monotonic(at.0.saturating_sub(born.0) * clock_rate / 100);
        let shards: Vec<ShardVitals> = process
            .shards
            .iter()
            .map(|unit| unit.vitals(local))
            .collect();

        let synced = process.synced.map(local);
        let mut beats = Vec::new();
        let recorded = process.recorded();
        let metadata_closed = process.metadata_closed;
        let vitals = Vitals {
            shards: &shards,
            synced,
            probe: None,
            full,
            metadata_closed,
            recorded,
        };

        process
            .heartbeat
            .set_controller(process.shards[0].shard.controller());
        process.heartbeat.tick(clocks, vitals, &mut beats);
        self.perform_heartbeat_actions(life, beats);
        self.schedule_heartbeat(life);
    }

    /// Passes the shards' progress with topic changes to the monitor.
    pub(super) fn announce_topic_changes(&mut self, life: Life) {
        let Some(now) = self.clocks(life) else { return };
        let Some(process) = self
            .nodes
            .get_mut(&life.node)
            .and_then(|node| node.process.as_mut())
        else {
            return;
        };

        let shards = process
            .shards
            .iter()
            .map(|unit| unit.shard.change_progress());
        let progress = ChangeProgress::of_shards(shards);
        let deadline = process.heartbeat.deadline();
        process.heartbeat.set_topic_changes(progress, now.monotonic);

        if process.heartbeat.deadline() < deadline {
            self.schedule_heartbeat(life);
        }
    }

    /// Schedules the monitor's next tick.
    pub(super) fn schedule_heartbeat(&mut self, life: Life) {
        let Some(node) = self
            .nodes
            .get_mut(&life.node)
            .filter(|node| node.life() == Some(life))
        else {
            return;
        };

        let Some(due) = node
            .process
            .as_ref()
            .map(|process| process.heartbeat.deadline())
        else {
            return;
        };

        let at = node.virtual_time(due).max(self.heap.now());
        let Some(process) = &mut node.process else {
            return;
        };

        if process.heartbeat_at.is_none_or(|planned| at < planned) {
            process.heartbeat_at = Some(at);
            self.heap.push(at, Step::HeartbeatTick(life, at));
        }
    }

    fn perform_heartbeat_actions(&mut self, life: Life, beats: Vec<HeartbeatAction>) {
        for beat in beats {
            match beat {
                HeartbeatAction::Send { to, sign } => {
                    let message = PeerMessage {
                        group: GroupId::METADATA,
                        body: PeerBody::Alive(sign),
                    };
                    let now = self.heap.now();
                    let mut port = Port {
                        from: life.node,
                        now,
                        next_overlap: None,
                        network: &mut self.network,
                        out: Vec::new(),
                    };
                    let _ = raftline_executor::Environment::<SimDisk>::send(&mut port, to, message);

                    for one in port.out {
                        if let super::port::Out::Message(to, message, fate) = one {
                            self.sent(life, to, message, fate);
                        }
                    }
                }
                // Round-trip times are used only for metrics.
                HeartbeatAction::RoundTrip { .. } => {}
                HeartbeatAction::Notify { peer, change } => {
                    self.note_liveness(life, peer, &change);

                    if peer == life.node
                        && matches!(&change, LivenessChange::Condition(own) if !own.stuck.is_empty())
                    {
                        self.mark(Mark::ShardStuck);
                    }

                    self.trace(
                        Place::on(life.node),
                        "liveness",
                        mix(u64::from(peer.0)),
                        || format!("peer {peer} {change:?}"),
                    );

                    for shard in 0..self.shards() {
                        self.deliver(
                            life.node,
                            shard,
                            Event::Liveness {
                                peer,
                                change: change.clone(),
                            },
                        );
                    }
                }
            }
        }
    }
}

/// Creates the heartbeat monitor of a process that starts at `now`.
pub fn new_monitor(config: &raftline_shard::ShardConfig, now: Now) -> HeartbeatMonitor {
    let peers = config.peers.iter().copied();
    HeartbeatMonitor::new(config.node, config.shards, config.timings, peers, now)
}
