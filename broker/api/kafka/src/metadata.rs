//! Metadata and DescribeCluster, and the lookups of leaders and endpoints that other handlers share.

use super::call::Call;
use super::errors;
use super::listener::{ListenerState, text};
use super::request_lists::distinct;
use crate::limits;
use raftline_collections::Order;
use raftline_kafka::error::ErrorCode;
use raftline_kafka::kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use raftline_kafka::kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use raftline_kafka::kafka_protocol::messages::{
    BrokerId, DescribeClusterRequest, DescribeClusterResponse, MetadataRequest, MetadataResponse,
    TopicName, describe_cluster_response::DescribeClusterBroker,
};
use raftline_kafka::leader::{Leader, NodeEndpoint};
use raftline_kafka::uuid::Uuid;
use raftline_proto::access::{Operation, Resource};
use raftline_proto::ids::{GroupId, NodeId, Term, TopicId};
use raftline_proto::metadata::PartitionRecord;
use raftline_services::broker_liveness::{LivenessSnapshot, TermMismatch};
use raftline_services::partitions::NotHosted;
use raftline_services::replicas::ReplicaSets;
use raftline_shard::controller::internal_topics::is_internal;
use raftline_shard::controller::topic_names::check_topic_name;
use raftline_shard::image::{MetadataImage, TopicImage};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Waits, up to `REGISTRATION_WAIT`, until this broker is registered in the cluster. A client that receives an empty
/// broker list cannot continue.
pub(crate) async fn wait_until_registered(listener: &ListenerState) {
    if listener.registered.load(Ordering::Relaxed) {
        return;
    }

    let own = listener.broker.identity.node();
    let is_known = || endpoints(listener).any(|endpoint| endpoint.id == node_id(own));
    let mut changes = listener.broker.view.changes();
    let known = async { while !is_known() && changes.changed().await.is_ok() {} };

    if tokio::time::timeout(limits::REGISTRATION_WAIT, known)
        .await
        .is_ok()
    {
        listener.registered.store(true, Ordering::Relaxed);
    }
}

/// Handles Metadata. Requested topics that do not exist are created first, if both the broker and the client allow it.
pub(crate) async fn metadata(
    listener: &ListenerState,
    call: &Call,
    request: MetadataRequest,
) -> MetadataResponse {
    let version = call.version();
    let broker = &listener.broker;
    let of_cluster = request.include_cluster_authorized_operations;
    let of_topics = request.include_topic_authorized_operations;

    let mut topics = match request.topics {
        // Version 0 has no null list, so an empty list means all topics.
        Some(mut topics) if !(topics.is_empty() && version == 0) => {
            // An id wins over a name. Java's client sends an empty name with each id.
            for topic in topics.iter_mut().filter(|topic| !topic.topic_id.is_nil()) {
                topic.name = None;
            }

            let topics = distinct(topics, |topic| topic.name.clone().ok_or(topic.topic_id));
            let image = broker.view.image();
            let known: Vec<_> = topics
                .iter()
                .filter_map(|wanted| named(&image, wanted))
                .collect();
            broker.view.first_leaders(&known).await;

            // Only a topic that is created waits for something.
            let slots = &broker.lists;
            let is_creation_wanted = request.allow_auto_topic_creation;
            let describe =
                |topic| describe_requested_topic(listener, call, topic, is_creation_wanted);
            if is_creation_wanted && known.len() < topics.len() {
                let items = topics
                    .into_iter()
                    .map(|topic| slots.item(topic.name.clone(), describe(topic)));
                call.push_all(slots, items).await
            } else {
                let mut found = Vec::with_capacity(topics.len());
                for topic in topics {
                    call.push(&mut found, describe(topic).await).await;
                }
                found
            }
        }
        _ => {
            let mut all: Vec<_> = broker.view.image().topics.iter().cloned().collect();
            all.retain(|topic| broker.admission.may_see_topic(&call.context, &topic.name));
            all.order_by(|left, right| left.name.cmp(&right.name));
            broker.view.first_leaders(&all).await;
            let mut found = Vec::with_capacity(all.len());
            for topic in &all {
                call.push(&mut found, describe(listener, version, topic))
                    .await;
            }
            found
        }
    };

    let brokers = endpoints(listener).map(|endpoint| {
        MetadataResponseBroker::default()
            .with_node_id(BrokerId(endpoint.id))
            .with_host(endpoint.host)
            .with_port(endpoint.port)
            .with_rack(endpoint.rack)
    });

    if of_topics {
        // Set this for missing topics too, as Kafka does, because kafka-python 2 cannot parse the "unknown" value.
        for topic in &mut topics {
            let name = topic.name.as_ref().map_or("", |name| name.as_str());
            topic.topic_authorized_operations = broker
                .admission
                .allowed_operations(&call.context, Resource::topic(name));
        }
    }

    let mut answer = MetadataResponse::default();
    if of_cluster {
        answer.cluster_authorized_operations = cluster_operations(listener, call);
    }

    answer
        .with_brokers(brokers.collect())
        .with_cluster_id(Some(text(cluster_id(listener))))
        .with_controller_id(BrokerId(controller(listener)))
        .with_topics(topics)
}

