//! Tests recovery: invalid data after the position known to be fsynced is truncated, and corruption before it is
//! reported.

use crate::common::{
    Entry, GROUP, Writer, contents, dir, disk, fill, fresh, id, open, options, segment_files, sync,
};
use bytes::Bytes;
use expect_test::expect;
use raftline_proto::entry::{EntryError, HEADER_BYTES};
use raftline_proto::ids::{GroupId, Index, Offset, Position};
use raftline_storage::{Damage, Disk, DiskFile, Log, OpenError, SimDisk};
use std::io::IoSlice;

const SEGMENT_HEADER: u64 = 64;
const ENTRY: u64 = 148;

/// Returns a log with one segment of 10 fsynced and 10 unsynced entries of 148 bytes each, and the position up to which
/// it is fsynced.
fn half_durable() -> (SimDisk, Vec<Entry>, Position) {
    let (disk, mut log) = fresh(1 << 20);
    let mut entries = fill(&mut log, 1, 10, 100);
    sync(&mut log);
    let floor = log.durable_position();
    assert_eq!(floor, Position(SEGMENT_HEADER + 10 * ENTRY));
    entries.extend(fill(&mut log, 1, 10, 100));
    (disk.kill(), entries, floor)
}

/// Returns a log with 20 fsynced entries of 148 bytes each, in segments of 5 entries.
fn all_durable() -> (SimDisk, Vec<Entry>, Position) {
    let (disk, mut log) = fresh(SEGMENT_HEADER + 5 * ENTRY);
    let entries = fill(&mut log, 1, 20, 100);
    sync(&mut log);
    assert_eq!(log.segment_count(), 4);
    (disk.kill(), entries, log.durable_position())
}

fn at_of(index: u64) -> u64 {
    SEGMENT_HEADER + (index - 1) * ENTRY
}

/// Returns all segment files with their contents.
fn everything(disk: &SimDisk) -> Vec<(std::path::PathBuf, Vec<u8>)> {
    segment_files(disk)
        .into_iter()
        .map(|file| (file.clone(), disk.read(&file).unwrap()))
        .collect()
}

fn open_error(disk: &SimDisk, floor: Position) -> OpenError {
    let before = everything(disk);
    let Err(error) = open(disk, 1 << 20, floor) else {
        panic!("opened")
    };
    assert_eq!(
        everything(disk),
        before,
        "a log that was not opened must not change"
    );
    error
}

fn flip(disk: &SimDisk, file: usize, at: u64) {
    let file = segment_files(disk).remove(file);
    let byte = disk.read(&file).unwrap()[usize::try_from(at).unwrap()];
    disk.damage(&file, at, &[byte ^ 0x40]).unwrap();
}

#[test]
fn invalid_entry_above_the_floor_is_truncated_for_good() {
    let torn = [0; 60];
    let garbage = [0xa5; 60];
    let length = u32::MAX.to_le_bytes();

    // Corrupt entry 13's header, payload, magic and size in turn. The last case zeroes it and all later entries.
    for (at, bytes) in [
        (0, &torn[..]),
        (70, &garbage),
        (4, &garbage[..2]),
        (36, &length),
        (0, &[0; 8 * 148]),
    ] {
        let (disk, mut entries, floor) = half_durable();
        disk.damage(&segment_files(&disk)[0], at_of(13) + at, bytes)
            .unwrap();

        let mut log = open(&disk, 1 << 20, floor).unwrap();
        entries.truncate(12);
        assert_eq!(contents(&log), entries);
        assert_eq!(log.durable(), id(1, 12));

        let zeros_only = bytes.len() > 1000;
        assert_eq!(log.recovery().bytes_cut > 0, !zeros_only);

        // Another leader rewrites entry 13 with the same size. The old entries after it are at the right offsets, but
        // must not follow it.
        entries.extend(fill(&mut log, 2, 1, 100));
        sync(&mut log);

        for floor in [log.durable_position(), Position::ZERO] {
            assert_eq!(
                contents(&open(&disk.kill(), 1 << 20, floor).unwrap()),
                entries
            );
        }
    }
}

