//! Plans partition reassignments (docs/decisions/0017). The controller records the desired replicas, and keeps the old
//! ones listed until the partition's Raft group has *settled*: its membership equals the desired replicas. The group's
//! leader performs the membership changes and reports when they are done.

use super::backups::check_bucket;
use super::placement::{check_capacity, check_machine, check_registered, invalid_assignment};
use super::situation::{Plan, Situation, find_topic};
use crate::image::TopicImage;
use crate::topic_configs::check_config_combination;
use crate::topic_configs::machines::machine_of;
use crate::types::{ControllerError, ControllerReply};
use alloc::borrow::ToOwned;
use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;
use core::slice;
use raftline_collections::{CollectOrdered, Order};
use raftline_proto::ids::{NodeId, Offset, PartitionIndex, Term, TopicId};
use raftline_proto::metadata::{
    HistoryStamp, MetadataRecord, PartitionRecord, ReplicaChanges, Setback, UnsafeRecovery,
};

/// Plans a reassignment to the `wanted` brokers, with the preferred leader first. An empty list cancels the
/// reassignment, and restores the replicas from before it began.
pub(super) fn place(
    situation: Situation<'_>,
    name: &str,
    index: PartitionIndex,
    wanted: &[NodeId],
    witness: Option<NodeId>,
) -> Plan {
    let topic = find_topic(situation.image, name)?;
    let placed = reassigned(situation, topic, index, wanted, witness)?;

    // One or two replicas allow any `min.insync.replicas`, which a majority of more replicas may not meet.
    if topic.replication() <= 2 && wanted.len() > 2 {
        check_config_combination(&topic.configs, wanted.len())?;
    }

    Ok((
        placement_records(topic, index, placed),
        ControllerReply::Done,
    ))
}

/// Validates a reassignment as described at [`place`], and returns the partition's new record.
pub(super) fn reassigned(
    situation: Situation<'_>,
    topic: &TopicImage,
    index: PartitionIndex,
    wanted: &[NodeId],
    witness: Option<NodeId>,
) -> Result<PartitionRecord, ControllerError> {
    let image = situation.image;
    let name = topic.name.as_str();
    let partition = find_partition(topic, index)?;

    if let Some(UnsafeRecovery {
        survivor: Some(node),
        ..
    }) = partition.recovery()
    {
        let why = format!(
            "{name}/{index} cannot be moved yet, because `raftline partition recover` is still recovering \
             it from the copy on broker {node}. Try again once that broker leads the partition"
        );
        return Err(ControllerError::InvalidAssignment { why });
    }

    let wanted = match wanted {
        [] => match partition.changes.as_deref() {
            Some(_) if is_paused(partition) => partition.replicas.clone(),
            Some(changes) if !changes.returning.is_empty() => {
                let why = format!(
                    "the reassignment of {name}/{index} cannot be cancelled, because it restores a lost \
                     replica. To let it finish, start the broker that lost the replica. To rebuild the \
                     replica on another broker instead, run `raftline partition move --replicas`"
                );
                return Err(ControllerError::InvalidAssignment { why });
            }
            Some(changes) if partition.is_moving() => changes.before.clone(),
            _ => {
                return Err(ControllerError::NoReassignment {
                    name: name.to_owned(),
                    index,
                });
            }
        },
        wanted => wanted.to_vec(),
    };

    let is_there = |node| image.brokers.contains_key(&node);
    let refused = invalid_assignment;
    check_registered(slice::from_ref(&wanted), is_there).map_err(refused)?;

    let changes = changes_of(partition);
    if let Some(node) = wanted.iter().find(|node| changes.lost.contains(node)) {
        let why = format!(
            "broker {node} lost its replica of {name}/{index}, and cannot get a new replica until the \
             partition's leader has removed the lost one. Try again in a moment"
        );
        return Err(ControllerError::InvalidAssignment { why });
    }

    let mut placed = with_target_replicas(partition, &wanted);
    if let Some(changes) = &mut placed.changes {
        changes.returning.clear();
        changes.witnesses = witnesses(partition, &wanted, witness).map_err(refused)?;
    }

    if placed != *partition
        && let Some(changes) = &mut placed.changes
    {
        changes.assignment_epoch += 1;
    }

    let more = |node: &&NodeId| !partition.replicas.contains(node);
    let more = PartitionRecord {
        replicas: wanted.iter().filter(more).copied().collect(),
        ..placed.clone()
    };
    check_machine(image, machine_of(&topic.configs), &more.replicas).map_err(refused)?;
    let more = [more];
    check_bucket(image, &topic.configs, &more)?;
    check_capacity(situation, &more)?;

    Ok(placed)
}

