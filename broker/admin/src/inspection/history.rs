//! Keeps the last hour of this broker's throughput, latency, lag and disk usage in memory, for the console's charts.
//! It also keeps copies of the other brokers' samples, so that a broker's history outlives that broker.

use super::Inspection;
use super::group_history::GroupHistories;
use crate::metrics::groups::lags;
use raftline_collections::CollectOrdered;
use raftline_coordinators::consumer_groups::types::ListGroups;
use raftline_engine::telemetry::counters::DistributionSnapshot;
use raftline_proto::ids::{NodeId, TopicId};
use raftline_proto::time::Monotonic;
use raftline_services::inquiry::Inquiry;
use raftline_services::inquiry::documents::{BrokerHistory, HistorySample};
use raftline_services::partitions::traffic::Volume;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

#[derive(Default)]
pub(super) struct History {
    /// Oldest first.
    pub(super) samples: VecDeque<HistorySample>,
    /// Each topic's traffic per second in the last interval.
    pub(super) rates: BTreeMap<TopicId, [f64; 4]>,
    pub(super) groups: GroupHistories,
    /// Up to `SAMPLES_MAX` samples of each broker, by time.
    copies: BTreeMap<NodeId, BTreeMap<i64, HistorySample>>,
}

/// The values of the cumulative counters at one moment.
struct CounterReading {
    at: Monotonic,
    traffic: BTreeMap<TopicId, Volume>,
    latency: Option<DistributionSnapshot>,
}

impl Inspection {
    /// Returns the last hour of every broker, in the order of their ids. It includes brokers that no longer answer.
    pub async fn cluster_history(self: &Arc<Self>) -> Vec<BrokerHistory> {
        let answering = self.copy_histories(&Inquiry::History).await;

        let history = self.history.lock();
        let brokers = history.copies.iter().map(|(node, samples)| BrokerHistory {
            node: node.0,
            answers: answering.contains(node),
            samples: samples.values().cloned().collect(),
        });

        brokers.collect()
    }

    /// Takes a sample at the end of every interval, until the task is aborted.
    pub(crate) async fn record_history(self: Arc<Self>) {
        let groups = &self.broker.groups;
        let mut before = self.read_counters();
        let mut disk_bytes = 0;
        let mut measure_from = Monotonic::ZERO;

        loop {
            let wall = self.broker.clock.now().wall.0;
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
            let lags = lags(&self.broker, &here.groups).await;

            if now.at >= measure_from {
                let (log_count, bytes) = self.measure_logs().await;
                disk_bytes = bytes;
                measure_from = now.at + MEASURE_PAUSE_PER_LOG * log_count;
            }

            let sample = HistorySample {
                time: (wall + wait) / 1000,
                produced: total(1),
                consumed: total(3),
                latency_ms: now
                    .latency
                    .as_ref()
                    .and_then(|it| p99_ms(it, before.latency.as_ref())),
                lag: lags.iter().map(|it| it.lag).sum(),
                disk_bytes,
            };

            let is_copy_due = sample.time % COPY_INTERVAL_SECONDS == 0;
            self.history
                .lock()
                .groups
                .record(sample.time, &here.groups, &lags);
            self.history.lock().record(sample, rates);
            before = now;

            if is_copy_due {
                self.copy_histories(&Inquiry::RecentHistory).await;
            }
        }
    }

    /// Returns the number of logs and their total size. Also updates the warning about far-future timestamps.
    async fn measure_logs(&self) -> (u32, u64) {
        let sizes = self.shards.sizes().await;
        let far_future_logs = sizes.iter().flat_map(|shard| &shard.far_future_logs);
        self.health.set_far_future_logs(far_future_logs.copied());

        let logs = || sizes.iter().flat_map(|shard| &shard.logs);
        let log_count = u32::try_from(logs().count()).unwrap_or(u32::MAX);
        (log_count, logs().map(|(_, bytes)| bytes).sum())
    }

