//! Tests full and failing disks: the log reports the error, stays intact, and resumes when it can.

use crate::common::{Writer, contents, dir, fill, fresh, id, open, segment_files, sync};
use expect_test::expect;
use raftline_proto::batch::Codec;
use raftline_proto::ids::{Index, Offset};
use raftline_storage::{Disk, DiskFile, Log, LogOptions, SimDisk};
use std::io::{ErrorKind, IoSlice};

#[test]
fn full_disk_rejects_the_write_and_leaves_the_log_intact() {
    let (disk, mut log) = fresh(1 << 20);
    let mut entries = fill(&mut log, 1, 100, 100);
    sync(&mut log);
    disk.set_capacity(Some(disk.used_bytes()));

    let mut writer = Writer::of(&log);
    for _ in 0..100 {
        writer.data(&mut log, 1, 100);
    }

    let error = log.write().unwrap_err();
    assert_eq!(
        (error.last, error.source.kind()),
        (id(1, 100), ErrorKind::StorageFull)
    );
    expect!["failed to append to the log: /data/groups/7/0000000000000001.segment: no space left"]
        .assert_eq(&error.to_string());
    assert_eq!((log.last(), contents(&log)), (id(1, 100), entries.clone()));
    assert!(log.begin_sync().is_none(), "nothing changed");

    // Preallocated space is still available for small writes.
    entries.extend(fill(&mut log, 1, 1, 100));
    disk.set_capacity(None);
    entries.extend(fill(&mut log, 1, 200, 100));
    sync(&mut log);
    assert_eq!(contents(&log), entries);
    assert_eq!(
        contents(&open(&disk.durable(), 1 << 20, log.durable_position()).unwrap()),
        entries
    );
}

#[test]
fn a_nearly_full_disk_is_used_to_the_last_page() {
    let (disk, mut log) = fresh(1 << 20);
    fill(&mut log, 1, 1, 100);
    disk.set_capacity(Some(disk.used_bytes() + 8192));
    let before = log.bytes();
    fill(&mut log, 1, 1, 20_000);
    assert!(
        log.bytes() > before + 20_000,
        "a whole step does not fit any more, but the entry does"
    );
}

#[test]
fn full_disk_leaves_no_partly_created_segment() {
    let (disk, mut log) = fresh(8192);
    let entries = fill(&mut log, 1, 50, 100);
    sync(&mut log);
    assert_eq!(segment_files(&disk).len(), 1);

    disk.set_capacity(Some(disk.used_bytes() + 1000));
    let mut writer = Writer::of(&log);
    for _ in 0..20 {
        writer.data(&mut log, 1, 100);
    }

    // The first part still fits the old segment, and is kept.
    let error = log.write().unwrap_err();
    assert!(error.last > id(1, 50) && error.last < id(1, 70));
    assert_eq!(segment_files(&disk).len(), 1);
    assert_eq!(contents(&log)[..50], entries);

    disk.set_capacity(None);
    log.truncate(Index(30)).unwrap();
    let mut kept = entries[..29].to_vec();
    kept.extend(fill(&mut log, 2, 5, 100));
    sync(&mut log);
    assert_eq!(
        contents(&open(&disk.durable(), 8192, log.durable_position()).unwrap()),
        kept
    );
}

#[test]
fn truncation_needs_no_disk_space() {
    let (disk, mut log) = fresh(8192);
    let entries = fill(&mut log, 1, 120, 100);
    sync(&mut log);

    let late = fill(&mut log, 1, 1, 100);
    let under_way = log.begin_sync().unwrap();
    disk.set_capacity(Some(disk.used_bytes()));
    log.truncate(Index(100)).unwrap();
    log.truncate(Index(30)).unwrap();
    assert!(log.has_pending_segment());
    assert_eq!(
        (log.last(), log.durable(), contents(&log)),
        (id(1, 29), id(1, 29), entries[..29].to_vec())
    );

    // An fsync that started earlier confirms none of the truncated entries.
    under_way.run().unwrap();
    assert_eq!(log.durable_through(under_way.through()), id(1, 29));

    // Until the segment exists, the log accepts no entry, and a restart undoes the truncation.
    let mut writer = Writer::of(&log);
    writer.data(&mut log, 2, 100);
    assert_eq!(log.write().unwrap_err().last, id(1, 29));
    assert!(log.create_pending_segment().is_err());

    let again = open(&disk.kill(), 8192, log.durable_position()).unwrap();
    assert_eq!(contents(&again), [&entries[..], &late].concat());

    disk.set_capacity(None);
    let mut kept = entries[..29].to_vec();
    kept.extend(fill(&mut log, 2, 5, 100));
    assert!(!log.has_pending_segment());

    sync(&mut log);
    assert_eq!(
        contents(&open(&disk.durable(), 8192, log.durable_position()).unwrap()),
        kept
    );
    assert_eq!(
        segment_files(&disk).len(),
        log.segment_count(),
        "the replaced segments are removed"
    );
}

