use super::plan;
use crate::layout::{Broker, Layout, Liveness, Mobility, Partition, PartitionName};
use crate::plan::{Move, Obstacle, Plan, StuckCause, Task};
use crate::report::{Traffic, Usage};
use alloc::vec;
use alloc::vec::Vec;
use raftline_proto::balancer::{BalancerSettings, MoveReason};
use raftline_proto::ids::{NodeId, PartitionIndex};
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

const MEGABYTE: u64 = 1_000_000;

/// Builds the brokers 1 to `brokers`, and one topic `t` whose partitions have these replicas.
fn layout(replicas: &[&[u32]], brokers: u32) -> Layout {
    let partitions = replicas.iter().zip(0..).map(|(replicas, index)| Partition {
        name: PartitionName {
            topic: "t".into(),
            index: PartitionIndex(index),
            ..PartitionName::default()
        },
        replicas: replicas.iter().copied().map(NodeId).collect(),
        ..Partition::default()
    });

    Layout {
        brokers: (1..=brokers).map(NodeId).map(Broker::new).collect(),
        partitions: partitions.collect(),
    }
}

fn round_robin(partitions: u32, brokers: u32) -> Layout {
    let replicas: Vec<[u32; 3]> = (0..partitions)
        .map(|index| [0, 1, 2].map(|nth| (index + nth) % brokers + 1))
        .collect();
    let slices: Vec<&[u32]> = replicas.iter().map(|replicas| &replicas[..]).collect();

    layout(&slices, brokers)
}

fn racked(replicas: &[&[u32]]) -> Layout {
    let mut layout = layout(replicas, 5);
    for (broker, rack) in layout.brokers.iter_mut().zip(["a", "b", "c", "a", "c"]) {
        broker.rack = Some(rack.into());
    }

    layout
}

fn run(layout: &Layout, task: Task) -> Plan {
    plan(layout, &task, &BalancerSettings::default())
}

fn targets(layout: &Layout, task: Task) -> Vec<Vec<u32>> {
    let ids = |planned: &Move| planned.to.iter().map(|node| node.0).collect();

    run(layout, task).moves.iter().map(ids).collect()
}

fn replicate(count: usize) -> Task {
    Task::Replicate {
        topic: "t".into(),
        count,
    }
}

fn stuck_causes(plan: &Plan) -> Vec<StuckCause> {
    let cause = |obstacle: &Obstacle| match obstacle {
        Obstacle::StuckReplica { cause, .. } => Some(*cause),
        _ => None,
    };

    plan.obstacles.iter().filter_map(cause).collect()
}

fn busiest_percent(plan: &Plan) -> u64 {
    let traffic = plan.brokers.iter().map(|broker| broker.after.traffic);

    traffic.clone().max().unwrap() * 100 * plan.brokers.len() as u64 / traffic.sum::<u64>()
}

fn apply(layout: &mut Layout, plan: &Plan) {
    for planned in &plan.moves {
        layout.partitions[planned.partition.index.0 as usize].replicas = planned.to.clone();
    }

    for (broker, forecast) in layout.brokers.iter_mut().zip(&plan.brokers) {
        broker.disk = forecast.after.disk;
    }
}

#[test]
fn drain_moves_replicas_to_the_least_loaded_brokers() {
    let drain = || Task::Drain(NodeId(3));
    assert_eq!(
        targets(&layout(&[&[1, 2], &[2, 3], &[3, 1]], 4), drain()),
        [[2, 4], [4, 1]]
    );

    let full = run(&layout(&[&[1, 2, 3], &[1, 2]], 3), drain());
    assert_eq!(stuck_causes(&full), [StuckCause::NoTarget]);

    let mut one_down = layout(&[&[1, 3]], 3);
    one_down.brokers[1].liveness = Liveness::Down;
    assert_eq!(
        stuck_causes(&run(&one_down, drain())),
        [StuckCause::NoTarget]
    );
}