/// Handles DescribeCluster.
pub(crate) async fn describe_cluster(
    listener: &ListenerState,
    call: &Call,
    request: DescribeClusterRequest,
) -> DescribeClusterResponse {
    let answer = DescribeClusterResponse::default().with_endpoint_type(request.endpoint_type);
    // Type 1 is brokers. Type 2 is dedicated controllers, which Raftline does not have.
    if request.endpoint_type != 1 {
        let error = if request.endpoint_type == 2 {
            ErrorCode::MismatchedEndpointType
        } else {
            ErrorCode::UnsupportedEndpointType
        };
        let why = "Raftline has no separate controller endpoints, because the controller runs inside the \
            brokers. Request broker endpoints instead";
        return answer
            .with_error_code(error.code())
            .with_error_message(Some(text(why)));
    }

    let liveness = listener.broker.liveness.snapshot();
    let brokers = registered_endpoints(listener).filter_map(|(node, endpoint)| {
        let is_fenced = !liveness.is_advertised(node);
        let broker = DescribeClusterBroker::default()
            .with_broker_id(BrokerId(endpoint.id))
            .with_host(endpoint.host)
            .with_port(endpoint.port)
            .with_rack(endpoint.rack)
            .with_is_fenced(is_fenced);
        (!is_fenced || request.include_fenced_brokers).then_some(broker)
    });

    let answer = match request.include_cluster_authorized_operations {
        true => answer.with_cluster_authorized_operations(cluster_operations(listener, call)),
        false => answer,
    };

    answer
        .with_cluster_id(text(cluster_id(listener)))
        .with_controller_id(BrokerId(controller(listener)))
        .with_brokers(brokers.collect())
}

/// Returns the client's authorised operations on the cluster. As in Kafka, a client that may not describe the cluster
/// gets none.
fn cluster_operations(listener: &ListenerState, call: &Call) -> i32 {
    let broker = &listener.broker;
    let client = &call.context;
    if broker
        .admission
        .may(client, Operation::Describe, Resource::CLUSTER)
    {
        broker
            .admission
            .allowed_operations(client, Resource::CLUSTER)
    } else {
        0
    }
}

async fn describe_requested_topic(
    listener: &ListenerState,
    call: &Call,
    wanted: MetadataRequestTopic,
    is_creation_wanted: bool,
) -> MetadataResponseTopic {
    let version = call.version();
    let Some(name) = wanted.name else {
        if version < LOOKUP_BY_ID_FROM {
            // These versions do not allow a null name in the response either.
            return refused(Some(TopicName(text(""))), ErrorCode::InvalidRequest)
                .with_topic_id(wanted.topic_id);
        }

        let id = TopicId(wanted.topic_id.as_u128());
        return match listener.broker.view.image().topics.get(id) {
            Some(topic) => match listener.require_topic(call, Operation::Describe, &topic.name) {
                Ok(()) => describe(listener, version, topic),
                Err(error) => refused(None, error).with_topic_id(wanted.topic_id),
            },
            None => refused(
                None,
                listener.missing(ErrorCode::UnknownTopicId, ErrorCode::LeaderNotAvailable),
            )
            .with_topic_id(wanted.topic_id),
        };
    };

    if check_topic_name(&name).is_err() {
        return refused(Some(name), ErrorCode::InvalidTopicException);
    }
    if let Err(error) = listener.require_topic(call, Operation::Describe, &name) {
        return refused(Some(name), error);
    }

    match listener
        .broker
        .cluster
        .find_or_create(
            &listener.broker.admission,
            &call.context,
            &name,
            is_creation_wanted,
        )
        .await
    {
        Ok(topic) => describe(listener, version, &topic),
        Err(why) => refused(Some(name), errors::no_topic(why).0),
    }
}

/// Looks up a requested topic by name or id. The caller then waits for a new topic's first leaders, because some
/// clients (rskafka) never ask again about a partition that had no leader at first.
fn named(image: &MetadataImage, wanted: &MetadataRequestTopic) -> Option<Arc<TopicImage>> {
    let found = match &wanted.name {
        Some(name) => image.topics.named(name),
        None => image.topics.get(TopicId(wanted.topic_id.as_u128())),
    };
    found.cloned()
}

