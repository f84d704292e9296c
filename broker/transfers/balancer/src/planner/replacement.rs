//! The goals that dictate which replicas change, and leave only the choice of their brokers.

use super::draft::Draft;
use crate::layout::{Liveness, Mobility};
use crate::limits::{TARGET_MARGIN, USAGE_PERCENT_CEILING};
use crate::plan::{Obstacle, StuckCause};
use core::cmp::Reverse;
use raftline_collections::Order;
use raftline_proto::balancer::MoveReason;
use raftline_proto::ids::NodeId;

/// An operator's command may use all free space, but prefers brokers below the usage limit.
pub(super) const OPERATOR_USAGE_PERCENT: u32 = 100;

pub(super) fn restore_lost_replicas(draft: &mut Draft<'_>) {
    for host in 0..draft.hosts.len() {
        if draft.hosts[host].broker.liveness == Liveness::Lost {
            evacuate(draft, host, MoveReason::LostReplica, USAGE_PERCENT_CEILING);
        }
    }

    draft.update_means();
}

pub(super) fn drain(draft: &mut Draft<'_>, node: NodeId) {
    if let Some(host) = draft.host_of(node) {
        evacuate(draft, host, MoveReason::Operator, OPERATOR_USAGE_PERCENT);
    }
}

/// Moves every replica off a broker. The largest go first, while the other brokers still have the space for them.
fn evacuate(draft: &mut Draft<'_>, source: usize, reason: MoveReason, usage_percent: u32) {
    let mut partitions = draft.partitions_on(source);
    partitions.order_by_key(|partition| Reverse(draft.partitions[*partition].disk_bytes));

    for partition in partitions {
        let details = &draft.partitions[partition];
        let replaced = match (reason, details.mobility) {
            (MoveReason::Operator, _) | (_, Mobility::Free | Mobility::Cooldown) => {
                replace(draft, partition, source, reason, usage_percent)
            }
            (_, Mobility::Pinned) => Err(StuckCause::Pinned),
            (_, Mobility::Reassigning) => Err(StuckCause::Reassigning),
            (_, Mobility::Leaderless) => Err(StuckCause::Leaderless),
        };

        if let Err(cause) = replaced {
            draft.obstacles.push(Obstacle::StuckReplica {
                partition: details.name.clone(),
                node: draft.node(source),
                cause,
            });
        }
    }
}

/// Moves one replica off a broker. A broker that once had the partition's records can never be its witness, so a
/// witness becomes a full replica if only such brokers remain.
fn replace(
    draft: &mut Draft<'_>,
    partition: usize,
    source: usize,
    reason: MoveReason,
    usage_percent: u32,
) -> Result<(), StuckCause> {
    let checkpoint = draft.checkpoint();
    let mut target = draft.best_target(partition, Some(source), usage_percent);

    if target.is_none() && draft.placement(partition).witness == Some(source) {
        let mut placement = draft.placement(partition).clone();
        placement.witness = None;
        draft.change(partition, placement, reason, source);

        target = draft.best_target(partition, Some(source), usage_percent);
    }

    let Some(target) = target else {
        draft.roll_back(checkpoint);
        return Err(StuckCause::NoTarget);
    };

    draft.move_replica(partition, source, target, reason);
    Ok(())
}

pub(super) fn spread_racks(draft: &mut Draft<'_>) {
    if !draft.has_several_racks() {
        return;
    }

    for partition in 0..draft.partitions.len() {
        while draft.is_movable(partition)
            && let Some((source, target)) = rack_move(draft, partition)
        {
            draft.move_replica(partition, source, target, MoveReason::Rack);
        }
    }
}

/// Finds a move from the partition's most crowded rack to one with fewer of its replicas.
fn rack_move(draft: &Draft<'_>, partition: usize) -> Option<(usize, usize)> {
    let source = most_redundant_replica(draft, partition)?;
    let neighbours = |host| draft.rack_neighbours(partition, Some(source), host);

    let crowding = neighbours(source);
    if crowding == 0 || (0..draft.hosts.len()).all(|host| neighbours(host) >= crowding) {
        return None;
    }

    let target = draft.best_target(partition, Some(source), draft.usage_percent(TARGET_MARGIN))?;
    (neighbours(target) < crowding).then_some((source, target))
}

/// Returns the follower that the partition can best do without: one that is down, else one in the most crowded rack,
/// on the broker with the most replicas.
pub(super) fn most_redundant_replica(draft: &Draft<'_>, partition: usize) -> Option<usize> {
    let leader = draft.leader(partition);
    let replicas = draft.placement(partition).replicas.iter().copied();

    replicas
        .filter(|host| Some(*host) != leader)
        .max_by_key(|host| {
            (
                !draft.hosts[*host].is_up(),
                draft.rack_neighbours(partition, None, *host),
                draft.hosts[*host].load.replicas,
            )
        })
}

pub(super) fn replicate(draft: &mut Draft<'_>, topic: &str, count: usize) {
    for (partition, details) in draft.partitions.iter().enumerate() {
        if *details.name.topic == *topic
            && draft.placement(partition).full_replicas().count() != count
        {
            resize(draft, partition, count);
        }
    }
}

fn resize(draft: &mut Draft<'_>, partition: usize, count: usize) {
    let mut placement = draft.placement(partition).clone();
    if let Some(witness) = placement.witness.take() {
        placement.replicas.retain(|host| *host != witness);
        draft.change(partition, placement.clone(), MoveReason::Operator, witness);
    }

    while placement.replicas.len() < count {
        let Some(target) = draft.best_target(partition, None, OPERATOR_USAGE_PERCENT) else {
            draft.obstacles.push(Obstacle::TooFewBrokers {
                partition: draft.partitions[partition].name.clone(),
                possible: placement.replicas.len(),
            });
            return;
        };

        placement.replicas.push(target);
        draft.change(partition, placement.clone(), MoveReason::Operator, target);
    }

    while placement.replicas.len() > count
        && let Some(source) = most_redundant_replica(draft, partition)
    {
        placement.replicas.retain(|host| *host != source);
        draft.change(partition, placement.clone(), MoveReason::Operator, source);
    }
}
