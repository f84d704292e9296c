//! Tests fetches, offset queries and retention.

use crate::conversations::node::Answer;
use crate::conversations::world::{N1, N2, N3, World};
use raftline_proto::ids::{GroupId, NodeId, Offset};
use raftline_proto::time::Timestamp;
use raftline_proto::transactions::Isolation;
use raftline_shard::types::{
    EmptyFetch, Event, FetchError, FetchRequest, OffsetQuery, Reply, ServedBy,
};
use std::time::Duration;

const LONG: Duration = Duration::from_secs(5);

fn list(world: &mut World, node: NodeId, group: GroupId, query: OffsetQuery) -> Answer {
    let request = world.ask(node, |request| Event::ListOffset {
        request,
        group,
        query,
    });
    world.answer(request)
}

#[test]
fn a_parked_fetch_wakes_on_commit() {
    let (mut world, group) = World::with_topic();
    let leader = world.leader(group);
    let fetch = world.fetch_from(leader, group, 0, 1, LONG);
    world.run_for(Duration::from_millis(100));
    assert!(!world.answers.contains_key(&fetch), "it waits");
    world.produce(group, "a").expect("acknowledged");
    assert_eq!(world.fetched(fetch), Ok((vec!["a".to_owned()], Offset(1))));
}

#[test]
fn uncommitted_records_are_not_served() {
    let (mut world, group) = World::with_topic();
    let leader = world.leader(group);
    // Wait for the leader's first entry to commit.
    world.run_for(Duration::from_millis(100));
    world.isolate(leader);
    let produce = world.send(leader, group, "never");
    let fetch = world.fetch_from(leader, group, 0, 1, Duration::from_millis(50));
    assert_eq!(world.fetched(fetch), Ok((Vec::new(), Offset(0))));
    assert!(world.produced(produce).is_err());
}

#[test]
fn a_fetch_returns_the_available_records_at_its_deadline() {
    let (mut world, group) = World::with_topic();
    let leader = world.leader(group);
    world.produce(group, "a").expect("acknowledged");

    let began = world.now;
    let fetch = world.fetch_from(leader, group, 0, 10_000, Duration::from_millis(70));
    assert_eq!(
        world.fetched(fetch),
        Ok((vec!["a".to_owned()], Offset(1))),
        "too little is better than nothing"
    );
    assert_eq!(world.now.since(began), Duration::from_millis(70));

    let fetch = world.fetch_from(leader, group, 1, 1, Duration::from_millis(30));
    assert_eq!(world.fetched(fetch), Ok((Vec::new(), Offset(1))));
    assert_eq!(world.now.since(began), Duration::from_millis(100));
}

#[test]
fn a_fetch_waits_for_its_minimum_bytes() {
    let (mut world, group) = World::with_topic();
    let leader = world.leader(group);
    world.produce(group, "a").expect("acknowledged");

    // Each batch has 62 bytes; two are not enough.
    let fetch = world.fetch_from(leader, group, 0, 150, LONG);
    world.run_for(Duration::from_millis(20));
    world.produce(group, "b").expect("acknowledged");
    world.run_for(Duration::from_millis(20));
    assert!(!world.answers.contains_key(&fetch), "it waits for a third");

    world.produce(group, "c").expect("acknowledged");
    assert_eq!(world.fetched(fetch).expect("served").0, ["a", "b", "c"]);
}

#[test]
fn a_fetch_may_begin_within_a_batch() {
    let (mut world, group) = World::with_topic();
    let leader = world.leader(group);
    world.produce(group, "a b c").expect("acknowledged");
    world.produce(group, "d").expect("acknowledged");
    let fetch = world.fetch_from(leader, group, 1, 1, LONG);
    assert_eq!(world.fetched(fetch).expect("served").0, ["a b c", "d"]);
}

