//! Corrects the fields of a produced batch that Kafka's broker corrects. Each function computes a new checksum, so the
//! caller must have verified the old one.

use super::compact::with_checksum;
use super::{Attributes, BatchHeader, HEADER_BYTES, LOG_APPEND_TIME, compression};
use crate::cursor::{Reader, Writer};
use crate::limits::BATCH_BYTES_MAX;
use crate::time::Timestamp;
use bytes::Bytes;

/// Returns the batch with the timestamp type `CreateTime` and this max timestamp.
#[must_use]
pub fn with_create_time(batch: &[u8], header: BatchHeader, max_timestamp: Timestamp) -> Bytes {
    let header = BatchHeader {
        attributes: Attributes(header.attributes.0 & !LOG_APPEND_TIME),
        max_timestamp,
        ..header
    };
    with_checksum(header, batch.to_vec())
}

/// Returns a compressed batch with the offset deltas 0, 1, 2 and so on, and its decompressed size. The batch still
/// needs validation.
///
/// Returns `None` if the records are malformed, or exceed [`BATCH_BYTES_MAX`] when decompressed.
#[must_use]
pub fn renumbered(batch: &[u8]) -> Option<(Bytes, usize)> {
    let header = BatchHeader::decode(batch).ok()?;
    let codec = header.attributes.codec().ok()?;
    let (head, body) = batch.split_at(HEADER_BYTES);
    let records = compression::decompress(codec, body, BATCH_BYTES_MAX as usize).ok()?;

    let mut reader = Reader::new(&records);
    let mut writer = Writer::new();
    for offset_delta in 0..i32::try_from(header.record_count).ok()? {
        let size = usize::try_from(reader.varint().ok()?).ok()?;
        let mut record = Reader::new(reader.bytes(size).ok()?);

        // The attributes and the timestamp delta precede the offset delta.
        let mut prefix = Writer::new();
        prefix.u8(record.u8().ok()?);
        prefix.varlong(record.varlong().ok()?);
        record.varint().ok()?;
        prefix.varint(offset_delta);

        writer.varint(i32::try_from(prefix.len() + record.remaining()).ok()?);
        writer.bytes(&prefix.into_bytes());
        writer.bytes(record.rest());
    }
    reader.finish().ok()?;

    let batch = [head, &compression::compress(codec, &writer.into_bytes())].concat();
    let header = BatchHeader {
        batch_bytes: u32::try_from(batch.len()).ok()?,
        ..header
    };
    Some((with_checksum(header, batch), records.len()))
}
