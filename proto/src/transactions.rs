//! The types that transaction coordinators, partitions and readers share (docs/internals/transactions.md).

use crate::ids::{Offset, ProducerId};
use crate::producers::SEQUENCE_MAX;

/// One instance of a transactional producer. A higher epoch of the same id fences all lower ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Producer {
    pub id: ProducerId,
    /// Invariant: at most [`EPOCH_MAX`].
    pub epoch: u16,
}

/// The highest producer epoch. Only markers carry it, so that the last epoch of a client can still be fenced.
pub const EPOCH_MAX: u16 = i16::MAX.cast_unsigned();

/// The way in which a transaction ended. The numbers are Kafka's control record types.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Outcome {
    Abort = 0,
    Commit = 1,
}

/// The number of a transaction among those of its transactional id. Every copy of a marker carries it, so that a
/// partition can recognise a late duplicate. It counts from 1 to `i32::MAX`, and then wraps to 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Serial(pub u32);

impl Serial {
    /// The value before an id's first transaction, and in the markers that an operator writes.
    pub const NONE: Self = Self(0);

    /// Returns the number of the next transaction.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0 % SEQUENCE_MAX + 1)
    }

    /// Returns whether this transaction is later than `other`, assuming that they are less than half a cycle apart.
    #[must_use]
    pub const fn is_after(self, other: Self) -> bool {
        let distance = self.0.wrapping_sub(other.0) & SEQUENCE_MAX;
        distance != 0 && (other.0 == 0 || distance <= SEQUENCE_MAX / 2)
    }
}

/// The content of the control batch that ends a producer's transaction in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Marker {
    pub outcome: Outcome,
    pub serial: Serial,
    /// The Raft term of the transaction coordinator that sent the marker.
    pub coordinator_epoch: u32,
}

impl Marker {
    /// The marker with which a restore aborts a transaction. No coordinator has sent it.
    pub const ABORT: Self = Self {
        outcome: Outcome::Abort,
        serial: Serial::NONE,
        coordinator_epoch: 0,
    };
}

/// The part that a batch plays in its producer's transactions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BatchRole {
    /// Records outside any transaction.
    #[default]
    Plain,
    /// Records of a transaction.
    Transactional,
    /// The end of a transaction.
    Marker(Marker),
}

/// The records that a reader may see.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Isolation {
    /// All records below the high watermark, including those of open and aborted transactions.
    #[default]
    ReadUncommitted,
    /// The records below the last stable offset, except those of aborted transactions.
    ReadCommitted,
}

/// The extent of an aborted transaction in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AbortedRange {
    pub producer: ProducerId,
    /// An offset at or below that of the transaction's first record, and above the producer's previous marker.
    pub first: Offset,
    /// The offset of the abort marker.
    pub marker: Offset,
}

/// A set of aborted transactions, indexed for the lookup of batches.
#[derive(Clone, Debug, Default)]
pub struct AbortedSet(alloc::vec::Vec<AbortedRange>);

impl AbortedSet {
    #[must_use]
    pub fn new(ranges: &[AbortedRange]) -> Self {
        let mut ranges = ranges.to_vec();
        ranges.sort_unstable_by_key(|range| (range.producer, range.marker));
        Self(ranges)
    }

    /// Returns the aborted transaction to which the batch's records belong, if any.
    #[must_use]
    pub fn of(&self, batch: &crate::batch::BatchHeader) -> Option<AbortedRange> {
        let has_records = batch.attributes.is_transactional() && !batch.attributes.is_control();
        let key = (
            batch.producer.filter(|_| has_records)?.id,
            batch.base_offset,
        );
        let next = self.0.get(
            self.0
                .partition_point(|range| (range.producer, range.marker) < key),
        )?;
        (next.producer == key.0 && next.first <= key.1).then_some(*next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn serials_stay_ordered_across_the_wrap() {
        let last = Serial(SEQUENCE_MAX);
        assert_eq!((Serial::NONE.next(), last.next()), (Serial(1), Serial(1)));
        assert!(Serial(1).is_after(last) && !last.is_after(Serial(1)));
        assert!(last.is_after(Serial::NONE) && !Serial(7).is_after(Serial(7)));
    }
}