#[test]
fn reset_needs_no_disk_space_but_is_not_durable_without_it() {
    let (disk, mut log) = fresh(8192);
    let entries = fill(&mut log, 1, 120, 100);
    sync(&mut log);
    disk.set_capacity(Some(disk.used_bytes()));
    log.truncate(Index(50)).unwrap();
    log.reset(id(2, 500), Offset(900), None).unwrap();
    assert_eq!(
        (log.last(), log.start()),
        (id(2, 500), (id(2, 500), Offset(900)))
    );
    assert_eq!(
        (
            log.durable(),
            contents(&log).len(),
            log.begin_sync().is_none()
        ),
        (id(0, 0), 0, true)
    );

    let again = open(&disk.kill(), 8192, log.durable_position()).unwrap();
    assert_eq!(contents(&again), entries);

    disk.set_capacity(None);
    log.create_pending_segment().unwrap();
    assert_eq!(sync(&mut log), id(2, 500));

    let more = fill(&mut log, 2, 5, 100);
    sync(&mut log);
    let again = open(&disk.durable(), 8192, log.durable_position()).unwrap();
    assert_eq!(
        (again.start(), contents(&again)),
        ((id(2, 500), Offset(900)), more)
    );
    assert_eq!(segment_files(&disk).len(), 1);
}

#[test]
fn truncating_all_entries_on_a_full_disk_keeps_the_log_start() {
    let (disk, mut log) = fresh(8192);
    fill(&mut log, 1, 120, 100);
    sync(&mut log);
    disk.set_capacity(Some(disk.used_bytes()));
    log.truncate(Index(1)).unwrap();
    assert_eq!(
        (log.last(), log.next_offset(), contents(&log).len()),
        (id(0, 0), Offset(0), 0)
    );

    disk.set_capacity(None);
    let entries = fill(&mut log, 2, 5, 100);
    sync(&mut log);
    assert_eq!(
        contents(&open(&disk.durable(), 8192, log.durable_position()).unwrap()),
        entries
    );
}

#[test]
fn partial_write_is_void_after_the_next_write() {
    // Two complete entries and part of a third reach the file.
    let (disk, mut log) = fresh(1 << 20);
    let mut entries = fill(&mut log, 1, 5, 100);
    sync(&mut log);
    disk.fail_next_write(2 * 148 + 50);

    let mut writer = Writer::of(&log);
    for _ in 0..4 {
        writer.data(&mut log, 1, 100);
    }
    assert_eq!(log.write().unwrap_err().last, id(1, 5));

    // Another leader's entry of the same size replaces the first. The leftover second entry must not follow it.
    entries.extend(fill(&mut log, 2, 1, 100));
    assert_eq!(log.segment_count(), 2);

    sync(&mut log);
    assert_eq!(contents(&log), entries);

    for floor in [log.durable_position(), raftline_proto::ids::Position::ZERO] {
        assert_eq!(
            contents(&open(&disk.kill(), 1 << 20, floor).unwrap()),
            entries
        );
    }
}

#[test]
fn failed_preallocation_on_a_full_disk_is_harmless() {
    let (disk, mut log) = fresh(1 << 20);
    fill(&mut log, 1, 100, 100);
    disk.set_capacity(Some(disk.used_bytes() + 100));

    let allocation = log.allocation_wanted().unwrap();
    assert!(log.allocation_wanted().is_none(), "one at a time");

    let result = allocation.run();
    assert_eq!(result.as_ref().unwrap_err().kind(), ErrorKind::StorageFull);
    log.allocated(allocation, result);
    fill(&mut log, 1, 1, 100);
    disk.set_capacity(None);

    let allocation = log.allocation_wanted().unwrap();
    let result = allocation.run();
    assert!(result.is_ok());

    let used = disk.used_bytes();
    log.allocated(allocation, result);
    fill(&mut log, 1, 80, 100);
    assert_eq!(disk.used_bytes(), used, "the space was preallocated");
}

