//! Reads the real timestamps of stored batches, whose headers may be wrong.

use crate::limits::BATCH_DECOMPRESSED_BYTES_MAX;
use crate::record_time::{HeaderAccuracy, is_usable};
use crate::time::Timestamp;

/// A summary of the timestamps in the records of some batches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecordTimes {
    /// The greatest timestamp, or `None` without any record.
    pub max: Option<Timestamp>,
    pub accuracy: HeaderAccuracy,
    /// The bytes that were read and decompressed for this summary.
    pub work_bytes: u64,
    usable_max: Option<Timestamp>,
    /// Whether a record is unreadable, or has no usable timestamp.
    ages_from_arrival: bool,
}

impl RecordTimes {
    /// Reads a batch that has records, and whose header has the max timestamp `declared`.
    #[must_use]
    pub fn of(batch: &[u8], declared: Timestamp, arrival: Timestamp) -> Self {
        let mut times = Self::default();
        let scanned = super::scan(batch, BATCH_DECOMPRESSED_BYTES_MAX, &mut |_, record| {
            times.note(record.timestamp, arrival);
            Ok(())
        });

        if scanned.result.is_err() {
            times.note(declared, arrival);
            times.ages_from_arrival = true;
        }
        if times.max != Some(declared) {
            times.accuracy = HeaderAccuracy::Wrong;
        }

        times.work_bytes = (batch.len() + scanned.decompressed_bytes) as u64;
        times
    }

    /// Adds the summary of further batches.
    pub fn merge(&mut self, other: Self) {
        self.max = self.max.max(other.max);
        self.accuracy = self.accuracy.max(other.accuracy);
        self.work_bytes += other.work_bytes;
        self.usable_max = self.usable_max.max(other.usable_max);
        self.ages_from_arrival |= other.ages_from_arrival;
    }

    /// Returns the time from which the youngest record's age is counted, given when the last batch arrived.
    #[must_use]
    pub fn age_origin(&self, arrival: Timestamp) -> Option<Timestamp> {
        if self.ages_from_arrival {
            self.usable_max.max(Some(arrival))
        } else {
            self.usable_max
        }
    }

    fn note(&mut self, time: Timestamp, arrival: Timestamp) {
        self.max = self.max.max(Some(time));

        if is_usable(time, arrival) {
            self.usable_max = self.usable_max.max(Some(time));
        } else {
            self.ages_from_arrival = true;
        }
    }
}
