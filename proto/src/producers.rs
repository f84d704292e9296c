//! The encoding of a partition's idempotent producer state, which is the body of
//! [`Command::Producers`](crate::command::Command::Producers).
//!
//! ```text
//! u32 count, and for each producer, ascending by id
//!   u64 id, u16 epoch, u8 count of batches (1 to 5), and for each batch, ascending by index
//!     u64 term, u64 index, u64 base offset, i64 max timestamp, u32 base sequence, u32 last sequence
//! ```
//!
//! If any producer has used transactions, the command has another tag, and each producer continues as follows. It may
//! then have no batches, if it has a marker.
//!
//! ```text
//!   u8 flags: 1 a transaction is open, 2 a marker is known
//!   if open: u64 index and u64 offset of the transaction's first batch
//!   if a marker is known: u64 term, u64 index, i64 timestamp, u32 serial, u32 coordinator epoch
//! ```

use crate::cursor::{Reader, Writer};
use crate::ids::{EntryId, Index, Offset, ProducerId, Term};
use crate::limits::{BATCHES_REMEMBERED, ENTRY_PAYLOAD_BYTES_MAX, PRODUCERS_MAX};
use crate::payload::PayloadError;
use crate::time::Timestamp;
use crate::transactions::Serial;
use alloc::boxed::Box;
use alloc::vec::Vec;

/// The state that a partition keeps for one idempotent producer (KIP-98).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducerState {
    pub id: ProducerId,
    /// The producer's latest epoch, to which all the listed batches belong.
    pub epoch: u16,
    /// The producer's last batches, oldest first. Invariant: at most [`BATCHES_REMEMBERED`], ascending by index, and
    /// empty only if the producer has a marker.
    pub batches: Vec<RememberedBatch>,
    /// `None` unless the producer has an open transaction or a marker.
    pub transaction: Option<Box<TransactionState>>,
}

/// The state of one producer's transactions in a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TransactionState {
    /// The first batch of the open transaction, if there is one.
    pub open: Option<TransactionStart>,
    /// The producer's last marker.
    pub marker: Option<RememberedMarker>,
}

/// The position in the log of a transaction's first batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransactionStart {
    pub index: Index,
    pub offset: Offset,
}

/// The location of a marker, and the serial that identifies a duplicate of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RememberedMarker {
    pub entry: EntryId,
    pub timestamp: Timestamp,
    /// The serial of the last marker that a coordinator sent. An operator's marker leaves it unchanged.
    pub serial: Serial,
    pub coordinator_epoch: u32,
}

impl ProducerState {
    /// Returns the first batch of the producer's open transaction, if it has one.
    #[must_use]
    pub fn open(&self) -> Option<TransactionStart> {
        self.transaction.as_ref()?.open
    }

    /// Returns the producer's last marker, if it is known.
    #[must_use]
    pub fn marker(&self) -> Option<RememberedMarker> {
        self.transaction.as_ref()?.marker
    }

    /// Returns the entry and timestamp of the producer's last batch or marker.
    #[must_use]
    pub fn last_write(&self) -> (EntryId, Timestamp) {
        let batch = self
            .batches
            .last()
            .map(|batch| (batch.entry, batch.max_timestamp));
        let marker = self.marker().map(|marker| (marker.entry, marker.timestamp));
        batch
            .into_iter()
            .chain(marker)
            .max_by_key(|(entry, _)| entry.index)
            .unwrap_or_default()
    }
}

/// Returns whether a snapshot of these producers needs the layout with transactions.
pub(crate) fn has_transactions(producers: &[ProducerState]) -> bool {
    producers
        .iter()
        .any(|producer| producer.transaction.is_some())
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
    assert!(
        producers.len() <= PRODUCERS_MAX,
        "{} producers exceed the limit",
        producers.len()
    );

    writer.u32(u32::try_from(producers.len()).expect("the bound fits 32 bits"));
    let with_transactions = has_transactions(producers);
    for producer in producers {
        let count = producer.batches.len();
        assert!(
            count <= BATCHES_REMEMBERED,
            "{count} batches of a producer exceed the limit"
        );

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

        if with_transactions {
            encode_transaction(writer, producer);
        }
    }
}

