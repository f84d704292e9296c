//! What nodes tell each other of how they are.

use alloc::vec::Vec;
use raftline_proto::ids::GroupId;

/// How a node is, as far as others have to know.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Condition {
    /// How many shards it has: group `g` is on shard `g % shards`. Zero if unknown.
    pub shards: u32,
    /// Those that do not go on: their thread or their disk hangs. Ascending.
    pub stuck: Vec<u32>,
    /// Whether its disk is so full that it takes no records.
    pub full: bool,
    /// Whether its syncs have been slow for a while.
    pub slow: bool,
    /// It is about to stop: nothing is to be handed back to it.
    pub stopping: bool,
    /// Whether its wall clock cannot be trusted: it lets no record go by age.
    pub clock_off: bool,
    /// Whether its replica of the coordinator group is closed: it opens no new partition.
    pub metadata_closed: bool,
    /// How many replicas it can hold. Zero if unknown.
    pub replicas_max: u32,
    /// The highest feature level that it knows. Zero, of a version that tells none: the first.
    pub feature_level_max: u32,
}

impl Condition {
    /// Whether partitions are served there as well as anywhere.
    #[must_use]
    pub fn is_well(&self) -> bool {
        self.stuck.is_empty() && !self.full && !self.slow && !self.stopping
    }

    /// Whether the replica of a group cannot be counted on although its node answers.
    #[must_use]
    pub fn is_stuck(&self, group: GroupId) -> bool {
        let shard = group.get().checked_rem(u64::from(self.shards));
        shard.is_some_and(|shard| self.stuck.iter().any(|stuck| u64::from(*stuck) == shard))
    }
}
