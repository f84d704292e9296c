//! Checks that the results of offset queries never move backwards (KIP-207 and KIP-320). A query returns a start
//! offset, an end offset, or the end offset of a term. The result must be at least any value acknowledged or reported
//! before the query arrived, and at most the committed end. The high watermark in a leader's fetch response must cover
//! everything committed before that leader's election.

use std::collections::BTreeMap;

use raftline_proto::ids::{GroupId, Offset, Term};
use raftline_shard::types::ServedBy;

use super::{Check, Ledger};
use crate::facts::{Fact, Life, QueryKind, QueryResult};

#[derive(Debug, Default)]
pub(super) struct MonotonicOffsets {
    /// The lowest acceptable result of each pending query.
    asked: BTreeMap<u64, Offset>,
    /// The highest start offset reported to any client.
    starts: BTreeMap<GroupId, Offset>,
    /// The committed end offset at each leader's election.
    elected: BTreeMap<(Life, GroupId), Offset>,
}

impl Check for MonotonicOffsets {
    fn name(&self) -> &'static str {
        "no answer goes back"
    }

    fn observe(&mut self, fact: &Fact<'_>, ledger: &Ledger) -> Result<(), String> {
        match fact {
            Fact::OffsetQueried {
                question,
                group,
                query,
            } => {
                let start = self.starts.get(group).copied().unwrap_or_default();
                let least = match query {
                    QueryKind::Start => start,
                    QueryKind::End => ledger.next_offset(*group),
                    QueryKind::EndOfTerm(term) => end_of(*group, *term, ledger).max(start),
                };
                self.asked.insert(*question, least);
                Ok(())
            }
            Fact::OffsetReturned {
                question,
                life,
                group,
                answer,
            } => {
                let Some(least) = self.asked.remove(question) else {
                    return Err(format!(
                        "{life} answers a question of group {group} that was not asked"
                    ));
                };
                self.told(*life, *group, *answer, least, ledger)
            }
            Fact::Deleted {
                group,
                start_offset,
            } => {
                let start = self.starts.entry(*group).or_default();
                *start = (*start).max(*start_offset);
                Ok(())
            }
            Fact::Elected { life, group, .. } => {
                self.elected
                    .insert((*life, *group), ledger.next_offset(*group));
                Ok(())
            }
            Fact::Served {
                life,
                group,
                high_watermark,
                served_by: ServedBy::Leader,
                ..
            } => {
                let least = self
                    .elected
                    .get(&(*life, *group))
                    .copied()
                    .unwrap_or_default();
                if *high_watermark < least {
                    return Err(format!(
                        "{life} tells a reader of group {group} that the high watermark is {high_watermark}; \
                         {least} was committed before it was elected"
                    ));
                }

                Ok(())
            }
            _ => Ok(()),
        }
    }
}

impl MonotonicOffsets {
    fn told(
        &mut self,
        life: Life,
        group: GroupId,
        answer: QueryResult,
        least: Offset,
        ledger: &Ledger,
    ) -> Result<(), String> {
        let (what, found) = match answer {
            QueryResult::Start(start) => {
                let known = self.starts.entry(group).or_default();
                *known = (*known).max(start);
                (format!("group {group} begins"), start)
            }
            QueryResult::End(end) => (format!("group {group} ends"), end),
            QueryResult::EndOfTerm(term, end) => {
                (format!("term {term} of group {group} ends"), end)
            }
        };

        if found < least {
            return Err(format!(
                "{life} says that {what} at {found}; before the question it was {least}"
            ));
        }

        let committed = ledger.next_offset(group);
        if found > committed {
            return Err(format!(
                "{life} says that {what} at {found}; committed is only up to {committed}"
            ));
        }

        Ok(())
    }
}

