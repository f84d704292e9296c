//! The polls that watches consist of.

use super::*;
use raftline_proto::table::{WatchEvents, WatchPoll};

pub fn poll(key: &str, range_end: &str, from: i64) -> Operation {
    let key = bytes(key);
    let range_end = bytes(range_end);
    Operation::Poll(WatchPoll {
        key,
        range_end,
        from,
        wait_ms: 1000,
        ..WatchPoll::default()
    })
}

pub fn found(answer: TableAnswer) -> WatchEvents {
    let Ok(Outcome::Poll(found)) = answer else {
        panic!("{answer:?}")
    };
    found
}

/// Returns each event's revision, negated for a delete.
fn revisions(found: &WatchEvents) -> Vec<i64> {
    let kvs = found.events.iter().filter_map(|event| event.kv.as_ref());
    kvs.map(|kv| {
        if kv.version == 0 {
            -kv.mod_revision
        } else {
            kv.mod_revision
        }
    })
    .collect()
}

#[test]
fn a_poll_waits_for_a_committed_change_of_its_keys() {
    let mut world = World::new();
    let of_key = world.send(poll("a", "", 2));
    let of_range = world.send(poll("a", "c", 2));
    world.run([put("c", "")]);

    let write = world.send(put("b", ""));
    assert!(world.answers.is_empty());
    world.commit();
    assert!(world.answers.keys().eq([&of_range, &write]));
    assert_eq!(revisions(&found(world.answers[&of_range].clone())), [3]);

    world.pass(1);
    let idle = found(world.answers[&of_key].clone());
    assert_eq!((idle.events.len(), idle.through), (0, 3));
}

#[test]
fn a_poll_from_the_compacted_revision_gets_its_delete() {
    let mut world = World::new();
    world.run([put("a", ""), delete("a"), compact(3)]);
    for _ in 0..2 {
        assert_eq!(revisions(&found(world.ask(poll("a", "", 3)))), [-3]);
        assert_eq!(found(world.ask(poll("a", "", 2))).compact_revision, 3);
        world.fail_over();
    }

    world.compact_log();
    world.fail_over();
    assert_eq!(
        found(world.ask(poll("a", "", 3))).compact_revision,
        4,
        "the tombstone is gone, so the poll is refused"
    );
}

#[test]
fn a_poll_from_a_revision_that_this_replica_has_not_reached_never_goes_back() {
    let mut world = World::new();
    let id = world.send(poll("a", "", 4));
    world.run([put("a", ""), put("a", "")]);
    assert!(!world.answers.contains_key(&id));
    world.run([put("a", "")]);
    assert_eq!(revisions(&found(world.answers[&id].clone())), [4]);
}

#[test]
fn a_waiting_poll_gets_events_that_the_same_batch_compacts() {
    let mut world = World::new();
    let id = world.send(poll("a", "", 2));
    for operation in [put("a", ""), put("a", ""), compact(3)] {
        world.send(operation);
    }
    world.commit();
    assert_eq!(revisions(&found(world.answers[&id].clone())), [2, 3]);
}

#[test]
fn a_slow_watcher_catches_up_in_whole_revisions_or_is_refused() {
    let mut world = World::new();
    let value = "v".repeat(400 << 10);
    let write = |key| RequestOp {
        request: Some(request_op::Request::RequestPut(put_request(key, &value))),
    };
    let both = Operation::Txn(TxnRequest {
        success: vec![write("a"), write("b")],
        ..TxnRequest::default()
    });
    world.run(vec![both.clone(); 3]);

    let first = found(world.ask(poll("a", "c", 2)));
    assert_eq!((revisions(&first), first.through), (vec![2, 2, 3, 3], 3));
    assert_eq!(revisions(&found(world.ask(poll("a", "c", 4)))), [4, 4]);

    world.table.configure(
        &[(
            "raftline.table.quota.bytes".to_owned(),
            (4 << 20).to_string(),
        )]
        .into(),
    );
    world.run([both]);
    assert_eq!(
        found(world.ask(poll("a", "c", 2))).compact_revision,
        5,
        "the history keeps a quarter of the quota"
    );
    assert_eq!(revisions(&found(world.ask(poll("a", "c", 5)))), [5, 5]);
}

#[test]
fn a_follower_that_skips_records_fails_its_polls_instead_of_losing_events() {
    let mut world = World::new();
    let mut follower = empty_table(CLUSTER);
    let position = world.log.len();
    feed(&mut follower, &world.log).expect("the log is valid");
    follower.handle(
        world.now,
        RequestId(1),
        poll("a", "", 2).into(),
        &mut Vec::new(),
    );
    world.run([put("a", "1"), delete("a"), put("b", "")]);
    world.compact_log();

    let outputs = feed(&mut follower, &world.log[position..]).expect("the log is valid");
    let [Output::Respond { answer, .. }] = &outputs[..] else {
        panic!("{outputs:?}")
    };
    assert_eq!(found(answer.clone()).compact_revision, 5);
}

