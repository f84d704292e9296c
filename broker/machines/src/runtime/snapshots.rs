//! Decides when to write a snapshot into the log, so that the next leader need not replay all records.

use crate::limits::SNAPSHOT_PART_BYTES;
use crate::machine::{Machine, StatePart};
use alloc::vec::Vec;

/// The schedule and progress of snapshot writing.
#[derive(Debug)]
pub(super) struct Snapshots<P> {
    /// The fewest records between two snapshots.
    after: u64,
    /// The number of records appended since the last snapshot started.
    since: u64,
    /// The number of records that the last snapshot represents.
    size: u64,
    /// The snapshot that is being written, if any.
    in_progress: Option<SnapshotInProgress<P>>,
    /// True after a snapshot part was written. Queued records then take priority.
    wrote_part_last: bool,
}

#[derive(Debug)]
struct SnapshotInProgress<P> {
    /// The number of parts produced so far.
    parts: u32,
    /// The position at which the next part resumes.
    cursor: Option<P>,
    /// The number of records that the snapshot's parts so far represent.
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
        Self { after, since: 0, size: 0, in_progress: None, wrote_part_last: false }
    }

    /// Records that the last snapshot represents `size` records, and that `since` records follow it.
    pub fn set_baseline(&mut self, size: u64, since: u64) {
        (self.size, self.since) = (size, since);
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
        let under_way =
            self.in_progress.get_or_insert(SnapshotInProgress { parts: 0, cursor: None, size: 0, since: 0 });
        let StatePart { state, records, next } =
            machine.snapshot(under_way.cursor.as_ref(), SNAPSHOT_PART_BYTES);
        let (number, is_last) = (under_way.parts, next.is_none());
        under_way.parts += 1;
        under_way.size += records;
        under_way.cursor = next;
        Some(Part { number, is_last, state })
    }

    /// Marks the most recently appended snapshot part as committed, and completes the snapshot if no part remains.
    pub fn written(&mut self) {
        self.wrote_part_last = true;
        if let Some(SnapshotInProgress { cursor: None, size, since, .. }) = self.in_progress {
            self.set_baseline(size, since);
            self.in_progress = None;
        }
    }

    /// Abandons the snapshot after the log rejected one of its parts. The next attempt waits for as many new records as
    /// a regular snapshot does.
    pub fn refused(&mut self) {
        (self.since, self.in_progress) = (0, None);
    }
}
