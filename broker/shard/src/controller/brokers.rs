//! Plans the registration and removal of brokers, and their return with an empty disk (docs/decisions/0020). Also
//! chooses the metadata group's voters.

use super::broker_configs::{cordon, is_cordoned};
use super::rebuilds;
pub use super::situation::Quorum;
use super::situation::{Plan, Situation, at_most, at_most_bytes};
use crate::config::Joined;
use crate::image::MetadataVoters;
use crate::limits::METADATA_VOTERS;
use crate::topic_configs::machines::check_name;
use crate::types::{ControllerError, ControllerReply, Removal};
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use alloc::{format, vec};
use raftline_collections::Order;
use raftline_proto::ids::{Incarnation, NodeId};
use raftline_proto::limits;
use raftline_proto::metadata::{BrokerRecord, MetadataRecord};

pub(super) fn register(situation: Situation<'_>, broker: &BrokerRecord) -> Plan {
    let image = situation.image;
    let listeners = broker
        .kafka
        .iter()
        .flat_map(|(name, address)| [name, address]);

    for text in core::iter::once(&broker.grpc_address)
        .chain(listeners)
        .chain(&broker.rack)
    {
        at_most_bytes(
            "length of a broker's address or rack",
            text.len(),
            limits::TEXT_BYTES_MAX,
            "Shorten the overlong --advertise-grpc, --advertise-kafka or --rack",
        )?;
    }

    at_most(
        "number of Kafka listeners of one broker",
        broker.kafka.len(),
        limits::KAFKA_LISTENERS_MAX,
        "Remove some --kafka listeners",
    )?;

    at_most(
        "number of state machines of one broker",
        broker.machines.len(),
        limits::BROKER_MACHINES_MAX,
        "Register fewer state machines",
    )?;
    for name in &broker.machines {
        check_name(name)?;
    }

    let BrokerRecord {
        node, incarnation, ..
    } = *broker;
    if image.removed.contains(&(node, incarnation)) {
        return Err(ControllerError::DiskRemoved { node, incarnation });
    }

    let mut records = vec![MetadataRecord::Broker(broker.clone())];
    match image.brokers.get(&node) {
        Some(known) if known.incarnation != incarnation => {
            return Err(ControllerError::IncarnationMismatch {
                node,
                known: known.incarnation,
                found: incarnation,
            });
        }
        Some(known) if known == broker => records.clear(),
        Some(_) => {}
        None => {
            at_most(
                "number of brokers in the cluster",
                image.brokers.len() + 1,
                limits::BROKERS_MAX,
                "Remove an unused broker first, with `raftline cluster remove`",
            )?;
            check_left_metadata_group(situation, node)?;
        }
    }

    Ok((records, ControllerReply::Done))
}

/// Decides whether a broker with an empty disk may join. If the broker was a member before, the reply gives the
/// metadata position before which it must ignore the metadata.
pub(super) fn admit(situation: Situation<'_>, node: NodeId) -> Plan {
    check_left_metadata_group(situation, node)?;
    let Situation { image, quorum, .. } = situation;
    let joined = image.was_removed(node).then_some(Joined {
        term: quorum.term,
        applied: image.applied,
    });
    Ok((Vec::new(), ControllerReply::Admitted(joined)))
}

/// Returns a busy error while a removed broker may still be in the metadata group's Raft membership. If the broker
/// rejoined now, entries that it acknowledged with its old disk would count as stored on its new, empty disk.
fn check_left_metadata_group(
    Situation { image, quorum, .. }: Situation<'_>,
    node: NodeId,
) -> Result<(), ControllerError> {
    match image.was_removed(node) && quorum.settled.is_none_or(|members| members.contains(node)) {
        true => Err(ControllerError::Busy),
        false => Ok(()),
    }
}