/// Returns the offset after the last committed entry of `term` or an earlier term.
fn end_of(group: GroupId, term: Term, ledger: &Ledger) -> Offset {
    let entries = ledger.entries(group);
    let count = entries.partition_point(|entry| entry.digest.id().term <= term);
    entries[..count]
        .last()
        .map_or(Offset::ZERO, |entry| entry.digest.header.next_offset())
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;

    fn asked(question: u64, query: QueryKind) -> Fact<'static> {
        Fact::OffsetQueried {
            question,
            group: GROUP,
            query,
        }
    }

    fn told(question: u64, answer: QueryResult) -> Fact<'static> {
        Fact::OffsetReturned {
            question,
            life: life(2),
            group: GROUP,
            answer,
        }
    }

    fn served(high_watermark: u64) -> Fact<'static> {
        let high_watermark = Offset(high_watermark);
        Fact::Served {
            life: life(2),
            group: GROUP,
            from: Offset(0),
            high_watermark,
            readable_end: high_watermark,
            batches: &[],
            served_by: ServedBy::Leader,
        }
    }

    fn deleted(start: u64) -> Fact<'static> {
        Fact::Deleted {
            group: GROUP,
            start_offset: Offset(start),
        }
    }

    #[test]
    fn rejects_an_end_below_the_commit_at_the_time_of_the_query() {
        let log = [no_op(1, 1, 0), data(1, 2, 0, 2)];
        let more = [data(1, 3, 2, 3)];
        let end = |offset| told(1, QueryResult::End(Offset(offset)));
        let history = [
            first_committed(1, &log),
            asked(1, QueryKind::End),
            first_committed(1, &more),
            end(2),
        ];
        must_pass(MonotonicOffsets::default(), &history);

        let history = [
            first_committed(1, &log),
            first_committed(1, &more),
            asked(1, QueryKind::End),
            end(2),
        ];

        must_fail(
            MonotonicOffsets::default(),
            &history,
            "before the question it was 5",
        );
    }

    #[test]
    fn rejects_an_end_above_the_commit() {
        let log = [no_op(1, 1, 0), data(1, 2, 0, 2)];
        let history = [
            first_committed(1, &log),
            asked(1, QueryKind::End),
            told(1, QueryResult::End(Offset(3))),
        ];
        must_fail(MonotonicOffsets::default(), &history, "only up to 2");
    }

    #[test]
    fn rejects_an_end_of_term_that_is_too_low() {
        let log = [
            no_op(1, 1, 0),
            data(1, 2, 0, 2),
            no_op(2, 3, 2),
            data(2, 4, 2, 1),
        ];

        for (asked_term, end, words) in [
            (1, 1, Some("was 2")),
            (1, 2, None),
            (2, 2, Some("was 3")),
            (5, 3, None),
        ] {
            let history = [
                first_committed(2, &log),
                asked(1, QueryKind::EndOfTerm(Term(asked_term))),
                told(1, QueryResult::EndOfTerm(Term(1), Offset(end))),
            ];
            match words {
                Some(words) => must_fail(MonotonicOffsets::default(), &history, words),
                None => must_pass(MonotonicOffsets::default(), &history),
            }
        }
    }

    #[test]
    fn rejects_a_start_offset_that_moves_backwards() {
        let log = [no_op(1, 1, 0), data(1, 2, 0, 9)];
        let start = |question, offset| told(question, QueryResult::Start(Offset(offset)));
        let history = [
            first_committed(1, &log),
            deleted(4),
            asked(1, QueryKind::Start),
            asked(2, QueryKind::Start),
            start(1, 5),
            start(2, 4),
            asked(3, QueryKind::Start),
            start(3, 4),
        ];

        must_fail(
            MonotonicOffsets::default(),
            &history,
            "before the question it was 5",
        );
    }

    #[test]
    fn rejects_a_new_leaders_watermark_below_earlier_commits() {
        let log = [no_op(1, 1, 0), data(1, 2, 0, 9)];
        let history = [first_committed(1, &log), elected(2, 2, &log), served(0)];
        must_fail(
            MonotonicOffsets::default(),
            &history,
            "9 was committed before",
        );

        must_pass(
            MonotonicOffsets::default(),
            &[elected(2, 2, &log), first_committed(1, &log), served(0)],
        );
    }

    #[test]
    fn rejects_a_response_without_a_query() {
        must_fail(
            MonotonicOffsets::default(),
            &[told(1, QueryResult::End(Offset(0)))],
            "not asked",
        );
    }
}
