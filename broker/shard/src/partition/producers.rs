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
//! A retry is recognised if it is one of its producer's last five batches, fewer than [`PRODUCERS_MAX`] other producers
//! have written since, and the producer has written within [`EXPIRATION`]. An expired producer is omitted from the next
//! snapshot, so every replica forgets it at the same entry. An unknown producer may start at any sequence (KIP-360).

use crate::limits::{BATCHES_REMEMBERED, PRODUCERS_MAX};
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;
use raftline_proto::entry::{BatchInfo, ProducerBatch};
use raftline_proto::ids::{EntryId, Index, Offset, ProducerId};
use raftline_proto::producers::{ProducerState, RememberedBatch, SEQUENCE_MAX};
use raftline_proto::time::Timestamp;

/// All idempotent producers of one partition.
#[derive(Debug, Default)]
pub(crate) struct Producers {
    /// The state derived from committed entries.
    committed: ProducerTable,
    /// Each producer's uncommitted batches, oldest first. Invariant: no queue is empty.
    pending: BTreeMap<ProducerId, VecDeque<Batch>>,
    /// The position in the log of the last committed snapshot of the idempotent producers' state.
    snapshot: Option<SnapshotPosition>,
    /// The snapshots of the idempotent producers' state that are appended to the log but not committed, oldest first.
    pending_snapshots: VecDeque<Snapshot>,
}

/// The producer state derived from a sequence of entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct ProducerTable {
    /// Each producer's last 1 to [`BATCHES_REMEMBERED`] batches, all from its latest epoch. The list is sorted by
    /// producer id and holds at most [`PRODUCERS_MAX`] producers. It is a `Vec` because most partitions have one
    /// producer, for which a tree would take ten times the memory.
    producers: Vec<(ProducerId, VecDeque<Batch>)>,
}

/// An idempotent producer's batch, and its position in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Batch {
    pub entry: EntryId,
    pub base_offset: Offset,
    pub max_timestamp: Timestamp,
    epoch: u16,
    base_sequence: u32,
    last_sequence: u32,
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

/// The result of checking a batch's producer epoch and sequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The batch has the next sequence, or is the producer's first.
    Append,
    /// The batch is a retry of this earlier one, which may be uncommitted.
    Known(Batch),
    /// The sequence leaves a gap, or is older than the remembered batches.
    OutOfOrder { expected: u32, found: u32 },
    /// The producer has written with a higher epoch.
    Fenced { current: u16, found: u16 },
}

impl Producers {
    /// Checks a batch's epoch and sequence, without changing any state.
    pub fn check_sequence(&self, info: &BatchInfo) -> Verdict {
        let Some(stamp) = info.producer else { return Verdict::Append };
        let pending = self.pending.get(&stamp.id);
        // KIP-360: an unknown or forgotten producer may start at any sequence.
        let Some(latest) = self.latest(stamp.id) else { return Verdict::Append };
        if stamp.epoch < latest.epoch {
            return Verdict::Fenced { current: latest.epoch, found: stamp.epoch };
        }
        let expected = if stamp.epoch == latest.epoch { sequence_after(latest.last_sequence, 1) } else { 0 };
        if stamp.base_sequence == expected {
            return Verdict::Append;
        }
        let asked = Batch::new(EntryId::ZERO, Offset::ZERO, &stamp, info);
        let mut known = pending.into_iter().flatten().copied().chain(self.settled(stamp.id));
        match known.find(|batch| batch.same_records(&asked)) {
            Some(batch) => Verdict::Known(batch),
            None => Verdict::OutOfOrder { expected, found: stamp.base_sequence },
        }
    }

    /// Tracks a batch that was appended, by this replica or by the leader.
    pub fn appended(&mut self, entry: EntryId, base_offset: Offset, info: &BatchInfo) {
        let Some(stamp) = info.producer else { return };
        let batch = Batch::new(entry, base_offset, &stamp, info);
        self.pending.entry(stamp.id).or_default().push_back(batch);
    }

    /// Tracks a snapshot of the idempotent producers' state that is appended to the log but not committed.
    pub fn producer_snapshot_appended(&mut self, place: SnapshotPosition, producers: &Arc<[ProducerState]>) {
        self.pending_snapshots.push_back(Snapshot { place, producers: Arc::clone(producers) });
    }

