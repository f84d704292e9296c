//! Tests tombstones, and the offline log commands on a compacted log.

use crate::common::{Broker, cli_command};
use crate::wording::assert_wording;
use raftline_proto::batch::{Builder, Codec, stamped};
use raftline_proto::entry::{EntryHeader, EntryKind};
use raftline_proto::ids::{EntryId, GroupId, Index, Offset, Position, Term};
use raftline_proto::time::Timestamp;
use raftline_storage::{CompactionRule, Log, LogOptions, RealDisk};
use raftline_tools::operations::log::diff::compare;
use raftline_tools::operations::log::location::find;
use raftline_tools::operations::log::verify::check;
use std::path::Path;
use std::process::Stdio;

const GROUP: GroupId = GroupId(5);

/// Writes a log with a no-op entry and ten batches of two records. One key occurs in every batch, and most batches also
/// have a key that occurs nowhere else.
fn log_in(dir: &Path) -> Log<RealDisk> {
    let disk = RealDisk::new(dir).expect("there");
    let options = LogOptions {
        segment_bytes: 1 << 20,
        segment_ms: i64::MAX,
    };
    let mut log = Log::open(disk, dir, GROUP, options, Position::ZERO).expect("opened");

    let mut header = EntryHeader {
        group: GROUP,
        id: EntryId::new(Term(1), Index(1)),
        kind: EntryKind::NoOp,
        base_offset: Offset(0),
        record_count: 0,
        payload_bytes: 0,
    };
    log.append(header, Default::default());

    for number in 0..10 {
        let mut builder = Builder::new(Codec::Lz4);
        let own = format!("own {number}");
        let key = if number % 3 == 0 { "all" } else { own.as_str() };
        builder
            .push(Timestamp(number), Some(key.as_bytes()), Some(b"value"), &[])
            .expect("fits");
        builder
            .push(Timestamp(number), Some(b"all"), Some(b"value"), &[])
            .expect("fits");

        let batch = builder.build();
        header = EntryHeader {
            id: EntryId::new(Term(1), header.id.index.next()),
            kind: EntryKind::Data,
            base_offset: header.next_offset(),
            record_count: 2,
            payload_bytes: u32::try_from(batch.len()).expect("small"),
            ..header
        };

        log.append(header, stamped(&batch, header.base_offset, Term(1)));
    }

    log.write().expect("written");
    let ticket = log.begin_sync().expect("something to sync");
    ticket.run().expect("synced");
    log.durable_through(ticket.through());
    log
}

fn raftline(args: &[&str]) -> String {
    let output = cli_command()
        .args(args)
        .stdin(Stdio::null())
        .output()
        .expect("the binary runs");
    assert!(
        output.status.success(),
        "{args:?}: {}",
        String::from_utf8_lossy(&output.stderr)
    );

    String::from_utf8(output.stdout).expect("text")
}

#[test]
fn compacted_log_is_dumped_verified_and_compared() {
    let dirs = [
        tempfile::tempdir().expect("made"),
        tempfile::tempdir().expect("made"),
    ];
    let [raw, compacted] = dirs.each_ref().map(tempfile::TempDir::path);
    drop(log_in(raw));

    let mut log = log_in(compacted);
    let rule = CompactionRule {
        through: Index(9),
        tombstones_before: Offset::ZERO,
        memory_bytes_max: 1 << 20,
    };
    let job = log
        .compaction(rule)
        .expect("durable")
        .expect("something to do");
    let done = job.run().expect("compacted");

    log.install_all(done).expect("adopted");
    drop(log);

    let places = [raw, compacted].map(|dir| find(dir, None).expect("a log").remove(0));
    let checked = places.each_ref().map(check);
    assert_eq!(
        checked.each_ref().map(|checked| checked.damage.clone()),
        [None, None]
    );

    // Of the eight batches through entry 9, five keep their unique key, and the last one keeps the shared key's latest
    // record.
    assert_eq!(
        checked
            .each_ref()
            .map(|checked| (checked.entries, checked.records)),
        [(11, 20), (11, 10)]
    );

    let comparison = compare(&places.map(Some));
    assert_eq!(
        (comparison.compared, comparison.difference.clone()),
        (11, None)
    );
    assert!(comparison.identical());

    let path = compacted.to_str().expect("text");
    let dump = raftline(&["log", "dump", path, "--records"]);
    assert_wording("log dump --records", &dump);

    let json = raftline(&["log", "dump", path, "-o", "json"]);
    assert!(
        json.lines()
            .next()
            .is_some_and(|line| line.contains(r#""kind":"gap""#)),
        "{json}"
    );

    let segments = raftline(&["log", "dump", path, "--segments"]);
    // The columns' widths depend on the length of the path.
    let words: Vec<_> = segments.split_whitespace().collect();
    assert_wording("log dump --segments", &words.join(" "));
}

#[test]
fn a_tombstone_reaches_the_partitions_that_hold_its_key() {
    let broker = Broker::start();
    let run =
        |line: &str, input: &str| broker.text(&Vec::from_iter(line.split(' ')), input.as_bytes());
    run(
        "topic create people -p 4 -c cleanup.policy=compact -c min.compaction.lag.ms=1d",
        "",
    );

    // Other clients' hashes have put the keys into partitions 0 and 1.
    let keys = ["ann", "bob", "cy", "di", "ed", "flo"];
    let lines = |value: &str| keys.map(|key| format!("{key}:{value}\n")).concat();
    for partition in 0..2 {
        run(
            &format!("produce people -K : -p {partition}"),
            &lines("secret"),
        );
    }
    run("produce people -K : -p 2", "other:kept\n");
    run("produce people -K : --tombstone", &lines(""));

    let mut expected = vec!["other 2 4".to_owned()];
    for key in keys {
        let own = raftline_client::partition_of_key(key.as_bytes(), 4).0;
        expected.extend([0, 1].map(|partition| format!("{key} {partition} 6")));
        for partition in 0..4 {
            if partition < 2 || partition == own {
                expected.push(format!("{key} {partition} -1"));
            }
        }
    }

    let stored = broker.text(
        &["consume", "people", "--until-end", "-f", "%k %p %S\\n"],
        b"",
    );
    let mut stored = Vec::from_iter(stored.lines());
    stored.sort_unstable();
    expected.sort_unstable();
    assert_eq!(stored, expected);
}
