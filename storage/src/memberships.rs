//! Who votes, as far as a log says it: the payloads of its membership entries, and of the one that was in force before its first entry.
//! They are the caller's to read.

use bytes::Bytes;
use raftline_proto::ids::Index;

/// Empty, but for a group whose voters were ever changed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Memberships {
    /// In force before the first entry; `None` if that is what the group began with.
    start: Option<Bytes>,
    /// Ascending.
    entries: Vec<(Index, Bytes)>,
}

impl Memberships {
    /// Those of a log without entries.
    pub(crate) fn starting_with(start: Option<Bytes>) -> Self {
        Self { start, entries: Vec::new() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.start.is_none() && self.entries.is_empty()
    }

    pub(crate) fn start(&self) -> Option<&Bytes> {
        self.start.as_ref()
    }

    /// The one in force before an entry.
    pub(crate) fn before(&self, index: Index) -> Option<&Bytes> {
        let count = self.entries.partition_point(|(at, _)| *at < index);
        count.checked_sub(1).map(|nth| &self.entries[nth].1).or(self.start.as_ref())
    }

    /// Takes note of a membership entry. That of a log's very first entry is the one that the group began with: it is not kept, so that
    /// segments of groups whose voters never change are as they always were.
    pub(crate) fn push(&mut self, index: Index, payload: Bytes) {
        if index > Index(1) {
            self.entries.reserve_exact(1);
            self.entries.push((index, payload));
        }
    }

    /// `from` and all after it are gone.
    pub(crate) fn truncate(&mut self, from: Index) {
        self.entries.truncate(self.entries.partition_point(|(at, _)| *at < from));
    }

    /// All before `first` is gone.
    pub(crate) fn begin_with(&mut self, first: Index) {
        self.start = self.before(first).cloned();
        self.entries.drain(..self.entries.partition_point(|(at, _)| *at < first));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_membership_before_an_entry_outlives_its_own_entry() {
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
        assert_eq!([8, 9, 10].map(|at| before(&memberships, at)), [named("b"), named("b"), named("c")]);
        memberships.truncate(Index(9));
        assert_eq!(before(&memberships, 10), named("b"));
        assert_eq!(memberships, Memberships::starting_with(named("b")));
    }
}
