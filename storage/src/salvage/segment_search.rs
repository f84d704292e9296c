//! Searches one segment file for intact entries.

use super::Fragment;
use super::sector_reader::{SECTOR_BYTES, SectorReader};
use crate::disk::{Disk, DiskFile};
use crate::footer;
use crate::recover::Frame;
use crate::segment::{HEAD_BYTES_MAX, SEGMENT_HEADER_BYTES, SegmentHeader, u32_at};
use raftline_proto::entry::{EntryHeader, EntryKind, HEADER_BYTES, MAGIC};
use raftline_proto::ids::{EntryId, GroupId, Index, Offset};
use std::io;
use std::path::Path;

/// The intact parts of a segment file.
pub(super) struct SegmentRemains {
    group: GroupId,
    pub(super) header: Option<SegmentHeader>,
    pub(super) fragments: Vec<Fragment>,
    /// Whether anything but zeros follows the last intact entry.
    pub(super) has_invalid_tail: bool,
}

impl SegmentRemains {
    pub(super) fn of<D: Disk>(
        disk: &D,
        path: &Path,
        group: GroupId,
        sequence: u64,
    ) -> io::Result<Self> {
        let file = disk.open(path)?;
        let mut reader = SectorReader::new(&*file, file.len()?);

        let header = SegmentHeader::decode(reader.bytes(0, HEAD_BYTES_MAX)?).ok();
        if let Some(header) = header {
            if (header.group, header.sequence) != (group, sequence) {
                return Err(io::Error::other("the file is a copy of another segment"));
            }
            if let Ok(Some((footer_at, _))) = footer::read(&*file, reader.len, header) {
                reader.len = footer_at;
            }
        }

        let mut segment = Self {
            group,
            header,
            fragments: Vec::new(),
            has_invalid_tail: false,
        };
        segment.search(&mut reader, path)?;

        Ok(segment)
    }

    /// Returns the entry before the segment's first one, and the first offset. Without a header, the segment is taken to
    /// start with its first intact entry.
    pub(super) fn start(&self) -> Option<(EntryId, Offset)> {
        if let Some(header) = self.header {
            return Some((header.previous, header.base_offset));
        }

        let first = self.fragments.first()?;
        let previous = first
            .indexes
            .start
            .previous()
            .filter(|index| *index > Index::ZERO);
        let previous = previous.map_or(EntryId::ZERO, |index| EntryId::new(first.term, index));
        Some((previous, first.offsets.start))
    }

    /// Returns the file offset after the last intact entry.
    pub(super) fn end(&self) -> u64 {
        let entries_at = self
            .header
            .map_or(SEGMENT_HEADER_BYTES, |it| it.entries_at());
        self.fragments
            .last()
            .map_or(entries_at, |last| last.bytes.end)
    }

    fn search<F: DiskFile>(
        &mut self,
        reader: &mut SectorReader<'_, F>,
        path: &Path,
    ) -> io::Result<()> {
        let mut at = self.end();

        while at < reader.len {
            if let Some(frame) = reader
                .frame(at)?
                .filter(|it| self.may_follow(&it.header, at))
            {
                self.push(&frame, path, at);
                at = self.end();
            } else if at == self.end()
                && let Some(end) = self.end_of_corrupt_batch(reader, at)?
            {
                self.has_invalid_tail = true;
                at = end;
            } else {
                let bytes = reader.bytes(at, SECTOR_BYTES)?;
                let is_zero = bytes.iter().all(|byte| *byte == 0);

                self.has_invalid_tail |= !is_zero;
                at += distance_to_candidate(bytes);
            }
        }

        Ok(())
    }

    /// Returns the end of the corrupt data entry at `at`, if that can be established. Its records must not be searched,
    /// because a producer can write a value that looks like an entry.
    ///
    /// Both the entry's header and its batch store the length. If they disagree, a valid successor decides.
    fn end_of_corrupt_batch<F: DiskFile>(
        &self,
        reader: &mut SectorReader<'_, F>,
        at: u64,
    ) -> io::Result<Option<u64>> {
        let head = reader.bytes(at, BATCH_LENGTH_END as u64)?;
        if head.len() < BATCH_LENGTH_END {
            return Ok(None);
        }

        let payload_bytes = u32_at(head, PAYLOAD_BYTES_AT);
        let batch_length = u32_at(head, BATCH_LENGTH_END - 4).swap_bytes();
        let by_entry = at + HEADER_BYTES as u64 + u64::from(payload_bytes);
        let by_batch = at + BATCH_LENGTH_END as u64 + u64::from(batch_length);
        if by_entry == by_batch {
            return Ok(Some(by_entry));
        }

        let successor = self.last().map(|(last, _)| last.index + 2);
        for end in [by_entry, by_batch] {
            if reader
                .frame(end)?
                .is_some_and(|it| Some(it.header.id.index) == successor)
            {
                return Ok(Some(end));
            }
        }

        Ok(None)
    }

    /// Returns whether an intact entry at `at` can belong there. A misdirected write or a footer's copy does not.
    fn may_follow(&self, entry: &EntryHeader, at: u64) -> bool {
        let Some((last, offset)) = self.last() else {
            return entry.group == self.group;
        };

        let skipped_bytes = at - self.end();
        let index_max = match self.header.map(|header| header.compacted) {
            _ if skipped_bytes == 0 => last.index.next(),
            Some(None) => last.index.next() + skipped_bytes / HEADER_BYTES as u64,
            Some(Some(range)) => range.up_to.previous().unwrap_or_default(),
            None => Index(u64::MAX - 1),
        };

        entry.group == self.group
            && (last.index.next()..=index_max).contains(&entry.id.index)
            && entry.id.term >= last.term
            && entry.base_offset >= offset
    }

    /// Returns the last known entry, and the offset after it.
    fn last(&self) -> Option<(EntryId, Offset)> {
        let last = self.fragments.last();
        last.map(|it| (it.last(), it.offsets.end))
            .or_else(|| self.start())
    }

    fn push(&mut self, frame: &Frame<'_>, path: &Path, at: u64) {
        let entry = &frame.header;
        let end = at + entry.entry_bytes();
        self.has_invalid_tail = false;

        match self.fragments.last_mut() {
            Some(last) if last.bytes.end == at && last.term == entry.id.term => {
                last.bytes.end = end;
                last.indexes.end = frame.up_to();
                last.offsets.end = entry.next_offset();
            }
            Some(_) | None => self.fragments.push(Fragment {
                file: path.to_owned(),
                bytes: at..end,
                term: entry.id.term,
                indexes: entry.id.index..frame.up_to(),
                offsets: entry.base_offset..entry.next_offset(),
                begins_term: entry.kind == EntryKind::NoOp,
            }),
        }
    }
}

/// Returns the distance, at least 1, to the next place at which an entry could start.
fn distance_to_candidate(bytes: &[u8]) -> u64 {
    let magic = MAGIC.to_le_bytes();
    let mut starts = bytes.windows(MAGIC_END).skip(1);
    let count = starts.len();

    1 + starts
        .position(|start| start.ends_with(&magic))
        .unwrap_or(count) as u64
}

/// Places in a stored entry (FORMAT.md). A Kafka batch begins with its offset, and the big-endian length of its rest.
const MAGIC_END: usize = 6;
const PAYLOAD_BYTES_AT: usize = 36;
const BATCH_LENGTH_END: usize = HEADER_BYTES + 12;
