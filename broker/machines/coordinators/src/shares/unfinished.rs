//! The records that a queue has read but not finished, with an index for each state.

use super::pages::{self, Pages};
use super::queue::{Company, Holder};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use raftline_proto::shares::{Cause, StoredPage};
use raftline_proto::time::{Monotonic, Timestamp};

/// The state of one unfinished record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Slot {
    /// How often the record has been acquired.
    pub deliveries: u16,
    /// How many deliveries in a row have failed in a way that another record may have caused. It is not stored.
    pub suspicion: u8,
    pub status: Status,
}

impl Slot {
    /// Returns whether the record waits for the due time that its producer gave it.
    const fn is_scheduled(self) -> bool {
        self.deliveries == 0 && matches!(self.status, Status::Delayed(_))
    }
}

/// A session's lock on a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Lock {
    pub holder: Holder,
    pub until: Monotonic,
    /// The position of this delivery among all deliveries of the queue.
    pub serial: u64,
    /// The record's timestamp, from which its retention counts.
    pub timestamp: Timestamp,
    pub company: Company,
}

/// The summary of one session's locks. It exists while the session has any.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Holding {
    pub records: usize,
    /// The number of records whose company is limited, and the strictest of their limits.
    limited: usize,
    pub company: Company,
    /// Whether the worker has held no other record since it received its only one.
    pub is_alone: bool,
    /// The highest serial among the records that the session has accepted.
    pub accepted_serial: u64,
    /// Whether the session's latest verdict was a release.
    pub is_releasing: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Status {
    Available,
    /// The record becomes available at this time.
    Delayed(Timestamp),
    Acquired(Lock),
    /// The record awaits its dead letter, which may be appended once the write with this number has committed.
    Archiving {
        cause: Cause,
        write: u64,
    },
}

/// The unfinished records by offset. Only [`Unfinished::set`] changes their states, so that the indexes stay consistent.
#[derive(Debug, Default)]
pub(super) struct Unfinished {
    slots: BTreeMap<u64, Slot>,
    /// The available records whose content is not in memory.
    pub unread: BTreeSet<u64>,
    pub delayed: BTreeSet<(Timestamp, u64)>,
    /// The number of delayed records that were never delivered.
    pub scheduled: usize,
    pub archiving: BTreeSet<u64>,
    pub acquired: usize,
    pub holdings: BTreeMap<Holder, Holding>,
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
            Some(Status::Acquired(lock)) => self.remove_lock(lock),
            Some(Status::Archiving { .. }) => _ = self.archiving.remove(&offset),
            None => {}
        }

        match slot.map(|slot| slot.status) {
            Some(Status::Available) => _ = self.unread.insert(offset),
            Some(Status::Delayed(due)) => _ = self.delayed.insert((due, offset)),
            Some(Status::Acquired(lock)) => self.add_lock(lock),
            Some(Status::Archiving { .. }) => _ = self.archiving.insert(offset),
            None => {}
        }

        self.scheduled += usize::from(slot.is_some_and(Slot::is_scheduled));
        self.scheduled -= usize::from(before.is_some_and(Slot::is_scheduled));
        self.pages.touch(offset);
    }

    /// Moves the end of a record's lock.
    pub fn renew(&mut self, offset: u64, until: Monotonic) {
        if let Some(Slot {
            status: Status::Acquired(lock),
            ..
        }) = self.slots.get_mut(&offset)
        {
            lock.until = until;
            // The write proves that this queue still owns the partition.
            self.pages.touch(offset);
        }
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

    fn add_lock(&mut self, lock: Lock) {
        self.acquired += 1;
        let holding = self.holdings.entry(lock.holder).or_default();
        holding.records += 1;
        holding.limited += usize::from(lock.company != Company::Any);
        holding.company = holding.company.min(lock.company);
        holding.is_alone = false;
    }

    fn remove_lock(&mut self, lock: Lock) {
        self.acquired -= 1;
        let Some(holding) = self.holdings.get_mut(&lock.holder) else {
            return;
        };
        holding.records -= 1;
        holding.limited -= usize::from(lock.company != Company::Any);

        if holding.records == 0 {
            self.holdings.remove(&lock.holder);
        } else if holding.limited == 0 {
            holding.company = Company::Any;
        }
    }
}
