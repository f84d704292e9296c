//! Finds the part of a log that is older than `min.compaction.lag.ms`.
//!
//! A batch ages from its commit on this replica. A restart loses those times, so the batches that the replica finds in
//! its log age from their timestamps, as in Kafka.

use super::marks::{Mark, Marks};
use core::time::Duration;
use raftline_proto::ids::Index;
use raftline_proto::time::Monotonic;

/// Samples of a log's positions and their ages.
#[derive(Debug, Default)]
pub(crate) struct RecordAges {
    /// Their times lie [`AGE_MAX`] ahead, because the monotonic clock has no times before the broker's start.
    marks: Marks,
}

impl RecordAges {
    /// Adds a sample of a position that has the given `age` at `mark.at`. It never counts as older than an earlier
    /// position.
    pub fn note(&mut self, mark: Mark, age: Duration, lag: Duration) {
        let earliest = self.marks.last().map_or(Monotonic::ZERO, |last| last.at);
        let at = (mark.at + AGE_MAX.saturating_sub(age)).max(earliest);
        self.marks.note(Mark { at, ..mark }, lag);

        // The latest sample that is old enough supersedes all earlier ones.
        if let Some(old) = self.marks.older(lag, mark.at + AGE_MAX, mark.index) {
            self.marks.forget(|sample| sample.index < old.index);
        }
    }

    /// Returns the last known position at or below `limit` that is at least `lag` old.
    pub fn older(&self, lag: Duration, now: Monotonic, limit: Mark) -> Option<Mark> {
        let old = self.marks.older(lag, now + AGE_MAX, Index(u64::MAX))?;

        Some(if old.index < limit.index { old } else { limit })
    }

    /// Returns when the first sampled position above `index` will be `lag` old, unless it already is.
    pub fn next(&self, lag: Duration, now: Monotonic, index: Index) -> Option<Monotonic> {
        let wait = self.marks.next(lag, index)?.since(now + AGE_MAX);
        if wait.is_zero() {
            return None;
        }

        Some(now + wait)
    }
}

/// Older batches count as this old.
const AGE_MAX: Duration = Duration::from_secs(100 * 365 * 24 * 3600);
