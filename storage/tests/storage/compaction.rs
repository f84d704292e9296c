//! Compares compaction with a naive reference implementation, and tests reads of the result.

use crate::common::{disk, fresh, open, options, random, segment_files, sync};
use crate::keyed::{Raw, Seen, batches_from, compact, is_empty, see, seen};
use bytes::Bytes;
use raftline_proto::entry::{EntryHeader, EntryKind, decode_run};
use raftline_proto::ids::{Index, Offset, Position};
use raftline_proto::time::Timestamp;
use raftline_storage::{CompactionError, CompactionRule, Log, OpenError, RealDisk, SimDisk};
use rand::RngExt;

const ROUNDS: u64 = 120;

pub fn rule(raw: &Raw, rng: &mut crate::common::Random, from: &CompactionRule) -> CompactionRule {
    let through = Index(rng.random_range(from.through.0..raw.last().0 + 1));
    let before = rng.random_range(from.tombstones_before.0..raw.offset_after(raw.last()).0 + 1);
    let memory_bytes_max = if rng.random() { 0 } else { 1 << 20 };
    CompactionRule {
        through,
        tombstones_before: Offset(before),
        memory_bytes_max,
    }
}

pub const NONE: CompactionRule = CompactionRule {
    through: Index(0),
    tombstones_before: Offset(0),
    memory_bytes_max: 0,
};

#[test]
fn compaction_matches_the_naive_implementation() {
    for seed in 0..ROUNDS {
        let passed = std::panic::catch_unwind(|| one_log(seed));
        assert!(passed.is_ok(), "seed {seed}");
    }
}

fn one_log(seed: u64) {
    let mut rng = random(seed);
    let segment_bytes = rng.random_range(300..20_000);
    let (disk, mut log) = fresh(segment_bytes);
    let mut raw = Raw::new();
    let mut rule_now = NONE;

    for _ in 0..rng.random_range(1..5) {
        let count = rng.random_range(1..60);
        raw.grow(&mut rng, count);
        raw.append_to(&mut log, &mut rng);
        sync(&mut log);

        let wanted = rule(&raw, &mut rng, &rule_now);
        let concerned = (wanted.through, wanted.tombstones_before)
            > (rule_now.through, rule_now.tombstones_before)
            && wanted.through > Index::ZERO;
        compact(&mut log, wanted);

        if concerned {
            rule_now = wanted;
        }

        assert!(
            log.compaction(rule_now).unwrap().is_none(),
            "there is nothing left to do"
        );

        let expected = raw.compacted(&rule_now);
        check(&log, &raw, &expected, &rule_now, &mut rng);
        for disk in [disk.durable(), disk.kill(), disk.crash(seed)] {
            let floor = if rng.random() {
                log.durable_position()
            } else {
                Position::ZERO
            };
            let again = open(&disk, segment_bytes, floor).unwrap();
            check(&again, &raw, &expected, &rule_now, &mut rng);
            assert_eq!(again.compaction_extent(), log.compaction_extent());

            let inspected = Log::inspect(
                disk.clone(),
                &crate::common::dir(),
                crate::common::GROUP,
                floor,
            )
            .unwrap();
            assert_eq!(seen(&inspected), expected);
        }

        if rng.random() {
            log = open(&disk, segment_bytes, log.durable_position()).unwrap();
        }
    }
}

