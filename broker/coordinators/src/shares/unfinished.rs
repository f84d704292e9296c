//! The records that a queue has read but not finished, with an index for each state.

use super::pages::{self, Pages};
use super::queue::Holder;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use raftline_proto::shares::{Cause, StoredPage};
use raftline_proto::time::{Monotonic, Timestamp};

/// The state of one unfinished record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Slot {
    /// How often the record has been acquired.
    pub deliveries: u16,
    pub status: Status,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Status {
    Available,
    /// The record becomes available at this time.
    Delayed(Timestamp),
    Acquired {
        holder: Holder,
        until: Monotonic,
    },
    /// The record awaits its dead letter, which may be appended once the write with this number has committed.
    Archiving {
        cause: Cause,
        write: u64,
    },
}

/// The unfinished records by offset. Only [`Unfinished::set`] changes them, so that the indexes stay consistent.
#[derive(Debug, Default)]
pub(super) struct Unfinished {
    slots: BTreeMap<u64, Slot>,
    /// The available records whose content is not in memory.
    pub unread: BTreeSet<u64>,
    pub delayed: BTreeSet<(Timestamp, u64)>,
    pub archiving: BTreeSet<u64>,
    pub acquired: usize,
    pages: Pages,
}

impl Unfinished {
    /// Restores the records from their pages. Returns `None` if a page is malformed.
    pub fn load(stored: &[StoredPage]) -> Option<Self> {
        let mut records = Self::default();
        let mut layout = Vec::new();
        for page in stored {
            let slots = pages::decode(&page.content)?;
            layout.push((page.id, slots.first()?.0, slots.len()));
            for (offset, slot) in slots {
                records.set(offset, Some(slot));
            }
        }

        Some(Self {
            pages: Pages::of(&layout),
            ..records
        })
    }

    pub const fn slots(&self) -> &BTreeMap<u64, Slot> {
        &self.slots
    }

    /// Changes a record's state. `None` finishes the record.
    pub fn set(&mut self, offset: u64, slot: Option<Slot>) {
        let before = match slot {
            Some(slot) => self.slots.insert(offset, slot),
            None => self.slots.remove(&offset),
        };

        match before.map(|slot| slot.status) {
            Some(Status::Available) => _ = self.unread.remove(&offset),
            Some(Status::Delayed(due)) => _ = self.delayed.remove(&(due, offset)),
            Some(Status::Acquired { .. }) => self.acquired -= 1,
            Some(Status::Archiving { .. }) => _ = self.archiving.remove(&offset),
            None => {}
        }

        match slot.map(|slot| slot.status) {
            Some(Status::Available) => _ = self.unread.insert(offset),
            Some(Status::Delayed(due)) => _ = self.delayed.insert((due, offset)),
            Some(Status::Acquired { .. }) => self.acquired += 1,
            Some(Status::Archiving { .. }) => _ = self.archiving.insert(offset),
            None => {}
        }

        self.pages.touch(offset);
    }

    /// Returns the records that match, so that the caller can change them.
    pub fn select(&self, matches: impl Fn(u64, Status) -> bool) -> Vec<(u64, Slot)> {
        self.slots
            .iter()
            .filter(|(offset, slot)| matches(**offset, slot.status))
            .map(|(at, slot)| (*at, *slot))
            .collect()
    }

    pub fn has_changes(&self) -> bool {
        self.pages.has_changes()
    }

    /// Returns the pages that have changed since the last call.
    pub fn take_changes(&mut self) -> Vec<StoredPage> {
        self.pages.take_changes(&self.slots)
    }
}
