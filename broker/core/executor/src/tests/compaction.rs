//! Tests of the compaction queues, and of the cost of logs that compaction has shrunk.

use super::*;
use raftline_shard::types::{CompactionRule, ShipOrder};

const REMOVED: u64 = 20_000;

fn compact(machine: &mut Machine, group: GroupId, through: u64, is_internal: bool) {
    machine.effects.push(Effect::Compact {
        group,
        rule: CompactionRule {
            through: Index(through),
            tombstones_before: Offset::ZERO,
        },
        aborted: Box::default(),
        is_internal,
    });
}

/// Runs turns and fsyncs until the executor is idle, and returns the answers.
fn settle(machine: &mut Machine) -> Vec<Event<Payload>> {
    let mut answers = Vec::new();
    for _ in 0..10 {
        answers.extend(machine.turn());
        if !machine.world.rounds.is_empty() {
            answers.extend(machine.finish_sync());
        }
    }
    answers
}

/// Runs the job that started last, and returns the groups whose compaction has ended.
fn run_last_job(machine: &mut Machine) -> Vec<GroupId> {
    let done = machine.world.compactions.pop().expect("a job").run(0);
    let mut answers = Vec::new();
    machine
        .executor
        .compaction_done(done, &mut machine.world, &mut answers);
    answers.extend(settle(machine));

    let compacted_group = |answer| match answer {
        Event::Compacted { group, .. } => Some(group),
        _ => None,
    };
    answers.into_iter().filter_map(compacted_group).collect()
}

/// Appends [`REMOVED`] empty entries to the open log of [`GROUP`], and fsyncs them.
fn append_no_ops(machine: &mut Machine) {
    for index in 1..=REMOVED {
        machine.effects.push(Effect::Append {
            entry: EntryInfo::new(GROUP, id(1, index), Offset::ZERO, EntryBody::NoOp),
            payload: None,
        });
    }
    settle(machine);
}

/// Returns a stopped machine whose log is one gap of [`REMOVED`] entries, with `commit` as its saved commit index.
fn with_one_gap(commit: u64) -> Machine {
    let mut machine = Machine::new();
    machine.open(GROUP);
    append_no_ops(&mut machine);

    compact(&mut machine, GROUP, REMOVED, false);
    settle(&mut machine);
    assert_eq!(run_last_job(&mut machine), [GROUP]);

    machine.effects.push(Effect::NoteCommit {
        group: GROUP,
        commit: Index(commit),
    });
    settle(&mut machine);
    machine.executor.shutdown(&mut machine.world).unwrap();
    machine
}

/// The stored commit index can lag, or be lost with the state file.
#[test]
fn a_start_replays_only_the_ends_of_a_gap() {
    for commit in [REMOVED, REMOVED - 2, 0] {
        let (entries, recovered) = with_one_gap(commit).after_kill().open(GROUP);
        let indexes: Vec<u64> = entries
            .iter()
            .map(|entry| entry.header.id.index.0)
            .collect();

        assert!(indexes == [1, REMOVED], "{} entries", indexes.len());
        assert_eq!(recovered.last, id(1, REMOVED));
        assert_eq!(recovered.commit_hint, Index(REMOVED));
    }
}

#[test]
fn a_small_file_is_shipped_to_a_follower_that_lacks_a_long_gap() {
    let mut machine = with_one_gap(REMOVED).after_kill();
    machine.open(GROUP);

    for (from, is_shipped) in [(1, true), (REMOVED / 2, true), (REMOVED - 10, false)] {
        machine.effects.push(Effect::Ship {
            group: GROUP,
            peer: PEER,
            order: ShipOrder::List {
                committed: Index(REMOVED),
                from: Index(from),
            },
        });
        let answers = machine.turn();
        let [Event::Sealed { found, .. }] = &answers[..] else {
            panic!("{answers:?}");
        };

        assert_eq!(found.is_some(), is_shipped, "from {from}");
        if let Some((range, segments)) = found {
            assert_eq!(range.last, id(1, REMOVED));
            assert!(segments.iter().all(|segment| segment.bytes < 1000));
        }
    }
}

#[test]
fn a_short_log_opens_before_a_long_one_that_began_first() {
    let short = GroupId(9);
    let mut machine = Machine::new();
    machine.open(GROUP);
    machine.open(short);
    machine.append_to(short, 1, &[1]);
    append_no_ops(&mut machine);

    let mut machine = machine.after_kill();
    machine
        .effects
        .extend([GROUP, short].map(world::open_effect));
    let opened_group = |answer| match answer {
        Event::Opened { group, .. } => Some(group),
        _ => None,
    };
    let opened: Vec<GroupId> = settle(&mut machine)
        .into_iter()
        .filter_map(opened_group)
        .collect();

    assert_eq!(opened, [short, GROUP]);
}

#[test]
fn an_internal_topic_does_not_wait_for_other_compactions() {
    let [running, waiting, internal] = [GroupId(7), GroupId(8), GroupId(9)];
    let mut machine = Machine::new();
    for group in [running, waiting, internal] {
        machine.open(group);
    }
    for group in [running, waiting, internal] {
        machine.append_to(group, 1, &[1]);
    }
    settle(&mut machine);

    for group in [running, waiting, internal] {
        compact(&mut machine, group, 1, group == internal);
    }
    settle(&mut machine);
    assert_eq!(machine.world.compactions.len(), 2);

    for group in [internal, running, waiting] {
        assert_eq!(run_last_job(&mut machine), [group]);
    }
}
