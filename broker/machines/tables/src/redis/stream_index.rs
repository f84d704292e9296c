//! The ordered view of a stream, which is derived from its cells.
//!
//! The cells themselves are stored by the hash of their names, like a hash's fields. Splits and compacted logs deliver
//! them in any order, and a salvaged log can lack any of them. Every set of cells therefore makes a valid index.

use super::cell::Cell;
use super::stream_cells::{
    Delivery, EntryId, GroupNumber, GroupState, StreamPart, StreamState, decimal,
};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::Bound::{Excluded, Included, Unbounded};
use raftline_proto::resp::signed;

/// The entries and consumer groups of one stream.
#[derive(Debug)]
pub(super) struct StreamIndex {
    state: StreamState,
    entries: BTreeMap<EntryId, Cell>,
    /// The number of `entries` through the state's `trimmed_through`.
    trimmed: usize,
    groups: BTreeMap<Vec<u8>, GroupState>,
    contents: BTreeMap<GroupNumber, GroupContent>,
    /// The `contents` that no group refers to.
    destroyed: BTreeSet<GroupNumber>,
}

/// The consumers and pending entries of a group.
#[derive(Debug, Default)]
pub(super) struct GroupContent {
    pub pending: BTreeMap<EntryId, Cell>,
    pub consumers: BTreeMap<Vec<u8>, StreamConsumer>,
    /// The number of groups that refer to this content. It can exceed 1 while a compacted log is loaded.
    groups: u32,
}

/// A consumer, which exists while it has a cell or a pending entry.
#[derive(Debug, Default)]
pub(super) struct StreamConsumer {
    pub pending: BTreeSet<EntryId>,
    cell: Option<Cell>,
}

impl StreamIndex {
    pub const fn new() -> Self {
        Self {
            state: StreamState::NEW,
            entries: BTreeMap::new(),
            trimmed: 0,
            groups: BTreeMap::new(),
            contents: BTreeMap::new(),
            destroyed: BTreeSet::new(),
        }
    }

    /// Estimates the memory that the index needs for a cell.
    pub fn bytes_for(cell: &Cell) -> u64 {
        match StreamPart::parse(cell.name()) {
            Some(StreamPart::Entry(_)) => 80,
            Some(StreamPart::Pending(..)) => 120,
            Some(StreamPart::Consumer(_, name)) => 350 + name.len() as u64,
            Some(StreamPart::Group(name)) => 2700 + name.len() as u64,
            Some(StreamPart::State) | None => 650,
        }
    }

    /// Returns the counters. They cover all entries even if a salvaged log has lost the state's cell.
    pub fn state(&self) -> StreamState {
        let top = self
            .entries
            .keys()
            .next_back()
            .copied()
            .unwrap_or(EntryId::ZERO);
        StreamState {
            last_id: self.state.last_id.max(top),
            entries_added: self.state.entries_added.max(signed(self.len())),
            ..self.state
        }
    }

    pub fn len(&self) -> usize {
        self.entries.len() - self.trimmed
    }

    pub fn entry(&self, id: EntryId) -> Option<&Cell> {
        self.entries
            .get(&id)
            .filter(|_| id > self.state.trimmed_through)
    }

    /// Returns the entries after one id and through another.
    pub fn between(
        &self,
        after: EntryId,
        through: EntryId,
    ) -> impl DoubleEndedIterator<Item = (EntryId, &Cell)> {
        let after = after.max(self.state.trimmed_through);
        self.entries
            .range((Excluded(after), Included(through.max(after))))
            .map(|(id, cell)| (*id, cell))
    }

    pub fn entries(&self) -> impl DoubleEndedIterator<Item = (EntryId, &Cell)> {
        self.between(EntryId::ZERO, EntryId::MAX)
    }

    /// Returns the id of the first entry, or 0-0 if there is none.
    pub fn first_id(&self) -> EntryId {
        self.entries().next().map_or(EntryId::ZERO, |(id, _)| id)
    }

    /// Returns the highest id above `after` that has a cell, even if the entry was trimmed.
    pub fn last_stored_after(&self, after: EntryId) -> Option<EntryId> {
        self.entries
            .range((Excluded(after), Unbounded))
            .next_back()
            .map(|(id, _)| *id)
    }

    pub const fn groups(&self) -> &BTreeMap<Vec<u8>, GroupState> {
        &self.groups
    }

    /// Returns the content of a group, which must exist.
    pub fn content(&self, group: &GroupState) -> &GroupContent {
        &self.contents[&group.number]
    }

    /// Returns a number that no cell uses.
    pub fn unused_group_number(&self) -> GroupNumber {
        GroupNumber(
            self.contents
                .keys()
                .next_back()
                .map_or(1, |last| last.0 + 1),
        )
    }

    /// Returns the number of entries that a group has yet to read, unless deletions have made it unknown.
    pub fn lag(&self, group: &GroupState) -> Option<i64> {
        let added = self.state().entries_added;
        let counted = group
            .entries_read
            .filter(|_| added > 0 && !self.has_gap_from(group.last_delivered));
        Some(added - counted.or_else(|| self.added_through(group.last_delivered))?)
    }

