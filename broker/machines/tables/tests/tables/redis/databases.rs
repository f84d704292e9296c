//! Tests numbered databases.

use super::*;

impl Leader {
    /// Checks the reply to each command in a database. After each, a new leader loads the compacted log.
    pub(super) fn expect_replies(&mut self, database: u8, script: &[(&str, &str)]) {
        for (line, expected) in script {
            let reply = self.step(in_database(database, line)).unwrap();
            assert_eq!(text(&reply), *expected, "{line}");
            self.fail_over(true);
        }
    }
}

fn in_database(database: u8, line: &str) -> Operation {
    let Operation::Commands(mut commands) = command(line) else {
        panic!("not a command")
    };
    commands.database = database.into();
    Operation::Commands(commands)
}

#[test]
fn databases_are_separate_and_are_flushed_separately() {
    let mut leader = Leader::new(0, "0");
    leader.run("MSET a zero b zero");
    leader.expect_replies(
        15,
        &[
            ("RANDOMKEY", "nil"),
            ("SET b old", "OK"),
            ("FLUSHDB", "OK"),
            ("RPUSH a x y", "2"),
            ("SCAN 0", "0 a"),
            ("KEYS *", "a"),
            ("RANDOMKEY", "a"),
            ("MOVE a 0", "0"),
            ("MOVE a 16", "ERR DB index is out of range"),
            ("COPY a c DB 0", "1"),
            ("MOVE a 1", "1"),
            ("DBSIZE", "0"),
        ],
    );
    leader.settle();
    leader.expect_replies(
        0,
        &[
            ("MGET a b", "zero zero"),
            ("LLEN c", "2"),
            ("FLUSHDB", "OK"),
        ],
    );
    leader.expect_replies(1, &[("LRANGE a 0 -1", "x y")]);

    leader.run("FLUSHALL");
    leader.settle();
    assert_eq!(leader.region.usage().bytes, 0);
}

#[test]
fn a_table_that_uses_only_database_0_logs_no_other_epoch() {
    let mut leader = Leader::new(0, "0");
    for line in ["SET a 1", "FLUSHDB", "SET a 1", "FLUSHALL"] {
        leader.run(line);
    }

    let headers = &leader.log.last().unwrap().headers;
    assert!(headers.contains(&("epoch", b"2".to_vec())));
    assert!(!headers.iter().any(|(name, _)| name.starts_with("epoch_")));
}

#[test]
fn equal_keys_expire_in_every_database() {
    let mut leader = Leader::new(0, "0");
    for database in 1..4 {
        leader.expect_replies(database, &[("SET a old PX 10", "OK")]);
    }

    leader.now.wall.0 += 10;
    leader.expect_replies(0, &[("SET a new", "OK"), ("MOVE a 1", "1")]);
    leader.expect_replies(1, &[("GETDEL a", "new")]);
    leader.settle();
    assert_eq!(leader.region.usage().bytes, 0);
}

#[test]
fn a_watch_ignores_other_databases() {
    let mut leader = Leader::new(0, "0");
    leader.run("SET a 1");
    let watched = leader.watch("a");

    leader.step(in_database(1, "SET a 2"));
    leader.step(in_database(1, "FLUSHDB"));
    assert!(leader.is_unchanged(&watched));
}

#[test]
fn a_databases_epoch_survives_a_rollback_and_a_salvage() {
    let mut leader = Leader::new(0, "0");
    leader.expect_replies(
        2,
        &[("SET old 1", "OK"), ("FLUSHDB", "OK"), ("SET new 1", "OK")],
    );
    assert!(
        leader
            .log
            .iter()
            .any(|record| record.key == b"__raftline/db/2/new")
    );

    leader.send(in_database(2, "FLUSHDB"));
    leader.planned.clear();
    leader.call(|region, now, outputs| region.roll_back(now, Abort::Unknown, outputs));
    leader.expect_replies(2, &[("KEYS *", "new")]);

    leader
        .log
        .retain(|record| !record.key.ends_with(b"/summary"));
    leader.load(false);
    leader.region.salvage();
    leader.lead();
    leader.expect_replies(2, &[("KEYS *", "new")]);
}
