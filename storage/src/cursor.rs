//! Iterates in order over a log's stored entries and the placeholders for compacted entries, together called frames.
//! Checks each header against its position in the log, and verifies the checksum of each frame that is read in full.

use crate::disk::{Disk, DiskFile};
use crate::error::{Damage, HeaderError, ReadError};
use crate::index::Point;
use crate::log::Log;
use crate::recover::gap_in;
use crate::segment::{Segment, SegmentHeader};
use crate::tail::{LogTail, TailLookup};
use bytes::Bytes;
use raftline_proto::entry::gap::Gap;
use raftline_proto::entry::{EntryError, EntryHeader, EntryKind, HEADER_BYTES};
use raftline_proto::ids::{Index, Offset};
use std::io;

impl<D: Disk> Log<D> {
    /// Returns a cursor at the entry `from`, or at the placeholder that compaction left in its place.
    pub(crate) fn cursor_from_index(&self, from: Index) -> EntryCursor<'_, D> {
        match self.segment_of(from) {
            Some(nth) => {
                let in_tail = self.point_in_tail(nth, |header| header.id.index <= from);
                let mut cursor = self.cursor_from(
                    nth,
                    in_tail.or_else(|| self.segments[nth].index.by_index(from)),
                );
                cursor.skip_below = from;
                cursor
            }
            None => self.cursor_from(self.segments.len(), None),
        }
    }

    /// Returns the last place in the tail of segment `nth` at which a cursor can start and whose entry satisfies
    /// `is_early`. Starting there saves a reader of new entries any access to the file.
    pub(crate) fn point_in_tail(
        &self,
        nth: usize,
        is_early: impl Fn(&EntryHeader) -> bool,
    ) -> Option<Point> {
        let (at, header) = self
            .tail_of(&self.segments[nth])?
            .last_chunk_where(is_early)?;
        Some(Point::of(&header, at))
    }

    fn tail_of(&self, segment: &Segment) -> Option<&LogTail<D::File>> {
        self.tail
            .as_deref()
            .filter(|tail| tail.sequence == segment.header.sequence)
    }

    /// Returns a cursor in segment `nth`, at the entry that the sparse index element `point` names, or else at the
    /// segment's first entry.
    pub(crate) fn cursor_from(&self, nth: usize, point: Option<Point>) -> EntryCursor<'_, D> {
        let mut cursor = EntryCursor {
            log: self,
            nth,
            at: 0,
            index: Index::ZERO,
            offset: Offset::ZERO,
            skip_below: Index::ZERO,
            ahead: WINDOW_BYTES,
            source: Source::Disk,
            window: Window {
                bytes: Bytes::new(),
                nth,
                at: 0,
            },
        };

        cursor.enter_segment();
        if let Some(point) = point {
            cursor.at = point.at;
            cursor.index = point.index;
            cursor.offset = point.offset;
        }

        cursor
    }

    /// Reads the bytes `[from, up_to)` of a segment's file.
    fn bytes_of(
        &self,
        segment: &Segment,
        from: u64,
        up_to: u64,
        within: Source,
    ) -> Result<Bytes, ReadError> {
        assert!(
            up_to <= segment.end,
            "bytes {from}..{up_to} of a segment that ends at {}",
            segment.end
        );

        let file = || self.files.path(segment.header.sequence);
        let read = match (self.files.get(segment.header.sequence), within) {
            (Ok(open), Source::Disk) => open.read(from, up_to).map(Some),
            (Ok(open), Source::Memory) => open.read_in_memory(from, up_to),
            (Err(source), _) if source.kind() == io::ErrorKind::NotFound => Err(source),
            (Err(source), _) => {
                return Err(ReadError::Io {
                    file: file(),
                    source,
                });
            }
        };

        let position = segment.position(from);
        read.map_err(|source| ReadError::Unreadable {
            file: file(),
            at: from,
            position,
            source,
        })?
        .ok_or_else(|| ReadError::Io {
            file: file(),
            source: io::ErrorKind::WouldBlock.into(),
        })
    }
}

/// A cursor over a log's stored entries and the placeholders for compacted entries. It checks each header against its
/// position in the log.
pub(crate) struct EntryCursor<'a, D: Disk> {
    log: &'a Log<D>,
    /// The position, in the log's list of segments, of the segment that holds the next entry.
    nth: usize,
    /// The file offset of the next stored entry.
    at: u64,
    /// The index that the next stored entry must have.
    index: Index,
    /// The record offset that the next stored entry must have.
    offset: Offset,
    /// The first index to return. The cursor skips stored entries that lie entirely below it.
    skip_below: Index,
    /// The read-ahead size in bytes.
    ahead: u64,
    source: Source,
    window: Window,
}

/// Whether a read may block on the disk.
#[derive(Clone, Copy)]
pub(crate) enum Source {
    Disk,
    /// Reads only the page cache, and otherwise fails with `WouldBlock`.
    Memory,
}

