//! The health and capabilities that brokers report to each other in heartbeats.

use super::FreeCapacity;
use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;
use raftline_proto::ids::GroupId;

/// A broker's self-reported health and capabilities.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Condition {
    /// The number of shards (sets of Raft groups) on the broker, or zero if unknown. Raft group `g` is on shard `g %
    /// shards`.
    pub shards: u32,
    /// The shards whose thread or disk hangs, in ascending order.
    pub stuck: Vec<u32>,
    /// Whether the disk is too full to accept records.
    pub full: bool,
    /// Whether fsyncs have been slow for a while.
    pub slow: bool,
    /// Whether the broker is shutting down, and so must not receive leaderships.
    pub stopping: bool,
    /// Whether the broker suspects that its wall clock is wrong, which pauses time-based retention.
    pub clock_off: bool,
    /// Whether the broker does not follow the metadata: its replica is offline after a failure, or it has found no
    /// controller since its start. It then cannot start replicas of new partitions, and may reject writes.
    pub metadata_closed: bool,
    /// The maximum number of replicas that the broker can hold, or zero if unknown.
    pub replicas_max: u32,
    /// The approximate free disk space and table memory.
    pub capacity: FreeCapacity,
    /// The highest feature level that the broker supports. Zero means an old version that reports no level and supports
    /// level 1.
    pub feature_level_max: u32,
    /// The Raft groups whose state machine has failed, is blocked or is loading on the broker. Their replicas vote,
    /// but should not lead.
    pub stopped_machines: Arc<BTreeSet<GroupId>>,
}

impl Condition {
    /// Returns whether the broker is fully able to serve partitions.
    #[must_use]
    pub fn is_healthy(&self) -> bool {
        self.stuck.is_empty() && !self.full && !self.slow && !self.stopping && !self.metadata_closed
    }

    /// Returns whether the shard that holds `group` is stuck, even though its broker is up.
    #[must_use]
    pub fn is_stuck(&self, group: GroupId) -> bool {
        let shard = group.get().checked_rem(u64::from(self.shards));
        shard.is_some_and(|shard| self.stuck.iter().any(|stuck| u64::from(*stuck) == shard))
    }
}
