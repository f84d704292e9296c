//! The Kafka record batch (v2, magic 2): the payload of every data entry, and the unit that clients send and receive.
//!
//! A batch is a 61-byte header followed by its records. All fixed-size integers are big-endian:
//!
//! ```text
//!  0  i64  base offset            stamped by the leader; 0 from a client
//!  8  i32  batch length           bytes after this field
//! 12  i32  partition leader epoch stamped by the leader
//! 16  i8   magic                  2
//! 17  u32  crc                    CRC-32C of bytes 21 to the end
//! 21  i16  attributes             bits 0-2 codec, 3 log append time, 4 transactional, 5 control
//! 23  i32  last offset delta      original record count - 1
//! 27  i64  base timestamp         milliseconds since the epoch
//! 35  i64  max timestamp
//! 43  i64  producer id            -1: none
//! 51  i16  producer epoch
//! 53  i32  base sequence
//! 57  i32  record count           may be lower in a compacted log, even 0
//! 61       records                compressed together if a codec is set
//! ```
//!
//! The checksum does not cover the fields that the leader stamps. A batch therefore travels from the client's socket to
//! every replica's disk and on to consumers without being copied or getting a new checksum ([`stamped`]). Only log append
//! time and the `corrections` of a wrong field need a new checksum, which the leader computes once.
//!
//! In reading order: this file ([`BatchHeader`], stamping, splitting), [`error`], [`record`] (the records of a
//! decompressed batch) and [`marker`]. The feature `std` adds `validate` and `scan` (the broker's checks), `append_time`, `view`,
//! `builder`, [`compact`] (rewriting for compaction) and `compression`.

use crate::cursor::Reader;
use crate::entry::{BatchInfo, ProducerBatch};
use crate::ids::{Offset, ProducerId, Term};
use crate::limits::{BATCH_BYTES_MAX, BATCH_RECORDS_MAX};
use crate::time::Timestamp;
use crate::transactions::BatchRole;
use bytes::Bytes;

pub mod error;
pub mod marker;
pub mod record;

#[cfg(feature = "std")]
mod append_time;
#[cfg(feature = "std")]
mod builder;
#[cfg(feature = "std")]
pub mod compact;
#[cfg(feature = "std")]
mod compression;
#[cfg(feature = "std")]
pub mod corrections;
#[cfg(feature = "std")]
pub mod foreign;
#[cfg(feature = "std")]
mod scan;
#[cfg(feature = "std")]
mod times;
#[cfg(feature = "std")]
mod validate;
#[cfg(feature = "std")]
mod view;

#[cfg(feature = "std")]
pub use append_time::append_time_stamped;
#[cfg(feature = "std")]
pub use builder::Builder;
pub use error::{BatchError, RecordError, RecordPart};
pub use record::{Header, Headers, Record, Records};
#[cfg(feature = "std")]
pub use scan::{Scanned, scan};
#[cfg(feature = "std")]
pub use times::RecordTimes;
#[cfg(feature = "std")]
pub use validate::{check_crc, validate, validate_and_find_header};
#[cfg(feature = "std")]
pub use view::BatchView;

/// The size of a batch header, which is also the smallest possible batch.
pub const HEADER_BYTES: usize = 61;

/// The size of the prefix that the leader rewrites: base offset, batch length (unchanged) and leader epoch.
pub const STAMP_BYTES: usize = 16;

/// The position of the first byte that the checksum covers.
pub const CRC_FROM: usize = 21;

/// The only supported record format.
pub const MAGIC: u8 = 2;

/// The size of the base offset and batch length fields, which the batch length does not count.
const LENGTH_COUNTS_FROM: u32 = 12;

/// The attribute bits of a batch that belongs to a transaction, and of a marker.
const TRANSACTIONAL: u16 = 0x10;
const CONTROL: u16 = 0x20;

/// The attribute bit of a batch whose records all have its max timestamp.
const LOG_APPEND_TIME: u16 = 0x8;

/// The attribute bit with which Kafka's compaction says that the base timestamp is a deletion time.
const DELETE_HORIZON: u16 = 0x40;

/// A decoded and range-checked batch header. Decoding does not verify the checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchHeader {
    /// The first record's offset. It is 0 until the leader has assigned the batch its offsets.
    pub base_offset: Offset,
    /// The size of the whole batch, including the header.
    pub batch_bytes: u32,
    /// The Raft term of the leader that appended the batch. Before the append, it is the value that the client sent,
    /// usually -1.
    pub leader_epoch: i32,
    /// The stored CRC-32C of all bytes from [`CRC_FROM`].
    pub crc: u32,
    /// The flags and the compression codec.
    pub attributes: Attributes,
    /// The number of offsets that the batch occupies, which is its original record count. Invariant: 1 to
    /// [`BATCH_RECORDS_MAX`].
    pub offset_count: u32,
    /// The number of records. Invariant: at most `offset_count`, and lower only if compaction removed some.
    pub record_count: u32,
    /// The first record's timestamp.
    pub base_timestamp: Timestamp,
    /// The greatest record timestamp, as the header declares it. It can be wrong in a stored batch.
    pub max_timestamp: Timestamp,
    /// The producer's id and sequence, if it is idempotent.
    pub producer: Option<ProducerBatch>,
}