/// A byte range of a segment that was read into memory.
#[derive(Clone)]
pub(crate) struct Window {
    bytes: Bytes,
    nth: usize,
    at: u64,
}

impl Window {
    fn holds(&self, nth: usize, from: u64, up_to: u64) -> bool {
        self.nth == nth && from >= self.at && up_to <= self.at + self.bytes.len() as u64
    }

    /// Returns whether both buffers are the same bytes in memory.
    pub(crate) fn is(&self, other: &Self) -> bool {
        (self.nth, self.at, self.bytes.as_ptr()) == (other.nth, other.at, other.bytes.as_ptr())
    }

    /// Returns the file's bytes `[from, up_to)`, which must be within the range that this buffer holds.
    pub(crate) fn slice(&self, from: u64, up_to: u64) -> Bytes {
        self.bytes.slice(self.place(from)..self.place(up_to))
    }

    /// Borrows the file's bytes `[from, up_to)`.
    fn view(&self, from: u64, up_to: u64) -> &[u8] {
        &self.bytes[self.place(from)..self.place(up_to)]
    }

    fn place(&self, at: u64) -> usize {
        usize::try_from(at - self.at).unwrap_or(usize::MAX)
    }
}

/// The location and header of one stored entry, or of one placeholder for consecutive entries that compaction removed.
pub(crate) struct FrameLocation {
    pub(crate) nth: usize,
    pub(crate) at: u64,
    /// The entry's header. For a placeholder that replaces several compacted entries, it is the first entry's header,
    /// but with the offset count of all of them.
    pub(crate) header: EntryHeader,
    pub(crate) gap: Option<Gap>,
}

impl FrameLocation {
    pub(crate) fn payload_at(&self) -> u64 {
        self.at + HEADER_BYTES as u64
    }

    pub(crate) fn end(&self) -> u64 {
        self.at + self.header.entry_bytes()
    }

    /// Returns the index after this stored entry, or after the last entry that this placeholder replaces.
    pub(crate) fn up_to(&self) -> Index {
        self.gap
            .as_ref()
            .map_or(self.header.id.index.next(), Gap::up_to)
    }
}

/// The read size for looking up one entry, equal to the spacing of the sparse index.
const WINDOW_BYTES: u64 = 16 << 10;

/// The largest read-ahead.
const WINDOW_BYTES_MAX: u64 = 1 << 20;