    /// Forgets a batch that was truncated from the log.
    pub fn dropped(&mut self, entry: EntryId, info: &BatchInfo) {
        let Some(stamp) = info.producer else { return };
        let Some(batches) = self.pending.get_mut(&stamp.id) else { return };
        while batches.back().is_some_and(|batch| batch.entry.index >= entry.index) {
            batches.pop_back();
        }
        if batches.is_empty() {
            self.pending.remove(&stamp.id);
        }
    }

    /// Forgets the snapshots of the idempotent producers' state at `index` and later, which were truncated from the
    /// log.
    pub fn producer_snapshot_dropped(&mut self, index: Index) {
        while self.pending_snapshots.back().is_some_and(|snapshot| snapshot.place.index >= index) {
            self.pending_snapshots.pop_back();
        }
    }

    /// Applies a committed batch to the producer state. Must be called once per entry, in log order.
    pub fn committed(&mut self, entry: EntryId, base_offset: Offset, info: &BatchInfo) {
        let Some(stamp) = info.producer else { return };
        if let Some(batches) = self.pending.get_mut(&stamp.id) {
            while batches.front().is_some_and(|batch| batch.entry.index <= entry.index) {
                batches.pop_front();
            }
            if batches.is_empty() {
                self.pending.remove(&stamp.id);
            }
        }
        if self.pending.is_empty() {
            // Free the root node that an empty `BTreeMap` keeps, since most groups are idle.
            self.pending.clear();
        }
        self.committed.fold(stamp.id, Batch::new(entry, base_offset, &stamp, info));
    }

    /// Replaces the committed state with a committed snapshot.
    pub fn producer_snapshot_committed(&mut self, place: SnapshotPosition, producers: &[ProducerState]) {
        while self.pending_snapshots.front().is_some_and(|snapshot| snapshot.place.index <= place.index) {
            self.pending_snapshots.pop_front();
        }
        self.committed = ProducerTable::of(producers);
        self.snapshot = Some(place);
    }

    /// Forgets all producer state, because the log was discarded and restarts after entries that this replica never
    /// applied. A snapshot in the new log restores the state.
    pub fn clear(&mut self) {
        *self = Self::default();
    }

    /// Builds a snapshot of the whole log's state, omitting producers whose last batch is at or below `expired`.
    pub fn to_snapshot(&self, expired: Option<Index>) -> Arc<[ProducerState]> {
        let mut folded = match self.pending_snapshots.back() {
            Some(snapshot) => ProducerTable::of(&snapshot.producers),
            None => self.committed.clone(),
        };
        let after = self.settled_through();
        let pending = self.pending.iter().flat_map(|(id, batches)| batches.iter().map(|batch| (*id, *batch)));
        let mut pending: Vec<(ProducerId, Batch)> =
            pending.filter(|(_, batch)| batch.entry.index > after).collect();
        pending.sort_unstable_by_key(|(_, batch)| batch.entry.index);
        for (id, batch) in pending {
            folded.fold(id, batch);
        }
        let is_expired = |batches: &VecDeque<Batch>| batches.back().map(|last| last.entry.index) <= expired;
        folded
            .producers
            .iter()
            .filter(|(_, batches)| !is_expired(batches))
            .filter_map(|(id, batches)| state_of(*id, batches))
            .collect()
    }

    /// Returns true if the log has no producer state, committed or not.
    pub fn is_empty(&self) -> bool {
        self.committed.producers.is_empty()
            && self.pending.is_empty()
            && self.pending_snapshots.iter().all(|snapshot| snapshot.producers.is_empty())
    }

    /// Returns the position in the log of the last snapshot of the idempotent producers' state, committed or not.
    pub fn last_snapshot(&self) -> Option<SnapshotPosition> {
        self.pending_snapshots.back().map(|snapshot| snapshot.place).or(self.snapshot)
    }

    /// Returns the position in the log of the last committed snapshot of the idempotent producers' state.
    pub fn committed_snapshot(&self) -> Option<SnapshotPosition> {
        self.snapshot
    }

    /// Returns whether any idempotent producer has committed state. If so, retention must keep the log's last committed
    /// snapshot of that state.
    pub fn has_committed(&self) -> bool {
        !self.committed.producers.is_empty()
    }

