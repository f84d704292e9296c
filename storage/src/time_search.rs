//! Finds records by their timestamps.

use crate::disk::Disk;
use crate::error::ReadError;
use crate::index::{Point, batch_time_max};
use crate::log::Log;
use crate::segment_times::SCAN_STEP_BYTES;
use bytes::Bytes;
use raftline_proto::batch::BatchView;
use raftline_proto::ids::Offset;
use raftline_proto::record_time::{HeaderAccuracy, RescanBudget};
use raftline_proto::time::Timestamp;
use std::ops::{ControlFlow, Range};

/// A stored batch that has records.
pub(crate) struct StoredBatch {
    pub(crate) base_offset: Offset,
    /// The max timestamp in its header.
    pub(crate) declared: Timestamp,
    pub(crate) bytes: Bytes,
}

/// How much of a doubtful segment a search must read.
#[derive(Clone, Copy)]
enum Extent {
    FirstMatch,
    Whole,
}

type SearchResult = Result<Option<(Offset, Timestamp)>, ReadError>;

impl<D: Disk> Log<D> {
    /// Returns the offset and timestamp of the first record at or after `time`, among the batches that end at or below
    /// `up_to`.
    ///
    /// # Errors
    /// Fails if the log cannot be read.
    pub fn offset_at(&self, time: Timestamp, up_to: Offset) -> SearchResult {
        self.offset_at_from(time, Offset::ZERO, up_to)
    }

    /// Searches like [`Log::offset_at`], but ignores records below `from`.
    ///
    /// # Errors
    /// Fails if the log cannot be read.
    pub fn offset_at_from(&self, time: Timestamp, from: Offset, up_to: Offset) -> SearchResult {
        let offsets = from..up_to;
        let mut budget = RescanBudget::default();

        for nth in self.segments_within(&offsets) {
            let segment = &self.segments[nth];
            let index = &segment.index;
            let has_deleted_records = segment.header.base_offset < from;
            let extent = if has_deleted_records {
                Extent::Whole
            } else {
                Extent::FirstMatch
            };

            let corrected_max = self.corrected_max(nth, time, extent, &mut budget)?;
            if corrected_max.or(index.time_max()) < Some(time) {
                continue;
            }

            let trusts_headers = corrected_max.is_none();
            let from = from.max(segment.times.older_below(time));
            let point = match index.by_time(time) {
                Some(point) if trusts_headers && point.offset >= from => Some(point),
                Some(_) | None => index.by_offset(from),
            };

            let found = self.visit_batches(nth, point, &(from..up_to), |batch| {
                if trusts_headers && batch.declared < time {
                    return ControlFlow::Continue(());
                }

                let records = batch.records_from(from);
                if let Some(record) = records.iter().find(|record| record.1 >= time) {
                    return ControlFlow::Break(*record);
                }

                // The records are unreadable, or older than declared. A slightly early result is harmless.
                let relies_on_header = trusts_headers || records.is_empty();
                if relies_on_header && batch.declared >= time && batch.base_offset >= from {
                    return ControlFlow::Break((batch.base_offset, time));
                }
                ControlFlow::Continue(())
            })?;

            if found.is_some() {
                return Ok(found);
            }
        }

        Ok(None)
    }

    /// Returns the offset and timestamp of the first record with the maximum timestamp, among the batches that end at
    /// or below `up_to`.
    ///
    /// # Errors
    /// Fails if the log cannot be read.
    pub fn newest(&self, up_to: Offset) -> SearchResult {
        self.newest_from(Offset::ZERO, up_to)
    }

    /// Searches like [`Log::newest`], but ignores records below `from`.
    ///
    /// # Errors
    /// Fails if the log cannot be read.
    pub fn newest_from(&self, from: Offset, up_to: Offset) -> SearchResult {
        let offsets = from..up_to;
        let mut budget = RescanBudget::default();
        let mut newest = None;

        for nth in self.segments_within(&offsets).rev() {
            let segment = &self.segments[nth];
            let to_exceed = newest.unwrap_or(Timestamp(i64::MIN));
            let corrected_max = self.corrected_max(nth, to_exceed, Extent::Whole, &mut budget)?;
            let segment_max = corrected_max.or(segment.index.time_max());
            if segment_max <= newest {
                continue;
            }

            // A scan of the growing last segment may include records that this view of the log lacks.
            let is_exact =
                corrected_max.is_none() || segment.times.scan().up_to <= segment.next_offset;
            if is_exact && from <= segment.header.base_offset && segment.next_offset <= up_to {
                newest = segment_max;
                continue;
            }

            self.visit_batches(nth, segment.index.by_offset(from), &offsets, |batch| {
                let batch_max = if corrected_max.is_none() && batch.base_offset >= from {
                    Some(batch.declared)
                } else {
                    batch.records_from(from).iter().map(|record| record.1).max()
                };

                newest = newest.max(batch_max);
                ControlFlow::<()>::Continue(())
            })?;
        }

        newest.map_or(Ok(None), |newest| self.offset_at_from(newest, from, up_to))
    }

