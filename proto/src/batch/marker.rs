//! Transaction markers: control batches with one record, in Kafka's format.
//!
//! ```text
//! key    i16 version (0), i16 type (0 abort, 1 commit)
//! value  i16 version (0), i32 coordinator epoch
//! ```
//!
//! Kafka sets a marker's base sequence to -1, and its clients ignore that field. Raftline stores the transaction's
//! [`Serial`] there (docs/decisions/0041).

use super::{BatchError, BatchHeader, HEADER_BYTES};
use crate::transactions::{Marker, Outcome, Serial};

/// The size of every marker. Only brokers write markers, so the layout is fixed.
pub const MARKER_BYTES: usize = HEADER_BYTES + RECORD_BYTES;

const RECORD_BYTES: usize = 17;

/// Encodes a marker's record: its size, attributes, two deltas, key, value and header count. Sizes are zigzag varints.
const fn record(outcome: Outcome, coordinator_epoch: u32) -> [u8; RECORD_BYTES] {
    let [a, b, c, d] = coordinator_epoch.to_be_bytes();
    [
        32,
        0,
        0,
        0,
        8,
        0,
        0,
        0,
        outcome as u8,
        12,
        0,
        0,
        a,
        b,
        c,
        d,
        0,
    ]
}

/// Decodes the marker in `batch`, a control batch with this `header`.
///
/// # Errors
/// [`BatchError::Marker`] if the batch is not a marker that a broker wrote.
pub fn decode(header: &BatchHeader, batch: &[u8]) -> Result<Marker, BatchError> {
    let bytes = batch
        .get(HEADER_BYTES..MARKER_BYTES)
        .ok_or(BatchError::Marker)?;
    let outcome = if bytes[8] == Outcome::Commit as u8 {
        Outcome::Commit
    } else {
        Outcome::Abort
    };

    let coordinator_epoch = u32::from_be_bytes([bytes[12], bytes[13], bytes[14], bytes[15]]);
    let producer = header
        .producer
        .filter(|_| bytes == record(outcome, coordinator_epoch));
    let serial = Serial(producer.ok_or(BatchError::Marker)?.base_sequence);

    Ok(Marker {
        outcome,
        serial,
        coordinator_epoch,
    })
}

/// Builds a marker with base offset 0, and returns it with its summary.
#[cfg(feature = "std")]
#[must_use]
pub fn build(
    producer: crate::transactions::Producer,
    marker: Marker,
    timestamp: crate::time::Timestamp,
) -> (bytes::Bytes, crate::entry::BatchInfo) {
    use crate::entry::{BatchInfo, ProducerBatch};

    let header = BatchHeader {
        base_offset: crate::ids::Offset::ZERO,
        batch_bytes: u32::try_from(MARKER_BYTES).expect("a marker is small"),
        leader_epoch: -1,
        crc: 0,
        attributes: super::Attributes(super::TRANSACTIONAL | super::CONTROL),
        offset_count: 1,
        record_count: 1,
        base_timestamp: timestamp,
        max_timestamp: timestamp,
        producer: Some(ProducerBatch {
            id: producer.id,
            epoch: producer.epoch,
            base_sequence: marker.serial.0,
        }),
    };

    let batch = [
        &[0; HEADER_BYTES][..],
        &record(marker.outcome, marker.coordinator_epoch),
    ]
    .concat();
    let role = crate::transactions::BatchRole::Marker(marker);

    (
        super::compact::with_checksum(header, batch),
        BatchInfo {
            role,
            ..header.info()
        },
    )
}
