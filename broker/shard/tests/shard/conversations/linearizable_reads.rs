//! Tests linearizable reads on leaders, followers and learners.

use crate::conversations::world::{N1, N2, N3, World};
use core::time::Duration;
use raftline_proto::ids::{GroupId, Incarnation, NodeId};
use raftline_shard::types::{Assurance, Event, FetchError, Reply};

fn barrier(world: &mut World, node: NodeId, group: GroupId) -> Result<Assurance, FetchError> {
    let request = world.ask(node, |request| Event::Barrier {
        request,
        group,
        assurance: Assurance::Lease,
    });
    let Reply::Assured(assured) = world.shard_answer(request) else {
        panic!("another kind of answer")
    };
    assured.map(|(assurance, _)| assurance)
}

#[test]
fn every_replica_reads_acknowledged_records_without_appending() {
    let (mut world, group) = World::with_topic();
    for (written, node) in (1..).zip([N2, N3, N1]) {
        world.produce(group, "a").expect("written");
        let leader = world.leader(group);
        let last = world.describe(leader, group).expect("there").last;
        assert_eq!(
            barrier(&mut world, node, group),
            Ok(Assurance::ReadIndex),
            "leases are off"
        );

        let read = world.describe(node, group).expect("there");
        assert_eq!((read.high_watermark.get(), read.last), (written, last));
    }
}

#[test]
fn an_isolated_replica_fails_the_read_instead_of_hanging() {
    for node in [N1, N2] {
        let (mut world, group) = World::with_topic();
        world.produce(group, "a").expect("written");
        world.isolate(node);
        assert!(matches!(
            barrier(&mut world, node, group),
            Err(FetchError::NotLeader { .. })
        ));
    }
}

#[test]
fn a_learner_reads_acknowledged_entries() {
    let mut world = World::registered();
    let learner = NodeId(4);
    let group = GroupId::METADATA;
    world.add(learner);
    world.register(learner, Incarnation(4)).expect("registered");
    world.run_for(Duration::from_secs(2));
    world.add(NodeId(5));
    world
        .register(NodeId(5), Incarnation(5))
        .expect("registered");

    let leader = world.leader(group);
    let written = world.describe(leader, group).expect("there");
    assert!(written.membership.learners.contains(&learner));
    assert_eq!(
        barrier(&mut world, learner, group),
        Ok(Assurance::ReadIndex)
    );
    assert!(world.describe(learner, group).expect("there").commit >= written.commit);
}