fn refused(name: Option<TopicName>, error: ErrorCode) -> MetadataResponseTopic {
    MetadataResponseTopic::default()
        .with_error_code(error.code())
        .with_name(name)
}

fn describe(listener: &ListenerState, version: i16, topic: &TopicImage) -> MetadataResponseTopic {
    let partitions = topic.partitions.iter().zip(0..);
    let liveness = listener.broker.liveness.snapshot();
    let found: Vec<i32> = registered_endpoints(listener)
        .map(|(_, endpoint)| endpoint.id)
        .collect();
    let partitions = partitions.map(|(record, index)| {
        let told = partition(listener, &liveness, record, index);
        if told.leader_id.0 < 0 || found.contains(&told.leader_id.0) {
            return told;
        }

        // The leader has no listener of this name. Use the same codes as Kafka.
        let error = if version >= LISTENER_NOT_FOUND_FROM {
            ErrorCode::ListenerNotFound
        } else {
            ErrorCode::LeaderNotAvailable
        };
        told.with_error_code(error.code())
            .with_leader_id(BrokerId(-1))
    });
    let partitions = partitions.collect();

    MetadataResponseTopic::default()
        .with_name(Some(TopicName(text(topic.name.as_str()))))
        .with_topic_id(uuid(topic.id))
        .with_is_internal(is_internal(&topic.name))
        .with_partitions(partitions)
}

pub(crate) fn partition(
    listener: &ListenerState,
    liveness: &LivenessSnapshot,
    record: &PartitionRecord,
    index: i32,
) -> MetadataResponsePartition {
    let leader = leader_by(listener, liveness, record);
    let leads = |node: &NodeId| node_id(*node) == leader.id;
    let leading = record.replicas.iter().copied().find(leads);
    let ReplicaSets {
        mut in_sync,
        offline,
    } = liveness.replicas(&listener.broker.view, record, leading);

    if liveness.has_unreachable_majority(&record.replicas) {
        // The leader is unreachable from here, so the reachable replicas cannot be in sync with it.
        in_sync.retain(leads);
    }

    let all: Vec<NodeId> = record
        .replicas
        .iter()
        .copied()
        .chain(record.awaited())
        .collect();

    let ids = |nodes: &[NodeId]| {
        nodes
            .iter()
            .map(|node| BrokerId(node_id(*node)))
            .collect::<Vec<_>>()
    };

    let error = if leader.id < 0 {
        ErrorCode::LeaderNotAvailable
    } else {
        ErrorCode::None
    };

    MetadataResponsePartition::default()
        .with_error_code(error.code())
        .with_partition_index(index)
        .with_leader_id(BrokerId(leader.id))
        .with_leader_epoch(leader.epoch)
        .with_replica_nodes(ids(&all))
        .with_isr_nodes(ids(&in_sync))
        .with_offline_replicas(ids(&offline))
}

/// Looks up a topic by name in this broker's metadata.
pub(crate) fn topic(listener: &ListenerState, name: &str) -> Option<Arc<TopicImage>> {
    listener.broker.cluster.topic(name)
}

/// Returns a partition's metadata record, or an error if this broker has no replica of the partition.
pub(crate) fn hosted_partition<'a>(
    listener: &ListenerState,
    topic: Option<&'a TopicImage>,
    index: i32,
) -> Result<&'a PartitionRecord, ErrorCode> {
    let topic =
        topic.ok_or_else(|| listener.missing_partition(ErrorCode::UnknownTopicOrPartition))?;
    listener
        .broker
        .partitions
        .find(topic, index)
        .map_err(|why| match why {
            NotHosted::Unknown => listener.missing_partition(ErrorCode::UnknownTopicOrPartition),
            NotHosted::Elsewhere(_) => ErrorCode::NotLeaderOrFollower,
        })
}

/// Checks the client's leader epoch against this broker's.
pub(crate) fn check_epoch(
    listener: &ListenerState,
    record: &PartitionRecord,
    known: Option<i32>,
) -> Result<(), ErrorCode> {
    let Some(known) = known.and_then(|epoch| u64::try_from(epoch).ok()) else {
        return Ok(());
    };

    listener
        .broker
        .liveness
        .check_term(record, Term(known))
        .map_err(|other| match other {
            TermMismatch::Earlier => ErrorCode::FencedLeaderEpoch,
            TermMismatch::Later => ErrorCode::UnknownLeaderEpoch,
        })
}

