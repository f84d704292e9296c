//! Plans replica moves when a broker is added or drained, or a replication factor changes. It moves as few replicas as
//! possible, balances the brokers, and spreads each partition over as many racks as it can.

use crate::partition::{destination, is_moving};
use raftline_client::descriptions::{ClusterMetadata, PartitionInfo, TopicInfo};
use raftline_shard::topic_configs::machines::machine_of;
use std::collections::{BTreeMap, BTreeSet};

/// A partition and the replicas that it should have, with the preferred leader first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment {
    pub topic: String,
    pub partition: u32,
    pub replicas: Vec<u32>,
    /// The brokers that are or were witnesses of the partition: voters that store no records. They may not be given a
    /// full replica of it.
    pub witnesses: Vec<u32>,
}

impl Assignment {
    fn of(topic: &TopicInfo, found: &PartitionInfo) -> Self {
        let topic = topic.name.clone();
        let witnesses = found.witnesses.clone();
        Self {
            topic,
            partition: found.partition,
            replicas: destination(found),
            witnesses,
        }
    }

    /// Returns the destination replicas of each of the topic's partitions that is being reassigned. A partition that is
    /// only replacing a lost replica on the same broker is left out.
    pub fn unfinished(metadata: &ClusterMetadata, name: &str) -> impl Iterator<Item = Self> {
        let is_moved = |found: &&PartitionInfo| {
            let target = destination(found);
            is_moving(found)
                && found.awaited.is_empty()
                && found.removing.iter().all(|node| !target.contains(node))
        };

        let topics = metadata
            .topics
            .iter()
            .filter(move |topic| topic.name == name);

        topics.flat_map(move |topic| {
            topic
                .partitions
                .iter()
                .filter(is_moved)
                .map(move |found| Self::of(topic, found))
        })
    }

    /// Returns the partitions that still have a replica on this broker but are moving off it.
    pub fn leaving(metadata: &ClusterMetadata, node: u32) -> impl Iterator<Item = Self> {
        metadata.topics.iter().flat_map(move |topic| {
            let held = topic
                .partitions
                .iter()
                .filter(move |found| found.replicas.contains(&node));
            held.map(|found| Self::of(topic, found))
                .filter(move |placed| !placed.replicas.contains(&node))
        })
    }
}

/// The placement of all partitions, and the brokers that can accept replicas.
#[derive(Clone, Debug)]
pub struct Layout {
    partitions: Vec<Assignment>,
    eligible: BTreeSet<u32>,
    /// The number of replicas on each broker.
    held: BTreeMap<u32, usize>,
    /// The rack of each broker that has one.
    racks: BTreeMap<u32, String>,
    /// The brokers that have a topic's state machine, for each topic that has one.
    machine_hosts: BTreeMap<String, BTreeSet<u32>>,
}

impl Layout {
    /// Builds the placement of all partitions from the metadata. A partition that is being reassigned is counted on its
    /// destination brokers.
    #[must_use]
    pub fn of(metadata: &ClusterMetadata) -> Self {
        let partitions = metadata.topics.iter().flat_map(|topic| {
            topic
                .partitions
                .iter()
                .map(|found| Assignment::of(topic, found))
        });

        let takers = metadata
            .brokers
            .iter()
            .filter(|broker| broker.alive && !broker.cordoned)
            .map(|broker| broker.node);
        let racks = metadata
            .brokers
            .iter()
            .filter_map(|broker| Some((broker.node, broker.rack.clone()?)));
        let hosts = metadata
            .topics
            .iter()
            .filter_map(|topic| Some((topic.name.clone(), machine_hosts(metadata, topic)?)));

        Self {
            racks: racks.collect(),
            machine_hosts: hosts.collect(),
            ..Self::new(partitions.collect(), takers.collect())
        }
    }

    fn new(partitions: Vec<Assignment>, takers: BTreeSet<u32>) -> Self {
        let mut held: BTreeMap<u32, usize> = takers.iter().map(|node| (*node, 0)).collect();
        for node in partitions.iter().flat_map(|placed| &placed.replicas) {
            *held.entry(*node).or_default() += 1;
        }
        Self {
            partitions,
            eligible: takers,
            held,
            racks: BTreeMap::new(),
            machine_hosts: BTreeMap::new(),
        }
    }

