//! Brokers that go for good, and those that come back with an empty disk.

use crate::node::Node;
use crate::world::{End, N1, N2, N3, World};
use raftline_proto::ids::{GroupId, Incarnation, NodeId, PartitionIndex};
use raftline_shard::types::{
    CoordinatorCommand, CoordinatorError, CoordinatorReply, Event, FailureCause, Pinning, Removal,
};

const N4: NodeId = NodeId(4);

impl World {
    fn remove(&mut self, node: NodeId, removal: Removal) -> Result<CoordinatorReply, CoordinatorError> {
        let incarnation = Incarnation(u64::from(node.get()));
        self.until("a decision", |world| {
            match world.command(CoordinatorCommand::RemoveBroker { node, incarnation, removal }) {
                Err(CoordinatorError::Busy | CoordinatorError::NotLeader { .. }) => None,
                decided => Some(decided),
            }
        })
    }

    /// The node comes to the cluster with an empty disk.
    fn come(&mut self, id: NodeId, incarnation: Incarnation) {
        self.start_empty(id);
        self.register(id, incarnation).expect("it may come");
    }

    fn start_empty(&mut self, id: NodeId) {
        let joined = loop {
            match self.command(CoordinatorCommand::AdmitBroker { node: id }) {
                Ok(CoordinatorReply::Admitted(joined)) => break joined,
                refused => assert_eq!(refused, Err(CoordinatorError::Busy), "it may not come yet"),
            }
            self.run_for(std::time::Duration::from_millis(50));
        };
        self.joined.extend(joined.map(|joined| (id, joined)));
        self.nodes.insert(id, Node::new(id));
        self.start(id);
    }

    pub fn replicas(&mut self, topic: &str) -> Option<Vec<NodeId>> {
        let leader = self.leader(GroupId::COORDINATOR);
        let image = self.node(leader).process.as_ref()?.shards[0].image().clone();
        let partition = image.topics.named(topic)?.partitions[0].clone();
        (!partition.is_moving()).then_some(partition.replicas)
    }

    fn coordinators(&mut self) -> Vec<NodeId> {
        let leader = self.leader(GroupId::COORDINATOR);
        let membership = self.describe(leader, GroupId::COORDINATOR).expect("it leads").membership;
        membership.electors().collect()
    }
}

#[test]
fn a_broker_whose_disk_is_lost_comes_back_with_an_empty_one() {
    let (mut world, group) = World::with_topic();
    world.produce(group, "before").expect("written");
    let refused = world.remove(N3, Removal::Lost).expect_err("it is there");
    assert!(refused.to_string().contains("it answers"), "{refused}");
    let lost = world.replicas("orders").expect("settled");
    world.end(N3, End::Killed);
    world.until("that it is down", |world| world.remove(N3, Removal::Lost).ok());
    let too_early = world.command(CoordinatorCommand::AdmitBroker { node: N3 });
    assert_eq!(too_early, Err(CoordinatorError::Busy), "its group counts on the old disk");
    world.until("the others alone", |world| {
        (world.replicas("orders")?.len() == 2 && world.coordinators() == [N1, N2]).then_some(())
    });
    world.produce(group, "between").expect("written");

    let old = world.register(N3, Incarnation(3));
    assert_eq!(old, Err(CoordinatorError::DiskRemoved { node: N3, incarnation: Incarnation(3) }));
    world.come(N3, Incarnation(33));
    world.until("all its replicas", |world| (world.replicas("orders")? == lost).then_some(()));
    // What is heard twice does not concern the new one.
    assert_eq!(world.remove(N3, Removal::Lost), Ok(CoordinatorReply::Done));
    world.until("its vote", |world| (world.coordinators() == [N1, N2, N3]).then_some(()));
    // What it has again counts: with one of the others it is a majority.
    world.end(N1, End::PowerCut);
    world.produce(group, "after").expect("written");
    assert_eq!(world.read_all(group), ["before", "between", "after"]);
    world.create_topic("later", 1);
    world.assert_no_alarms();
}

