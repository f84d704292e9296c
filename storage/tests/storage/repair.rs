//! Tests that holes in a log are filled with another replica's entries, and with nothing else.

use crate::common::{GROUP, contents, dir, fill, fresh, open, random, segment_files, sync};
use crate::power_disk::PowerDisk;
use raftline_proto::ids::{EntryId, EntryRange, Index, Position};
use raftline_storage::repair::{Patched, Repair, discard, salvage};
use raftline_storage::sim::LiveCorruption;
use raftline_storage::{Disk, Log, SimDisk};
use rand::RngExt;

fn replica(term: u64, entry_bytes: usize) -> (SimDisk, Log<SimDisk>) {
    let (disk, mut log) = fresh(3000);
    fill(&mut log, term, 120, entry_bytes);
    sync(&mut log);
    (disk, log)
}

fn fetch(peer: &Log<SimDisk>, range: EntryRange, bytes_max: u64) -> Vec<u8> {
    peer.read_entries(
        range.previous.index.next(),
        range.last.index.next(),
        bytes_max,
    )
    .unwrap()
    .parts
    .concat()
}

/// Returns a closed replica with corruption at offset `at` of its second segment, and its repair.
fn flipped(at: u64) -> (SimDisk, Position, Repair<SimDisk>) {
    let (disk, log) = replica(1, 100);
    let disk = disk.kill();
    let floor = log.durable_position();
    disk.damage(&segment_files(&disk)[1], at, b"rot").unwrap();
    let repair = Repair::locate(disk.clone(), &dir(), GROUP, floor, None)
        .unwrap()
        .unwrap();
    (disk, floor, repair)
}

#[test]
fn any_corruption_in_the_middle_of_a_log_is_repaired_durably() {
    let (_, peer) = replica(1, 100);
    for seed in 0..300 {
        let mut rng = random(seed);
        let (disk, log) = replica(1, 100);
        let disk = disk.kill();
        let floor = log.durable_position();

        for _ in 0..rng.random_range(1..=3) {
            let files = segment_files(&disk);
            let file = &files[rng.random_range(1..files.len() - 1)];
            let at = rng.random_range(0..2800);
            match rng.random_range(0..4) {
                0 => disk.remove(file).unwrap(),
                1 => drop(disk.corrupt_live(file, LiveCorruption::Shortened { len: at })),
                2 => drop(disk.corrupt_live(file, LiveCorruption::Lost { at })),
                _ => drop(disk.corrupt_live(file, LiveCorruption::Flip { at, bit: 3 })),
            }
        }

        while let Some(mut repair) =
            Repair::locate(disk.clone(), &dir(), GROUP, floor, None).unwrap()
        {
            let mut lacks = repair.missing();
            while let Patched::Missing(less) = repair.patch(&fetch(&peer, lacks, 500)).unwrap() {
                assert_ne!(std::mem::replace(&mut lacks, less), less, "seed {seed}");
            }
        }

        for disk in [disk.durable(), disk] {
            assert!(
                open(&disk, 3000, floor).is_ok_and(|log| contents(&log) == contents(&peer)),
                "seed {seed}"
            );
        }
    }
}

#[test]
fn only_the_original_entries_fill_a_hole() {
    let (disk, floor, mut repair) = flipped(1000);
    let lacks = repair.missing();
    assert_eq!(
        lacks.last.index.since(lacks.previous.index),
        2,
        "the damaged one, and the next"
    );

    let [mut garbled, other_term, shorter] = [(1, 100), (2, 100), (1, 68)]
        .map(|(term, bytes)| fetch(&replica(term, bytes).1, lacks, 9999));
    garbled[70] ^= 1;
    for wrong in [garbled, other_term, shorter] {
        assert_eq!(repair.patch(&wrong).unwrap(), Patched::Missing(lacks));
    }

    assert!(open(&disk, 3000, floor).is_err());
}

#[test]
fn replica_that_is_corrupt_elsewhere_can_supply_the_entries() {
    let (disk, floor, mut repair) = flipped(2000);
    let (other, ..) = flipped(500);
    assert_eq!(
        salvage(&disk, &dir(), repair.missing(), 9999).unwrap(),
        None
    );

    let entries = salvage(&other, &dir(), repair.missing(), 9999)
        .unwrap()
        .unwrap();
    assert_eq!(repair.patch(&entries).unwrap(), Patched::Complete);
    assert_eq!(contents(&open(&disk, 3000, floor).unwrap()).len(), 120);
}

