use super::*;
use bytes::Bytes;
use raftline_proto::entry::{BatchInfo, ProducerBatch};
use raftline_proto::transactions::Producer;
use std::ops::Range;

const NOW: Timestamp = Timestamp(1_000_000);
const PRODUCER: Producer = Producer {
    id: ProducerId(7),
    epoch: 0,
};

fn copier(policy: CopyPolicy) -> Copier {
    Copier::new(
        CopyPolicy {
            generation: 1,
            ..policy
        },
        CopyPosition::default(),
    )
}

fn batch(offsets: Range<u64>) -> ForeignBatch {
    let (bytes, info) = foreign::filler();

    ForeignBatch {
        base_offset: Offset(offsets.start),
        leader_epoch: Some(40),
        bytes,
        info: BatchInfo {
            record_count: u32::try_from(offsets.end - offsets.start).unwrap(),
            ..info
        },
        is_thinned: false,
        emptied_marker_of: None,
        decompressed_bytes: 0,
    }
}

fn transactional(offsets: Range<u64>) -> ForeignBatch {
    let mut batch = batch(offsets);
    batch.info.role = BatchRole::Transactional;
    batch.info.producer = Some(ProducerBatch {
        id: PRODUCER.id,
        epoch: 0,
        base_sequence: 0,
    });
    batch
}

/// Commits only the first step, as a leader does that fails after it.
fn commit_first(copier: &mut Copier, steps: &Steps) {
    let mut position = copier.position().clone();

    match &steps[0] {
        CopyStep::Batch(info, _) => {
            position.end_offset += u64::from(info.record_count);
            match info.role {
                BatchRole::Plain => {}
                BatchRole::Transactional => position.open = vec![PRODUCER],
                BatchRole::Marker(_) => position.open.clear(),
            }
        }
        CopyStep::GapUpTo(end) if *end == position.end_offset => {
            return commit_first(copier, &steps[1..].to_vec());
        }
        CopyStep::GapUpTo(end) => position.end_offset = *end,
        CopyStep::State(state) => position.state = Some(*state),
        CopyStep::TrimTo(start) => position.start_offset = *start,
        CopyStep::ForgetProducers => {
            assert_eq!(
                position.open,
                [],
                "forgetting an open transaction would commit it"
            );
            return commit_first(copier, &steps[1..].to_vec());
        }
    }

    *copier = Copier::new(copier.policy, position);
}

/// Copies a source's log, which covers `bounds`, with a new leader after every step.
fn copy(
    copier: &mut Copier,
    bounds: Range<u64>,
    log: &[ForeignBatch],
    now: Timestamp,
) -> Result<(), StopCause> {
    let start_offset = Offset(bounds.start);
    let high_watermark = Offset(bounds.end);

    for _ in 0..100 {
        let steps = match copier.next(now) {
            CopyAction::Append(steps) => steps,
            CopyAction::Stop(cause) => return Err(cause),
            CopyAction::Finish(_) => return Ok(()),
            CopyAction::Fetch(from) if from < start_offset || from > high_watermark => {
                copier.out_of_range(start_offset, high_watermark);
                continue;
            }
            CopyAction::Fetch(from) => {
                let valid = log
                    .iter()
                    .filter(|batch| batch.next_offset() > from)
                    .cloned()
                    .collect();
                let batches = SourceBatches {
                    valid,
                    defect: None,
                };
                copier.fetched(
                    SourceFetch {
                        sent_at: now,
                        start_offset,
                        high_watermark,
                        batches,
                    },
                    now,
                )?
            }
        };

        if !steps.is_empty() {
            commit_first(copier, &steps);
        } else if let CopyAction::Fetch(_) = copier.next(now) {
            return Ok(());
        }
    }

    panic!("the copy does not settle: {copier:?}")
}

fn bounds(copier: &Copier) -> Range<u64> {
    copier.position.start_offset.0..copier.position.end_offset.0
}

#[test]
fn a_copy_starts_where_the_source_starts() {
    let far = 1 << 40;
    for (source, log) in [
        (far..far, vec![]),
        (far..far + 5, vec![batch(far..far + 5)]),
        (far + 2..far + 5, vec![batch(far..far + 5)]),
        (2..5, vec![batch(0..5)]),
        (3..far + 5, vec![batch(9..10), batch(far..far + 5)]),
    ] {
        let mut copier = copier(CopyPolicy::default());
        assert_eq!(copy(&mut copier, source.clone(), &log, NOW), Ok(()));
        assert_eq!(bounds(&copier), source);
    }
}

