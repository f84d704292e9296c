//! Tests streams: their replies, records and cost, and their state after failovers, splits and restores.

use super::*;

/// Returns a leader with the stream `a`, whose entries from 1-0 on are pending for consumer `ann` of group `g`.
fn with_pending_entries(count: usize) -> Leader {
    let mut leader = Leader::new(0, "0");
    leader.run("XGROUP CREATE a g 0 MKSTREAM");
    for number in 1..=count {
        leader.run(&format!("XADD a {number} f v"));
    }
    while leader.run("XREADGROUP GROUP g ann STREAMS a >") != "nil" {}
    leader
}

const DUMP: &str = "XINFO STREAM a FULL COUNT 0";

#[test]
fn pending_entries_are_claimed_and_acknowledged() {
    let mut leader = with_pending_entries(4);
    leader.now.wall.0 += 50;
    leader.expect_replies(
        0,
        &[
            ("XACK a g 1 1 9", "1"),
            ("XDEL a 2", "1"),
            ("XCLAIM a g bob 51 3", ""),
            ("XCLAIM a g bob 50 3", "3-0 f v"),
            ("XPENDING a g", "3 2-0 4-0 ann 2 bob 1"),
            ("XPENDING a g (2 + 9", "3-0 bob 0 2 4-0 ann 50 1"),
            ("XREADGROUP GROUP g ann STREAMS a 0", "a 2-0 nil 4-0 f v"),
            ("XAUTOCLAIM a g eve 0 - COUNT 2 JUSTID", "4-0 3-0 2-0"),
            ("XGROUP DELCONSUMER a g ann", "1"),
            ("XADD a 4-* x y", "4-1"),
            (
                "XINFO GROUPS a",
                "name g consumers 2 pending 1 last-delivered-id 4-0 entries-read 4 lag 1",
            ),
            ("XREVRANGE a 4 (3", "4-1 x y 4-0 f v"),
            ("COPY a b", "1"),
            ("XTRIM a MAXLEN 0", "4"),
            ("TYPE a", "stream"),
            ("XADD a 4-* x y", "4-2"),
            ("RENAME b c", "OK"),
            ("XPENDING c g", "1 3-0 3-0 eve 1"),
        ],
    );
}

#[test]
fn the_records_of_a_stream_do_not_change() {
    let leader = with_pending_entries(1);
    let mut cells = BTreeMap::new();
    for record in &leader.log {
        if let Some(rest) = str::from_utf8(&record.key)
            .unwrap()
            .strip_prefix("__raftline/stream/")
        {
            let value = str::from_utf8(record.value.as_ref().unwrap()).unwrap();
            cells.insert(rest.split_once('/').unwrap().1, value);
        }
    }

    assert_eq!(
        cells,
        BTreeMap::from([
            ("consumer/1/ann", "1099511627776"),
            ("entry/1-0", "*2\r\n$1\r\nf\r\n$1\r\nv\r\n"),
            ("group/g", "1 1-0 1"),
            ("pending/1/1-0", "1099511627776 1 ann"),
            ("state", "1-0 1 0-0 0-0"),
        ])
    );
}

#[test]
fn an_empty_poll_logs_nothing() {
    let mut leader = with_pending_entries(1);
    let records = leader.log.len();
    leader.now.wall.0 += 1000;

    assert_eq!(leader.run("XREADGROUP GROUP g ann STREAMS a >"), "nil");
    assert_eq!(leader.log.len(), records);
}

#[test]
fn work_does_not_grow_with_the_stream_or_its_pending_list() {
    let mut leader = with_pending_entries(5000);
    for line in [
        "XADD a MAXLEN 5000 * f v",
        "XREADGROUP GROUP g bob STREAMS a >",
        "XREADGROUP GROUP g bob STREAMS a 0",
        "XPENDING a g",
        "XPENDING a g - + 10 bob",
        "XAUTOCLAIM a g bob 0 2500 COUNT 1",
        "XRANGE a 2500 + COUNT 1",
        "XINFO STREAM a FULL",
        "XGROUP DESTROY a g",
    ] {
        let before = leader.region.work();
        assert!(!leader.run(line).starts_with("ERR"), "{line}");
        assert!(leader.region.work() - before < 1000, "{line}");
    }
}

