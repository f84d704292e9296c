//! Tests the removal of brokers, and their return with an empty disk.

use crate::conversations::node::Node;
use crate::conversations::world::{End, N1, N2, N3, World};
use expect_test::expect;
use raftline_proto::entry::EntryBody;
use raftline_proto::ids::{GroupId, Incarnation, NodeId, PartitionIndex};
use raftline_shard::types::{
    ControllerCommand, ControllerError, ControllerReply, Event, FailureCause, Pinning, Removal,
};

const N4: NodeId = NodeId(4);

impl World {
    pub fn remove(
        &mut self,
        node: NodeId,
        removal: Removal,
    ) -> Result<ControllerReply, ControllerError> {
        let incarnation = Incarnation(u64::from(node.get()));
        self.until("a decision", |world| {
            match world.command(ControllerCommand::RemoveBroker {
                node,
                incarnation,
                removal,
            }) {
                Err(ControllerError::Busy | ControllerError::NotLeader { .. }) => None,
                decided => Some(decided),
            }
        })
    }

    /// Starts the node with an empty disk and registers it.
    pub fn join_empty(&mut self, id: NodeId, incarnation: Incarnation) {
        self.start_empty(id);
        self.register(id, incarnation)
            .expect("the broker is admitted");
    }

    fn start_empty(&mut self, id: NodeId) {
        let joined = loop {
            match self.command(ControllerCommand::AdmitBroker { node: id }) {
                Ok(ControllerReply::Admitted(joined)) => break joined,
                refused => assert_eq!(
                    refused,
                    Err(ControllerError::Busy),
                    "the broker is not admitted yet"
                ),
            }
            self.run_for(std::time::Duration::from_millis(50));
        };

        self.joined.extend(joined.map(|joined| (id, joined)));
        self.nodes.insert(id, Node::new(id));
        self.start(id);
    }

    pub fn replicas(&mut self, topic: &str) -> Option<Vec<NodeId>> {
        let leader = self.leader(GroupId::METADATA);
        let image = self.node(leader).process.as_ref()?.shards[0]
            .image()
            .clone();
        let partition = image.topics.named(topic)?.partitions[0].clone();
        (!partition.is_moving()).then_some(partition.replicas)
    }

    fn metadata_voters(&mut self) -> Vec<NodeId> {
        let leader = self.leader(GroupId::METADATA);
        let membership = self
            .describe(leader, GroupId::METADATA)
            .expect("it leads")
            .membership;
        membership.electors().collect()
    }

    /// Changes the number of metadata voters, and waits until every node has stored the resulting commit index.
    fn resize_metadata_voters(&mut self, wanted: u32) {
        assert_eq!(
            self.command(ControllerCommand::SetVoterCount { wanted }),
            Ok(ControllerReply::Done)
        );

        self.run_for(std::time::Duration::from_secs(5));
        assert_eq!(self.metadata_voters().len(), wanted as usize);
    }

    /// Counts the membership entries in the controller's log.
    fn metadata_membership_changes(&mut self) -> usize {
        let leader = self.leader(GroupId::METADATA);
        let log = &self.node(leader).disk.live[&GroupId::METADATA].log;

        log.entries
            .iter()
            .filter(|stored| matches!(stored.info.body, EntryBody::Membership(_)))
            .count()
    }
}

