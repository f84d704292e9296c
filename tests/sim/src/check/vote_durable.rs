//! Checks that the term and vote are on stable storage before a vote request or grant is sent, as Raft requires. The
//! check reads the disk's durable state at the moment of sending.

use raftline_proto::ids::{HardState, NodeId, Term};
use raftline_raft::types::Message;

use super::{Check, Ledger};
use crate::facts::Fact;

#[derive(Debug)]
pub(super) struct VoteDurable;

impl Check for VoteDurable {
    fn name(&self) -> &'static str {
        "vote durable before it leaves"
    }

    fn observe(&mut self, fact: &Fact<'_>, _: &Ledger) -> Result<(), String> {
        let Fact::Sent {
            life,
            group,
            to,
            message,
            disk,
        } = fact
        else {
            return Ok(());
        };

        let vote = match message {
            Message::Vote { term, .. } => Some((*term, life.node)),
            Message::VoteReply {
                term,
                granted: true,
            } => Some((*term, *to)),
            _ => None,
        };

        match vote {
            Some((term, candidate)) if !holds(disk.hard_state, term, candidate) => Err(format!(
                "{life} spoke for node {candidate} in term {term} of group {group} while its disk says {:?}",
                disk.hard_state
            )),
            _ => Ok(()),
        }
    }
}

fn holds(on_disk: HardState, term: Term, candidate: NodeId) -> bool {
    on_disk
        == HardState {
            term,
            voted_for: Some(candidate),
            ..HardState::default()
        }
        || on_disk.term > term
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;
    use crate::facts::OnDisk;

    fn spoke<'a>(message: &'a Message, disk: &'a OnDisk) -> Fact<'a> {
        Fact::Sent {
            life: life(1),
            group: GROUP,
            to: NodeId(2),
            message,
            disk,
        }
    }

    fn disk(term: u64, voted_for: Option<u32>) -> OnDisk {
        let hard_state = HardState {
            term: Term(term),
            voted_for: voted_for.map(NodeId),
            ..HardState::default()
        };
        OnDisk {
            hard_state,
            last: id(0, 0),
        }
    }

    #[test]
    fn rejects_a_grant_that_is_not_on_disk() {
        let grant = Message::VoteReply {
            term: Term(5),
            granted: true,
        };

        for bad in [disk(4, Some(2)), disk(5, None), disk(5, Some(3))] {
            must_fail(
                VoteDurable,
                &[spoke(&grant, &bad)],
                "spoke for node 2 in term 5",
            );
        }

        must_pass(VoteDurable, &[spoke(&grant, &disk(5, Some(2)))]);
    }

    #[test]
    fn rejects_a_request_before_the_candidates_own_vote_is_on_disk() {
        let request = Message::Vote {
            term: Term(5),
            last: id(1, 1),
            transfer: false,
        };
        must_fail(
            VoteDurable,
            &[spoke(&request, &disk(5, None))],
            "spoke for node 1 in term 5",
        );

        must_pass(VoteDurable, &[spoke(&request, &disk(5, Some(1)))]);
    }

    #[test]
    fn a_refusal_needs_no_durable_state() {
        let refusal = Message::VoteReply {
            term: Term(5),
            granted: false,
        };
        must_pass(VoteDurable, &[spoke(&refusal, &disk(0, None))]);
    }
}