#[test]
fn a_large_trim_and_a_destroyed_group_are_deleted_in_the_background() {
    let mut leader = with_pending_entries(2000);
    let records = leader.log.len();
    leader.expect_replies(
        0,
        &[
            ("XTRIM a MAXLEN ~ 444", "1500"),
            ("XTRIM a MINID 2000", "499"),
            ("XDEL a 1999", "0"),
            ("XGROUP DESTROY a g", "1"),
            ("XGROUP CREATE a g 0", "OK"),
            ("XPENDING a g", "0 nil nil nil"),
            ("XRANGE a - +", "2000-0 f v"),
        ],
    );
    assert!(leader.log.len() - records < 500);

    let dump = leader.run(DUMP);
    leader.settle();
    assert_eq!(leader.run(DUMP), dump);
    assert!(leader.region.usage().bytes < 1000);
}

#[test]
fn a_lowered_id_revives_no_trimmed_entry() {
    with_pending_entries(500).expect_replies(
        0,
        &[
            ("XTRIM a MAXLEN 0", "500"),
            ("XSETID a 300", "OK"),
            ("XADD a 301 x y", "301-0"),
            ("XRANGE a - +", "301-0 x y"),
            ("XLEN a", "1"),
        ],
    );
}

#[test]
fn a_rollback_restores_entries_and_groups() {
    let mut leader = with_pending_entries(500);
    let dump = leader.run(DUMP);
    for line in [
        "XCLAIM a g bob 0 7",
        "XADD a MAXLEN 1 * f v",
        "XGROUP DESTROY a g",
        "DEL a",
    ] {
        leader.send(command(line));
    }

    leader.planned.clear();
    leader.call(|region, now, outputs| region.roll_back(now, Abort::Unknown, outputs));
    assert_eq!(leader.run(DUMP), dump);
    assert!(!leader.region.has_orphans());
}

#[test]
fn a_salvaged_stream_works_without_its_state_and_consumers() {
    let mut leader = with_pending_entries(3);
    for lost in ["/summary", "/state", "/ann"] {
        leader
            .log
            .retain(|record| !record.key.ends_with(lost.as_bytes()));
    }
    leader.load(false);
    leader.region.salvage();
    leader.lead();

    leader.expect_replies(
        0,
        &[
            ("XADD a 3-* f v", "3-1"),
            ("XADD {a}new 9 f v", "9-0"),
            ("XLEN a", "4"),
            ("XPENDING a g", "3 1-0 3-0 ann 3"),
            ("XREADGROUP GROUP g ann STREAMS a >", "a 3-1 f v"),
        ],
    );
}

#[test]
fn a_split_moves_a_stream_with_its_groups_and_trimmed_entries() {
    let split = Split {
        source: PartitionIndex(0),
        target: PartitionIndex(1),
        slots: 8192..SLOTS,
    };
    let mut source = with_pending_entries(300);
    let mut target = Leader::new(1, "0,8192+");
    source.run("XTRIM a MAXLEN 50");
    source.configure(REGIONS, "0,8192+");

    let mut dump = String::new();
    let mut step = SplitStep::probe();
    for round in 1.. {
        if source.run(&format!("XACK a g {round}")) != "skipped" {
            dump = source.run(DUMP);
        }
        step = match step {
            SplitStep::AskSource(request) => SplitStep::after(&split, source.ask(request)),
            SplitStep::AskTarget(request) => SplitStep::after(&split, target.ask(request)),
            SplitStep::Wait => panic!("the copy has started again"),
            SplitStep::Commit => break,
        };
    }

    for leader in [&mut source, &mut target] {
        leader.configure(REGIONS, "0,8192");
        leader.settle();
    }
    assert_eq!(target.run(DUMP), dump);
    assert_eq!(source.region.usage().bytes, 0);
}