#[test]
fn a_group_moves_only_to_brokers_with_its_machine() {
    let mut layout = layout(&[&[1, 2], &[1, 2]], 4);
    for partition in &mut layout.partitions {
        partition.machine = Some("bank".into());
    }
    for host in [0, 1, 3] {
        layout.brokers[host].machines.insert("bank".into());
    }

    assert_eq!(targets(&layout, Task::Drain(NodeId(2))), [[1, 4], [1, 4]]);
    assert_eq!(targets(&layout, Task::Add(NodeId(3))).len(), 0);
    assert_eq!(targets(&layout, Task::Add(NodeId(4))).len(), 1);
    assert!(matches!(
        run(&layout, replicate(4)).obstacles[0],
        Obstacle::TooFewBrokers { possible: 3, .. }
    ));
}

#[test]
fn no_broker_changes_between_witness_and_full_replica() {
    let mut former_witness = layout(&[&[1, 2]], 4);
    former_witness.partitions[0].witnesses = vec![NodeId(3)];
    assert_eq!(targets(&former_witness, Task::Drain(NodeId(2))), [[1, 4]]);

    let mut lost_witness = layout(&[&[1, 2, 3]], 5);
    lost_witness.partitions[0].witnesses = vec![NodeId(3)];
    lost_witness.partitions[0].former = vec![NodeId(4)];
    lost_witness.partitions[0].disk_bytes = MEGABYTE;
    lost_witness.brokers[2].liveness = Liveness::Lost;

    let plan = run(&lost_witness, Task::Repair);
    assert_eq!(plan.moves[0].witness, Some(NodeId(5)));
    assert_eq!(plan.moves[0].copied_bytes(), 0);
}

#[test]
fn a_witness_is_replaced_by_a_full_replica_on_a_former_holder() {
    let mut layout = layout(&[&[1, 2, 3]], 4);
    layout.partitions[0].witnesses = vec![NodeId(3)];
    layout.partitions[0].former = vec![NodeId(4)];
    layout.partitions[0].disk_bytes = MEGABYTE;
    layout.brokers[2].liveness = Liveness::Lost;

    for task in [Task::Repair, Task::Drain(NodeId(3))] {
        let plan = run(&layout, task);
        assert_eq!(plan.moves[0].to, [1, 2, 4].map(NodeId));
        assert_eq!(plan.moves[0].witness, None);
        assert_eq!(plan.moves[0].copied_bytes(), MEGABYTE);
    }

    layout.brokers[3].disk.limit = MEGABYTE;
    let plan = run(&layout, Task::Repair);
    assert_eq!((plan.moves.len(), plan.obstacles.len()), (0, 1));
    assert!(plan.brokers.iter().all(|it| it.before == it.after));
}

#[test]
fn an_unsteady_broker_is_the_last_resort_of_a_repair() {
    let mut lost = layout(&[&[1, 2, 3]], 5);
    lost.brokers[2].liveness = Liveness::Lost;

    let mut full = layout(&[&[1, 2, 3]], 5);
    full.partitions[0].disk_bytes = 10 * MEGABYTE;
    full.brokers[2].disk = Usage {
        used: 85 * MEGABYTE,
        limit: 100 * MEGABYTE,
    };

    for mut layout in [lost, full] {
        layout.brokers[3].is_unsteady = true;
        assert_eq!(targets(&layout, Task::Repair), [[1, 2, 5]]);

        layout.brokers[4].is_closed = true;
        assert_eq!(targets(&layout, Task::Repair), [[1, 2, 4]]);
    }
}

#[test]
fn a_new_broker_gets_exactly_its_share() {
    let mut grown = round_robin(8, 3);
    grown.brokers.push(Broker::new(NodeId(4)));

    for task in [Task::Add(NodeId(4)), Task::Rebalance] {
        let plan = run(&grown, task);
        assert_eq!(plan.moves.len(), 6);
        assert_eq!(plan.brokers[3].after.leaders, 2);
        assert!(plan.brokers.iter().all(|broker| broker.after.replicas == 6));
    }

    grown.brokers[1].is_closed = true;
    assert_eq!(run(&grown, Task::Add(NodeId(4))).moves.len(), 6);
    assert_eq!(
        run(&layout(&[&[1], &[2]], 3), Task::Add(NodeId(3))).moves,
        []
    );
}

