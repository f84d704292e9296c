//! Tracks the last batches of idempotent producers (KIP-98, KIP-360), to recognise retries and reject sequence gaps.
//!
//! The state is a function of the log. Every replica *folds* committed batches in log order, and does so again after a
//! restart. Uncommitted batches are kept separately, and are dropped by a truncation.
//!
//! Retention, deletion and compaction remove batches, so the leader first writes a *snapshot* of the producer state
//! into the log ([`raftline_proto::command::Command::Producers`], docs/decisions/0008). A committed snapshot *replaces*
//! the state. That changes nothing on a replica that folded the whole log, and corrects one that restarted with batches
//! missing. An uncommitted snapshot is also used to check batches, together with the entries after it, so that a new
//! leader decides correctly before it knows the commit index:
//!
//! 1. A command at index 101 compacts the log through 90, with a snapshot at 100. This removes a producer's last batch
//!    (sequence 215, index 80), but not its batch with sequence 213.
//! 2. A replica restarts with commit index 95. Its folded state expects sequence 214.
//! 3. It is elected, and receives sequence 216 before its first entry commits. The snapshot shows that 216 is next.
//!
//! A retry is recognised if it is one of its producer's last five batches, and the producer is not forgotten. The leader
//! decides when that happens (`producer_expiry.rs`), so every replica forgets a producer at the same entry. An unknown
//! producer may start at any sequence (KIP-360).
//!
//! The state also holds each producer's open transaction and last marker. `transactions.rs` builds on them.

mod table;
#[cfg(test)]
mod tests;

pub(crate) use table::TransactionChange;

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use raftline_collections::{CollectOrdered, Order};
use raftline_proto::entry::{BatchInfo, ProducerBatch};
use raftline_proto::ids::{EntryId, Index, Offset, ProducerId};
use raftline_proto::producers::{ProducerState, RememberedBatch};
use raftline_proto::transactions::BatchRole;
use table::{ProducerTable, Write, sequence_after};

/// All idempotent producers of one partition.
#[derive(Debug, Default)]
pub(crate) struct Producers {
    /// The state derived from committed entries.
    committed: ProducerTable,
    /// Each producer's uncommitted batches and markers, oldest first. Invariant: no queue is empty.
    pending: BTreeMap<ProducerId, VecDeque<Write>>,
    /// The position in the log of the last committed snapshot of the idempotent producers' state.
    snapshot: Option<SnapshotPosition>,
    /// The snapshots of the idempotent producers' state that are appended to the log but not committed, oldest first.
    pending_snapshots: VecDeque<Snapshot>,
    /// The uncommitted commands that forget idle producers, oldest first.
    pending_sweeps: VecDeque<Sweep>,
}

/// A command at `index` that forgets the producers that are idle since the entry `through`.
#[derive(Clone, Copy, Debug)]
struct Sweep {
    index: Index,
    through: Index,
}

/// The position in the log of a snapshot of the idempotent producers' state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SnapshotPosition {
    pub index: Index,
    /// The offset of the first record after the snapshot.
    pub offset: Offset,
}

#[derive(Debug)]
struct Snapshot {
    place: SnapshotPosition,
    producers: Arc<[ProducerState]>,
}

/// The facts about a producer, at the end of the log, that decide whether its next batch is accepted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Head {
    pub epoch: u16,
    next_sequence: u32,
    /// Whether the producer has an open transaction.
    pub is_open: bool,
}

/// The result of checking a batch's producer epoch and sequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The batch has the next sequence, or is the producer's first.
    Append,
    /// The batch is a retry of this earlier one, which may be uncommitted.
    Known(RememberedBatch),
    /// The sequence leaves a gap, or is older than the remembered batches.
    OutOfOrder { expected: u32, found: u32 },
    /// The producer has written with a higher epoch.
    Fenced { current: u16, found: u16 },
}

