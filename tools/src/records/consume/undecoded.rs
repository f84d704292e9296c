//! Counts the records that `--filter` or `--search` left out without being able to decode them.

use crate::support::output::{counted, note};
use raftline_client::ConsumedRecord;

/// A count that is printed when it is dropped, so that it appears however the command ends.
#[derive(Default)]
pub(super) struct UndecodedCount {
    records: u64,
    reported: u64,
}

impl UndecodedCount {
    /// Counts a record. Only the first record's cause is printed.
    pub(super) fn add(&mut self, record: &ConsumedRecord, cause: &str) {
        if self.records == 0 {
            note(&format!(
                "warning: offset {} of {}/{} was not fully searched: {cause:.500}",
                record.offset, record.topic, record.partition
            ));
        }
        self.records += 1;
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.records == 0
    }

    pub(super) const fn has_unreported(&self) -> bool {
        self.records > self.reported
    }

    /// Prints the count, if it has grown since it was last printed.
    pub(super) fn report(&mut self) {
        if self.has_unreported() {
            self.reported = self.records;
            note(&format!(
                "warning: {} could not be decoded, so matches may be missing. To see them, omit --filter and --search",
                counted(self.records, "record")
            ));
        }
    }
}

impl Drop for UndecodedCount {
    fn drop(&mut self) {
        self.report();
    }
}
