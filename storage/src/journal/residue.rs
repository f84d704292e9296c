//! Tracks the void records that remain in one half of the journal file. They must be erased, because a quiet broker
//! would otherwise keep copies of deleted data for ever.

use raftline_proto::time::Monotonic;
use std::ops::Range;
use std::time::Duration;

/// How far void records reach into a half. Time passes in periods, and each one ends with an erasure.
///
/// Only the bytes that no lap of the period has overwritten are erased. A steady load therefore causes no extra writes,
/// and a record stays for at most two periods.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Residue {
    /// The end of the records from before this period.
    older_end: u64,
    /// The end of this period's longest lap.
    recent_end: u64,
    period_end: Option<Monotonic>,
}

impl Residue {
    /// Returns the state of a half of `bytes` that an earlier process has used.
    pub(super) fn unknown(bytes: u64) -> Self {
        Self {
            older_end: bytes,
            ..Self::default()
        }
    }

    pub(super) fn note_lap(&mut self, end: u64) {
        self.recent_end = self.recent_end.max(end);
    }

    /// Starts a period, if the half has void records and none is running.
    pub(super) fn schedule(&mut self, now: Monotonic, period: Duration) {
        if self.older_end > 0 || self.recent_end > 0 {
            self.period_end.get_or_insert(now + period);
        }
    }

    pub(super) const fn deadline(&self) -> Option<Monotonic> {
        self.period_end
    }

    /// Returns the bytes to erase at the end of this period.
    pub(super) const fn stale_range(&self) -> Range<u64> {
        self.recent_end..self.older_end
    }

    /// Ends the period. If the erasure has failed, the next period repeats it.
    pub(super) fn end_period(&mut self, is_erased: bool) {
        let kept_end = if is_erased { 0 } else { self.older_end };

        *self = Self {
            older_end: self.recent_end.max(kept_end),
            ..Self::default()
        };
    }
}