fn check(
    log: &Log<SimDisk>,
    raw: &Raw,
    expected: &[Seen],
    rule: &CompactionRule,
    rng: &mut crate::common::Random,
) {
    assert_eq!(seen(log), expected);
    assert_eq!(
        (log.last().index, log.next_offset()),
        (raw.last(), raw.offset_after(raw.last()))
    );

    for (header, _) in &raw.entries {
        assert!(log.holds(header.id));
    }

    let index = Index(rng.random_range(1..raw.last().0 + 1));
    check_entries(log, expected, index, rng.random_range(1..3000));
    let from = Offset(rng.random_range(0..log.next_offset().0 + 1));
    check_batches(log, expected, from, rng.random_range(1..3000));
    check_times(log, expected, rng);

    let facts = log.compaction_extent();
    assert_eq!(
        (facts.clean_through, facts.tombstones_before),
        (rule.through, rule.tombstones_before)
    );

    for committed in 0..=raw.last().0 {
        let shipped = log.sealed_segments(Index(committed));
        assert!(shipped.is_none_or(|(range, _)| range.last.index >= rule.through));
    }

    let headers = log.segment_count() as u64 * 64;
    assert!(facts.clean_bytes + facts.dirty_bytes <= log.bytes() - headers);

    let above = raw
        .entries
        .iter()
        .filter(|(header, _)| header.id.index > rule.through);
    assert_eq!(
        facts.dirty_bytes,
        above
            .clone()
            .map(|(header, _)| header.entry_bytes())
            .sum::<u64>()
    );

    let batches = above.filter(|(header, _)| header.kind == EntryKind::Data);
    let first = batches
        .map(|(_, batch)| Timestamp(i64::from_be_bytes(batch[35..43].try_into().unwrap())))
        .next();
    assert_eq!(facts.dirty_since, first);
}

/// Checks reads by index, as used for replication.
fn check_entries(log: &Log<SimDisk>, expected: &[Seen], from: Index, bytes_max: u64) {
    let mut from = from;
    let mut found = Vec::new();
    let first = usize::try_from(from.0 - 1).unwrap();
    while from <= log.last().index {
        let read = log
            .read_entries(from, log.last().index.next(), bytes_max)
            .unwrap();
        let bytes = Bytes::from(read.parts.concat());
        assert_eq!(bytes.len() as u64, read.bytes);

        let mut rest = bytes.clone();
        let mut count = 0;
        while !rest.is_empty() {
            let header = EntryHeader::decode(&rest).unwrap();
            let entry = rest.split_to(usize::try_from(header.entry_bytes()).unwrap());
            EntryHeader::verify(&entry).unwrap();
            found.push(see(&header, &entry.slice(48..)));
            count += 1;
        }

        assert!(count == 1 || read.bytes <= bytes_max);
        assert_eq!(read.up_to, from + count);
        from = read.up_to;
    }

    assert_eq!(found, expected[first..]);
}

/// Checks reads by offset, as used by consumers. A read from inside a gap returns the next batch.
fn check_batches(log: &Log<SimDisk>, expected: &[Seen], from: Offset, bytes_max: u64) {
    let found = batches_from(log, from, bytes_max);
    let is_read = |entry: &&Seen| {
        entry.kind == EntryKind::Data && entry.base_offset + u64::from(entry.record_count) > from
    };
    let expected: Vec<&Seen> = expected.iter().filter(is_read).collect();
    assert_eq!(found.len(), expected.len());

    for (batch, entry) in found.iter().zip(expected) {
        let header = EntryHeader {
            group: crate::common::GROUP,
            id: entry.id,
            kind: EntryKind::Data,
            base_offset: entry.base_offset,
            record_count: entry.record_count,
            payload_bytes: u32::try_from(batch.len()).unwrap(),
        };
        assert_eq!(&see(&header, batch), entry);
        assert_eq!(
            is_empty(batch),
            entry.records.as_ref().is_some_and(Vec::is_empty)
        );
    }
}

