//! Tests how a restore combines corrupt copies of one log, on simulated disks.
//!
//! A log is written as words. `|` is a new leader's no-op, `commit` and `abort` are markers, `k=v` is a record, `k=` is a
//! tombstone, and a record that starts with `+` is transactional. An entry that ends with `!` is corrupt.

use bytes::Bytes;
use raftline_executor::salvage::{LogCopy, Salvage};
use raftline_proto::batch::{BatchView, Builder, Codec, marker, stamped};
use raftline_proto::entry::{EntryHeader, EntryInfo, EntryKind, ProducerBatch};
use raftline_proto::ids::{EntryId, GroupId, Index, NodeId, Offset, Position, ProducerId, Term};
use raftline_proto::time::Timestamp;
use raftline_proto::transactions::{Marker, Outcome, Producer, Serial};
use raftline_storage::salvage::Remains;
use raftline_storage::sim::LiveCorruption;
use raftline_storage::{CompactionRule, Disk, Log, LogOptions, SimDisk};
use std::ops::Range;
use std::path::Path;

const GROUP: GroupId = GroupId(5);
const DIR: &str = "/data/groups/5";

#[test]
fn copies_fill_each_others_damage() {
    let (salvage, log) = salvaged([
        copy("| a=1! b=2 c=3"),
        copy("|! a=1 b=2! c=3"),
        copy("| a=1!"),
    ]);

    assert_eq!(log, "a=1 b=2 c=3");
    assert!(salvage.lost.is_empty() && !salvage.is_truncated);
}

#[test]
fn a_former_leaders_backup_supplies_the_last_entry_of_its_term() {
    let (_, log) = salvaged([copy("| a=1 b=2! | c=3"), copy("| a=1 b=2")]);

    assert_eq!(log, "a=1 b=2 c=3");
}

#[test]
fn an_entry_that_a_later_leader_replaced_is_not_used() {
    let (salvage, log) = salvaged([copy("| a=1 |! b=2! c=3"), copy("| a=1 x=9")]);

    assert_eq!(log, "a=1 c=3");
    assert_eq!(bounds(&salvage.lost), [(1, 2)]);
}

#[test]
fn a_lost_last_record_leaves_an_empty_batch_and_a_lost_end_is_reported() {
    let (salvage, log) = salvaged([copy("| a=1 b=2! | c=3!")]);

    assert_eq!(log, "a=1 empty");
    assert!(salvage.is_truncated);
}

#[test]
fn a_lost_abort_marker_does_not_commit_its_records() {
    let (salvage, log) = salvaged([copy("| +a=1 commit +b=2 abort! +c=3 commit")]);

    assert_eq!(log, "+a=1 marker +c=3 marker");
    assert_eq!(bounds(&salvage.undecided()), [(2, 3)]);
}

#[test]
fn a_lost_entry_that_cannot_be_a_marker_spares_open_transactions() {
    let (_, log) = salvaged([copy("| +a=1 b=2! commit")]);

    assert_eq!(log, "+a=1 marker");
}

#[test]
fn an_older_copy_does_not_bring_back_a_deleted_key() {
    let (disk, mut log) = copy("| a=1 b=damaged a= c=3");
    let rule = CompactionRule {
        through: log.last().index,
        tombstones_before: Offset(3),
        memory_bytes_max: 1 << 20,
    };
    let compacted = log.compaction(rule).unwrap().unwrap().run().unwrap();
    log.install_all(compacted).unwrap();

    let file = Path::new(DIR).join("0000000000000001.segment");
    let at = memchr::memmem::find(&disk.read(&file).unwrap(), b"damaged").unwrap() as u64;
    disk.corrupt_live(&file, LiveCorruption::Flip { at, bit: 0 })
        .unwrap();

    let (salvage, log) = salvaged([(disk, log), copy("| a=1 b=damaged")]);
    assert_eq!(log, "b=damaged c=3");
    assert!(
        salvage.may_revive_keys(),
        "the restore cannot know that b is alive"
    );
}

