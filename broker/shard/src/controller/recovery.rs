//! Plans unsafe recovery, in which an operator orders a Raft group that has lost its majority to continue from one
//! surviving replica (docs/decisions/0026). Entries that only the other replicas hold are lost.

use super::placement::check_machine;
use super::reassignment::{changes_of, find_partition, placement_records, with_target_replicas};
use super::situation::{Plan, Situation, find_topic};
use crate::image::MetadataImage;
use crate::limits::{PRODUCER_IDS_BLOCK, RECOVERY_TERMS};
use crate::topic_configs::machines::machine_of;
use crate::types::{ControllerError, ControllerReply};
use alloc::format;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;
use raftline_proto::ids::{Incarnation, Membership, NodeId, PartitionIndex, ProducerId, Term};
use raftline_proto::limits::TERM_MAX;
use raftline_proto::metadata::{MetadataRecord, UnsafeRecovery};

/// Plans an unsafe recovery, which reassigns the partition to the surviving replica alone. The other replicas keep
/// their files until the survivor leads, and then rejoin as new replicas.
pub(super) fn recover_partition(
    situation: Situation<'_>,
    (name, index): (&str, PartitionIndex),
    (survivor, term): (NodeId, Term),
    assignment_epoch: u64,
) -> Plan {
    let topic = find_topic(situation.image, name)?;
    let partition = find_partition(topic, index)?;
    let before = changes_of(partition);
    if before.assignment_epoch != assignment_epoch {
        return Err(refused(format!(
            "the replicas of {name}/{index} have changed while this command ran, so a recovery may no \
             longer be needed. Check `raftline cluster health` before you try again"
        )));
    }

    // The replica that the operator saw may have been removed since, which means that the others have a leader.
    let is_new = !partition.replicas.contains(&survivor);
    if (is_new && (term != Term::ZERO || !situation.image.brokers.contains_key(&survivor)))
        || partition.witnesses().contains(&survivor)
        || !situation.alive.contains(&survivor)
    {
        let why = match situation.alive.contains(&survivor) {
            true => "has no records of that partition",
            false => "does not answer",
        };
        return Err(refused(format!(
            "{name}/{index} cannot be recovered from broker {survivor}, which {why}. Use --to NODE to name \
             another broker whose copy to keep"
        )));
    }

    if is_new {
        check_machine(situation.image, machine_of(&topic.configs), &[survivor]).map_err(refused)?;
    }

    let (epoch, last) = before
        .recovery
        .map_or((0, Term::ZERO), |last| (last.epoch, last.term));
    let term = next_epoch(term.max(last).max(before.settled))?;
    let mut next = with_target_replicas(partition, &[survivor]);
    let changes = next.changes.get_or_insert_default();
    if changes.returning.is_empty() {
        changes.returning = partition.wanted().collect();
    }

    if !changes.returning.contains(&survivor) {
        // A broker that had no replica replaces one that had, preferably one that is down.
        let with_records = changes
            .returning
            .iter_mut()
            .filter(|node| is_new && !changes.witnesses.contains(node));
        match with_records.min_by_key(|node| situation.alive.contains(node)) {
            Some(place) => *place = survivor,
            None => changes.returning.push(survivor),
        }
    }

    if changes.lost.contains(&survivor) {
        changes.lost.retain(|node| *node != survivor);
        if let Err(place) = changes.former.binary_search(&survivor) {
            changes.former.insert(place, survivor);
        }
    }

    changes.before = vec![survivor];
    changes.assignment_epoch = assignment_epoch + 1;
    changes.recovery = Some(UnsafeRecovery {
        epoch: epoch + 1,
        term,
        survivor: Some(survivor),
    });
    Ok((placement_records(topic, index, next), ControllerReply::Done))
}

/// Returns the Raft term in which a group continues after an unsafe recovery in `term`. The new term is far above any
/// that the lost replicas could reach by elections if they returned.
pub(super) fn next_epoch(term: Term) -> Result<Term, ControllerError> {
    if term.0 > TERM_MAX - 2 * RECOVERY_TERMS {
        return Err(refused(
            "no further recovery is possible, because each one raises the Raft term, which has reached its \
             maximum. This indicates a bug: please report it with `raftline debug bundle`"
                .into(),
        ));
    }

    Ok(Term(term.0 + RECOVERY_TERMS))
}

