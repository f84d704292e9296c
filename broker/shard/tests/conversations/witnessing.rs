//! Two replicas with records, and a witness.

use crate::world::{End, N1, N2, N3, World};
use raftline_proto::ids::{GroupId, Incarnation, NodeId, PartitionIndex};
use raftline_shard::types::{CoordinatorCommand, Pinning};
use std::time::Duration;

const WITNESS: NodeId = NodeId(4);

fn place(replicas: &[NodeId], witness: Option<NodeId>) -> CoordinatorCommand {
    CoordinatorCommand::PlacePartition {
        name: "orders".to_owned(),
        index: PartitionIndex(0),
        replicas: replicas.to_vec(),
        witness,
        pinning: Pinning::Pinned,
    }
}

fn witnessed() -> (World, GroupId) {
    let (mut world, group) = World::with_topic();
    world.add(WITNESS);
    world.register(WITNESS, Incarnation(4)).expect("registered");
    world.command(place(&[N1, N2, WITNESS], Some(WITNESS))).expect("taken");
    world.run_for(Duration::from_secs(5));
    world.produce(group, "a").expect("written");
    (world, group)
}

#[test]
fn nothing_is_committed_on_one_copy_before_the_other_is_a_learner() {
    for (gone, left) in [(N1, N2), (N2, N1)] {
        let (mut world, group) = witnessed();
        world.end(gone, End::Killed);
        world.run_for(Duration::from_secs(2));
        world.send(left, group, "b");
        let committed = world
            .until("a commit", |world| world.describe(left, group).filter(|it| it.high_watermark.get() == 2));
        assert_eq!(
            (committed.membership.voters, committed.membership.learners),
            (vec![left, WITNESS], vec![gone])
        );
        world.start(gone);
        world.run_for(Duration::from_secs(5));
        world.end(left, End::Killed);
        world.run_for(Duration::from_secs(10));
        assert_eq!(world.read_all(group), ["a", "b"]);
        world.assert_no_alarms();
    }
}

#[test]
fn all_copies_are_waited_for_though_the_others_are_a_majority() {
    let ((mut world, group), fourth) = (witnessed(), NodeId(5));
    world.add(fourth);
    world.register(fourth, Incarnation(5)).expect("registered");
    world.command(place(&[N1, N2, N3, fourth, WITNESS], None)).expect("taken");
    world.run_for(Duration::from_secs(5));
    world.end(fourth, End::Killed);
    let leader = world.leader(group);
    world.send(leader, group, "b");
    let committed = world
        .until("a commit", |world| world.describe(leader, group).filter(|it| it.high_watermark.get() == 2));
    assert_eq!(committed.membership.learners, [fourth]);
}

#[test]
fn neither_a_witness_nor_a_copy_that_was_left_behind_is_elected() {
    let (mut world, group) = witnessed();
    world.end(N2, End::Killed);
    world.run_for(Duration::from_secs(2));
    world.send(N1, group, "b");
    world.run_for(Duration::from_secs(10));
    world.end(N1, End::Killed);
    world.start(N2);
    world.run_for(Duration::from_secs(30));
    assert_eq!([N2, WITNESS].map(|node| world.describe(node, group).expect("there").leader), [None, None]);
}

#[test]
fn a_broker_has_one_role_in_a_partition() {
    let (mut world, _) = witnessed();
    for wrong in
        [place(&[N1, N2, N3], Some(N3)), place(&[WITNESS, N1, N2], None), place(&[N1, WITNESS], None)]
    {
        assert!(world.command(wrong.clone()).is_err(), "{wrong:?}");
    }
}

#[test]
fn a_former_witness_is_not_taken_for_a_copy() {
    let (mut world, _) = witnessed();
    world.command(place(&[N1, N2, N3], None)).expect("taken");
    world.run_for(Duration::from_secs(10));
    let refused = world.command(place(&[N1, N2, NodeId(4)], None)).expect_err("it would leave two copies");
    assert!(refused.to_string().contains("has been a witness"), "{refused}");
}