    /// Returns the id, epoch and next expected sequence of each producer.
    pub fn next_stamps(&self) -> Vec<ProducerBatch> {
        let of_snapshots = self.pending_snapshots.iter().flat_map(|snapshot| snapshot.producers.iter());
        let mut ids: BTreeSet<ProducerId> = of_snapshots.map(|producer| producer.id).collect();
        ids.extend(self.committed.producers.iter().map(|(id, _)| id).chain(self.pending.keys()));
        let next = |id| {
            let Batch { epoch, last_sequence, .. } = self.latest(id)?;
            Some(ProducerBatch { id, epoch, base_sequence: sequence_after(last_sequence, 1) })
        };
        ids.into_iter().filter_map(next).collect()
    }

    /// Returns a producer's last batch, committed or not.
    fn latest(&self, id: ProducerId) -> Option<Batch> {
        let pending = self.pending.get(&id).and_then(VecDeque::back).copied();
        let latest = pending.filter(|batch| batch.entry.index > self.settled_through());
        latest.or_else(|| self.settled(id).last())
    }

    /// Returns a producer's batches from the last uncommitted snapshot, or from the committed state if there is no such
    /// snapshot.
    fn settled(&self, id: ProducerId) -> impl Iterator<Item = Batch> + '_ {
        let snapshot = self.pending_snapshots.back();
        let committed = match snapshot {
            Some(_) => None,
            None => self.committed.get(id),
        };
        let of_snapshot = snapshot.into_iter().flat_map(move |snapshot| snapshot.batches_of(id));
        of_snapshot.chain(committed.into_iter().flatten().copied())
    }

    /// Returns the index through which the log's last uncommitted snapshot of the producers' state covers uncommitted
    /// batches. `settled` takes those batches from that snapshot, so they must not be counted again.
    fn settled_through(&self) -> Index {
        self.pending_snapshots.back().map_or(Index::ZERO, |snapshot| snapshot.place.index)
    }
}

impl ProducerTable {
    fn of(producers: &[ProducerState]) -> Self {
        let mut folded = Self::default();
        for producer in producers {
            for batch in &producer.batches {
                folded.fold(producer.id, Batch::remembered(producer.epoch, batch));
            }
        }
        folded
    }

    fn get(&self, id: ProducerId) -> Option<&VecDeque<Batch>> {
        self.find(id).ok().map(|nth| &self.producers[nth].1)
    }

    fn find(&self, id: ProducerId) -> Result<usize, usize> {
        self.producers.binary_search_by_key(&id, |(id, _)| *id)
    }

    fn fold(&mut self, id: ProducerId, batch: Batch) {
        let nth = self.find(id).unwrap_or_else(|_| self.add(id));
        let (_, batches) = &mut self.producers[nth];
        if batches.back().is_some_and(|latest| latest.epoch != batch.epoch) {
            batches.clear();
        }
        if batches.len() == BATCHES_REMEMBERED {
            batches.pop_front();
        }
        batches.reserve_exact(1);
        batches.push_back(batch);
    }

    /// Inserts a new producer and returns its position. At the limit, the producer that wrote least recently is
    /// evicted.
    fn add(&mut self, id: ProducerId) -> usize {
        let last_written = |nth: &usize| self.producers[*nth].1.back().map(|batch| batch.entry.index);
        if self.producers.len() >= PRODUCERS_MAX
            && let Some(oldest) = (0..self.producers.len()).min_by_key(last_written)
        {
            self.producers.remove(oldest);
        }
        let nth = self.producers.partition_point(|(known, _)| *known < id);
        self.producers.reserve_exact(usize::from(self.producers.is_empty()));
        self.producers.insert(nth, (id, VecDeque::new()));
        nth
    }
}

impl Snapshot {
    fn batches_of(&self, id: ProducerId) -> impl Iterator<Item = Batch> + '_ {
        let found = self.producers.binary_search_by_key(&id, |producer| producer.id).ok();
        let producer = found.and_then(|nth| self.producers.get(nth));
        producer.into_iter().flat_map(|producer| {
            producer.batches.iter().map(|batch| Batch::remembered(producer.epoch, batch))
        })
    }
}

