use super::session::Session;
use super::{
    ConnectionId, FetchedPartition, Listing, Naming, SessionAnswer, SessionUse, Sessions, TopicKey,
};
use crate::limits::{
    KAFKA_SESSION_BYTES_MAX, KAFKA_SESSION_EVICTION_AGE, KAFKA_SESSIONS_BYTES_MAX,
    KAFKA_SESSIONS_MAX, KAFKA_SESSIONS_PER_CONNECTION_MAX,
};
use bytes::Bytes;
use raftline_kafka::error::ErrorCode;
use raftline_kafka::fetch::{
    FetchPartition, FetchPartitionResponse, FetchRequest, FetchTopic, ForgottenTopic, Isolation,
};
use raftline_kafka::kafka_protocol::protocol::StrBytes;
use raftline_kafka::uuid::Uuid;
use raftline_proto::ids::Offset;
use raftline_proto::time::Monotonic;
use std::time::Duration;

const NOW: Monotonic = Monotonic(1_000);

fn partition(index: i32) -> FetchPartition {
    FetchPartition {
        index,
        current_leader_epoch: None,
        fetch_offset: Some(Offset(0)),
        last_fetched_epoch: None,
        bytes_max: 1,
    }
}

/// Builds a request for partitions of topic `t`.
fn request(
    (session_id, session_epoch): (i32, i32),
    partitions: &[i32],
    forgotten: &[i32],
) -> FetchRequest {
    let name = StrBytes::from_static_str("t");
    let id = Uuid::nil();
    let partitions: Vec<_> = partitions.iter().copied().map(partition).collect();
    let forgotten = ForgottenTopic {
        name: name.clone(),
        id,
        partitions: forgotten.to_vec(),
    };

    FetchRequest {
        wait_ms_max: 0,
        bytes_min: 0,
        bytes_max: 1,
        isolation: Isolation::ReadUncommitted,
        session_id,
        session_epoch,
        topics: vec![FetchTopic {
            name,
            id,
            partitions,
        }],
        forgotten: vec![forgotten],
        rack_id: StrBytes::new(),
    }
}

/// Each partition's high watermark and whether it has records. `None`, or a missing partition, means an error.
type World<'a> = &'a [(i32, Option<(u64, bool)>)];

fn found(index: i32, world: World<'_>) -> FetchPartitionResponse {
    let there = world
        .iter()
        .find(|(other, _)| *other == index)
        .and_then(|(_, there)| *there);
    let Some((high_watermark, has_records)) = there else {
        return FetchPartitionResponse::of_error(index, ErrorCode::NotLeaderOrFollower);
    };

    FetchPartitionResponse {
        high_watermark: Some(Offset(high_watermark)),
        log_start_offset: Some(Offset(0)),
        records: if has_records {
            vec![Bytes::from_static(b"batch")]
        } else {
            Vec::new()
        },
        ..FetchPartitionResponse::of_error(index, ErrorCode::None)
    }
}

/// Runs one fetch, and returns the partitions that were read and the response.
fn fetch(
    sessions: &Sessions,
    request: &FetchRequest,
    world: World<'_>,
) -> (Vec<i32>, SessionAnswer) {
    fetch_at(sessions, NOW, 1, request, world)
}

fn fetch_at(
    sessions: &Sessions,
    now: Monotonic,
    connection: u64,
    request: &FetchRequest,
    world: World<'_>,
) -> (Vec<i32>, SessionAnswer) {
    let begun = sessions.begin(now, ConnectionId(connection), 12, request, Listing::All);
    let (turn, wanted) = match begun {
        Ok(begun) => begun,
        Err(error) => {
            return (
                Vec::new(),
                SessionAnswer {
                    error,
                    session_id: 0,
                    partitions: Vec::new(),
                },
            );
        }
    };
    let read = wanted.iter().map(|wanted| wanted.partition.index).collect();
    let found = wanted.into_iter().map(|wanted| FetchedPartition {
        answer: found(wanted.partition.index, world),
        topic: wanted.topic,
        asked: wanted.partition,
    });

    (read, sessions.finish(now, turn, found.collect()))
}

fn returned_indexes(told: &SessionAnswer) -> Vec<i32> {
    told.partitions
        .iter()
        .map(|found| found.answer.index)
        .collect()
}

/// Starts a session with `partitions` partitions, and returns its id.
fn begin(sessions: &Sessions, now: Monotonic, connection: u64, partitions: i32) -> i32 {
    let indexes: Vec<i32> = (0..partitions).collect();
    fetch_at(
        sessions,
        now,
        connection,
        &request((0, 0), &indexes, &[]),
        &[],
    )
    .1
    .session_id
}