/// Returns a partition's leader as far as this broker knows. The id is -1 if there is no leader, or if the leader is
/// not advertised to clients. The epoch never decreases.
pub(crate) fn leader(listener: &ListenerState, record: &PartitionRecord) -> Leader {
    leader_by(listener, &listener.broker.liveness.snapshot(), record)
}

/// Returns the leader to include in an error response as a hint (KIP-951). A client keeps the hint until it sees a
/// later epoch, so the hint names only a broker that is known to lead in this epoch. [`leader`] is less strict: it may
/// name a broker that this broker cannot reach, because clients may still reach it.
pub(crate) fn leader_hint(listener: &ListenerState, record: &PartitionRecord) -> Option<Leader> {
    let (node, term) = listener
        .broker
        .liveness
        .known_leader(&listener.broker.liveness.snapshot(), record);
    node.map(|node| Leader {
        id: node_id(node),
        epoch: epoch(term),
    })
}

fn leader_by(
    listener: &ListenerState,
    liveness: &LivenessSnapshot,
    record: &PartitionRecord,
) -> Leader {
    let (leader, term) = listener.broker.liveness.advertised_leader(liveness, record);
    // Epoch 0 precedes every leader, so a client that knows a later epoch keeps it. An epoch of -1 would make the
    // client forget it (Java's `Metadata.updateLatestMetadata`).
    Leader {
        id: leader.map_or(-1, node_id),
        epoch: epoch(term),
    }
}

/// Returns the endpoints to advertise to clients: those of every broker that is not fenced and has a listener with this
/// listener's name.
pub(crate) fn endpoints(listener: &ListenerState) -> impl Iterator<Item = NodeEndpoint> {
    let liveness = listener.broker.liveness.snapshot();
    let all = registered_endpoints(listener);
    all.filter(move |(node, _)| liveness.is_advertised(*node))
        .map(|(_, endpoint)| endpoint)
}

/// Returns every broker that has a listener with this listener's name, including brokers that are down.
fn registered_endpoints(
    listener: &ListenerState,
) -> impl Iterator<Item = (NodeId, NodeEndpoint)> + use<> {
    let image = listener.broker.view.image();
    let endpoints: Vec<(NodeId, NodeEndpoint)> = image
        .brokers
        .values()
        .filter_map(|record| {
            let (_, kafka) = listener.broker.addresses_of(record);
            let (host, port) = kafka.get(&*listener.name)?.rsplit_once(':')?;
            let endpoint = NodeEndpoint {
                id: node_id(record.node),
                host: text(host.trim_start_matches('[').trim_end_matches(']')),
                port: port.parse::<u16>().ok()?.into(),
                rack: record.rack.clone().map(text),
            };
            Some((record.node, endpoint))
        })
        .collect();

    endpoints.into_iter()
}

/// Returns the controller id to report to clients: the real controller if clients are given its address, and otherwise
/// this broker. Naming any broker works, because every broker forwards admin requests to the controller.
fn controller(listener: &ListenerState) -> i32 {
    let known = listener
        .broker
        .view
        .leader(GroupId::METADATA)
        .and_then(|group| group.leader);
    node_id(
        known
            .filter(|node| listener.broker.liveness.snapshot().is_advertised(*node))
            .unwrap_or(listener.broker.identity.node()),
    )
}

pub(crate) fn cluster_id(listener: &ListenerState) -> String {
    listener
        .broker
        .view
        .image()
        .cluster
        .as_ref()
        .map(|(id, _)| id.to_string())
        .unwrap_or_default()
}

/// Converts a term to a leader epoch. Terms fit in 31 bits in practice: exceeding that would take one election per
/// second for seventy years.
pub(crate) fn epoch(term: Term) -> i32 {
    i32::try_from(term.0).unwrap_or(i32::MAX)
}

/// Converts a Kafka broker id to a node id. A negative id becomes a node id that no broker has.
pub(crate) fn node(broker: &BrokerId) -> NodeId {
    NodeId(u32::try_from(broker.0).unwrap_or(u32::MAX))
}

/// Converts a node id to a Kafka broker id.
pub(crate) fn node_id(node: NodeId) -> i32 {
    i32::try_from(node.0).unwrap_or(i32::MAX)
}

/// Converts a topic id to Kafka's UUID.
pub(crate) fn uuid(id: TopicId) -> Uuid {
    Uuid::from_u128(id.0)
}

/// The first Metadata version whose clients know `LISTENER_NOT_FOUND`.
const LISTENER_NOT_FOUND_FROM: i16 = 6;

/// The first Metadata version that can request a topic by id alone.
const LOOKUP_BY_ID_FROM: i16 = 12;