#[test]
fn a_broker_whose_disk_is_lost_rejoins_with_an_empty_one() {
    let (mut world, group) = World::with_topic();
    world.produce(group, "before").expect("written");
    let refused = world.remove(N3, Removal::Lost).expect_err("it is there");
    expect!["broker 3 cannot be removed or replaced: the broker is up, or was a moment ago. To replace it and discard its data, stop it and try again. To retire it without losing data, drain it with `raftline cluster drain 3` before you remove it"].assert_eq(&refused.to_string());

    let lost = world.replicas("orders").expect("settled");
    world.end(N3, End::Killed);
    world.until("the broker is seen as down", |world| {
        world.remove(N3, Removal::Lost).ok()
    });

    let too_early = world.command(ControllerCommand::AdmitBroker { node: N3 });
    assert_eq!(
        too_early,
        Err(ControllerError::Busy),
        "its group counts on the old disk"
    );

    world.until("the others alone", |world| {
        (world.replicas("orders")?.len() == 2 && world.metadata_voters() == [N1, N2]).then_some(())
    });
    world.produce(group, "between").expect("written");

    let old = world.register(N3, Incarnation(3));
    assert_eq!(
        old,
        Err(ControllerError::DiskRemoved {
            node: N3,
            incarnation: Incarnation(3)
        })
    );

    world.join_empty(N3, Incarnation(33));
    world.until("all its replicas", |world| {
        (world.replicas("orders")? == lost).then_some(())
    });

    // A duplicate of the removal does not affect the new disk.
    assert_eq!(world.remove(N3, Removal::Lost), Ok(ControllerReply::Done));
    world.until("its vote", |world| {
        (world.metadata_voters() == [N1, N2, N3]).then_some(())
    });

    // The rebuilt replicas count: they form a majority with one other node.
    world.end(N1, End::PowerCut);
    world.produce(group, "after").expect("written");
    assert_eq!(world.read_all(group), ["before", "between", "after"]);

    world.create_topic("later", 1);
    world.assert_no_alarms();
}

#[test]
fn an_empty_disk_that_receives_metadata_before_registering_gets_its_replicas() {
    let (mut world, _) = World::with_topic();
    let lost = world.replicas("orders").expect("settled");
    world.end(N3, End::Killed);
    world.until("the broker is seen as down", |world| {
        world.remove(N3, Removal::Lost).ok()
    });
    world.start_empty(N3);

    // A controller that has just started replicates to the brokers of an older image.
    let leader = world.leader(GroupId::METADATA);
    let image = world
        .node(leader)
        .process
        .as_ref()
        .expect("it leads")
        .shards[0]
        .image()
        .clone();

    for inbox in &mut world.node(N3).process.as_mut().expect("started").inboxes {
        inbox.push_back(Event::Image(image.clone()));
    }
    world.run_for(std::time::Duration::from_secs(1));
    world
        .register(N3, Incarnation(33))
        .expect("the broker is admitted");
    world.until("all its replicas", |world| {
        (world.replicas("orders")? == lost).then_some(())
    });
}

#[test]
fn a_drained_broker_is_removed_and_another_votes_in_its_place() {
    let (mut world, group) = World::with_topic();
    world.join_empty(N4, Incarnation(4));
    let refused = world
        .remove(N2, Removal::Drained)
        .expect_err("it has replicas");
    assert!(refused.to_string().contains("drain 2"), "{refused}");

    let command = ControllerCommand::PlacePartition {
        name: "orders".into(),
        index: PartitionIndex(0),
        replicas: vec![N1, N3, N4],
        witness: None,
        pinning: Pinning::Pinned,
    };
    world.command(command).expect("possible");
    world.until("its replicas elsewhere", |world| {
        (world.replicas("orders")? == [N1, N3, N4]).then_some(())
    });
    assert_eq!(
        world.remove(N2, Removal::Drained),
        Ok(ControllerReply::Done)
    );

    world.end(N2, End::Killed);
    world.until("another one in its place", |world| {
        (world.metadata_voters() == [N1, N3, N4]).then_some(())
    });
    world.end(N1, End::Killed);
    world.create_topic("later", 1);
    world.produce(group, "after").expect("written");
    world.assert_no_alarms();
}

#[test]
fn a_reassignment_whose_target_is_lost_keeps_the_leaving_replica() {
    let (mut world, group) = World::with_topic();
    world.produce(group, "before").expect("written");
    world.join_empty(N4, Incarnation(4));
    world.end(N4, End::Killed);
    world.place(&[N1, N2, N4]).expect("possible");
    world.run_for(std::time::Duration::from_secs(5));
    assert_eq!(world.remove(N4, Removal::Lost), Ok(ControllerReply::Done));

    world.run_for(std::time::Duration::from_secs(60));
    assert!(
        [N1, N2, N3]
            .iter()
            .all(|node| world.nodes[node].disk.live.contains_key(&group))
    );

    world.join_empty(N4, Incarnation(44));
    world.until("the move's end", |world| {
        (world.replicas("orders")? == [N1, N2, N4]).then_some(())
    });
    world.assert_no_alarms();
}

