//! The sparse index of one segment, with a point every 16 KiB. Searchable by entry index, record offset or time.
//!
//! The index lives in memory and is loaded from the footer or built by a scan. A search returns a point at or before
//! the target, and the caller walks the entry headers from there.

use raftline_proto::cursor::{CursorError, Reader, Writer};
use raftline_proto::entry::{EntryHeader, EntryKind};
use raftline_proto::ids::{Index, Offset};
use raftline_proto::record_time::HeaderAccuracy;
use raftline_proto::time::Timestamp;

/// One element of a segment's sparse index: an entry from which a search starts reading forward.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Point {
    pub(crate) index: Index,
    /// The entry's base offset.
    pub(crate) offset: Offset,
    /// The entry's offset in the file.
    pub(crate) at: u64,
    /// The maximum timestamp from the segment's start up to the next element of the sparse index. Record timestamps may
    /// decrease, but their running maximum does not, so it can be binary-searched.
    time_max: Option<Timestamp>,
}

impl Point {
    /// Returns a starting place that is not part of an index: the entry `header` at file offset `at`.
    pub(crate) const fn of(header: &EntryHeader, at: u64) -> Self {
        Self {
            index: header.id.index,
            offset: header.base_offset,
            at,
            time_max: None,
        }
    }
}

/// The sparse index of one segment. Its points ascend in every field.
#[derive(Clone, Debug, Default)]
pub(crate) struct SparseIndex {
    points: Vec<Point>,
    /// The first entry that has a timestamp, and that timestamp.
    time_first: Option<(Index, Timestamp)>,
}

/// The distance in bytes between two entries that a segment's sparse index lists. Reading the entry headers between
/// them takes a few microseconds, and each listed entry costs 40 bytes.
pub(crate) const POINT_EVERY_BYTES: u64 = 16 << 10;

impl SparseIndex {
    /// Adds the next entry, which is at file offset `at`.
    pub(crate) fn note(&mut self, header: &EntryHeader, at: u64, time_max: Option<Timestamp>) {
        let time_max_before = self.time_max();
        if self.time_first.is_none() {
            self.time_first = time_max.map(|time| (header.id.index, time));
        }

        let is_point_due = self
            .points
            .last()
            .is_none_or(|last| at - last.at >= POINT_EVERY_BYTES);
        if is_point_due {
            let offset = header.base_offset;
            // An idle log's segment has only one point, so do not over-allocate.
            self.points
                .reserve_exact(usize::from(self.points.is_empty()));
            self.points.push(Point {
                index: header.id.index,
                offset,
                at,
                time_max: time_max_before,
            });
        }

        if let Some(last) = self.points.last_mut() {
            last.time_max = time_max_before.max(time_max);
        }
    }

    /// Returns the maximum timestamp in the segment.
    pub(crate) fn time_max(&self) -> Option<Timestamp> {
        self.points.last().and_then(|last| last.time_max)
    }

    /// Returns the maximum timestamp of the first batch that has one.
    pub(crate) fn time_first(&self) -> Option<Timestamp> {
        self.time_first.map(|(_, time)| time)
    }

    /// Returns the last element of the sparse index at or before the entry `index`.
    pub(crate) fn by_index(&self, index: Index) -> Option<Point> {
        self.last_where(|point| point.index <= index)
    }

    /// Returns the last element of the sparse index at or before the record `offset`.
    pub(crate) fn by_offset(&self, offset: Offset) -> Option<Point> {
        self.last_where(|point| point.offset <= offset)
    }

    /// Returns the last element of the sparse index at or before file offset `at`.
    pub(crate) fn by_file_offset(&self, at: u64) -> Option<Point> {
        self.last_where(|point| point.at <= at)
    }

    /// Returns the index point from which reading forward reaches the first entry with a timestamp of `time` or later.
    pub(crate) fn by_time(&self, time: Timestamp) -> Option<Point> {
        let at = self
            .points
            .partition_point(|point| point.time_max < Some(time));
        self.points.get(at).copied()
    }

    /// Returns a copy of the sparse index that has only its first element and those in `required_points`. A search with
    /// the copy finds the same entries, but may read more of the segment to reach them.
    pub(crate) fn thinned(&self, required_points: &[Option<Point>]) -> Self {
        let mut points: Vec<Point> = Vec::new();
        for point in required_points.iter().flatten().chain(self.points.first()) {
            let place = points.partition_point(|before| before.at <= point.at);
            points.insert(place, *point);
        }
        points.dedup();

        // A point's timestamp covers all entries up to the next remaining point.
        let mut time_max = self.time_max();
        for point in points.iter_mut().rev() {
            point.time_max = time_max;
            time_max = self
                .last_where(|before| before.at < point.at)
                .and_then(|before| before.time_max);
        }

        Self {
            points,
            time_first: self.time_first,
        }
    }