fn check_times(log: &Log<SimDisk>, expected: &[Seen], rng: &mut crate::common::Random) {
    let batches = || {
        expected
            .iter()
            .filter(|entry| entry.kind == EntryKind::Data)
    };

    // All unreadable batches have timestamp 3.
    let records = || {
        batches().flat_map(|entry| match &entry.records {
            Some(records) => records
                .iter()
                .map(|record| (record.offset, record.time))
                .collect(),
            None => vec![(entry.base_offset, Timestamp(3))],
        })
    };

    let time = Timestamp(rng.random_range(4..10_500));
    let found = log.offset_at(time, log.next_offset()).unwrap();
    assert_eq!(
        found,
        records().find(|(_, found)| *found >= time),
        "time {time:?}"
    );

    let newest = records().map(|(_, time)| time).max();
    let first = records().find(|(_, time)| Some(*time) == newest);
    assert_eq!(log.newest(log.next_offset()).unwrap(), first);

    // Repeat the checks from a later start offset. These searches consider only readable records.
    let from = Offset(rng.random_range(0..log.next_offset().0 + 1));
    let left: Vec<(Offset, Timestamp)> = records()
        .filter(|(offset, time)| *offset >= from && time.0 > 3)
        .collect();
    let found = log.offset_at_from(time, from, log.next_offset()).unwrap();
    assert_eq!(
        found,
        left.iter().copied().find(|(_, found)| *found >= time),
        "time {time:?} from {from}"
    );

    if newest > Some(Timestamp(3)) && !left.is_empty() {
        let newest = left.iter().map(|(_, time)| *time).max();
        let found = log.newest_from(from, log.next_offset()).unwrap();
        assert_eq!(
            found,
            left.iter().copied().find(|(_, time)| Some(*time) == newest),
            "newest from {from}"
        );
    }
}

#[test]
fn result_is_independent_of_earlier_compactions_and_memory_limits() {
    for seed in 0..60 {
        let mut rng = random(seed);
        let mut raw = Raw::new();
        let count = rng.random_range(20..150);
        raw.grow(&mut rng, count);

        let mut rules = vec![NONE];
        for _ in 0..3 {
            rules.push(rule(&raw, &mut rng, rules.last().unwrap()));
        }

        let last = rules[3];
        let mut outcomes: Vec<Vec<(EntryHeader, Bytes)>> = Vec::new();
        for stops in [&rules[1..], &rules[2..], &rules[3..]] {
            for memory_bytes_max in [0, 5000, u64::MAX] {
                let (_, mut log) = fresh(rng.random_range(300..30_000));
                raw.append_to(&mut log, &mut rng);
                sync(&mut log);

                for stop in stops {
                    let rule = CompactionRule {
                        memory_bytes_max,
                        ..*stop
                    };
                    if let Some(job) = log.compaction(rule).unwrap() {
                        log.install_all(job.run().unwrap()).unwrap();
                    }
                }

                outcomes.push(log.replay(Index::ZERO).map(Result::unwrap).collect());
            }
        }

        for outcome in &outcomes {
            // Compare bytes, although only equal records are guaranteed.
            assert!(outcome == &outcomes[0], "seed {seed}, {last:?}");
        }
    }
}

const MANY_KEYS: u32 = 5000;

/// Compacts a log in which `MANY_KEYS` were written twice, with memory for about a hundred keys and with `free_bytes` of
/// disk space. Returns the bytes that the job wrote, and how often it opened a file per segment.
fn compact_many_keys(free_bytes: Option<u64>) -> (u64, u64) {
    let mut raw = Raw::new();
    raw.write_keys(MANY_KEYS);
    raw.write_keys(MANY_KEYS);

    let (disk, mut log) = fresh(20_000);
    raw.append_to(&mut log, &mut random(0));
    sync(&mut log);

    let rule = CompactionRule {
        through: raw.last(),
        tombstones_before: Offset::ZERO,
        memory_bytes_max: 8 << 10,
    };
    let segments = log.segment_count() as u64;
    let job = log.compaction(rule).unwrap().unwrap();

    disk.set_capacity(free_bytes.map(|bytes| disk.used_bytes() + bytes));
    let before = disk.counters();
    crate::keyed::run_steps(&mut log, job).unwrap();
    let after = disk.counters();

    assert!(seen(&log) == raw.compacted(&rule));
    assert_eq!(leftovers(&disk), 0);

    let written = after.bytes_written - before.bytes_written;
    (written, (after.opens - before.opens) / segments)
}

#[test]
fn more_keys_than_fit_in_memory_need_no_more_passes() {
    let (written, passes) = compact_many_keys(None);

    // Each record has 24 bytes in the spill file, and each key about 15 in the output.
    assert!(written < u64::from(MANY_KEYS) * 65, "{written}");
    assert!(passes <= 4, "{passes}");
}

#[test]
fn a_disk_without_space_for_the_spill_file_costs_only_passes() {
    let (_, passes) = compact_many_keys(Some(100_000));
    assert!(passes > 20, "{passes}");
}

