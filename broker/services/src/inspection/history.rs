//! Keeps the last hour of this broker's throughput, latency, lag and disk usage in memory, for the console's charts.

use super::Inspection;
use crate::groups::GroupCoordinators;
use crate::metrics::groups::lags;
use crate::partitions::traffic::Volume;
use crate::replicas::ReplicaQueries;
use raftline_coordinators::consumer_groups::types::ListGroups;
use raftline_engine::telemetry::counters::DistributionSnapshot;
use raftline_proto::ids::TopicId;
use raftline_proto::time::Monotonic;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// One broker's measurements of one interval. The field names are part of the protocol between brokers.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HistorySample {
    /// The end of the interval in seconds since 1970. It is a multiple of the interval, so all brokers' samples align.
    pub time: i64,
    /// Bytes per second.
    pub produced: u64,
    /// Bytes per second.
    pub consumed: u64,
    /// The 99th percentile of the commit latency, or `None` if nothing was produced.
    pub latency_ms: Option<f64>,
    /// The total lag, in records, of the consumer groups that this broker coordinates.
    pub lag: u64,
    /// The size of all logs on this broker.
    pub disk_bytes: u64,
}

#[derive(Default)]
pub(super) struct History {
    /// Oldest first.
    pub(super) samples: VecDeque<HistorySample>,
    /// Each topic's traffic per second in the last interval.
    pub(super) rates: BTreeMap<TopicId, [f64; 4]>,
}

/// The values of the cumulative counters at one moment.
struct CounterReading {
    at: Monotonic,
    traffic: BTreeMap<TopicId, Volume>,
    latency: Option<DistributionSnapshot>,
}

impl Inspection {
    /// Takes a sample at the end of every interval, until the task is aborted.
    pub(crate) async fn record_history(
        self: Arc<Self>,
        groups: Arc<GroupCoordinators>,
        replicas: Arc<ReplicaQueries>,
    ) {
        let mut before = self.read_counters();
        loop {
            let wall = self.clock.now().wall.0;
            let wait = INTERVAL_MS - wall.rem_euclid(INTERVAL_MS);

            // A timer that fires a little early must not cause a second sample for the same interval.
            let wait = if wait < INTERVAL_MS / 10 {
                wait + INTERVAL_MS
            } else {
                wait
            };
            tokio::time::sleep(Duration::from_millis(wait.unsigned_abs())).await;

            let now = self.read_counters();
            let rates = now.rates_since(&before);
            #[expect(clippy::cast_possible_truncation, reason = "it saturates")]
            let total = |nth: usize| rates.values().map(|rate| rate[nth]).sum::<f64>() as u64;
            let (mut here, _) = groups
                .list(&ListGroups {
                    states: Vec::new(),
                    types: Vec::new(),
                })
                .await;

            here.groups.truncate(GROUPS_MAX);
            let lags = lags(&self.view, &groups, &replicas, &here.groups).await;
            let sizes = self.shards.sizes().await;
            let sample = HistorySample {
                time: (wall + wait) / 1000,
                produced: total(1),
                consumed: total(3),
                latency_ms: now
                    .latency
                    .as_ref()
                    .and_then(|it| p99_ms(it, before.latency.as_ref())),
                lag: lags.iter().map(|(_, lag)| lag).sum(),
                disk_bytes: sizes
                    .iter()
                    .flat_map(|shard| &shard.logs)
                    .map(|(_, bytes)| bytes)
                    .sum(),
            };

            let mut history = self.history.lock();
            if history.samples.len() >= SAMPLES_MAX {
                history.samples.pop_front();
            }
            history.samples.push_back(sample);
            history.rates = rates;
            before = now;
        }
    }

    fn read_counters(&self) -> CounterReading {
        let traffic = self.partitions.traffic.by_topic(&self.view.image());
        let latencies = self.partitions.traffic.latencies.read();
        let latency = latencies
            .values()
            .map(|topic| topic.committed.snapshot())
            .reduce(|mut sum, more| {
                sum.merge(&more);
                sum
            });

        CounterReading {
            at: self.clock.monotonic(),
            traffic,
            latency,
        }
    }
}

impl CounterReading {
    fn rates_since(&self, before: &Self) -> BTreeMap<TopicId, [f64; 4]> {
        let seconds = self.at.since(before.at).as_secs_f64().max(0.001);
        let rates = self.traffic.iter().map(|(topic, now)| {
            let then = before.traffic.get(topic).copied().unwrap_or_default();
            (
                *topic,
                std::array::from_fn(|nth| now[nth].saturating_sub(then[nth]) as f64 / seconds),
            )
        });
        rates.collect()
    }
}

/// Returns the upper bound of the bucket that holds the 99th percentile of the values added since `before`.
fn p99_ms(now: &DistributionSnapshot, before: Option<&DistributionSnapshot>) -> Option<f64> {
    let earlier = |nth: usize| {
        before
            .and_then(|it| it.buckets.get(nth))
            .map_or(0, |(_, count)| *count)
    };
    let added = now
        .buckets
        .iter()
        .enumerate()
        .map(|(nth, (bound, count))| (*bound, count.saturating_sub(earlier(nth))));
    let total: u64 = added.clone().map(|(_, count)| count).sum();
    let mut seen = 0;
    let mut seconds = 0.0;

    for (bound, count) in added {
        seen += count;
        // The last bucket has no upper bound.
        seconds = if bound.is_finite() { bound } else { seconds };
        if seen >= total - total / 100 {
            break;
        }
    }

    (total > 0).then_some(seconds * 1000.0)
}

const INTERVAL_MS: i64 = 10_000;
/// The number of intervals in an hour.
const SAMPLES_MAX: usize = 360;
/// The most consumer groups whose lag one broker adds up.
const GROUPS_MAX: usize = 500;
