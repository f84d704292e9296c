//! The partitions' destinations and possible hosts, as the metadata shows them.

use crate::support::partitions::{destination, is_moving};
use raftline_client::descriptions::{ClusterMetadata, PartitionInfo, TopicInfo};
use raftline_collections::CollectOrdered;
use raftline_shard::topic_configs::machines::machine_of;
use std::collections::BTreeSet;

/// A partition and the replicas that it should have, with the preferred leader first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment {
    pub topic: String,
    pub partition: u32,
    pub replicas: Vec<u32>,
}

impl Assignment {
    fn of(topic: &TopicInfo, found: &PartitionInfo) -> Self {
        Self {
            topic: topic.name.clone(),
            partition: found.partition,
            replicas: destination(found),
        }
    }

    /// Returns the destination replicas of each of the topic's partitions that is being reassigned. A partition that is
    /// only replacing a lost replica on the same broker is left out.
    pub fn unfinished(metadata: &ClusterMetadata, name: &str) -> impl Iterator<Item = Self> {
        let is_moved = |found: &&PartitionInfo| {
            let target = destination(found);
            is_moving(found)
                && found.awaited.is_empty()
                && found.removing.iter().all(|node| !target.contains(node))
        };

        let topics = metadata
            .topics
            .iter()
            .filter(move |topic| topic.name == name);

        topics.flat_map(move |topic| {
            topic
                .partitions
                .iter()
                .filter(is_moved)
                .map(move |found| Self::of(topic, found))
        })
    }

    /// Returns the partitions that still have a replica on this broker but are moving off it.
    pub fn leaving(metadata: &ClusterMetadata, node: u32) -> impl Iterator<Item = Self> {
        metadata.topics.iter().flat_map(move |topic| {
            let held = topic
                .partitions
                .iter()
                .filter(move |found| found.replicas.contains(&node));
            held.map(|found| Self::of(topic, found))
                .filter(move |placed| !placed.replicas.contains(&node))
        })
    }
}

/// Returns the brokers that have the topic's state machine, or `None` if the topic has no machine.
pub(super) fn machine_hosts(
    metadata: &ClusterMetadata,
    topic: &TopicInfo,
) -> Option<BTreeSet<u32>> {
    let machine = machine_of(&topic.configs)?;
    let hosts = metadata
        .brokers
        .iter()
        .filter(|broker| broker.machines.iter().any(|name| name == machine));

    Some(hosts.map(|broker| broker.node).collect_set())
}
