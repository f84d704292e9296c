//! Tests of which appends may wait in memory for their fsync.

use super::space_wait::{from_leader, produce};
use super::*;
use raftline_shard::types::{DiskSpace, Durability};
use raftline_storage::{TailBudget, TailLimits};

/// Returns a broker whose log holds one durable entry, and then appends another in a turn that handles `events`.
fn after_a_turn_with(events: Vec<Event<Payload>>) -> Machine {
    let mut machine = Machine::new();
    let limits = TailLimits {
        budget: TailBudget::new(1 << 20),
        log_bytes_max: 4096,
        direct_bytes_min: 4096,
    };
    machine.executor = machine.executor.with_tails(limits);
    machine.open(GROUP);

    let hard_state = HardState {
        term: Term(1),
        ..HardState::default()
    };
    machine.effects.push(Effect::SaveHardState {
        group: GROUP,
        hard_state,
    });

    machine.append(1, &[1]);
    machine.turn();
    machine.finish_sync();
    machine.admit(machine.now.monotonic, events, |_| true);
    machine.append(1, &[1]);
    machine.turn();
    machine
}

fn survives_a_kill(machine: &Machine) -> bool {
    machine.after_kill().open(GROUP).1.last == id(1, 2)
}

fn append(ack: AckWanted) -> Event<Payload> {
    from_leader(Message::Append {
        term: Term(1),
        previous: id(1, 1),
        commit: Index(1),
        ack,
        round: Round(0),
    })
}

#[test]
fn entries_wait_in_memory_until_their_fsync() {
    assert!(!survives_a_kill(&after_a_turn_with(vec![
        produce(1),
        append(AckWanted::Durable)
    ])));
    let mut machine = after_a_turn_with(vec![produce(1)]);
    machine.finish_sync();
    assert!(survives_a_kill(&machine));
}

#[test]
fn entries_with_memory_durability_survive_a_kill_before_their_fsync() {
    let Event::Produce {
        mut produce,
        payload,
    } = produce(1)
    else {
        unreachable!()
    };

    produce.durability = Durability::Memory;
    for event in [
        Event::Produce { produce, payload },
        append(AckWanted::Memory),
    ] {
        assert!(survives_a_kill(&after_a_turn_with(vec![event])));
    }
}

#[test]
fn entries_are_written_at_once_on_a_full_disk() {
    let low = Event::DiskSpace(DiskSpace::Low {
        free_bytes: 1,
        reserve_bytes: 2,
    });
    assert!(survives_a_kill(&after_a_turn_with(vec![low])));
}

#[test]
fn a_log_that_closes_writes_its_tail_or_stops_the_broker() {
    let mut machine = after_a_turn_with(Vec::new());
    machine.executor.logs.close(GROUP);
    assert!(survives_a_kill(&machine));

    let mut machine = after_a_turn_with(Vec::new());
    machine.disk.fail_next_write(0);
    machine.executor.logs.close(GROUP);
    machine.turn();
    assert!(machine.executor.rounds.has_failed());
}
