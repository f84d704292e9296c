//! Handles replicas that are lost with a broker's disk (docs/decisions/0020) or corrupt (0021). The partition's Raft
//! group first removes such a replica. Once that membership change is complete, the broker requests a new, empty
//! replica.

use super::reassignment::{changes_of, find_partition, placement_records, with_target_replicas};
use super::situation::{Plan, Situation};
use crate::image::{MetadataImage, TopicImage};
use crate::old_formats::ADDING_REPLICAS_LEVEL;
use crate::topic_configs::machines::machine_of;
use crate::types::{ControllerReply, RebuildStep, Removal, ReplicaFate};
use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use raftline_proto::ids::{NodeId, PartitionIndex};
use raftline_proto::metadata::{MetadataRecord, PartitionRecord};
use raftline_proto::released_texts::ACCEPT_LOSS_OPTION;

/// Plans the next step of replacing a lost or corrupt replica. Does nothing if the broker's request refers to outdated
/// metadata, or if the Raft group needs the replica for its majority.
pub(super) fn rebuild(Situation { image, alive, .. }: Situation<'_>, report: RebuildStep) -> Plan {
    let RebuildStep {
        id,
        index,
        node,
        assignment_epoch,
        fate,
    } = report;
    let records = image.topics.get(id).and_then(|topic| {
        let partition = find_partition(topic, index).ok()?;
        if changes_of(partition).assignment_epoch != assignment_epoch
            || !image.brokers.contains_key(&node)
        {
            return None;
        }

        let mut next = match fate {
            ReplicaFate::Damaged if does_move_block_rebuild(partition, node, alive) => {
                with_replica_leaving(
                    &with_target_replicas(partition, &changes_of(partition).before),
                    node,
                )?
            }
            ReplicaFate::Damaged if needs_for_majority(partition, node) => return None,
            // An outdated replica is still open, so it can help to commit its own removal.
            ReplicaFate::Outdated if !partition.adding().any(|comes| comes == node) => return None,
            ReplicaFate::Damaged | ReplicaFate::Outdated => with_replica_leaving(partition, node)?,
            // The broker asks again when it registers the machine.
            ReplicaFate::Gone if !image.can_run(node, machine_of(&topic.configs)) => return None,
            ReplicaFate::Gone => with_replica_restored(partition, node)?,
        };

        next.changes.as_mut()?.assignment_epoch += 1;
        Some(placement_records(topic, index, next))
    });

    Ok((records.unwrap_or_default(), ControllerReply::Done))
}

/// Returns whether a reassignment must be cancelled so that the corrupt replica on `node` can be rebuilt. Cancelling
/// helps only if the old replica set has a majority without `node`. It is necessary in two cases: the new replica set
/// needs `node` for its majority, or `node` cannot be removed because a broker that is being added is down.
fn does_move_block_rebuild(
    partition: &PartitionRecord,
    node: NodeId,
    alive: &BTreeSet<NodeId>,
) -> bool {
    let Some(changes) = partition.changes.as_deref() else {
        return false;
    };
    let is_plain_move = changes.returning.is_empty() && changes.lost.is_empty();
    let others_are_a_majority = changes.before.contains(&node) && changes.before.len() > 2;
    let waits =
        changes.leaving.contains(&node) && partition.adding().any(|comes| !alive.contains(&comes));
    is_plain_move && others_are_a_majority && (waits || needs_for_majority(partition, node))
}

/// Drops brokers that are `down` from the reassignments that are adding them, if they block the rebuild of another
/// replica. They block it because a rebuild waits for the membership change, which cannot complete without every added
/// replica. The reassignment resumes when those brokers return and request a replica.
pub(super) fn remove_blocking_replicas(
    image: &MetadataImage,
    down: &BTreeSet<NodeId>,
) -> Vec<MetadataRecord> {
    let next = |partition: &PartitionRecord| {
        let changes = partition.changes.as_deref()?;
        let is_given_up = |node: &&NodeId| !partition.wanted().any(|wanted| wanted == **node);
        let waits = |node: &NodeId| changes.lost.contains(node) || !down.contains(node);
        let is_recovered = changes
            .recovery
            .is_some_and(|recovery| recovery.survivor.is_some());
        if is_recovered || !changes.returning.iter().filter(is_given_up).any(waits) {
            return None;
        }

        let mut next = with_replica_leaving(
            partition,
            partition.adding().find(|node| down.contains(node))?,
        )?;
        next.changes.as_mut()?.assignment_epoch += 1;
        Some(next)
    };

    let records = image.topics.iter().flat_map(|topic| {
        let partitions = (0..).map(PartitionIndex).zip(&topic.partitions);
        partitions
            .filter_map(|(index, partition)| {
                Some(placement_records(topic, index, next(partition)?))
            })
            .flatten()
    });
    records.take(REMOVALS_PER_ENTRY_MAX).collect()
}

