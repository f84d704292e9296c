//! Checks Raft's Log Matching. An entry id (term and index) always has the same content and the same predecessor, on
//! every node. By induction over the predecessors, equal ids imply equal prefixes.
//!
//! There is one exception. An unsafe recovery (continuing from one replica after a majority is lost) appends an entry
//! without an election, before the new term is durable. A power cut may lose both the entry and the term before another
//! node has the entry. That entry id may then be used again.

use std::collections::{BTreeMap, BTreeSet};

use raftline_proto::ids::{EntryId, GroupId, Index, Term};

use super::{Check, Ledger};
use crate::facts::{Fact, Life};

#[derive(Debug, Default)]
pub(super) struct LogMatching {
    entries: BTreeMap<(GroupId, EntryId), Seen>,
    led: BTreeSet<(GroupId, Term)>,
}

#[derive(Clone, Copy, Debug)]
struct Seen {
    by: Life,
    is_copied: bool,
    previous: EntryId,
    /// The hash of the entry. It is `None` until some replica is seen with an uncompacted copy.
    bytes: Option<u64>,
}

impl Check for LogMatching {
    fn name(&self) -> &'static str {
        "log matching"
    }

    fn observe(&mut self, fact: &Fact<'_>, _: &Ledger) -> Result<(), String> {
        if let Fact::Elected { group, term, .. } = fact {
            self.led.insert((*group, *term));
        }

        if let Fact::Reopened {
            life,
            group,
            last,
            hard_state,
        } = fact
        {
            let forgotten = last.term.max(hard_state.term).next();
            let range = (*group, EntryId::new(forgotten, Index::ZERO))
                ..(GroupId(group.0 + 1), EntryId::ZERO);
            let is_free = |(_, id): &(GroupId, EntryId), seen: &mut Seen| {
                seen.by.node == life.node
                    && !seen.is_copied
                    && !self.led.contains(&(*group, id.term))
            };
            self.entries.extract_if(range, is_free).for_each(drop);
        }

        let Fact::Appended {
            life,
            group,
            previous,
            entry,
        } = fact
        else {
            return Ok(());
        };

        let id = entry.id();
        if previous.index.next() != id.index || previous.term > id.term {
            return Err(format!(
                "{life} appended {id} of group {group} right after {previous}"
            ));
        }

        let bytes = entry.is_uncompacted().then_some(entry.bytes);
        let seen = Seen {
            by: *life,
            is_copied: false,
            previous: *previous,
            bytes,
        };
        let known = self.entries.entry((*group, id)).or_insert(seen);
        known.bytes = known.bytes.or(bytes);
        known.is_copied |= known.by.node != life.node;

        let known = *known;
        if bytes.is_some() && known.bytes != bytes {
            return Err(format!(
                "entry {id} of group {group} has two contents: one on {}, another on {life}",
                known.by
            ));
        }

        if known.previous != seen.previous {
            return Err(format!(
                "entry {id} of group {group} follows {} on {} but {previous} on {life}",
                known.previous, known.by
            ));
        }

        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;
    use crate::facts::Digest;

    #[test]
    fn rejects_one_id_with_two_contents() {
        let entry = no_op(2, 1, 0);
        let other = Digest { bytes: 99, ..entry };
        must_fail(
            LogMatching::default(),
            &[appended(1, id(0, 0), &entry), appended(2, id(0, 0), &other)],
            "two contents",
        );
    }

    #[test]
    fn rejects_one_id_with_two_predecessors() {
        let entry = no_op(3, 2, 0);
        must_fail(
            LogMatching::default(),
            &[appended(1, id(1, 1), &entry), appended(2, id(2, 1), &entry)],
            "follows 1.1 on",
        );
    }

    #[test]
    fn a_lost_id_may_be_reused_unless_a_leader_issued_it_or_another_node_has_it() {
        let entry = no_op(3, 2, 0);
        let after = |node, term| appended(node, id(term, 1), &entry);
        let lost = || Fact::Reopened {
            life: life(1),
            group: GROUP,
            last: id(1, 1),
            hard_state: Default::default(),
        };
        must_pass(LogMatching::default(), &[after(1, 1), lost(), after(1, 2)]);

        for known in [elected(1, 3, &[]), after(2, 1)] {
            must_fail(
                LogMatching::default(),
                &[after(1, 1), known, lost(), after(1, 2)],
                "follows 1.1 on",
            );
        }
    }

    #[test]
    fn rejects_an_index_gap_and_a_decreasing_term() {
        let entry = no_op(3, 3, 0);
        must_fail(
            LogMatching::default(),
            &[appended(1, id(1, 1), &entry)],
            "right after 1.1",
        );

        must_fail(
            LogMatching::default(),
            &[appended(1, id(4, 2), &entry)],
            "right after 4.2",
        );
    }

    #[test]
    fn accepts_equal_logs_and_a_rewritten_tail() {
        let first = no_op(1, 1, 0);
        let old = no_op(1, 2, 0);
        let new = no_op(2, 2, 0);
        must_pass(
            LogMatching::default(),
            &[
                appended(1, id(0, 0), &first),
                appended(2, id(0, 0), &first),
                appended(1, first.id(), &old),
                appended(2, first.id(), &new),
                appended(1, first.id(), &new),
            ],
        );
    }
}
