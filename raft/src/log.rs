//! The engine's view of its log: entry ids, the durable index, and the membership entries.

use crate::term_map::TermMap;
use crate::types::{Entry, LogStart, Recovered};
use alloc::vec::Vec;
use raftline_proto::ids::{EntryId, Index, Membership, Term};
use raftline_proto::limits::{REPLICAS_MAX, VOTERS_MAX};

/// The log's metadata, without payloads.
///
/// Invariants: `durable <= last().index`. `memberships` is sorted by index and lies within the log, except for the
/// first element, which is in force at the start of the log.
#[derive(Clone, Debug)]
pub(crate) struct LogView {
    terms: TermMap,
    start: LogStart,
    durable: Index,
    memberships: Vec<(Index, Membership)>,
}

impl LogView {
    /// Builds the view from the state found at startup, all of which is durable.
    pub(crate) fn recovered(recovered: Recovered, bootstrap: &Membership) -> Self {
        let Recovered {
            start,
            start_membership,
            term_starts,
            last,
            memberships,
            ..
        } = recovered;

        let mut log = Self {
            terms: TermMap::recovered(start.previous, term_starts, last),
            start,
            durable: last.index,
            memberships: alloc::vec![(Index::ZERO, bootstrap.clone())],
        };

        check_membership(bootstrap);
        log.begin_with(start, start_membership);
        for (index, membership) in memberships {
            assert!(
                index <= last.index,
                "a membership entry at {index}, past the log's end at {last}"
            );
            log.note_membership(index, membership);
        }

        log
    }

    pub(crate) const fn start(&self) -> LogStart {
        self.start
    }

    /// Returns the last entry, or the entry before the start if the log is empty.
    pub(crate) fn last(&self) -> EntryId {
        self.terms.last()
    }

    /// Returns the last index that is fsynced on this replica.
    pub(crate) const fn durable(&self) -> Index {
        self.durable
    }

    /// Returns the membership in force: the last one in the log, committed or not.
    pub(crate) fn membership(&self) -> &Membership {
        &self.memberships[self.memberships.len() - 1].1
    }

    /// Returns the index of the membership in force, or zero for the bootstrap membership.
    pub(crate) fn membership_index(&self) -> Index {
        self.memberships[self.memberships.len() - 1].0
    }

    /// Returns the membership that preceded the one in force.
    pub(crate) fn membership_before(&self) -> Option<&Membership> {
        self.memberships
            .iter()
            .rev()
            .nth(1)
            .map(|(_, membership)| membership)
    }

    /// Returns the membership in force once the entry at `index` was appended, or else the oldest known one.
    pub(crate) fn membership_at(&self, index: Index) -> &Membership {
        let through = self.memberships.partition_point(|(from, _)| *from <= index);
        &self.memberships[through.saturating_sub(1)].1
    }

    /// Returns whether any known entry, trimmed or not, recorded a membership.
    pub(crate) fn has_membership_entry(&self) -> bool {
        self.memberships.len() > 1
    }

    /// Returns the id of the entry at `index`, if the log holds it or starts right after it. See [`TermMap::id_at`].
    pub(crate) fn id_at(&self, index: Index) -> Option<EntryId> {
        self.terms.id_at(index)
    }

    /// Returns whether the log holds the entry `id` or starts right after it. See [`TermMap::contains`].
    pub(crate) fn contains(&self, id: EntryId) -> bool {
        self.terms.contains(id)
    }

    /// Returns the last entry at or below `index` whose term is at most `term`. See [`TermMap::floor`].
    pub(crate) fn floor(&self, index: Index, term: Term) -> Option<EntryId> {
        self.terms.floor(index, term)
    }

    /// Returns the number of terms that have entries in the log.
    pub(crate) fn term_count(&self) -> usize {
        self.terms.runs()
    }

    /// Adds an entry that is not durable yet. Returns whether the membership in force changed.
    pub(crate) fn push(&mut self, entry: &Entry) -> bool {
        self.terms.push(entry.id);
        match &entry.membership {
            Some(membership) => {
                let changed = self.membership() != membership;
                self.note_membership(entry.id.index, membership.clone());
                changed
            }
            None => false,
        }
    }

    /// Removes the entries from `from` onwards. Returns whether the membership in force changed.
    pub(crate) fn truncate(&mut self, from: Index) -> bool {
        let count_before = self.memberships.len();
        self.terms.truncate(from);
        self.durable = self.durable.min(self.last().index);
        while self.memberships.len() > 1 && self.memberships[self.memberships.len() - 1].0 >= from {
            self.memberships.pop();
        }
        self.memberships.len() < count_before
    }

    /// Discards all entries and restarts the log at `start`, with nothing durable. Returns whether the membership in
    /// force changed.
    pub(crate) fn reset(&mut self, start: LogStart, membership: Option<Membership>) -> bool {
        let old_membership = self.membership().clone();
        self.terms.reset(start.previous);
        self.start = start;
        self.durable = Index::ZERO;
        self.memberships.truncate(1);
        self.begin_with(start, membership);
        *self.membership() != old_membership
    }

