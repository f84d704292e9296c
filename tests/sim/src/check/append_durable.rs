//! Checks that acknowledged appends are on disk. When a follower reports index n as durable in term T, its disk must
//! hold an entry at index n and a stored term of at least T. The entry and the term must survive any crash, unless a
//! leader has since replaced the entry.

use std::collections::BTreeMap;

use raftline_proto::ids::{EntryId, GroupId, HardState, Index, NodeId, Term};
use raftline_raft::types::{AppendResult, Message};

use super::{Check, Ledger};
use crate::facts::{Fact, Life, OnDisk};

#[derive(Debug, Default)]
pub(super) struct AppendDurable {
    claims: BTreeMap<(NodeId, GroupId), Claim>,
}

/// The highest term and index that a replica has reported as durable.
#[derive(Clone, Copy, Debug, Default)]
struct Claim {
    term: Term,
    durable: Index,
}

impl Check for AppendDurable {
    fn name(&self) -> &'static str {
        "acknowledged append is on disk"
    }

    fn observe(&mut self, fact: &Fact<'_>, _: &Ledger) -> Result<(), String> {
        match fact {
            Fact::Sent {
                life,
                group,
                message: Message::AppendReply { term, result, .. },
                disk,
                ..
            } => match result {
                AppendResult::Matched { durable, .. } => {
                    self.check_ack(*life, *group, *term, *durable, disk)
                }
                AppendResult::Rejected { .. } | AppendResult::Torn { .. } => Ok(()),
            },
            Fact::Truncated {
                life, group, from, ..
            } => {
                if let Some(claim) = self.claims.get_mut(&(life.node, *group)) {
                    claim.durable = claim.durable.min(from.previous().unwrap_or_default());
                }
                Ok(())
            }
            Fact::TailCorrupted { node, group, last } => {
                if let Some(claim) = self.claims.get_mut(&(*node, *group)) {
                    claim.durable = claim.durable.min(last.previous().unwrap_or_default());
                }
                Ok(())
            }
            Fact::TermForgotten { node, group } => {
                self.claims.entry((*node, *group)).or_default().term = Term::ZERO;
                Ok(())
            }
            Fact::Left { node, group } => {
                self.claims.remove(&(*node, *group));
                Ok(())
            }
            Fact::Reopened {
                life,
                group,
                last,
                hard_state,
            } => self.check_reopened(*life, *group, *last, *hard_state),
            _ => Ok(()),
        }
    }
}

impl AppendDurable {
    fn check_ack(
        &mut self,
        life: Life,
        group: GroupId,
        term: Term,
        durable: Index,
        disk: &OnDisk,
    ) -> Result<(), String> {
        if disk.last.index < durable || disk.hard_state.term < term {
            return Err(format!(
                "{life} acknowledged group {group} through {durable} in term {term}; its disk ends at {} and knows \
                 term {}",
                disk.last, disk.hard_state.term
            ));
        }

        let claim = self.claims.entry((life.node, group)).or_default();
        *claim = Claim {
            term: claim.term.max(term),
            durable: claim.durable.max(durable),
        };
        Ok(())
    }

    fn check_reopened(
        &self,
        life: Life,
        group: GroupId,
        last: EntryId,
        found: HardState,
    ) -> Result<(), String> {
        let claim = self
            .claims
            .get(&(life.node, group))
            .copied()
            .unwrap_or_default();
        if last.index < claim.durable || found.term < claim.term {
            return Err(format!(
                "{life} came back with group {group} through {last} in term {}, having acknowledged {} in term {}",
                found.term, claim.durable, claim.term
            ));
        }

        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;
    use raftline_raft::types::Round;

    fn reply(term: u64, durable: u64) -> Message {
        let result = AppendResult::Matched {
            durable: Index(durable),
            received: Index(durable),
            commit: Index(0),
            joining: false,
        };

        Message::AppendReply {
            term: Term(term),
            result,
            round: Round(0),
        }
    }

    fn check_ack<'a>(message: &'a Message, disk: &'a OnDisk) -> Fact<'a> {
        Fact::Sent {
            life: life(1),
            group: GROUP,
            to: NodeId(2),
            message,
            disk,
        }
    }

    fn disk(term: u64, last: EntryId) -> OnDisk {
        OnDisk {
            hard_state: HardState {
                term: Term(term),
                voted_for: None,
                ..HardState::default()
            },
            last,
        }
    }

    fn check_reopened(term: u64, last: EntryId) -> Fact<'static> {
        let hard_state = HardState {
            term: Term(term),
            voted_for: None,
            ..HardState::default()
        };

        Fact::Reopened {
            life: Life {
                start: 1,
                ..life(1)
            },
            group: GROUP,
            last,
            hard_state,
        }
    }

    #[test]
    fn rejects_an_ack_ahead_of_the_disk() {
        must_fail(
            AppendDurable::default(),
            &[check_ack(&reply(2, 5), &disk(2, id(2, 4)))],
            "its disk ends at 2.4",
        );
        must_fail(
            AppendDurable::default(),
            &[check_ack(&reply(3, 4), &disk(2, id(2, 4)))],
            "knows term 2",
        );

        must_pass(
            AppendDurable::default(),
            &[check_ack(&reply(2, 4), &disk(2, id(2, 4)))],
        );
    }

    #[test]
    fn rejects_a_crash_that_loses_an_acknowledged_entry_or_term() {
        let ack = reply(2, 5);
        let good = disk(2, id(2, 5));
        let history = |after| [check_ack(&ack, &good), after];
        must_fail(
            AppendDurable::default(),
            &history(check_reopened(2, id(2, 4))),
            "having acknowledged 5",
        );

        must_fail(
            AppendDurable::default(),
            &history(check_reopened(1, id(2, 5))),
            "in term 2",
        );

        must_pass(
            AppendDurable::default(),
            &history(check_reopened(2, id(2, 6))),
        );
    }

    #[test]
    fn accepts_the_loss_of_entries_that_a_leader_truncated() {
        let ack = reply(2, 5);
        let good = disk(2, id(2, 5));
        let cut = Fact::Truncated {
            life: life(1),
            group: GROUP,
            from: Index(3),
            commit: Index(2),
        };

        must_pass(
            AppendDurable::default(),
            &[check_ack(&ack, &good), cut, check_reopened(2, id(1, 2))],
        );
    }
}
