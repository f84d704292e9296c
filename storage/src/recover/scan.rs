//! Scans segment files entry by entry, and verifies each entry.

use super::newer;
use crate::allocate::BLANK_BYTES_MAX;
use crate::disk::{Disk, DiskFile};
use crate::error::{Damage, HeaderError, OpenError};
use crate::footer;
use crate::index::{SparseIndex, batch_time_max};
use crate::segment::{
    Dirty, HEAD_BYTES_MAX, SEGMENT_VERSION, Segment, SegmentHeader, crc32, sequence_of, u32_at,
};
use crate::segment_summary::SegmentSummary;
use crate::segment_times::SegmentTimes;
use bytes::Bytes;
use raftline_proto::entry::gap::Gap;
use raftline_proto::entry::{self, EntryError, EntryHeader, EntryKind};
use raftline_proto::ids::{EntryId, GroupId, Index, Offset, Position};
use raftline_proto::snapshot::SnapshotPart;
use std::io;
use std::path::Path;

/// The result of scanning one segment file.
pub(crate) struct Scan {
    pub(crate) sequence: u64,
    pub(crate) len: u64,
    /// True if this is the log's last file and contains only zeros, because it was preallocated for the next segment.
    pub(crate) is_blank: bool,
    pub(crate) state: Result<Scanned, Damage>,
}

/// The contents of a segment with a valid header.
pub(crate) struct Scanned {
    pub(crate) header: SegmentHeader,
    pub(crate) up_to: Index,
    pub(crate) end: u64,
    pub(crate) next_offset: Offset,
    pub(crate) index: SparseIndex,
    pub(crate) times: SegmentTimes,
    pub(crate) dirty: Dirty,
    /// Whether the segment holds a snapshot.
    pub(crate) is_snapshot: bool,
    /// Whether the segment holds all parts of its snapshot.
    pub(crate) is_whole_snapshot: bool,
    /// The first entry of each term in this segment, starting with the segment's first entry.
    pub(crate) terms: Vec<EntryId>,
    /// The encoded Raft membership that is stored after the segment's header, if any.
    pub(crate) membership: Option<Bytes>,
    /// The segment's membership entries.
    pub(crate) memberships: Vec<(Index, Bytes)>,
    pub(crate) stop: Damage,
    /// The distance from the end of the last entry to the end of any non-zero bytes after it.
    pub(crate) tail_used: u64,
    pub(crate) has_footer: bool,
    /// The entries from which a replica can rebuild its state without reading the whole segment. Empty unless the
    /// segment was loaded from its footer.
    pub(crate) summary: SegmentSummary,
}

impl Scanned {
    /// Returns the state before the segment's first entry is scanned.
    pub(crate) fn empty(header: SegmentHeader, membership: Option<Bytes>) -> Self {
        Self {
            header,
            up_to: header.base_index(),
            end: header.entries_at(),
            next_offset: header.base_offset,
            index: SparseIndex::default(),
            times: SegmentTimes::default(),
            dirty: Dirty {
                at: header.entries_at(),
                time: None,
            },
            is_snapshot: false,
            is_whole_snapshot: false,
            terms: Vec::new(),
            membership,
            memberships: Vec::new(),
            stop: Damage::Entry(EntryError::Empty),
            tail_used: 0,
            has_footer: false,
            summary: SegmentSummary::new(),
        }
    }
}

/// Selects the segments that startup does not scan. Their index and summary are instead loaded from a footer at the end
/// of the file.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Footers {
    /// The position up to which the log is known to be fsynced. Only segments that end below it are loaded from their
    /// footers, so the last segment is always scanned.
    pub(crate) below: Position,
    /// The number of a segment to scan in full, even if a footer at its end already holds the result of a scan.
    pub(crate) except: Option<u64>,
}

impl Footers {
    /// Ignores footers and scans every byte.
    pub(crate) const NONE: Self = Self {
        below: Position::ZERO,
        except: None,
    };
}

/// Opens and scans every segment file, in order of sequence.
pub(crate) fn scan_all<D: Disk>(
    disk: &D,
    dir: &Path,
    group: GroupId,
    footers: Footers,
) -> Result<Vec<Scan>, OpenError> {
    scan_listed(disk, dir, &list_log(disk, dir)?, group, footers)
}

/// Returns the names in a log's directory. A missing directory has none.
pub(super) fn list_log<D: Disk>(disk: &D, dir: &Path) -> Result<Vec<String>, OpenError> {
    match disk.list(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        names => names.map_err(|source| OpenError::Io {
            file: dir.to_path_buf(),
            source,
        }),
    }
}

