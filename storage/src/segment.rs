//! One file of a log: the encoding of its header, and its in-memory metadata.
//!
//! ```text
//!  0  u32  crc            CRC-32 of bytes 4..64
//!  4  u32  magic          0x4745_5352 ("RSEG")
//!  8  u16  version        1; 2 for a compacted segment; 3 and 4 for the same with a membership
//! 10  u8   start          1: the log starts here and earlier segments are void; 0: continues after `previous`
//! 11  u8   zero
//! 12  u32  snapshot       the number of entries in the previous segment if it holds only a snapshot; else 0
//! 16  u64  group
//! 24  u64  sequence       the segment's number in the log; also the file's name
//! 32  u64  base_index     the first entry's index; the entry before it is `previous`
//! 40  u64  base_offset    the first record's offset
//! 48  u64  previous_term  the term of entry base_index - 1
//! 56  u64  base_position  the log position of this file's byte 0
//! 64       contiguous entries, then zeros
//! ```
//!
//! A compacted segment has 64 more bytes before its entries, and no zeros after them:
//!
//! ```text
//!  64  u32  crc                CRC-32 of bytes 68..128
//!  68  u32  zero
//!  72  u64  last_sequence      it replaces the segments from its own sequence through this one
//!  80  u64  up_to_index        the index after its last entry
//!  88  u64  next_offset        the offset after its last record
//!  96  u64  end_position       the log position of its end
//! 104  u64  end                the file offset where its entries end
//! 112  u64  clean_through      with this segment installed, the log is compacted through this entry
//! 120  u64  tombstones_before  and has no tombstones below this offset
//! ```
//!
//! If the membership differs from the group's initial one, a block of 1152 bytes precedes the entries:
//!
//! ```text
//!   0  u32  crc     CRC-32 of bytes 4..1152
//!   4  u32  length  of the membership
//!   8       the membership in force before the first entry, encoded as an entry's payload; then zeros
//! ```
//!
//! All integers are little-endian. The first 64 bytes keep this layout and checksum in every later version.

use crate::error::HeaderError;
use crate::index::SparseIndex;
use crate::segment_times::SegmentTimes;
use raftline_proto::ids::{EntryId, GroupId, Index, Offset, Position, Term};
use raftline_proto::limits::{REPLICAS_MAX, VOTERS_MAX};
use raftline_proto::time::Timestamp;

/// The decoded start of a segment file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentHeader {
    /// The group that owns the log.
    pub group: GroupId,
    /// The segment's number in the log, from 1.
    pub sequence: u64,
    /// Whether the segment starts the log or continues an earlier one.
    pub start: SegmentStart,
    /// The entry before this segment's first entry. Any later entries in earlier segments were truncated.
    pub previous: EntryId,
    /// The offset of its first record.
    pub base_offset: Offset,
    /// The log position of the file's byte 0. Invariant: at or above every position of earlier segments.
    pub base_position: Position,
    /// The number of entries in the previous segment if that segment holds only a snapshot, and otherwise 0. If the
    /// snapshot becomes corrupt, a repair replaces this many entries with placeholders.
    pub snapshot_before: u32,
    /// Whether the Raft membership is stored after the header. It is stored once the group's membership differs from
    /// its initial one.
    pub has_membership: bool,
    /// The range that the segment covers, if it is a compacted replacement of other segments.
    pub compacted: Option<CompactedRange>,
}

/// The additional header of a compacted segment, which describes the segments that it replaces. It lets recovery check
/// that the file is complete. An ordinary segment may end at any entry, whereas an incomplete compacted segment is
/// corrupt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompactedRange {
    /// The number of the last segment that this one replaces. It replaces all from its own number through this one.
    pub last_sequence: u64,
    /// One past its last entry.
    pub up_to: Index,
    /// The offset after its last record.
    pub next_offset: Offset,
    /// The byte position in the log at which the replaced segments ended. Compaction keeps positions unchanged, so the
    /// compacted file is usually smaller than its range of positions.
    pub end_position: Position,
    /// Where its entries end in the file.
    pub end: u64,
    /// The entry through which the log is compacted once this segment has replaced the originals, or 0 if nothing is
    /// compacted.
    pub clean_through: Index,
    /// The offset below which the compaction removed tombstones.
    pub tombstones_before: Offset,
}

