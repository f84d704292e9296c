//! Linearizable reads at any replica.

use crate::world::{N1, N2, N3, World};
use raftline_proto::ids::{GroupId, NodeId};
use raftline_shard::types::{Assurance, Event, FetchError, Reply};

fn barrier(world: &mut World, node: NodeId, group: GroupId) -> Result<Assurance, FetchError> {
    let request = world.ask(node, |request| Event::Barrier { request, group, assurance: Assurance::Lease });
    let Reply::Assured(assured) = world.shard_answer(request) else { panic!("another kind of answer") };
    assured
}

#[test]
fn each_replica_reads_what_was_acknowledged_before_and_appends_nothing() {
    let (mut world, group) = World::with_topic();
    for (written, node) in (1..).zip([N2, N3, N1]) {
        world.produce(group, "a").expect("written");
        let leader = world.leader(group);
        let last = world.describe(leader, group).expect("there").last;
        assert_eq!(barrier(&mut world, node, group), Ok(Assurance::ReadIndex), "leases are off");
        let read = world.describe(node, group).expect("there");
        assert_eq!((read.high_watermark.get(), read.last), (written, last));
    }
}

#[test]
fn a_replica_that_is_cut_off_refuses_the_read_and_does_not_hang() {
    for node in [N1, N2] {
        let (mut world, group) = World::with_topic();
        world.produce(group, "a").expect("written");
        world.isolate(node);
        assert!(matches!(barrier(&mut world, node, group), Err(FetchError::NotLeader { .. })));
    }
}
