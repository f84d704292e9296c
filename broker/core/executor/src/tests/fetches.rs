//! Tests of fetches on reader threads.

use super::*;
use crate::payload::OutReply;
use raftline_proto::ids::EntryRange;
use raftline_raft::types::Role;
use raftline_shard::types::{FetchError, FetchRequest, LogRead, RepairOrder};

/// The number of batches of 100 records. Together they are too large to read without a reader thread.
const BATCHES: u64 = 30;
const END: u64 = BATCHES * 100;

fn filled() -> Machine {
    let mut machine = Machine::new();
    machine.open(GROUP);
    machine.append(1, &(0..BATCHES).map(|_| 100).collect::<Vec<_>>());
    machine.turn();
    machine.finish_sync();
    machine.world.reads_elsewhere = true;
    machine
}

fn fetch(machine: &mut Machine, request: u64, bytes_min: u64) -> Vec<Event<Payload>> {
    let Effect::Read(read) = world::read_effect(0, END, bytes_min, 1 << 20) else {
        unreachable!()
    };

    let fetch = FetchRequest {
        request: RequestId(request),
        ..read.fetch
    };
    machine
        .effects
        .push(Effect::Read(LogRead { fetch, ..read }));
    machine.turn()
}

fn finish_read(machine: &mut Machine) -> Vec<Event<Payload>> {
    let done = machine.world.reads.remove(0).run();
    let mut answers = Vec::new();
    machine
        .executor
        .read_done(done, &mut machine.world, &mut answers);
    answers
}

fn complete(machine: &mut Machine, request: u64) {
    let event = Event::CompleteFetch {
        group: GROUP,
        request: RequestId(request),
    };
    machine.admit(machine.now.monotonic, [event], |_| true);
}

/// Returns the request id and batch count of each response.
fn answered(machine: &mut Machine) -> Vec<(u64, u64)> {
    let count = |(request, reply): (RequestId, OutReply)| match reply {
        OutReply::Fetched(fetched) => (request.0, fetched.batches.len() as u64),
        other => panic!("{other:?}"),
    };
    machine.world.replies.drain(..).map(count).collect()
}

#[test]
fn large_reads_run_in_the_background_with_bounded_concurrency() {
    let mut machine = filled();
    let requests = 0..3 * limits::BACKGROUND_READS_MAX as u64;
    for request in requests.clone() {
        drop(fetch(&mut machine, request, 1));
    }
    machine.append(1, &[1]);
    machine.turn();
    assert!(matches!(
        machine.finish_sync()[..],
        [Event::LogDurable { .. }]
    ));
    assert_eq!(
        (answered(&mut machine), machine.world.reads.len()),
        (vec![], limits::BACKGROUND_READS_MAX)
    );

    while !machine.world.reads.is_empty() {
        assert!(machine.world.reads.len() <= limits::BACKGROUND_READS_MAX);
        finish_read(&mut machine);
    }

    assert_eq!(
        answered(&mut machine),
        requests
            .map(|request| (request, BATCHES))
            .collect::<Vec<_>>()
    );
    assert_eq!(machine.executor.waiting(), 0);
}

#[test]
fn short_read_is_parked_unless_its_client_stopped_waiting() {
    let mut machine = filled();
    fetch(&mut machine, 1, 1 << 20);
    assert!(matches!(
        finish_read(&mut machine)[..],
        [Event::ReadShort { .. }]
    ));

    // The client stops waiting during the read.
    fetch(&mut machine, 2, 1 << 20);
    complete(&mut machine, 2);
    assert!(finish_read(&mut machine).is_empty());

    // The client stops waiting in the turn in which the fetch arrives.
    complete(&mut machine, 3);
    fetch(&mut machine, 3, 1 << 20);
    assert!(finish_read(&mut machine).is_empty());
    assert_eq!(answered(&mut machine), [(2, BATCHES), (3, BATCHES)]);
}

#[test]
fn corruption_found_by_a_background_read_closes_the_replica() {
    let mut machine = filled();
    fetch(&mut machine, 1, 1);
    let file = Path::new("/data/groups/7")
        .join(&machine.disk.list(Path::new("/data/groups/7")).unwrap()[0]);
    machine.disk.damage(&file, 15_000, b"rot").unwrap();
    assert!(matches!(
        finish_read(&mut machine)[..],
        [Event::Failed {
            cause: FailureCause::Damage,
            ..
        }]
    ));
    assert_eq!(
        answered(&mut machine),
        [(1, 1)],
        "the intact prefix is returned"
    );
}