fn copy(words: &str) -> (SimDisk, Log<SimDisk>) {
    let disk = SimDisk::new();
    let options = LogOptions {
        segment_bytes: 1 << 20,
        segment_ms: i64::MAX,
    };
    let mut log = Log::open(disk.clone(), Path::new(DIR), GROUP, options, Position::ZERO).unwrap();

    for word in words.split(' ') {
        append(&mut log, word.trim_end_matches('!'));
        let ticket = log.begin_sync().unwrap();
        ticket.run().unwrap();
        log.durable_through(ticket.through());

        if word.ends_with('!') {
            let flip = LiveCorruption::Flip {
                at: log.bytes() - 1,
                bit: 0,
            };
            disk.corrupt_live(&Path::new(DIR).join("0000000000000001.segment"), flip)
                .unwrap();
        }
    }

    (disk, log)
}

fn append(log: &mut Log<SimDisk>, word: &str) {
    let is_no_op = word == "|";
    let term = Term(log.last().term.0 + u64::from(is_no_op));
    let (kind, payload) = if is_no_op {
        (EntryKind::NoOp, [Bytes::new(), Bytes::new()])
    } else {
        (
            EntryKind::Data,
            stamped(&batch(word), log.next_offset(), term),
        )
    };

    let header = EntryHeader {
        group: GROUP,
        id: EntryId::new(term, log.last().index.next()),
        kind,
        base_offset: log.next_offset(),
        record_count: u32::from(!is_no_op),
        payload_bytes: u32::try_from(payload[0].len() + payload[1].len()).unwrap(),
    };
    log.append(header, payload);
    log.write().unwrap();
}

fn batch(word: &str) -> Bytes {
    let Some((key, value)) = word.split_once('=') else {
        let marker = Marker {
            outcome: if word == "commit" {
                Outcome::Commit
            } else {
                Outcome::Abort
            },
            serial: Serial::NONE,
            coordinator_epoch: 1,
        };
        let producer = Producer {
            id: ProducerId(1),
            epoch: 0,
        };
        return marker::build(producer, marker, Timestamp(1)).0;
    };

    let mut builder = Builder::new(Codec::None);
    let value = Some(value.as_bytes()).filter(|value| !value.is_empty());
    builder
        .push(Timestamp(1), Some(key.as_bytes()), value, &[])
        .unwrap();

    if key.starts_with('+') {
        builder.set_producer(ProducerBatch {
            id: ProducerId(1),
            epoch: 0,
            base_sequence: 0,
        });
        builder.set_transactional();
    }
    builder.build()
}

/// Writes the salvaged log, and returns its batches as words.
fn salvaged<const N: usize>(copies: [(SimDisk, Log<SimDisk>); N]) -> (Salvage, String) {
    let dir = Path::new(DIR);
    let copies = (1..).zip(copies).map(|(node, (disk, _))| LogCopy {
        node: NodeId(node),
        remains: Remains::of(&disk, dir, GROUP),
        disk,
        state: None,
    });
    let salvage = Salvage::plan(GROUP, copies.collect()).unwrap().unwrap();

    let disk = SimDisk::new();
    disk.create_dir_all(dir).unwrap();
    let end = salvage.write(&disk, dir).unwrap();
    let log = Log::inspect(disk, dir, GROUP, end).unwrap();
    assert_eq!((log.last(), log.next_offset()), salvage.end);

    let mut words = Vec::new();
    for (header, payload) in log.replay(Index::ZERO).map(Result::unwrap) {
        EntryInfo::decode(header, &payload).unwrap();
        if header.kind == EntryKind::Data {
            words.push(word_of(&BatchView::open(&payload).unwrap()));
        }
    }

    (salvage, words.join(" "))
}

fn word_of(batch: &BatchView) -> String {
    if batch.header().attributes.is_control() {
        return "marker".to_owned();
    }
    let Some(record) = batch.records().next().map(Result::unwrap) else {
        return "empty".to_owned();
    };

    let parts =
        [record.key, record.value].map(|part| String::from_utf8_lossy(part.unwrap_or_default()));
    parts.join("=")
}

fn bounds(ranges: &[Range<Offset>]) -> Vec<(u64, u64)> {
    ranges
        .iter()
        .map(|range| (range.start.0, range.end.0))
        .collect()
}
