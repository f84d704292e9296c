//! The text below the charts in the detail view of `raftline top`.

use crate::support::output::{self, table};
use raftline_client::descriptions::{ClusterMetadata, PartitionInfo};
use raftline_client::{Admin, AdminError, StartAt, TopicPartition};
use raftline_collections::Order;
use raftline_proto::ids::PartitionIndex;

/// Describes a broker's addresses and replicas.
pub(super) fn broker(cluster: &ClusterMetadata, name: &str) -> String {
    let Some(broker) = cluster
        .brokers
        .iter()
        .find(|broker| broker.node.to_string() == name)
    else {
        return String::new();
    };

    let rows = cluster.topics.iter().filter_map(|topic| {
        let hosted = || {
            topic
                .partitions
                .iter()
                .filter(|it| it.replicas.contains(&broker.node))
        };
        let led = hosted()
            .filter(|it| it.leader_node == Some(broker.node))
            .count();
        let lagging = hosted()
            .filter(|it| !it.in_sync.contains(&broker.node))
            .count();

        hosted().next().map(|_| {
            vec![
                topic.name.clone(),
                hosted().count().to_string(),
                led.to_string(),
                lagging.to_string(),
            ]
        })
    });

    format!(
        "gRPC {}, Kafka {}, rack {}\n\n{}",
        broker.grpc_address,
        broker.kafka_address.as_deref().unwrap_or("-"),
        broker.rack.as_deref().unwrap_or("-"),
        table(
            &["TOPIC", ">REPLICAS", ">LEADS", ">OUT OF SYNC"],
            &rows.collect::<Vec<_>>()
        )
    )
}

/// Describes the placement of a topic's partitions.
pub(super) fn topic(cluster: &ClusterMetadata, name: &str) -> String {
    let row = |it: &PartitionInfo| {
        vec![
            it.partition.to_string(),
            output::node(it.leader_node),
            output::nodes(&it.replicas),
            output::nodes(&it.in_sync),
        ]
    };

    let partitions = cluster
        .topics
        .iter()
        .filter(|topic| topic.name == name)
        .flat_map(|topic| &topic.partitions);

    table(
        &[">PARTITION", ">LEADER", "REPLICAS", "IN SYNC"],
        &partitions.map(row).collect::<Vec<_>>(),
    )
}

/// Describes a group's lag in each partition, starting with the largest.
pub(super) async fn group(admin: &Admin, name: &str) -> Result<String, AdminError> {
    let committed = admin.committed_offsets(name, &[]).await?.into_iter();
    let (partitions, offsets): (Vec<_>, Vec<_>) = committed
        .filter_map(|it| {
            Some((
                TopicPartition::new(it.topic, PartitionIndex(it.partition)),
                it.offset?,
            ))
        })
        .unzip();
    let ends = admin.list_offsets(&partitions, StartAt::End).await?;

    let mut rows = Vec::new();
    for ((partition, offset), end) in partitions.iter().zip(offsets).zip(ends) {
        let lag = end.get().saturating_sub(offset);
        rows.push((
            lag,
            vec![
                partition.to_string(),
                offset.to_string(),
                end.to_string(),
                output::count(lag),
            ],
        ));
    }

    rows.order_by_key(|(lag, _)| std::cmp::Reverse(*lag));
    let rows: Vec<_> = rows.into_iter().map(|(_, row)| row).collect();
    Ok(table(&["PARTITION", ">COMMITTED", ">END", ">LAG"], &rows))
}
