//! Tests partitions that have a witness replica.

use crate::conversations::world::{End, N1, N2, N3, World};
use expect_test::expect;
use raftline_proto::ids::{GroupId, Incarnation, NodeId, PartitionIndex};
use raftline_shard::types::{ControllerCommand, Pinning};
use std::time::Duration;

const WITNESS: NodeId = NodeId(4);

fn place(replicas: &[NodeId], witness: Option<NodeId>) -> ControllerCommand {
    ControllerCommand::PlacePartition {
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
    world
        .command(place(&[N1, N2, WITNESS], Some(WITNESS)))
        .expect("accepted");
    world.run_for(Duration::from_secs(5));
    world.produce(group, "a").expect("written");
    (world, group)
}

#[test]
fn nothing_commits_on_one_copy_until_the_other_is_demoted_to_a_learner() {
    for (gone, left) in [(N1, N2), (N2, N1)] {
        let (mut world, group) = witnessed();
        world.end(gone, End::Killed);
        world.run_for(Duration::from_secs(2));
        world.send(left, group, "b");

        let committed = world.until("a commit", |world| {
            world
                .describe(left, group)
                .filter(|it| it.high_watermark.get() == 2)
        });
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
fn a_commit_waits_for_all_voting_copies_even_if_the_others_are_a_majority() {
    let (mut world, group) = witnessed();
    let fourth = NodeId(5);
    world.add(fourth);
    world.register(fourth, Incarnation(5)).expect("registered");
    world
        .command(place(&[N1, N2, N3, fourth, WITNESS], None))
        .expect("accepted");
    world.run_for(Duration::from_secs(5));
    world.end(fourth, End::Killed);

    let leader = world.leader(group);
    world.send(leader, group, "b");
    let committed = world.until("a commit", |world| {
        world
            .describe(leader, group)
            .filter(|it| it.high_watermark.get() == 2)
    });
    assert_eq!(committed.membership.learners, [fourth]);
}

#[test]
fn neither_a_witness_nor_a_stale_copy_is_elected() {
    let (mut world, group) = witnessed();
    world.end(N2, End::Killed);
    world.run_for(Duration::from_secs(2));
    world.send(N1, group, "b");
    world.run_for(Duration::from_secs(10));
    world.end(N1, End::Killed);
    world.start(N2);
    world.run_for(Duration::from_secs(30));
    assert_eq!(
        [N2, WITNESS].map(|node| world.describe(node, group).expect("there").leader),
        [None, None]
    );
}

#[test]
fn invalid_witness_assignments_are_rejected() {
    let (mut world, _) = witnessed();
    for wrong in [
        place(&[N1, N2, N3], Some(N3)),
        place(&[WITNESS, N1, N2], None),
        place(&[N1, WITNESS], None),
    ] {
        assert!(world.command(wrong.clone()).is_err(), "{wrong:?}");
    }
}

#[test]
fn a_former_witness_cannot_become_a_full_replica() {
    let (mut world, _) = witnessed();
    world.command(place(&[N1, N2, N3], None)).expect("accepted");
    world.run_for(Duration::from_secs(10));
    let refused = world
        .command(place(&[N1, N2, NodeId(4)], None))
        .expect_err("it would leave two copies");
    expect!["invalid replica assignment: broker 4 has been a witness of the partition (a replica that only votes), and a witness can never become a full replica. Choose another broker, or use --witness to add broker 4 as a witness again"].assert_eq(&refused.to_string());
}
