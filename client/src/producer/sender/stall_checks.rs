//! Moves a partition's batches to its new leader when the old leader stops responding.

use super::Sender;
use crate::config::Idempotence;
use crate::producer::stalls::STALL;
use raftline_proto::ids::NodeId;
use tokio::time::Instant;

impl Sender {
    /// Checks whether an unresponsive broker has lost a partition's leadership, and if so sends the partition's batches
    /// to the new leader.
    pub(super) fn check_stall(&mut self, index: usize, now: Instant) {
        let Some((node, since)) = self.silent_since(index) else {
            self.lanes[index].stall_check_at = None;
            return;
        };

        let entry = &mut self.lanes[index];
        if now < since + STALL {
            entry.stall_check_at = Some(since + STALL);
            return;
        }

        let view = self.cluster.view();
        let leader = view
            .leader(&entry.queue.topic, entry.queue.partition.0)
            .map(|(leader, _)| leader);
        if let (Some(leader), Some((id, _))) = (
            leader.filter(|leader| *leader != node),
            entry.lane.unanswered_since(),
        ) {
            let reason =
                format!("broker {node} did not answer, and broker {leader} is now the leader");
            entry.lane.stream_lost(id, &reason);
            entry.stall_check_at = None;
            self.in_flight.remove_lane(index);
            return;
        }

        if entry.stall_check_at.is_none_or(|at| at <= now) {
            entry.stall_check_at = Some(now + STALL / 2);
            if self.stalls.take_refresh(node, now) {
                self.refresh();
            }
        }
    }

    /// Returns the broker that this partition is waiting for, either to respond or to accept a connection, and the time
    /// since which it has waited.
    fn silent_since(&self, index: usize) -> Option<(NodeId, Instant)> {
        let entry = &self.lanes[index];
        if self.shared.config.idempotence == Idempotence::Off || entry.lane.is_empty() {
            return None;
        }
        if let Some((id, since)) = entry.lane.unanswered_since() {
            let (node, _) = self.streams.iter().find(|(_, stream)| stream.id == id)?;
            return Some((*node, since));
        }

        let view = self.cluster.view();
        let (leader, _) = view.leader(&entry.queue.topic, entry.queue.partition.0)?;
        let stream = self.streams.get(&leader).filter(|stream| !stream.up)?;
        Some((leader, stream.dialled_at))
    }
}
