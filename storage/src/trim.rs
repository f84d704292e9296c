//! Trims the start of a log.
//!
//! A trim has two steps, so that no caller blocks on the disk. First, the new first segment's header is marked and
//! joins the next fsync. Once that is confirmed, the earlier segments are removed. Until then the log is unchanged.

use crate::disk::{Disk, DiskFile};
use crate::error::ReadError;
use crate::log::Log;
use crate::segment::SegmentStart;
use crate::segment_times::Age;
use raftline_proto::command::TrimReason;
use raftline_proto::ids::{EntryId, Index, Offset, Position, Term};
use raftline_proto::time::Timestamp;
use std::io::{self, IoSlice};
use std::sync::Arc;

/// A segment that is about to become the log's first, because retention is deleting the earlier ones. The change takes
/// effect once the flag in its header is durable.
pub(crate) struct PendingStart<D: Disk> {
    pub(crate) sequence: u64,
    /// The index of its first entry.
    pub(crate) first: Index,
    pub(crate) file: Arc<D::File>,
    /// The sequence number of the last fsync that was requested before this segment's header was marked as the log's
    /// new start. Only a later fsync makes that mark durable.
    pub(crate) after: u64,
}

/// The combined effect of one or more completed deletions of a log's oldest segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TrimReport {
    /// The log's start before the deletion: the id of the entry before its first entry, and its first record offset.
    pub before: (EntryId, Offset),
    /// The log's start after the deletion: the id of the entry before its first entry, and its first record offset.
    pub start: (EntryId, Offset),
    /// The number of bytes removed.
    pub bytes: u64,
}

/// The oldest part of a log, which has exceeded its retention limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExpiredPrefix {
    /// The records below this offset may be deleted.
    pub below: Offset,
    /// The retention limit, age or size, that the last expired record exceeds.
    pub reason: TrimReason,
}

impl<D: Disk> Log<D> {
    /// Returns the prefix that retention no longer covers, or `None` if all records stay. Changes nothing.
    ///
    /// The prefix consists of whole segments whose newest record is older than `older_than`, or without which at least
    /// `bytes_max` would remain. It excludes segments with an entry at or above `up_to`. The last segment expires only
    /// by age. A segment whose age is in doubt stays until [`Log::defer_time_scan`] has read it.
    #[must_use]
    pub fn expired_prefix(
        &self,
        older_than: Option<Timestamp>,
        bytes_max: Option<u64>,
        up_to: Index,
    ) -> Option<ExpiredPrefix> {
        let mut bytes_left = self.bytes();
        let mut prefix: Option<ExpiredPrefix> = None;
        let candidates = self
            .segments
            .iter()
            .take_while(|segment| segment.up_to <= up_to);
        for segment in candidates {
            bytes_left -= segment.end;
            let time = segment.index.time_max();
            let is_last = segment.header.sequence == self.segments.last()?.header.sequence;
            let exceeds_size =
                !is_last && bytes_max.is_some_and(|bytes_max| bytes_left >= bytes_max);
            let is_old = older_than.is_some_and(|limit| segment.age(limit) == Age::Old);
            let expired = is_old && (!is_last || time.is_some() && self.write_buffer.is_empty());
            if !(expired || exceeds_size) {
                break;
            }

            // If compaction left a segment without timestamps, its offsets expire with a later batch. A consumer
            // positioned there then does not go out of range early.
            let has_offsets = segment.next_offset > self.start.1;
            if has_offsets && (exceeds_size || time.is_some()) {
                let follows_size = prefix.is_some_and(|earlier| earlier.reason == TrimReason::Size);
                let reason = if expired && time.is_some() && !follows_size {
                    TrimReason::Age
                } else if exceeds_size {
                    TrimReason::Size
                } else {
                    // This segment expires for a different reason, so report it after the earlier ones are deleted.
                    break;
                };

                prefix = Some(ExpiredPrefix {
                    below: segment.next_offset,
                    reason,
                });
            }
        }

        prefix
    }

