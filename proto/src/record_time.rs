//! The rules for timestamps that cannot be taken at face value (docs/decisions/0052-record-times.md). Segments and
//! uploaded objects share them.

use crate::limits::{
    FUTURE_MS_MAX, RESCAN_CLOCK_SKEW_MS, RESCAN_FRUITLESS_BYTES, RESCAN_ROUNDING_MS,
    RESCAN_SPARE_BYTES,
};
use crate::time::Timestamp;

/// What is known about the max timestamps in the batch headers of a segment or an object.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum HeaderAccuracy {
    /// No header contradicts itself.
    #[default]
    Plausible,
    /// The batches were not decompressed on arrival, or were indexed by a version that trusted every header.
    Unknown,
    /// At least one header is wrong, or an older version indexed a header without a time.
    Wrong,
}

/// The limit on the batches that one search by time reads in addition to those that their headers select.
#[derive(Debug, Default)]
pub struct RescanBudget {
    spare_bytes_used: u64,
    /// The bytes that were read since the last wrong header, and had not seemed wrong.
    fruitless_bytes: u64,
    /// The bytes that were read since the last wrong header, and had seemed wrong.
    refuted_bytes: u64,
}

impl RescanBudget {
    /// Returns whether a search for `time` should read `bytes` of batches, of which the last arrived at `arrival`.
    #[must_use]
    pub fn allows(
        &self,
        accuracy: HeaderAccuracy,
        arrival: Timestamp,
        time: Timestamp,
        bytes: u64,
    ) -> bool {
        let lead_ms = time.0.saturating_sub(arrival.0);
        let may_hide_match = match accuracy {
            HeaderAccuracy::Plausible => false,
            HeaderAccuracy::Unknown => {
                lead_ms <= RESCAN_ROUNDING_MS && self.fruitless_bytes < RESCAN_FRUITLESS_BYTES
            }
            HeaderAccuracy::Wrong => {
                lead_ms <= RESCAN_CLOCK_SKEW_MS && self.refuted_bytes < RESCAN_FRUITLESS_BYTES
            }
        };

        may_hide_match || self.spare_bytes_used.saturating_add(bytes) <= RESCAN_SPARE_BYTES
    }

    /// Counts batches that were read. Finding a wrong header is a reason to look for more.
    pub fn charge(&mut self, bytes: u64, expected: HeaderAccuracy, found: HeaderAccuracy) {
        self.spare_bytes_used += bytes;

        // One large segment must not use up the budget.
        let counted = bytes.min(RESCAN_FRUITLESS_BYTES / 4);
        if found == HeaderAccuracy::Wrong {
            self.fruitless_bytes = 0;
            self.refuted_bytes = 0;
        } else if expected == HeaderAccuracy::Wrong {
            self.refuted_bytes += counted;
        } else {
            self.fruitless_bytes += counted;
        }
    }
}

/// Returns whether `time` is over a century after the record's arrival, as a time in microseconds is.
#[must_use]
pub const fn is_far_future(time: Timestamp, arrival: Timestamp) -> bool {
    time.0.saturating_sub(arrival.0) > FUTURE_MS_MAX
}

/// Returns whether a record's age can be counted from `time`. As in Kafka, a negative time means that it has none.
#[must_use]
pub const fn is_usable(time: Timestamp, arrival: Timestamp) -> bool {
    time.0 >= 0 && !is_far_future(time, arrival)
}

/// Returns the time from which a record's age is counted: its timestamp if that is usable, and otherwise its arrival.
#[must_use]
pub const fn age_origin(time: Timestamp, arrival: Timestamp) -> Timestamp {
    if is_usable(time, arrival) {
        time
    } else {
        arrival
    }
}

#[cfg(test)]
mod tests {
    use super::HeaderAccuracy::{Plausible, Unknown, Wrong};
    use super::*;

    const NOW: Timestamp = Timestamp(1_800_000_000_000);
    const YEAR_MS: i64 = 365 * 86_400_000;

    #[test]
    fn only_missing_and_far_future_times_age_from_their_arrival() {
        for time in [0, 1, NOW.0 + 99 * YEAR_MS] {
            assert_eq!(age_origin(Timestamp(time), NOW), Timestamp(time));
        }
        for time in [i64::MIN, -1, NOW.0 + 101 * YEAR_MS, NOW.0 * 1000, i64::MAX] {
            assert_eq!(age_origin(Timestamp(time), NOW), NOW);
        }
    }

    #[test]
    fn a_search_stops_rereading_batches_whose_headers_are_right() {
        let large = RESCAN_FRUITLESS_BYTES;
        let mut budget = RescanBudget::default();
        assert!(budget.allows(Plausible, NOW, NOW, RESCAN_SPARE_BYTES));
        assert!(!budget.allows(Plausible, NOW, NOW, large));

        for expected in [Unknown, Wrong] {
            for _ in 0..4 {
                assert!(budget.allows(expected, NOW, NOW, large));
                budget.charge(large, expected, Plausible);
            }
            assert!(!budget.allows(expected, NOW, NOW, 1));
        }

        budget.charge(large, Unknown, Wrong);
        assert!(budget.allows(Unknown, NOW, NOW, large));
        assert!(!budget.allows(Wrong, Timestamp(NOW.0 - YEAR_MS), NOW, large));
    }
}