#[test]
fn follower_can_resume_from_the_middle_of_a_gap() {
    let mut rng = random(1);
    let mut raw = Raw::new();
    raw.grow(&mut rng, 150);

    let (_, mut leader) = fresh(4000);
    raw.append_to(&mut leader, &mut rng);
    sync(&mut leader);

    let rule = CompactionRule {
        through: Index(120),
        tombstones_before: Offset::ZERO,
        memory_bytes_max: 1 << 20,
    };
    compact(&mut leader, rule);

    for held in 0..150 {
        let (_, mut follower) = fresh(3000);
        let mut some = raw.clone();
        some.entries.truncate(held);
        some.append_to(&mut follower, &mut rng);

        while follower.last() != leader.last() {
            let from = follower.last().index.next();
            let read = leader
                .read_entries(from, leader.last().index.next(), 1000)
                .unwrap();
            let bytes = Bytes::from(read.parts.concat());
            let mut headers = Vec::new();
            let mut rest = bytes.clone();

            while !rest.is_empty() {
                let header = EntryHeader::decode(&rest).unwrap();
                if header.kind == EntryKind::Gap {
                    let entry = rest.slice(..usize::try_from(header.entry_bytes()).unwrap());
                    assert_eq!(decode_run(&entry).unwrap()[0].header, header);
                }
                rest = rest.split_off(usize::try_from(header.entry_bytes()).unwrap());
                headers.push(header);
            }

            follower.append_encoded(&headers, bytes);
            follower.write().unwrap();
        }

        sync(&mut follower);
        compact(&mut follower, rule);
        assert!(seen(&follower) == seen(&leader), "{held} entries held");
    }
}

#[test]
fn compaction_requires_durable_entries_and_no_other_job() {
    let mut rng = random(2);
    let mut raw = Raw::new();
    raw.grow(&mut rng, 50);

    let (disk, mut log) = fresh(2000);
    raw.append_to(&mut log, &mut rng);
    let rule = CompactionRule {
        through: Index(40),
        ..NONE
    };
    let refused = log.compaction(rule).map(drop);
    assert!(matches!(
        refused,
        Err(CompactionError::NotDurable {
            through: Index(40),
            ..
        })
    ));

    sync(&mut log);
    assert!(log.compaction(NONE).unwrap().is_none());

    let beyond = CompactionRule {
        through: Index(51),
        ..NONE
    };
    assert!(matches!(
        log.compaction(beyond).map(drop),
        Err(CompactionError::NotDurable { .. })
    ));

    let job = log.compaction(rule).unwrap().unwrap();
    assert!(matches!(
        log.compaction(rule).map(drop),
        Err(CompactionError::Running)
    ));

    let done = job.run().unwrap();
    assert!(matches!(
        log.compaction(rule).map(drop),
        Err(CompactionError::Running)
    ));
    assert!(leftovers(&disk) > 0);

    drop(done);
    assert_eq!(leftovers(&disk), 0, "dropping the result removes its files");

    let job = log.compaction(rule).unwrap().unwrap();
    job.canceller()
        .store(true, std::sync::atomic::Ordering::Relaxed);
    assert!(matches!(
        job.run().map(drop),
        Err(CompactionError::Cancelled)
    ));
    assert_eq!((leftovers(&disk), seen(&log)), (0, raw.seen()));

    compact(&mut log, rule);
    assert_eq!(seen(&log), raw.compacted(&rule));
}

pub fn leftovers(disk: &SimDisk) -> usize {
    use raftline_storage::Disk;
    disk.list(&crate::common::dir())
        .unwrap()
        .iter()
        .filter(|name| name.ends_with(".compacting"))
        .count()
}

