//! Tests brokers that join an existing cluster.

use crate::conversations::world::{End, N1, N2, N3, World};
use raftline_proto::ids::{GroupId, Incarnation, NodeId, PartitionIndex};
use raftline_proto::limits::BROKERS_MAX;
use raftline_shard::types::{ControllerCommand, Event, LivenessChange, Pinning};
use std::time::Duration;

const N4: NodeId = NodeId(4);

impl World {
    /// Waits until both shards of the node know the topic.
    fn knows(&mut self, id: NodeId, topic: &str) {
        self.until("the topic on the new node", |world| {
            let process = world.node(id).process.as_ref()?;
            process
                .shards
                .iter()
                .all(|shard| shard.image().topics.named(topic).is_some())
                .then_some(())
        });
    }

    fn move_to(&mut self, topic: &str, replicas: &[NodeId]) {
        let name = topic.to_owned();
        let index = PartitionIndex(0);
        self.command(ControllerCommand::PlacePartition {
            name,
            index,
            replicas: replicas.to_vec(),
            witness: None,
            pinning: Pinning::Pinned,
        })
        .expect("accepted");

        self.until("the reassignment completes", |world| {
            let settled = |id: &NodeId| {
                let image = world.nodes[id].process.as_ref()?.shards[0].image().clone();
                let partition = image.topics.named(topic)?.partitions[0].clone();
                (!partition.is_moving()).then_some(partition.replicas)
            };

            world
                .running()
                .iter()
                .all(|id| settled(id).as_deref() == Some(replicas))
                .then_some(())
        });
    }
}

/// A learner never starts an election, so after a disconnect it must discover the leader in another way. Simulator seed
/// 700896 found this case.
#[test]
fn a_metadata_learner_rediscovers_its_leader_after_a_disconnect() {
    let mut world = World::registered();
    world.add(N4);
    world.register(N4, Incarnation(4)).expect("registers");
    world.create_topic("t", 1);
    world.knows(N4, "t");

    let leader = world.leader(GroupId::METADATA);
    for change in [LivenessChange::Down, LivenessChange::Up] {
        world.node(N4).submit(Event::Liveness {
            peer: leader,
            change,
        });
    }

    world.until("the leader on node 4", |world| {
        let process = world.node(N4).process.as_ref()?;
        (process.leaders.get(&GroupId::METADATA)?.1 == Some(leader)).then_some(())
    });

    // Let both events be handled, and check that the leader is still known.
    world.run_for(Duration::from_secs(1));
    let known = world.node(N4).process.as_ref().expect("runs").leaders[&GroupId::METADATA];
    assert_eq!(known.1, Some(leader));
}

#[test]
fn the_maximum_number_of_brokers_all_replicate_the_metadata() {
    let mut world = World::registered();
    let most = u32::try_from(BROKERS_MAX).expect("few");
    for node in 4..=most {
        world
            .register(NodeId(node), Incarnation(node.into()))
            .expect("registers");
    }

    world
        .register(NodeId(most + 1), Incarnation(1))
        .expect_err("one too many");
    world.until("all of them", |world| {
        let leader = world.leader(GroupId::METADATA);
        let membership = world.describe(leader, GroupId::METADATA)?.membership;
        (membership.all().count() == BROKERS_MAX).then_some(())
    });

    world.create_topic("t", 1);
    world.assert_no_alarms();
}

/// Covers both a complete metadata log and one that starts with a snapshot.
#[test]
fn a_joining_broker_learns_the_metadata_and_can_hold_replicas() {
    for topics_before in [1, 20] {
        let mut world = World::registered();
        for nth in 0..topics_before {
            world.create_topic(&format!("t{nth}"), 1);
        }

        let last = format!("t{}", topics_before - 1);
        world.add(N4);
        world.register(N4, Incarnation(4)).expect("registers");
        world.knows(N4, &last);

        let group = world.group(&last, 0);
        world.produce(group, "before").expect("written");
        world.move_to(&last, &[N4, N1]);
        world.produce(group, "after").expect("written");

        // The new broker votes in its partitions, but is only a learner in the metadata group.
        world.end(N1, End::PowerCut);
        world.start(N1);
        world.end(N4, End::PowerCut);
        world.start(N4);
        world.create_topic("later", 1);
        world.knows(N4, "later");
        assert_eq!(world.read_all(group), ["before", "after"]);

        let leader = world.leader(GroupId::METADATA);
        let told = world
            .describe(leader, GroupId::METADATA)
            .expect("it is there")
            .membership;
        assert_eq!((told.voters, told.learners), (vec![N1, N2, N3], vec![N4]));

        world.assert_no_alarms();
    }
}