/// The compression codec of a batch, with Kafka's codes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(u8)]
pub enum Codec {
    /// No compression.
    #[default]
    None = 0,
    /// The gzip format (RFC 1952).
    Gzip = 1,
    /// Snappy blocks in the framing of xerial's snappy-java.
    Snappy = 2,
    /// The LZ4 frame format.
    Lz4 = 3,
    /// The Zstandard format (RFC 8878).
    Zstd = 4,
}

impl Codec {
    /// Returns the codec's name, as used in configs.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Gzip => "gzip",
            Self::Snappy => "snappy",
            Self::Lz4 => "lz4",
            Self::Zstd => "zstd",
        }
    }
}

/// The attributes field of a batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Attributes(u16);

impl Attributes {
    /// Returns attributes with this codec and no flags.
    #[must_use]
    pub const fn of_codec(codec: Codec) -> Self {
        Self(codec as u16)
    }

    /// Returns the raw field, as it is stored in the header.
    #[must_use]
    pub const fn get(self) -> u16 {
        self.0
    }

    /// Returns the compression codec.
    ///
    /// # Errors
    /// [`BatchError::Codec`] for the codes 5 to 7, which a decoded [`BatchHeader`] never has.
    pub const fn codec(self) -> Result<Codec, BatchError> {
        match self.0 & 0x7 {
            0 => Ok(Codec::None),
            1 => Ok(Codec::Gzip),
            2 => Ok(Codec::Snappy),
            3 => Ok(Codec::Lz4),
            4 => Ok(Codec::Zstd),
            found => Err(BatchError::Codec { found }),
        }
    }

    /// Returns whether the batch uses log append time. Every record then has the batch's max timestamp, which the
    /// broker set.
    #[must_use]
    pub const fn is_log_append_time(self) -> bool {
        self.0 & LOG_APPEND_TIME != 0
    }

    /// Returns these attributes with the log append time flag set.
    #[must_use]
    pub const fn with_log_append_time(self) -> Self {
        Self(self.0 | LOG_APPEND_TIME)
    }

    /// Returns these attributes without compression.
    #[cfg(feature = "std")]
    const fn without_codec(self) -> Self {
        Self(self.0 & !0x7)
    }

    /// Returns whether the batch belongs to a transaction.
    #[must_use]
    pub const fn is_transactional(self) -> bool {
        self.0 & TRANSACTIONAL != 0
    }

    /// Returns whether the batch is a transaction marker instead of data.
    #[must_use]
    pub const fn is_control(self) -> bool {
        self.0 & CONTROL != 0
    }
}

impl BatchHeader {
    /// Decodes the header at the start of `bytes`, ignoring the rest.
    ///
    /// # Errors
    /// Names the invalid field and its value.
    pub fn decode(bytes: &[u8]) -> Result<Self, BatchError> {
        let mut reader = Reader::new(bytes.get(..HEADER_BYTES).ok_or(BatchError::Truncated {
            needed: HEADER_BYTES as u64,
            available: bytes.len() as u64,
        })?);
        let base_offset = i64::from_be_bytes(reader.array()?);
        let batch_bytes = batch_bytes(bytes)?;

        reader.bytes(size_of::<i32>())?;
        let leader_epoch = i32::from_be_bytes(reader.array()?);
        let magic = reader.u8()?;
        if magic != MAGIC {
            return Err(BatchError::Magic { found: magic });
        }

        let crc = u32::from_be_bytes(reader.array()?);
        let attributes = Attributes(u16::from_be_bytes(reader.array()?));
        attributes.codec()?;

        let last_offset_delta = i32::from_be_bytes(reader.array()?);
        let base_timestamp = Timestamp(i64::from_be_bytes(reader.array()?));
        let max_timestamp = Timestamp(i64::from_be_bytes(reader.array()?));
        let producer_id = i64::from_be_bytes(reader.array()?);
        let producer_epoch = i16::from_be_bytes(reader.array()?);
        let base_sequence = i32::from_be_bytes(reader.array()?);
        let record_count = i32::from_be_bytes(reader.array()?);
        let (record_count, offset_count) = check_counts(record_count, last_offset_delta)?;

        Ok(Self {
            base_offset: u64::try_from(base_offset)
                .map(Offset)
                .map_err(|_| BatchError::BaseOffset { found: base_offset })?,
            batch_bytes,
            leader_epoch,
            crc,
            attributes,
            offset_count,
            record_count,
            base_timestamp,
            max_timestamp,
            producer: check_producer(producer_id, producer_epoch, base_sequence)?,
        })
    }

