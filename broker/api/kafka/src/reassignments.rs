//! AlterPartitionReassignments and ListPartitionReassignments: starting, cancelling and listing replica moves.

use super::call::Call;
use super::errors::{self, KafkaError, OK};
use super::listener::{ListenerState, text};
use super::metadata::{self, node_id};
use super::request_lists::TopicSizes;
use raftline_kafka::error::ErrorCode;
use raftline_kafka::kafka_protocol::messages::alter_partition_reassignments_request::ReassignablePartition;
use raftline_kafka::kafka_protocol::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use raftline_kafka::kafka_protocol::messages::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use raftline_kafka::kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, BrokerId,
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, TopicName,
};
use raftline_proto::ids::{NodeId, PartitionIndex};
use raftline_proto::metadata::PartitionRecord;
use raftline_shard::image::TopicImage;
use raftline_shard::types::{ControllerCommand, Pinning};
use std::collections::{BTreeMap, HashSet};

/// Handles AlterPartitionReassignments. Each partition succeeds or fails separately. On return, the reassignment is
/// committed to the metadata; the replicas move later.
pub(crate) async fn alter(
    listener: &ListenerState,
    call: &Call,
    request: AlterPartitionReassignmentsRequest,
) -> AlterPartitionReassignmentsResponse {
    let may_change_count = request.allow_replication_factor_change;
    let slots = &listener.broker.lists;
    let sizes = TopicSizes::of(&request.topics, |topic| {
        (&topic.name, topic.partitions.len())
    });

    let items = request.topics.into_iter().flat_map(|topic| {
        topic.partitions.into_iter().map(move |partition| {
            let name = topic.name.clone();
            let index = partition.partition_index;

            slots.item((&topic.name, index), async move {
                let answer = ReassignablePartitionResponse::default().with_partition_index(index);
                match reassign(listener, call, &name, partition, may_change_count).await {
                    Ok(()) => answer.with_error_code(OK).with_error_message(None),
                    Err((error, why)) => answer
                        .with_error_code(error.code())
                        .with_error_message(Some(text(why))),
                }
            })
        })
    });

    let topics = sizes.group(call.push_all(slots, items).await, |name, partitions| {
        ReassignableTopicResponse::default()
            .with_name(name)
            .with_partitions(partitions)
    });
    AlterPartitionReassignmentsResponse::default()
        .with_allow_replication_factor_change(may_change_count)
        .with_error_code(OK)
        .with_error_message(None)
        .with_responses(topics)
}

async fn reassign(
    listener: &ListenerState,
    call: &Call,
    topic: &TopicName,
    partition: ReassignablePartition,
    may_change_count: bool,
) -> Result<(), KafkaError> {
    let wrong = |error, why: &str| Err((error, why.to_owned()));
    let Ok(index) = u32::try_from(partition.partition_index) else {
        let why = format!(
            "there is no partition {}: partitions are numbered from 0",
            partition.partition_index
        );
        return wrong(ErrorCode::UnknownTopicOrPartition, &why);
    };

    // A null list cancels the reassignment.
    let replicas = match partition.replicas {
        None => Vec::new(),
        Some(brokers) if brokers.is_empty() => {
            return wrong(
                ErrorCode::InvalidReplicaAssignment,
                "a partition needs at least one replica",
            );
        }
        Some(brokers) => brokers.iter().map(metadata::node).collect(),
    };

    if !may_change_count && !replicas.is_empty() {
        let image = metadata::topic(listener, topic);
        let known = image
            .as_ref()
            .and_then(|image| image.partitions.get(index as usize));
        let count = known.map_or(replicas.len(), |known| known.wanted().count());
        if count != replicas.len() {
            let why = format!(
                "the reassignment would change the replication factor from {count} to {}, but the request \
                 forbids that. To allow it, set the option allowReplicationFactorChange to true",
                replicas.len()
            );
            return wrong(ErrorCode::InvalidReplicationFactor, &why);
        }
    }

    let command = ControllerCommand::PlacePartition {
        name: topic.to_string(),
        index: PartitionIndex(index),
        replicas,
        witness: None,
        pinning: Pinning::Pinned,
    };
    let placed = listener
        .broker
        .cluster
        .execute(command, call.context.deadline)
        .await;

    placed
        .map(drop)
        .map_err(|found| errors::placement(found, true))
}

