mod cluster;

use crate::report::{SlotLoad, Usage};
use crate::status::{MoveState, Pause, RebalanceState};
use crate::{Action, Balancer};
use alloc::collections::BTreeMap;
use alloc::vec;
use alloc::vec::Vec;
use cluster::Cluster;
use raftline_proto::ids::{NodeId, PartitionIndex, TopicId};
use raftline_shard::types::{ControllerCommand, Pinning, SplitPhase};

const BUSY: u64 = 10_000_000;

/// Returns a cluster in which the first two copies to the new broker 4 are running.
fn filling_cluster() -> Cluster {
    let mut cluster = Cluster::new(3);
    cluster.join(4);
    cluster.holds_moves = true;

    assert_eq!(cluster.run_minutes(4), []);
    assert_eq!(cluster.run_minutes(2).len(), 2);

    cluster
}

#[test]
fn a_broker_is_replaced_after_15_minutes() {
    let mut cluster = Cluster::new(5);
    cluster.alive.remove(&NodeId(5));
    assert_eq!(cluster.run_minutes(14), []);

    assert_eq!(cluster.run_minutes(2).len(), 12);
    assert_eq!(cluster.replicas_on(5), 0);

    // The replaced broker no longer counts as down, and the cooldown does not delay a repair.
    cluster.alive.remove(&NodeId(4));
    cluster.run_minutes(16);
    assert_eq!(cluster.replicas_on(4), 0);
}

#[test]
fn the_only_spare_broker_replaces_a_lost_one_right_after_its_restart() {
    let mut cluster = Cluster::new(3);
    cluster.join(4);
    cluster.alive.remove(&NodeId(3));
    assert_eq!(cluster.run_minutes(14), []);

    cluster.processes.insert(NodeId(4), 1);
    cluster.run_minutes(2);
    assert_eq!(cluster.replicas_on(4), 12);
}

#[test]
fn the_restart_of_an_empty_broker_erases_no_measurement() {
    let mut cluster = Cluster::new(3);
    cluster.join(4);
    assert_eq!(cluster.run_minutes(1), []);

    cluster.processes.insert(NodeId(4), 1);
    assert_eq!(cluster.run_minutes(5), [], "it may be flapping");

    cluster.run_minutes(2);
    assert_eq!(cluster.replicas_on(4), 9);
}

#[test]
fn a_broker_that_flaps_or_that_others_can_reach_keeps_its_replicas() {
    let mut cluster = Cluster::new(5);
    for _ in 0..3 {
        cluster.alive.remove(&NodeId(5));
        assert_eq!(cluster.run_minutes(14), []);

        cluster.alive.insert(NodeId(5));
        assert_eq!(cluster.run_minutes(1), []);
    }

    cluster.alive.remove(&NodeId(5));
    cluster.hidden.insert(NodeId(5));
    assert_eq!(cluster.run_minutes(30), []);
}

#[test]
fn traffic_is_measured_for_15_minutes_after_a_restart_or_failover() {
    let mut restarted = Cluster::new(3);
    restarted.alive.remove(&NodeId(3));
    restarted.run_minutes(1);
    restarted.alive.insert(NodeId(3));

    let mut failed_over = Cluster::new(3);
    failed_over.balancer = Balancer::default();

    for mut cluster in [restarted, failed_over] {
        cluster.reads = (0..12).step_by(3).map(|index| (index, BUSY)).collect();
        assert_eq!(cluster.run_minutes(14), []);
        assert_eq!(cluster.run_minutes(2).len(), 2);
    }
}