    /// Encodes the header. This is the inverse of [`BatchHeader::decode`].
    #[must_use]
    pub fn encode(&self) -> [u8; HEADER_BYTES] {
        let last_offset_delta = self.offset_count.saturating_sub(1);
        let (producer_id, producer_epoch, base_sequence) = match self.producer {
            Some(producer) => (producer.id.0, producer.epoch, producer.base_sequence),
            // Kafka's -1 in each field.
            None => (u64::MAX, u16::MAX, u32::MAX),
        };

        let mut bytes = [0; HEADER_BYTES];
        bytes[..STAMP_BYTES].copy_from_slice(&stamp(
            self.base_offset,
            self.leader_epoch,
            self.batch_bytes,
        ));
        bytes[16] = MAGIC;
        bytes[17..21].copy_from_slice(&self.crc.to_be_bytes());
        bytes[21..23].copy_from_slice(&self.attributes.0.to_be_bytes());
        bytes[23..27].copy_from_slice(&last_offset_delta.to_be_bytes());
        bytes[27..35].copy_from_slice(&self.base_timestamp.0.to_be_bytes());
        bytes[35..43].copy_from_slice(&self.max_timestamp.0.to_be_bytes());
        bytes[43..51].copy_from_slice(&producer_id.to_be_bytes());
        bytes[51..53].copy_from_slice(&producer_epoch.to_be_bytes());
        bytes[53..57].copy_from_slice(&base_sequence.to_be_bytes());
        bytes[57..61].copy_from_slice(&self.record_count.to_be_bytes());
        bytes
    }

    /// Returns the header fields that a partition needs in order to accept and track the batch. For a marker, the
    /// caller must add the role from [`marker::decode`].
    #[must_use]
    pub const fn info(&self) -> BatchInfo {
        BatchInfo {
            batch_bytes: self.batch_bytes,
            record_count: self.offset_count,
            base_timestamp: self.base_timestamp,
            max_timestamp: self.max_timestamp,
            producer: self.producer,
            role: if self.attributes.is_transactional() {
                BatchRole::Transactional
            } else {
                BatchRole::Plain
            },
        }
    }

    /// Returns whether the max timestamp is below the first record's, as Sarama before 1.45.1 writes it.
    #[must_use]
    pub fn understates_max_timestamp(&self) -> bool {
        let has_first_record = self.record_count == self.offset_count;
        let is_base_a_record_time = self.attributes.0 & (LOG_APPEND_TIME | DELETE_HORIZON) == 0;

        has_first_record && is_base_a_record_time && self.max_timestamp < self.base_timestamp
    }

    /// Returns the offset after the batch's last offset.
    #[must_use]
    pub fn next_offset(&self) -> Offset {
        self.base_offset + u64::from(self.offset_count)
    }
}

/// Returns the size that the batch at the start of `bytes` declares. It is checked against the limits, but not against
/// the available bytes.
fn batch_bytes(bytes: &[u8]) -> Result<u32, BatchError> {
    let mut reader = Reader::new(bytes);
    reader.bytes(size_of::<i64>())?;
    let length = i32::from_be_bytes(reader.array()?);
    let batch_bytes = i64::from(length) + i64::from(LENGTH_COUNTS_FROM);
    if batch_bytes < HEADER_BYTES as i64 {
        return Err(BatchError::Length { found: length });
    }

    match u32::try_from(batch_bytes) {
        Ok(batch_bytes) if batch_bytes <= BATCH_BYTES_MAX => Ok(batch_bytes),
        Ok(_) | Err(_) => Err(BatchError::TooLarge {
            found: batch_bytes.unsigned_abs(),
            max: BATCH_BYTES_MAX,
        }),
    }
}

/// Returns the record count and the offset count. Only compaction produces fewer records than offsets; `validate`
/// rejects such a batch from a client.
fn check_counts(record_count: i32, last_offset_delta: i32) -> Result<(u32, u32), BatchError> {
    let records = u32::try_from(record_count)
        .ok()
        .filter(|records| *records <= BATCH_RECORDS_MAX)
        .ok_or(BatchError::RecordCount {
            found: record_count,
        })?;

    let offsets = u32::try_from(last_offset_delta)
        .ok()
        .map(|last| last.saturating_add(1));
    offsets
        .filter(|offsets| (records.max(1)..=BATCH_RECORDS_MAX).contains(offsets))
        .map(|offsets| (records, offsets))
        .ok_or(BatchError::LastOffsetDelta {
            record_count,
            last_offset_delta,
        })
}

