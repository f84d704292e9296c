//! Balances preferred leaders across brokers, per topic and overall (docs/decisions/0018). The controller reorders a
//! partition's replicas, and the current leader then transfers leadership (`shard/preferred_leaders.rs`).
//!
//! Balancing uses only the metadata, not the current leaders. Each change lowers the sum of the squares of the brokers'
//! preferred-leader counts. The balancing therefore cannot oscillate: no change is reverted unless topics, brokers or
//! operator settings change.

use super::broker_configs::{leader_priority, preferred_leader};
use super::internal_topics::is_internal;
use super::reassignment::with_target_replicas;
use crate::image::{MetadataImage, TopicImage};
use crate::limits::PREFERRED_AT_ONCE;
use crate::types::Pinning;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use raftline_collections::Order;
use raftline_proto::ids::{NodeId, PartitionIndex, TopicId};
use raftline_proto::metadata::{MetadataRecord, PartitionRecord};

/// Returns up to [`PREFERRED_AT_ONCE`] records that improve the balance of preferred leaders. Only brokers that satisfy
/// `can_lead` gain partitions.
#[must_use]
pub fn rebalance(image: &MetadataImage, can_lead: impl Fn(NodeId) -> bool) -> Vec<MetadataRecord> {
    improve(image, can_lead, |_| false).records
}

/// The result of one pass over the partitions.
#[derive(Default)]
pub(super) struct Improvement {
    pub records: Vec<MetadataRecord>,
    /// Whether a broker that cannot lead yet would have gained a partition.
    pub is_blocked: bool,
}

/// Like [`rebalance`], and also checks whether a broker that satisfies `can_lead_later` has too few partitions.
pub(super) fn improve(
    image: &MetadataImage,
    can_lead: impl Fn(NodeId) -> bool,
    can_lead_later: impl Fn(NodeId) -> bool,
) -> Improvement {
    let improvement = pass(image, Coordinators::Spared, &can_lead, &can_lead_later);
    if !improvement.records.is_empty() {
        return improvement;
    }

    pass(image, Coordinators::Movable, &can_lead, &can_lead_later)
}

/// How a pass treats internal topics. A new leader there interrupts the groups or transactions of unrelated topics, and
/// some clients do not retry their requests.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Coordinators {
    /// A leader moves only if that also evens out its own topic.
    Spared,
    Movable,
}

fn pass(
    image: &MetadataImage,
    coordinators: Coordinators,
    can_lead: impl Fn(NodeId) -> bool,
    can_lead_later: impl Fn(NodeId) -> bool,
) -> Improvement {
    let mut improvement = Improvement::default();

    let mut of_all = LeaderCounts::default();
    for topic in image.topics.iter() {
        of_all.add(image, topic);
    }

    for topic in image.topics.iter() {
        let mut of_topic = LeaderCounts::default();
        of_topic.add(image, topic);
        let is_spared = coordinators == Coordinators::Spared && is_internal(&topic.name);

        for (index, partition) in balanceable(topic) {
            let Some(from) = preferred_leader(image, partition) else {
                continue;
            };

            let load = |node: NodeId| of_all.on(node).plus(of_topic.on(node));
            let source_load = load(from);
            let evens_out_topic =
                |node: NodeId| of_topic.on(from).actual > of_topic.on(node).actual + 1;

            let targets = || {
                alternatives(image, partition, from)
                    .filter(|node| *node != from && source_load.exceeds(load(*node)))
                    .filter(|node| !is_spared || evens_out_topic(*node))
            };
            if targets().next().is_none() {
                continue;
            }

            let Some(to) = targets()
                .filter(|node| can_lead(*node))
                .min_by_key(|node| load(*node).actual)
            else {
                improvement.is_blocked |= targets().any(&can_lead_later);
                continue;
            };

            of_all.shift(from, to);
            of_topic.shift(from, to);
            let mut order: Vec<NodeId> = partition.wanted().collect();
            order.order_by_key(|node| *node != to);
            improvement.records.push(MetadataRecord::PartitionPlaced {
                id: topic.id,
                index,
                partition: with_target_replicas(partition, &order),
            });

            if improvement.records.len() == PREFERRED_AT_ONCE {
                return improvement;
            }
        }
    }

    improvement
}