    fn begin_with(&mut self, start: LogStart, membership: Option<Membership>) {
        if let Some(membership) = membership.filter(|_| start.previous != EntryId::ZERO) {
            self.note_membership(start.previous.index, membership);
        }
    }

    /// Returns the membership in force at the start of the log.
    pub(crate) fn start_membership(&self) -> &Membership {
        let start = self.start.previous.index;
        let through_start = self
            .memberships
            .iter()
            .take_while(|(index, _)| *index <= start);
        through_start
            .last()
            .map_or_else(|| self.membership(), |(_, membership)| membership)
    }

    /// Forgets the entries before `start`, but keeps the membership in force there.
    pub(crate) fn trim(&mut self, start: LogStart) {
        self.terms.trim(start.previous);
        self.start = start;
        let trimmed_count = self
            .memberships
            .iter()
            .filter(|(index, _)| *index <= start.previous.index)
            .count();
        // The newest trimmed membership is in force at the new start. The bootstrap membership also stays, so that
        // `has_membership_entry` remains true.
        if trimmed_count > 2 {
            self.memberships.drain(1..trimmed_count - 1);
        }
    }

    /// Records that an fsync made the log durable through `last`. Returns whether the durable index advanced.
    ///
    /// An id that is no longer in the log is ignored. Otherwise:
    /// 1. A follower appends (term 1, index 10) and starts an fsync.
    /// 2. The leader of term 2 replaces the entry with (2, 10).
    /// 3. The completion for (1, 10) arrives, and its index marks the unsynced (2, 10) as durable. A crash would then
    ///    lose an acknowledged entry.
    pub(crate) fn durable_through(&mut self, last: EntryId) -> bool {
        if !self.terms.contains(last) || last.index <= self.durable {
            return false;
        }
        self.durable = last.index;
        true
    }

    fn note_membership(&mut self, index: Index, membership: Membership) {
        check_membership(&membership);
        let newest = self.memberships[self.memberships.len() - 1].0;
        assert!(
            index > newest,
            "membership entry {index} does not come after {newest}"
        );
        self.memberships.reserve_exact(1);
        self.memberships.push((index, membership));
    }
}

/// Panics on a malformed membership, for which quorums would be meaningless. Decoding has already validated it.
fn check_membership(membership: &Membership) {
    assert!(
        membership.voters.len().max(membership.outgoing.len()) <= VOTERS_MAX,
        "too many voters: {membership:?}"
    );
    assert!(
        membership.voters.len() + membership.learners.len() <= REPLICAS_MAX,
        "too many members: {membership:?}"
    );
    assert!(
        membership.voters.is_sorted_by(|a, b| a < b),
        "voters out of order: {membership:?}"
    );
    assert!(
        membership.learners.is_sorted_by(|a, b| a < b),
        "learners out of order: {membership:?}"
    );
    assert!(
        membership.outgoing.is_sorted_by(|a, b| a < b),
        "old voters out of order: {membership:?}"
    );
    assert!(
        !membership
            .learners
            .iter()
            .any(|node| membership.voters.contains(node)),
        "a learner is also a voter: {membership:?}"
    );
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;
    use raftline_proto::ids::NodeId;

    fn entry(term: u64, index: u64, voters: &[u32]) -> Entry {
        let membership = Membership::of_voters(voters.iter().copied().map(NodeId).collect());
        let membership = if voters.is_empty() {
            None
        } else {
            Some(membership)
        };

        Entry {
            id: EntryId::new(Term(term), Index(index)),
            entry_bytes: 48,
            membership,
        }
    }

    fn log() -> LogView {
        let mut log = LogView::recovered(
            Recovered::default(),
            &Membership::of_voters(vec![NodeId(1)]),
        );
        log.push(&entry(1, 1, &[1, 2, 3]));
        log.push(&entry(1, 2, &[]));
        log.push(&entry(2, 3, &[1, 2]));
        log
    }

    #[test]
    fn truncation_reverts_the_membership() {
        let mut log = log();
        assert_eq!(log.membership().voters.len(), 2);
        assert!(log.truncate(Index(3)));
        assert_eq!(log.membership().voters.len(), 3);
        assert!(!log.truncate(Index(2)));
        assert!(log.truncate(Index(1)));
        assert_eq!(log.membership().voters.len(), 1);
        assert!(!log.has_membership_entry());
    }

    #[test]
    fn trimming_keeps_the_membership() {
        let mut log = log();
        log.trim(LogStart {
            previous: EntryId::new(Term(2), Index(3)),
            ..LogStart::default()
        });
        assert_eq!(log.membership().voters.len(), 2);
        assert!(log.has_membership_entry());
    }

    #[test]
    fn stale_fsync_completion_does_not_cover_a_replaced_entry() {
        let mut log = log();
        assert!(log.durable_through(EntryId::new(Term(1), Index(2))));
        log.truncate(Index(3));
        log.push(&entry(3, 3, &[]));
        assert!(!log.durable_through(EntryId::new(Term(2), Index(3))));
        assert_eq!(log.durable(), Index(2));
        assert!(log.durable_through(EntryId::new(Term(3), Index(3))));
        log.truncate(Index(2));
        assert_eq!(log.durable(), Index(1));
    }
}
