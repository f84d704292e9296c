//! The recent committed changes in the slots that a split is moving. Every replica keeps them, so that a copy can
//! continue after a change of leader.

use super::cell::{Cell, CollectionId};
use super::limits::CHANGE_LIST_BYTES_MAX;
use super::record::{CellChange, RegionRecord, RegionUpdate};
use alloc::collections::VecDeque;
use core::ops::Range;

/// A window of changes, which are numbered as in the summary's `sequence`.
#[derive(Debug, Default)]
pub(super) struct ChangeList {
    /// The slots whose changes are kept, while a split is running.
    slots: Option<Range<u16>>,
    /// The number of the last committed change.
    sequence: u64,
    /// The list has every change after this one.
    complete_after: u64,
    /// Whether records are missing since the last summary.
    has_gap: bool,
    changes: VecDeque<ListedChange>,
    /// The cost of all changes that were ever listed.
    total_bytes: u64,
}

/// A cell that was written or deleted.
#[derive(Debug)]
pub(super) struct ListedChange {
    pub sequence: u64,
    pub collection: CollectionId,
    pub cell: Cell,
    /// The list's `total_bytes` before this change.
    bytes_before: u64,
}

impl ChangeList {
    pub const fn slots(&self) -> Option<&Range<u16>> {
        self.slots.as_ref()
    }

    pub const fn sequence(&self) -> u64 {
        self.sequence
    }

    pub fn bytes(&self) -> u64 {
        self.bytes_after(0)
    }

    /// Returns the cost of the changes after a sequence number.
    pub fn bytes_after(&self, sequence: u64) -> u64 {
        self.after(sequence)
            .next()
            .map_or(0, |first| self.total_bytes - first.bytes_before)
    }

    /// Returns whether the list has all changes after a sequence number.
    pub fn covers(&self, sequence: u64) -> bool {
        (self.complete_after..=self.sequence).contains(&sequence)
    }

    pub fn after(&self, sequence: u64) -> impl Iterator<Item = &ListedChange> {
        self.changes.range(
            self.changes
                .partition_point(|change| change.sequence <= sequence)..,
        )
    }

    /// Chooses the slots whose changes are kept from now on.
    pub fn track(&mut self, slots: Option<Range<u16>>) {
        if slots != self.slots {
            self.slots = slots;
            self.restart();
        }
    }

    /// Adds the next committed record.
    pub fn push(&mut self, record: &RegionRecord) {
        match &record.0 {
            RegionUpdate::Summary(summary) if self.has_gap => {
                self.sequence = summary.sequence;
                self.has_gap = false;
                self.restart();
            }
            RegionUpdate::Summary(_) | RegionUpdate::Removal(..) => {}
            RegionUpdate::Change(change) => self.push_change(change),
        }
    }

    /// Adds the next committed change. Those of a large removal have no records of their own.
    pub fn push_change(&mut self, change: &CellChange) {
        self.sequence += 1;
        if self
            .slots
            .as_ref()
            .is_some_and(|it| it.contains(&change.collection.slot_of(&change.cell)))
        {
            self.list(change.collection, change.cell.clone());
        }
    }

    pub const fn note_gap(&mut self) {
        self.has_gap = true;
    }

    pub fn clear(&mut self) {
        *self = Self {
            slots: self.slots.take(),
            ..Self::default()
        };
    }

    fn list(&mut self, collection: CollectionId, cell: Cell) {
        let bytes_before = self.total_bytes;
        self.total_bytes += cell.cost();
        self.changes.push_back(ListedChange {
            sequence: self.sequence,
            collection,
            cell,
            bytes_before,
        });

        let total = self.total_bytes;
        while let Some(old) = self
            .changes
            .pop_front_if(|old| total - old.bytes_before > CHANGE_LIST_BYTES_MAX)
        {
            self.complete_after = old.sequence;
        }
    }

    fn restart(&mut self) {
        (self.changes, self.complete_after) = (VecDeque::new(), self.sequence);
    }
}