#[test]
fn next_file_is_preallocated_before_a_time_based_roll() {
    let (disk, mut log) = fresh(1 << 20);
    log.configure(LogOptions {
        segment_bytes: 1 << 20,
        segment_ms: 0,
    });
    Writer::of(&log).no_op(&mut log, 1);
    log.write().unwrap();
    assert!(
        log.allocation_wanted().is_none(),
        "a log that may never need another file has one"
    );

    let record = |log: &mut Log<SimDisk>, time| {
        Writer::of(log).batch(log, 1, Codec::None, &[time]);
        log.write().unwrap();
    };
    record(&mut log, 0);

    for time in 1..5 {
        let allocation = log.allocation_wanted().expect("time may seal the segment");
        let result = allocation.run();
        log.allocated(allocation, result);
        let files = disk.files();
        record(&mut log, time);
        assert_eq!(disk.files(), files, "the write created no file");
    }

    assert_eq!(log.segment_count(), 5);
}

/// The next file must already exist, because retention may start a new segment in many idle logs at the same moment.
#[test]
fn next_file_is_preallocated_before_retention_seals_a_segment() {
    let (disk, mut log) = fresh(1 << 20);
    Writer::of(&log).batch(&mut log, 1, Codec::None, &[7]);
    log.write().unwrap();

    let allocation = log
        .allocation_wanted()
        .expect("its record will be too old one day");
    let result = allocation.run();
    log.allocated(allocation, result);

    let files = disk.files();
    Writer::of(&log).trim_all(&mut log, 1);
    log.write().unwrap();
    assert_eq!((disk.files(), log.segment_count()), (files, 2));
}

/// The log is reset while a background job creates the next segment's file, which gives the log a segment with a higher
/// number. The log is then reset again on a full disk.
#[test]
fn preallocated_file_is_discarded_if_a_later_segment_exists() {
    let (disk, mut log) = fresh(8192);
    fill(&mut log, 1, 35, 100);
    let allocation = log.allocation_wanted().unwrap();
    let result = allocation.run();
    log.reset(id(2, 500), Offset(900), None).unwrap();
    sync(&mut log);
    disk.set_capacity(Some(disk.used_bytes()));
    log.reset(id(3, 600), Offset(1000), None).unwrap();
    assert!(log.has_pending_segment());

    log.allocated(allocation, result);
    disk.set_capacity(None);
    let entries = fill(&mut log, 3, 5, 100);
    let ticket = log.begin_sync().unwrap();
    ticket.run().unwrap();

    // The replaced files have not been removed yet.
    let again = open(&disk.durable(), 8192, log.durable_position()).unwrap();
    assert_eq!(
        (again.start(), contents(&again)),
        ((id(3, 600), Offset(1000)), entries)
    );
}

#[test]
fn late_filler_does_not_overwrite_entries() {
    let (disk, mut log) = fresh(1 << 20);
    let mut entries = fill(&mut log, 1, 100, 100);
    let allocation = log.allocation_wanted().unwrap();

    // The writes overtake the allocation.
    entries.extend(fill(&mut log, 1, 300, 100));
    let result = allocation.run();
    log.allocated(allocation, result);
    assert_eq!(contents(&log), entries);

    sync(&mut log);
    assert_eq!(
        contents(&open(&disk.durable(), 1 << 20, log.durable_position()).unwrap()),
        entries
    );
}

#[test]
fn restored_segment_with_a_failed_header_write_truncates_nothing() {
    let (disk, mut log) = fresh(1000);
    let mut entries = fill(&mut log, 1, 5, 100);
    sync(&mut log);

    // A large entry needs a new segment, whose header is written although the write fails. A small entry would still
    // fit in the previous segment.
    disk.fail_next_write(64);

    let mut writer = Writer::of(&log);
    writer.data(&mut log, 1, 700);
    assert_eq!(log.write().unwrap_err().last, id(1, 5));

    let failed = segment_files(&disk).len();
    entries.extend(fill(&mut log, 1, 1, 10));
    assert_eq!((failed, log.segment_count()), (1, 2));

    sync(&mut log);

    // Recreate the failed segment's header, as a power cut might.
    let mut header = disk.read(&segment_files(&disk)[1]).unwrap()[..64].to_vec();
    header[24] -= 1;

    let position = u64::from_le_bytes(header[56..64].try_into().unwrap()) - 64;
    header[56..64].copy_from_slice(&position.to_le_bytes());
    let crc = crc32fast::hash(&header[4..]);
    header[..4].copy_from_slice(&crc.to_le_bytes());

    let file = disk
        .create(&dir().join("0000000000000002.segment"))
        .unwrap();
    file.write_at(&[IoSlice::new(&header)], 0).unwrap();
    assert_eq!(
        contents(&open(&disk, 1000, log.durable_position()).unwrap()),
        entries
    );
}
