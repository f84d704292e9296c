//! Plans a table's changes on the leader, and holds each answer back until the changes before it have committed.

use super::deletions::DeletionScope;
use super::execution::{Execution, header};
use super::lease_clock::LeaseClock;
use super::limits::{
    AMPLIFIED_BYTES_MIN, CHECKPOINT_INTERVAL, ENTRY_OVERHEAD_BYTES, EXPIRIES_AT_ONCE, EXPIRY_RETRY,
    HELD_ANSWERS_MAX, LOST_LEASE_TTL, PLANNED_BYTES_MAX, SWEEP_BATCH_BYTES, SWEEP_RETRY, TTL_MIN,
};
use super::lineage::Lineage;
use super::memory::MemoryShare;
use super::pages::PagedAnswers;
use super::record::{LeaseTerms, TableRecord, Update};
use super::store::TableStore;
use super::{BoundedOperation, Operation, Outcome, TableAnswer, TableError, TableOutputs};
use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec;
use alloc::vec::Vec;
use raftline_machines::machine::{Abort, Output};
use raftline_proto::etcdserverpb::{
    CompactionResponse, LeaseGrantResponse, LeaseKeepAliveResponse, LeaseLeasesResponse,
    LeaseRevokeResponse, LeaseStatus, LeaseTimeToLiveResponse,
};
use raftline_proto::ids::Term;
use raftline_proto::table::{AmplifiedWrite, TableReply};
use raftline_proto::time::{Monotonic, Now};
use raftline_shard::types::RequestId;

/// The state that only a table's leader keeps.
#[derive(Debug)]
pub(super) struct TableLeader {
    lineage: Lineage,
    /// The number of the lineage, which this leader writes into summaries.
    lineage_number: i64,
    term: Term,
    pub leases: LeaseClock,
    /// When to log the time that long leases have left. `None` while there is no such lease.
    pub checkpoint_at: Option<Monotonic>,
    /// The cost of each planned change that has not committed, oldest first.
    planned: VecDeque<u64>,
    planned_bytes: u64,
    /// The number of changes that this leader has committed.
    committed: u64,
    held: VecDeque<HeldAnswer>,
    /// Whether an append that was rolled back may still commit. It may contain the expiry of a lease.
    has_unknown_append: bool,
    /// The revision through which the tombstones of bulk deletions are planned.
    swept_through: i64,
    /// When to plan those tombstones again, after their append has failed.
    sweep_at: Option<Monotonic>,
    /// When to plan the records of the takeover again, after their append has failed.
    takeover_at: Option<Monotonic>,
}

#[derive(Debug)]
struct HeldAnswer {
    /// The value of `committed` at which the answer may be sent.
    after: u64,
    request: RequestId,
    answer: TableAnswer,
    /// Whether the request changed the table. Its own commit then proves that this replica was the leader.
    is_change: bool,
}

impl TableLeader {
    /// Takes over a table. Each lease starts again, because its last renewal is known only to the previous leader.
    pub fn new(store: &TableStore, lineage: Lineage, term: Term, now: Monotonic) -> Self {
        let mut leases = LeaseClock::default();
        for (id, terms) in store.leases() {
            leases.start(
                *id,
                now,
                if terms.remaining > 0 {
                    terms.remaining
                } else {
                    terms.ttl
                },
            );
        }

        Self {
            lineage,
            lineage_number: lineage.number(term),
            term,
            leases,
            checkpoint_at: store
                .leases()
                .values()
                .any(is_long)
                .then(|| now + CHECKPOINT_INTERVAL),
            planned: VecDeque::new(),
            planned_bytes: 0,
            committed: 0,
            held: VecDeque::new(),
            has_unknown_append: false,
            swept_through: 0,
            sweep_at: None,
            takeover_at: None,
        }
    }

    pub fn deadline(&self) -> Option<Monotonic> {
        self.leases
            .first()
            .map(|(deadline, _)| deadline)
            .into_iter()
            .chain(self.checkpoint_at)
            .chain(self.sweep_at)
            .chain(self.takeover_at)
            .min()
    }

