//! The polls that watches consist of.

use super::*;
use raftline_proto::table::{WatchEvents, WatchPoll};

fn poll(key: &str, range_end: &str, from: i64) -> Operation {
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

fn found(answer: TableAnswer) -> WatchEvents {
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
    follower.handle(world.now, RequestId(1), poll("a", "", 2), &mut Vec::new());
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