    /// Calls `visit` for each batch of segment `nth`, from `point` on, whose last offset is within `offsets`.
    pub(crate) fn visit_batches<T>(
        &self,
        nth: usize,
        point: Option<Point>,
        offsets: &Range<Offset>,
        mut visit: impl FnMut(StoredBatch) -> ControlFlow<T>,
    ) -> Result<Option<T>, ReadError> {
        let mut cursor = self.cursor_from(nth, point);
        let mut bytes_read = 0;

        while let Some(location) = cursor.next_below(offsets.end)?
            && location.nth == nth
        {
            let header = location.header;
            let bytes = cursor.payload(&location)?;
            if header.next_offset() > offsets.end {
                break;
            }

            // Most searches end within a few entries, so the read-ahead starts small.
            bytes_read += header.entry_bytes();
            cursor.ahead(bytes_read);

            if header.next_offset() > offsets.start
                && let Some(declared) = batch_time_max(header.kind, [&bytes, &[]])
            {
                let batch = StoredBatch {
                    base_offset: header.base_offset,
                    declared,
                    bytes,
                };
                if let ControlFlow::Break(result) = visit(batch) {
                    return Ok(Some(result));
                }
            }
        }

        Ok(None)
    }

    /// Returns the positions of the segments that overlap `offsets`.
    fn segments_within(&self, offsets: &Range<Offset>) -> Range<usize> {
        let segments = &self.segments;
        let from = segments.partition_point(|segment| segment.next_offset <= offsets.start);
        let up_to = segments.partition_point(|segment| segment.header.base_offset < offsets.end);
        from..up_to
    }

    /// Returns the real maximum timestamp of segment `nth` if it has a wrong header. Returns `None` if a search for
    /// `time` may rely on the headers.
    fn corrected_max(
        &self,
        nth: usize,
        time: Timestamp,
        extent: Extent,
        budget: &mut RescanBudget,
    ) -> Result<Option<Timestamp>, ReadError> {
        let segment = &self.segments[nth];
        let mut scan = segment.times.scan();
        let accuracy = self.accuracy_of(segment);
        let is_doubtful = accuracy != HeaderAccuracy::Plausible;

        // A wrong header may hide an earlier match in the segment that the index selects.
        let is_selected = segment.index.time_max() >= Some(time);
        let is_worth_reading = is_doubtful && is_selected
            || budget.allows(accuracy, segment.times.last_arrival, time, segment.end);

        if scan.up_to < segment.next_offset && is_worth_reading {
            let bytes_max = if is_doubtful {
                u64::MAX
            } else {
                SCAN_STEP_BYTES
            };
            let wanted = match extent {
                Extent::FirstMatch => Some(time),
                Extent::Whole => None,
            };

            scan = self.scan_times(nth, bytes_max, wanted)?;
            budget.charge(segment.end, accuracy, scan.times.accuracy);
        }

        if scan.times.accuracy != HeaderAccuracy::Wrong {
            Ok(None)
        } else if scan.up_to >= segment.next_offset {
            Ok(scan.times.max)
        } else {
            Ok(scan.times.max.max(segment.index.time_max()))
        }
    }
}

impl StoredBatch {
    /// Returns the offset and timestamp of each readable record at or after `from`.
    fn records_from(&self, from: Offset) -> Vec<(Offset, Timestamp)> {
        let Ok(view) = BatchView::open(&self.bytes) else {
            return Vec::new();
        };

        view.records()
            .map_while(Result::ok)
            .filter(|record| record.offset >= from)
            .map(|record| (record.offset, record.timestamp))
            .collect()
    }
}