/// Returns whether a reassignment is paused because brokers that it adds are missing. Until they return, the partition
/// keeps one old replica in place of each missing one.
fn is_paused(partition: &PartitionRecord) -> bool {
    let stand_ins = partition.stand_ins().count();
    !partition.is_moving() && stand_ins > 0 && stand_ins >= partition.awaited().count()
}

/// Returns the partition's witnesses (voters that store no records) after adding `new`. A broker's replica never
/// changes between witness and full replica. The broker might miss that metadata change, and then treat a log without
/// records as a full copy.
fn witnesses(
    partition: &PartitionRecord,
    wanted: &[NodeId],
    new: Option<NodeId>,
) -> Result<Vec<NodeId>, String> {
    let ReplicaChanges {
        mut witnesses,
        former,
        ..
    } = changes_of(partition);

    if let Some(node) = new.filter(|node| !witnesses.contains(node)) {
        if !wanted.contains(&node) {
            return Err(format!(
                "broker {node} cannot be a witness, because it is not in the new replica list. Add it there"
            ));
        }

        if partition.replicas.contains(&node) || former.contains(&node) {
            return Err(format!(
                "broker {node} cannot be a witness (a replica that votes but stores no records), because \
                 it has or once had a full replica of this partition. Choose another broker"
            ));
        }

        witnesses.push(node);
        witnesses.order();
    }

    let is_unasked = |node: &&NodeId| {
        witnesses.contains(node)
            && !partition.replicas.contains(node)
            && !partition.awaited().any(|awaited| awaited == **node)
            && new != Some(**node)
    };
    if let Some(node) = wanted.iter().find(is_unasked) {
        return Err(format!(
            "broker {node} has been a witness of the partition (a replica that only votes), and a witness \
             can never become a full replica. Choose another broker, or use --witness to add broker {node} \
             as a witness again"
        ));
    }

    let of_wanted: Vec<&NodeId> = wanted
        .iter()
        .filter(|node| witnesses.contains(node))
        .collect();

    match of_wanted[..] {
        [] => Ok(witnesses),
        [node] if wanted.len() >= 3 && wanted.first() != Some(node) => Ok(witnesses),
        [node] if wanted.len() < 3 => Err(format!(
            "a partition with a witness needs at least two full replicas, because the witness, broker \
             {node}, stores no records. Add another broker as a full replica"
        )),
        [node] => Err(format!(
            "broker {node} is a witness of the partition, and stores no records, so it cannot be first in \
             the list. The first broker is the preferred leader"
        )),
        [.., other, node] => Err(format!(
            "a partition can have only one witness, but brokers {other} and {node} would both be witnesses. \
             A broker that has been a witness of the partition can never become a full replica. Leave out \
             one of the two brokers"
        )),
    }
}

/// Completes a reassignment, after the partition's leader in `term` has reported that its Raft group has exactly these
/// `voters`. A report about an earlier reassignment is ignored even if its voters match, because the replicas may have
/// moved away and back since.
pub(super) fn settle(
    situation: Situation<'_>,
    (id, index): (TopicId, PartitionIndex),
    voters: &[NodeId],
    (term, end): (Term, Offset),
    assignment_epoch: u64,
) -> Plan {
    let done = |records| Ok((records, ControllerReply::Done));
    let Some(topic) = situation.image.topics.get(id) else {
        return done(Vec::new());
    };

    let partition = find_partition(topic, index)?;
    let wanted: BTreeSet<NodeId> = partition.wanted().collect_set();
    let Some(changes) = partition
        .changes
        .as_deref()
        .filter(|_| partition.is_moving())
    else {
        return done(Vec::new());
    };

    let is_of_old_epoch = changes
        .recovery
        .is_some_and(|recovery| term < recovery.term);
    if is_of_old_epoch {
        return done(Vec::new());
    }
    if changes.assignment_epoch != assignment_epoch || !wanted.iter().eq(voters) {
        return done(Vec::new());
    }

    let is_whole = changes.returning.iter().all(|node| wanted.contains(node));
    let former = changes
        .former
        .iter()
        .chain(&changes.leaving)
        .chain(&changes.lost);
    let former: BTreeSet<NodeId> = former.copied().collect_set();
    let mut changes = ReplicaChanges {
        first: changes.first.clone(),
        setbacks: changes.setbacks.clone(),
        witnesses: changes.witnesses.clone(),
        before: Vec::new(),
        leaving: Vec::new(),
        lost: Vec::new(),
        returning: if is_whole {
            Vec::new()
        } else {
            changes.returning.clone()
        },
        former: former.into_iter().collect(),
        settled: changes.settled.max(term),
        recovery: changes.recovery.map(|recovery| UnsafeRecovery {
            survivor: None,
            ..recovery
        }),
        assignment_epoch,
    };

    // The survivor of an unsafe recovery accepts no records until this record commits, so `end` is still exact.
    if partition.is_recovering()
        && let Some(current) = situation.image.stamp()
    {
        let stamp = HistoryStamp(current.0 + 1);
        changes.add_setback(Setback { stamp, end });
    }

    let replicas = partition.wanted().collect();
    let settled = PartitionRecord {
        group: partition.group,
        replicas,
        changes: Some(Box::new(changes)),
    };
    done(placement_records(topic, index, settled))
}

