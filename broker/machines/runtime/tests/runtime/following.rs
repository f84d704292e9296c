//! Loading and following the log, taking over, and reads at a follower.

use super::*;
use raftline_machines::limits::{LOAD_ATTEMPTS_MAX, READS_AT_ONCE};

#[test]
fn a_new_leader_reads_only_the_rest_of_its_log_once_that_is_committed() {
    let mut world = World::following(&[A, A]);
    world.ask(1);
    assert_eq!(world.take(), [Respond(1, Reply::NotLeader)]);

    world.elect(Some(TERM));
    world.ask(1);
    assert_eq!(
        world.take(),
        [Ask(LogRequest::State), Respond(2, Reply::Loading)]
    );

    world.describe(LogState {
        is_committed: false,
        ..world.log_state(true)
    });
    assert_eq!(world.take(), []);

    world.pass(SETTLE_PAUSE, 0);
    assert_eq!(world.take(), [Ask(LogRequest::State)]);
    world.pass(SETTLE_PAUSE, 0);
    assert_eq!(world.take(), [], "only one query is in flight");

    world.end = 4;
    world.state(true);
    world.records(2, &[A]);
    assert_eq!(world.take(), [read(2), read(3)]);

    world.records(3, &[A]);
    assert_eq!(
        world.take(),
        [Report(RuntimeEvent::Leads {
            records: 4,
            restored: 0,
            took: SETTLE_PAUSE * 2
        })]
    );
}

#[test]
fn a_replica_leads_only_if_its_log_and_its_caller_agree_on_the_term() {
    for (elected, is_leader) in [(Some(TERM), false), (Some(Term(5)), true), (None, true)] {
        let mut world = World::following(&[A]);
        world.elect(elected);
        world.state(is_leader);
        assert_eq!(
            (world.take(), world.runtime.leads_in()),
            (vec![Ask(LogRequest::State), read(1)], None)
        );
    }
}

#[test]
fn a_follower_reports_its_progress_until_it_has_loaded_its_log() {
    let progress = |world: &World| {
        let progress = world.runtime.load_progress()?;
        Some((progress.next, progress.end))
    };

    let mut world = World::begin(3);
    world.state(false);
    assert_eq!(progress(&world), Some((Offset(0), Offset(3))));

    world.snapshot(None);
    world.state(false);
    world.records(0, &[A, A]);
    assert_eq!(progress(&world), Some((Offset(2), Offset(3))));

    world.records(2, &[A]);
    assert_eq!(progress(&world), None);
}

#[test]
fn loading_begins_at_the_start_of_the_log() {
    let mut world = World::begin(2);
    let trimmed = LogState {
        start: Offset(1),
        ..world.log_state(false)
    };
    world.describe(trimmed);
    world.snapshot(None);
    world.describe(trimmed);
    assert_eq!(world.take().last(), Some(&read(1)));
}

#[test]
fn loading_starts_from_the_last_snapshot() {
    let found = |state: &'static [u8], offset, is_last| {
        Some(LoadedPart {
            state,
            offset: Offset(offset),
            is_last,
        })
    };

    let snapshot = |part| Ask(LogRequest::Snapshot { part });
    let mut world = World::begin(71);
    world.state(false);
    world.snapshot(found(&[5], 70, false));
    world.snapshot(found(&[3], 90, true));
    world.state(false);

    let expected = [snapshot(0), snapshot(1), Ask(LogRequest::State), read(70)];
    assert_eq!(
        world.take(),
        expected,
        "records between the parts are read too"
    );

    world.records(70, &[A]);
    assert_eq!(world.runtime.machine().committed, 9);

    let mut world = World::begin(71);
    world.state(false);
    world.snapshot(found(&[5], 70, false));
    world.snapshot(None);
    world.state(false);
    assert_eq!(
        world.take().last(),
        Some(&snapshot(0)),
        "an incomplete snapshot is unusable"
    );
    assert_eq!(world.runtime.machine().committed, 0);

    world.snapshot(found(&[], 70, true));
    assert!(matches!(
        world.take()[..],
        [Report(RuntimeEvent::CannotLoad(_))]
    ));
}

#[test]
fn an_unreadable_record_is_reported_once_and_retried_later() {
    let mut world = World::following(&[A]);
    world.records(1, &[(b"?", b"")]);
    assert_eq!(
        world.take(),
        [Report(RuntimeEvent::CannotLoad(LoadError::unreadable(
            "a question mark"
        )))]
    );

    world.elect(None);
    assert_eq!((world.take(), world.runtime.applied()), (vec![], None));
    world.pass(FAILURE_PAUSE, 0);
    world.state(false);
    world.snapshot(None);
    world.state(false);
    world.take();
    world.records(0, &[A, A]);
    assert_eq!(world.take(), [Report(RuntimeEvent::LoadsAgain), read(2)]);
}

#[test]
fn a_follower_that_compaction_overtook_starts_again_from_empty() {
    let mut world = World::following(&[A]);
    world.records(5, &[A]);
    assert!(matches!(
        world.take()[..],
        [Report(RuntimeEvent::Reloads(_))]
    ));

    world.pass(RETRY_PAUSE_MAX, 0);
    world.state(false);
    world.snapshot(None);
    world.state(false);
    assert_eq!(world.take().last(), Some(&read(0)));

    world.records(5, &[A]);
    assert_eq!(
        (world.runtime.machine().committed, world.runtime.applied()),
        (1, Some(Offset(6)))
    );
}

