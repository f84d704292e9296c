//! Tests reads by index, by offset and by timestamp.

use crate::common::{Writer, contents, fill, fresh, id, retain, segment_files, sync};
use bytes::Bytes;
use raftline_proto::batch::Codec;
use raftline_proto::ids::{Index, Offset, Term};
use raftline_proto::time::Timestamp;
use raftline_storage::{Damage, Log, ReadError, SimDisk};

#[test]
fn offsets_by_time_are_exact_to_the_record() {
    for codec in [
        Codec::None,
        Codec::Gzip,
        Codec::Snappy,
        Codec::Lz4,
        Codec::Zstd,
    ] {
        let (_, mut log) = fresh(600);
        let mut writer = Writer::of(&log);
        writer.no_op(&mut log, 1);
        writer.batch(&mut log, 1, codec, &[100, 110, 105]);
        writer.batch(&mut log, 1, codec, &[90, 95]);
        writer.no_op(&mut log, 2);

        for nth in 0..30 {
            writer.batch(&mut log, 2, codec, &[200 + nth * 10, 205 + nth * 10]);
        }
        log.write().unwrap();

        let end = log.next_offset();
        let found = |time| log.offset_at(Timestamp(time), end).unwrap();
        let at = |time| found(time).map(|(offset, _)| offset);
        assert_eq!(at(0), Some(Offset(0)));
        assert_eq!(at(101), Some(Offset(1)));
        assert_eq!(at(110), Some(Offset(1)));
        assert_eq!(at(111), Some(Offset(5)));
        assert_eq!(at(201), Some(Offset(6)));
        assert_eq!(at(395), Some(Offset(44)));
        assert_eq!(at(496), None);
        assert_eq!(
            found(111),
            Some((Offset(5), Timestamp(200))),
            "the time is that of the record"
        );
        assert_eq!(
            log.offset_at(Timestamp(395), Offset(44)).unwrap(),
            None,
            "not committed yet"
        );
        assert_eq!(log.newest(end).unwrap(), Some((Offset(64), Timestamp(495))));
        assert_eq!(
            log.newest(Offset(5)).unwrap(),
            Some((Offset(1), Timestamp(110))),
            "times may jump back"
        );
        assert_eq!(log.newest(Offset(2)).unwrap(), None, "no batch ends there");
        assert_eq!(
            log.end_of_term(Term(0), end).unwrap(),
            None,
            "nothing here is so old"
        );
        assert_eq!(
            log.end_of_term(Term(1), end).unwrap(),
            Some((Term(1), Offset(5)))
        );
        assert_eq!(
            log.end_of_term(Term(1), Offset(4)).unwrap(),
            Some((Term(1), Offset(4))),
            "not committed yet"
        );
        assert_eq!(log.end_of_term(Term(2), end).unwrap(), Some((Term(2), end)));
        assert_eq!(
            log.end_of_term(Term(9), end).unwrap(),
            Some((Term(2), end)),
            "terms that wrote nothing"
        );
    }
}

#[test]
fn a_fetch_begins_with_the_batch_that_holds_the_offset() {
    let (_, mut log) = fresh(1 << 20);
    let mut writer = Writer::of(&log);
    let batches: Vec<_> = (0..100)
        .map(|nth| writer.batch(&mut log, 1, Codec::None, &[nth, nth, nth]).1)
        .collect();

    log.write().unwrap();
    let size = batches[0].len() as u64;
    let read = log.read_batches(Offset(4), Offset(300), 3 * size).unwrap();
    assert_eq!(
        (read.batches.as_slice(), read.bytes),
        (&batches[1..4], 3 * size)
    );

    let read = log.read_batches(Offset(4), Offset(8), u64::MAX).unwrap();
    assert_eq!(
        read.batches,
        batches[1..2],
        "a batch that ends above the watermark is not served"
    );

    let read = log.read_batches(Offset(299), Offset(300), 0).unwrap();
    assert_eq!(read.batches, batches[99..]);
    assert!(
        log.read_batches(Offset(300), Offset(300), u64::MAX)
            .unwrap()
            .batches
            .is_empty()
    );
    assert!(
        log.read_batches(Offset(0), Offset(0), u64::MAX)
            .unwrap()
            .batches
            .is_empty()
    );
}

