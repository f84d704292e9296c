//! The journal's bytes, as `FORMAT.md` has them, and what a reader makes of them.

use crate::disk::{Disk, DiskFile, is_bad_sector};
use crate::recover::{Reader, scan_entries};
use crate::segment::{HEAD_BYTES_MAX, POSITION_MAX, SegmentHeader, crc32, file_name, u32_at, u64_at};
use raftline_proto::ids::{GroupId, Incarnation, Position};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};

const MAGIC: u32 = 0x4c4e_4a52;
const VERSION: u16 = 1;
const HEADER_BYTES: usize = 64;
/// Each header has a page to itself, and the laps follow.
const HEADER_PAGE_BYTES: u64 = PAGE_BYTES as u64;
const PAGE_BYTES: usize = 4096;
const READ_BYTES: u64 = 256 << 10;
const LAP_BYTES_MAX: u64 = 1 << 30;
const RECORD_HEAD_BYTES: usize = 56;
/// Records begin at multiples of this.
const ALIGN: usize = 8;
/// So far behind the last sound record another one is looked for: the largest one, and many lost pages.
const GAP_BYTES_MAX: u64 = 1 << 20;

/// Which records of one half of the file count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LapHeader {
    /// 0 or 1.
    pub(super) half: usize,
    /// Those that name this number. It is drawn by chance: old laps stay readable, and had it been counted, a producer could put
    /// into a batch what a later lap takes for a record.
    pub(super) lap: u64,
    /// The size of either half.
    pub(super) bytes: u64,
    /// The data directory that it was written in.
    pub(super) owner: Incarnation,
}

impl LapHeader {
    /// Those of a new file.
    pub(super) fn first(bytes: u64, owner: Incarnation) -> [Self; 2] {
        [0, 1].map(|half| Self { half, lap: 0, bytes, owner }.renewed())
    }

    /// That of the next lap in the same half.
    pub(super) fn renewed(self) -> Self {
        Self { lap: RandomState::new().hash_one(self.lap) | 1, ..self }
    }

    /// Where its half begins in the file.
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
        file.write_at(&[IoSlice::new(&bytes)], self.half as u64 * HEADER_PAGE_BYTES)
    }

    /// `None` if it is not as it was written.
    fn read(file: &impl DiskFile, half: usize, path: &Path) -> io::Result<Option<Self>> {
        let mut bytes = [0; HEADER_BYTES];
        let is_read = unless_lost(file.read_at(&mut bytes, half as u64 * HEADER_PAGE_BYTES))?.is_some();
        if !is_read || u32_at(&bytes, 4) != MAGIC || u32_at(&bytes, 0) != crc32(&bytes[4..]) {
            return Ok(None);
        }
        let version = u16::from_le_bytes([bytes[8], bytes[9]]);
        if version != VERSION {
            let path = path.display();
            let text = format!(
                "{path}: journal version {version} is newer than version {VERSION} known here: run a newer Raftline"
            );
            return Err(io::Error::new(io::ErrorKind::Unsupported, text));
        }
        let header = Self {
            half,
            lap: u64_at(&bytes, 16),
            bytes: u64_at(&bytes, 24),
            owner: Incarnation(u64_at(&bytes, 32)),
        };
        Ok((usize::from(bytes[10]) == half && header.bytes <= LAP_BYTES_MAX).then_some(header))
    }
}

/// Bytes that were appended to a segment: a record of the journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Redo {
    /// Whose log it is.
    pub group: GroupId,
    /// The segment's sequence,
    pub sequence: u64,
    /// and where it begins in the log.
    pub base_position: Position,
    /// Where the bytes stand in its file.
    pub at: u64,
    /// Whole entries.
    pub bytes: Vec<u8>,
}

impl Redo {
    /// Where they end in the file.
    #[must_use]
    pub fn end(&self) -> u64 {
        self.at + self.bytes.len() as u64
    }

    /// The segment's file in a data directory.
    pub(super) fn path(&self, data_dir: &Path) -> PathBuf {
        crate::log_dir(data_dir, self.group).join(file_name(self.sequence))
    }