#[test]
fn two_changes_of_a_key_in_one_revision_carry_the_version_before_it_unless_they_create_the_key() {
    let from_a = DeleteRangeRequest {
        key: bytes("a"),
        range_end: bytes("\0"),
        prev_kv: false,
    };
    let delete = request_op::Request::RequestDeleteRange(from_a);
    let write = request_op::Request::RequestPut(put_request("a", "new"));

    for (requests, expected) in [
        (
            [write.clone(), delete.clone()],
            [Some(bytes("old")), Some(bytes("old"))],
        ),
        ([delete, write], [Some(bytes("old")), None]),
    ] {
        let mut world = World::new();
        let success = requests
            .map(|request| RequestOp {
                request: Some(request),
            })
            .into();
        world.run([
            put("a", "old"),
            Operation::Txn(TxnRequest {
                success,
                ..TxnRequest::default()
            }),
        ]);

        let poll = WatchPoll {
            key: bytes("a"),
            from: 3,
            prev_kv: true,
            ..WatchPoll::default()
        };
        let events = found(world.ask(Operation::Poll(poll))).events;
        assert!(
            events
                .into_iter()
                .map(|event| event.prev_kv.map(|kv| kv.value))
                .eq(expected)
        );
    }
}

#[test]
fn a_put_visits_few_of_many_unrelated_watches() {
    let mut world = World::new();
    for number in 0..20_000 {
        world.send(poll(&format!("{number:05}/"), &format!("{number:05}0"), 2));
        world.send(poll("0", "9", i64::MAX));
    }

    world.run((0..1000).map(|number| put(&format!("{:05}x", number * 20), "")));
    assert!(world.answers.is_empty());
    assert!(world.table.work() < 1000 * 20, "{}", world.table.work());
}

#[test]
fn a_put_wakes_exactly_the_overlapping_ranges_that_contain_its_key() {
    let mut world = World::new();
    let mut waiting = BTreeMap::new();
    let name = |number: u64| format!("{number:04}");

    for round in 0..6000 {
        let start = round * 7919 % 1000;
        let (end, range_end) = match round * 31 % 23 {
            0 => (u64::MAX, "\0".to_owned()),
            1..=8 => (start + 1, String::new()),
            length => (start + length - 8, name(start + length - 8)),
        };
        waiting.insert(
            world.send(poll(&name(start), &range_end, world.revision() + 1)),
            start..end,
        );

        if round % 3 == 0 {
            let key = round * 677 % 1009;
            world.run([put(&name(key), "")]);
            let expected = waiting
                .extract_if(.., |_, range| range.contains(&key))
                .map(|(id, _)| id);
            assert!(
                std::mem::take(&mut world.answers).into_keys().eq(expected),
                "round {round}"
            );
        }
    }
}

#[test]
fn a_large_change_is_only_announced_and_can_be_fetched_after_its_compaction() {
    let mut world = World::new();
    world.run((0..2000).map(|number| put(&format!("k{number}"), "")));
    let from = world.revision() + 1;
    for number in 0..2000 {
        world.send(reserving(1000, poll("k", "l", from)));
        world.send(reserving(1000, poll(&format!("k{number}"), "", from)));
    }

    world.run([delete_all(), put("z", ""), compact(from + 1)]);
    assert!(world.table.work() < 2000 * 30, "{}", world.table.work());

    let answers: Vec<_> = std::mem::take(&mut world.answers)
        .into_values()
        .map(found)
        .collect();
    assert_eq!(answers.len(), 4000);
    for [of_prefix, of_key] in answers.as_chunks().0 {
        assert_eq!((of_prefix.events.len(), of_prefix.through), (0, from - 1));
        assert_eq!(revisions(of_key), [-from]);
    }

    let fetch = WatchPoll {
        key: bytes("k"),
        range_end: bytes("l"),
        from,
        is_announced: true,
        ..WatchPoll::default()
    };
    let fetch = reserving(answers[0].needed_bytes, Operation::Poll(fetch));
    assert_eq!(revisions(&found(world.ask(fetch.clone()))), [-from; 2000]);
    assert_eq!(
        found(world.ask(poll("k", "l", from))).compact_revision,
        from + 1
    );

    world.pass(10);
    assert_eq!(found(world.ask(fetch)).compact_revision, from + 1);
}

#[test]
fn the_polls_that_one_change_wakes_share_a_limit() {
    for (polls, events) in [(10, 1), (100, 0)] {
        let mut world = World::new();
        for _ in 0..polls {
            world.send(reserving(2 << 20, poll("a", "", 2)));
        }

        world.run([put("a", &"v".repeat(1 << 20))]);
        let counts: Vec<_> = world
            .answers
            .into_values()
            .map(|answer| found(answer).events.len())
            .collect();
        assert_eq!(counts, vec![events; polls]);
    }
}
