//! Adds replicas to the internal topics that were created while the cluster had too few brokers. No user chose their
//! replication factor, and with one replica a single lost disk would lose committed offsets and transactions.

use super::internal_topics::INTERNAL_TOPICS;
use super::placement::Fitness;
use super::reassignment;
use super::situation::Situation;
use alloc::vec::Vec;
use raftline_proto::ids::{NodeId, PartitionIndex};
use raftline_proto::metadata::{MetadataRecord, PartitionRecord};

/// Returns the records that raise one internal partition to the default replication factor, or `None` if no partition
/// can gain replicas now. `configured` is that factor before it is capped at the number of brokers.
pub(super) fn next_addition(
    situation: Situation<'_>,
    configured: u32,
) -> Option<Vec<MetadataRecord>> {
    let replication = situation.defaults.replication;
    if replication < configured.min(FAULT_TOLERANT_REPLICATION) {
        return None;
    }

    let count = replication as usize;
    for internal in INTERNAL_TOPICS {
        let Some(topic) = situation.image.topics.named(internal.name) else {
            continue;
        };

        for (index, partition) in (0..).map(PartitionIndex).zip(&topic.partitions) {
            if needs_replicas(partition, count)
                && internal.has_configs(&topic.configs)
                && let Some(wanted) = extended_replicas(situation, partition, count)
                && let Ok((records, _)) =
                    reassignment::place(situation, &topic.name, index, &wanted, None)
            {
                return Some(records);
            }
        }
    }

    None
}

/// Returns whether the partition is idle, and has never been on `count` brokers. One that has been there was reduced by
/// an operator, for example in order to remove a broker.
fn needs_replicas(partition: &PartitionRecord, count: usize) -> bool {
    let former = partition.changes.iter().flat_map(|changes| &changes.former);
    let former_count = former
        .filter(|node| !partition.replicas.contains(node))
        .count();

    partition.replicas.len() + former_count < count
        && !partition.is_moving()
        && partition.awaited().next().is_none()
}

/// Extends the partition's replicas to `count`, preferring unused racks, then healthy brokers, then the least loaded.
///
/// A broker that has registered but sent no heartbeat yet qualifies. Otherwise `raftline cluster scale` could see that
/// broker before the new replicas, and plan moves that cancel them.
fn extended_replicas(
    situation: Situation<'_>,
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
            .min_by_key(rank)?;

        wanted.push(best);
    }

    Some(wanted)
}

/// The fewest replicas that tolerate a failure. Two are less available than one, because their majority needs both.
const FAULT_TOLERANT_REPLICATION: u32 = 3;
