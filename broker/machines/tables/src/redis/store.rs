//! A region's cells in memory, with the indexes and totals that are derived from them.

use super::cell::{
    Cell, CollectionId, Kind, database_start, element_position, first_position, key_position,
    score_position,
};
use super::expiries::Expiries;
use super::limits::DATABASES;
use super::record::{CellChange, RegionSummary};
use super::sorted_cells::SortedCells;
use super::stream_index::StreamIndex;
use crate::tables::limits::{CONTAINER_BYTES, INDEX_ENTRY_BYTES};
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::Range;

/// All cells of a region. Besides the data that clients see, it holds garbage until the leader has deleted it: flushed
/// keys, elements without a key (*orphans*), and the cells of slots that another region now owns (*foreign* cells).
#[derive(Debug, Default)]
pub(super) struct RegionStore {
    pub summary: RegionSummary,
    keys: SortedCells,
    /// The database in which names are looked up.
    selected: u8,
    expiries: Expiries,
    collections: BTreeMap<CollectionId, Collection>,
    orphans: BTreeSet<CollectionId>,
    /// The streams that hold trimmed entries, or the cells of destroyed groups.
    streams_with_garbage: BTreeSet<CollectionId>,
    /// The number of keys in each database and epoch that has any.
    epochs: BTreeMap<(u8, u64), KeyCounts>,
    /// The totals of each slot that has cells.
    slots: BTreeMap<u16, Totals>,
    totals: Totals,
    /// The number of members in all sorted sets.
    scored_members: usize,
    /// The estimated memory of all streams' indexes.
    stream_index_bytes: u64,
}

/// The elements of a hash, set, sorted set, list or stream.
#[derive(Debug, Default)]
pub(super) struct Collection {
    pub elements: SortedCells,
    /// The members of a sorted set, by score and name.
    pub by_score: SortedCells,
    stream: Option<Box<StreamIndex>>,
    /// The number of keys that refer to the collection. It can exceed 1 while a compacted log is loaded.
    keys: u32,
}

#[derive(Clone, Copy, Debug, Default)]
struct Totals {
    bytes: u64,
    /// The sum of the cells' hashes.
    digest: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct KeyCounts {
    all: usize,
    expiring: usize,
}

impl Collection {
    /// Returns the index of a stream. It is empty for other collections.
    pub fn stream(&self) -> &StreamIndex {
        static EMPTY: StreamIndex = StreamIndex::new();
        self.stream.as_deref().unwrap_or(&EMPTY)
    }

    /// Looks up a hash's field, or the member of a set or sorted set.
    pub fn get(&self, name: &[u8]) -> Option<&Cell> {
        self.elements.get(element_position(name), name)
    }

    pub const fn len(&self) -> usize {
        self.elements.len()
    }
}

impl RegionStore {
    /// Chooses the database, below [`DATABASES`], for all operations that take a key's name.
    pub fn select(&mut self, database: u8) {
        assert!(database < DATABASES, "callers check the database's number");
        self.selected = database;
    }

    pub const fn selected(&self) -> u8 {
        self.selected
    }

    /// Returns the epoch of the selected database.
    pub fn epoch(&self) -> u64 {
        self.summary.epoch_of(self.selected)
    }

    /// Returns a key's position in the selected database.
    pub fn position_of(&self, name: &[u8]) -> u64 {
        database_start(self.selected) | key_position(name)
    }

    /// Returns a key's cell, unless it was flushed.
    pub fn key(&self, name: &[u8]) -> Option<&Cell> {
        self.key_in(self.selected, name)
    }

    /// Does the same as [`RegionStore::key`] in any database.
    pub fn key_in(&self, database: u8, name: &[u8]) -> Option<&Cell> {
        self.keys
            .get(database_start(database) | key_position(name), name)
            .filter(|key| self.is_current(key))
    }

    /// Returns a key of any database by its position, unless it was flushed.
    pub fn key_at(&self, position: u64) -> Option<&Cell> {
        self.keys
            .starting_at(position)
            .take_while(|key| key.position == position)
            .find(|key| self.is_current(key))
    }

    /// Returns whether a key was written after the last flush of its database.
    pub fn is_current(&self, key: &Cell) -> bool {
        key.info().epoch == self.summary.epoch_of(key.database())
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
            stream: None,
            keys: 0,
        };
        id.and_then(|id| self.collections.get(&id))
            .unwrap_or(&EMPTY)
    }

