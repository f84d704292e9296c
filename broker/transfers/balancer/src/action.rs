//! The changes that the balancer asks of the controller.

use crate::layout::PartitionName;
use crate::plan::Move;
use alloc::string::ToString;
use alloc::vec::Vec;
use raftline_proto::balancer::BalancerState;
use raftline_proto::time::Now;
use raftline_shard::types::{BalancerCommand, ControllerCommand, PartitionMove, SplitPhase};

/// A decision of the balancer. None can remove a broker or start an unsafe recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    Start(Move),
    /// Takes back a running move.
    Cancel(Move),
    /// Splits a Redis region, so that a new one starts at `slot`.
    Split {
        partition: PartitionName,
        slot: u16,
    },
    /// Ends the rebalance that this state requests.
    Finish(BalancerState),
}

impl Action {
    /// Returns the command that carries out the decision.
    #[must_use]
    pub fn command(&self, now: Now) -> ControllerCommand {
        let start = |planned: &Move| PartitionMove {
            topic: planned.partition.topic_id,
            index: planned.partition.index,
            assignment_epoch: planned.assignment_epoch,
            replicas: planned.to.clone(),
            witness: planned.witness,
            reason: planned.reason,
            at: now.wall.0,
        };

        match self {
            Self::Start(planned) => {
                ControllerCommand::Balancer(BalancerCommand::Move(start(planned)))
            }
            Self::Cancel(running) => {
                ControllerCommand::Balancer(BalancerCommand::Move(PartitionMove {
                    assignment_epoch: running.assignment_epoch + 1,
                    replicas: Vec::new(),
                    witness: None,
                    ..start(running)
                }))
            }
            Self::Split { partition, slot } => ControllerCommand::SplitRegion {
                name: partition.topic.to_string(),
                id: partition.topic_id,
                slot: *slot,
                phase: SplitPhase::Begin,
            },
            Self::Finish(state) => ControllerCommand::Balancer(BalancerCommand::Update {
                expected: state.clone(),
                state: BalancerState {
                    requested_at: None,
                    ..state.clone()
                },
            }),
        }
    }
}