/// Scans the segment files among `names`, like [`scan_all`].
pub(super) fn scan_listed<D: Disk>(
    disk: &D,
    dir: &Path,
    names: &[String],
    group: GroupId,
    footers: Footers,
) -> Result<Vec<Scan>, OpenError> {
    let mut scans = Vec::new();
    for name in names {
        if let Some(sequence) = sequence_of(name) {
            scans.push(scan_file(disk, &dir.join(name), sequence, group, footers)?);
        }
    }

    if let Some((_, earlier_scans)) = scans.split_last_mut() {
        for scan in earlier_scans.iter_mut() {
            scan.is_blank = false;
        }
    }
    Ok(scans)
}

fn scan_file<D: Disk>(
    disk: &D,
    path: &Path,
    sequence: u64,
    group: GroupId,
    footers: Footers,
) -> Result<Scan, OpenError> {
    let failed = |source| OpenError::Io {
        file: path.to_path_buf(),
        source,
    };
    let file = disk.open(path).map_err(failed)?;
    let len = file.len().map_err(failed)?;
    let may_be_blank = (1..=BLANK_BYTES_MAX).contains(&len);

    // Reading reserved space would fill the page cache with zeros, for each of thousands of idle logs.
    if may_be_blank && file.is_unwritten() {
        return Ok(Scan {
            sequence,
            len,
            is_blank: true,
            state: Err(HeaderError::Absent.into()),
        });
    }

    let mut reader = Reader::new(&*file, len);
    let mut first_bytes = Reader::new(&*file, len.min(HEAD_BYTES_MAX));
    let head = first_bytes
        .bytes(0, first_bytes.len)
        .map_err(failed)?
        .unwrap_or(&[]);
    let decoded =
        SegmentHeader::decode(head).and_then(|header| Ok((header, header.membership(head)?)));
    let (header, membership) = match decoded {
        Ok((header, membership)) => (header, membership.map(Bytes::copy_from_slice)),
        Err(HeaderError::Version { found }) => {
            return Err(newer(path, "segment format", found, SEGMENT_VERSION));
        }
        Err(error) => {
            let is_blank = error == HeaderError::Absent
                && may_be_blank
                && tail_used(&mut reader, 0).map_err(failed)? == 0;
            return Ok(Scan {
                sequence,
                len,
                is_blank,
                state: Err(error.into()),
            });
        }
    };

    if header.group != group {
        return Err(OpenError::WrongGroup {
            file: path.to_path_buf(),
            expected: group,
            found: header.group,
        });
    }

    if header.sequence != sequence {
        let error = HeaderError::Sequence {
            expected: sequence,
            found: header.sequence,
        };

        return Ok(Scan {
            sequence,
            len,
            is_blank: false,
            state: Err(error.into()),
        });
    }

    let modified = file.modified().map_err(failed)?;
    if let Some((footer_at, mut from_footer)) = footer::read(&*file, len, header).map_err(failed)? {
        if header.position(from_footer.end) < footers.below && footers.except != Some(sequence) {
            from_footer.times.set_arrival(modified);
            return Ok(Scan {
                sequence,
                len,
                is_blank: false,
                state: Ok(Scanned {
                    membership,
                    has_footer: true,
                    ..from_footer
                }),
            });
        }

        reader.len = footer_at;
    }

    let mut scanned = scan_entries(&mut reader, header, membership, |_| {}).map_err(failed)?;
    scanned.times.set_arrival(modified);
    scanned.has_footer = reader.len < len;
    if let Damage::NewerEntry { found } = scanned.stop {
        return Err(newer(path, "entry", found.into(), entry::VERSION.into()));
    }

    Ok(Scan {
        sequence,
        len,
        is_blank: false,
        state: Ok(scanned),
    })
}

