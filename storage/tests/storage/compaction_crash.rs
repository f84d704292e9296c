//! Tests power cuts at every step of a compaction, and logs that change while one runs.

use crate::common::{
    GROUP, dir, disk, fresh, id, open, options, random, retain, segment_files, sync,
};
use crate::compaction::{NONE, leftovers, rule};
use crate::keyed::{Raw, Record, Seen, compact, run_steps, seen};
use crate::power_disk::PowerDisk;
use raftline_proto::entry::EntryKind;
use raftline_proto::ids::{Index, Offset, Position};
use raftline_storage::{CompactionRule, InstallError, Log, SimDisk};
use rand::RngExt;
use std::collections::BTreeMap;

/// Returns whether `found` is a prefix of `after` followed by the rest of `before`. A crash may leave a log partly
/// compacted.
fn is_between(found: &[Seen], before: &[Seen], after: &[Seen]) -> bool {
    let same = found
        .iter()
        .zip(after)
        .take_while(|(found, after)| found == after)
        .count();
    found.len() == before.len() && found[same..] == before[same..]
}

/// Returns each key's last record as a consumer sees it, or `None` if that is a tombstone.
fn last_values(entries: &[Seen]) -> BTreeMap<&[u8], Option<&Record>> {
    let mut values = BTreeMap::new();
    for record in entries
        .iter()
        .filter_map(|entry| entry.records.as_ref())
        .flatten()
    {
        if let Some(key) = &record.key {
            values.insert(&key[..], record.value.is_some().then_some(record));
        }
    }

    values
}

/// Like `last_values`, but omits deleted keys.
fn living(entries: &[Seen]) -> BTreeMap<&[u8], &Record> {
    last_values(entries)
        .into_iter()
        .filter_map(|(key, record)| record.map(|record| (key, record)))
        .collect()
}

#[test]
fn power_cut_at_any_point_preserves_each_keys_last_value() {
    let mut cuts = 0;
    for seed in 0..3 {
        for operations in 0.. {
            let passed = std::panic::catch_unwind(|| cut(seed, operations));
            match passed {
                Ok(Cut::InTime) => cuts += 1,
                Ok(Cut::TooLate) => break,
                Err(_) => panic!("seed {seed}, after {operations} operations"),
            }
        }
    }

    assert!(cuts > 100, "{cuts} points");
}

enum Cut {
    InTime,
    TooLate,
}

/// Runs two compactions, and cuts the power after `operations` disk operations of the second.
fn cut(seed: u64, operations: u64) -> Cut {
    let mut rng = random(seed);
    let segment_bytes = rng.random_range(300..4000);
    let power = PowerDisk::new(disk());
    let mut log = Log::open(
        power.clone(),
        &dir(),
        GROUP,
        options(segment_bytes),
        Position::ZERO,
    )
    .unwrap();

    let mut raw = Raw::new();
    raw.grow(&mut rng, 40);
    raw.append_to(&mut log, &mut rng);
    sync(&mut log);

    let first = rule(&raw, &mut rng, &NONE);
    compact(&mut log, first);
    raw.grow(&mut rng, 40);
    raw.append_to(&mut log, &mut rng);
    sync(&mut log);

    // Seed 0 needs a spill file.
    let memory_bytes_max = if seed == 0 { 600 } else { 1 << 20 };
    let second = CompactionRule {
        through: Index(70),
        tombstones_before: Offset(200),
        memory_bytes_max,
    };

    let before = seen(&log);
    let after = raw.compacted(&second);
    assert!(second.through > first.through || second.tombstones_before > first.tombstones_before);

    let mut floor = log.durable_position();
    power.cut_after(operations);
    let done = log
        .compaction(second)
        .ok()
        .and_then(|job| job.unwrap().run().ok());

    // Meanwhile, the segment that the compaction opened becomes durable.
    if let Some(ticket) = log.begin_sync()
        && ticket.run().is_ok()
    {
        log.durable_through(ticket.through());
        floor = log.durable_position();
    }

    let adopted = done.map(|done| log.install_all(done));
    let killed = power.disk.kill();
    let outcome = if power.left() > 0 {
        Cut::TooLate
    } else {
        Cut::InTime
    };

    if let Cut::TooLate = outcome {
        assert!(adopted.is_some_and(|adopted| adopted.is_ok()));
    }
    drop(log);

    for (nth, disk) in [
        power.disk.kill(),
        power.disk.durable(),
        power.disk.crash(seed),
        power.disk.crash(!seed),
    ]
    .into_iter()
    .enumerate()
    {
        let floor = if nth % 2 == 0 { floor } else { Position::ZERO };
        let log = open(&disk, segment_bytes, floor).unwrap();
        found(&log, &before, &after);

        // Cut the power again right after recovery, before any other fsync.
        let disk = disk.crash(seed ^ 7);
        let mut log = open(&disk, segment_bytes, floor).unwrap();
        found(&log, &before, &after);
        assert_eq!(
            (leftovers(&disk), segment_files(&disk).len()),
            (0, log.segment_count())
        );

        compact(&mut log, second);
        assert_eq!(seen(&log), after, "the next compaction completes the work");
        raw.append_to(&mut log, &mut rng);
        assert_eq!(log.last().index, raw.last());
    }

    // The power also fails during the next startup.
    let restarted = PowerDisk::new(killed);
    restarted.cut_after(rng.random_range(0..6));

    let _ = Log::open(
        restarted.clone(),
        &dir(),
        GROUP,
        options(segment_bytes),
        floor,
    );

    found(
        &open(
            &restarted.disk.crash(seed ^ operations),
            segment_bytes,
            floor,
        )
        .unwrap(),
        &before,
        &after,
    );

    outcome
}