/// Returns the partition with the replica on `node` marked as leaving. As in any reassignment, its files stay until the
/// Raft group has completed its removal.
fn with_replica_leaving(partition: &PartitionRecord, node: NodeId) -> Option<PartitionRecord> {
    let wanted: Vec<NodeId> = partition.wanted().collect();
    let others = wanted.iter().copied().filter(|other| *other != node);
    let sound: Vec<NodeId> = others.chain(stand_in(partition, node)).collect();
    if !wanted.contains(&node) || sound.is_empty() {
        return None;
    }

    let mut next = with_target_replicas(partition, &sound);
    let changes = next.changes.as_mut()?;
    if changes.returning.is_empty() {
        changes.returning = wanted;
    }
    Some(next)
}

/// Chooses an old replica to keep while the replica on `node`, which a reassignment is adding, is rebuilt. Returns
/// `None` if no reassignment is adding `node`. Without the kept replica, the reassignment would end with one copy fewer
/// than it began with.
fn stand_in(partition: &PartitionRecord, node: NodeId) -> Option<NodeId> {
    let changes = partition
        .changes
        .as_deref()
        .filter(|_| partition.adding().any(|comes| comes == node))?;
    let is_sound = |other: &NodeId| {
        changes.before.contains(other)
            && !changes.returning.contains(other)
            && !changes.witnesses.contains(other)
    };
    changes.leaving.iter().copied().find(is_sound)
}

/// Returns the partition without its lost replica on `node`, or `None` if it has no replica there.
pub(super) fn without_lost_replica(
    partition: &PartitionRecord,
    node: NodeId,
    feature_level: u32,
) -> Option<PartitionRecord> {
    let replicas: Vec<NodeId> = partition
        .replicas
        .iter()
        .copied()
        .filter(|held| *held != node)
        .collect();
    if replicas.len() == partition.replicas.len() {
        return None;
    }

    let mut changes = changes_of(partition);
    if replicas.is_empty() {
        // The broker's next replica waits for an unsafe recovery, which starts a new epoch in which the lost offsets
        // are reused.
        if let Err(place) = changes.former.binary_search(&node) {
            changes.former.insert(place, node);
        }
        return Some(PartitionRecord {
            changes: Some(Box::new(changes)),
            ..partition.clone()
        });
    }

    if changes.returning.is_empty() && partition.wanted().any(|wanted| wanted == node) {
        changes.returning = partition.wanted().collect();
    }

    let stays = stand_in(partition, node).filter(|_| feature_level >= ADDING_REPLICAS_LEVEL);
    changes
        .leaving
        .retain(|leaves| *leaves != node && Some(*leaves) != stays);

    if changes.leaving.len() == replicas.len() {
        // Only the leaving replicas remain, so they must stay.
        changes.leaving.clear();
    }
    changes.before.retain(|was| *was != node);

    if changes.before.is_empty() {
        changes.before.clone_from(&replicas);
    }
    changes.lost.push(node);
    changes.assignment_epoch += 1;

    Some(PartitionRecord {
        group: partition.group,
        replicas,
        changes: Some(Box::new(changes)),
    })
}

/// Returns the partition with a new, empty replica on `node`, at the position in the replica list that its old replica
/// had. Returns `None` if the partition is not waiting for that broker.
fn with_replica_restored(partition: &PartitionRecord, node: NodeId) -> Option<PartitionRecord> {
    if !partition.may_rebuild_on(node) {
        return None;
    }

    let returning = changes_of(partition).returning;
    let is_there = |other: &NodeId| *other == node || partition.replicas.contains(other);
    let stand_ins = partition
        .replicas
        .iter()
        .copied()
        .filter(|other| !returning.contains(other));
    let wanted: Vec<NodeId> = returning
        .iter()
        .copied()
        .filter(is_there)
        .chain(stand_ins)
        .take(returning.len())
        .collect();

    Some(with_target_replicas(partition, &wanted))
}

