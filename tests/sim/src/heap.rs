//! The event queue and virtual clock. Events are ordered by time, and the seed determines the order of simultaneous
//! ones.

use std::cmp::Ordering;
use std::collections::BinaryHeap;

use raftline_proto::time::Monotonic;

use super::random::Random;

/// All scheduled events, earliest first.
#[derive(Debug)]
pub struct EventHeap<T> {
    heap: BinaryHeap<Due<T>>,
    scheduled: u64,
    now: Monotonic,
    ties: Random,
}

#[derive(Debug)]
struct Due<T> {
    at: Monotonic,
    tie: u64,
    sequence: u64,
    what: T,
}

impl<T> EventHeap<T> {
    /// Creates an empty event queue at time zero. `ties` orders the events that are due at the same time.
    #[must_use]
    pub fn new(ties: Random) -> Self {
        Self {
            heap: BinaryHeap::new(),
            scheduled: 0,
            now: Monotonic::ZERO,
            ties,
        }
    }

    /// Returns the virtual time, which is the time of the last event popped.
    #[must_use]
    pub fn now(&self) -> Monotonic {
        self.now
    }

    /// Schedules `what` at `at`, or now if `at` is in the past.
    pub fn push(&mut self, at: Monotonic, what: T) {
        self.scheduled += 1;
        let due = Due {
            at: at.max(self.now),
            tie: self.ties.any(),
            sequence: self.scheduled,
            what,
        };
        self.heap.push(due);
    }

    /// Removes the next event and advances the clock to it. Returns `None` if no event is due by `through`.
    pub fn pop(&mut self, through: Monotonic) -> Option<T> {
        if self.heap.peek()?.at > through {
            return None;
        }
        let due = self.heap.pop()?;
        self.now = due.at;
        Some(due.what)
    }

    /// Reschedules all events that match `is_due` to the current time.
    pub fn bring_forward(&mut self, is_due: impl Fn(&T) -> bool) {
        let mut planned = std::mem::take(&mut self.heap).into_vec();
        for due in planned.iter_mut().filter(|due| is_due(&due.what)) {
            due.at = self.now;
        }
        self.heap = planned.into();
    }

    /// Returns the number of scheduled events.
    #[must_use]
    pub fn len(&self) -> usize {
        self.heap.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.heap.is_empty()
    }
}

impl<T> Due<T> {
    fn key(&self) -> (Monotonic, u64, u64) {
        (self.at, self.tie, self.sequence)
    }
}

impl<T> PartialEq for Due<T> {
    fn eq(&self, other: &Self) -> bool {
        self.key() == other.key()
    }
}

impl<T> Eq for Due<T> {}

impl<T> PartialOrd for Due<T> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<T> Ord for Due<T> {
    /// Compares in reverse, because `BinaryHeap` pops the greatest item first.
    fn cmp(&self, other: &Self) -> Ordering {
        other.key().cmp(&self.key())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn drain(seed: u64, planned: &[(u64, u32)]) -> Vec<u32> {
        let mut heap = EventHeap::new(Random::from_seed(seed));
        for &(at, what) in planned {
            heap.push(Monotonic(at), what);
        }
        std::iter::from_fn(|| heap.pop(Monotonic(u64::MAX))).collect()
    }

    #[test]
    fn orders_by_time_and_breaks_ties_by_seed() {
        assert_eq!(drain(1, &[(30, 3), (10, 1), (20, 2)]), [1, 2, 3]);
        let tied: Vec<(u64, u32)> = (0..16).map(|what| (5, what)).collect();
        assert_eq!(drain(1, &tied), drain(1, &tied));
        assert_ne!(
            drain(1, &tied),
            drain(2, &tied),
            "another seed, another order"
        );
    }

    #[test]
    fn the_clock_never_goes_back_and_pop_respects_the_bound() {
        let mut heap = EventHeap::new(Random::from_seed(1));
        heap.push(Monotonic(10), 'a');
        assert_eq!(heap.pop(Monotonic(9)), None);
        assert_eq!(heap.pop(Monotonic(10)), Some('a'));
        heap.push(Monotonic(3), 'b');
        assert_eq!(heap.pop(Monotonic(10)), Some('b'));
        assert_eq!(heap.now(), Monotonic(10));
        assert!(heap.is_empty());
    }
}