    /// Updates the copies of all brokers' samples, and returns the brokers that answered.
    async fn copy_histories(self: &Arc<Self>, inquiry: &Inquiry) -> Vec<NodeId> {
        let nodes: Vec<_> = self.broker.view.image().brokers.keys().copied().collect();
        let answers = self
            .broker
            .forwarder
            .inquire_all::<Vec<HistorySample>>(nodes, inquiry)
            .await;

        let mut history = self.history.lock();
        history.expire_copies(self.broker.clock.now().wall.0 / 1000);

        let mut answering = Vec::new();
        for (node, answer) in answers {
            answering.extend(answer.is_ok().then_some(node));
            history.copy(node, answer.unwrap_or_default());
        }

        answering
    }

    fn read_counters(&self) -> CounterReading {
        let traffic = self
            .broker
            .partitions
            .traffic
            .by_topic(&self.broker.view.image());
        let latencies = self.broker.partitions.traffic.latencies.read();
        let latency = latencies
            .values()
            .map(|topic| topic.committed.snapshot())
            .reduce(|mut sum, more| {
                sum.merge(&more);
                sum
            });

        CounterReading {
            at: self.broker.clock.monotonic(),
            traffic,
            latency,
        }
    }
}

impl History {
    /// Returns the newest samples, oldest first.
    pub(super) fn recent(&self) -> Vec<HistorySample> {
        let first = self.samples.len().saturating_sub(RECENT_SAMPLES_MAX);
        self.samples.range(first..).cloned().collect()
    }

    fn record(&mut self, sample: HistorySample, rates: BTreeMap<TopicId, [f64; 4]>) {
        if self.samples.len() >= SAMPLES_MAX {
            self.samples.pop_front();
        }

        self.samples.push_back(sample);
        self.rates = rates;
    }

    fn copy(&mut self, node: NodeId, samples: Vec<HistorySample>) {
        let known = self.copies.entry(node).or_default();
        known.extend(samples.into_iter().map(|sample| (sample.time, sample)));

        while known.len() > SAMPLES_MAX {
            known.pop_first();
        }
    }

    /// Forgets old samples, and those that a wrong clock put far into the future.
    fn expire_copies(&mut self, now_seconds: i64) {
        self.copies.retain(|_, samples| {
            samples.retain(|time, _| time.abs_diff(now_seconds) <= COPY_AGE_SECONDS_MAX);
            !samples.is_empty()
        });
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
        rates.collect_map()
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
/// The time per log for which samples repeat the last disk usage, because measuring it visits every replica. Below
/// 1,000 logs, each sample has its own measurement.
const MEASURE_PAUSE_PER_LOG: Duration = Duration::from_millis(10);
/// The number of intervals in an hour.
const SAMPLES_MAX: usize = 360;
/// The most consumer groups whose lag one broker adds up.
const GROUPS_MAX: usize = 500;
const COPY_INTERVAL_SECONDS: i64 = 60;
const COPY_AGE_SECONDS_MAX: u64 = 3600;
/// The samples of two copy intervals, so that one failed inquiry leaves no gap.
const RECENT_SAMPLES_MAX: usize = 12;

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(time: i64) -> HistorySample {
        HistorySample {
            time,
            produced: 1,
            consumed: 0,
            latency_ms: None,
            lag: 0,
            disk_bytes: 0,
        }
    }

    #[test]
    fn copies_outlive_a_silence_and_a_restart_for_an_hour() {
        let node = NodeId(2);
        let mut history = History::default();

        history.copy(node, vec![sample(10), sample(20)]);
        history.copy(node, Vec::new());
        history.copy(node, vec![sample(90)]);
        assert!(history.copies[&node].keys().eq(&[10, 20, 90]));

        history.expire_copies(3650);
        assert!(history.copies[&node].keys().eq(&[90]));

        history.expire_copies(3700);
        assert!(history.copies.is_empty());
    }

    #[test]
    fn copies_keep_only_the_newest_samples() {
        let mut history = History::default();
        history.copy(NodeId(2), (0..1000).map(sample).collect());

        assert!(history.copies[&NodeId(2)].keys().copied().eq(640..1000));
    }
}
