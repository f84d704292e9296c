//! Holds requests that wait for a log entry, in the order of their entries.

use crate::types::RequestId;
use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use raftline_proto::ids::{EntryId, Index};
use raftline_proto::time::Monotonic;

/// A set of requests of one type that wait for log entries of one Raft group.
///
/// After [`Parking::free_unused`], an empty set takes only one word of memory, which matters because most groups are idle.
#[derive(Debug)]
pub(crate) struct Parking<T>(Option<Box<ParkedRequests<T>>>);

#[derive(Debug)]
struct ParkedRequests<T> {
    /// Invariant: sorted by entry index.
    waiting: VecDeque<Parked<T>>,
    /// Invariant: no request has an earlier deadline. The request that had this one may be answered already.
    earliest: Monotonic,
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
    pub fn park(&mut self, request: RequestId, entry: EntryId, deadline: Monotonic, value: T) {
        let all = self.0.get_or_insert_with(|| {
            Box::new(ParkedRequests {
                waiting: VecDeque::new(),
                earliest: deadline,
            })
        });
        if all.waiting.is_empty() || deadline < all.earliest {
            all.earliest = deadline;
        }

        let parked = Parked {
            request,
            entry,
            deadline,
            value,
        };
        let precedes = |other: &Parked<T>| other.entry.index <= entry.index;
        if all.waiting.back().is_none_or(precedes) {
            all.waiting.push_back(parked);
        } else {
            // A retry waits for the entry of its first attempt.
            let position = all.waiting.partition_point(precedes);
            all.waiting.insert(position, parked);
        }
    }

    pub fn len(&self) -> usize {
        self.0.as_ref().map_or(0, |all| all.waiting.len())
    }

    /// Returns the total size of the internal collections, for leak checks.
    pub fn footprint(&self) -> usize {
        self.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Frees the memory of an empty set, which is otherwise kept for the next request.
    pub fn free_unused(&mut self) {
        self.0.take_if(|all| all.waiting.is_empty());
    }

    /// Returns when to call [`Parking::take_overdue`] next, which may be before any request is overdue.
    pub fn first_deadline(&self) -> Option<Monotonic> {
        let all = self.0.as_ref()?;
        (!all.waiting.is_empty()).then_some(all.earliest)
    }

    /// Takes the request with the lowest entry index, if that is at or below `through`.
    pub fn take_through(&mut self, through: Index) -> Option<Parked<T>> {
        self.0
            .as_mut()?
            .waiting
            .pop_front_if(|parked| parked.entry.index <= through)
    }

    /// Takes all requests that wait for an entry at `from` or later.
    pub fn take_from(&mut self, from: Index) -> Vec<Parked<T>> {
        let Some(all) = &mut self.0 else {
            return Vec::new();
        };

        let position = all
            .waiting
            .partition_point(|parked| parked.entry.index < from);
        all.waiting.drain(position..).collect()
    }

    /// Removes the requests whose deadline has passed, and returns their ids.
    pub fn take_overdue(&mut self, now: Monotonic) -> Vec<RequestId> {
        let Some(all) = self.0.as_mut().filter(|all| all.earliest <= now) else {
            return Vec::new();
        };

        let mut overdue = Vec::new();
        let mut earliest = Monotonic(u64::MAX);
        all.waiting.retain(|parked| {
            let is_waiting = now < parked.deadline;
            if is_waiting {
                earliest = earliest.min(parked.deadline);
            } else {
                overdue.push(parked.request);
            }
            is_waiting
        });

        all.earliest = earliest;
        overdue
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftline_proto::ids::Term;

    #[test]
    fn requests_leave_by_entry_or_by_deadline_whatever_their_order_of_arrival() {
        let mut parking = Parking::default();
        for (request, index, deadline) in [(1, 5, 10), (2, 7, 90), (3, 6, 50), (4, 8, 30)] {
            let entry = EntryId::new(Term(1), Index(index));
            parking.park(RequestId(request), entry, Monotonic(deadline), ());
        }

        assert_eq!(
            parking.take_through(Index(5)).unwrap().request,
            RequestId(1)
        );
        assert_eq!(parking.take_overdue(Monotonic(10)), []);
        assert_eq!(parking.first_deadline(), Some(Monotonic(30)));
        assert_eq!(parking.take_overdue(Monotonic(30)), [RequestId(4)]);

        assert_eq!(
            parking.take_through(Index(6)).unwrap().request,
            RequestId(3)
        );
        assert!(parking.take_through(Index(6)).is_none());
        assert_eq!(parking.take_from(Index(7)).len(), 1);
        assert_eq!(parking.first_deadline(), None);
    }
}