#[test]
fn entries_are_returned_in_one_part_per_segment() {
    let (_, mut log) = fresh(64 + 10 * 148);
    fill(&mut log, 1, 35, 100);
    let read = log.read_entries(Index(5), Index(100), u64::MAX).unwrap();
    let sizes: Vec<usize> = read.parts.iter().map(|part| part.len() / 148).collect();
    assert_eq!((sizes, read.up_to), (vec![6, 10, 10, 5], Index(36)));
    let read = log.read_entries(Index(36), Index(100), u64::MAX).unwrap();
    assert_eq!(
        (read.parts.len(), read.up_to, read.bytes),
        (0, Index(36), 0)
    );
}

#[test]
fn read_of_trimmed_data_reports_the_log_start() {
    let (_, mut log) = fresh(1000);
    fill(&mut log, 1, 60, 100);
    sync(&mut log);

    let (previous, offset) = retain(&mut log, None, Some(0), Index(30)).unwrap();
    let Err(ReadError::Trimmed {
        previous: told,
        offset: told_offset,
    }) = log.read_entries(Index(3), Index(9), 1)
    else {
        panic!("read")
    };

    assert_eq!((told, told_offset), (previous, offset));
    assert!(matches!(
        log.read_batches(Offset(0), Offset(9), 1),
        Err(ReadError::Trimmed { .. })
    ));
    assert!(log.read_entries(previous.index, Index(60), 1).is_err());
    assert!(
        log.read_entries(previous.index.next(), Index(60), 1)
            .is_ok()
    );
    assert_eq!(
        log.replay(Index(1)).next().unwrap().unwrap().0.id,
        id(1, previous.index.0 + 1)
    );
}

#[test]
fn reads_in_large_segments_use_the_sparse_index() {
    let (disk, mut log) = fresh(8 << 20);
    let entries = fill(&mut log, 1, 3000, 1000);
    for (header, payload) in entries.iter().step_by(97) {
        let read = log
            .read_entries(header.id.index, header.id.index.next(), 1)
            .unwrap();
        assert_eq!(
            read.parts[0],
            [&header.encode(&[payload])[..], payload].concat()
        );

        let read = log
            .read_batches(header.base_offset, header.next_offset(), 1)
            .unwrap();
        assert_eq!(read.batches, [payload]);
    }

    // The index skips corruption that lies far before the target.
    disk.damage(&segment_files(&disk)[0], 100_000, &[0xff; 3000])
        .unwrap();
    assert!(log.read_entries(Index(2500), Index(2501), 1).is_ok());
}

#[test]
fn a_misdirected_block_is_never_served() {
    let (disk, mut log) = fresh(1 << 20);
    fill(&mut log, 1, 20, 100);
    sync(&mut log);

    let file = segment_files(&disk).remove(0);
    let bytes = disk.read(&file).unwrap();
    let third = &bytes[64 + 2 * 148..64 + 3 * 148];
    disk.damage(&file, 64 + 9 * 148, third).unwrap();

    let Err(ReadError::Corrupt { at, reason, .. }) =
        log.read_entries(Index(10), Index(11), u64::MAX)
    else {
        panic!("served")
    };

    assert_eq!(
        (at, reason),
        (
            64 + 9 * 148,
            Damage::Index {
                expected: Index(10),
                found: Index(3)
            }
        )
    );

    let offset = log.next_offset();
    let read = log.read_batches(Offset(0), offset, u64::MAX).unwrap();
    assert_eq!(
        read.batches.len(),
        9,
        "the valid batches before the corruption"
    );
    assert!(read.failed.is_some_and(|error| error.is_damage()));

    let replayed: Vec<_> = log.replay(Index(1)).collect();
    assert_eq!(replayed.len(), 10);
    assert!(replayed[9].is_err() && replayed[..9].iter().all(Result::is_ok));
}

