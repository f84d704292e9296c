//! Validates a change with the controller's own planner, on a model of the cluster. The gRPC API has no
//! requests that only validate.

use crate::topic_files::cluster_state::{ClusterState, TopicState};
use raftline_collections::CollectOrdered;
use raftline_proto::ids::{GroupId, Incarnation, NodeId, TopicId};
use raftline_proto::metadata::{BrokerRecord, PartitionRecord};
use raftline_shard::config::TopicDefaults;
use raftline_shard::controller::plan::plan;
use raftline_shard::controller::situation::{Quorum, Situation};
use raftline_shard::image::{MetadataImage, TopicImage};
use raftline_shard::limits::FEATURE_LEVEL_MAX;
use raftline_shard::topic_configs::defaults::synonym_of;
use raftline_shard::types::{ControllerCommand, ControllerError};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Returns the error with which the controller would reject a command. The model has only the topic named `topic`.
pub(super) fn check(
    cluster: &ClusterState,
    topic: Option<&str>,
    command: &ControllerCommand,
) -> Result<(), ControllerError> {
    let alive: BTreeSet<NodeId> = (1..=cluster.brokers).map(NodeId).collect_set();
    let mut image = MetadataImage {
        feature_level: FEATURE_LEVEL_MAX,
        brokers: Arc::new(
            alive
                .iter()
                .map(|node| (*node, broker(*node)))
                .collect_map(),
        ),
        ..MetadataImage::default()
    };

    if let Some(name) = topic
        && let Some(topic) = cluster.topics.get(name)
    {
        add_topic(&mut image, name, topic);
    }

    let situation = Situation {
        image: &image,
        alive: &alive,
        conditions: &BTreeMap::new(),
        defaults: TopicDefaults {
            partitions: 1,
            replication: default_replicas(cluster),
        },
        quorum: Quorum::default(),
    };

    plan(situation, command).map(drop)
}

/// Returns the replication factor of a new topic, unless the brokers have an option for it.
pub(super) fn default_replicas(cluster: &ClusterState) -> u32 {
    cluster.brokers.min(TopicDefaults::default().replication)
}

fn broker(node: NodeId) -> BrokerRecord {
    BrokerRecord {
        node,
        incarnation: Incarnation::default(),
        grpc_address: String::new(),
        kafka: BTreeMap::new(),
        rack: None,
        machines: BTreeSet::new(),
    }
}

fn add_topic(image: &mut MetadataImage, name: &str, topic: &TopicState) {
    // The controller has stricter rules for a topic's own values than for inherited ones.
    let mut own = BTreeMap::new();
    let mut inherited = BTreeMap::new();
    for config in &topic.configs {
        if !config.is_default {
            own.insert(config.name.clone(), config.value.clone());
        } else if let Some(synonym) = synonym_of(&config.name) {
            inherited.insert(synonym.to_owned(), config.value.clone());
        }
    }

    let partitions = (1..=topic.partitions).map(|group| PartitionRecord {
        group: GroupId(u64::from(group)),
        replicas: (1..=topic.replicas).map(NodeId).collect(),
        changes: None,
    });

    let modelled = TopicImage::new(TopicId(1), name.to_owned(), partitions.collect(), own);
    image
        .topics
        .insert(Arc::new(modelled.with_defaults(&inherited)));
    image.topic_defaults = Arc::new(inherited);
    image.next_group = GroupId(u64::from(topic.partitions) + 1);
}
