//! The balancer's part of the metadata (docs/internals/balancer.md).

use crate::ids::NodeId;
use alloc::collections::BTreeSet;
use core::time::Duration;

/// The instructions that operators have given the balancer. Times are in milliseconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BalancerState {
    pub settings: BalancerSettings,
    /// The brokers that an operator drained. The balancer moves no replica to them.
    pub drained: BTreeSet<NodeId>,
    /// The start of the unfinished rebalance that an operator requested. It also identifies that rebalance.
    pub requested_at: Option<i64>,
    /// The time of the last cancellation. For one cooldown, the automatic mode then only restores lost replicas and
    /// relieves disks and memory.
    pub cancelled_at: Option<i64>,
}

/// The balancer's cluster-wide settings. Durations are stored in whole milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BalancerSettings {
    pub is_automatic: bool,
    /// The time between load reports. The balancer's other periods are multiples of it.
    pub report_interval: Duration,
    /// The time for which a broker must be down before its replicas are replaced.
    pub replace_after: Duration,
    /// The time for which the automatic mode leaves a moved partition alone, unless it loses a replica.
    pub cooldown: Duration,
    /// The use of a broker's disk or table memory above which replicas move away.
    pub usage_percent_max: u32,
    /// The traffic, in bytes per second, below which a broker never counts as busy.
    pub traffic_min: u64,
    /// The number of replicas that are copied to one broker at a time.
    pub copies_per_broker: u32,
}

impl Default for BalancerSettings {
    /// Returns the settings of an upgraded cluster. A new cluster also turns the automatic mode on.
    fn default() -> Self {
        Self {
            is_automatic: false,
            report_interval: Duration::from_secs(10),
            replace_after: Duration::from_mins(15),
            cooldown: Duration::from_hours(1),
            usage_percent_max: 80,
            traffic_min: 1 << 20,
            copies_per_broker: 2,
        }
    }
}

/// The goal that a move serves, from the most to the least important.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MoveReason {
    /// An operator drains a broker or changes a replication factor.
    Operator,
    LostReplica,
    Rack,
    Disk,
    Memory,
    Traffic,
    /// A broker has far fewer replicas than the others.
    Fill,
}

impl MoveReason {
    /// Returns the name used in JSON, logs and metric labels.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Operator => "operator",
            Self::LostReplica => "lost_replica",
            Self::Rack => "rack",
            Self::Disk => "disk",
            Self::Memory => "memory",
            Self::Traffic => "traffic",
            Self::Fill => "fill",
        }
    }
}

/// The balancer's last change to a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MoveMark {
    /// The partition's assignment epoch after the change. A later reassignment makes this mark outdated.
    pub assignment_epoch: u64,
    /// The time at which the change started, in milliseconds since 1970.
    pub at: i64,
    pub reason: MoveReason,
    /// The preferred leader from before the partition first moved for its traffic. Balancing by leader counts still
    /// counts the partition there, so that it does not counteract the move.
    pub counted_leader: Option<NodeId>,
}
