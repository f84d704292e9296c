//! Appends, snapshots and reads on the leader.

use super::*;

const REJECTED: Reply = Reply::Refused(Abort::Rejected);

#[test]
fn records_queued_during_an_append_form_the_next_batch() {
    let mut world = World::leading(&[]);
    for request in 1..=3 {
        world.ask(request);
    }
    assert_eq!(world.take(), [append(&[1])]);

    world.appended(Ok(()));
    assert_eq!(
        world.take(),
        [Respond(1, Reply::Committed(1)), append(&[2, 3])]
    );

    world.ask(4);
    world.appended(Err(ProduceError::LeadershipLost { leader: None }));
    assert_eq!(
        world.take()[..3],
        [2, 3, 4].map(|request| Respond(request, Reply::Resigned(Abort::Unknown)))
    );
}

#[test]
fn a_deposed_leader_waits_for_the_append_in_flight_and_keeps_its_state() {
    let mut world = World::leading(&[A]);
    for request in 1..=2 {
        world.ask(request);
    }
    world.elect(None);
    world.ask(3);
    assert_eq!(world.take(), [append(&[1]), Respond(3, Reply::NotLeader)]);

    world.appended(Ok(()));
    world.state(false);
    let resigned = Respond(2, Reply::Resigned(Abort::Rejected));
    assert_eq!(
        world.take(),
        [
            Respond(1, Reply::Committed(2)),
            resigned,
            Ask(LogRequest::State),
            read(2)
        ]
    );
}

#[test]
fn rejected_append_also_drops_the_queued_records() {
    let mut world = World::leading(&[]);
    for request in 1..=2 {
        world.ask(request);
    }
    world.take();
    world.appended(Err(ProduceError::Busy));

    let told = world.take();
    assert!(
        matches!(&told[0], Report(RuntimeEvent::CannotWrite { .. })),
        "{told:?}"
    );
    assert_eq!(told[1..], [1, 2].map(|request| Respond(request, REJECTED)));

    world.ask(3);
    world.appended(Err(ProduceError::Busy));
    assert_eq!(
        world.take(),
        [append(&[3]), Respond(3, REJECTED)],
        "the failure is reported once"
    );

    world.ask(4);
    world.appended(Ok(()));
    assert_eq!(
        world.take(),
        [
            append(&[4]),
            Report(RuntimeEvent::WritesAgain),
            Respond(4, Reply::Committed(1))
        ]
    );
}

#[test]
fn timed_out_append_is_rolled_back_and_a_late_commit_is_read_from_the_log() {
    let mut world = World::leading(&[]);
    for request in 1..=2 {
        world.ask(request);
    }
    world.take();
    world.pass(PATIENCE, 0);

    let told = world.take();
    assert!(
        matches!(&told[0], Report(RuntimeEvent::CannotWrite { .. })),
        "{told:?}"
    );
    assert_eq!(
        told[1..],
        [1, 2].map(|request| Respond(request, Reply::Refused(Abort::Unknown)))
    );

    world.ask(3);
    assert_eq!(
        world.take(),
        [Respond(3, REJECTED)],
        "the first append is still in flight"
    );

    world.ask_with(READ, Freshness::Linearizable);
    world.confirm(Some(1));
    assert_eq!(
        world.take()[1..],
        [Respond(4, Reply::Loading)],
        "the state lacks a committed record"
    );

    world.appended(Ok(()));
    world.state(true);
    assert_eq!(world.take(), [Ask(LogRequest::State), read(0)]);

    world.records(0, &[A]);
    assert_eq!(
        (world.runtime.leads_in(), world.runtime.machine().committed),
        (Some(TERM), 1)
    );
}

#[test]
fn the_time_to_plan_an_append_does_not_count_toward_its_timeout() {
    let mut world = World::leading(&[]);
    world.ask(1);
    world.take();

    let (ticket, _) = *world.open.last().expect("the append");
    world
        .runtime
        .note_sent(world.now.monotonic + PATIENCE, ticket);
    world.pass(PATIENCE, 0);
    world.appended(Ok(()));

    assert_eq!(world.take(), [Respond(1, Reply::Committed(1))]);
}

