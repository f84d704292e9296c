//! Tests unsafe recovery, which continues a Raft group from one replica after its majority is lost. Also tests the
//! later return of the lost replicas.

use crate::conversations::world::{End, N1, N2, N3, World};
use expect_test::expect;
use raftline_proto::ids::{GroupId, Incarnation, NodeId, Offset, PartitionIndex, Term};
use raftline_shard::limits::RECOVERY_RECORD_WAIT;
use raftline_shard::types::{ControllerCommand, ControllerError, Event, Pinning, ProduceError};
use std::collections::BTreeSet;
use std::time::Duration;

const N4: NodeId = NodeId(4);
const N5: NodeId = NodeId(5);

fn place(replicas: &[NodeId]) -> ControllerCommand {
    ControllerCommand::PlacePartition {
        name: "orders".to_owned(),
        index: PartitionIndex(0),
        replicas: replicas.to_vec(),
        witness: None,
        pinning: Pinning::Pinned,
    }
}

fn recover(world: &mut World, group: GroupId, assignment_epoch: u64) -> ControllerCommand {
    let term = world.describe(N1, group).expect("there").term;
    ControllerCommand::RecoverPartition {
        name: "orders".to_owned(),
        index: PartitionIndex(0),
        survivor: N1,
        term,
        assignment_epoch,
    }
}

/// Creates five nodes, and a partition whose reassignment to `replicas` is complete.
fn of_five_nodes_on(replicas: &[NodeId]) -> (World, GroupId) {
    let (mut world, group) = World::with_topic();
    for node in [N4, N5] {
        world.add(node);
        world
            .register(node, Incarnation(node.0.into()))
            .expect("registered");
    }
    world.command(place(replicas)).expect("accepted");
    world.run_for(Duration::from_secs(10));
    (world, group)
}

/// Returns a partition that was forcibly recovered on node 1. Nodes 4 and 5 are down, and hold one record that node 1
/// lacks.
fn recovered() -> (World, GroupId) {
    let (mut world, group) = of_five_nodes_on(&[N1, N4, N5]);
    world.produce(group, "kept").expect("written");
    world.run_for(Duration::from_secs(3));
    world.end(N1, End::Killed);
    world.produce(group, "lost").expect("written");
    world.run_for(Duration::from_secs(3));

    for node in [N4, N5] {
        world.end(node, End::Killed);
    }
    world.start(N1);
    world.run_for(Duration::from_secs(3));

    let command = recover(&mut world, group, 1);
    world.command(command.clone()).expect("accepted");
    world.run_for(Duration::from_secs(1));

    let sent = world.send(N1, group, "new");
    world.produced(sent).expect("written");
    world.run_for(Duration::from_secs(3));
    assert!(
        matches!(
            world.command(command),
            Err(ControllerError::InvalidRecovery { .. })
        ),
        "not twice"
    );

    (world, group)
}

/// Restarts the replicas that formed the lost majority, at first with outdated metadata. Checks that they end up with
/// the surviving replica's log.
fn assert_not_undone(mut world: World, group: GroupId) {
    world.muted.insert(GroupId::METADATA);
    for node in [N4, N5] {
        world.start(node);
    }
    world.run_for(Duration::from_secs(10));
    world.muted.clear();
    world.run_for(Duration::from_secs(20));
    assert_eq!(world.replicas("orders").expect("settled"), [N1, N4, N5]);

    world.end(N1, End::Killed);
    assert_eq!(world.read_all(group), ["kept", "new"]);
    world.assert_no_alarms();
}

#[test]
fn a_recovery_survives_a_restart_and_the_old_majoritys_return() {
    let (mut world, group) = recovered();
    world.end(N1, End::Killed);
    world.start(N1);
    assert_not_undone(world, group);
}

#[test]
fn an_old_replica_that_is_added_back_does_not_bring_its_log_into_the_new_epoch() {
    let (mut world, group) = recovered();
    world.command(place(&[N1, N4, N5])).expect("accepted");
    assert_not_undone(world, group);
}

