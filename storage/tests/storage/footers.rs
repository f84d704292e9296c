//! Tests that opening a log from its footers equals a full scan, and that a bad footer only costs time.

use crate::common::{
    GROUP, Writer, contents, dir, fill, fresh, open, random, segment_files, sync, time_of,
};
use raftline_proto::ids::{Index, Offset};
use raftline_proto::time::Timestamp;
use raftline_storage::{Log, SimDisk};
use rand::RngExt;

/// Returns a log with several terms, a truncation, a membership entry, and a footer on every eligible segment.
fn log_with_footers() -> (SimDisk, Log<SimDisk>) {
    let (disk, mut log) = fresh(40_000);
    fill(&mut log, 1, 100, 900);
    log.truncate(Index(60)).unwrap();
    fill(&mut log, 2, 10, 900);
    Writer::of(&log).membership(&mut log, 2);
    log.write().unwrap();
    fill(&mut log, 4, 100, 900);
    assert!(
        log.footer_wanted(log.last().index, 0).is_none(),
        "nothing is durable"
    );

    sync(&mut log);
    assert!(
        log.footer_wanted(Index(5), 0).is_none(),
        "no segment is committed"
    );

    while let Some(job) = log.footer_wanted(log.last().index, 0) {
        job.run().unwrap();
    }
    (disk, log)
}

fn answers(log: &Log<SimDisk>) -> impl PartialEq + std::fmt::Debug + use<> {
    let end = log.next_offset();
    let by_time: Vec<_> = (0..180)
        .map(|index| log.offset_at(Timestamp(time_of(index)), end).unwrap())
        .collect();
    let by_offset: Vec<_> = (0..end.0)
        .map(|from| log.read_batches(Offset(from), end, 1).unwrap().batches)
        .collect();

    (
        contents(log),
        log.term_starts(),
        log.bytes(),
        by_time,
        by_offset,
    )
}

#[test]
fn footers_give_the_same_log_as_a_scan() {
    let (disk, log) = log_with_footers();
    let before = answers(&log);
    let floor = log.durable_position();
    let mut again = open(&disk.kill(), 40_000, floor).unwrap();
    assert_eq!(answers(&again), before);
    assert!(again.footer_wanted(again.last().index, 0).is_none());

    let mut outlined = Vec::new();
    while let Some(outline) = again.take_summary(Index(outlined.last().unwrap_or(&0) + 1)) {
        outlined.extend(outline.iter().map(|(header, _)| header.id.index.0));
    }

    assert_eq!(
        outlined,
        [1, 42, 43, 59, 60, 70, 102, 103, 142],
        "the ends of each, and the membership"
    );
}

#[test]
fn open_does_not_scan_a_segment_with_a_footer() {
    let (disk, log) = log_with_footers();
    let floor = log.durable_position();
    let disk = disk.kill();
    disk.damage(&segment_files(&disk)[0], 5000, b"rot").unwrap();
    let again = open(&disk, 40_000, floor).unwrap();
    assert!(again.examine(1, 5000).is_err_and(|error| error.is_damage()));
    assert!(
        Log::inspect(disk, &dir(), GROUP, floor).is_err(),
        "the offline tools read everything"
    );
}

#[test]
fn torn_or_corrupt_footer_is_ignored() {
    for seed in 0..20 {
        let (disk, log) = log_with_footers();
        let before = answers(&log);
        let floor = log.durable_position();
        if seed % 2 == 0 {
            let file = &segment_files(&disk)[0];
            let bytes = disk.read(file).unwrap();
            let at = random(seed).random_range(bytes.len() / 4096 * 4096..bytes.len());
            disk.damage(file, at as u64, &[!bytes[at]]).unwrap();
        }

        let disk = if seed % 2 == 0 {
            disk.kill()
        } else {
            disk.crash(seed)
        };
        assert!(
            answers(&open(&disk, 40_000, floor).unwrap()) == before,
            "seed {seed}"
        );
    }
}

/// Returns the file contents of a random log with footers. Without `keeps_drafts`, the summaries collected during
/// writes are dropped first, so the footers come from scans.
fn files_with_footers(seed: u64, keeps_drafts: bool) -> Vec<Vec<u8>> {
    let (disk, mut log) = fresh(60_000);
    let mut random = random(seed);
    let mut term = 1;
    let producers = if seed.is_multiple_of(3) { 5000 } else { 40 };

    for _ in 0..2500 {
        let mut writer = Writer::of(&log);
        match random.random_range(0..1000) {
            0 => log.close_idle(),
            1 if log.last().index > Index(9) => {
                log.truncate(Index(log.last().index.0 - 5)).unwrap()
            }
            2..6 => term += 1,
            6..10 => drop(writer.membership(&mut log, term)),
            10..14 => drop(writer.no_op(&mut log, term)),
            14..100 => drop(writer.data(&mut log, term, 200)),
            _ => drop(writer.batch_of(&mut log, term, random.random_range(0..producers))),
        }

        log.write().unwrap();
    }

    sync(&mut log);
    if !keeps_drafts {
        log.close_idle();
    }
    while let Some(job) = log.footer_wanted(log.last().index, 0) {
        job.run().unwrap();
    }

    segment_files(&disk)
        .iter()
        .map(|file| disk.read(file).unwrap())
        .collect()
}

#[test]
fn footer_from_a_draft_equals_footer_from_a_scan() {
    for seed in 0..30 {
        assert!(
            files_with_footers(seed, true) == files_with_footers(seed, false),
            "seed {seed}"
        );
    }
}

#[test]
fn only_the_beginning_of_a_segment_is_read_for_its_footer() {
    for (damaged_at, gets_one) in [(500, false), (5000, true)] {
        let (disk, mut log) = fresh(40_000);
        fill(&mut log, 1, 50, 900);
        sync(&mut log);

        let file = &segment_files(&disk)[0];
        disk.damage(file, damaged_at, b"rot").unwrap();
        log.footer_wanted(log.last().index, 0)
            .unwrap()
            .run()
            .unwrap();
        assert_eq!(disk.read(file).unwrap().ends_with(b"RFT1"), gets_one);
    }
}