    /// Starts deleting the oldest segments that hold no record at or above `below` and no entry at or above `up_to`.
    /// The last segment always stays. Returns whether such a deletion is in progress.
    ///
    /// The next fsync makes the new log start durable, and [`Log::durable_through`] then removes the segments. Nothing
    /// starts while a compacted segment is being installed ([`Log::next_install`]), because the file marked as the new
    /// start might be replaced.
    ///
    /// # Errors
    /// Fails if the new first segment's header cannot be written. The log is unchanged.
    pub fn trim(&mut self, below: Offset, up_to: Index) -> io::Result<bool> {
        if self.pending_start.is_some() {
            return Ok(true);
        }

        let nth = self.trimmable_count(below, up_to);
        if nth == 0 || self.files.is_pinned() {
            return Ok(false);
        }

        let mut header = self.segments[nth].header;
        header.start = SegmentStart::Begins;
        let file = self.files.get(header.sequence)?;
        file.write_at(&[IoSlice::new(&header.encode())], 0)?;
        self.segments[nth].header = header;

        // Otherwise each deletion would make the next segment young again at a restart.
        file.set_modified(self.segments[nth].times.last_arrival);

        let sequence = header.sequence;
        let first = header.base_index();
        let after = self.durability.tickets;
        self.pending_start = Some(PendingStart {
            sequence,
            first,
            file,
            after,
        });

        Ok(true)
    }

    /// Returns the first entry that [`Log::trim`] would keep, or `None` if it would remove no record.
    #[must_use]
    pub fn first_retained(&self, below: Offset, up_to: Index) -> Option<Index> {
        let header = &self
            .segments
            .get(self.trimmable_count(below, up_to))?
            .header;
        (header.base_offset > self.start.1).then(|| header.base_index())
    }

    /// Returns the combined effect of the deletions of old segments that have completed since the last call.
    pub fn take_trim_report(&mut self) -> Option<TrimReport> {
        self.trim_report.take().map(|report| *report)
    }

    /// Removes the segments before `sequence`, now that its header durably marks it as the log's start. Recovery
    /// ignores any earlier files that a power cut brings back.
    pub(crate) fn complete_trim(&mut self, sequence: u64) {
        let Some(nth) = self
            .segments
            .iter()
            .position(|segment| segment.header.sequence == sequence)
        else {
            return;
        };

        let header = self.segments[nth].header;
        let before = self.start;
        let start = (header.previous, header.base_offset);
        let bytes = self.segments[..nth].iter().map(|segment| segment.end).sum();
        self.start = start;
        self.memberships.begin_with(header.base_index());
        self.move_first_term();

        for segment in self.segments.drain(..nth) {
            let sequence = segment.header.sequence;
            // If the removal fails, retry after the next fsync or at the next startup.
            if self.files.remove(sequence).is_err() {
                self.durability.dead.push((sequence, Position::ZERO));
            }
        }

        self.trim_report = Some(Box::new(match self.take_trim_report() {
            Some(earlier) => TrimReport {
                before: earlier.before,
                start,
                bytes: earlier.bytes + bytes,
            },
            None => TrimReport {
                before,
                start,
                bytes,
            },
        }));
    }

    /// Returns how many leading segments hold no record at or above `below` and no entry at or above `up_to`. Never
    /// counts the last segment.
    fn trimmable_count(&self, below: Offset, up_to: Index) -> usize {
        let is_trimmable = |segment: &crate::segment::Segment| {
            segment.next_offset <= below && segment.up_to <= up_to
        };
        let count = self
            .segments
            .iter()
            .take_while(|segment| is_trimmable(segment))
            .count();
        count.min(self.segments.len().saturating_sub(1))
    }

    /// Returns the end offset of a term like [`Log::end_of_term`], but returns `None` if the term ends below the log
    /// start offset `from`. All replicas thus give the same answer about deleted records, although they remove segment
    /// files at different times.
    ///
    /// # Errors
    /// Fails if the log cannot be read.
    pub fn end_of_term_from(
        &self,
        term: Term,
        from: Offset,
        up_to: Offset,
    ) -> Result<Option<(Term, Offset)>, ReadError> {
        let term_end = self.end_of_term(term, up_to)?;
        Ok(term_end.filter(|(_, end)| *end >= from))
    }
}