pub(super) fn find_partition(
    topic: &TopicImage,
    index: PartitionIndex,
) -> Result<&PartitionRecord, ControllerError> {
    let found = usize::try_from(index.0)
        .ok()
        .and_then(|index| topic.partitions.get(index));
    found.ok_or_else(|| ControllerError::UnknownPartition {
        name: topic.name.clone(),
        index,
        partitions: u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX),
    })
}

/// Returns the record that stores `partition`, or no record if it is unchanged.
pub(super) fn placement_records(
    topic: &TopicImage,
    index: PartitionIndex,
    partition: PartitionRecord,
) -> Vec<MetadataRecord> {
    if find_partition(topic, index).is_ok_and(|known| *known == partition) {
        return Vec::new();
    }
    vec![MetadataRecord::PartitionPlaced {
        id: topic.id,
        index,
        partition,
    }]
}

/// Returns the partition with `wanted` as its desired replicas. The other replicas stay listed, marked as leaving,
/// until the Raft membership change is complete.
pub(super) fn with_target_replicas(
    partition: &PartitionRecord,
    wanted: &[NodeId],
) -> PartitionRecord {
    let held = &partition.replicas;
    let mut changes = changes_of(partition);
    changes.leaving = held
        .iter()
        .copied()
        .filter(|node| !wanted.contains(node))
        .collect();

    let only_another_order = changes.leaving.is_empty() && wanted.len() == held.len();
    if !partition.is_moving() && !only_another_order {
        changes.before = held.clone();
    }

    let replicas = wanted
        .iter()
        .copied()
        .chain(changes.leaving.iter().copied())
        .collect();

    PartitionRecord {
        group: partition.group,
        replicas,
        changes: Some(Box::new(changes)),
    }
}

