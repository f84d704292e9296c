//! Rewrites a batch for compaction: the same header with fewer records.
//!
//! The base offset, last offset delta, leader epoch, producer, base sequence, base timestamp, codec and timestamp type
//! are unchanged. The remaining records keep their bytes, because their offsets and timestamps are deltas from those
//! fields. As in Kafka, the max timestamp is that of the remaining records, except with log append time, which applies
//! to all of them.
//!
//! The result thus depends only on the batch and the records kept. Removing records in two steps gives the same bytes
//! as removing them at once.

use super::{
    BatchError, BatchHeader, BatchView, CRC_FROM, Codec, HEADER_BYTES, Record, compression,
};
use crate::limits::BATCH_BYTES_MAX;
use crate::time::Timestamp;
use bytes::Bytes;

/// The part of a batch that survives compaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Left {
    /// All records remain.
    Everything,
    /// Some records remain, in this new batch.
    Some(Bytes),
    /// No record remains; see [`emptied`].
    Nothing,
}

/// Rewrites a batch with the records for which `keep` returns true.
///
/// The batch is left unchanged if recompressing it would exceed [`BATCH_BYTES_MAX`] despite the removed records. That
/// needs a batch close to the limit from a client that compresses much better.
///
/// # Errors
/// [`BatchError::Record`] if a record cannot be parsed. The caller should then keep the whole batch.
pub fn rewritten(
    view: &BatchView,
    mut keep: impl FnMut(&Record<'_>) -> bool,
) -> Result<Left, BatchError> {
    let header = *view.header();
    let unpacked = view.decompressed();
    let mut kept = vec![0; HEADER_BYTES];
    let mut record_count = 0;
    let mut max_timestamp: Option<Timestamp> = None;
    let mut records = view.records();
    let mut from = 0;

    while let Some(record) = records.next() {
        let record = record?;
        let up_to = unpacked.len() - records.remaining();
        if keep(&record) {
            kept.extend_from_slice(&unpacked[from..up_to]);
            record_count += 1;
            max_timestamp = max_timestamp.max(Some(record.timestamp));
        }
        from = up_to;
    }

    let Some(max_timestamp) = max_timestamp else {
        return Ok(Left::Nothing);
    };
    if record_count == header.record_count {
        return Ok(Left::Everything);
    }

    let codec = header.attributes.codec()?;
    if codec != Codec::None {
        let packed = compression::compress(codec, &kept[HEADER_BYTES..]);
        kept.truncate(HEADER_BYTES);
        kept.extend_from_slice(&packed);
    }

    match u32::try_from(kept.len()) {
        Ok(batch_bytes) if batch_bytes <= BATCH_BYTES_MAX => {
            let header = BatchHeader {
                batch_bytes,
                record_count,
                max_timestamp,
                ..header
            };
            Ok(Left::Some(with_checksum(header, kept)))
        }
        Ok(_) | Err(_) => Ok(Left::Everything),
    }
}

/// Returns the batch without its records. It occupies the same offsets, and preserves its producer's sequence numbers.
/// Like Kafka's empty batches it has no codec, so that no codec has to decompress empty input.
#[must_use]
pub fn emptied(header: &BatchHeader) -> Bytes {
    let attributes = header.attributes.without_codec();
    // Do not use the max timestamp, because it depends on whether records were removed earlier.
    let is_log_append_time = attributes.is_log_append_time();
    let max_timestamp = if is_log_append_time {
        header.max_timestamp
    } else {
        header.base_timestamp
    };

    let batch_bytes = u32::try_from(HEADER_BYTES).expect("a header is small");
    let header = BatchHeader {
        batch_bytes,
        attributes,
        record_count: 0,
        max_timestamp,
        ..*header
    };
    with_checksum(header, vec![0; HEADER_BYTES])
}

/// Returns an empty batch with the same offsets, and without any producer or flags. It replaces a marker or an aborted
/// batch for a reader that knows nothing about transactions, so that the reader still advances.
#[must_use]
pub fn placeholder(header: &BatchHeader) -> Bytes {
    emptied(&BatchHeader {
        attributes: super::Attributes::default(),
        producer: None,
        ..*header
    })
}

/// Writes the header, with a new checksum, into the space before the records in `batch`.
pub(super) fn with_checksum(mut header: BatchHeader, mut batch: Vec<u8>) -> Bytes {
    batch[..HEADER_BYTES].copy_from_slice(&header.encode());
    header.crc = crc_fast::crc32_iscsi(&batch[CRC_FROM..]);
    batch[..HEADER_BYTES].copy_from_slice(&header.encode());
    batch.into()
}
