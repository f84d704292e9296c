//! Tests the placement, the log and the leadership of groups that run an application's state machine.

use crate::conversations::produce::produce_in;
use crate::conversations::world::{End, N1, N2, N3, World};
use raftline_proto::ids::{GroupId, Incarnation, NodeId, Offset, Term};
use raftline_proto::metadata::BrokerRecord;
use raftline_shard::types::{
    ControllerCommand, ControllerError, ControllerReply, DeleteError, DeleteUpTo, DiskSpace, Event,
    ProduceError, Removal,
};
use std::time::Duration;

const N4: NodeId = NodeId(4);

/// Long enough for leadership to return to a preferred leader.
const SETTLING_TIME: Duration = Duration::from_secs(90);

fn register_machine(world: &mut World, node: NodeId, incarnation: u32) {
    let broker = BrokerRecord {
        node,
        incarnation: Incarnation(incarnation.into()),
        grpc_address: format!("host-{node}:9000"),
        kafka: [].into(),
        rack: None,
        machines: ["counter".to_owned()].into(),
    };
    world
        .command(ControllerCommand::RegisterBroker(broker))
        .expect("registered");
}

fn create(
    world: &mut World,
    replicas: Vec<Vec<NodeId>>,
) -> Result<ControllerReply, ControllerError> {
    let mut command = world.topic("orders", None, &[("raftline.machine", "counter")]);
    if let ControllerCommand::CreateTopic { assignment, .. } = &mut command {
        *assignment = replicas;
    }

    world.command(command)
}

fn with_group() -> (World, GroupId) {
    let mut world = World::registered();
    for node in [N1, N2, N3] {
        register_machine(&mut world, node, node.get());
    }

    create(&mut world, vec![vec![N1, N2, N3]]).expect("created");
    let group = world.group("orders", 0);
    world.leader(group);
    (world, group)
}

fn leadership(world: &mut World, group: GroupId) -> (NodeId, Term) {
    let leader = world.leader(group);
    (
        leader,
        world.describe(leader, group).expect("it leads").term,
    )
}

fn set_stopped(world: &mut World, node: NodeId, groups: &[GroupId]) {
    let process = world.node(node).process.as_mut().expect("it runs");
    process
        .heartbeat
        .set_stopped_machines(&groups.iter().copied().collect());
    world.run_for(Duration::from_secs(3));
}

#[test]
fn a_group_is_placed_only_on_brokers_with_its_machine() {
    let mut world = World::registered();
    register_machine(&mut world, N1, 1);
    register_machine(&mut world, N3, 3);

    let too_few = ControllerError::InvalidReplication {
        asked: 3,
        brokers: 2,
        machine: Some("counter".to_owned()),
    };
    assert_eq!(create(&mut world, Vec::new()), Err(too_few));

    let assigned = create(&mut world, vec![vec![N1, N2]]);
    assert!(matches!(
        assigned,
        Err(ControllerError::InvalidAssignment { .. })
    ));

    world.add(N4);
    register_machine(&mut world, N4, 4);
    create(&mut world, Vec::new()).expect("created");
    let mut replicas = world.until("the replicas", |world| world.replicas("orders"));
    replicas.sort_unstable();
    assert_eq!(replicas, [N1, N3, N4]);

    let moved = world.place(&[N1, N2, N3]);
    assert!(matches!(
        moved,
        Err(ControllerError::InvalidAssignment { .. })
    ));

    register_machine(&mut world, N2, 2);
    assert_eq!(world.place(&[N1, N2, N3]), Ok(ControllerReply::Done));
}

#[test]
fn a_replaced_broker_gets_its_replica_once_it_has_the_machine() {
    let (mut world, _) = with_group();
    world.end(N3, End::Killed);
    world.run_for(Duration::from_secs(5));
    world.remove(N3, Removal::Lost).expect("removed");

    world.join_empty(N3, Incarnation(33));
    world.run_for(Duration::from_secs(10));
    assert_eq!(world.replicas("orders"), Some(vec![N1, N2]));

    register_machine(&mut world, N3, 33);
    world.run_for(Duration::from_secs(10));
    assert_eq!(world.replicas("orders"), Some(vec![N1, N2, N3]));
}

