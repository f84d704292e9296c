//! Runs the kit on a correct machine, and on one machine for each common mistake.

mod persistent;
mod upgrades;

use super::{Cause, Failure, FailureKind, MachineTest, Random, Report};
use crate::{Codec, EntryInfo, Snapshot, StateMachine};
use std::collections::HashMap;
use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::UNIX_EPOCH;

#[derive(Clone, Copy, Default, PartialEq)]
enum Mistake {
    #[default]
    None,
    Clock,
    OmittedField,
    HashOrder,
    LiveView,
    Panic,
}

/// A sum whose mistake shows at the command [`TRIGGER`].
#[derive(Default)]
struct Sum {
    mistake: Mistake,
    total: u64,
    bonus: Arc<AtomicU64>,
}

const TRIGGER: u64 = 70;

impl StateMachine for Sum {
    const NAME: &'static str = "sum";

    type Command = u64;
    type Reply = u64;
    type Query = ();
    type Answer = u64;

    fn apply(&mut self, entry: EntryInfo, amount: u64) -> u64 {
        self.total += amount + self.bonus.load(Relaxed);

        if amount == TRIGGER {
            let bonus = match self.mistake {
                Mistake::Clock => UNIX_EPOCH.elapsed().unwrap().as_secs(),
                Mistake::HashOrder => {
                    let map: HashMap<u64, u64> = (0..1000).zip(0..).collect();
                    map.keys().zip(0_u64..).map(|(key, rank)| key * rank).sum()
                }
                Mistake::Panic => panic!("too much"),
                Mistake::None | Mistake::OmittedField | Mistake::LiveView => {
                    entry.time.duration_since(UNIX_EPOCH).unwrap().as_secs()
                }
            };
            self.bonus.store(bonus, Relaxed);
        }

        self.total
    }

    fn query(&self, (): ()) -> u64 {
        self.bonus.load(Relaxed)
    }

    fn snapshot(&self) -> io::Result<Snapshot> {
        let total = self.total;
        let bonus = self.bonus.clone();

        match self.mistake {
            Mistake::OmittedField => Snapshot::encode(&(total, 0_u64)),
            Mistake::LiveView => Ok(Snapshot::stream(move |writer| {
                writer.write_all(&(total, bonus.load(Relaxed)).encode()?)
            })),
            _ => Snapshot::encode(&(total, bonus.load(Relaxed))),
        }
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        let (total, bonus): (u64, u64) = Snapshot::decode(snapshot)?;
        self.total = total;
        self.bonus.store(bonus, Relaxed);

        Ok(())
    }
}

fn with_mistake(mistake: Mistake) -> MachineTest<Sum> {
    MachineTest::with(move |_| {
        Ok(Sum {
            mistake,
            ..Sum::default()
        })
    })
}

/// Runs the commands 10, 20, 30 and so on, so the seventh is the trigger.
fn run(test: MachineTest<Sum>) -> Result<Report, Failure> {
    let mut amount = 0;
    test.seed(3).run(|_| {
        amount += 10;
        amount
    })
}

fn verdict(test: MachineTest<Sum>) -> (usize, FailureKind, Cause) {
    let failure = run(test).unwrap_err();
    (failure.number, failure.kind, failure.cause)
}

#[test]
fn a_correct_machine_passes_through_crashes_and_restores() {
    let report = run(MachineTest::<Sum>::new().commands(400).queries(|_| ())).unwrap();

    assert_eq!(report.commands, 400);
    assert!(
        report.crashes > 5 && report.snapshots > 400 && report.restores > 401,
        "{report:?}"
    );
}

#[test]
fn a_clock_in_whole_seconds_is_caught() {
    assert_eq!(
        verdict(with_mistake(Mistake::Clock)),
        (7, FailureKind::SnapshotsDiffer, Cause::Nondeterminism)
    );
}

#[test]
fn the_order_of_a_hash_map_is_caught() {
    assert_eq!(
        verdict(with_mistake(Mistake::HashOrder)),
        (7, FailureKind::SnapshotsDiffer, Cause::Nondeterminism)
    );
}

#[test]
fn an_omitted_field_is_caught_as_soon_as_it_is_visible() {
    assert_eq!(
        verdict(with_mistake(Mistake::OmittedField)),
        (8, FailureKind::RepliesDiffer, Cause::IncompleteSnapshot)
    );
    assert_eq!(
        verdict(with_mistake(Mistake::OmittedField).queries(|_| ())),
        (7, FailureKind::AnswersDiffer, Cause::IncompleteSnapshot)
    );
}

#[test]
fn a_view_that_is_not_frozen_is_caught() {
    assert_eq!(
        verdict(with_mistake(Mistake::LiveView)),
        (7, FailureKind::SnapshotsDiffer, Cause::SnapshotNotFrozen)
    );
}

#[test]
fn a_panic_is_reported_with_its_command_and_seed() {
    let failure = run(with_mistake(Mistake::Panic)).unwrap_err();
    let text = format!("{failure:?}");

    assert_eq!(failure.kind, FailureKind::Panic);
    assert!(text.contains("at command 7 (seed 3): 70\n"), "{text}");
    assert!(text.contains("panicked: too much"), "{text}");
}

#[test]
fn a_failing_constructor_is_reported_before_the_first_command() {
    let test = MachineTest::with(|_| Err(io::Error::other("no disk")));
    assert_eq!(verdict(test), (0, FailureKind::Error, Cause::Bug));
}

#[test]
fn a_seed_keeps_its_values() {
    let mut random = Random::new(0);

    assert_eq!(random.number(), 0xe220_a839_7b1d_cdaf);
    assert_eq!(random.below(256), 0xf4);
}
