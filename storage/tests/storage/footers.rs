//! A log that is opened by its footers is the one that a scan finds, and a bad footer costs only time.

use crate::common::{GROUP, Writer, contents, dir, fill, fresh, open, random, segment_files, sync, time_of};
use raftline_proto::ids::{Index, Offset};
use raftline_proto::time::Timestamp;
use raftline_storage::{Log, SimDisk};
use rand::Rng;

/// With several terms, a truncation and a membership, and all the footers that it can have.
fn footed() -> (SimDisk, Log<SimDisk>) {
    let (disk, mut log) = fresh(40_000);
    fill(&mut log, 1, 100, 900);
    log.truncate(Index(60)).unwrap();
    fill(&mut log, 2, 10, 900);
    Writer::of(&log).membership(&mut log, 2);
    log.write().unwrap();
    fill(&mut log, 4, 100, 900);
    assert!(log.footer_wanted(log.last().index, 0).is_none(), "nothing is durable");
    sync(&mut log);
    assert!(log.footer_wanted(Index(5), 0).is_none(), "no segment is committed");
    while let Some(job) = log.footer_wanted(log.last().index, 0) {
        job.run().unwrap();
    }
    (disk, log)
}

fn answers(log: &Log<SimDisk>) -> impl PartialEq + std::fmt::Debug + use<> {
    let end = log.next_offset();
    let by_time: Vec<_> =
        (0..180).map(|index| log.offset_at(Timestamp(time_of(index)), end).unwrap()).collect();
    let by_offset: Vec<_> =
        (0..end.0).map(|from| log.read_batches(Offset(from), end, 1).unwrap().batches).collect();
    (contents(log), log.term_starts(), log.bytes(), by_time, by_offset)
}

#[test]
fn footers_tell_what_a_scan_would_find() {
    let (disk, log) = footed();
    let (before, floor) = (answers(&log), log.durable_position());
    let mut again = open(&disk.kill(), 40_000, floor).unwrap();
    assert_eq!(answers(&again), before);
    assert!(again.footer_wanted(again.last().index, 0).is_none());
    let mut outlined = Vec::new();
    while let Some(outline) = again.take_outline(Index(outlined.last().unwrap_or(&0) + 1)) {
        outlined.extend(outline.iter().map(|(header, _)| header.id.index.0));
    }
    assert_eq!(outlined, [1, 42, 43, 59, 60, 70, 102, 103, 142], "the ends of each, and the membership");
}

#[test]
fn a_start_reads_no_entry_of_a_segment_with_a_footer() {
    let (disk, log) = footed();
    let (floor, disk) = (log.durable_position(), disk.kill());
    disk.damage(&segment_files(&disk)[0], 5000, b"rot").unwrap();
    let again = open(&disk, 40_000, floor).unwrap();
    assert!(again.examine(1, 5000).is_err_and(|error| error.is_damage()));
    assert!(Log::inspect(disk, &dir(), GROUP, floor).is_err(), "the offline tools read everything");
}

#[test]
fn a_footer_that_is_torn_or_damaged_is_done_without() {
    for seed in 0..20 {
        let (disk, log) = footed();
        let (before, floor) = (answers(&log), log.durable_position());
        if seed % 2 == 0 {
            let file = &segment_files(&disk)[0];
            let bytes = disk.read(file).unwrap();
            let at = random(seed).random_range(bytes.len() / 4096 * 4096..bytes.len());
            disk.damage(file, at as u64, &[!bytes[at]]).unwrap();
        }
        let disk = if seed % 2 == 0 { disk.kill() } else { disk.crash(seed) };
        assert!(answers(&open(&disk, 40_000, floor).unwrap()) == before, "seed {seed}");
    }
}
