//! Tracks the batches of the transactions that are open at a point of a salvaged log.
//!
//! If an abort marker is lost, the producer's next commit marker would also commit the aborted batches. A salvage
//! therefore leaves out the batches that are open where a marker may be missing.

use raftline_proto::entry::{EntryBody, EntryInfo};
use raftline_proto::ids::{Index, Offset, ProducerId};
use raftline_proto::transactions::BatchRole;
use std::collections::BTreeMap;
use std::ops::Range;

/// The index and offsets of each transactional batch that no marker has followed yet.
#[derive(Default)]
pub(super) struct OpenBatches(BTreeMap<ProducerId, Vec<(Index, Range<Offset>)>>);

impl OpenBatches {
    /// Applies the log's next entry.
    pub(super) fn note(&mut self, EntryInfo { header, body }: &EntryInfo) {
        let EntryBody::Data(batch) = body else { return };
        let Some(producer) = batch.producer else {
            return;
        };

        match batch.role {
            BatchRole::Plain => {}
            BatchRole::Transactional => {
                let batches = self.0.entry(producer.id).or_default();
                batches.push((header.id.index, header.base_offset..header.next_offset()));
            }
            BatchRole::Marker(_) => drop(self.0.remove(&producer.id)),
        }
    }

    /// Removes and returns all open batches.
    pub(super) fn take(&mut self) -> impl Iterator<Item = (Index, Range<Offset>)> {
        std::mem::take(&mut self.0).into_values().flatten()
    }
}
