//! One region of a Redis table as a pure state machine. A table that is not sharded has a single region.
//! `docs/internals/redis.md` explains the design.
//!
//! Every replica holds the region in memory, and answers reads. The leader executes commands against its state, and logs
//! the resulting keys and elements. The two rules of [`crate::tables`] keep its answers linearizable.
//!
//! Suggested reading order: `cell`, `sorted_cells`, `store` and `record` (the data); `database`, [`commands`] and
//! `execution` (one request); `leader` and `watches` (writes); `upkeep` (expiry and garbage); `change_list`,
//! `transfer` and [`split`] (splits); [`limits`].

pub mod commands;
pub mod limits;
pub mod split;

mod cell;
mod change_list;
mod database;
mod execution;
mod leader;
mod record;
mod setbacks;
mod sorted_cells;
mod store;
mod transfer;
mod upkeep;
mod watches;

pub use cell::{first_position, slot_of_cursor};
pub use execution::{TRANSACTION_END, fixed_reply, transaction_start};
pub use raftline_proto::redis::region_reply::Outcome;
pub use raftline_proto::redis::region_request::Operation;
pub use record::RegionRecord;

use crate::tables::limits::is_nearly_full;
use crate::tables::memory::MemoryShare;
use crate::tables::{MemoryBudget, TableError};
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use change_list::ChangeList;
use core::ops::Range;
use database::Database;
use leader::{Proof, RegionLeader};
use raftline_machines::history::LogHistory;
use raftline_machines::machine::{
    Abort, EncodedRecord, Expiry, Freshness, Integrity, LoadError, Machine, Output, State,
};
use raftline_proto::batch::Record;
use raftline_proto::ids::{PartitionIndex, Term};
use raftline_proto::redis::{Slots, Usage};
use raftline_proto::time::{Monotonic, Now};
use raftline_shard::topic_configs::regions::RegionMap;
use raftline_shard::topic_configs::tables::quota_bytes;
use raftline_shard::types::RequestId;
use record::RegionUpdate;
use setbacks::Setbacks;
use transfer::SplitRestart;

/// The result of an [`Operation`]. It is never `Ok(Outcome::Error)`, which exists for forwarding.
pub type RegionAnswer = Result<Outcome, TableError>;

type RegionOutputs = Vec<Output<RegionAnswer, RegionRecord>>;

/// One replica of a region.
#[derive(Debug)]
pub struct Region {
    partition: PartitionIndex,
    db: Database,
    integrity: Integrity,
    /// The slots that the metadata routes to this region. They can be out of date, so only the slots in the region's
    /// own log decide which commands it accepts.
    routed: Option<Range<u16>>,
    setbacks: Setbacks,
    quota_bytes: u64,
    memory: MemoryShare,
    changes: ChangeList,
    page_bytes: u64,
    /// Keys expire up to this time: the last reading of the wall clock, if that can be trusted.
    expiry_horizon: i64,
    /// `Some` exactly while this replica leads.
    leader: Option<RegionLeader>,
}

/// Returns the consistency that an operation needs.
#[must_use]
pub const fn freshness(operation: &Operation) -> Freshness {
    match operation {
        Operation::Commands(commands) if !commands.needs_leader => Freshness::ReplicaLinearizable,
        Operation::Usage(usage) if usage.linearizable => Freshness::ReplicaLinearizable,
        Operation::Usage(_) => Freshness::ReplicaLocal,
        Operation::Commands(_) | Operation::Export(_) | Operation::Import(_) => Freshness::Local,
    }
}

/// Returns whether an operation may be sent again although it may have been executed.
#[must_use]
pub const fn is_repeatable(operation: &Operation) -> bool {
    !matches!(operation, Operation::Commands(commands) if commands.needs_leader)
}

/// Converts a range of slots to its message.
#[must_use]
pub fn slots_message(slots: &Range<u16>) -> Slots {
    Slots {
        from: slots.start.into(),
        up_to: slots.end.into(),
    }
}

impl Region {
    /// Creates an empty replica, whose memory counts against `memory`.
    #[must_use]
    pub fn new(partition: PartitionIndex, memory: Arc<MemoryBudget>) -> Self {
        Self {
            partition,
            db: Database::default(),
            integrity: Integrity::Exact,
            routed: None,
            setbacks: Setbacks::default(),
            quota_bytes: quota_bytes(&BTreeMap::new()),
            memory: MemoryShare::new(memory),
            changes: ChangeList::default(),
            page_bytes: limits::PAGE_BYTES,
            expiry_horizon: i64::MIN,
            leader: None,
        }
    }