#[test]
fn only_a_snapshot_of_the_current_term_deletes_records() {
    let (mut world, group) = with_group();
    let (leader, term) = leadership(&mut world, group);
    produce_in(&mut world, leader, group, term).expect("written");

    let below = Offset(1);
    for up_to in [DeleteUpTo::Offset(below), DeleteUpTo::HighWatermark] {
        assert_eq!(
            world.delete_now(group, up_to),
            Err(DeleteError::CompactedOnly)
        );
    }

    let snapshot = |in_term| DeleteUpTo::Snapshot { below, in_term };
    let stale = world.delete_now(group, snapshot(Term(term.get() - 1)));
    assert!(matches!(stale, Err(DeleteError::NotLeader { .. })));
    assert_eq!(world.delete_now(group, snapshot(term)), Ok(below));
}

#[test]
fn a_machine_does_not_write_into_the_disk_reserve() {
    let (mut world, group) = with_group();
    // Fill all disks, or leadership would move to another node.
    for node in [N1, N2, N3] {
        world.node(node).full = true;
    }
    world.run_for(Duration::from_millis(200));

    let (leader, term) = leadership(&mut world, group);
    for node in [N1, N2, N3] {
        world.node(node).full = false;
    }

    let low = DiskSpace::Low {
        free_bytes: 19,
        reserve_bytes: 20,
    };
    world.node(leader).submit(Event::DiskSpace(low));

    let written = produce_in(&mut world, leader, group, term);
    assert!(matches!(written, Err(ProduceError::DiskFull { .. })));
}

#[test]
fn leadership_avoids_stopped_machines_and_never_circles() {
    let (mut world, group) = with_group();
    set_stopped(&mut world, N2, &[group]);
    set_stopped(&mut world, N1, &[group]);
    let (leader, term) = leadership(&mut world, group);
    assert_eq!(leader, N3);
    produce_in(&mut world, N3, group, term).expect("stopped replicas still replicate");

    world.run_for(SETTLING_TIME);
    assert_eq!(leadership(&mut world, group), (N3, term));

    set_stopped(&mut world, N3, &[group]);
    world.run_for(SETTLING_TIME);
    assert_eq!(leadership(&mut world, group), (N3, term));

    set_stopped(&mut world, N2, &[]);
    assert_eq!(world.leader(group), N2);

    set_stopped(&mut world, N1, &[]);
    world.run_for(SETTLING_TIME);
    assert_eq!(world.leader(group), N1);
    world.assert_no_alarms();
}

#[test]
fn a_drain_hands_over_directly_to_a_replica_whose_machine_runs() {
    // Raft prefers one of the two followers, so each is the stopped one once.
    for stopped_at in 0..2 {
        let (mut world, group) = with_group();
        let leader = world.leader(group);
        let mut followers = vec![N1, N2, N3];
        followers.retain(|node| *node != leader);

        let stopped = followers.remove(stopped_at);
        set_stopped(&mut world, stopped, &[group]);
        let (_, term) = leadership(&mut world, group);

        world.node(leader).submit(Event::Drain);
        world.until("both shards drained", |world| {
            (world.drained == 2).then_some(())
        });
        assert_eq!(
            leadership(&mut world, group),
            (followers[0], Term(term.get() + 1))
        );
    }
}

#[test]
fn a_move_removes_a_serving_replica_only_once_the_new_one_has_loaded() {
    let (mut world, group) = with_group();
    world.add(N4);
    register_machine(&mut world, N4, 4);
    set_stopped(&mut world, N4, &[group]);

    assert_eq!(world.place(&[N1, N2, N4]), Ok(ControllerReply::Done));
    world.run_for(Duration::from_secs(10));
    assert_eq!(world.replicas("orders"), None);

    set_stopped(&mut world, N4, &[]);
    let mut replicas = world.until("the move", |world| world.replicas("orders"));
    replicas.sort_unstable();
    assert_eq!(replicas, [N1, N2, N4]);
    world.assert_no_alarms();
}
