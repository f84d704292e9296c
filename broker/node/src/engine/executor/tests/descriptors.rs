//! A process without a descriptor left: what would need one is refused and tried again. Only a sync of what was open can fail.

use super::*;
use crate::engine::payload::OutReply;

const OTHER: GroupId = GroupId(9);

/// Until every group has let go of its files.
fn rest(machine: &mut Machine) {
    while machine.executor.deadline().is_some() {
        machine.wait_for_deadline();
        machine.turn();
        if !machine.world.rounds.is_empty() {
            machine.finish_sync();
        }
    }
}

/// Logs of five entries whose files are closed.
fn three_at_rest() -> (Machine, [GroupId; 3]) {
    let mut machine = Machine::new();
    let groups = [GroupId(1), GroupId(2), GroupId(3)];
    for group in groups {
        machine.open(group);
        machine.append_to(group, 1, &[1; 5]);
        machine.turn();
        machine.finish_sync();
    }
    rest(&mut machine);
    (machine, groups)
}

#[test]
fn a_scrub_that_finds_nothing_wakes_no_log() {
    let (mut machine, groups) = three_at_rest();
    for group in groups {
        let end = raftline_storage::Suspect { group, sequence: 1, at: u64::MAX };
        machine.executor.examine(end, &mut machine.world, &mut Vec::new());
    }
    machine.turn();
    assert_eq!(machine.executor.deadline(), None);
}

#[test]
fn reads_are_refused_and_close_nothing() {
    let mut machine = Machine::new();
    machine.open(GROUP);
    machine.append(1, &[1; 20]);
    machine.turn();
    machine.finish_sync();
    rest(&mut machine);
    let mut fetch = |fail: bool| {
        machine.disk.set_descriptors_max(fail.then_some(0));
        machine.effects.push(world::read_effect(0, 20, 1, u64::MAX));
        machine.turn();
        machine.world.replies.pop().expect("an answer").1
    };
    assert!(matches!(fetch(true), OutReply::Shard(Reply::Fetched(Err(FetchError::Storage(_))))));
    assert!(matches!(fetch(false), OutReply::Fetched(_)));
    assert!(machine.world.failed.is_empty());
}

#[test]
fn appends_to_new_groups_are_refused_and_what_was_open_goes_on() {
    let mut machine = Machine::new();
    machine.open(GROUP);
    machine.open(OTHER);
    machine.append(1, &[1]);
    machine.turn();
    // The round has its descriptors already: that of the new directory, too.
    machine.disk.set_descriptors_max(Some(0));
    let answers = machine.finish_sync();
    assert!(matches!(answers[..], [Event::LogDurable { group: GROUP, .. }]), "{answers:?}");
    machine.append_to(OTHER, 1, &[1]);
    machine.append(1, &[1]);
    let answers = machine.turn();
    assert!(matches!(answers[..], [Event::AppendFailed { group: OTHER, .. }]), "{answers:?}");
    machine.finish_sync();
    assert_eq!(machine.executor.log(GROUP).unwrap().durable().index, Index(2));
    machine.disk.set_descriptors_max(None);
    machine.append_to(OTHER, 1, &[1]);
    machine.turn();
    machine.finish_sync();
    assert_eq!(machine.executor.log(OTHER).unwrap().durable().index, Index(1));
    assert_eq!((machine.world.syncs_failed, machine.world.failed.len()), (0, 0));
}