    /// Returns false if the topic has a state machine that the broker lacks.
    fn can_host(&self, node: u32, topic: &str) -> bool {
        self.machine_hosts
            .get(topic)
            .is_none_or(|hosts| hosts.contains(&node))
    }

    /// Counts how many of a partition's `replicas` are in the same rack as `node`. The replica on broker `goes` is not
    /// counted, because it is being removed.
    fn replicas_in_rack(&self, node: u32, replicas: &[u32], goes: Option<u32>) -> usize {
        let staying = replicas.iter().filter(|other| Some(**other) != goes);
        staying
            .filter(|other| self.racks.get(other) == self.racks.get(&node))
            .count()
    }

    /// Picks a broker for a new replica of a partition. It prefers the racks that hold the fewest replicas of that
    /// partition, and within those racks the broker with the fewest replicas overall.
    fn pick_broker(
        &self,
        Assignment {
            topic,
            replicas,
            witnesses,
            ..
        }: &Assignment,
        except: Option<u32>,
    ) -> Option<u32> {
        let others = self.eligible.iter().filter(|node| {
            !replicas.contains(node)
                && !witnesses.contains(node)
                && Some(**node) != except
                && self.can_host(**node, topic)
        });
        others
            .min_by_key(|node| {
                (
                    self.replicas_in_rack(**node, replicas, except),
                    self.held.get(node),
                )
            })
            .copied()
    }

    fn count(&mut self, from: Option<u32>, to: Option<u32>) {
        if let Some(held) = from.and_then(|from| self.held.get_mut(&from)) {
            *held = held.saturating_sub(1);
        }
        if let Some(to) = to {
            *self.held.entry(to).or_default() += 1;
        }
    }

    /// Plans the moves that take all replicas off a broker.
    ///
    /// # Errors
    /// Returns the partitions that no other broker can take.
    pub fn plan_drain(mut self, node: u32) -> Result<Vec<Assignment>, Vec<String>> {
        let mut moves = Vec::new();
        let mut stuck = Vec::new();
        for mut placed in self.partitions.clone() {
            let Some(at) = placed.replicas.iter().position(|replica| *replica == node) else {
                continue;
            };

            match self.pick_broker(&placed, Some(node)) {
                Some(taker) => {
                    self.count(Some(node), Some(taker));
                    placed.replicas[at] = taker;
                    moves.push(placed);
                }
                None => stuck.push(format!("{}/{}", placed.topic, placed.partition)),
            }
        }

        if stuck.is_empty() {
            Ok(moves)
        } else {
            Err(stuck)
        }
    }

    /// Plans the moves that give a broker the average number of replicas and of preferred leaders.
    #[must_use]
    pub fn plan_add(mut self, node: u32) -> Vec<Assignment> {
        // Cordoned and offline brokers count too, and keep their share.
        let brokers = self.held.len().max(1);
        let share = self.held.values().sum::<usize>() / brokers;
        let leads = |placed: &Assignment| placed.replicas.first() == Some(&node);
        let mut lacks = (self.partitions.len() / brokers)
            .saturating_sub(self.partitions.iter().filter(|p| leads(p)).count());
        let mut left = self.partitions.clone();
        let mut moves = Vec::new();

        while self.held.get(&node).is_none_or(|held| *held < share) {
            // Take from the most loaded broker that has a partition which this broker lacks.
            let mut donors: Vec<(usize, u32)> = self
                .held
                .iter()
                .filter(|(other, _)| **other != node)
                .map(|(other, held)| (*held, *other))
                .collect();
            donors.sort_unstable_by(|one, other| other.cmp(one));

            let found = donors
                .into_iter()
                .filter(|(held, _)| *held > share)
                .find_map(|(_, donor)| {
                    let gives = |Assignment {
                                     topic,
                                     replicas,
                                     witnesses,
                                     ..
                                 }: &Assignment| {
                        let beside = |node| self.replicas_in_rack(node, replicas, Some(donor));
                        !witnesses.contains(&node)
                            && !witnesses.contains(&donor)
                            && !replicas.contains(&node)
                            && replicas.contains(&donor)
                            && self.can_host(node, topic)
                            && beside(node) <= beside(donor)
                    };

                    let is_led = |placed: &Assignment| placed.replicas.first() == Some(&donor);
                    let wanted = left
                        .iter()
                        .position(|placed| gives(placed) && is_led(placed) == (lacks > 0));
                    wanted
                        .or_else(|| left.iter().position(gives))
                        .map(|at| (at, donor))
                });

            let Some((at, donor)) = found else { break };

            let mut placed = left.swap_remove(at);
            for replica in placed
                .replicas
                .iter_mut()
                .filter(|replica| **replica == donor)
            {
                *replica = node;
            }

            lacks = lacks.saturating_sub(usize::from(leads(&placed)));
            self.count(Some(donor), Some(node));
            moves.push(placed);
        }

        moves
    }

