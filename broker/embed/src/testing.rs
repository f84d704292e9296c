//! A seeded test for your [`StateMachine`]. It needs no node, socket or async runtime.
//!
//! ```
//! use raftline_embed::StateMachine;
//! use raftline_embed::testing::MachineTest;
//!
//! fn check<Counter: StateMachine<Command = u64, Query = ()> + Default>() {
//!     MachineTest::<Counter>::new()
//!         .queries(|_| ())
//!         .run(|random| random.below(100))
//!         .unwrap();
//! }
//! ```

mod failure;
mod history;
mod random;
mod reopening;
mod replica;
#[cfg(test)]
mod tests;
mod trial;
mod upgrade;

pub use failure::{Cause, Failure, FailureKind};
pub use random::Random;

use crate::{PersistentMachine, ReplicaInfo, StateMachine};
use failure::Finding;
use history::{History, Step};
use replica::Factory;
use std::fmt::Debug;
use std::io;
use std::time::Duration;

/// A test that runs a machine on four replicas, through crashes, replays, snapshots and restores.
///
/// It compares replies, answers and snapshots after every command, so keep the state small. A field that is missing from
/// the snapshot is found once it affects one of those.
#[must_use = "a test does nothing until it is run"]
pub struct MachineTest<M: StateMachine> {
    factory: Factory<M>,
    seed: u64,
    commands: usize,
    queries: Option<Generator<M::Query>>,
    /// The further trial of a persistent machine.
    reopening: Option<Trial<M>>,
}

type Generator<T> = Box<dyn FnMut(&mut Random) -> T>;
type Trial<M> = fn(&Factory<M>, &[Step], Random, &mut Report) -> Result<(), Finding>;

/// The work that a successful test has done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Report {
    /// The number of generated commands.
    pub commands: usize,
    /// The number of crashes after which a replica replayed its log.
    pub crashes: usize,
    /// The number of snapshots that were written after later commands.
    pub snapshots: usize,
    /// The number of restored snapshots.
    pub restores: usize,
    /// The number of times that a persistent machine continued from its directory, after a drop or a crash.
    pub resumes: usize,
}

impl<M: StateMachine + Default> MachineTest<M> {
    /// Creates a test whose machines start as `M::default()`.
    pub fn new() -> Self {
        Self::with(|_| Ok(M::default()))
    }
}

impl<M: StateMachine + Default> Default for MachineTest<M> {
    fn default() -> Self {
        Self::new()
    }
}

impl<M: PersistentMachine> MachineTest<M> {
    /// Creates a test that also checks the contract of [`PersistentMachine`].
    ///
    /// A further replica commits at random points, and reopens its directory after drops and crashes. A crash is a copy
    /// of the directory between two calls. So the test finds neither a missing fsync nor a `commit` that is unsafe to
    /// interrupt, and the machine must not change its files in the background.
    pub fn persistent(constructor: impl Fn(&ReplicaInfo) -> io::Result<M> + 'static) -> Self {
        let mut test = Self::with(constructor);
        test.factory.commit = Some(M::commit);
        test.reopening = Some(reopening::run::<M>);

        test
    }
}

impl<M: StateMachine> MachineTest<M> {
    /// Creates a test whose machines come from `constructor`. Their directories are temporary.
    pub fn with(constructor: impl Fn(&ReplicaInfo) -> io::Result<M> + 'static) -> Self {
        Self {
            factory: Factory::new(constructor),
            seed: 0,
            commands: 500,
            queries: None,
            reopening: None,
        }
    }

    /// Sets the seed, which determines the commands, queries and crashes. The default is 0.
    pub fn seed(mut self, seed: u64) -> Self {
        self.seed = seed;
        self
    }

    /// Sets the number of commands. The default is 500.
    pub fn commands(mut self, count: usize) -> Self {
        self.commands = count;
        self
    }

    /// Also compares the answers to one generated query after each command.
    pub fn queries(mut self, generator: impl FnMut(&mut Random) -> M::Query + 'static) -> Self {
        self.queries = Some(Box::new(generator));
        self
    }

    /// Runs the test with the commands that `generator` returns. It pauses once for a second, so that a machine that
    /// reads the clock gets another time on the other replicas.
    ///
    /// # Errors
    /// Names the first command at which the replicas differ, or at which the machine fails or panics.
    pub fn run(self, generator: impl FnMut(&mut Random) -> M::Command) -> Result<Report, Failure>
    where
        M::Command: Debug,
    {
        let reopening = self.reopening;

        self.record_and_compare(generator, |factory, steps, random| {
            let mut report = trial::run(factory, steps, random.clone())?;
            if let Some(reopening) = reopening {
                reopening(factory, steps, random, &mut report)?;
            }

            Ok(report)
        })
    }

    /// Runs another version of the machine on this version's encoded commands, queries and snapshots.
    ///
    /// `New` replays the whole log. It also restores the snapshot after each command, and applies the next 64 commands.
    /// Its replies and answers must have the same bytes as this version's. Its own snapshots are not taken: to check
    /// that this version can read them, swap the two types.
    ///
    /// # Errors
    /// Names the first command at which a reply or an answer differs, or at which `New` cannot decode a command, a query
    /// or a snapshot.
    pub fn run_upgrade<New: StateMachine>(
        self,
        constructor: impl Fn(&ReplicaInfo) -> io::Result<New> + 'static,
        generator: impl FnMut(&mut Random) -> M::Command,
    ) -> Result<Report, Failure>
    where
        M::Command: Debug,
    {
        let new = Factory::new(constructor);
        self.record_and_compare(generator, |old, steps, _| upgrade::run(old, &new, steps))
    }

    /// Records the results of a first replica, and passes them to `compare` unless there are none.
    fn record_and_compare(
        mut self,
        generator: impl FnMut(&mut Random) -> M::Command,
        compare: impl FnOnce(&Factory<M>, &[Step], Random) -> Result<Report, Finding>,
    ) -> Result<Report, Failure>
    where
        M::Command: Debug,
    {
        let mut random = Random::new(self.seed);
        let mut history = History::default();
        let recorded = history.record(&mut self, &mut random, generator);

        std::thread::sleep(CLOCK_PAUSE);

        // If the first replica has failed, the others may still differ from it at an earlier command.
        let compared = if history.steps.is_empty() {
            Ok(Report::default())
        } else {
            compare(&self.factory, &history.steps, random)
        };

        compared
            .and_then(|report| recorded.map(|()| report))
            .map_err(|finding| Failure::new(self.seed, finding, &history.descriptions))
    }
}

/// The pause between the first replica and the others. It changes even a clock that is read in whole seconds.
const CLOCK_PAUSE: Duration = Duration::from_millis(1010);
