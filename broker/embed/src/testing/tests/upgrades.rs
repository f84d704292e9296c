//! Runs the upgrade check on a compatible second version of [`Sum`], and on one version for each common mistake.

use super::{Sum, TRIGGER};
use crate::testing::{Cause, Failure, FailureKind, MachineTest, Report};
use crate::{Codec, EntryInfo, Snapshot, StateMachine};
use std::io::{self, Read};
use std::marker::PhantomData;
use std::time::UNIX_EPOCH;

#[derive(Clone, Copy, PartialEq)]
enum Mistake {
    None,
    ChangedCommand,
    ForgottenField,
    UnreadableSnapshot,
}

/// A version whose commands have the type `Amount`, and whose snapshots have another format.
struct NewSum<Amount> {
    mistake: Mistake,
    total: u64,
    bonus: u64,
    amount: PhantomData<Amount>,
}

impl<Amount: Codec + Into<u64> + Send + 'static> StateMachine for NewSum<Amount> {
    const NAME: &'static str = Sum::NAME;

    type Command = Amount;
    type Reply = u64;
    type Query = ();
    type Answer = u64;

    fn apply(&mut self, entry: EntryInfo, amount: Amount) -> u64 {
        let amount: u64 = amount.into();
        self.total += amount + self.bonus;

        if amount == TRIGGER && self.mistake != Mistake::ChangedCommand {
            self.bonus = entry.time.duration_since(UNIX_EPOCH).unwrap().as_secs();
        }

        self.total
    }

    fn query(&self, (): ()) -> u64 {
        self.bonus
    }

    fn snapshot(&self) -> io::Result<Snapshot> {
        Snapshot::encode(&(self.total, self.bonus, true))
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        if self.mistake == Mistake::UnreadableSnapshot {
            (self.total, self.bonus, _) = Snapshot::decode::<(u64, u64, bool)>(snapshot)?;
            return Ok(());
        }

        (self.total, self.bonus) = Snapshot::decode::<(u64, u64)>(snapshot)?;
        if self.mistake == Mistake::ForgottenField {
            self.bonus = 0;
        }

        Ok(())
    }
}

/// Runs the commands 10, 20, 30 and so on up to 1000, so the seventh is the trigger.
fn run<Amount>(test: MachineTest<Sum>, mistake: Mistake) -> Result<Report, Failure>
where
    Amount: Codec + Into<u64> + Send + 'static,
{
    let mut amount = 0;

    test.commands(100).run_upgrade::<NewSum<Amount>>(
        move |_| {
            Ok(NewSum {
                mistake,
                total: 0,
                bonus: 0,
                amount: PhantomData,
            })
        },
        |_| {
            amount += 10;
            amount
        },
    )
}

#[track_caller]
fn assert_caught(outcome: Result<Report, Failure>, number: usize, kind: FailureKind, text: &str) {
    let failure = outcome.unwrap_err();

    assert_eq!(
        (failure.number, failure.kind, failure.cause),
        (number, kind, Cause::IncompatibleVersion),
        "{failure}"
    );
    assert!(failure.to_string().contains(text), "{failure}");
}

#[test]
fn a_version_with_other_types_and_snapshots_passes() {
    let report = run::<u32>(MachineTest::new().queries(|_| ()), Mistake::None).unwrap();
    assert_eq!((report.commands, report.restores), (100, 101));
}

#[test]
fn a_changed_command_is_caught_as_soon_as_it_is_visible() {
    let outcome = run::<u64>(MachineTest::new(), Mistake::ChangedCommand);
    assert_caught(outcome, 8, FailureKind::RepliesDiffer, "the replies differ");

    let outcome = run::<u64>(MachineTest::new().queries(|_| ()), Mistake::ChangedCommand);
    assert_caught(outcome, 7, FailureKind::AnswersDiffer, "the answers differ");
}

#[test]
fn a_command_that_cannot_be_decoded_is_caught() {
    // 130 is the first amount whose encoding has two bytes.
    let outcome = run::<u8>(MachineTest::new(), Mistake::None);
    assert_caught(outcome, 13, FailureKind::Error, "decoding the command");
}

#[test]
fn a_field_that_is_not_restored_is_caught_with_its_snapshot() {
    let outcome = run::<u64>(MachineTest::new(), Mistake::ForgottenField);
    assert_caught(
        outcome,
        8,
        FailureKind::RepliesDiffer,
        "snapshot at command 7",
    );
}

#[test]
fn an_unreadable_snapshot_is_reported_before_a_later_command() {
    let outcome = run::<u8>(MachineTest::new(), Mistake::UnreadableSnapshot);
    assert_caught(outcome, 0, FailureKind::Error, "restoring a snapshot");
}
