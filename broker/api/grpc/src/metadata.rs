//! The Metadata and DescribeTopic handlers. They answer from this broker's copy of the cluster metadata, and from the
//! partition leaders that it knows of.

use super::consistency::await_consistency;
use super::{Broker, errors, find_topic};
use crate::limits;
use raftline_admin::table::Call;
use raftline_proto::access::{Operation, Resource};
use raftline_proto::api::{
    BrokerInfo, ConfigEntry, DescribeTopicReply, DescribeTopicRequest, Error, ErrorCode,
    MetadataReply, MetadataRequest, PartitionInfo, TopicInfo,
};
use raftline_proto::ids::{GroupId, PartitionIndex};
use raftline_proto::metadata::PLAINTEXT;
use raftline_services::replicas::replicas;
use raftline_services::request::RequestContext;
use raftline_shard::controller::broker_configs::{is_cordoned, leader_priority};
use raftline_shard::controller::topic_names::check_topic_name;
use raftline_shard::image::TopicImage;
use raftline_shard::topic_configs::{CONFIG_KEYS, effective};
use std::collections::HashSet;
use tonic::Status;

/// Serves a Metadata request. Missing topics are created first, if the client asks for that and is allowed to.
pub(crate) async fn metadata(
    broker: &Broker,
    context: &RequestContext,
    request: MetadataRequest,
) -> Result<MetadataReply, Status> {
    broker.view.current().await;
    let freshness =
        await_consistency(broker, GroupId::COORDINATOR, request.consistency).await.map_err(|_| {
            Status::unavailable(
                "this broker could not confirm with the metadata quorum that its metadata is current. Try \
     again or use another broker. To accept metadata that may be stale, request CONSISTENCY_LOCAL",
            )
        })?;

    let applied = broker.view.image().applied.0;
    let mut topics = Vec::new();
    if request.topics.is_empty() {
        topics.extend(
            broker
                .view
                .image()
                .topics
                .iter()
                .filter(|topic| broker.admission.may_see_topic(context, &topic.name))
                .map(|topic| topic_info(broker, context, topic)),
        );

        topics.sort_by(|left, right| left.name.cmp(&right.name));
    }

    let too_many = request.topics.len() > limits::METADATA_TOPICS_MAX;
    let mut seen = HashSet::new();
    for name in request.topics {
        if !seen.insert(name.clone()) {
            continue;
        }

        let found = if too_many {
            Err(too_many_topics())
        } else if check_topic_name(&name).is_ok()
            && let Err(denial) =
                broker
                    .admission
                    .require(context, Operation::Describe, Resource::topic(&name))
        {
            Err(errors::not_authorized(denial))
        } else {
            let found = broker
                .cluster
                .find_or_create(&broker.admission, context, &name, request.auto_create)
                .await;
            found
                .map(|topic| topic_info(broker, context, &topic))
                .map_err(|why| errors::no_topic(&name, why))
        };

        topics.push(found.unwrap_or_else(|error| TopicInfo {
            name,
            error: Some(error),
            ..TopicInfo::default()
        }));

        if too_many {
            break;
        }
    }

    let image = broker.view.image();
    let alive = broker.view.alive();
    let own = broker.identity.node();
    let voters = image
        .metadata_voters
        .as_ref()
        .map_or_else(|| broker.identity.members(), |now| now.voters.clone());
    let brokers = image.brokers.values().map(|record| BrokerInfo {
        node: record.node.0,
        grpc_address: record.grpc_address.clone(),
        incarnation: record.incarnation.to_string(),
        alive: record.node == own || alive.contains(&record.node),
        kafka_address: record
            .kafka
            .get(PLAINTEXT)
            .or_else(|| record.kafka.values().next())
            .cloned(),
        kafka_listeners: record.kafka.clone(),
        rack: record.rack.clone(),
        cordoned: is_cordoned(&image, record.node),
        leader_priority: Some(leader_priority(&image, record.node)),
        voter: voters.contains(&record.node),
        machines: record.machines.iter().cloned().collect(),
    });

    Ok(MetadataReply {
        applied,
        freshness: freshness.into(),
        cluster_id: image
            .cluster
            .as_ref()
            .map(|(id, _)| id.to_string())
            .unwrap_or_default(),
        cluster_name: broker.identity.cluster_name(),
        brokers: brokers.collect(),
        topics,
        coordinator_node: broker
            .view
            .leader(GroupId::COORDINATOR)
            .and_then(|leader| leader.leader)
            .map(|node| node.0),
        answering_node: own.0,
    })
}