/// How a segment relates to those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SegmentStart {
    /// The segment continues after `previous`, which an earlier segment holds.
    Continues,
    /// The log starts with this segment, and any earlier segment files are obsolete. That is the case for a new log,
    /// after a reset, and after retention deleted older segments. Retention sets this flag in place, which is the only
    /// change ever made to a header.
    Begins,
}

/// The size of an encoded [`SegmentHeader`]: where entries start.
pub const SEGMENT_HEADER_BYTES: u64 = 64;

/// The size of both headers of a compacted segment.
pub const COMPACTED_HEADER_BYTES: u64 = 128;

/// The size of the block after a segment's header that stores the Raft membership. It fits a joint membership with the
/// maximum number of replicas.
pub(crate) const MEMBERSHIP_BYTES: u64 = 1152;

const _: () = assert!(8 + 13 + 4 * (REPLICAS_MAX + VOTERS_MAX) as u64 <= MEMBERSHIP_BYTES);

/// The maximum size of all headers before a segment's first entry, and so the read size needed to decode them.
pub const HEAD_BYTES_MAX: u64 = COMPACTED_HEADER_BYTES + MEMBERSHIP_BYTES;

const HEADER_BYTES: usize = 64;
const COMPACTED_BYTES: usize = 128;
const MAGIC: u32 = 0x4745_5352;

/// The newest segment format that this build reads and writes: a compacted segment with a membership block.
pub const SEGMENT_VERSION: u16 = 4;

const RAW_VERSION: u16 = 1;
const COMPACTED_VERSION: u16 = 2;
const RAW_WITH_MEMBERSHIP: u16 = 3;

impl SegmentHeader {
    /// Returns the index of the first entry.
    #[must_use]
    pub fn base_index(&self) -> Index {
        self.previous.index.next()
    }

    /// Returns the file's name within the log's directory.
    #[must_use]
    pub fn file_name(&self) -> String {
        file_name(self.sequence)
    }

    /// Returns the file offset of the first entry.
    #[must_use]
    pub const fn entries_at(&self) -> u64 {
        self.membership_at()
            + if self.has_membership {
                MEMBERSHIP_BYTES
            } else {
                0
            }
    }

    /// Returns the file offset of the block that stores the Raft membership, if the segment has one.
    const fn membership_at(&self) -> u64 {
        if self.compacted.is_some() {
            COMPACTED_HEADER_BYTES
        } else {
            SEGMENT_HEADER_BYTES
        }
    }

    /// Returns the byte position in the log that corresponds to the file offset `at`. For a compacted segment,
    /// positions are counted back from the segment's end. They are exact for the final entries that compaction left
    /// unchanged, and only approximate for earlier ones.
    #[must_use]
    pub fn position(&self, at: u64) -> Position {
        match self.compacted {
            None => self.base_position + at,
            Some(range) => {
                let before_end = range
                    .end_position
                    .0
                    .saturating_sub(range.end.saturating_sub(at));
                Position(before_end.max(self.base_position.0))
            }
        }
    }

    /// Returns the last sequence that the segment replaces, which is its own unless it is compacted.
    #[must_use]
    pub fn last_sequence(&self) -> u64 {
        self.compacted
            .map_or(self.sequence, |range| range.last_sequence)
    }

