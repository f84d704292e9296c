//! Tests of a shard's state file, which holds Raft terms and votes, each log's fsynced position, and markers of which
//! of its own records are fsynced.

use super::*;

#[test]
fn hard_states_are_reported_durable_after_the_sync_and_survive_a_crash() {
    let mut machine = Machine::new();
    machine.open(GROUP);
    let hard_state = HardState {
        term: Term(4),
        voted_for: Some(NodeId(2)),
        ..HardState::default()
    };

    machine.effects.push(Effect::SaveHardState {
        group: GROUP,
        hard_state,
    });
    assert!(machine.turn().is_empty());

    let answers = machine.finish_sync();
    assert!(
        matches!(answers[..], [Event::HardStateDurable { group: GROUP, hard_state: saved }] if saved == hard_state),
        "{answers:?}"
    );

    let mut after = machine.after_power_cut(3);
    let (_, recovered) = after.open(GROUP);
    assert_eq!(recovered.hard_state, hard_state);
}

#[test]
fn vote_is_marked_as_fsynced_without_further_writes() {
    let mut machine = Machine::new();
    machine.open(GROUP);
    let hard_state = HardState {
        term: Term(4),
        voted_for: Some(NodeId(2)),
        ..HardState::default()
    };

    machine.effects.push(Effect::SaveHardState {
        group: GROUP,
        hard_state,
    });
    machine.turn();
    machine.finish_sync();
    assert!(machine.turn().is_empty());

    machine.wait_for_deadline();
    machine.turn();
    assert!(
        machine.finish_sync().is_empty(),
        "the marker record yields no event"
    );

    machine.turn();
    assert!(machine.world.rounds.is_empty(), "and no more than one");

    // Slot 0 is the header and slot 1 is the vote. Corruption there must not pass for a torn tail, which would be
    // dropped.
    let path = Path::new("/data/shard-0/state");
    machine.disk.damage(path, 64, &[0; 64]).unwrap();

    let opened = StateFile::open(machine.disk.crash(1), Path::new("/data/shard-0"), 0);
    assert!(
        matches!(opened, Err(StateError::Damaged { at: 64, .. })),
        "{:?}",
        opened.err()
    );
}

#[test]
fn vote_just_before_shutdown_is_marked_as_fsynced() {
    let mut machine = Machine::new();
    machine.open(GROUP);
    let hard_state = HardState {
        term: Term(4),
        voted_for: Some(NodeId(2)),
        ..HardState::default()
    };

    machine.effects.push(Effect::SaveHardState {
        group: GROUP,
        hard_state,
    });
    machine
        .executor
        .perform(&mut machine.effects, &mut machine.world, &mut Vec::new());
    machine.executor.shutdown(&mut machine.world).unwrap();
    machine
        .disk
        .damage(Path::new("/data/shard-0/state"), 64, &[0; 64])
        .unwrap();

    for seed in 0..20 {
        let opened = StateFile::open(machine.disk.crash(seed), Path::new("/data/shard-0"), 0);
        assert!(
            matches!(opened, Err(StateError::Damaged { at: 64, .. })),
            "seed {seed}: {:?}",
            opened.err()
        );
    }
}

#[test]
fn vote_waits_for_space_on_a_full_disk() {
    let mut machine = Machine::new();
    machine.open(GROUP);
    machine.disk.set_capacity(Some(0));

    let mut hard_state = HardState::default();
    // The first votes fit into the file's preallocated space.
    for term in 1..10_000 {
        hard_state = HardState {
            term: Term(term),
            voted_for: Some(NodeId(1)),
            ..HardState::default()
        };
        machine.effects.push(Effect::SaveHardState {
            group: GROUP,
            hard_state,
        });

        machine.turn();
        if machine.world.rounds.is_empty() {
            break;
        }

        machine.finish_sync();
    }

    assert!(machine.world.rounds.is_empty(), "the disk never was full");
    assert_eq!(machine.world.syncs_failed, 0);
    machine.disk.set_capacity(None);
    machine.wait_for_deadline();
    machine.turn();

    let answers = machine.finish_sync();
    assert!(
        matches!(answers[..], [Event::HardStateDurable { hard_state: saved, .. }] if saved == hard_state),
        "{answers:?}"
    );
}

#[test]
fn floors_are_flushed_after_the_lazy_interval() {
    let mut machine = Machine::new();
    machine.open(GROUP);
    machine.append(1, &[1]);
    machine.turn();
    machine.finish_sync();
    machine.turn();
    assert!(machine.world.rounds.is_empty(), "not for each sync");

    machine.wait_for_deadline();
    machine.turn();
    assert_eq!(machine.world.rounds.len(), 1);
    assert!(machine.finish_sync().is_empty());

    machine.turn();
    assert!(machine.world.rounds.is_empty());

    // The only remaining deadline is for closing idle files.
    assert!(machine.executor.deadline().is_some_and(|deadline| {
        deadline.since(machine.now.monotonic) > Duration::from_secs(10)
    }));

    // Corruption below the floor no longer counts as a torn tail.
    let path = Path::new("/data/groups/7/0000000000000001.segment");
    machine.disk.damage(path, 64 + 100, b"xx").unwrap();

    let mut after = machine.after_power_cut(1);
    after.effects.push(world::open_effect(GROUP));
    let answers = after.turn();
    assert!(
        matches!(&answers[..], [Event::Failed { group: GROUP, reason, .. }] if reason.contains("damaged")),
        "{answers:?}"
    );
    assert_eq!(after.world.failed.len(), 1);

    // Other groups still open.
    after.open(GroupId(9));
}

#[test]
fn the_membership_where_a_log_starts_survives() {
    for membership in [
        None,
        Some(Membership::of_voters(vec![NodeId(1), NodeId(4)])),
    ] {
        let mut machine = Machine::new();
        machine.open(GROUP);
        let start = LogStart {
            previous: id(2, 50),
            offset: Offset(60),
        };

        let kept = membership.clone().map(Box::new);
        machine.effects.push(Effect::Reset {
            group: GROUP,
            start,
            membership: kept,
        });
        machine.turn();
        machine.finish_sync();

        let mut after = machine.after_power_cut(3);
        let (_, recovered) = after.open(GROUP);
        assert_eq!(
            (recovered.start, recovered.start_membership),
            (start, membership)
        );
    }
}
