//! Reads entries by index for peers, and batches by offset for consumers.
//!
//! Every read verifies the checksums of the data that it returns, because a bit may flip at any time. Each entry header
//! on the way is checked for the expected group, index, offset and term, so that a stale or misdirected block is never
//! served. A read that hits corruption returns the valid data before it, together with the error.
//!
//! Where compaction dropped entries, a read by index returns a gap entry for each, and a read by offset skips to the
//! next batch.

use crate::cursor::{EntryCursor, Source, Window};
use crate::disk::Disk;
use crate::error::ReadError;
use crate::index::Point;
use crate::log::Log;
use crate::read_view::would_wait;
use bytes::Bytes;
use raftline_proto::entry::gap::Gap;
use raftline_proto::entry::{EntryHeader, EntryKind};
use raftline_proto::ids::{Index, Offset, Term};
use smallvec::SmallVec;

/// The result of a read by index: encoded entries as stored in the log.
#[derive(Debug, Default)]
pub struct EntriesRead {
    /// The entries, complete and contiguous. Each buffer is a slice of a segment, or holds generated placeholders for
    /// entries that compaction removed.
    pub parts: SmallVec<Bytes, 2>,
    /// One past the last entry read.
    pub up_to: Index,
    /// The size of all parts.
    pub bytes: u64,
    /// The error that ended the read early, if any.
    pub failed: Option<ReadError>,
}

/// Record batches, each the payload of one data entry.
#[derive(Debug, Default)]
pub struct BatchesRead {
    /// Complete batches in offset order. A compacted batch may lack some or all of its records.
    pub batches: Vec<Bytes>,
    /// The total size of the batches.
    pub bytes: u64,
    /// The error that ended the read early, if any.
    pub failed: Option<ReadError>,
}

/// The maximum bytes of entries without records that a consumer's read skips once it has found its first batch. Without
/// the limit, a fetch could read through large snapshot entries.
pub(crate) const PASSED_OVER_BYTES_MAX: u64 = 1 << 20;

/// Whether the recipient of entries verifies their checksums itself.
#[derive(Clone, Copy)]
pub enum Receiver {
    /// The recipient trusts the entries, so the read verifies all checksums, as [`Log::read_entries`] does.
    Trusts,
    /// The recipient verifies checksums itself, so the read may skip those of recent entries, as [`Log::read_for_peer`]
    /// does.
    Checks,
}

/// Contiguous entries within one read buffer.
struct Part {
    window: Window,
    from: u64,
    up_to: u64,
}

impl<D: Disk> Log<D> {
    /// Reads as many complete entries of `[from, up_to)` as fit in `bytes_max`, but at least one. Returns none if
    /// `from` is past the end.
    ///
    /// # Errors
    /// [`ReadError::Trimmed`] if the log starts after `from`, or another error if the first entry cannot be read.
    pub fn read_entries(
        &self,
        from: Index,
        up_to: Index,
        bytes_max: u64,
    ) -> Result<EntriesRead, ReadError> {
        self.read_entries_for(Receiver::Trusts, Source::Disk, from, up_to, bytes_max)
    }

    /// Reads entries for another replica, which verifies all checksums. Entries written since the last fsync began are
    /// not verified here.
    ///
    /// # Errors
    /// As [`Log::read_entries`].
    pub fn read_for_peer(
        &self,
        from: Index,
        up_to: Index,
        bytes_max: u64,
    ) -> Result<EntriesRead, ReadError> {
        self.read_entries_for(Receiver::Checks, Source::Disk, from, up_to, bytes_max)
    }

    /// Reads entries for `receiver`, or returns `None` if that would block on the disk. Entries that are not fsynced
    /// yet are assumed to be in the page cache whatever their size, because they were just written.
    pub fn read_entries_in_memory(
        &self,
        receiver: Receiver,
        from: Index,
        up_to: Index,
        bytes_max: u64,
    ) -> Option<Result<EntriesRead, ReadError>> {
        let source = if from > self.durability.last.index {
            Source::Disk
        } else {
            Source::Memory
        };

        match self.read_entries_for(receiver, source, from, up_to, bytes_max) {
            Err(error)
            | Ok(EntriesRead {
                failed: Some(error),
                ..
            }) if would_wait(&error) => None,
            read => Some(read),
        }
    }

    fn read_entries_for(
        &self,
        receiver: Receiver,
        source: Source,
        from: Index,
        up_to: Index,
        bytes_max: u64,
    ) -> Result<EntriesRead, ReadError> {
        if from <= self.start.0.index {
            return Err(self.trimmed());
        }

        if matches!(receiver, Receiver::Checks)
            && let Some(read) = self.latest_append(from, up_to, bytes_max)
        {
            return Ok(read);
        }

        let mut read = EntriesRead {
            up_to: from,
            ..EntriesRead::default()
        };

        match self.read_entries_into(receiver, source, &mut read, up_to, bytes_max) {
            Err(error) if read.bytes == 0 => Err(error),
            result => {
                read.failed = result.err();
                Ok(read)
            }
        }
    }