/// Plans a broker's removal. If its disk is lost, the partitions continue without its replicas. Otherwise the broker
/// must have no replicas left. In that case the command returns a busy error until the broker is no longer a voter of
/// the metadata group ([`retire_voter`]).
pub(super) fn remove(
    situation: Situation<'_>,
    (node, incarnation): (NodeId, Incarnation),
    removal: Removal,
) -> Plan {
    let is_lost = removal != Removal::Drained;
    let Situation {
        image,
        alive,
        quorum,
        ..
    } = situation;

    let refuse = |why: String| Err(ControllerError::InvalidRemoval { node, why });
    if image.removed.contains(&(node, incarnation)) {
        return Ok((Vec::new(), ControllerReply::Done));
    }

    match image.brokers.get(&node) {
        Some(broker) if broker.incarnation == incarnation => {}
        Some(broker) => {
            return refuse(format!(
                "its data directory changed while this command ran, so it may have been replaced already. \
                 Check `raftline cluster nodes`. Detail: the directory's id is {} instead of {incarnation}",
                broker.incarnation
            ));
        }
        None => {
            return refuse(
                "there is no such broker. `raftline cluster nodes` lists the brokers".to_string(),
            );
        }
    }

    let held = image.topics.replicas_on(node);
    if is_lost && alive.contains(&node) {
        return refuse(format!(
            "the broker is up, or was a moment ago. To replace it and discard its data, stop it and try \
             again. To retire it without losing data, drain it with `raftline cluster drain {node}` before \
             you remove it"
        ));
    }

    if !is_lost && held > 0 {
        return refuse(format!(
            "the broker still has {held} replicas. Run `raftline cluster drain {node}` first"
        ));
    }

    let change = voters(situation, VoterChange::Remove(node));
    let voting = target_voters(situation);
    let is_voter = voting.contains(&node);
    if is_voter && voting.len() == 1 && change.is_none() {
        return refuse(
            "the broker has the only copy of the cluster's metadata. Add another broker first"
                .to_string(),
        );
    }

    if is_lost {
        if is_voter && voting.len() == 2 {
            return refuse(format!(
                "the cluster's metadata has only two replicas, so every change needs broker {node}. Start \
                 that broker with its data directory. If the directory is lost, see `raftline cluster \
                 recover`"
            ));
        }

        if let Some(why) = rebuilds::why_needed(image, node, removal) {
            return refuse(why);
        }
    } else {
        let after = match &change {
            Some(MetadataRecord::CoordinatorVoters { voters, .. }) => voters,
            _ => voting,
        };
        let down: Vec<String> = after
            .iter()
            .filter(|node| !alive.contains(node))
            .map(NodeId::to_string)
            .collect();
        if down.len() * 2 >= after.len() {
            return refuse(format!(
                "without it, too few brokers would be up to form a majority for metadata changes. Brokers \
                 that are down: {}. Start them first, or remove or replace them",
                down.join(", ")
            ));
        }

        if is_voter || quorum.settled.is_none_or(|members| members.is_voter(node)) {
            return Err(ControllerError::Busy);
        }
    }

    let removed = MetadataRecord::BrokerRemoved { node, incarnation };
    Ok((
        change.into_iter().chain([removed]).collect(),
        ControllerReply::Done,
    ))
}

/// Returns the records to commit before a voter of the metadata group is removed from the cluster. They choose a
/// replacement voter, and cordon the leaving broker so that it is not chosen again. They must commit first, because a
/// removed broker is disconnected at once, and the change of voters may need its acknowledgement.
pub(super) fn retire_voter(
    situation: Situation<'_>,
    disk: (NodeId, Incarnation),
) -> Vec<MetadataRecord> {
    if remove(situation, disk, Removal::Drained) != Err(ControllerError::Busy) {
        return Vec::new();
    }
    let (node, _) = disk;
    cordon(situation.image, node)
        .into_iter()
        .chain(voters(situation, VoterChange::Remove(node)))
        .collect()
}

/// Plans a change of the number of metadata voters.
pub(super) fn set_voter_count(situation: Situation<'_>, wanted: u32) -> Plan {
    let image = situation.image;
    let max = image.brokers.len().min(limits::VOTERS_MAX);
    let is_possible = usize::try_from(wanted).is_ok_and(|wanted| wanted % 2 == 1 && wanted <= max);
    if !is_possible {
        let why = format!(
            "the voter count must be an odd number from 1 to {max} (the cluster has {} brokers)",
            image.brokers.len()
        );
        return Err(ControllerError::InvalidVoters { asked: wanted, why });
    }

    Ok((
        voters(situation, VoterChange::Resize(wanted))
            .into_iter()
            .collect(),
        ControllerReply::Done,
    ))
}

