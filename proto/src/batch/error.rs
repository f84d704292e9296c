//! The errors for record batches that cannot be accepted or read.

use super::Codec;
use crate::cursor::CursorError;
use crate::limits::BATCH_RECORDS_MAX;
use crate::time::Timestamp;
use core::fmt;

/// A problem with a batch. [`BatchError::is_corrupt`] distinguishes corruption from a well-formed batch that is
/// rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchError {
    /// The input ends in the middle of the batch.
    Truncated {
        /// The bytes that the batch needs, as far as known.
        needed: u64,
        /// The bytes that the input has.
        available: u64,
    },
    /// More bytes follow where exactly one batch was expected.
    Trailing {
        /// The size that the batch declares.
        batch_bytes: u32,
        /// The bytes that the input has.
        available: u64,
    },
    /// The length field is too small for a header.
    Length { found: i32 },
    /// The batch exceeds the size limit.
    TooLarge { found: u64, max: u32 },
    /// The record format is not v2.
    Magic { found: u8 },
    /// The checksum does not match.
    Crc {
        /// The checksum in the header.
        stored: u32,
        /// The checksum of the actual bytes.
        computed: u32,
    },
    /// The base offset is negative, or a client sent one other than 0.
    BaseOffset { found: i64 },
    /// The compression codec is unknown.
    Codec { found: u16 },
    /// The record count is negative or above the limit, or a client sent an empty batch.
    RecordCount { found: i32 },
    /// The last offset delta is below the record count minus one, or above the limit. From a client, it must equal the
    /// record count minus one.
    LastOffsetDelta {
        record_count: i32,
        last_offset_delta: i32,
    },
    /// The producer id, epoch and sequence are inconsistent.
    Producer {
        /// The producer id, which is not -1.
        id: i64,
        epoch: i16,
        base_sequence: i32,
    },
    /// The batch is a transaction marker, which clients may not write.
    Control,
    /// The batch is part of a transaction, but has no producer id, or its request has no transactional id.
    Transactional,
    /// A stored control batch is not a valid transaction marker.
    Marker,
    /// The batch has attribute bits that a client may not set.
    Attributes { found: u16 },
    /// One of the records is malformed.
    Record {
        /// The record's index in the batch, from 0.
        at: u32,
        reason: RecordError,
    },
    /// The records cannot be decompressed.
    Unpack { codec: Codec },
    /// The records decompress to more than the limit.
    UnpackedTooLarge { codec: Codec, max: u64 },
}

/// A problem with one record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordError {
    /// The record is truncated, or has an integer that overflows.
    Malformed(CursorError),
    /// A length is below -1, or is -1 for a field that cannot be null.
    Length { found: i32 },
    /// The record's fields do not fill its declared size.
    Trailing {
        /// The number of bytes left over.
        bytes: u64,
    },
    /// The offset delta is not the record's position in the batch or, in a compacted batch, not a possible one.
    OffsetDelta { found: i32 },
    /// The timestamp overflows 64 bits.
    Timestamp,
    /// The timestamp is outside the range that the topic accepts.
    TimestampRefused {
        found: Timestamp,
        /// The earliest accepted timestamp.
        first: Timestamp,
        /// The latest accepted timestamp.
        last: Timestamp,
    },
    /// Retention could delete the record before its due time.
    DelayTooLong {
        delay_ms: i64,
        /// The longest delay that the topic accepts.
        delay_ms_max: i64,
    },
    /// The record has no key, but its topic is compacted.
    NoKey,
    /// The key or value has no schema id, but the topic requires one.
    NoSchemaId { part: RecordPart },
    /// The key or value has a schema that the topic does not accept.
    SchemaRefused {
        part: RecordPart,
        id: u32,
        /// True if the schema itself is accepted, and only the Protobuf message type that the record selects from it is
        /// not.
        of_message: bool,
    },
    /// The header count is negative, or above [`crate::limits::RECORD_HEADERS_MAX`].
    HeaderCount { found: i32 },
    /// Bytes follow the last record.
    AfterLast { bytes: u64 },
}