/// Scans a segment's entries until the bytes are not the next valid entry. Calls `visit` for each entry, and for each
/// placeholder for compacted entries.
pub(crate) fn scan_entries<F: DiskFile>(
    reader: &mut Reader<'_, F>,
    header: SegmentHeader,
    membership: Option<Bytes>,
    mut visit: impl FnMut(&Frame<'_>),
) -> io::Result<Scanned> {
    let mut scanned = Scanned::empty(header, membership);
    let mut expected = ExpectedEntry::after(header.group, header.previous, header.base_offset);
    let mut has_first_part = false;
    loop {
        match next_entry(reader, scanned.end, &expected)? {
            Ok(frame) => {
                let header = frame.header;
                let time_max = batch_time_max(header.kind, [frame.payload(), &[]]);
                scanned.index.note(&header, scanned.end, time_max);
                if let Some(declared) = time_max {
                    scanned.times.note_header([frame.payload(), &[]], declared);
                }
                scanned.is_snapshot = header.kind == EntryKind::Snapshot;

                if scanned.is_snapshot {
                    let head = SnapshotPart::head(frame.payload());
                    has_first_part |= matches!(head, Some((0, _)));
                    scanned.is_whole_snapshot = has_first_part && matches!(head, Some((_, true)));
                }

                let is_new_term = scanned
                    .terms
                    .last()
                    .is_none_or(|last| last.term != header.id.term);
                if is_new_term {
                    scanned.terms.push(header.id);
                }

                if header.kind == EntryKind::Membership {
                    scanned
                        .memberships
                        .push((header.id.index, Bytes::copy_from_slice(frame.payload())));
                }
                scanned.end += header.entry_bytes();
                scanned
                    .dirty
                    .note(&scanned.header, header.id.index, scanned.end, time_max);
                visit(&frame);
                expected.advance(&frame);
            }
            Err(damage) => {
                scanned.up_to = expected.index;
                scanned.next_offset = expected.offset;
                scanned.stop = damage;
                scanned.tail_used = tail_used(reader, scanned.end)?;
                return Ok(scanned);
            }
        }
    }
}

/// Returns the distance from `from` to the end of the last non-zero byte.
fn tail_used<F: DiskFile>(reader: &mut Reader<'_, F>, from: u64) -> io::Result<u64> {
    let mut at = from;
    let mut used = 0;
    while at < reader.len {
        let step = (reader.len - at).min(READ_BYTES);
        let Some(bytes) = reader.bytes(at, step)? else {
            break;
        };

        // Usually all bytes are zero, and comparing slices is much faster than testing each byte.
        let is_used = bytes
            .chunks(ZERO_PAGE.len())
            .any(|chunk| chunk != &ZERO_PAGE[..chunk.len()]);
        if is_used && let Some(last) = bytes.iter().rposition(|byte| *byte != 0) {
            used = at + last as u64 + 1 - from;
        }
        at += step;
    }

    Ok(used)
}

/// One stored unit of a segment file: an entry, or a placeholder for consecutive entries that compaction removed.
pub(crate) struct Frame<'r> {
    /// The entry's header. For a placeholder that replaces several compacted entries, it is the first entry's header,
    /// but with the offset count of all of them.
    pub(crate) header: EntryHeader,
    pub(crate) gap: Option<Gap>,
    /// The encoded header and payload.
    pub(crate) bytes: &'r [u8],
}

impl<'r> Frame<'r> {
    pub(crate) fn payload(&self) -> &'r [u8] {
        &self.bytes[entry::HEADER_BYTES..]
    }

    /// Returns the index after this stored entry, or after the last entry that this placeholder replaces.
    pub(crate) fn up_to(&self) -> Index {
        self.gap
            .as_ref()
            .map_or(self.header.id.index.next(), Gap::up_to)
    }
}

/// Decodes the entry if it is a placeholder for compacted entries, and returns `None` for any other kind.
pub(crate) fn gap_in(header: &EntryHeader, payload: &[u8]) -> Result<Option<Gap>, EntryError> {
    if header.kind == EntryKind::Gap {
        Gap::decode(header, payload).map(Some)
    } else {
        Ok(None)
    }
}

/// Reads the stored entry at file offset `at`, and verifies its checksum.
pub(crate) fn next_entry<'r, F: DiskFile>(
    reader: &'r mut Reader<'_, F>,
    at: u64,
    expected: &ExpectedEntry,
) -> io::Result<Result<Frame<'r>, Damage>> {
    let available = reader.len.saturating_sub(at);
    let Some(head) = reader.bytes(at, entry::HEADER_BYTES as u64)? else {
        let error = EntryError::Truncated {
            needed: entry::HEADER_BYTES as u64,
            available,
        };

        return Ok(Err(if available == 0 {
            EntryError::Empty
        } else {
            error
        }
        .into()));
    };

    let bytes_needed = match EntryHeader::decode(head) {
        Ok(header) => header.entry_bytes(),
        // Trust a newer version only if the checksum matches; otherwise the version byte is corrupt. Later versions
        // keep the size and checksum fields in place (FORMAT.md).
        Err(EntryError::Version { found }) if found > entry::VERSION => {
            let bytes_needed = entry::HEADER_BYTES as u64 + u64::from(u32_at(head, 36));
            let frame = reader.bytes(at, bytes_needed)?;
            let is_intact = frame.is_some_and(|frame| u32_at(frame, 0) == crc32(&frame[4..]));
            let damaged = EntryError::Version { found }.into();
            return Ok(Err(if is_intact {
                Damage::NewerEntry { found }
            } else {
                damaged
            }));
        }
        Err(error) => return Ok(Err(error.into())),
    };

    let Some(bytes) = reader.bytes(at, bytes_needed)? else {
        return Ok(Err(EntryError::Truncated {
            needed: bytes_needed,
            available,
        }
        .into()));
    };

    Ok(EntryHeader::verify(bytes)
        .map_err(Damage::from)
        .and_then(|header| {
            expected.check(&header)?;
            let gap = gap_in(&header, &bytes[entry::HEADER_BYTES..])?;
            Ok(Frame { header, gap, bytes })
        }))
}

