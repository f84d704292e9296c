//! Tests of sequence checks, eviction and snapshots for idempotent producers.

use super::*;
use crate::limits::PRODUCERS_KEPT;
use alloc::vec::Vec;
use raftline_proto::ids::Term;
use raftline_proto::time::Timestamp;

const ID: ProducerId = ProducerId(7);

fn batch_of(id: ProducerId, epoch: u16, base_sequence: u32, record_count: u32) -> BatchInfo {
    BatchInfo {
        batch_bytes: 100,
        record_count,
        base_timestamp: Timestamp(0),
        max_timestamp: Timestamp(0),
        producer: Some(ProducerBatch {
            id,
            epoch,
            base_sequence,
        }),
        role: BatchRole::Plain,
    }
}

fn batch(epoch: u16, base_sequence: u32, record_count: u32) -> BatchInfo {
    batch_of(ID, epoch, base_sequence, record_count)
}

fn entry(index: u64) -> EntryId {
    EntryId::new(Term(1), Index(index))
}

/// Checks and appends a batch, in a log where each entry takes ten offsets.
fn append(producers: &mut Producers, index: u64, info: &BatchInfo) {
    assert_eq!(
        producers.check_sequence(info),
        Verdict::Append,
        "entry {index}"
    );
    producers.appended(entry(index), Offset(index * 10), info);
}

fn commit(producers: &mut Producers, index: u64, info: &BatchInfo) {
    producers.committed(entry(index), Offset(index * 10), info);
}

#[test]
fn five_batches_are_remembered() {
    let mut producers = Producers::default();
    for index in 0..7 {
        let info = batch(0, u32::try_from(index).expect("small") * 3, 3);
        append(&mut producers, index, &info);
        commit(&mut producers, index, &info);
    }

    for index in 2..7_u32 {
        let verdict = producers.check_sequence(&batch(0, index * 3, 3));
        assert!(
            matches!(verdict, Verdict::Known(batch) if batch.base_offset.get() == u64::from(index) * 10),
            "{verdict:?}"
        );
    }

    assert_eq!(
        producers.check_sequence(&batch(0, 3, 3)),
        Verdict::OutOfOrder {
            expected: 21,
            found: 3
        },
        "the sixth last is forgotten"
    );
    assert_eq!(
        producers.check_sequence(&batch(0, 18, 2)),
        Verdict::OutOfOrder {
            expected: 21,
            found: 18
        },
        "the same start with another count is not the same batch"
    );
}

#[test]
fn sequences_wrap_to_zero() {
    let mut producers = Producers::default();
    let last = batch(0, 0x7fff_fffe, 2);
    append(&mut producers, 1, &last);
    append(&mut producers, 2, &batch(0, 0, 1));

    let mut producers = Producers::default();
    let across = batch(0, 0x7fff_ffff, 3);
    append(&mut producers, 1, &across);
    commit(&mut producers, 1, &across);
    assert!(matches!(
        producers.check_sequence(&across),
        Verdict::Known(_)
    ));
    assert_eq!(
        producers.check_sequence(&batch(0, 3, 1)),
        Verdict::OutOfOrder {
            expected: 2,
            found: 3
        }
    );

    append(&mut producers, 2, &batch(0, 2, 1));
}

#[test]
fn truncated_batches_are_forgotten() {
    let mut producers = Producers::default();
    append(&mut producers, 1, &batch(0, 0, 1));
    commit(&mut producers, 1, &batch(0, 0, 1));
    append(&mut producers, 2, &batch(0, 1, 1));
    append(&mut producers, 3, &batch(0, 2, 1));
    assert!(matches!(
        producers.check_sequence(&batch(0, 1, 1)),
        Verdict::Known(_)
    ));

    producers.dropped(entry(3), &batch(0, 2, 1));
    assert_eq!(producers.check_sequence(&batch(0, 2, 1)), Verdict::Append);
    producers.dropped(entry(2), &batch(0, 1, 1));
    assert_eq!(producers.check_sequence(&batch(0, 1, 1)), Verdict::Append);
    assert!(producers.pending.is_empty(), "no pending batch remains");
}

