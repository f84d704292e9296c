//! Checks Raft's Election Safety: at most one leader per group and term. A restarted node counts as a different leader,
//! so it needs a new term to lead again.

use std::collections::BTreeMap;

use raftline_proto::ids::{GroupId, Term};

use super::{Check, Ledger};
use crate::facts::{Fact, Life};

#[derive(Debug, Default)]
pub(super) struct ElectionSafety {
    leaders: BTreeMap<(GroupId, Term), Life>,
}

impl Check for ElectionSafety {
    fn name(&self) -> &'static str {
        "election safety"
    }

    fn observe(&mut self, fact: &Fact<'_>, _: &Ledger) -> Result<(), String> {
        let Fact::Elected {
            life, group, term, ..
        } = fact
        else {
            return Ok(());
        };

        let known = *self.leaders.entry((*group, *term)).or_insert(*life);
        if known == *life {
            return Ok(());
        }

        Err(format!(
            "group {group} has two leaders in term {term}: {known} and {life}"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;

    #[test]
    fn rejects_two_leaders_in_one_term() {
        must_fail(
            ElectionSafety::default(),
            &[elected(1, 3, &[]), elected(2, 3, &[])],
            "two leaders in term 3",
        );
    }

    #[test]
    fn rejects_a_restarted_node_that_leads_in_the_same_term() {
        let again = Fact::Elected {
            life: Life {
                start: 1,
                ..life(1)
            },
            group: GROUP,
            term: Term(3),
            log: &[],
            log_start: id(0, 0),
            memberships: &*THREE_VOTERS,
        };

        must_fail(
            ElectionSafety::default(),
            &[elected(1, 3, &[]), again],
            "two leaders",
        );
    }

    #[test]
    fn accepts_one_leader_per_term() {
        must_pass(
            ElectionSafety::default(),
            &[elected(1, 3, &[]), elected(2, 4, &[]), elected(1, 5, &[])],
        );
    }
}
