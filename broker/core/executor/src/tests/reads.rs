//! Tests of fetches, retention, replay, and the closing of idle files.

use super::*;
use crate::payload::OutReply;
use raftline_proto::command::TrimReason;
use raftline_shard::types::{ExpiredPrefix, RemovalReason, Trim};

#[test]
fn idle_logs_close_their_files() {
    let mut machine = Machine::new();
    machine.open(GROUP);
    machine.append(1, &[1]);
    machine.turn();
    machine.finish_sync();
    machine.turn();

    let mut waits = 0;
    while machine.executor.deadline().is_some() {
        machine.wait_for_deadline();
        machine.turn();
        if !machine.world.rounds.is_empty() {
            machine.finish_sync();
        }
        waits += 1;
        assert!(waits < 10, "an idle executor has no timer");
    }

    let opens = machine.disk.counters().opens;
    machine.append(1, &[1]);
    machine.turn();
    assert!(
        machine.disk.counters().opens > opens,
        "the file had been closed"
    );
}

#[test]
fn large_log_is_replayed_in_bounded_chunks() {
    let mut machine = Machine::new();
    machine.open(GROUP);
    let count = limits::REPLAY_ENTRIES_MAX + 10;
    for _ in 0..count {
        machine.append(1, &[1]);
    }

    machine.turn();
    machine.finish_sync();
    let mut after = machine.after_power_cut(0);
    after.effects.push(world::open_effect(GROUP));

    let first = after.turn();
    assert!(
        matches!(&first[..], [Event::Replay { entries, .. }] if entries.len() == limits::REPLAY_ENTRIES_MAX)
    );

    let second = after.turn();
    assert!(
        matches!(&second[..], [Event::Replay { entries, .. }, Event::Opened { recovered, .. }]
            if entries.len() == 10 && recovered.last.index.0 == count as u64)
    );
}

#[test]
fn a_fetch_from_the_middle_of_a_batch_gets_the_whole_batch() {
    let mut machine = Machine::new();
    machine.open(GROUP);
    machine.append(1, &[3, 3, 3]);
    machine.turn();

    let (batches, short) = machine.read(4, 9, 1, u64::MAX);
    assert!(!short);

    let offsets: Vec<_> = batches
        .iter()
        .map(|batch| batch::check_crc(batch).unwrap().base_offset.0)
        .collect();
    assert_eq!(offsets, [3, 6]);

    // Nothing at or above the high watermark is returned.
    let (batches, _) = machine.read(0, 3, 1, u64::MAX);
    assert_eq!(batches.len(), 1);

    // A read below the minimum size waits for more data.
    let (batches, short) = machine.read(6, 9, 1 << 20, u64::MAX);
    assert_eq!((batches.len(), short), (0, true));

    // A read below the minimum size returns if the next batch would exceed the maximum.
    let most = world::batch_of(3).len() as u64 + 10;
    let (batches, short) = machine.read(0, 9, most, most);
    assert_eq!((batches.len(), short), (1, false));
}

#[test]
fn reads_of_a_closed_group_return_a_descriptive_error() {
    let mut machine = Machine::new();
    machine.effects.push(world::read_effect(0, 9, 1, 1));
    machine.turn();

    let (_, reply) = machine.world.replies.pop().unwrap();
    assert!(
        format!("{reply:?}").contains("the replica is not online. Retry in a moment"),
        "{reply:?}"
    );

    machine.effects.push(Effect::FindOffset {
        request: RequestId(1),
        group: GROUP,
        by: FindBy::AtOrAfter(Timestamp(0)),
        from: Offset(0),
        up_to: Offset(9),
    });
    machine.turn();
    assert_eq!(machine.world.replies.len(), 1);
}

fn appraise(bytes_max: u64) -> Effect<Payload> {
    Effect::FindExpired {
        group: GROUP,
        older_than: None,
        bytes_max: Some(bytes_max),
        up_to: Index(61),
    }
}

fn trim(below: Offset, kept_from: Option<Index>) -> Effect<Payload> {
    let trim = Trim {
        below,
        reason: RemovalReason::Deleted(TrimReason::Size),
        up_to: Index(60),
        kept_from,
    };
    Effect::Trim { group: GROUP, trim }
}