#[test]
fn moves_spread_racks() {
    assert_eq!(
        targets(&racked(&[&[1, 2, 3]]), Task::Drain(NodeId(3))),
        [[1, 2, 5]]
    );
    assert_eq!(
        targets(&racked(&[&[1, 2, 3], &[1, 2, 3]]), Task::Add(NodeId(4))),
        [[4, 2, 3]]
    );
    assert_eq!(targets(&racked(&[&[1, 4, 2]]), replicate(2)), [[1, 2]]);
    assert_eq!(
        targets(&racked(&[&[1, 4, 2]]), Task::Rebalance),
        [[1, 3, 2]]
    );
}

#[test]
fn adding_a_broker_in_a_new_rack_leaves_no_rack_move() {
    let mut layout = racked(&[&[1, 4, 2][..], &[4, 2, 1], &[2, 1, 4]].repeat(4));
    layout.brokers.pop();

    let plan = run(&layout, Task::Add(NodeId(3)));
    assert_eq!(plan.moves.len(), 12);

    apply(&mut layout, &plan);
    assert_eq!(run(&layout, Task::Rebalance).moves, []);
}

#[test]
fn a_replication_change_keeps_the_preferred_leaders() {
    let two: &[&[u32]] = &[&[1, 2], &[2, 3]];

    assert_eq!(
        targets(&layout(two, 4), replicate(3)),
        [[1, 2, 4], [2, 3, 1]]
    );
    assert_eq!(targets(&layout(two, 3), replicate(1)), [[1], [2]]);
    assert_eq!(
        run(
            &layout(two, 3),
            Task::Replicate {
                topic: "other".into(),
                count: 3
            }
        )
        .moves,
        []
    );
}

#[test]
fn a_lost_replica_is_replaced_despite_a_cooldown_but_never_by_force() {
    let mut layout = layout(&[&[1, 2, 3][..]; 4], 4);
    layout.brokers[2].liveness = Liveness::Lost;
    layout.partitions[0].mobility = Mobility::Cooldown;
    layout.partitions[1].mobility = Mobility::Pinned;
    layout.partitions[2].mobility = Mobility::Leaderless;
    layout.partitions[3].disk_bytes = 20 * MEGABYTE;
    layout.brokers[3].disk = Usage {
        used: 75 * MEGABYTE,
        limit: 100 * MEGABYTE,
    };

    assert_eq!(targets(&layout, Task::Rebalance), [[1, 2, 4]]);
    assert_eq!(
        stuck_causes(&run(&layout, Task::Rebalance)),
        [
            StuckCause::NoTarget,
            StuckCause::Pinned,
            StuckCause::Leaderless
        ]
    );
}

#[test]
fn a_lost_replica_avoids_a_busy_broker_with_few_replicas() {
    let mut layout = layout(&[&[1, 2], &[3], &[4], &[4], &[4], &[4]], 4);
    layout.brokers[1].liveness = Liveness::Lost;
    for (partition, megabytes) in layout.partitions.iter_mut().zip([20, 12, 8]) {
        partition.traffic.read = megabytes * MEGABYTE;
    }

    assert_eq!(targets(&layout, Task::Repair), [[1, 4]]);
}

#[test]
fn relief_copies_no_more_than_it_must() {
    let mut layout = layout(&[&[1][..]; 5], 2);
    for (partition, megabytes) in layout.partitions.iter_mut().zip([40, 30, 10, 5, 5]) {
        partition.disk_bytes = megabytes * MEGABYTE;
    }
    layout.brokers[0].disk = Usage {
        used: 90 * MEGABYTE,
        limit: 100 * MEGABYTE,
    };

    let plan = run(&layout, Task::Repair);
    assert_eq!(
        plan.moves.iter().map(Move::copied_bytes).sum::<u64>(),
        15 * MEGABYTE
    );

    layout.brokers[1].disk = Usage {
        used: 77 * MEGABYTE,
        limit: 100 * MEGABYTE,
    };
    let plan = run(&layout, Task::Repair);
    assert_eq!(plan.moves, []);
    assert_eq!(plan.obstacles, [Obstacle::FullDisk(NodeId(1))]);
}