#[test]
fn corruption_is_reported_and_no_output_is_installed() {
    let mut rng = random(3);
    let mut raw = Raw::new();
    raw.grow(&mut rng, 60);

    let (disk, mut log) = fresh(2000);
    raw.append_to(&mut log, &mut rng);
    sync(&mut log);

    let rule = CompactionRule {
        through: Index(50),
        ..NONE
    };
    let job = log.compaction(rule).unwrap().unwrap();
    let file = segment_files(&disk)[1].clone();
    let was = disk.read(&file).unwrap()[200];
    disk.damage(&file, 200, &[was ^ 1]).unwrap();

    match job.run().map(drop) {
        Err(CompactionError::Corrupt { file: found, .. }) => assert_eq!(found, file),
        other => panic!("{other:?}"),
    }
    disk.damage(&file, 200, &[was]).unwrap();
    assert_eq!(leftovers(&disk), 0);

    compact(&mut log, rule);
    assert_eq!(seen(&log), raw.compacted(&rule));

    // Corruption in a compacted segment is an error whatever the floor, because all of it was durable.
    let file = segment_files(&disk)[0].clone();
    let bytes = disk.read(&file).unwrap();
    for at in [70, 100, 130, 180, bytes.len() as u64 - 1] {
        let byte = bytes[usize::try_from(at).unwrap()];
        disk.damage(&file, at, &[byte ^ 1]).unwrap();
        let floor = if at < 128 {
            log.durable_position()
        } else {
            Position::ZERO
        };
        let error = open(&disk, 2000, floor).map(drop).unwrap_err();
        assert!(matches!(error, OpenError::Corrupt { .. }), "{error}");

        disk.damage(&file, at, &[byte]).unwrap();
    }

    assert_eq!(
        seen(&open(&disk, 2000, Position::ZERO).unwrap()),
        raw.compacted(&rule)
    );
}

#[test]
fn compaction_makes_a_log_smaller_and_merges_segments() {
    let mut rng = random(4);
    let mut raw = Raw::new();
    raw.grow(&mut rng, 1500);

    // Use segments that are large compared with their membership blocks.
    let (disk, mut log) = fresh(16_000);
    raw.append_to(&mut log, &mut rng);
    sync(&mut log);

    let bytes = log.bytes();
    let segments = log.segment_count();
    for _ in 0..3 {
        let rule = CompactionRule {
            through: raw.last(),
            tombstones_before: log.compaction_extent().tombstones_before + 1,
            memory_bytes_max: 1 << 20,
        };
        compact(&mut log, rule);
    }

    assert!(log.bytes() < bytes / 10, "{} of {bytes}", log.bytes());
    assert!(
        log.segment_count() < segments / 5,
        "{} of {segments}",
        log.segment_count()
    );
    assert_eq!(segment_files(&disk).len(), log.segment_count());

    let facts = log.compaction_extent();
    assert_eq!((facts.dirty_bytes, facts.dirty_since), (0, None));
}

#[test]
fn a_log_on_the_real_disk_is_compacted_and_reopened() {
    let temporary = tempfile::tempdir().unwrap();
    let real = RealDisk::new(temporary.path()).unwrap();
    let dir = temporary.path().join("groups/7");
    let mut log = Log::open(
        real.clone(),
        &dir,
        crate::common::GROUP,
        options(8000),
        Position::ZERO,
    )
    .unwrap();

    let mut rng = random(5);
    let mut raw = Raw::new();
    raw.grow(&mut rng, 400);
    raw.append_to(&mut log, &mut rng);
    sync(&mut log);

    // Slices that were handed out must not change.
    let before = log
        .read_batches(Offset(0), log.next_offset(), u64::MAX)
        .unwrap()
        .batches;
    let copies: Vec<Vec<u8>> = before.iter().map(|batch| batch.to_vec()).collect();

    let mut rule = CompactionRule {
        through: Index(200),
        ..NONE
    };

    for through in [200, 390] {
        rule = CompactionRule {
            through: Index(through),
            tombstones_before: Offset(through),
            ..rule
        };

        let job = log.compaction(rule).unwrap().unwrap();
        let done = std::thread::Builder::new()
            .name("compaction".into())
            .spawn(|| job.run().unwrap())
            .unwrap();
        log.install_all(done.join().unwrap()).unwrap();
        assert_eq!(seen(&log), raw.compacted(&rule));
        assert_eq!(log.last(), raw.entries.last().unwrap().0.id);
    }

    assert!(
        before
            .iter()
            .zip(&copies)
            .all(|(batch, copy)| batch == copy)
    );

    raw.grow(&mut rng, 20);
    raw.append_to(&mut log, &mut rng);
    sync(&mut log);

    let floor = log.durable_position();
    drop(log);
    let log = Log::open(real, &dir, crate::common::GROUP, options(8000), floor).unwrap();
    assert_eq!(seen(&log), raw.compacted(&rule));
}

