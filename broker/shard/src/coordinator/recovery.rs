//! Going on without a majority, by an operator's word (docs/decisions/0026). What only the others have acknowledged is lost.

use super::levels::raise_first;
use super::moves::{change, changes_of, find_partition, placed};
use super::situation::{Plan, Situation, find_topic};
use crate::image::MetadataImage;
use crate::limits::{PRODUCER_IDS_BLOCK, RECOVERY_LEVEL, RECOVERY_TERMS};
use crate::types::{CoordinatorError, CoordinatorReply};
use alloc::format;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;
use raftline_proto::ids::{Incarnation, Membership, NodeId, PartitionIndex, ProducerId, Term};
use raftline_proto::limits::TERM_MAX;
use raftline_proto::metadata::{MetadataRecord, UnsafeRecovery};

/// The partition is wanted on the survivor alone. The others keep their files until it leads, and then come back as new replicas.
pub(super) fn partition(
    situation: Situation<'_>,
    (name, index): (&str, PartitionIndex),
    (survivor, term): (NodeId, Term),
    wish: u64,
) -> Plan {
    let topic = find_topic(situation.image, name)?;
    let partition = find_partition(topic, index)?;
    let before = changes_of(partition);
    if before.wish != wish {
        return Err(refused(format!(
            "the replicas of {name}/{index} have changed meanwhile: check them and try again"
        )));
    }
    // A replica that the operator has seen may have gone since, and the others have a leader then.
    let is_new = !partition.replicas.contains(&survivor);
    if (is_new && (term != Term::ZERO || !situation.image.brokers.contains_key(&survivor)))
        || partition.witnesses().contains(&survivor)
        || !situation.alive.contains(&survivor)
    {
        return Err(refused(format!(
            "node {survivor} does not answer, or has no records of {name}/{index}: choose another"
        )));
    }
    let (epoch, last) = before.recovery.map_or((0, Term::ZERO), |last| (last.epoch, last.term));
    let term = next_epoch(situation.image, term.max(last).max(before.settled))?;
    let mut next = placed(partition, &[survivor]);
    let changes = next.changes.get_or_insert_default();
    if changes.returning.is_empty() {
        changes.returning = partition.wanted().collect();
    }
    if !changes.returning.contains(&survivor) {
        // A broker that had no part in it takes the place of another: of one that is down, if there is one.
        let with_records =
            changes.returning.iter_mut().filter(|node| is_new && !changes.witnesses.contains(node));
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
    (changes.before, changes.wish) = (vec![survivor], wish + 1);
    changes.recovery = Some(UnsafeRecovery { epoch: epoch + 1, term, survivor: Some(survivor) });
    Ok((change(topic, index, next), CoordinatorReply::Done))
}

/// The first term of the epoch after that of `term`.
pub(super) fn next_epoch(image: &MetadataImage, term: Term) -> Result<Term, CoordinatorError> {
    if image.feature_level < RECOVERY_LEVEL {
        return Err(refused(raise_first(RECOVERY_LEVEL, image.feature_level)));
    }
    if term.0 > TERM_MAX - 2 * RECOVERY_TERMS {
        return Err(refused("the group has been recovered so often that no terms are left".into()));
    }
    Ok(Term(term.0 + RECOVERY_TERMS))
}

/// Whether `lost` are just the brokers that do not answer. One that came back later might know metadata that are lost here.
///
/// The operator has seen what is known here to be committed, which after a power cut may be nothing. So each disk that he names has to be
/// known there or in `whole`, which has all of the log: else the order may be that of an earlier recovery, and come late.
pub(super) fn check_lost(
    situation: Situation<'_>,
    whole: &MetadataImage,
    lost: &[(NodeId, Incarnation)],
) -> Result<(), CoordinatorError> {
    for (node, disk) in lost {
        let has_it =
            |image: &MetadataImage| image.brokers.get(node).is_some_and(|it| it.incarnation == *disk);
        if !has_it(situation.image) && !has_it(whole) {
            return Err(refused(format!("node {node} has no disk {disk} in this cluster: look again")));
        }
    }
    for broker in situation.image.brokers.values() {
        let answers = situation.alive.contains(&broker.node);
        if answers == lost.contains(&(broker.node, broker.incarnation)) {
            let does = if answers { "answers" } else { "does not answer" };
            return Err(refused(format!("node {} {does} by now: look again", broker.node)));
        }
    }
    Ok(())
}

/// The members with which the survivor takes the coordinator group over. They say all that the operator has decided, so that a restart can
/// finish it: who is not among them is given up, and their wish is the recovery's number. `image` has all of the survivor's log.
pub(super) fn survivors(situation: Situation<'_>, own: NodeId, before: &Membership) -> Membership {
    let Situation { image, alive, .. } = situation;
    let learners =
        image.brokers.keys().copied().filter(|node| *node != own && alive.contains(node)).collect();
    let wish = image.recoveries.max(before.wish) + 1;
    Membership { learners, wish, ..Membership::of_voters(vec![own]) }
}

/// Whether the group was taken over with these members, and the metadata do not say so yet.
pub(super) const fn is_under_way(image: &MetadataImage, members: &Membership) -> bool {
    members.wish > image.recoveries
}

/// What the survivor writes before anything else.
pub(super) fn conclusion(image: &MetadataImage, members: &Membership) -> Vec<MetadataRecord> {
    let lost = image.brokers.values().filter(|broker| !members.contains(broker.node));
    let removed = lost
        .map(|broker| MetadataRecord::BrokerRemoved { node: broker.node, incarnation: broker.incarnation });
    let wanted = image.coordinators.as_ref().map_or(0, |now| now.wanted);
    let rest = [
        MetadataRecord::CoordinatorVoters { voters: members.voters.clone(), wanted },
        MetadataRecord::ProducerIds { next: unused_producer_id(image) },
        MetadataRecord::CoordinatorRecovered { epoch: members.wish },
    ];
    removed.chain(rest).collect()
}

/// What a leader says to the wish for a recovery: it is done, or was not needed.
pub(super) fn coordinator(image: &MetadataImage, lost: &[(NodeId, Incarnation)]) -> Plan {
    match image.brokers.values().any(|broker| lost.contains(&(broker.node, broker.incarnation))) {
        true => Err(has_majority()),
        false => Ok((Vec::new(), CoordinatorReply::Done)),
    }
}

/// Above any that lost metadata may have given out: a new producer with an old one's id would have its batches taken for repeats.
#[must_use]
pub const fn unused_producer_id(image: &MetadataImage) -> ProducerId {
    ProducerId(image.next_producer.0 + 1_000_000 * PRODUCER_IDS_BLOCK)
}

pub(super) fn has_majority() -> CoordinatorError {
    refused("a majority of the metadata voters is responding: for a lost broker run `raftline cluster replace NODE`".into())
}

const fn refused(why: String) -> CoordinatorError {
    CoordinatorError::InvalidRecovery { why }
}
