//! Tests when the followers of a busy leader learn of a commit, and when they are probed.

use crate::conversations::world::{SHARDS, World};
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
            known_offsets: None,
            isolation: Isolation::ReadUncommitted,
        })
    });

    world.fetched(fetch).expect("served");
    assert!(knows_after(&mut world, group, follower, SOON));
}

/// Creates a topic, and returns those of its partitions that share the leader and the shard of `group`.
fn neighbours(world: &mut World, group: GroupId, partitions: u32) -> Vec<GroupId> {
    world.create_topic("wide", partitions);
    let leader = world.leader(group);
    let shard = |group: GroupId| group.0 % u64::from(SHARDS);

    let mut found = Vec::new();
    for index in 0..partitions as usize {
        let other = world.group("wide", index);
        if world.leader(other) == leader && shard(other) == shard(group) {
            found.push(other);
        }
    }

    world.run_for(Duration::from_secs(1));
    found
}

fn probes(world: &mut World, group: GroupId) -> u16 {
    let leader = world.leader(group);
    let followers = world.describe(leader, group).expect("there").followers;
    followers.iter().map(|it| it.consecutive_errors).sum()
}

#[test]
fn many_busy_partitions_delay_their_commits_longer_without_a_probe() {
    let (mut world, group) = World::with_topic();
    let others = neighbours(&mut world, group, 1800);
    assert!(others.len() > 250, "{}", others.len());

    let follower = make_busy(&mut world, group);
    let leader = world.leader(group);
    for other in others {
        world.send(leader, other, "a");
    }

    // A probe would carry the commit index.
    assert!(!knows_after(
        &mut world,
        group,
        follower,
        Timings::default().resend + SOON
    ));
    assert!(knows_after(
        &mut world,
        group,
        follower,
        Duration::from_secs(1)
    ));
}

#[test]
fn a_busy_leader_probes_a_broker_that_acknowledges_nothing_only_after_a_second() {
    let (mut world, group) = World::with_topic();
    make_busy(&mut world, group);
    let leader = world.leader(group);
    world.run_for(SOON);

    world.muted.insert(group);
    let request = world.send(leader, group, "lost");
    world.run_for(Duration::from_millis(900));
    assert_eq!(probes(&mut world, group), 0);

    world.muted.clear();
    world.run_for(Duration::from_millis(200));
    assert!(world.answers.contains_key(&request));
    world.produced(request).expect("acknowledged");
}

#[test]
fn a_lost_append_is_resent_promptly_once_a_later_one_is_acknowledged() {
    let (mut world, group) = World::with_topic();
    let other = neighbours(&mut world, group, 12)[0];
    make_busy(&mut world, group);
    let leader = world.leader(group);
    world.run_for(SOON);

    world.muted.insert(group);
    let request = world.send(leader, group, "lost");
    world.run_for(SOON);
    world.muted.clear();
    world.produce(other, "later").expect("acknowledged");

    world.run_for(Timings::default().resend + SOON);
    assert!(world.answers.contains_key(&request));
    world.produced(request).expect("acknowledged");
}
