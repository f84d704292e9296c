//! Tests produces: acknowledgement, durability levels and idempotence, including across failures.

use crate::conversations::world::{End, N1, N2, N3, World};
use raftline_proto::ids::{GroupId, NodeId, Offset, Term};
use raftline_shard::types::{DiskSpace, Durability, Event, ProduceError, ProduceRequest, Produced};
use std::time::Duration;

fn others(leader: NodeId) -> [NodeId; 2] {
    let others: Vec<NodeId> = [N1, N2, N3]
        .into_iter()
        .filter(|node| *node != leader)
        .collect();
    [others[0], others[1]]
}

fn base_offset(outcome: Result<Produced, ProduceError>) -> Offset {
    outcome.expect("acknowledged").base_offset
}

#[test]
fn a_cluster_forms_and_accepts_records() {
    let (mut world, group) = World::with_topic();
    assert_eq!(base_offset(world.produce(group, "a b c")), Offset(0));
    assert_eq!(base_offset(world.produce(group, "d")), Offset(3));
    assert_eq!(base_offset(world.produce(group, "e f")), Offset(4));
    assert_eq!(world.read_all(group), ["a b c", "d", "e f"]);
    let log = world.converged(group);
    assert_eq!(log.len(), 3);
    world.assert_no_alarms();
}

#[test]
fn the_preferred_leader_leads_a_new_topic_at_once() {
    let mut world = World::registered();
    let command = world.topic("wide", Some(6), &[]);
    world.command(command).expect("created");

    let before = world.now;
    let mut led = std::collections::BTreeMap::new();
    for partition in 0..6 {
        let group = world.group("wide", partition);
        *led.entry(world.leader(group)).or_insert(0) += 1;
    }

    assert_eq!(led.into_values().collect::<Vec<_>>(), [2, 2, 2]);
    assert!(
        world.now.since(before) < Duration::from_millis(300),
        "no election timeout was waited for"
    );
}

#[test]
fn an_acknowledgement_lists_the_replicas_that_fsynced_the_batch() {
    let (mut world, group) = World::with_topic();
    let leader = world.leader(group);
    let [slow, quick] = others(leader);
    world.node(slow).sync_us = 400_000;
    let produced = world.produce(group, "a").expect("two are a majority");
    let mut expected = vec![leader, quick];
    expected.sort();
    assert_eq!(produced.durable_on[..], expected);
    assert!(!produced.duplicate);
}

#[test]
fn only_quorum_durability_waits_for_the_followers_disks() {
    let (mut world, group) = World::with_topic();
    let leader = world.leader(group);
    let [first, second] = others(leader);
    world.node(first).sync_us = 300_000;
    world.node(second).sync_us = 300_000;

    let mut asked = Vec::new();
    for durability in [
        Durability::None,
        Durability::Leader,
        Durability::Memory,
        Durability::Quorum,
    ] {
        let make = world.produce_event(group, "x", None, durability, Duration::from_secs(5));
        asked.push(world.ask(leader, make));
    }

    let began = world.now;
    let mut took = Vec::new();
    for (offset, request) in asked.into_iter().enumerate() {
        assert_eq!(base_offset(world.produced(request)), Offset(offset as u64));
        took.push(world.now.since(began));
    }

    assert_eq!(took[0], Duration::ZERO, "without waiting");
    assert!(
        took[1] < Duration::from_millis(1),
        "the leader's own disk: {took:?}"
    );
    assert!(
        took[2] < Duration::from_millis(250),
        "a majority's memory: {took:?}"
    );
    assert!(
        took[3] >= Duration::from_millis(300),
        "a majority's disks: {took:?}"
    );
}

#[test]
fn an_isolated_leader_fails_its_parked_produces() {
    let (mut world, group) = World::with_topic();
    world.produce(group, "before").expect("acknowledged");
    let leader = world.leader(group);
    world.isolate(leader);

    let parked = world.send(leader, group, "parked");
    // The leader notices that it lost its majority and fails the produce, instead of letting the client wait.
    let outcome = world.produced(parked);
    assert!(
        matches!(outcome, Err(ProduceError::LeadershipLost { .. })),
        "{outcome:?}"
    );

    let next = world.until("another leader", |world| {
        Some(world.leader(group)).filter(|next| *next != leader)
    });
    let request = world.send(next, group, "after");
    assert_eq!(base_offset(world.produced(request)), Offset(1));

    world.heal();
    let texts: Vec<String> = world
        .converged(group)
        .into_iter()
        .map(|(_, text)| text)
        .collect();
    assert_eq!(
        texts,
        ["before", "after"],
        "the uncommitted batch is truncated"
    );

    world.assert_no_alarms();
}

