//! Log append time (`message.timestamp.type=LogAppendTime`), which gives all records of a batch the same timestamp.

use super::{Attributes, CRC_FROM, HEADER_BYTES};
use crate::time::Timestamp;
use bytes::{Bytes, BytesMut};

/// Gives all records of a validated batch the timestamp `at`. As in Kafka, this sets only the attribute bit and the max
/// timestamp, which [`super::Records`] then reports for every record.
///
/// The checksum covers both fields, so it is recomputed. That costs one pass over the batch, and a copy if the bytes
/// are shared.
///
/// # Panics
/// Panics if `batch` is shorter than a header, which validation rules out.
#[must_use]
pub fn append_time_stamped(batch: Bytes, at: Timestamp) -> Bytes {
    assert!(
        batch.len() >= HEADER_BYTES,
        "a validated batch has a header"
    );

    let mut batch = batch
        .try_into_mut()
        .unwrap_or_else(|shared| BytesMut::from(&shared[..]));
    let attributes = Attributes(u16::from_be_bytes([
        batch[ATTRIBUTES_AT],
        batch[ATTRIBUTES_AT + 1],
    ]));
    let attributes = attributes.with_log_append_time().get();
    batch[ATTRIBUTES_AT..ATTRIBUTES_AT + 2].copy_from_slice(&attributes.to_be_bytes());
    batch[MAX_TIMESTAMP_AT..MAX_TIMESTAMP_AT + 8].copy_from_slice(&at.0.to_be_bytes());

    let crc = crc_fast::crc32_iscsi(&batch[CRC_FROM..]);
    batch[CRC_AT..CRC_FROM].copy_from_slice(&crc.to_be_bytes());
    batch.freeze()
}

// Field positions in the batch header; see the parent module.
const CRC_AT: usize = 17;
const ATTRIBUTES_AT: usize = 21;
const MAX_TIMESTAMP_AT: usize = 35;