impl Producers {
    /// Checks a batch's epoch and sequence, without changing any state.
    pub fn check_sequence(&self, info: &BatchInfo) -> Verdict {
        let Some(stamp) = info.producer else {
            return Verdict::Append;
        };

        // KIP-360: an unknown or forgotten producer may start at any sequence.
        let Some(head) = self.head(stamp.id) else {
            return Verdict::Append;
        };

        if stamp.epoch < head.epoch {
            return Verdict::Fenced {
                current: head.epoch,
                found: stamp.epoch,
            };
        }

        let expected = if stamp.epoch == head.epoch {
            head.next_sequence
        } else {
            0
        };
        if stamp.base_sequence == expected {
            return Verdict::Append;
        }

        let asked = Write::new(EntryId::ZERO, Offset::ZERO, &stamp, info).batch;
        let pending = self.pending.get(&stamp.id).into_iter().flatten();
        let pending = pending.filter(|write| write.epoch == stamp.epoch && !write.is_marker());
        let settled = self
            .settled(stamp.id)
            .filter(|producer| producer.epoch == stamp.epoch);
        let mut known = pending
            .map(|write| &write.batch)
            .chain(settled.into_iter().flat_map(|it| &it.batches));
        let sequences = |batch: &RememberedBatch| (batch.base_sequence, batch.last_sequence);

        match known.find(|batch| sequences(batch) == sequences(&asked)) {
            Some(batch) => Verdict::Known(*batch),
            None => Verdict::OutOfOrder {
                expected,
                found: stamp.base_sequence,
            },
        }
    }

    /// Tracks a batch that was appended, by this replica or by the leader.
    pub fn appended(&mut self, entry: EntryId, base_offset: Offset, info: &BatchInfo) {
        let Some(stamp) = info.producer else { return };
        self.pending
            .entry(stamp.id)
            .or_default()
            .push_back(Write::new(entry, base_offset, &stamp, info));
    }

    /// Tracks a snapshot of the idempotent producers' state that is appended to the log but not committed.
    pub fn producer_snapshot_appended(
        &mut self,
        place: SnapshotPosition,
        producers: &Arc<[ProducerState]>,
    ) {
        self.pending_snapshots.push_back(Snapshot {
            place,
            producers: Arc::clone(producers),
        });
    }

    /// Tracks an uncommitted command at `index` that forgets the producers that are idle since the entry `through`.
    pub fn sweep_appended(&mut self, index: Index, through: Index) {
        self.pending_sweeps.push_back(Sweep { index, through });
    }

    /// Applies a committed command at `index` that forgets the producers that are idle since the entry `through`.
    pub fn sweep_committed(&mut self, index: Index, through: Index) {
        self.pending_sweeps.retain(|sweep| sweep.index > index);
        self.committed.forget(through);
    }

    /// Forgets a batch that was truncated from the log.
    pub fn dropped(&mut self, entry: EntryId, info: &BatchInfo) {
        let Some(stamp) = info.producer else { return };
        let Some(writes) = self.pending.get_mut(&stamp.id) else {
            return;
        };

        while writes
            .back()
            .is_some_and(|write| write.index() >= entry.index)
        {
            writes.pop_back();
        }

        if writes.is_empty() {
            self.pending.remove(&stamp.id);
        }
    }

    /// Forgets the snapshots and sweeps at `index` and later, which were truncated from the log.
    pub fn commands_dropped(&mut self, index: Index) {
        self.pending_sweeps.retain(|sweep| sweep.index < index);

        while self
            .pending_snapshots
            .back()
            .is_some_and(|snapshot| snapshot.place.index >= index)
        {
            self.pending_snapshots.pop_back();
        }
    }

    /// Applies a committed batch to the producer state, and returns whether it opened or ended a transaction. Must be
    /// called once per entry, in log order.
    pub fn committed(
        &mut self,
        entry: EntryId,
        base_offset: Offset,
        info: &BatchInfo,
    ) -> Option<TransactionChange> {
        let stamp = info.producer?;
        if let Some(writes) = self.pending.get_mut(&stamp.id) {
            while writes
                .front()
                .is_some_and(|write| write.index() <= entry.index)
            {
                writes.pop_front();
            }
            if writes.is_empty() {
                self.pending.remove(&stamp.id);
            }
        }

        self.committed
            .fold(stamp.id, &Write::new(entry, base_offset, &stamp, info))
    }

