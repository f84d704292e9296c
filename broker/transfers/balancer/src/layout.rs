//! The planner's input: the brokers, the partitions and their load.

use crate::report::{SlotLoad, Traffic, Usage};
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use raftline_proto::ids::{NodeId, PartitionIndex, TopicId};

/// A cluster as it will be once its running moves have finished. Without loads, the planner balances replica counts.
#[derive(Clone, Debug, Default)]
pub struct Layout {
    /// A broker that has replicas but is missing here counts as down.
    pub brokers: Vec<Broker>,
    /// The partitions of one topic are adjacent.
    pub partitions: Vec<Partition>,
}

/// A broker's capacity and restrictions.
#[derive(Clone, Debug)]
pub struct Broker {
    pub node: NodeId,
    /// Brokers without a rack count as one rack.
    pub rack: Option<String>,
    pub liveness: Liveness,
    /// Whether the broker must gain no replica and no leadership, for example because it is cordoned.
    pub is_closed: bool,
    /// Whether the broker was down so recently that it may fail again. Only repairs use it, and only as a last resort.
    pub is_unsteady: bool,
    /// Whether an earlier plan began to fill the broker, so that this one should finish.
    pub is_filling: bool,
    pub leader_priority: u32,
    /// The limit on the broker's replicas, or zero if unknown.
    pub replicas_max: u32,
    /// The applications' state machines that the broker can run.
    pub machines: BTreeSet<String>,
    pub disk: Usage,
    pub memory: Usage,
}

impl Broker {
    /// Creates a broker that is up and has no restrictions.
    #[must_use]
    pub fn new(node: NodeId) -> Self {
        Self {
            node,
            rack: None,
            liveness: Liveness::Up,
            is_closed: false,
            is_unsteady: false,
            is_filling: false,
            leader_priority: 100,
            replicas_max: 0,
            machines: BTreeSet::new(),
            disk: Usage::default(),
            memory: Usage::default(),
        }
    }
}

/// A broker's availability.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Liveness {
    Up,
    Down,
    /// Down for so long that its replicas should be replaced.
    Lost,
}

/// The names of a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartitionName {
    pub topic: Arc<str>,
    pub topic_id: TopicId,
    pub index: PartitionIndex,
}

impl core::fmt::Display for PartitionName {
    fn fmt(&self, formatter: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(formatter, "{}/{}", self.topic, self.index)
    }
}

/// A partition's placement and load.
#[derive(Clone, Debug, Default)]
pub struct Partition {
    pub name: PartitionName,
    pub assignment_epoch: u64,
    /// The first replica with the highest leader priority is the preferred leader.
    pub replicas: Vec<NodeId>,
    /// The brokers that are or were witnesses. They can never get a full replica.
    pub witnesses: Vec<NodeId>,
    /// The brokers that have had a replica. They can never become a witness.
    pub former: Vec<NodeId>,
    /// The state machine that each replica's broker needs.
    pub machine: Option<Arc<str>>,
    pub mobility: Mobility,
    /// The size of one full replica.
    pub disk_bytes: u64,
    pub memory_bytes: u64,
    pub traffic: Traffic,
    pub slots: Option<SlotLoad>,
}

/// The moves that a rebalance may give a partition. A drain or a replication change moves any partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mobility {
    #[default]
    Free,
    /// The balancer is moving the partition, or did so recently. Only a lost replica is replaced.
    Cooldown,
    /// An operator chose the replicas.
    Pinned,
    /// A reassignment that the balancer did not start is in progress.
    Reassigning,
    /// The partition cannot change its membership.
    Leaderless,
}