    /// Encodes the header with its checksums, but without the membership block, which is never rewritten.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = self.encode_first().to_vec();
        if let Some(range) = &self.compacted {
            let mut rest = [0; HEADER_BYTES];
            let fields = [
                range.last_sequence,
                range.up_to.0,
                range.next_offset.0,
                range.end_position.0,
                range.end,
                range.clean_through.0,
                range.tombstones_before.0,
            ];

            for (into, field) in rest[8..].as_chunks_mut().0.iter_mut().zip(fields) {
                *into = field.to_le_bytes();
            }

            let crc = crc32(&rest[4..]);
            rest[..4].copy_from_slice(&crc.to_le_bytes());
            bytes.extend_from_slice(&rest);
        }

        bytes
    }

    fn encode_first(&self) -> [u8; HEADER_BYTES] {
        let version = match (self.compacted.is_some(), self.has_membership) {
            (false, false) => RAW_VERSION,
            (true, false) => COMPACTED_VERSION,
            (false, true) => RAW_WITH_MEMBERSHIP,
            (true, true) => SEGMENT_VERSION,
        };

        let mut bytes = [0; HEADER_BYTES];
        bytes[4..8].copy_from_slice(&MAGIC.to_le_bytes());
        bytes[8..10].copy_from_slice(&version.to_le_bytes());
        bytes[10] = match self.start {
            SegmentStart::Continues => 0,
            SegmentStart::Begins => 1,
        };
        bytes[12..16].copy_from_slice(&self.snapshot_before.to_le_bytes());
        bytes[16..24].copy_from_slice(&self.group.0.to_le_bytes());
        bytes[24..32].copy_from_slice(&self.sequence.to_le_bytes());
        bytes[32..40].copy_from_slice(&self.base_index().0.to_le_bytes());
        bytes[40..48].copy_from_slice(&self.base_offset.0.to_le_bytes());
        bytes[48..56].copy_from_slice(&self.previous.term.0.to_le_bytes());
        bytes[56..64].copy_from_slice(&self.base_position.0.to_le_bytes());

        let crc = crc32(&bytes[4..]);
        bytes[..4].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    /// Decodes and verifies a file's header and membership block. Needs up to [`HEAD_BYTES_MAX`] bytes.
    ///
    /// # Errors
    /// Names the problem, with both values for a mismatch.
    pub fn decode(bytes: &[u8]) -> Result<Self, HeaderError> {
        let whole = bytes;
        let bytes: &[u8; HEADER_BYTES] = bytes
            .get(..HEADER_BYTES)
            .and_then(|head| head.try_into().ok())
            .filter(|head| *head != &[0; HEADER_BYTES])
            .ok_or(HeaderError::Absent)?;
        let magic = u32_at(bytes, 4);
        if magic != MAGIC {
            return Err(HeaderError::Magic { found: magic });
        }

        let stored = u32_at(bytes, 0);
        let computed = crc32(&bytes[4..]);
        if stored != computed {
            return Err(HeaderError::Crc { stored, computed });
        }

        let version = u16::from_le_bytes([bytes[8], bytes[9]]);
        let (is_compacted, has_membership) = match version {
            RAW_VERSION => (false, false),
            COMPACTED_VERSION => (true, false),
            RAW_WITH_MEMBERSHIP => (false, true),
            SEGMENT_VERSION => (true, true),
            _ => return Err(HeaderError::Version { found: version }),
        };
        let compacted = if is_compacted {
            Some(CompactedRange::decode(whole)?)
        } else {
            None
        };

        let start = match bytes[10] {
            0 => SegmentStart::Continues,
            1 => SegmentStart::Begins,
            _ => return Err(HeaderError::Range("start")),
        };
        let base_index = Index(u64_at(bytes, 32));
        let previous_index = base_index
            .previous()
            .ok_or(HeaderError::Range("base_index"))?;

        let base_offset = Offset(u64_at(bytes, 40));
        if base_offset.0 > i64::MAX as u64 {
            return Err(HeaderError::Range("base_offset"));
        }

        let base_position = Position(u64_at(bytes, 56));
        if base_position.0 > POSITION_MAX {
            return Err(HeaderError::Range("base_position"));
        }

        let header = Self {
            group: GroupId(u64_at(bytes, 16)),
            sequence: u64_at(bytes, 24),
            start,
            previous: EntryId::new(Term(u64_at(bytes, 48)), previous_index),
            base_offset,
            base_position,
            snapshot_before: u32_at(bytes, 12),
            has_membership,
            compacted,
        };

        header.membership(whole)?;
        match compacted {
            Some(range) if !range.fits(&header) => Err(HeaderError::Range("compacted range")),
            Some(_) | None => Ok(header),
        }
    }
}