    /// Sends the answers that waited for `record`.
    pub fn committed(
        &mut self,
        record: &TableRecord,
        store: &TableStore,
        outputs: &mut TableOutputs,
    ) {
        if let Update::Lease(id, None) = record.0
            && !store.leases().contains_key(&id)
        {
            self.leases.remove(id);
        }

        if record.is_summary() {
            self.planned_bytes -= self.planned.pop_front().unwrap_or_default();
            self.committed += 1;
            self.has_unknown_append = false;
            self.release(outputs);
        }
    }

    /// Fails all waiting requests, because the planned changes were dropped.
    pub fn abort(&mut self, abort: Abort, outputs: &mut TableOutputs) {
        for HeldAnswer {
            request, is_change, ..
        } in self.held.drain(..)
        {
            let error = match abort {
                Abort::Unknown if is_change => TableError::OutcomeUnknown,
                Abort::DiskFull if is_change => TableError::DiskFull,
                Abort::Rejected | Abort::Unknown | Abort::DiskFull => TableError::Unavailable,
            };
            outputs.push(Output::Respond {
                request,
                answer: Err(error),
            });
        }

        self.has_unknown_append |= matches!(abort, Abort::Unknown);
        self.planned.clear();
        self.planned_bytes = 0;
        self.swept_through = 0;
    }

    /// Schedules the rolled-back records that no client would send again: the rest of a sweep, and those of the takeover.
    pub fn schedule_retries(&mut self, store: &TableStore, now: Monotonic) {
        self.sweep_at = store.sweeps.last_revision().map(|_| now + SWEEP_RETRY);

        let is_unfinished =
            store.head.lineage != self.lineage_number || !store.lost_leases().is_empty();
        self.takeover_at = is_unfinished.then(|| now + SWEEP_RETRY);
    }

    fn release(&mut self, outputs: &mut TableOutputs) {
        while let Some(held) = self.held.pop_front_if(|held| held.after <= self.committed) {
            let HeldAnswer {
                request,
                answer,
                is_change,
                ..
            } = held;

            outputs.push(match is_change {
                true => Output::Respond { request, answer },
                false => Output::RespondIfLeader { request, answer },
            });
        }
    }
}

/// The parts of a table that one call on the leader works with.
pub(super) struct Planner<'a> {
    pub now: Now,
    pub store: &'a mut TableStore,
    pub leader: &'a mut TableLeader,
    pub memory: &'a MemoryShare,
    pub quota_bytes: u64,
    /// See [`Execution::bulk_threshold`].
    pub bulk_threshold: u64,
    pub pages: &'a mut PagedAnswers,
    pub outputs: &'a mut TableOutputs,
}