    /// Prepares the sparse index for truncating the segment at the entry `from`: removes the last point at or before
    /// that entry and all later points. Returns the first removed point. The caller must read the entries from there up
    /// to `from`, and add them to the index again.
    pub(crate) fn truncate(&mut self, from: Index) -> Option<Point> {
        let keep_count = self
            .points
            .partition_point(|point| point.index <= from)
            .saturating_sub(1);
        let point = self.points.get(keep_count).copied();
        self.points.truncate(keep_count);
        self.time_first = self
            .time_first
            .filter(|(index, _)| point.as_ref().is_some_and(|point| *index < point.index));
        point
    }

    /// Encodes the index for a footer. The accuracy shares the byte that says whether there is a first timestamp.
    /// Versions before 0.4.0 write 1 there, and accept any value but 0.
    pub(crate) fn encode(&self, writer: &mut Writer, accuracy: HeaderAccuracy) {
        let (first_index, first_time) = self.time_first.unwrap_or_default();
        writer.u64(first_index.0);
        writer.u8(match (self.time_first, accuracy) {
            (None, _) => 0,
            (Some(_), HeaderAccuracy::Unknown) => 1,
            (Some(_), HeaderAccuracy::Plausible) => 2,
            (Some(_), HeaderAccuracy::Wrong) => 3,
        });
        writer.u64(first_time.0.cast_unsigned());

        writer.u64(self.points.len() as u64);
        for Point {
            index,
            offset,
            at,
            time_max,
        } in &self.points
        {
            for field in [index.0, offset.0, *at] {
                writer.u64(field);
            }
            put_time(writer, *time_max);
        }
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<(Self, HeaderAccuracy), CursorError> {
        let first_index = Index(reader.u64()?);
        let tag = reader.u8()?;
        let first_time = Timestamp(reader.u64()?.cast_signed());

        let time_first = (tag != 0).then_some((first_index, first_time));
        let accuracy = match tag {
            0 | 2 => HeaderAccuracy::Plausible,
            1 if first_time.0 > 0 => HeaderAccuracy::Unknown,
            _ => HeaderAccuracy::Wrong,
        };

        let count = reader.u64()?;

        let mut points = Vec::new();
        for _ in 0..count {
            let index = Index(reader.u64()?);
            let offset = Offset(reader.u64()?);
            let at = reader.u64()?;
            points.push(Point {
                index,
                offset,
                at,
                time_max: get_time(reader)?,
            });
        }

        Ok((Self { points, time_first }, accuracy))
    }

    fn last_where(&self, holds: impl Fn(&Point) -> bool) -> Option<Point> {
        let count = self.points.partition_point(holds);
        count.checked_sub(1).map(|last| self.points[last])
    }
}

fn put_time(writer: &mut Writer, time: Option<Timestamp>) {
    writer.u8(time.is_some().into());
    writer.u64(time.map_or(0, |time| time.get().cast_unsigned()));
}

fn get_time(reader: &mut Reader<'_>) -> Result<Option<Timestamp>, CursorError> {
    let is_some = reader.u8()? != 0;
    let time = Timestamp(reader.u64()?.cast_signed());
    Ok(is_some.then_some(time))
}

/// Encodes an optional index and timestamp for a footer.
pub(crate) fn put_timed(writer: &mut Writer, timed: Option<(Index, Timestamp)>) {
    writer.u64(timed.map_or(0, |(index, _)| index.0));
    put_time(writer, timed.map(|(_, time)| time));
}

pub(crate) fn get_timed(
    reader: &mut Reader<'_>,
) -> Result<Option<(Index, Timestamp)>, CursorError> {
    let index = Index(reader.u64()?);
    Ok(get_time(reader)?.map(|time| (index, time)))
}

/// Returns the maximum timestamp of a data entry whose payload is in two parts. `max_timestamp` is at bytes 35..43 of a
/// Kafka record batch, big-endian. Returns `None` for a batch that compaction has emptied.
pub(crate) fn batch_time_max(kind: EntryKind, payload: [&[u8]; 2]) -> Option<Timestamp> {
    if kind != EntryKind::Data || payload[0].len() + payload[1].len() < BATCH_HEADER_BYTES {
        return None;
    }

    if field_at(payload, RECORD_COUNT_AT) == [0; 4] {
        return None;
    }

    let time_max = i64::from_be_bytes(field_at(payload, MAX_TIMESTAMP_AT));
    Some(Timestamp(time_max))
}

/// Returns the `N` bytes at `at` of two consecutive parts, which must be long enough.
pub(crate) fn field_at<const N: usize>([first, second]: [&[u8]; 2], at: usize) -> [u8; N] {
    let rest = match at.checked_sub(first.len()) {
        Some(at) => &second[at..],
        None => &first[at..],
    };
    let byte = |nth: usize| *rest.get(nth).unwrap_or_else(|| &second[nth - rest.len()]);

    rest.first_chunk()
        .copied()
        .unwrap_or_else(|| std::array::from_fn(byte))
}

const MAX_TIMESTAMP_AT: usize = 35;
const RECORD_COUNT_AT: usize = 57;
const BATCH_HEADER_BYTES: usize = 61;

#[cfg(test)]
mod tests {
    use super::*;
    use raftline_proto::ids::{EntryId, GroupId, Term};