#[test]
fn deletions_are_followed_only_on_request() {
    for (follows_deletions, start) in [(false, 0), (true, 4)] {
        let mut copier = copier(CopyPolicy {
            follows_deletions,
            ..CopyPolicy::default()
        });
        copy(&mut copier, 0..5, &[batch(0..5)], NOW).unwrap();
        copy(&mut copier, 4..5, &[batch(0..5)], NOW).unwrap();

        assert_eq!(bounds(&copier), start..5);
    }
}

#[test]
fn an_accepted_gap_aborts_open_transactions_and_covers_no_later_gap() {
    let mut copier = copier(CopyPolicy::default());
    copy(&mut copier, 0..5, &[transactional(0..5)], NOW).unwrap();

    let overtaken = |start| {
        Err(StopCause::Overtaken {
            start: Offset(start),
        })
    };
    assert_eq!(copy(&mut copier, 50..50, &[], NOW), overtaken(50));

    copier.policy.accepted_gap = Some(Offset(5));
    assert_eq!(copy(&mut copier, 50..50, &[], NOW), Ok(()));
    assert_eq!(bounds(&copier), 0..50);
    assert_eq!(copier.position.open, []);

    assert_eq!(copy(&mut copier, 60..60, &[], NOW), overtaken(60));
}

#[test]
fn divergence_outlasts_the_leader_and_the_growth_of_the_source() {
    let findings: [fn(&mut Copier); 3] = [
        |copier| copier.check_epoch(40, Offset(4)),
        |copier| copier.check_epoch(39, Offset(9)),
        |copier| copier.out_of_range(Offset(0), Offset(4)),
    ];

    for find in findings {
        let mut copier = copier(CopyPolicy::default());
        copy(&mut copier, 0..5, &[batch(0..5)], NOW).unwrap();
        find(&mut copier);

        assert_eq!(
            copy(&mut copier, 0..9, &[batch(5..9)], NOW),
            Err(StopCause::Diverged)
        );
        assert_eq!(bounds(&copier), 0..5);
    }
}

#[test]
fn a_late_copy_stops_only_at_compacted_batches() {
    for (delay_ms, next, expected) in [
        (1000, 7..9, Ok(())),
        (1001, 5..9, Ok(())),
        (1001, 7..9, Err(StopCause::CompactionLag)),
    ] {
        let mut copier = copier(CopyPolicy {
            tombstone_retention_ms: Some(1000),
            ..CopyPolicy::default()
        });
        copy(&mut copier, 0..5, &[batch(0..5)], NOW).unwrap();

        assert_eq!(
            copy(
                &mut copier,
                0..9,
                &[batch(next)],
                Timestamp(NOW.0 + delay_ms)
            ),
            expected
        );
    }
}

/// Returns the copier of a log with the offsets 0..5, which the link did not write.
fn adopting(adopted_synced_at: Option<Timestamp>) -> Copier {
    let policy = CopyPolicy {
        generation: 1,
        tombstone_retention_ms: Some(1000),
        adopted_synced_at,
        ..CopyPolicy::default()
    };
    let position = CopyPosition {
        end_offset: Offset(5),
        ..CopyPosition::default()
    };

    Copier::new(policy, position)
}

#[test]
fn an_adopted_log_lags_from_the_cutover_and_not_from_the_adoption() {
    let stopped = Err(StopCause::CompactionLag);

    for (age_ms, log, expected, end) in [
        (Some(1000), vec![batch(7..9)], Ok(()), 9),
        (Some(1001), vec![batch(5..9)], Ok(()), 9),
        (None, vec![batch(5..9)], Ok(()), 9),
        (Some(1001), vec![batch(7..9)], stopped.clone(), 5),
        (
            Some(1001),
            vec![batch(5..6), batch(7..9)],
            stopped.clone(),
            6,
        ),
        (None, vec![batch(5..6), batch(7..9)], stopped, 6),
    ] {
        let mut copier = adopting(age_ms.map(|age_ms| Timestamp(NOW.0 - age_ms)));

        assert_eq!(copy(&mut copier, 0..9, &log, NOW), expected, "{age_ms:?}");
        assert_eq!(bounds(&copier), 0..end);
    }
}