/// Returns a log of many segments, and a rule that compacts it and removes its tombstones.
fn long_log(seed: u64, power: &PowerDisk) -> (Raw, Log<PowerDisk>, CompactionRule) {
    let mut rng = random(seed);
    let mut log = Log::open(power.clone(), &dir(), GROUP, options(2000), Position::ZERO).unwrap();
    let mut raw = Raw::new();

    // The first segment has only keys that stay.
    raw.write_keys(400);
    raw.grow(&mut rng, 150);
    raw.append_to(&mut log, &mut rng);
    sync(&mut log);

    let rule = CompactionRule {
        through: raw.last(),
        tombstones_before: log.next_offset(),
        memory_bytes_max: 1 << 20,
    };
    (raw, log, rule)
}

#[test]
fn a_job_needs_space_for_only_one_step_and_keeps_out_of_the_reserve() {
    const RESERVE: u64 = 100_000;

    let power = PowerDisk::new(disk());
    let (raw, mut log, rule) = long_log(1, &power);
    let job = log.compaction(rule).unwrap().unwrap();
    power
        .disk
        .set_capacity(Some(power.disk.used_bytes() + RESERVE * 5 / 4));

    let done = job.with_reserve(RESERVE).run().unwrap();
    assert!(raftline_storage::Disk::free_bytes(&power.disk, &dir()).unwrap() >= RESERVE);
    drop(done);

    let job = log.compaction(rule).unwrap().unwrap();
    power
        .disk
        .set_capacity(Some(power.disk.used_bytes() + 9000));
    assert!(run_steps(&mut log, job).unwrap() > 1);
    assert_eq!(seen(&log), raw.compacted(&rule));
}

#[test]
fn a_power_cut_on_a_nearly_full_disk_preserves_each_keys_last_value() {
    let mut skipping_jobs = 0;

    for (seed, room) in [(1, 1500), (2, 2500), (3, 9000)] {
        for operations in (0..).step_by(5) {
            let power = PowerDisk::new(disk());
            let (raw, mut log, rule) = long_log(seed, &power);
            let before = seen(&log);
            let job = log.compaction(rule).unwrap().unwrap();
            sync(&mut log);

            let used_bytes = power.disk.used_bytes();
            power.disk.set_capacity(Some(used_bytes + room));
            power.cut_after(operations);
            let steps = run_steps(&mut log, job);
            let was_cut = power.left() == 0;
            drop(log);

            for disk in [
                power.disk.kill(),
                power.disk.durable(),
                power.disk.crash(seed),
            ] {
                disk.set_capacity(None);
                let mut log = open(&disk, 2000, Position::ZERO).unwrap();
                assert_eq!(
                    living(&seen(&log)),
                    living(&before),
                    "seed {seed}, {operations} operations"
                );

                compact(&mut log, rule);
                assert_eq!(seen(&log), raw.compacted(&rule));
            }

            if !was_cut {
                skipping_jobs +=
                    usize::from(steps.is_none() && power.disk.used_bytes() < used_bytes);
                break;
            }
        }
    }

    assert!(
        skipping_jobs > 0,
        "no job freed space after a segment that did not fit"
    );
}

