//! Converts between encoded entries and [`EntryInfo`], the view of an entry that Raft and the partition logic use.

use super::{BatchInfo, EntryBody, EntryError, EntryHeader, EntryInfo, EntryKind, HEADER_BYTES};
use crate::batch::{BatchHeader, marker};
use crate::command::Command;
use crate::cursor::Reader;
use crate::ids::{EntryId, GroupId, Offset};
use crate::payload;
use crate::snapshot::SnapshotPart;
use crate::transactions::BatchRole;
use alloc::vec::Vec;
use bytes::Bytes;

impl EntryInfo {
    /// Creates an entry to append, deriving its header from the body.
    ///
    /// # Panics
    /// Panics if the body cannot be encoded (see [`EntryBody::encode_payload`]).
    #[must_use]
    pub fn new(group: GroupId, id: EntryId, base_offset: Offset, body: EntryBody) -> Self {
        let header = EntryHeader {
            group,
            id,
            kind: body.kind(),
            base_offset,
            record_count: body.record_count(),
            payload_bytes: body.payload_bytes(),
        };
        Self { header, body }
    }

    /// Decodes an entry's `payload`, whose checksum the caller has verified. For a data entry, only the batch header and
    /// a marker's record are read, so the header of any other batch is enough.
    ///
    /// # Errors
    /// Fails if the payload does not match the entry's kind or header.
    pub fn decode(header: EntryHeader, payload: &[u8]) -> Result<Self, EntryError> {
        let malformed = |reason| EntryError::Payload {
            kind: header.kind,
            reason,
        };
        let body = match header.kind {
            EntryKind::NoOp => {
                Reader::new(payload)
                    .finish()
                    .map_err(|error| malformed(error.into()))?;
                EntryBody::NoOp
            }
            EntryKind::Data => EntryBody::Data(decode_batch(&header, payload)?),
            EntryKind::Membership => {
                EntryBody::Membership(payload::decode_membership(payload).map_err(malformed)?)
            }
            EntryKind::Metadata => {
                EntryBody::Metadata(payload::decode_metadata(payload).map_err(malformed)?)
            }
            EntryKind::Command => EntryBody::Command(Command::decode(payload).map_err(malformed)?),
            EntryKind::Gap => {
                Reader::new(payload)
                    .finish()
                    .map_err(|error| malformed(error.into()))?;
                EntryBody::Gap {
                    offsets: header.record_count,
                }
            }
            EntryKind::Snapshot => {
                EntryBody::Snapshot(SnapshotPart::decode(payload).map_err(malformed)?)
            }
        };

        Ok(Self { header, body })
    }
}

/// Decodes the batch header at the start of a data entry's payload, and checks it against the entry's header.
fn decode_batch(header: &EntryHeader, payload: &[u8]) -> Result<BatchInfo, EntryError> {
    let batch = BatchHeader::decode(payload).map_err(EntryError::Batch)?;
    let term = u64::try_from(batch.leader_epoch).unwrap_or(u64::MAX);
    let pairs = [
        (
            "payload size",
            u64::from(header.payload_bytes),
            u64::from(batch.batch_bytes),
        ),
        (
            "record count",
            u64::from(header.record_count),
            u64::from(batch.offset_count),
        ),
        ("base offset", header.base_offset.0, batch.base_offset.0),
        ("term", header.id.term.0, term),
    ];

    for (what, header_value, batch_value) in pairs {
        if header_value != batch_value {
            return Err(EntryError::Stamp {
                id: header.id,
                what,
                header: header_value,
                batch: batch_value,
            });
        }
    }

    let mut info = batch.info();
    if batch.attributes.is_control() {
        info.role = BatchRole::Marker(marker::decode(&batch, payload).map_err(EntryError::Batch)?);
    }
    Ok(info)
}

impl EntryBody {
    /// Returns the kind for the entry's header.
    #[must_use]
    pub const fn kind(&self) -> EntryKind {
        match self {
            Self::NoOp => EntryKind::NoOp,
            Self::Data(_) => EntryKind::Data,
            Self::Membership(_) => EntryKind::Membership,
            Self::Metadata(_) => EntryKind::Metadata,
            Self::Command(_) => EntryKind::Command,
            Self::Gap { .. } => EntryKind::Gap,
            Self::Snapshot(_) => EntryKind::Snapshot,
        }
    }

