//! Writes a new log from salvaged entries.

use crate::disk::{Disk, DiskFile};
use crate::segment::{CompactedRange, SegmentHeader, SegmentStart, encode_membership};
use raftline_proto::entry::gap::Gap;
use raftline_proto::entry::{EntryHeader, EntryKind};
use raftline_proto::ids::{EntryId, GroupId, Index, Offset, Position};
use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;

/// A log that is being written into an empty directory. The caller must fsync its files.
///
/// The segments have the compacted format, in which a long run of gaps takes little space. They do not count as
/// compacted, so the next compaction reads them all.
pub struct LogBuilder<'a, D: Disk> {
    disk: &'a D,
    dir: &'a Path,
    group: GroupId,
    last: EntryId,
    next_offset: Offset,
    /// The number of segments so far.
    sequence: u64,
    /// The position after the last complete segment.
    position: Position,
    /// The membership block for the next segment; empty for the group's initial membership.
    membership: Vec<u8>,
    segment: Option<OpenSegment<D::File>>,
}

struct OpenSegment<F> {
    file: Arc<F>,
    header: SegmentHeader,
    /// The latest gaps, which are not in the buffer yet.
    gap: Option<Gap>,
    buffer: Vec<u8>,
    buffer_at: u64,
}

impl<'a, D: Disk> LogBuilder<'a, D> {
    /// Begins a log after the entry `previous`, with `offset` as its first offset.
    pub fn new(
        disk: &'a D,
        dir: &'a Path,
        group: GroupId,
        (previous, offset): (EntryId, Offset),
    ) -> Self {
        Self {
            disk,
            dir,
            group,
            last: previous,
            next_offset: offset,
            sequence: 0,
            position: Position::ZERO,
            membership: Vec::new(),
            segment: None,
        }
    }

    /// Appends an entry, which must have the next index and offset. A gap must be a single entry.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn append(&mut self, entry: &EntryHeader, payload: &[u8]) -> io::Result<()> {
        let mut segment = match self.segment.take() {
            Some(segment) => segment,
            None => self.open_segment()?,
        };
        segment.append(entry, payload)?;

        self.last = entry.id;
        self.next_offset = entry.next_offset();
        if entry.kind == EntryKind::Membership && entry.id.index > Index(1) {
            self.membership = encode_membership(payload);
        }

        if segment.buffer_at >= SEGMENT_BYTES {
            return self.seal(segment);
        }
        self.segment = Some(segment);
        Ok(())
    }

    /// Completes the log, and returns the position of its end.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn finish(mut self) -> io::Result<Position> {
        if let Some(segment) = self.segment.take() {
            self.seal(segment)?;
        }
        Ok(self.position)
    }

    fn open_segment(&mut self) -> io::Result<OpenSegment<D::File>> {
        self.sequence += 1;
        let header = SegmentHeader {
            group: self.group,
            sequence: self.sequence,
            start: if self.sequence == 1 {
                SegmentStart::Begins
            } else {
                SegmentStart::Continues
            },
            previous: self.last,
            base_offset: self.next_offset,
            base_position: self.position,
            snapshot_before: 0,
            has_membership: !self.membership.is_empty(),
            compacted: Some(self.range(0)),
        };

        Ok(OpenSegment {
            file: self.disk.create(&self.dir.join(header.file_name()))?,
            header,
            gap: None,
            buffer: [&header.encode()[..], &self.membership].concat(),
            buffer_at: 0,
        })
    }

    fn seal(&mut self, mut segment: OpenSegment<D::File>) -> io::Result<()> {
        segment.end_gap();
        segment.write()?;

        let range = self.range(segment.buffer_at);
        self.position = range.end_position;
        segment.header.compacted = Some(range);
        segment
            .file
            .write_at(&[IoSlice::new(&segment.header.encode())], 0)
    }

    /// Describes the current segment, if its entries end at the file offset `end`.
    fn range(&self, end: u64) -> CompactedRange {
        CompactedRange {
            last_sequence: self.sequence,
            up_to: self.last.index.next(),
            next_offset: self.next_offset,
            end_position: self.position + end,
            end,
            clean_through: Index::ZERO,
            tombstones_before: Offset::ZERO,
        }
    }
}

impl<F: DiskFile> OpenSegment<F> {
    fn append(&mut self, entry: &EntryHeader, payload: &[u8]) -> io::Result<()> {
        if entry.kind != EntryKind::Gap {
            self.end_gap();
            self.buffer.extend_from_slice(&entry.encode(&[payload]));
            self.buffer.extend_from_slice(payload);
        } else if !self.gap.as_mut().is_some_and(|gap| gap.try_extend(entry)) {
            self.end_gap();
            self.gap = Some(Gap::of(entry));
        }

        if self.buffer.len() >= BUFFER_BYTES {
            self.write()?;
        }
        Ok(())
    }

    fn end_gap(&mut self) {
        if let Some(gap) = self.gap.take() {
            self.buffer.extend(gap.frame().1);
        }
    }

    fn write(&mut self) -> io::Result<()> {
        self.file
            .write_at(&[IoSlice::new(&self.buffer)], self.buffer_at)?;
        self.buffer_at += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }
}

const BUFFER_BYTES: usize = 1 << 20;

/// The size at which a segment is sealed. Retention deletes whole segments.
const SEGMENT_BYTES: u64 = 16 << 20;
