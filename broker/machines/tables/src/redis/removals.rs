//! Removals whose tombstones do not fit into one batch. The leader logs such a *large removal* in three phases:
//!
//! 1. *Lists* name the removed cells, in any number of batches. They change nothing, so a new leader discards them.
//! 2. One batch holds the step's writes, and a record that *applies* the lists. The step takes effect with this batch.
//! 3. Compaction and consumers still need a tombstone for each cell. The leader *sweeps* one list at a time: it logs
//!    those tombstones together with the list's own. Last comes the tombstone of the record that applied the lists.
//!
//! Clients keep writing during the sweep, so it skips a cell that exists again. That cell's newer record already
//! replaces the removed one in a compacted log.

use super::Region;
use super::cell::{Cell, CollectionId, database_of, database_start};
use super::database::{ChangeSet, Database};
use super::leader::RegionLeader;
use super::limits::{DATABASES, REMOVAL_LIST_BYTES, SWEPT_KEY_BYTES_MAX};
use super::record::{Cause, CellChange, number};
use crate::tables::limits::ENTRY_OVERHEAD_BYTES;
use alloc::collections::BTreeMap;
use alloc::string::ToString;
use alloc::vec;
use alloc::vec::Vec;
use bytes::Bytes;
use raftline_proto::resp::request::{encode_command, split_command};

/// The unfinished large removals in a region's committed log. Every replica tracks them, so that a new leader can
/// continue the sweep.
#[derive(Debug, Default)]
pub(super) struct Removals {
    unfinished: BTreeMap<RemovalId, Removal>,
    /// The size of all lists.
    bytes: u64,
}

#[derive(Debug, Default)]
struct Removal {
    lists: BTreeMap<u64, CellList>,
    is_applied: bool,
}

/// A random number, which keeps the lists of an abandoned removal out of a later one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RemovalId(pub u64);

/// One record of a large removal. The numbers identify its lists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum RemovalStep {
    Listed(u64, CellList),
    Applied,
    Swept(u64),
    Ended,
}

/// The names of removed cells, as RESP arrays. Each array has a collection's id, the position of its key, and names.
/// For the keys themselves, the position is the start of their database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CellList(Bytes);

/// A cell in a [`CellList`].
struct ListedCell {
    key_position: u64,
    deletion: CellChange,
}

impl Removals {
    pub fn is_empty(&self) -> bool {
        self.unfinished.is_empty()
    }

    /// Returns the memory of the lists.
    pub const fn bytes(&self) -> u64 {
        self.bytes
    }

    fn note(&mut self, id: RemovalId, step: &RemovalStep) {
        let removal = self.unfinished.entry(id).or_default();
        let mut dropped = None;

        match step {
            RemovalStep::Listed(index, list) => {
                self.bytes += list.bytes();
                dropped = removal.lists.insert(*index, list.clone());
            }
            RemovalStep::Applied => removal.is_applied = true,
            RemovalStep::Swept(index) => dropped = removal.lists.remove(index),
            RemovalStep::Ended => removal.is_applied = false,
        }

        self.bytes -= dropped.as_ref().map_or(0, CellList::bytes);
        if !removal.is_applied && removal.lists.is_empty() {
            self.unfinished.remove(&id);
        }
    }
}

impl CellList {
    /// Copies a list from the log. Returns `None` if it is malformed.
    pub fn checked(encoded: &[u8]) -> Option<Self> {
        decode_list(encoded)?;
        Some(Self(Bytes::copy_from_slice(encoded)))
    }

    pub fn encoded(&self) -> &[u8] {
        &self.0
    }

    fn of(deletions: &[CellChange]) -> Self {
        let mut encoded = Vec::new();

        for run in deletions.chunk_by(|left, right| owner(left) == owner(right)) {
            let numbers = owner(&run[0]).map(|value| value.to_string());
            let mut words = vec![numbers[0].as_bytes(), numbers[1].as_bytes()];
            words.extend(run.iter().map(|deletion| deletion.cell.name()));
            encoded.extend(encode_command(&words));
        }

        encoded.shrink_to_fit();
        Self(encoded.into())
    }

    fn bytes(&self) -> u64 {
        self.0.len() as u64
    }

    fn cells(&self) -> Vec<ListedCell> {
        decode_list(&self.0).expect("lists are checked when they are loaded")
    }
}

impl Region {
    /// Handles a committed record of a large removal.
    pub(super) fn commit_removal_step(&mut self, id: RemovalId, step: &RemovalStep) {
        self.removals.note(id, step);
        if *step != RemovalStep::Applied {
            return;
        }

        for list in self.removals.unfinished[&id].lists.values() {
            for ListedCell { deletion, .. } in list.cells() {
                self.changes.push_change(&deletion);

                // The leader has deleted the cell already, and may have written it again since.
                if self.leader.is_none() {
                    drop(self.db.store.apply(&deletion));
                }
            }
        }
    }