#[test]
fn a_replica_is_rebuilt_while_a_reassignment_waits_for_its_target() {
    for is_disk_lost in [false, true] {
        let (mut world, group) = World::with_topic();
        world.produce(group, "before").expect("written");
        world.join_empty(N4, Incarnation(4));
        world.end(N4, End::Killed);
        world.place(&[N1, N2, N4]).expect("possible");

        let began = world.now;
        if is_disk_lost {
            world.end(N2, End::Killed);
            world.until("the broker is seen as down", |world| {
                world.remove(N2, Removal::Lost).ok()
            });
            world.join_empty(N2, Incarnation(22));
        } else {
            world.fail(N2, group, FailureCause::Damage);
        }

        world.rebuilt(N2, group, &[N1, N2, N3]);
        assert!(
            world.now.since(began) < std::time::Duration::from_secs(15),
            "{:?}",
            world.now.since(began)
        );

        world.start(N4);
        world.until("the move's end", |world| {
            (world.replicas("orders")? == [N1, N2, N4]).then_some(())
        });
        assert_eq!(world.read_all(group), ["before"]);
    }
}

/// Returns a partition that is moving to node 4, which is down, while node 2's replica is corrupt.
fn damaged_on_the_way(aim: &[NodeId]) -> (World, GroupId) {
    let (mut world, group) = World::with_topic();
    world.produce(group, "before").expect("written");
    world.place(&[N1, N2, N3]).expect("another order");
    world.join_empty(N4, Incarnation(4));
    world.end(N4, End::Killed);
    world.place(aim).expect("possible");
    world.run_for(std::time::Duration::from_secs(2));
    world.fail(N2, group, FailureCause::Damage);
    (world, group)
}

#[test]
fn a_reassignment_that_blocks_a_rebuild_is_cancelled() {
    for aim in [&[N2, N4][..], &[N4], &[N1, N3, N4]] {
        let (mut world, group) = damaged_on_the_way(aim);
        world.rebuilt(N2, group, &[N1, N2, N3]);
        world.end(N1, End::Killed);
        assert_eq!(world.read_all(group), ["before"], "{aim:?}");
    }
}

#[test]
fn a_reassignment_paused_by_a_rebuild_is_listed_and_can_be_cancelled() {
    let (mut world, group) = damaged_on_the_way(&[N1, N2, N4]);
    world.run_for(std::time::Duration::from_secs(15));
    let image = world.node(N1).process.as_ref().expect("it runs").shards[0]
        .image()
        .clone();
    let partition = &image.topics.named("orders").expect("there").partitions[0];
    assert!(
        partition.reported_adding().eq([N4]) && partition.reported_removing().eq([N3]),
        "{partition:?}"
    );

    world.place(&[]).expect("cancelled");
    world.start(N4);
    world.run_for(std::time::Duration::from_secs(15));
    assert_eq!(world.replicas("orders").expect("settled"), [N1, N2, N3]);
    assert_eq!(world.read_all(group), ["before"]);
}

#[test]
fn the_lost_target_of_a_single_replica_can_be_removed_after_cancelling() {
    let (mut world, _) = World::with_topic();
    world.place(&[N1]).expect("possible");
    world.until("one copy", |world| {
        (world.replicas("orders")? == [N1]).then_some(())
    });
    world.end(N3, End::Killed);
    world.run_for(std::time::Duration::from_secs(5));
    world.place(&[N3]).expect("possible");

    let refused = world
        .remove(N3, Removal::Lost)
        .expect_err("it may be the only voter");
    assert!(
        refused.to_string().contains("cluster cancel 3"),
        "{refused}"
    );

    world.place(&[]).expect("cancelled");
    world.run_for(std::time::Duration::from_secs(5));
    assert_eq!(world.remove(N3, Removal::Lost), Ok(ControllerReply::Done));
}