/// Returns the record that pins or unpins these partitions. The controller never changes the preferred leader of a
/// pinned partition. Returns `None` if nothing changes.
pub(super) fn pin(
    image: &MetadataImage,
    id: TopicId,
    partitions: impl Iterator<Item = PartitionIndex>,
    pinning: Pinning,
) -> Option<MetadataRecord> {
    let is_pinned = match pinning {
        Pinning::Pinned => true,
        Pinning::Unpinned => false,
        Pinning::Unchanged => return None,
    };
    let topic = image.topics.get(id);
    let is_news = |index: &PartitionIndex| {
        topic.is_some_and(|topic| topic.pinned.contains(index)) != is_pinned
    };
    let partitions: Vec<PartitionIndex> = partitions.filter(is_news).collect();

    (!partitions.is_empty()).then_some(MetadataRecord::LeadersPinned {
        id,
        partitions,
        is_pinned,
    })
}

/// Returns the partitions whose preferred leader the controller may change. It skips a partition if an operator chose
/// its preferred leader, if the balancer moved it for its traffic, if it is being reassigned, or if it is waiting for a
/// replica to return.
fn balanceable(topic: &TopicImage) -> impl Iterator<Item = (PartitionIndex, &PartitionRecord)> {
    (0..)
        .map(PartitionIndex)
        .zip(&topic.partitions)
        .filter(|(index, partition)| {
            !topic.pinned.contains(index)
                && counted_leader(topic, *index).is_none()
                && !partition.is_moving()
                && partition.awaited().next().is_none()
        })
}

/// Returns the former preferred leader of a partition that the balancer moved for its traffic.
fn counted_leader(topic: &TopicImage, index: PartitionIndex) -> Option<NodeId> {
    topic.current_move_mark(index)?.counted_leader
}

/// Returns the replicas that could become the preferred leader by being moved to the front of the replica list.
fn alternatives<'a>(
    image: &'a MetadataImage,
    partition: &'a PartitionRecord,
    preferred: NodeId,
) -> impl Iterator<Item = NodeId> + 'a {
    let priority = leader_priority(image, preferred);
    let suits = move |node: &NodeId| {
        !partition.witnesses().contains(node) && leader_priority(image, *node) == priority
    };
    partition.wanted().filter(suits)
}

/// The number of partitions for which a broker is the preferred leader. Partitions with one replica are not counted.
#[derive(Clone, Copy, Default)]
struct LeaderCount {
    actual: usize,
    without_traffic_moves: usize,
}

impl LeaderCount {
    const fn plus(self, other: Self) -> Self {
        Self {
            actual: self.actual + other.actual,
            without_traffic_moves: self.without_traffic_moves + other.without_traffic_moves,
        }
    }

    /// Returns whether a move to `target` improves both counts. The actual count alone would undo the balancer's
    /// traffic moves, and the other alone would give a new broker its share a second time.
    const fn exceeds(self, target: Self) -> bool {
        // A move lowers the source's load by 2 and raises the target's by 2, so a smaller difference gains nothing.
        self.actual > target.actual + 2
            && self.without_traffic_moves > target.without_traffic_moves + 2
    }
}

#[derive(Default)]
struct LeaderCounts(BTreeMap<NodeId, LeaderCount>);

impl LeaderCounts {
    fn add(&mut self, image: &MetadataImage, topic: &TopicImage) {
        for (index, partition) in (0..).map(PartitionIndex).zip(&topic.partitions) {
            if let Some(leader) = preferred_leader(image, partition)
                && partition.replicas.len() > 1
            {
                let former = counted_leader(topic, index)
                    .filter(|node| image.brokers.contains_key(node))
                    .unwrap_or(leader);

                self.0.entry(leader).or_default().actual += 1;
                self.0.entry(former).or_default().without_traffic_moves += 1;
            }
        }
    }

    fn on(&self, node: NodeId) -> LeaderCount {
        self.0.get(&node).copied().unwrap_or_default()
    }

    fn shift(&mut self, from: NodeId, to: NodeId) {
        let source = self.0.entry(from).or_default();
        source.actual -= 1;
        source.without_traffic_moves -= 1;

        let target = self.0.entry(to).or_default();
        target.actual += 1;
        target.without_traffic_moves += 1;
    }
}