#[test]
fn each_pause_holds_even_a_repair() {
    let mut cluster = Cluster::new(5);
    cluster.alive.retain(|node| node.0 <= 3);
    assert_eq!(cluster.run_minutes(20), []);
    assert_eq!(
        cluster.balancer.status().pause,
        Some(Pause::TooManyDown(vec![NodeId(4), NodeId(5)]))
    );

    cluster.alive.insert(NodeId(4));
    cluster.silent.insert(NodeId(4));
    assert_eq!(cluster.run_minutes(6), []);
    assert_eq!(
        cluster.balancer.status().pause,
        Some(Pause::StaleReports(vec![NodeId(4)]))
    );

    cluster.silent.clear();
    cluster.versions.insert(NodeId(4), "newer".into());
    assert_eq!(cluster.run_minutes(1), []);
    assert_eq!(cluster.balancer.status().pause, Some(Pause::Upgrade));

    cluster.versions.clear();
    cluster.run_minutes(1);
    assert_eq!(cluster.replicas_on(5), 0);
}

#[test]
fn the_cooldown_survives_a_controller_failover() {
    let mut cluster = Cluster::new(3);
    cluster.reads = (0..12).step_by(3).map(|index| (index, BUSY)).collect();
    let first = cluster.run_minutes(6);
    let [Action::Start(one), Action::Start(other)] = &first[..] else {
        panic!("{first:?}");
    };

    // Now the busy partitions are a moved one, and a pinned one with the same leader.
    let moved = one.partition.index.0 as usize;
    let is_neighbour =
        |index: &usize| *index != moved && cluster.partitions()[*index].replicas[0] == one.to[0];
    let neighbour = (0..12).find(is_neighbour).unwrap();
    assert_ne!(one.to[0], other.to[0]);

    cluster.execute(&ControllerCommand::PlacePartition {
        name: "t".into(),
        index: PartitionIndex(neighbour.try_into().unwrap()),
        replicas: cluster.partitions()[neighbour].replicas.clone(),
        witness: None,
        pinning: Pinning::Pinned,
    });
    cluster.reads = [(moved, BUSY), (neighbour, BUSY)].into();
    cluster.balancer = Balancer::default();

    assert_eq!(cluster.run_minutes(58), []);
    assert_eq!(cluster.run_minutes(3).len(), 1);
}

#[test]
fn a_requested_rebalance_survives_a_controller_failover() {
    let mut cluster = Cluster::new(3);
    cluster.update(|state| state.settings.is_automatic = false);
    cluster.join(4);
    assert_eq!(cluster.run_minutes(10), []);

    let now = cluster.now.wall.0;
    cluster.update(|state| state.requested_at = Some(now));
    cluster.holds_moves = true;
    assert_eq!(cluster.run_minutes(1).len(), 2);

    cluster.balancer = Balancer::default();
    assert_eq!(
        cluster.run_minutes(1),
        [],
        "the inherited copies count towards the limit"
    );

    cluster.holds_moves = false;
    cluster.run_minutes(1);
    assert_eq!(cluster.replicas_on(4), 9);
    assert_eq!(cluster.image.balancer.requested_at, None);
}

#[test]
fn a_requested_rebalance_waits_until_a_broker_is_back_or_lost() {
    for (returns, minutes, replicas) in [(true, 1, 9), (false, 15, 12)] {
        let mut cluster = Cluster::new(3);
        cluster.update(|state| state.settings.is_automatic = false);
        cluster.join(4);
        cluster.alive.remove(&NodeId(1));

        let now = cluster.now.wall.0;
        cluster.update(|state| state.requested_at = Some(now));
        assert_eq!(cluster.run_minutes(2), []);

        if returns {
            cluster.alive.insert(NodeId(1));
        }
        cluster.run_minutes(minutes);
        assert_eq!(cluster.replicas_on(4), replicas);
        assert_eq!(cluster.image.balancer.requested_at, None);
    }
}