/// Recovers a partition on node 1, and restarts that node with its metadata log from before the recovery. The metadata
/// group stays muted.
fn restarted_with_older_metadata() -> (World, GroupId) {
    let (mut world, group) = of_five_nodes_on(&[N1, N4, N5]);
    world.produce(group, "kept").expect("written");
    world.run_for(Duration::from_secs(3));
    for node in [N1, N4, N5] {
        world.end(node, End::Killed);
    }

    // Another node becomes the controller, so the recovery commits without node 1's copy.
    world.run_for(Duration::from_secs(3));
    world.start(N1);
    world.run_for(Duration::from_secs(3));
    let older = world.node(N1).disk.live[&GroupId::METADATA].clone();

    world.holds_reports = true;
    let command = recover(&mut world, group, 1);
    world.command(command).expect("accepted");
    world.run_for(Duration::from_secs(1));

    // Node 1 loses acknowledged entries here, so the controller must forget that node's progress.
    for node in [N1, N2, N3] {
        world.end(node, End::Killed);
    }
    world.node(N1).disk.live.insert(GroupId::METADATA, older);
    world.muted.insert(GroupId::METADATA);
    world.holds_reports = false;
    world.start(N1);
    world.run_for(Duration::from_secs(5));

    (world, group)
}

#[test]
fn a_survivor_with_older_metadata_accepts_no_records_until_it_catches_up() {
    let (mut world, group) = restarted_with_older_metadata();
    world.run_for(RECOVERY_RECORD_WAIT);
    let sent = world.send(N1, group, "early");
    assert_eq!(world.produced(sent).err(), Some(ProduceError::Busy));

    world.muted.clear();
    for node in [N2, N3] {
        world.start(node);
    }
    world.run_for(Duration::from_secs(10));
    let sent = world.send(N1, group, "new");
    let produced = world.produced(sent).expect("written");
    assert_eq!(produced.base_offset, Offset(1));
}

#[test]
fn a_survivor_stops_waiting_for_a_record_that_a_metadata_recovery_lost() {
    let (mut world, group) = restarted_with_older_metadata();
    let lost = [N2, N3, N4, N5]
        .map(|node| (node, Incarnation(node.0.into())))
        .to_vec();
    let outcome = world.command_on(N1, ControllerCommand::RecoverMetadata { lost });
    assert_eq!(outcome, Err(ControllerError::Busy), "accepted");

    let wait = RECOVERY_RECORD_WAIT + Duration::from_secs(5);
    world.run_for(wait);
    let sent = world.send(N1, group, "new");
    world.produced(sent).expect("written");

    world.end(N1, End::Killed);
    world.start(N1);
    world.run_for(wait);
    let sent = world.send(N1, group, "after a restart");
    world.produced(sent).expect("written");
}

#[test]
fn metadata_recovery_is_allowed_only_without_a_majority() {
    let (mut world, group) = World::with_topic();
    world.produce(group, "a").expect("written");
    let mut lost = Vec::new();
    for node in [N3, N2] {
        world.end(node, End::Killed);
        world.run_for(Duration::from_secs(5));
        lost.push((node, Incarnation(node.0.into())));

        let refused = world.command_on(
            N1,
            ControllerCommand::RecoverMetadata { lost: lost.clone() },
        );
        assert_eq!(
            matches!(refused, Err(ControllerError::InvalidRecovery { .. })),
            node == N3,
            "{refused:?}"
        );
    }

    world.run_for(Duration::from_secs(1));
    world
        .command_on(N1, ControllerCommand::RecoverMetadata { lost })
        .expect("it leads");

    let command = recover(&mut world, group, 2);
    world.command(command).expect("accepted");
    world.run_for(Duration::from_secs(1));
    world.produce(group, "b").expect("written");
    assert_eq!(world.read_all(group), ["a", "b"]);

    world.assert_no_alarms();
}

#[test]
fn metadata_recovery_rejects_unknown_disks_even_after_a_power_loss() {
    let mut world = World::registered();
    for node in [N1, N2, N3] {
        world.end(node, End::PowerCut);
    }
    world.start(N1);
    world.run_for(Duration::from_secs(5));

    let image = world.node(N1).process.as_ref().expect("it runs").shards[0]
        .image()
        .clone();
    assert!(image.brokers.is_empty(), "no commit hint was saved");

    let without = |disk: fn(NodeId) -> u64| ControllerCommand::RecoverMetadata {
        lost: [N2, N3]
            .map(|node| (node, Incarnation(disk(node))))
            .to_vec(),
    };
    let refused = world
        .command_on(N1, without(|_| 77))
        .expect_err("those were other disks");
    expect!["the recovery was rejected: broker 2 was replaced or removed while this command ran. Check `raftline cluster health`, and run the command again if a recovery is still needed. Detail: its data directory had the id 000000000000004d"].assert_eq(&refused.to_string());
    assert_eq!(
        world.command_on(N1, without(|node| node.0.into())),
        Err(ControllerError::Busy),
        "accepted"
    );
}

