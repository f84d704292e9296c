//! The log entry, which has the same byte layout on disk and between peers (`storage/FORMAT.md`).
//!
//! An entry is a 48-byte header and a payload. All integers are little-endian:
//!
//! ```text
//!  0  u32  crc            CRC-32 of bytes 4..48 and of the payload
//!  4  u16  magic          0x4c52 ("RL")
//!  6  u8   version        1
//!  7  u8   kind           EntryKind, never 0
//!  8  u64  term
//! 16  u64  index
//! 24  u64  base_offset    of the first record, or of the next record if record_count is 0
//! 32  u32  record_count   the number of offsets that the entry occupies
//! 36  u32  payload_bytes
//! 40  u64  group          detects a misdirected write
//! ```
//!
//! The header's first eight bytes are never all zero, which distinguishes an entry from zero-filled space.

use crate::batch::BatchError;
use crate::command::Command;
use crate::ids::{EntryId, GroupId, Index, Membership, Offset, ProducerId, Term};
use crate::metadata::MetadataRecord;
use crate::payload::PayloadError;
use crate::snapshot::SnapshotPart;
use crate::time::Timestamp;
use crate::transactions::BatchRole;
use alloc::vec::Vec;

pub mod gap;
mod info;

pub use info::{decode_entries, decode_run, starts_with_intact_entry};

/// The header of a log entry, as it is stored and sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryHeader {
    /// The group whose log this entry belongs to.
    pub group: GroupId,
    /// The entry's term and index.
    pub id: EntryId,
    /// The type of the payload.
    pub kind: EntryKind,
    /// The offset of the entry's first record, or of the next record if it has none.
    pub base_offset: Offset,
    /// The number of offsets that the entry occupies; compaction may leave fewer records. Invariant: 0 unless `kind` is
    /// [`EntryKind::Data`] or [`EntryKind::Gap`].
    pub record_count: u32,
    /// The payload's size, at most [`crate::limits::ENTRY_PAYLOAD_BYTES_MAX`].
    pub payload_bytes: u32,
}

/// The type of an entry's payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum EntryKind {
    /// No payload. A new leader appends this first.
    NoOp = 1,
    /// Exactly one Kafka record batch (v2), in which the leader has set the base offset and leader epoch.
    Data = 2,
    /// A [`Membership`].
    Membership = 3,
    /// A list of [`MetadataRecord`]s. Only in the metadata group.
    Metadata = 4,
    /// A [`Command`]. Only in partitions.
    Command = 5,
    /// A placeholder that keeps the indexes and offsets of entries removed by compaction. Readers see one placeholder
    /// per index, without a payload. On disk, a single one may represent many consecutive entries (see [`gap`]).
    Gap = 6,
    /// A [`SnapshotPart`]. Only in the metadata group.
    Snapshot = 7,
}

/// An entry as Raft and the partition logic see it: the header, and only the parts of the payload that their decisions
/// depend on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EntryInfo {
    /// The header, as it is stored in the log.
    pub header: EntryHeader,
    /// The decoded parts of the payload.
    pub body: EntryBody,
}

/// The parts of an entry's payload that Raft and the partition logic need. They never include record bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EntryBody {
    /// The empty body of an [`EntryKind::NoOp`] entry, which a new leader appends first.
    NoOp,
    /// The body of an [`EntryKind::Data`] entry: the relevant fields of its record batch's header.
    Data(BatchInfo),
    /// The body of an [`EntryKind::Membership`] entry: the Raft group's new voters and learners.
    Membership(Membership),
    /// The body of an [`EntryKind::Metadata`] entry: changes to the cluster metadata.
    Metadata(Vec<MetadataRecord>),
    /// The body of an [`EntryKind::Command`] entry: an instruction that every replica applies to its log.
    Command(Command),
    /// The body of an [`EntryKind::Gap`] entry, which replaces an entry that compaction removed, or offsets
    /// that a link did not copy.
    Gap {
        /// The number of offsets that the removed entry occupied.
        offsets: u32,
    },
    /// The body of an [`EntryKind::Snapshot`] entry: one part of a metadata snapshot.
    Snapshot(SnapshotPart),
}

