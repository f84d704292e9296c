//! Checks that a majority of the voters has an entry on stable storage at the moment it is committed. The check uses
//! the state that a power cut would leave on the simulated disks, not the nodes' claims.

use raftline_proto::ids::Membership;

use super::{Check, Ledger};
use crate::facts::Fact;

#[derive(Debug)]
pub(super) struct QuorumDurable;

impl Check for QuorumDurable {
    fn name(&self) -> &'static str {
        "committed means durable on a majority"
    }

    fn observe(&mut self, fact: &Fact<'_>, _: &Ledger) -> Result<(), String> {
        let Fact::FirstCommitted {
            group,
            term,
            entries,
            memberships,
            holders,
            ..
        } = fact
        else {
            return Ok(());
        };

        for (entry, held_by) in entries.iter().zip(holders.iter()) {
            let is_held =
                |membership: &Membership| membership.is_majority(|node| held_by.contains(&node));
            if !memberships.iter().any(is_held) {
                return Err(format!(
                    "entry {} of group {group} was committed in term {term} while durable on {held_by:?} only, of \
                     {memberships:?}",
                    entry.id()
                ));
            }
        }

        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;
    use crate::facts::Digest;
    use raftline_proto::ids::{NodeId, Term};

    fn with_holders<'a>(entries: &'a [Digest], holders: &'a [Vec<NodeId>]) -> Fact<'a> {
        let term = Term(1);
        let is_commit_index = true;
        Fact::FirstCommitted {
            group: GROUP,
            term,
            is_commit_index,
            entries,
            memberships: &*THREE_VOTERS,
            holders,
        }
    }

    #[test]
    fn rejects_a_commit_on_a_minority_of_disks() {
        let entries = [no_op(1, 1, 0), no_op(1, 2, 0)];
        let holders = [vec![NodeId(1), NodeId(2)], vec![NodeId(1)]];
        must_fail(
            QuorumDurable,
            &[with_holders(&entries, &holders)],
            "entry 1.2",
        );
    }

    #[test]
    fn a_learner_does_not_count_towards_the_majority() {
        let entries = [no_op(1, 1, 0)];
        let holders = [vec![NodeId(1), NodeId(9)]];
        must_fail(
            QuorumDurable,
            &[with_holders(&entries, &holders)],
            "entry 1.1",
        );
    }

    #[test]
    fn accepts_a_majority_without_the_leader() {
        let entries = [no_op(1, 1, 0)];
        let holders = [vec![NodeId(2), NodeId(3)]];
        must_pass(QuorumDurable, &[with_holders(&entries, &holders)]);
    }
}
