//! Chooses and validates the brokers for new replicas. Placement is round robin, so that leaders and replicas spread
//! evenly, and uses as many racks as possible. Brokers with clearly less free capacity are skipped in some rounds.

mod weights;

use super::broker_configs::is_cordoned;
use super::internal_topics;
use super::situation::Situation;
use crate::image::MetadataImage;
use crate::topic_configs::tables::is_table;
use crate::types::{Condition, ControllerError, FreeCapacity};
use alloc::borrow::ToOwned;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use raftline_collections::{CollectOrdered, Order};
use raftline_proto::ids::{GroupId, NodeId};
use raftline_proto::limits::VOTERS_MAX;
use raftline_proto::metadata::PartitionRecord;

/// A broker's suitability for a new replica, ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fitness {
    Healthy,
    /// The broker is up, but its disk is full or it does not follow the metadata.
    Unhealthy,
    Down,
    /// An operator has excluded the broker from new replicas, or it lacks the cluster's bucket.
    Cordoned,
}

impl Situation<'_> {
    /// Returns a lookup of the free capacity that matters to a topic with these configs. Only tables need memory.
    pub(super) fn capacities(
        &self,
        configs: &BTreeMap<String, String>,
    ) -> impl Fn(NodeId) -> FreeCapacity {
        let needs_memory = is_table(configs);

        move |node| {
            let reported = self
                .conditions
                .get(&node)
                .map(|condition| condition.capacity)
                .unwrap_or_default();
            FreeCapacity {
                memory: reported.memory.filter(|_| needs_memory),
                ..reported
            }
        }
    }

    pub(super) fn fitness(&self, node: NodeId) -> Fitness {
        let is_well = |condition: &Condition| !condition.full && !condition.metadata_closed;
        match (self.alive.contains(&node), self.conditions.get(&node)) {
            _ if is_cordoned(self.image, node) || self.image.lacks_bucket(node) => {
                Fitness::Cordoned
            }
            (false, _) => Fitness::Down,
            (true, condition) if condition.is_none_or(is_well) => Fitness::Healthy,
            (true, _) => Fitness::Unhealthy,
        }
    }
}

/// Chooses the brokers for `count` new partitions with `replication` replicas each. A placement lasts longer than an
/// outage, so less suitable brokers, such as those that are down, are still used if there are too few others or to
/// cover another rack. The Raft group id determines where the round robin starts, so each topic continues where the
/// last one ended.
///
/// The caller has checked that `replication` is at least 1 and at most the number of registered brokers.
pub(crate) fn place(
    image: &MetadataImage,
    fitness: impl Fn(NodeId) -> Fitness,
    capacity: impl Fn(NodeId) -> FreeCapacity,
    count: u32,
    replication: usize,
) -> Vec<PartitionRecord> {
    let of = |wanted| {
        image
            .brokers
            .keys()
            .copied()
            .filter(|node| fitness(*node) == wanted)
            .collect()
    };

    let ranks: [Vec<NodeId>; 4] = [
        Fitness::Healthy,
        Fitness::Unhealthy,
        Fitness::Down,
        Fitness::Cordoned,
    ]
    .map(of);
    let ranks = ranks.map(|brokers| across_racks(image, brokers));
    let [healthy, unhealthy, down, cordoned] = &ranks;
    let percent_max = image.balancer.settings.usage_percent_max;
    let weights::Rotation {
        mut weighted,
        crowded,
    } = weights::rotation(healthy, capacity, percent_max);

    // If every broker gets a replica anyway, weights would only make the leaders uneven.
    if healthy.len() <= replication {
        weighted.clone_from(healthy);
        weighted.retain(|node| !crowded.contains(node));
    }

    let takers = healthy.iter().chain(unhealthy).chain(down).copied();
    let rounds: Vec<usize> = rack_rounds(image, takers)
        .into_iter()
        .map(|(round, _)| round)
        .take(replication)
        .collect();

    let mut partitions: Vec<PartitionRecord> = Vec::new();
    for ordinal in 0..count {
        let group = GroupId(image.next_group.get().max(1) + u64::from(ordinal));

        // A broker with much free capacity can come up several times in a row, but must not get the whole topic.
        let avoided = if ordinal + 1 == count {
            sole_leader(&partitions)
        } else {
            None
        };
        let candidates = rotated(&weighted, group)
            .skip_while(|node| Some(*node) == avoided)
            .chain(avoided.filter(|node| weighted.contains(node)))
            .chain(rotated(&crowded, group))
            .chain(rotated(unhealthy, group))
            .chain(rotated(down, group));

        let replicas = first_across_racks(image, candidates, &rounds)
            .chain(rotated(cordoned, group))
            .take(replication)
            .collect();
        partitions.push(PartitionRecord {
            group,
            replicas,
            changes: None,
        });
    }

    partitions
}