    /// Whether the file that has this header is the one that was written to. A compacted one has its name, and has all of it durably.
    fn belongs_to(&self, header: &SegmentHeader) -> bool {
        header.compacted.is_none()
            && (header.group, header.sequence, header.base_position)
                == (self.group, self.sequence, self.base_position)
    }

    /// What it takes in the journal.
    pub(super) fn record_bytes(&self) -> u64 {
        (RECORD_HEAD_BYTES + self.bytes.len()).next_multiple_of(ALIGN) as u64
    }

    /// Appends the record. All of its lap below `synced` is durable.
    pub(super) fn encode(&self, lap: u64, synced: u64, into: &mut Vec<u8>) {
        let start = into.len();
        into.extend_from_slice(&[0; 4]);
        into.extend_from_slice(&u32::try_from(self.bytes.len()).unwrap_or(u32::MAX).to_le_bytes());
        for field in [lap, synced, self.group.0, self.sequence, self.base_position.0, self.at] {
            into.extend_from_slice(&field.to_le_bytes());
        }
        into.extend_from_slice(&self.bytes);
        let crc = crc32(&into[start + 4..]);
        into[start..start + 4].copy_from_slice(&crc.to_le_bytes());
        into.resize(into.len().next_multiple_of(ALIGN), 0);
    }

