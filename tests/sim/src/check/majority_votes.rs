//! Checks that every leader received votes from a majority, counting its own vote, in the term that it leads. Raft's
//! Election Safety follows from this. The checker counts a vote when it is sent, so it cannot mistake a vote from
//! another term for a current one.

use std::collections::{BTreeMap, BTreeSet};

use raftline_proto::ids::{GroupId, Membership, NodeId, Term};
use raftline_raft::types::Message;

use super::{Check, Ledger};
use crate::facts::Fact;

#[derive(Debug, Default)]
pub(super) struct MajorityVotes {
    /// For each Raft group, term and candidate, the nodes that voted for that candidate.
    votes: BTreeMap<(GroupId, Term, NodeId), BTreeSet<NodeId>>,
}

impl Check for MajorityVotes {
    fn name(&self) -> &'static str {
        "leaders have a majority's votes"
    }

    fn observe(&mut self, fact: &Fact<'_>, _: &Ledger) -> Result<(), String> {
        match fact {
            Fact::Sent {
                life,
                group,
                to,
                message:
                    Message::VoteReply {
                        term,
                        granted: true,
                    },
                ..
            } => {
                self.votes
                    .entry((*group, *term, *to))
                    .or_default()
                    .insert(life.node);
                Ok(())
            }
            Fact::Elected {
                life,
                group,
                term,
                memberships,
                ..
            } => {
                let told = self.votes.get(&(*group, *term, life.node));
                let votes_for = |voter: NodeId| {
                    voter == life.node || told.is_some_and(|told| told.contains(&voter))
                };
                if memberships
                    .iter()
                    .any(|membership| membership.is_majority(votes_for))
                {
                    return Ok(());
                }

                let known = memberships.iter().flat_map(Membership::electors);
                let votes: BTreeSet<NodeId> = known.filter(|voter| votes_for(*voter)).collect();
                Err(format!(
                    "{life} leads group {group} in term {term} with the votes of {votes:?} only, of {memberships:?}"
                ))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;
    use crate::facts::OnDisk;

    fn told<'a>(node: u32, to: u32, message: &'a Message, disk: &'a OnDisk) -> Fact<'a> {
        Fact::Sent {
            life: life(node),
            group: GROUP,
            to: NodeId(to),
            message,
            disk,
        }
    }

    fn grant(term: u64) -> Message {
        Message::VoteReply {
            term: Term(term),
            granted: true,
        }
    }

    #[test]
    fn rejects_a_leader_without_a_majority() {
        must_fail(
            MajorityVotes::default(),
            &[elected(1, 3, &[])],
            "with the votes of {NodeId(1)} only",
        );

        let disk = OnDisk::default();
        let refusal = Message::VoteReply {
            term: Term(3),
            granted: false,
        };
        let refused = [
            told(2, 1, &refusal, &disk),
            told(3, 1, &refusal, &disk),
            elected(1, 3, &[]),
        ];

        must_fail(
            MajorityVotes::default(),
            &refused,
            "in term 3 with the votes",
        );
    }

    #[test]
    fn ignores_votes_in_other_terms_for_other_candidates_or_from_non_voters() {
        let disk = OnDisk::default();
        let older = grant(2);
        let current = grant(3);
        for vote in [
            told(2, 1, &older, &disk),
            told(2, 3, &current, &disk),
            told(4, 1, &current, &disk),
            told(1, 1, &current, &disk),
        ] {
            must_fail(
                MajorityVotes::default(),
                &[vote, elected(1, 3, &[])],
                "in term 3 with the votes",
            );
        }
    }

    #[test]
    fn accepts_a_leader_with_two_of_three_votes() {
        let disk = OnDisk::default();
        let current = grant(3);
        must_pass(
            MajorityVotes::default(),
            &[told(2, 1, &current, &disk), elected(1, 3, &[])],
        );
    }
}
