//! Checks the batches of another cluster's log, and converts them to the forms that Raftline stores.
//!
//! A batch of records stays unchanged, even if compaction has thinned or emptied it. A marker is rebuilt, because
//! Raftline's markers have one fixed layout, and a serial where Kafka has no sequence.

use super::{
    Attributes, BatchError, BatchHeader, CONTROL, CRC_FROM, HEADER_BYTES, MAGIC, Records, compact,
    marker,
};
use crate::entry::BatchInfo;
use crate::ids::{Offset, ProducerId};
use crate::limits::{BATCH_DECOMPRESSED_BYTES_MAX, COPIED_OFFSET_MAX};
use crate::time::Timestamp;
use crate::transactions::{Marker, Outcome, Producer, Serial};
use bytes::{Bytes, BytesMut};
use core::fmt;

/// A valid batch of another cluster, ready to be appended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForeignBatch {
    pub base_offset: Offset,
    /// The leader epoch on the source, if the batch has one.
    pub leader_epoch: Option<u32>,
    /// The batch to store, with its base offset.
    pub bytes: Bytes,
    pub info: BatchInfo,
    /// Whether compaction has removed records from the batch.
    pub is_thinned: bool,
    /// The producer whose marker this batch was, before compaction removed the outcome.
    pub emptied_marker_of: Option<ProducerId>,
    /// The bytes that were decompressed to check the records.
    pub decompressed_bytes: usize,
}

/// The reason why a batch of another cluster cannot be stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ForeignError {
    /// The message format is 0 or 1, from before Kafka 0.11.
    OldFormat {
        version: u8,
    },
    /// A control batch is not a transaction marker.
    UnknownControl,
    /// The offset exceeds [`COPIED_OFFSET_MAX`].
    OffsetTooHigh,
    Invalid(BatchError),
}

impl ForeignBatch {
    /// Returns the offset after the batch's last offset.
    #[must_use]
    pub fn next_offset(&self) -> Offset {
        self.base_offset + u64::from(self.info.record_count)
    }
}

/// Removes the first batch from fetched `records`. Returns `None` at the end, which may be a partial batch.
///
/// # Errors
/// Fails, and leaves `records` unchanged, if the batch has an old format or an impossible size.
pub fn split(records: &mut Bytes) -> Result<Option<Bytes>, ForeignError> {
    match records.get(MAGIC_AT) {
        None => return Ok(None),
        Some(&version) if version < MAGIC => return Err(ForeignError::OldFormat { version }),
        Some(_) => {}
    }

    let size = super::batch_bytes(records)? as usize;
    Ok((size <= records.len()).then(|| records.split_to(size)))
}

/// Checks the checksum and the records of exactly one batch, and converts it.
///
/// # Errors
/// Returns the first problem found.
pub fn convert(batch: &Bytes) -> Result<ForeignBatch, ForeignError> {
    let header = checked_header(batch)?;
    let mut converted = ForeignBatch {
        base_offset: header.base_offset,
        leader_epoch: u32::try_from(header.leader_epoch).ok(),
        bytes: batch.clone(),
        info: header.info(),
        is_thinned: header.record_count < header.offset_count,
        emptied_marker_of: None,
        decompressed_bytes: 0,
    };

    if !header.attributes.is_control() {
        let scanned = super::scan(batch, BATCH_DECOMPRESSED_BYTES_MAX, &mut |_, _| Ok(()));
        scanned.result?;
        converted.decompressed_bytes = scanned.decompressed_bytes;
    } else if header.record_count == 0 {
        converted.bytes = compact::placeholder(&header);
        converted.info = BatchHeader::decode(&converted.bytes)?.info();
        converted.emptied_marker_of = header.producer.map(|producer| producer.id);
    } else {
        (converted.bytes, converted.info) =
            rebuilt_marker(&header, batch).ok_or(ForeignError::UnknownControl)?;
    }

    Ok(converted)
}

/// Returns the offset after the invalid batch at the start of `records`, as far as its header can be read. For the old
/// formats, it is the offset after all such messages at the start.
#[must_use]
pub fn end_of_invalid(mut records: &[u8]) -> Option<Offset> {
    let offset_of = |bytes: &[u8]| bytes.first_chunk().copied().map(u64::from_be_bytes);
    let field_of = |bytes: &[u8], at: usize| {
        bytes
            .get(at..)?
            .first_chunk()
            .copied()
            .map(u32::from_be_bytes)
    };

    let mut last = offset_of(records)?;
    if *records.get(MAGIC_AT)? >= MAGIC {
        last = last.checked_add(field_of(records, LAST_OFFSET_DELTA_AT)?.into())?;
    }

    while records
        .get(MAGIC_AT)
        .is_some_and(|version| *version < MAGIC)
    {
        last = offset_of(records)?;
        let size = field_of(records, LENGTH_AT)?.saturating_add(super::LENGTH_COUNTS_FROM);
        records = records.get(size as usize..).unwrap_or_default();
    }

    last.checked_add(1).map(Offset)
}

