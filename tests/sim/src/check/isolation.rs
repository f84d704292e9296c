//! Checks `read_committed` fetches against the committed log, on leaders and followers.
//!
//! - No batch is served at or above the last stable offset, and no replica reports a higher one.
//! - A client sees exactly the plain batches and those of committed transactions.
//! - At the end of the run, every replica has the same last stable offset as the committed log.
//!
//! The deleted records of an open transaction do not count, because a replica that never held them may not know it.

use raftline_proto::ids::{GroupId, Offset};
use raftline_proto::transactions::BatchRole;

use super::{Check, Ledger};
use crate::facts::transactions::FilteredBatch;
use crate::facts::{Fact, Life};

#[derive(Debug)]
pub(super) struct ReadIsolation;

impl Check for ReadIsolation {
    fn name(&self) -> &'static str {
        "read_committed sees only committed records"
    }

    fn observe(&mut self, fact: &Fact<'_>, ledger: &Ledger) -> Result<(), String> {
        match *fact {
            Fact::ReadCommitted {
                life,
                group,
                start_offset,
                last_stable_offset,
                batches,
            } => {
                let stable = ledger.stable_offset(group, start_offset);
                if last_stable_offset > stable {
                    return Err(format!(
                        "{life} reports the last stable offset {last_stable_offset} of group {group}; it is {stable}"
                    ));
                }
                batches
                    .iter()
                    .try_for_each(|batch| check_batch(life, group, *batch, stable, ledger))
            }
            Fact::FinalStable {
                life,
                group,
                last_stable_offset,
            } => {
                let stable = ledger.stable_offset(group, Offset::ZERO);
                if last_stable_offset != stable {
                    return Err(format!(
                        "{life} ends with the last stable offset {last_stable_offset} of group {group}; it is {stable}"
                    ));
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

fn check_batch(
    life: Life,
    group: GroupId,
    batch: FilteredBatch,
    stable: Offset,
    ledger: &Ledger,
) -> Result<(), String> {
    let offset = batch.base_offset;
    if offset >= stable {
        return Err(format!(
            "{life} served offset {offset} of group {group}, where the last stable offset is {stable}"
        ));
    }

    let is_marker = ledger
        .at_offset(group, offset)
        .is_some_and(|it| matches!(it.digest.role, BatchRole::Marker(_)));
    let is_hidden = is_marker || ledger.transactions(group).is_aborted(offset);

    match (batch.is_visible, is_hidden) {
        (true, true) => Err(format!(
            "a reader of {life} sees the aborted batch at offset {offset} of group {group}"
        )),
        (false, false) => Err(format!(
            "a reader of {life} skips the committed batch at offset {offset} of group {group}"
        )),
        (true, false) | (false, true) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;
    use crate::facts::Digest;
    use raftline_proto::transactions::Outcome::{Abort, Commit};

    /// Returns a log with an aborted batch at offset 0, a committed one at 2, an open one at 4, and a plain one at 5.
    fn log() -> [Digest; 6] {
        [
            transactional(1, 0),
            marker(2, Abort, 1),
            transactional(3, 1),
            marker(4, Commit, 2),
            transactional(5, 2),
            data(1, 6, 5, 1),
        ]
    }

    fn batch(offset: u64, is_visible: bool) -> FilteredBatch {
        FilteredBatch {
            base_offset: Offset(offset),
            is_visible,
        }
    }

    fn read(start: u64, stable: u64, batches: &[FilteredBatch]) -> Fact<'_> {
        let start_offset = Offset(start);
        let last_stable_offset = Offset(stable);
        Fact::ReadCommitted {
            life: life(2),
            group: GROUP,
            start_offset,
            last_stable_offset,
            batches,
        }
    }

    #[test]
    fn requires_exactly_the_committed_batches() {
        let log = log();
        let good = [
            batch(0, false),
            batch(1, false),
            batch(2, true),
            batch(3, false),
        ];

        must_pass(
            ReadIsolation,
            &[first_committed(1, &log), read(0, 4, &good)],
        );
        must_fail(
            ReadIsolation,
            &[first_committed(1, &log), read(0, 4, &[batch(0, true)])],
            "sees the aborted",
        );

        must_fail(
            ReadIsolation,
            &[first_committed(1, &log), read(0, 4, &[batch(2, false)])],
            "skips the committed",
        );
    }

    #[test]
    fn rejects_a_read_past_an_open_transaction_unless_its_records_are_deleted() {
        let log = log();
        let plain = [batch(5, true)];
        must_fail(
            ReadIsolation,
            &[first_committed(1, &log), read(0, 4, &plain)],
            "served offset 5",
        );
        must_fail(
            ReadIsolation,
            &[first_committed(1, &log), read(0, 6, &[])],
            "it is 4",
        );

        must_fail(
            ReadIsolation,
            &[first_committed(1, &log[..3]), read(0, 3, &[])],
            "it is 2",
        );

        must_pass(
            ReadIsolation,
            &[first_committed(1, &log), read(5, 6, &plain)],
        );
    }

    #[test]
    fn rejects_a_replica_that_ends_with_another_last_stable_offset() {
        let log = log();
        let ends = |offset| Fact::FinalStable {
            life: life(2),
            group: GROUP,
            last_stable_offset: Offset(offset),
        };
        must_pass(ReadIsolation, &[first_committed(1, &log[..4]), ends(4)]);

        must_fail(
            ReadIsolation,
            &[first_committed(1, &log[..4]), ends(2)],
            "it is 4",
        );
    }
}