#[test]
fn garbage_after_the_last_entry_is_truncated() {
    let (disk, mut entries, floor) = half_durable();
    disk.damage(
        &segment_files(&disk)[0],
        at_of(21),
        b"left over from something else",
    )
    .unwrap();

    let mut log = open(&disk, 1 << 20, floor).unwrap();
    assert_eq!(contents(&log), entries);
    assert_eq!(log.recovery().bytes_cut, 29);

    entries.extend(fill(&mut log, 1, 1, 10));
    assert_eq!(log.segment_count(), 2);
    assert_eq!(contents(&open(&disk, 1 << 20, floor).unwrap()), entries);
}

#[test]
fn every_flipped_byte_below_the_floor_is_reported_without_truncation() {
    let (disk, _, floor) = half_durable();
    for at in 0..floor.0 {
        let disk = disk.kill();
        flip(&disk, 0, at);
        match open_error(&disk, floor) {
            OpenError::Corrupt {
                file,
                at: found,
                position,
                floor: told,
                ..
            } => {
                assert_eq!(file, segment_files(&disk)[0]);
                let entry = if at < SEGMENT_HEADER {
                    0
                } else {
                    at_of(1 + (at - SEGMENT_HEADER) / ENTRY)
                };
                assert_eq!(
                    (found, position, told),
                    (entry, Position(entry), floor),
                    "byte {at}"
                );
            }
            error => panic!("byte {at}: {error}"),
        }
    }
}

#[test]
fn floor_separates_torn_tail_from_corruption_to_the_byte() {
    let (disk, entries, floor) = half_durable();
    flip(&disk, 0, floor.0);
    let log = open(&disk.kill(), 1 << 20, floor).unwrap();
    assert_eq!(contents(&log), entries[..10]);
    assert!(matches!(open_error(&disk, floor + 1), OpenError::Corrupt { at, .. } if at == floor.0));
}

