//! Tests that the shared journal saves fsyncs and loses no data.

mod rig;
mod tails;

use crate::common::{Random, contents, random};
use expect_test::expect;
use raftline_proto::ids::{GroupId, Incarnation, Index};
use raftline_storage::journal::{path, replay};
use raftline_storage::segment::file_name;
use raftline_storage::sim::LiveCorruption;
use raftline_storage::{Disk, DiskFile, LapLimits, Log, Overlay, SimDisk};
use rand::RngExt;
use rig::{LIMITS, LOGS, OWNER, RECORD_HEAD_BYTES, RECORDS_AT, Rig, data, dir, file, flip, shard};
use std::io::{self, IoSlice};

const SEGMENT_BYTES: u64 = 1 << 20;

#[test]
fn a_round_of_many_logs_is_one_write_and_one_sync() {
    let mut rig = Rig::new(SEGMENT_BYTES);
    rig.append_to_all(100);
    let before = rig.disk.counters();
    assert_eq!(rig.sync(), LOGS);

    let after = rig.disk.counters();
    assert_eq!(
        (
            after.writes - before.writes,
            after.file_syncs - before.file_syncs
        ),
        (1, 1)
    );

    let cut = rig.disk.durable();
    assert!(
        Log::inspect(cut.clone(), &dir(0), GroupId(0), rig.floors[0]).is_err(),
        "its segment lacks it"
    );

    rig.restart(cut);
}

#[test]
fn small_journaled_log_preallocates_little_disk_space() {
    let mut rig = Rig::new(SEGMENT_BYTES);
    rig.append_to_all(100);
    assert_eq!(rig.sync(), LOGS);

    let before = rig.disk.used_bytes();
    for log in &mut rig.logs {
        let allocation = log
            .allocation_wanted()
            .expect("the file of its next segment");
        let result = allocation.run();
        log.allocated(allocation, result);
        assert!(log.allocation_wanted().is_none());
    }

    assert_eq!(rig.disk.used_bytes() - before, LOGS as u64 * (16 << 10));
}

#[test]
fn logs_that_overflow_the_journal_do_not_zero_fill() {
    let mut rig = Rig::new(1 << 20);
    let mut grown_without_it = 0;
    for _ in 0..40 {
        rig.append_to_all(1000);

        // No checkpoint runs, so both laps soon fill up.
        let journaled = rig.sync();
        for log in &mut rig.logs {
            let Some(allocation) = log.allocation_wanted() else {
                continue;
            };
            assert!(!allocation.can_wait(), "the allocation must not zero-fill");
            grown_without_it += usize::from(journaled == 0);
            let result = allocation.run();
            log.allocated(allocation, result);
        }
    }

    assert!(grown_without_it > 0);
}

#[test]
fn replay_of_hundreds_of_logs_survives_the_next_power_cut() {
    let count = 300;
    let mut rig = Rig::of(
        count,
        LapLimits {
            bytes: 1 << 20,
            files: 1000,
            ..LIMITS
        },
        SEGMENT_BYTES,
    );

    rig.work().unwrap();
    rig.append_to_all(100);
    assert_eq!(rig.sync(), count);

    let cut = rig.disk.durable();
    assert_eq!(replay(&cut, data(), shard(), OWNER).unwrap().records, count);
    rig.restart(cut.durable());
}

#[test]
fn single_logs_large_appends_and_new_files_bypass_the_journal() {
    let mut rig = Rig::new(SEGMENT_BYTES);
    rig.append(0, 1, 100);
    assert_eq!(rig.sync(), 0, "alone");

    rig.append_to_all(100);
    rig.append(0, 1, 200 << 10);
    rig.append(0, 1, 100);
    rig.logs[1].truncate(Index(2)).unwrap();
    rig.append(1, 2, 100);
    assert_eq!(rig.sync(), 2);

    rig.append(0, 1, 100);
    assert_eq!(rig.sync(), 1, "alone, while a lap is open");
    rig.restart(rig.disk.durable());
}

