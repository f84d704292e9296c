//! Reads the balancer's activity. Every broker reports zeros, so that an alert sees a new controller's first move.

use super::Metrics;
use super::collector::SampleSet;
use raftline_balancer::status::MoveState;
use raftline_proto::balancer::MoveReason::{Disk, Fill, LostReplica, Memory, Rack, Traffic};

impl Metrics {
    pub(super) fn gather_balancer(&self, found: &mut SampleSet) {
        let balancer = &self.balancer;

        let status = balancer.status().unwrap_or_default();
        let moves = status
            .rebalance
            .iter()
            .flat_map(|rebalance| &rebalance.moves);
        let running = moves
            .filter(|(_, state)| matches!(state, MoveState::Running | MoveState::Transferring));
        found.count("raftline_balancer_moves_running", running.count());
        found.set("raftline_balancer_paused", balancer.is_paused().into());

        let counts = balancer.counts.lock();
        for reason in [LostReplica, Rack, Disk, Memory, Traffic, Fill] {
            let count = counts.moves.get(&reason).copied().unwrap_or(0);
            found.by("raftline_balancer_moves", reason.name(), count);
        }
        found.set("raftline_balancer_move_bytes", counts.bytes);
        found.set("raftline_balancer_cancelled_moves", counts.cancellations);
        found.set("raftline_balancer_splits", counts.splits);
    }
}
