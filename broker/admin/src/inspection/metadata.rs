//! Describes the brokers and topics from this broker's copy of the metadata, and from the leaders that it knows of.
//! Callers apply a client's permissions.

use raftline_proto::api::{BrokerInfo, MetadataReply, PartitionInfo, TopicInfo};
use raftline_proto::ids::{GroupId, PartitionIndex};
use raftline_proto::metadata::PLAINTEXT;
use raftline_services::broker::Broker;
use raftline_services::replicas::replicas;
use raftline_shard::controller::broker_configs::{is_cordoned, leader_priority};
use raftline_shard::image::TopicImage;

/// Describes the cluster and its brokers, with the given topics. `applied` and `freshness` are not set.
pub fn cluster(broker: &Broker, topics: Vec<TopicInfo>) -> MetadataReply {
    let image = broker.view.image();
    let alive = broker.view.alive();
    let own = broker.identity.node();
    let voters = image
        .metadata_voters
        .as_ref()
        .map_or_else(|| broker.identity.members(), |now| now.voters.clone());
    let brokers = image.brokers.values().map(|record| {
        let (grpc, kafka) = broker.addresses_of(record);

        BrokerInfo {
            node: record.node.0,
            grpc_address: grpc.to_owned(),
            incarnation: record.incarnation.to_string(),
            alive: record.node == own || alive.contains(&record.node),
            kafka_address: kafka
                .get(PLAINTEXT)
                .or_else(|| kafka.values().next())
                .cloned(),
            kafka_listeners: kafka.clone(),
            rack: record.rack.clone(),
            cordoned: is_cordoned(&image, record.node),
            leader_priority: Some(leader_priority(&image, record.node)),
            voter: voters.contains(&record.node),
            machines: record.machines.iter().cloned().collect(),
        }
    });

    let controller = broker.view.leader(GroupId::METADATA);
    let cluster_id = image.cluster.as_ref().map(|(id, _)| id.to_string());
    MetadataReply {
        cluster_id: cluster_id.unwrap_or_default(),
        cluster_name: broker.identity.cluster_name(),
        brokers: brokers.collect(),
        topics,
        coordinator_node: controller.and_then(|known| known.leader).map(|node| node.0),
        answering_node: own.0,
        ..MetadataReply::default()
    }
}

/// Describes a topic and its partitions, without its configs.
pub fn topic(broker: &Broker, topic: &TopicImage) -> TopicInfo {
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
            change: record
                .changes
                .as_ref()
                .map_or(0, |changes| changes.assignment_epoch),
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

    TopicInfo {
        name: topic.name.clone(),
        id: topic.id.to_string(),
        partitions: partitions.collect(),
        ..TopicInfo::default()
    }
}
