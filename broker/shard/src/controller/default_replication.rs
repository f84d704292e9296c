//! Adds replicas to the topics that were created while the cluster had too few brokers, unless somebody chose their
//! replication factor. With one replica, a single lost disk would lose their records.

use super::internal_topics::InternalTopic;
use super::placement::Fitness;
use super::reassignment::{self, find_partition};
use super::situation::Situation;
use crate::image::{MetadataImage, TopicImage};
use crate::topic_configs::defaults::DEFAULT_REPLICATION;
use crate::topic_configs::machines::machine_of;
use alloc::sync::Arc;
use alloc::vec::Vec;
use raftline_proto::ids::{NodeId, PartitionIndex};
use raftline_proto::metadata::{MetadataRecord, PartitionRecord};

/// Returns the records that raise one partition to the default replication factor, or `None` if no partition can gain
/// replicas now. `configured` is that factor before it is capped at the number of brokers.
pub(super) fn next_addition(
    situation: Situation<'_>,
    configured: u32,
) -> Option<Vec<MetadataRecord>> {
    let count = target(situation, configured)?;

    for (topic, index, partition) in short_partitions(situation.image, count) {
        if !partition.is_moving()
            && partition.awaited().next().is_none()
            && let Some(wanted) = extended_replicas(situation, topic, partition, count)
            && let Ok((records, _)) =
                reassignment::place(situation, &topic.name, index, &wanted, None)
        {
            return Some(records);
        }
    }

    None
}

/// Returns whether a partition still needs replicas that the cluster has enough brokers for.
pub(super) fn is_unfinished(situation: Situation<'_>, configured: u32) -> bool {
    target(situation, configured)
        .is_some_and(|count| short_partitions(situation.image, count).next().is_some())
}

/// Returns the record that stops a topic's growth, if a reassignment to `wanted` chooses another replication factor.
pub(super) fn end(
    topic: &TopicImage,
    index: PartitionIndex,
    wanted: &[NodeId],
) -> Option<MetadataRecord> {
    let partition = find_partition(topic, index).ok()?;
    let is_choice = !wanted.is_empty() && wanted.len() != partition.wanted().count();

    (is_choice && topic.has_default_replication).then(|| {
        let mut configs = topic.stored_configs();
        configs.remove(DEFAULT_REPLICATION);
        MetadataRecord::TopicConfigured {
            id: topic.id,
            configs,
        }
    })
}

/// Returns whether a partition can need replicas because of this record.
pub(super) fn is_affected_by(record: &MetadataRecord) -> bool {
    if let MetadataRecord::TopicCreated { name, configs, .. } = record {
        configs.contains_key(DEFAULT_REPLICATION) || InternalTopic::named(name).is_some()
    } else {
        matches!(
            record,
            MetadataRecord::Broker(_) | MetadataRecord::PartitionsAdded { .. }
        )
    }
}

/// Returns the default replication factor, unless the cluster has too few brokers for a useful one.
fn target(situation: Situation<'_>, configured: u32) -> Option<usize> {
    let replication = situation.defaults.replication;
    (replication >= configured.min(FAULT_TOLERANT_REPLICATION)).then_some(replication as usize)
}

/// Returns the partitions that should have `count` replicas, and have fewer.
fn short_partitions(
    image: &MetadataImage,
    count: usize,
) -> impl Iterator<Item = (&TopicImage, PartitionIndex, &PartitionRecord)> {
    let grows = |topic: &&TopicImage| {
        let internal = InternalTopic::named(&topic.name);
        // An operator who pins a partition has chosen its replicas.
        internal.map_or(
            topic.has_default_replication && topic.pinned.is_empty(),
            |it| it.has_configs(&topic.configs),
        )
    };

    image
        .topics
        .iter()
        .map(Arc::as_ref)
        .filter(grows)
        .flat_map(move |topic| {
            (0..)
                .map(PartitionIndex)
                .zip(&topic.partitions)
                .filter(move |(_, partition)| needs_replicas(partition, count))
                .map(move |(index, partition)| (topic, index, partition))
        })
}

/// Returns whether the partition has never been on `count` brokers. One that has been there was reduced by an operator,
/// for example in order to remove a broker.
fn needs_replicas(partition: &PartitionRecord, count: usize) -> bool {
    let former = partition.changes.iter().flat_map(|changes| &changes.former);
    let former_count = former
        .filter(|node| !partition.replicas.contains(node))
        .count();

    partition.replicas.len() + former_count < count
}

/// Extends the partition's replicas to `count`, preferring unused racks, then healthy brokers, then the least loaded.
///
/// A broker that has registered but sent no heartbeat yet qualifies. Otherwise `raftline cluster scale` could see that
/// broker before the new replicas, and plan moves that cancel them.
fn extended_replicas(
    situation: Situation<'_>,
    topic: &TopicImage,
    partition: &PartitionRecord,
    count: usize,
) -> Option<Vec<NodeId>> {
    let image = situation.image;
    let mut wanted = partition.replicas.clone();

    while wanted.len() < count {
        let rank = |node: &NodeId| {
            let in_rack = wanted
                .iter()
                .filter(|other| image.rack(**other) == image.rack(*node));
            (
                in_rack.count(),
                situation.fitness(*node),
                image.topics.replicas_on(*node),
            )
        };
        let best = image
            .brokers
            .keys()
            .copied()
            .filter(|node| !wanted.contains(node) && situation.fitness(*node) != Fitness::Cordoned)
            .filter(|node| image.can_run(*node, machine_of(&topic.configs)))
            .min_by_key(rank)?;

        wanted.push(best);
    }

    Some(wanted)
}

/// The fewest replicas that tolerate a failure. Two are less available than one, because their majority needs both.
pub const FAULT_TOLERANT_REPLICATION: u32 = 3;
