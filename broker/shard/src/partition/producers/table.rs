//! Folds batches and markers, in log order, into the state of their producers.

use crate::limits::{BATCHES_REMEMBERED, PRODUCERS_KEPT, PRODUCERS_MAX};
use alloc::vec::Vec;
use raftline_proto::entry::{BatchInfo, ProducerBatch};
use raftline_proto::ids::{EntryId, Index, Offset, ProducerId};
use raftline_proto::producers::{
    ProducerState, RememberedBatch, RememberedMarker, SEQUENCE_MAX, TransactionStart,
};
use raftline_proto::transactions::{BatchRole, Outcome, Serial};

/// The producer state derived from a sequence of entries.
#[derive(Debug, Default)]
pub(super) struct ProducerTable {
    /// At most [`PRODUCERS_MAX`] producers, sorted by id. It is a `Vec` because most partitions have one producer, for
    /// which a tree would take ten times the memory.
    producers: Vec<ProducerState>,
    /// The highest index at which an evicted producer wrote.
    evicted_through: Index,
    /// Whether the table grows beyond [`PRODUCERS_KEPT`], because the leader decides when to forget producers.
    is_growing: bool,
}

/// An idempotent producer's batch or marker, and its position in the log.
#[derive(Clone, Copy, Debug)]
pub(super) struct Write {
    pub batch: RememberedBatch,
    pub epoch: u16,
    pub role: BatchRole,
}

/// The effect of a write on its producer's transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TransactionChange {
    /// The write is the first batch of a transaction.
    Opened(TransactionStart),
    /// The write is the marker of the transaction that started here.
    Ended(TransactionStart, Outcome),
}

impl ProducerTable {
    pub fn producers(&self) -> &[ProducerState] {
        &self.producers
    }

    pub fn evicted_through(&self) -> Index {
        self.evicted_through
    }

    /// Replaces the state with a snapshot's.
    pub fn replace(&mut self, producers: &[ProducerState]) {
        self.producers = producers.to_vec();
        self.is_growing = grows_after_snapshot(producers);
    }

    pub fn is_growing(&self) -> bool {
        self.is_growing
    }

    /// Forgets the producers that are idle since the entry `through`, and lets the table grow.
    pub fn forget(&mut self, through: Index) {
        self.producers
            .retain(|producer| !is_idle(producer, through));
        self.producers.shrink_to(2 * self.producers.len());
        self.evicted_through = self.evicted_through.max(through);
        self.is_growing = true;
    }

    pub fn fold(&mut self, id: ProducerId, write: &Write) -> Option<TransactionChange> {
        let nth = find(&self.producers, id).unwrap_or_else(|_| self.add(id));
        write.apply_to(&mut self.producers[nth])
    }

    /// Inserts a new producer and returns its position. At the limit, evicts the producer that wrote least recently
    /// among those without an open transaction. Leaders limit the open transactions, so there always is one. Since
    /// feature level 18, only batches that a link copies reach the limit.
    fn add(&mut self, id: ProducerId) -> usize {
        let rank = |nth: &usize| {
            let producer = &self.producers[*nth];
            (producer.open().is_some(), producer.last_write().0.index)
        };

        let count_max = if self.is_growing {
            PRODUCERS_MAX
        } else {
            PRODUCERS_KEPT
        };
        if self.producers.len() >= count_max
            && let Some(oldest) = (0..self.producers.len()).min_by_key(rank)
        {
            let (last, _) = self.producers.remove(oldest).last_write();
            self.evicted_through = self.evicted_through.max(last.index);
        }

        let nth = self.producers.partition_point(|known| known.id < id);
        self.producers
            .reserve_exact(usize::from(self.producers.is_empty()));
        self.producers.insert(nth, unknown(id));
        nth
    }
}

impl Write {
    pub fn new(
        entry: EntryId,
        base_offset: Offset,
        stamp: &ProducerBatch,
        info: &BatchInfo,
    ) -> Self {
        let batch = RememberedBatch {
            entry,
            base_offset,
            max_timestamp: info.max_timestamp,
            base_sequence: stamp.base_sequence,
            last_sequence: sequence_after(stamp.base_sequence, info.record_count.saturating_sub(1)),
        };

        Self {
            batch,
            epoch: stamp.epoch,
            role: info.role,
        }
    }

    pub const fn index(&self) -> Index {
        self.batch.entry.index
    }

    pub const fn is_marker(&self) -> bool {
        matches!(self.role, BatchRole::Marker(_))
    }

    /// Updates the state of the write's producer.
    pub fn apply_to(&self, producer: &mut ProducerState) -> Option<TransactionChange> {
        if producer.epoch != self.epoch {
            producer.epoch = self.epoch;
            producer.batches.clear();
        }

        if let BatchRole::Marker(marker) = self.role {
            let earlier = producer.marker().filter(|_| marker.serial == Serial::NONE);
            let transaction = producer.transaction.get_or_insert_default();
            transaction.marker = Some(RememberedMarker {
                entry: self.batch.entry,
                timestamp: self.batch.max_timestamp,
                serial: earlier.map_or(marker.serial, |earlier| earlier.serial),
                coordinator_epoch: marker.coordinator_epoch,
            });

            return transaction
                .open
                .take()
                .map(|start| TransactionChange::Ended(start, marker.outcome));
        }

        if producer.batches.len() == BATCHES_REMEMBERED {
            producer.batches.remove(0);
        }
        producer.batches.reserve_exact(1);
        producer.batches.push(self.batch);

        if self.role != BatchRole::Transactional || producer.open().is_some() {
            return None;
        }

        let start = TransactionStart {
            index: self.index(),
            offset: self.batch.base_offset,
        };
        producer.transaction.get_or_insert_default().open = Some(start);
        Some(TransactionChange::Opened(start))
    }
}

/// Returns whether a table that was restored from this snapshot grows beyond [`PRODUCERS_KEPT`].
pub(super) const fn grows_after_snapshot(producers: &[ProducerState]) -> bool {
    producers.len() > PRODUCERS_KEPT
}

/// Returns whether a producer has no open transaction and has not written after the entry `through`.
pub(super) fn is_idle(producer: &ProducerState, through: Index) -> bool {
    producer.open().is_none() && producer.last_write().0.index <= through
}

/// Returns the state of a producer before its first write.
pub(super) const fn unknown(id: ProducerId) -> ProducerState {
    ProducerState {
        id,
        epoch: 0,
        batches: Vec::new(),
        transaction: None,
    }
}

/// Searches a list that is sorted by producer id.
pub(super) fn find(producers: &[ProducerState], id: ProducerId) -> Result<usize, usize> {
    producers.binary_search_by_key(&id, |producer| producer.id)
}

/// Returns `sequence + count`, wrapping to 0 after `i32::MAX` as Kafka's clients do.
pub(super) const fn sequence_after(sequence: u32, count: u32) -> u32 {
    sequence.wrapping_add(count) & SEQUENCE_MAX
}