    /// Plans the moves that give each partition of a topic `count` replicas that store records. If a partition's
    /// replicas change, its witness (a voter that stores no records) is removed. Preferred leaders are kept.
    ///
    /// # Errors
    /// Returns the highest possible count if there are too few brokers.
    pub fn plan_replication(mut self, topic: &str, count: usize) -> Result<Vec<Assignment>, usize> {
        let mut moves = Vec::new();
        for mut placed in self
            .partitions
            .clone()
            .into_iter()
            .filter(|placed| placed.topic == topic)
        {
            placed
                .replicas
                .retain(|node| !placed.witnesses.contains(node));

            if placed.replicas.len() == count {
                continue;
            }

            while placed.replicas.len() < count {
                let taker = self
                    .pick_broker(&placed, None)
                    .ok_or(placed.replicas.len())?;
                self.count(None, Some(taker));
                placed.replicas.push(taker);
            }

            while placed.replicas.len() > count.max(1) {
                let others = placed.replicas.iter().enumerate().skip(1);
                let crowding = |node: u32| {
                    (
                        self.replicas_in_rack(node, &placed.replicas, None),
                        self.held.get(&node),
                    )
                };
                let Some((at, gone)) = others.max_by_key(|(_, node)| crowding(**node)) else {
                    break;
                };

                self.count(Some(*gone), None);
                placed.replicas.remove(at);
            }

            moves.push(placed);
        }

        Ok(moves)
    }
}