#[test]
fn votes_need_no_descriptor() {
    let mut machine = Machine::new();
    machine.open(GROUP);
    let vote = |term| HardState { term: Term(term), voted_for: Some(NodeId(2)), ..HardState::default() };
    machine.disk.set_descriptors_max(Some(0));
    // More than the state file takes before it is written anew.
    for term in 1..2000 {
        machine.effects.push(Effect::SaveHardState { group: GROUP, hard_state: vote(term) });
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
    assert!(answers.iter().any(|answer| matches!(answer, Event::Opened { .. })), "{answers:?}");
    assert!(after.world.failed.is_empty());
}

/// Simulator seed 1069: its files could be read once, and not again.
#[test]
fn a_log_that_cannot_be_replayed_for_want_of_a_descriptor_is_replayed_later() {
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
        assert!(answers.iter().any(|answer| matches!(answer, Event::Opened { .. })), "{more}: {answers:?}");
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
    machine.effects.push(Effect::Delete { group: GROUP, followed: Index(5) });
    machine.turn();
    machine.finish_sync();
    machine.turn();
    assert!(machine.world.deleted.is_empty() && machine.world.syncs_failed == 0);
    machine.disk.set_descriptors_max(None);
    machine.turn();
    assert_eq!(machine.world.deleted, [GROUP]);
}

/// The kernel tells a write-back error once for each descriptor, and the allocator's sync may be the one that hears it.
#[test]
fn a_failed_sync_of_the_allocator_stops_the_process() {
    let mut machine = Machine::new();
    machine.open(GROUP);
    machine.append(1, &[1; 40]);
    machine.turn();
    let (group, allocation) = machine.world.allocations.pop().expect("room is wanted");
    machine.disk.fail_next_sync();
    let result = allocation.run();
    assert!(result.is_err());
    machine.executor.allocated(group, allocation, result, &mut machine.world);
    assert_eq!(machine.world.syncs_failed, 1);
}

/// Simulator seed 3000226: the shard had given up what was to go.
#[test]
fn a_log_at_rest_is_cut_without_a_descriptor_left() {
    let mut machine = Machine::new();
    machine.open(GROUP);
    machine.append(1, &[1; 5]);
    machine.turn();
    machine.finish_sync();
    rest(&mut machine);
    machine.disk.set_descriptors_max(Some(machine.disk.descriptors()));
    machine.effects.push(Effect::Truncate { group: GROUP, from: Index(4) });
    machine.turn();
    assert_eq!(machine.executor.log(GROUP).expect("it goes on").last().index, Index(3));
    machine.disk.set_descriptors_max(None);
    machine.append_to_at(GROUP, 4, 2);
    machine.wait_for_deadline();
    machine.turn();
    machine.finish_sync();
    assert_eq!(machine.executor.log(GROUP).expect("it goes on").durable().index, Index(4));
    assert!(machine.world.failed.is_empty());
}

/// Simulator seed 1009649: the reserve had gone to the first, and there was nothing left to hold another.
#[test]
fn the_next_log_to_be_cut_gets_a_descriptor_of_those_that_can_wait() {
    let (mut machine, groups) = three_at_rest();
    machine.disk.set_descriptors_max(Some(machine.disk.descriptors()));
    for group in groups {
        machine.effects.push(Effect::Truncate { group, from: Index(4) });
        machine.turn();
        assert_eq!(machine.executor.log(group).expect("it goes on").last().index, Index(3));
    }
    assert!(machine.world.failed.is_empty());
}

/// What a cut opened to read is of no use to the next one, though the log waits for a sync.
#[test]
fn logs_are_cut_in_one_turn_without_a_descriptor_left() {
    for more in 0..8 {
        let (mut machine, groups) = three_at_rest();
        machine.disk.set_descriptors_max(Some(machine.disk.descriptors() + more));
        machine.effects.extend(groups.map(|group| Effect::Truncate { group, from: Index(4) }));
        machine.turn();
        assert!(machine.world.failed.is_empty(), "{more} left: {:?}", machine.world.failed);
        for group in groups {
            assert_eq!(machine.executor.log(group).expect("it goes on").last().index, Index(3));
        }
    }
}

/// A process that holds more logs than it has descriptors for keeps some for its connections, from its start on.
#[test]
fn logs_have_as_many_files_open_as_they_may() {
    const MANY: u64 = 40;
    let mut machine = Machine::new();
    for group in (0..MANY).map(GroupId) {
        machine.open(group);
        machine.append_to(group, 1, &[1]);
        machine.turn();
        machine.finish_sync();
    }
    let mut after = machine.after_kill();
    after.executor = after.executor.holding(24);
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
        assert_eq!(after.executor.log(group).unwrap().durable().index, Index(2), "group {group}");
    }
}
