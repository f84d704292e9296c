//! The changes that a leader makes by itself: deleting expired keys and garbage, and sweeping large removals, in
//! small steps.

use super::Region;
use super::cell::{Cell, CollectionId};
use super::limits::{REQUEST_OUTPUT_BYTES, UPKEEP_CELLS_MAX, UPKEEP_PAUSE, UPKEEP_RETRY};
use super::record::{Cause, CellChange};
use alloc::vec::Vec;
use core::time::Duration;
use raftline_proto::resp::slots::SLOTS;
use raftline_proto::time::Now;

/// The kind of deletions that a region's state allows.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cleanup {
    /// A split needs the cells as they are, or the metadata is out of date.
    Paused,
    /// The region holds a split's abandoned copy, or cells that a completed split has copied.
    ForeignCells,
    Regular,
}

impl Region {
    pub(super) fn run_upkeep(&mut self) {
        let Some(leader) = &mut self.leader else {
            return;
        };

        leader.upkeep_at = None;

        // Clients' writes have priority.
        let is_busy = leader.planned_bytes() > REQUEST_OUTPUT_BYTES as u64;
        self.follow_metadata();

        match self.cleanup() {
            Cleanup::ForeignCells if !is_busy => {
                let store = &self.db.store;
                let foreign = store.cells_of(&(store.owned().end..SLOTS), (CollectionId::KEYS, 0));
                let deletions = deletions(foreign, &Cause::Split);
                self.delete_some(deletions);
            }
            Cleanup::Regular if !is_busy => {
                // The sweep comes first, because only the other steps stop when the batch is full.
                self.sweep_removals();
                self.expire(self.expired_keys().cloned().collect());
                self.delete_flushed_keys();
                self.delete_some(deletions(self.db.store.orphans(), &Cause::Garbage));
            }
            Cleanup::Paused | Cleanup::ForeignCells | Cleanup::Regular => {}
        }
    }

    /// Sets the time of the next upkeep, unless an earlier one is set.
    pub(super) fn schedule_upkeep(&mut self, now: Now) {
        let store = &self.db.store;
        let until_expiry = |key: &Cell| {
            Duration::from_millis(key.position.saturating_sub(now.wall.get().unsigned_abs()))
        };
        let wait = match self.cleanup() {
            _ if self.awaits_repair() => Some(UPKEEP_PAUSE),
            Cleanup::Paused => None,
            Cleanup::ForeignCells => Some(UPKEEP_PAUSE),
            Cleanup::Regular if !self.removals.is_empty() => Some(UPKEEP_PAUSE),
            Cleanup::Regular if store.has_flushed_keys() || store.orphans().next().is_some() => {
                Some(UPKEEP_PAUSE)
            }
            Cleanup::Regular => store.expiries().first().map(until_expiry),
        };

        if let Some((leader, wait)) = self.leader.as_mut().zip(wait) {
            let at = now.monotonic + wait.clamp(UPKEEP_PAUSE, UPKEEP_RETRY);
            leader.upkeep_at = Some(leader.upkeep_at.map_or(at, |earlier| earlier.min(at)));
        }
    }

    pub(super) fn has_expired(&self, key: &Cell) -> bool {
        key.info().expires_at.is_some_and(|at| at <= self.db.now)
    }

    pub(super) fn has_expired_keys(&self) -> bool {
        self.db
            .store
            .expiries()
            .first()
            .is_some_and(|key| self.has_expired(key))
    }

    /// Returns the first of this region's keys that have expired.
    pub(super) fn expired_keys(&self) -> impl Iterator<Item = &Cell> {
        let store = &self.db.store;
        let due = store.expiries().due(self.db.now).take(UPKEEP_CELLS_MAX);
        due.filter_map(|(database, name)| store.key_in(database, name))
            .filter(|key| store.owned().contains(&CollectionId::KEYS.slot_of(key)))
    }

    /// Deletes expired keys. Returns false if some must wait for the next batch.
    pub(super) fn expire(&mut self, keys: Vec<Cell>) -> bool {
        if keys.is_empty() {
            return true;
        }

        let savepoint = self.db.savepoint();
        let deletions = keys
            .into_iter()
            .map(|key| CellChange::deletion(CollectionId::KEYS, key, Cause::Expiry));
        let is_complete = self.delete_some(deletions.collect());

        self.db.notify_watches(&savepoint);

        // A very long key leaves no space in the batch for a command.
        is_complete && self.db.pending_cost() < 2 * REQUEST_OUTPUT_BYTES as u64
    }

    fn cleanup(&self) -> Cleanup {
        let store = &self.db.store;
        let summary = &self.db.store.summary;
        let is_abandoned = summary.slots.is_none() && summary.cursor.is_none();
        let is_settled = summary.slots.is_some() && summary.slots == self.routed;
        match store.has_foreign_cells() {
            _ if self.awaits_repair() => Cleanup::Paused,
            true if is_settled || is_abandoned => Cleanup::ForeignCells,
            false if is_settled => Cleanup::Regular,
            _ => Cleanup::Paused,
        }
    }

    fn delete_flushed_keys(&mut self) {
        let (Some(leader), store) = (&mut self.leader, &self.db.store) else {
            return;
        };
        if !store.has_flushed_keys() {
            return;
        }

        let mut keys = store
            .cells(CollectionId::KEYS)
            .starting_at(leader.flush_cursor);
        let flushed = keys
            .by_ref()
            .take(UPKEEP_CELLS_MAX)
            .filter(|key| !store.is_current(key));
        let deletions = deletions(
            flushed.map(|key| (CollectionId::KEYS, key)),
            &Cause::Garbage,
        );

        leader.flush_cursor = keys
            .next()
            .map_or(0, |next| next.position.max(leader.flush_cursor + 1));
        drop(keys);
        self.delete_some(deletions);
    }

    /// Applies deletions until the batch is full. Returns true if all were applied.
    pub(super) fn delete_some(&mut self, deletions: Vec<CellChange>) -> bool {
        deletions.into_iter().all(|deletion| {
            let has_space = self.db.pending_cost() < REQUEST_OUTPUT_BYTES as u64;
            if has_space {
                self.db.change(deletion);
            }
            has_space
        })
    }
}

fn deletions<'a>(
    cells: impl Iterator<Item = (CollectionId, &'a Cell)>,
    cause: &Cause,
) -> Vec<CellChange> {
    cells
        .take(UPKEEP_CELLS_MAX)
        .map(|(id, cell)| CellChange::deletion(id, cell.clone(), cause.clone()))
        .collect()
}
