//! Tests that damage costs only the entries that it touches, and that the rest can be written as a new log.

use crate::common::{
    Entry, GROUP, Writer, contents, dir, disk, fill, fresh, id, open, random, segment_files, sync,
};
use crate::keyed::{Raw, compact};
use bytes::Bytes;
use raftline_proto::batch::{Builder, Codec};
use raftline_proto::entry::{EntryHeader, EntryKind};
use raftline_proto::ids::{Index, Offset};
use raftline_proto::time::Timestamp;
use raftline_storage::salvage::{LogBuilder, Remains};
use raftline_storage::sim::LiveCorruption;
use raftline_storage::{CompactionRule, Disk, Log, SimDisk};
use rand::RngExt;

fn salvaged(disk: &SimDisk) -> Vec<Entry> {
    let mut entries = Vec::new();
    for fragment in Remains::of(disk, &dir(), GROUP).fragments {
        let collect = |header: &EntryHeader, payload: &[u8]| {
            entries.push((*header, Bytes::copy_from_slice(payload)));
            Ok(())
        };
        fragment.read(disk, collect).unwrap();
    }
    entries
}

/// Returns a log whose start is compacted, and whose files still hold truncated entries.
fn varied_log(seed: u64) -> (SimDisk, Log<SimDisk>) {
    let mut rng = random(seed);
    let (disk, mut log) = fresh(4000);
    let mut raw = Raw::new();
    raw.grow(&mut rng, 60);
    raw.append_to(&mut log, &mut rng);
    sync(&mut log);

    let rule = CompactionRule {
        through: Index(30),
        tombstones_before: Offset(20),
        memory_bytes_max: 1 << 20,
    };
    compact(&mut log, rule);

    log.truncate(Index(45)).unwrap();
    fill(&mut log, 99, 10, 100);
    sync(&mut log);
    (disk, log)
}

#[test]
fn a_flipped_bit_costs_at_most_one_entry() {
    for seed in 0..10 {
        let mut rng = random(seed);
        let (disk, log) = varied_log(seed);
        let entries = contents(&log);
        assert_eq!(salvaged(&disk), entries, "seed {seed}");

        for file in segment_files(&disk) {
            let bytes = disk.read(&file).unwrap();
            let used = bytes.iter().rposition(|byte| *byte != 0).unwrap() as u64;

            for at in [20, 100, rng.random_range(0..used), used] {
                let flip = LiveCorruption::Flip {
                    at,
                    bit: rng.random_range(0..8),
                };
                assert!(disk.corrupt_live(&file, flip).unwrap());
                let found = salvaged(&disk);
                assert!(disk.corrupt_live(&file, flip).unwrap());

                let lost = entries
                    .iter()
                    .filter(|it| it.0.kind != EntryKind::Gap && !found.contains(it));
                assert!(lost.count() <= 1, "seed {seed}: {flip:?} in {file:?}");
                assert!(
                    found.iter().all(|it| entries.contains(it)),
                    "seed {seed}: {flip:?} in {file:?}"
                );
            }
        }
    }
}

#[test]
fn a_record_that_looks_like_an_entry_is_not_salvaged() {
    let lookalike = EntryHeader {
        group: GROUP,
        id: id(1, 2),
        kind: EntryKind::NoOp,
        base_offset: Offset(1),
        record_count: 0,
        payload_bytes: 0,
    };
    let mut builder = Builder::new(Codec::None);
    builder
        .push(Timestamp(0), None, Some(&lookalike.encode(&[])), &[])
        .unwrap();
    let batch = builder.build();

    let (disk, mut log) = fresh(4000);
    let header = EntryHeader {
        id: id(1, 1),
        kind: EntryKind::Data,
        base_offset: Offset(0),
        record_count: 1,
        payload_bytes: u32::try_from(batch.len()).unwrap(),
        ..lookalike
    };
    log.append(header, [batch, Bytes::new()]);
    log.write().unwrap();
    let rest = fill(&mut log, 1, 2, 100);
    sync(&mut log);

    let file = &segment_files(&disk)[0];
    for at in 64..64 + header.entry_bytes() {
        let flip = LiveCorruption::Flip { at, bit: 3 };
        assert!(disk.corrupt_live(file, flip).unwrap());
        assert_eq!(salvaged(&disk), rest, "{flip:?}");
        assert!(disk.corrupt_live(file, flip).unwrap());
    }
}

#[test]
fn a_built_log_of_several_segments_opens_and_accepts_appends() {
    let (_, mut original) = varied_log(1);
    Writer::of(&original).membership(&mut original, 99);
    original.write().unwrap();
    fill(&mut original, 99, 3, 9 << 20);
    let mut entries = contents(&original);

    let disk = disk();
    let dir = dir();
    disk.create_dir_all(&dir).unwrap();
    let mut builder = LogBuilder::new(&disk, &dir, GROUP, original.start());
    for (header, payload) in &entries {
        builder.append(header, payload).unwrap();
    }
    let end = builder.finish().unwrap();
    assert_eq!(segment_files(&disk).len(), 2);

    let mut log = open(&disk, 4000, end).unwrap();
    entries.extend(fill(&mut log, 100, 1, 100));
    assert!(contents(&log) == entries);
}
