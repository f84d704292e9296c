//! How much a shard holds beside what its groups are made of: what would grow for ever if something were forgotten.

use crate::Shard;
use alloc::collections::BTreeMap;
use raftline_proto::ids::NodeId;

/// Counts of what comes and goes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Footprint {
    /// Places that waiting requests take: a few for each.
    pub requests: usize,
    /// Entries at the ends of the logs that are not applied yet.
    pub entries: usize,
    /// Groups that something is planned for, once for each plan.
    pub plans: usize,
}

impl Shard {
    /// Bytes that its leaders have sent to each peer, and that are not acknowledged. Looks at every group.
    #[must_use]
    pub fn in_flight(&self) -> BTreeMap<NodeId, u64> {
        let mut bytes = BTreeMap::new();
        for led in self.groups.values().filter_map(|replica| replica.group.status()).filter(|it| it.leads()) {
            for follower in led.followers() {
                *bytes.entry(follower.node).or_default() += follower.in_flight_bytes;
            }
        }
        bytes
    }

    /// How much it holds now.
    #[must_use]
    pub fn footprint(&self) -> Footprint {
        let groups = || self.groups.values();
        Footprint {
            requests: groups().map(|replica| replica.kind.places()).sum(),
            entries: groups().map(|replica| replica.group.tail.pending().len()).sum(),
            plans: self.timers.len() + self.dirty.len() + self.found.len(),
        }
    }
}