/// Handles ListPartitionReassignments. Partitions that do not exist or are not being reassigned are omitted.
pub(crate) async fn list(
    listener: &ListenerState,
    _: &Call,
    request: ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    let image = listener.broker.view.image();
    let topics: Vec<OngoingTopicReassignment> = match request.topics {
        None => image
            .topics
            .iter()
            .filter_map(|topic| ongoing_in_topic(topic, |_| true))
            .collect(),
        Some(asked) => {
            // A repeated topic is scanned once.
            let mut merged: BTreeMap<&str, HashSet<i32>> = BTreeMap::new();
            for topic in &asked {
                merged
                    .entry(topic.name.as_str())
                    .or_default()
                    .extend(&topic.partition_indexes);
            }

            let found = merged.into_iter().filter_map(|(name, indexes)| {
                let topic = image.topics.named(name)?;
                ongoing_in_topic(topic, |index| indexes.contains(&index))
            });
            found.collect()
        }
    };

    ListPartitionReassignmentsResponse::default()
        .with_error_code(OK)
        .with_error_message(None)
        .with_topics(topics)
}

/// Returns the ongoing reassignments among a topic's requested partitions.
fn ongoing_in_topic(
    topic: &TopicImage,
    is_asked: impl Fn(i32) -> bool,
) -> Option<OngoingTopicReassignment> {
    // Dropping a lost replica from a group does not count as a reassignment.
    let moves = |partition: &PartitionRecord| {
        partition
            .reported_adding()
            .chain(partition.reported_removing())
            .next()
            .is_some()
    };
    let moving = (0..)
        .zip(&topic.partitions)
        .filter(|(_, partition)| moves(partition));

    let partitions: Vec<OngoingPartitionReassignment> = moving
        .filter(|(index, _)| is_asked(*index))
        .map(|(index, partition)| describe_reassignment(index, partition))
        .collect();
    let name = TopicName(text(topic.name.as_str()));
    let told = OngoingTopicReassignment::default().with_name(name);
    (!partitions.is_empty()).then(|| told.with_partitions(partitions))
}

fn describe_reassignment(index: i32, partition: &PartitionRecord) -> OngoingPartitionReassignment {
    let broker = |node: NodeId| BrokerId(node_id(node));
    OngoingPartitionReassignment::default()
        .with_partition_index(index)
        .with_replicas(
            partition
                .replicas
                .iter()
                .copied()
                .chain(partition.awaited())
                .map(broker)
                .collect(),
        )
        .with_adding_replicas(partition.reported_adding().map(broker).collect())
        .with_removing_replicas(partition.reported_removing().map(broker).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftline_proto::ids::{GroupId, TopicId};
    use raftline_proto::metadata::ReplicaChanges;
    use std::collections::BTreeMap;

    fn brokers(numbers: &[i32]) -> Vec<BrokerId> {
        numbers.iter().copied().map(BrokerId).collect()
    }

    #[test]
    fn only_ongoing_reassignments_are_listed() {
        let nodes = |numbers: &[u32]| numbers.iter().copied().map(NodeId).collect::<Vec<_>>();
        let there = PartitionRecord {
            group: GroupId(7),
            replicas: nodes(&[1, 2]),
            changes: None,
        };

        let changes = ReplicaChanges {
            first: nodes(&[1, 2]),
            before: nodes(&[1, 2]),
            leaving: nodes(&[1]),
            ..ReplicaChanges::default()
        };
        let moving = PartitionRecord {
            group: GroupId(8),
            replicas: nodes(&[3, 2, 1]),
            changes: Some(Box::new(changes)),
        };
        let partitions = vec![there.clone(), moving];
        let topic = TopicImage::new(TopicId(1), "t".into(), partitions, BTreeMap::new());
        let all = ongoing_in_topic(&topic, |_| true).expect("one moves");

        assert_eq!((all.name.as_str(), all.partitions.len()), ("t", 1));
        let told = &all.partitions[0];
        assert_eq!(
            (told.partition_index, &told.replicas),
            (1, &brokers(&[3, 2, 1]))
        );
        assert_eq!(
            (&told.adding_replicas, &told.removing_replicas),
            (&brokers(&[3]), &brokers(&[1]))
        );
        assert_eq!(
            ongoing_in_topic(&topic, |index| index == 0),
            None,
            "the moving partition was not requested"
        );

        let still = TopicImage {
            partitions: vec![there],
            ..topic
        };
        assert_eq!(ongoing_in_topic(&still, |_| true), None);
    }
}