#[test]
fn legacy_records_are_rewritten_before_other_appends() {
    let mut world = World::leading(&[(b"old", b"1"), (b"old", b"2")]);
    let rewrite = |value: &[u8]| {
        Ask(LogRequest::Append {
            term: TERM,
            records: vec![(b"new".to_vec(), Some(value.to_vec())).into()],
        })
    };
    assert_eq!(
        world.take(),
        [Report(RuntimeEvent::Rewrites { batches: 2 }), rewrite(b"1")]
    );

    world.ask(7);
    world.appended(Err(ProduceError::Busy));
    assert!(
        !world.take().contains(&rewrite(b"1")),
        "the retry waits for new records"
    );

    world.ask(8);
    assert_eq!(world.take(), [rewrite(b"1")]);
    world.appended(Ok(()));
    world.appended(Ok(()));
    assert_eq!(world.take()[1..], [rewrite(b"2"), append(&[8])]);
}

#[test]
fn a_leader_that_is_deposed_during_the_rewrite_loads_the_log_again() {
    let mut world = World::leading(&[(b"old", b"1")]);
    world.appended(Err(ProduceError::LeadershipLost { leader: None }));
    assert_eq!(
        (world.runtime.applied(), world.runtime.machine().committed),
        (None, 0)
    );
}

#[test]
fn expiry_pauses_while_the_clock_is_untrusted() {
    let mut world = World::leading(&[]);
    let second = Duration::from_secs(1);
    world.pass(second, 0);
    world.pass(second, 8 * 86_400_000);
    world.pass(second, 0);
    world.pass(CLOCK_JUMP_PAUSE, 0);

    let held = Expiry::Paused;
    let allowed = Expiry::Allowed;
    assert_eq!(
        world.runtime.machine().looks,
        [allowed, held, held, allowed],
        "expiry resumes after the pause"
    );

    world.now.monotonic = world.now.monotonic + second;
    world.runtime.tick(world.now, true, &mut world.actions);
    assert_eq!(world.runtime.machine().looks.last(), Some(&held));
}

#[test]
fn snapshots_are_written_between_appends() {
    let mut world = World::leading(&[A; 11]);
    world.ask(1);
    assert_eq!(world.take(), [append(&[1])]);

    world.ask(2);
    world.appended(Ok(()));
    assert_eq!(
        world.take(),
        [Respond(1, Reply::Committed(12)), part(0, 10, false)]
    );

    world.ask(3);
    world.appended(Ok(()));
    assert_eq!(
        world.take(),
        [append(&[2, 3])],
        "queued records go before the next part"
    );

    world.appended(Ok(()));
    assert_eq!(
        world.take(),
        [
            Respond(2, Reply::Committed(13)),
            Respond(3, Reply::Committed(14)),
            part(1, 4, true)
        ]
    );

    world.appended(Ok(()));

    // The snapshot represents 14 records, and two were appended since it started.
    for request in 4..=14 {
        world.ask(request);
        world.appended(Ok(()));
        assert_eq!(world.take().len(), 2, "request {request}");
    }

    world.ask(15);
    world.appended(Ok(()));
    assert_eq!(world.take().last(), Some(&part(0, 10, false)));

    world.ask(16);
    world.appended(Err(ProduceError::Busy));
    assert_eq!(world.take(), [append(&[16])], "no failure is reported");
}

#[test]
fn no_snapshot_is_written_until_legacy_records_are_rewritten() {
    let mut world = World::leading(&[(&b"old"[..], &b""[..]); 13]);
    for _ in 0..13 {
        let told = world.take();
        assert!(
            matches!(told.last(), Some(Ask(LogRequest::Append { .. }))),
            "{told:?}"
        );
        world.appended(Ok(()));
    }
    assert_eq!(world.take(), [part(0, 10, false)]);
}

#[test]
fn read_waits_for_a_confirmation_requested_after_it_arrived() {
    let mut world = World::leading(&[]);
    let confirm = || Ask(LogRequest::Confirm(TERM));
    for _ in 1..=3 {
        world.ask_with(READ, Freshness::Linearizable);
    }
    assert_eq!(world.take(), [confirm()]);

    world.confirm(Some(0));
    assert_eq!(
        world.take(),
        [Respond(1, Reply::Committed(0)), confirm()],
        "only the first read reaches the machine"
    );

    world.ask_with(READ, Freshness::Linearizable);
    world.confirm(None);
    assert_eq!(
        world.take(),
        [
            Respond(2, Reply::Loading),
            Respond(3, Reply::Loading),
            confirm()
        ]
    );

    world.elect(None);
    assert_eq!(
        world.take(),
        [Respond(4, Reply::Loading), Ask(LogRequest::State)]
    );
}
