//! Encodes and reads the journal file, as specified in `FORMAT.md`.

use super::appends::Appends;
use crate::disk::{Disk, DiskFile, is_bad_sector};
use crate::recover::{Reader, scan_entries};
use crate::segment::{
    HEAD_BYTES_MAX, POSITION_MAX, SegmentHeader, crc32, file_name, u32_at, u64_at,
};
use raftline_proto::ids::{GroupId, Incarnation, Position};
use std::borrow::Borrow;
use std::hash::{BuildHasher, RandomState};
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};

const MAGIC: u32 = 0x4c4e_4a52;
const VERSION: u16 = 1;
const HEADER_BYTES: usize = 64;
/// The space for each of the two headers at the start of the journal file. Each header describes one of the two record
/// halves that follow.
const HEADER_PAGE_BYTES: u64 = PAGE_BYTES as u64;
const PAGE_BYTES: usize = 4096;
const READ_BYTES: u64 = 256 << 10;
const HALF_BYTES_MAX: u64 = 1 << 30;
const RECORD_HEAD_BYTES: usize = 56;
/// Records start at multiples of this.
const ALIGN: usize = 8;
/// How many bytes past the last valid journal record the reader searches for another valid one. The distance covers the
/// largest record and many lost pages.
const GAP_BYTES_MAX: u64 = 1 << 20;

/// The header of one half of the journal file. It determines which records in that half are valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct HalfHeader {
    /// The number of the journal file's half that this header describes: 0 or 1.
    pub(super) half: usize,
    /// The id of the current use of this journal half. Only records that carry this id are valid, because bytes from
    /// earlier uses remain in the file. The id is random so that a producer cannot predict it and embed a forged
    /// journal record in a batch.
    pub(super) lap: u64,
    /// The size of each of the journal file's two halves, in bytes.
    pub(super) bytes: u64,
    /// The random id of the data directory that wrote the journal.
    pub(super) owner: Incarnation,
}

impl HalfHeader {
    /// Returns the headers of a new journal file, one for each of its two alternately filled halves.
    pub(super) fn first(bytes: u64, owner: Incarnation) -> [Self; 2] {
        [0, 1].map(|half| {
            Self {
                half,
                lap: 0,
                bytes,
                owner,
            }
            .renewed()
        })
    }

    /// Returns the header with which one half of the journal file is reused. Writing it invalidates the
    /// half's current records.
    pub(super) fn renewed(self) -> Self {
        Self {
            lap: RandomState::new().hash_one(self.lap) | 1,
            ..self
        }
    }

    /// Returns the offset in the journal file at which this half's records start.
    pub(super) const fn records_at(self) -> u64 {
        2 * HEADER_PAGE_BYTES + self.half as u64 * self.bytes
    }

    pub(super) const fn file_bytes(self) -> u64 {
        2 * (HEADER_PAGE_BYTES + self.bytes)
    }

    pub(super) fn write(self, file: &impl DiskFile) -> io::Result<()> {
        let mut bytes = [0; HEADER_BYTES];
        bytes[4..8].copy_from_slice(&MAGIC.to_le_bytes());
        bytes[8..10].copy_from_slice(&VERSION.to_le_bytes());
        bytes[10] = u8::from(self.half == 1);
        bytes[16..24].copy_from_slice(&self.lap.to_le_bytes());
        bytes[24..32].copy_from_slice(&self.bytes.to_le_bytes());
        bytes[32..40].copy_from_slice(&self.owner.0.to_le_bytes());

        let crc = crc32(&bytes[4..]);
        bytes[..4].copy_from_slice(&crc.to_le_bytes());
        file.write_at(
            &[IoSlice::new(&bytes)],
            self.half as u64 * HEADER_PAGE_BYTES,
        )
    }