impl Batch {
    fn new(entry: EntryId, base_offset: Offset, stamp: &ProducerBatch, info: &BatchInfo) -> Self {
        Self {
            entry,
            base_offset,
            max_timestamp: info.max_timestamp,
            epoch: stamp.epoch,
            base_sequence: stamp.base_sequence,
            last_sequence: sequence_after(stamp.base_sequence, info.record_count.saturating_sub(1)),
        }
    }

    fn remembered(epoch: u16, batch: &RememberedBatch) -> Self {
        let RememberedBatch { entry, base_offset, max_timestamp, base_sequence, last_sequence } = *batch;
        Self { entry, base_offset, max_timestamp, epoch, base_sequence, last_sequence }
    }

    fn same_records(&self, other: &Self) -> bool {
        self.epoch == other.epoch
            && self.base_sequence == other.base_sequence
            && self.last_sequence == other.last_sequence
    }
}

fn state_of(id: ProducerId, batches: &VecDeque<Batch>) -> Option<ProducerState> {
    let remembered = |batch: &Batch| {
        let Batch { entry, base_offset, max_timestamp, base_sequence, last_sequence, epoch: _ } = *batch;
        RememberedBatch { entry, base_offset, max_timestamp, base_sequence, last_sequence }
    };
    let epoch = batches.back()?.epoch;
    Some(ProducerState { id, epoch, batches: batches.iter().map(remembered).collect() })
}

/// Returns `sequence + count`, wrapping to 0 after `i32::MAX` as Kafka's clients do.
fn sequence_after(sequence: u32, count: u32) -> u32 {
    sequence.wrapping_add(count) & SEQUENCE_MAX
}

