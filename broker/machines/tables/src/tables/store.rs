//! A table's keys, leases and recent history.
//!
//! The leader writes its planned changes directly into the store. Reads ignore them by reading at the committed
//! revision, and the history undoes them if their append fails.

use super::deletions::{DeletionId, DeletionScope, Sweeps};
use super::entry::Entry;
use super::limits::{
    CONTAINER_BYTES, DELETION_GRACE_TIME, ENTRY_OVERHEAD_BYTES, INDEX_ENTRY_BYTES, WORK_UNIT_BYTES,
};
use super::ranges::KeyRange;
use super::record::{LeaseTerms, Summary, TableRecord, Update};
use super::transfer::IMPORT_REVISIONS;
use super::work::WorkMeter;
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use raftline_machines::machine::Integrity;
use raftline_proto::time::Monotonic;

#[derive(Debug)]
pub(super) struct TableStore {
    keys: BTreeSet<Entry>,
    leases: BTreeMap<i64, LeaseTerms>,
    /// The keys of each lease. In a compacted log, a key can come before the record of its lease.
    attached: BTreeMap<i64, LeaseKeys>,
    /// The number of keys that have a lease.
    leased_keys: u64,
    /// The changes of keys from revision `history_from` on, oldest first.
    history: VecDeque<Change>,
    history_from: i64,
    /// The revision of the new, empty table. It is above 1 if the table may replace an earlier one.
    first_revision: i64,
    history_bytes: u64,
    /// The size of a recent bulk deletion, by which the history may exceed its limit.
    grace_bytes: u64,
    /// The end of that allowance. Loading has no clock, so the next tick sets it.
    grace_until: Option<Monotonic>,
    retired_bytes: u64,
    pub sweeps: Sweeps,
    /// For each planned change of a lease, the lease's previous terms.
    lease_undo: VecDeque<(i64, Option<LeaseTerms>)>,
    /// The keys of an import that has not committed. They keep their old revisions, so they are not in the history.
    imported: Vec<Entry>,
    /// The counters after the last planned change. On a follower, they equal `committed`.
    pub head: Summary,
    pub committed: Summary,
    pub work: WorkMeter,
    bytes: u64,
    /// The sum of the hashes of all keys and leases.
    digest: i64,
    integrity: Integrity,
}

/// A put or a delete, with the version that it replaced.
#[derive(Clone, Debug)]
pub(super) struct Change {
    pub new: Entry,
    pub old: Option<Entry>,
}

#[derive(Debug, Default)]
struct LeaseKeys {
    keys: BTreeSet<Entry>,
    /// The cost of deleting all the keys.
    bytes: u64,
}

impl Default for TableStore {
    fn default() -> Self {
        Self {
            keys: BTreeSet::new(),
            leases: BTreeMap::new(),
            attached: BTreeMap::new(),
            leased_keys: 0,
            history: VecDeque::new(),
            history_from: 1,
            first_revision: 1,
            history_bytes: 0,
            grace_bytes: 0,
            grace_until: None,
            retired_bytes: 0,
            sweeps: Sweeps::default(),
            lease_undo: VecDeque::new(),
            imported: Vec::new(),
            head: Summary::default(),
            committed: Summary::default(),
            work: WorkMeter::default(),
            bytes: 0,
            digest: 0,
            integrity: Integrity::Exact,
        }
    }
}

impl TableStore {
    pub fn key_count(&self) -> usize {
        self.keys.len()
    }

    /// Returns the bytes that count against the quota.
    pub const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Estimates the memory of the keys and leases beyond [`TableStore::bytes`].
    pub fn index_bytes(&self) -> u64 {
        let entries = self.leased_keys + self.leases.len() as u64;
        entries * INDEX_ENTRY_BYTES + self.attached.len() as u64 * CONTAINER_BYTES
    }

    pub const fn history_bytes(&self) -> u64 {
        self.history_bytes
    }

    /// Returns the cost of all entries that were ever replaced or deleted.
    pub const fn retired_bytes(&self) -> u64 {
        self.retired_bytes
    }

    /// Returns the oldest revision whose changes are all in the history.
    pub const fn history_from(&self) -> i64 {
        self.history_from
    }

    /// Returns whether the history holds every change since the table was created.
    pub const fn has_whole_history(&self) -> bool {
        self.history_from <= self.first_revision
    }

    pub const fn integrity(&self) -> Integrity {
        self.integrity
    }

    pub const fn leases(&self) -> &BTreeMap<i64, LeaseTerms> {
        &self.leases
    }