#[test]
fn an_adopted_log_that_has_caught_up_may_pass_compacted_batches() {
    let mut copier = adopting(None);
    copy(&mut copier, 0..5, &[], NOW).unwrap();

    assert_eq!(copier.synced_at(), Some(NOW));
    assert_eq!(copy(&mut copier, 0..9, &[batch(7..9)], NOW), Ok(()));
}

#[test]
fn a_stop_for_missed_tombstones_outlasts_a_change_of_the_configs() {
    let mut copier = adopting(Some(Timestamp(NOW.0 - 1001)));

    for retention_ms in [Some(1000), Some(i64::MAX), None] {
        copier.policy.tombstone_retention_ms = retention_ms;
        assert_eq!(
            copy(&mut copier, 0..9, &[batch(7..9)], NOW),
            Err(StopCause::CompactionLag)
        );
    }
}

#[test]
fn the_sources_own_tombstone_retention_counts_too() {
    let fetch = |offsets| SourceFetch {
        sent_at: NOW,
        start_offset: Offset::ZERO,
        high_watermark: Offset(9),
        batches: SourceBatches {
            valid: vec![batch(offsets)],
            defect: None,
        },
    };
    let mut copier = adopting(Some(Timestamp(NOW.0 - 500)));
    assert!(!copier.meets_compaction(&fetch(5..9)));
    assert!(copier.meets_compaction(&fetch(7..9)));

    copier.set_source_tombstone_retention(Some(499));
    let steps = copier.fetched(fetch(7..9), NOW).unwrap();
    commit_first(&mut copier, &steps);

    assert_eq!(
        copy(&mut copier, 0..9, &[batch(7..9)], NOW),
        Err(StopCause::CompactionLag)
    );
}

#[test]
fn an_emptied_marker_stops_only_an_open_transaction() {
    let emptied = ForeignBatch {
        emptied_marker_of: Some(PRODUCER.id),
        ..batch(5..6)
    };

    for (first, expected) in [
        (batch(0..5), Ok(())),
        (transactional(0..5), Err(StopCause::LostMarker)),
    ] {
        let mut copier = copier(CopyPolicy::default());
        assert_eq!(
            copy(&mut copier, 0..6, &[first, emptied.clone()], NOW),
            expected
        );
    }
}

#[test]
fn overlapping_and_uncommitted_batches_are_not_copied() {
    for next in [4..9, 5..10] {
        let mut copier = copier(CopyPolicy::default());
        let stop = copy(&mut copier, 0..9, &[batch(0..5), batch(next)], NOW).unwrap_err();

        assert_eq!(stop.code(), "invalid_response");
        assert_eq!(bounds(&copier), 0..5);
    }
}

#[test]
fn a_closed_copy_takes_nothing_from_a_leader_with_stale_metadata() {
    let mut copier = copier(CopyPolicy::default());
    copy(&mut copier, 0..5, &[transactional(0..5)], NOW).unwrap();

    copier.policy.phase = CopyPhase::Ending(raftline_proto::links::Cutover::Failover);
    copy(&mut copier, 0..5, &[], NOW).unwrap();
    let end = CopyEnd {
        offset: Offset(5),
        aborted_transactions: 1,
    };
    assert_eq!(copier.position.state.unwrap().stage, CopyStage::Closed(end));
    assert_eq!(bounds(&copier), 0..6);

    copier.policy.phase = CopyPhase::Copying;
    assert_eq!(
        copy(&mut copier, 0..9, &[batch(6..9)], NOW),
        Err(StopCause::AlreadyClosed)
    );
}

#[test]
fn every_damaged_byte_of_a_batch_is_found_or_harmless() {
    let abort = Marker {
        outcome: Outcome::Abort,
        serial: Serial(3),
        coordinator_epoch: 2,
    };
    let (intact, _) = marker::build(PRODUCER, abort, NOW);
    let expected = BatchRole::Marker(Marker {
        serial: Serial::NONE,
        ..abort
    });
    assert_eq!(
        SourceBatches::parse(intact.clone(), 1).valid[0].info.role,
        expected
    );

    for at in 0..intact.len() {
        let partial = SourceBatches::parse(intact.slice(..at), 1);
        assert!(
            partial.valid.is_empty() && partial.defect.is_none(),
            "cut at {at}"
        );

        let mut damaged = intact.to_vec();
        damaged[at] ^= 0x82;
        let parsed = SourceBatches::parse(Bytes::from(damaged), 1);
        assert!(
            at < raftline_proto::batch::STAMP_BYTES || parsed.defect.is_some(),
            "byte {at}"
        );
    }
}