/// The fields of a validated record batch (v2) that a partition needs for its decisions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchInfo {
    /// The size of the whole batch, including its header.
    pub batch_bytes: u32,
    /// The number of offsets that the batch occupies, at least 1. Compaction may leave fewer records than this.
    pub record_count: u32,
    /// The first record's timestamp.
    pub base_timestamp: Timestamp,
    /// The greatest record timestamp.
    pub max_timestamp: Timestamp,
    /// The producer's id and sequence, if it is idempotent.
    pub producer: Option<ProducerBatch>,
    /// The part that the batch plays in a transaction. Invariant: `Plain` if there is no producer.
    pub role: BatchRole,
}

/// The fields that an idempotent producer sets on a batch (KIP-98).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerBatch {
    pub id: ProducerId,
    /// The producer's epoch. An epoch below the latest one seen is fenced.
    pub epoch: u16,
    /// The first record's sequence number, 0 to `i32::MAX`, after which it wraps to 0.
    pub base_sequence: u32,
}

/// The size of an encoded [`EntryHeader`].
pub const HEADER_BYTES: usize = 48;

/// "RL" as a little-endian integer.
pub const MAGIC: u16 = 0x4c52;

/// The version of the layout described in the module documentation.
pub const VERSION: u8 = 1;

impl EntryHeader {
    /// Returns the size of the whole entry: header and payload.
    #[must_use]
    pub const fn entry_bytes(&self) -> u64 {
        HEADER_BYTES as u64 + self.payload_bytes as u64
    }

    /// Returns the offset after this entry's last record.
    #[must_use]
    pub fn next_offset(&self) -> Offset {
        self.base_offset + u64::from(self.record_count)
    }

    /// Encodes the header for a payload given as consecutive `parts`, with a checksum over both.
    ///
    /// # Panics
    /// Panics if the parts do not add up to `payload_bytes`.
    #[must_use]
    pub fn encode(&self, parts: &[&[u8]]) -> [u8; HEADER_BYTES] {
        let total: usize = parts.iter().map(|part| part.len()).sum();
        assert_eq!(
            total, self.payload_bytes as usize,
            "payload parts must add up to the header's payload size"
        );

        let mut bytes = [0; HEADER_BYTES];
        bytes[4..6].copy_from_slice(&MAGIC.to_le_bytes());
        bytes[6] = VERSION;
        bytes[7] = self.kind as u8;
        bytes[8..16].copy_from_slice(&self.id.term.0.to_le_bytes());
        bytes[16..24].copy_from_slice(&self.id.index.0.to_le_bytes());
        bytes[24..32].copy_from_slice(&self.base_offset.0.to_le_bytes());
        bytes[32..36].copy_from_slice(&self.record_count.to_le_bytes());
        bytes[36..40].copy_from_slice(&self.payload_bytes.to_le_bytes());
        bytes[40..48].copy_from_slice(&self.group.0.to_le_bytes());

        let mut hasher = crc32fast::Hasher::new();
        hasher.update(&bytes[4..]);
        for part in parts {
            hasher.update(part);
        }
        bytes[..4].copy_from_slice(&hasher.finalize().to_le_bytes());
        bytes
    }