/// Returns the brokers that have the topic's state machine, or `None` if the topic has no machine.
pub(super) fn machine_hosts(
    metadata: &ClusterMetadata,
    topic: &TopicInfo,
) -> Option<BTreeSet<u32>> {
    let machine = machine_of(&topic.configs)?;
    let hosts = metadata
        .brokers
        .iter()
        .filter(|broker| broker.machines.iter().any(|name| name == machine));

    Some(hosts.map(|broker| broker.node).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a layout of one topic `t`, whose partitions have these replicas.
    fn layout(replicas: &[&[u32]], takers: &[u32]) -> Layout {
        let placed = |(replicas, partition): (&&[u32], u32)| Assignment {
            witnesses: Vec::new(),
            topic: "t".to_owned(),
            partition,
            replicas: replicas.to_vec(),
        };
        Layout::new(
            replicas.iter().zip(0..).map(placed).collect(),
            takers.iter().copied().collect(),
        )
    }

    fn replicas(moves: Vec<Assignment>) -> Vec<(u32, Vec<u32>)> {
        moves
            .into_iter()
            .map(|placed| (placed.partition, placed.replicas))
            .collect()
    }

    #[test]
    fn drain_keeps_a_replica_that_is_being_rebuilt() {
        let replicas = vec![1, 3, 2];
        let destination = vec![1, 2, 3];
        let partitions = vec![
            PartitionInfo::default()
                .replicas(replicas)
                .removing(vec![2])
                .destination(destination),
        ];

        let broker = |node| {
            raftline_client::descriptions::BrokerInfo::default()
                .node(node)
                .alive(true)
        };
        let brokers = (1..=4).map(broker).collect();
        let topics = vec![TopicInfo::default().partitions(partitions)];
        let moves = Layout::of(&ClusterMetadata::default().brokers(brokers).topics(topics))
            .plan_drain(3)
            .expect("4 takes it");
        assert_eq!(moves[0].replicas, [1, 2, 4]);
    }

    #[test]
    fn drain_moves_replicas_to_the_least_loaded_brokers() {
        let layout = layout(&[&[1, 2], &[2, 3], &[3, 1]], &[1, 2, 3, 4]);
        assert_eq!(
            replicas(layout.plan_drain(3).unwrap()),
            [(1, vec![2, 4]), (2, vec![4, 1])]
        );

        let stuck = self::layout(&[&[1, 2, 3], &[1, 2]], &[1, 2, 3])
            .plan_drain(3)
            .unwrap_err();
        assert_eq!(stuck, ["t/0"]);

        let down = self::layout(&[&[1, 3]], &[1, 3]).plan_drain(3);
        assert_eq!(
            down.unwrap_err(),
            ["t/0"],
            "an offline broker takes no replicas"
        );
    }

    #[test]
    fn a_group_moves_only_to_brokers_with_its_machine() {
        let restricted = || Layout {
            machine_hosts: [("t".to_owned(), BTreeSet::from([1, 2, 4]))].into(),
            ..layout(&[&[1, 2], &[1, 2]], &[1, 2, 3, 4])
        };

        assert_eq!(
            replicas(restricted().plan_drain(2).unwrap()),
            [(0, vec![1, 4]), (1, vec![1, 4])]
        );
        assert_eq!(restricted().plan_add(3), []);
        assert_eq!(restricted().plan_add(4).len(), 1);
        assert_eq!(restricted().plan_replication("t", 4), Err(3));
    }

    #[test]
    fn drain_skips_a_former_witness() {
        let placed = Assignment {
            witnesses: vec![3],
            topic: "t".to_owned(),
            partition: 0,
            replicas: vec![1, 2],
        };
        let layout = Layout::new(vec![placed], (1..=4).collect());
        assert_eq!(replicas(layout.plan_drain(2).unwrap()), [(0, vec![1, 4])]);
    }

    #[test]
    fn new_broker_gets_exactly_its_share() {
        let all = [
            [1, 2, 3],
            [2, 3, 1],
            [3, 1, 2],
            [1, 2, 3],
            [2, 3, 1],
            [3, 1, 2],
            [1, 3, 2],
            [2, 1, 3],
        ];
        let all: Vec<&[u32]> = all.iter().map(|replicas| &replicas[..]).collect();
        let moves = layout(&all, &[1, 2, 3, 4]).plan_add(4);

        assert_eq!(moves.len(), 6, "of 24 replicas: {moves:?}");
        assert!(moves.iter().all(|placed| placed.replicas.contains(&4)));
        assert_eq!(
            moves
                .iter()
                .filter(|placed| placed.replicas[0] == 4)
                .count(),
            2,
            "of 8 to lead"
        );
        assert_eq!(
            layout(&all, &[1, 3, 4]).plan_add(4).len(),
            6,
            "though node 2 is cordoned"
        );
        assert_eq!(
            layout(&[&[1], &[2]], &[1, 2, 3]).plan_add(3),
            [],
            "there is nothing to share"
        );
    }

    #[test]
    fn moves_never_reduce_rack_diversity() {
        let racks: BTreeMap<u32, String> = (1..)
            .zip(["a", "b", "c", "a", "c"].map(str::to_owned))
            .collect();
        let racked = |all: &[&[u32]]| Layout {
            racks: racks.clone(),
            ..layout(all, &[1, 2, 3, 4, 5])
        };
        assert_eq!(
            replicas(racked(&[&[1, 2, 3]]).plan_drain(3).unwrap()),
            [(0, vec![1, 2, 5])]
        );
        assert_eq!(
            replicas(racked(&[&[1, 2, 3], &[1, 2, 3]]).plan_add(4)),
            [(0, vec![4, 2, 3])]
        );
        assert_eq!(
            replicas(racked(&[&[1, 4, 2]]).plan_replication("t", 2).unwrap()),
            [(0, vec![1, 2])]
        );
    }

    #[test]
    fn replication_change_keeps_the_preferred_leaders() {
        let two: &[&[u32]] = &[&[1, 2], &[2, 3]];
        let three = replicas(layout(two, &[1, 2, 3, 4]).plan_replication("t", 3).unwrap());
        assert_eq!(three, [(0, vec![1, 2, 4]), (1, vec![2, 3, 1])]);

        let one = replicas(layout(two, &[1, 2, 3]).plan_replication("t", 1).unwrap());
        assert_eq!(one, [(0, vec![1]), (1, vec![2])]);
        assert_eq!(
            layout(two, &[1, 2, 3])
                .plan_replication("t", 4)
                .unwrap_err(),
            3
        );
        assert_eq!(
            layout(two, &[1, 2, 3])
                .plan_replication("other", 3)
                .unwrap(),
            []
        );
    }
}