#[test]
fn the_error_names_file_position_and_reason() {
    let (disk, _, floor) = half_durable();
    flip(&disk, 0, at_of(4) + 100);
    expect![[r#"/data/groups/7/0000000000000001.segment is damaged at byte 508, in data that was already fsynced: checksum mismatch: 5f306541 stored, 33b26608 computed. Check the disk for faults. This broker repairs its replica from the other replicas, and needs no restart. If there are none, restore an intact copy of the log, and restart the broker. See "Corrupt replicas" in docs/recovery.md"#]].assert_eq(&open_error(&disk, floor).to_string());
}

#[test]
fn a_missing_segment_is_reported() {
    for missing in 0..4 {
        let (disk, _, floor) = all_durable();
        let file = segment_files(&disk).remove(missing);
        disk.remove(&file).unwrap();

        let error = open_error(&disk, floor);
        let OpenError::Corrupt { reason, .. } = &error else {
            panic!("{error}")
        };

        if missing == 3 {
            assert_eq!(*reason, Damage::Missing);
        } else {
            let previous = id(1, 5 * (missing as u64 + 1));
            assert_eq!(*reason, Damage::Detached { previous }, "{error}");
        }
    }

    let (disk, _, floor) = all_durable();
    disk.remove_dir_all(&dir()).unwrap();
    assert!(matches!(
        open_error(&disk, floor),
        OpenError::Corrupt {
            reason: Damage::Missing,
            ..
        }
    ));
}

#[test]
fn corrupt_segment_header_is_reported() {
    for (nth, at) in [(0, 0), (0, 4), (1, 20), (2, 33), (3, 60)] {
        let (disk, _, floor) = all_durable();
        flip(&disk, nth, at);
        let error = open_error(&disk, floor);
        let OpenError::Corrupt {
            file,
            reason: Damage::Header(_),
            ..
        } = &error
        else {
            panic!("{error}")
        };
        assert_eq!(*file, segment_files(&disk)[nth]);
    }
}

#[test]
fn unsynced_segment_may_be_lost_entirely() {
    let (disk, mut log) = fresh(SEGMENT_HEADER + 5 * ENTRY);
    let entries = fill(&mut log, 1, 5, 100);
    sync(&mut log);

    let floor = log.durable_position();
    fill(&mut log, 1, 10, 100);
    for nth in [1, 2] {
        let disk = disk.kill();
        disk.damage(&segment_files(&disk)[nth], 0, &[0; 64])
            .unwrap();

        let log = open(&disk, 1 << 20, floor).unwrap();
        assert_eq!(contents(&log)[..5], entries);
        assert_eq!(log.last(), id(1, 5 * nth as u64));
        assert_eq!(
            segment_files(&disk).len(),
            nth,
            "the lost segments are removed"
        );
    }
}

#[test]
fn misplaced_entries_are_detected() {
    let (disk, _, floor) = half_durable();
    let file = segment_files(&disk).remove(0);
    let bytes = disk.read(&file).unwrap();
    let range = |index: u64| {
        usize::try_from(at_of(index)).unwrap()..usize::try_from(at_of(index + 1)).unwrap()
    };

    // A valid entry is written over a different one.
    disk.damage(&file, at_of(5), &bytes[range(3)]).unwrap();
    let OpenError::Corrupt { at, reason, .. } = open_error(&disk, floor) else {
        panic!("opened")
    };

    assert_eq!(
        (at, reason),
        (
            at_of(5),
            Damage::Index {
                expected: Index(5),
                found: Index(3)
            }
        )
    );

    // A valid entry of another group.
    let (disk, _, floor) = half_durable();
    let (mut header, payload) = half_durable().1[4].clone();
    header.group = GroupId(8);
    disk.damage(
        &file,
        at_of(5),
        &[&header.encode(&[&payload])[..], &payload].concat(),
    )
    .unwrap();

    let OpenError::Corrupt { reason, .. } = open_error(&disk, floor) else {
        panic!("opened")
    };

    assert_eq!(
        reason,
        Damage::Group {
            expected: GROUP,
            found: GroupId(8)
        }
    );
}

#[test]
fn another_groups_directory_is_refused() {
    let (disk, _, floor) = half_durable();
    let Err(error) = Log::open(disk, &dir(), GroupId(8), options(1 << 20), floor) else {
        panic!("opened")
    };

    assert!(
        matches!(
            error,
            OpenError::WrongGroup {
                expected: GroupId(8),
                found: GROUP,
                ..
            }
        ),
        "{error}"
    );
    expect!["/data/groups/7/0000000000000001.segment belongs to another partition, so log directories were mixed up: the directory of Raft group 8 holds the log of Raft group 7. Stop the broker, and put the right directory back. If that directory is lost, move the wrong one away, and the broker rebuilds the replica"].assert_eq(&error.to_string());
}

#[test]
fn segment_with_another_segments_file_name_is_refused() {
    let (disk, _, floor) = all_durable();
    let files = segment_files(&disk);
    disk.remove(&files[1]).unwrap();
    disk.rename(&files[2], &files[1]).unwrap();

    let error = open_error(&disk, floor);
    expect![[r#"/data/groups/7/0000000000000002.segment is damaged at byte 0, in data that was already fsynced: the file was renamed or overwritten: found the header of segment 3 in the file of segment 2. Check the disk for faults. This broker repairs its replica from the other replicas, and needs no restart. If there are none, restore an intact copy of the log, and restart the broker. See "Corrupt replicas" in docs/recovery.md"#]].assert_eq(&error.to_string());
}

#[test]
fn newer_segment_and_entry_versions_are_refused() {
    // A segment in a newer format.
    let (disk, _, floor) = half_durable();
    let file = segment_files(&disk).remove(0);
    let mut head = disk.read(&file).unwrap()[..64].to_vec();
    head[8] = 5;

    let crc = crc32fast::hash(&head[4..]);
    head[..4].copy_from_slice(&crc.to_le_bytes());
    disk.damage(&file, 0, &head).unwrap();

    for floor in [Position::ZERO, floor] {
        let error = open_error(&disk, floor);
        assert!(
            matches!(
                error,
                OpenError::NewerVersion {
                    found: 5,
                    known: 4,
                    ..
                }
            ),
            "{error}"
        );
    }
    expect!["/data/groups/7/0000000000000001.segment: segment format version 5 is newer than version 4, the newest that this program supports: run a newer Raftline"].assert_eq(&open_error(&disk, floor).to_string());

    // An entry of a newer version above the floor is not a torn tail, unless its checksum is wrong.
    for good in [true, false] {
        let (disk, entries, floor) = half_durable();
        let at = usize::try_from(at_of(15)).unwrap();
        let mut entry = disk.read(&file).unwrap()[at..at + 148].to_vec();
        entry[6] = 2;

        if good {
            let crc = crc32fast::hash(&entry[4..]);
            entry[..4].copy_from_slice(&crc.to_le_bytes());
        }
        disk.damage(&file, at_of(15), &entry).unwrap();

        if good {
            let error = open_error(&disk, floor);
            assert!(
                matches!(
                    error,
                    OpenError::NewerVersion {
                        what: "entry",
                        found: 2,
                        ..
                    }
                ),
                "{error}"
            );
        } else {
            assert_eq!(
                contents(&open(&disk, 1 << 20, floor).unwrap()),
                entries[..14]
            );
        }
    }
}

#[test]
fn reset_starts_the_log_at_any_index_and_offset() {
    let (disk, mut log) = fresh(1 << 20);
    fill(&mut log, 1, 10, 100);
    sync(&mut log);
    log.reset(id(7, 1000), Offset(5000), None).unwrap();
    assert_eq!(
        (log.start(), log.last(), log.durable()),
        ((id(7, 1000), Offset(5000)), id(7, 1000), id(0, 0))
    );

    let entries = fill(&mut log, 8, 3, 100);
    assert_eq!(sync(&mut log), id(8, 1003));
    assert_eq!(
        segment_files(&disk).len(),
        1,
        "the old segment goes once the new one is durable"
    );

    let log = open(&disk.durable(), 1 << 20, log.durable_position()).unwrap();
    assert_eq!(
        (log.start(), contents(&log)),
        ((id(7, 1000), Offset(5000)), entries)
    );
    assert_eq!(log.term_starts(), [id(8, 1001)]);
}

#[test]
fn truncation_across_segments_leaves_one_log() {
    for from in 1..=20 {
        let (disk, mut entries, floor) = all_durable();
        let mut log = open(&disk, SEGMENT_HEADER + 5 * ENTRY, floor).unwrap();
        log.truncate(Index(from)).unwrap();
        entries.truncate(usize::try_from(from).unwrap() - 1);
        assert_eq!(contents(&log), entries);

        entries.extend(fill(&mut log, 2, 7, 100));
        let before_sync = open(&disk.durable(), 1 << 20, floor).unwrap();
        assert_eq!(
            before_sync.last(),
            id(1, 20),
            "without a sync the old log stands"
        );

        sync(&mut log);
        let log = open(&disk.durable(), 1 << 20, log.durable_position()).unwrap();
        assert_eq!(contents(&log), entries, "from {from}");
        assert!(
            log.recovery()
                .segments
                .iter()
                .filter(|segment| segment.live)
                .count()
                >= 2
        );
    }
}

#[test]
fn inspect_changes_nothing_on_disk() {
    let (disk, entries, floor) = half_durable();
    disk.damage(&segment_files(&disk)[0], at_of(13), &[0; 60])
        .unwrap();

    let before = everything(&disk);
    let counters = disk.counters();
    let log = Log::inspect(disk.clone(), &dir(), GROUP, floor).unwrap();
    assert_eq!(contents(&log), entries[..12]);
    assert!(log.holds(id(1, 12)) && !log.holds(id(1, 13)) && !log.holds(id(2, 12)));
    assert_eq!(
        log.recovery().segments[0].stop,
        Damage::Entry(EntryError::Empty)
    );
    assert_eq!(everything(&disk), before);
    assert_eq!(
        (disk.counters().writes, disk.counters().file_syncs),
        (counters.writes, counters.file_syncs)
    );
}

#[test]
fn open_syncs_the_entries_of_a_killed_process() {
    let (disk, entries, floor) = half_durable();
    let log = open(&disk, 1 << 20, floor).unwrap();
    assert_eq!(log.durable(), id(1, 20));
    assert_eq!(log.recovery().bytes_settled, 10 * ENTRY);
    assert_eq!(
        contents(&open(&disk.durable(), 1 << 20, log.durable_position()).unwrap()),
        entries
    );
}

#[test]
fn open_rewrites_entries_lost_by_a_failed_sync() {
    let (disk, mut log) = fresh(1 << 20);
    let entries = fill(&mut log, 1, 10, 100);
    disk.fail_next_sync();
    assert!(log.begin_sync().unwrap().run().is_err());

    // The process stops. The page cache still has the bytes, marked as clean.
    let disk = disk.kill();
    let log = open(&disk, 1 << 20, Position::ZERO).unwrap();
    assert_eq!(contents(&log), entries);
    assert_eq!(
        contents(&open(&disk.durable(), 1 << 20, log.durable_position()).unwrap()),
        entries
    );
}

#[test]
fn open_rewrites_a_lost_start_flag_before_removing_earlier_segments() {
    let (disk, mut log) = fresh(1000);
    let entries = fill(&mut log, 1, 30, 100);
    sync(&mut log);

    let floor = log.durable_position();
    assert!(log.trim(log.next_offset(), log.last().index).unwrap());
    disk.fail_next_sync();
    assert!(log.begin_sync().unwrap().run().is_err());
    assert_eq!(contents(&log), entries, "nothing goes");

    // The process stops. The page cache still marks a later segment as the log's start.
    let disk = disk.kill();
    let left = contents(&open(&disk, 1000, floor).unwrap());
    assert!((1..entries.len()).contains(&left.len()));
    assert_eq!(contents(&open(&disk.durable(), 1000, floor).unwrap()), left);
}

#[test]
fn opening_an_idle_log_costs_little() {
    let disk = disk();
    let mut log = open(&disk, 1 << 20, Position::ZERO).unwrap();
    assert_eq!(
        (disk.counters().opens, disk.counters().file_syncs),
        (0, 0),
        "a log without entries costs nothing"
    );

    fill(&mut log, 1, 3, 100);
    sync(&mut log);
    let before = disk.counters();
    let floor = log.durable_position();
    open(&disk, 1 << 20, floor).unwrap();

    let after = disk.counters();
    assert_eq!(
        (after.file_syncs, after.dir_syncs, after.writes),
        (before.file_syncs, before.dir_syncs, before.writes)
    );
    assert!(after.opens - before.opens <= 2);
}

#[test]
fn unrelated_file_in_the_log_directory_is_ignored() {
    let (disk, entries, floor) = half_durable();
    let file = disk.create(&dir().join("notes.txt")).unwrap();
    file.write_at(&[IoSlice::new(b"mine")], 0).unwrap();
    assert_eq!(contents(&open(&disk, 1 << 20, floor).unwrap()), entries);
    assert!(disk.list(&dir()).unwrap().contains(&"notes.txt".to_owned()));
}

#[test]
fn entry_that_extends_past_the_end_of_the_file_is_discarded() {
    let (disk, mut log) = fresh(4096);
    let mut writer = Writer::of(&log);
    let first = writer.data(&mut log, 1, 100);
    log.write().unwrap();
    sync(&mut log);

    let floor = log.durable_position();
    let mut header = first.0;
    header.id = id(1, 2);
    header.base_offset = log.next_offset();
    header.payload_bytes = 5000;

    let payload = Bytes::from(vec![1; 5000]);
    let head = header.encode(&[&payload]);
    let file = segment_files(&disk).remove(0);
    disk.damage(
        &file,
        at_of(2),
        &[&head[..], &payload[..HEADER_BYTES]].concat(),
    )
    .unwrap();
    assert_eq!(contents(&open(&disk, 4096, floor).unwrap()), [first]);
}