impl Planner<'_> {
    pub fn handle(&mut self, id: RequestId, request: &BoundedOperation) {
        if self.leader.held.len() >= HELD_ANSWERS_MAX
            || self.leader.planned_bytes >= PLANNED_BYTES_MAX
            || self.leader.sweep_at.is_some()
        {
            self.outputs.push(Output::Respond {
                request: id,
                answer: Err(TableError::Unavailable),
            });
            return;
        }

        self.prepare();
        let before = self.leader.planned.len();
        let answer = self.answer(request);
        let planned = self.leader.planned.len();
        let after = self.leader.committed + planned as u64;
        let is_change = planned > before;
        self.leader.held.push_back(HeldAnswer {
            after,
            request: id,
            answer,
            is_change,
        });

        // The answer must not wait for the tombstones, because their failure does not undo the deletion.
        self.sweep();
        self.leader.release(self.outputs);
    }

    /// Plans the missing tombstones of bulk deletions. It must run before the next revision is planned.
    fn sweep(&mut self) {
        let updates = self.store.sweeps.updates_after(self.leader.swept_through);
        self.leader.swept_through = self.store.head.revision;
        self.leader.sweep_at = None;

        // These batches count as free, because a full queue would reject the renewals of leases.
        let mut records = Vec::new();
        let mut bytes = 0;
        for update in updates {
            if let Update::Key(tombstone) = &update {
                bytes += tombstone.cost();
            }
            records.push(TableRecord(update));

            if bytes >= SWEEP_BATCH_BYTES {
                self.append(core::mem::take(&mut records), 0);
                bytes = 0;
            }
        }

        if !records.is_empty() {
            self.append(records, 0);
        }
    }

    /// Plans the records with which a new leader starts. After a restore, followers cannot load the table without them.
    pub fn take_over(&mut self) {
        self.leader.takeover_at = None;
        self.prepare();
        self.replace_lost_leases();
    }

    /// Plans the records that must precede this leader's next change.
    pub fn prepare(&mut self) {
        self.sweep();
        self.claim_lineage();
    }

    /// Writes this leader's lineage to the log, unless it is there. If the table was restored from a backup or
    /// recovered from one replica, it may have lost changes. The revision then leaps, so that no revision and no
    /// fencing token is used twice.
    fn claim_lineage(&mut self) {
        let head = &mut self.store.head;
        if head.lineage == self.leader.lineage_number {
            return;
        }

        if let Some(revision) = self
            .leader
            .lineage
            .leap(head, self.leader.term, self.now.wall)
        {
            head.revision = revision;
            head.compacted = head.revision;
        }
        head.lineage = self.leader.lineage_number;
        self.append(Vec::new(), 0);
    }

    /// Grants the leases that keys refer to, but whose records a setback has lost. Those keys would never expire.
    fn replace_lost_leases(&mut self) {
        for id in self.store.lost_leases() {
            self.set_terms(
                id,
                LeaseTerms {
                    ttl: LOST_LEASE_TTL,
                    remaining: 0,
                },
            );
            self.leader
                .leases
                .start(id, self.now.monotonic, LOST_LEASE_TTL);
        }
    }

    /// Expires leases, resumes a failed sweep or takeover, and logs the time that long leases have left.
    pub fn tick(&mut self) {
        let now = self.now.monotonic;
        if self.leader.takeover_at.is_some_and(|at| at <= now) {
            self.take_over();
        }

        for _ in 0..EXPIRIES_AT_ONCE {
            let Some((_, lease)) = self
                .leader
                .leases
                .first()
                .filter(|(deadline, _)| *deadline <= now)
            else {
                break;
            };

            self.prepare();
            self.leader.leases.set(lease, now + EXPIRY_RETRY);
            if self.revoke(lease).is_err() && self.leader.planned.is_empty() {
                // The lease's grant was rolled back.
                self.leader.leases.remove(lease);
            }
        }

        match self.leader.sweep_at {
            None => self.sweep(),
            Some(at) if at <= now => self.prepare(),
            Some(_) => {}
        }

        if self.leader.checkpoint_at.is_some_and(|at| at <= now) {
            self.checkpoint();
        }
    }

    fn answer(&mut self, request: &BoundedOperation) -> TableAnswer {
        let now = self.now.monotonic;
        let revision = self.store.head.revision;
        let exceeds = |bytes| {
            request
                .reserved_bytes
                .is_some_and(|reserved| bytes > reserved)
        };
        let lease_list_bytes = self.store.leases().len() as u64 * LISTED_LEASE_BYTES;

        match &request.operation {
            Operation::TimeToLive(query)
                if query.keys && exceeds(self.store.lease_key_bytes(query.id)) =>
            {
                Ok(Outcome::NeededBytes(self.store.lease_key_bytes(query.id)))
            }
            Operation::Leases(_) if exceeds(lease_list_bytes) => {
                Ok(Outcome::NeededBytes(lease_list_bytes))
            }
            Operation::Snapshot(_) => self.snapshot(),
            // A rollback undoes imported keys last, so they must be the oldest planned change.
            Operation::Import(_) if !self.leader.planned.is_empty() => Err(TableError::Unavailable),
            Operation::Import(chunk) => self.import(chunk),
            Operation::Grant(grant) => self.grant(grant.id, grant.ttl.max(TTL_MIN)),
            Operation::Revoke(revoke) => {
                self.revoke(revoke.id)?;
                Ok(Outcome::Revoke(LeaseRevokeResponse {
                    header: header(self.store.head.revision),
                }))
            }
            Operation::KeepAlive(renewal) => {
                let id = renewal.id;
                let ttl = self.renew(renewal.id);
                Ok(Outcome::KeepAlive(LeaseKeepAliveResponse {
                    header: header(revision),
                    id,
                    ttl,
                }))
            }
            Operation::TimeToLive(query) => {
                let id = query.id;
                let terms = self.store.leases().get(&query.id);
                let keys = self.store.lease_keys(id).take_while(|_| query.keys);
                Ok(Outcome::TimeToLive(LeaseTimeToLiveResponse {
                    header: header(revision),
                    id,
                    ttl: terms.map_or(-1, |_| self.leader.leases.seconds_left(id, now)),
                    granted_ttl: terms.map_or(0, |terms| terms.ttl),
                    keys: keys.map(|entry| entry.to_message().key).collect(),
                }))
            }
            Operation::Leases(_) => {
                let leases = self
                    .store
                    .leases()
                    .keys()
                    .map(|id| LeaseStatus { id: *id })
                    .collect();

                Ok(Outcome::Leases(LeaseLeasesResponse {
                    header: header(revision),
                    leases,
                }))
            }
            Operation::Compact(compact) if compact.revision <= self.store.head.compacted => {
                Err(TableError::Compacted)
            }
            Operation::Compact(compact) if compact.revision > revision => {
                Err(TableError::FutureRevision)
            }
            Operation::Compact(compact) => {
                self.store.head.compacted = compact.revision;
                self.append(Vec::new(), 0);
                Ok(Outcome::Compact(CompactionResponse {
                    header: header(revision),
                }))
            }
            Operation::Range(_)
            | Operation::Put(_)
            | Operation::DeleteRange(_)
            | Operation::Txn(_)
            | Operation::Poll(_)
            | Operation::Page(_)
            | Operation::Usage(_) => self.change_keys(request),
        }
    }

    fn change_keys(&mut self, request: &BoundedOperation) -> TableAnswer {
        let before = self.store.head;
        let bytes_before = self.store.bytes();
        let mut execution = Execution::new(self.store, before, request.reserved_bytes);
        execution.bulk_threshold = self.bulk_threshold;
        let answer = if request.is_paged {
            execution.run_paged(&request.operation, self.now, self.pages)
        } else {
            execution.run(&request.operation)
        };

        let revision = execution.revision();
        let records = execution.records;
        let cost = execution.bytes;
        let written_bytes = cost.saturating_sub(records.len() as u64 * ENTRY_OVERHEAD_BYTES)
            + execution.bulk_key_bytes;
        let is_amplified =
            request.reserved_bytes.is_some() && execution.unsent_bytes >= AMPLIFIED_BYTES_MIN;

        let grows = self.store.bytes() > bytes_before;
        let answer = answer.and_then(|outcome| {
            if grows {
                self.check_space(0).map(|()| outcome)
            } else {
                Ok(outcome)
            }
        });

        if matches!(answer, Err(_) | Ok(Outcome::NeededBytes(_))) {
            self.store.undo_keys(before.revision);
            return answer;
        }

        if !records.is_empty() {
            self.store.head.revision = revision;
            self.append(records, cost);
        }
        if !is_amplified {
            return answer;
        }

        let reply = Some(Box::new(TableReply {
            outcome: Some(answer?),
        }));
        Ok(Outcome::Amplified(Box::new(AmplifiedWrite {
            written_bytes,
            reply,
        })))
    }

    /// Checks that the table's contents and `more` bytes fit its quota and the broker's memory.
    pub(super) fn check_space(&self, more: u64) -> Result<(), TableError> {
        let bytes = self.store.bytes() + more;
        if bytes > self.quota_bytes {
            return Err(TableError::QuotaExceeded);
        }
        self.memory
            .allows(bytes)
            .then_some(())
            .ok_or(TableError::MemoryFull)
    }

    fn grant(&mut self, id: i64, ttl: i64) -> TableAnswer {
        if id == 0 {
            return Err(TableError::LeaseNotFound);
        }
        if self.store.leases().contains_key(&id) {
            return Err(TableError::LeaseExists);
        }

        self.check_space(ENTRY_OVERHEAD_BYTES)?;
        let terms = LeaseTerms { ttl, remaining: 0 };
        self.set_terms(id, terms);
        self.leader.leases.start(id, self.now.monotonic, ttl);

        if is_long(&terms) {
            self.leader
                .checkpoint_at
                .get_or_insert(self.now.monotonic + CHECKPOINT_INTERVAL);
        }

        let header = header(self.store.head.revision);
        Ok(Outcome::Grant(LeaseGrantResponse {
            header,
            id,
            ttl,
            ..LeaseGrantResponse::default()
        }))
    }

    /// Restarts a lease, and returns its time to live, or 0 if it does not exist.
    fn renew(&mut self, id: i64) -> i64 {
        let Some(LeaseTerms { ttl, remaining }) = self.store.leases().get(&id).copied() else {
            return 0;
        };

        self.leader.leases.start(id, self.now.monotonic, ttl);
        if remaining != 0 {
            // Otherwise the next leader would continue from the checkpoint, and end the lease early.
            self.set_terms(id, LeaseTerms { ttl, remaining: 0 });
        } else if self.leader.has_unknown_append {
            // The answer waits for this change. If the earlier append commits first, the leader resigns instead.
            self.append(Vec::new(), 0);
        }

        ttl
    }

    /// Ends a lease, and deletes all its keys in one revision.
    fn revoke(&mut self, id: i64) -> Result<(), TableError> {
        if !self.store.leases().contains_key(&id) {
            return Err(TableError::LeaseNotFound);
        }

        let before = self.store.head;
        let mut execution = Execution::new(self.store, before, None);
        execution.bulk_threshold = self.bulk_threshold;
        execution
            .delete(DeletionScope::Lease(id))
            .expect("a bulk deletion has no size limit");

        let revision = execution.revision();
        let mut records = execution.records;
        let cost = execution.bytes;
        self.store.head.revision = revision;
        self.store.plan_lease(id, None);
        records.push(TableRecord(Update::Lease(id, None)));
        self.append(records, cost);
        Ok(())
    }

    fn checkpoint(&mut self) {
        let now = self.now.monotonic;
        let long = self
            .store
            .leases()
            .iter()
            .filter(|(_, terms)| is_long(terms));
        let long: Vec<(i64, i64)> = long.map(|(id, terms)| (*id, terms.ttl)).collect();
        self.leader.checkpoint_at = (!long.is_empty()).then(|| now + CHECKPOINT_INTERVAL);

        for (id, ttl) in long {
            let remaining = self.leader.leases.seconds_left(id, now) + 1;
            // A lease that was renewed recently would only be reset again by its next renewal.
            if ttl - remaining >= CHECKPOINT_INTERVAL.as_secs().cast_signed() / 2 {
                self.set_terms(id, LeaseTerms { ttl, remaining });
            }
        }
    }

    fn set_terms(&mut self, id: i64, terms: LeaseTerms) {
        self.store.plan_lease(id, Some(terms));
        self.append(vec![TableRecord(Update::Lease(id, Some(terms)))], 0);
    }

    /// Requests the append of one atomic change, whose keys have the given cost.
    pub(super) fn append(&mut self, mut records: Vec<TableRecord>, cost: u64) {
        records.push(TableRecord(Update::Summary(self.store.seal())));
        self.leader.planned.push_back(cost);
        self.leader.planned_bytes += cost;
        self.outputs.push(Output::Append { records });
    }
}

pub(super) fn is_long(terms: &LeaseTerms) -> bool {
    terms.ttl.unsigned_abs() > CHECKPOINT_INTERVAL.as_secs()
}

/// The largest encoded size of one lease in the list of all leases.
const LISTED_LEASE_BYTES: u64 = 13;