/// Builds a batch that occupies one offset and has no record. It ends a gap, so that readers advance past the gap.
#[must_use]
pub fn filler() -> (Bytes, BatchInfo) {
    let header = BatchHeader {
        base_offset: Offset::ZERO,
        batch_bytes: u32::try_from(HEADER_BYTES).expect("a header is small"),
        leader_epoch: -1,
        crc: 0,
        attributes: Attributes::default(),
        offset_count: 1,
        record_count: 0,
        base_timestamp: Timestamp(-1),
        max_timestamp: Timestamp(-1),
        producer: None,
    };

    (compact::placeholder(&header), header.info())
}

fn checked_header(batch: &[u8]) -> Result<BatchHeader, ForeignError> {
    let available = batch.len() as u64;
    let truncated = |needed| BatchError::Truncated { needed, available };
    let mut head: [u8; HEADER_BYTES] =
        *batch.first_chunk().ok_or(truncated(HEADER_BYTES as u64))?;

    // Kafka's control batches have the sequence -1, which the decoder rejects.
    if u16::from(head[FLAGS_AT]) & CONTROL != 0 {
        head[SEQUENCE_AT..][..size_of::<i32>()].fill(0);
    }

    let header = BatchHeader::decode(&head)?;
    if u64::from(header.batch_bytes) != available {
        return Err(truncated(header.batch_bytes.into()).into());
    }

    let computed = crc_fast::crc32_iscsi(&batch[CRC_FROM..]);
    if computed != header.crc {
        return Err(BatchError::Crc {
            stored: header.crc,
            computed,
        }
        .into());
    }

    let found = header.attributes.get();
    if found & !KNOWN_ATTRIBUTES != 0 {
        return Err(BatchError::Attributes { found }.into());
    }
    if header.attributes.is_transactional() && header.producer.is_none() {
        return Err(BatchError::Transactional.into());
    }
    if header.next_offset().0 > COPIED_OFFSET_MAX {
        return Err(ForeignError::OffsetTooHigh);
    }

    Ok(header)
}

fn rebuilt_marker(header: &BatchHeader, batch: &[u8]) -> Option<(Bytes, BatchInfo)> {
    let stamp = header.producer?;
    if header.offset_count != 1 || super::is_compressed(batch) {
        return None;
    }

    // The key and the value each start with a version, and later versions may only add fields.
    let record = Records::new(header, &batch[HEADER_BYTES..]).next()?.ok()?;
    let outcome = match record.key? {
        [_, _, 0, 0, ..] => Outcome::Abort,
        [_, _, 0, 1, ..] => Outcome::Commit,
        _ => return None,
    };
    let coordinator_epoch = u32::from_be_bytes(*record.value?.get(2..)?.first_chunk()?);

    let producer = Producer {
        id: stamp.id,
        epoch: stamp.epoch,
    };
    let marker = Marker {
        outcome,
        serial: Serial::NONE,
        coordinator_epoch,
    };
    let (bytes, info) = marker::build(producer, marker, record.timestamp);

    let mut bytes = BytesMut::from(bytes);
    bytes[..LENGTH_AT].copy_from_slice(&batch[..LENGTH_AT]);
    Some((bytes.freeze(), info))
}

impl From<BatchError> for ForeignError {
    fn from(error: BatchError) -> Self {
        Self::Invalid(error)
    }
}

impl fmt::Display for ForeignError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::OldFormat { version } => write!(
                formatter,
                "it has message format v{version}, and only v2 is supported"
            ),
            Self::UnknownControl => write!(
                formatter,
                "it is a control batch, but not a transaction marker"
            ),
            Self::OffsetTooHigh => write!(
                formatter,
                "its offset exceeds the limit of {COPIED_OFFSET_MAX}"
            ),
            Self::Invalid(error) => write!(formatter, "{error:#}"),
        }
    }
}

impl core::error::Error for ForeignError {}

/// The codec, the timestamp type, the two flags of transactions, and Kafka's flag for a deletion time.
const KNOWN_ATTRIBUTES: u16 = 0x7f;

const LENGTH_AT: usize = 8;
const MAGIC_AT: usize = 16;
const FLAGS_AT: usize = 22;
const LAST_OFFSET_DELTA_AT: usize = 23;
const SEQUENCE_AT: usize = 53;