    /// Frees the root node that an empty `BTreeMap` keeps.
    pub fn free_unused(&mut self) {
        if self.pending.is_empty() {
            self.pending.clear();
        }
    }

    /// Replaces the committed state with a committed snapshot.
    pub fn producer_snapshot_committed(
        &mut self,
        place: SnapshotPosition,
        producers: &[ProducerState],
    ) {
        while self
            .pending_snapshots
            .front()
            .is_some_and(|snapshot| snapshot.place.index <= place.index)
        {
            self.pending_snapshots.pop_front();
        }
        self.committed.replace(producers);
        self.snapshot = Some(place);
    }

    /// Forgets all producer state, because the log was discarded and restarts after entries that this replica never
    /// applied. A snapshot in the new log restores the state.
    pub fn clear(&mut self) {
        *self = Self::default();
    }

    /// Builds a snapshot of the whole log's state. It omits the producers whose last write is at or below `expired`,
    /// unless they have an open transaction.
    pub fn to_snapshot(&self, expired: Option<Index>) -> Arc<[ProducerState]> {
        let mut folded = ProducerTable::default();
        folded.replace(self.settled_states());
        if self.is_growing() {
            let swept = self.pending_sweeps.iter().map(|sweep| sweep.through).max();
            folded.forget(swept.unwrap_or_default());
        }

        let pending = self
            .pending
            .keys()
            .flat_map(|id| self.unsettled(*id).map(|write| (*id, write)));
        let mut pending: Vec<(ProducerId, &Write)> = pending.collect();
        pending.order_by_key(|(_, write)| write.index());

        for (id, write) in pending {
            folded.fold(id, write);
        }

        let is_kept = |producer: &&ProducerState| {
            expired.is_none_or(|through| !table::is_idle(producer, through))
        };
        folded.producers().iter().filter(is_kept).cloned().collect()
    }

    /// Returns an upper bound on the number of producers once the whole log is committed.
    pub fn count_bound(&self) -> usize {
        self.settled_states().len() + self.pending.len()
    }

    /// Returns whether a new producer at the end of the log evicts no other, even beyond
    /// [`PRODUCERS_KEPT`](crate::limits::PRODUCERS_KEPT).
    pub fn is_growing(&self) -> bool {
        let last_sweep = self.pending_sweeps.back();
        match self.pending_snapshots.back() {
            Some(snapshot) => {
                table::grows_after_snapshot(&snapshot.producers)
                    || last_sweep.is_some_and(|sweep| sweep.index > snapshot.place.index)
            }
            None => self.committed.is_growing() || last_sweep.is_some(),
        }
    }

    /// Returns the last write of the newest producer that is idle since the entry `through`, among those that can be
    /// forgotten, oldest first, without leaving fewer than `kept`.
    pub fn last_idle_write(&self, through: Index, kept: usize) -> Option<Index> {
        let states = self.settled_states();
        let surplus = states.len().saturating_sub(kept);
        if surplus == 0 {
            return None;
        }

        let mut writes: Vec<Index> = states
            .iter()
            .filter(|producer| table::is_idle(producer, through))
            .map(|producer| producer.last_write().0.index)
            .collect();
        writes.order_by_key(|index| *index);
        writes.truncate(surplus);
        writes.pop()
    }

    /// Returns true if the log has no producer state, committed or not.
    pub fn is_empty(&self) -> bool {
        !self.has_committed()
            && self.pending.is_empty()
            && self
                .pending_snapshots
                .iter()
                .all(|snapshot| snapshot.producers.is_empty())
    }

    /// Returns the position in the log of the last snapshot of the idempotent producers' state, committed or not.
    pub fn last_snapshot(&self) -> Option<SnapshotPosition> {
        self.pending_snapshots
            .back()
            .map(|snapshot| snapshot.place)
            .or(self.snapshot)
    }

