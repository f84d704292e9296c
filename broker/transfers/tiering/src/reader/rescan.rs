//! Decides which uploaded batches a search by time reads although their headers do not select them.

use crate::limits::SCAN_BYTES_MAX;
use crate::object::{Block, NO_TIMESTAMP};
use raftline_proto::batch::{BatchHeader, RecordTimes};
use raftline_proto::manifest::Row;
use raftline_proto::record_time::{HeaderAccuracy, RescanBudget};
use raftline_proto::time::Timestamp;

/// The extra work of one search so far.
#[derive(Default)]
pub(super) struct Rescan {
    budget: RescanBudget,
    /// The bytes that were read and decompressed to check plausible headers.
    work_bytes: u64,
}

impl Rescan {
    /// Returns whether a row is worth reading for a record at or after `time` that its max timestamp hides.
    pub(super) fn doubts_row(&self, row: &Row, time: Timestamp) -> bool {
        self.doubts(row, row.max_timestamp, row.batch_bytes, time)
    }

    /// Returns the same for one of the row's blocks.
    pub(super) fn doubts_block(&self, row: &Row, block: &Block, time: Timestamp) -> bool {
        self.doubts(row, block.max_timestamp, block.chunk.bytes.into(), time)
    }

    /// Returns the greatest timestamp in one of the row's batches. Reads the records if the header is in doubt.
    pub(super) fn max_timestamp(
        &mut self,
        row: &Row,
        header: &BatchHeader,
        batch: &[u8],
    ) -> Timestamp {
        if header.record_count == 0 {
            return NO_TIMESTAMP;
        }
        if row.times.is_some_and(|times| !times.has_wrong_header) {
            return header.max_timestamp;
        }

        let expected = accuracy_of(header.max_timestamp);
        let is_plausible = !header.understates_max_timestamp();
        if is_plausible && self.work_bytes >= SCAN_BYTES_MAX {
            self.budget
                .charge(batch.len() as u64, expected, HeaderAccuracy::Plausible);
            return header.max_timestamp;
        }

        let times = RecordTimes::of(batch, header.max_timestamp, row.uploaded_at);
        self.budget
            .charge(batch.len() as u64, expected, times.accuracy);
        if is_plausible {
            self.work_bytes += times.work_bytes;
        }
        times.max.unwrap_or(NO_TIMESTAMP)
    }

    fn doubts(&self, row: &Row, declared: Timestamp, bytes: u64, time: Timestamp) -> bool {
        if row.times.is_some() || declared == NO_TIMESTAMP {
            return false;
        }

        self.budget
            .allows(accuracy_of(declared), row.uploaded_at, time, bytes)
    }
}

/// Judges batches by a max timestamp that was taken from their headers.
const fn accuracy_of(declared: Timestamp) -> HeaderAccuracy {
    if declared.0 > 0 {
        HeaderAccuracy::Unknown
    } else {
        HeaderAccuracy::Wrong
    }
}