#[test]
fn fetches_out_of_range_on_followers_or_of_unknown_groups_fail() {
    let (mut world, group) = World::with_topic();
    let leader = world.leader(group);
    world.produce(group, "a").expect("acknowledged");

    let fetch = world.fetch_from(leader, group, 2, 1, LONG);
    assert_eq!(
        world.fetched(fetch),
        Err(FetchError::OffsetOutOfRange {
            asked: Offset(2),
            start_offset: Offset(0),
            high_watermark: Offset(1)
        })
    );

    let follower = [N1, N2, N3]
        .into_iter()
        .find(|node| *node != leader)
        .expect("two of them");
    let fetch = world.fetch_from(follower, group, 0, 1, LONG);
    let outcome = world.fetched(fetch);
    assert!(
        matches!(outcome, Err(FetchError::NotLeader { leader: Some(known), .. }) if known == leader),
        "{outcome:?}"
    );

    let fetch = world.fetch_from(leader, GroupId(99), 0, 1, LONG);
    assert_eq!(world.fetched(fetch), Err(FetchError::UnknownGroup));
}

#[test]
fn an_isolated_leader_reports_no_offset_as_out_of_range() {
    let (mut world, group) = World::with_topic();
    let old = world.leader(group);
    world.produce(group, "a").expect("acknowledged");
    world.isolate(old);

    // The followers elect a new leader, which accepts more records. A consumer that read those returns to the old
    // leader.
    let fetch = world.fetch_from(old, group, 3, 1, Duration::ZERO);
    let outcome = world.fetched(fetch);
    assert!(
        matches!(outcome, Err(FetchError::NotLeader { .. })),
        "{outcome:?}"
    );
}

#[test]
fn a_fetch_beyond_the_end_consumes_no_offset() {
    let (mut world, group) = World::with_topic();
    let leader = world.leader(group);
    world.produce(group, "a").expect("acknowledged");

    for _ in 0..3 {
        let fetch = world.fetch_from(leader, group, 7, 1, Duration::ZERO);
        let outcome = world.fetched(fetch);
        assert!(
            matches!(
                outcome,
                Err(FetchError::OffsetOutOfRange {
                    asked: Offset(7),
                    ..
                })
            ),
            "{outcome:?}"
        );
    }

    world.produce(group, "b").expect("acknowledged");
    let fetch = world.fetch_from(leader, group, 0, 1, LONG);
    assert_eq!(
        world.fetched(fetch),
        Ok((vec!["a".to_owned(), "b".to_owned()], Offset(2)))
    );
}

#[test]
fn a_parked_fetch_fails_when_leadership_is_lost() {
    let (mut world, group) = World::with_topic();
    let leader = world.leader(group);
    let fetch = world.fetch_from(leader, group, 0, 1, LONG);
    world.run_for(Duration::from_millis(10));
    world.isolate(leader);
    let outcome = world.fetched(fetch);
    assert!(
        matches!(outcome, Err(FetchError::NotLeader { .. })),
        "{outcome:?}"
    );
}

#[test]
fn offset_queries_find_the_start_the_end_and_timestamps() {
    let (mut world, group) = World::with_topic();
    let leader = world.leader(group);
    world.produce(group, "a b").expect("acknowledged");
    world.run_for(Duration::from_secs(1));
    world.produce(group, "c").expect("acknowledged");

    let shard = |offset| Answer::Shard(Box::new(Reply::Offset(Ok(Offset(offset)))));
    assert_eq!(
        list(&mut world, leader, group, OffsetQuery::Earliest),
        shard(0)
    );
    assert_eq!(
        list(&mut world, leader, group, OffsetQuery::Latest),
        shard(3)
    );

    let early = OffsetQuery::AtOrAfter(Timestamp(0));
    assert_eq!(
        list(&mut world, leader, group, early),
        Answer::Offset(Some(Offset(0)))
    );
    assert_eq!(
        list(&mut world, leader, group, OffsetQuery::MaxTimestamp),
        Answer::Offset(Some(Offset(2)))
    );

    let late = OffsetQuery::AtOrAfter(Timestamp(i64::MAX));
    assert_eq!(list(&mut world, leader, group, late), Answer::Offset(None));
}