#[test]
fn incremental_fetch_reads_all_partitions_and_returns_the_changed_ones() {
    let sessions = Sessions::default();
    let quiet = Some((5, false));
    let world = [(0, quiet), (1, quiet), (2, quiet)];
    let (read, first) = fetch(&sessions, &request((0, 0), &[0, 1, 2], &[]), &world);
    assert_eq!(
        (read, returned_indexes(&first), first.error),
        (vec![0, 1, 2], vec![0, 1, 2], ErrorCode::None)
    );

    let id = first.session_id;
    assert!(id > 0);

    let (read, nothing) = fetch(&sessions, &request((id, 1), &[], &[]), &world);
    assert_eq!(
        (read, returned_indexes(&nothing), nothing.session_id),
        (vec![0, 1, 2], vec![], id)
    );

    let (_, moved) = fetch(
        &sessions,
        &request((id, 2), &[], &[]),
        &[(0, quiet), (1, Some((6, false))), (2, quiet)],
    );
    assert_eq!(returned_indexes(&moved), [1], "its high watermark");

    let world = [(0, quiet), (1, Some((6, false)))];
    for epoch in [3, 4] {
        let (_, failed) = fetch(&sessions, &request((id, epoch), &[], &[]), &world);
        assert_eq!(
            returned_indexes(&failed),
            [2],
            "an error is returned every time"
        );
    }

    let world = [(0, quiet), (1, Some((6, false))), (2, quiet)];
    let (_, healed) = fetch(&sessions, &request((id, 5), &[], &[]), &world);
    assert_eq!(
        returned_indexes(&healed),
        [2],
        "the end of an error is returned"
    );

    let (read, changed) = fetch(
        &sessions,
        &request((id, 6), &[3, 0], &[1]),
        &[(0, quiet), (2, quiet), (3, quiet)],
    );
    assert_eq!(
        (read, returned_indexes(&changed)),
        (vec![0, 2, 3], vec![3]),
        "one more, one less"
    );
}

#[test]
fn partition_that_returned_records_moves_to_the_end() {
    let sessions = Sessions::default();
    let world = [
        (0, Some((5, true))),
        (1, Some((5, true))),
        (2, Some((5, false))),
    ];
    let (_, first) = fetch(&sessions, &request((0, 0), &[0, 1, 2], &[]), &world);
    let id = first.session_id;
    let world = [
        (0, Some((5, false))),
        (1, Some((5, false))),
        (2, Some((9, true))),
    ];
    let (read, next) = fetch(&sessions, &request((id, 1), &[], &[]), &world);

    assert_eq!((read, returned_indexes(&next)), (vec![2, 0, 1], vec![2]));
    let (read, _) = fetch(&sessions, &request((id, 2), &[], &[]), &world);
    assert_eq!(read, [0, 1, 2]);
}

#[test]
fn request_that_does_not_match_its_session_gets_the_specific_error() {
    let sessions = Sessions::default();
    let id = begin(&sessions, NOW, 1, 2);
    let error = |session, version| {
        sessions
            .begin(
                NOW,
                ConnectionId(1),
                version,
                &request(session, &[], &[]),
                Listing::All,
            )
            .expect_err("refused")
    };
    assert_eq!(error((id ^ 1, 1), 12), ErrorCode::FetchSessionIdNotFound);
    assert_eq!(error((0, 1), 12), ErrorCode::FetchSessionIdNotFound);
    assert_eq!(error((id, 2), 12), ErrorCode::InvalidFetchSessionEpoch);
    assert_eq!(
        error((id, 1), 13),
        ErrorCode::FetchSessionTopicIdError,
        "it began with names"
    );
    assert_eq!(
        fetch(&sessions, &request((id, 1), &[], &[]), &[])
            .1
            .session_id,
        id,
        "no harm was done"
    );
    assert_eq!(
        error((id, 1), 12),
        ErrorCode::InvalidFetchSessionEpoch,
        "that epoch was already used"
    );

    // Of two concurrent requests on two connections, the earlier one fails.
    let turn = sessions
        .begin(
            NOW,
            ConnectionId(1),
            12,
            &request((id, 2), &[], &[]),
            Listing::All,
        )
        .expect("in turn")
        .0;

    sessions
        .begin(
            NOW,
            ConnectionId(2),
            12,
            &request((id, 3), &[], &[]),
            Listing::All,
        )
        .expect("in turn");

    let late = sessions.finish(NOW, turn, Vec::new());
    assert_eq!(late.error, ErrorCode::InvalidFetchSessionEpoch);

    // A request whose session is closed during the fetch gets all results, and no session id.
    let (turn, wanted) = sessions
        .begin(
            NOW,
            ConnectionId(1),
            12,
            &request((id, 4), &[], &[]),
            Listing::All,
        )
        .expect("in turn");
    fetch(&sessions, &request((id, -1), &[], &[]), &[]);

    let all = wanted.into_iter().map(|wanted| FetchedPartition {
        answer: found(wanted.partition.index, &[(0, Some((0, false)))]),
        topic: wanted.topic,
        asked: wanted.partition,
    });
    let late = sessions.finish(NOW, turn, all.collect());
    assert_eq!(
        (late.error, late.session_id, returned_indexes(&late)),
        (ErrorCode::None, 0, vec![0, 1])
    );
}

