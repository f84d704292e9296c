//! DescribeQuorum (KIP-595, KIP-836): the metadata group, presented as Kafka's metadata quorum.
//!
//! The metadata log has no record offsets, so the response carries Raft indexes in their place.

use super::call::Call;
use super::errors::KafkaError;
use super::listener::{ListenerState, text};
use super::metadata::{epoch, node_id};
use raftline_kafka::error::ErrorCode;
use raftline_kafka::kafka_protocol::messages::describe_quorum_response::{
    Listener, Node, PartitionData, ReplicaState, TopicData,
};
use raftline_kafka::kafka_protocol::messages::{
    BrokerId, DescribeQuorumRequest, DescribeQuorumResponse,
};
use raftline_kafka::uuid::Uuid;
use raftline_proto::ids::{GroupId, NodeId};
use raftline_proto::metadata::BrokerRecord;
use raftline_services::inquiry::Inquiry;
use raftline_services::inquiry::documents::ReplicaLogState;
use raftline_services::replicas::ReplicaReport;
use raftline_services::request::GRPC;
use std::collections::HashMap;

/// The name under which Kafka's tools ask for the metadata log.
const METADATA_TOPIC: &str = "__cluster_metadata";

/// The first version with directory ids and node endpoints (KIP-853).
const ENDPOINTS_FROM: i16 = 2;

/// The value of an offset or a timestamp that is not known.
const UNKNOWN: i64 = -1;

/// Handles DescribeQuorum. As in Kafka, a request must name the metadata partition and nothing else.
pub(crate) async fn describe(
    listener: &ListenerState,
    call: &Call,
    request: DescribeQuorumRequest,
) -> DescribeQuorumResponse {
    let response = DescribeQuorumResponse::default().with_error_message(None);
    let is_for_metadata = matches!(&request.topics[..], [topic] if &**topic.topic_name == METADATA_TOPIC
        && matches!(&topic.partitions[..], [partition] if partition.partition_index == 0));
    let described = match is_for_metadata {
        true => metadata_partition(listener, call.version()).await,
        false => Err((
            ErrorCode::UnknownTopicOrPartition,
            format!(
                "DescribeQuorum is supported only for the metadata partition, {METADATA_TOPIC}-0"
            ),
        )),
    };

    let partition = described.unwrap_or_else(|(error, why)| {
        PartitionData::default()
            .with_error_code(error.code())
            .with_error_message(Some(text(why)))
    });
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|asked| {
            partition
                .clone()
                .with_partition_index(asked.partition_index)
        });
        TopicData::default()
            .with_partitions(partitions.collect())
            .with_topic_name(topic.topic_name)
    });
    let response = response.with_topics(topics.collect());

    if call.version() < ENDPOINTS_FROM {
        return response;
    }

    response.with_nodes(
        listener
            .broker
            .view
            .image()
            .brokers
            .values()
            .map(node)
            .collect(),
    )
}

/// Describes the metadata quorum. Takes its membership from this broker's replica, and asks every member where its log
/// ends.
async fn metadata_partition(
    listener: &ListenerState,
    version: i16,
) -> Result<PartitionData, KafkaError> {
    let broker = &listener.broker;
    let no_leader = || {
        (
            ErrorCode::NotLeaderOrFollower,
            "this broker cannot reach a controller: try again".to_owned(),
        )
    };
    let Some(ReplicaReport::Open(own)) = broker.replicas.reports(&[GroupId::METADATA]).await.pop()
    else {
        return Err(no_leader());
    };

    let leader = own.leader.ok_or_else(no_leader)?;
    let voters = &own.membership.voters;
    let learners = &own.membership.learners;
    let members: Vec<NodeId> = voters.iter().chain(learners.iter()).copied().collect();
    let inquiry = Inquiry::Replicas(vec![GroupId::METADATA.0]);
    let answers = broker
        .forwarder
        .inquire_all::<Vec<Option<ReplicaLogState>>>(members, &inquiry)
        .await;
    let logs: HashMap<NodeId, (u64, u64)> = answers
        .into_iter()
        .filter_map(|(node, answer)| match answer.ok()?.pop()?? {
            ReplicaLogState::Open { last, commit, .. } => Some((node, (last, commit))),
            ReplicaLogState::Closed { .. } => None,
        })
        .collect();
    let (_, committed) = *logs.get(&leader).ok_or_else(no_leader)?;
    let image = broker.view.image();
    let now = broker.clock.now().wall.get();
    let state = |node: &NodeId| {
        let last = logs.get(node).map(|(last, _)| *last);
        let disk = image
            .brokers
            .get(node)
            .filter(|_| version >= ENDPOINTS_FROM)
            .map(|record| record.incarnation.0);

        ReplicaState::default()
            .with_replica_id(BrokerId(node_id(*node)))
            .with_replica_directory_id(Uuid::from_u64_pair(0, disk.unwrap_or(0)))
            .with_log_end_offset(last.map_or(UNKNOWN, u64::cast_signed))
            .with_last_fetch_timestamp(last.map_or(UNKNOWN, |_| now))
            .with_last_caught_up_timestamp(if last >= Some(committed) {
                now
            } else {
                UNKNOWN
            })
    };

    Ok(PartitionData::default()
        .with_error_message(None)
        .with_leader_id(BrokerId(node_id(leader)))
        .with_leader_epoch(epoch(own.term))
        .with_high_watermark(committed.cast_signed())
        .with_current_voters(voters.iter().map(state).collect())
        .with_observers(learners.iter().map(state).collect()))
}

/// Describes the address at which other brokers reach a broker for replication.
fn node(record: &BrokerRecord) -> Node {
    let endpoint = record
        .grpc_address
        .rsplit_once(':')
        .and_then(|(host, port)| {
            let host = text(host.trim_matches(['[', ']']));
            Some(
                Listener::default()
                    .with_name(text(GRPC))
                    .with_host(host)
                    .with_port(port.parse().ok()?),
            )
        });

    Node::default()
        .with_node_id(BrokerId(node_id(record.node)))
        .with_listeners(endpoint.into_iter().collect())
}