    /// Returns the position in the log of the last committed snapshot of the idempotent producers' state.
    pub fn committed_snapshot(&self) -> Option<SnapshotPosition> {
        self.snapshot
    }

    /// Returns whether any idempotent producer has committed state. If so, retention must keep the log's last committed
    /// snapshot of that state.
    pub fn has_committed(&self) -> bool {
        !self.committed.producers().is_empty()
    }

    /// Returns the state that results from the committed entries, ascending by producer id.
    pub fn committed_states(&self) -> &[ProducerState] {
        self.committed.producers()
    }

    /// Returns the id, epoch and next expected sequence of each producer.
    pub fn next_stamps(&self) -> Vec<ProducerBatch> {
        let of_snapshots = self
            .pending_snapshots
            .iter()
            .flat_map(|snapshot| snapshot.producers.iter());
        let states = of_snapshots.chain(self.committed.producers());
        let ids: BTreeSet<ProducerId> = states
            .map(|it| it.id)
            .chain(self.pending.keys().copied())
            .collect_set();

        let next = |id| {
            let Head {
                epoch,
                next_sequence,
                ..
            } = self.head(id)?;

            Some(ProducerBatch {
                id,
                epoch,
                base_sequence: next_sequence,
            })
        };

        ids.into_iter().filter_map(next).collect()
    }

    /// Returns an upper bound on the transactions that uncommitted entries open.
    pub fn pending_transactions(&self) -> usize {
        let opens = |write: &Write| write.role == BatchRole::Transactional;
        self.pending
            .values()
            .filter(|writes| writes.iter().any(opens))
            .count()
    }

    /// Returns an index at or above the last write of every producer that was evicted or has expired.
    pub fn forgotten_through(&self) -> Index {
        self.last_snapshot()
            .map_or(Index::ZERO, |place| place.index)
            .max(self.committed.evicted_through())
    }

    /// Returns a producer's epoch, next sequence and transaction status at the end of the log.
    pub fn head(&self, id: ProducerId) -> Option<Head> {
        match self.unsettled(id).next_back() {
            None => self.settled(id).map(Head::of),
            Some(write) if write.is_marker() => self.current(id).as_ref().map(Head::of),
            Some(write) => Some(Head {
                epoch: write.epoch,
                next_sequence: sequence_after(write.batch.last_sequence, 1),
                is_open: write.role == BatchRole::Transactional,
            }),
        }
    }

    /// Returns a producer's whole state at the end of the log.
    pub fn current(&self, id: ProducerId) -> Option<ProducerState> {
        self.unsettled(id)
            .fold(self.settled(id).cloned(), |state, write| {
                let mut state = state.unwrap_or_else(|| table::unknown(id));
                write.apply_to(&mut state);
                Some(state)
            })
    }

    /// Returns the last uncommitted snapshot, or the committed state if there is no such snapshot.
    fn settled_states(&self) -> &[ProducerState] {
        self.pending_snapshots
            .back()
            .map_or(self.committed.producers(), |snapshot| &snapshot.producers)
    }

    /// Returns a producer's state in [`Producers::settled_states`].
    fn settled(&self, id: ProducerId) -> Option<&ProducerState> {
        let states = self.settled_states();
        table::find(states, id).ok().map(|nth| &states[nth])
    }

    /// Returns a producer's uncommitted writes that [`Producers::settled`] does not include, oldest first.
    fn unsettled(&self, id: ProducerId) -> impl DoubleEndedIterator<Item = &Write> {
        let settled = self
            .pending_snapshots
            .back()
            .map_or(Index::ZERO, |snapshot| snapshot.place.index);
        self.pending
            .get(&id)
            .into_iter()
            .flatten()
            .filter(move |write| write.index() > settled)
    }
}

impl Head {
    fn of(producer: &ProducerState) -> Self {
        let next_sequence = producer
            .batches
            .last()
            .map_or(0, |last| sequence_after(last.last_sequence, 1));
        Self {
            epoch: producer.epoch,
            next_sequence,
            is_open: producer.open().is_some(),
        }
    }
}
