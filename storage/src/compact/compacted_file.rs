//! Writes one compacted segment from unchanged entries, rewritten batches, and placeholders (gaps) for removed entries.

use super::space::SpaceFloor;
use super::{InputSegment, OutputSegment, Replaced, TempFiles};
use crate::disk::{Disk, DiskFile};
use crate::error::CompactionError;
use crate::index::{SparseIndex, batch_time_max};
use crate::recover::Frame;
use crate::segment::{CompactedRange, Dirty, Segment, SegmentHeader, encode_membership};
use crate::segment_times::SegmentTimes;
use bytes::Bytes;
use raftline_proto::entry::EntryHeader;
use raftline_proto::entry::gap::Gap;
use raftline_proto::ids::{Index, Offset, Position};
use raftline_proto::record_time::age_origin;
use raftline_proto::time::Timestamp;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A compacted segment that is being written. Entries are buffered and written 1 MiB at a time.
pub(super) struct CompactedFile<D: Disk> {
    disk: D,
    floor: SpaceFloor,
    file: Arc<D::File>,
    path: PathBuf,
    /// The new file's header, copied from its first input segment. The range that the file covers is filled in at the
    /// end.
    header: SegmentHeader,
    /// The encoded Raft membership that is stored after the segment's header, if any.
    membership: Option<Bytes>,
    range: CompactedRange,
    /// The placeholder entry that keeps the indexes and offsets of the latest consecutive entries that compaction
    /// removed. It has not been written to the file yet.
    gap: Option<Gap>,
    buffer: Vec<u8>,
    /// The file offset of the buffer's first byte.
    buffer_at: u64,
    index: SparseIndex,
    times: SegmentTimes,
    dirty: Dirty,
    replaced: Vec<Replaced>,
}

const BUFFER_BYTES: usize = 1 << 20;

impl<D: Disk> CompactedFile<D> {
    /// Creates a compacted file that starts at the same entry as the input segment `first`.
    pub(super) fn new(
        files: &TempFiles<D>,
        first: &InputSegment,
        clean: (Index, Offset),
        floor: SpaceFloor,
    ) -> Result<Self, CompactionError> {
        let path = files.path(&format!("{:016x}", first.header.sequence));
        let file = files.create(&path).map_err(|source| CompactionError::Io {
            file: path.clone(),
            source,
        })?;
        let range = CompactedRange {
            last_sequence: first.header.last_sequence(),
            up_to: first.header.base_index(),
            next_offset: first.header.base_offset,
            end_position: Position::ZERO,
            end: 0,
            clean_through: clean.0,
            tombstones_before: clean.1,
        };

        let header = SegmentHeader {
            compacted: Some(range),
            ..first.header
        };

        Ok(Self {
            disk: files.disk.clone(),
            floor,
            file,
            path,
            header,
            membership: first.membership.clone(),
            range,
            gap: None,
            buffer: Vec::new(),
            buffer_at: header.entries_at(),
            index: SparseIndex::default(),
            times: first.times.clone(),
            dirty: Dirty {
                at: header.entries_at(),
                time: None,
            },
            replaced: Vec::new(),
        })
    }

    /// Returns the temporary path.
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Records in this file's header that the log will be compacted through the entry `through`. That entry must be in
    /// the input segment that is added next.
    pub(super) fn set_clean(&mut self, through: Index, tombstones_before: Offset) {
        self.range.clean_through = through;
        self.range.tombstones_before = tombstones_before;
        self.header.compacted = Some(self.range);
        self.dirty = Dirty {
            at: self.bytes(),
            time: None,
        };
    }

