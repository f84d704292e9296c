//! Tracks the leader's uncommitted changes, and holds each answer back until the changes that it shows have committed.

use super::database::{ChangeSet, Database};
use super::record::{CellChange, RegionRecord, RegionSummary, RegionUpdate};
use super::slot_traffic::SlotTraffic;
use super::{RegionAnswer, RegionOutputs};
use crate::tables::TableError;
use crate::tables::limits::{HELD_ANSWERS_MAX, PLANNED_BYTES_MAX};
use alloc::collections::VecDeque;
use alloc::vec;
use alloc::vec::Vec;
use raftline_machines::machine::{Abort, Output};
use raftline_proto::time::Monotonic;
use raftline_shard::types::RequestId;

/// The state that only a region's leader keeps. Planned change sets are numbered from 1.
#[derive(Debug)]
pub(super) struct RegionLeader {
    /// When to delete expired keys and garbage next.
    pub upkeep_at: Option<Monotonic>,
    /// The position at which the search for flushed keys continues.
    pub flush_cursor: u64,
    /// The time of the last page of a split's copy, and the sequence number up to which it had the changes.
    pub exported: Option<(Monotonic, u64)>,
    pub traffic: SlotTraffic,
    committed: RegionSummary,
    /// The number of the last change set that has committed or was dropped.
    settled: u64,
    planned: VecDeque<PlannedSet>,
    planned_bytes: u64,
    /// The sum of the planned sets' [`ChangeSet::retained_bytes`].
    retained_bytes: u64,
    held_answers: usize,
    /// For each hash of a key, the last change set that affects such a key. A read of other keys need not wait for it.
    last_changes: Vec<u64>,
    /// The last change set that affects all keys.
    last_global_change: u64,
    /// The last change set with a record of a large removal.
    last_removal_step: u64,
    /// The last change set that the current request has seen.
    seen: u64,
}

#[derive(Debug)]
struct PlannedSet {
    inverses: Vec<CellChange>,
    cost: u64,
    retained_bytes: u64,
    /// The answers to send when the set commits.
    held: Vec<(RequestId, RegionAnswer, Proof)>,
}

/// The evidence that this replica was still the leader when it executed a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Proof {
    /// The request changed something, and only the current leader can commit.
    OwnCommit,
    /// A majority confirmed the replica's state before the request was executed.
    Confirmed,
    /// The request is a write that changed nothing. A majority must confirm the leader before it is answered.
    Missing,
}

impl RegionLeader {
    pub fn new(committed: RegionSummary) -> Self {
        Self {
            upkeep_at: None,
            flush_cursor: 0,
            exported: None,
            traffic: SlotTraffic::default(),
            committed,
            settled: 0,
            planned: VecDeque::new(),
            planned_bytes: 0,
            retained_bytes: 0,
            held_answers: 0,
            last_changes: vec![0; KEY_HASHES],
            last_global_change: 0,
            last_removal_step: 0,
            seen: 0,
        }
    }

    pub const fn committed(&self) -> &RegionSummary {
        &self.committed
    }

    pub const fn planned_bytes(&self) -> u64 {
        self.planned_bytes
    }

    pub const fn retained_bytes(&self) -> u64 {
        self.retained_bytes
    }

    pub const fn has_planned_removal_steps(&self) -> bool {
        self.last_removal_step > self.settled
    }

    pub const fn is_overloaded(&self) -> bool {
        self.held_answers >= HELD_ANSWERS_MAX || self.planned_bytes >= PLANNED_BYTES_MAX
    }

    /// Notes that the current request reads the key at a position, or all keys for `None`.
    pub fn note_read(&mut self, position: Option<u64>) {
        let last_change = position.map_or(self.last_planned(), |position| {
            self.last_changes[key_hash(position)]
        });
        self.seen = self.seen.max(last_change).max(self.last_global_change);
    }