/// A part of a record that has its own schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RecordPart {
    Key,
    Value,
}

impl RecordPart {
    /// Returns `key` or `value`, as used in configs and subject names.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Value => "value",
        }
    }
}

impl BatchError {
    /// Returns whether the batch was corrupted in transit, so that resending may help, rather than rejected for its
    /// content.
    #[must_use]
    pub const fn is_corrupt(&self) -> bool {
        matches!(
            self,
            Self::Truncated { .. } | Self::Trailing { .. } | Self::Length { .. } | Self::Crc { .. }
        )
    }
}

impl From<CursorError> for BatchError {
    fn from(error: CursorError) -> Self {
        match error {
            CursorError::Truncated { needed, available } => Self::Truncated { needed, available },
            // The fixed header has no counts, texts or varints, and records map their own errors.
            CursorError::Count { .. }
            | CursorError::Varint
            | CursorError::Text
            | CursorError::Trailing { .. } => Self::Record {
                at: 0,
                reason: RecordError::Malformed(error),
            },
        }
    }
}

impl From<CursorError> for RecordError {
    fn from(error: CursorError) -> Self {
        Self::Malformed(error)
    }
}

const ENCODER_ADVICE: &str = ". This is probably a bug in the producer's client library, so upgrade or fix \
    that library";

/// The alternate form (`{:#}`) omits the advice for producers, which does not apply to a stored batch.
impl fmt::Display for BatchError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let advice = if formatter.alternate() {
            ""
        } else {
            ENCODER_ADVICE
        };

        match self {
            Self::Truncated { needed, available } => {
                write!(
                    formatter,
                    "the record batch is truncated: it has only {available} of {needed} \
                    bytes{advice}"
                )
            }
            Self::Trailing {
                batch_bytes,
                available,
            } => {
                write!(
                    formatter,
                    "expected exactly one record batch, but found {available} bytes where the batch has only \
                     {batch_bytes}{advice}"
                )
            }
            Self::Length { found } => {
                write!(
                    formatter,
                    "the batch is malformed: its length of {found} bytes is too small for a batch \
                     header{advice}"
                )
            }
            Self::TooLarge { found, max } => {
                write!(
                    formatter,
                    "record batch of {found} bytes exceeds the limit of {max} bytes"
                )
            }
            Self::Magic { found } => {
                write!(
                    formatter,
                    "record format {found} (magic) is not supported: use a client that sends format 2, which \
                     Kafka 0.11 introduced"
                )
            }
            Self::Crc { stored, computed } => {
                write!(
                    formatter,
                    "the batch is corrupt (checksum mismatch: {stored:08x} stored, {computed:08x} computed)"
                )
            }
            Self::BaseOffset { found } => write!(
                formatter,
                "the batch has base offset {found}: clients must send 0, because the leader assigns \
                 offsets{advice}"
            ),
            Self::Codec { found } => {
                write!(
                    formatter,
                    "compression codec {found} is unknown: use none (0), gzip (1), snappy (2), lz4 (3) or zstd (4)"
                )
            }
            Self::RecordCount { found } => {
                write!(
                    formatter,
                    "a batch must have 1 to {BATCH_RECORDS_MAX} records, not {found}{advice}"
                )
            }
            Self::LastOffsetDelta {
                record_count,
                last_offset_delta,
            } => write!(
                formatter,
                "the batch header is inconsistent: {record_count} records cannot have a last offset delta of \
                 {last_offset_delta}{advice}"
            ),
            Self::Producer {
                id,
                epoch,
                base_sequence,
            } => write!(
                formatter,
                "an idempotent producer's id, epoch and base sequence must not be negative, but the batch has \
                 id {id}, epoch {epoch} and base sequence {base_sequence}{advice}"
            ),
            Self::Control => {
                write!(
                    formatter,
                    "a client may not write transaction markers (control batches){advice}"
                )
            }
            Self::Transactional => write!(
                formatter,
                "the batch is marked as transactional, but was not sent by a transactional producer: the \
                 producer id or the transactional id is missing"
            ),
            Self::Marker => write!(formatter, "a stored transaction marker is corrupt"),
            Self::Attributes { found } => {
                let flag = match found {
                    _ if found & 0x08 != 0 => "the LogAppendTime flag",
                    _ if found & 0x40 != 0 => "the delete horizon flag",
                    _ => "an unknown flag",
                };
                write!(
                    formatter,
                    "the batch header has {flag}, which clients may not set{advice}"
                )
            }
            Self::Record {
                reason: reason @ RecordError::AfterLast { .. },
                ..
            } => {
                write!(
                    formatter,
                    "the batch is malformed, because {reason}{advice}"
                )
            }
            Self::Record {
                at,
                reason:
                    reason @ (RecordError::Malformed(_)
                    | RecordError::Length { .. }
                    | RecordError::Trailing { .. }
                    | RecordError::OffsetDelta { .. }
                    | RecordError::HeaderCount { .. }),
            } => write!(
                formatter,
                "record {at} of the batch is malformed, because {reason}{advice}"
            ),
            Self::Record { at, reason } => {
                write!(formatter, "record {at} of the batch is invalid: {reason}")
            }
            Self::Unpack { codec } => {
                write!(
                    formatter,
                    "the records are not valid {codec} data: check the producer's compression"
                )
            }
            Self::UnpackedTooLarge { codec, max } => {
                write!(
                    formatter,
                    "the {codec} records decompress to more than {max} bytes: send smaller batches"
                )
            }
        }
    }
}

