//! Tests that segment files copied to another replica either reproduce the source log or are not installed.

use crate::common::{GROUP, contents, dir, fill, fresh, open, segment_files, sync};
use raftline_proto::ids::{EntryRange, Index, Position, SealedSegment};
use raftline_storage::ship::{Staging, manifest};
use raftline_storage::{Disk, Log, SimDisk};

const SEGMENT_BYTES: u64 = 10_000;

/// Returns a source log that includes truncated entries, and its sealed segments that can be copied to another replica.
fn source() -> (Log<SimDisk>, EntryRange, Vec<SealedSegment>) {
    let (_, mut log) = fresh(SEGMENT_BYTES);
    fill(&mut log, 1, 30, 900);
    log.truncate(Index(16)).unwrap();
    fill(&mut log, 2, 40, 900);
    sync(&mut log);
    assert_eq!(
        log.sealed_segments(Index(3)),
        None,
        "no segment is committed"
    );

    let (range, segments) = log.sealed_segments(Index(40)).unwrap();
    assert_eq!((range.last.index, segments.len()), (Index(35), 4));
    (log, range, segments)
}

fn empty() -> SimDisk {
    let (disk, mut log) = fresh(SEGMENT_BYTES);
    log.prepare();
    disk
}

fn staging(disk: &SimDisk) -> Staging<SimDisk> {
    Staging::new(disk.clone(), dir(), GROUP)
}

/// Copies one segment file to the replica on `disk`, and returns the number of chunks that were needed.
fn ship(log: &Log<SimDisk>, segment: SealedSegment, disk: &SimDisk) -> usize {
    let mut at = 0;
    let mut chunks = 0;
    while at < segment.bytes {
        at = staging(disk)
            .store(
                segment,
                at,
                &log.defer_chunk(segment, at, 1000).unwrap().run().unwrap(),
            )
            .unwrap();
        chunks += 1;
    }

    chunks
}

#[test]
fn installed_segments_survive_a_power_cut() {
    let (log, range, segments) = source();
    let disk = empty();
    for segment in segments.iter().rev() {
        assert!(
            staging(&disk)
                .install(range, &manifest(&segments), Position::ZERO)
                .is_err()
        );
        ship(&log, *segment, &disk);
    }

    for wrong in [&segments[1..], &segments[..3], &[segments[0], segments[3]]] {
        assert!(
            staging(&disk)
                .install(range, &manifest(wrong), Position::ZERO)
                .is_err()
        );
    }

    let before = open(&disk, SEGMENT_BYTES, Position::ZERO).unwrap();
    assert!(before.recovery().has_staged && contents(&before).is_empty());

    let floor = staging(&disk)
        .install(range, &manifest(&segments), Position::ZERO)
        .unwrap();
    let mut copy = open(&disk.durable(), SEGMENT_BYTES, floor).unwrap();
    assert_eq!(contents(&copy), contents(&log)[..35]);
    assert_eq!(
        copy.next_summary(),
        Some(Index(1)),
        "it is opened by its footers"
    );
    assert!(!copy.recovery().torn && !copy.recovery().has_staged);

    fill(&mut copy, 3, 1, 900);
    assert_eq!(sync(&mut copy).index, Index(36));
}

/// A power cut before the last rename leaves any subset of the other renames.
#[test]
fn an_interrupted_install_keeps_an_overlapping_log_whole() {
    let (log, range, segments) = source();
    let (disk, mut old) = fresh(SEGMENT_BYTES);
    fill(&mut old, 1, 15, 900);
    fill(&mut old, 2, 15, 900);
    sync(&mut old);
    let old_floor = old.durable_position();
    let old_entries = contents(&old);
    drop(old);

    for segment in &segments {
        ship(&log, *segment, &disk);
    }
    let floor = staging(&disk)
        .install(range, &manifest(&segments), old_floor)
        .unwrap();

    let installed = open(&disk.durable(), SEGMENT_BYTES, floor).unwrap();
    assert_eq!(contents(&installed), contents(&log)[..35]);

    let files = segment_files(&disk);
    let (first, later) = files[files.len() - segments.len()..].split_first().unwrap();

    for subset in 0..1 << later.len() {
        let crashed = disk.durable();
        crashed.remove(first).unwrap();
        for (nth, file) in later.iter().enumerate() {
            if subset >> nth & 1 == 0 {
                crashed.remove(file).unwrap();
            }
        }

        let mut kept = open(&crashed, SEGMENT_BYTES, old_floor).unwrap();
        assert!(contents(&kept) == old_entries, "subset {subset:b}");

        let appended = fill(&mut kept, 2, 20, 900);
        sync(&mut kept);
        let reopened = open(&crashed.durable(), SEGMENT_BYTES, kept.durable_position()).unwrap();
        assert!(
            contents(&reopened) == [&old_entries[..], &appended[..]].concat(),
            "subset {subset:b}"
        );
    }
}

#[test]
fn shipment_resumes_after_a_kill() {
    let (log, _, segments) = source();
    let disk = empty();
    assert_eq!(ship(&log, segments[0], &disk), 10);

    staging(&disk)
        .store(
            segments[2],
            0,
            &log.defer_chunk(segments[2], 0, 8000)
                .unwrap()
                .run()
                .unwrap(),
        )
        .unwrap();

    let disk = disk.kill();
    assert_eq!(
        [segments[0], segments[2]].map(|segment| ship(&log, segment, &disk)),
        [1, 3]
    );

    staging(&disk).discard(Index(1));
    assert_eq!(
        [segments[0], segments[2]].map(|segment| ship(&log, segment, &disk)),
        [10, 1]
    );

    for name in disk.list(&dir()).unwrap() {
        disk.damage(&dir().join(name), 500, b"rot").unwrap();
    }

    assert_eq!(
        ship(&log, segments[0], &disk),
        10,
        "a corrupt staged file is shipped again"
    );
}

#[test]
fn a_segment_with_any_byte_changed_is_not_kept() {
    let (log, _, segments) = source();
    let disk = empty();
    let sound = log
        .defer_chunk(segments[1], 0, u64::MAX)
        .unwrap()
        .run()
        .unwrap();

    for at in 0..sound.len() {
        let mut bytes = sound.to_vec();
        bytes[at] ^= 4;
        assert_eq!(
            staging(&disk).store(segments[1], 0, &bytes).unwrap(),
            0,
            "byte {at}"
        );
    }
}