#[test]
fn a_killed_leader_is_replaced_and_rejoins() {
    let (mut world, group) = World::with_topic();
    for text in ["a", "b", "c"] {
        world.produce(group, text).expect("acknowledged");
    }

    let leader = world.leader(group);
    world.end(leader, End::Killed);
    let began = world.now;
    assert_eq!(base_offset(world.produce(group, "d")), Offset(3));
    assert!(
        world.now.since(began) < Duration::from_secs(3),
        "took {:?}",
        world.now.since(began)
    );

    world.start(leader);
    assert_eq!(world.read_all(group), ["a", "b", "c", "d"]);
    world.converged(group);
    world.assert_no_alarms();
}

#[test]
fn a_power_loss_on_all_nodes_loses_no_acknowledged_record() {
    let (mut world, group) = World::with_topic();
    for node in [N1, N2, N3] {
        world.node(node).sync_us = 5_000;
    }
    for text in ["a", "b", "c"] {
        world.produce(group, text).expect("acknowledged");
    }
    for node in [N1, N2, N3] {
        world.end(node, End::PowerCut);
    }

    for node in [N1, N2, N3] {
        world.start(node);
    }
    assert_eq!(base_offset(world.produce(group, "d")), Offset(3));
    assert_eq!(world.read_all(group), ["a", "b", "c", "d"]);

    world.assert_no_alarms();
}

#[test]
fn a_retry_returns_the_original_offset() {
    let (mut world, group) = World::with_topic();
    let first = world
        .produce_with(group, "a b", (7, 0, 0))
        .expect("acknowledged");
    assert_eq!(
        base_offset(world.produce_with(group, "c", (7, 0, 2))),
        Offset(2)
    );

    let again = world
        .produce_with(group, "a b", (7, 0, 0))
        .expect("acknowledged");
    assert!(again.duplicate);
    assert_eq!(
        (again.base_offset, again.term),
        (first.base_offset, first.term)
    );
    assert_eq!(
        again.max_timestamp, first.max_timestamp,
        "a retry returns the original timestamp"
    );
    assert_eq!(world.read_all(group), ["a b", "c"]);
}

#[test]
fn a_retry_of_an_uncommitted_batch_waits_for_the_same_commit() {
    let (mut world, group) = World::with_topic();
    let leader = world.leader(group);
    for node in others(leader) {
        world.node(node).sync_us = 100_000;
    }

    let first = world.send_with(leader, group, "a", (7, 0, 0));
    let again = world.send_with(leader, group, "a", (7, 0, 0));
    world.run_for(Duration::from_millis(50));
    assert!(!world.answers.contains_key(&first) && !world.answers.contains_key(&again));
    assert!(!world.produced(first).expect("acknowledged").duplicate);
    assert!(world.produced(again).expect("acknowledged").duplicate);
    assert_eq!(world.read_all(group), ["a"]);
}

#[test]
fn a_retry_after_a_leader_change_and_a_restart_is_recognised() {
    let (mut world, group) = World::with_topic();
    world
        .produce_with(group, "a", (7, 0, 0))
        .expect("acknowledged");

    let second = world
        .produce_with(group, "b", (7, 0, 1))
        .expect("acknowledged");
    let leader = world.leader(group);
    world.end(leader, End::Killed);

    let again = world
        .produce_with(group, "a", (7, 0, 0))
        .expect("acknowledged");
    assert_eq!(
        (again.base_offset, again.duplicate),
        (Offset(0), true),
        "by the next leader"
    );

    world.start(leader);
    world.converged(group);
    for node in [N1, N2, N3] {
        world.end(node, End::PowerCut);
    }
    for node in [N1, N2, N3] {
        world.start(node);
    }

    let again = world
        .produce_with(group, "b", (7, 0, 1))
        .expect("acknowledged");
    assert_eq!(
        (again.base_offset, again.duplicate),
        (Offset(1), true),
        "after a restart of all"
    );
    assert_eq!(
        again.max_timestamp, second.max_timestamp,
        "the timestamp comes from the log"
    );
    assert_eq!(
        base_offset(world.produce_with(group, "c", (7, 0, 2))),
        Offset(2)
    );
    assert_eq!(world.read_all(group), ["a", "b", "c"]);
}

