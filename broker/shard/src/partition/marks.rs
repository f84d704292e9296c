//! Samples of log positions and the times when they were reached, for finding the entries older than a given age.

use alloc::collections::VecDeque;
use core::time::Duration;
use raftline_proto::ids::{Index, Offset};
use raftline_proto::time::Monotonic;

/// A log position and the time when it was reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Mark {
    pub index: Index,
    /// The offset after the last record at or below `index`.
    pub end_offset: Offset,
    pub at: Monotonic,
}

/// A bounded list of marks: samples of a log position and the time when it was reached.
///
/// Invariant: the marks ascend in index and time, and there are at most [`MARKS_MAX`].
#[derive(Debug, Default)]
pub(crate) struct Marks {
    marks: VecDeque<Mark>,
}

impl Marks {
    /// Adds a sample of the log's position. To keep the list short, the sample replaces the last one if it was taken
    /// less than `age / 8` after the second to last one. A sample older than `age` is therefore never replaced.
    pub fn note(&mut self, mark: Mark, age: Duration) {
        let count = self.marks.len();
        if self
            .marks
            .back()
            .is_some_and(|last| last.index >= mark.index)
        {
            return;
        }

        let close = count >= 2 && mark.at.since(self.marks[count - 2].at) < age / 8;
        if close || count == MARKS_MAX {
            self.marks.pop_back();
        }
        self.marks.reserve_exact(1);
        self.marks.push_back(mark);
    }

    /// Returns the last sampled log position at or below `through` that is at least `age` old.
    pub fn older(&self, age: Duration, now: Monotonic, through: Index) -> Option<Mark> {
        let fits = |mark: &&Mark| mark.at + age <= now && mark.index <= through;
        self.marks.iter().rev().find(fits).copied()
    }

    /// Returns the oldest sample.
    pub fn first(&self) -> Option<Mark> {
        self.marks.front().copied()
    }

    /// Returns the newest sample.
    pub fn last(&self) -> Option<Mark> {
        self.marks.back().copied()
    }

    /// Returns when the first sampled log position above `index` will be `age` old.
    pub fn next(&self, age: Duration, index: Index) -> Option<Monotonic> {
        self.marks
            .iter()
            .find(|mark| mark.index > index)
            .map(|mark| mark.at + age)
    }

    /// Removes the sampled log positions that satisfy `gone`.
    pub fn forget(&mut self, gone: impl Fn(&Mark) -> bool) {
        self.marks.retain(|mark| !gone(mark));
    }
}

/// The maximum number of sampled log positions. It is more than twice the number of samples that are kept for one
/// period of length `age`.
const MARKS_MAX: usize = 20;

#[cfg(test)]
mod tests {
    use super::*;

    fn mark(index: u64, at: u64) -> Mark {
        Mark {
            index: Index(index),
            end_offset: Offset(index * 10),
            at: Monotonic(at),
        }
    }

    #[test]
    fn a_mark_of_the_right_age_is_found_however_many_are_added() {
        let age = Duration::from_micros(800);
        let mut marks = Marks::default();
        for at in 1..5000 {
            marks.note(mark(at, at), age);
            assert!(marks.marks.len() <= MARKS_MAX);

            let found = marks.older(age, Monotonic(at), Index(u64::MAX));
            // Never younger than asked for, and not by much older.
            match found {
                Some(found) => {
                    assert!(found.at.0 + 800 <= at, "{found:?} at {at}");
                    assert!(found.at.0 + 1100 >= at, "{found:?} at {at}");
                    marks.forget(|mark| mark.index < found.index);
                }
                None => assert!(at < 1000, "{at}"),
            }
        }
    }

    #[test]
    fn a_full_list_replaces_only_its_last_mark() {
        let mut marks = Marks::default();
        for index in 1..100 {
            marks.note(mark(index, index * 1000), Duration::from_micros(1));
        }

        let old = Duration::from_micros(50_000);
        assert_eq!(
            marks.older(old, Monotonic(99_000), Index(5)),
            Some(mark(5, 5000))
        );
        assert_eq!(
            marks.older(old, Monotonic(99_000), Index(99)),
            Some(mark(19, 19_000))
        );
        assert_eq!(marks.next(old, Index(19)), Some(Monotonic(149_000)));
    }
}