    /// Reads the header of one half of the journal file; `half` is 0 or 1. Returns `None` if the header is
    /// corrupt.
    fn read(file: &impl DiskFile, half: usize) -> io::Result<Option<Self>> {
        let mut bytes = [0; HEADER_BYTES];
        let is_read =
            none_if_lost(file.read_at(&mut bytes, half as u64 * HEADER_PAGE_BYTES))?.is_some();
        if !is_read || u32_at(&bytes, 4) != MAGIC || u32_at(&bytes, 0) != crc32(&bytes[4..]) {
            return Ok(None);
        }

        let version = u16::from_le_bytes([bytes[8], bytes[9]]);
        if version != VERSION {
            let text = format!(
                "journal version {version} is newer than version {VERSION}, the newest that this program \
                 supports: run a newer Raftline"
            );
            return Err(io::Error::new(io::ErrorKind::Unsupported, text));
        }

        let header = Self {
            half,
            lap: u64_at(&bytes, 16),
            bytes: u64_at(&bytes, 24),
            owner: Incarnation(u64_at(&bytes, 32)),
        };
        Ok((usize::from(bytes[10]) == half && header.bytes <= HALF_BYTES_MAX).then_some(header))
    }
}

/// A journal record: a copy of bytes that were appended to a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Redo {
    /// The group that owns the segment.
    pub group: GroupId,
    /// The segment's sequence number.
    pub sequence: u64,
    /// The segment's base position in the log.
    pub base_position: Position,
    /// The offset of the bytes in the segment file.
    pub at: u64,
    /// One or more complete entries.
    pub bytes: Vec<u8>,
}

impl Redo {
    /// Returns the file offset after the bytes.
    #[must_use]
    pub fn end(&self) -> u64 {
        self.at + self.bytes.len() as u64
    }

    /// Returns the path of the record's segment in `data_dir`.
    pub(super) fn path(&self, data_dir: &Path) -> PathBuf {
        crate::log_dir(data_dir, self.group).join(file_name(self.sequence))
    }

    /// Returns whether `header` belongs to the segment that this journal record was written for. If not, a compacted
    /// file may have replaced that segment. The record is then not needed, because a compacted file is already durable.
    fn belongs_to(&self, header: &SegmentHeader) -> bool {
        header.compacted.is_none()
            && (header.group, header.sequence, header.base_position)
                == (self.group, self.sequence, self.base_position)
    }

    /// Decodes a journal record, and the offset below which its half was durable when it was written. Returns `None`
    /// if the record is corrupt.
    fn decode(record: &[u8]) -> Option<(Self, u64)> {
        let is_intact =
            u32_at(record, 0) == crc32(&record[4..]) && u64_at(record, 48) <= POSITION_MAX;
        is_intact.then(|| {
            let redo = Self {
                group: GroupId(u64_at(record, 24)),
                sequence: u64_at(record, 32),
                base_position: Position(u64_at(record, 40)),
                at: u64_at(record, 48),
                bytes: record[RECORD_HEAD_BYTES..].to_vec(),
            };
            (redo, u64_at(record, 16))
        })
    }
}

impl Appends {
    /// Returns the record's size in the journal, including padding.
    pub(crate) const fn record_bytes(&self) -> u64 {
        padded_record_bytes(self.end - self.at)
    }

    /// Appends the encoded record. `synced` is the offset below which the record's half of the journal file is
    /// already durable.
    pub(super) fn encode(&self, lap: u64, synced: u64, into: &mut Vec<u8>) {
        let start = into.len();
        // The first word holds the checksum, which is still zero, and the length.
        let head = [
            (self.end - self.at) << 32,
            lap,
            synced,
            self.group.0,
            self.sequence,
            self.base_position.0,
            self.at,
        ];
        into.extend_from_slice(head.map(u64::to_le_bytes).as_flattened());

        for part in self.parts() {
            into.extend_from_slice(part);
        }

        let crc = crc32(&into[start + 4..]);
        into[start..start + 4].copy_from_slice(&crc.to_le_bytes());
        into.resize(into.len().next_multiple_of(ALIGN), 0);
    }
}

/// Returns the size in the journal of a record with `entry_bytes` of entries.
const fn padded_record_bytes(entry_bytes: u64) -> u64 {
    (RECORD_HEAD_BYTES as u64 + entry_bytes).next_multiple_of(ALIGN as u64)
}

