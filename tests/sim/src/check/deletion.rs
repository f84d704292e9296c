//! Checks that deleted records stay deleted. At the end of a run, every replica's log start offset must be at least the
//! offset of every acknowledged deletion.

use std::collections::BTreeMap;

use raftline_proto::ids::{GroupId, Offset};

use super::{Check, Ledger};
use crate::facts::Fact;

#[derive(Debug, Default)]
pub(super) struct DeletionPermanence {
    deleted: BTreeMap<GroupId, Offset>,
}

impl Check for DeletionPermanence {
    fn name(&self) -> &'static str {
        "deleted stays deleted"
    }

    fn observe(&mut self, fact: &Fact<'_>, ledger: &Ledger) -> Result<(), String> {
        match fact {
            Fact::Deleted {
                group,
                start_offset,
            } => {
                let committed = ledger.next_offset(*group);
                if *start_offset > committed {
                    return Err(format!(
                        "group {group} is said to begin at {start_offset}; committed is only up to {committed}"
                    ));
                }
                let known = self.deleted.entry(*group).or_default();
                *known = (*known).max(*start_offset);
                Ok(())
            }
            Fact::FinalStart {
                life,
                group,
                start_offset,
            } => {
                let deleted = self.deleted.get(group).copied().unwrap_or_default();
                if *start_offset < deleted {
                    return Err(format!(
                        "{life} ends with group {group} from offset {start_offset} on; all below {deleted} was deleted"
                    ));
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;

    fn deleted(offset: u64) -> Fact<'static> {
        Fact::Deleted {
            group: GROUP,
            start_offset: Offset(offset),
        }
    }

    fn last(offset: u64) -> Fact<'static> {
        Fact::FinalStart {
            life: life(1),
            group: GROUP,
            start_offset: Offset(offset),
        }
    }

    #[test]
    fn rejects_deleted_records_that_reappear() {
        let log = [data(1, 1, 0, 9)];
        let committed = first_committed(1, &log);
        let history = [committed.clone(), deleted(3), deleted(2), last(2)];
        must_fail(
            DeletionPermanence::default(),
            &history,
            "all below 3 was deleted",
        );

        must_pass(
            DeletionPermanence::default(),
            &[committed, deleted(3), last(3)],
        );
    }

    #[test]
    fn rejects_a_deletion_past_the_committed_end() {
        must_fail(
            DeletionPermanence::default(),
            &[deleted(1)],
            "committed is only up to 0",
        );
    }
}
