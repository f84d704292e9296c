//! Tests of a process that has run out of file descriptors. Work that needs one is rejected and retried, and only an
//! fsync of an open file is fatal.

use super::*;
use crate::payload::OutReply;

const OTHER: GroupId = GroupId(9);

/// Runs turns until every log has closed its files.
fn run_until_idle(machine: &mut Machine) {
    while machine.executor.deadline().is_some() {
        machine.wait_for_deadline();
        machine.turn();
        if !machine.world.rounds.is_empty() {
            machine.finish_sync();
        }
    }
}

/// Returns a machine with three idle logs of five entries, whose files are closed.
fn three_idle_logs() -> (Machine, [GroupId; 3]) {
    let mut machine = Machine::new();
    let groups = [GroupId(1), GroupId(2), GroupId(3)];
    for group in groups {
        machine.open(group);
        machine.append_to(group, 1, &[1; 5]);
        machine.turn();
        machine.finish_sync();
    }
    run_until_idle(&mut machine);
    (machine, groups)
}

#[test]
fn clean_scrub_does_not_activate_idle_logs() {
    let (mut machine, groups) = three_idle_logs();
    for group in groups {
        let end = raftline_storage::Suspect {
            group,
            sequence: 1,
            at: u64::MAX,
        };
        machine
            .executor
            .examine(end, &mut machine.world, &mut Vec::new());
    }

    machine.turn();
    assert_eq!(machine.executor.deadline(), None);
}

#[test]
fn reads_fail_without_closing_the_replica() {
    let mut machine = Machine::new();
    machine.open(GROUP);
    machine.append(1, &[1; 20]);
    machine.turn();
    machine.finish_sync();
    run_until_idle(&mut machine);

    let mut fetch = |fail: bool| {
        machine.disk.set_descriptors_max(fail.then_some(0));
        machine.effects.push(world::read_effect(0, 20, 1, u64::MAX));
        machine.turn();
        machine.world.replies.pop().expect("an answer").1
    };
    assert!(matches!(
        fetch(true),
        OutReply::Shard(Reply::Fetched(Err(FetchError::Storage(_))))
    ));
    assert!(matches!(fetch(false), OutReply::Fetched(_)));
    assert!(machine.world.failed.is_empty());
}

#[test]
fn appends_fail_only_for_logs_without_an_open_file() {
    let mut machine = Machine::new();
    machine.open(GROUP);
    machine.open(OTHER);
    machine.append(1, &[1]);
    machine.turn();

    // The round already holds its descriptors, including one for the new directory.
    machine.disk.set_descriptors_max(Some(0));
    let answers = machine.finish_sync();
    assert!(
        matches!(answers[..], [Event::LogDurable { group: GROUP, .. }]),
        "{answers:?}"
    );

    machine.append_to(OTHER, 1, &[1]);
    machine.append(1, &[1]);
    let answers = machine.turn();
    assert!(
        matches!(answers[..], [Event::AppendFailed { group: OTHER, .. }]),
        "{answers:?}"
    );

    machine.finish_sync();
    assert_eq!(
        machine.executor.log(GROUP).unwrap().durable().index,
        Index(2)
    );

    machine.disk.set_descriptors_max(None);
    machine.append_to(OTHER, 1, &[1]);
    machine.turn();
    machine.finish_sync();
    assert_eq!(
        machine.executor.log(OTHER).unwrap().durable().index,
        Index(1)
    );
    assert_eq!(
        (machine.world.syncs_failed, machine.world.failed.len()),
        (0, 0)
    );
}

#[test]
fn votes_need_no_descriptor() {
    let mut machine = Machine::new();
    machine.open(GROUP);
    let vote = |term| HardState {
        term: Term(term),
        voted_for: Some(NodeId(2)),
        ..HardState::default()
    };

    machine.disk.set_descriptors_max(Some(0));

    // Write enough votes to trigger a rewrite of the state file.
    for term in 1..2000 {
        machine.effects.push(Effect::SaveHardState {
            group: GROUP,
            hard_state: vote(term),
        });
        machine.turn();

        let answers = machine.finish_sync();
        assert!(
            matches!(answers[..], [Event::HardStateDurable { hard_state, .. }] if hard_state == vote(term)),
            "{answers:?}"
        );
    }

    assert_eq!(machine.world.syncs_failed, 0);
    let mut after = machine.after_power_cut(1);
    assert_eq!(after.open(GROUP).1.hard_state, vote(1999));
}

