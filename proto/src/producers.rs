//! The encoding of a partition's idempotent producer state, which is the body of
//! [`Command::Producers`](crate::command::Command::Producers).
//!
//! ```text
//! u32 count, and for each producer, ascending by id
//!   u64 id, u16 epoch, u8 count of batches (1 to 5), and for each batch, ascending by index
//!     u64 term, u64 index, u64 base offset, i64 max timestamp, u32 base sequence, u32 last sequence
//! ```

use crate::cursor::{Reader, Writer};
use crate::ids::{EntryId, Index, Offset, ProducerId, Term};
use crate::limits::{BATCHES_REMEMBERED, ENTRY_PAYLOAD_BYTES_MAX, PRODUCERS_MAX};
use crate::payload::PayloadError;
use crate::time::Timestamp;
use alloc::vec::Vec;

/// The state that a partition keeps for one idempotent producer (KIP-98).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducerState {
    pub id: ProducerId,
    /// The producer's latest epoch, to which all the listed batches belong.
    pub epoch: u16,
    /// The producer's last batches, oldest first. Invariant: 1 to [`BATCHES_REMEMBERED`], ascending by index.
    pub batches: Vec<RememberedBatch>,
}

/// The location of an idempotent producer's batch, and the sequence numbers that identify a retry of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RememberedBatch {
    /// The id of the entry that held the batch. The entry may since have been deleted.
    pub entry: EntryId,
    /// The offset of the batch's first record.
    pub base_offset: Offset,
    /// The greatest timestamp of the batch's records.
    pub max_timestamp: Timestamp,
    /// The sequence number of the first record. Invariant: at most [`SEQUENCE_MAX`].
    pub base_sequence: u32,
    /// The sequence number of the last record. Invariant: at most [`SEQUENCE_MAX`].
    pub last_sequence: u32,
}

/// The highest sequence number, after which Kafka's clients wrap to 0.
pub const SEQUENCE_MAX: u32 = i32::MAX.cast_unsigned();

/// Writes the producers. The caller must respect the limits and the order, or the decoder rejects the result.
///
/// # Panics
/// Panics if there are more than [`PRODUCERS_MAX`] producers, or one has more than [`BATCHES_REMEMBERED`] batches.
pub(crate) fn encode(writer: &mut Writer, producers: &[ProducerState]) {
    assert!(producers.len() <= PRODUCERS_MAX, "{} producers exceed the limit", producers.len());
    writer.u32(u32::try_from(producers.len()).expect("the bound fits 32 bits"));
    for producer in producers {
        let count = producer.batches.len();
        assert!(count <= BATCHES_REMEMBERED, "{count} batches of a producer exceed the limit");
        writer.u64(producer.id.0);
        writer.u16(producer.epoch);
        writer.u8(u8::try_from(count).expect("the bound fits a byte"));
        for batch in &producer.batches {
            writer.u64(batch.entry.term.0);
            writer.u64(batch.entry.index.0);
            writer.u64(batch.base_offset.0);
            writer.u64(batch.max_timestamp.get().cast_unsigned());
            writer.u32(batch.base_sequence);
            writer.u32(batch.last_sequence);
        }
    }
}

/// Reads the producers.
///
/// # Errors
/// Fails if the input is malformed, out of order or over a limit.
pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Vec<ProducerState>, PayloadError> {
    let count = reader.count(PRODUCERS_MAX, PRODUCER_BYTES_MIN)?;
    let mut producers: Vec<ProducerState> = Vec::with_capacity(count);
    for _ in 0..count {
        let producer = decode_one(reader)?;
        if producers.last().is_some_and(|last| last.id >= producer.id) {
            return Err(PayloadError::Order { what: "producers" });
        }
        producers.push(producer);
    }
    Ok(producers)
}

fn decode_one(reader: &mut Reader<'_>) -> Result<ProducerState, PayloadError> {
    let (id, epoch) = (ProducerId(reader.u64()?), reader.u16()?);
    let count = usize::from(reader.u8()?);
    if count == 0 {
        return Err(PayloadError::NoBatches { producer: id });
    }
    if count > BATCHES_REMEMBERED {
        let (found, max) = (count as u64, BATCHES_REMEMBERED as u64);
        return Err(PayloadError::Limit { what: "batches of a producer", found, max });
    }
    let mut batches: Vec<RememberedBatch> = Vec::with_capacity(count);
    for _ in 0..count {
        let batch = RememberedBatch {
            entry: EntryId::new(Term(reader.u64()?), Index(reader.u64()?)),
            base_offset: Offset(reader.u64()?),
            max_timestamp: Timestamp(reader.u64()?.cast_signed()),
            base_sequence: reader.u32()?,
            last_sequence: reader.u32()?,
        };
        if batches.last().is_some_and(|last| last.entry.index >= batch.entry.index) {
            return Err(PayloadError::Order { what: "batches of a producer" });
        }
        let greatest = batch.base_sequence.max(batch.last_sequence);
        if greatest > SEQUENCE_MAX {
            let (found, max) = (u64::from(greatest), u64::from(SEQUENCE_MAX));
            return Err(PayloadError::Limit { what: "as a sequence", found, max });
        }
        batches.push(batch);
    }
    Ok(ProducerState { id, epoch, batches })
}

const BATCH_BYTES: usize = 40;
/// The size of a producer with one batch.
const PRODUCER_BYTES_MIN: usize = 11 + BATCH_BYTES;
const PRODUCER_BYTES_MAX: usize = 11 + BATCHES_REMEMBERED * BATCH_BYTES;

const _: () = assert!(BATCHES_REMEMBERED <= u8::MAX as usize);
const _: () = assert!(16 + PRODUCERS_MAX * PRODUCER_BYTES_MAX <= ENTRY_PAYLOAD_BYTES_MAX as usize);
