//! Tests that a partition remembers every recent idempotent producer, and what it does at its limits.

use crate::conversations::world::{End, N1, N2, N3, World};
use raftline_proto::ids::GroupId;
use raftline_shard::limits::{PRODUCER_MEMORY_MIN, PRODUCERS_KEPT, PRODUCERS_MAX};
use raftline_shard::types::{DeleteUpTo, Event, ProduceError, Produced};
use std::ops::Range;
use std::time::Duration;

const KEPT: u64 = PRODUCERS_KEPT as u64;

/// Sends the first batch of each producer, without waiting in between.
fn write(
    world: &mut World,
    group: GroupId,
    ids: Range<u64>,
) -> Vec<Result<Produced, ProduceError>> {
    let leader = world.leader(group);
    let sent: Vec<_> = ids
        .map(|id| world.send_with(leader, group, "r", (id, 0, 0)))
        .collect();
    sent.into_iter()
        .map(|request| world.produced(request))
        .collect()
}

fn duplicates(world: &mut World, group: GroupId, ids: Range<u64>) -> u64 {
    let replies = write(world, group, ids).into_iter();
    replies
        .map(|reply| u64::from(reply.expect("acknowledged").duplicate))
        .sum()
}

/// Returns the ids of the producers that every replica knows, and asserts that the replicas agree.
fn known(world: &mut World, group: GroupId) -> Vec<u64> {
    // Followers learn of the last commit a moment later.
    world.converged(group);
    world.run_for(Duration::from_secs(1));

    let of = |node| {
        let shards = &world.nodes[&node].process.as_ref().expect("runs").shards;
        let stamps = shards.iter().flat_map(|shard| shard.producers(group));
        stamps.map(|stamp| stamp.id.0).collect::<Vec<_>>()
    };

    assert!(of(N1) == of(N2) && of(N2) == of(N3));
    of(N1)
}

fn restart_all(world: &mut World) {
    for node in [N1, N2, N3] {
        world.end(node, End::PowerCut);
    }
    for node in [N1, N2, N3] {
        world.start(node);
    }
}

#[test]
fn recent_producers_survive_elections_deletions_and_restarts() {
    let (mut world, group) = World::with_topic();
    let count = KEPT + 100;
    assert_eq!(duplicates(&mut world, group, 0..count), 0);

    restart_all(&mut world);
    assert_eq!(duplicates(&mut world, group, 0..count), count);

    let leader = world.leader(group);
    let deadline = world.deadline(Duration::from_secs(2));
    let request = world.ask(leader, |request| Event::DeleteRecords {
        request,
        group,
        up_to: DeleteUpTo::HighWatermark,
        deadline,
    });
    world.shard_answer(request);
    assert_eq!(duplicates(&mut world, group, count..count + 100), 0);

    restart_all(&mut world);
    assert_eq!(duplicates(&mut world, group, 0..count + 100), count + 100);
    assert!(known(&mut world, group).into_iter().eq(0..count + 100));
    world.assert_no_alarms();
}

#[test]
fn the_oldest_idle_producers_beyond_the_kept_number_are_forgotten_for_good() {
    let (mut world, group) = World::with_topic();
    duplicates(&mut world, group, 0..KEPT + 100);

    world.run_for(PRODUCER_MEMORY_MIN.saturating_sub(Duration::from_secs(5)));
    duplicates(&mut world, group, KEPT + 100..KEPT + 101);
    assert!(known(&mut world, group).into_iter().eq(0..KEPT + 101));

    world.run_for(Duration::from_secs(10));
    duplicates(&mut world, group, KEPT + 101..KEPT + 102);
    assert!(known(&mut world, group).into_iter().eq(101..KEPT + 102));

    restart_all(&mut world);
    world.produce(group, "plain").expect("acknowledged");
    assert!(known(&mut world, group).into_iter().eq(101..KEPT + 102));
    world.assert_no_alarms();
}

#[test]
fn a_full_shard_refuses_new_producers_until_others_are_idle() {
    let (mut world, group) = World::with_topic();
    world.producers_max = 10;
    restart_all(&mut world);
    duplicates(&mut world, group, 0..10);

    assert_eq!(
        write(&mut world, group, 10..11),
        [Err(ProduceError::TooManyProducers)]
    );
    assert_eq!(duplicates(&mut world, group, 0..10), 10);
    world
        .produce(group, "plain")
        .expect("needs no producer state");

    world.run_for(PRODUCER_MEMORY_MIN / 2);
    world
        .produce_with(group, "r", (0, 0, 1))
        .expect("a known producer continues");
    assert_eq!(
        write(&mut world, group, 10..11),
        [Err(ProduceError::TooManyProducers)]
    );

    world.run_for(PRODUCER_MEMORY_MIN / 2 + Duration::from_secs(10));
    world.until("a free place", |world| {
        write(world, group, 10..11).remove(0).ok()
    });
    assert_eq!(known(&mut world, group), [0, 10]);
    world.assert_no_alarms();
}

#[test]
fn a_full_partition_forgets_no_recent_producer_and_recovers() {
    let (mut world, group) = World::with_topic();
    let count = PRODUCERS_MAX as u64;
    for first in (0..count).step_by(1000) {
        assert_eq!(
            duplicates(&mut world, group, first..count.min(first + 1000)),
            0
        );
    }

    assert_eq!(
        write(&mut world, group, count..count + 1),
        [Err(ProduceError::TooManyProducers)]
    );
    assert_eq!(duplicates(&mut world, group, 0..10), 10);

    world.run_for(PRODUCER_MEMORY_MIN + Duration::from_secs(10));
    let first = world.produce_with(group, "r", (count, 0, 0));
    assert_eq!(first, Err(ProduceError::TooManyProducers));
    assert_eq!(known(&mut world, group), [0; 0]);

    // The second batch would find space, but must not overtake the first.
    let second = world.produce_with(group, "r", (count, 0, 1));
    assert_eq!(second, Err(ProduceError::TooManyProducers));
    for sequence in [0, 1] {
        world
            .produce_with(group, "r", (count, 0, sequence))
            .expect("acknowledged");
    }

    assert_eq!(known(&mut world, group), [count]);
    world.assert_no_alarms();
}