impl SegmentHeader {
    /// Returns the encoded membership from `head`, the first bytes of the segment's file.
    ///
    /// # Errors
    /// Fails if the membership block is missing or corrupt.
    pub fn membership<'b>(&self, head: &'b [u8]) -> Result<Option<&'b [u8]>, HeaderError> {
        if !self.has_membership {
            return Ok(None);
        }

        let at = usize::try_from(self.membership_at()).unwrap_or(usize::MAX);
        let end = usize::try_from(self.entries_at()).unwrap_or(usize::MAX);
        let bytes = head.get(at..end).ok_or(HeaderError::Absent)?;
        let stored = u32_at(bytes, 0);
        let computed = crc32(&bytes[4..]);
        if stored != computed {
            return Err(HeaderError::Crc { stored, computed });
        }

        let length = usize::try_from(u32_at(bytes, 4)).unwrap_or(usize::MAX);
        bytes[8..]
            .get(..length)
            .map(Some)
            .ok_or(HeaderError::Range("membership"))
    }
}

/// Encodes the membership block that follows a segment's header.
///
/// # Panics
/// If the payload exceeds that of the largest possible membership.
pub(crate) fn encode_membership(payload: &[u8]) -> Vec<u8> {
    let mut bytes = vec![0; usize::try_from(MEMBERSHIP_BYTES).unwrap_or_default()];
    let length = u32::try_from(payload.len()).unwrap_or(u32::MAX);
    bytes[4..8].copy_from_slice(&length.to_le_bytes());
    bytes[8..8 + payload.len()].copy_from_slice(payload);
    let crc = crc32(&bytes[4..]);
    bytes[..4].copy_from_slice(&crc.to_le_bytes());
    bytes
}

impl CompactedRange {
    fn decode(bytes: &[u8]) -> Result<Self, HeaderError> {
        let bytes = bytes
            .get(HEADER_BYTES..COMPACTED_BYTES)
            .ok_or(HeaderError::Absent)?;
        let stored = u32_at(bytes, 0);
        let computed = crc32(&bytes[4..]);
        if stored != computed {
            return Err(HeaderError::Crc { stored, computed });
        }

        Ok(Self {
            last_sequence: u64_at(bytes, 8),
            up_to: Index(u64_at(bytes, 16)),
            next_offset: Offset(u64_at(bytes, 24)),
            end_position: Position(u64_at(bytes, 32)),
            end: u64_at(bytes, 40),
            clean_through: Index(u64_at(bytes, 48)),
            tombstones_before: Offset(u64_at(bytes, 56)),
        })
    }

    /// Returns whether this compacted range is consistent with the segment's `header`: it must not end before the
    /// segment starts.
    fn fits(&self, header: &SegmentHeader) -> bool {
        self.last_sequence >= header.sequence
            && self.up_to > header.previous.index
            && self.next_offset >= header.base_offset
            && self.end_position >= header.base_position
            && self.end_position.0 <= POSITION_MAX
            && self.end >= header.entries_at()
    }
}

/// The highest valid position. Adding a file's length to it cannot overflow a `u64`.
pub const POSITION_MAX: u64 = u64::MAX / 2;

/// Returns the file name of segment `sequence`.
#[must_use]
pub fn file_name(sequence: u64) -> String {
    format!("{sequence:016x}{SUFFIX}")
}