#[test]
fn an_empty_disk_that_has_the_metadata_before_it_is_registered_gets_its_replicas() {
    let (mut world, _) = World::with_topic();
    let lost = world.replicas("orders").expect("settled");
    world.end(N3, End::Killed);
    world.until("that it is down", |world| world.remove(N3, Removal::Lost).ok());
    world.start_empty(N3);
    // A leader that has just started sends its log to the brokers of an old image.
    let leader = world.leader(GroupId::COORDINATOR);
    let image = world.node(leader).process.as_ref().expect("it leads").shards[0].image().clone();
    for inbox in &mut world.node(N3).process.as_mut().expect("started").inboxes {
        inbox.push_back(Event::Image(image.clone()));
    }
    world.run_for(std::time::Duration::from_secs(1));
    world.register(N3, Incarnation(33)).expect("it may come");
    world.until("all its replicas", |world| (world.replicas("orders")? == lost).then_some(()));
}

#[test]
fn a_broker_without_replicas_goes_and_another_one_decides_in_its_place() {
    let (mut world, group) = World::with_topic();
    world.come(N4, Incarnation(4));
    let refused = world.remove(N2, Removal::Drained).expect_err("it has replicas");
    assert!(refused.to_string().contains("drain 2"), "{refused}");
    let command = CoordinatorCommand::PlacePartition {
        name: "orders".into(),
        index: PartitionIndex(0),
        replicas: vec![N1, N3, N4],
        witness: None,
        pinning: Pinning::Pinned,
    };
    world.command(command).expect("possible");
    world.until("its replicas elsewhere", |world| (world.replicas("orders")? == [N1, N3, N4]).then_some(()));
    assert_eq!(world.remove(N2, Removal::Drained), Ok(CoordinatorReply::Done));
    world.end(N2, End::Killed);
    world.until("another one in its place", |world| (world.coordinators() == [N1, N3, N4]).then_some(()));
    world.end(N1, End::Killed);
    world.create_topic("later", 1);
    world.produce(group, "after").expect("written");
    world.assert_no_alarms();
}

#[test]
fn a_move_whose_target_is_lost_keeps_the_copy_that_was_to_go() {
    let (mut world, group) = World::with_topic();
    world.produce(group, "before").expect("written");
    world.come(N4, Incarnation(4));
    world.end(N4, End::Killed);
    world.place(&[N1, N2, N4]).expect("possible");
    world.run_for(std::time::Duration::from_secs(5));
    assert_eq!(world.remove(N4, Removal::Lost), Ok(CoordinatorReply::Done));
    world.run_for(std::time::Duration::from_secs(60));
    assert!([N1, N2, N3].iter().all(|node| world.nodes[node].disk.live.contains_key(&group)));
    world.come(N4, Incarnation(44));
    world.until("the move's end", |world| (world.replicas("orders")? == [N1, N2, N4]).then_some(()));
    world.assert_no_alarms();
}

#[test]
fn a_replica_is_rebuilt_though_a_move_waits_for_its_target() {
    for is_disk_lost in [false, true] {
        let (mut world, group) = World::with_topic();
        world.produce(group, "before").expect("written");
        world.come(N4, Incarnation(4));
        world.end(N4, End::Killed);
        world.place(&[N1, N2, N4]).expect("possible");
        let began = world.now;
        if is_disk_lost {
            world.end(N2, End::Killed);
            world.until("that it is down", |world| world.remove(N2, Removal::Lost).ok());
            world.come(N2, Incarnation(22));
        } else {
            world.fail(N2, group, FailureCause::Damage);
        }
        world.rebuilt(N2, group, &[N1, N2, N3]);
        assert!(world.now.since(began) < std::time::Duration::from_secs(15), "{:?}", world.now.since(began));
        world.start(N4);
        world.until("the move's end", |world| (world.replicas("orders")? == [N1, N2, N4]).then_some(()));
        assert_eq!(world.read_all(group), ["before"]);
    }
}

/// A partition on its way to node 4, which is down, and node 2's replica damaged.
fn damaged_on_the_way(aim: &[NodeId]) -> (World, GroupId) {
    let (mut world, group) = World::with_topic();
    world.produce(group, "before").expect("written");
    world.place(&[N1, N2, N3]).expect("another order");
    world.come(N4, Incarnation(4));
    world.end(N4, End::Killed);
    world.place(aim).expect("possible");
    world.run_for(std::time::Duration::from_secs(2));
    world.fail(N2, group, FailureCause::Damage);
    (world, group)
}

#[test]
fn a_move_that_is_in_the_way_of_a_rebuild_is_called_off() {
    for aim in [&[N2, N4][..], &[N4], &[N1, N3, N4]] {
        let (mut world, group) = damaged_on_the_way(aim);
        world.rebuilt(N2, group, &[N1, N2, N3]);
        world.end(N1, End::Killed);
        assert_eq!(world.read_all(group), ["before"], "{aim:?}");
    }
}