#[test]
fn a_requested_leader_move_is_done_only_when_the_leader_has_changed() {
    let states = |cluster: &Cluster| -> Vec<MoveState> {
        let rebalance = cluster.balancer.status().rebalance.as_ref().unwrap();
        rebalance.moves.iter().map(|(_, state)| *state).collect()
    };

    for (hands_over, outcome) in [(true, MoveState::Done), (false, MoveState::Dropped)] {
        let mut cluster = Cluster::new(3);
        cluster.reads = (0..12).step_by(3).map(|index| (index, BUSY)).collect();
        let leaders = cluster.partitions().iter().map(|record| record.replicas[0]);
        cluster.held_leaders = leaders.enumerate().collect();

        let now = cluster.now.wall.0;
        cluster.update(|state| state.requested_at = Some(now));
        cluster.run_minutes(1);
        assert_eq!(states(&cluster), [MoveState::Transferring; 2]);
        assert_eq!(cluster.image.balancer.requested_at, Some(now));

        if hands_over {
            cluster.held_leaders.clear();
        }
        cluster.run_minutes(1);
        assert_eq!(states(&cluster), [outcome; 2]);
        assert_eq!(cluster.image.balancer.requested_at, None);
    }
}

#[test]
fn a_fill_that_outlasts_its_plan_is_completed() {
    let mut cluster = Cluster::empty(3);
    cluster.create_topic(TopicId(1), 360, BTreeMap::new());
    cluster.join(4);

    cluster.run_minutes(30);
    assert_eq!(cluster.replicas_on(4), 270);
}

#[test]
fn a_new_controller_carries_out_a_cancellation() {
    let mut cluster = filling_cluster();
    let now = cluster.now.wall.0;
    cluster.update(|state| state.cancelled_at = Some(now));
    cluster.balancer = Balancer::default();

    assert!(matches!(
        cluster.run_minutes(1)[..],
        [Action::Cancel(_), Action::Cancel(_)]
    ));
    assert_eq!(
        cluster.balancer.status().rebalance.as_ref().unwrap().state,
        RebalanceState::Cancelled
    );

    cluster.holds_moves = false;
    assert_eq!(cluster.run_minutes(55), []);
    assert_eq!(cluster.replicas_on(4), 0);
}

#[test]
fn copies_to_a_failed_or_filling_broker_are_taken_back() {
    let mut failed = filling_cluster();
    failed.alive.remove(&NodeId(4));

    let mut full = filling_cluster();
    full.disks.insert(
        NodeId(4),
        Usage {
            used: 960_000,
            limit: 1_000_000,
        },
    );

    for mut cluster in [failed, full] {
        assert!(matches!(
            cluster.run_minutes(6)[..],
            [Action::Cancel(_), Action::Cancel(_)]
        ));

        cluster.holds_moves = false;
        assert_eq!(cluster.run_minutes(20), []);
        assert_eq!(cluster.replicas_on(4), 0);
    }
}

#[test]
fn waiting_moves_end_with_their_topic_and_with_a_drain() {
    let mut recreated = filling_cluster();
    recreated.execute(&ControllerCommand::DeleteTopic {
        name: "t".into(),
        id: None,
    });
    recreated.create_topic(TopicId(2), 12, BTreeMap::new());

    let mut drained = filling_cluster();
    drained.update(|state| state.drained = [NodeId(4)].into());

    for mut cluster in [recreated, drained] {
        cluster.holds_moves = false;
        assert_eq!(cluster.run_minutes(10), []);
    }
}

#[test]
fn a_hot_region_splits_at_its_median_up_to_the_cap() {
    let mut cluster = Cluster::empty(3);
    cluster.create_topic(
        TopicId(1),
        1,
        [("raftline.table".into(), "redis-sharded".into())].into(),
    );
    cluster.reads.insert(0, BUSY);

    cluster.slots = Some(SlotLoad {
        median: None,
        hottest: 7,
        hottest_percent: 90,
    });
    assert_eq!(cluster.run_minutes(10), []);

    for slot in (1..=8).rev().map(|step| step * 1000) {
        cluster.slots = Some(SlotLoad {
            median: Some(slot),
            hottest: 7,
            hottest_percent: 1,
        });

        for action in cluster.run_minutes(6) {
            assert!(matches!(action, Action::Split { slot: chosen, .. } if chosen == slot));
            cluster.execute(&ControllerCommand::SplitRegion {
                name: "t".into(),
                id: TopicId(1),
                slot,
                phase: SplitPhase::Commit,
            });
        }
    }

    assert_eq!(cluster.partitions().len(), 6);
}