/// Parses the sequence from a segment's file name. Returns `None` for other files.
#[must_use]
pub fn sequence_of(name: &str) -> Option<u64> {
    let digits = name.strip_suffix(SUFFIX)?;
    (digits.len() == 16)
        .then(|| u64::from_str_radix(digits, 16).ok())
        .flatten()
}

const SUFFIX: &str = ".segment";

/// The in-memory metadata of a live segment.
#[derive(Clone)]
pub(crate) struct Segment {
    /// The header as stored on disk.
    pub(crate) header: SegmentHeader,
    /// The index after the segment's last entry, not counting truncated entries. For all but the last segment, this is
    /// the next segment's first index.
    pub(crate) up_to: Index,
    /// The file offset after the segment's last entry, not counting truncated entries.
    pub(crate) end: u64,
    /// The record offset after the segment's last record, not counting truncated entries.
    pub(crate) next_offset: Offset,
    /// The file offset after all bytes ever written, including truncated entries. Only zeros follow it. Invariant: `end
    /// <= written`.
    pub(crate) written: u64,
    /// The preallocated length of the file. Invariant: `written <= allocated`, unless a write failed.
    pub(crate) allocated: u64,
    pub(crate) index: SparseIndex,
    pub(crate) times: SegmentTimes,
    /// The part of this segment that is not compacted yet. It is tracked only for a file that compaction wrote.
    pub(crate) dirty: Dirty,
    /// Whether the segment holds a snapshot.
    pub(crate) is_snapshot: bool,
    /// Whether the segment has a footer (a stored index that lets startup skip scanning it), or a job to write one was
    /// issued.
    pub(crate) has_footer: bool,
}

/// The part of a segment that is not compacted yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Dirty {
    /// The file offset where the uncompacted part starts. Unused in an ordinary segment.
    pub(crate) at: u64,
    /// The index and timestamp of the first uncompacted entry that has a timestamp. Unused in a segment that was never
    /// compacted, whose sparse index has these values.
    pub(crate) time: Option<(Index, Timestamp)>,
}

impl Dirty {
    /// Updates the segment's uncompacted part with an entry that ends at file offset `end`.
    pub(crate) fn note(
        &mut self,
        header: &SegmentHeader,
        index: Index,
        end: u64,
        time: Option<Timestamp>,
    ) {
        match header.compacted {
            Some(range) if index <= range.clean_through => self.at = end,
            Some(_) if self.time.is_none() => self.time = time.map(|time| (index, time)),
            Some(_) | None => {}
        }
    }
}

impl Segment {
    /// Returns the log position of file offset `at`.
    pub(crate) fn position(&self, at: u64) -> Position {
        self.header.position(at)
    }

    /// Returns the log position after the last entry.
    pub(crate) fn end_position(&self) -> Position {
        self.position(self.end)
    }

    /// Returns the log position after all bytes written to this segment, including truncated entries.
    pub(crate) fn written_position(&self) -> Position {
        self.position(self.written)
    }

    /// Returns the index of the first entry.
    pub(crate) fn base_index(&self) -> Index {
        self.header.base_index()
    }

    /// Returns whether this is a compacted segment whose last entries were later truncated. Its header then describes
    /// more entries than the log still uses.
    pub(crate) fn ends_before_its_range(&self) -> bool {
        self.header
            .compacted
            .is_some_and(|range| self.end < range.end)
    }

    /// Returns whether the segment has no entries, not counting truncated ones.
    pub(crate) fn is_empty(&self) -> bool {
        self.up_to == self.base_index()
    }
}

pub(crate) fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]])
}

pub(crate) fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from(u32_at(bytes, at)) | u64::from(u32_at(bytes, at + 4)) << 32
}

