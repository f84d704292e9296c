//! The metrics of topics and their partitions.

use super::collector::{OTHERS, SampleSet};
use super::{Metrics, SampleValue};
use raftline_collections::Order;
use raftline_proto::ids::GroupId;
use raftline_services::broker_liveness::PARTITIONS_AT_ONCE;
use std::cmp::Reverse;

impl Metrics {
    pub(super) async fn gather_partitions(&self, found: &mut SampleSet) {
        let image = self.broker.view.image();
        let liveness = self.broker.liveness.snapshot();
        let own = self.broker.identity.node();
        let mut topics = Vec::with_capacity(image.topics.len());
        let mut partitions = 0;

        for topic in image.topics.iter() {
            let mut leaderless = 0;
            let mut led = 0;
            let mut lacking = 0;
            for record in &topic.partitions {
                partitions += 1;
                if partitions % PARTITIONS_AT_ONCE == 0 {
                    tokio::task::yield_now().await;
                }

                let leader = self
                    .broker
                    .view
                    .leader(record.group)
                    .and_then(|known| known.leader);
                let leader = leader.filter(|leader| liveness.is_up(*leader));
                leaderless += u64::from(leader.is_none());

                if leader == Some(own) {
                    led += 1;
                    let in_sync = liveness
                        .replicas(&self.broker.view, record, leader)
                        .in_sync
                        .len();
                    lacking +=
                        u64::from(in_sync < record.replicas.len() + record.awaited().count());
                }
            }

            topics.push((&*topic.name, [leaderless, led, lacking]));
        }

        let names = [
            (
                "raftline_partitions_leaderless",
                "raftline_topic_partitions_leaderless",
            ),
            ("raftline_partitions_led", "raftline_topic_partitions_led"),
            (
                "raftline_partitions_under_replicated",
                "raftline_topic_partitions_under_replicated",
            ),
        ];

        for (nth, (total, by_topic)) in names.into_iter().enumerate() {
            found.set(total, topics.iter().map(|(_, counts)| counts[nth]).sum());
            self.report_largest(
                found,
                by_topic,
                topics
                    .iter()
                    .map(|(name, counts)| (*name, counts[nth]))
                    .collect(),
            );
        }

        found.count("raftline_topics", topics.len());
        found.count("raftline_partitions", partitions);
        let held = image
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .filter(|it| it.replicas.contains(&own));
        found.count("raftline_replicas", held.count());
        found.count("raftline_replicas_closed", self.broker.view.closed().len());
    }

    pub(super) fn gather_traffic(&self, found: &mut SampleSet) {
        let image = self.broker.view.image();
        // Lock before reading the counters, so that an older reading cannot be applied after a newer one.
        let mut shares = self.shares.lock();
        let (busiest, others) = shares.of(
            self.broker.partitions.traffic.by_topic(&image),
            self.series_max,
        );

        drop(shares);
        let names = busiest
            .iter()
            .filter_map(|(id, volume)| Some((&*image.topics.get(*id)?.name, *volume)));

        for (topic, volume) in names.chain([(OTHERS, others)]) {
            let names = [
                "raftline_received_records",
                "raftline_received_bytes",
                "raftline_sent_records",
                "raftline_sent_bytes",
            ];
            for (name, value) in names.into_iter().zip(volume) {
                found.by(name, topic, value);
            }
        }

        let latencies = self.broker.partitions.traffic.latencies.read();
        for (topic, latency) in busiest
            .iter()
            .filter_map(|(id, _)| image.topics.get(*id).zip(latencies.get(id)))
        {
            found.put(
                "raftline_topic_commit_latency_seconds",
                &[&topic.name],
                SampleValue::Times(latency.committed.snapshot()),
            );

            found.put(
                "raftline_topic_end_to_end_latency_seconds",
                &[&topic.name],
                SampleValue::Times(latency.fetched.snapshot()),
            );
        }
    }

    pub(super) async fn gather_sizes(&self, found: &mut SampleSet) {
        let shards = self.shards.sizes().await;
        let image = self.broker.view.image();
        let logs: foldhash::HashMap<GroupId, u64> = shards
            .iter()
            .flat_map(|it| it.logs.iter().copied())
            .collect();
        let sizes = image.topics.iter().map(|topic| {
            (
                &*topic.name,
                topic
                    .partitions
                    .iter()
                    .filter_map(|it| logs.get(&it.group))
                    .sum(),
            )
        });

        self.report_largest(found, "raftline_topic_size_bytes", sizes.collect());
        let since = shards
            .iter()
            .flat_map(|it| it.oldest_transactions.iter().copied())
            .collect();
        self.report_oldest_transactions(found, &image, &since);

        for peer in image
            .brokers
            .keys()
            .filter(|node| **node != self.broker.identity.node())
        {
            found.by(
                "raftline_peer_in_flight_bytes",
                &peer.to_string(),
                shards.iter().filter_map(|it| it.in_flight.get(peer)).sum(),
            );
        }

        found.budget(
            "reads",
            shards.iter().map(|it| it.read_and_held).max().unwrap_or(0),
            self.broker.budgets.sizes.reads as u64,
        );
    }

    /// Reports the largest values by topic and sums the rest, omitting zeros.
    fn report_largest(
        &self,
        found: &mut SampleSet,
        name: &'static str,
        mut topics: Vec<(&str, u64)>,
    ) {
        topics.retain(|(_, value)| *value > 0);
        topics.order_by_key(|(_, value)| Reverse(*value));
        let (largest, others) = topics.split_at(topics.len().min(self.series_max));
        for (topic, value) in largest.iter() {
            found.by(name, topic, *value);
        }
        found.by(name, OTHERS, others.iter().map(|(_, value)| value).sum());
    }
}
