//! The transactions in one partition's committed log. They are derived from the batches and markers alone, and share no
//! code with the shard.

use std::collections::BTreeMap;
use std::ops::Range;

use raftline_proto::ids::{Index, Offset, ProducerId};
use raftline_proto::transactions::{BatchRole, Outcome};

use crate::facts::Digest;

/// The open and ended transactions of one partition.
#[derive(Debug, Default)]
pub struct PartitionTransactions {
    /// The offsets of each producer's batches since its last marker. Invariant: no list is empty.
    open: BTreeMap<ProducerId, Vec<Range<Offset>>>,
    /// The end of each batch's transaction, by the batch's base offset.
    ended: BTreeMap<Offset, Ending>,
    last_markers: BTreeMap<ProducerId, Index>,
}

/// The marker that ended a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ending {
    pub outcome: Outcome,
    pub marker: Offset,
}

impl PartitionTransactions {
    pub(super) const NONE: &Self = &Self {
        open: BTreeMap::new(),
        ended: BTreeMap::new(),
        last_markers: BTreeMap::new(),
    };

    /// Returns the end of the transaction of the batch at `base_offset`, or `None` if it is open or the batch is plain.
    #[must_use]
    pub fn ending(&self, base_offset: Offset) -> Option<Ending> {
        self.ended.get(&base_offset).copied()
    }

    /// Returns whether the batch at `base_offset` belongs to an aborted transaction.
    #[must_use]
    pub fn is_aborted(&self, base_offset: Offset) -> bool {
        self.ending(base_offset)
            .is_some_and(|ending| ending.outcome == Outcome::Abort)
    }

    /// Returns the first offset at or above `start` that belongs to an open transaction, with its producer.
    #[must_use]
    pub fn first_open(&self, start: Offset) -> Option<(Offset, ProducerId)> {
        let first = |(producer, batches): (&ProducerId, &Vec<Range<Offset>>)| {
            Some((
                batches
                    .iter()
                    .find(|batch| batch.end > start)?
                    .start
                    .max(start),
                *producer,
            ))
        };

        self.open.iter().filter_map(first).min()
    }

    #[must_use]
    pub fn is_open(&self, producer: ProducerId) -> bool {
        self.open.contains_key(&producer)
    }

    #[must_use]
    pub fn last_marker(&self, producer: ProducerId) -> Option<Index> {
        self.last_markers.get(&producer).copied()
    }

    /// Adds the next committed entry.
    pub(super) fn add(&mut self, entry: &Digest) {
        let (Some(producer), offset) = (entry.producer, entry.header.base_offset) else {
            return;
        };

        match entry.role {
            BatchRole::Plain => {}
            BatchRole::Transactional => {
                self.open
                    .entry(producer.id)
                    .or_default()
                    .push(offset..entry.header.next_offset());
            }
            BatchRole::Marker(marker) => {
                let ending = Ending {
                    outcome: marker.outcome,
                    marker: offset,
                };
                let batches = self.open.remove(&producer.id).unwrap_or_default();
                self.ended
                    .extend(batches.into_iter().map(|batch| (batch.start, ending)));
                self.last_markers.insert(producer.id, entry.id().index);
            }
        }
    }
}