#[test]
fn a_move_that_a_rebuild_has_held_up_is_told_of_and_can_be_called_off() {
    let (mut world, group) = damaged_on_the_way(&[N1, N2, N4]);
    world.run_for(std::time::Duration::from_secs(15));
    let image = world.node(N1).process.as_ref().expect("it runs").shards[0].image().clone();
    let partition = &image.topics.named("orders").expect("there").partitions[0];
    assert!(partition.told_as_adding().eq([N4]) && partition.told_as_removing().eq([N3]), "{partition:?}");
    world.place(&[]).expect("called off");
    world.start(N4);
    world.run_for(std::time::Duration::from_secs(15));
    assert_eq!(world.replicas("orders").expect("settled"), [N1, N2, N3]);
    assert_eq!(world.read_all(group), ["before"]);
}

#[test]
fn the_lost_target_of_an_only_copy_is_replaced_once_the_move_is_called_off() {
    let (mut world, _) = World::with_topic();
    world.place(&[N1]).expect("possible");
    world.until("one copy", |world| (world.replicas("orders")? == [N1]).then_some(()));
    world.end(N3, End::Killed);
    world.run_for(std::time::Duration::from_secs(5));
    world.place(&[N3]).expect("possible");
    let refused = world.remove(N3, Removal::Lost).expect_err("it may be the only voter");
    assert!(refused.to_string().contains("cluster cancel 3"), "{refused}");
    world.place(&[]).expect("called off");
    world.run_for(std::time::Duration::from_secs(5));
    assert_eq!(world.remove(N3, Removal::Lost), Ok(CoordinatorReply::Done));
}

#[test]
fn what_would_leave_nobody_to_decide_is_refused() {
    let mut world = World::registered();
    let leader = world.leader(GroupId::COORDINATOR);
    let mut topic = world.topic("two", None, &[]);
    if let CoordinatorCommand::CreateTopic { assignment, .. } = &mut topic {
        assignment.push(vec![N2, N3]);
    }
    world.coordinate(leader, topic).expect("made");
    world.end(N3, End::Killed);
    let refused = world.remove(N3, Removal::Lost).expect_err("one of two is no majority");
    assert!(refused.to_string().contains("two/0"), "{refused}");
    let unknown = world.remove(NodeId(9), Removal::Drained).expect_err("there is none");
    assert!(unknown.to_string().contains("cluster nodes"), "{unknown}");
    let even = world.command(CoordinatorCommand::CountVoters { wanted: 2 }).expect_err("even");
    assert!(even.to_string().contains("odd"), "{even}");
    assert_eq!(world.command(CoordinatorCommand::CountVoters { wanted: 1 }), Ok(CoordinatorReply::Done));
    world.until("one that decides alone", |world| (world.coordinators().len() == 1).then_some(()));
}

#[test]
fn a_cluster_shrinks_to_any_one_of_its_brokers() {
    for [first, second, last] in [[N3, N2, N1], [N1, N2, N3], [N1, N3, N2]] {
        let mut world = World::registered();
        for node in [first, second] {
            assert_eq!(world.remove(node, Removal::Drained), Ok(CoordinatorReply::Done));
            // It is shut out at once.
            world.end(node, End::Killed);
        }
        assert_eq!(world.coordinators(), [last]);
        assert_eq!(world.command(CoordinatorCommand::CountVoters { wanted: 1 }), Ok(CoordinatorReply::Done));
    }
}

#[test]
fn a_voter_goes_only_if_most_of_those_that_stay_are_up() {
    let mut world = World::registered();
    world.end(N3, End::Killed);
    world.run_for(std::time::Duration::from_secs(3));
    let refused = world.remove(N2, Removal::Drained).expect_err("one of two would be up");
    assert!(refused.to_string().contains("replace node 3"), "{refused}");
    world.come(N4, Incarnation(4));
    world.until("that the newcomer is up", |world| world.remove(N2, Removal::Drained).ok());
    world.end(N2, End::Killed);
    assert_eq!(world.coordinators(), [N1, N3, N4]);
    assert_eq!(world.command(CoordinatorCommand::CountVoters { wanted: 3 }), Ok(CoordinatorReply::Done));
}