#[test]
fn newly_written_entries_are_read_without_opening_a_file() {
    let (disk, mut log) = fresh(1 << 20);
    fill(&mut log, 1, 3, 100);
    sync(&mut log);
    fill(&mut log, 1, 3, 100);

    let read = |log: &Log<SimDisk>, from| {
        log.read_entries(Index(from), Index(7), u64::MAX)
            .unwrap()
            .parts
            .concat()
    };

    log.close_idle();
    let opens = disk.counters().opens;
    let copied = [4, 5, 6].map(|from| read(&log, from));
    assert_eq!(disk.counters().opens, opens);
    assert_eq!(read(&log, 3).len(), 4 * 148);

    sync(&mut log);
    assert_eq!([4, 5, 6].map(|from| read(&log, from)), copied);
}

#[test]
fn encoded_entries_are_kept_byte_for_byte() {
    let (_, mut leader) = fresh(2000);
    fill(&mut leader, 3, 30, 100);
    let (_, mut follower) = fresh(900);
    let read = leader.read_entries(Index(1), Index(31), u64::MAX).unwrap();
    let headers: Vec<_> = contents(&leader)
        .into_iter()
        .map(|(header, _)| header)
        .collect();
    follower.append_encoded(&headers, read.parts.concat().into());
    follower.write().unwrap();

    let copy = follower
        .read_entries(Index(1), Index(31), u64::MAX)
        .unwrap();
    assert_eq!(copy.parts.concat(), read.parts.concat());
    assert_ne!(copy.parts.len(), read.parts.len());
    assert_eq!(contents(&follower), contents(&leader));
}

#[test]
fn no_kind_of_read_returns_a_flipped_bit() {
    for bit in [0, 37 * 8, 48 * 8, 100 * 8 + 3, 147 * 8 + 7] {
        let (disk, mut log) = fresh(1 << 20);
        let entries = fill(&mut log, 1, 20, 100);
        sync(&mut log);

        // An earlier successful read must not let later reads skip verification.
        assert_eq!(contents(&log), entries);

        let file = segment_files(&disk).remove(0);
        let at = 64 + 9 * 148 + bit / 8;
        let byte = disk.read(&file).unwrap()[usize::try_from(at).unwrap()];
        disk.damage(&file, at, &[byte ^ 1 << (bit % 8)]).unwrap();

        let read = log.read_entries(Index(1), Index(21), u64::MAX).unwrap();
        assert_eq!((read.up_to, read.bytes), (Index(10), 9 * 148), "bit {bit}");
        assert!(
            read.failed.is_some_and(|error| error.is_damage()),
            "bit {bit}"
        );

        let read = log
            .read_batches(Offset(0), log.next_offset(), u64::MAX)
            .unwrap();
        let sound: Vec<_> = entries[..9]
            .iter()
            .map(|(_, payload)| payload.clone())
            .collect();
        assert_eq!(read.batches, sound, "bit {bit}");
        assert!(
            read.failed.is_some_and(|error| error.is_damage()),
            "bit {bit}"
        );

        let error = log.read_entries(Index(10), Index(21), 1).unwrap_err();
        assert!(
            error.is_damage() && matches!(error, ReadError::Corrupt { at: 1396, .. }),
            "bit {bit}: {error}"
        );

        let from = entries[9].0.base_offset;
        assert!(
            log.read_batches(from, log.next_offset(), 1)
                .is_err_and(|error| error.is_damage()),
            "{bit}"
        );
        assert_eq!(
            log.replay(Index(1)).filter(Result::is_ok).count(),
            9,
            "bit {bit}"
        );
    }
}