    /// Decodes and range-checks the header at the start of `bytes`. It does not verify the checksum; see
    /// [`EntryHeader::verify`].
    ///
    /// # Errors
    /// Names the invalid field and its value.
    pub fn decode(bytes: &[u8]) -> Result<Self, EntryError> {
        let bytes: &[u8; HEADER_BYTES] = bytes
            .get(..HEADER_BYTES)
            .and_then(|head| head.try_into().ok())
            .ok_or(EntryError::Truncated {
                needed: HEADER_BYTES as u64,
                available: bytes.len() as u64,
            })?;
        let u32_at = |at: usize| {
            u32::from_le_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]])
        };
        let u64_at = |at: usize| u64::from(u32_at(at)) | u64::from(u32_at(at + 4)) << 32;

        if bytes[..8] == [0; 8] {
            return Err(EntryError::Empty);
        }

        let magic = u16::from_le_bytes([bytes[4], bytes[5]]);
        if magic != MAGIC {
            return Err(EntryError::Magic { found: magic });
        }
        if bytes[6] != VERSION {
            return Err(EntryError::Version { found: bytes[6] });
        }

        let kind = match bytes[7] {
            1 => EntryKind::NoOp,
            2 => EntryKind::Data,
            3 => EntryKind::Membership,
            4 => EntryKind::Metadata,
            5 => EntryKind::Command,
            6 => EntryKind::Gap,
            7 => EntryKind::Snapshot,
            found => return Err(EntryError::Kind { found }),
        };

        let header = Self {
            group: GroupId(u64_at(40)),
            id: EntryId::new(Term(u64_at(8)), Index(u64_at(16))),
            kind,
            base_offset: Offset(u64_at(24)),
            record_count: u32_at(32),
            payload_bytes: u32_at(36),
        };
        header.check_ranges()?;
        Ok(header)
    }

    /// Verifies the checksum of one encoded entry. `bytes` must hold exactly its header and payload.
    ///
    /// # Errors
    /// [`EntryError::Crc`], a size mismatch, or an error of [`EntryHeader::decode`].
    pub fn verify(bytes: &[u8]) -> Result<Self, EntryError> {
        let header = Self::decode(bytes)?;
        if bytes.len() as u64 != header.entry_bytes() {
            return Err(EntryError::Truncated {
                needed: header.entry_bytes(),
                available: bytes.len() as u64,
            });
        }

        Self::check_crc(bytes)?;
        Ok(header)
    }

    /// Compares the stored and the computed checksum of exactly one entry.
    fn check_crc(bytes: &[u8]) -> Result<(), EntryError> {
        let stored = u32::from_le_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]);
        let computed = crc32fast::hash(&bytes[4..]);
        if stored != computed {
            return Err(EntryError::Crc { stored, computed });
        }

        Ok(())
    }

    fn check_ranges(&self) -> Result<(), EntryError> {
        if self.id.term.0 == 0 || self.id.term.0 > crate::limits::TERM_MAX || self.id.index.0 == 0 {
            return Err(EntryError::Id { found: self.id });
        }

        if self.payload_bytes > crate::limits::ENTRY_PAYLOAD_BYTES_MAX {
            return Err(EntryError::PayloadTooLarge {
                found: self.payload_bytes,
            });
        }

        let counts_fit = match self.kind {
            EntryKind::Data => (1..=crate::limits::BATCH_RECORDS_MAX).contains(&self.record_count),
            EntryKind::NoOp
            | EntryKind::Membership
            | EntryKind::Metadata
            | EntryKind::Command
            | EntryKind::Snapshot => self.record_count == 0,
            EntryKind::Gap => {
                self.payload_bytes > 0 || self.record_count <= crate::limits::GAP_OFFSETS_MAX
            }
        };

        if !counts_fit || self.base_offset.0 > i64::MAX as u64 - u64::from(u32::MAX) {
            return Err(EntryError::RecordCount {
                kind: self.kind,
                found: self.record_count,
            });
        }

        Ok(())
    }
}

