//! Checks that committed entries stay committed. A replica's commit index only grows, without gaps, and its log is
//! never truncated at or below that index. Every replica commits the same entries (Raft's State Machine Safety).

use std::collections::BTreeMap;

use raftline_proto::ids::{GroupId, Index};

use super::{Check, Ledger};
use crate::facts::{Fact, Life};

#[derive(Debug, Default)]
pub(super) struct CommitKept {
    commits: BTreeMap<(Life, GroupId), Index>,
}

impl Check for CommitKept {
    fn name(&self) -> &'static str {
        "committed stays committed"
    }

    fn observe(&mut self, fact: &Fact<'_>, ledger: &Ledger) -> Result<(), String> {
        match fact {
            Fact::Truncated {
                life,
                group,
                from,
                commit,
            } if from <= commit => Err(format!(
                "{life} cut group {group} at {from}, at or below its commit index {commit}"
            )),
            Fact::Reset { life, group, start } => {
                if ledger
                    .get(*group, start.index)
                    .is_none_or(|entry| entry.digest.id() != *start)
                {
                    return Err(format!(
                        "{life} began group {group} anew after {start}, which nobody has committed"
                    ));
                }

                let known = self.commits.entry((*life, *group)).or_default();
                if *known > start.index {
                    return Err(format!(
                        "{life} began group {group} anew after {start}; it had committed {known}"
                    ));
                }

                *known = start.index;
                Ok(())
            }
            // A reopened replica forgets its commit index, as after a restart.
            Fact::Left { node, group }
            | Fact::Reopened {
                life: Life { node, .. },
                group,
                ..
            } => {
                self.commits
                    .retain(|(life, known), _| (life.node, *known) != (*node, *group));
                Ok(())
            }
            Fact::Committed {
                life,
                group,
                entries,
                ..
            } => self.committed(*life, *group, entries, ledger),
            Fact::FirstCommitted { group, entries, .. } => {
                let expected = ledger.last(*group).next();
                match entries.first() {
                    Some(first) if first.id().index != expected => Err(format!(
                        "group {group} first committed {} where {expected} was to come next",
                        first.id()
                    )),
                    _ => Ok(()),
                }
            }
            _ => Ok(()),
        }
    }
}

impl CommitKept {
    fn committed(
        &mut self,
        life: Life,
        group: GroupId,
        entries: &[crate::facts::Digest],
        ledger: &Ledger,
    ) -> Result<(), String> {
        for entry in entries {
            let index = entry.id().index;
            if let Some(known) = self.commits.insert((life, group), index)
                && known.next() != index
            {
                return Err(format!(
                    "{life} committed index {index} of group {group} right after {known}"
                ));
            }

            match ledger.get(group, index) {
                None => {
                    return Err(format!(
                        "{life} takes {} of group {group} for committed, which no leader has committed",
                        entry.id()
                    ));
                }
                Some(first) if first.digest.id() != entry.id() => {
                    return Err(format!(
                        "{life} committed {} of group {group} where {} was committed first",
                        entry.id(),
                        first.digest.id()
                    ));
                }
                Some(_) => {}
            }
        }

        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;

    #[test]
    fn rejects_truncating_a_committed_entry() {
        let cut = |from| Fact::Truncated {
            life: life(1),
            group: GROUP,
            from: Index(from),
            commit: Index(4),
        };

        must_fail(
            CommitKept::default(),
            &[cut(5), cut(4)],
            "at or below its commit index 4",
        );
    }

    #[test]
    fn rejects_committing_a_different_or_uncommitted_entry() {
        let one = [no_op(1, 1, 0)];
        let other = [no_op(2, 1, 0)];
        must_fail(
            CommitKept::default(),
            &[first_committed(1, &one), committed(2, 2, &other)],
            "was committed first",
        );

        must_fail(
            CommitKept::default(),
            &[committed(2, 2, &one)],
            "no leader has committed",
        );
    }

    #[test]
    fn rejects_a_commit_index_that_falls_or_skips() {
        let log = [no_op(1, 1, 0), no_op(1, 2, 0), no_op(1, 3, 0)];
        let history = |next| {
            [
                first_committed(1, &log),
                committed(2, 1, &log[..2]),
                committed(2, 1, next),
            ]
        };
        must_fail(CommitKept::default(), &history(&log[1..2]), "right after 2");
        must_fail(
            CommitKept::default(),
            &[
                first_committed(1, &log),
                committed(2, 1, &log[..1]),
                committed(2, 1, &log[2..]),
            ],
            "right after 1",
        );

        must_pass(CommitKept::default(), &history(&log[2..]));
    }

    #[test]
    fn a_reset_must_start_at_a_committed_entry() {
        let log = [no_op(1, 1, 0), no_op(1, 2, 0), no_op(1, 3, 0)];
        let reset = |start| Fact::Reset {
            life: life(2),
            group: GROUP,
            start,
        };

        let before = first_committed(1, &log);
        must_fail(
            CommitKept::default(),
            &[before.clone(), reset(id(2, 2))],
            "nobody has committed",
        );

        let went_back = [before.clone(), committed(2, 1, &log), reset(id(1, 2))];
        must_fail(CommitKept::default(), &went_back, "it had committed 3");
        must_pass(
            CommitKept::default(),
            &[before, reset(id(1, 2)), committed(2, 1, &log[2..])],
        );
    }

    #[test]
    fn rejects_a_gap_between_first_commits() {
        let log = [no_op(1, 1, 0), no_op(1, 2, 0)];
        must_fail(
            CommitKept::default(),
            &[first_committed(1, &log[1..])],
            "was to come next",
        );
    }
}
