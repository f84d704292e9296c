//! The open and aborted transactions among a partition's committed entries. They determine the last stable offset, and
//! the records that `read_committed` readers and compaction skip.
//!
//! Only committed entries change the index, so a marker that is later truncated never moves the last stable offset.
//! Every replica rebuilds the index from its log after a restart.

use super::producers::TransactionChange;
use crate::limits::ABORTED_PER_READ;
use crate::types::OpenTransaction;
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use raftline_proto::ids::{Offset, ProducerId};
use raftline_proto::producers::ProducerState;
use raftline_proto::time::Monotonic;
use raftline_proto::transactions::{AbortedRange, Outcome};

/// A partition's open and aborted transactions. It allocates nothing before the partition's first transaction.
#[derive(Debug, Default)]
pub(crate) struct TransactionIndex(Option<Box<Transactions>>);

#[derive(Debug, Default)]
struct Transactions {
    /// The open transactions, by their first offset.
    open: BTreeMap<Offset, OpenTransaction>,
    /// The aborted transactions whose records may still be on disk, in the order of their markers.
    aborted: VecDeque<Aborted>,
}

#[derive(Clone, Copy, Debug)]
struct Aborted {
    range: AbortedRange,
    /// The last stable offset right after this abort. Transactions that abort later have no records below it.
    stable_after: Offset,
}

impl TransactionIndex {
    /// Applies the effect of a producer's committed batch or marker at `offset`.
    pub fn apply(
        &mut self,
        producer: ProducerId,
        offset: Offset,
        change: TransactionChange,
        now: Monotonic,
    ) {
        let Transactions { open, aborted } = &mut **self.0.get_or_insert_default();
        match change {
            TransactionChange::Opened(start) => {
                open.insert(
                    start.offset,
                    OpenTransaction {
                        producer,
                        start,
                        since: now,
                    },
                );
            }
            TransactionChange::Ended(start, outcome) => {
                open.remove(&start.offset);
                if outcome == Outcome::Abort {
                    let range = AbortedRange {
                        producer,
                        first: start.offset,
                        marker: offset,
                    };
                    let stable_after = open.keys().next().copied().unwrap_or(offset + 1);

                    aborted.push_back(Aborted {
                        range,
                        stable_after,
                    });
                }
            }
        }
    }

    /// Replaces the open transactions with those of a committed snapshot.
    pub fn restore(&mut self, producers: &[ProducerState], now: Monotonic) {
        let before = self
            .0
            .as_mut()
            .map(|known| core::mem::take(&mut known.open))
            .unwrap_or_default();

        for (producer, start) in producers
            .iter()
            .filter_map(|state| Some((state.id, state.open()?)))
        {
            let since = before.get(&start.offset).map_or(now, |known| known.since);
            self.apply(
                producer,
                start.offset,
                TransactionChange::Opened(start),
                since,
            );
        }
    }

    /// Returns the open transaction with the lowest first offset.
    pub fn oldest_open(&self) -> Option<OpenTransaction> {
        self.0.as_ref()?.open.values().next().copied()
    }

    /// Returns the open transaction that starts at `offset`.
    pub fn open_at(&self, offset: Offset) -> Option<OpenTransaction> {
        self.0.as_ref()?.open.get(&offset).copied()
    }

    pub fn open_count(&self) -> usize {
        self.0.as_ref().map_or(0, |known| known.open.len())
    }

    /// Returns the end of a read from `from`, and the aborted transactions that overlap the read. The end is lower than
    /// `up_to` if more than [`ABORTED_PER_READ`] abort markers would lie within the read.
    pub fn bound_read(&self, from: Offset, up_to: Offset) -> (Offset, Box<[AbortedRange]>) {
        let Some(known) = &self.0 else {
            return (up_to, Box::default());
        };
        let first = known
            .aborted
            .partition_point(|aborted| aborted.range.marker < from);
        let last = known.aborted.get(first + ABORTED_PER_READ - 1);
        let up_to = last.map_or(up_to, |last| up_to.min(last.range.marker + 1));
        (up_to, known.starting_below(first, up_to))
    }

    /// Returns the aborted transactions that start below `offset`.
    pub fn aborted_below(&self, offset: Offset) -> Box<[AbortedRange]> {
        self.0
            .as_ref()
            .map(|known| known.starting_below(0, offset))
            .unwrap_or_default()
    }

    /// Forgets the aborted transactions that end below `offset`. This replica must have removed their records.
    pub fn forget_aborted_below(&mut self, offset: Offset) {
        let Some(known) = &mut self.0 else { return };
        let count = known
            .aborted
            .iter()
            .take_while(|aborted| aborted.range.marker < offset)
            .count();
        known.aborted.drain(..count);
        if count > known.aborted.len() {
            known.aborted.shrink_to_fit();
        }
    }
}

impl Transactions {
    /// Returns the ranges that start below `offset`, among those from position `first` on.
    fn starting_below(&self, first: usize, offset: Offset) -> Box<[AbortedRange]> {
        let mut is_done = false;
        let candidates = self.aborted.range(first..).take_while(|aborted| {
            !core::mem::replace(&mut is_done, aborted.stable_after >= offset)
        });
        candidates
            .map(|aborted| aborted.range)
            .filter(|range| range.first < offset)
            .collect()
    }
}
