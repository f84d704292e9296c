//! Plans a cluster from a backup in the bucket, which has the metadata and one cut per partition.

use super::{
    Restore, RestoreError, RestoredPartition, inherited, should_regain_replicas, skip_lost_terms,
};
use raftline_collections::{CollectOrdered, Order};
use raftline_proto::ids::{ClusterId, GroupId, NodeId, Offset, Term};
use raftline_proto::link_state::LinkState;
use raftline_proto::manifest::Manifest;
use raftline_proto::metadata::{HistoryStamp, PartitionRecord, ReplicaChanges, Setback};
use raftline_shard::image::{MetadataImage, TopicImage};
use raftline_shard::topic_configs::machines::machine_of;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

/// The contents of one restored partition, apart from its batches.
#[derive(Clone, Debug, Default)]
pub struct Cut {
    pub offsets: Range<Offset>,
    /// The highest term of the old leader and its manifest.
    pub term: Term,
    pub link: Option<LinkState>,
    /// The rows that stay in the bucket. [`CutWriter`](super::CutWriter) finds the frontier's open transactions.
    pub remote: Option<Manifest>,
}

/// The partitions that one broker has been given so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Load {
    replicas: usize,
    leaders: usize,
}

impl Cut {
    /// Returns the offsets that the replicas store on disk.
    #[must_use]
    pub fn local_offsets(&self) -> Range<Offset> {
        let start = self
            .remote
            .as_ref()
            .map_or(self.offsets.start, |manifest| manifest.local_start);
        start..self.offsets.end
    }
}

impl Restore {
    /// Plans a cluster with the id `id` on `nodes`, of which there must be at least one. Before [`Restore::write`], the
    /// caller must set each partition's source to the result of a [`CutWriter`](super::CutWriter).
    ///
    /// # Errors
    /// [`RestoreError::NoMetadata`] if `old` belongs to no cluster.
    pub fn of_cuts<'c>(
        old: &MetadataImage,
        cut_of: impl Fn(GroupId) -> &'c Cut,
        nodes: &BTreeSet<NodeId>,
        id: ClusterId,
    ) -> Result<Self, RestoreError> {
        let (_, cluster_name) = old.cluster.clone().ok_or(RestoreError::NoMetadata)?;
        let mut image = inherited(old, (id, cluster_name.clone()));
        let stamp = HistoryStamp(image.next_group.0);

        let mut topics: Vec<TopicImage> = old
            .topics
            .iter()
            .map(|topic| TopicImage::clone(topic).with_floors(&old.topic_defaults))
            .collect();
        topics.order_by(|left, right| left.name.cmp(&right.name));

        let mut loads = BTreeMap::new();
        let mut partitions = Vec::new();
        for mut topic in topics {
            let hosts = hosts_of(old, &topic, nodes);
            topic.pinned.clear();
            topic.move_marks.clear();

            for (index, record) in topic.partitions.iter_mut().enumerate() {
                let count = record.wanted().chain(record.awaited()).count();
                let mut restored = continued(
                    record,
                    spread(&mut loads, &hosts, count),
                    cut_of(record.group),
                    stamp,
                );
                if machine_of(&topic.configs).is_some() {
                    skip_lost_terms(&mut restored, record);
                }

                topic.has_default_replication |= should_regain_replicas(old, record, &restored);
                *record = restored;
                partitions.push(RestoredPartition {
                    name: format!("{}/{index}", topic.name),
                    record: record.clone(),
                    source: None,
                });
            }

            image.topics.insert(Arc::new(topic));
        }

        Ok(Self {
            cluster_name,
            nodes: nodes.iter().map(|node| (*node, 1)).collect_map(),
            partitions,
            is_metadata_truncated: false,
            corrupt_metadata_copies: Vec::new(),
            image,
            amendments: BTreeMap::new(),
            owns_sources: true,
        })
    }
}

/// Returns the `nodes` that are not known to lack the topic's state machine, or else all of them.
fn hosts_of(old: &MetadataImage, topic: &TopicImage, nodes: &BTreeSet<NodeId>) -> Vec<NodeId> {
    let machine = machine_of(&topic.configs);
    let (hosts, others): (Vec<NodeId>, Vec<NodeId>) = nodes
        .iter()
        .copied()
        .partition(|node| !old.brokers.contains_key(node) || old.can_run(*node, machine));

    if hosts.is_empty() { others } else { hosts }
}

/// Chooses up to `count` of the least loaded `hosts`, with the preferred leader first.
fn spread(loads: &mut BTreeMap<NodeId, Load>, hosts: &[NodeId], count: usize) -> Vec<NodeId> {
    let load_of = |node: &NodeId| loads.get(node).copied().unwrap_or_default();
    let mut replicas = hosts.to_vec();
    replicas.order_by_key(load_of);
    replicas.truncate(count);
    replicas.order_by_key(|node| load_of(node).leaders);

    for (place, node) in replicas.iter().enumerate() {
        let load = loads.entry(*node).or_default();
        load.replicas += 1;
        load.leaders += usize::from(place == 0);
    }

    replicas
}

/// Returns the record of a partition that continues from its cut, in a new term.
fn continued(
    old: &PartitionRecord,
    replicas: Vec<NodeId>,
    cut: &Cut,
    stamp: HistoryStamp,
) -> PartitionRecord {
    let settled = old
        .changes
        .as_ref()
        .map_or(Term::ZERO, |changes| changes.settled);
    let mut changes = ReplicaChanges {
        first: replicas.clone(),
        settled: settled.max(cut.term).next(),
        assignment_epoch: 1,
        setbacks: old.setbacks().to_vec(),
        ..ReplicaChanges::default()
    };

    // Groups are lowered to this end. Only in an inconsistent backup can they be beyond it.
    changes.add_setback(Setback {
        stamp,
        end: cut.offsets.end,
    });

    PartitionRecord {
        group: old.group,
        replicas,
        changes: Some(Box::new(changes)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicas_and_leaders_are_spread_evenly() {
        for brokers in 1..=9 {
            let hosts: Vec<NodeId> = (1..=brokers).map(NodeId).collect();
            let mut loads = BTreeMap::new();
            for _ in 0..10 * brokers {
                spread(&mut loads, &hosts, 3);
            }

            for node in &hosts {
                assert_eq!(loads[node].replicas, 10 * hosts.len().min(3), "{loads:?}");
                assert!(loads[node].leaders.abs_diff(10) <= 1, "{loads:?}");
            }
        }
    }
}