#[test]
fn read_of_a_deleted_replica_returns_an_error_without_a_storage_failure() {
    let mut machine = filled();
    fetch(&mut machine, 1, 1);
    machine.effects.push(Effect::Delete {
        group: GROUP,
        followed: Index(1),
    });
    machine.turn();
    assert!(finish_read(&mut machine).is_empty());
    assert!(matches!(
        machine.world.replies[..],
        [(_, OutReply::Shard(Reply::Fetched(Err(_))))]
    ));
    assert!(machine.world.failed.is_empty());
}

#[test]
fn reads_started_before_an_election_return_no_high_watermark() {
    let mut machine = filled();
    let before = 2 * limits::BACKGROUND_READS_MAX;
    for request in 0..before {
        drop(fetch(&mut machine, request as u64, 1));
    }

    machine.effects.push(Effect::LeaderChanged {
        group: GROUP,
        term: Term(3),
        leader: None,
        role: Role::Leader,
    });
    fetch(&mut machine, 99, 1);

    while !machine.world.reads.is_empty() {
        finish_read(&mut machine);
    }

    for (_, reply) in machine.world.replies.drain(..before) {
        assert!(
            matches!(
                reply,
                OutReply::Shard(Reply::Fetched(Err(FetchError::NotYet)))
            ),
            "{reply:?}"
        );
    }

    assert_eq!(answered(&mut machine), [(99, BATCHES)]);
}

#[test]
fn reads_of_a_replaced_log_are_not_answered_from_the_new_log() {
    let mut machine = filled();

    // Each kind has both running and queued reads.
    let count = 2 * limits::BACKGROUND_READS_MAX as u64;
    for nth in 0..count {
        machine.effects.push(Effect::FindOffset {
            request: RequestId(count + nth),
            group: GROUP,
            by: FindBy::MaxTimestamp,
            from: Offset(0),
            up_to: Offset(END),
        });
        machine.effects.push(Effect::ReadSnapshot {
            request: RequestId(2 * count + nth),
            group: GROUP,
            index: Index(1),
        });

        let range = EntryRange {
            previous: EntryId::new(Term(1), Index(nth + 1)),
            last: EntryId::new(Term(1), Index(BATCHES)),
        };
        machine.effects.push(Effect::Repair {
            group: GROUP,
            order: RepairOrder::Serve { to: PEER, range },
        });
        drop(fetch(&mut machine, nth, 1));
    }
    assert!(machine.world.replies.is_empty());

    // A deletion waits for running allocations.
    machine.allocate_all();
    machine.effects.push(Effect::Delete {
        group: GROUP,
        followed: Index(5),
    });
    machine.turn();
    machine.finish_sync();
    machine.turn();
    assert_eq!(machine.world.deleted, [GROUP]);

    // The new log has uncommitted records at the offsets that were committed in the old log.
    machine.open(GROUP);
    let sizes = vec![100; usize::try_from(BATCHES).unwrap()];
    machine.append_from(1, Offset(0), 2, &sizes);
    machine.turn();
    while !machine.world.reads.is_empty() {
        assert!(finish_read(&mut machine).is_empty());
    }

    let mut refused = Vec::new();
    for (request, reply) in machine.world.replies.drain(..) {
        match reply {
            OutReply::Shard(
                Reply::Fetched(Err(FetchError::NotYet))
                | Reply::Offset(Err(FetchError::NotYet))
                | Reply::NoSnapshot,
            ) => refused.push(request.0),
            _ => panic!("request {} was not refused", request.0),
        }
    }
    refused.sort_unstable();
    assert_eq!(refused, (0..3 * count).collect::<Vec<_>>());
    assert!(machine.world.sent.is_empty());

    // A later fetch reads the new log.
    drop(fetch(&mut machine, 0, 1));
    while !machine.world.reads.is_empty() {
        finish_read(&mut machine);
    }
    assert_eq!(answered(&mut machine), [(0, BATCHES)]);
}