#[test]
fn retention_advances_the_start_offset() {
    let mut world = World::registered();
    let command = world.topic("short", Some(1), &[("retention.ms", "1000")]);
    world.command(command).expect("created");

    let group = world.group("short", 0);
    for text in ["a", "b", "c"] {
        world.produce(group, text).expect("acknowledged");
    }
    world.run_for(Duration::from_secs(31));

    let leader = world.leader(group);
    let description = world.describe(leader, group).expect("is here");

    // The last committed record is deleted too.
    assert_eq!(
        (description.start_offset, description.high_watermark),
        (Offset(3), Offset(3))
    );

    let fetch = world.fetch_from(leader, group, 0, 1, LONG);
    assert!(matches!(
        world.fetched(fetch),
        Err(FetchError::OffsetOutOfRange { .. })
    ));

    world.assert_no_alarms();
}

/// More partitions have grown than one batch of retention checks can cover, so several batches run. No partition has
/// anything to delete, so none of them schedules another check.
#[test]
fn a_later_retention_check_survives_a_round_of_several_batches() {
    let mut world = World::registered();
    let by_size = [("retention.ms", "-1"), ("retention.bytes", "1000000")];
    for (name, partitions, configs) in [
        ("later", 3, &[("retention.ms", "300000")][..]),
        ("many", 60, &by_size),
    ] {
        let command = world.topic(name, Some(partitions), configs);
        world.command(command).expect("created");
        for partition in 0..partitions as usize {
            let group = world.group(name, partition);
            world.produce(group, "a").expect("acknowledged");
        }
    }

    world.run_for(Duration::from_secs(900));
    for partition in 0..3 {
        let group = world.group("later", partition);
        let leader = world.leader(group);
        assert_eq!(
            start_on(&mut world, leader, group),
            Offset(1),
            "partition {partition}"
        );
    }

    world.assert_no_alarms();
}

#[test]
fn stricter_retention_takes_effect_without_new_writes() {
    for (before, config, value) in [
        (&[][..], "retention.ms", "1000"),
        (
            &[("retention.ms", "-1"), ("retention.bytes", "1000000")],
            "retention.bytes",
            "1",
        ),
    ] {
        let mut world = World::registered();
        let command = world.topic("short", Some(1), before);
        world.command(command).expect("created");

        let group = world.group("short", 0);
        for text in ["a", "b", "c"] {
            world.produce(group, text).expect("acknowledged");
        }
        world.run_for(Duration::from_secs(100));

        let leader = world.leader(group);
        assert_eq!(
            world.describe(leader, group).expect("is here").start_offset,
            Offset(0)
        );

        world.configure("short", config, value);
        world.run_for(Duration::from_secs(31));
        let description = world.describe(leader, group).expect("is here");
        assert!(
            description.start_offset >= Offset(2),
            "{config}: {description:?}"
        );

        world.assert_no_alarms();
    }
}

/// Returns a partition with three records and one hour of retention, and its leader.
fn an_hour() -> (World, GroupId, NodeId) {
    let mut world = World::registered();
    let command = world.topic("short", Some(1), &[("retention.ms", "3600000")]);
    world.command(command).expect("created");
    let group = world.group("short", 0);
    for text in ["a", "b", "c"] {
        world.produce(group, text).expect("acknowledged");
    }
    let leader = world.leader(group);
    world.run_for(Duration::from_secs(5));
    (world, group, leader)
}

fn start_on(world: &mut World, node: NodeId, group: GroupId) -> Offset {
    world.describe(node, group).expect("is here").start_offset
}