#[test]
fn a_log_that_was_replaced_is_loaded_again() {
    let recovered = |state| LogState {
        term: Term(TERM.0 + RECOVERY_TERMS),
        ..state
    };
    let shorter = |state| LogState {
        end: Offset(1),
        ..state
    };

    for replaced in [recovered, shorter] {
        let mut world = World::following(&[A, A]);
        world.reply(
            |request| matches!(request, LogRequest::Read { .. }),
            |_| LogReply::Failed,
        );
        world.pass(SETTLE_PAUSE, 0);
        world.describe(replaced(world.log_state(false)));
        assert_eq!(
            world.take().last(),
            Some(&Ask(LogRequest::Snapshot { part: 0 }))
        );
        assert_eq!(world.runtime.machine().committed, 0);
    }
}

#[test]
fn a_read_at_a_former_leader_waits_until_the_machine_has_applied_the_commit_index() {
    let mut world = World::following(&[A]);
    world.ask_with(READ, Freshness::ReplicaLocal);
    assert_eq!(
        world.take(),
        [Respond(1, Reply::Loading)],
        "the replica was never known to be up to date"
    );

    let mut world = World::leading(&[A]);
    world.elect(None);
    world.state(false);
    world.take();
    world.ask_with(READ, Freshness::ReplicaLinearizable);
    world.confirm(Some(2));
    world.ask_with(READ, Freshness::ReplicaLocal);
    assert_eq!(
        world.take(),
        [Ask(LogRequest::Barrier), Respond(2, Reply::Committed(1))]
    );

    world.records(1, &[A]);
    assert_eq!(world.take(), [read(2), Respond(1, Reply::Committed(2))]);
    world.ask_with(READ, Freshness::ReplicaLinearizable);
    world.confirm(None);
    assert_eq!(
        world.take(),
        [Ask(LogRequest::Barrier), Respond(3, Reply::Loading)]
    );
}

#[test]
fn a_leader_that_lacks_records_is_salvaged_only_after_a_recovery() {
    for (term, outcome) in [
        (TERM, RuntimeEvent::CannotLoad(LoadError::Inconsistent)),
        (Term(TERM.0 + RECOVERY_TERMS), RuntimeEvent::Salvaged),
    ] {
        let mut world = World::begin(6);
        world.elect(Some(term));
        let state = LogState {
            term,
            ..world.log_state(true)
        };

        for _ in 0..LOAD_ATTEMPTS_MAX {
            world.describe(state);
            world.snapshot(None);
            world.describe(state);
            world.records(0, &[A]);
            world.records(5, &[A]);
            world.pass(RETRY_PAUSE_MAX, 0);
        }

        assert_eq!(
            world.runtime.leads_in().is_some(),
            outcome == RuntimeEvent::Salvaged
        );
        assert!(world.take().contains(&Report(outcome)));
    }
}

#[test]
fn confirmed_reads_are_served_in_steps_and_can_be_dropped_in_between() {
    let mut world = World::leading(&[A]);
    for _ in 0..100 {
        world.ask_with(READ, Freshness::ReplicaLinearizable);
    }
    world.confirm(Some(1));
    world.take();

    world.confirm(Some(1));
    assert_eq!(world.take().len(), READS_AT_ONCE);

    world.runtime.retain_reads(|id| id == RequestId(77));
    world.pass(Duration::ZERO, 0);
    assert_eq!(world.take(), [Respond(77, Reply::Committed(1))]);
    assert!(!world.runtime.has_applied_reads());
}

/// Starts a follower whose stored state ends with the record 7, while its log is committed only below `end`.
fn resuming(end: u64) -> World {
    let machine = CountingMachine {
        stored: Some(Offset(7)),
        ..CountingMachine::default()
    };
    let mut world = World::begin_with(machine, end);
    world.state(false);
    world.snapshot(None);
    world.take();
    world.state(false);

    world
}

#[test]
fn a_stored_state_continues_at_its_last_record() {
    assert_eq!(resuming(8).take(), [read(7)]);
}

#[test]
fn a_stored_state_ahead_of_the_local_log_waits_for_the_groups_log() {
    let is_check = |request: &LogRequest| *request == LogRequest::ReadIndex;
    let mut world = resuming(5);
    assert_eq!(world.take(), [Ask(LogRequest::ReadIndex)]);

    world.reply(is_check, |_| LogReply::Failed);
    world.pass(SETTLE_PAUSE, 0);
    world.state(false);
    assert!(world.runtime.is_loading());

    world.end = 9;
    world.reply(is_check, |_| LogReply::Confirmed(Offset(9)));
    world.state(false);
    assert_eq!(world.take().last(), Some(&read(7)));
}

#[test]
fn a_stored_state_ahead_of_the_groups_log_is_rebuilt() {
    let mut world = resuming(5);
    world.reply(
        |request| *request == LogRequest::ReadIndex,
        |_| LogReply::Confirmed(Offset(7)),
    );

    world.state(false);
    world.snapshot(None);
    world.state(false);
    assert_eq!(world.take().last(), Some(&read(0)));
}