#[test]
fn entries_of_a_dropped_ticket_are_still_made_durable() {
    let mut rig = Rig::new(SEGMENT_BYTES);
    rig.append_to_all(100);
    drop(rig.logs[0].begin_sync());
    rig.append_to_all(100);
    assert_eq!(rig.sync(), LOGS - 1);
    rig.restart(rig.disk.durable());
}

/// Returns the number of bytes after the journal's headers that are not zero.
fn residue_bytes(rig: &Rig) -> usize {
    let content = rig.disk.durable().read(&path(shard())).unwrap();
    let records = &content[usize::try_from(RECORDS_AT).unwrap()..];

    records.iter().filter(|byte| **byte != 0).count()
}

#[test]
fn an_idle_journal_is_erased_also_after_a_restart() {
    for restarts in [false, true] {
        let mut rig = Rig::new(SEGMENT_BYTES);
        rig.append_to_all(1000);
        assert_eq!(rig.sync(), LOGS);
        assert!(residue_bytes(&rig) > 1000);

        if restarts {
            rig = rig.restart(rig.disk.durable());
        }

        let latest = rig.now + LIMITS.age + 2 * LIMITS.erasure_period();
        rig.work().unwrap();
        while let Some(deadline) = rig.journal.deadline() {
            assert!(deadline <= latest);
            rig.now = deadline;
            rig.work().unwrap();
        }

        assert_eq!(residue_bytes(&rig), 0, "restarts: {restarts}");
        rig.restart(rig.disk.durable());
    }
}

#[test]
fn short_laps_do_not_keep_the_records_of_a_long_one() {
    let mut rig = Rig::new(SEGMENT_BYTES);
    rig.append_to_all(1500);
    assert_eq!(rig.sync(), LOGS);

    let end = rig.now + 2 * (LIMITS.age + LIMITS.erasure_period());
    while rig.now <= end {
        rig.now = rig.now + LIMITS.age;
        rig.work().unwrap();
        rig.append_to_all(10);
        assert_eq!(rig.sync(), LOGS);
    }

    assert!(residue_bytes(&rig) < 1500);
    rig.restart(rig.disk.durable());
}

#[test]
fn lap_ends_by_age_size_or_file_count_and_releases_its_files() {
    let mut rig = Rig::new(SEGMENT_BYTES);
    rig.append_to_all(100);
    rig.sync();
    rig.logs.iter_mut().for_each(Log::close_idle);
    assert_eq!(
        (rig.disk.descriptors(), rig.journal.deadline()),
        (1 + LOGS, Some(rig.now + LIMITS.age))
    );

    rig.now = rig.now + LIMITS.age;
    rig.work().unwrap();
    assert_eq!(
        (rig.disk.descriptors(), rig.journal.deadline()),
        (1, Some(rig.now + LIMITS.erasure_period()))
    );

    let round = |rig: &mut Rig| {
        rig.append_to_all(1500);
        rig.sync()
    };
    assert_eq!(
        [(); 3].map(|()| round(&mut rig)),
        [LOGS, LOGS, 0],
        "both halves wait for their checkpoints"
    );

    rig.work().unwrap();
    rig.journal.limits.files = 3;
    assert_eq!(round(&mut rig), 3);

    rig.restart(rig.disk.durable());
}

#[test]
fn a_log_that_closes_its_files_shares_the_journals_descriptor() {
    let mut rig = Rig::new(SEGMENT_BYTES);
    rig.journal.limits.files = LOGS;
    for _ in 0..5 {
        rig.append_to_all(100);
        assert_eq!((rig.sync(), rig.disk.descriptors()), (LOGS, 1 + LOGS));
        rig.logs.iter_mut().for_each(Log::close_idle);
    }
}