impl fmt::Display for RecordError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Malformed(error) => write!(formatter, "{error}"),
            Self::Length { found } => {
                write!(formatter, "a length field has the invalid value {found}")
            }
            Self::Trailing { bytes } => {
                write!(
                    formatter,
                    "the record has {bytes} unexpected bytes after its last field"
                )
            }
            Self::OffsetDelta { found } => {
                write!(
                    formatter,
                    "offset delta {found} does not match the record's position in the batch"
                )
            }
            Self::Timestamp => write!(
                formatter,
                "the record's timestamp, relative to the batch's first timestamp, overflows 64 bits. Check the \
                 timestamps that the producer sets"
            ),
            Self::TimestampRefused { found, first, last } => write!(
                formatter,
                "the record's timestamp {} is too far from the broker's time. The topic currently accepts \
                 timestamps from {} to {} (see message.timestamp.before.max.ms and \
                 message.timestamp.after.max.ms)",
                found.get(),
                first.get(),
                last.get()
            ),
            Self::DelayTooLong {
                delay_ms,
                delay_ms_max,
            } => write!(
                formatter,
                "retention could delete the record before it is delivered. It is due {delay_ms} ms after its \
                 timestamp (header raftline-due), and the topic allows {delay_ms_max} ms. Raise the topic's \
                 retention.ms, or shorten the delay"
            ),
            Self::NoKey => {
                write!(
                    formatter,
                    "the record has no key, but a compacted topic requires a key on every record"
                )
            }
            Self::NoSchemaId { part } => write!(
                formatter,
                "the record's {0} does not begin with a zero byte and a schema id, but the topic has \
                 confluent.{0}.schema.validation enabled. Use a serialiser that works with the schema \
                 registry",
                part.name()
            ),
            Self::SchemaRefused { part, id, .. } => write!(
                formatter,
                "the record's {0} uses schema {id}, which is not registered under the subject that the \
                 topic requires. Register it under that subject: TOPIC-{0}, unless \
                 confluent.{0}.subject.name.strategy is set",
                part.name()
            ),
            Self::HeaderCount { found } => {
                write!(formatter, "its header count of {found} is not valid")
            }
            Self::AfterLast { bytes } => write!(formatter, "{bytes} bytes follow the last record"),
        }
    }
}

impl core::error::Error for BatchError {}
impl core::error::Error for RecordError {}

impl fmt::Display for Codec {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}