    /// Registers a change set, and returns its records.
    pub fn plan(&mut self, set: ChangeSet) -> Vec<RegionRecord> {
        let ChangeSet {
            changes,
            inverses,
            cost,
            summary,
            affects_all_keys,
            removal_steps,
            retained_bytes,
            ..
        } = set;

        self.planned.push_back(PlannedSet {
            inverses,
            cost,
            retained_bytes,
            held: Vec::new(),
        });
        self.planned_bytes += cost;
        self.retained_bytes += retained_bytes;

        let number = self.last_planned();
        for key in changes.iter().filter_map(CellChange::key) {
            self.last_changes[key_hash(key.position)] = number;
        }
        if affects_all_keys {
            self.last_global_change = number;
        }
        if !removal_steps.is_empty() {
            self.last_removal_step = number;
        }

        let removal_updates = removal_steps
            .into_iter()
            .map(|(id, step)| RegionUpdate::Removal(id, step));
        changes
            .into_iter()
            .map(RegionUpdate::Change)
            .chain(removal_updates)
            .chain([RegionUpdate::Summary(summary)])
            .map(RegionRecord)
            .collect()
    }

    /// Sends the current request's answer, at once or after the commit that it depends on.
    pub fn respond(
        &mut self,
        request: RequestId,
        answer: RegionAnswer,
        proof: Proof,
        outputs: &mut RegionOutputs,
    ) {
        let seen = core::mem::take(&mut self.seen);
        let awaited = if proof == Proof::Confirmed {
            seen
        } else {
            self.last_planned()
        };
        let index = awaited
            .checked_sub(self.settled + 1)
            .and_then(|index| usize::try_from(index).ok());

        match index.and_then(|index| self.planned.get_mut(index)) {
            Some(set) => {
                set.held.push((request, answer, proof));
                self.held_answers += 1;
            }
            None => outputs.push(response((request, answer, proof))),
        }
    }

    /// Completes the oldest change set.
    pub fn commit(&mut self, summary: &RegionSummary, outputs: &mut RegionOutputs) {
        let Some(set) = self.planned.pop_front() else {
            return;
        };
        self.committed.clone_from(summary);
        self.settled += 1;
        self.planned_bytes -= set.cost;
        self.retained_bytes -= set.retained_bytes;
        self.held_answers -= set.held.len();
        outputs.extend(set.held.into_iter().map(response));
    }

    /// Undoes all planned changes, and fails the requests that wait for them.
    pub fn abort(&mut self, abort: Abort, db: &mut Database, outputs: &mut RegionOutputs) {
        self.settled = self.last_planned();
        self.planned_bytes = 0;
        self.retained_bytes = 0;
        self.held_answers = 0;

        for PlannedSet { inverses, held, .. } in self.planned.drain(..).rev() {
            for inverse in inverses.iter().rev() {
                drop(db.store.apply(inverse));
            }

            outputs.extend(held.into_iter().map(|(request, _, proof)| {
                let error = match (abort, proof) {
                    (Abort::Unknown, Proof::OwnCommit) => TableError::OutcomeUnknown,
                    (Abort::DiskFull, Proof::OwnCommit) => TableError::DiskFull,
                    _ => TableError::Unavailable,
                };
                Output::Respond {
                    request,
                    answer: Err(error),
                }
            }));
        }

        db.set_summary(self.committed.clone());
        db.watches.touch_all();
    }

    /// Returns the number of the last change set that has committed or was dropped.
    pub const fn settled(&self) -> u64 {
        self.settled
    }

    pub fn last_planned(&self) -> u64 {
        self.settled + self.planned.len() as u64
    }
}

fn response(
    (request, answer, proof): (RequestId, RegionAnswer, Proof),
) -> Output<RegionAnswer, RegionRecord> {
    match proof {
        Proof::OwnCommit | Proof::Confirmed => Output::Respond { request, answer },
        Proof::Missing => Output::RespondIfLeader { request, answer },
    }
}

fn key_hash(position: u64) -> usize {
    usize::try_from(position % KEY_HASHES as u64).unwrap_or(0)
}

const KEY_HASHES: usize = 4096;