#[test]
fn a_full_disk_leaves_the_log_as_it_was() {
    let mut rng = random(6);
    let mut raw = Raw::new();
    raw.grow(&mut rng, 100);

    let disk = disk();
    let mut log = open(&disk, 3000, Position::ZERO).unwrap();
    raw.append_to(&mut log, &mut rng);
    sync(&mut log);

    let rule = CompactionRule {
        through: Index(90),
        ..NONE
    };

    for room in [0, 100] {
        let job = log.compaction(rule).unwrap().unwrap();
        disk.set_capacity(Some(disk.used_bytes() + room));
        assert!(matches!(
            job.run().map(drop),
            Err(CompactionError::NoSpace { .. })
        ));
        disk.set_capacity(None);
        assert_eq!((seen(&log), leftovers(&disk)), (raw.seen(), 0));
    }

    compact(&mut log, rule);
    assert_eq!(seen(&log), raw.compacted(&rule));
}

#[test]
fn trimming_a_compacted_log_removes_whole_segments() {
    let mut rng = random(8);
    let mut raw = Raw::new();
    raw.grow(&mut rng, 100);

    let (disk, mut log) = fresh(2000);
    raw.append_to(&mut log, &mut rng);
    sync(&mut log);
    compact(
        &mut log,
        CompactionRule {
            through: Index(40),
            ..NONE
        },
    );
    assert!(!log.trim(Offset(0), Index(101)).unwrap());

    let before = seen(&log);
    for below in [30, 100, 250, 100_000] {
        let below = Offset(below);
        log.trim(below, Index(95)).unwrap();
        sync(&mut log);
        assert!(log.start().1 <= below && log.start().0.index < Index(95));
        let start = usize::try_from(log.start().0.index.0).unwrap();
        assert_eq!(seen(&log), before[start..]);
        let again = open(&disk.durable(), 2000, log.durable_position()).unwrap();
        assert_eq!((again.start(), seen(&again)), (log.start(), seen(&log)));
    }

    assert!(log.start().1 > Offset(200), "some records were trimmed");
}

/// Closing the last descriptor of an unlinked file blocks until its space is freed, so the log's thread must not do it.
#[test]
fn replaced_files_are_handed_to_the_caller_to_close() {
    let mut rng = random(7);
    let mut raw = Raw::new();
    raw.grow(&mut rng, 400);

    let (disk, mut log) = fresh(2000);
    raw.append_to(&mut log, &mut rng);
    sync(&mut log);
    log.remove_later();

    let rule = CompactionRule {
        through: raw.last(),
        ..NONE
    };
    let mut done = log.compaction(rule).unwrap().unwrap().run().unwrap();
    let mut placed = 0;

    while let Some(placement) = log.next_install(&mut done).unwrap() {
        let result = placement.run();
        log.finish_install(placement, result).unwrap();
        let nameless = log.take_unlinked();
        assert_eq!(nameless.len(), 1);
        let open = disk.descriptors();
        drop(nameless);
        assert_eq!(disk.descriptors(), open - 1, "it was the last one");
        placed += 1;
    }

    assert!(placed > 0);
    assert!(log.take_unlinked().is_empty());
}