/// The reason why bytes are not a valid entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryError {
    /// Zero-filled space, which marks the end of the written data.
    Empty,
    /// The input ends in the middle of the entry.
    Truncated {
        /// The bytes that the entry needs, as far as known.
        needed: u64,
        /// The bytes that the input has.
        available: u64,
    },
    /// The magic number is wrong, so this is not an entry.
    Magic { found: u16 },
    /// The entry was written by a newer Raftline.
    Version {
        /// The entry's version. The supported one is [`VERSION`].
        found: u8,
    },
    /// The entry's kind is unknown to this version.
    Kind { found: u8 },
    /// The term or the index is 0, or the term exceeds [`crate::limits::TERM_MAX`].
    Id { found: EntryId },
    /// The payload exceeds [`crate::limits::ENTRY_PAYLOAD_BYTES_MAX`].
    PayloadTooLarge {
        /// The size that the header declares.
        found: u32,
    },
    /// The record count is invalid for the entry's kind, for example zero in a data entry.
    RecordCount {
        kind: EntryKind,
        /// The count that the header declares.
        found: u32,
    },
    /// The checksum does not match.
    Crc {
        /// The checksum in the header.
        stored: u32,
        /// The checksum of the actual bytes.
        computed: u32,
    },
    /// The payload is not valid for the entry's kind.
    Payload {
        kind: EntryKind,
        reason: PayloadError,
    },
    /// The payload is not a record batch.
    Batch(BatchError),
    /// The batch header disagrees with the entry's header, because its offset and leader epoch were set for another
    /// entry or never set.
    Stamp {
        id: EntryId,
        /// The name of the field in which the batch and the entry's header differ.
        what: &'static str,
        /// The value in the entry's header.
        header: u64,
        /// The value in the batch.
        batch: u64,
    },
}

/// Describes an entry of this kind for error messages.
const fn kind_description(kind: EntryKind) -> &'static str {
    match kind {
        EntryKind::NoOp => "a new leader's empty first entry",
        EntryKind::Data => "a record batch",
        EntryKind::Membership => "a list of replicas",
        EntryKind::Metadata => "a change to the cluster's metadata",
        EntryKind::Command => "a log maintenance command",
        EntryKind::Gap => "the list of compacted entries",
        EntryKind::Snapshot => "a part of a metadata snapshot",
    }
}

impl EntryError {
    /// Returns the operator's next step if an entry with a correct checksum cannot be decoded.
    #[must_use]
    pub const fn advice(&self) -> &'static str {
        match self {
            Self::Version { .. } | Self::Kind { .. } => crate::payload::UPGRADE_ADVICE,
            Self::Payload { reason, .. } => reason.advice(),
            _ => crate::payload::BUG_ADVICE,
        }
    }
}

/// States only the cause, because the next step depends on where the entry came from and on its checksum.
impl core::fmt::Display for EntryError {
    fn fmt(&self, formatter: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self {
            Self::Empty => write!(formatter, "found only zeros where an entry should start"),
            Self::Truncated { needed, available } => {
                write!(
                    formatter,
                    "an entry is incomplete, with {available} bytes where {needed} are needed"
                )
            }
            Self::Magic { .. } => write!(
                formatter,
                "found unrecognisable bytes where an entry should start"
            ),
            Self::Version { found } => {
                write!(formatter, "an entry has the unknown format version {found}")
            }
            Self::Kind { found } => {
                write!(formatter, "an entry has the unknown type {found}")
            }
            Self::Id { found } => {
                write!(
                    formatter,
                    "an entry has index {} and term {}, which is impossible",
                    found.index, found.term
                )
            }
            Self::PayloadTooLarge { found } => {
                write!(
                    formatter,
                    "an entry has the impossible size of {found} bytes"
                )
            }
            Self::RecordCount { found, .. } => {
                write!(
                    formatter,
                    "an entry claims {found} records, which is impossible for its type"
                )
            }
            Self::Crc { stored, computed } => {
                write!(
                    formatter,
                    "checksum mismatch: {stored:08x} stored, {computed:08x} computed"
                )
            }
            Self::Payload { reason, .. } if reason.is_newer_format() => {
                write!(formatter, "{reason}")
            }
            Self::Payload { kind, reason } => {
                write!(formatter, "in {}, {reason}", kind_description(*kind))
            }
            Self::Batch(reason) => write!(formatter, "{reason:#}"),
            Self::Stamp {
                id,
                what,
                header,
                batch,
            } => write!(
                formatter,
                "the header at index {} has {what} {header}, but its batch has {batch}",
                id.index
            ),
        }
    }
}

impl core::error::Error for EntryError {}