    fn header(index: u64, offset: u64) -> EntryHeader {
        EntryHeader {
            group: GroupId(1),
            id: EntryId::new(Term(1), Index(index)),
            kind: EntryKind::Data,
            base_offset: Offset(offset),
            record_count: 10,
            payload_bytes: 0,
        }
    }

    fn index_of(times: &[i64]) -> SparseIndex {
        let mut index = SparseIndex::default();
        for (nth, time) in (0..).zip(times) {
            let at = 64 + nth * POINT_EVERY_BYTES / 2;
            index.note(&header(nth + 1, nth * 10), at, Some(Timestamp(*time)));
        }
        index
    }

    #[test]
    fn searches_return_a_point_at_or_before_the_target() {
        let index = index_of(&[1, 2, 3, 4, 5, 6]);
        assert_eq!(index.points.len(), 3);

        for wanted in 1..=6 {
            let point = index.by_index(Index(wanted)).unwrap();
            assert!(point.index.0 <= wanted && wanted < point.index.0 + 2);
        }

        for wanted in 0..60 {
            let point = index.by_offset(Offset(wanted)).unwrap();
            assert!(point.offset.0 <= wanted && wanted < point.offset.0 + 20);
        }
        assert_eq!(index.by_index(Index(0)), None);
    }

    #[test]
    fn time_search_handles_decreasing_timestamps() {
        let index = index_of(&[5, 9, 1, 2, 7, 12]);
        assert_eq!(index.by_time(Timestamp(9)).unwrap().index, Index(1));
        assert_eq!(index.by_time(Timestamp(10)).unwrap().index, Index(5));
        assert_eq!(index.by_time(Timestamp(13)), None);
        assert_eq!(index.time_max(), Some(Timestamp(12)));
    }

    #[test]
    fn truncate_returns_the_point_to_rescan_from() {
        let mut index = index_of(&[1, 2, 3, 4, 5, 6]);
        assert_eq!(index.truncate(Index(4)).unwrap().index, Index(3));
        assert_eq!(index.points.len(), 1);
        assert_eq!(index.time_max(), Some(Timestamp(2)));
        assert_eq!(index.time_first(), Some(Timestamp(1)));
        assert_eq!(index.truncate(Index(1)).unwrap().index, Index(1));
        assert_eq!((index.time_max(), index.time_first()), (None, None));
    }

    #[test]
    fn first_timestamp_is_truncated_with_its_entry() {
        let mut index = SparseIndex::default();
        let every = POINT_EVERY_BYTES;
        index.note(&header(1, 0), 64, None);
        index.note(&header(2, 0), 64 + every, Some(Timestamp(7)));
        index.note(&header(3, 0), 64 + 2 * every, Some(Timestamp(5)));
        assert_eq!(index.time_first(), Some(Timestamp(7)));

        index.truncate(Index(3));
        assert_eq!(index.time_first(), Some(Timestamp(7)));
        index.truncate(Index(2));
        assert_eq!(index.time_first(), None);

        index.note(&header(2, 0), 64 + every, Some(Timestamp(9)));
        assert_eq!(index.time_first(), Some(Timestamp(9)));
    }

    #[test]
    fn batch_timestamp_is_read_across_payload_parts() {
        let mut batch = vec![0; 61];
        batch[35..43].copy_from_slice(&0x0102_0304_0506_0708_i64.to_be_bytes());
        assert_eq!(
            batch_time_max(EntryKind::Data, [&batch, &[]]),
            None,
            "it has no records"
        );

        batch[60] = 1;
        for cut in 0..=61 {
            let (head, tail) = batch.split_at(cut);
            let time = batch_time_max(EntryKind::Data, [head, tail]);
            assert_eq!(time, Some(Timestamp(0x0102_0304_0506_0708)));
        }

        assert_eq!(batch_time_max(EntryKind::Data, [&batch[..60], &[]]), None);
        assert_eq!(batch_time_max(EntryKind::NoOp, [&batch, &[]]), None);
    }
}