    /// Returns the file's length so far, including buffered bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.buffer_at + self.buffer.len() as u64
    }

    /// Returns the time from which the age of the first batch is counted.
    pub(super) fn time_first(&self) -> Option<Timestamp> {
        Some(age_origin(
            self.index.time_first()?,
            self.times.first_arrival,
        ))
    }

    /// Copies an entry, or a placeholder from an earlier compaction, into the compacted file unchanged.
    pub(super) fn keep(&mut self, frame: &Frame<'_>) -> io::Result<()> {
        let time_max = batch_time_max(frame.header.kind, [frame.payload(), &[]]);
        self.push(&frame.header, frame.bytes, &[], time_max)
    }

    /// Appends an entry whose batch has lost some records to compaction.
    pub(super) fn shrink(&mut self, header: &EntryHeader, batch: &Bytes) -> io::Result<()> {
        let payload_bytes = u32::try_from(batch.len()).map_err(io::Error::other)?;
        let header = EntryHeader {
            payload_bytes,
            ..*header
        };
        let time_max = batch_time_max(header.kind, [batch, &[]]);
        self.push(&header, &header.encode(&[batch]), batch, time_max)
    }

    /// Removes a stored entry, and leaves a placeholder (gap) that keeps its index and offsets.
    pub(super) fn drop_entries(&mut self, frame: &Frame<'_>) -> io::Result<()> {
        let removed = match &frame.gap {
            Some(gap) => gap.clone(),
            None => Gap::of(&frame.header),
        };
        let rest = match &mut self.gap {
            Some(gap) => gap.merge(removed),
            None => Some(removed),
        };

        if rest.is_some() {
            self.write_gap()?;
            self.gap = rest;
        }
        Ok(())
    }

    fn write_gap(&mut self) -> io::Result<()> {
        let Some(gap) = self.gap.take() else {
            return Ok(());
        };
        let (header, bytes) = gap.frame();
        self.push(&header, &bytes, &[], None)
    }

    fn push(
        &mut self,
        header: &EntryHeader,
        bytes: &[u8],
        more: &[u8],
        time_max: Option<Timestamp>,
    ) -> io::Result<()> {
        self.write_gap()?;
        self.index.note(header, self.bytes(), time_max);
        self.buffer.extend_from_slice(bytes);
        self.buffer.extend_from_slice(more);
        self.dirty
            .note(&self.header, header.id.index, self.bytes(), time_max);

        if self.buffer.len() >= BUFFER_BYTES {
            self.write()
        } else {
            Ok(())
        }
    }

    fn write(&mut self) -> io::Result<()> {
        // Producers may have taken the space since the file was started.
        if self.floor.usable_bytes(&self.disk, &self.path)? < self.buffer.len() as u64 {
            return Err(io::ErrorKind::StorageFull.into());
        }

        self.file
            .write_at(&[IoSlice::new(&self.buffer)], self.buffer_at)?;
        self.buffer_at += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }

    /// Extends the range of entries that this file covers to the end of the input segment `input`.
    pub(super) fn end_input(&mut self, input: &InputSegment) {
        if input.time_max.is_some() {
            self.times.merge(&input.times);
        }
        self.times.forget_scan();

        self.replaced.push(input.bounds());
        self.range.last_sequence = self.range.last_sequence.max(input.header.last_sequence());
        self.range.up_to = input.up_to;
        self.range.next_offset = input.next_offset;
        self.range.end_position = input.end_position;
    }

    /// Writes the buffered entries and the header of the compacted file, and fsyncs it.
    pub(super) fn finish(mut self) -> Result<(OutputSegment, PathBuf), CompactionError> {
        let header = match self.finish_file() {
            Ok(header) => header,
            Err(source) => {
                return Err(CompactionError::Io {
                    file: self.path,
                    source,
                });
            }
        };
        let segment = Segment {
            header,
            up_to: self.range.up_to,
            end: self.range.end,
            next_offset: self.range.next_offset,
            written: self.range.end,
            allocated: self.range.end,
            index: self.index,
            times: self.times,
            dirty: self.dirty,
            is_snapshot: false,
            has_footer: false,
        };

        Ok((
            OutputSegment {
                segment,
                replaced: self.replaced,
            },
            self.path,
        ))
    }

    fn finish_file(&mut self) -> io::Result<SegmentHeader> {
        self.write_gap()?;
        self.write()?;
        self.range.end = self.buffer_at;

        let header = SegmentHeader {
            compacted: Some(self.range),
            ..self.header
        };
        let membership = self
            .membership
            .as_deref()
            .map(encode_membership)
            .unwrap_or_default();

        self.file.write_at(
            &[IoSlice::new(&header.encode()), IoSlice::new(&membership)],
            0,
        )?;
        self.file.set_modified(self.times.last_arrival);
        self.file.sync_data()?;
        Ok(header)
    }
}