#[test]
fn a_log_that_could_not_be_opened_is_opened_later() {
    let mut machine = Machine::new();
    machine.open(GROUP);
    machine.append(1, &[1; 3]);
    machine.turn();
    machine.finish_sync();

    let mut after = machine.after_kill();
    after.disk.set_descriptors_max(Some(0));
    after.effects.push(world::open_effect(GROUP));
    assert!(after.turn().is_empty());

    after.disk.set_descriptors_max(None);
    after.wait_for_deadline();
    let answers = after.turn();
    assert!(
        answers
            .iter()
            .any(|answer| matches!(answer, Event::Opened { .. })),
        "{answers:?}"
    );
    assert!(after.world.failed.is_empty());
}

/// Regression test for simulator seed 1069, in which a log was opened successfully but had no file descriptor left for
/// replaying its entries.
#[test]
fn replay_is_retried_after_a_descriptor_shortage() {
    let mut machine = Machine::new();
    machine.open(GROUP);
    machine.append(1, &[1; 3]);
    machine.turn();
    machine.finish_sync();

    let mut waited = 0;
    for more in 0..6 {
        let mut after = machine.after_kill();
        let open = after.disk.descriptors();
        after.disk.set_descriptors_max(Some(open + more));
        after.effects.push(world::open_effect(GROUP));

        let mut answers = after.turn();
        if answers.is_empty() {
            waited += 1;
            after.disk.set_descriptors_max(None);
            after.wait_for_deadline();
            answers = after.turn();
        }

        assert!(
            answers
                .iter()
                .any(|answer| matches!(answer, Event::Opened { .. })),
            "{more}: {answers:?}"
        );
        assert!(after.world.failed.is_empty(), "{more}");
    }

    assert!((1..6).contains(&waited), "{waited}");
}

#[test]
fn a_deleted_group_waits_for_a_descriptor() {
    let mut machine = Machine::new();
    machine.open(GROUP);
    machine.append(1, &[1]);
    machine.turn();
    machine.finish_sync();
    machine.disk.set_descriptors_max(Some(0));
    machine.effects.push(Effect::Delete {
        group: GROUP,
        followed: Index(5),
    });

    machine.turn();
    machine.finish_sync();
    machine.turn();
    assert!(machine.world.deleted.is_empty() && machine.world.syncs_failed == 0);

    machine.disk.set_descriptors_max(None);
    machine.turn();
    assert_eq!(machine.world.deleted, [GROUP]);
}

/// The kernel reports a failed write to only one fsync per descriptor. If the fsync of a preallocation receives that
/// error, no later fsync would, so the process must stop.
#[test]
fn failed_fsync_of_a_preallocation_stops_the_process() {
    let mut machine = Machine::new();
    machine.open(GROUP);
    machine.append(1, &[1; 40]);
    machine.turn();

    let (group, allocation) = machine
        .world
        .allocations
        .pop()
        .expect("a preallocation was requested");

    machine.disk.fail_next_sync();
    let result = allocation.run();
    assert!(result.is_err());

    machine
        .executor
        .allocated(group, allocation, result, &mut machine.world);
    assert_eq!(machine.world.syncs_failed, 1);
}

/// Regression test for simulator seed 3000226. A truncation must succeed without a free descriptor, because Raft has
/// already dropped the entries.
#[test]
fn idle_log_is_truncated_without_a_free_descriptor() {
    let mut machine = Machine::new();
    machine.open(GROUP);
    machine.append(1, &[1; 5]);
    machine.turn();
    machine.finish_sync();
    run_until_idle(&mut machine);
    machine
        .disk
        .set_descriptors_max(Some(machine.disk.descriptors()));
    machine.effects.push(Effect::Truncate {
        group: GROUP,
        from: Index(4),
    });

    machine.turn();
    assert_eq!(
        machine
            .executor
            .log(GROUP)
            .expect("it is still available")
            .last()
            .index,
        Index(3)
    );

    machine.disk.set_descriptors_max(None);
    machine.append_to_at(GROUP, 4, 2);
    machine.wait_for_deadline();
    machine.turn();
    machine.finish_sync();
    assert_eq!(
        machine
            .executor
            .log(GROUP)
            .expect("it is still available")
            .durable()
            .index,
        Index(4)
    );
    assert!(machine.world.failed.is_empty());
}