    /// Returns the number of offsets that the entry occupies.
    #[must_use]
    pub const fn record_count(&self) -> u32 {
        match self {
            Self::Data(batch) => batch.record_count,
            Self::Gap { offsets } => *offsets,
            Self::NoOp
            | Self::Membership(_)
            | Self::Metadata(_)
            | Self::Command(_)
            | Self::Snapshot(_) => 0,
        }
    }

    /// Returns the size of the payload.
    ///
    /// # Panics
    /// Panics like [`EntryBody::encode_payload`].
    #[must_use]
    pub fn payload_bytes(&self) -> u32 {
        match self {
            Self::Data(batch) => batch.batch_bytes,
            Self::NoOp | Self::Gap { .. } => 0,
            Self::Membership(_) | Self::Metadata(_) | Self::Command(_) | Self::Snapshot(_) => {
                let payload = self.encode_payload().map_or(0, |payload| payload.len());
                u32::try_from(payload).expect("an encoded payload is within its bound")
            }
        }
    }

    /// Encodes the payload. Returns `None` for a data entry, whose payload is its batch.
    ///
    /// # Panics
    /// Panics if the body exceeds one of [`crate::limits`] or is out of order, because no replica could ever read such
    /// an entry. The body's creator must check it first with [`payload::encode_membership`],
    /// [`payload::encode_metadata`] or [`SnapshotPart::encode`].
    #[must_use]
    pub fn encode_payload(&self) -> Option<Vec<u8>> {
        match self {
            Self::NoOp | Self::Gap { .. } => Some(Vec::new()),
            Self::Data(_) => None,
            Self::Membership(membership) => Some(
                payload::encode_membership(membership).expect("a membership within its bounds"),
            ),
            Self::Metadata(records) => Some(
                payload::encode_metadata(records).expect("metadata records within their bounds"),
            ),
            Self::Command(command) => Some(command.encode()),
            Self::Snapshot(part) => Some(part.encode().expect("a part within its bounds")),
        }
    }
}

/// Verifies and decodes a run of consecutive entries, as peers send them.
///
/// # Errors
/// Returns the error of the first invalid entry. The caller must then discard the whole run.
pub fn decode_run(bytes: &Bytes) -> Result<Vec<EntryInfo>, EntryError> {
    decode_entries(bytes).collect()
}

/// Verifies and decodes consecutive entries one at a time. Ends after the first error, on which the caller must discard
/// the whole run.
pub fn decode_entries(mut bytes: &[u8]) -> impl Iterator<Item = Result<EntryInfo, EntryError>> {
    core::iter::from_fn(move || {
        if bytes.is_empty() {
            return None;
        }

        let entry = take_entry(&mut bytes);
        if entry.is_err() {
            bytes = &[];
        }
        Some(entry)
    })
}

/// Verifies and decodes the first entry, and removes it from `rest`.
fn take_entry(rest: &mut &[u8]) -> Result<EntryInfo, EntryError> {
    let header = EntryHeader::decode(rest)?;
    let entry_bytes = usize::try_from(header.entry_bytes()).unwrap_or(usize::MAX);
    let Some(entry) = rest.split_off(..entry_bytes) else {
        return Err(EntryError::Truncated {
            needed: header.entry_bytes(),
            available: rest.len() as u64,
        });
    };

    EntryHeader::check_crc(entry)?;
    EntryInfo::decode(header, &entry[HEADER_BYTES..])
}

/// Returns whether the bytes start with an entry that has a valid checksum, even one from a newer version. If so, an
/// error from [`decode_run`] for that entry means that its format is unknown, not that it is corrupt.
#[must_use]
pub fn starts_with_intact_entry(bytes: &[u8]) -> bool {
    let u32_at =
        |at: usize| u32::from_le_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]]);
    if bytes.len() < HEADER_BYTES {
        return false;
    }

    // The checksum and the size keep their positions in all future versions (storage/FORMAT.md).
    let entry_bytes = HEADER_BYTES as u64 + u64::from(u32_at(36));
    let entry = usize::try_from(entry_bytes)
        .ok()
        .and_then(|entry_bytes| bytes.get(..entry_bytes));
    entry.is_some_and(|entry| u32_at(0) == crc32fast::hash(&entry[4..]))
}
