//! A region's cells in memory, with the indexes and totals that are derived from them.

use super::cell::{
    Cell, CollectionId, Kind, element_position, first_position, key_position, score_position,
};
use super::record::{CellChange, RegionSummary};
use super::sorted_cells::SortedCells;
use crate::tables::limits::{CONTAINER_BYTES, INDEX_ENTRY_BYTES};
use alloc::collections::{BTreeMap, BTreeSet};
use core::ops::Range;

/// All cells of a region. Besides the data that clients see, it holds garbage until the leader has deleted it: flushed
/// keys, elements without a key (*orphans*), and the cells of slots that another region now owns (*foreign* cells).
#[derive(Debug, Default)]
pub(super) struct RegionStore {
    pub summary: RegionSummary,
    keys: SortedCells,
    /// The keys that expire, sorted by that time.
    expiries: SortedCells,
    collections: BTreeMap<CollectionId, Collection>,
    orphans: BTreeSet<CollectionId>,
    /// The number of keys in each epoch that has any.
    epochs: BTreeMap<u64, usize>,
    /// The totals of each slot that has cells.
    slots: BTreeMap<u16, Totals>,
    totals: Totals,
    /// The number of members in all sorted sets.
    scored_members: usize,
}

/// The elements of a hash, set, sorted set or list.
#[derive(Debug, Default)]
pub(super) struct Collection {
    pub elements: SortedCells,
    /// The members of a sorted set, by score and name.
    pub by_score: SortedCells,
    /// The number of keys that refer to the collection. It can exceed 1 while a compacted log is loaded.
    keys: u32,
}

#[derive(Clone, Copy, Debug, Default)]
struct Totals {
    bytes: u64,
    /// The sum of the cells' hashes.
    digest: u64,
}

impl Collection {
    /// Looks up a hash's field, or the member of a set or sorted set.
    pub fn get(&self, name: &[u8]) -> Option<&Cell> {
        self.elements.get(element_position(name), name)
    }

    pub const fn len(&self) -> usize {
        self.elements.len()
    }
}

impl RegionStore {
    /// Returns a key's cell, unless it was flushed.
    pub fn key(&self, name: &[u8]) -> Option<&Cell> {
        self.keys
            .get(key_position(name), name)
            .filter(|key| self.is_current(key))
    }

    /// Returns whether a key was written after the last flush.
    pub fn is_current(&self, key: &Cell) -> bool {
        key.info().epoch == self.summary.epoch
    }

    /// Returns the cells of a collection, or all keys including garbage for [`CollectionId::KEYS`].
    pub fn cells(&self, id: CollectionId) -> &SortedCells {
        if id == CollectionId::KEYS {
            &self.keys
        } else {
            &self.collection(Some(id)).elements
        }
    }

    /// Returns a collection. A missing one is empty.
    pub fn collection(&self, id: Option<CollectionId>) -> &Collection {
        static EMPTY: Collection = Collection {
            elements: SortedCells::new(),
            by_score: SortedCells::new(),
            keys: 0,
        };
        id.and_then(|id| self.collections.get(&id))
            .unwrap_or(&EMPTY)
    }

