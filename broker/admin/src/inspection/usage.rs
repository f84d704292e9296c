//! Measures the size, record count and rate of topics, and the keys of tables.

use super::Inspection;
use raftline_collections::CollectOrdered;
use raftline_executor::payload::OutReply;
use raftline_proto::ids::GroupId;
use raftline_proto::table::UsageRequest;
use raftline_services::broker::Broker;
use raftline_services::broker_liveness::PARTITIONS_AT_ONCE;
use raftline_services::inquiry::Inquiry;
use raftline_services::limits::INQUIRY_WAIT;
use raftline_shard::image::TopicImage;
use raftline_shard::topic_configs::tables::TableKind;
use raftline_shard::types::Event;
use raftline_tables::tables::{Operation as TableOperation, Outcome};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap};

/// The totals of some of a topic's partitions. The field names are part of the protocol between brokers.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct TopicUsage {
    /// The size of the leaders' logs.
    pub bytes: u64,
    /// The size of the records in the bucket.
    pub remote_bytes: u64,
    /// The number of offsets, which includes transaction markers and records that compaction has removed.
    pub records: u64,
    /// Produced records per second.
    pub rate: f64,
}

impl Inspection {
    pub(super) async fn own_usage(&self) -> BTreeMap<String, TopicUsage> {
        let image = self.broker.view.image();
        let own = Some(self.broker.identity.node());
        let mut usage = HashMap::<&str, TopicUsage>::new();
        let mut led = Vec::new();
        let rates = self.history.lock().rates.clone();

        for topic in image.topics.iter() {
            let groups = topic.partitions.iter().map(|partition| partition.group);
            let is_led = |group: &GroupId| {
                let known = self.broker.view.leader(*group);
                known.and_then(|known| known.leader) == own
            };
            led.extend(groups.filter(is_led).map(|group| (&*topic.name, group)));
            if let Some([records, ..]) = rates.get(&topic.id) {
                usage.entry(&topic.name).or_default().rate = *records;
            }
        }

        for some in led.chunks(PARTITIONS_AT_ONCE) {
            let groups: Vec<_> = some.iter().map(|(_, group)| *group).collect();
            let replies = self
                .shards
                .ask_each(&groups, |request, group| Event::Describe { request, group })
                .await;

            for ((name, group), reply) in some.iter().zip(replies) {
                if let Ok(OutReply::Described {
                    description,
                    log_bytes,
                }) = reply
                {
                    let total = usage.entry(name).or_default();
                    total.bytes += log_bytes;
                    total.remote_bytes += self
                        .broker
                        .tiering
                        .status(*group)
                        .map_or(0, |status| status.remote_bytes);
                    total.records += description
                        .high_watermark
                        .0
                        .saturating_sub(description.start_offset.0);
                }
            }
        }

        usage
            .into_iter()
            .map(|(name, total)| (name.to_owned(), total))
            .collect_map()
    }
}

/// Sums the usage that all brokers report, by topic. Measuring visits every partition.
pub async fn of_cluster(broker: &Broker) -> BTreeMap<String, TopicUsage> {
    let nodes: Vec<_> = broker.view.image().brokers.keys().copied().collect();
    let answers = broker
        .forwarder
        .inquire_all::<BTreeMap<String, TopicUsage>>(nodes, &Inquiry::Usage)
        .await;

    let mut totals = BTreeMap::<String, TopicUsage>::new();
    for (name, part) in answers.into_values().flatten().flatten() {
        let total = totals.entry(name).or_default();
        total.bytes += part.bytes;
        total.remote_bytes += part.remote_bytes;
        total.records += part.records;
        total.rate += part.rate;
    }

    totals
}

/// Returns a table's number of keys and its size in bytes.
pub async fn of_table(broker: &Broker, topic: &TopicImage) -> Option<(u64, u64)> {
    let kind = TableKind::of(&topic.configs)?;
    let mut keys = 0;
    let mut bytes = 0;
    for partition in &topic.partitions {
        let deadline = broker.clock.after(INQUIRY_WAIT);
        let part = if kind.is_redis() {
            Box::pin(broker.tables.region_usage(partition, deadline))
                .await
                .map(|it| (it.keys, it.bytes))?
        } else {
            let request = TableOperation::Usage(UsageRequest {
                linearizable: false,
            });
            let account = broker.budgets.responses.account(None);
            let answer = Box::pin(broker.tables.ask(
                partition.group,
                request,
                Some(deadline),
                &account,
            ))
            .await;
            let Ok(Outcome::Usage(it)) = answer.map(|answer| answer.outcome) else {
                return None;
            };
            (it.keys, it.bytes)
        };

        keys += part.0;
        bytes += part.1;
    }

    Some((keys, bytes))
}