/// Returns the topic with `change` applied to its partitions, or `None` if no partition changes.
pub(super) fn changed(
    topic: &TopicImage,
    change: impl Fn(&PartitionRecord) -> Option<PartitionRecord>,
) -> Option<Arc<TopicImage>> {
    let changed: Vec<Option<PartitionRecord>> = topic.partitions.iter().map(change).collect();
    if changed.iter().all(Option::is_none) {
        return None;
    }

    let both = changed.into_iter().zip(&topic.partitions);
    let partitions = both
        .map(|(changed, before)| changed.unwrap_or_else(|| before.clone()))
        .collect();

    Some(Arc::new(TopicImage {
        partitions,
        ..topic.clone()
    }))
}

/// Returns whether the partition's Raft group would lose its majority without the replica on `node`.
fn needs_for_majority(partition: &PartitionRecord, node: NodeId) -> bool {
    let changes = partition.changes.as_deref();
    let before = changes.map_or(&[][..], |changes| &changes.before);
    let lost = changes.map_or(&[][..], |changes| &changes.lost);
    let wanted: Vec<NodeId> = partition.wanted().chain(lost.iter().copied()).collect();
    let before: Vec<NodeId> = before.iter().chain(lost).copied().collect();

    // During a reassignment, either set may be the current voters.
    partition.replicas.contains(&node)
        && [wanted, before].iter().any(|voters| {
            let left = voters
                .iter()
                .filter(|voter| **voter != node && !lost.contains(voter))
                .count();
            voters.contains(&node) && left * 2 <= voters.len()
        })
}

/// Returns an error message if removing the broker's replicas would leave a partition without a majority, or without
/// any copy.
pub(super) fn why_needed(image: &MetadataImage, node: NodeId, removal: Removal) -> Option<String> {
    let coming = partition_names(image, |partition| {
        partition.adding().any(|comes| comes == node) && needs_for_majority(partition, node)
    });
    if !coming.is_empty() {
        return Some(format!(
            "the partitions {coming} are being moved to the broker, and could lose their majority without \
             it. Run `raftline cluster cancel {node}` to cancel the moves to and from that broker. If it \
             refuses to cancel a move, wait for that move to finish"
        ));
    }

    let stuck = partition_names(image, |partition| {
        partition.replicas != [node] && needs_for_majority(partition, node)
    });
    if !stuck.is_empty() {
        return Some(format!(
            "without it, too few replicas of {stuck} would remain to form a majority. If broker {node} \
             still has its data directory, start that broker instead. Otherwise run `raftline partition \
             recover`, and then try again"
        ));
    }

    let alone = partition_names(image, |partition| partition.replicas == [node]);
    (!alone.is_empty() && removal != Removal::LostWithRecords).then(|| {
        format!(
            "the broker has the only copy of {alone}. Start it with its data directory, or accept the loss \
             of these records with `raftline cluster replace {node} {ACCEPT_LOSS_OPTION}`"
        )
    })
}

/// Returns an error message if a replicated partition on this broker has no leader on another broker, according to
/// `is_led`. Only such a leader proves that no record would be lost. A surviving majority alone may lack acknowledged
/// records, if it includes a witness (which stores no records) or a replica that lost its log.
#[must_use]
pub fn why_irreplaceable(
    image: &MetadataImage,
    node: NodeId,
    is_led: impl Fn(&PartitionRecord) -> bool,
) -> Option<String> {
    let unled = partition_names(image, |it| {
        it.replicas.len() > 1 && it.replicas.contains(&node) && !is_led(it)
    });
    (!unled.is_empty()).then(|| {
        format!(
            "no other broker leads {unled}, so broker {node} may hold the only copy of their latest \
             records. Start the brokers that are down. If that is not possible, run `raftline partition \
             recover` first"
        )
    })
}

/// Lists the names of the first few partitions that satisfy `is_so`.
fn partition_names(image: &MetadataImage, is_so: impl Fn(&PartitionRecord) -> bool) -> String {
    let partitions = image.topics.iter().flat_map(|topic| {
        topic
            .partitions
            .iter()
            .enumerate()
            .map(move |it| (topic, it))
    });
    let found = partitions
        .filter(|(_, (_, partition))| is_so(partition))
        .take(NAMED_MAX);

    found
        .map(|(topic, (index, _))| format!("{}/{index}", topic.name))
        .collect::<Vec<_>>()
        .join(", ")
}

/// The maximum number of partitions listed in an error message.
const NAMED_MAX: usize = 5;

/// The maximum number of replicas that one metadata entry removes from reassignments in order to unblock rebuilds.
const REMOVALS_PER_ENTRY_MAX: usize = 64;