fn check_producer(
    id: i64,
    epoch: i16,
    base_sequence: i32,
) -> Result<Option<ProducerBatch>, BatchError> {
    // Without a producer id, the other two fields are meaningless: Kafka's own client sends -1, and others send 0.
    if id == -1 {
        return Ok(None);
    }

    match (
        u64::try_from(id),
        u16::try_from(epoch),
        u32::try_from(base_sequence),
    ) {
        (Ok(id), Ok(epoch), Ok(base_sequence)) => Ok(Some(ProducerBatch {
            id: ProducerId(id),
            epoch,
            base_sequence,
        })),
        _ => Err(BatchError::Producer {
            id,
            epoch,
            base_sequence,
        }),
    }
}

/// Encodes the first [`STAMP_BYTES`] of a batch, which its checksum does not cover.
fn stamp(base_offset: Offset, leader_epoch: i32, batch_bytes: u32) -> [u8; STAMP_BYTES] {
    let length = batch_bytes - LENGTH_COUNTS_FROM;
    let mut bytes = [0; STAMP_BYTES];
    bytes[..8].copy_from_slice(&base_offset.0.to_be_bytes());
    bytes[8..12].copy_from_slice(&length.to_be_bytes());
    bytes[12..16].copy_from_slice(&leader_epoch.to_be_bytes());
    bytes
}

/// Writes the base offset and the leader's term into a validated batch. Returns two consecutive parts: the new first
/// [`STAMP_BYTES`], and the client's remaining bytes without a copy.
///
/// # Panics
/// Panics if `batch` is shorter than a header, which validation rules out.
#[must_use]
pub fn stamped(batch: &Bytes, base_offset: Offset, term: Term) -> [Bytes; 2] {
    let stamp = stamp_of(batch, base_offset, term);
    [Bytes::copy_from_slice(&stamp), batch.slice(STAMP_BYTES..)]
}

/// Returns the first part of [`stamped`] without allocating.
///
/// # Panics
/// As [`stamped`].
#[must_use]
pub fn stamp_of(batch: &[u8], base_offset: Offset, term: Term) -> [u8; STAMP_BYTES] {
    assert!(
        batch.len() >= HEADER_BYTES,
        "a validated batch has a header"
    );
    let batch_bytes = u32::try_from(batch.len()).expect("a validated batch is within the bound");
    stamp(base_offset, term.leader_epoch(), batch_bytes)
}

/// Returns the record count in a validated batch's header, without any checks. Returns zero for less than a header.
#[must_use]
pub fn record_count(batch: &[u8]) -> u32 {
    batch
        .get(57..61)
        .and_then(|bytes| bytes.try_into().ok())
        .map_or(0, u32::from_be_bytes)
}

/// Returns whether a batch's header has this max timestamp.
#[must_use]
pub fn has_max_timestamp(batch: &[u8], time: Timestamp) -> bool {
    batch.get(35..43) == Some(&time.0.to_be_bytes())
}

/// Returns whether a batch's header has the timestamp type `LogAppendTime`.
#[must_use]
pub fn is_log_append_time(batch: &[u8]) -> bool {
    batch
        .get(22)
        .is_some_and(|attributes| u16::from(*attributes) & LOG_APPEND_TIME != 0)
}

/// Returns whether the header of a validated batch names a compression codec.
#[must_use]
pub fn is_compressed(batch: &[u8]) -> bool {
    batch
        .get(22)
        .is_some_and(|attributes| attributes & 0x7 != 0)
}

/// Returns whether the header of a validated batch marks it as part of a transaction.
#[must_use]
pub fn is_transactional(batch: &[u8]) -> bool {
    batch
        .get(22)
        .is_some_and(|attributes| u16::from(*attributes) & TRANSACTIONAL != 0)
}

/// Returns the first of the consecutive batches in `bytes`, or `None` at the end. Advance by its length to find the
/// next one. Only the length field is read.
///
/// # Errors
/// Fails if the length is out of bounds or the batch is incomplete. Later batches cannot be found then.
#[must_use]
pub fn next(bytes: &Bytes) -> Option<Result<Bytes, BatchError>> {
    if bytes.is_empty() {
        return None;
    }

    Some(batch_bytes(bytes).and_then(|size| {
        let size = size as usize;
        if size > bytes.len() {
            return Err(BatchError::Truncated {
                needed: size as u64,
                available: bytes.len() as u64,
            });
        }
        Ok(bytes.slice(..size))
    }))
}