/// Returns a record that chooses new voters for the metadata group, if any are needed. They are needed if there are too
/// few, or if a broker that was chosen as a voter went down while it was still a learner.
pub(super) fn more_voters(situation: Situation<'_>) -> Option<MetadataRecord> {
    let Situation { image, quorum, .. } = situation;
    let now = image
        .metadata_voters
        .as_ref()
        .map_or(quorum.founders.len(), |now| now.voters.len());
    let wanted = image.metadata_voters.as_ref().map_or(0, |now| now.wanted);
    let wanted_now = image.metadata_voters.iter().flat_map(|now| &now.voters);
    let has_too_few = now < voters_possible(quorum, wanted, image.brokers.len());
    let is_due = has_too_few
        || wanted_now
            .copied()
            .any(|node| is_down_before_promotion(situation, node));

    if is_due {
        voters(situation, VoterChange::None)
    } else {
        None
    }
}

/// Returns the brokers that should be the metadata group's voters, once any membership change is complete.
pub(super) fn target_voters(situation: Situation<'_>) -> &[NodeId] {
    situation
        .image
        .metadata_voters
        .as_ref()
        .map_or(situation.quorum.founders, |now| &now.voters)
}

/// Returns a record in which another broker replaces `node` as a voter of the metadata group. Returns `None` if no
/// broker is available, or the last membership change is incomplete.
pub(super) fn replace_voter(situation: Situation<'_>, node: NodeId) -> Option<MetadataRecord> {
    let now = situation
        .quorum
        .settled
        .filter(|members| members.voters == target_voters(situation))?;
    let are_as_many = |record: &MetadataRecord| matches!(record, MetadataRecord::CoordinatorVoters { voters, .. } if voters.len() >= now.voters.len());
    voters(situation, VoterChange::Remove(node)).filter(are_as_many)
}

/// Returns whether a broker chosen as a metadata voter went down while it was still a learner. The membership change
/// cannot complete without it.
fn is_down_before_promotion(Situation { alive, quorum, .. }: Situation<'_>, node: NodeId) -> bool {
    !alive.contains(&node)
        && quorum
            .settled
            .is_some_and(|members| !members.is_voter(node))
}

/// Returns the largest odd number of voters that exceeds neither `wanted` nor `brokers`. One more voter would slow
/// commits down without tolerating more failures.
fn voters_possible(quorum: Quorum<'_>, wanted: u32, brokers: usize) -> usize {
    let most = match usize::try_from(wanted) {
        Ok(0) | Err(_) => quorum.founders.len().max(METADATA_VOTERS),
        Ok(wanted) => wanted,
    };
    most.min(brokers)
        .div_ceil(2)
        .saturating_mul(2)
        .saturating_sub(1)
}

/// The reason for choosing the metadata group's voters again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum VoterChange {
    None,
    Remove(NodeId),
    Resize(u32),
}

/// Returns a record with the metadata voters after `change`, or `None` if they are unchanged. Current voters stay
/// unless they are leaving. Vacancies are filled with brokers that are up and not cordoned.
fn voters(situation: Situation<'_>, change: VoterChange) -> Option<MetadataRecord> {
    let Situation {
        image,
        alive,
        quorum,
        ..
    } = situation;
    if image.metadata_voters.is_none() && quorum.founders.is_empty() {
        return None;
    }

    let founders = || MetadataVoters {
        voters: quorum.founders.to_vec(),
        wanted: 0,
    };
    let before = image.metadata_voters.clone().unwrap_or_else(founders);
    let wanted = if let VoterChange::Resize(wanted) = change {
        wanted
    } else {
        before.wanted
    };

    let stays = |node: &NodeId| change != VoterChange::Remove(*node);
    let brokers: Vec<NodeId> = image.brokers.keys().copied().filter(stays).collect();
    let count = voters_possible(quorum, wanted, brokers.len().max(1));
    let votes_on = |node: &NodeId| stays(node) && !is_down_before_promotion(situation, *node);
    let mut voters: Vec<NodeId> = before.voters.iter().copied().filter(votes_on).collect();
    let may_come = |node: &NodeId| {
        !voters.contains(node) && alive.contains(node) && !is_cordoned(image, *node)
    };
    let others = brokers.iter().copied().filter(may_come);

    let mut others: Vec<NodeId> = others.take(count.saturating_sub(voters.len())).collect();
    if (voters.len() + others.len()).is_multiple_of(2) {
        others.pop();
    }
    voters.extend(others);

    if matches!(change, VoterChange::Resize(_)) {
        voters.order_by_key(|node| (!alive.contains(node), *node));
        voters.truncate(count);
    }
    voters.order();

    let after = MetadataVoters { voters, wanted };
    (after != before && !after.voters.is_empty()).then_some(MetadataRecord::CoordinatorVoters {
        voters: after.voters,
        wanted,
    })
}
