//! Gives a region its slots, and repairs it after a restore or an unsafe recovery (docs/internals/setbacks.md).
//!
//! A split changes three logs: the source's, the target's and the metadata. A setback can leave them at different
//! steps. The metadata then decides which region owns each slot.

use super::Region;
use super::cell::{Cell, CollectionId, KeyInfo};
use super::record::{Cause, CellChange, RegionRecord, RegionUpdate};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::ops::Range;
use raftline_machines::history::LogHistory;
use raftline_machines::machine::{EncodedRecord, Integrity};
use raftline_proto::resp::slots::SLOTS;

/// The setbacks that concern a region. A stamp is 0 if there was no such setback, as in summaries.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Setbacks {
    /// The stamp of the last setback of the region's log.
    own: u64,
    /// The stamp of the last setback of the region's log or of the metadata.
    latest: u64,
    /// Whether the state was salvaged, and its keys have not been checked since.
    is_salvaged: bool,
    /// Whether the log is read-only. No leader can repair it then, and only the brokers' own queries reach the region.
    is_read_only: bool,
}

impl Setbacks {
    pub fn note(&mut self, history: &LogHistory) {
        self.is_read_only = history.is_read_only();
        self.own = history.own_setback().map_or(0, |setback| setback.stamp.0);
        self.latest = history
            .era_start()
            .map_or(self.own, |stamp| stamp.0.max(self.own));
    }
}

impl Region {
    /// Returns the slots that the region's own log assigns to it.
    #[must_use]
    pub fn owned_slots(&self) -> Option<Range<u16>> {
        self.db.store.summary.slots.clone()
    }

    /// Returns whether the region has any cell in these slots, whether or not it owns them.
    #[must_use]
    pub fn has_cells_in(&self, slots: &Range<u16>) -> bool {
        self.db.store.cells_of(slots, FIRST_CELL).next().is_some()
    }

    /// Replaces the contents of some slots with those in `donor`, a backup of this or another region. Returns the
    /// records that make the same change in the log. A restore calls this before any broker runs.
    pub fn copy_slots(&mut self, donor: &Self, slots: &Range<u16>) -> Vec<EncodedRecord> {
        let source = &donor.db.store;

        let old = self.db.store.cells_of(slots, FIRST_CELL);
        let mut changes: Vec<_> = old
            .map(|(id, cell)| CellChange::deletion(id, cell.clone(), Cause::Split))
            .collect();

        for key in source
            .all_keys_of(slots, 0)
            .filter(|key| source.is_current(key))
        {
            let info = KeyInfo {
                epoch: self.db.store.summary.epoch_of(key.database()),
                ..key.info()
            };
            let copy = Cell::key(key.name(), info, key.value()).in_database(key.database());
            changes.push(CellChange::write(CollectionId::KEYS, copy, Cause::Split));

            if let Some(id) = info.collection {
                let elements = source.cells(id).iter().cloned();
                changes.extend(elements.map(|cell| CellChange::write(id, cell, Cause::Split)));
            }
        }

        for change in changes {
            self.db.change(change);
        }
        let summary = &mut self.db.store.summary;
        summary.collections = summary.collections.max(source.summary.collections);

        let Some(sealed) = self.db.seal() else {
            return Vec::new();
        };
        let updates = sealed.changes.into_iter().map(RegionUpdate::Change);
        updates
            .chain([RegionUpdate::Summary(sealed.summary)])
            .map(|update| RegionRecord(update).encode())
            .collect()
    }

    /// Returns whether the region must serve nothing until its leader has handled a setback.
    pub(super) fn awaits_repair(&self) -> bool {
        if self.setbacks.is_read_only {
            return false;
        }

        let is_outdated = self.db.store.summary.setback < self.setbacks.latest;
        let is_unchecked = self.setbacks.is_salvaged && self.leader.is_some();
        self.routed.is_some() && (is_outdated || is_unchecked)
    }

    /// Plans the changes that make the log agree with the metadata: the slots of a new table's region, or the next
    /// step of a repair.
    pub(super) fn follow_metadata(&mut self) {
        let Some(routed) = self.routed.clone() else {
            return;
        };

        let summary = &mut self.db.store.summary;
        if summary
            .slots
            .as_ref()
            .is_none_or(|owned| owned.end > routed.end)
        {
            summary.slots = Some(routed.clone());
            summary.cursor = None;
        }

        if !self.awaits_repair() || !self.delete_some(self.broken_keys()) {
            return;
        }
        self.setbacks.is_salvaged = false;

        let owned = self.db.store.owned();
        let summary = &mut self.db.store.summary;
        if summary.setback >= self.setbacks.latest {
            return;
        }

        // The lost records may have handed the slots of a running split to its target, which then accepts no further
        // changes. The source therefore stops serving them. It takes back the slots of a split that the metadata lacks.
        let may_be_fenced = summary.setback < self.setbacks.own || owned.end < routed.end;
        let split = self.changes.slots().filter(|_| may_be_fenced);
        let end = split.map_or(routed.end, |moving| moving.start);
        summary.slots = Some(routed.start..end);
        summary.setback = self.setbacks.latest;
    }

    /// Derives the counters from the cells, because the summary is missing or older than they are.
    pub(super) fn salvage_summary(&mut self) {
        let mut summary = self.db.store.summary.clone();
        for (id, cell) in self.db.store.cells_of(&(0..SLOTS), FIRST_CELL) {
            let mut collection = id;
            if id == CollectionId::KEYS {
                summary.raise_epoch(cell.database(), cell.info().epoch);
                collection = cell.info().collection.unwrap_or(id);
            }
            summary.collections = summary.collections.max(collection.number());
        }

        summary.cursor = None;
        self.db.set_summary(summary);
        self.integrity = Integrity::Exact;
        self.setbacks.is_salvaged = true;
    }

    /// Returns the deletions of the keys whose collection has lost all its elements, or belongs to another key too.
    fn broken_keys(&self) -> Vec<CellChange> {
        let store = &self.db.store;
        let mut seen = BTreeSet::new();
        let mut deletions = Vec::new();

        for key in store
            .all_keys_of(&(0..SLOTS), 0)
            .filter(|key| store.is_current(key))
        {
            if let Some(id) = key.info().collection
                && (store.cells(id).is_empty() || !seen.insert(id))
            {
                deletions.push(CellChange::deletion(
                    CollectionId::KEYS,
                    key.clone(),
                    Cause::Key,
                ));
            }
        }

        deletions
    }
}

const FIRST_CELL: (CollectionId, u64) = (CollectionId::KEYS, 0);