#[test]
fn an_uncommitted_epoch_fences_older_epochs_immediately() {
    let mut producers = Producers::default();
    append(&mut producers, 1, &batch(3, 0, 1));
    assert_eq!(
        producers.check_sequence(&batch(2, 1, 1)),
        Verdict::Fenced {
            current: 3,
            found: 2
        }
    );

    append(&mut producers, 2, &batch(4, 0, 1));
    assert_eq!(
        producers.check_sequence(&batch(3, 1, 1)),
        Verdict::Fenced {
            current: 4,
            found: 3
        }
    );

    commit(&mut producers, 1, &batch(3, 0, 1));
    commit(&mut producers, 2, &batch(4, 0, 1));
    assert!(
        matches!(producers.check_sequence(&batch(4, 0, 1)), Verdict::Known(batch) if batch.entry == entry(2))
    );
    assert_eq!(
        producers.check_sequence(&batch(3, 0, 1)),
        Verdict::Fenced {
            current: 4,
            found: 3
        }
    );
}

#[test]
fn the_producer_that_wrote_least_recently_is_evicted() {
    let mut producers = Producers::default();
    let count = PRODUCERS_KEPT as u64;
    for id in 0..count {
        commit(&mut producers, 1 + id, &batch_of(ProducerId(id), 0, 0, 1));
    }

    // Producer 0 writes again, so 1 is the oldest now.
    commit(&mut producers, count + 1, &batch_of(ProducerId(0), 0, 1, 1));
    commit(
        &mut producers,
        count + 2,
        &batch_of(ProducerId(count), 0, 0, 1),
    );

    let folded = &producers.committed;
    assert_eq!(folded.producers().len(), PRODUCERS_KEPT);
    assert!(producers.settled(ProducerId(1)).is_none());
    assert!(producers.settled(ProducerId(0)).is_some());
    assert_eq!(
        producers.check_sequence(&batch_of(ProducerId(1), 0, 44, 1)),
        Verdict::Append,
        "an unknown producer may start at any sequence"
    );
}

/// Returns the state that results from the log's entries from `first` on.
fn folded(log: &[BatchInfo], first: usize) -> Producers {
    let mut producers = Producers::default();
    fold_on(&mut producers, log, first);
    producers
}

fn fold_on(producers: &mut Producers, log: &[BatchInfo], first: usize) {
    for (index, info) in (1..).zip(log).skip(first) {
        producers.appended(entry(index), Offset(index * 10), info);
        commit(producers, index, info);
    }
}

fn place(index: u64) -> SnapshotPosition {
    SnapshotPosition {
        index: Index(index),
        offset: Offset(index * 10),
    }
}

/// Returns a log with a few frequent producers, and enough occasional ones to cause evictions.
fn long_log() -> Vec<BatchInfo> {
    let info = |nth: u64| match nth.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 60 {
        busy @ 0..4 => batch_of(
            ProducerId(busy),
            u16::try_from(nth / 700).expect("small"),
            0,
            1,
        ),
        _ => batch_of(ProducerId(100 + nth % 2500), 0, 0, 1),
    };
    (0..6000).map(info).collect()
}

#[test]
fn a_snapshot_equals_the_state_of_the_log_before_it() {
    let log = long_log();
    let all = folded(&log, 0);
    for through in [1, 2, 50, 1000, 3500, 3501, 5999, 6000] {
        // The replica that builds the snapshot has committed half of the entries. The one that restores it lacks
        // the first third.
        let mut made = folded(&log[..through / 2], 0);
        for (index, info) in (1..).zip(&log[..through]).skip(through / 2) {
            made.appended(entry(index), Offset(index * 10), info);
        }

        let producers = made.to_snapshot(None);
        assert_eq!(
            producers,
            folded(&log[..through], 0).to_snapshot(None),
            "through {through}"
        );

        let mut taken = folded(&log[..through], through / 3);
        taken.producer_snapshot_committed(place(through as u64), &producers);
        fold_on(&mut taken, &log, through);
        assert_eq!(
            taken.committed_states(),
            all.committed_states(),
            "through {through}"
        );
    }
}