/// Regression test for simulator seed 1009649. A shard reserves one file descriptor for truncations. The first
/// truncation used it, and no new one could be reserved.
#[test]
fn later_truncations_take_descriptors_from_other_logs() {
    let (mut machine, groups) = three_idle_logs();
    machine
        .disk
        .set_descriptors_max(Some(machine.disk.descriptors()));

    for group in groups {
        machine.effects.push(Effect::Truncate {
            group,
            from: Index(4),
        });
        machine.turn();
        assert_eq!(
            machine
                .executor
                .log(group)
                .expect("it is still available")
                .last()
                .index,
            Index(3)
        );
    }

    assert!(machine.world.failed.is_empty());
}

/// A truncation must close the files that it opened for reading, even while its log awaits an fsync. Otherwise the next
/// truncation finds no free descriptor.
#[test]
fn several_logs_are_truncated_in_one_turn_without_a_free_descriptor() {
    for more in 0..8 {
        let (mut machine, groups) = three_idle_logs();
        machine
            .disk
            .set_descriptors_max(Some(machine.disk.descriptors() + more));
        machine.effects.extend(groups.map(|group| Effect::Truncate {
            group,
            from: Index(4),
        }));

        machine.turn();
        assert!(
            machine.world.failed.is_empty(),
            "{more} left: {:?}",
            machine.world.failed
        );

        for group in groups {
            assert_eq!(
                machine
                    .executor
                    .log(group)
                    .expect("it is still available")
                    .last()
                    .index,
                Index(3)
            );
        }
    }
}

/// A process with more logs than descriptors must leave some for its connections, even during startup.
#[test]
fn logs_stay_within_the_open_file_limit() {
    const MANY: u64 = 40;

    let mut machine = Machine::new();
    for group in (0..MANY).map(GroupId) {
        machine.open(group);
        machine.append_to(group, 1, &[1]);
        machine.turn();
        machine.finish_sync();
    }

    let mut after = machine.after_kill();
    after.executor = after.executor.with_files_max(24);
    let before = after.disk.descriptors();
    let mut most = 0;
    for group in (0..MANY).map(GroupId) {
        after.open(group);
        most = most.max(after.disk.descriptors() - before);
    }

    for group in (0..MANY).map(GroupId) {
        after.append_to_at(group, 2, 1);
        after.turn();
        after.finish_sync();
        most = most.max(after.disk.descriptors() - before);
    }

    assert!((8..=24).contains(&most), "{most} descriptors for the logs");
    assert!(after.world.failed.is_empty());

    for group in (0..MANY).map(GroupId) {
        assert_eq!(
            after.executor.log(group).unwrap().durable().index,
            Index(2),
            "group {group}"
        );
    }
}

#[test]
fn lowering_the_file_limit_closes_logs_which_stay_writable() {
    const MANY: u64 = 40;

    let mut machine = Machine::new();
    for group in (0..MANY).map(GroupId) {
        machine.open(group);
        machine.append_to(group, 1, &[1]);
        machine.turn();
        machine.finish_sync();
    }
    let files_open = |machine: &Machine| -> usize {
        (0..MANY)
            .map(|group| machine.executor.log(GroupId(group)).unwrap().files_open())
            .sum()
    };
    assert!(files_open(&machine) > 24);

    machine.executor.set_files_max(24);
    assert!(files_open(&machine) <= 24);

    for group in (0..MANY).map(GroupId) {
        machine.append_to_at(group, 2, 1);
        machine.turn();
        machine.finish_sync();
        assert_eq!(
            machine.executor.log(group).unwrap().durable().index,
            Index(2)
        );
    }
    assert!(machine.world.failed.is_empty());
}
