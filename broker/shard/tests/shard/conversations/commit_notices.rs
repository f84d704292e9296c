//! Tests when followers learn of a commit.

use crate::conversations::world::World;
use raftline_proto::ids::{GroupId, NodeId, Offset};
use raftline_proto::transactions::Isolation;
use raftline_shard::config::Timings;
use raftline_shard::types::{Event, FetchRequest, ServedBy};
use std::time::Duration;

/// Produces enough batches at once to make the leader's shard busy, and returns a follower.
fn make_busy(world: &mut World, group: GroupId) -> NodeId {
    let leader = world.leader(group);
    let requests: Vec<_> = (0..Timings::default().busy_batches_per_second)
        .map(|_| world.send(leader, group, "a"))
        .collect();
    for request in requests {
        drop(world.produced(request).expect("acknowledged"));
    }

    world
        .running()
        .into_iter()
        .find(|node| *node != leader)
        .expect("two of them")
}

/// Produces a record, and returns whether the follower knows of its commit after `wait`.
fn knows_after(world: &mut World, group: GroupId, follower: NodeId, wait: Duration) -> bool {
    let offset = world.produce(group, "b").expect("acknowledged").base_offset;
    world.run_for(wait);
    world
        .describe(follower, group)
        .expect("there")
        .high_watermark
        > offset
}

const SOON: Duration = Duration::from_millis(20);

#[test]
fn only_a_busy_leader_delays_announcing_a_commit_and_not_for_long() {
    let (mut world, group) = World::with_topic();
    let follower = make_busy(&mut world, group);
    assert!(!knows_after(&mut world, group, follower, SOON));
    assert!(knows_after(
        &mut world,
        group,
        follower,
        Timings::default().resend / 2 + SOON
    ));

    let leader = world.leader(group);
    assert!(
        world
            .describe(leader, group)
            .expect("there")
            .followers
            .iter()
            .all(|it| it.consecutive_errors == 0)
    );

    world.run_for(Duration::from_secs(3));
    assert!(knows_after(&mut world, group, follower, SOON));
}

#[test]
fn a_follower_with_a_consumer_learns_of_each_commit_at_once() {
    let (mut world, group) = World::with_topic();
    let follower = make_busy(&mut world, group);
    let deadline = world.deadline(SOON);
    let fetch = world.ask(follower, |request| {
        Event::Fetch(FetchRequest {
            request,
            group,
            from: Offset(0),
            bytes_min: 0,
            bytes_max: 100,
            deadline,
            served_by: ServedBy::AnyReplica,
            known_term: None,
            isolation: Isolation::ReadUncommitted,
        })
    });

    world.fetched(fetch).expect("served");
    assert!(knows_after(&mut world, group, follower, SOON));
}
