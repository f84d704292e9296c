//! Runs a new version of a machine on the log and the snapshots of the old version.

use super::Report;
use super::failure::{Cause, FailureKind, Finding};
use super::history::Step;
use super::replica::{Factory, Place, Replica};
use crate::StateMachine;

pub(super) fn run<Old: StateMachine, New: StateMachine>(
    old: &Factory<Old>,
    new: &Factory<New>,
    steps: &[Step],
) -> Result<Report, Finding> {
    check_name(Old::NAME, New::NAME)?;

    let start = |number| Replica::start(new, number, Cause::IncompatibleVersion);
    let mut earliest = follow(start(0)?, steps).err();

    // The history has only the hashes of the snapshots, so a replica of the old version writes them again.
    let mut writer = Replica::start(old, 0, Cause::Nondeterminism)?;
    for (number, step) in steps.iter().enumerate() {
        // Once there is a finding, only an earlier one matters.
        let up_to = earliest
            .as_ref()
            .map_or(steps.len(), |finding| finding.number);
        if number >= up_to {
            break;
        }

        writer.advance(step)?;
        let snapshot = writer.check_state(step)?;

        let following = &steps[number..up_to.min(number + 1 + COMMANDS_AFTER_RESTORE)];
        let outcome = start(number)?
            .restore(&snapshot)
            .and_then(|replica| follow(replica, following));
        if let Err(finding) = outcome {
            let event = format!("the old version's snapshot at command {number}");
            earliest = Some(finding.after(&event));
        }
    }

    match earliest {
        Some(finding) => Err(finding),
        None => Ok(Report {
            commands: steps.len() - 1,
            restores: steps.len(),
            ..Report::default()
        }),
    }
}

fn check_name(old: &str, new: &str) -> Result<(), Finding> {
    if old != new {
        let place = Place {
            number: 0,
            cause: Cause::IncompatibleVersion,
        };
        let detail = format!("the machine's name has changed from {old} to {new}");
        return Err(place.finding(FailureKind::Error, detail));
    }

    Ok(())
}

/// Compares the answers and replies of a replica that has the state of the first of `steps`.
fn follow<M: StateMachine>(mut replica: Replica<M>, steps: &[Step]) -> Result<(), Finding> {
    replica.check_answer(&steps[0])?;

    for step in &steps[1..] {
        replica.advance(step)?;
        replica.check_answer(step)?;
    }

    Ok(())
}

/// The number of commands that a restored replica applies. The bound keeps the test's time linear, and loses little: a
/// field that `restore` drops is also dropped from the snapshot just before the command that needs it.
const COMMANDS_AFTER_RESTORE: usize = 64;
