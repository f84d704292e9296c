//! Exports all keys and leases at one revision, and imports keys with the revisions that they had elsewhere.
//!
//! An imported key is not a change in the history. An import therefore first raises the table's revision above the
//! source's, and each chunk then compacts the history, so that watchers read the keys again.

use super::entry::{Entry, Stamps};
use super::execution::header;
use super::leader::{Planner, is_long};
use super::limits::{
    CHECKPOINT_INTERVAL, ENTRY_OVERHEAD_BYTES, IMPORT_BYTES_MAX, IMPORT_ITEMS_MAX,
    IMPORTED_REVISION_MAX, TTL_MAX, TTL_MIN,
};
use super::pieces::{EntryRole, Piece};
use super::ranges::KeyRange;
use super::record::{LeaseTerms, TableRecord, Update};
use super::{Outcome, TableAnswer, TableError};
use alloc::vec;
use alloc::vec::Vec;
use prost::Message;
use raftline_proto::etcdserverpb::{ImportResponse, SavedLease, TableChunk};
use raftline_proto::mvccpb::KeyValue;

/// The revisions that one chunk uses. With two, even a watch of the very next revision starts before the compaction.
pub(super) const IMPORT_REVISIONS: i64 = 2;

/// Returns whether a chunk is valid and small enough for one request.
#[must_use]
pub fn is_importable(chunk: &TableChunk) -> bool {
    let is_valid_key = |key: &KeyValue| {
        !key.key.is_empty()
            && (1..=key.mod_revision).contains(&key.create_revision)
            && (1..=IMPORTED_REVISION_MAX).contains(&key.version)
    };
    let is_valid_lease = |lease: &SavedLease| lease.id != 0 && (1..=TTL_MAX).contains(&lease.ttl);

    (0..=IMPORTED_REVISION_MAX).contains(&chunk.revision)
        && chunk.kvs.len() + chunk.leases.len() <= IMPORT_ITEMS_MAX
        && chunk.encoded_len() <= IMPORT_BYTES_MAX
        && chunk.kvs.iter().all(is_valid_key)
        && chunk.leases.iter().all(is_valid_lease)
}

impl Planner<'_> {
    /// Keeps the whole table as a paged answer. This runs on the leader, which alone knows the leases' remaining times.
    pub(super) fn snapshot(&mut self) -> TableAnswer {
        let revision = self.store.head.revision;
        let start = TableChunk {
            revision,
            ..TableChunk::default()
        };
        let mut pieces = vec![Piece::Encoded(start.encode_to_vec())];

        for (id, terms) in self.store.leases() {
            let lease = SavedLease {
                id: *id,
                ttl: terms.ttl,
                remaining: self.leader.leases.seconds_left(*id, self.now.monotonic),
            };
            let chunk = TableChunk {
                leases: vec![lease],
                ..TableChunk::default()
            };
            pieces.push(Piece::Encoded(chunk.encode_to_vec()));
        }

        // A chunk has its keys in the same field as the response to a read.
        let all = KeyRange {
            key: &[0],
            end: &[0],
        };
        for entry in self.store.entries(all, revision) {
            pieces.push(Piece::Entry(entry.clone(), EntryRole::Read));
        }

        self.pages
            .open(self.now, pieces, revision, self.store)
            .map(Outcome::Paged)
    }

    /// Plans the import of a chunk. No other change may be planned.
    pub(super) fn import(&mut self, chunk: &TableChunk) -> TableAnswer {
        let before = self.store.committed.revision;
        if chunk.kvs.iter().any(|key| key.mod_revision > before) {
            return Err(TableError::FutureRevision);
        }

        let missing = chunk
            .kvs
            .iter()
            .filter(|key| self.store.get(&key.key).is_none());
        let entries: Vec<Entry> = missing.map(entry_of).collect();
        let cost: u64 = entries.iter().map(Entry::cost).sum();
        self.check_space(cost + chunk.leases.len() as u64 * ENTRY_OVERHEAD_BYTES)?;

        let mut records = Vec::new();
        for lease in &chunk.leases {
            records.push(self.import_lease(lease));
        }
        for entry in entries {
            let lease = entry.stamps().lease;
            if lease == 0 || self.store.leases().contains_key(&lease) {
                self.store.plan_import(entry.clone());
                records.push(TableRecord(Update::Key(entry)));
            }
        }

        let revision = before.max(chunk.revision) + IMPORT_REVISIONS;
        self.store.head.revision = revision;
        self.store.head.compacted = revision;
        self.append(records, cost);
        Ok(Outcome::Import(ImportResponse {
            header: header(revision),
        }))
    }

    /// Treats a lease as a new leader does: a long one continues, and a short one starts again.
    fn import_lease(&mut self, lease: &SavedLease) -> TableRecord {
        let now = self.now.monotonic;
        let mut terms = LeaseTerms {
            ttl: lease.ttl.max(TTL_MIN),
            remaining: 0,
        };
        let mut seconds = terms.ttl;
        if is_long(&terms) {
            // The saved time was rounded down.
            seconds = lease.remaining.saturating_add(1).clamp(TTL_MIN, terms.ttl);
            terms.remaining = seconds;
            self.leader
                .checkpoint_at
                .get_or_insert(now + CHECKPOINT_INTERVAL);
        }

        self.leader.leases.start(lease.id, now, seconds);
        self.store.plan_lease(lease.id, Some(terms));
        TableRecord(Update::Lease(lease.id, Some(terms)))
    }
}

fn entry_of(key: &KeyValue) -> Entry {
    let stamps = Stamps {
        revision: key.mod_revision,
        created: key.create_revision,
        version: key.version,
        lease: key.lease,
    };
    Entry::new(&key.key, &key.value, stamps)
}
