//! Decides when to write a snapshot into the log, so that a restarted replica need not replay all records.

use crate::limits::SNAPSHOT_PART_BYTES;
use crate::machine::{Machine, StatePart};
use alloc::vec::Vec;

/// The schedule and progress of snapshot writing.
#[derive(Debug)]
pub(super) struct Snapshots<P> {
    /// The minimum number of records to append between two snapshots.
    after: u64,
    /// The number of records appended since the last snapshot started.
    since: u64,
    /// The size of the last snapshot, as the number of records that it stands for.
    size: u64,
    /// The snapshot that is being written, if any.
    in_progress: Option<SnapshotInProgress<P>>,
    /// True if the last append was a snapshot part. Queued records then go before the next part, so that a snapshot
    /// does not block them.
    wrote_part_last: bool,
}

#[derive(Debug)]
struct SnapshotInProgress<P> {
    /// The number of parts produced so far.
    parts: u32,
    /// The position at which the next part resumes.
    cursor: Option<P>,
    /// The size of the parts written so far, as the number of records that they stand for.
    size: u64,
    /// The number of records appended since this snapshot started.
    since: u64,
}

/// A piece of a snapshot that is ready to be appended.
pub(super) struct Part {
    pub number: u32,
    pub is_last: bool,
    pub state: Vec<u8>,
}

impl<P> Snapshots<P> {
    pub fn new(after: u64) -> Self {
        Self {
            after,
            since: 0,
            size: 0,
            in_progress: None,
            wrote_part_last: false,
        }
    }

    /// Sets the counters that schedule the next snapshot: the last snapshot stands for `size` records, and `since`
    /// records follow it in the log.
    pub fn set_baseline(&mut self, size: u64, since: u64) {
        self.size = size;
        self.since = since;
    }

    /// Counts newly committed records.
    pub fn count_records(&mut self, records: usize) {
        self.wrote_part_last = false;
        self.since += records as u64;
        if let Some(under_way) = &mut self.in_progress {
            under_way.since += records as u64;
        }
    }

    /// Returns the next snapshot part, if one is due. `others_wait` says whether records are queued for appending.
    pub fn next<M: Machine<Cursor = P>>(&mut self, machine: &M, others_wait: bool) -> Option<Part> {
        let is_due = self.in_progress.is_some() || self.since >= self.after.max(self.size);
        if !is_due || others_wait && self.wrote_part_last {
            return None;
        }

        let cursor = self
            .in_progress
            .as_ref()
            .and_then(|under_way| under_way.cursor.as_ref());
        let StatePart {
            state,
            records,
            next,
        } = machine.snapshot(cursor, SNAPSHOT_PART_BYTES)?;

        let under_way = self.in_progress.get_or_insert(SnapshotInProgress {
            parts: 0,
            cursor: None,
            size: 0,
            since: 0,
        });
        let number = under_way.parts;
        let is_last = next.is_none();

        under_way.parts += 1;
        under_way.size += records;
        under_way.cursor = next;
        Some(Part {
            number,
            is_last,
            state,
        })
    }

    /// Marks the most recently appended snapshot part as committed, and completes the snapshot if no part remains.
    pub fn written(&mut self) {
        self.wrote_part_last = true;
        if let Some(SnapshotInProgress {
            cursor: None,
            size,
            since,
            ..
        }) = self.in_progress
        {
            self.set_baseline(size, since);
            self.in_progress = None;
        }
    }

    /// Abandons the snapshot after the log rejected one of its parts. The next attempt starts after the usual number of
    /// new records between snapshots.
    pub fn refused(&mut self) {
        self.since = 0;
        self.in_progress = None;
    }
}
