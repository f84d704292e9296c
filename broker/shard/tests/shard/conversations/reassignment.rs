//! Tests partition reassignment.

use crate::conversations::world::{End, N1, N2, N3, World};
use raftline_proto::ids::{GroupId, NodeId, PartitionIndex};
use raftline_proto::metadata::PartitionRecord;
use raftline_raft::types::Message;
use raftline_shard::types::{
    ControllerCommand, ControllerError, ControllerReply, Event, Pinning, ProduceError,
};
use std::time::Duration;

const TOPIC: &str = "orders";
const ALL: [NodeId; 3] = [N1, N2, N3];

impl World {
    /// Creates a topic whose only partition is on these nodes.
    fn placed(replicas: &[NodeId]) -> (Self, GroupId) {
        let mut world = Self::registered();
        let mut command = world.topic(TOPIC, None, &[]);
        if let ControllerCommand::CreateTopic { assignment, .. } = &mut command {
            *assignment = vec![replicas.to_vec()];
        }
        world.command(command).expect("creates the topic");
        let group = world.group(TOPIC, 0);
        (world, group)
    }

    pub fn place(&mut self, replicas: &[NodeId]) -> Result<ControllerReply, ControllerError> {
        let name = TOPIC.to_owned();
        let index = PartitionIndex(0);
        self.command(ControllerCommand::PlacePartition {
            name,
            index,
            replicas: replicas.to_vec(),
            witness: None,
            pinning: Pinning::Pinned,
        })
    }

    /// Waits until all running nodes see the reassignment as complete, and returns the partition.
    fn settled(&mut self) -> PartitionRecord {
        self.until("the reassignment completes", |world| {
            let mut found = None;
            for process in world
                .nodes
                .values()
                .filter_map(|node| node.process.as_ref())
            {
                for shard in &process.shards {
                    let partition = shard.image().topics.named(TOPIC)?.partitions[0].clone();
                    if partition.is_moving()
                        || found.as_ref().is_some_and(|known| *known != partition)
                    {
                        return None;
                    }
                    found = Some(partition);
                }
            }

            found
        })
    }

    /// Returns the nodes that have files of the group.
    fn holders(&self, group: GroupId) -> Vec<NodeId> {
        let holds = |node: &NodeId| self.nodes[node].disk.live.contains_key(&group);
        ALL.into_iter().filter(holds).collect()
    }

    fn write(&mut self, group: GroupId, texts: &mut Vec<String>, count: usize) {
        for _ in 0..count {
            let text = format!("record-{}", texts.len());
            let sequence = u32::try_from(texts.len()).expect("few");
            // Retry, because leadership moves too.
            while self.produce_with(group, &text, (1, 0, sequence)).is_err() {}
            texts.push(text);
        }
    }
}

#[test]
fn a_reassigned_partition_keeps_all_its_records() {
    let (mut world, group) = World::placed(&[N1, N2]);
    let mut texts = Vec::new();
    world.write(group, &mut texts, 20);

    // Move across all nodes, including back to those that deleted their replica.
    for replicas in [[N2, N3], [N3, N1], [N1, N2], [N3, N2]] {
        assert_eq!(world.place(&replicas), Ok(ControllerReply::Done));
        world.write(group, &mut texts, 5);
        let partition = world.settled();
        assert_eq!(partition.replicas, replicas);

        let mut sorted = replicas.to_vec();
        sorted.sort_unstable();
        world.until("the old replicas are deleted", |world| {
            (world.holders(group) == sorted).then_some(())
        });
        assert_eq!(world.read_all(group), texts);
    }

    world.assert_no_alarms();
}

#[test]
fn a_reassignment_can_be_cancelled() {
    let (mut world, group) = World::placed(&[N1, N2]);
    let mut texts = Vec::new();
    world.write(group, &mut texts, 5);
    world.end(N3, End::Killed);
    world.place(&[N2, N3]).expect("accepted");
    world.write(group, &mut texts, 5);
    assert_eq!(world.place(&[]), Ok(ControllerReply::Done));
    assert_eq!(world.settled().replicas, [N1, N2]);

    world.start(N3);
    world.write(group, &mut texts, 5);
    assert_eq!(world.read_all(group), texts);
    assert!(matches!(
        world.place(&[]),
        Err(ControllerError::NoReassignment { .. })
    ));

    world.until("node 3 deletes its replica", |world| {
        (world.holders(group) == [N1, N2]).then_some(())
    });
    world.assert_no_alarms();
}

#[test]
fn a_replica_removed_while_its_node_was_down_is_deleted_on_restart() {
    for how in [End::Killed, End::PowerCut] {
        let (mut world, group) = World::placed(&[N1, N2, N3]);
        let mut texts = Vec::new();
        world.write(group, &mut texts, 5);
        world.end(N1, how);
        world.place(&[N2, N3]).expect("accepted");
        world.settled();
        world.write(group, &mut texts, 5);
        assert_eq!(world.holders(group), ALL);

        world.start(N1);
        world.until("node 1 deletes its replica", |world| {
            (world.holders(group) == [N2, N3]).then_some(())
        });

        // The node can then get a new replica.
        world.place(&[N1, N2, N3]).expect("accepted");
        assert_eq!(world.settled().replicas, ALL);

        world.end(N2, how);
        world.write(group, &mut texts, 5);
        assert_eq!(world.read_all(group), texts);

        world.assert_no_alarms();
    }
}