#[test]
fn records_of_an_old_lap_are_never_replayed() {
    let mut rig = Rig::new(SEGMENT_BYTES);
    for rounds in [3, 1] {
        rig.checkpoint();
        for _ in 0..rounds {
            rig.append_to_all(100);
            rig.sync();
        }
    }

    // The old lap's records start exactly where the new lap's end.
    assert_eq!(
        replay(&rig.disk.durable(), data(), shard(), OWNER)
            .unwrap()
            .records,
        LOGS
    );

    let again = rig.restart(rig.disk.durable());
    assert_eq!(
        replay(&again.disk.durable(), data(), shard(), OWNER)
            .unwrap()
            .records,
        0
    );
}

#[test]
fn a_group_is_released_only_by_the_checkpoint_of_its_records() {
    let mut rig = Rig::new(SEGMENT_BYTES);
    rig.append(0, 1, 100);
    rig.append(1, 1, 100);
    rig.sync();
    assert!(rig.journal.release(GroupId(2)) && rig.journal.next_job().is_none());
    assert!(!rig.journal.release(GroupId(1)));

    let job = rig.journal.next_job().unwrap();
    assert!(!rig.journal.release(GroupId(1)));
    rig.journal.done(rig.now, job.run()).unwrap();
    assert!(rig.journal.release(GroupId(1)));

    let (replayed, damaged) = rig.damaged(&rig.disk.durable());
    assert_eq!((replayed.records, damaged), (0, vec![]));
}

/// Returns a test rig after two journal writes, and the size of each of their records.
fn two_rounds() -> (Rig, u64) {
    let mut rig = Rig::new(SEGMENT_BYTES);
    for _ in 0..2 {
        rig.append_to_all(96);
        rig.sync();
    }
    (rig, RECORD_HEAD_BYTES + 48 + 96)
}

#[test]
fn corrupt_record_below_the_floor_affects_only_its_own_log() {
    let (rig, record) = two_rounds();
    for at in 0..2 * LOGS as u64 * record {
        let cut = rig.disk.durable();
        flip(&cut, RECORDS_AT + at);
        let (replayed, damaged) = rig.damaged(&cut);
        let nth = usize::try_from(at / record).unwrap();
        assert_eq!(
            (damaged, replayed.was_damaged),
            (vec![nth % LOGS], nth < LOGS),
            "byte {at}"
        );

        let is_in_last_lap_number = nth == 2 * LOGS - 1 && (8..16).contains(&(at % record));
        assert_eq!(replayed.is_torn, !is_in_last_lap_number, "byte {at}");
    }
}

#[test]
fn corrupt_record_above_the_floor_is_a_torn_tail() {
    let (mut rig, record) = two_rounds();
    rig.append_to_all(96);
    rig.begin_round().set.run().unwrap();
    let cut = rig.disk.durable();
    flip(&cut, RECORDS_AT + 2 * LOGS as u64 * record + 70);
    let lengths: Vec<usize> = rig.restart(cut).durable.iter().map(Vec::len).collect();
    assert_eq!(lengths, [3, 4, 4, 4]);
}

#[test]
fn corrupt_journal_loses_nothing_that_is_in_the_page_cache() {
    for at in [0, 20, 4096 + 20, RECORDS_AT + 70] {
        let (rig, _) = two_rounds();
        let killed = rig.disk.kill();
        flip(&killed, at);
        assert_eq!(
            Overlay::of(killed.clone(), data(), Some(OWNER))
                .unwrap()
                .damaged(),
            [file()]
        );

        let (replayed, damaged) = rig.damaged(&killed);
        assert_eq!((replayed.was_damaged, damaged), (true, vec![]), "byte {at}");

        let mut next = rig.restart(killed);
        for journaled in [0, LOGS] {
            next.append_to_all(10);
            assert_eq!(next.sync(), journaled, "a new journal is created");
            next.work().unwrap();
        }
    }
}

#[test]
fn missing_journal_and_missing_log_directory_are_both_detected() {
    let (rig, _) = two_rounds();
    let cut = rig.disk.durable();
    cut.remove(&file()).unwrap();
    assert_eq!(rig.damaged(&cut).1, [0, 1, 2, 3]);
    let cut = rig.disk.durable();
    cut.remove_dir_all(&dir(2)).unwrap();
    assert_eq!(rig.damaged(&cut).0.missing_groups, [GroupId(2)]);
}

