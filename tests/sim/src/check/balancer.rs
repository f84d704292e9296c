//! Checks that the balancer keeps replication factors, pins and cooldowns, and replaces only brokers that are lost.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use raftline_balancer::plan::Move;
use raftline_proto::balancer::MoveReason;
use raftline_proto::ids::NodeId;
use raftline_proto::metadata::PartitionRecord;
use raftline_proto::time::{Monotonic, Timestamp};
use raftline_shard::image::{MetadataImage, TopicImage};

use super::{Check, Ledger};
use crate::facts::Fact;
use crate::facts::balancer::BalancerFact;

#[derive(Debug, Default)]
pub(super) struct BalancerSafety {
    /// The newest metadata.
    image: Arc<MetadataImage>,
    /// The last time at which each controller could reach each broker.
    reachable: BTreeMap<(NodeId, NodeId), Monotonic>,
    is_balanced: bool,
}

impl Check for BalancerSafety {
    fn name(&self) -> &'static str {
        "the balancer makes only permitted moves"
    }

    fn observe(&mut self, fact: &Fact<'_>, _: &Ledger) -> Result<(), String> {
        match *fact {
            Fact::Published { image, .. } if image.applied > self.image.applied => {
                let earlier = std::mem::replace(&mut self.image, Arc::clone(image));
                for topic in image.topics.iter() {
                    if let Some(before) = earlier.topics.get(topic.id) {
                        check_committed_moves(before, topic)?;
                    }
                }
            }
            Fact::Balancer(BalancerFact::Reachable {
                controller,
                node,
                at,
            }) => {
                self.reachable.insert((controller, node), at);
            }
            Fact::Balancer(BalancerFact::Decided {
                controller,
                at,
                wall,
                image,
                planned,
            }) => {
                if self.is_balanced && planned.targets().next().is_some() {
                    return Err(format!("a short restart moves a replica: {planned:?}"));
                }

                if planned.reason == MoveReason::LostReplica {
                    self.check_replacement(controller, at, image, planned)?;
                } else if let Some(wall) = wall {
                    check_cooldown(wall, image, planned)?;
                }
            }
            Fact::Balancer(BalancerFact::Balanced) => self.is_balanced = true,
            _ => {}
        }

        Ok(())
    }
}

impl BalancerSafety {
    fn check_replacement(
        &self,
        controller: NodeId,
        now: Monotonic,
        image: &MetadataImage,
        planned: &Move,
    ) -> Result<(), String> {
        // A node's clock runs up to a fifth faster than the simulator's.
        let downtime_min = image.balancer.settings.replace_after * 5 / 6;

        for node in planned
            .from
            .iter()
            .filter(|node| !planned.to.contains(node))
        {
            if let Some(at) = self.reachable.get(&(controller, *node))
                && now.since(*at) < downtime_min
            {
                return Err(format!(
                    "node {controller} replaces node {node}, which was reachable {:?} ago: {planned:?}",
                    now.since(*at)
                ));
            }
        }

        Ok(())
    }
}

fn check_cooldown(wall: Timestamp, image: &MetadataImage, planned: &Move) -> Result<(), String> {
    let topic = image.topics.get(planned.partition.topic_id);
    let Some(mark) = topic.and_then(|topic| topic.move_mark(planned.partition.index)) else {
        return Ok(());
    };

    // A mark from the future was stored by a controller with another clock.
    let Ok(age) = u64::try_from(wall.0 - mark.at).map(Duration::from_millis) else {
        return Ok(());
    };

    if image.balancer.requested_at.is_none() && age < image.balancer.settings.cooldown {
        return Err(format!(
            "a move breaks the cooldown, {age:?} after the last one: {planned:?}"
        ));
    }

    Ok(())
}

/// Checks each move or cancellation that is its partition's only reassignment between two versions of a topic.
fn check_committed_moves(before: &TopicImage, after: &TopicImage) -> Result<(), String> {
    for (index, mark) in &after.move_marks {
        let new = &after.partitions[index.0 as usize];
        let Some(old) = before.partitions.get(index.0 as usize) else {
            continue;
        };

        if old.assignment_epoch() + 1 != mark.assignment_epoch
            || new.assignment_epoch() != mark.assignment_epoch
        {
            continue;
        }

        if before.pinned.contains(index) && after.pinned.contains(index) {
            return Err(format!("a pinned partition moves from {old:?} to {new:?}"));
        }

        if new.destination().len() < old.destination().len()
            || full_replicas(new) < full_replicas(old)
        {
            return Err(format!(
                "the replication factor falls from {old:?} to {new:?}"
            ));
        }
    }

    Ok(())
}

fn full_replicas(partition: &PartitionRecord) -> usize {
    let replicas = partition.destination().into_iter();
    replicas
        .filter(|node| !partition.witnesses().contains(node))
        .count()
}

#[cfg(test)]
mod tests {
    use raftline_balancer::layout::PartitionName;
    use raftline_proto::balancer::MoveMark;
    use raftline_proto::ids::{Index, PartitionIndex, TopicId};

    use super::*;
    use crate::check::fixtures::{GROUP, life, must_fail};

    /// Returns metadata with one partition, which the balancer has moved at time zero.
    fn image(
        assignment_epoch: u64,
        replicas: u32,
        pinned: &[PartitionIndex],
    ) -> Arc<MetadataImage> {
        let mut record = PartitionRecord {
            group: GROUP,
            replicas: (1..=replicas).map(NodeId).collect(),
            changes: None,
        };
        record.changes.get_or_insert_default().assignment_epoch = assignment_epoch;

        let mark = MoveMark {
            assignment_epoch,
            at: 0,
            reason: MoveReason::Fill,
            counted_leader: None,
        };
        let mut topic = TopicImage::new(
            TopicId::default(),
            "t".into(),
            vec![record],
            BTreeMap::new(),
        );
        topic.move_marks.insert(PartitionIndex(0), mark);
        topic.pinned.extend(pinned);

        Arc::new(MetadataImage {
            applied: Index(assignment_epoch),
            topics: [Arc::new(topic)].into_iter().collect(),
            ..MetadataImage::default()
        })
    }

    #[test]
    fn a_move_must_keep_pins_and_the_replication_factor() {
        for (replicas, pinned, words) in [
            (2, vec![], "factor falls"),
            (3, vec![PartitionIndex(0)], "pinned"),
        ] {
            let images = [image(1, 3, &pinned), image(2, replicas, &pinned)];
            let history = images.each_ref().map(|image| Fact::Published {
                life: life(1),
                image,
            });
            must_fail(BalancerSafety::default(), &history, words);
        }
    }

    #[test]
    fn a_move_must_not_come_early() {
        let controller = NodeId(2);
        let node = NodeId(1);
        let at = Monotonic::ZERO;
        let image = &image(1, 1, &[]);

        for (reason, words) in [
            (MoveReason::LostReplica, "was reachable"),
            (MoveReason::Disk, "cooldown"),
        ] {
            let planned = &Move {
                partition: PartitionName::default(),
                assignment_epoch: 1,
                from: vec![node],
                to: vec![controller],
                witness: None,
                reason,
                subject: node,
                disk_bytes: 0,
                memory_bytes: 0,
            };
            let history = [
                BalancerFact::Reachable {
                    controller,
                    node,
                    at,
                },
                BalancerFact::Decided {
                    controller,
                    at,
                    wall: Some(Timestamp(1)),
                    image,
                    planned,
                },
            ];
            must_fail(
                BalancerSafety::default(),
                &history.map(Fact::Balancer),
                words,
            );
        }
    }
}
