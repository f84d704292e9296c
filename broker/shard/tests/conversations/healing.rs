//! Replicas that are damaged, and rebuilt from the others.

use crate::world::{End, N1, N2, N3, World};
use raftline_proto::ids::{EntryId, EntryRange, GroupId, NodeId};
use raftline_shard::types::{CoordinatorCommand, Event, FailureCause, RebuildStep, ReplicaFate, SideMessage};
use std::time::Duration;

impl World {
    pub fn fail(&mut self, node: NodeId, group: GroupId, cause: FailureCause) {
        self.node(node).submit(Event::Failed { group, cause, reason: "segment 3".to_owned() });
        self.until("the replica closed", |world| world.describe(node, group)?.failure);
    }

    pub fn rebuilt(&mut self, node: NodeId, group: GroupId, replicas: &[NodeId]) {
        self.until("a new replica that votes", |world| {
            let is_open = world.describe(node, group)?.failure.is_none();
            (is_open && world.replicas("orders")? == replicas).then_some(())
        });
    }

    fn assert_closed_with_its_files(&mut self, node: NodeId, group: GroupId) {
        assert!(self.describe(node, group).expect("it is there").failure.is_some());
        assert!(self.nodes[&node].disk.durable.contains_key(&group));
    }
}

#[test]
fn each_replica_in_turn_is_rebuilt_in_its_place() {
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
fn damaged_files_stay_until_the_others_have_settled_without_them() {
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
fn a_replica_that_is_closed_for_something_else_is_left_alone() {
    let (mut world, group) = World::with_topic();
    world.produce(group, "a").expect("written");
    world.fail(N2, group, FailureCause::Other);
    world.run_for(Duration::from_secs(10));
    world.assert_closed_with_its_files(N2, group);
}

#[test]
fn a_report_that_is_heard_twice_does_not_cost_the_new_replica() {
    let (mut world, group) = World::with_topic();
    world.produce(group, "a").expect("written");
    let replicas = world.replicas("orders").expect("settled");
    world.fail(N2, group, FailureCause::Damage);
    world.rebuilt(N2, group, &replicas);
    let (id, index) = world.describe(N2, group).and_then(|replica| replica.partition).expect("a partition");
    let late = RebuildStep { id, index, node: N2, wish: 0, fate: ReplicaFate::Damaged };
    world.command(CoordinatorCommand::ReportReplica(late)).expect("answered");
    assert_eq!(world.replicas("orders"), Some(replicas));
}

#[test]
fn a_group_does_not_move_to_where_it_could_decide_nothing() {
    let (mut world, group) = World::with_topic();
    world.produce(group, "a").expect("written");
    let closed = world.leader(group);
    world.fail(closed, group, FailureCause::Other);
    world.produce(group, "b").expect("written");
    let leader = world.leader(group);
    world.place(&[closed, leader]).expect("taken");
    world.run_for(Duration::from_secs(5));
    world.produce(group, "c").expect("written");
    world.place(&[]).expect("called off");
    world.until("three replicas", |world| (world.replicas("orders")?.len() == 3).then_some(()));
}

#[test]
fn a_rebuild_is_not_called_off_as_a_move_is() {
    let (mut world, group) = World::with_topic();
    let replicas = world.replicas("orders").expect("settled");
    world.fail(N2, group, FailureCause::Damage);
    world.until("a new replica", |world| world.describe(N2, group)?.failure.is_none().then_some(()));
    world.end(N2, End::Killed);
    let refused = world.place(&[]).expect_err("one copy fewer");
    assert!(refused.to_string().contains("being rebuilt"), "{refused}");
    world.start(N2);
    world.rebuilt(N2, group, &replicas);
}

/// The order comes late, or twice.
#[test]
fn shipped_segments_replace_no_entries() {
    let (mut world, group) = World::with_topic();
    world.produce(group, "a").expect("taken");
    world.converged(group);
    let from = world.leader(group);
    let follower = world.running().into_iter().find(|node| *node != from).expect("one of two");
    let before = world.describe(follower, group).expect("there");
    let message = SideMessage::Install {
        term: before.term,
        range: EntryRange { previous: EntryId::ZERO, last: before.last },
    };
    world.node(follower).submit(Event::Side {
        from,
        group,
        message,
        payload: Some(crate::log::Payload::Entries(Vec::new())),
    });
    assert_eq!(world.describe(follower, group).expect("there").leader, Some(from), "it is still open");
}

#[test]
fn snapshots_on_demand_shorten_the_log_of_the_metadata() {
    let (mut world, group) = World::with_topic();
    for _ in 0..2 {
        world.command(CoordinatorCommand::SnapshotMetadata).expect("committed");
    }
    world.run_for(Duration::from_secs(1));
    assert_eq!(world.node(N1).disk.live[&GroupId::COORDINATOR].log.entries.len(), 2);
    world.end(N1, End::Killed);
    world.start(N1);
    world.run_for(Duration::from_secs(3));
    assert!(world.describe(N1, group).is_some(), "the topic is in the snapshot");
    world.assert_no_alarms();
}