#[test]
fn another_file_of_the_same_name_is_not_written_to() {
    let (rig, _) = two_rounds();
    let cut = rig.disk.durable();
    let segment = dir(0).join(file_name(1));
    cut.rename(&dir(1).join(file_name(1)), &segment).unwrap();
    let before = cut.read(&segment).unwrap();
    replay(&cut, data(), shard(), OWNER).unwrap();
    assert!(cut.read(&segment).unwrap() == before);
}

#[test]
fn the_journal_of_another_directory_is_refused() {
    let (rig, _) = two_rounds();
    let cut = rig.disk.durable();
    let other = Incarnation(8);
    let error = replay(&cut, data(), shard(), other).unwrap_err();
    expect!["this write-ahead journal belongs to another data directory. Replace it with this broker's original journal, or delete it if the original is lost. Replicas that then lack entries are repaired from other brokers"].assert_eq(&error.to_string());
    assert!(Overlay::of(cut.clone(), data(), Some(other)).is_err());

    rig.restart(cut);
}

#[test]
fn old_journal_changes_no_valid_entry_and_the_current_one_repairs_corrupt_ones() {
    let (old, _) = two_rounds();
    // Recreate the same logs with different entries.
    let mut rig = Rig::new(SEGMENT_BYTES);
    for log in 0..LOGS {
        assert!(rig.append(log, 2, 50));
    }

    rig.sync();
    let garbled = rig.disk.durable();
    garbled
        .damage(&dir(0).join(file_name(1)), 64 + 58, &[0xff; 78])
        .unwrap();
    rig.restart(garbled);
    rig.checkpoint();

    let cut = rig.disk.durable();
    cut.damage(&file(), 0, &old.disk.read(&file()).unwrap())
        .unwrap();

    let seen = Log::inspect(
        Overlay::of(cut.kill(), data(), None).unwrap(),
        &dir(0),
        GroupId(0),
        rig.floors[0],
    );
    assert!(contents(&seen.unwrap()) == rig.durable[0] && rig.restart(cut).durable == rig.durable);
}

#[test]
fn remaining_records_of_a_shortened_journal_are_replayed() {
    let (rig, record) = two_rounds();
    let cut = rig.disk.durable();
    assert!(
        cut.corrupt_live(
            &file(),
            LiveCorruption::Shortened {
                len: RECORDS_AT + 4096
            }
        )
        .unwrap()
            && 2 * LOGS as u64 * record < 4096
    );

    let (replayed, damaged) = rig.damaged(&cut);
    assert_eq!((replayed.was_damaged, damaged), (true, vec![]));
}

#[test]
fn the_journal_of_a_newer_version_is_refused_and_kept() {
    let (rig, _) = two_rounds();
    let mut header = rig.disk.read(&file()).unwrap()[..64].to_vec();
    header[8] = 2;

    let crc = crc32fast::hash(&header[4..]);
    header[..4].copy_from_slice(&crc.to_le_bytes());
    rig.disk
        .open(&file())
        .unwrap()
        .write_at(&[IoSlice::new(&header)], 0)
        .unwrap();

    let before = rig.disk.read(&file()).unwrap();
    let error = replay(&rig.disk, data(), shard(), OWNER).unwrap_err();
    expect!["journal version 2 is newer than version 1, the newest that this program supports: run a newer Raftline"].assert_eq(&error.to_string());
    assert!(rig.disk.read(&file()).unwrap() == before);
}

