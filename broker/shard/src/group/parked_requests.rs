//! Holds requests that wait for a log entry, indexed by entry and by deadline.

use crate::types::RequestId;
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use raftline_proto::ids::{EntryId, Index};
use raftline_proto::time::Monotonic;

/// A set of requests of one type that wait for log entries of one Raft group.
///
/// After [`Parking::free_unused`], an empty set takes only one word of memory, which matters because most groups are idle.
#[derive(Debug)]
pub(crate) struct Parking<T>(Option<Box<ParkedRequests<T>>>);

/// The contents of a set of waiting requests. Invariant: `deadlines` has exactly one item for each item of
/// `waiting`.
#[derive(Debug)]
struct ParkedRequests<T> {
    waiting: BTreeMap<(Index, RequestId), Parked<T>>,
    deadlines: BTreeSet<(Monotonic, Index, RequestId)>,
}

/// A request that waits for an entry.
#[derive(Debug)]
pub(crate) struct Parked<T> {
    pub request: RequestId,
    pub entry: EntryId,
    deadline: Monotonic,
    pub value: T,
}

impl<T> Default for Parking<T> {
    fn default() -> Self {
        Self(None)
    }
}

impl<T> Parking<T> {
    /// Stores `request` as waiting for `entry`. The caller takes it out again when the log reaches that entry, or when
    /// `deadline` passes.
    pub fn park(&mut self, request: RequestId, entry: EntryId, deadline: Monotonic, what: T) {
        let all = self.0.get_or_insert_with(|| {
            Box::new(ParkedRequests {
                waiting: BTreeMap::new(),
                deadlines: BTreeSet::new(),
            })
        });
        all.deadlines.insert((deadline, entry.index, request));

        all.waiting.insert(
            (entry.index, request),
            Parked {
                request,
                entry,
                deadline,
                value: what,
            },
        );
    }

    pub fn len(&self) -> usize {
        self.0.as_ref().map_or(0, |all| all.waiting.len())
    }

    /// Returns the total size of the internal collections, for leak checks.
    pub fn footprint(&self) -> usize {
        self.0
            .as_ref()
            .map_or(0, |all| all.waiting.len() + all.deadlines.len())
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Frees the memory of an empty set, which is otherwise kept for the next request.
    pub fn free_unused(&mut self) {
        self.0.take_if(|all| all.waiting.is_empty());
    }

    pub fn first_deadline(&self) -> Option<Monotonic> {
        self.0
            .as_ref()?
            .deadlines
            .first()
            .map(|(deadline, _, _)| *deadline)
    }

    /// Takes the request with the lowest entry index, if that is at or below `through`.
    pub fn take_through(&mut self, through: Index) -> Option<Parked<T>> {
        let (key, _) = self
            .0
            .as_ref()?
            .waiting
            .first_key_value()
            .filter(|((index, _), _)| *index <= through)?;
        let key = *key;
        self.take(key)
    }

    /// Takes all requests that wait for an entry at `from` or later.
    pub fn take_from(&mut self, from: Index) -> Vec<Parked<T>> {
        let keys: Vec<_> = self
            .0
            .iter()
            .flat_map(|all| all.waiting.range((from, RequestId(0))..))
            .map(|(key, _)| *key)
            .collect();
        keys.into_iter().filter_map(|key| self.take(key)).collect()
    }

    /// Takes one request whose deadline has passed.
    pub fn take_overdue(&mut self, now: Monotonic) -> Option<Parked<T>> {
        let (deadline, index, request) = *self.0.as_ref()?.deadlines.first()?;
        if deadline > now {
            return None;
        }
        self.take((index, request))
    }

    fn take(&mut self, key: (Index, RequestId)) -> Option<Parked<T>> {
        let all = self.0.as_mut()?;
        let parked = all.waiting.remove(&key)?;
        all.deadlines.remove(&(parked.deadline, key.0, key.1));
        Some(parked)
    }
}