    pub fn lease_keys(&self, lease: i64) -> impl Iterator<Item = &Entry> {
        self.attached
            .get(&lease)
            .into_iter()
            .flat_map(|attached| &attached.keys)
    }

    pub fn lease_key_bytes(&self, lease: i64) -> u64 {
        self.attached
            .get(&lease)
            .map_or(0, |attached| attached.bytes)
    }

    /// Returns the latest version of a key, including planned changes.
    pub fn get(&self, key: &[u8]) -> Option<&Entry> {
        self.keys.get(key)
    }

    /// Returns the keys in `range` as they were at `revision`, in order. The history must reach back that far.
    pub fn entries(
        &self,
        range: KeyRange<'_>,
        revision: i64,
    ) -> Box<dyn DoubleEndedIterator<Item = &Entry> + '_> {
        let later = self
            .history
            .iter()
            .rev()
            .take_while(|change| change.new.revision() > revision);
        let replaced: Vec<&Change> = later
            .inspect(|change| self.work.add(1 + change.new.key().len() / WORK_UNIT_BYTES))
            .filter(|change| range.contains(change.new.key()))
            .collect();
        let current = self.keys.range::<[u8], _>(range.bounds());
        if replaced.is_empty() {
            return Box::new(current);
        }

        let versions = current.chain(
            replaced
                .into_iter()
                .filter_map(|change| change.old.as_ref()),
        );
        let mut entries: Vec<&Entry> = versions
            .inspect(|entry| self.work.add(2 + entry.key().len() / WORK_UNIT_BYTES))
            .filter(|entry| entry.revision() <= revision)
            .collect();
        entries.sort();
        Box::new(entries.into_iter())
    }

    /// Returns the committed changes from `revision` on.
    pub fn changes_from(&self, revision: i64) -> impl Iterator<Item = &Change> {
        let first = self
            .history
            .partition_point(|change| change.new.revision() < revision);
        self.history
            .range(first..)
            .take_while(|change| change.new.revision() <= self.committed.revision)
    }

    pub fn records(&self) -> impl Iterator<Item = TableRecord> + '_ {
        let leases = self
            .leases
            .iter()
            .map(|(id, terms)| Update::Lease(*id, Some(*terms)));
        leases
            .chain(self.keys.iter().cloned().map(Update::Key))
            .chain([Update::Summary(self.head)])
            .map(TableRecord)
    }

    /// Writes or deletes a key, and keeps the replaced version in the history.
    pub fn change(&mut self, new: Entry) {
        self.sweeps.settle(&new);

        let change = Change {
            old: self.set(&new),
            new,
        };
        self.history_bytes += change.cost();
        self.history.push_back(change);
    }

    /// Returns the latest versions of the keys in `scope`, in order.
    pub fn keys_in(&self, scope: &DeletionScope) -> Box<dyn Iterator<Item = &Entry> + '_> {
        match scope {
            DeletionScope::Range { key, end } => {
                Box::new(self.keys.range::<[u8], _>(KeyRange { key, end }.bounds()))
            }
            DeletionScope::Lease(id) => Box::new(self.lease_keys(*id)),
        }
    }

    /// Returns a tombstone for each key in `scope`.
    pub fn tombstones(&self, scope: &DeletionScope, revision: i64) -> Vec<Entry> {
        self.keys_in(scope)
            .map(|entry| Entry::deletion(entry.key(), revision))
            .collect()
    }

    /// Deletes keys whose tombstones will be logged later.
    pub fn delete_in_bulk(&mut self, id: DeletionId, tombstones: Vec<Entry>) {
        let history_before = self.history_bytes;
        for tombstone in &tombstones {
            if self.integrity == Integrity::Exact {
                self.change(tombstone.clone());
            } else {
                self.set(tombstone);
            }
        }

        self.grace_bytes = self.grace_bytes.max(self.history_bytes - history_before);
        self.grace_until = None;
        self.sweeps.begin(id, tombstones);
    }

    pub fn grace_deadline(&self) -> Option<Monotonic> {
        (self.grace_bytes > 0).then_some(self.grace_until.unwrap_or(Monotonic::ZERO))
    }

    /// Starts or ends the time for which the history keeps a bulk deletion.
    pub fn tick(&mut self, now: Monotonic) {
        if self.grace_bytes > 0 && *self.grace_until.get_or_insert(now + DELETION_GRACE_TIME) <= now
        {
            self.grace_bytes = 0;
        }
    }

    /// Plans the grant, change or end of a lease.
    pub fn plan_lease(&mut self, id: i64, terms: Option<LeaseTerms>) {
        let old = self.set_lease(id, terms);
        self.lease_undo.push_back((id, old));
    }

    /// Plans the import of a key that does not exist.
    pub fn plan_import(&mut self, entry: Entry) {
        self.set(&entry);
        self.imported.push(entry);
    }

    pub const fn has_planned_import(&self) -> bool {
        !self.imported.is_empty()
    }

    /// Completes a planned request, and returns the summary that follows its records.
    pub fn seal(&mut self) -> Summary {
        self.head.digest = self.digest;
        self.head
    }

    /// Marks the oldest planned record as committed.
    pub fn commit(&mut self, record: &TableRecord) {
        match &record.0 {
            Update::Key(entry) if self.is_swept(entry) => {
                self.sweeps.settle(entry);
            }
            Update::Key(entry) if self.is_imported(entry) => self.end_history(),
            Update::Key(_) | Update::Deletion(_, Some(_)) => {}
            Update::Deletion(id, None) => self.sweeps.end(*id),
            Update::Lease(..) => drop(self.lease_undo.pop_front()),
            Update::Summary(summary) => self.set_committed(*summary),
        }
    }

    /// Undoes the changes of keys after `revision`.
    pub fn undo_keys(&mut self, revision: i64) {
        self.sweeps.undo_after(revision);
        while let Some(change) = self
            .history
            .pop_back_if(|change| change.new.revision() > revision)
        {
            self.history_bytes -= change.cost();
            self.set(
                &change
                    .old
                    .unwrap_or_else(|| Entry::deletion(change.new.key(), revision)),
            );
        }
    }

    /// Undoes all planned changes.
    pub fn roll_back(&mut self) {
        self.undo_keys(self.committed.revision);
        while let Some(entry) = self.imported.pop() {
            self.set(&Entry::deletion(entry.key(), entry.revision()));
        }
        while let Some((id, terms)) = self.lease_undo.pop_back() {
            self.set_lease(id, terms);
        }
        self.head = self.committed;
    }

    /// Applies a committed record that another replica wrote, or that this one wrote before it restarted.
    pub fn load(&mut self, record: TableRecord) {
        let is_exact = self.integrity == Integrity::Exact;
        match record.0 {
            Update::Key(entry) if self.is_imported(&entry) => {
                self.set(&entry);
                self.end_history();
            }
            Update::Key(entry) => {
                self.sweeps.end_before(entry.revision());

                // The first tombstones can share a batch with their deletion, and then precede its summary.
                let is_awaited = self.sweeps.settle(&entry) && entry.is_deletion();
                if is_exact && !is_awaited && !self.is_swept(&entry) {
                    self.change(entry);
                } else {
                    self.set(&entry);
                }
            }
            Update::Deletion(id, Some(scope)) => {
                let tombstones = self.tombstones(&scope, id.revision);
                self.delete_in_bulk(id, tombstones);
            }
            Update::Deletion(id, None) => self.sweeps.end(id),
            Update::Lease(id, terms) => drop(self.set_lease(id, terms)),
            Update::Summary(summary) => {
                self.sweeps.end_before(summary.revision);
                self.set_committed(summary);
                self.head = summary;
                if summary.digest != self.digest {
                    self.note_gap();
                    self.integrity = Integrity::Broken;
                } else if !is_exact {
                    self.integrity = Integrity::Exact;
                    self.history_from = summary.revision + 1;
                }
            }
        }
    }

    /// Distrusts the state until a summary confirms it. A log with missing records passes through states that never
    /// existed, so the history ends here.
    pub fn note_gap(&mut self) {
        self.integrity = Integrity::Incomplete;
        self.history_bytes = 0;
        self.history.clear();
    }

    /// Accepts the loaded keys although no summary confirms them.
    pub fn salvage(&mut self) {
        let revisions = self
            .keys
            .iter()
            .map(Entry::revision)
            .chain(self.sweeps.last_revision());
        self.committed.revision = revisions.fold(self.committed.revision, i64::max);
        self.head = self.committed;
        self.history_from = self.committed.revision + 1;
        self.integrity = Integrity::Exact;
    }

    /// Returns the leases that have keys but no terms. Only a salvaged table has any.
    pub fn lost_leases(&self) -> Vec<i64> {
        let attached = self.attached.keys().copied();
        attached
            .filter(|id| !self.leases.contains_key(id))
            .collect()
    }

    /// Drops the revisions that clients have compacted, and then the oldest ones until the history fits `bytes_max`.
    pub fn trim_history(&mut self, bytes_max: u64) {
        let bytes_max = bytes_max + self.grace_bytes;
        self.history_from = self.history_from.max(self.committed.compacted);
        while let Some(oldest) = self.history.front() {
            let revision = oldest.new.revision();
            if self.history_bytes > bytes_max && revision <= self.committed.revision {
                self.history_from = self.history_from.max(revision + 1);
            }
            if revision >= self.history_from {
                break;
            }
            self.history_bytes -= oldest.cost();
            self.history.pop_front();
        }

        if self.history.capacity() > self.history.len().max(1024) * 4 {
            self.history.shrink_to(self.history.len() * 2);
        }
    }

    /// Returns whether an entry is a tombstone of a bulk deletion that has already taken effect.
    fn is_swept(&self, entry: &Entry) -> bool {
        entry.is_deletion() && entry.revision() <= self.committed.revision
    }

    /// Returns whether a logged entry was imported. A put always has a new revision.
    fn is_imported(&self, entry: &Entry) -> bool {
        !entry.is_deletion() && entry.revision() <= self.committed.revision
    }

    /// Makes all current watches fail as compacted, because an imported key has no event.
    fn end_history(&mut self) {
        self.history_from = self
            .history_from
            .max(self.committed.revision + IMPORT_REVISIONS);
    }

    fn set_committed(&mut self, summary: Summary) {
        // The digest says whether the table was empty at this summary. A leader's keys include later, planned changes.
        if self.committed == Summary::default() && summary.digest == 0 {
            self.first_revision = summary.compacted.max(1);
        }

        // The revision leapt after a recovery, so changes before the leap may be missing.
        if summary.lineage != self.committed.lineage && self.committed.lineage != 0 {
            self.history_from = self.history_from.max(summary.compacted);
        }
        self.committed = summary;
        self.imported.clear();
    }

    /// Writes or deletes a key, and returns the version that it replaces.
    fn set(&mut self, new: &Entry) -> Option<Entry> {
        let old = if new.is_deletion() {
            self.keys.take(new.key())
        } else {
            self.keys.replace(new.clone())
        };

        if let Some(old) = &old {
            self.bytes -= old.cost();
            self.retired_bytes += old.cost();
            self.digest = self.digest.wrapping_sub(hash(old.key(), old.revision()));
            let lease = old.stamps().lease;
            if let Some(attached) = self.attached.get_mut(&lease) {
                attached.keys.remove(old.key());
                self.leased_keys -= 1;
                attached.bytes -= old.key_cost();
                if attached.keys.is_empty() {
                    self.attached.remove(&lease);
                }
            }
        }

        if !new.is_deletion() {
            self.bytes += new.cost();
            self.digest = self.digest.wrapping_add(hash(new.key(), new.revision()));
            if new.stamps().lease != 0 {
                let attached = self.attached.entry(new.stamps().lease).or_default();
                attached.keys.insert(new.clone());
                self.leased_keys += 1;
                attached.bytes += new.key_cost();
            }
        }

        old
    }

    fn set_lease(&mut self, id: i64, terms: Option<LeaseTerms>) -> Option<LeaseTerms> {
        let hash = |terms: LeaseTerms| {
            hash(
                &id.to_le_bytes(),
                -terms.ttl ^ terms.remaining.rotate_left(32),
            )
        };

        let old = match terms {
            Some(terms) => self.leases.insert(id, terms),
            None => self.leases.remove(&id),
        };
        let cost = |terms: Option<LeaseTerms>| terms.map_or(0, |_| ENTRY_OVERHEAD_BYTES);
        self.bytes = self.bytes + cost(terms) - cost(old);
        self.digest = self
            .digest
            .wrapping_add(terms.map_or(0, hash))
            .wrapping_sub(old.map_or(0, hash));

        old
    }
}

impl Change {
    /// Returns the memory that only the history keeps allocated.
    fn cost(&self) -> u64 {
        let deletion = if self.new.is_deletion() {
            self.new.cost()
        } else {
            0
        };
        2 * size_of::<Self>() as u64 + deletion + self.old.as_ref().map_or(0, Entry::cost)
    }
}

/// Hashes bytes and a number with FNV-1a, and mixes the result so that sums of hashes rarely collide. Summaries store
/// such sums, so this function is part of the data format.
pub(super) fn hash(bytes: &[u8], number: i64) -> i64 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
    let hash = bytes
        .iter()
        .chain(&number.to_le_bytes())
        .fold(0xcbf2_9ce4_8422_2325, step);
    let hash = (hash ^ (hash >> 32)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (hash ^ (hash >> 29)).cast_signed()
}