#[test]
fn unsafe_or_invalid_removals_and_voter_counts_are_rejected() {
    let mut world = World::registered();
    let leader = world.leader(GroupId::METADATA);
    let mut topic = world.topic("two", None, &[]);
    if let ControllerCommand::CreateTopic { assignment, .. } = &mut topic {
        assignment.push(vec![N2, N3]);
    }

    world.command_on(leader, topic).expect("made");
    world.end(N3, End::Killed);
    let refused = world
        .remove(N3, Removal::Lost)
        .expect_err("one of two is no majority");
    assert!(refused.to_string().contains("two/0"), "{refused}");

    let unknown = world
        .remove(NodeId(9), Removal::Drained)
        .expect_err("there is none");
    assert!(unknown.to_string().contains("cluster nodes"), "{unknown}");

    let even = world
        .command(ControllerCommand::SetVoterCount { wanted: 2 })
        .expect_err("even");
    expect!["the cluster's metadata cannot have 2 voters: the voter count must be an odd number from 1 to 3 (the cluster has 3 brokers)"].assert_eq(&even.to_string());
    assert_eq!(
        world.command(ControllerCommand::SetVoterCount { wanted: 1 }),
        Ok(ControllerReply::Done)
    );

    world.until("a single metadata voter", |world| {
        (world.metadata_voters().len() == 1).then_some(())
    });
}

/// A broker stores its commit index lazily, so it can restart with metadata that has an old list of voters.
#[test]
fn a_restarted_controller_does_not_return_to_an_old_list_of_voters() {
    let mut world = World::registered();
    for id in [N1, N2, N3] {
        world.node(id).keeps_files = true;
    }

    world.resize_metadata_voters(1);
    let leader = world.leader(GroupId::METADATA);
    let old_commit = world.node(leader).disk.live[&GroupId::METADATA].commit_hint;

    world.resize_metadata_voters(3);
    let changes = world.metadata_membership_changes();

    for id in [N1, N2, N3] {
        world.end(id, End::Killed);

        let files = world.node(id).disk.live.get_mut(&GroupId::METADATA);
        files.expect("it has the metadata").commit_hint = old_commit;
    }

    for id in [N1, N2, N3] {
        world.start(id);
    }
    world.run_for(std::time::Duration::from_secs(5));

    assert_eq!(world.metadata_membership_changes(), changes);
    assert_eq!(world.metadata_voters().len(), 3);
    world.assert_no_alarms();
}

#[test]
fn a_cluster_shrinks_to_any_one_of_its_brokers() {
    for [first, second, last] in [[N3, N2, N1], [N1, N2, N3], [N1, N3, N2]] {
        let mut world = World::registered();
        for node in [first, second] {
            assert_eq!(
                world.remove(node, Removal::Drained),
                Ok(ControllerReply::Done)
            );
            // A removed broker is shut out at once.
            world.end(node, End::Killed);
        }

        assert_eq!(world.metadata_voters(), [last]);
        assert_eq!(
            world.command(ControllerCommand::SetVoterCount { wanted: 1 }),
            Ok(ControllerReply::Done)
        );
    }
}

#[test]
fn a_voter_is_removed_only_if_a_majority_of_the_rest_is_up() {
    let mut world = World::registered();
    world.end(N3, End::Killed);
    world.run_for(std::time::Duration::from_secs(3));

    let refused = world
        .remove(N2, Removal::Drained)
        .expect_err("one of two would be up");
    expect!["broker 2 cannot be removed or replaced: without it, too few brokers would be up to form a majority for metadata changes. Brokers that are down: 3. Start them first, or remove or replace them"].assert_eq(&refused.to_string());

    world.join_empty(N4, Incarnation(4));
    world.until("the new broker is seen as up", |world| {
        world.remove(N2, Removal::Drained).ok()
    });
    world.end(N2, End::Killed);
    assert_eq!(world.metadata_voters(), [N1, N3, N4]);
    assert_eq!(
        world.command(ControllerCommand::SetVoterCount { wanted: 3 }),
        Ok(ControllerReply::Done)
    );
}