/// Checks, before an unsafe recovery of the metadata group, that `lost` lists exactly the brokers that are down. If an
/// unlisted broker returned later, it might hold metadata that the recovery discards.
///
/// Each listed disk must appear in this replica's committed metadata, or in `whole`, which also includes the
/// uncommitted entries. Both are needed because the operator chose the list from the committed metadata, which may be
/// empty after a power loss. A command that lists any other disk is rejected, because it may be a delayed command from
/// an earlier recovery.
pub(super) fn check_lost(
    situation: Situation<'_>,
    whole: &MetadataImage,
    lost: &[(NodeId, Incarnation)],
) -> Result<(), ControllerError> {
    for (node, disk) in lost {
        let has_it = |image: &MetadataImage| {
            image
                .brokers
                .get(node)
                .is_some_and(|it| it.incarnation == *disk)
        };
        if !has_it(situation.image) && !has_it(whole) {
            return Err(refused(format!(
                "broker {node} was replaced or removed while this command ran. Check `raftline cluster \
                 health`, and run the command again if a recovery is still needed. Detail: its data \
                 directory had the id {disk}"
            )));
        }
    }

    for broker in situation.image.brokers.values() {
        let answers = situation.alive.contains(&broker.node);
        if answers == lost.contains(&(broker.node, broker.incarnation)) {
            let state = if answers { "reachable" } else { "unreachable" };
            return Err(refused(format!(
                "the cluster has changed while this command ran: broker {} is now {state}. Run the command \
                 again if a recovery is still needed",
                broker.node
            )));
        }
    }

    Ok(())
}

/// Returns the Raft membership with which the surviving broker takes over the metadata group in an unsafe recovery. A
/// restart must be able to finish the recovery from this membership alone. It therefore implies that every broker
/// outside it must be removed, and its `assignment_epoch` field holds the recovery's number. The metadata in `situation` must
/// include the survivor's entire log.
pub(super) fn recovered_membership(
    situation: Situation<'_>,
    own: NodeId,
    before: &Membership,
) -> Membership {
    let Situation { image, alive, .. } = situation;
    let learners = image
        .brokers
        .keys()
        .copied()
        .filter(|node| *node != own && alive.contains(node))
        .collect();

    let assignment_epoch = image.recoveries.max(before.assignment_epoch) + 1;
    Membership {
        learners,
        assignment_epoch,
        ..Membership::of_voters(vec![own])
    }
}

/// Returns whether `members` was set by an unsafe recovery that is not yet recorded in the metadata.
pub(super) const fn is_under_way(image: &MetadataImage, members: &Membership) -> bool {
    members.assignment_epoch > image.recoveries
}

/// Returns the metadata records that complete an unsafe recovery. The surviving broker writes them before any others.
pub(super) fn completion_records(
    image: &MetadataImage,
    members: &Membership,
) -> Vec<MetadataRecord> {
    let lost = image
        .brokers
        .values()
        .filter(|broker| !members.contains(broker.node));
    let removed = lost.map(|broker| MetadataRecord::BrokerRemoved {
        node: broker.node,
        incarnation: broker.incarnation,
    });

    let wanted = image.metadata_voters.as_ref().map_or(0, |now| now.wanted);
    let rest = [
        MetadataRecord::CoordinatorVoters {
            voters: members.voters.clone(),
            wanted,
        },
        MetadataRecord::ProducerIds {
            next: unused_producer_id(image),
        },
        MetadataRecord::CoordinatorRecovered {
            epoch: members.assignment_epoch,
        },
    ];

    removed.chain(rest).collect()
}

/// Answers a command to recover the metadata group when this replica already leads that group. If the `lost` disks are
/// no longer registered, an earlier attempt has completed the recovery, and the command succeeds. Otherwise it is
/// rejected as unnecessary.
pub(super) fn confirm_metadata_recovery(
    image: &MetadataImage,
    lost: &[(NodeId, Incarnation)],
) -> Plan {
    match image
        .brokers
        .values()
        .any(|broker| lost.contains(&(broker.node, broker.incarnation)))
    {
        true => Err(has_majority()),
        false => Ok((Vec::new(), ControllerReply::Done)),
    }
}

/// Returns a producer id above any that may have been allocated in metadata entries which an unsafe recovery lost. If
/// an id were reused, the new producer's batches would be treated as duplicates.
#[must_use]
pub const fn unused_producer_id(image: &MetadataImage) -> ProducerId {
    ProducerId(image.next_producer.0 + 1_000_000 * PRODUCER_IDS_BLOCK)
}

pub(super) fn has_majority() -> ControllerError {
    refused(
        "the cluster's metadata needs no recovery, because a majority of its replicas is up. To replace a \
         lost broker, run `raftline cluster replace NODE`"
            .into(),
    )
}

const fn refused(why: String) -> ControllerError {
    ControllerError::InvalidRecovery { why }
}