/// Returns the first replica of the partitions, if they all have the same one.
fn sole_leader(partitions: &[PartitionRecord]) -> Option<NodeId> {
    let leader = partitions.first()?.replicas.first()?;
    partitions
        .iter()
        .all(|partition| partition.replicas.first() == Some(leader))
        .then_some(*leader)
}

/// Returns the start of [`across_racks`] for the distinct `candidates`, and reads only as many as it needs. `rounds` is
/// the same start of [`rack_rounds`], whose numbers do not depend on the candidates' order.
fn first_across_racks(
    image: &MetadataImage,
    candidates: impl Iterator<Item = NodeId>,
    rounds: &[usize],
) -> impl Iterator<Item = NodeId> {
    let mut slots: Vec<Option<(NodeId, Option<&str>)>> = alloc::vec![None; rounds.len()];

    for node in candidates {
        if !slots.contains(&None) {
            break;
        }

        let rack = image.rack(node);
        if slots.contains(&Some((node, rack))) {
            continue;
        }

        let round = 1 + slots
            .iter()
            .flatten()
            .filter(|(_, other)| *other == rack)
            .count();
        let vacancy = slots
            .iter_mut()
            .zip(rounds)
            .find(|(slot, wanted)| slot.is_none() && **wanted == round);
        if let Some((slot, _)) = vacancy {
            *slot = Some((node, rack));
        }
    }

    slots.into_iter().flatten().map(|(node, _)| node)
}

/// Creates partition records from an explicit replica assignment.
///
/// # Errors
/// Fails if [`check_assignment`] rejects the assignment.
pub(crate) fn assign(
    image: &MetadataImage,
    assignment: &[Vec<NodeId>],
) -> Result<Vec<PartitionRecord>, ControllerError> {
    check_registered(assignment, |node| image.brokers.contains_key(&node))
        .map_err(invalid_assignment)?;
    let next = image.next_group.get().max(1);
    let record = |(replicas, ordinal): (&Vec<NodeId>, u64)| PartitionRecord {
        group: GroupId(next + ordinal),
        replicas: replicas.clone(),
        changes: None,
    };
    Ok(assignment.iter().zip(0..).map(record).collect())
}

/// Checks that all partitions have the same number of replicas, on distinct brokers that satisfy `is_there`.
///
/// # Errors
/// Returns a message that describes the first problem.
pub fn check_assignment(
    assignment: &[Vec<NodeId>],
    is_there: impl Fn(NodeId) -> bool,
) -> Result<(), String> {
    check_replicas(assignment, is_there, "is down")
}

/// Like [`check_assignment`], where `is_there` says whether a broker is registered.
pub(super) fn check_registered(
    assignment: &[Vec<NodeId>],
    is_there: impl Fn(NodeId) -> bool,
) -> Result<(), String> {
    check_replicas(assignment, is_there, "is not in this cluster")
}

pub(super) fn invalid_assignment(why: String) -> ControllerError {
    ControllerError::InvalidAssignment {
        why: format!("invalid replica assignment: {why}"),
    }
}

fn check_replicas(
    assignment: &[Vec<NodeId>],
    is_there: impl Fn(NodeId) -> bool,
    absence: &str,
) -> Result<(), String> {
    let replication = assignment.first().map_or(0, Vec::len);
    for replicas in assignment {
        let distinct: BTreeSet<NodeId> = replicas.iter().copied().collect_set();
        if replicas.is_empty() {
            return Err("a partition has no replicas".to_owned());
        }

        if replicas.len() > VOTERS_MAX {
            let count = replicas.len();
            return Err(format!(
                "a partition has {count} replicas, but the limit is {VOTERS_MAX}"
            ));
        }

        if distinct.len() < replicas.len() {
            return Err("a partition has two replicas on one broker".to_owned());
        }
        if replicas.len() != replication {
            return Err("all partitions must have the same number of replicas".to_owned());
        }

        if let Some(missing) = replicas.iter().find(|node| !is_there(**node)) {
            return Err(format!(
                "a replica is assigned to broker {missing}, which {absence}: `raftline cluster nodes` \
                 lists the brokers"
            ));
        }
    }

    Ok(())
}

/// Checks that the brokers which would get a new replica have the topic's state machine, if it has one.
pub(super) fn check_machine(
    image: &MetadataImage,
    machine: Option<&str>,
    brokers: &[NodeId],
) -> Result<(), String> {
    let lacking = brokers.iter().find(|node| !image.can_run(**node, machine));
    let Some((node, machine)) = lacking.zip(machine) else {
        return Ok(());
    };

    Err(format!(
        "broker {node} does not have the state machine {machine}. Choose another broker, or restart it with \
         that machine"
    ))
}