#[test]
fn startup_makes_renames_durable_before_removing_replaced_segments() {
    let mut rng = random(12);
    let power = PowerDisk::new(disk());
    let mut log = Log::open(power.clone(), &dir(), GROUP, options(1000), Position::ZERO).unwrap();
    let mut raw = Raw::new();
    raw.grow(&mut rng, 60);
    raw.append_to(&mut log, &mut rng);
    sync(&mut log);

    let rule = CompactionRule {
        through: raw.last(),
        tombstones_before: Offset(50),
        memory_bytes_max: 0,
    };

    // Merge all segments into one.
    log.configure(options(1 << 20));
    let done = log.compaction(rule).unwrap().unwrap().run().unwrap();
    sync(&mut log);
    power.cut_after(1);
    assert!(
        matches!(log.install_all(done), Err(InstallError::SyncFailed { .. })),
        "the rename succeeds but is not durable"
    );

    let floor = log.durable_position();
    for operations in 0..12 {
        for seed in 0..12 {
            let restarted = PowerDisk::new(power.disk.kill());
            restarted.cut_after(operations);
            let _ = Log::open(restarted.clone(), &dir(), GROUP, options(1000), floor);
            let log = open(&restarted.disk.crash(seed), 1000, floor);
            let log = log.unwrap_or_else(|error| {
                panic!("after {operations} operations, seed {seed}: {error}")
            });
            found(&log, &raw.seen(), &raw.compacted(&rule));
        }
    }
}

#[test]
fn sequences_of_replaced_segments_are_never_reused() {
    let mut rng = random(11);
    let (disk, mut log) = fresh(1000);
    let mut raw = Raw::new();
    raw.grow(&mut rng, 60);
    raw.append_to(&mut log, &mut rng);
    sync(&mut log);

    let rule = CompactionRule {
        through: raw.last(),
        tombstones_before: Offset(1000),
        memory_bytes_max: 0,
    };

    // With a larger size limit, all sealed segments are merged.
    log.configure(options(1 << 20));
    compact(&mut log, rule);
    assert_eq!(log.segment_count(), 2);

    let floor = log.durable_position();
    // The new active segment was never fsynced, so after a restart the compacted segment is the last one.
    let disk = disk.durable();
    drop(open(&disk, 1000, floor).unwrap());
    assert_eq!(segment_files(&disk).len(), 1);

    // The compacted segment is below the size limit, but must never be appended to.
    let mut log = open(&disk, 1 << 20, floor).unwrap();
    raw.grow(&mut rng, 5);
    raw.append_to(&mut log, &mut rng);
    sync(&mut log);
    assert_eq!(log.segment_count(), 2);
    assert_eq!(
        seen(&open(&disk, 1000, log.durable_position()).unwrap()),
        raw.compacted(&rule)
    );
}

fn found(log: &Log<SimDisk>, before: &[Seen], after: &[Seen]) {
    let found = seen(log);
    assert!(is_between(&found, before, after));
    assert_eq!(living(&found), living(before));
    assert_eq!(living(&found), living(after));
}

#[test]
fn failed_rename_or_sync_leaves_a_valid_partly_compacted_log() {
    let mut rng = random(9);
    let power = PowerDisk::new(disk());
    let mut log = Log::open(power.clone(), &dir(), GROUP, options(2000), Position::ZERO).unwrap();
    let mut raw = Raw::new();
    raw.grow(&mut rng, 80);
    raw.append_to(&mut log, &mut rng);
    sync(&mut log);

    let rule = CompactionRule {
        through: Index(70),
        ..NONE
    };
    let done = log.compaction(rule).unwrap().unwrap().run().unwrap();

    power.cut_after(2);

    // The first rename and its fsync succeed, and the second rename fails.
    assert!(matches!(
        log.install_all(done),
        Err(InstallError::Io { .. })
    ));

    power.cut_after(u64::MAX);
    assert_eq!(log.last().index, raw.last());
    assert!(is_between(&seen(&log), &raw.seen(), &raw.compacted(&rule)));
    assert_eq!(
        log.compaction_extent().clean_through,
        Index::ZERO,
        "the compaction is incomplete"
    );

    let done = log.compaction(rule).unwrap().unwrap().run().unwrap();
    power.cut_after(1);
    assert!(matches!(
        log.install_all(done),
        Err(InstallError::SyncFailed { .. })
    ));
}

/// Returns a durable log of about 120 entries, its contents, and a rule for compacting it.
fn prepared(seed: u64) -> (SimDisk, Log<SimDisk>, Raw, CompactionRule) {
    let mut rng = random(seed);
    let (disk, mut log) = fresh(1500);
    let mut raw = Raw::new();
    raw.grow(&mut rng, 120);
    raw.append_to(&mut log, &mut rng);
    sync(&mut log);

    (
        disk,
        log,
        raw,
        CompactionRule {
            through: Index(80),
            tombstones_before: Offset(30),
            memory_bytes_max: 1 << 20,
        },
    )
}