#[test]
fn session_ends_when_it_is_closed_or_empty() {
    let sessions = Sessions::default();
    let first = begin(&sessions, NOW, 1, 2);
    let (read, closed) = fetch(&sessions, &request((first, -1), &[0], &[]), &[]);
    assert_eq!(
        (read, closed.session_id),
        (vec![0], 0),
        "a last fetch, without a session"
    );
    assert_eq!(sessions.cache.lock().len(), 0);

    let second = begin(&sessions, NOW, 1, 2);
    let (_, third) = fetch(&sessions, &request((second, 0), &[0], &[]), &[]);
    assert!(
        third.session_id > 0 && third.session_id != second,
        "a new session replaces the old"
    );
    assert_eq!(sessions.cache.lock().len(), 1);

    let (read, last) = fetch(&sessions, &request((third.session_id, 1), &[], &[0]), &[]);
    assert_eq!(
        (read, last.session_id, last.error),
        (vec![], 0, ErrorCode::None)
    );
    assert_eq!(sessions.cache.lock().len(), 0);
    assert_eq!(
        fetch(&sessions, &request((0, 0), &[], &[]), &[])
            .1
            .session_id,
        0,
        "nothing to remember"
    );
    assert_eq!(
        fetch(&sessions, &request((0, -1), &[1], &[]), &[])
            .1
            .session_id,
        0,
        "not wanted"
    );
}

#[test]
fn epoch_wraps_around_to_one() {
    let mut session = Session::new(ConnectionId(1), Naming::Names, NOW);
    assert_eq!(session.epoch(), 1);
    session.advance();
    assert!(session.epoch() == 2 && session.is_latest_request(1) && !session.is_latest_request(2));
    let mut session = Session::at_epoch(i32::MAX);
    session.advance();
    assert!(session.epoch() == 1 && session.is_latest_request(i32::MAX));
}

#[test]
fn full_cache_evicts_idle_or_smaller_sessions() {
    let sessions = Sessions::default();
    let slots = u64::try_from(KAFKA_SESSIONS_MAX).expect("small");
    let ids: Vec<i32> = (0..slots)
        .map(|connection| begin(&sessions, NOW, connection, 2))
        .collect();
    assert!(ids.iter().all(|id| *id > 0));
    assert_eq!(
        begin(&sessions, NOW, slots, 9),
        0,
        "all are new and were used just now"
    );
    assert_eq!(sessions.cache.lock().len(), KAFKA_SESSIONS_MAX);

    // Later, all but the first session are used again. The first is idle, so it is evicted first.
    let later = NOW + KAFKA_SESSION_EVICTION_AGE + Duration::from_secs(1);
    for id in &ids[1..] {
        assert_eq!(
            fetch_at(&sessions, later, 0, &request((*id, 1), &[], &[]), &[])
                .1
                .error,
            ErrorCode::None
        );
    }

    assert!(begin(&sessions, later, slots, 1) > 0);
    let gone = fetch_at(&sessions, later, 0, &request((ids[0], 1), &[], &[]), &[])
        .1
        .error;
    assert_eq!(gone, ErrorCode::FetchSessionIdNotFound);

    // The others are no longer new, so a larger session evicts one of them, but one of the same size does not.
    assert_eq!(begin(&sessions, later, slots, 2), 0);
    assert!(begin(&sessions, later, slots, 3) > 0);
    assert_eq!(sessions.cache.lock().len(), KAFKA_SESSIONS_MAX);
}