/// Returns the partition's reassignment state, or the initial state if it was never reassigned.
pub(super) fn changes_of(partition: &PartitionRecord) -> ReplicaChanges {
    let none = || ReplicaChanges {
        first: partition.replicas.clone(),
        ..ReplicaChanges::default()
    };
    partition.changes.as_deref().cloned().unwrap_or_else(none)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::TopicDefaults;
    use crate::controller::apply::apply;
    use crate::controller::situation::Quorum;
    use crate::image::MetadataImage;
    use crate::limits::FEATURE_LEVEL_MAX;
    use alloc::collections::BTreeMap;
    use alloc::string::String;
    use raftline_proto::ids::{ClusterId, GroupId, Incarnation};
    use raftline_proto::metadata::BrokerRecord;

    const TOPIC: TopicId = TopicId(1);
    const FIRST: PartitionIndex = PartitionIndex(0);

    fn nodes(nodes: &[u32]) -> Vec<NodeId> {
        nodes.iter().copied().map(NodeId).collect()
    }

    /// Returns an image with five brokers, and one partition on the first three.
    fn image() -> MetadataImage {
        let mut image = MetadataImage::default();
        let cluster = MetadataRecord::Cluster {
            id: ClusterId(1),
            name: "c".into(),
            feature_level: FEATURE_LEVEL_MAX,
        };

        let broker = |node| {
            MetadataRecord::Broker(BrokerRecord {
                node: NodeId(node),
                incarnation: Incarnation(1),
                grpc_address: String::new(),
                rack: None,
                machines: [].into(),
                kafka: BTreeMap::new(),
            })
        };

        let partition = PartitionRecord {
            group: GroupId(1),
            replicas: nodes(&[1, 2, 3]),
            changes: None,
        };
        let topic = MetadataRecord::TopicCreated {
            id: TOPIC,
            name: "t".into(),
            partitions: vec![partition],
            configs: BTreeMap::new(),
        };

        for record in [cluster]
            .into_iter()
            .chain((1..=5).map(broker))
            .chain([topic])
        {
            apply(&mut image, &record).expect("applies");
        }

        image
    }

    fn decide(
        image: &mut MetadataImage,
        plan: impl Fn(Situation<'_>) -> Plan,
    ) -> Result<usize, ControllerError> {
        let alive = BTreeSet::new();
        let conditions = BTreeMap::new();
        let defaults = TopicDefaults::default();
        let quorum = Quorum::default();
        let planned = plan(Situation {
            image,
            alive: &alive,
            conditions: &conditions,
            defaults,
            quorum,
        });
        let (records, _) = planned?;

        for record in records.iter() {
            apply(image, record).expect("applies");
        }
        Ok(records.len())
    }

    fn wants(image: &mut MetadataImage, wanted: &[u32]) -> Result<usize, ControllerError> {
        decide(image, |situation| {
            place(situation, "t", FIRST, &nodes(wanted), None)
        })
    }

    /// Reports that the Raft membership change is complete, for the partition's reassignment with the number `assignment_epoch`
    /// (its assignment epoch).
    fn settles_by(
        image: &mut MetadataImage,
        assignment_epoch: u64,
        voters: &[u32],
        term: u64,
    ) -> usize {
        let report = |situation: Situation<'_>| {
            settle(
                situation,
                (TOPIC, FIRST),
                &nodes(voters),
                (Term(term), Offset::ZERO),
                assignment_epoch,
            )
        };
        decide(image, report).expect("a report is never rejected")
    }

    fn settles(image: &mut MetadataImage, voters: &[u32], term: u64) -> usize {
        let changes = image.topics.get(TOPIC).expect("there").partitions[0]
            .changes
            .clone();
        settles_by(
            image,
            changes.unwrap_or_default().assignment_epoch,
            voters,
            term,
        )
    }

    /// Returns the partition's current, previous and leaving replicas.
    fn told(image: &MetadataImage) -> [Vec<NodeId>; 3] {
        let partition = &image.topics.get(TOPIC).expect("there").partitions[0];
        let changes = partition.changes.as_deref().cloned().unwrap_or_default();
        [partition.replicas.clone(), changes.before, changes.leaving]
    }

    #[test]
    fn a_leaving_replica_stays_until_the_group_has_settled() {
        let mut image = image();
        assert_eq!(wants(&mut image, &[4, 1, 2]), Ok(1));
        assert_eq!(
            told(&image),
            [nodes(&[4, 1, 2, 3]), nodes(&[1, 2, 3]), nodes(&[3])]
        );
        assert_eq!(wants(&mut image, &[4, 1, 2]), Ok(0), "asked twice");
        assert_eq!(settles(&mut image, &[1, 2, 3], 7), 0, "an old report");
        assert_eq!(settles(&mut image, &[1, 2, 4], 7), 1);
        assert_eq!(told(&image), [nodes(&[4, 1, 2]), nodes(&[]), nodes(&[])]);

        let partition = image.topics.get(TOPIC).expect("there").partitions[0].clone();
        let changes = partition.changes.as_deref().expect("changed");
        assert_eq!(
            (&changes.first, &changes.former),
            (&nodes(&[1, 2, 3]), &nodes(&[3]))
        );
        assert_eq!(changes.settled, Term(7));
    }

    #[test]
    fn changing_or_cancelling_a_reassignment_keeps_track_of_every_copy() {
        let mut image = image();
        wants(&mut image, &[4, 5]).expect("possible");
        wants(&mut image, &[1, 5]).expect("possible");
        assert_eq!(
            told(&image),
            [
                nodes(&[1, 5, 4, 2, 3]),
                nodes(&[1, 2, 3]),
                nodes(&[4, 2, 3])
            ]
        );

        wants(&mut image, &[]).expect("back");
        let [replicas, _, leaving] = told(&image);
        assert_eq!(
            (replicas, leaving),
            (nodes(&[1, 2, 3, 5, 4]), nodes(&[5, 4]))
        );
        assert_eq!(
            settles_by(&mut image, 1, &[1, 2, 3], 9),
            0,
            "a report for an earlier assignment epoch"
        );
        assert_eq!(settles(&mut image, &[1, 2, 3], 9), 1);
        assert_eq!(told(&image)[0], nodes(&[1, 2, 3]));

        let refused = wants(&mut image, &[]).expect_err("nothing moves");
        assert!(alloc::format!("{refused}").contains("t/0"), "{refused}");
        wants(&mut image, &[2, 3, 1]).expect("another preferred leader");
        assert_eq!(told(&image), [nodes(&[2, 3, 1]), nodes(&[]), nodes(&[])]);
    }

    #[test]
    fn invalid_reassignments_are_rejected() {
        let mut image = image();
        for wrong in [&[1, 1][..], &[1, 9], &[1, 2, 3, 4, 5, 6, 7, 8, 9, 10]] {
            assert!(wants(&mut image, wrong).is_err(), "{wrong:?}");
        }
        let nowhere =
            |situation: Situation<'_>| place(situation, "t", PartitionIndex(1), &nodes(&[1]), None);
        assert!(decide(&mut image, nowhere).is_err());
        assert_eq!(told(&image)[0], nodes(&[1, 2, 3]));
    }
}