    /// Plans the next step of a sweep, or discards one list of an abandoned removal.
    pub(super) fn sweep_removals(&mut self) {
        // Until all planned records of removals have committed, a removal that is under way looks abandoned.
        let leader = self.leader.as_ref();
        if leader.is_none_or(RegionLeader::has_planned_removal_steps) {
            return;
        }

        let Some((id, removal)) = self.removals.unfinished.first_key_value() else {
            return;
        };
        let Some((index, list)) = removal.lists.first_key_value() else {
            self.db.log_removal_step(*id, RemovalStep::Ended);
            return;
        };

        if removal.is_applied {
            for listed in list.cells() {
                log_tombstone(&mut self.db, listed);
            }
        }
        self.db.log_removal_step(*id, RemovalStep::Swept(*index));
    }
}

/// Moves the deletions of a large removal into lists. Returns the sets that log those lists, and that must be planned
/// before `set`. Any other set is left alone.
pub(super) fn extract_lists(set: &mut ChangeSet) -> Vec<ChangeSet> {
    let Some((id, summary_before)) = set.large_removal.take() else {
        return Vec::new();
    };

    let lists = divide(set.changes.extract_if(.., |change| change.is_deletion));
    set.changes.shrink_to_fit();
    set.removal_steps.push((id, RemovalStep::Applied));
    set.affects_all_keys = true;

    for inverse in &set.inverses {
        set.retained_bytes += inverse.cell.cost() + size_of::<CellChange>() as u64;
    }

    let mut sets = Vec::new();
    for (index, list) in (0..).zip(lists) {
        sets.push(ChangeSet {
            retained_bytes: list.bytes(),
            removal_steps: vec![(id, RemovalStep::Listed(index, list))],
            summary: summary_before.clone(),
            ..ChangeSet::default()
        });
    }

    sets
}

/// Divides deletions into lists of at most [`REMOVAL_LIST_BYTES`], or of one longer name.
fn divide(deletions: impl Iterator<Item = CellChange>) -> Vec<CellList> {
    let mut lists = Vec::new();
    let mut next = Vec::new();
    let mut next_cost = 0;

    for deletion in deletions {
        let cost = deletion.cell.name().len() as u64 + ENTRY_OVERHEAD_BYTES;
        if !next.is_empty() && next_cost + cost > REMOVAL_LIST_BYTES {
            lists.push(CellList::of(&next));
            next.clear();
            next_cost = 0;
        }

        next.push(deletion);
        next_cost += cost;
    }

    if !next.is_empty() {
        lists.push(CellList::of(&next));
    }
    lists
}

/// Returns the two numbers that precede a cell's name in a list.
fn owner(deletion: &CellChange) -> [u64; 2] {
    let key_position = if deletion.collection == CollectionId::KEYS {
        database_start(deletion.cell.database())
    } else {
        deletion.key().map_or(0, |key| key.position)
    };

    [deletion.collection.0, key_position]
}

fn decode_list(mut encoded: &[u8]) -> Option<Vec<ListedCell>> {
    let mut cells = Vec::new();
    let mut words = Vec::new();

    while !encoded.is_empty() {
        encoded = split_command(encoded, &mut words)?;
        let [collection, key_position, names @ ..] = &words[..] else {
            return None;
        };

        let collection = CollectionId(number(collection)?);
        let key_position = number(key_position)?;
        if key_position >= database_start(DATABASES) {
            return None;
        }

        for name in names {
            let mut cell = Cell::checked(collection, name, None)?;
            if collection == CollectionId::KEYS {
                cell = cell.in_database(database_of(key_position));
            }

            cells.push(ListedCell {
                key_position,
                deletion: CellChange::deletion(collection, cell, Cause::Garbage),
            });
        }
    }

    Some(cells)
}

/// Logs the tombstone of a listed cell, unless the cell exists again. Where that is still true, the record tells
/// consumers what it would have told them at the time of the removal.
fn log_tombstone(db: &mut Database, listed: ListedCell) {
    let mut deletion = listed.deletion;
    let id = deletion.collection;
    let cell = &deletion.cell;
    if db.store.cells(id).get(cell.position, cell.name()).is_some() {
        return;
    }

    if !db.store.owned().contains(&id.slot_of(cell)) {
        deletion.cause = Cause::Split;
    } else if id == CollectionId::KEYS {
        deletion.cause = Cause::Key;
    } else if let Some(key) = db.store.key_at(listed.key_position)
        && key.info().collection == Some(id)
        && key.name().len() <= SWEPT_KEY_BYTES_MAX
    {
        deletion.cause = Cause::ElementOf(key.clone());
    }

    db.change(deletion);
}