    /// Returns the keys of some slots at or after a position, including flushed ones.
    pub fn keys_of(
        &self,
        slots: &Range<u16>,
        position: u64,
    ) -> impl Iterator<Item = &Cell> + use<'_> {
        let end = first_position(slots.end);
        self.keys
            .starting_at(position.max(first_position(slots.start)))
            .take_while(move |key| key.position < end)
    }

    /// Returns all cells of some slots from a collection and position on: first the keys, and then the elements.
    pub fn cells_of(
        &self,
        slots: &Range<u16>,
        (first, position): (CollectionId, u64),
    ) -> impl Iterator<Item = (CollectionId, &Cell)> + use<'_> {
        let keys = self.keys_of(
            slots,
            if first == CollectionId::KEYS {
                position
            } else {
                u64::MAX
            },
        );

        let end = CollectionId::first_of(slots.end);
        let collections = self
            .collections
            .range(first.max(CollectionId::first_of(slots.start))..);
        let elements =
            collections
                .take_while(move |(id, _)| **id < end)
                .flat_map(move |(id, collection)| {
                    collection
                        .elements
                        .starting_at(if *id == first { position } else { 0 })
                        .map(|cell| (*id, cell))
                });

        keys.map(|key| (CollectionId::KEYS, key)).chain(elements)
    }

    pub const fn expiries(&self) -> &SortedCells {
        &self.expiries
    }

    /// Returns the elements of the collections that no key refers to.
    pub fn orphans(&self) -> impl Iterator<Item = (CollectionId, &Cell)> {
        self.orphans
            .iter()
            .flat_map(|id| self.cells(*id).iter().map(|cell| (*id, cell)))
    }

    /// Returns the slots that this region serves.
    pub fn owned(&self) -> Range<u16> {
        self.summary.slots.clone().unwrap_or(0..0)
    }

    /// Returns the number of keys that clients see.
    pub fn key_count(&self) -> usize {
        let owned = self.owned();
        if !self.has_foreign_cells() {
            self.epochs.get(&self.summary.epoch).copied().unwrap_or(0)
        } else if self.has_flushed_keys() {
            self.keys_of(&owned, 0)
                .filter(|key| self.is_current(key))
                .count()
        } else {
            let rank = |slot| self.keys.rank(|key| key.position < first_position(slot));
            rank(owned.end) - rank(owned.start)
        }
    }

    pub fn has_flushed_keys(&self) -> bool {
        self.epochs
            .keys()
            .next()
            .is_some_and(|epoch| *epoch < self.summary.epoch)
    }

    pub fn has_foreign_cells(&self) -> bool {
        self.slots.range(self.owned().end..).next().is_some()
    }

    /// Returns the size that counts against the quota.
    pub const fn bytes(&self) -> u64 {
        self.totals.bytes
    }

    /// Estimates the memory of the cells beyond [`RegionStore::bytes`].
    pub fn index_bytes(&self) -> u64 {
        let entries = (self.scored_members + self.expiries.len()) as u64;
        entries * INDEX_ENTRY_BYTES + self.collections.len() as u64 * CONTAINER_BYTES
    }

    pub const fn digest(&self) -> u64 {
        self.totals.digest
    }

    pub fn digest_of(&self, slots: Range<u16>) -> u64 {
        self.slots
            .range(slots)
            .fold(0, |sum, (_, totals)| sum.wrapping_add(totals.digest))
    }

    /// Returns the slot at which a split divides the bytes most evenly, if at least two slots have cells.
    pub fn middle_slot(&self) -> Option<u16> {
        let slots = || self.slots.range(self.owned());
        let total: u64 = slots().map(|(_, totals)| totals.bytes).sum();
        let below = slots().scan(0, |sum, (slot, it)| {
            Some((*slot, core::mem::replace(sum, *sum + it.bytes)))
        });
        below
            .skip(1)
            .min_by_key(|(_, below)| (below * 2).abs_diff(total))
            .map(|(slot, _)| slot)
    }

    /// Writes or deletes a cell, and returns the cell that was there.
    pub fn apply(&mut self, change: &CellChange) -> Option<Cell> {
        let id = change.collection;
        let cell = &change.cell;
        let cells = match id {
            CollectionId::KEYS => &mut self.keys,
            _ => &mut self.collections.entry(id).or_default().elements,
        };
        let old = if change.is_deletion {
            cells.remove(cell.position, cell.name())
        } else {
            cells.insert(cell.clone())
        };

        if let Some(old) = &old {
            self.index(id, old, Indexing::Remove);
        }
        if !change.is_deletion {
            self.index(id, cell, Indexing::Add);
        }
        if id != CollectionId::KEYS {
            self.classify(id);
        }

        old
    }

    fn index(&mut self, id: CollectionId, cell: &Cell, indexing: Indexing) {
        let slot = id.slot_of(cell);
        let totals = Totals {
            bytes: cell.cost(),
            digest: cell.digest(id),
        };
        indexing.count(&mut self.totals, totals);

        let of_slot = self.slots.entry(slot).or_default();
        indexing.count(of_slot, totals);
        if of_slot.bytes == 0 {
            self.slots.remove(&slot);
        }

        match id.kind() {
            None => self.index_key(cell, indexing),
            Some(Kind::SortedSet) => {
                let by_score = &mut self.collections.entry(id).or_default().by_score;
                self.scored_members -= by_score.len();
                indexing.sort(by_score, score_position(cell.score()), cell);
                self.scored_members += by_score.len();
            }
            Some(Kind::Hash | Kind::Set | Kind::List) => {}
        }
    }

    fn index_key(&mut self, key: &Cell, indexing: Indexing) {
        let info = key.info();
        let is_added = indexing == Indexing::Add;
        let count = self.epochs.entry(info.epoch).or_default();
        *count = if is_added { *count + 1 } else { *count - 1 };
        if *count == 0 {
            self.epochs.remove(&info.epoch);
        }
        if let Some(at) = info.expires_at {
            indexing.sort(&mut self.expiries, at.unsigned_abs(), key);
        }

        if let Some(id) = info.collection {
            let keys = &mut self.collections.entry(id).or_default().keys;
            *keys = if is_added { *keys + 1 } else { *keys - 1 };
            self.classify(id);
        }
    }

    /// Notes whether a collection is an orphan, and forgets it if it is also empty.
    fn classify(&mut self, id: CollectionId) {
        let collection = self.collection(Some(id));
        let has_key = collection.keys > 0;
        let is_empty = collection.elements.is_empty();
        if has_key || is_empty {
            self.orphans.remove(&id);
        } else {
            self.orphans.insert(id);
        }

        if !has_key && is_empty {
            self.collections.remove(&id);
        }
    }
}

/// Whether a cell enters or leaves the indexes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Indexing {
    Add,
    Remove,
}

impl Indexing {
    const fn count(self, sum: &mut Totals, Totals { bytes, digest }: Totals) {
        *sum = match self {
            Self::Add => Totals {
                bytes: sum.bytes + bytes,
                digest: sum.digest.wrapping_add(digest),
            },
            Self::Remove => Totals {
                bytes: sum.bytes - bytes,
                digest: sum.digest.wrapping_sub(digest),
            },
        };
    }

    fn sort(self, index: &mut SortedCells, position: u64, cell: &Cell) {
        match self {
            Self::Add => index.insert(cell.at(position)),
            Self::Remove => index.remove(position, cell.name()),
        };
    }
}
