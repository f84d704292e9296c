//! Rebuilding a table from its log, also from a compacted one.

use super::*;
use raftline_shard::limits::RECOVERY_TERMS;

#[test]
fn the_revision_does_not_fall_when_the_last_tombstone_is_compacted_away() {
    let mut world = World::new();
    world.run([put("a", "1"), put("b", "1"), delete("b"), compact(4)]);
    world.compact_log();
    world.fail_over();
    assert_eq!((world.contents(), world.revision()), ("a=1".to_owned(), 4));
    assert_eq!(world.ask(compact(4)), Err(TableError::Compacted));
}

#[test]
fn history_reaches_back_to_the_logs_compaction_point() {
    let mut world = World::new();
    world.run([put("a", "1"), put("a", "2"), put("a", "3")]);
    world.compact_log();
    world.run([put("a", "4")]);
    world.fail_over();
    assert_eq!(world.ask(range_at(3)), Err(TableError::Compacted));
    assert!(
        matches!(world.ask(range_at(4)), Ok(Outcome::Range(found)) if found.kvs[0].value == "3")
    );
}

#[test]
fn a_follower_that_missed_a_tombstone_notices() {
    let mut world = World::new();
    world.run([put("a", "1"), put("b", "1")]);
    let mut follower = empty_table(CLUSTER);
    let position = world.log.len();
    feed(&mut follower, &world.log).expect("the log is valid");
    world.run([delete("a"), put("c", "1")]);
    world.compact_log();
    feed(&mut follower, &world.log[position..]).expect("the log is valid");
    assert_eq!(follower.caught_up(), Integrity::Broken);

    follower.clear();
    feed(&mut follower, &world.log).expect("the log is valid");
    assert_eq!(follower.caught_up(), Integrity::Exact);
    assert!(follower.records().eq(world.table.records()));
}

#[test]
fn a_follower_in_the_middle_of_a_compacted_log_is_incomplete() {
    let mut world = World::new();
    world.run([put("a", "1"), put("b", "1"), put("a", "2")]);
    world.compact_log();

    let mut follower = empty_table(CLUSTER);
    let middle = world.log.len() - 2;
    feed(&mut follower, &world.log[..middle]).expect("the log is valid");
    assert_eq!(
        follower.caught_up(),
        Integrity::Incomplete,
        "the table never held only b"
    );

    feed(&mut follower, &world.log[middle..]).expect("the log is valid");
    assert_eq!(follower.caught_up(), Integrity::Exact);
}

#[test]
fn a_users_key_cannot_collide_with_the_bookkeeping() {
    let mut world = World::new();
    world.run([
        put("__raftline/summary", "1"),
        put("__raftline/key/x", "2"),
        put("__raftline/lease/01", ""),
    ]);
    let before = world.contents();
    world.compact_log();
    world.fail_over();
    assert_eq!((world.contents(), world.table.usage().keys), (before, 3));
}

#[test]
fn the_revision_leaps_after_a_recovery_or_a_restore() {
    for (cluster, term) in [(CLUSTER, Term(RECOVERY_TERMS + 2)), (CLUSTER + 1, Term(2))] {
        let mut world = World::new();
        world.run([put("a", "1")]);
        let backup = world.log.clone();
        world.take_over(cluster, term);

        let leapt = world.revision();
        assert!(leapt > 1 << 32 && world.contents() == "a=1");
        assert_eq!(world.ask(range_at(2)), Err(TableError::Compacted));

        world.take_over(cluster, term.next());
        assert_eq!(world.revision(), leapt, "a later election does not leap");

        world.run([put("a", "2")]);
        (world.log, world.now.wall.0) = (backup, world.now.wall.0 + 1);
        world.take_over(CLUSTER + 2, Term(2));
        assert!(
            world.revision() > leapt + 1,
            "a second restore of the backup repeats no revision"
        );
    }
}

/// The records of feature level 11. Later versions must keep reading them.
#[test]
fn the_record_format_is_stable() {
    let mut world = World::new();
    world.run([Operation::Grant(LeaseGrantRequest { ttl: 5, id: 255 })]);
    world.run([
        Operation::Put(PutRequest {
            lease: 255,
            ..put_request("a", "1")
        }),
        put("b", ""),
        delete("b"),
    ]);

    let shown = |record: &EncodedRecord| {
        let headers = record
            .headers
            .iter()
            .map(|(name, value)| format!(" {name}:{}", value.escape_ascii()));
        let value = record
            .value
            .as_ref()
            .map_or("null".to_owned(), |value| value.escape_ascii().to_string());

        format!(
            "{}={value}{}",
            record.key.escape_ascii(),
            headers.collect::<String>()
        )
    };
    let log: Vec<String> = world.log.iter().flatten().map(shown).collect();

    let expected = [
        "__raftline/lease/00000000000000ff= ttl:5",
        "a=1 revision:2 create_revision:2 version:1 lease:255",
        "b= revision:3 create_revision:3 version:1",
        "b=null revision:4",
        "__raftline/summary= revision:4 compacted:-1 lineage:1781663794642702483 digest:-5611690546363257482",
    ];
    assert_eq!([1, 3, 5, 7, 8].map(|at| log[at].as_str()), expected);
}
