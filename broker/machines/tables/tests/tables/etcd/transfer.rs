//! Imports of keys with their old revisions.

use super::*;
use raftline_proto::mvccpb::KeyValue;
use raftline_proto::table::WatchPoll;

fn raise(revision: i64) -> Operation {
    Operation::Import(TableChunk {
        revision,
        ..TableChunk::default()
    })
}

fn import(key: &str, mod_revision: i64) -> Operation {
    let key = KeyValue {
        key: bytes(key),
        value: bytes("old"),
        create_revision: 2,
        mod_revision,
        version: 3,
        lease: 0,
    };
    Operation::Import(TableChunk {
        kvs: vec![key],
        ..TableChunk::default()
    })
}

#[test]
fn imported_keys_survive_failovers_and_compaction() {
    let mut world = World::new();
    world.run([
        raise(900),
        import("a", 900),
        import("b", 5),
        put("a", "new"),
        import("a", 900),
        raise(10),
    ]);
    let expected = world.ask(range_at(0));
    assert_eq!(world.contents(), "a=new b=old");
    assert!(world.revision() > 900);

    world.fail_over();
    assert_eq!(world.ask(range_at(0)), expected);

    world.compact_log();
    world.fail_over();
    assert_eq!(world.ask(range_at(0)), expected);
    assert_eq!(world.ask(range_at(900)), Err(TableError::Compacted));
}

#[test]
fn an_uncommitted_import_is_invisible_and_can_be_undone() {
    let mut world = World::new();
    world.run([raise(900)]);
    world.send(import("a", 5));
    world.send(put("a", "new"));

    let read = world.send(range_at(0));
    assert_eq!(world.answers[&read], Err(TableError::Unavailable));

    world.abort(Abort::Rejected);
    assert_eq!(world.contents(), "");
}

#[test]
fn a_waiting_watch_learns_that_it_missed_imported_keys() {
    let mut world = World::new();
    world.run([raise(900)]);
    let from = world.revision() + 1;
    let poll = world.send(Operation::Poll(WatchPoll {
        key: bytes("a"),
        from,
        wait_ms: 10_000,
        ..WatchPoll::default()
    }));

    world.run([import("a", 5)]);
    let Some(Ok(Outcome::Poll(events))) = world.answers.remove(&poll) else {
        panic!("the watch still waits")
    };
    assert!(events.compact_revision > from);
}

#[test]
fn impossible_revisions_are_rejected() {
    let mut world = World::new();
    assert_eq!(world.ask(import("a", 5)), Err(TableError::FutureRevision));
    assert_eq!(world.ask(import("a", 0)), Err(TableError::InvalidImport));
    assert_eq!(world.ask(raise(i64::MAX)), Err(TableError::InvalidImport));
    assert_eq!(world.revision(), 1);
}