#[test]
fn memory_relief_moves_the_smallest_table_that_suffices() {
    let mut layout = layout(&[&[1][..]; 3], 2);
    layout.partitions[1].memory_bytes = 60 * MEGABYTE;
    layout.partitions[2].memory_bytes = 25 * MEGABYTE;
    layout.brokers[0].memory = Usage {
        used: 85 * MEGABYTE,
        limit: 100 * MEGABYTE,
    };

    let plan = run(&layout, Task::Repair);
    assert_eq!(plan.moves.len(), 1);
    assert_eq!(plan.moves[0].partition.index, PartitionIndex(2));
    assert_eq!(plan.moves[0].reason, MoveReason::Memory);
}

#[test]
fn leader_transfers_come_first_and_respect_priorities() {
    let mut layout = layout(&[&[1, 2, 3][..], &[1, 4, 5]].repeat(10), 5);
    for partition in &mut layout.partitions {
        partition.traffic.read = MEGABYTE;
    }

    let plan = run(&layout, Task::Rebalance);
    assert_eq!(busiest_percent(&plan), 100);
    assert!(
        plan.moves
            .iter()
            .all(|planned| planned.targets().next().is_none())
    );

    layout.brokers[0].leader_priority = 200;
    assert_eq!(run(&layout, Task::Rebalance).moves, []);
}

#[test]
fn a_small_gain_moves_nothing_and_a_hot_partition_is_named() {
    let mut layout = round_robin(300, 3);
    for partition in &mut layout.partitions {
        partition.traffic.read = MEGABYTE;
    }

    layout.partitions[0].traffic.read = 15 * MEGABYTE;
    let plan = run(&layout, Task::Rebalance);
    assert!(plan.moves.is_empty() && plan.obstacles.is_empty());

    layout.partitions[0].traffic.read = 2000 * MEGABYTE;
    let plan = run(&layout, Task::Rebalance);
    assert_eq!(plan.moves, []);
    assert!(
        matches!(&plan.obstacles[..], [Obstacle::HotPartition { partition, .. }] if partition.index.0 == 0)
    );
}

fn skewed(random: &mut impl RngExt) -> Layout {
    let brokers = random.random_range(3..9);
    let mut layout = round_robin(brokers * 12, brokers);
    layout.brokers.push(Broker::new(NodeId(brokers + 1)));

    for partition in &mut layout.partitions {
        let weight = if partition.replicas[0] == NodeId(1) {
            5
        } else {
            1
        };
        let written = weight * random.random_range(0..MEGABYTE);

        partition.traffic = Traffic {
            written,
            read: written * random.random_range(0..3),
        };
        partition.disk_bytes = random.random_range(0..100 * MEGABYTE);
    }

    layout
}

#[test]
fn skewed_traffic_ends_within_15_percent_of_the_mean() {
    for seed in 0..200 {
        let layout = skewed(&mut Xoshiro256PlusPlus::seed_from_u64(seed));
        let percent = busiest_percent(&run(&layout, Task::Rebalance));

        assert!(percent <= 115, "seed {seed}: {percent} %");
    }
}

#[test]
fn repeated_plans_obey_the_restrictions_and_end() {
    for seed in 0..200 {
        let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
        let mut layout = skewed(&mut random);

        for broker in &mut layout.brokers {
            broker.rack = Some(["a", "b", "c"][random.random_range(0..3)].into());
            broker.is_closed = random.random_bool(0.1);
            broker.leader_priority = if random.random_bool(0.2) { 0 } else { 100 };
            broker.disk.limit = random.random_range(2000..4000) * MEGABYTE;
        }
        for partition in layout.partitions.iter_mut().step_by(7) {
            partition.mobility = Mobility::Pinned;
        }

        for round in 0.. {
            let plan = run(&layout, Task::Rebalance);
            if plan.moves.is_empty() {
                break;
            }
            assert!(round < 8, "seed {seed} does not settle: {:?}", plan.moves);

            for planned in &plan.moves {
                assert_ne!(planned.partition.index.0 % 7, 0, "seed {seed}");
                assert!(
                    planned
                        .targets()
                        .all(|node| !layout.brokers[node.0 as usize - 1].is_closed),
                    "seed {seed}"
                );
            }
            for broker in &plan.brokers {
                assert!(
                    broker.after.disk.excess(80) <= broker.before.disk.excess(80),
                    "seed {seed}"
                );
            }

            apply(&mut layout, &plan);
        }
    }
}
