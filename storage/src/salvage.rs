//! Finds the intact entries of a corrupt log, including those after the damage, for an offline restore.
//!
//! [`Remains::of`] lists them, [`Fragment::read`] reads them, and [`LogBuilder`] writes a new log.

mod log_builder;
mod sector_reader;
mod segment_search;

pub use log_builder::LogBuilder;

use crate::disk::Disk;
use crate::segment::{SegmentStart, sequence_of};
use raftline_proto::entry::EntryHeader;
use raftline_proto::ids::{EntryId, GroupId, Index, Offset, Position, Term};
use sector_reader::SectorReader;
use segment_search::SegmentRemains;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// The intact parts of one copy of a log.
#[derive(Clone, Debug, Default)]
pub struct Remains {
    /// The entry before the log's first entry, and the first offset. `None` if the log's start is lost.
    pub start: Option<(EntryId, Offset)>,
    /// The last entry that the log is known to have held, and the offset after it. The entry itself may be lost.
    pub end: (EntryId, Offset),
    /// The intact entries, ascending by index and without overlaps.
    pub fragments: Vec<Fragment>,
    /// The offset below which compaction removed tombstones and transaction markers.
    pub tombstones_before: Offset,
    /// The byte position of `end`. `None` if its segment has no valid header.
    end_position: Option<Position>,
    has_invalid_tail: bool,
}

/// Consecutive intact entries of one term in one file.
#[derive(Clone, Debug)]
pub struct Fragment {
    pub file: PathBuf,
    /// The place in the file. It may include truncated entries after `indexes`.
    pub bytes: Range<u64>,
    pub term: Term,
    pub indexes: Range<Index>,
    pub offsets: Range<Offset>,
    /// Whether the first entry is the no-op with which a leader begins its term.
    pub begins_term: bool,
}

impl Remains {
    /// Searches every segment file in `dir`. A file or sector that cannot be read counts as lost.
    #[must_use]
    pub fn of<D: Disk>(disk: &D, dir: &Path, group: GroupId) -> Self {
        let mut remains = Self::default();
        let mut replaced_through = 0;

        for name in disk.list(dir).unwrap_or_default() {
            let Some(sequence) = sequence_of(&name).filter(|it| *it > replaced_through) else {
                continue;
            };

            match SegmentRemains::of(disk, &dir.join(name), group, sequence) {
                Ok(segment) => {
                    replaced_through = segment.header.map_or(sequence, |it| it.last_sequence());
                    remains.push(segment);
                }
                Err(_) => remains.has_invalid_tail = true,
            }
        }

        remains
    }

    /// Returns whether entries after [`Remains::end`] may be lost. `floor` is the position that was known to be fsynced.
    #[must_use]
    pub fn is_truncated(&self, floor: Option<Position>) -> bool {
        let is_empty = self.end.0 == EntryId::ZERO;
        let end_position = self.end_position.or(is_empty.then_some(Position::ZERO));

        let positions = floor.zip(end_position);
        positions.map_or(self.has_invalid_tail, |(floor, end)| end < floor)
    }

    /// Appends a segment, which supersedes the earlier segments' entries from its own first index on.
    fn push(&mut self, segment: SegmentRemains) {
        let Some((previous, offset)) = segment.start() else {
            self.has_invalid_tail |= segment.has_invalid_tail;
            return;
        };

        let is_marked = segment
            .header
            .is_some_and(|it| it.start == SegmentStart::Begins);
        if is_marked || previous == EntryId::ZERO {
            self.start = Some((previous, offset));
            self.fragments.clear();
        }

        let first = previous.index.next();
        while self
            .fragments
            .pop_if(|it| it.indexes.start >= first)
            .is_some()
        {}
        if let Some(last) = self
            .fragments
            .last_mut()
            .filter(|it| it.indexes.end > first)
        {
            last.indexes.end = first;
            last.offsets.end = offset;
        }

        if let Some(range) = segment.header.and_then(|it| it.compacted) {
            self.tombstones_before = self.tombstones_before.max(range.tombstones_before);
        }

        let last = segment.fragments.last();
        self.end = last.map_or((previous, offset), |it| (it.last(), it.offsets.end));
        self.end_position = segment.header.map(|it| it.position(segment.end()));
        self.has_invalid_tail = segment.has_invalid_tail;
        self.fragments.extend(segment.fragments);
    }
}

impl Fragment {
    /// Returns the id of the last entry.
    #[must_use]
    pub fn last(&self) -> EntryId {
        EntryId::new(self.term, self.indexes.end.previous().unwrap_or_default())
    }

    /// Calls `visit` with the header and payload of each entry in `indexes`. A gap arrives as single entries.
    ///
    /// # Errors
    /// Fails if `visit` fails, or if the entries are no longer intact.
    pub fn read<D: Disk>(
        &self,
        disk: &D,
        mut visit: impl FnMut(&EntryHeader, &[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        let file = disk.open(&self.file)?;
        let mut reader = SectorReader::new(&*file, self.bytes.end);
        let mut at = self.bytes.start;

        while at < self.bytes.end {
            let frame = reader.frame(at)?.ok_or_else(|| {
                io::Error::other(format!(
                    "{} changed at byte {at} while it was read",
                    self.file.display()
                ))
            })?;
            at += frame.header.entry_bytes();

            if let Some(gap) = &frame.gap {
                let entries = gap.entries(self.indexes.start);
                for header in entries.take_while(|it| it.id.index < self.indexes.end) {
                    visit(&header, &[])?;
                }
            } else if self.indexes.contains(&frame.header.id.index) {
                visit(&frame.header, frame.payload())?;
            }
        }

        Ok(())
    }
}