/// A restarted node knows the metadata only up to the last commit index that it saved. Simulator seed 710339 found this
/// case.
#[test]
fn stale_metadata_does_not_delete_a_replica_that_was_added_back() {
    let (mut world, group) = World::placed(&[N1, N2]);
    let mut texts = Vec::new();
    world.write(group, &mut texts, 5);
    world.place(&[N2, N3]).expect("accepted");
    world.settled();
    world.until("node 1 deletes its replica", |world| {
        (world.holders(group) == [N2, N3]).then_some(())
    });
    world.run_for(Duration::from_secs(3));
    world.place(&[N1, N2]).expect("accepted");
    world.settled();
    world.write(group, &mut texts, 5);
    world.isolate(N1);
    world.end(N1, End::Killed);
    world.start(N1);
    world.run_for(Duration::from_secs(2));
    assert!(world.holders(group).contains(&N1));

    world.heal();
    world.write(group, &mut texts, 5);
    assert_eq!(world.read_all(group), texts);

    world.assert_no_alarms();
}

/// The broker would delete the promoted replica when it learns of the first move.
#[test]
fn a_returning_replica_is_not_promoted_while_its_broker_lacks_both_moves() {
    let (mut world, group) = World::placed(&ALL);
    let mut texts = Vec::new();
    world.write(group, &mut texts, 5);

    let controller = world.leader(GroupId::METADATA);
    let leader = world.leader(group);
    let lagging = ALL
        .into_iter()
        .find(|node| ![controller, leader].contains(node))
        .unwrap();
    let is_moving = |world: &mut World| {
        let image = world.nodes[&controller].process.as_ref().unwrap().shards[0].image();
        image.topics.named(TOPIC).unwrap().partitions[0].is_moving()
    };

    world.cut_replica = Some((GroupId::METADATA, lagging));
    world.place(&[leader]).expect("accepted");
    world.until("the first move completes", |world| {
        (!is_moving(world)).then_some(())
    });

    world.place(&[leader, lagging]).expect("accepted");
    world.run_for(Duration::from_secs(5));
    assert!(is_moving(&mut world));

    world.cut_replica = None;
    assert_eq!(world.settled().replicas, [leader, lagging]);
    assert_eq!(world.read_all(group), texts);
    world.assert_no_alarms();
}

#[test]
fn three_writers_lose_nothing_during_reassignments_over_ten_nodes() {
    let (mut world, group) = World::with_topic();
    for node in (4..=10).map(NodeId) {
        world.add(node);
        world
            .register(node, raftline_proto::ids::Incarnation(node.0.into()))
            .expect("registered");
    }

    let mut next = [0; 3];
    for round in 0..20 {
        let wanted: Vec<NodeId> = (0..[3, 4, 5, 2][round as usize % 4])
            .map(|nth| NodeId((round * 7 + nth * 3) % 10 + 1))
            .collect();
        world.place(&wanted).expect("accepted");

        for _ in 0..60 {
            let leader = world.leader(group);
            let sent = [0, 1, 2].map(|writer| {
                world.send_with(
                    leader,
                    group,
                    &format!("{writer}:{}", next[writer]),
                    (writer as u64, 0, next[writer]),
                )
            });

            for (request, sequence) in sent.into_iter().zip(&mut next) {
                *sequence += u32::from(world.produced(request).is_ok());
            }
            world.run_for(Duration::from_millis(5));
        }

        assert_eq!(world.settled().replicas, wanted);
    }

    let texts = world.read_all(group);
    for (writer, count) in next.into_iter().enumerate() {
        let own = texts
            .iter()
            .filter(|text| text.starts_with(&format!("{writer}:")))
            .cloned();
        assert!(
            count > 1000 && own.eq((0..count).map(|sequence| format!("{writer}:{sequence}"))),
            "writer {writer}"
        );
    }

    world.assert_no_alarms();
}

/// Followers must learn that their leader is down even if it is no longer a member. Simulator seed 1001630 found this
/// case.
#[test]
fn followers_notice_a_leader_that_dies_while_removing_itself() {
    let (mut world, group) = World::placed(&ALL);
    world.produce(group, "a").expect("written");
    world.place(&[N2, N3]).expect("accepted");

    let is_without = |world: &World, node| {
        let shards = world.nodes[&node]
            .process
            .iter()
            .flat_map(|process| &process.shards);
        shards
            .filter_map(|shard| shard.describe(group))
            .any(|it| !it.membership.contains(N1) && it.leader == Some(N1))
    };
    world.until("its last change", |world| {
        (is_without(world, N2) && is_without(world, N3)).then_some(())
    });
    world.end(N1, End::Killed);
    assert_eq!(world.read_all(group), ["a"]);
}

#[test]
fn a_removed_leader_reports_an_unknown_outcome_for_appended_batches() {
    let (mut world, group) = World::placed(&ALL);
    world.produce(group, "a").expect("acknowledged");
    world.converged(group);

    let leader = world.leader(group);
    let others: Vec<NodeId> = ALL.into_iter().filter(|node| *node != leader).collect();

    // The `TimeoutNow` of an abandoned transfer arrives late, and the leader does not learn that it is deposed.
    world.cut_replica = Some((group, leader));
    let message = Message::TimeoutNow {
        term: world.describe(leader, group).expect("it has one").term,
    };
    world.node(others[0]).submit(Event::Peer {
        from: leader,
        group,
        message,
        entries: vec![].into(),
        payload: None,
    });

    let produce = world.send(leader, group, "b");
    world.place(&others).expect("accepted");
    assert_eq!(
        world.produced(produce),
        Err(ProduceError::LeadershipLost { leader: None })
    );
    assert!(
        world.describe(leader, group).is_none(),
        "the produce failed when the replica was deleted"
    );
}
