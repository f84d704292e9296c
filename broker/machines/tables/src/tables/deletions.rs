//! Deletions of more keys than one batch can hold tombstones for.
//!
//! Such a *bulk deletion* commits as one record that names a range or a lease. Log compaction and consumers still need
//! a tombstone for each key, so the leader then *sweeps*: it logs those tombstones, and last that of the record itself.
//! No later revision is logged before the sweep ends. Every replica tracks the sweep, so a new leader can finish it.

use super::entry::Entry;
use super::record::Update;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct DeletionId {
    pub revision: i64,
    /// The record's position among those of its revision.
    pub index: usize,
}

/// The keys that a deletion removes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum DeletionScope {
    Range { key: Vec<u8>, end: Vec<u8> },
    Lease(i64),
}

/// For each unfinished bulk deletion, the tombstones that have not committed.
#[derive(Debug, Default)]
pub(super) struct Sweeps(BTreeMap<DeletionId, BTreeSet<Entry>>);

impl Sweeps {
    pub fn last_revision(&self) -> Option<i64> {
        self.0.last_key_value().map(|(id, _)| id.revision)
    }

    pub fn begin(&mut self, id: DeletionId, tombstones: Vec<Entry>) {
        self.0.insert(id, tombstones.into_iter().collect());
    }

    /// Notes that a key needs no further tombstone, because it has one, or the deleting transaction wrote it again.
    /// Returns whether the key was waiting for one.
    pub fn settle(&mut self, entry: &Entry) -> bool {
        let mut was_waiting = false;
        for (id, tombstones) in &mut self.0 {
            was_waiting |= id.revision == entry.revision() && tombstones.remove(entry.key());
        }
        was_waiting
    }

    pub fn end(&mut self, id: DeletionId) {
        self.0.remove(&id);
    }

    /// Ends the sweeps before a logged revision. Compaction may have removed their last records.
    pub fn end_before(&mut self, revision: i64) {
        self.0.retain(|id, _| id.revision >= revision);
    }

    pub fn undo_after(&mut self, revision: i64) {
        self.0.retain(|id, _| id.revision <= revision);
    }

    /// Returns the records that complete the deletions after `revision`.
    pub fn updates_after(&self, revision: i64) -> Vec<Update> {
        let mut updates = Vec::new();
        for (id, tombstones) in self.0.iter().filter(|(id, _)| id.revision > revision) {
            updates.extend(tombstones.iter().cloned().map(Update::Key));
            updates.push(Update::Deletion(*id, None));
        }

        updates
    }
}
