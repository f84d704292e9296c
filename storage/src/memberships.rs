//! Tracks the payloads of a log's membership entries, and the membership in force before its first entry. Storage does
//! not decode them.

use bytes::Bytes;
use raftline_proto::ids::Index;

/// The memberships in a log. Empty unless the group's membership has ever changed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Memberships {
    /// The membership in force before the first entry, or `None` for the group's initial membership.
    start: Option<Bytes>,
    /// The membership entries, sorted by index.
    entries: Vec<(Index, Bytes)>,
}

impl Memberships {
    /// Creates the state of a log without entries.
    pub(crate) fn starting_with(start: Option<Bytes>) -> Self {
        Self {
            start,
            entries: Vec::new(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.start.is_none() && self.entries.is_empty()
    }

    pub(crate) fn start(&self) -> Option<&Bytes> {
        self.start.as_ref()
    }

    /// Returns the membership in force before the entry `index`.
    pub(crate) fn before(&self, index: Index) -> Option<&Bytes> {
        let count = self.entries.partition_point(|(at, _)| *at < index);
        count
            .checked_sub(1)
            .map(|nth| &self.entries[nth].1)
            .or(self.start.as_ref())
    }

    /// Adds a membership entry. Skips entry 1, which only repeats the initial membership. Segment headers then need to
    /// store a membership only after it has really changed.
    pub(crate) fn push(&mut self, index: Index, payload: Bytes) {
        if index > Index(1) {
            self.entries.reserve_exact(1);
            self.entries.push((index, payload));
        }
    }

    /// Removes the entries from `from` onwards.
    pub(crate) fn truncate(&mut self, from: Index) {
        self.entries
            .truncate(self.entries.partition_point(|(at, _)| *at < from));
    }

    /// Removes the entries before `first`, and keeps the membership in force there.
    pub(crate) fn begin_with(&mut self, first: Index) {
        self.start = self.before(first).cloned();
        self.entries
            .drain(..self.entries.partition_point(|(at, _)| *at < first));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn membership_in_force_survives_trimming_its_entry() {
        let named = |name: &'static str| Some(Bytes::from_static(name.as_bytes()));
        let mut memberships = Memberships::default();
        assert_eq!(memberships.before(Index(9)), None);

        for (index, name) in [(1, "first"), (4, "a"), (7, "b"), (9, "c")] {
            memberships.push(Index(index), named(name).expect("a name"));
        }

        let before = |memberships: &Memberships, index| memberships.before(Index(index)).cloned();
        assert_eq!(
            [4, 5, 7, 8].map(|at| before(&memberships, at)),
            [None, named("a"), named("a"), named("b")]
        );

        memberships.begin_with(Index(8));
        assert_eq!(
            [8, 9, 10].map(|at| before(&memberships, at)),
            [named("b"), named("b"), named("c")]
        );

        memberships.truncate(Index(9));
        assert_eq!(before(&memberships, 10), named("b"));
        assert_eq!(memberships, Memberships::starting_with(named("b")));
    }
}