#[test]
fn logs_stay_durable_when_journal_writes_fail() {
    let mut rig = Rig::without_journal(SEGMENT_BYTES);
    rig.disk
        .set_capacity(Some(rig.disk.used_bytes() + 10 * LIMITS.bytes));
    rig.work().unwrap();
    assert!(
        rig.disk.list(shard()).unwrap().is_empty(),
        "no journal on a nearly full disk"
    );

    rig.disk.set_capacity(None);
    rig.now = rig.now + LIMITS.age;
    for journaled in [0, LOGS] {
        rig.work().unwrap();
        rig.append_to_all(10);
        assert_eq!(rig.sync(), journaled);
    }

    rig.append_to_all(10);
    rig.disk.fail_next_write(70);
    rig.sync();
    rig.restart(rig.disk.durable());
    rig.append_to_all(10);
    assert_eq!(rig.sync(), LOGS);
    assert!(
        !rig.damaged(&rig.disk.durable()).0.was_damaged,
        "nothing is written behind the hole"
    );

    rig.disk.fail_next_write(0);
    rig.checkpoint();
    assert!(!rig.journal.release(GroupId(0)), "its header is as it was");

    rig.now = rig.journal.deadline().unwrap();
    rig.work().unwrap();
    assert!(rig.journal.release(GroupId(0)));
}

/// Interleaves appends, truncations, rounds and checkpoints for a random time, or until an fsync fails.
fn live(rig: &mut Rig, rng: &mut Random, term: &mut u64) -> io::Result<usize> {
    let mut journaled = 0;
    let mut job = None;
    for _ in 0..rng.random_range(1..25) {
        match rng.random_range(0..30) {
            0 => rig.disk.fail_next_sync(),
            1 => rig.disk.set_capacity(Some(rig.disk.used_bytes())),
            2..=5 => rig.disk.set_capacity(None),
            6..=8 => rig.journal.end_lap(),
            9 | 10 => {
                let log = rng.random_range(0..LOGS);
                let from = rig.logs[log].last().index;
                rig.logs[log].truncate(from.max(Index(1))).unwrap();
                rig.durable[log].retain(|(header, _)| header.id.index < from);
                *term += 1;
            }
            _ => {}
        }

        job = job.or_else(|| rig.journal.next_job());
        for _ in 0..rng.random_range(0..8) {
            _ = rig.append(rng.random_range(0..LOGS), *term, rng.random_range(1..900))
        }

        let round = rig.begin_round();
        rig.append(rng.random_range(0..LOGS), *term, 30);
        if let Some(job) = job.take_if(|_| rng.random()) {
            rig.journal.done(rig.now, job.run())?;
        }
        journaled += rig.end_round(round)?;
    }

    Ok(journaled)
}

fn end(disk: &SimDisk, rng: &mut Random) -> SimDisk {
    let next = if rng.random() {
        disk.kill()
    } else {
        disk.crash(rng.random())
    };
    next.set_capacity(None);
    next
}

#[test]
fn crashes_lose_no_durable_entry_and_the_overlay_matches_replay() {
    let mut journaled = 0;
    for seed in 0..600 {
        println!("seed {seed}");
        let mut rng = random(seed);
        let limits = LapLimits {
            large_bytes: LIMITS.bytes << (seed % 3),
            ..LIMITS
        };
        let mut rig = Rig::of(
            LOGS,
            limits,
            [3000, 20_000, SEGMENT_BYTES][rng.random_range(0..3)],
        );

        let mut term = 1;
        rig.work().unwrap();
        rig.tails = (seed % 2 == 1).then(|| tails::limits(1000 << rng.random_range(0..8), 300));

        for _ in 0..5 {
            journaled += live(&mut rig, &mut rng, &mut term).unwrap_or(0);
            let mut disk = end(&rig.disk, &mut rng);
            if rng.random_ratio(1, 3) {
                // The startup crashes too.
                disk.fail_next_sync();
                drop(replay(&disk, data(), shard(), OWNER));
                disk = end(&disk, &mut rng);
            }

            let overlay = Overlay::of(disk.kill(), data(), Some(OWNER)).unwrap();
            assert!(overlay.damaged().is_empty());
            rig = rig.restart(disk);

            for (log, found) in rig.durable.iter().enumerate() {
                let seen = Log::inspect(
                    overlay.clone(),
                    &dir(log),
                    GroupId(log as u64),
                    rig.floors[log],
                );
                assert!(contents(&seen.unwrap()) == *found, "log {log}");
            }
        }
    }

    assert!(journaled > 20_000, "{journaled}");
}
