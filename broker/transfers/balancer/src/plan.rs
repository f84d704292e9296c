//! The planner's tasks and results.

use crate::layout::{Liveness, PartitionName};
use crate::report::{SlotLoad, Usage};
use alloc::string::String;
use alloc::vec::Vec;
use raftline_proto::balancer::MoveReason;
use raftline_proto::ids::NodeId;

/// The purpose of a plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Task {
    /// Pursues all goals.
    Rebalance,
    /// Only restores lost replicas, and relieves disks and memory.
    Repair,
    /// Gives a broker its share of the replicas and of the preferred leaders.
    Add(NodeId),
    /// Moves all replicas off a broker.
    Drain(NodeId),
    /// Gives each partition of a topic `count` full replicas. A partition that changes loses its witness.
    Replicate { topic: String, count: usize },
}

/// The moves for a task, and their predicted effect.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// At most one move for each partition, with the most important reasons first.
    pub moves: Vec<Move>,
    pub brokers: Vec<BrokerForecast>,
    pub obstacles: Vec<Obstacle>,
}

/// A change of one partition's replicas, or only of their order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    pub partition: PartitionName,
    /// The assignment epoch before the move.
    pub assignment_epoch: u64,
    pub from: Vec<NodeId>,
    pub to: Vec<NodeId>,
    /// The broker that becomes a witness.
    pub witness: Option<NodeId>,
    pub reason: MoveReason,
    /// The broker that the reason concerns: the lost, crowded, full, busy or underfilled one.
    pub subject: NodeId,
    /// The size of one full replica.
    pub disk_bytes: u64,
    pub memory_bytes: u64,
}

impl Move {
    /// Returns the brokers that gain a replica. A leader transfer has none.
    pub fn targets(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.to
            .iter()
            .copied()
            .filter(|node| !self.from.contains(node))
    }

    /// Returns the bytes that the move copies.
    #[must_use]
    pub fn copied_bytes(&self) -> u64 {
        let copies = self.targets().filter(|node| Some(*node) != self.witness);

        self.disk_bytes.saturating_mul(copies.count() as u64)
    }
}

/// A broker's load before and after a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BrokerForecast {
    pub node: NodeId,
    pub liveness: Liveness,
    pub before: BrokerLoad,
    pub after: BrokerLoad,
}

/// A broker's load, if every partition is led by its preferred leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BrokerLoad {
    pub replicas: u64,
    pub leaders: u64,
    /// The bytes per second that the broker receives and sends, including replication.
    pub traffic: u64,
    pub disk: Usage,
    pub memory: Usage,
}

/// A problem that remains after a plan's moves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// A replica must stay on a lost or draining broker.
    StuckReplica {
        partition: PartitionName,
        node: NodeId,
        cause: StuckCause,
    },
    /// A partition can have only `possible` replicas.
    TooFewBrokers {
        partition: PartitionName,
        possible: usize,
    },
    FullDisk(NodeId),
    FullMemory(NodeId),
    /// A partition keeps its leader far above the mean traffic, and would do so on any broker.
    HotPartition {
        partition: PartitionName,
        node: NodeId,
        /// The traffic that the partition causes on its leader.
        traffic: u64,
        /// The brokers' mean traffic.
        mean: u64,
        slots: Option<SlotLoad>,
    },
}

/// The reason why a replica cannot be replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StuckCause {
    /// No other broker is eligible and has the space.
    NoTarget,
    Pinned,
    Reassigning,
    /// Only the lost brokers' return or an unsafe recovery can help.
    Leaderless,
}
