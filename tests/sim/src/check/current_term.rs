//! Checks that a leader commits by counting replicas only for entries of its own term. Older entries are committed
//! indirectly, so a newly committed range always ends with an entry of the leader's term.
//!
//! A violation of this rule loses a committed entry only if three elections follow in a particular order. The
//! `leader_complete` checker would detect that loss, but this checker detects the violation immediately.

use super::{Check, Ledger};
use crate::facts::Fact;

#[derive(Debug)]
pub(super) struct CurrentTerm;

impl Check for CurrentTerm {
    fn name(&self) -> &'static str {
        "a leader commits by entries of its own term"
    }

    fn observe(&mut self, fact: &Fact<'_>, _: &Ledger) -> Result<(), String> {
        let Fact::FirstCommitted {
            group,
            term,
            is_commit_index: true,
            entries,
            ..
        } = fact
        else {
            return Ok(());
        };

        match entries.last().map(|entry| entry.id()) {
            Some(last) if last.term != *term => Err(format!(
                "the leader of group {group} in term {term} committed {last} by counting its replicas"
            )),
            Some(_) | None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;

    #[test]
    fn an_older_terms_entry_commits_only_together_with_a_current_one() {
        must_pass(
            CurrentTerm,
            &[first_committed(
                4,
                &[no_op(2, 1, 0), no_op(2, 2, 0), no_op(4, 3, 0)],
            )],
        );

        must_fail(
            CurrentTerm,
            &[first_committed(4, &[no_op(2, 1, 0), no_op(2, 2, 0)])],
            "committed 2.2 by counting",
        );
    }
}