/// The findings of reading a journal file.
#[derive(Default)]
pub(super) struct JournalContent {
    /// The headers of the journal file's two halves. `None` if a header, the file's length or an fsynced record is
    /// corrupt.
    pub(super) headers: Option<[HalfHeader; 2]>,
    /// Whether any record is invalid, usually because of an incomplete write.
    pub(super) is_torn: bool,
}

impl JournalContent {
    /// Reads the whole journal file, and passes each valid record to `found`. Fails if `owner` is given and the journal
    /// belongs to another data directory.
    pub(super) fn read(
        file: &impl DiskFile,
        owner: Option<Incarnation>,
        mut found: impl FnMut(Redo),
    ) -> io::Result<Self> {
        let len = file.len()?;
        let mut content = Self::default();
        let mut intact_headers = Vec::new();
        for half in 0..2 {
            let Some(header) = HalfHeader::read(file, half)? else {
                continue;
            };

            if owner.is_some_and(|owner| owner != header.owner) {
                let text = "this write-ahead journal belongs to another data directory. Replace it with \
                    this broker's original journal, or delete it if the original is lost. Replicas that \
                    then lack entries are repaired from other brokers";
                return Err(io::Error::new(io::ErrorKind::InvalidData, text));
            }

            if content.read_half(file, header, &mut found)? && header.file_bytes() == len {
                intact_headers.push(header);
            }
        }

        Ok(Self {
            headers: intact_headers.try_into().ok(),
            ..content
        })
    }

    /// Collects the valid records in one half of the journal file. Reading continues after an invalid record,
    /// because later records may belong to other logs. Returns true if the half is readable and any missing records
    /// are from the last writes, which may simply have been incomplete.
    fn read_half(
        &mut self,
        file: &impl DiskFile,
        header: HalfHeader,
        found: &mut impl FnMut(Redo),
    ) -> io::Result<bool> {
        let mut half = HalfReader {
            file,
            header,
            bytes: Vec::new(),
            start: 0,
            is_readable: true,
        };

        let mut at = 0;
        let mut intact_end = 0;
        let mut first_gap = None;
        let mut is_whole = true;

        while at < intact_end + GAP_BYTES_MAX
            && let Some(head) = half.bytes(at, RECORD_HEAD_BYTES as u64)?
        {
            let is_current = u64_at(head, 8) == header.lap;
            let count = RECORD_HEAD_BYTES as u64 + u64::from(u32_at(head, 4));
            let record = if is_current {
                half.bytes(at, count)?.and_then(Redo::decode)
            } else {
                None
            };

            if let Some((redo, synced)) = record {
                self.is_torn |= first_gap.is_some();
                is_whole &= first_gap.is_none_or(|gap| gap >= synced);
                at += padded_record_bytes(redo.bytes.len() as u64);
                intact_end = at;
                found(redo);
            } else {
                self.is_torn |= is_current;
                first_gap.get_or_insert(at);
                at = half.candidate_after(at);
            }
        }

        Ok(is_whole && half.is_readable)
    }
}

/// A reader that loads one half of the journal file on demand. An unreadable page reads as zeros.
struct HalfReader<'f, F> {
    file: &'f F,
    header: HalfHeader,
    bytes: Vec<u8>,
    /// The offset of `bytes` in the half. Earlier bytes were dropped, because reading never moves backwards.
    start: u64,
    is_readable: bool,
}