/// Checks that at least `asked` uncordoned brokers have a new topic's state machine.
pub(super) fn check_machine_replication(
    image: &MetadataImage,
    machine: &str,
    asked: u32,
) -> Result<(), ControllerError> {
    let is_eligible =
        |node: &&NodeId| image.can_run(**node, Some(machine)) && !is_cordoned(image, **node);
    let eligible = image.brokers.keys().filter(is_eligible).count();
    let brokers = u32::try_from(eligible).unwrap_or(u32::MAX);
    if asked <= brokers {
        return Ok(());
    }

    Err(ControllerError::InvalidReplication {
        asked,
        brokers,
        machine: Some(machine.to_owned()),
    })
}

/// Interleaves brokers by rack: the first of each rack, then the second of each, and so on. Brokers without a rack
/// count as one rack.
fn across_racks(image: &MetadataImage, brokers: impl IntoIterator<Item = NodeId>) -> Vec<NodeId> {
    rack_rounds(image, brokers)
        .into_iter()
        .map(|(_, node)| node)
        .collect()
}

/// Numbers the brokers of each rack from 1, and sorts all brokers by that number.
fn rack_rounds(
    image: &MetadataImage,
    brokers: impl IntoIterator<Item = NodeId>,
) -> Vec<(usize, NodeId)> {
    let mut seen: BTreeMap<Option<&str>, usize> = BTreeMap::new();
    let with_turn = |node| {
        let turn = seen.entry(image.rack(node)).or_default();
        *turn += 1;
        (*turn, node)
    };
    let mut brokers: Vec<(usize, NodeId)> = brokers.into_iter().map(with_turn).collect();
    brokers.order_by_key(|(turn, _)| *turn);
    brokers
}

/// Returns all `brokers` in cyclic order, starting at a position that depends on the Raft group's id.
fn rotated(brokers: &[NodeId], group: GroupId) -> impl Iterator<Item = NodeId> + '_ {
    let begin = match brokers.len() {
        0 => 0,
        len => usize::try_from(group.get() % len as u64).unwrap_or(0),
    };
    brokers[begin..].iter().chain(&brokers[..begin]).copied()
}