/// Renames run on another thread. Meanwhile the log is read, appended to, trimmed, reset and killed.
#[test]
fn log_stays_usable_while_a_compacted_segment_is_installed() {
    for seed in 0..80 {
        let mut rng = random(seed);
        let mut raw = Raw::new();
        raw.grow(&mut rng, 120);

        let (disk, mut log) = fresh(rng.random_range(400..4000));
        raw.append_to(&mut log, &mut rng);
        sync(&mut log);

        let rule = CompactionRule {
            through: Index(100),
            ..NONE
        };

        let mut done = log.compaction(rule).unwrap().unwrap().run().unwrap();
        while let Some(placement) = log.next_install(&mut done).unwrap() {
            let before = seen(&log);
            // Close the cached files, so that the log has to rely on the pinned one.
            log.close_idle();

            let named = rng.random_bool(0.5);
            let what = rng.random_range(0..8);
            if named {
                placement.run().unwrap();
            }
            assert!(seen(&log) == before, "seed {seed}: the log stays readable");
            assert!(
                !log.trim(Offset(u64::MAX), Index(100)).unwrap(),
                "no trim during an install"
            );

            match what {
                0 => {
                    log.reset(log.last(), log.next_offset(), None).unwrap();
                    if rng.random_bool(0.5) {
                        sync(&mut log);
                    }
                }
                1 => {
                    raw.grow(&mut rng, 5);
                    raw.append_to(&mut log, &mut rng);
                }
                2 => {
                    let again = open(&disk.kill(), 2000, log.durable_position()).unwrap();
                    assert!(
                        records_of(&again) == records_of(&log) || named,
                        "seed {seed}: killed meanwhile"
                    );
                    assert_eq!(
                        (again.last(), again.next_offset()),
                        (log.last(), log.next_offset())
                    );
                }
                _ => {}
            }

            let result = if named { Ok(()) } else { placement.run() };
            log.finish_install(placement, result).unwrap();
            if what == 0 {
                assert!(seen(&log).is_empty());
                assert!(
                    log.next_install(&mut done).unwrap().is_none(),
                    "seed {seed}: nothing fits a new log"
                );

                log.reset(log.last(), log.next_offset(), None).unwrap();
                sync(&mut log);
                assert_eq!(
                    segment_files(&disk).len(),
                    log.segment_count(),
                    "seed {seed}: a file too many"
                );

                break;
            }
        }

        if !seen(&log).is_empty() {
            assert!(seen(&log) == raw.compacted(&rule), "seed {seed}");
        }
        drop(done);
        assert_eq!(leftovers(&disk), 0);

        let again = open(&disk.durable(), 2000, log.durable_position()).unwrap();
        assert_eq!(again.start(), log.start());
    }
}

/// Regression test for simulator seed 337, in which a truncation during a compaction was mistaken for a log reset, so
/// that committed entries were removed.
#[test]
fn segment_truncated_during_its_installation_is_kept() {
    for from in 101..=120 {
        let mut rng = random(from);
        let mut raw = Raw::new();
        raw.grow(&mut rng, 120);

        let [(disk, mut log), (_, mut twin)] = [fresh(1 << 20), fresh(1 << 20)];
        let [mut done, of_twin] = [&mut log, &mut twin].map(|log| {
            raw.append_to(log, &mut rng);
            sync(log);
            log.compaction(CompactionRule {
                through: Index(100),
                ..NONE
            })
            .unwrap()
            .unwrap()
            .run()
            .unwrap()
        });

        twin.install_all(of_twin).unwrap();
        twin.truncate(Index(from)).unwrap();
        let placement = log.next_install(&mut done).unwrap().unwrap();
        log.truncate(Index(from)).unwrap();

        let result = placement.run();
        log.finish_install(placement, result).unwrap();
        sync(&mut log);

        // Regression test for simulator seed 1010883: a footer that covered less than the header looked like
        // corruption.
        while let Some(job) = log.footer_wanted(log.last().index, 0) {
            job.run().unwrap();
        }
        open(&disk, 1 << 20, log.durable_position()).unwrap();

        let again = open(&disk.durable(), 1 << 20, log.durable_position()).unwrap();
        assert!(
            seen(&log) == seen(&twin) && seen(&again) == seen(&twin),
            "cut from {from}"
        );
    }
}

fn records_of(log: &raftline_storage::Log<SimDisk>) -> Vec<(EntryHeader, Bytes)> {
    log.replay(Index::ZERO).map(Result::unwrap).collect()
}
