//! What this node counts for whoever watches it: written by the shards' threads with a few atomic additions a turn, and read when
//! somebody asks.

use crate::engine::counts::{Count, Distribution, Measured};
use crate::engine::refusals::Refusals;
use parking_lot::{Mutex, RwLock};
use raftline_proto::ids::{GroupId, NodeId};
use raftline_proto::time::Monotonic;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

/// What the shards have done since the process began.
#[derive(Debug, Default)]
pub(crate) struct EngineCounts {
    /// How long turns took, by shard. Each thread keeps its own at hand.
    pub(crate) turns: Mutex<BTreeMap<usize, Arc<Distribution>>>,
    /// How long rounds of syncs took.
    pub(crate) syncs: Distribution,
    /// Files that were synced.
    pub(crate) synced_files: Count,
    /// How often the journal spared a log the sync of its own file.
    pub(crate) journaled_appends: Count,
    /// Written to logs, as leaders and as followers, in bytes.
    pub(crate) appended_bytes: Count,
    /// Read from logs for fetches, whether or not an answer had room for them.
    pub(crate) fetched_bytes: Count,
    /// Elections that replicas here began, and those that they won or were handed.
    pub(crate) elections: Count,
    pub(crate) leaderships_won: Count,
    /// Leaderships that were given to another replica by request.
    pub(crate) transfers: Count,
    /// How long signs of life took to each peer and back.
    round_trips: RwLock<BTreeMap<NodeId, Distribution>>,
    /// Of each group that was led here when it was last looked at, who lacked how many entries.
    behind: RwLock<HashMap<GroupId, Vec<(NodeId, u64)>>>,
    /// What partitions refused.
    pub(crate) refusals: Refusals,
    /// Reads that another thread did, because they were large or not in memory.
    pub(crate) deferred_reads: Count,
    /// Since when replicas here know of no leader, and whom they knew before.
    pub(crate) leaderless: Mutex<BTreeMap<GroupId, (Monotonic, Option<NodeId>)>>,
}

impl EngineCounts {
    /// For the pulse's thread.
    pub(crate) fn note_round_trip(&self, peer: NodeId, took: Duration) {
        self.round_trips.write().entry(peer).or_default().add(took);
    }

    pub(crate) fn round_trips(&self) -> BTreeMap<NodeId, Measured> {
        let measured = |(peer, times): (&NodeId, &Distribution)| (*peer, times.measured());
        self.round_trips.read().iter().map(measured).collect()
    }

    pub(crate) fn set_behind(&self, group: GroupId, nodes: Vec<(NodeId, u64)>) {
        let mut behind = self.behind.write();
        if nodes.is_empty() {
            behind.remove(&group);
        } else {
            behind.insert(group, nodes);
        }
    }

    /// The groups, so many at most, in which a follower lacks most entries.
    pub(crate) fn most_behind(&self, count: usize) -> Vec<GroupId> {
        let mut groups: Vec<_> = self
            .behind
            .read()
            .iter()
            .map(|(group, nodes)| (nodes.iter().map(|(_, entries)| *entries).max(), *group))
            .collect();
        groups.sort_unstable();
        groups.into_iter().rev().take(count).map(|(_, group)| group).collect()
    }

    /// How many entries each peer lacks of the groups that are `led` here.
    pub(crate) fn lacking(&self, led: impl Fn(GroupId) -> bool) -> BTreeMap<NodeId, u64> {
        let mut lacking = BTreeMap::new();
        // Those that are led elsewhere by now are news of the past.
        self.behind.write().retain(|group, nodes| {
            let is_led = led(*group);
            if is_led {
                nodes.iter().for_each(|(node, entries)| *lacking.entry(*node).or_default() += entries);
            }
            is_led
        });
        lacking
    }
}
