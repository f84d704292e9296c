//! ElectLeaders: moves a partition's leadership back to its preferred replica on request.

use super::call::Call;
use super::errors::{KafkaError, OK};
use super::listener::{ListenerState, text};
use super::metadata;
use futures_util::{StreamExt as _, stream};
use raftline_collections::Order;
use raftline_kafka::error::ErrorCode;
use raftline_kafka::kafka_protocol::messages::elect_leaders_response::{
    PartitionResult, ReplicaElectionResult,
};
use raftline_kafka::kafka_protocol::messages::{
    ElectLeadersRequest, ElectLeadersResponse, TopicName,
};
use raftline_proto::ids::NodeId;
use raftline_services::leadership::TransferFailure;
use raftline_shard::controller::broker_configs::preferred_leader;
use std::collections::BTreeMap;

/// The election type that chooses the preferred replica.
const PREFERRED: i8 = 0;

/// The election type that chooses any live replica, even one that lacks records.
const UNCLEAN: i8 = 1;

/// The most leadership transfers that one request runs concurrently.
const AT_ONCE: usize = 32;

/// Handles ElectLeaders, and responds once the new leaders have taken over. A request for all partitions omits those
/// that needed no election.
pub(crate) async fn elect(
    listener: &ListenerState,
    _: &Call,
    request: ElectLeadersRequest,
) -> ElectLeadersResponse {
    if !matches!(request.election_type, PREFERRED | UNCLEAN) {
        return ElectLeadersResponse::default().with_error_code(ErrorCode::InvalidRequest.code());
    }

    let is_unclean = request.election_type == UNCLEAN;
    let wants_all = request.topic_partitions.is_none();
    let asked: Vec<(TopicName, i32)> = match request.topic_partitions {
        Some(topics) => {
            let each = |partitions: Vec<i32>, topic: TopicName| {
                partitions
                    .into_iter()
                    .map(move |index| (topic.clone(), index))
            };
            topics
                .into_iter()
                .flat_map(|topic| each(topic.partitions, topic.topic))
                .collect()
        }
        None => all(listener),
    };

    let mut elections = stream::iter(asked)
        .map(|(topic, index)| async move {
            let elected = elect_one(listener, &topic, index, is_unclean).await;
            (topic, index, elected)
        })
        .buffer_unordered(AT_ONCE);

    let mut results: BTreeMap<TopicName, Vec<PartitionResult>> = BTreeMap::new();
    while let Some((topic, index, elected)) = elections.next().await {
        tokio::task::coop::consume_budget().await;

        let result = PartitionResult::default().with_partition_id(index);
        let result = match elected {
            Ok(()) => result.with_error_code(OK).with_error_message(None),
            Err((ErrorCode::ElectionNotNeeded, _)) if wants_all => continue,
            Err((error, why)) => result
                .with_error_code(error.code())
                .with_error_message(Some(text(why))),
        };
        results.entry(topic).or_default().push(result);
    }

    let results = results.into_iter().map(|(topic, mut partitions)| {
        partitions.order_by_key(|partition| partition.partition_id);
        ReplicaElectionResult::default()
            .with_topic(topic)
            .with_partition_result(partitions)
    });
    ElectLeadersResponse::default()
        .with_error_code(OK)
        .with_replica_election_results(results.collect())
}

/// Returns every partition in the cluster.
fn all(listener: &ListenerState) -> Vec<(TopicName, i32)> {
    let image = listener.broker.view.image();
    let partitions = image.topics.iter().flat_map(|topic| {
        let name = TopicName(text(topic.name.as_str()));
        (0..)
            .zip(&topic.partitions)
            .map(move |(index, _)| (name.clone(), index))
    });
    partitions.collect()
}

async fn elect_one(
    listener: &ListenerState,
    topic: &TopicName,
    index: i32,
    is_unclean: bool,
) -> Result<(), KafkaError> {
    let refused = |error, why: &str| Err((error, why.to_owned()));
    let image = metadata::topic(listener, topic);
    let partition = image.as_ref().and_then(|image| {
        usize::try_from(index)
            .ok()
            .and_then(|index| image.partitions.get(index))
    });
    let Some(partition) = partition else {
        return refused(
            ErrorCode::UnknownTopicOrPartition,
            "there is no such partition",
        );
    };

    let leader = listener
        .broker
        .view
        .leader(partition.group)
        .and_then(|known| known.leader);
    if is_unclean {
        return match leader {
            Some(_) => refused(
                ErrorCode::ElectionNotNeeded,
                "the partition already has a leader",
            ),
            None => refused(
                ErrorCode::EligibleLeadersNotAvailable,
                "no leader can be elected until a majority of the replicas is up. Raftline does not perform \
                 unclean elections, because they could lose acknowledged records",
            ),
        };
    }

    let Some(preferred) = preferred_leader(&listener.broker.view.image(), partition) else {
        return refused(
            ErrorCode::PreferredLeaderNotAvailable,
            "internal error: the metadata lists no replica that could lead this partition. Please report \
             it with `raftline debug bundle`",
        );
    };

    if leader == Some(preferred) {
        return refused(
            ErrorCode::ElectionNotNeeded,
            "the preferred replica is already the leader",
        );
    }

    match listener
        .broker
        .leadership
        .transfer_and_wait(partition.group, Some(preferred))
        .await
    {
        Ok(Some(_)) => Ok(()),
        Ok(None) => {
            let late = format!(
                "the leadership transfer to broker {preferred} started, but did not finish in time. Check \
                 the partition's leader in a few seconds, and repeat the election if it has not changed"
            );
            refused(ErrorCode::PreferredLeaderNotAvailable, &late)
        }
        Err(TransferFailure::AlreadyLeader(_)) => refused(
            ErrorCode::ElectionNotNeeded,
            "the preferred replica is already the leader",
        ),
        Err(why) => refused(
            ErrorCode::PreferredLeaderNotAvailable,
            &unavailable(listener, preferred, &why),
        ),
    }
}

fn unavailable(listener: &ListenerState, preferred: NodeId, why: &TransferFailure) -> String {
    let why = match why {
        TransferFailure::NoReplica(_) => {
            "does not exist yet, because the partition is being reassigned. Try again when the \
             reassignment has finished"
        }
        TransferFailure::Closed(_) => {
            "is offline after a storage error. Run `raftline cluster health`"
        }
        TransferFailure::NoCandidate if listener.broker.liveness.snapshot().is_up(preferred) => {
            "is not in sync with the leader. Try again when it has caught up"
        }
        TransferFailure::NoCandidate => "is down. Start that broker, then try again",
        TransferFailure::NotLeader(_) => {
            "cannot take over while the partition has no reachable leader. Try again shortly. If this \
             persists, run `raftline cluster health`"
        }
        TransferFailure::Busy => {
            "cannot take over, because the current leader is overloaded. Try again"
        }
        TransferFailure::AlreadyLeader(_) => "leads",
    };

    format!("the preferred replica, on broker {preferred}, {why}")
}
