//! The balancer's commands to the controller. They never travel between brokers: the balancer runs on the controller's
//! broker, and a deposed balancer must change nothing.

use alloc::vec::Vec;
use raftline_proto::balancer::{BalancerState, MoveReason};
use raftline_proto::ids::{NodeId, PartitionIndex, TopicId};

/// A conditional change. If its condition fails, the controller rejects it and changes nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BalancerCommand {
    /// Replaces the balancer's state, if it still equals `expected`.
    Update {
        expected: BalancerState,
        state: BalancerState,
    },
    Move(PartitionMove),
}

/// A reassignment by the balancer. It is rejected if the partition is pinned, or has been reassigned since the plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionMove {
    pub topic: TopicId,
    pub index: PartitionIndex,
    /// The assignment epoch on which the plan was based.
    pub assignment_epoch: u64,
    /// The new replicas. An empty list cancels the running move. Any other list needs the automatic mode or a
    /// requested rebalance.
    pub replicas: Vec<NodeId>,
    /// The broker that becomes a witness.
    pub witness: Option<NodeId>,
    pub reason: MoveReason,
    /// The current time, in milliseconds since 1970.
    pub at: i64,
}