#[test]
fn retention_reports_the_new_log_start() {
    let mut machine = Machine::new();
    machine.effects.push(Effect::Open {
        group: GROUP,
        config: LogConfig {
            segment_bytes: 4096,
            segment_ms: i64::MAX,
            checks_headers: true,
        },
    });

    machine.turn();
    for _ in 0..60 {
        machine.append(1, &[10]);
    }
    machine.turn();
    machine.finish_sync();
    machine.effects.push(appraise(8192));

    let answers = machine.turn();
    let &[
        Event::ExpiredFound {
            group: GROUP,
            outlived: Some(ExpiredPrefix { below, reason }),
        },
    ] = &answers[..]
    else {
        panic!("{answers:?}");
    };

    assert_eq!(reason, TrimReason::Size);
    machine.effects.push(trim(below, Some(Index(1))));
    let answers = machine.turn();
    let &[
        Event::TrimHeld {
            group: GROUP,
            up_to: first_left,
        },
    ] = &answers[..]
    else {
        panic!("{answers:?}");
    };

    machine.effects.push(trim(below, Some(first_left)));
    assert_eq!(
        machine.turn().len(),
        0,
        "no trim is held back, and no segment is removed yet"
    );

    let answers = machine.finish_sync();
    let Some(&Event::Trimmed {
        group: GROUP,
        start: LogStart { previous, offset },
    }) = answers
        .iter()
        .find(|answer| matches!(answer, Event::Trimmed { .. }))
    else {
        panic!("{answers:?}");
    };

    assert_eq!((offset, offset.0), (below, previous.index.0 * 10));
    assert_eq!(previous.index.next(), first_left);

    let (outcome, up_to, _) = machine.replicate(1, 61, u64::MAX, 1);
    assert_eq!((outcome, up_to), (ReplicateOutcome::Trimmed, 1));
}

#[test]
fn fetch_overtaken_by_retention_is_out_of_range_with_the_new_start() {
    let mut machine = Machine::new();
    machine.effects.push(Effect::Open {
        group: GROUP,
        config: LogConfig {
            segment_bytes: 4096,
            segment_ms: i64::MAX,
            checks_headers: true,
        },
    });

    machine.turn();
    for _ in 0..60 {
        machine.append(1, &[10]);
    }
    machine.turn();
    machine.finish_sync();

    // The shard does not yet know the new start when it accepts the fetch.
    machine.effects.push(trim(Offset(300), None));
    machine.turn();

    let answers = machine.finish_sync();
    machine
        .effects
        .push(world::read_effect(0, 600, 1, u64::MAX));
    machine.turn();

    let trimmed = answers.iter().find_map(|answer| match answer {
        Event::Trimmed { start, .. } => Some(*start),
        _ => None,
    });
    let start = trimmed.unwrap();
    assert!(start.offset > Offset(0));

    let (_, reply) = machine.world.replies.pop().unwrap();
    let OutReply::Shard(Reply::Fetched(Err(error))) = reply else {
        panic!("{reply:?}")
    };

    let asked = Offset(0);
    let high_watermark = Offset(600);
    assert_eq!(
        error,
        FetchError::OffsetOutOfRange {
            asked,
            start_offset: start.offset,
            high_watermark
        }
    );

    // A query by timestamp searches the remaining records.
    let by = FindBy::AtOrAfter(Timestamp(0));
    let request = RequestId(2);
    machine.effects.push(Effect::FindOffset {
        request,
        group: GROUP,
        by,
        from: Offset(0),
        up_to: high_watermark,
    });

    machine.turn();
    let (_, reply) = machine.world.replies.pop().unwrap();
    assert!(
        matches!(reply, OutReply::FoundOffset { found: Some((offset, _)), .. } if offset == start.offset),
        "{reply:?}"
    );
}

/// All replicas must return the same end offset for a term, even if only some of them have already deleted that term's
/// segments.
#[test]
fn a_term_whose_records_are_deleted_ends_where_the_log_begins() {
    let mut machine = Machine::new();
    machine.open(GROUP);
    machine.append(1, &[5]);
    machine.append(2, &[5]);

    for (from, expected) in [
        (0, Some((Term(1), Offset(5)))),
        (5, Some((Term(1), Offset(5)))),
        (7, None),
    ] {
        machine.effects.push(Effect::FindOffset {
            request: RequestId(1),
            group: GROUP,
            by: FindBy::EndOfTerm(Term(1)),
            from: Offset(from),
            up_to: Offset(10),
        });
        machine.turn();

        match machine.world.replies.pop() {
            Some((_, OutReply::EndOfTerm { found, start })) => {
                assert_eq!((found, start), (expected, Offset(from)));
            }
            other => panic!("{other:?}"),
        }
    }
}