#[test]
fn a_retry_of_a_truncated_batch_is_appended_again() {
    let (mut world, group) = World::with_topic();
    world
        .produce_with(group, "a", (7, 0, 0))
        .expect("acknowledged");

    let leader = world.leader(group);
    world.isolate(leader);
    let lost = world.send_with(leader, group, "b", (7, 0, 1));
    assert!(world.produced(lost).is_err());

    let next = world.until("another leader", |world| {
        Some(world.leader(group)).filter(|next| *next != leader)
    });
    let request = world.send_with(next, group, "b", (7, 0, 1));
    let again = world.produced(request).expect("acknowledged");
    assert_eq!((again.base_offset, again.duplicate), (Offset(1), false));

    world.heal();
    world.converged(group);

    // The old leader has truncated its own copy of the batch, and knows the new one.
    world.end(next, End::Killed);
    let again = world
        .produce_with(group, "b", (7, 0, 1))
        .expect("acknowledged");
    assert_eq!((again.base_offset, again.duplicate), (Offset(1), true));
    assert_eq!(world.read_all(group), ["a", "b"]);
}

#[test]
fn sequence_gaps_and_old_epochs_are_rejected() {
    let (mut world, group) = World::with_topic();
    world
        .produce_with(group, "a", (7, 1, 0))
        .expect("acknowledged");
    assert_eq!(
        world.produce_with(group, "c", (7, 1, 2)),
        Err(ProduceError::OutOfOrderSequence {
            expected: 1,
            found: 2
        })
    );
    assert_eq!(
        world.produce_with(group, "z", (7, 0, 1)),
        Err(ProduceError::ProducerFenced {
            current: 1,
            found: 0
        })
    );
    assert_eq!(
        world.produce_with(group, "z", (7, 2, 5)),
        Err(ProduceError::OutOfOrderSequence {
            expected: 0,
            found: 5
        }),
        "a new epoch begins at zero"
    );

    world
        .produce_with(group, "b", (7, 2, 0))
        .expect("acknowledged");
    assert_eq!(world.read_all(group), ["a", "b"]);
}

#[test]
fn produces_are_rejected_while_disk_space_is_low() {
    let (mut world, group) = World::with_topic();
    world.produce(group, "a").expect("acknowledged");

    // Fill all disks, or leadership would move to another node.
    for node in [N1, N2, N3] {
        world.node(node).full = true;
    }
    world.run_for(Duration::from_millis(200));

    for node in [N1, N2, N3] {
        let low = DiskSpace::Low {
            free_bytes: 10,
            reserve_bytes: 20,
        };
        world.node(node).submit(Event::DiskSpace(low));
    }

    assert_eq!(
        world.produce(group, "b"),
        Err(ProduceError::DiskFull {
            free_bytes: 10,
            reserve_bytes: 20
        })
    );
    assert_eq!(world.read_all(group), ["a"], "reads continue");

    for node in [N1, N2, N3] {
        world.node(node).full = false;
        world.node(node).submit(Event::DiskSpace(DiskSpace::Enough));
    }
    assert_eq!(base_offset(world.produce(group, "b")), Offset(1));
}

#[test]
fn an_append_that_the_disk_rejects_is_rolled_back() {
    let (mut world, group) = World::with_topic();
    world
        .produce_with(group, "a", (7, 0, 0))
        .expect("acknowledged");

    let leader = world.leader(group);
    world.node(leader).full = true;
    let refused = world.send_with(leader, group, "b", (7, 0, 1));
    assert_eq!(
        world.produced(refused),
        Err(ProduceError::Busy),
        "the batch was not appended"
    );

    // Another replica has disk space, and takes over.
    let next = world.until("another leader", |world| {
        Some(world.leader(group)).filter(|next| *next != leader)
    });
    let request = world.send_with(next, group, "b", (7, 0, 1));
    let produced = world.produced(request).expect("acknowledged");
    assert_eq!(
        (produced.base_offset, produced.duplicate),
        (Offset(1), false)
    );

    world.node(leader).full = false;
    world.converged(group);
    world.assert_no_alarms();
}

