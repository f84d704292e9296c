//! DescribeLogDirs: the disk usage of this broker's replicas. A broker has exactly one log directory.

use super::call::Call;
use super::errors::OK;
use super::listener::{ListenerState, text};
use super::metadata;
use raftline_collections::{CollectOrdered, Order};
use raftline_kafka::error::ErrorCode;
use raftline_kafka::kafka_protocol::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use raftline_kafka::kafka_protocol::messages::{
    DescribeLogDirsRequest, DescribeLogDirsResponse, TopicName,
};
use raftline_shard::controller::broker_configs::is_cordoned;
use raftline_shard::image::TopicImage;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

/// Handles DescribeLogDirs. As in Kafka, partitions without a replica on this broker are omitted.
pub(crate) async fn describe(
    listener: &ListenerState,
    _call: &Call,
    request: DescribeLogDirsRequest,
) -> DescribeLogDirsResponse {
    let asked = asked(listener, request);
    let slots = &listener.broker.lists;
    let items = asked.iter().flat_map(|(topic, indexes)| {
        indexes.iter().map(move |index| {
            slots.item(
                (topic.id, index),
                describe_partition(listener, topic, *index),
            )
        })
    });
    let mut results = slots.run(items).collect().await.into_iter();

    let mut topics = Vec::new();
    for (topic, indexes) in &asked {
        let partitions: Vec<_> = results.by_ref().take(indexes.len()).flatten().collect();
        if !partitions.is_empty() {
            let name = TopicName(text(topic.name.as_str()));
            topics.push(
                DescribeLogDirsTopic::default()
                    .with_name(name)
                    .with_partitions(partitions),
            );
        }
    }

    let broker = &listener.broker;
    let directory = broker.identity.directory();
    let result = DescribeLogDirsResult::default()
        .with_error_code(OK)
        .with_log_dir(text(directory.to_string_lossy()))
        .with_is_cordoned(is_cordoned(&broker.view.image(), broker.identity.node()))
        .with_topics(topics);
    let result = match rustix::fs::statvfs(directory) {
        Ok(facts) => result
            .with_total_bytes(wire(facts.f_blocks.saturating_mul(facts.f_frsize)))
            .with_usable_bytes(wire(facts.f_bavail.saturating_mul(facts.f_frsize))),
        Err(_) => result.with_error_code(ErrorCode::KafkaStorageError.code()),
    };

    DescribeLogDirsResponse::default()
        .with_error_code(OK)
        .with_results(vec![result])
}

/// Returns the requested topics and partitions, without duplicates. A null list means all.
fn asked(
    listener: &ListenerState,
    request: DescribeLogDirsRequest,
) -> Vec<(Arc<TopicImage>, BTreeSet<i32>)> {
    match request.topics {
        Some(topics) => {
            let mut asked: Vec<(Arc<TopicImage>, BTreeSet<i32>)> = Vec::new();
            let mut positions = HashMap::new();
            for wanted in topics {
                let Some(topic) = metadata::topic(listener, &wanted.topic) else {
                    continue;
                };
                let position = *positions.entry(topic.id).or_insert(asked.len());
                if position == asked.len() {
                    asked.push((topic, BTreeSet::new()));
                }
                asked[position].1.extend(wanted.partitions);
            }

            asked
        }
        None => {
            let mut all: Vec<_> = listener
                .broker
                .view
                .image()
                .topics
                .iter()
                .cloned()
                .collect();
            all.order_by(|left, right| left.name.cmp(&right.name));

            let indexes = |topic: &TopicImage| (0..).take(topic.partitions.len()).collect_set();
            all.into_iter()
                .map(|topic| (Arc::clone(&topic), indexes(&topic)))
                .collect()
        }
    }
}

/// Describes one replica's disk usage. Returns `None` if the replica is not running on this broker.
async fn describe_partition(
    listener: &ListenerState,
    topic: &TopicImage,
    index: i32,
) -> Option<DescribeLogDirsPartition> {
    let broker = &listener.broker;
    let record = topic.partitions.get(usize::try_from(index).ok()?)?;
    if !record.replicas.contains(&broker.identity.node()) {
        return None;
    }

    let (description, log_bytes) = broker.replicas.describe_with_size(record.group).await?;
    // As in Kafka, the lag is measured against the high watermark that the replica knows.
    let lag = description
        .high_watermark
        .0
        .saturating_sub(description.end_offset.0);
    let partition = DescribeLogDirsPartition::default()
        .with_partition_index(index)
        .with_partition_size(wire(log_bytes))
        .with_offset_lag(wire(lag));

    Some(partition)
}

fn wire(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}
