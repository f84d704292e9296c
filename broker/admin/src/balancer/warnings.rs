//! The balancer's health findings. They are all warnings: none makes a broker unready or a cluster unhealthy.

use super::descriptions::cause_code;
use super::{BalancerService, texts};
use raftline_balancer::plan::Obstacle;
use raftline_balancer::status::{Pause, Status};
use raftline_proto::api::BalancerWarning;
use raftline_proto::balancer::BalancerState;
use std::collections::BTreeMap;

impl BalancerService {
    /// Returns the warnings about the whole cluster. Only the controller has any.
    pub(crate) fn warnings(&self) -> Vec<BalancerWarning> {
        self.status().map_or_else(Vec::new, |status| {
            warnings(&self.broker.view.image().balancer, &status)
        })
    }

    /// Returns whether this broker is the controller, and a fault keeps its balancer from working.
    pub(crate) fn is_paused(&self) -> bool {
        self.status().is_some_and(|status| {
            blocking_pause(&self.broker.view.image().balancer, &status).is_some()
        })
    }
}

fn warnings(state: &BalancerState, status: &Status) -> Vec<BalancerWarning> {
    let mut stuck = BTreeMap::new();
    let mut full_disks = Vec::new();
    let mut full_memory = Vec::new();
    for obstacle in &status.obstacles {
        match obstacle {
            Obstacle::StuckReplica { node, cause, .. } => {
                let (_, count) = stuck
                    .entry((*node, cause_code(*cause)))
                    .or_insert((obstacle, 0_u64));
                *count += 1;
            }
            Obstacle::FullDisk(node) => full_disks.push(*node),
            Obstacle::FullMemory(node) => full_memory.push(*node),
            Obstacle::TooFewBrokers { .. } | Obstacle::HotPartition { .. } => {}
        }
    }

    let mut warnings = Vec::new();
    let mut warn = |kind: &str, message, partitions| {
        warnings.push(BalancerWarning {
            kind: kind.to_owned(),
            message,
            partitions,
        })
    };

    if let Some(pause) = blocking_pause(state, status) {
        warn("paused", texts::pause(pause), 0);
    }

    for (first, count) in stuck.into_values() {
        let mut message = texts::obstacle(first);
        if count > 1 {
            message.push_str(&format!(" This affects {count} partitions."));
        }
        warn("stuck_replicas", message, count);
    }

    // A single broker has nothing to balance, and warns about its own limits.
    if status.brokers.len() != 1 {
        if !full_disks.is_empty() {
            warn("full_disk", texts::full_disks(&full_disks), 0);
        }
        if !full_memory.is_empty() {
            warn("full_memory", texts::full_memory(&full_memory), 0);
        }
    }

    warnings
}

fn blocking_pause<'a>(state: &BalancerState, status: &'a Status) -> Option<&'a Pause> {
    let is_wanted = state.settings.is_automatic || state.requested_at.is_some();
    status
        .pause
        .as_ref()
        .filter(|pause| is_wanted && **pause != Pause::FirstReports)
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftline_balancer::plan::StuckCause;
    use raftline_proto::ids::NodeId;

    #[test]
    fn a_pause_is_reported_only_if_a_fault_blocks_wanted_moves() {
        let count = |requested_at, pause| {
            let state = BalancerState {
                requested_at,
                ..<_>::default()
            };
            warnings(
                &state,
                &Status {
                    pause: Some(pause),
                    ..<_>::default()
                },
            )
            .len()
        };

        assert_eq!(count(None, Pause::Upgrade), 0);
        assert_eq!(count(Some(1), Pause::FirstReports), 0);
        assert_eq!(count(Some(1), Pause::Upgrade), 1);
    }

    #[test]
    fn a_report_without_a_leader_is_no_reason_for_an_unsafe_recovery() {
        let stuck = Obstacle::StuckReplica {
            partition: <_>::default(),
            node: NodeId(3),
            cause: StuckCause::Leaderless,
        };
        let status = Status {
            obstacles: vec![stuck],
            ..<_>::default()
        };

        let message = &warnings(&BalancerState::default(), &status)[0].message;
        assert!(message.contains("last load reports"), "{message}");
        assert!(!message.contains("recover"), "{message}");
    }

    #[test]
    fn similar_obstacles_share_a_warning() {
        let stuck = Obstacle::StuckReplica {
            partition: <_>::default(),
            node: NodeId(3),
            cause: StuckCause::Pinned,
        };
        let mut obstacles = vec![stuck; 500];
        obstacles.extend([1, 2].map(NodeId).map(Obstacle::FullDisk));

        let found = warnings(
            &BalancerState::default(),
            &Status {
                obstacles,
                ..<_>::default()
            },
        );
        let kinds: Vec<_> = found
            .iter()
            .map(|warning| (warning.kind.as_str(), warning.partitions))
            .collect();
        assert_eq!(kinds, [("stuck_replicas", 500), ("full_disk", 0)]);
    }
}