    /// Returns the journal's copy of the latest append, if that starts at `from` and is within both limits. A leader
    /// thus sends new entries without a system call.
    fn latest_append(&self, from: Index, up_to: Index, bytes_max: u64) -> Option<EntriesRead> {
        let last = self.segments.last()?;
        let redo = self.durability.redo.get()?;
        let bytes = redo.latest().len() as u64;
        let is_wanted = (last.header.sequence, last.end) == (redo.sequence, redo.end)
            && last.up_to <= up_to
            && bytes <= bytes_max
            && EntryHeader::decode(redo.latest()).is_ok_and(|first| first.id.index == from);

        is_wanted.then(|| EntriesRead {
            parts: SmallVec::from([redo.latest().clone()]),
            up_to: last.up_to,
            bytes,
            failed: None,
        })
    }

    fn read_entries_into(
        &self,
        receiver: Receiver,
        source: Source,
        read: &mut EntriesRead,
        up_to: Index,
        bytes_max: u64,
    ) -> Result<(), ReadError> {
        let mut cursor = self.cursor_from_index(read.up_to).within(source);
        cursor.ahead(bytes_max);
        let mut part = None;
        let outcome = loop {
            let location = match cursor.next() {
                Ok(Some(location)) => location,
                end => break end.map(drop),
            };
            if let Some(gap) = &location.gap {
                push_part(read, part.take());
                push_gap(read, gap, up_to, bytes_max);
                if read.up_to < gap.up_to() {
                    break Ok(());
                }
                continue;
            }

            let bytes = location.header.entry_bytes();
            if location.header.id.index >= up_to
                || (read.bytes > 0 && read.bytes + bytes > bytes_max)
            {
                break Ok(());
            }

            let frame = match receiver {
                Receiver::Trusts => cursor.frame(&location),
                Receiver::Checks => cursor.frame_for_peer(&location),
            };
            let window = match frame {
                Ok(window) => window,
                Err(error) => break Err(error),
            };

            match &mut part {
                Some(Part {
                    window: part_window,
                    up_to: end,
                    ..
                }) if part_window.is(window) && *end == location.at => {
                    *end = location.end();
                }
                _ => {
                    let next = Part {
                        window: window.clone(),
                        from: location.at,
                        up_to: location.end(),
                    };
                    push_part(read, part.replace(next));
                }
            }

            read.bytes += bytes;
            read.up_to = location.header.id.index.next();
        };

        push_part(read, part);
        outcome
    }

    /// Reads batches from the one that holds `from`, while they end at or below `up_to` and fit in `bytes_max`. Returns
    /// at least one batch if there is any.
    ///
    /// # Errors
    /// [`ReadError::Trimmed`] if the log starts after `from`, or another error if the first batch cannot be read.
    pub fn read_batches(
        &self,
        from: Offset,
        up_to: Offset,
        bytes_max: u64,
    ) -> Result<BatchesRead, ReadError> {
        let Some((nth, point)) = self.locate_offset(from)? else {
            return Ok(BatchesRead::default());
        };
        self.cursor_from(nth, point)
            .read_batches(from, up_to, bytes_max)
    }

    /// Returns the segment and the sparse index point from which reading forward reaches the record `offset`, or `None`
    /// if the log has no segment.
    pub(crate) fn locate_offset(
        &self,
        offset: Offset,
    ) -> Result<Option<(usize, Option<Point>)>, ReadError> {
        if offset < self.start.1 {
            return Err(self.trimmed());
        }
        let point = |nth| {
            let in_tail = self.point_in_tail(nth, |header| header.base_offset <= offset);
            in_tail.or_else(|| self.segments[nth].index.by_offset(offset))
        };
        Ok(self.segment_of_offset(offset).map(|nth| (nth, point(nth))))
    }

    /// Returns the last term at or below `term` that has entries in this log, and its end offset, capped at `up_to`. A
    /// consumer that has read further in that term has diverged from this log at that offset. Returns `None` if the log
    /// starts in a later term.
    ///
    /// # Errors
    /// Fails if the log cannot be read.
    pub fn end_of_term(
        &self,
        term: Term,
        up_to: Offset,
    ) -> Result<Option<(Term, Offset)>, ReadError> {
        let count = self.terms.partition_point(|start| start.term <= term);
        let Some(floor_term) = count.checked_sub(1).map(|nth| self.terms[nth].term) else {
            return Ok(None);
        };

        let end = match self.terms.get(count) {
            None => self.next_offset(),
            Some(next) => match self.cursor_from_index(next.index).next()? {
                Some(location) => location.header.base_offset,
                None => self.next_offset(),
            },
        };
        Ok(Some((floor_term, end.min(up_to))))
    }