#[test]
fn a_follower_with_a_full_disk_catches_up_later() {
    let (mut world, group) = World::with_topic();
    let leader = world.leader(group);
    let [full, _] = others(leader);
    world.node(full).full = true;

    for text in ["a", "b", "c"] {
        world
            .produce(group, text)
            .expect("a majority has disk space");
    }
    world.run_for(Duration::from_secs(1));
    world.node(full).full = false;
    assert_eq!(world.converged(group).len(), 3);

    world.assert_no_alarms();
}

#[test]
fn memory_durability_does_not_count_a_follower_whose_write_failed() {
    let (mut world, group) = World::with_topic();
    world.produce(group, "a").expect("acknowledged");
    let leader = world.leader(group);
    let [full, gone] = others(leader);
    world.end(gone, End::PowerCut);
    world.node(full).full = true;

    let wait = Duration::from_millis(700);
    let make = world.produce_event(group, "b", None, Durability::Memory, wait);
    let request = world.ask(leader, make);
    assert_eq!(
        world.produced(request),
        Err(ProduceError::TimedOut),
        "only the leader holds it"
    );

    world.node(full).full = false;
    let make = world.produce_event(group, "c", None, Durability::Memory, Duration::from_secs(5));
    let request = world.ask(leader, make);
    assert_eq!(base_offset(world.produced(request)), Offset(2));
    assert_eq!(
        world.nodes[&full].last(group),
        world.nodes[&leader].last(group)
    );

    world.assert_no_alarms();
}

#[test]
fn every_replica_recognises_retries_of_batches_that_retention_deleted() {
    let mut world = World::registered();
    let command = world.topic("short", Some(1), &[("retention.ms", "1000")]);
    world.command(command).expect("created");

    let group = world.group("short", 0);
    let leader = world.leader(group);
    let [away, other] = others(leader);
    world
        .produce_with(group, "a", (7, 0, 0))
        .expect("acknowledged");
    world.converged(group);
    world.end(away, End::Killed);
    world
        .produce_with(group, "b", (7, 0, 1))
        .expect("acknowledged");
    world
        .produce_with(group, "x", (8, 0, 0))
        .expect("acknowledged");
    world.run_for(Duration::from_secs(91));

    // The records are gone. `away` is behind the log's start and is reset.
    world.start(away);
    world
        .produce_with(group, "y", (8, 0, 1))
        .expect("acknowledged");

    let texts: Vec<String> = world
        .converged(group)
        .into_iter()
        .map(|(_, text)| text)
        .collect();
    assert_eq!(texts, ["y"]);

    // Check each possible leader: the old one, one that was reset, and one that was restarted.
    let known = |world: &mut World, leader: NodeId| {
        assert_eq!(world.leader(group), leader);
        for (text, sequence) in [
            ("a", (7, 0, 0)),
            ("b", (7, 0, 1)),
            ("x", (8, 0, 0)),
            ("y", (8, 0, 1)),
        ] {
            let again = world
                .produce_with(group, text, sequence)
                .expect("acknowledged");
            assert!(again.duplicate, "{text} on {leader}");
        }

        let gap = world.produce_with(group, "z", (7, 0, 3));
        assert_eq!(
            gap,
            Err(ProduceError::OutOfOrderSequence {
                expected: 2,
                found: 3
            }),
            "on {leader}"
        );
    };

    known(&mut world, leader);
    for next in [away, other, leader] {
        if next == other {
            world.end(other, End::PowerCut);
            world.start(other);
            world.run_for(Duration::from_secs(1));
        }

        let from = world.leader(group);
        let transfer = |request| Event::Transfer {
            request,
            group: Some(group),
            to: Some(next),
        };
        let request = world.ask(from, transfer);
        world.shard_answer(request);
        world.until("the leadership transfer", |world| {
            (world.leader(group) == next).then_some(())
        });
        known(&mut world, next);
    }

    world.assert_no_alarms();
}