/// Describes a topic and each of its configs, with the default value and documentation.
pub(crate) async fn describe_topic(
    Call {
        broker, context, ..
    }: Call<'_>,
    request: DescribeTopicRequest,
) -> DescribeTopicReply {
    let topic = match find_topic(broker, &request.name) {
        Ok(topic) => topic,
        Err(error) => {
            return DescribeTopicReply {
                error: Some(error),
                ..DescribeTopicReply::default()
            };
        }
    };
    let is_shown = shown_configs(broker, context, &topic);
    let configs = CONFIG_KEYS
        .iter()
        .filter(|key| is_shown(key.name))
        .map(|key| ConfigEntry {
            name: key.name.to_owned(),
            value: effective(key, &topic.configs, topic.replication()),
            default_value: broker.cluster.reset_value(&topic, key),
            is_default: !topic.has_own_config(key.name),
            documentation: key.documentation.to_owned(),
        });

    DescribeTopicReply {
        topic: Some(topic_info(broker, context, &topic)),
        configs: configs.collect(),
        link: topic.linked_by().map(str::to_owned),
        error: None,
    }
}

fn topic_info(broker: &Broker, context: &RequestContext, topic: &TopicImage) -> TopicInfo {
    let own = broker.identity.node();
    let alive = broker.view.alive();
    let partitions = topic.partitions.iter().zip(0..).map(|(record, partition)| {
        let known = broker.view.leader(record.group);
        let leader = known.and_then(|group| group.leader);

        // Operators see a replica as in sync only if this broker has evidence, so a leader that seems down is ignored.
        let heard = leader.filter(|node| *node == own || alive.contains(node));
        let in_sync = replicas(&broker.view, (own, &alive), record, heard).in_sync;
        PartitionInfo {
            partition,
            group: record.group.0,
            replicas: record
                .replicas
                .iter()
                .copied()
                .chain(record.awaited())
                .map(|node| node.0)
                .collect(),
            leader_node: leader.map(|node| node.0),
            term: known.map_or(0, |group| group.term.0),
            in_sync: in_sync.into_iter().map(|node| node.0).collect(),
            change: record.changes.as_ref().map_or(0, |changes| changes.wish),
            witnesses: record.witnesses().iter().map(|node| node.0).collect(),
            pinned: topic.pinned.contains(&PartitionIndex(partition)),
            destination: record
                .destination()
                .into_iter()
                .map(|node| node.0)
                .collect(),
            adding: record.reported_adding().map(|node| node.0).collect(),
            removing: record.reported_removing().map(|node| node.0).collect(),
            awaited: record.awaited().map(|node| node.0).collect(),
        }
    });

    let mut configs = topic.configs.clone();
    let is_shown = shown_configs(broker, context, topic);
    configs.retain(|name, _| is_shown(name));
    TopicInfo {
        name: topic.name.clone(),
        id: topic.id.to_string(),
        partitions: partitions.collect(),
        error: None,
        configs,
    }
}

/// Returns a filter for the configs that the client may see. Without `DescribeConfigs`, that is only
/// `max.message.bytes`, which every producer needs.
fn shown_configs(
    broker: &Broker,
    context: &RequestContext,
    topic: &TopicImage,
) -> impl Fn(&str) -> bool {
    let shows_all = broker.admission.may(
        context,
        Operation::DescribeConfigs,
        Resource::topic(&topic.name),
    );
    move |name| shows_all || name == "max.message.bytes"
}

fn too_many_topics() -> Error {
    let max = limits::METADATA_TOPICS_MAX;
    errors::error(
        ErrorCode::LimitExceeded,
        format!(
            "the request names more than {max} topics: split it, or name no topics to get all of them"
        ),
    )
}