#[test]
fn metadata_recovery_works_after_the_voters_have_changed() {
    let mut world = World::registered();
    world
        .command(ControllerCommand::SetVoterCount { wanted: 3 })
        .expect("accepted");
    world.run_for(Duration::from_secs(1));

    for node in [N2, N3] {
        world.end(node, End::Killed);
    }
    world.run_for(Duration::from_secs(5));

    let lost = [N2, N3]
        .map(|node| (node, Incarnation(node.0.into())))
        .to_vec();
    let recover = ControllerCommand::RecoverMetadata { lost };
    assert_eq!(
        world.command_on(N1, recover.clone()),
        Err(ControllerError::Busy)
    );

    world.run_for(Duration::from_secs(600));
    world.command_on(N1, recover).expect("it leads");
    let image = world.node(N1).process.as_ref().expect("it runs").shards[0]
        .image()
        .clone();
    assert_eq!((image.recoveries, image.removed.len()), (1, 2));
}

#[test]
fn an_interrupted_metadata_recovery_is_atomic() {
    let mut outcomes = BTreeSet::new();
    for (micros, how) in (0..1500)
        .step_by(150)
        .flat_map(|at| [(at, End::Killed), (at, End::PowerCut)])
    {
        let mut world = World::registered();
        world.run_for(Duration::from_secs(3));
        world.end(N1, End::Killed);
        world.create_topic("theirs", 1);
        for node in [N2, N3] {
            world.end(node, End::Killed);
        }

        world.node(N1).sync_us = 300;
        world.start(N1);
        world.run_for(Duration::from_secs(5));

        let lost = [N2, N3]
            .map(|node| (node, Incarnation(node.0.into())))
            .to_vec();
        let command = ControllerCommand::RecoverMetadata { lost };
        let deadline = world.deadline(Duration::from_secs(5));
        world.ask(N1, |request| Event::ControllerCommand {
            request,
            command: Box::new(command),
            deadline,
        });

        world.run_for(Duration::from_micros(micros));
        world.end(N1, how);

        // The command is not repeated, and the old majority returns first.
        for node in [N2, N3] {
            world.start(node);
        }
        world.run_for(Duration::from_secs(3));
        world.start(N1);
        world.run_for(Duration::from_secs(10));

        let image = world.node(N1).process.as_ref().expect("it runs").shards[0]
            .image()
            .clone();
        let outcome = (
            image.recoveries,
            image.removed.len(),
            image.topics.iter().count(),
        );
        assert!(
            [(0, 0, 1), (1, 2, 0)].contains(&outcome),
            "{how:?} after {micros} µs: {outcome:?}"
        );
        assert_eq!(
            world
                .describe(N1, GroupId::METADATA)
                .expect("there")
                .failure,
            None
        );

        outcomes.insert(outcome);
    }

    assert_eq!(
        outcomes.len(),
        2,
        "it was always interrupted too early, or too late"
    );
}

#[test]
fn a_replica_that_never_had_a_leader_is_recovered() {
    let mut world = World::registered();
    world.muted.insert(GroupId(1));
    let group = world.create_topic("orders", 1);
    world.run_for(Duration::from_secs(3));
    assert_eq!(
        world.describe(N1, group).expect("there").last.index.get(),
        0
    );

    let command = recover(&mut world, group, 0);
    world.command(command).expect("accepted");
    world.run_for(Duration::from_secs(1));

    let sent = world.send(N1, group, "first");
    world.produced(sent).expect("the survivor commits alone");
    world.muted.clear();
    world.run_for(Duration::from_secs(20));
    world.end(N1, End::Killed);
    assert_eq!(world.read_all(group), ["first"]);

    world.assert_no_alarms();
}

