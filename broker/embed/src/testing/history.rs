//! Generates the commands, and records the results of a first replica that never crashes.

use super::failure::{Cause, Finding};
use super::replica::Replica;
use super::{MachineTest, Random};
use crate::{Codec, EntryInfo, StateMachine};
use std::fmt::Debug;
use std::hash::{DefaultHasher, Hasher};
use std::time::{Duration, UNIX_EPOCH};

#[derive(Default)]
pub(super) struct History {
    /// The initial state, and then one step per command.
    pub steps: Vec<Step>,
    /// The `Debug` text of each command.
    pub descriptions: Vec<String>,
}

/// A command and the state after it.
pub(super) struct Step {
    pub command: Option<(EntryInfo, Exchange)>,
    pub query: Option<Exchange>,
    pub snapshot_hash: u64,
}

/// An encoded command or query, with its encoded result.
pub(super) struct Exchange {
    pub request: Vec<u8>,
    pub result: Vec<u8>,
}

impl History {
    /// Records steps until the test has enough, or until the machine fails.
    pub fn record<M: StateMachine>(
        &mut self,
        test: &mut MachineTest<M>,
        random: &mut Random,
        mut generator: impl FnMut(&mut Random) -> M::Command,
    ) -> Result<(), Finding>
    where
        M::Command: Debug,
    {
        let mut replica = Replica::start(&test.factory, 0, Cause::Bug)?;
        let mut entry = EntryInfo::new(1, 0, UNIX_EPOCH + START_TIME);

        for number in 0..=test.commands {
            let mut command = None;
            if number > 0 {
                let generated = generator(random);
                self.descriptions.push(format!("{generated:?}"));
                entry = next_entry(entry, random);

                replica.place.number = number;
                let request = replica
                    .place
                    .call("encoding the command", || generated.encode())?;
                let result = replica.apply(entry, &request)?;
                command = Some((entry, Exchange { request, result }));
            }

            let mut query = None;
            if let Some(queries) = &mut test.queries {
                let generated = queries(random);
                let request = replica
                    .place
                    .call("encoding a query", || generated.encode())?;
                let result = replica.query(&request)?;
                query = Some(Exchange { request, result });
            }

            let snapshot = replica.freeze()?;
            let step = Step {
                command,
                query,
                snapshot_hash: hash(&replica.place.write(snapshot)?),
            };

            // The query came before the snapshot's commit, which must not have changed its answer.
            if test.factory.commit.is_some() {
                replica.check_answer(&step).map_err(|finding| Finding {
                    cause: Cause::CommitDependence,
                    ..finding
                })?;
            }

            self.steps.push(step);
        }

        Ok(())
    }
}

pub(super) fn hash(bytes: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(bytes);
    hasher.finish()
}

/// Advances as a real log does: offsets have gaps, and a new leader's clock may be behind.
fn next_entry(mut entry: EntryInfo, random: &mut Random) -> EntryInfo {
    entry.offset += 1 + random.below(3);
    entry.time += Duration::from_millis(random.below(1000));

    if random.one_in(50) {
        entry.term += 1;
        entry.time -= Duration::from_millis(random.below(5000));
    }

    entry
}

/// The simulated wall clock before the first command, since the Unix epoch.
const START_TIME: Duration = Duration::from_secs(1_700_000_000);
