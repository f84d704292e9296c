//! Tests that a log with two snapshots survives any corruption up to the last one.

use crate::common::{
    Entry, GROUP, Writer, contents, dir, fill, fresh, id, open, segment_files, sync,
};
use raftline_proto::entry::EntryKind;
use raftline_proto::ids::{Index, Position};
use raftline_storage::{Disk, Log, OpenError, SimDisk, SnapshotRepair, repair_with_snapshot};

/// Returns a log of five segments with three entries each: data, snapshot, data, snapshot, data.
fn with_two_snapshots() -> (SimDisk, Vec<Entry>, Position) {
    let (disk, mut log) = fresh(1 << 20);
    let mut writer = Writer::of(&log);
    let mut entries = Vec::new();
    for term in 1..=2 {
        entries.extend((0..3).map(|_| writer.data(&mut log, term, 40)));
        entries.extend((0..3).map(|part| writer.part(&mut log, term, part, part == 2)));
    }

    entries.extend((0..3).map(|_| writer.data(&mut log, 2, 40)));
    log.write().unwrap();
    sync(&mut log);
    assert_eq!(log.segment_count(), 5);

    (disk.kill(), entries, log.durable_position())
}

/// Repairs the log until it opens. Returns the repairs and the log.
fn mended(
    disk: &SimDisk,
    floor: Position,
    committed: u64,
) -> Result<(Vec<SnapshotRepair>, Log<SimDisk>), OpenError> {
    let mut all = Vec::new();
    loop {
        match open(disk, 1 << 20, floor) {
            Err(error) => {
                match repair_with_snapshot(disk, &dir(), GROUP, Index(committed)).unwrap() {
                    Some(mended) => all.push(mended),
                    None => return Err(error),
                }
            }
            Ok(log) => return Ok((all, log)),
        }
    }
}

/// Returns the entries from position `from`, with those in `gone` replaced by gaps.
fn left(entries: &[Entry], from: usize, gone: std::ops::Range<usize>) -> Vec<Entry> {
    let gap = |nth: usize, (header, payload): &Entry| {
        let mut header = *header;
        let is_gone = gone.contains(&nth);
        (header.kind, header.payload_bytes) = if is_gone {
            (EntryKind::Gap, 0)
        } else {
            (header.kind, header.payload_bytes)
        };

        (
            header,
            if is_gone {
                bytes::Bytes::new()
            } else {
                payload.clone()
            },
        )
    };

    (0..)
        .zip(entries)
        .skip(from)
        .map(|(nth, entry)| gap(nth, entry))
        .collect()
}

#[test]
fn any_corrupt_byte_in_or_before_a_snapshot_is_repaired() {
    let (disk, entries, floor) = with_two_snapshots();
    let files = segment_files(&disk);
    let before = |nth: usize| vec![SnapshotRepair::Before(files[nth].clone())];
    let without = |nth: usize| vec![SnapshotRepair::Snapshot(files[nth].clone())];
    let mut opened = [0; 5];
    let mut refused = 0;

    for (nth, file) in files.iter().enumerate() {
        for at in 0..disk.read(file).unwrap().len().min(700) {
            let disk = disk.kill();
            let byte = disk.read(file).unwrap()[at];
            disk.damage(file, at as u64, &[byte ^ 0x10]).unwrap();

            let (told, mut log) = match mended(&disk, floor, 15) {
                Ok((told, _)) if told.is_empty() => continue,
                Ok(mended) => mended,
                Err(_) => {
                    assert_eq!(nth, 4, "byte {at} of {}", file.display());
                    refused += 1;
                    continue;
                }
            };

            opened[nth] += 1;
            let (expected, is_left) = match nth {
                0 => (before(1), left(&entries, 3, 0..0)),
                1 => (without(1), left(&entries, 0, 3..6)),
                2 => (before(3), left(&entries, 9, 0..0)),
                _ => (without(3), left(&entries, 0, 9..12)),
            };
            assert_eq!(
                (told, contents(&log)),
                (expected, is_left),
                "byte {at} of {}",
                file.display()
            );
            assert_eq!(log.last(), id(2, 15));

            // The repaired log accepts appends and is unchanged after a restart.
            Writer::of(&log).no_op(&mut log, 3);
            log.write().unwrap();
            sync(&mut log);

            let again = open(&disk.durable(), 1 << 20, log.durable_position()).unwrap();
            assert_eq!(contents(&again), contents(&log));
        }
    }

    assert!(
        opened[..4].iter().all(|count| *count > 180) && opened[4] == 0 && refused > 180,
        "{opened:?} {refused}"
    );
}