    /// Replaces [`limits::PAGE_BYTES`], so that the copy of a small region takes many steps.
    #[must_use]
    pub fn with_page_bytes(self, page_bytes: u64) -> Self {
        Self { page_bytes, ..self }
    }

    /// Returns the region's size. On the leader, it includes the planned changes.
    #[must_use]
    pub fn usage(&self) -> Usage {
        let store = &self.db.store;
        Usage {
            keys: store.key_count() as u64,
            expiring_keys: store.expiries().len() as u64,
            bytes: store.bytes(),
            quota_bytes: self.quota_bytes,
            middle_slot: store.middle_slot().map(u32::from),
            has_garbage: store.has_flushed_keys() || store.has_foreign_cells(),
        }
    }

    /// Returns whether the region holds elements of deleted collections.
    #[must_use]
    pub fn has_orphans(&self) -> bool {
        self.db.store.orphans().next().is_some()
    }

    /// Returns the work of all commands since the log was loaded, in the units of [`limits::REQUEST_WORK`].
    #[must_use]
    pub fn work(&self) -> u64 {
        self.db.work.total()
    }

    /// Returns a checksum of all keys and elements.
    #[must_use]
    pub const fn digest(&self) -> u64 {
        self.db.store.digest()
    }

    fn answer(&mut self, now: Now, operation: Operation) -> RegionAnswer {
        match operation {
            Operation::Commands(commands) => self.execute(now, &commands),
            Operation::Usage(_) => Ok(Outcome::Usage(self.usage())),
            Operation::Export(export) => self.export(now, &export).map(Outcome::Page),
            Operation::Import(import) => self.import(import.page).map(Outcome::Progress),
        }
    }

    /// Appends the changes that the database has collected. Returns false if there were none.
    fn append_changes(&mut self, now: Now, outputs: &mut RegionOutputs) -> bool {
        let Some((leader, changes)) = self
            .leader
            .as_mut()
            .and_then(|it| Some((it, self.db.seal()?)))
        else {
            return false;
        };

        outputs.push(Output::Append {
            records: leader.plan(changes),
        });
        self.account_memory();
        self.schedule_upkeep(now);
        true
    }

    fn drop_planned_changes(&mut self, abort: Abort, outputs: &mut RegionOutputs) {
        if let Some(leader) = &mut self.leader {
            leader.abort(abort, &mut self.db, outputs);
        }
        self.account_memory();
    }

    fn account_memory(&mut self) {
        self.memory.set(
            self.db.store.bytes(),
            self.db.store.index_bytes(),
            self.changes.bytes(),
        );
    }
}

impl State for Region {
    fn load(&mut self, record: &Record<'_>) -> Result<(), LoadError> {
        let record = RegionRecord::decode(record)?;
        self.changes.push(&record);
        match record.0 {
            RegionUpdate::Change(change) => {
                let before = self.db.store.bytes();
                self.db.store.apply(&change);
                if self.db.store.bytes() > before {
                    self.account_memory();
                    self.memory.check_replica()?;
                }
            }
            RegionUpdate::Summary(summary) => {
                let is_exact = summary.digest == self.digest();
                self.integrity = if is_exact {
                    Integrity::Exact
                } else {
                    Integrity::Broken
                };
                self.db.set_summary(summary);
            }
        }

        Ok(())
    }

    fn restore(&mut self, _: &[u8]) -> Result<u64, LoadError> {
        Err(LoadError::unreadable("unexpected snapshot in the log"))
    }

    fn note_gap(&mut self) {
        self.integrity = Integrity::Incomplete;
        self.changes.note_gap();
    }

    fn caught_up(&mut self) -> Integrity {
        self.integrity
    }

    fn salvage(&mut self) {
        self.salvage_summary();
    }

    fn clear(&mut self) {
        self.db = Database::default();
        self.integrity = Integrity::Exact;
        self.changes.clear();
    }
}

impl Machine for Region {
    type Request = Operation;
    type Answer = RegionAnswer;
    type Record = RegionRecord;
    type Cursor = ();

    const FOLLOWERS_ANSWER: bool = true;

