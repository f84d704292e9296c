//! Tests of sync rounds that overlap on a slow disk.

use super::journal::{OTHER, two_logs};
use super::*;

/// Returns a broker whose rounds may overlap. Both logs have two durable entries.
fn overlapping() -> Machine {
    let (mut machine, _) = two_logs();
    machine.world.next_overlap = Some(Monotonic::ZERO);
    machine
}

/// Appends an entry, and returns the journal round that this starts. Its records are written, but not fsynced.
fn start_round(machine: &mut Machine, index: u64) -> SyncRound<SimDisk> {
    machine.append_to_at(GROUP, index, 1);
    machine.turn();

    let round = machine.world.rounds.pop().expect("a round starts");
    assert_eq!((round.journaled(), round.files()), (1, 1));
    round.write_journal();
    round
}

/// Passes a round's result to the executor, and returns the last index of each report of durable entries.
fn report(machine: &mut Machine, round: SyncRound<SimDisk>, result: &io::Result<()>) -> Vec<u64> {
    let mut answers = Vec::new();
    machine
        .executor
        .sync_done(round, result, &mut machine.world, &mut answers);

    let last_index = |answer| match answer {
        Event::LogDurable { last, .. } => Some(last.index.0),
        _ => None,
    };
    answers.into_iter().filter_map(last_index).collect()
}

fn finish(machine: &mut Machine, round: SyncRound<SimDisk>) -> Vec<u64> {
    let result = round.run();
    report(machine, round, &result)
}

#[test]
fn a_journal_round_counts_only_after_all_earlier_ones() {
    let mut machine = overlapping();
    let [first, second, third] = [3, 4, 5].map(|index| start_round(&mut machine, index));

    assert!(finish(&mut machine, second).is_empty());
    assert_eq!(finish(&mut machine, first), [3, 4]);
    assert_eq!(finish(&mut machine, third), [5]);

    let mut after = Machine::on_shard(machine.disk.durable(), 0);
    assert_eq!(after.open(GROUP).1.last, id(1, 5));
}

#[test]
fn a_later_success_confirms_nothing_if_an_earlier_round_fails() {
    let mut machine = overlapping();
    let [first, second] = [3, 4].map(|index| start_round(&mut machine, index));

    assert!(finish(&mut machine, second).is_empty());
    assert!(report(&mut machine, first, &Err(io::Error::other("EIO"))).is_empty());
    assert_eq!(machine.world.syncs_failed, 1);
}

#[test]
fn each_running_fsync_has_its_own_open_and_their_number_is_bounded() {
    let mut machine = overlapping();
    let first = start_round(&mut machine, 3);
    let opens = machine.disk.counters().opens;

    let later = [4, 5, 6, 7, 8].map(|index| start_round(&mut machine, index));
    assert_eq!(machine.disk.counters().opens - opens, later.len() as u64);

    machine.append_to_at(GROUP, 9, 1);
    machine.turn();
    assert!(machine.world.rounds.is_empty());

    assert_eq!(finish(&mut machine, first), [3]);
    machine.turn();
    assert_eq!(machine.world.rounds.len(), 1);
    assert_eq!(machine.disk.counters().opens - opens, later.len() as u64);
}

#[test]
fn a_round_waits_for_the_previous_write_and_for_its_time() {
    let mut machine = overlapping();
    machine.append_to_at(GROUP, 3, 1);
    machine.turn();
    machine.append_to_at(GROUP, 4, 1);
    machine.turn();
    assert_eq!(machine.world.rounds.len(), 1);

    let at = machine.now.monotonic + Duration::from_millis(2);
    machine.world.rounds[0].write_journal();
    machine.world.next_overlap = Some(at);
    machine.turn();
    assert_eq!(machine.world.rounds.len(), 1);
    assert_eq!(machine.executor.deadline(), Some(at));

    machine.wait_for_deadline();
    machine.turn();
    assert_eq!(machine.world.rounds.len(), 2);
}

#[test]
fn a_power_cut_between_overlapping_writes_is_never_taken_for_corruption() {
    let mut machine = overlapping();
    let first = start_round(&mut machine, 3);
    assert_eq!(finish(&mut machine, first), [3]);
    let _running = [4, 5, 6, 7, 8, 9].map(|index| start_round(&mut machine, index));

    let mut torn = 0;
    for seed in 0..300 {
        let shard = Path::new("/data/shard-0");
        let disk = machine.disk.crash(seed);
        let replayed =
            raftline_storage::journal::replay(&disk, Path::new("/data"), shard, Incarnation(1));
        let replayed = replayed.unwrap();
        assert!(!replayed.was_damaged, "seed {seed}");
        torn += usize::from(replayed.is_torn);

        let last = Machine::on_shard(disk, 0).open(GROUP).1.last;
        assert!(last.index >= Index(3), "seed {seed}");
    }
    assert!(torn > 0);
}

#[test]
fn a_small_append_does_not_wait_for_the_fsync_of_another_log() {
    let mut machine = overlapping();
    let next = (Index(3), Offset(2));
    machine.order(OTHER, next, 1, &[2000]);
    machine.append_to_at(GROUP, 3, 1);
    machine.turn();

    let [small, large] = <[_; 2]>::try_from(std::mem::take(&mut machine.world.rounds))
        .unwrap_or_else(|rounds| panic!("{} rounds", rounds.len()));
    assert_eq!((small.journaled(), large.journaled()), (1, 0));
    assert_eq!(finish(&mut machine, small), [3]);

    // The other log's next append waits, because only one thread may fsync its file.
    machine.order(OTHER, (Index(4), Offset(2002)), 1, &[1]);
    let next_small = start_round(&mut machine, 4);
    assert_eq!(finish(&mut machine, next_small), [4]);

    assert_eq!(finish(&mut machine, large), [3]);
    machine.turn();
    assert!(machine.world.rounds[0].groups().eq([OTHER]));
}

#[test]
fn a_vote_is_fsynced_alone_and_before_the_entries_that_follow_it() {
    let mut machine = overlapping();
    let first = start_round(&mut machine, 3);

    let hard_state = HardState {
        term: Term(2),
        ..HardState::default()
    };
    machine.effects.push(Effect::SaveHardState {
        group: GROUP,
        hard_state,
    });
    machine.append_to_at(GROUP, 4, 2);
    machine.turn();
    assert!(machine.world.rounds.is_empty());

    finish(&mut machine, first);
    machine.turn();
    machine.world.rounds[0].write_journal();
    machine.append_to_at(GROUP, 5, 2);
    machine.turn();
    assert_eq!(machine.world.rounds.len(), 1);
    assert_eq!(machine.world.rounds[0].files(), 2);
}

#[test]
fn a_checkpoint_waits_for_the_writes_of_its_lap_but_not_for_later_ones() {
    let mut machine = overlapping();
    machine.world.removes_elsewhere = true;
    let [first, second] = [3, 4].map(|index| start_round(&mut machine, index));

    machine.executor.journal.end_lap();
    finish(&mut machine, first);
    let _third = start_round(&mut machine, 5);
    assert!(machine.world.removals.is_empty());

    finish(&mut machine, second);
    machine.turn();
    assert_eq!(machine.world.removals.len(), 1);
}
