//! Comparisons of logs in memory.

use super::comparison::Comparison;
use super::cursor::{Cursor, Scope};
use super::limits::PAGE_RECORDS_MAX;
use super::page::{Fetched, Page, RecordDigest, Side};
use bytes::Bytes;
use raftline_kafka_client::AbortedTransaction;
use raftline_proto::batch::{self, Builder, Codec, marker};
use raftline_proto::entry::ProducerBatch;
use raftline_proto::ids::{Offset, ProducerId, Term};
use raftline_proto::time::Timestamp;
use raftline_proto::transactions::{Marker, Outcome, Producer, Serial};
use std::collections::BTreeMap;

const SCOPE: Scope = Scope {
    topic_id: 1,
    partition: 0,
    generation: 1,
};

/// Parses one offset per character. A letter is a key with a value, a capital its tombstone, `.` a removed record, and
/// `_` an offset before the log start.
fn records(log: &str) -> impl Iterator<Item = RecordDigest> {
    let letters = log
        .bytes()
        .zip(0..)
        .filter(|(letter, _)| letter.is_ascii_alphabetic());
    letters.map(|(letter, offset)| RecordDigest {
        offset,
        key: Some(letter.to_ascii_lowercase().into()),
        value: letter.is_ascii_lowercase().then_some(offset),
        ..RecordDigest::default()
    })
}

/// Compares with space for one suspect and two small pages in each call. Returns the differences as `code@offset`.
fn differences(policy: &str, source: &str, target: &str) -> Vec<String> {
    let mut cursor = Cursor::new(SCOPE, 0..source.len().min(target.len()) as u64, 7);
    cursor.is_compacted = policy == "compact";
    let mut found = Vec::new();

    for _ in 0..1000 {
        let mut comparison = Comparison::new(cursor);
        comparison.suspects_max = 1;
        for _ in 0..2 {
            let Some((side, from)) = comparison.wanted() else {
                break;
            };
            let (log, size) = if side == Side::Source {
                (source, 3)
            } else {
                (target, 2)
            };
            let from = from.max(log.matches('_').count() as u64);
            let last_stable = log.len() as u64;
            let offsets = from..last_stable.min(from + size);
            let records = records(log)
                .filter(|record| offsets.contains(&record.offset))
                .collect();
            comparison.accept(
                side,
                Page {
                    offsets,
                    last_stable,
                    records,
                },
            );
        }

        let response = comparison.into_response();
        found.extend(
            response
                .differences
                .iter()
                .map(|difference| format!("{}@{}", difference.code, difference.offset)),
        );
        if response.done {
            return found;
        }
        cursor = Cursor::decode(&response.cursor, SCOPE).unwrap();
    }

    panic!("the comparison of {source} and {target} does not end");
}

#[test]
fn retention_and_compaction_explain_only_what_they_can_remove() {
    for (policy, source, target, expected) in [
        ("delete", "abcdefg", "abcde", ""),
        ("delete", "____efg", "_bcdef.", "missing@6"),
        (
            "delete",
            "aa.cd",
            ".abxD",
            "missing@0 extra@2 key@3 value@4",
        ),
        ("compact", "..cxxxxxxab", "abc", ""),
        ("compact", "abc", "..cxxxxxxaB", ""),
        ("compact", "abca", ".bc", "missing@0"),
        ("compact", "abA", ".b.", ""),
        ("compact", "abA", "ab.", "missing@2"),
        ("compact", ".b.", "ab.", "extra@0"),
        ("compact", "abcda", "____a", ""),
        (
            "compact",
            "abcd",
            "...x",
            "key@3 missing@0 missing@1 missing@2",
        ),
    ] {
        assert_eq!(
            differences(policy, source, target).join(" "),
            expected,
            "{source} {target}"
        );
    }
}

#[test]
fn every_pair_of_thinned_logs_has_one_difference_per_key_whose_last_value_differs() {
    let history = "abAcaBC";
    let thinned = |mask: u32| -> String {
        history
            .char_indices()
            .map(|(index, letter)| {
                if (mask >> index) & 1 == 1 {
                    letter
                } else {
                    '.'
                }
            })
            .collect()
    };
    let last_values = |log: &str| {
        let values: BTreeMap<_, _> = records(log)
            .map(|record| (record.key, record.value))
            .collect();
        b"abc".map(|key| values.get(&Some(u64::from(key))).copied().flatten())
    };

    for source in (0..128).map(thinned) {
        for target in (0..128).map(thinned) {
            let pairs = last_values(&source).into_iter().zip(last_values(&target));
            let expected = pairs.filter(|(left, right)| left != right).count();
            assert_eq!(
                differences("compact", &source, &target).len(),
                expected,
                "{source} {target}"
            );
        }
    }
}

#[test]
fn a_cursor_is_rejected_if_it_is_truncated_or_the_topic_was_recreated() {
    let bytes = Cursor::new(SCOPE, 0..9, 7).encode();

    assert!(
        Cursor::decode(
            &bytes,
            Scope {
                topic_id: 2,
                ..SCOPE
            }
        )
        .is_err()
    );
    assert!((0..bytes.len()).all(|length| Cursor::decode(&bytes[..length], SCOPE).is_err()));
}

fn at(offset: u64, bytes: &Bytes) -> Bytes {
    batch::stamped(bytes, Offset(offset), Term(1))
        .concat()
        .into()
}

fn transactional(count: usize) -> Bytes {
    let mut builder = Builder::new(Codec::Lz4);
    builder.set_producer(ProducerBatch {
        id: ProducerId(5),
        epoch: 0,
        base_sequence: 0,
    });
    builder.set_transactional();
    for _ in 0..count {
        builder
            .push(Timestamp(1), None, Some(b"value"), &[])
            .unwrap();
    }

    builder.build()
}

#[test]
fn a_page_omits_aborted_records_and_those_before_its_start() {
    let end = |outcome| {
        let producer = Producer {
            id: ProducerId(5),
            epoch: 0,
        };
        marker::build(
            producer,
            Marker {
                outcome,
                serial: Serial::NONE,
                coordinator_epoch: 0,
            },
            Timestamp(1),
        )
        .0
    };
    let pair = transactional(2);
    let fetched = Fetched {
        offsets: 1..20,
        buffers: vec![
            at(0, &pair),
            at(2, &end(Outcome::Commit)),
            at(3, &pair),
            at(5, &end(Outcome::Abort)),
            at(6, &pair),
            at(8, &pair).slice(..30),
        ],
        aborted: vec![AbortedTransaction {
            producer_id: 5,
            first_offset: Offset(3),
        }],
    };

    let page = fetched.into_page(Side::Source, 7).unwrap();
    assert_eq!(page.offsets, 1..8);
    assert!(
        page.records
            .iter()
            .map(|record| record.offset)
            .eq([1, 6, 7])
    );
}

#[test]
fn a_large_batch_takes_several_pages_and_a_stale_one_is_an_error() {
    let large = transactional(PAGE_RECORDS_MAX + 3);
    let page = |from| {
        Fetched {
            offsets: from..1 << 20,
            buffers: vec![large.clone()],
            aborted: Vec::new(),
        }
        .into_page(Side::Source, 7)
    };

    let first = page(0).unwrap();
    let second = page(first.offsets.end).unwrap();
    assert_eq!(
        (first.records.len(), second.records.len()),
        (PAGE_RECORDS_MAX, 3)
    );
    assert!(page(second.offsets.end).is_err());
}