#[test]
fn repair_needs_an_intact_committed_snapshot() {
    let (disk, entries, floor) = with_two_snapshots();
    let files = segment_files(&disk);

    // Trim the log to the first snapshot.
    let mut log = open(&disk, 1 << 20, floor).unwrap();
    log.trim(log.next_offset(), Index(4)).unwrap();
    sync(&mut log);
    assert_eq!(log.start().0, id(1, 3));

    let disk = disk.kill();
    let damage = |disk: &SimDisk, nth: usize| disk.damage(&files[nth], 130, &[0xee; 9]).unwrap();
    damage(&disk, 1);

    let (told, log) = mended(&disk.kill(), floor, 15).unwrap();
    assert_eq!(
        (told, contents(&log)),
        (
            vec![SnapshotRepair::Before(files[3].clone())],
            left(&entries, 9, 0..0)
        )
    );

    // A snapshot that is not known to be committed may have been replaced.
    assert!(mended(&disk.kill(), floor, 11).is_err());
    damage(&disk, 3);
    assert!(mended(&disk, floor, 15).is_err(), "both are damaged");
}

#[test]
fn snapshot_with_a_missing_file_is_replaced_by_gaps() {
    let (disk, entries, floor) = with_two_snapshots();
    let file = segment_files(&disk).remove(3);
    disk.remove(&file).unwrap();

    let (told, log) = mended(&disk, floor, 15).unwrap();
    assert_eq!(
        (told, contents(&log)),
        (
            vec![SnapshotRepair::Snapshot(file)],
            left(&entries, 0, 9..12)
        )
    );
}

/// Truncated entries stay in their file. They must not reappear if the segment that superseded them is lost.
#[test]
fn repair_does_not_restore_truncated_entries() {
    let (disk, mut log) = fresh(1 << 20);
    fill(&mut log, 1, 5, 40);
    log.truncate(Index(4)).unwrap();
    fill(&mut log, 2, 2, 40);

    let mut writer = Writer::of(&log);
    writer.part(&mut log, 2, 0, true);
    writer.data(&mut log, 2, 40);
    log.write().unwrap();
    sync(&mut log);

    let floor = log.durable_position();
    let files = segment_files(&disk);
    assert_eq!((files.len(), log.last()), (4, id(2, 7)));

    for damaged in [false, true] {
        let disk = disk.kill();
        match damaged {
            true => disk.damage(&files[1], 20, &[0xee; 9]).unwrap(),
            false => disk.remove(&files[1]).unwrap(),
        }
        assert!(mended(&disk, floor, 5).is_err());
        assert_eq!(
            mended(&disk, floor, 7).unwrap().0,
            [SnapshotRepair::Before(files[2].clone())]
        );
    }
}

#[test]
fn truncated_snapshot_cannot_start_the_log() {
    let (disk, mut log) = fresh(1 << 20);
    let mut writer = Writer::of(&log);
    writer.data(&mut log, 1, 40);
    for part in 0..3 {
        drop(writer.part(&mut log, 1, part, part == 2));
    }

    log.write().unwrap();
    log.truncate(Index(4)).unwrap();
    fill(&mut log, 2, 3, 40);
    sync(&mut log);

    let disk = disk.kill();
    disk.damage(&segment_files(&disk)[0], 70, &[0xee; 9])
        .unwrap();
    assert!(mended(&disk, log.durable_position(), 6).is_err());
}