    /// The record in these bytes, if it is sound, and how far its lap was synced before it.
    fn decode(record: &[u8]) -> Option<(Self, u64)> {
        let is_sound = u32_at(record, 0) == crc32(&record[4..]) && u64_at(record, 48) <= POSITION_MAX;
        is_sound.then(|| {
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

/// What a journal holds.
#[derive(Default)]
pub(super) struct JournalContent {
    /// `None` if it is damaged: a header, its length, or a record that had been synced.
    pub(super) headers: Option<[LapHeader; 2]>,
    /// All that are sound.
    pub(super) records: Vec<Redo>,
    /// Whether any record is not: as a rule, of a write that was not done.
    pub(super) is_torn: bool,
}

impl JournalContent {
    /// With an `owner`, another one's journal is an error.
    pub(super) fn read(file: &impl DiskFile, path: &Path, owner: Option<Incarnation>) -> io::Result<Self> {
        let (len, mut content, mut sound) = (file.len()?, Self::default(), Vec::new());
        for half in 0..2 {
            let Some(header) = LapHeader::read(file, half, path)? else { continue };
            if owner.is_some_and(|owner| owner != header.owner) {
                let text = "it is the journal of another data directory. Put the right one back, or remove this one: \
                 replicas that then lack entries are closed and repaired automatically";
                return Err(io::Error::new(io::ErrorKind::InvalidData, text));
            }
            if content.read_lap(file, header)? && header.file_bytes() == len {
                sound.push(header);
            }
        }
        Ok(Self { headers: sound.try_into().ok(), ..content })
    }

    /// Takes the sound records of a lap, those behind a bad one too: they are of other logs. Says whether nothing is missing but of the last round.
    fn read_lap(&mut self, file: &impl DiskFile, header: LapHeader) -> io::Result<bool> {
        let mut half = HalfReader { file, header, bytes: Vec::new(), is_readable: true };
        let (mut at, mut sound_end, mut first_gap, mut is_whole) = (0, 0, None, true);
        while at < sound_end + GAP_BYTES_MAX
            && let Some(head) = half.bytes(at, RECORD_HEAD_BYTES as u64)?
        {
            let is_of_lap = u64_at(head, 8) == header.lap;
            let count = RECORD_HEAD_BYTES as u64 + u64::from(u32_at(head, 4));
            let record = if is_of_lap { half.bytes(at, count)?.and_then(Redo::decode) } else { None };
            if let Some((redo, synced)) = record {
                self.is_torn |= first_gap.is_some();
                is_whole &= first_gap.is_none_or(|gap| gap >= synced);
                at += redo.record_bytes();
                sound_end = at;
                self.records.push(redo);
            } else {
                self.is_torn |= is_of_lap;
                first_gap.get_or_insert(at);
                at = half.candidate_after(at);
            }
        }
        Ok(is_whole && half.is_readable)
    }
}

/// Reads one half of the file as far as it is asked for. A page that is lost reads as zeros.
struct HalfReader<'f, F> {
    file: &'f F,
    header: LapHeader,
    bytes: Vec<u8>,
    is_readable: bool,
}

impl<F: DiskFile> HalfReader<'_, F> {
    /// Where the next record may begin, as far as can be told from what was read.
    fn candidate_after(&self, at: u64) -> u64 {
        // The lap's number is a record's second word.
        let (words, _) = self.bytes.as_chunks::<ALIGN>();
        let later = words.iter().skip(usize::try_from(at).unwrap_or(usize::MAX) / ALIGN + 2);
        let others = later.take_while(|word| u64::from_le_bytes(**word) != self.header.lap).count();
        at + ((1 + others) * ALIGN) as u64
    }

    /// `None` past the end of the half.
    fn bytes(&mut self, at: u64, count: u64) -> io::Result<Option<&[u8]>> {
        let place = |at: u64| usize::try_from(at).unwrap_or(usize::MAX);
        let (read, up_to) = (self.bytes.len() as u64, at + count);
        if read < up_to && up_to <= self.header.bytes {
            self.bytes.resize(place(up_to.next_multiple_of(READ_BYTES).min(self.header.bytes)), 0);
            let (new, from) = (&mut self.bytes[place(read)..], self.header.records_at() + read);
            if unless_lost(self.file.read_at(new, from))?.is_none() {
                self.is_readable = false;
                for (page, at) in new.chunks_mut(PAGE_BYTES).zip((from..).step_by(PAGE_BYTES)) {
                    unless_lost(self.file.read_at(page, at))?;
                }
            }
        }
        Ok(self.bytes.get(place(at)..place(up_to)))
    }
}

/// Whether these records are of that file. Those of an old journal that was put back may name a log that has been made anew since: so
/// none may change a byte of a sound entry.
pub(super) fn are_of<F: DiskFile>(records: &[Redo], file: &F, header: SegmentHeader) -> io::Result<bool> {
    if !records.iter().all(|redo| redo.belongs_to(&header)) {
        return Ok(false);
    }
    let (len, mut first_change) = (file.len()?, None::<u64>);
    for redo in records.iter().filter(|redo| redo.at < len) {
        let mut there = vec![0; usize::try_from(redo.end().min(len) - redo.at).map_err(io::Error::other)?];
        unless_lost(file.read_at(&mut there, redo.at))?;
        // Zeros are what a write that did not reach the disk leaves.
        let change = there.iter().zip(&redo.bytes).position(|(there, byte)| *there != 0 && there != byte);
        first_change = first_change.into_iter().chain(change.map(|nth| redo.at + nth as u64)).min();
    }
    let Some(at) = first_change else { return Ok(true) };
    let sound = unless_lost(scan_entries(&mut Reader::new(file, len), header, None, |_| {}))?;
    Ok(sound.is_some_and(|sound| sound.end <= at))
}

/// A segment's file with its header, if that is sound. `None` if there is no such file.
pub(super) fn open_segment<D: Disk>(disk: &D, path: &Path) -> io::Result<Option<FoundSegment<D>>> {
    let Some(file) = unless_lost(disk.open(path))? else { return Ok(None) };
    let mut head = vec![0; usize::try_from(file.len()?.min(HEAD_BYTES_MAX)).map_err(io::Error::other)?];
    let header = unless_lost(file.read_at(&mut head, 0))?.and_then(|()| SegmentHeader::decode(&head).ok());
    Ok(Some((file, header)))
}

type FoundSegment<D> = (std::sync::Arc<<D as Disk>::File>, Option<SegmentHeader>);

/// `None` where bytes or files are lost for good. The durable floors tell which logs lack something then.
pub(super) fn unless_lost<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    use io::ErrorKind::{IsADirectory, NotADirectory, NotFound, UnexpectedEof};
    match result {
        Err(error) if is_bad_sector(&error) => Ok(None),
        Err(error) if matches!(error.kind(), NotFound | IsADirectory | NotADirectory | UnexpectedEof) => {
            Ok(None)
        }
        result => result.map(Some),
    }
}
