//! Repeats the recorded commands on three replicas. They advance together, so the earliest difference is found first.
//!
//! One replica never crashes, one is restored after every command, and one crashes at random.

use super::failure::{Cause, Finding};
use super::history::Step;
use super::replica::{Factory, Replica};
use super::{Random, Report};
use crate::{Snapshot, StateMachine};

/// The replica that holds snapshots open over several commands, and replays its log after crashes.
struct CrashingReplica<M> {
    /// The unwritten snapshot, with its command's number. It must be dropped before the machine.
    frozen: Option<(usize, Snapshot)>,
    written: Option<(usize, Vec<u8>)>,
    replica: Replica<M>,
    random: Random,
}

pub(super) fn run<M: StateMachine>(
    factory: &Factory<M>,
    steps: &[Step],
    random: Random,
) -> Result<Report, Finding> {
    let mut report = Report::default();

    let start = || Replica::start(factory, 0, Cause::Nondeterminism);
    let mut steady = start()?;
    let mut restored = start()?;
    let mut crashing = CrashingReplica {
        frozen: None,
        written: None,
        replica: start()?,
        random,
    };

    for (number, step) in steps.iter().enumerate() {
        if let Some(previous) = steps[..number].last() {
            let frozen = steady.freeze()?;
            steady.advance(step)?;
            steady.commit_changes()?;
            steady.check_frozen(frozen, previous)?;
            report.commands += 1;
            report.snapshots += 1;
        }
        steady.check_state(step)?;

        let log = &steps[..=number];
        advance_and_restore(&mut restored, factory, step)
            .and_then(|()| crashing.advance(factory, log, &mut report))
            .map_err(|finding| nondeterminism(factory, log).unwrap_or(finding))?;
        report.restores += 1;
    }

    Ok(report)
}

fn advance_and_restore<M: StateMachine>(
    replica: &mut Replica<M>,
    factory: &Factory<M>,
    step: &Step,
) -> Result<(), Finding> {
    replica.advance(step)?;
    let snapshot = replica.check_state(step)?;

    *replica = restore(factory, replica.place.number, &snapshot)?;
    replica.check_state(step).map(drop)
}

/// Creates a replica from a snapshot of the first `number` commands.
fn restore<M: StateMachine>(
    factory: &Factory<M>,
    number: usize,
    snapshot: &[u8],
) -> Result<Replica<M>, Finding> {
    Replica::start(factory, number, Cause::IncompleteSnapshot)?.restore(snapshot)
}

/// Looks for a difference that needs no restore, before a snapshot is blamed. Two replicas of a nondeterministic machine
/// can agree by chance, for example on the order of a small `HashMap`.
fn nondeterminism<M: StateMachine>(factory: &Factory<M>, log: &[Step]) -> Option<Finding> {
    let replay = || -> Result<(), Finding> {
        let mut replica = Replica::start(factory, 0, Cause::Nondeterminism)?;
        for step in log {
            replica.advance(step)?;
            replica.check_state(step)?;
        }

        Ok(())
    };

    (0..REPLAYS).find_map(|_| replay().err())
}

impl<M: StateMachine> CrashingReplica<M> {
    /// Applies the last command of `log`, possibly after a crash.
    fn advance(
        &mut self,
        factory: &Factory<M>,
        log: &[Step],
        report: &mut Report,
    ) -> Result<(), Finding> {
        if self.random.one_in(20) {
            self.frozen = None;
            self.replica = match &self.written {
                Some((number, snapshot)) => restore(factory, *number, snapshot)?,
                None => Replica::start(factory, 0, Cause::Nondeterminism)?,
            };
            report.crashes += 1;
            report.restores += usize::from(self.written.is_some());
        }

        for step in &log[self.replica.place.number + 1..] {
            self.replica.advance(step)?;
        }

        // As on a node, a machine has at most one snapshot open at a time.
        let number = self.replica.place.number;
        if self.frozen.is_none() {
            self.replica.check_state(&log[number])?;
        }

        if self.random.one_in(8) {
            match self.frozen.take() {
                None => self.frozen = Some((number, self.replica.freeze()?)),
                Some((taken_at, snapshot)) => {
                    let bytes = self.replica.check_frozen(snapshot, &log[taken_at])?;
                    self.written = Some((taken_at, bytes));
                    report.snapshots += 1;
                }
            }
        }

        Ok(())
    }
}

/// The number of replays that must agree before a machine counts as deterministic.
const REPLAYS: usize = 24;