    /// Iterates over the header and payload of each entry from `from`, or from the start if that is later. Stops after
    /// an error.
    pub fn replay(
        &self,
        from: Index,
    ) -> impl Iterator<Item = Result<(EntryHeader, Bytes), ReadError>> + '_ {
        self.replay_skipping_gaps(from, Index::ZERO)
    }

    /// Iterates like [`Log::replay`], but returns only the first and the last entry of each gap, however many entries
    /// compaction removed there. Entries at or above `skip_up_to` are all returned.
    pub fn replay_skipping_gaps(
        &self,
        from: Index,
        skip_up_to: Index,
    ) -> impl Iterator<Item = Result<(EntryHeader, Bytes), ReadError>> + '_ {
        let first = from.max(self.start.0.index.next());
        let mut replay = Replay {
            cursor: self.cursor_from_index(first),
            gap: None,
            from: first,
            skip_up_to,
        };

        let mut ended = false;
        std::iter::from_fn(move || {
            let next = if ended {
                None
            } else {
                replay.next().transpose()
            };
            ended = !matches!(next, Some(Ok(_)));
            next
        })
    }

    fn trimmed(&self) -> ReadError {
        ReadError::Trimmed {
            previous: self.start.0,
            offset: self.start.1,
        }
    }

    /// Returns the last segment that starts at or before `offset`. If that segment holds no records, the record at
    /// `offset` is in a later one.
    fn segment_of_offset(&self, offset: Offset) -> Option<usize> {
        let first = self.segments.first()?;
        let count = self
            .segments
            .partition_point(|segment| segment.header.base_offset <= offset);
        debug_assert!(
            first.header.base_offset <= offset,
            "the caller has checked against the start"
        );
        count.checked_sub(1)
    }
}

impl<D: Disk> EntryCursor<'_, D> {
    /// Performs [`Log::read_batches`] from the cursor's position.
    pub(crate) fn read_batches(
        mut self,
        from: Offset,
        up_to: Offset,
        bytes_max: u64,
    ) -> Result<BatchesRead, ReadError> {
        let mut read = BatchesRead::default();
        match self.read_batches_into(&mut read, from, up_to, bytes_max) {
            Err(error) if read.batches.is_empty() => Err(error),
            result => {
                read.failed = result.err();
                Ok(read)
            }
        }
    }

    fn read_batches_into(
        &mut self,
        read: &mut BatchesRead,
        from: Offset,
        up_to: Offset,
        bytes_max: u64,
    ) -> Result<(), ReadError> {
        self.ahead(bytes_max);
        let mut passed_over = 0;
        while let Some(location) = self.next_below(up_to)? {
            let header = location.header;
            let bytes = u64::from(header.payload_bytes);
            if read.bytes > 0
                && (read.bytes + bytes > bytes_max || passed_over > PASSED_OVER_BYTES_MAX)
            {
                break;
            }

            // Verify skipped entries too, because a corrupt record count would hide records.
            let payload = self.payload(&location)?;
            if header.next_offset() > up_to {
                break;
            }

            if header.kind == EntryKind::Data && header.next_offset() > from {
                read.batches.push(payload);
                read.bytes += bytes;
            } else if read.bytes > 0 {
                passed_over += bytes;
            }
        }

        Ok(())
    }
}

/// An iterator over a log's entries. It yields placeholders for the entries that compaction removed.
struct Replay<'a, D: Disk> {
    cursor: EntryCursor<'a, D>,
    /// The placeholder for compacted entries that the iterator is currently returning one entry at a time, starting at
    /// index `from`.
    gap: Option<Gap>,
    from: Index,
    /// Below this index, the entries between the first and the last of a gap are skipped.
    skip_up_to: Index,
}

impl<D: Disk> Replay<'_, D> {
    fn next(&mut self) -> Result<Option<(EntryHeader, Bytes)>, ReadError> {
        loop {
            if let Some(gap) = &self.gap
                && let Some(header) = gap.entries(self.from).next()
            {
                let last = gap.up_to().previous().unwrap_or_default();
                self.from = header.id.index.next().max(last.min(self.skip_up_to));
                return Ok(Some((header, Bytes::new())));
            }

            let Some(location) = self.cursor.next()? else {
                return Ok(None);
            };
            if location.gap.is_none() {
                self.gap = None;
                return Ok(Some((location.header, self.cursor.payload(&location)?)));
            }

            self.gap = location.gap;
        }
    }
}

fn push_part(read: &mut EntriesRead, part: Option<Part>) {
    if let Some(Part {
        window,
        from,
        up_to,
    }) = part
    {
        read.parts.push(window.slice(from, up_to));
    }
}

/// Adds one placeholder entry to `read` for each compacted entry that `gap` replaces. Starts where `read` ends, and
/// stops at `up_to` or `bytes_max`.
fn push_gap(read: &mut EntriesRead, gap: &Gap, up_to: Index, bytes_max: u64) {
    let mut frames = Vec::new();
    for header in gap.entries(read.up_to) {
        let bytes = header.entry_bytes();
        if header.id.index >= up_to || (read.bytes > 0 && read.bytes + bytes > bytes_max) {
            break;
        }
        frames.extend_from_slice(&header.encode(&[]));
        read.bytes += bytes;
        read.up_to = header.id.index.next();
    }

    if !frames.is_empty() {
        read.parts.push(frames.into());
    }
}
