//! The engine's metrics. Shard threads update them with a few atomic additions per iteration of their event loop, and
//! they are read on demand.

use crate::telemetry::counters::{Count, Distribution, DistributionSnapshot};
use crate::telemetry::refusals::Refusals;
use parking_lot::{Mutex, RwLock};
use raftline_collections::{CollectOrdered, Order};
use raftline_proto::ids::{GroupId, NodeId};
use raftline_proto::time::Monotonic;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

/// The activity of all shards since the process started.
#[derive(Debug, Default)]
pub struct EngineMetrics {
    /// The duration of each event loop iteration, by shard. Each shard thread keeps a reference to its own histogram.
    pub turns: Mutex<BTreeMap<usize, Arc<Distribution>>>,
    /// The duration of each batch of fsyncs.
    pub syncs: Distribution,
    /// The number of files fsynced.
    pub synced_files: Count,
    /// The number of segment fsyncs that were avoided because the shared write-ahead journal made the appends durable.
    pub journaled_appends: Count,
    /// Bytes appended to logs, by leaders and followers.
    pub appended_bytes: Count,
    /// The size of the deleted files whose disk space is not free yet.
    pub trash_bytes: AtomicU64,
    /// Bytes read for fetches, including those that did not fit into the response.
    pub fetched_bytes: Count,
    /// The reads and waits that Kafka fetches have submitted to partitions.
    pub partition_fetches: Count,
    /// Elections started by this broker's replicas.
    pub elections: Count,
    pub leaderships_won: Count,
    /// The number of leaderships that were transferred to another replica on request.
    pub transfers: Count,
    /// The round-trip time of heartbeats, by peer.
    round_trips: RwLock<BTreeMap<NodeId, Distribution>>,
    /// The lag in entries of each follower, for each group that this broker led at the last check.
    behind: RwLock<HashMap<GroupId, Vec<(NodeId, u64)>>>,
    /// Requests that partitions rejected, by reason.
    pub refusals: Refusals,
    /// Reads that ran on a reader thread because they were large or not cached.
    pub deferred_reads: Count,
    /// For each replica without a known leader: the time at which it lost its leader, and the previous leader.
    pub leaderless: Mutex<BTreeMap<GroupId, (Monotonic, Option<NodeId>)>>,
}

impl EngineMetrics {
    /// Records the round-trip time of one heartbeat.
    pub(crate) fn note_round_trip(&self, peer: NodeId, took: Duration) {
        self.round_trips.write().entry(peer).or_default().add(took);
    }

    pub fn round_trips(&self) -> BTreeMap<NodeId, DistributionSnapshot> {
        let measured = |(peer, times): (&NodeId, &Distribution)| (*peer, times.snapshot());
        self.round_trips.read().iter().map(measured).collect_map()
    }

    pub(crate) fn set_behind(&self, group: GroupId, nodes: Vec<(NodeId, u64)>) {
        let mut behind = self.behind.write();
        if nodes.is_empty() {
            behind.remove(&group);
        } else {
            behind.insert(group, nodes);
        }
    }

    /// Returns up to `count` groups, ordered by their largest follower lag.
    pub fn most_behind(&self, count: usize) -> Vec<GroupId> {
        let mut groups: Vec<_> = self
            .behind
            .read()
            .iter()
            .map(|(group, nodes)| (nodes.iter().map(|(_, entries)| *entries).max(), *group))
            .collect();
        groups.order();

        groups
            .into_iter()
            .rev()
            .take(count)
            .map(|(_, group)| group)
            .collect()
    }

    /// Returns each peer's total replication lag in entries, summed over the Raft groups for which `led` returns true.
    pub fn lag_by_peer(&self, led: impl Fn(GroupId) -> bool) -> BTreeMap<NodeId, u64> {
        let mut lacking = BTreeMap::new();
        // The lags of groups that have moved to another leader are stale.
        self.behind.write().retain(|group, nodes| {
            let is_led = led(*group);
            if is_led {
                for (node, entries) in nodes.iter() {
                    *lacking.entry(*node).or_default() += entries;
                }
            }
            is_led
        });

        lacking
    }
}
