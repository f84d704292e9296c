//! DescribeTopicPartitions (KIP-966): the topic details of Metadata, paginated by partition.

use super::call::Call;
use super::listener::{ListenerState, text};
use super::metadata;
use crate::limits;
use raftline_collections::CollectOrdered;
use raftline_kafka::error::ErrorCode;
use raftline_kafka::kafka_protocol::messages::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponsePartition as Partition,
    DescribeTopicPartitionsResponseTopic as Topic,
};
use raftline_kafka::kafka_protocol::messages::{
    DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse, TopicName,
};
use raftline_proto::access::{Operation, Resource};
use raftline_proto::metadata::PartitionRecord;
use raftline_services::broker_liveness::LivenessSnapshot;
use raftline_shard::controller::internal_topics::is_internal;
use raftline_shard::controller::topic_names::check_topic_name;
use std::collections::BTreeSet;

/// Handles DescribeTopicPartitions. Returns the requested topics, or all if none are named, in name order from the
/// cursor. Never creates a topic.
pub(crate) async fn describe(
    listener: &ListenerState,
    call: &Call,
    request: DescribeTopicPartitionsRequest,
) -> DescribeTopicPartitionsResponse {
    let view = &listener.broker.view;
    let mut answer = DescribeTopicPartitionsResponse::default();
    let image = view.image();
    let names: BTreeSet<&str> = match request.topics.is_empty() {
        true => image
            .topics
            .iter()
            .map(|topic| topic.name.as_str())
            .filter(|name| listener.broker.admission.may_see_topic(&call.context, name))
            .collect_set(),
        false => request
            .topics
            .iter()
            .map(|topic| topic.name.as_str())
            .collect_set(),
    };

    let (from, index) = request
        .cursor
        .as_ref()
        .map_or(("", 0), |at| (at.topic_name.as_str(), at.partition_index));
    let is_astray = request.cursor.is_some() && !request.topics.is_empty() && !names.contains(from);
    let Some(index) = usize::try_from(index).ok().filter(|_| !is_astray) else {
        return answer.with_topics(
            names
                .iter()
                .map(|name| refused(name, ErrorCode::InvalidRequest))
                .collect(),
        );
    };

    let mut room = usize::try_from(request.response_partition_limit)
        .unwrap_or(0)
        .clamp(1, limits::PARTITIONS_PER_PAGE_MAX);
    let mut page = Vec::new();

    for &name in names.range(from..) {
        if !request.topics.is_empty()
            && let Err(error) = listener.require_topic(call, Operation::Describe, name)
        {
            answer.topics.push(refused(name, error));
            continue;
        }

        let Some(topic) = image.topics.named(name) else {
            let is_valid = check_topic_name(name).is_ok();
            let error = if is_valid {
                listener.missing(
                    ErrorCode::UnknownTopicOrPartition,
                    ErrorCode::LeaderNotAvailable,
                )
            } else {
                ErrorCode::InvalidTopicException
            };
            answer.topics.push(refused(name, error));
            continue;
        };

        let count = topic.partitions.len();
        let first = if name == from { index.min(count) } else { 0 };
        let end = count.min(first + room);
        if room > 0 {
            page.push((topic.clone(), first..end));
        }

        room -= end - first;
        if end < count {
            let cursor = Cursor::default().with_topic_name(TopicName(text(name)));
            answer.next_cursor =
                Some(cursor.with_partition_index(i32::try_from(end).unwrap_or(i32::MAX)));
            break;
        }
    }

    view.first_leaders(
        &page
            .iter()
            .map(|(topic, _)| topic.clone())
            .collect::<Vec<_>>(),
    )
    .await;

    let liveness = listener.broker.liveness.snapshot();
    answer.topics.extend(page.into_iter().map(|(topic, range)| {
        let partitions = (0..)
            .zip(&topic.partitions)
            .skip(range.start)
            .take(range.len());

        Topic::default()
            .with_name(Some(TopicName(text(topic.name.as_str()))))
            .with_topic_id(metadata::uuid(topic.id))
            .with_is_internal(is_internal(&topic.name))
            .with_topic_authorized_operations(
                listener
                    .broker
                    .admission
                    .allowed_operations(&call.context, Resource::topic(&topic.name)),
            )
            .with_partitions(
                partitions
                    .map(|(index, record)| partition(listener, &liveness, record, index))
                    .collect(),
            )
    }));

    answer
}

/// Describes a partition. Having no leader is not an error in this API. The eligible leader replica (ELR) lists are
/// empty, because Raft elects the leader by majority and needs no such list.
fn partition(
    listener: &ListenerState,
    liveness: &LivenessSnapshot,
    record: &PartitionRecord,
    index: i32,
) -> Partition {
    let told = metadata::partition(listener, liveness, record, index);
    Partition::default()
        .with_partition_index(index)
        .with_leader_id(told.leader_id)
        .with_leader_epoch(told.leader_epoch)
        .with_replica_nodes(told.replica_nodes)
        .with_isr_nodes(told.isr_nodes)
        .with_offline_replicas(told.offline_replicas)
        .with_eligible_leader_replicas(Some(Vec::new()))
        .with_last_known_elr(Some(Vec::new()))
}

fn refused(name: &str, error: ErrorCode) -> Topic {
    Topic::default()
        .with_name(Some(TopicName(text(name))))
        .with_error_code(error.code())
}
