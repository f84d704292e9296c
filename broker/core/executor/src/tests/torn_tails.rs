//! Tests that a log counts as torn until its replica has caught up, however often the broker restarts.

use super::journal::{OTHER, appended_twice, two_logs};
use super::*;

/// Starts a broker whose journal lost the acknowledged second entry of [`OTHER`].
fn with_torn_journal() -> Machine {
    let disk = two_logs().0.disk.durable();
    disk.damage(Path::new("/data/shard-0/journal"), 8192 + 400, b"bad")
        .unwrap();

    Machine::on_shard(disk, 0)
}

/// Starts a broker whose segment lost the acknowledged second entry of [`GROUP`].
fn with_torn_segment() -> Machine {
    let machine = appended_twice(&[GROUP]).0;
    let end = machine.executor.log(GROUP).unwrap().durable_position();
    let disk = machine.disk.durable();
    let segment = Path::new("/data/groups/7/0000000000000001.segment");
    disk.damage(segment, end.0 - 16, b"bad").unwrap();

    Machine::on_shard(disk, 0)
}

fn after_restart(machine: &Machine) -> Machine {
    Machine::on_shard(machine.disk.durable(), 0)
}

fn is_marked(machine: &Machine) -> bool {
    let names = machine.disk.list(Path::new("/data/shard-0")).unwrap();
    names.contains(&"torn".to_owned())
}

#[test]
fn torn_journal_is_remembered_after_another_restart() {
    let mut second = after_restart(&with_torn_journal());

    let found = second.open(OTHER).1;
    assert_eq!((found.last, found.torn), (id(1, 1), true));
}

#[test]
fn torn_segment_is_remembered_after_an_append_and_another_restart() {
    let mut first = with_torn_segment();
    let found = first.open(GROUP).1;
    assert_eq!((found.last, found.torn), (id(1, 1), true));

    first.append_to_at(GROUP, 2, 1);
    first.turn();
    first.finish_sync();

    let found = after_restart(&first).open(GROUP).1;
    assert_eq!((found.last, found.torn), (id(1, 2), true));
}

#[test]
fn torn_log_is_remembered_when_the_same_process_opens_it_again() {
    let mut machine = with_torn_journal();
    machine.open(OTHER);

    assert!(machine.open(OTHER).1.torn);
}

#[test]
fn marker_stays_until_every_replica_has_caught_up_or_is_deleted() {
    let mut machine = with_torn_journal();
    machine.open(GROUP);
    machine.open(OTHER);

    machine.effects.push(Effect::CaughtUp { group: GROUP });
    machine.turn();
    assert!(is_marked(&machine));

    machine.effects.push(Effect::Delete {
        group: OTHER,
        followed: Index(5),
    });
    machine.turn();
    assert!(!is_marked(&machine));
    assert!(!machine.after_kill().open(GROUP).1.torn);
}