impl<F: DiskFile> HalfReader<'_, F> {
    /// Returns the next offset at which a record could start, judging by the bytes read so far.
    fn candidate_after(&self, at: u64) -> u64 {
        // The lap number is a record's second word.
        let (words, _) = self.bytes.as_chunks::<ALIGN>();
        let later_words = words
            .iter()
            .skip(usize::try_from(at - self.start).unwrap_or(usize::MAX) / ALIGN + 2);
        let skipped_words = later_words
            .take_while(|word| u64::from_le_bytes(**word) != self.header.lap)
            .count();
        at + ((1 + skipped_words) * ALIGN) as u64
    }

    /// Returns `count` bytes at `at`, or `None` past the end of this half.
    fn bytes(&mut self, at: u64, count: u64) -> io::Result<Option<&[u8]>> {
        let to_usize = |at: u64| usize::try_from(at).unwrap_or(usize::MAX);
        let buffer_end = self.start + self.bytes.len() as u64;
        let up_to = at + count;
        if buffer_end < up_to && up_to <= self.header.bytes {
            self.bytes
                .drain(..to_usize(at.min(buffer_end) - self.start));
            self.start = at.min(buffer_end);
            self.bytes.resize(
                to_usize(up_to.next_multiple_of(READ_BYTES).min(self.header.bytes) - self.start),
                0,
            );

            let unfilled = &mut self.bytes[to_usize(buffer_end - self.start)..];
            let from = self.header.records_at() + buffer_end;
            if none_if_lost(self.file.read_at(unfilled, from))?.is_none() {
                self.is_readable = false;
                for (page, at) in unfilled
                    .chunks_mut(PAGE_BYTES)
                    .zip((from..).step_by(PAGE_BYTES))
                {
                    none_if_lost(self.file.read_at(page, at))?;
                }
            }
        }

        Ok(self
            .bytes
            .get(to_usize(at - self.start)..to_usize(up_to - self.start)))
    }
}

/// Returns whether these journal records belong to this segment file. They do not if they would change any byte of a
/// valid entry. That can happen if an old journal was restored after the log had been deleted and created again.
pub(super) fn records_belong_to<F: DiskFile>(
    records: &[impl Borrow<Redo>],
    file: &F,
    header: SegmentHeader,
) -> io::Result<bool> {
    let records = || records.iter().map(Borrow::<Redo>::borrow);
    if !records().all(|redo| redo.belongs_to(&header)) {
        return Ok(false);
    }

    let len = file.len()?;
    let mut first_change = None::<u64>;
    for redo in records().filter(|redo| redo.at < len) {
        let mut stored =
            vec![0; usize::try_from(redo.end().min(len) - redo.at).map_err(io::Error::other)?];
        none_if_lost(file.read_at(&mut stored, redo.at))?;

        // Zeros are not a conflict: a write that never reached the disk leaves them.
        let change = stored
            .iter()
            .zip(&redo.bytes)
            .position(|(stored, byte)| *stored != 0 && stored != byte);
        first_change = first_change
            .into_iter()
            .chain(change.map(|nth| redo.at + nth as u64))
            .min();
    }

    let Some(at) = first_change else {
        return Ok(true);
    };

    let scanned = none_if_lost(scan_entries(
        &mut Reader::new(file, len),
        header,
        None,
        |_| {},
    ))?;
    Ok(scanned.is_some_and(|scanned| scanned.end <= at))
}

/// Opens a segment file and decodes its header if that is valid. Returns `None` if the file is missing.
pub(super) fn open_segment<D: Disk>(disk: &D, path: &Path) -> io::Result<Option<FoundSegment<D>>> {
    let Some(file) = none_if_lost(disk.open(path))? else {
        return Ok(None);
    };
    let mut head =
        vec![0; usize::try_from(file.len()?.min(HEAD_BYTES_MAX)).map_err(io::Error::other)?];
    let header =
        none_if_lost(file.read_at(&mut head, 0))?.and_then(|()| SegmentHeader::decode(&head).ok());
    Ok(Some((file, header)))
}

type FoundSegment<D> = (std::sync::Arc<<D as Disk>::File>, Option<SegmentHeader>);

/// Turns an error that means permanent data loss into `None`, so that journal replay can continue. The loss is still
/// detected when the affected log is opened, because that log ends before its recorded fsynced position.
pub(super) fn none_if_lost<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    use io::ErrorKind::{IsADirectory, NotADirectory, NotFound, UnexpectedEof};

    match result {
        Err(error) if is_bad_sector(&error) => Ok(None),
        Err(error)
            if matches!(
                error.kind(),
                NotFound | IsADirectory | NotADirectory | UnexpectedEof
            ) =>
        {
            Ok(None)
        }
        result => result.map(Some),
    }
}