    /// Moves a group's position to its next entry.
    pub fn advance(&self, group: &mut GroupState, id: EntryId) {
        let previous = group.last_delivered;
        let is_contiguous = previous >= self.first_id() && !self.has_gap_from(previous);

        group.last_delivered = id;
        group.entries_read = match group.entries_read {
            Some(count) if is_contiguous => Some(count.saturating_add(1)),
            _ => self.added_through(id),
        };
    }

    pub fn has_garbage(&self) -> bool {
        self.trimmed > 0 || !self.destroyed.is_empty()
    }

    /// Returns the cells of trimmed entries and of destroyed groups.
    pub fn garbage(&self) -> impl Iterator<Item = &Cell> {
        let of_groups = self.destroyed.iter().flat_map(|number| {
            let content = &self.contents[number];
            let consumers = content
                .consumers
                .values()
                .filter_map(|consumer| consumer.cell.as_ref());
            content.pending.values().chain(consumers)
        });
        self.entries.values().take(self.trimmed).chain(of_groups)
    }

    /// Notes that the cell with this name was written, or was deleted if `cell` is `None`.
    pub fn update(&mut self, name: &[u8], cell: Option<&Cell>) {
        let payload = cell.map(Cell::payload);
        match StreamPart::parse(name) {
            Some(StreamPart::State) => self.set_state(
                payload
                    .and_then(StreamState::decode)
                    .unwrap_or(StreamState::NEW),
            ),
            Some(StreamPart::Entry(id)) => {
                let old = replace(&mut self.entries, id, cell.cloned());
                if id <= self.state.trimmed_through {
                    self.trimmed += usize::from(cell.is_some());
                    self.trimmed -= usize::from(old.is_some());
                }
            }
            Some(StreamPart::Group(name)) => {
                let group = payload.and_then(GroupState::decode);
                if let Some(new) = group {
                    self.edit_content(new.number, |content| content.groups += 1);
                }
                if let Some(old) = replace(&mut self.groups, name.to_vec(), group) {
                    self.edit_content(old.number, |content| content.groups -= 1);
                }
            }
            Some(StreamPart::Consumer(group, name)) => self.edit_content(group, |content| {
                content.edit_consumer(name, |consumer| consumer.cell = cell.cloned());
            }),
            Some(StreamPart::Pending(group, id)) => {
                self.edit_content(group, |content| content.set_pending(id, cell))
            }
            None => {}
        }
    }

    fn set_state(&mut self, state: StreamState) {
        let old = self.state.trimmed_through;
        let new = state.trimmed_through;
        let crossed = self
            .entries
            .range((Excluded(old.min(new)), Included(old.max(new))))
            .count();

        if new > old {
            self.trimmed += crossed;
        } else {
            self.trimmed -= crossed;
        }
        self.state = state;
    }

    fn edit_content(&mut self, number: GroupNumber, edit: impl FnOnce(&mut GroupContent)) {
        let content = self.contents.entry(number).or_default();
        edit(content);

        if content.groups > 0 {
            self.destroyed.remove(&number);
        } else if content.consumers.is_empty() {
            self.destroyed.remove(&number);
            self.contents.remove(&number);
        } else {
            self.destroyed.insert(number);
        }
    }

    /// Returns whether `XDEL` may have left a gap at or after an id.
    fn has_gap_from(&self, id: EntryId) -> bool {
        self.len() > 0 && self.state.deleted_max != EntryId::ZERO && self.state.deleted_max >= id
    }

    /// Returns the number of entries ever added through an id. It is known only at the two ends of the stream.
    fn added_through(&self, id: EntryId) -> Option<i64> {
        let state = self.state();
        if state.entries_added == 0
            || id == state.last_id
            || (self.len() == 0 && id < state.last_id)
        {
            return Some(state.entries_added);
        }

        if id != EntryId::ZERO && id < state.deleted_max {
            return None;
        }

        let first = self.first_id();
        let removed = state.entries_added - signed(self.len());
        (id <= first && state.deleted_max < first).then(|| removed + i64::from(id == first))
    }
}

impl GroupContent {
    fn set_pending(&mut self, id: EntryId, cell: Option<&Cell>) {
        if let Some(old) = replace(&mut self.pending, id, cell.cloned()) {
            self.edit_consumer(Delivery::of(&old).consumer, |consumer| {
                consumer.pending.remove(&id);
            });
        }
        if let Some(new) = cell {
            self.edit_consumer(Delivery::of(new).consumer, |consumer| {
                consumer.pending.insert(id);
            });
        }
    }

    fn edit_consumer(&mut self, name: &[u8], edit: impl FnOnce(&mut StreamConsumer)) {
        let consumer = self.consumers.entry(name.to_vec()).or_default();
        edit(consumer);
        if consumer.cell.is_none() && consumer.pending.is_empty() {
            self.consumers.remove(name);
        }
    }
}

impl StreamConsumer {
    /// Returns the time of the last logged contact, in milliseconds since 1970.
    pub fn seen_at(&self) -> Option<i64> {
        decimal(self.cell.as_ref()?.payload())
    }
}

/// Inserts or removes a value, and returns the old one.
fn replace<K: Ord, V>(map: &mut BTreeMap<K, V>, key: K, value: Option<V>) -> Option<V> {
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    }
}
