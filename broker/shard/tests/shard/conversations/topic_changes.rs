//! Deletions and config changes while a replica's broker does not follow the metadata.

use crate::conversations::world::{End, N1, N2, N3, World};
use raftline_proto::ids::{GroupId, NodeId, TopicId};
use raftline_proto::time::Monotonic;
use raftline_raft::types::Role;
use raftline_shard::types::{ControllerCommand, ControllerError, ControllerReply, Event};
use std::time::Duration;

/// Returns a broker that is not the controller, and the third broker.
fn followers(world: &mut World) -> (NodeId, NodeId) {
    let controller = world.leader(GroupId::METADATA);
    let mut others = [N1, N2, N3].into_iter().filter(|node| *node != controller);
    (others.next().unwrap(), others.next().unwrap())
}

fn creation(id: u128, replica: NodeId) -> ControllerCommand {
    ControllerCommand::CreateTopic {
        id: TopicId(id),
        name: "solo".into(),
        partitions: None,
        replication: None,
        configs: [].into(),
        assignment: vec![vec![replica]],
    }
}

fn leads(world: &mut World, node: NodeId, group: GroupId) -> bool {
    world
        .describe(node, group)
        .is_some_and(|it| it.role == Role::Leader)
}

#[test]
fn a_deletion_is_pending_and_keeps_its_name_until_the_replica_has_applied_it() {
    let mut world = World::registered();
    let (replica, _) = followers(&mut world);
    world.command(creation(7, replica)).unwrap();
    world.group("solo", 0);

    let deletion = ControllerCommand::DeleteTopic {
        name: "solo".into(),
        id: None,
    };
    let pending = Err(ControllerError::ChangePending {
        topic: "solo".into(),
        is_deletion: true,
        brokers: vec![replica],
    });

    world.end(replica, End::Killed);
    for command in [deletion.clone(), deletion.clone(), creation(8, N1)] {
        assert_eq!(world.command(command), pending);
    }
    assert_eq!(
        world.command(ControllerCommand::SnapshotMetadata),
        Ok(ControllerReply::Done)
    );

    world.start(replica);
    assert_eq!(world.command(deletion), Ok(ControllerReply::Done));
    world.command(creation(8, replica)).unwrap();
    world.assert_no_alarms();
}

#[test]
fn a_broker_that_lacks_a_change_neither_stays_nor_becomes_the_leader() {
    let (mut world, group) = World::with_topic();
    let (outdated, _) = followers(&mut world);
    let hand_over = |world: &mut World| {
        let leader = world.leader(group);
        world.ask(leader, |request| Event::Transfer {
            request,
            group: Some(group),
            to: Some(outdated),
        });
    };
    hand_over(&mut world);
    world.until("the transfer", |world| {
        leads(world, outdated, group).then_some(())
    });

    // The leader still reaches one follower.
    let controller = world.leader(GroupId::METADATA);
    world
        .cut
        .extend([(outdated, controller), (controller, outdated)]);
    world.configure("orders", "max.message.bytes", "1");
    assert!(!leads(&mut world, outdated, group));

    // Now it hears every heartbeat, and only lacks the metadata.
    world.cut_replica = Some((GroupId::METADATA, outdated));
    world.heal();
    world.run_for(Duration::from_secs(2));
    hand_over(&mut world);

    let end: Monotonic = world.deadline(Duration::from_secs(5));
    while world.now < end {
        world.run_for(Duration::from_millis(10));
        assert!(!leads(&mut world, outdated, group));
    }
    world.assert_no_alarms();
}