    fn lead(&mut self, now: Now, term: Term, outputs: &mut RegionOutputs) {
        self.db.reseed(&[
            self.partition.0.into(),
            term.0,
            now.monotonic.0,
            now.wall.get().cast_unsigned(),
        ]);
        self.leader = Some(RegionLeader::new(self.db.store.summary.clone()));
        self.follow_metadata();
        self.append_changes(now, outputs);
        self.schedule_upkeep(now);
    }

    fn resign(&mut self, abort: Abort, outputs: &mut RegionOutputs) {
        self.drop_planned_changes(abort, outputs);
        self.leader = None;
    }

    fn handle(
        &mut self,
        now: Now,
        id: RequestId,
        operation: Operation,
        outputs: &mut RegionOutputs,
    ) {
        let is_confirmed = freshness(&operation) != Freshness::Local;
        let is_refused = self
            .leader
            .as_ref()
            .map_or(!is_confirmed, RegionLeader::is_overloaded);
        let answer = if is_refused || self.awaits_repair() {
            Err(TableError::Unavailable)
        } else {
            self.answer(now, operation)
        };

        let proof = match self.append_changes(now, outputs) {
            true => Proof::OwnCommit,
            false if is_confirmed => Proof::Confirmed,
            false => Proof::Missing,
        };

        outputs.extend(self.db.split_restart.take().map(|cause| match cause {
            SplitRestart::CopyMismatch => Output::Anomaly(cause.notice()),
            SplitRestart::TooSlow => Output::Notice(cause.notice()),
        }));
        match &mut self.leader {
            Some(leader) if answer.is_ok() => leader.respond(id, answer, proof, outputs),
            _ => outputs.push(Output::Respond {
                request: id,
                answer,
            }),
        }
    }

    fn encode(&self, record: &RegionRecord) -> EncodedRecord {
        record.encode()
    }

    fn is_summary(record: &RegionRecord) -> bool {
        matches!(record.0, RegionUpdate::Summary(_))
    }

    fn apply(&mut self, _: Now, record: &RegionRecord, outputs: &mut RegionOutputs) {
        self.changes.push(record);
        if let (Some(leader), RegionUpdate::Summary(summary)) = (&mut self.leader, &record.0) {
            leader.commit(summary, outputs);
        }
    }

    fn roll_back(&mut self, now: Now, abort: Abort, outputs: &mut RegionOutputs) {
        self.drop_planned_changes(abort, outputs);
        if let Some(leader) = &mut self.leader {
            leader.upkeep_at = Some(now.monotonic + limits::UPKEEP_RETRY);
        }
    }

    fn state_changed(&mut self, _: &mut RegionOutputs) {
        self.account_memory();
    }

    fn note_clock(&mut self, now: Now, expiry: Expiry) {
        self.expiry_horizon = if expiry == Expiry::Allowed {
            now.wall.get()
        } else {
            i64::MIN
        };
    }

    fn tick(&mut self, now: Now, _: Expiry, outputs: &mut RegionOutputs) {
        self.run_upkeep();
        self.append_changes(now, outputs);
        self.schedule_upkeep(now);
    }

    fn next_deadline(&self) -> Option<Monotonic> {
        self.leader.as_ref()?.upkeep_at
    }

    /// Notes the setbacks after which the leader must check the region's slots and keys; see `setbacks`.
    fn history_changed(&mut self, _: Now, history: &LogHistory, _: &mut RegionOutputs) {
        self.setbacks.note(history);
        if self.awaits_repair()
            && let Some(leader) = &mut self.leader
        {
            leader.upkeep_at = Some(Monotonic::ZERO);
        }
    }

    fn configure(&mut self, configs: &BTreeMap<String, String>) {
        let map = RegionMap::of(configs);
        let routed = map.slots_of(self.partition);
        if let Some(leader) = self.leader.as_mut().filter(|_| routed != self.routed) {
            leader.upkeep_at = Some(Monotonic::ZERO);
        }
        self.routed = routed;
        self.quota_bytes = quota_bytes(configs);

        self.changes.track(
            map.split_of(self.partition)
                .map(|split| split.slots.clone()),
        );
    }

    fn is_nearly_full(&self) -> bool {
        is_nearly_full(self.db.store.bytes(), self.quota_bytes)
    }

    fn loading_answer() -> RegionAnswer {
        Err(TableError::Unavailable)
    }

    fn not_leader_answer() -> RegionAnswer {
        Err(TableError::Unavailable)
    }
}
