//! Deletions of more keys than one batch can hold tombstones for.

use super::*;
use raftline_proto::table::WatchPoll;
use request_op::Request;

/// With 100 kB each, these keys exceed the limits of one change and of one lease.
const KEYS: usize = 110;

/// Returns a table with the key `a`, and with many keys after it that belong to the lease 1.
fn filled() -> World {
    let mut world = World::new();
    world.run([
        put("a", "1"),
        Operation::Grant(LeaseGrantRequest { id: 1, ttl: 60 }),
    ]);

    let prefix = "k".repeat(100_000);
    world.run((0..KEYS).map(|number| {
        Operation::Put(PutRequest {
            lease: 1,
            ..put_request(&format!("{prefix}{number}"), "")
        })
    }));
    world
}

fn deletion() -> DeleteRangeRequest {
    DeleteRangeRequest {
        key: bytes("k"),
        range_end: bytes("\0"),
        prev_kv: false,
    }
}

/// Commits only the first planned batches.
fn commit_batches(world: &mut World, count: usize) {
    let batches = world.planned.split_inclusive(Table::is_summary);
    let records = batches.take(count).map(<[_]>::len).sum();
    world.planned.truncate(records);
    world.commit();
}

fn event_count(world: &mut World, from: i64) -> usize {
    let poll = WatchPoll {
        key: bytes("k"),
        range_end: bytes("l"),
        from,
        ..WatchPoll::default()
    };
    let Ok(Outcome::Poll(found)) = world.ask(Operation::Poll(poll)) else {
        panic!("no events")
    };
    found.events.len()
}

fn assert_swept(world: &mut World) {
    let records = world.log.iter().flatten();
    let tombstones =
        records.filter(|record| record.key.starts_with(b"k") && record.value.is_none());
    assert_eq!(tombstones.count(), KEYS);

    world.compact_log();
    assert_eq!(
        world.log.iter().flatten().count(),
        world.table.records().count()
    );

    world.fail_over();
    assert_eq!(world.contents(), "a=1");
}

#[test]
fn a_new_leader_finds_all_keys_or_none_and_logs_the_missing_tombstones() {
    for operation in [
        Operation::DeleteRange(deletion()),
        Operation::Revoke(LeaseRevokeRequest { id: 1 }),
    ] {
        for batches in [0, 1, 3] {
            let mut world = filled();
            let revision = world.revision() + 1;
            let id = world.send(operation.clone());
            commit_batches(&mut world, batches);
            world.fail_over();

            if batches == 0 {
                assert_eq!(world.table.usage().keys, KEYS as u64 + 1);
                continue;
            }

            assert!(world.answers[&id].is_ok());
            assert_eq!(world.revision(), revision);
            assert_eq!(event_count(&mut world, revision), KEYS);
            assert_swept(&mut world);
        }
    }
}

#[test]
fn a_backup_that_was_compacted_during_the_sweep_restores_no_deleted_key() {
    let mut world = filled();
    world.send(Operation::DeleteRange(deletion()));
    commit_batches(&mut world, 3);

    for _ in 0..2 {
        world.compact_log();
        world.take_over(CLUSTER + 1, Term(2));
        assert_eq!(world.contents(), "a=1");
    }
}

#[test]
fn an_expiry_whose_sweep_is_rejected_is_finished_later() {
    let mut world = filled();
    world.pass(61);
    commit_batches(&mut world, 2);
    world.abort(Abort::DiskFull);
    assert_eq!(world.contents(), "a=1");

    world.pass(1);
    world.commit();
    assert_swept(&mut world);
}

#[test]
fn a_rejected_deletion_leaves_no_tombstones() {
    let mut world = filled();
    world.send(Operation::DeleteRange(deletion()));
    world.abort(Abort::Rejected);
    world.run([put("a", "2"), put("a", "3")]);

    world.fail_over();
    assert_eq!(world.table.usage().keys, KEYS as u64 + 1);
}

#[test]
fn tombstones_in_the_batch_of_their_deletion_are_no_further_events() {
    let mut world = filled();
    let start = world.log.len();
    world.run([Operation::DeleteRange(deletion())]);

    // The runtime keeps only the last summary of the batches that it combines.
    let summary = world.log.remove(start + 1).unwrap();
    assert_eq!(summary.key, b"__raftline/summary");

    world.fail_over();
    let revision = world.revision();
    assert_eq!(event_count(&mut world, revision), KEYS);
}

#[test]
fn a_key_that_the_deleting_transaction_writes_again_survives() {
    for batches in [1, usize::MAX] {
        let mut world = filled();
        world.run([put("z", "old")]);

        let requests = [
            Request::RequestPut(put_request("y", "")),
            Request::RequestDeleteRange(deletion()),
            Request::RequestPut(put_request("z", "new")),
        ];
        world.send(Operation::Txn(TxnRequest {
            success: requests
                .map(|request| RequestOp {
                    request: Some(request),
                })
                .into(),
            ..TxnRequest::default()
        }));
        commit_batches(&mut world, batches);

        for _ in 0..2 {
            world.fail_over();
            assert_eq!(world.contents(), "a=1 z=new");
            world.compact_log();
        }
    }
}

#[test]
fn the_history_keeps_a_deletion_beyond_its_limit_only_briefly() {
    let mut world = filled();
    world.table.configure(
        &[(
            "raftline.table.quota.bytes".to_owned(),
            "16777216".to_owned(),
        )]
        .into(),
    );
    world.run([Operation::DeleteRange(deletion())]);
    let revision = world.revision();

    world.pass(0);
    assert_eq!(event_count(&mut world, revision), KEYS);

    world.pass(10);
    assert_eq!(world.table.usage().history_bytes, 0);
}