#[test]
fn peer_reads_skip_verification_only_before_the_first_sync() {
    let (disk, mut log) = fresh(1 << 20);
    // Write more than reads serve from the journal's in-memory copy.
    fill(&mut log, 1, 1000, 100);

    let file = segment_files(&disk).remove(0);
    disk.damage(&file, 64 + 9 * 148 + 100, b"rot").unwrap();
    let up_to = |read: Result<raftline_storage::EntriesRead, _>| read.map(|read| read.up_to).ok();
    assert_eq!(
        up_to(log.read_for_peer(Index(1), Index(201), u64::MAX)),
        Some(Index(201))
    );
    assert_eq!(
        up_to(log.read_entries(Index(1), Index(201), u64::MAX)),
        Some(Index(10))
    );

    sync(&mut log);
    assert_eq!(
        up_to(log.read_for_peer(Index(1), Index(201), u64::MAX)),
        Some(Index(10))
    );
}

#[test]
fn inline_and_deferred_reads_return_the_same_batches() {
    let (_, mut log) = fresh(40_000);
    fill(&mut log, 1, 3000, 100);
    let mut here = 0;
    let mut elsewhere = 0;

    for from in (0..log.next_offset().0).step_by(97).map(Offset) {
        for bytes_max in [1, 5000, 200_000, u64::MAX] {
            let read = match log.begin_read(from, log.next_offset(), bytes_max).unwrap() {
                raftline_storage::BegunRead::Done(read) => {
                    assert!(
                        read.bytes <= 128 << 10,
                        "{} bytes on the log's thread",
                        read.bytes
                    );
                    here += 1;
                    read
                }
                raftline_storage::BegunRead::Deferred(excerpt) => {
                    elsewhere += usize::from(bytes_max == 1);
                    excerpt.read().unwrap()
                }
            };

            let expected = log
                .read_batches(from, log.next_offset(), bytes_max)
                .unwrap();
            assert!(
                read.batches == expected.batches,
                "{bytes_max} bytes from {from}"
            );
        }
    }

    assert!(
        here > 0 && elsewhere > 0,
        "small reads go by what is in memory: {here}, {elsewhere}"
    );
}

/// Flips the bits of a log one by one. Every query must return its original result or report corruption.
#[test]
fn no_flipped_bit_changes_an_answer() {
    let (disk, mut log) = fresh(700);
    let mut writer = Writer::of(&log);
    writer.no_op(&mut log, 1);
    for nth in 0..4 {
        writer.batch(&mut log, 1, Codec::None, &[100 + nth * 10, 105 + nth * 10]);
    }

    writer.no_op(&mut log, 2);
    writer.snapshot(&mut log, 2);
    for nth in 0..5 {
        writer.batch(&mut log, 2, Codec::None, &[200 + nth * 10]);
    }
    writer.no_op(&mut log, 3);
    log.write().unwrap();
    sync(&mut log);

    let truth = Answers::of(&log);
    assert!(
        truth
            .batches
            .iter()
            .chain(&truth.entries)
            .all(|read| read.1),
        "nothing is wrong yet"
    );

    let mut found = 0;
    for file in segment_files(&disk) {
        let bytes = disk.read(&file).unwrap();
        for (at, byte) in (0_u64..).zip(&bytes).skip(64) {
            // Only the checksum protects payloads, so one bit per byte is enough.
            for bit in (0..8).filter(|bit| at < 64 + 3 * 200 || *bit == at % 8) {
                disk.damage(&file, at, &[byte ^ 1 << bit]).unwrap();
                found +=
                    u32::from(Answers::of(&log).check(&truth, &format!("bit {bit} of byte {at}")));
            }
            disk.damage(&file, at, &[*byte]).unwrap();
        }
    }

    assert!(found > 5_000, "{found} flips were noticed");
}

