//! Measures the size of a shard's transient state, to detect leaks.

use crate::Shard;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use raftline_proto::ids::{GroupId, NodeId};
use raftline_proto::time::Monotonic;

/// The sizes of a shard's transient collections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Footprint {
    /// The number of items in the collections of waiting requests. One request adds an item to several collections.
    pub requests: usize,
    /// The log entries that are not applied yet.
    pub entries: usize,
    /// The scheduled timers and pending tasks, counted once per group and task.
    pub timers: usize,
}

impl Shard {
    /// Returns the unacknowledged bytes that this shard's leaders have sent to each peer. Scans every group.
    #[must_use]
    pub fn in_flight(&self) -> BTreeMap<NodeId, u64> {
        let mut bytes = BTreeMap::new();
        for led in self
            .groups
            .values()
            .filter_map(|replica| replica.group.status())
            .filter(|it| it.leads())
        {
            for follower in led.followers() {
                *bytes.entry(follower.node).or_default() += follower.in_flight_bytes;
            }
        }

        bytes
    }

    /// Returns, for each partition that this shard leads, since when its oldest open transaction has been open.
    #[must_use]
    pub fn oldest_transactions(&self) -> Vec<(GroupId, Monotonic)> {
        let led = self
            .groups
            .iter()
            .filter(|(_, replica)| replica.group.status().is_some_and(|it| it.leads()));
        led.filter_map(|(group, replica)| Some((*group, replica.kind.oldest_transaction()?.since)))
            .collect()
    }

    /// Returns the current sizes of the transient collections. Scans every group.
    #[must_use]
    pub fn footprint(&self) -> Footprint {
        let groups = || self.groups.values();
        Footprint {
            requests: groups().map(|replica| replica.kind.footprint()).sum(),
            entries: groups()
                .map(|replica| replica.group.tail.pending().len())
                .sum(),
            timers: self.timers.len() + self.dirty.len() + self.found.len(),
        }
    }
}