    /// Returns the selected database's keys in some slots from a SCAN cursor on, including flushed ones.
    pub fn keys_of(
        &self,
        slots: &Range<u16>,
        cursor: u64,
    ) -> impl Iterator<Item = &Cell> + use<'_> {
        let position = cursor.saturating_add(database_start(self.selected));
        self.keys_in(self.selected, slots, position)
    }

    /// Returns all databases' keys in some slots from a position on, including flushed ones.
    pub fn all_keys_of(
        &self,
        slots: &Range<u16>,
        position: u64,
    ) -> impl Iterator<Item = &Cell> + use<'_> {
        let slots = slots.clone();
        (0..DATABASES).flat_map(move |database| self.keys_in(database, &slots, position))
    }

    /// Returns the ranks of a database's keys in the owned slots, including flushed ones.
    pub fn key_ranks(&self, database: u8) -> Range<usize> {
        let owned = self.owned();
        let rank = |slot| {
            let position = database_start(database) + first_position(slot);
            self.keys.rank(|key| key.position < position)
        };
        rank(owned.start)..rank(owned.end)
    }

    /// Returns all cells of some slots from a collection and position on: first the keys, and then the elements.
    pub fn cells_of(
        &self,
        slots: &Range<u16>,
        (first, position): (CollectionId, u64),
    ) -> impl Iterator<Item = (CollectionId, &Cell)> + use<'_> {
        let keys = self.all_keys_of(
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

    pub const fn expiries(&self) -> &Expiries {
        &self.expiries
    }

    /// Returns the elements of the collections that no key refers to, and the garbage in streams.
    pub fn orphans(&self) -> impl Iterator<Item = (CollectionId, &Cell)> {
        let in_streams = self.streams_with_garbage.iter().flat_map(|id| {
            let stream = self.collection(Some(*id)).stream();
            stream.garbage().map(|cell| (*id, cell))
        });

        self.orphans
            .iter()
            .flat_map(|id| self.cells(*id).iter().map(|cell| (*id, cell)))
            .chain(in_streams)
    }

    /// Returns the slots that this region serves.
    pub fn owned(&self) -> Range<u16> {
        self.summary.slots.clone().unwrap_or(0..0)
    }

    /// Returns the number of keys that clients see in the selected database.
    pub fn key_count(&self) -> usize {
        self.key_count_in(self.selected)
    }

    /// Returns the number, the keys and the expiring keys of each database that is not empty.
    pub fn database_sizes(&self) -> Vec<(u8, usize, usize)> {
        let size = |database| {
            let keys = self.key_count_in(database);
            (keys > 0).then(|| (database, keys, self.counts(database).expiring.min(keys)))
        };
        (0..DATABASES).filter_map(size).collect()
    }

    /// Starts a new epoch in a database, which hides its keys. An empty database is left alone, so that a table that
    /// uses only database 0 logs nothing about the others.
    pub fn flush(&mut self, database: u8) {
        if self.key_count_in(database) > 0 {
            let epoch = self.summary.epoch_of(database) + 1;
            self.summary.raise_epoch(database, epoch);
        }
    }

    pub fn has_flushed_keys(&self) -> bool {
        self.epochs
            .keys()
            .any(|(database, epoch)| *epoch < self.summary.epoch_of(*database))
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
        entries * INDEX_ENTRY_BYTES
            + self.collections.len() as u64 * CONTAINER_BYTES
            + self.stream_index_bytes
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
            if id.kind() == Some(Kind::Stream) {
                let collection = self.collections.entry(id).or_default();
                let stream = collection
                    .stream
                    .get_or_insert_with(|| Box::new(StreamIndex::new()));
                stream.update(cell.name(), (!change.is_deletion).then_some(cell));
            }
            self.classify(id);
        }

        old
    }

    fn keys_in(
        &self,
        database: u8,
        slots: &Range<u16>,
        position: u64,
    ) -> impl Iterator<Item = &Cell> + use<'_> {
        let start = database_start(database) + first_position(slots.start);
        let end = database_start(database) + first_position(slots.end);
        self.keys
            .starting_at(position.max(start))
            .take_while(move |key| key.position < end)
    }

    fn counts(&self, database: u8) -> KeyCounts {
        let epoch = self.summary.epoch_of(database);
        self.epochs
            .get(&(database, epoch))
            .copied()
            .unwrap_or_default()
    }

    fn key_count_in(&self, database: u8) -> usize {
        let stored = self.counts(database).all;
        if stored == 0 || !self.has_foreign_cells() {
            stored
        } else if self.has_flushed_keys() {
            self.keys_in(database, &self.owned(), 0)
                .filter(|key| self.is_current(key))
                .count()
        } else {
            self.key_ranks(database).len()
        }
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
            Some(Kind::Stream) => match indexing {
                Indexing::Add => self.stream_index_bytes += StreamIndex::bytes_for(cell),
                Indexing::Remove => self.stream_index_bytes -= StreamIndex::bytes_for(cell),
            },
            Some(Kind::Hash | Kind::Set | Kind::List) => {}
        }
    }

    fn index_key(&mut self, key: &Cell, indexing: Indexing) {
        let info = key.info();
        let is_added = indexing == Indexing::Add;
        let adjusted = |count: usize| if is_added { count + 1 } else { count - 1 };
        let epoch = (key.database(), info.epoch);

        let counts = self.epochs.entry(epoch).or_default();
        counts.all = adjusted(counts.all);
        if let Some(at) = info.expires_at {
            counts.expiring = adjusted(counts.expiring);
            indexing.sort(self.expiries.of(key.database()), at.unsigned_abs(), key);
        }
        if counts.all == 0 {
            self.epochs.remove(&epoch);
        }

        if let Some(id) = info.collection {
            let keys = &mut self.collections.entry(id).or_default().keys;
            *keys = if is_added { *keys + 1 } else { *keys - 1 };
            self.classify(id);
        }
    }

    /// Notes whether a collection is an orphan or holds garbage, and forgets an empty orphan.
    fn classify(&mut self, id: CollectionId) {
        let collection = self.collection(Some(id));
        let has_key = collection.keys > 0;
        let is_empty = collection.elements.is_empty();
        if has_key && collection.stream().has_garbage() {
            self.streams_with_garbage.insert(id);
        } else {
            self.streams_with_garbage.remove(&id);
        }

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
