//! Tests of logs that use the shared write-ahead journal, and of work that must wait until the journal's records are
//! fsynced in their segments.

use super::*;
use raftline_shard::types::RepairOrder;

pub const OTHER: GroupId = GroupId(8);

pub fn two_logs() -> (Machine, u64) {
    appended_twice(&[GROUP, OTHER])
}

/// Appends to the logs at once, and then does so again. Returns the simulated broker, and how many logs the write-ahead
/// journal made durable the second time.
pub fn appended_twice(groups: &[GroupId]) -> (Machine, u64) {
    let mut machine = Machine::new();
    machine.executor = machine.executor.with_laps_of(8192, limits::LAP_AGE);
    for &group in groups {
        drop(machine.open(group));
    }

    let hard_state = HardState {
        term: Term(1),
        ..HardState::default()
    };
    machine.effects.extend(
        groups
            .iter()
            .map(|&group| Effect::SaveHardState { group, hard_state }),
    );

    let mut journaled = 0;
    for index in 1..=2 {
        for &group in groups {
            machine.append_to_at(group, index, 1);
        }
        machine.turn();
        journaled = machine.world.rounds[0].journaled();
        machine.finish_sync();
    }

    for (group, allocation) in std::mem::take(&mut machine.world.allocations) {
        let result = allocation.run();
        machine
            .executor
            .allocated(group, allocation, result, &mut machine.world);
    }

    (machine, journaled)
}

fn settle(machine: &mut Machine) {
    for _ in 0..4 {
        machine.turn();
        if !machine.world.rounds.is_empty() {
            machine.finish_sync();
        }
    }
}

fn records_left(machine: &Machine) -> usize {
    let data = Path::new("/data");
    let shard = Path::new("/data/shard-0");
    raftline_storage::journal::replay(&machine.disk.durable(), data, shard, Incarnation(1))
        .unwrap()
        .records
}

#[test]
fn journal_is_created_once_two_logs_share_a_round() {
    let (machine, journaled) = appended_twice(&[GROUP]);
    assert_eq!(
        machine.disk.list(Path::new("/data/shard-0")).unwrap(),
        ["floors", "state"]
    );
    assert_eq!((journaled, two_logs().1), (0, 2));
}

#[test]
fn restart_recovers_entries_that_only_the_journal_held() {
    let (machine, _) = two_logs();
    let mut after = Machine::on_shard(machine.disk.durable(), 0);
    assert_eq!(
        [GROUP, OTHER].map(|group| after.open(group).1.last),
        [id(1, 2); 2]
    );
}

#[test]
fn corrupt_journal_record_marks_logs_as_torn() {
    let (machine, _) = two_logs();
    let opened = |disk| Machine::on_shard(disk, 0).open(OTHER).1;
    assert!(!opened(machine.disk.durable()).torn);
    // No durable floor covers the entry, and its segment has only zeros there.
    let cut = machine.disk.durable();
    cut.damage(Path::new("/data/shard-0/journal"), 8192 + 400, b"bad")
        .unwrap();
    let found = opened(cut);
    assert_eq!((found.last, found.torn), (id(1, 1), true));
}

#[test]
fn recreated_replica_gets_no_journal_records_of_its_predecessor() {
    let (mut machine, _) = two_logs();
    machine.effects.push(Effect::Delete {
        group: GROUP,
        followed: Index(5),
    });
    settle(&mut machine);
    assert_eq!(machine.executor.waiting(), 0);

    machine.effects.push(Effect::Followed { through: Index(6) });
    machine.open(GROUP);
    machine.append_to_at(GROUP, 1, 1);
    settle(&mut machine);
    assert_eq!(machine.after_kill().open(GROUP).1.last, id(1, 1));
}

#[test]
fn closed_log_is_repaired_only_after_its_checkpoint() {
    let (mut machine, _) = two_logs();
    machine.effects.push(Effect::Repair {
        group: GROUP,
        order: RepairOrder::Discard,
    });
    machine.turn();
    machine.finish_sync();
    assert!((0..4).any(|_| {
        machine
            .turn()
            .iter()
            .any(|answer| matches!(answer, Event::Repaired { .. }))
    }));
    assert_eq!(records_left(&machine), 0);
}