/// An idempotent producer that has not written for this long is forgotten when the leader next writes a snapshot of the
/// producers' state. This is Kafka's default for `producer.id.expiration.ms`.
pub(crate) const EXPIRATION: Duration = Duration::from_secs(24 * 3600);

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec::Vec;
    use raftline_proto::ids::Term;

    const ID: ProducerId = ProducerId(7);

    fn batch_of(id: ProducerId, epoch: u16, base_sequence: u32, record_count: u32) -> BatchInfo {
        BatchInfo {
            batch_bytes: 100,
            record_count,
            base_timestamp: Timestamp(0),
            max_timestamp: Timestamp(0),
            producer: Some(ProducerBatch { id, epoch, base_sequence }),
        }
    }

    fn batch(epoch: u16, base_sequence: u32, record_count: u32) -> BatchInfo {
        batch_of(ID, epoch, base_sequence, record_count)
    }

    fn entry(index: u64) -> EntryId {
        EntryId::new(Term(1), Index(index))
    }

    /// Checks and appends a batch, in a log where each entry takes ten offsets.
    fn append(producers: &mut Producers, index: u64, info: &BatchInfo) {
        assert_eq!(producers.check_sequence(info), Verdict::Append, "entry {index}");
        producers.appended(entry(index), Offset(index * 10), info);
    }

    fn commit(producers: &mut Producers, index: u64, info: &BatchInfo) {
        producers.committed(entry(index), Offset(index * 10), info);
    }

    #[test]
    fn five_batches_are_remembered() {
        let mut producers = Producers::default();
        for index in 0..7 {
            let info = batch(0, u32::try_from(index).expect("small") * 3, 3);
            append(&mut producers, index, &info);
            commit(&mut producers, index, &info);
        }
        for index in 2..7_u32 {
            let verdict = producers.check_sequence(&batch(0, index * 3, 3));
            assert!(
                matches!(verdict, Verdict::Known(batch) if batch.base_offset.get() == u64::from(index) * 10),
                "{verdict:?}"
            );
        }
        assert_eq!(
            producers.check_sequence(&batch(0, 3, 3)),
            Verdict::OutOfOrder { expected: 21, found: 3 },
            "the sixth last is forgotten"
        );
        assert_eq!(
            producers.check_sequence(&batch(0, 18, 2)),
            Verdict::OutOfOrder { expected: 21, found: 18 },
            "the same start with another count is not the same batch"
        );
    }

    #[test]
    fn sequences_wrap_to_zero() {
        let mut producers = Producers::default();
        let last = batch(0, 0x7fff_fffe, 2);
        append(&mut producers, 1, &last);
        append(&mut producers, 2, &batch(0, 0, 1));
        let mut producers = Producers::default();
        let across = batch(0, 0x7fff_ffff, 3);
        append(&mut producers, 1, &across);
        commit(&mut producers, 1, &across);
        assert!(matches!(producers.check_sequence(&across), Verdict::Known(_)));
        assert_eq!(producers.check_sequence(&batch(0, 3, 1)), Verdict::OutOfOrder { expected: 2, found: 3 });
        append(&mut producers, 2, &batch(0, 2, 1));
    }

    #[test]
    fn truncated_batches_are_forgotten() {
        let mut producers = Producers::default();
        append(&mut producers, 1, &batch(0, 0, 1));
        commit(&mut producers, 1, &batch(0, 0, 1));
        append(&mut producers, 2, &batch(0, 1, 1));
        append(&mut producers, 3, &batch(0, 2, 1));
        assert!(matches!(producers.check_sequence(&batch(0, 1, 1)), Verdict::Known(_)));
        producers.dropped(entry(3), &batch(0, 2, 1));
        assert_eq!(producers.check_sequence(&batch(0, 2, 1)), Verdict::Append);
        producers.dropped(entry(2), &batch(0, 1, 1));
        assert_eq!(producers.check_sequence(&batch(0, 1, 1)), Verdict::Append);
        assert!(producers.pending.is_empty(), "no pending batch remains");
    }

    #[test]
    fn an_uncommitted_epoch_fences_older_epochs_immediately() {
        let mut producers = Producers::default();
        append(&mut producers, 1, &batch(3, 0, 1));
        assert_eq!(producers.check_sequence(&batch(2, 1, 1)), Verdict::Fenced { current: 3, found: 2 });
        append(&mut producers, 2, &batch(4, 0, 1));
        assert_eq!(producers.check_sequence(&batch(3, 1, 1)), Verdict::Fenced { current: 4, found: 3 });
        commit(&mut producers, 1, &batch(3, 0, 1));
        commit(&mut producers, 2, &batch(4, 0, 1));
        assert!(
            matches!(producers.check_sequence(&batch(4, 0, 1)), Verdict::Known(batch) if batch.entry == entry(2))
        );
        assert_eq!(producers.check_sequence(&batch(3, 0, 1)), Verdict::Fenced { current: 4, found: 3 });
    }

    #[test]
    fn the_producer_that_wrote_least_recently_is_evicted() {
        let mut producers = Producers::default();
        let count = PRODUCERS_MAX as u64;
        for id in 0..count {
            commit(&mut producers, 1 + id, &batch_of(ProducerId(id), 0, 0, 1));
        }
        // Producer 0 writes again, so 1 is the oldest now.
        commit(&mut producers, count + 1, &batch_of(ProducerId(0), 0, 1, 1));
        commit(&mut producers, count + 2, &batch_of(ProducerId(count), 0, 0, 1));
        let folded = &producers.committed;
        assert_eq!(folded.producers.len(), PRODUCERS_MAX);
        assert!(folded.get(ProducerId(1)).is_none());
        assert!(folded.get(ProducerId(0)).is_some());
        assert_eq!(
            producers.check_sequence(&batch_of(ProducerId(1), 0, 44, 1)),
            Verdict::Append,
            "an unknown producer may start at any sequence"
        );
    }

    /// Returns the state that results from the log's entries from `first` on.
    fn folded(log: &[BatchInfo], first: usize) -> Producers {
        let mut producers = Producers::default();
        fold_on(&mut producers, log, first);
        producers
    }

    fn fold_on(producers: &mut Producers, log: &[BatchInfo], first: usize) {
        for (index, info) in (1..).zip(log).skip(first) {
            producers.appended(entry(index), Offset(index * 10), info);
            commit(producers, index, info);
        }
    }

    fn place(index: u64) -> SnapshotPosition {
        SnapshotPosition { index: Index(index), offset: Offset(index * 10) }
    }

    /// Returns a log with a few frequent producers, and enough occasional ones to cause evictions.
    fn long_log() -> Vec<BatchInfo> {
        let info = |nth: u64| match nth.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 60 {
            busy @ 0..4 => batch_of(ProducerId(busy), u16::try_from(nth / 700).expect("small"), 0, 1),
            _ => batch_of(ProducerId(100 + nth % 2500), 0, 0, 1),
        };
        (0..6000).map(info).collect()
    }

    #[test]
    fn a_snapshot_equals_the_state_of_the_log_before_it() {
        let log = long_log();
        let all = folded(&log, 0);
        for through in [1, 2, 50, 1000, 3500, 3501, 5999, 6000] {
            // The replica that builds the snapshot has committed half of the entries. The one that restores it lacks
            // the first third.
            let mut made = folded(&log[..through / 2], 0);
            for (index, info) in (1..).zip(&log[..through]).skip(through / 2) {
                made.appended(entry(index), Offset(index * 10), info);
            }
            let producers = made.to_snapshot(None);
            assert_eq!(producers, folded(&log[..through], 0).to_snapshot(None), "through {through}");
            let mut taken = folded(&log[..through], through / 3);
            taken.producer_snapshot_committed(place(through as u64), &producers);
            fold_on(&mut taken, &log, through);
            assert_eq!(taken.committed, all.committed, "through {through}");
        }
    }

    #[test]
    fn an_uncommitted_snapshot_is_used_to_check_batches() {
        // After a restart, the log has only sequence 1 of the committed sequences 0 to 2.
        let mut producers = folded(&[batch(0, 1, 1)], 0);
        let mut all = folded(&[batch(0, 0, 1), batch(0, 1, 1), batch(0, 2, 1)], 0);
        append(&mut all, 4, &batch(0, 3, 1));
        let snapshot = all.to_snapshot(None);
        producers.appended(entry(4), Offset(40), &batch(0, 3, 1));
        producers.producer_snapshot_appended(place(5), &snapshot);
        let known = |producers: &Producers, sequence| match producers.check_sequence(&batch(0, sequence, 1)) {
            Verdict::Known(batch) => Some(batch.entry.index.get()),
            Verdict::Append | Verdict::OutOfOrder { .. } | Verdict::Fenced { .. } => None,
        };
        for (sequence, index) in [(0, 1), (1, 2), (2, 3), (3, 4)] {
            assert_eq!(known(&producers, sequence), Some(index), "sequence {sequence}");
        }
        append(&mut producers, 6, &batch(0, 4, 1));
        assert_eq!(known(&producers, 4), Some(6));
        assert_eq!(producers.check_sequence(&batch(0, 6, 1)), Verdict::OutOfOrder { expected: 5, found: 6 });
        // A new snapshot also covers the batches appended after the previous one.
        let next = producers.to_snapshot(None);
        assert_eq!(next[0].batches.len(), 5);
        assert_eq!(next[0].batches.last().map(|last| last.base_sequence), Some(4));
        // A truncated snapshot has no effect.
        producers.dropped(entry(6), &batch(0, 4, 1));
        producers.producer_snapshot_dropped(Index(5));
        assert_eq!(producers.last_snapshot(), None);
        assert_eq!((known(&producers, 3), known(&producers, 2)), (Some(4), None));
    }

    #[test]
    fn a_producer_omitted_from_a_snapshot_is_forgotten() {
        let mut producers = folded(&[batch(0, 0, 1), batch_of(ProducerId(8), 0, 0, 1)], 0);
        let snapshot = producers.to_snapshot(Some(Index(1)));
        assert_eq!(snapshot.iter().map(|producer| producer.id).collect::<Vec<_>>(), [ProducerId(8)]);
        let anywhere = batch(0, 44, 1);
        assert_eq!(producers.check_sequence(&anywhere), Verdict::OutOfOrder { expected: 1, found: 44 });
        producers.producer_snapshot_appended(place(3), &snapshot);
        assert_eq!(producers.check_sequence(&anywhere), Verdict::Append);
        producers.producer_snapshot_committed(place(3), &snapshot);
        assert_eq!(producers.check_sequence(&anywhere), Verdict::Append);
        assert_eq!(producers.committed_snapshot(), Some(place(3)));
        let none = producers.to_snapshot(Some(Index(2)));
        producers.producer_snapshot_appended(place(4), &none);
        assert!(!producers.is_empty() && producers.has_committed(), "not yet");
        producers.producer_snapshot_committed(place(4), &none);
        assert!(producers.is_empty() && !producers.has_committed());
    }

    #[test]
    fn batches_without_a_producer_id_are_always_accepted() {
        let producers = Producers::default();
        assert_eq!(
            producers.check_sequence(&BatchInfo { producer: None, ..batch(0, 0, 1) }),
            Verdict::Append
        );
    }
}