/// Checks that the brokers in `more` can take their additional replicas: none may be cordoned (excluded by an operator)
/// or exceed its replica limit. Capacity is reserved for `__consumer_offsets` until that topic exists.
pub(super) fn check_capacity(
    situation: Situation<'_>,
    more: &[PartitionRecord],
) -> Result<(), ControllerError> {
    let Situation {
        image, conditions, ..
    } = situation;
    let mut asked: BTreeMap<NodeId, u64> = BTreeMap::new();
    for node in more.iter().flat_map(|partition| &partition.replicas) {
        *asked.entry(*node).or_default() += 1;
    }

    if let Some(node) = asked.keys().find(|node| is_cordoned(image, **node)) {
        let why = format!(
            "broker {node} is cordoned: choose another, or run `raftline cluster uncordon {node}`"
        );
        return Err(ControllerError::InvalidAssignment { why });
    }

    let max_of = |node: NodeId| {
        conditions
            .get(&node)
            .map_or(0, |condition| condition.replicas_max)
    };
    let limited = asked.into_iter().filter(|(node, _)| max_of(*node) > 0);

    let missing = [&internal_topics::GROUPS]
        .into_iter()
        .filter(|topic| image.topics.named(topic.name).is_none());
    for (node, asked) in limited {
        let held = image.topics.replicas_on(node);
        let max = u64::from(max_of(node));
        let kept = missing
            .clone()
            .map(|topic| u64::from(topic.partitions))
            .sum();
        if held + asked + kept > max {
            return Err(ControllerError::BrokerFull {
                node,
                held,
                asked,
                kept,
                max,
            });
        }
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftline_proto::ids::Incarnation;
    use raftline_proto::metadata::BrokerRecord;

    /// Places partitions on brokers of unknown capacity.
    fn place(
        image: &MetadataImage,
        fitness: impl Fn(NodeId) -> Fitness,
        count: u32,
        replication: usize,
    ) -> Vec<PartitionRecord> {
        super::place(
            image,
            fitness,
            |_| FreeCapacity::default(),
            count,
            replication,
        )
    }

    fn image(brokers: u32) -> MetadataImage {
        let record = |node| BrokerRecord {
            node: NodeId(node),
            incarnation: Incarnation(u64::from(node)),
            grpc_address: String::new(),
            rack: None,
            machines: [].into(),
            kafka: BTreeMap::new(),
        };
        let brokers: BTreeMap<_, _> = (1..=brokers)
            .map(|node| (NodeId(node), record(node)))
            .collect();

        MetadataImage {
            brokers: brokers.into(),
            next_group: GroupId(1),
            ..MetadataImage::default()
        }
    }

    #[test]
    fn leaders_and_replicas_are_spread_evenly() {
        let partitions = place(&image(4), |_| Fitness::Healthy, 8, 3);
        let mut leaders: BTreeMap<NodeId, usize> = BTreeMap::new();
        let mut copies: BTreeMap<NodeId, usize> = BTreeMap::new();
        for partition in &partitions {
            let distinct: BTreeSet<_> = partition.replicas.iter().collect();
            assert_eq!(distinct.len(), 3);
            *leaders.entry(partition.replicas[0]).or_default() += 1;
            for replica in &partition.replicas {
                *copies.entry(*replica).or_default() += 1;
            }
        }

        assert!(leaders.values().all(|count| *count == 2), "{leaders:?}");
        assert!(copies.values().all(|count| *count == 6), "{copies:?}");

        let groups: Vec<u64> = partitions
            .iter()
            .map(|partition| partition.group.get())
            .collect();
        assert_eq!(groups, [1, 2, 3, 4, 5, 6, 7, 8]);
    }

    #[test]
    fn equal_capacity_gives_the_plain_round_robin_for_all_racks() {
        for layout in 0..3_u32.pow(5) {
            let mut image = image(5);
            for (node, broker) in alloc::sync::Arc::make_mut(&mut image.brokers) {
                broker.rack = Some(format!("{}", layout / 3_u32.pow(node.0 - 1) % 3));
            }

            let healthy_count = layout % 7;
            let fitness = |node: NodeId| {
                if node.0 <= healthy_count {
                    Fitness::Healthy
                } else {
                    Fitness::Down
                }
            };
            let ranks = [Fitness::Healthy, Fitness::Down].map(|rank| {
                across_racks(
                    &image,
                    (1..=5).map(NodeId).filter(|node| fitness(*node) == rank),
                )
            });

            for replication in 1..=5 {
                for partition in place(&image, fitness, 5, replication) {
                    let order = ranks.iter().flat_map(|rank| rotated(rank, partition.group));
                    assert_eq!(
                        partition.replicas,
                        across_racks(&image, order)[..replication]
                    );
                }
            }
        }
    }

    #[test]
    fn no_rack_has_two_replicas_while_another_has_none() {
        for racks in ["aabbcc", "aaaabc", "abcabd"] {
            let mut image = image(6);
            for (broker, rack) in alloc::sync::Arc::make_mut(&mut image.brokers)
                .values_mut()
                .zip(racks.chars())
            {
                broker.rack = Some(rack.into());
            }

            let partitions = place(&image, |_| Fitness::Healthy, 6, 3);
            let leaders: BTreeSet<NodeId> = partitions
                .iter()
                .map(|partition| partition.replicas[0])
                .collect();
            assert_eq!(leaders.len(), 6, "{racks}");

            let with_one_down = place(
                &image,
                |node| {
                    if node.0 == 6 {
                        Fitness::Down
                    } else {
                        Fitness::Healthy
                    }
                },
                6,
                3,
            );

            for partition in partitions.iter().chain(&with_one_down) {
                let used: BTreeSet<_> = partition
                    .replicas
                    .iter()
                    .map(|node| image.rack(*node))
                    .collect();
                assert_eq!(used.len(), 3, "{racks}: {partition:?}");
            }
        }
    }

    #[test]
    fn an_explicit_assignment_is_used_if_it_is_valid() {
        let wanted = |partitions: &[&[u32]]| -> Vec<Vec<NodeId>> {
            partitions
                .iter()
                .map(|nodes| nodes.iter().copied().map(NodeId).collect())
                .collect()
        };

        let image = image(3);
        let placed = assign(&image, &wanted(&[&[3, 1], &[2, 3]])).expect("the assignment is valid");
        let groups: Vec<u64> = placed
            .iter()
            .map(|partition| partition.group.get())
            .collect();
        assert_eq!(
            (groups, &placed[0].replicas),
            (alloc::vec![1, 2], &wanted(&[&[3, 1]])[0])
        );

        for wrong in [&[&[1, 1][..]][..], &[&[1, 4]], &[&[]], &[&[1, 2], &[3]]] {
            assert!(assign(&image, &wanted(wrong)).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn healthy_brokers_are_chosen_before_unhealthy_and_down_ones() {
        let fitness = |node| match node {
            NodeId(1) => Fitness::Down,
            NodeId(2) => Fitness::Unhealthy,
            _ => Fitness::Healthy,
        };
        for partition in place(&image(4), fitness, 6, 4) {
            assert_eq!(partition.replicas[2..], [NodeId(2), NodeId(1)]);
        }

        for partition in place(&image(4), fitness, 6, 2) {
            assert!(
                !partition.replicas.contains(&NodeId(1))
                    && !partition.replicas.contains(&NodeId(2))
            );
        }
    }
}
