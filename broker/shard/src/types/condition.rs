//! The health and capabilities that brokers report to each other in heartbeats.

use super::FreeCapacity;
use crate::limits::UNCONFIRMED_CHANGES_MAX;
use crate::topic_configs::options::TopicOptions;
use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;
use raftline_proto::ids::{GroupId, Index};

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
    /// The highest feature level that the broker supports.
    pub feature_level_max: u32,
    /// The Raft groups whose state machine has failed, is blocked or is loading on the broker. Their replicas vote,
    /// but should not lead.
    pub stopped_machines: Arc<BTreeSet<GroupId>>,
    /// Whether the broker has no contact with a controller. It then deletes no records by retention or compaction.
    pub lacks_controller: bool,
    /// Whether the broker has reconnected since it reported this condition, perhaps as another version. Not sent.
    pub is_outdated: bool,
    pub topic_changes: ChangeProgress,
    pub topic_options: TopicOptions,
}

/// How far a shard or a broker has applied the deletions and config changes of topics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChangeProgress {
    /// The metadata index of the last applied change.
    pub applied: Index,
    /// The pending changes for which some replica has not yet followed a leader that has applied them, in ascending
    /// order. If there are [`UNCONFIRMED_CHANGES_MAX`], all later changes are unconfirmed too.
    pub unconfirmed: Vec<Index>,
}

impl ChangeProgress {
    /// Returns the progress of a broker, given that of its shards.
    pub fn of_shards<'a>(shards: impl IntoIterator<Item = &'a Self>) -> Self {
        let mut applied = None;
        let mut unconfirmed = BTreeSet::<Index>::new();
        for shard in shards {
            applied = Some(shard.applied.min(applied.unwrap_or(shard.applied)));
            unconfirmed.extend(&shard.unconfirmed);
        }

        Self {
            applied: applied.unwrap_or_default(),
            unconfirmed: unconfirmed
                .into_iter()
                .take(UNCONFIRMED_CHANGES_MAX)
                .collect(),
        }
    }

    /// Returns whether the replicas have applied the change, and help no leader that lacks it.
    #[must_use]
    pub fn confirms(&self, change: Index) -> bool {
        let is_unconfirmed = match self.unconfirmed.binary_search(&change) {
            Ok(_) => true,
            Err(position) => position == UNCONFIRMED_CHANGES_MAX,
        };

        self.applied >= change && !is_unconfirmed
    }
}

impl Condition {
    /// Returns whether the broker is fully able to serve partitions.
    #[must_use]
    pub fn is_healthy(&self) -> bool {
        self.stuck.is_empty() && !self.full && !self.slow && !self.stopping && !self.metadata_closed
    }

    /// Returns whether the two conditions are equal, apart from their age and how far the broker follows the metadata.
    #[must_use]
    pub fn has_same_health(&self, other: &Self) -> bool {
        let aligned = Self {
            lacks_controller: other.lacks_controller,
            is_outdated: other.is_outdated,
            topic_changes: other.topic_changes.clone(),
            ..self.clone()
        };
        aligned == *other
    }

    /// Returns whether the shard that holds `group` is stuck, even though its broker is up.
    #[must_use]
    pub fn is_stuck(&self, group: GroupId) -> bool {
        let shard = group.get().checked_rem(u64::from(self.shards));
        shard.is_some_and(|shard| self.stuck.iter().any(|stuck| u64::from(*stuck) == shard))
    }
}
