//! Trims the start of a log, and hides the deleted records that remain in its first segment from searches.
//!
//! A trim has two steps, so that no caller blocks on the disk. First, the new first segment's header is marked and
//! joins the next fsync. Once that is confirmed, the earlier segments are removed. Until then the log is unchanged.

use crate::disk::{Disk, DiskFile};
use crate::error::ReadError;
use crate::log::Log;
use crate::segment::SegmentStart;
use bytes::Bytes;
use raftline_proto::batch::{BatchHeader, BatchView};
use raftline_proto::command::TrimReason;
use raftline_proto::entry::EntryKind;
use raftline_proto::ids::{EntryId, Index, Offset, Position, Term};
use raftline_proto::time::Timestamp;
use std::io::{self, IoSlice};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::vec;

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
    /// by age.
    #[must_use]
    pub fn expired_prefix(
        &self,
        older_than: Option<Timestamp>,
        bytes_max: Option<u64>,
        up_to: Index,
    ) -> Option<ExpiredPrefix> {
        let too_old = |time: Option<Timestamp>| older_than.is_some_and(|limit| time < Some(limit));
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
            let expired =
                too_old(time) && (!is_last || time.is_some() && self.write_buffer.is_empty());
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

    /// Returns the offset and timestamp of the first record at or after a timestamp, like [`Log::offset_at`], but
    /// ignores records below `from`.
    ///
    /// # Errors
    /// Fails if the log cannot be read.
    pub fn offset_at_from(
        &self,
        timestamp: Timestamp,
        from: Offset,
        up_to: Offset,
    ) -> Result<Option<(Offset, Timestamp)>, ReadError> {
        match self.offset_at(timestamp, up_to)? {
            // The match is a deleted record. Timestamps need not be ordered, so search the remaining records.
            Some((offset, _)) if offset < from => self.search(from, up_to, |header, records| {
                let first_match = (header.max_timestamp >= timestamp)
                    .then(|| records().find(|(_, time)| *time >= timestamp))
                    .flatten();
                first_match.map_or(ControlFlow::Continue(()), ControlFlow::Break)
            }),
            first_match => Ok(first_match),
        }
    }

    /// Returns the offset and timestamp of the record with the highest timestamp, like [`Log::newest`], but ignores
    /// records below `from`.
    ///
    /// # Errors
    /// Fails if the log cannot be read.
    pub fn newest_from(
        &self,
        from: Offset,
        up_to: Offset,
    ) -> Result<Option<(Offset, Timestamp)>, ReadError> {
        match self.newest(up_to)? {
            Some((offset, _)) if offset < from => {
                let mut newest: Option<(Offset, Timestamp)> = None;
                let is_newer = |newest: Option<(Offset, Timestamp)>, time| {
                    newest.is_none_or(|(_, newest_time)| newest_time < time)
                };
                self.search(from, up_to, |header, records| {
                    if is_newer(newest, header.max_timestamp) {
                        for record in records() {
                            if is_newer(newest, record.1) {
                                newest = Some(record);
                            }
                        }
                    }

                    ControlFlow::Continue(())
                })?;

                Ok(newest)
            }
            record_in_range => Ok(record_in_range),
        }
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

    /// Calls `visit` for each batch with records at or after `from`, passing its header and a function that decodes
    /// those records. Unreadable records are skipped.
    fn search(
        &self,
        from: Offset,
        up_to: Offset,
        mut visit: impl FnMut(
            &BatchHeader,
            &dyn Fn() -> vec::IntoIter<OffsetAndTime>,
        ) -> ControlFlow<OffsetAndTime>,
    ) -> Result<Option<OffsetAndTime>, ReadError> {
        let Some((nth, point)) = self.locate_offset(from.max(self.start.1))? else {
            return Ok(None);
        };

        // Use a single cursor, because a read view has too few index points to restart from.
        let mut cursor = self.cursor_from(nth, point);
        cursor.ahead(SEARCH_BYTES);

        while let Some(location) = cursor.next_below(up_to)? {
            let batch = cursor.payload(&location)?;
            if location.header.next_offset() > up_to {
                break;
            }

            if location.header.kind == EntryKind::Data && location.header.next_offset() > from {
                let Ok(header) = BatchHeader::decode(&batch) else {
                    break;
                };
                if let ControlFlow::Break(record) = visit(&header, &|| records_from(&batch, from)) {
                    return Ok(Some(record));
                }
            }
        }

        Ok(None)
    }
}

/// A record's offset and time.
type OffsetAndTime = (Offset, Timestamp);

fn records_from(batch: &Bytes, from: Offset) -> vec::IntoIter<OffsetAndTime> {
    let Ok(view) = BatchView::open(batch) else {
        return Vec::new().into_iter();
    };

    let records = view
        .records()
        .map_while(Result::ok)
        .map(|record| (record.offset, record.timestamp));
    records
        .filter(|(offset, _)| *offset >= from)
        .collect::<Vec<_>>()
        .into_iter()
}

/// The read-ahead of a search.
const SEARCH_BYTES: u64 = 1 << 20;