#[test]
fn a_discarded_log_opens_empty_under_its_old_floor() {
    let (disk, floor, _) = flipped(1000);
    discard(&disk, &dir(), GROUP, floor).unwrap();
    assert_eq!(
        open(&disk.durable(), 3000, floor).unwrap().last(),
        EntryId::ZERO
    );
}

/// Opens the log after each of several power cuts, which keep different parts of the unsynced changes.
fn logs_after_power_cuts(disk: &SimDisk, floor: Position, case: &str) -> Vec<Log<SimDisk>> {
    let mut logs = Vec::new();
    for seed in 0..20 {
        match open(&disk.crash(seed), 3000, floor) {
            Ok(log) => logs.push(log),
            Err(error) => panic!("{case}, seed {seed}: {error}"),
        }
    }

    logs
}

#[test]
fn a_discard_without_enough_descriptors_keeps_the_old_log() {
    let (original, log) = replica(1, 100);
    let floor = log.durable_position();

    for descriptors in 0..20 {
        let disk = original.kill();
        disk.set_descriptors_max(Some(descriptors));
        if discard(&disk, &dir(), GROUP, floor).is_ok() {
            return;
        }

        let case = format!("{descriptors} descriptors");
        for reopened in logs_after_power_cuts(&disk, floor, &case) {
            assert_eq!(contents(&reopened), contents(&log), "{case}");
        }
    }

    panic!("the discard never succeeded");
}

#[test]
fn an_interrupted_discard_leaves_the_old_log_or_an_empty_one() {
    let (original, log) = replica(1, 100);
    let floor = log.durable_position();

    for operations in 0..100 {
        let power = PowerDisk::new(original.kill());
        power.cut_after(operations);
        let is_done = discard(&power, &dir(), GROUP, floor).is_ok();

        let case = format!("{operations} operations");
        for reopened in logs_after_power_cuts(&power.disk, floor, &case) {
            if reopened.last() != EntryId::ZERO {
                assert!(!is_done, "{case}: the old log reappeared");
                assert_eq!(contents(&reopened), contents(&log), "{case}");
            }
        }

        if is_done {
            assert_eq!(segment_files(&power.disk.durable()).len(), 1);
            return;
        }
    }

    panic!("the discard never succeeded");
}

#[test]
fn an_interrupted_repair_loses_no_segment_that_is_intact_on_disk() {
    let (original, peer) = replica(1, 100);
    let floor = peer.durable_position();

    for operations in 0..100 {
        let disk = original.kill();
        for file in &segment_files(&disk)[1..3] {
            let lost_header = LiveCorruption::Lost { at: 0 };
            assert!(disk.corrupt_live(file, lost_header).unwrap());
        }

        let power = PowerDisk::new(disk);
        let mut repair = Repair::locate(power.clone(), &dir(), GROUP, floor, None)
            .unwrap()
            .unwrap();
        power.cut_after(operations);

        let mut missing = repair.missing();
        while let Ok(Patched::Missing(rest)) = repair.patch(&fetch(&peer, missing, 9999)) {
            assert_ne!(rest, missing, "the entries were rejected");
            missing = rest;
        }

        let case = format!("{operations} operations");
        for reopened in logs_after_power_cuts(&power.disk, floor, &case) {
            assert_eq!(contents(&reopened), contents(&peer), "{case}");
        }

        if power.left() > 0 {
            let remaining = segment_files(&power.disk.durable()).len();
            assert_eq!(remaining, segment_files(&original).len() - 2);
            return;
        }
    }

    panic!("the repair never finished");
}

#[test]
fn truncation_fails_on_a_corrupt_record_count() {
    let (disk, mut log) = replica(1, 100);
    assert!(
        disk.corrupt_live(
            &segment_files(&disk)[0],
            LiveCorruption::Flip {
                at: 64 + 32,
                bit: 3
            }
        )
        .unwrap()
    );
    assert_eq!(
        log.truncate(Index(2)).unwrap_err().source.kind(),
        std::io::ErrorKind::InvalidData
    );
}

/// Regression test for simulator seed 1004178.
#[test]
fn discarded_log_is_durable_even_if_its_directories_were_lost() {
    let disk = crate::common::disk();
    let floor = raftline_proto::ids::Position(1000);
    raftline_storage::repair::discard(&disk, &dir(), GROUP, floor).unwrap();
    open(&disk.durable(), 4096, floor).unwrap();
}