#[test]
fn a_clock_jump_deletes_no_records() {
    let (mut world, group, leader) = an_hour();
    world.node(leader).skew_ms = 8 * 24 * 3_600_000;
    world.run_for(Duration::from_secs(600));
    for node in [N1, N2, N3] {
        assert_eq!(start_on(&mut world, node, group), Offset(0), "{node}");
    }

    // The corrected clock is trusted again after a minute, and retention resumes.
    world.node(leader).skew_ms = 0;
    world.run_for(Duration::from_secs(2 * 3600));
    for node in [N1, N2, N3] {
        assert_eq!(start_on(&mut world, node, group), Offset(3), "{node}");
    }

    world.assert_no_alarms();
}

#[test]
fn a_follower_that_starts_with_a_skewed_clock_deletes_no_records() {
    let (mut world, group, leader) = an_hour();
    let follower = [N1, N2, N3]
        .into_iter()
        .find(|node| *node != leader)
        .expect("two of them");
    world.end(follower, crate::conversations::world::End::Killed);
    world.node(follower).skew_ms = 2 * 3_600_000;
    world.start(follower);
    world.run_for(Duration::from_secs(600));
    assert_eq!(start_on(&mut world, follower, group), Offset(0));

    world.run_for(Duration::from_secs(2 * 3600));
    assert_eq!(
        start_on(&mut world, leader, group),
        Offset(3),
        "deleted once expired"
    );

    world.assert_no_alarms();
}

#[test]
fn a_fetch_that_waits_on_a_follower_gets_no_records_of_a_later_term() {
    // The follower either becomes the leader or follows a new one.
    for successor in [0, 1] {
        let (mut world, group) = World::with_topic();
        world.produce(group, "a").expect("written");
        world.converged(group);

        let leader = world.leader(group);
        let followers: Vec<_> = world
            .running()
            .into_iter()
            .filter(|node| *node != leader)
            .collect();

        let known_term = Some(world.describe(leader, group).expect("there").term);
        let deadline = world.deadline(Duration::from_secs(20));
        let served_by = ServedBy::AnyReplica;
        let from = Offset(1);
        let bytes_min = 1;
        let bytes_max = 1 << 20;
        let waiting = world.ask(followers[0], |request| {
            Event::Fetch(FetchRequest {
                request,
                group,
                from,
                bytes_min,
                bytes_max,
                deadline,
                served_by,
                known_term,
                known_offsets: None,
                isolation: Isolation::ReadUncommitted,
            })
        });

        world.ask(leader, |request| Event::Transfer {
            request,
            group: Some(group),
            to: Some(followers[successor]),
        });
        world.until("the new leader", |world| {
            (world.leader(group) == followers[successor]).then_some(())
        });
        world.produce(group, "b").expect("written");

        let answer = world.fetched(waiting);
        assert!(
            matches!(answer, Err(FetchError::NotLeader { term, .. }) if Some(term) > known_term),
            "{answer:?}"
        );
    }
}

#[test]
fn a_fetch_with_known_offsets_waits_only_while_they_are_current() {
    let (mut world, group) = World::with_topic();
    let leader = world.leader(group);
    world.produce(group, "a").expect("acknowledged");

    for (known_end, waits) in [(Offset(0), false), (Offset(1), true)] {
        let known = EmptyFetch {
            start_offset: Offset(0),
            high_watermark: known_end,
            last_stable_offset: known_end,
        };
        let deadline = world.deadline(LONG);
        let fetch = world.ask(leader, |request| {
            Event::Fetch(FetchRequest {
                request,
                group,
                from: Offset(1),
                bytes_min: 1,
                bytes_max: 1 << 20,
                deadline,
                served_by: ServedBy::Leader,
                known_term: None,
                known_offsets: Some(known.version()),
                isolation: Isolation::ReadUncommitted,
            })
        });

        world.run_for(Duration::from_millis(100));
        assert_eq!(!world.answers.contains_key(&fetch), waits);
    }
}
