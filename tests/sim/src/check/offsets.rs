//! Checks that offsets start at 0 and have no gaps. In every log, each entry starts at the offset where the previous
//! one ends. Entries without records use no offset.

use std::collections::BTreeMap;

use raftline_proto::ids::{GroupId, Index, Offset};

use super::{Check, Ledger};
use crate::facts::{Digest, Fact};

#[derive(Debug, Default)]
pub(super) struct OffsetsDense {
    next: BTreeMap<GroupId, (Index, Offset)>,
}

impl Check for OffsetsDense {
    fn name(&self) -> &'static str {
        "offsets dense from 0"
    }

    fn observe(&mut self, fact: &Fact<'_>, _: &Ledger) -> Result<(), String> {
        match fact {
            Fact::FirstCommitted { group, entries, .. } => {
                let (_, next) = self.next.entry(*group).or_default();
                let mut expected = *next;
                for entry in *entries {
                    expected = follow(*group, entry, expected)?;
                }
                *next = expected;
                Ok(())
            }
            Fact::Final { group, log, .. } => {
                let mut expected = log
                    .first()
                    .map_or(Offset::ZERO, |entry| entry.header.base_offset);
                for entry in *log {
                    expected = follow(*group, entry, expected)?;
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

fn follow(group: GroupId, entry: &Digest, expected: Offset) -> Result<Offset, String> {
    if entry.header.base_offset != expected {
        return Err(format!(
            "entry {} of group {group} begins at offset {} where {expected} comes next",
            entry.id(),
            entry.header.base_offset
        ));
    }
    Ok(entry.header.next_offset())
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;

    #[test]
    fn rejects_a_log_that_does_not_start_at_zero() {
        must_fail(
            OffsetsDense::default(),
            &[first_committed(1, &[data(1, 1, 1, 1)])],
            "where 0 comes next",
        );
    }

    #[test]
    fn rejects_an_offset_gap_and_an_overlap() {
        let first = [no_op(1, 1, 0), data(1, 2, 0, 3)];
        for bad in [data(1, 3, 4, 1), data(1, 3, 2, 1), no_op(2, 3, 2)] {
            let entries = [bad];
            let history = [first_committed(1, &first), first_committed(1, &entries)];
            must_fail(OffsetsDense::default(), &history, "where 3 comes next");
        }
    }

    #[test]
    fn entries_without_records_use_no_offset() {
        let log = [
            no_op(1, 1, 0),
            data(1, 2, 0, 3),
            no_op(2, 3, 3),
            data(2, 4, 3, 1),
        ];
        must_pass(
            OffsetsDense::default(),
            &[first_committed(1, &log[..2]), first_committed(2, &log[2..])],
        );
    }
}