#[test]
fn shutdown_and_idleness_empty_the_journal() {
    let (mut machine, _) = two_logs();
    assert_eq!(records_left(&machine), 2);
    machine.executor.shutdown(&mut machine.world).unwrap();
    assert_eq!(records_left(&machine), 0);

    let (mut machine, _) = two_logs();
    while machine.now.monotonic < Monotonic::ZERO + limits::LAP_AGE {
        settle(&mut machine);
        machine.wait_for_deadline();
    }
    settle(&mut machine);
    assert_eq!(
        (machine.now.monotonic, records_left(&machine)),
        (Monotonic::ZERO + limits::LAP_AGE, 0)
    );
}

#[test]
fn a_failed_sync_of_a_checkpoint_stops_the_process() {
    let (mut machine, _) = two_logs();
    machine.executor.journal.end_lap();
    machine.disk.fail_next_sync();
    machine.turn();
    assert_eq!((machine.world.syncs_failed, records_left(&machine)), (1, 2));
}

/// Appends to two logs, with as few descriptors as logs, while no checkpoint runs. Returns the broker, and the index of
/// the first entries that find the journal full.
fn full_journal() -> (Machine, u64) {
    let (mut machine, _) = two_logs();
    machine.executor = machine.executor.with_files_max(2);
    machine.world.removes_elsewhere = true;

    for index in 3..100 {
        for group in [GROUP, OTHER] {
            machine.append_to_at(group, index, 1);
        }
        machine.turn();

        let Some(round) = machine.world.rounds.first() else {
            return (machine, index);
        };
        assert_eq!((round.journaled(), round.files()), (2, 1));
        machine.finish_sync();
    }

    panic!("the journal never filled up");
}

fn finish_file_work(machine: &mut Machine) {
    for work in std::mem::take(&mut machine.world.removals) {
        machine
            .executor
            .files_done(work.run(), &mut machine.world, &mut Vec::new());
    }
}

fn assert_durable(machine: &Machine, index: u64) {
    let mut after = Machine::on_shard(machine.disk.durable(), 0);
    assert_eq!(
        [GROUP, OTHER].map(|group| after.open(group).1.last),
        [id(1, index); 2]
    );
}

#[test]
fn small_appends_wait_for_the_checkpoint_of_a_full_journal() {
    let (mut machine, index) = full_journal();
    assert!(machine.executor.deadline() > Some(machine.now.monotonic));
    assert_durable(&machine, index - 1);

    finish_file_work(&mut machine);
    machine.turn();
    assert_eq!(machine.world.rounds[0].journaled(), 2);

    machine.finish_sync();
    assert_durable(&machine, index);
}

#[test]
fn the_wait_for_a_checkpoint_ends_at_its_timeout_or_at_shutdown() {
    let (mut machine, index) = full_journal();
    while machine.executor.logs.unsynced.waits_for_journal() {
        machine.wait_for_deadline();
        settle(&mut machine);
    }
    assert_eq!(
        machine.now.monotonic,
        Monotonic::ZERO + limits::JOURNAL_WAIT_MAX
    );
    assert_durable(&machine, index);

    // Later appends do not wait for the same checkpoint.
    for group in [GROUP, OTHER] {
        machine.append_to_at(group, index + 1, 1);
    }
    machine.turn();
    assert!(!machine.executor.logs.unsynced.waits_for_journal());
    machine.finish_sync();
    assert_durable(&machine, index + 1);

    let (mut machine, index) = full_journal();
    machine.executor.shutdown(&mut machine.world).unwrap();
    assert_durable(&machine, index);
}

#[test]
fn votes_and_deletions_proceed_while_appends_wait_for_the_journal() {
    let (mut machine, _) = full_journal();
    let hard_state = HardState {
        term: Term(2),
        ..HardState::default()
    };
    machine.effects.push(Effect::SaveHardState {
        group: OTHER,
        hard_state,
    });
    machine.effects.push(Effect::Delete {
        group: GROUP,
        followed: Index(5),
    });
    machine.turn();
    assert!(matches!(
        machine.finish_sync()[..],
        [Event::HardStateDurable { group: OTHER, .. }]
    ));

    finish_file_work(&mut machine);
    machine.turn();
    assert!(machine.world.rounds[0].groups().eq([OTHER]));
}

#[test]
fn a_round_that_exceeds_the_rest_of_a_lap_is_split() {
    let (mut machine, _) = two_logs();
    for index in 3..23 {
        for group in [GROUP, OTHER] {
            machine.append_to_at(group, index, 1);
        }
    }

    for group in [GROUP, OTHER] {
        machine.turn();
        assert!(machine.world.rounds[0].groups().eq([group]));
        machine.finish_sync();
    }
    assert_durable(&machine, 22);
}