#[test]
fn oversized_and_misdirected_batches_are_rejected() {
    let mut world = World::registered();
    let command = world.topic("small", Some(1), &[("max.message.bytes", "70")]);
    world.command(command).expect("created");

    let group = world.group("small", 0);
    assert_eq!(base_offset(world.produce(group, "fits")), Offset(0));
    assert_eq!(
        world.produce(group, "does-not-fit"),
        Err(ProduceError::TooLarge {
            batch_bytes: 73,
            bytes_max: 70
        })
    );

    let request = world.send(N1, GroupId(4711), "x");
    assert_eq!(world.produced(request), Err(ProduceError::UnknownGroup));

    let request = world.send(N1, GroupId::METADATA, "x");
    assert_eq!(
        world.produced(request),
        Err(ProduceError::UnknownGroup),
        "the metadata group accepts no batches"
    );

    let leader = world.leader(group);
    let [follower, _] = others(leader);
    let request = world.send(follower, group, "x");
    let outcome = world.produced(request);
    assert!(
        matches!(outcome, Err(ProduceError::NotLeader { leader: Some(known), .. }) if known == leader),
        "{outcome:?}"
    );
}

#[test]
fn a_produce_without_a_majority_times_out() {
    let (mut world, group) = World::with_topic();
    let leader = world.leader(group);
    for node in others(leader) {
        world.node(node).sync_us = 2_000_000;
    }

    let make = world.produce_event(
        group,
        "a",
        None,
        Durability::Quorum,
        Duration::from_millis(100),
    );
    let request = world.ask(leader, make);
    let began = world.now;
    assert_eq!(world.produced(request), Err(ProduceError::TimedOut));
    assert_eq!(world.now.since(began), Duration::from_millis(100));

    world.run_for(Duration::from_secs(5));
    assert_eq!(
        world.read_all(group),
        ["a"],
        "the outcome was unknown, not a failure"
    );
}

#[test]
fn a_batch_for_another_term_is_rejected() {
    let (mut world, group) = World::with_topic();
    let leader = world.leader(group);
    let term = world.describe(leader, group).expect("a replica").term;
    let send = |world: &mut World, in_term| produce_in(world, leader, group, in_term);
    assert_eq!(base_offset(send(&mut world, term)), Offset(0));

    for other in [Term(term.get() - 1), term.next()] {
        let refused = send(&mut world, other);
        assert!(
            matches!(
                refused,
                Err(ProduceError::NotLeader {
                    leader: Some(_),
                    ..
                })
            ),
            "{refused:?}"
        );
    }

    assert_eq!(
        base_offset(send(&mut world, term)),
        Offset(1),
        "nothing was appended in between"
    );
}

/// Produces a batch that may be appended only in the given term, as group coordinators do.
pub(super) fn produce_in(
    world: &mut World,
    leader: NodeId,
    group: GroupId,
    in_term: Term,
) -> Result<Produced, ProduceError> {
    let make = world.produce_event(group, "a", None, Durability::Quorum, Duration::from_secs(5));
    let request = world.ask(leader, |request| match make(request) {
        Event::Produce { produce, payload } => Event::Produce {
            produce: ProduceRequest {
                in_term: Some(in_term),
                ..produce
            },
            payload,
        },
        other => other,
    });

    world.produced(request)
}

#[test]
fn group_coordinators_write_into_the_upper_half_of_the_reserve() {
    let (mut world, group) = World::with_topic();
    // Fill all disks, or leadership would move to another node.
    for node in [N1, N2, N3] {
        world.node(node).full = true;
    }
    world.run_for(Duration::from_millis(200));

    let leader = world.leader(group);
    let term = world.describe(leader, group).expect("a replica").term;
    for node in [N1, N2, N3] {
        world.node(node).full = false;
    }

    for (free_bytes, taken) in [(19, true), (10, true), (9, false)] {
        let low = DiskSpace::Low {
            free_bytes,
            reserve_bytes: 20,
        };
        world.node(leader).submit(Event::DiskSpace(low));

        let full = Err(ProduceError::DiskFull {
            free_bytes,
            reserve_bytes: 20,
        });
        let others = world.send(leader, group, "b");
        assert_eq!(world.produced(others), full);

        let written = produce_in(&mut world, leader, group, term);
        assert_eq!(written.is_ok(), taken, "{free_bytes}: {written:?}");
    }
}