pub(crate) fn crc32(bytes: &[u8]) -> u32 {
    crc32fast::hash(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header() -> SegmentHeader {
        SegmentHeader {
            group: GroupId(7),
            sequence: 3,
            start: SegmentStart::Continues,
            previous: EntryId::new(Term(2), Index(41)),
            base_offset: Offset(100),
            base_position: Position(5000),
            snapshot_before: 4,
            has_membership: false,
            compacted: None,
        }
    }

    fn compacted() -> SegmentHeader {
        let range = CompactedRange {
            last_sequence: 8,
            up_to: Index(90),
            next_offset: Offset(230),
            end_position: Position(9000),
            end: 2128,
            clean_through: Index(88),
            tombstones_before: Offset(150),
        };

        SegmentHeader {
            compacted: Some(range),
            ..header()
        }
    }

    #[test]
    fn header_round_trips() {
        assert_eq!(SegmentHeader::decode(&header().encode()), Ok(header()));
        let begins = SegmentHeader {
            start: SegmentStart::Begins,
            previous: EntryId::ZERO,
            ..header()
        };
        assert_eq!(SegmentHeader::decode(&begins.encode()), Ok(begins));

        let whole = compacted().encode();
        assert_eq!(SegmentHeader::decode(&whole), Ok(compacted()));
        assert_eq!(
            SegmentHeader::decode(&whole[..127]),
            Err(HeaderError::Absent)
        );
    }

    #[test]
    fn membership_block_lies_between_header_and_entries() {
        for header in [header(), compacted()] {
            let header = SegmentHeader {
                has_membership: true,
                ..header
            };
            let head = [header.encode(), encode_membership(b"1, 2 and 4")].concat();
            assert_eq!(head.len() as u64, header.entries_at());
            assert_eq!(SegmentHeader::decode(&head), Ok(header));
            assert_eq!(header.membership(&head), Ok(Some(&b"1, 2 and 4"[..])));
            assert_eq!(
                SegmentHeader::decode(&head[..head.len() - 1]),
                Err(HeaderError::Absent)
            );
        }
    }

    #[test]
    fn a_compacted_segment_counts_positions_from_its_end() {
        let header = compacted();
        assert_eq!(header.position(2128), Position(9000));
        assert_eq!(header.position(2028), Position(8900));
        assert_eq!(header.position(0), Position(6872));

        // After recompression, a segment may be larger than the range that it covers.
        let range = CompactedRange {
            end: 6000,
            ..compacted().compacted.unwrap()
        };
        let larger = SegmentHeader {
            compacted: Some(range),
            ..header
        };
        assert_eq!(
            (larger.position(0), larger.position(6000)),
            (Position(5000), Position(9000))
        );
    }

    #[test]
    fn every_flipped_bit_is_noticed() {
        let voted = [header(), compacted()].map(|header| {
            let header = SegmentHeader {
                has_membership: true,
                ..header
            };
            [header.encode(), encode_membership(b"1, 2 and 4")].concat()
        });

        for whole in [header().encode(), compacted().encode()]
            .into_iter()
            .chain(voted)
        {
            for bit in 0..whole.len() * 8 {
                let mut bytes = whole.clone();
                bytes[bit / 8] ^= 1 << (bit % 8);
                assert!(SegmentHeader::decode(&bytes).is_err(), "bit {bit}");
            }
        }
    }

    #[test]
    fn newer_version_is_reported_as_such() {
        let mut bytes = header().encode();
        bytes[8] = 5;
        let crc = crc32(&bytes[4..]);
        bytes[..4].copy_from_slice(&crc.to_le_bytes());
        let error = SegmentHeader::decode(&bytes).unwrap_err();
        assert_eq!(error, HeaderError::Version { found: 5 });
        assert_eq!(
            error.to_string(),
            "the segment header has the unknown format version 5"
        );
    }

    #[test]
    fn file_names_encode_the_sequence() {
        assert_eq!(sequence_of(&file_name(0x1234)), Some(0x1234));
        for other in [
            "state",
            "1.segment",
            "zzzzzzzzzzzzzzzz.segment",
            "0000000000000001.segment.tmp",
        ] {
            assert_eq!(sequence_of(other), None, "{other}");
        }
    }
}