fn encode_transaction(writer: &mut Writer, producer: &ProducerState) {
    let open = producer.open();
    let marker = producer.marker();
    writer.u8(open.map_or(0, |_| IS_OPEN) | marker.map_or(0, |_| HAS_MARKER));
    if let Some(open) = open {
        writer.u64(open.index.0);
        writer.u64(open.offset.0);
    }

    if let Some(marker) = marker {
        writer.u64(marker.entry.term.0);
        writer.u64(marker.entry.index.0);
        writer.u64(marker.timestamp.get().cast_unsigned());
        writer.u32(marker.serial.0);
        writer.u32(marker.coordinator_epoch);
    }
}

/// Reads the producers.
///
/// # Errors
/// Fails if the input is malformed, out of order or over a limit.
pub(crate) fn decode(
    reader: &mut Reader<'_>,
    with_transactions: bool,
) -> Result<Vec<ProducerState>, PayloadError> {
    let item_bytes_min = 11
        + if with_transactions {
            1 + MARKER_BYTES
        } else {
            BATCH_BYTES
        };
    let count = reader.count(PRODUCERS_MAX, item_bytes_min)?;

    let mut producers: Vec<ProducerState> = Vec::with_capacity(count);
    for _ in 0..count {
        let mut producer = decode_one(reader)?;
        if with_transactions {
            producer.transaction = decode_transaction(reader)?;
        }

        if producer.batches.is_empty() && producer.marker().is_none() {
            return Err(PayloadError::NoBatches {
                producer: producer.id,
            });
        }

        if producers.last().is_some_and(|last| last.id >= producer.id) {
            return Err(PayloadError::Order { what: "producers" });
        }

        producers.push(producer);
    }

    Ok(producers)
}

fn decode_one(reader: &mut Reader<'_>) -> Result<ProducerState, PayloadError> {
    let id = ProducerId(reader.u64()?);
    let epoch = reader.u16()?;
    let count = usize::from(reader.u8()?);
    if count > BATCHES_REMEMBERED {
        let found = count as u64;
        let max = BATCHES_REMEMBERED as u64;
        return Err(PayloadError::Limit {
            what: "batches of a producer",
            found,
            max,
        });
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
        if batches
            .last()
            .is_some_and(|last| last.entry.index >= batch.entry.index)
        {
            return Err(PayloadError::Order {
                what: "batches of a producer",
            });
        }

        let greatest = batch.base_sequence.max(batch.last_sequence);
        if greatest > SEQUENCE_MAX {
            let found = u64::from(greatest);
            let max = u64::from(SEQUENCE_MAX);
            return Err(PayloadError::TooHigh {
                what: "sequence number",
                found,
                max,
            });
        }

        batches.push(batch);
    }

    Ok(ProducerState {
        id,
        epoch,
        batches,
        transaction: None,
    })
}

fn decode_transaction(
    reader: &mut Reader<'_>,
) -> Result<Option<Box<TransactionState>>, PayloadError> {
    let flags = reader.u8()?;
    let mut state = TransactionState::default();
    if flags > IS_OPEN | HAS_MARKER {
        return Err(PayloadError::Tag { found: flags });
    }

    if flags & IS_OPEN != 0 {
        state.open = Some(TransactionStart {
            index: Index(reader.u64()?),
            offset: Offset(reader.u64()?),
        });
    }

    if flags & HAS_MARKER != 0 {
        state.marker = Some(RememberedMarker {
            entry: EntryId::new(Term(reader.u64()?), Index(reader.u64()?)),
            timestamp: Timestamp(reader.u64()?.cast_signed()),
            serial: Serial(reader.u32()?),
            coordinator_epoch: reader.u32()?,
        });
    }

    Ok((flags != 0).then(|| Box::new(state)))
}

const IS_OPEN: u8 = 1;
const HAS_MARKER: u8 = 2;

const BATCH_BYTES: usize = 40;
const MARKER_BYTES: usize = 32;
const PRODUCER_BYTES_MAX: usize = 11 + BATCHES_REMEMBERED * BATCH_BYTES + 17 + MARKER_BYTES;

const _: () = assert!(BATCHES_REMEMBERED <= u8::MAX as usize);
const _: () = assert!(16 + PRODUCERS_MAX * PRODUCER_BYTES_MAX <= ENTRY_PAYLOAD_BYTES_MAX as usize);
