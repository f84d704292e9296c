//! Replicas that are lost with a broker's disk (docs/decisions/0020): the group goes on without them, and once it has settled so, the
//! broker gets new ones, as if it had never had any.

use super::moves::{changes_of, placed};
use crate::image::{MetadataImage, TopicImage};
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use raftline_proto::ids::{NodeId, PartitionIndex};
use raftline_proto::metadata::{BrokerRecord, PartitionRecord};

/// The partition without its replica on this broker, which is lost; `None` if it has none there, or no other.
pub(super) fn without(partition: &PartitionRecord, node: NodeId) -> Option<PartitionRecord> {
    let replicas: Vec<NodeId> = partition.replicas.iter().copied().filter(|held| *held != node).collect();
    if replicas.len() == partition.replicas.len() || replicas.is_empty() {
        return None;
    }
    let mut changes = changes_of(partition);
    if changes.returning.is_empty() && partition.wanted().any(|wanted| wanted == node) {
        changes.returning = partition.wanted().collect();
    }
    changes.leaving.retain(|leaves| *leaves != node);
    if changes.leaving.len() == replicas.len() {
        // Nobody else has a copy yet.
        changes.leaving.clear();
    }
    changes.before.retain(|was| *was != node);
    if changes.before.is_empty() {
        changes.before.clone_from(&replicas);
    }
    changes.lost.push(node);
    changes.wish += 1;
    Some(PartitionRecord { group: partition.group, replicas, changes: Some(Box::new(changes)) })
}

/// The partition with replicas where it had lost some, on those of these brokers that are back; `None` if there is nothing to do, or
/// not yet.
pub(super) fn returned(
    partition: &PartitionRecord,
    brokers: &BTreeMap<NodeId, BrokerRecord>,
) -> Option<PartitionRecord> {
    let changes = partition.changes.as_deref()?;
    if partition.is_moving() || changes.returning.is_empty() {
        return None;
    }
    let is_there = |node: &NodeId| partition.replicas.contains(node) || brokers.contains_key(node);
    let wanted: Vec<NodeId> = changes.returning.iter().copied().filter(is_there).collect();
    if wanted == partition.replicas {
        return None;
    }
    let mut back = placed(partition, &wanted);
    if let Some(changes) = &mut back.changes {
        changes.wish += 1;
        if changes.returning.len() == wanted.len() {
            changes.returning.clear();
        }
    }
    Some(back)
}

/// Changes those partitions of the topic that `change` has something for; `None` if it has nothing.
pub(super) fn changed(
    topic: &TopicImage,
    change: impl Fn(&PartitionRecord) -> Option<PartitionRecord>,
) -> Option<Arc<TopicImage>> {
    let changed: Vec<Option<PartitionRecord>> = topic.partitions.iter().map(change).collect();
    if changed.iter().all(Option::is_none) {
        return None;
    }
    let both = changed.into_iter().zip(&topic.partitions);
    let partitions = both.map(|(changed, before)| changed.unwrap_or_else(|| before.clone())).collect();
    Some(Arc::new(TopicImage { partitions, ..topic.clone() }))
}

/// Partitions whose groups could decide nothing any more without this broker: a few of their names.
pub(super) fn stuck_without(image: &MetadataImage, node: NodeId) -> Vec<String> {
    let is_stuck = |partition: &PartitionRecord| {
        let changes = partition.changes.as_deref();
        let before = changes.map_or(&[][..], |changes| &changes.before);
        let lost = changes.map_or(&[][..], |changes| &changes.lost);
        let wanted: Vec<NodeId> = partition.wanted().chain(lost.iter().copied()).collect();
        let before: Vec<NodeId> = before.iter().chain(lost).copied().collect();
        // Whichever of these vote by now.
        partition.replicas.contains(&node)
            && [wanted, before].iter().any(|voters| {
                let left = voters.iter().filter(|voter| **voter != node && !lost.contains(voter)).count();
                voters.contains(&node) && left * 2 <= voters.len()
            })
    };
    let of_topic = |topic: &Arc<TopicImage>| {
        let partitions = (0..).map(PartitionIndex).zip(&topic.partitions);
        let stuck = partitions.filter(|(_, partition)| is_stuck(partition));
        stuck.map(|(index, _)| format!("{}/{index}", topic.name)).collect::<Vec<_>>()
    };
    image.topics.iter().flat_map(of_topic).take(NAMED_MAX).collect()
}

/// So many partitions are named in a refusal.
const NAMED_MAX: usize = 5;