/// The group, index, offset and minimum term that the next entry must have.
pub(crate) struct ExpectedEntry {
    group: GroupId,
    pub(crate) index: Index,
    pub(crate) offset: Offset,
    previous: EntryId,
}

impl ExpectedEntry {
    pub(crate) fn after(group: GroupId, previous: EntryId, offset: Offset) -> Self {
        Self {
            group,
            index: previous.index.next(),
            offset,
            previous,
        }
    }

    /// Checks the group, index, offset and term. A stale or misdirected entry fails at least one check.
    fn check(&self, header: &EntryHeader) -> Result<(), Damage> {
        if header.group != self.group {
            return Err(Damage::Group {
                expected: self.group,
                found: header.group,
            });
        }

        if header.id.index != self.index {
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

        if header.id.term < self.previous.term {
            return Err(Damage::Term {
                previous: self.previous.term,
                found: header.id.term,
            });
        }

        Ok(())
    }

    pub(crate) fn advance(&mut self, frame: &Frame<'_>) {
        self.previous = frame.header.id;
        self.index = frame.up_to();
        self.offset = frame.header.next_offset();
    }
}

/// Drops a segment's entries from index `from` onwards from its in-memory metadata; the file is unchanged. `from` must
/// be one of the segment's entries or the next one, and not in the middle of a placeholder for compacted entries. Fails
/// with `InvalidData` if an entry that must be read is corrupt.
pub(crate) fn truncate<F: DiskFile>(
    segment: &mut Segment,
    file: &F,
    from: Index,
) -> io::Result<()> {
    assert!(
        segment.base_index() <= from && from <= segment.up_to,
        "entry {from} is not in this segment"
    );

    if from == segment.up_to {
        return Ok(());
    }

    let mut index = segment.index.clone();
    let point = index.truncate(from);
    let mut at = point.map_or(segment.header.entries_at(), |point| point.at);
    let next_offset = point.map_or(segment.header.base_offset, |point| point.offset);
    let next_index = point.map_or(segment.base_index(), |point| point.index);
    let mut reader = Reader::new(file, segment.end);
    let previous = EntryId::new(segment.header.previous.term, Index(next_index.0 - 1));
    let mut expected = ExpectedEntry::after(segment.header.group, previous, next_offset);
    let damaged = |damage| io::Error::new(io::ErrorKind::InvalidData, damage);

    while expected.index < from {
        let frame = next_entry(&mut reader, at, &expected)?.map_err(damaged)?;
        index.note(
            &frame.header,
            at,
            batch_time_max(frame.header.kind, [frame.payload(), &[]]),
        );
        at += frame.header.entry_bytes();
        expected.advance(&frame);
    }

    if expected.index != from {
        return Err(io::Error::other(Damage::Index {
            expected: from,
            found: expected.index,
        }));
    }

    segment.dirty.time = segment.dirty.time.filter(|(index, _)| *index < from);
    segment.index = index;
    segment.times.forget_scan();
    segment.up_to = from;
    segment.end = at;
    segment.next_offset = expected.offset;
    Ok(())
}

/// A buffered file reader that avoids the memory map, so that an unreadable sector gives an error instead of zeros.
pub(crate) struct Reader<'a, F> {
    file: &'a F,
    len: u64,
    buffer: Vec<u8>,
    buffer_at: u64,
}

static ZERO_PAGE: [u8; 4096] = [0; 4096];

/// The default read size. A larger entry is read whole.
const READ_BYTES: u64 = 256 << 10;

impl<'a, F: DiskFile> Reader<'a, F> {
    pub(crate) fn new(file: &'a F, len: u64) -> Self {
        Self {
            file,
            len,
            buffer: Vec::new(),
            buffer_at: 0,
        }
    }

    /// Returns `count` bytes at `at`, or `None` if the file is too short.
    pub(crate) fn bytes(&mut self, at: u64, count: u64) -> io::Result<Option<&[u8]>> {
        if at.checked_add(count).is_none_or(|up_to| up_to > self.len) {
            return Ok(None);
        }

        let buffered =
            at >= self.buffer_at && at + count <= self.buffer_at + self.buffer.len() as u64;
        if !buffered {
            let read_bytes = count.max(READ_BYTES).min(self.len - at);
            self.buffer
                .resize(usize::try_from(read_bytes).map_err(io::Error::other)?, 0);
            self.buffer_at = at;
            self.file.read_at(&mut self.buffer, at)?;
        }

        let start = usize::try_from(at - self.buffer_at).map_err(io::Error::other)?;
        let count = usize::try_from(count).map_err(io::Error::other)?;
        Ok(Some(&self.buffer[start..start + count]))
    }
}