#[test]
fn log_trimmed_during_compaction_installs_the_outputs_that_still_fit() {
    for seed in 0..40 {
        let mut rng = random(seed);
        let (disk, mut log, raw, rule) = prepared(seed);

        // Compact once first, so that the trim can fall within an output of the next job.
        let earlier = CompactionRule {
            through: Index(rng.random_range(1..70)),
            ..NONE
        };
        compact(&mut log, earlier);

        let before = seen(&log);
        let after = raw.compacted(&rule);
        let job = log.compaction(rule).unwrap().unwrap();
        let trims_early = rng.random();
        let bytes_max = rng.random_range(0..log.bytes());
        let trim = |log: &mut Log<SimDisk>| {
            retain(log, None, Some(bytes_max), Index(121));
        };

        if trims_early {
            trim(&mut log);
        }

        match job.run() {
            Ok(done) => {
                trim(&mut log);
                let facts = log.install_all(done).unwrap();
                let done = facts.clean_through == rule.through;
                assert!(done || facts.clean_through <= earlier.through);
            }
            Err(error) => assert!(trims_early, "{error}"),
        }

        let start = usize::try_from(log.start().0.index.0).unwrap();
        assert!(
            is_between(&seen(&log), &before[start..], &after[start..]),
            "seed {seed}"
        );
        assert_eq!(leftovers(&disk), 0);

        let again = open(&disk.crash(seed), 1500, log.durable_position()).unwrap();
        assert_eq!((again.start(), seen(&again)), (log.start(), seen(&log)));

        if log.start().0.index < rule.through {
            compact(&mut log, rule);
        }

        let batches = |entries: &[Seen]| {
            entries
                .iter()
                .filter(|entry| entry.kind == EntryKind::Data)
                .count()
        };
        assert!(batches(&seen(&log)) <= batches(&before[start..]));
    }
}

#[test]
fn compaction_does_not_restore_truncated_entries() {
    for seed in 0..30 {
        let mut rng = random(seed);
        let (disk, mut log, mut raw, rule) = prepared(seed);
        let job = log.compaction(rule).unwrap().unwrap();
        let done = job.run().unwrap();

        // Some truncations fall in the segment that holds the compaction point, and others after it.
        let from = Index(rng.random_range(81..110));
        let under_way = rng.random();
        if under_way {
            log.truncate(from).unwrap();
        }

        let facts = log.install_all(done).unwrap();
        assert!(under_way || facts.clean_through == rule.through);
        log.truncate(from).unwrap();
        raw.truncate(from);
        assert_eq!(
            (log.last().index.next(), log.next_offset()),
            (from, raw.offset_after(raw.last()))
        );

        raw.grow(&mut rng, 30);
        raw.append_to(&mut log, &mut rng);
        assert_eq!(seen(&log)[80..], raw.seen()[80..]);

        sync(&mut log);
        let again = open(&disk.crash(seed), 1500, log.durable_position()).unwrap();
        assert_eq!(
            (seen(&again), again.compaction_extent()),
            (seen(&log), log.compaction_extent())
        );

        compact(&mut log, rule);
        assert_eq!(seen(&log), raw.compacted(&rule));

        let next = CompactionRule {
            through: raw.last(),
            ..rule
        };
        compact(&mut log, next);
        assert_eq!(seen(&log), raw.compacted(&next), "seed {seed}");
    }
}

#[test]
fn reset_log_installs_no_output_of_an_earlier_compaction() {
    let (disk, mut log, raw, rule) = prepared(3);
    let done = log.compaction(rule).unwrap().unwrap().run().unwrap();
    log.reset(
        id(raw.entries.last().unwrap().0.id.term.0 + 1, 500),
        Offset(5000),
        None,
    )
    .unwrap();

    let facts = log.install_all(done).unwrap();
    assert_eq!(
        (facts.clean_through, facts.clean_bytes, facts.dirty_bytes),
        (Index::ZERO, 0, 0)
    );
    assert_eq!((seen(&log), leftovers(&disk)), (Vec::new(), 0));

    let compacting = log.compaction(rule).unwrap();
    assert!(compacting.is_none(), "all of that is gone");
}

#[test]
#[should_panic(expected = "the log is compacted through 80")]
fn truncating_compacted_entries_panics() {
    let (_, mut log, _, rule) = prepared(4);
    compact(&mut log, rule);
    let _ = log.truncate(Index(80));
}

#[test]
fn leftovers_of_a_killed_job_are_removed_at_startup() {
    let (disk, mut log, raw, rule) = prepared(5);
    let done = log.compaction(rule).unwrap().unwrap().run().unwrap();
    let killed = disk.kill();
    assert!(leftovers(&killed) > 0);
    let inspected = Log::inspect(killed.clone(), &dir(), GROUP, log.durable_position()).unwrap();
    assert_eq!(seen(&inspected), raw.seen());
    assert!(leftovers(&killed) > 0, "inspect changes nothing");
    let log = open(&killed, 1500, log.durable_position()).unwrap();
    assert_eq!((leftovers(&killed), seen(&log)), (0, raw.seen()));
    drop(done);
}
