//! Tests the rebuilding of corrupt replicas from the others.

use crate::conversations::world::{End, N1, N2, N3, World};
use expect_test::expect;
use raftline_proto::ids::{EntryId, EntryRange, GroupId, NodeId};
use raftline_shard::types::{
    ControllerCommand, Event, FailureCause, RebuildStep, ReplicaFate, SideMessage,
};
use std::time::Duration;

impl World {
    pub fn fail(&mut self, node: NodeId, group: GroupId, cause: FailureCause) {
        self.node(node).submit(Event::Failed {
            group,
            cause,
            reason: "segment 3".to_owned(),
        });
        self.until("the replica closed", |world| {
            world.describe(node, group)?.failure
        });
    }

    pub fn rebuilt(&mut self, node: NodeId, group: GroupId, replicas: &[NodeId]) {
        self.until("a new replica that votes", |world| {
            let is_open = world.describe(node, group)?.failure.is_none();
            (is_open && world.replicas("orders")? == replicas).then_some(())
        });
    }

    fn assert_closed_with_its_files(&mut self, node: NodeId, group: GroupId) {
        assert!(
            self.describe(node, group)
                .expect("it is there")
                .failure
                .is_some()
        );
        assert!(self.nodes[&node].disk.durable.contains_key(&group));
    }
}

#[test]
fn each_corrupt_replica_is_rebuilt_on_the_same_node() {
    let (mut world, group) = World::with_topic();
    world.produce(group, "a").expect("written");
    let replicas = world.replicas("orders").expect("settled");
    for node in [N1, N2, N3, N1] {
        world.fail(node, group, FailureCause::Damage);
        world.rebuilt(node, group, &replicas);
    }

    world.end(N2, End::Killed);
    world.produce(group, "b").expect("written");
    assert_eq!(world.read_all(group), ["a", "b"]);

    world.assert_no_alarms();
}

#[test]
fn corrupt_files_stay_until_the_group_has_removed_the_replica() {
    let (mut world, group) = World::with_topic();
    world.produce(group, "a").expect("written");
    let replicas = world.replicas("orders").expect("settled");
    world.end(N3, End::Killed);
    world.fail(N2, group, FailureCause::Damage);
    world.run_for(Duration::from_secs(10));
    world.assert_closed_with_its_files(N2, group);
    world.start(N3);
    world.rebuilt(N2, group, &replicas);
    assert_eq!(world.read_all(group), ["a"]);
}

#[test]
fn a_replica_closed_without_corruption_is_not_rebuilt() {
    let (mut world, group) = World::with_topic();
    world.produce(group, "a").expect("written");
    world.fail(N2, group, FailureCause::Other);
    world.run_for(Duration::from_secs(10));
    world.assert_closed_with_its_files(N2, group);
}

#[test]
fn a_duplicate_corruption_report_does_not_remove_the_new_replica() {
    let (mut world, group) = World::with_topic();
    world.produce(group, "a").expect("written");
    let replicas = world.replicas("orders").expect("settled");
    world.fail(N2, group, FailureCause::Damage);
    world.rebuilt(N2, group, &replicas);

    let (id, index) = world
        .describe(N2, group)
        .and_then(|replica| replica.partition)
        .expect("a partition");
    let late = RebuildStep {
        id,
        index,
        node: N2,
        assignment_epoch: 0,
        fate: ReplicaFate::Damaged,
    };

    world
        .command(ControllerCommand::ReportReplica(late))
        .expect("answered");
    assert_eq!(world.replicas("orders"), Some(replicas));
}

#[test]
fn a_reassignment_does_not_switch_to_voters_without_a_working_majority() {
    let (mut world, group) = World::with_topic();
    world.produce(group, "a").expect("written");
    let closed = world.leader(group);
    world.fail(closed, group, FailureCause::Other);
    world.produce(group, "b").expect("written");

    let leader = world.leader(group);
    world.place(&[closed, leader]).expect("accepted");
    world.run_for(Duration::from_secs(5));
    world.produce(group, "c").expect("written");
    world.place(&[]).expect("cancelled");
    world.until("three replicas", |world| {
        (world.replicas("orders")?.len() == 3).then_some(())
    });
}

#[test]
fn a_rebuild_cannot_be_cancelled_like_a_reassignment() {
    let (mut world, group) = World::with_topic();
    let replicas = world.replicas("orders").expect("settled");
    world.fail(N2, group, FailureCause::Damage);
    world.until("a new replica", |world| {
        world.describe(N2, group)?.failure.is_none().then_some(())
    });
    world.end(N2, End::Killed);

    let refused = world.place(&[]).expect_err("one copy fewer");
    expect!["the reassignment of orders/0 cannot be cancelled, because it restores a lost replica. To let it finish, start the broker that lost the replica. To rebuild the replica on another broker instead, run `raftline partition move --replicas`"].assert_eq(&refused.to_string());

    world.start(N2);
    world.rebuilt(N2, group, &replicas);
}

/// The leader's order to replace the log with copied segment files arrives late, or twice.
#[test]
fn shipped_segments_never_replace_existing_entries() {
    let (mut world, group) = World::with_topic();
    world.produce(group, "a").expect("accepted");
    world.converged(group);

    let from = world.leader(group);
    let follower = world
        .running()
        .into_iter()
        .find(|node| *node != from)
        .expect("one of two");
    let before = world.describe(follower, group).expect("there");
    let message = SideMessage::Install {
        term: before.term,
        range: EntryRange {
            previous: EntryId::ZERO,
            last: before.last,
        },
    };

    world.node(follower).submit(Event::Side {
        from,
        group,
        message,
        payload: Some(crate::conversations::log::Payload::Entries(Vec::new())),
    });
    assert_eq!(
        world.describe(follower, group).expect("there").leader,
        Some(from),
        "it is still open"
    );
}

#[test]
fn snapshots_on_demand_trim_the_metadata_log() {
    let (mut world, group) = World::with_topic();
    for _ in 0..2 {
        world
            .command(ControllerCommand::SnapshotMetadata)
            .expect("committed");
    }

    world.run_for(Duration::from_secs(1));
    assert_eq!(
        world.node(N1).disk.live[&GroupId::METADATA]
            .log
            .entries
            .len(),
        2
    );

    world.end(N1, End::Killed);
    world.start(N1);
    world.run_for(Duration::from_secs(3));
    assert!(
        world.describe(N1, group).is_some(),
        "the topic is in the snapshot"
    );

    world.assert_no_alarms();
}