/// The results of all queries on a log.
#[derive(PartialEq)]
struct Answers {
    /// The batches read from each offset, up to the end and up to the middle, and whether the read was complete.
    batches: Vec<(Vec<Bytes>, bool)>,
    /// The entries read from each index, and whether the read was complete.
    entries: Vec<(Vec<Bytes>, bool)>,
    /// The results of timestamp, newest-record and end-of-term searches. `None` means corruption.
    offsets: Vec<Option<String>>,
}

impl Answers {
    fn of(log: &Log<SimDisk>) -> Self {
        let end = log.next_offset();
        let last = log.last().index.next();
        let is_whole = |failed: Option<ReadError>| {
            assert!(
                failed.as_ref().is_none_or(ReadError::is_damage),
                "{failed:?}"
            );
            failed.is_none()
        };

        let middle = Offset(6);
        let batches = (0..end.0).flat_map(|from| [(Offset(from), end), (Offset(from), middle)]);
        let batches = batches.map(
            |(from, up_to)| match log.read_batches(from, up_to, u64::MAX) {
                Ok(read) => (read.batches, is_whole(read.failed)),
                Err(error) => (Vec::new(), is_whole(Some(error))),
            },
        );

        let entries = (1..last.0).map(|from| match log.read_entries(Index(from), last, u64::MAX) {
            Ok(read) => (vec![read.parts.concat().into()], is_whole(read.failed)),
            Err(error) => (Vec::new(), is_whole(Some(error))),
        });

        let found = |found: Result<String, ReadError>| {
            assert!(
                found.as_ref().err().is_none_or(ReadError::is_damage),
                "{found:?}"
            );
            found.ok()
        };
        let mut offsets: Vec<_> = [0, 100, 112, 131, 200, 215, 240, 300]
            .into_iter()
            .flat_map(|time| [end, middle].map(|up_to| log.offset_at(Timestamp(time), up_to)))
            .chain([end, middle].map(|up_to| log.newest(up_to)))
            .map(|answer| found(answer.map(|answer| format!("{answer:?}"))))
            .collect();

        let terms = (0..4).map(|term| log.end_of_term(Term(term), end));
        offsets.extend(terms.map(|answer| found(answer.map(|answer| format!("{answer:?}")))));
        Self {
            batches: batches.collect(),
            entries: entries.collect(),
            offsets,
        }
    }

    /// Asserts that no result is wrong, and returns whether any query reported corruption.
    fn check(&self, truth: &Self, what: &str) -> bool {
        for (given, truth) in self.batches.iter().zip(&truth.batches) {
            assert!(
                truth.0.starts_with(&given.0),
                "{what}: other batches than there were"
            );
            assert!(
                !given.1 || given.0.len() == truth.0.len(),
                "{what}: batches are missing without an error"
            );
        }

        for (given, truth) in self.entries.iter().zip(&truth.entries) {
            let given_bytes = given.0.concat();
            let truth = truth.0.concat();
            assert!(
                truth.starts_with(&given_bytes),
                "{what}: other entries than there were"
            );
            assert!(
                !given.1 || given_bytes == truth,
                "{what}: entries are missing without an error"
            );
        }

        for (given, truth) in self.offsets.iter().zip(&truth.offsets) {
            assert!(
                given.is_none() || given == truth,
                "{what}: {given:?} instead of {truth:?}"
            );
        }

        self != truth
    }
}

#[test]
fn timestamp_search_reports_corruption() {
    let (disk, mut log) = fresh(1 << 20);
    let entries = fill(&mut log, 1, 20, 100);
    let end = log.next_offset();
    let time = Timestamp(crate::common::time_of(12));
    assert!(log.offset_at(time, end).unwrap().is_some());

    // Set bit 56 in the maximum timestamp of entry 12.
    disk.damage(&segment_files(&disk)[0], 64 + 11 * 148 + 48 + 35, &[0x01])
        .unwrap();
    assert!(
        log.offset_at(time, end)
            .is_err_and(|error| error.is_damage())
    );
    assert!(
        log.newest(Offset(entries[15].0.base_offset.get()))
            .is_err_and(|error| error.is_damage())
    );
}