impl<D: Disk> EntryCursor<'_, D> {
    /// Sets the read-ahead to `bytes`, clamped to the smallest and largest read size.
    pub(crate) fn ahead(&mut self, bytes: u64) {
        self.ahead = bytes.clamp(WINDOW_BYTES, WINDOW_BYTES_MAX);
    }

    /// Sets whether the cursor's reads may block on the disk.
    pub(crate) fn within(self, source: Source) -> Self {
        Self { source, ..self }
    }

    /// Returns a buffer with an entry's bytes like [`EntryCursor::frame`], for a peer that verifies checksums itself.
    /// Does not verify an entry whose fsync has not started yet, because its checksum was computed or verified a moment
    /// ago.
    pub(crate) fn frame_for_peer(
        &mut self,
        location: &FrameLocation,
    ) -> Result<&Window, ReadError> {
        match self.log.segments.get(location.nth) {
            Some(segment) if segment.position(location.at) >= self.log.durability.ticketed => self
                .load_window(segment, location.nth, location.at, location.end())
                .map(|()| &self.window),
            Some(_) | None => self.frame(location),
        }
    }

    /// Verifies the checksum of an entry from [`EntryCursor::next`], and returns a buffer that holds all its bytes.
    pub(crate) fn frame(&mut self, location: &FrameLocation) -> Result<&Window, ReadError> {
        let Some(segment) = self.log.segments.get(location.nth) else {
            return Ok(&self.window);
        };
        self.load_window(segment, location.nth, location.at, location.end())?;
        match EntryHeader::verify(self.window.view(location.at, location.end())) {
            Ok(_) => Ok(&self.window),
            Err(error) => Err(self.corrupt(segment, location.at, error.into())),
        }
    }

    /// Verifies a stored entry's checksum and returns its payload.
    pub(crate) fn payload(&mut self, location: &FrameLocation) -> Result<Bytes, ReadError> {
        self.frame(location)
            .map(|window| window.slice(location.payload_at(), location.end()))
    }

    /// Reads the current segment's header and compares it with the copy in memory.
    pub(crate) fn segment_header(&self) -> Result<(), ReadError> {
        let Some(segment) = self.log.segments.get(self.nth) else {
            return Ok(());
        };

        let head = self
            .log
            .bytes_of(segment, 0, segment.header.entries_at(), self.source)?;
        match SegmentHeader::decode(&head) {
            Ok(header) if header == segment.header => Ok(()),
            Ok(header) => {
                let error = HeaderError::Sequence {
                    expected: segment.header.sequence,
                    found: header.sequence,
                };
                Err(self.corrupt(segment, 0, error.into()))
            }
            Err(error) => Err(self.corrupt(segment, 0, error.into())),
        }
    }

    /// Reads these bytes from the segment, unless the current buffer already holds them.
    fn load_window(
        &mut self,
        segment: &Segment,
        nth: usize,
        from: u64,
        up_to: u64,
    ) -> Result<(), ReadError> {
        if self.window.holds(nth, from, up_to) {
            return Ok(());
        }

        let lookup = self
            .log
            .tail_of(segment)
            .map_or(TailLookup::File { up_to: u64::MAX }, |tail| {
                tail.lookup(from)
            });
        self.window = match lookup {
            TailLookup::Memory(chunk) => Window {
                bytes: chunk.bytes,
                nth,
                at: chunk.at,
            },
            TailLookup::File { up_to: written } => {
                let end = segment.end.min(written).min(up_to.max(from + self.ahead));
                Window {
                    bytes: self.log.bytes_of(segment, from, end, self.source)?,
                    nth,
                    at: from,
                }
            }
        };

        if !self.window.holds(nth, from, up_to) {
            // The file and each chunk of the tail end with a whole entry, so this entry's size is corrupt.
            let available = (self.window.at + self.window.bytes.len() as u64).saturating_sub(from);
            return Err(self.corrupt(
                segment,
                from,
                EntryError::Truncated {
                    needed: up_to - from,
                    available,
                }
                .into(),
            ));
        }

        Ok(())
    }

    pub(crate) fn next(&mut self) -> Result<Option<FrameLocation>, ReadError> {
        loop {
            let Some(segment) = self.log.segments.get(self.nth) else {
                return Ok(None);
            };

            if self.at >= segment.end {
                self.nth += 1;
                self.enter_segment();
                continue;
            }

            let header = self.read_header(segment)?;
            let gap = self.read_gap(segment, &header)?;
            let location = FrameLocation {
                nth: self.nth,
                at: self.at,
                header,
                gap,
            };
            self.at = location.end();
            self.index = location.up_to();
            self.offset = header.next_offset();

            if self.index > self.skip_below {
                return Ok(Some(location));
            }
        }
    }

    /// Advances like [`EntryCursor::next`], but stops at the first entry whose base offset is `up_to` or later. The
    /// returned header's record count can be trusted only after [`EntryCursor::payload`] has verified the checksum.
    pub(crate) fn next_below(&mut self, up_to: Offset) -> Result<Option<FrameLocation>, ReadError> {
        Ok(self
            .next()?
            .filter(|location| location.header.base_offset < up_to))
    }

    fn enter_segment(&mut self) {
        if let Some(segment) = self.log.segments.get(self.nth) {
            self.at = segment.header.entries_at();
            self.index = segment.base_index();
            self.offset = segment.header.base_offset;
        }
    }

    fn read_header(&mut self, segment: &Segment) -> Result<EntryHeader, ReadError> {
        let at = self.at;
        let end = self.at + HEADER_BYTES as u64;
        if end > segment.end {
            let error = EntryError::Truncated {
                needed: HEADER_BYTES as u64,
                available: segment.end - at,
            };
            return Err(self.corrupt(segment, at, error.into()));
        }

        self.load_window(segment, self.nth, at, end)?;
        EntryHeader::decode(self.window.view(at, end))
            .map_err(Damage::from)
            .and_then(|header| self.check(segment, &header).map(|()| header))
            .map_err(|reason| self.corrupt(segment, at, reason))
    }

    fn read_gap(
        &mut self,
        segment: &Segment,
        header: &EntryHeader,
    ) -> Result<Option<Gap>, ReadError> {
        if header.kind != EntryKind::Gap {
            return Ok(None);
        }

        let at = self.at;
        let payload = self.payload(&FrameLocation {
            nth: self.nth,
            at,
            header: *header,
            gap: None,
        })?;
        gap_in(header, &payload).map_err(|error| self.corrupt(segment, at, error.into()))
    }

    fn corrupt(&self, segment: &Segment, at: u64, reason: Damage) -> ReadError {
        ReadError::Corrupt {
            file: self.log.files.path(segment.header.sequence),
            at,
            position: segment.position(at),
            reason,
        }
    }

    fn check(&self, segment: &Segment, header: &EntryHeader) -> Result<(), Damage> {
        if header.group != self.log.group {
            return Err(Damage::Group {
                expected: self.log.group,
                found: header.group,
            });
        }

        if header.id.index != self.index || self.at + header.entry_bytes() > segment.end {
            return Err(Damage::Index {
                expected: self.index,
                found: header.id.index,
            });
        }

        if header.base_offset != self.offset {
            return Err(Damage::Offset {
                expected: self.offset,
                found: header.base_offset,
            });
        }

        match self.log.term_at(self.index) {
            Some(term) if term == header.id.term => Ok(()),
            term => Err(Damage::Term {
                previous: term.unwrap_or_default(),
                found: header.id.term,
            }),
        }
    }
}