#[test]
fn an_uncommitted_snapshot_is_used_to_check_batches() {
    // After a restart, the log has only sequence 1 of the committed sequences 0 to 2.
    let mut producers = folded(&[batch(0, 1, 1)], 0);
    let mut all = folded(&[batch(0, 0, 1), batch(0, 1, 1), batch(0, 2, 1)], 0);
    append(&mut all, 4, &batch(0, 3, 1));

    let snapshot = all.to_snapshot(None);
    producers.appended(entry(4), Offset(40), &batch(0, 3, 1));
    producers.producer_snapshot_appended(place(5), &snapshot);

    let known =
        |producers: &Producers, sequence| match producers.check_sequence(&batch(0, sequence, 1)) {
            Verdict::Known(batch) => Some(batch.entry.index.get()),
            Verdict::Append | Verdict::OutOfOrder { .. } | Verdict::Fenced { .. } => None,
        };

    for (sequence, index) in [(0, 1), (1, 2), (2, 3), (3, 4)] {
        assert_eq!(
            known(&producers, sequence),
            Some(index),
            "sequence {sequence}"
        );
    }

    append(&mut producers, 6, &batch(0, 4, 1));
    assert_eq!(known(&producers, 4), Some(6));
    assert_eq!(
        producers.check_sequence(&batch(0, 6, 1)),
        Verdict::OutOfOrder {
            expected: 5,
            found: 6
        }
    );

    // A new snapshot also covers the batches appended after the previous one.
    let next = producers.to_snapshot(None);
    assert_eq!(next[0].batches.len(), 5);
    assert_eq!(
        next[0].batches.last().map(|last| last.base_sequence),
        Some(4)
    );

    // A truncated snapshot has no effect.
    producers.dropped(entry(6), &batch(0, 4, 1));
    producers.commands_dropped(Index(5));
    assert_eq!(producers.last_snapshot(), None);
    assert_eq!(
        (known(&producers, 3), known(&producers, 2)),
        (Some(4), None)
    );
}

#[test]
fn a_producer_omitted_from_a_snapshot_is_forgotten() {
    let mut producers = folded(&[batch(0, 0, 1), batch_of(ProducerId(8), 0, 0, 1)], 0);
    let snapshot = producers.to_snapshot(Some(Index(1)));
    assert_eq!(
        snapshot
            .iter()
            .map(|producer| producer.id)
            .collect::<Vec<_>>(),
        [ProducerId(8)]
    );

    let anywhere = batch(0, 44, 1);
    assert_eq!(
        producers.check_sequence(&anywhere),
        Verdict::OutOfOrder {
            expected: 1,
            found: 44
        }
    );

    producers.producer_snapshot_appended(place(3), &snapshot);
    assert_eq!(producers.check_sequence(&anywhere), Verdict::Append);
    producers.producer_snapshot_committed(place(3), &snapshot);
    assert_eq!(producers.check_sequence(&anywhere), Verdict::Append);
    assert_eq!(producers.committed_snapshot(), Some(place(3)));

    let none = producers.to_snapshot(Some(Index(2)));
    producers.producer_snapshot_appended(place(4), &none);
    assert!(
        !producers.is_empty() && producers.has_committed(),
        "not yet"
    );

    producers.producer_snapshot_committed(place(4), &none);
    assert!(producers.is_empty() && !producers.has_committed());
}

#[test]
fn batches_without_a_producer_id_are_always_accepted() {
    let producers = Producers::default();
    assert_eq!(
        producers.check_sequence(&BatchInfo {
            producer: None,
            ..batch(0, 0, 1)
        }),
        Verdict::Append
    );
}