#[test]
fn connection_keeps_only_its_newest_sessions() {
    let sessions = Sessions::default();
    let other = begin(&sessions, NOW, 2, 1);
    let ids: Vec<i32> = (0..KAFKA_SESSIONS_MAX)
        .map(|_| begin(&sessions, NOW, 1, 1))
        .collect();
    assert_eq!(
        sessions.cache.lock().len(),
        KAFKA_SESSIONS_PER_CONNECTION_MAX + 1
    );

    let (gone, kept) = ids.split_at(ids.len() - KAFKA_SESSIONS_PER_CONNECTION_MAX);
    let error = |id| fetch(&sessions, &request((id, 1), &[], &[]), &[]).1.error;
    assert!(
        kept.iter()
            .chain([&other])
            .all(|id| error(*id) == ErrorCode::None)
    );
    assert!(
        gone.iter()
            .all(|id| error(*id) == ErrorCode::FetchSessionIdNotFound)
    );
}

#[test]
fn session_size_and_cache_size_are_bounded() {
    let sessions = Sessions::default();
    let many = i32::try_from(KAFKA_SESSION_BYTES_MAX / 64).expect("small");
    assert_eq!(
        begin(&sessions, NOW, 1, many),
        0,
        "fetched without a session"
    );

    let id = begin(&sessions, NOW, 1, 10);
    let indexes: Vec<i32> = (0..many).collect();
    let grown = fetch(&sessions, &request((id, 1), &indexes, &[]), &[]).1;
    assert_eq!(
        grown.error,
        ErrorCode::FetchSessionIdNotFound,
        "it has grown too large"
    );
    assert_eq!(sessions.cache.lock().len(), 0);

    // Topic names count towards the size: each of these sessions is close to the limit.
    let name = TopicKey::Name(StrBytes::from_string("x".repeat(30_000)));
    let mut made = 0;
    for connection in 0.. {
        let mut session = Session::new(ConnectionId(connection), Naming::Names, NOW);
        while session.bytes() + 2 * 30_000 < KAFKA_SESSION_BYTES_MAX {
            session.add_or_update(
                &name,
                partition(i32::try_from(session.wanted().len()).expect("few")),
            );
        }

        if sessions
            .cache
            .lock()
            .insert(NOW, session, rand::random)
            .is_none()
        {
            break;
        }

        made += 1;
    }

    assert!(made > 1 && made <= KAFKA_SESSIONS_BYTES_MAX / (KAFKA_SESSION_BYTES_MAX - 3 * 30_000));
    assert_eq!(sessions.cache.lock().len(), made);
}

#[test]
fn random_requests_preserve_the_cache_invariants() {
    let sessions = Sessions::default();
    let mut seed = 1_u32;
    let mut draw = |below: u32| {
        seed = seed.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        i32::try_from((seed >> 8) % below).expect("small")
    };

    let mut ids = vec![(7, 1)];
    for step in 0..20_000_u64 {
        let now = NOW + Duration::from_secs(step);
        let at = usize::try_from(draw(64)).expect("small") % ids.len();
        let session = match draw(6) {
            0 => (0, 0),
            1 => (ids[at].0, -1),
            2 => (ids[at].0, draw(3)),
            _ => ids[at],
        };

        let partitions: Vec<i32> = (0..draw(4)).map(|_| draw(8)).collect();
        let forgotten: Vec<i32> = (0..draw(4)).map(|_| draw(8)).collect();
        let request = request(session, &partitions, &forgotten);
        let connection = u64::try_from(draw(20)).expect("small");
        let told = fetch_at(
            &sessions,
            now,
            connection,
            &request,
            &[(draw(8), Some((step, true)))],
        )
        .1;

        if told.session_id != 0 {
            match ids.iter_mut().find(|(id, _)| *id == told.session_id) {
                Some((_, epoch)) => *epoch += 1,
                None => ids.push((told.session_id, 1)),
            }
        }

        assert!(sessions.cache.lock().len() <= 20 * KAFKA_SESSIONS_PER_CONNECTION_MAX);
        if ids.len() > 64 {
            ids.remove(0);
        }
    }
}

#[test]
fn versions_before_7_have_no_session() {
    let sessions = Sessions::default();
    // Versions before 7 are decoded with session id 0 and epoch -1.
    let (turn, wanted) = sessions
        .begin(
            NOW,
            ConnectionId(1),
            6,
            &request((0, -1), &[0], &[]),
            Listing::All,
        )
        .expect("nothing to refuse");
    assert_eq!((turn, wanted.len()), (SessionUse::Sessionless, 1));
}

#[test]
fn listing_of_changes_omits_the_other_partitions() {
    let sessions = Sessions::default();
    let id = begin(&sessions, NOW, 1, 1000);
    let request = request((id, 1), &[7], &[8]);
    let (_, wanted) = sessions
        .begin(NOW, ConnectionId(1), 12, &request, Listing::Changes)
        .expect("in turn");

    assert_eq!(wanted.len(), 1);
    assert_eq!(wanted[0].partition, partition(7));
}