/// Stops all nodes except node 1, whose replica of this Raft group is still joining and so may not vote yet.
fn leave_a_joining_survivor(world: &mut World, group: GroupId, others: &[NodeId]) {
    world.run_for(Duration::from_secs(3));
    for node in others.iter().chain([&N1]) {
        world.end(*node, End::Killed);
    }

    world
        .node(N1)
        .disk
        .live
        .get_mut(&group)
        .expect("there")
        .hard_state
        .joining = true;

    world.start(N1);
    world.run_for(Duration::from_secs(5));
}

/// Simulates a power loss on node 1 during an unsafe recovery. The recovery's log entry survives, but the Raft term and
/// vote revert to their earlier values.
fn interrupt_recovery(
    world: &mut World,
    group: GroupId,
    command: ControllerCommand,
    asked: NodeId,
) {
    let before = world.node(N1).disk.live[&group].hard_state;
    let last = world.node(N1).last(group);
    world.node(N1).sync_us = 20_000;

    let deadline = world.deadline(Duration::from_secs(5));
    world.ask(asked, |request| Event::ControllerCommand {
        request,
        command: Box::new(command),
        deadline,
    });
    world.until("the entry is written", |world| {
        (world.node(N1).last(group) != last).then_some(())
    });
    world.end(N1, End::Killed);
    world
        .node(N1)
        .disk
        .live
        .get_mut(&group)
        .expect("there")
        .hard_state = before;

    world.start(N1);
    world.run_for(Duration::from_secs(5));
}

#[test]
fn a_joining_survivor_completes_an_interrupted_recovery() {
    let (mut world, group) = of_five_nodes_on(&[N1, N4, N5]);
    world.produce(group, "kept").expect("written");
    leave_a_joining_survivor(&mut world, group, &[N4, N5]);

    let command = recover(&mut world, group, 1);
    let leader = world.leader(GroupId::METADATA);
    interrupt_recovery(&mut world, group, command, leader);

    let sent = world.send(N1, group, "new");
    world.produced(sent).expect("written");
    for node in [N4, N5] {
        world.start(node);
    }
    world.run_for(Duration::from_secs(20));
    assert_eq!(world.read_all(group), ["kept", "new"]);
}

#[test]
fn an_interrupted_metadata_recovery_on_a_joining_survivor_can_be_retried() {
    let mut world = World::registered();
    leave_a_joining_survivor(&mut world, GroupId::METADATA, &[N2, N3]);
    let lost = [N2, N3]
        .map(|node| (node, Incarnation(node.0.into())))
        .to_vec();
    let recover = ControllerCommand::RecoverMetadata { lost };
    interrupt_recovery(&mut world, GroupId::METADATA, recover.clone(), N1);
    assert_eq!(
        world.command_on(N1, recover.clone()),
        Err(ControllerError::Busy),
        "accepted"
    );

    world.run_for(Duration::from_secs(1));
    world.command_on(N1, recover).expect("it leads");
    let image = world.node(N1).process.as_ref().expect("it runs").shards[0]
        .image()
        .clone();
    assert_eq!(image.removed.len(), 2);
}

#[test]
fn a_partition_without_any_copy_restarts_empty_only_on_request() {
    let (mut world, group) = of_five_nodes_on(&[N4, N5]);
    world.produce(group, "lost").expect("written");
    for node in [N4, N5] {
        world.end(node, End::Killed);
    }
    world.run_for(Duration::from_secs(3));

    let on_the_first = |term| ControllerCommand::RecoverPartition {
        name: "orders".to_owned(),
        index: PartitionIndex(0),
        survivor: N1,
        term,
        assignment_epoch: 1,
    };
    world
        .command(on_the_first(Term(1)))
        .expect_err("broker 1 has no replica in that term");
    world.command(on_the_first(Term::ZERO)).expect("accepted");
    world.run_for(Duration::from_secs(1));

    let sent = world.send(N1, group, "new");
    world.produced(sent).expect("written");
    for node in [N4, N5] {
        world.start(node);
    }
    world.run_for(Duration::from_secs(20));
    assert_eq!(
        world.replicas("orders").expect("settled"),
        [N1, N5],
        "as many as before"
    );
    assert_eq!(
        world.node(N5).disk.live[&group].log.texts(),
        [(Offset::ZERO, "new".to_owned())]
    );

    world.assert_no_alarms();
}
