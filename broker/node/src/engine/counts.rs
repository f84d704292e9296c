//! What this node counts for whoever watches it: written by the shards' threads with a few atomic additions a turn, and read when
//! somebody asks.

use crate::engine::refusals::Refusals;
use parking_lot::{Mutex, RwLock};
use raftline_proto::ids::{GroupId, NodeId};
use raftline_proto::time::Monotonic;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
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

/// What only a shard's own thread can tell, in bytes.
#[derive(Debug, Default)]
pub(crate) struct ShardSizes {
    pub(crate) logs: Vec<(GroupId, u64)>,
    /// Sent to each peer, and not acknowledged.
    pub(crate) in_flight: BTreeMap<NodeId, u64>,
    /// Read for clients that have not taken it yet, by all shards.
    pub(crate) read_and_held: u64,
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

/// A number that only grows.
#[derive(Debug, Default)]
pub(crate) struct Count(AtomicU64);

impl Count {
    pub(crate) fn add(&self, more: u64) {
        self.0.fetch_add(more, Ordering::Relaxed);
    }

    pub(crate) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// How often something took how long.
#[derive(Debug, Default)]
pub(crate) struct Distribution {
    /// Up to each of [`BOUNDS`], and longer.
    buckets: [AtomicU64; BOUNDS.len() + 1],
    microseconds: AtomicU64,
    exemplars: Mutex<Exemplars>,
}

/// By bucket, the id of the last trace that fell into it, and what that took.
pub(crate) type Exemplars = BTreeMap<usize, (u128, Duration)>;

/// In microseconds: 100 µs to 10 s.
pub(crate) const BOUNDS: [u64; 16] = [
    100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000,
    2_500_000, 5_000_000, 10_000_000,
];

/// The same at one moment.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Measured {
    pub(crate) seconds: f64,
    pub(crate) count: u64,
    /// Each with its upper bound in seconds; not those below it.
    pub(crate) buckets: Vec<(f64, u64)>,
    pub(crate) exemplars: Exemplars,
}

impl Measured {
    pub(crate) fn merge(&mut self, other: &Self) {
        self.seconds += other.seconds;
        self.count += other.count;
        self.buckets.iter_mut().zip(&other.buckets).for_each(|((_, count), (_, more))| *count += more);
        self.exemplars.extend(&other.exemplars);
    }
}

impl Distribution {
    pub(crate) fn add(&self, took: Duration) {
        self.add_traced(took, None);
    }

    #[inline]
    pub(crate) fn add_traced(&self, took: Duration, trace_id: Option<u128>) {
        let bucket = self.add_many(took, 1);
        if let Some(id) = trace_id {
            self.exemplars.lock().insert(bucket, (id, took));
        }
    }

    /// Tells the bucket.
    #[inline]
    pub(crate) fn add_many(&self, took: Duration, count: u64) -> usize {
        let microseconds = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        // Most are in one of the first.
        let bucket = BOUNDS.iter().position(|bound| microseconds <= *bound).unwrap_or(BOUNDS.len());
        self.buckets[bucket].fetch_add(count, Ordering::Relaxed);
        self.microseconds.fetch_add(microseconds.saturating_mul(count), Ordering::Relaxed);
        bucket
    }

    #[allow(clippy::cast_precision_loss, reason = "for people")]
    pub(crate) fn measured(&self) -> Measured {
        let counts = self.buckets.each_ref().map(|count| count.load(Ordering::Relaxed));
        let bounds = BOUNDS.iter().map(|bound| *bound as f64 / 1e6).chain([f64::INFINITY]);
        Measured {
            seconds: self.microseconds.load(Ordering::Relaxed) as f64 / 1e6,
            count: counts.iter().sum(),
            buckets: bounds.zip(counts).collect(),
            exemplars: self.exemplars.lock().clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_takes_long_is_in_a_later_bucket() {
        let distribution = Distribution::default();
        for micros in [0, 100, 101, 2_000_000, 3_600_000_000] {
            distribution.add(Duration::from_micros(micros));
        }
        let measured = distribution.measured();
        assert_eq!((measured.count, measured.seconds), (5, 3602.000201));
        let filled: Vec<_> = measured.buckets.into_iter().filter(|(_, count)| *count > 0).collect();
        assert_eq!(filled, [(0.0001, 2), (0.00025, 1), (2.5, 1), (f64::INFINITY, 1)]);
    }
}
