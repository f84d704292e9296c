//! A table as a pure state machine: a key-value store with revisions, transactions, leases and watches. Its requests
//! and answers are those of etcd's v3 API. `docs/internals/tables.md` explains the design.
//!
//! Every replica holds all keys in memory, and answers reads and watches. The leader evaluates each write, and logs the
//! resulting records instead of the request. Two rules keep its answers linearizable:
//!
//! 1. An answer that depends on a planned change waits until that change has committed.
//! 2. A write that changes nothing is a read, so its answer waits until a majority has confirmed the leader.
//!
//! Suggested reading order: `entry` and `record` (the data), `store` (keys and history), `validation`, `ranges` and
//! `execution` (one request), `leader` and `lease_clock` (writes), `polls`, `range_index` and `events`
//! (watches), `deletions` (of many keys), `pieces` and `pages` (large answers), `transfer` (export and import),
//! [`limits`], `work` and `memory`.

pub mod limits;

mod deletions;
mod entry;
mod events;
mod execution;
mod leader;
mod lease_clock;
mod lineage;
pub(crate) mod memory;
mod pages;
mod pieces;
mod polls;
mod range_index;
mod ranges;
mod record;
mod store;
mod transfer;
mod validation;
pub(crate) mod work;

pub use memory::MemoryBudget;
pub use raftline_proto::table::TableError;
pub use raftline_proto::table::table_reply::Outcome;
pub use raftline_proto::table::table_request::Operation;
pub use record::TableRecord;
pub use transfer::is_importable;
pub use validation::{freshness, is_read_only, is_repeatable, is_write, reads_keys};

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use execution::Execution;
use leader::{Planner, TableLeader};
use lineage::Lineage;
use memory::MemoryShare;
use pages::PagedAnswers;
use polls::Polls;
use raftline_machines::footprint::Footprint;
use raftline_machines::history::LogHistory;
use raftline_machines::machine::{
    Abort, EncodedRecord, Expiry, Freshness, Integrity, LoadError, Machine, Output, State,
};
use raftline_proto::batch::Record;
use raftline_proto::ids::Term;
use raftline_proto::table::Usage;
use raftline_proto::time::{Monotonic, Now};
use raftline_shard::topic_configs::tables::quota_bytes;
use raftline_shard::types::RequestId;
use store::TableStore;

/// The result of an [`Operation`]. It is never `Ok(Outcome::Error)`, which exists for forwarding.
pub type TableAnswer = Result<Outcome, TableError>;

type TableOutputs = Vec<Output<TableAnswer, TableRecord>>;

/// An operation, and the memory that its sender has reserved for the answer. If the answer is larger, the operation has
/// no effect and returns [`Outcome::NeededBytes`]. A poll reports that size in its own answer instead.
#[derive(Clone, Debug)]
pub struct BoundedOperation {
    pub operation: Operation,
    /// `None` allows any answer up to [`limits::RESPONSE_BYTES_MAX`].
    pub reserved_bytes: Option<u64>,
    /// Whether a range, put, delete or transaction returns [`Outcome::Paged`], which needs no reserved memory.
    pub is_paged: bool,
}

impl From<Operation> for BoundedOperation {
    fn from(operation: Operation) -> Self {
        Self {
            operation,
            reserved_bytes: None,
            is_paged: false,
        }
    }
}

/// One replica of a table.
#[derive(Debug)]
pub struct Table {
    lineage: Lineage,
    quota_bytes: u64,
    store: TableStore,
    polls: Polls,
    pages: PagedAnswers,
    bulk_threshold: u64,
    memory: MemoryShare,
    /// `Some` exactly while this replica leads.
    leader: Option<TableLeader>,
}

impl Table {
    /// Creates an empty replica, whose memory counts against `memory`.
    #[must_use]
    pub fn new(cluster: u128, memory: Arc<MemoryBudget>) -> Self {
        Self {
            lineage: Lineage::new(cluster),
            quota_bytes: quota_bytes(&BTreeMap::new()),
            store: TableStore::default(),
            polls: Polls::default(),
            pages: PagedAnswers::default(),
            bulk_threshold: limits::BULK_DELETION_BYTES,
            memory: MemoryShare::new(memory),
            leader: None,
        }
    }

    /// Lowers [`limits::BULK_DELETION_BYTES`], so that a simulation reaches it with a few keys.
    pub fn lower_bulk_threshold(&mut self, bytes: u64) {
        self.bulk_threshold = self.bulk_threshold.min(bytes);
    }

    /// Returns the table's size. On the leader, it includes the planned changes.
    #[must_use]
    pub fn usage(&self) -> Usage {
        Usage {
            revision: self.store.committed.revision,
            keys: self.store.key_count() as u64,
            leases: self.store.leases().len() as u64,
            bytes: self.store.bytes(),
            quota_bytes: self.quota_bytes,
            history_bytes: self.store.history_bytes(),
            watches: self.polls.len() as u64,
        }
    }

    /// Returns the work of all requests since the log was loaded, in the units of [`limits::work_max`].
    #[must_use]
    pub fn work(&self) -> u64 {
        self.store.work.total()
    }

    /// Returns the state as one record per key and lease, and a summary, like a fully compacted log.
    pub fn records(&self) -> impl Iterator<Item = EncodedRecord> + '_ {
        self.store.records().map(|record| record.encode())
    }

    fn planner<'a>(&'a mut self, now: Now, outputs: &'a mut TableOutputs) -> Option<Planner<'a>> {
        Some(Planner {
            now,
            store: &mut self.store,
            leader: self.leader.as_mut()?,
            memory: &self.memory,
            quota_bytes: self.quota_bytes,
            bulk_threshold: self.bulk_threshold,
            pages: &mut self.pages,
            outputs,
        })
    }

    fn account_memory(&mut self) {
        self.memory.set(
            self.store.bytes(),
            self.store.index_bytes(),
            self.store.history_bytes() + self.pages.bytes(&self.store),
        );
    }

    fn trim_history(&mut self) {
        let bytes_max =
            limits::history_bytes_max(self.quota_bytes).min(self.memory.history_bytes_max());
        self.store.trim_history(bytes_max);
        self.polls.trim_announced(bytes_max);
        self.pages
            .trim(&self.store, self.memory.history_bytes_max());
        self.account_memory();
    }
}

impl State for Table {
    fn load(&mut self, record: &Record<'_>) -> Result<(), LoadError> {
        self.lineage.written_at = record.timestamp;
        let record = TableRecord::decode(record)?;
        let before = self.store.bytes();
        self.store.load(record);
        if self.store.bytes() > before {
            self.account_memory();
            self.memory.check_replica()?;
        }
        Ok(())
    }

    fn restore(&mut self, _: &[u8]) -> Result<u64, LoadError> {
        Err(LoadError::unreadable("unexpected snapshot in the log"))
    }

    fn note_gap(&mut self) {
        self.store.note_gap();
    }

    fn caught_up(&mut self) -> Integrity {
        self.store.integrity()
    }

    fn salvage(&mut self) {
        self.store.salvage();
    }

    fn clear(&mut self) {
        self.store = TableStore::default();
        self.polls.interrupt();
        self.pages.clear();
    }
}

impl Machine for Table {
    type Request = BoundedOperation;
    type Answer = TableAnswer;
    type Record = TableRecord;
    type Cursor = ();

    const FOLLOWERS_ANSWER: bool = true;

    fn lead(&mut self, now: Now, term: Term, outputs: &mut TableOutputs) {
        self.leader = Some(TableLeader::new(
            &self.store,
            self.lineage,
            term,
            now.monotonic,
        ));
        if let Some(mut planner) = self.planner(now, outputs) {
            planner.take_over();
        }
    }

    fn resign(&mut self, abort: Abort, outputs: &mut TableOutputs) {
        if let Some(mut leader) = self.leader.take() {
            leader.abort(abort, outputs);
            self.store.roll_back();
        }
    }

    fn handle(
        &mut self,
        now: Now,
        id: RequestId,
        request: BoundedOperation,
        outputs: &mut TableOutputs,
    ) {
        let BoundedOperation {
            operation,
            reserved_bytes,
            is_paged,
        } = request;
        let answer = match (validation::check(&operation), operation) {
            (Err(error), _) => Err(error),
            (Ok(()), Operation::Poll(poll)) => {
                return self.polls.handle(
                    now,
                    (id, poll),
                    reserved_bytes,
                    &self.store,
                    &mut self.pages,
                    outputs,
                );
            }
            (Ok(()), Operation::Page(page)) => {
                let answer = self.pages.read(now.monotonic, &page, reserved_bytes);
                self.account_memory();
                answer
            }
            (Ok(()), Operation::Usage(_)) => Ok(Outcome::Usage(self.usage())),
            // Imported keys have old revisions, so a read cannot tell that they are uncommitted.
            (Ok(()), request)
                if self.store.has_planned_import() && freshness(&request) != Freshness::Local =>
            {
                Err(TableError::Unavailable)
            }
            (Ok(()), request) if freshness(&request) != Freshness::Local => {
                let summary = self.store.committed;
                let mut execution = Execution::new(&mut self.store, summary, reserved_bytes);
                if is_paged {
                    execution.run_paged(&request, now, &mut self.pages)
                } else {
                    execution.run(&request)
                }
            }
            (Ok(()), operation) => match self.planner(now, outputs) {
                Some(mut planner) => {
                    let request = BoundedOperation {
                        operation,
                        reserved_bytes,
                        is_paged,
                    };
                    return planner.handle(id, &request);
                }
                None => Self::not_leader_answer(),
            },
        };

        outputs.push(Output::Respond {
            request: id,
            answer,
        });
    }

    fn encode(&self, record: &TableRecord) -> EncodedRecord {
        record.encode()
    }

    fn is_summary(record: &TableRecord) -> bool {
        record.is_summary()
    }

    fn apply(&mut self, _: Now, record: &TableRecord, outputs: &mut TableOutputs) {
        self.store.commit(record);
        if let Some(leader) = &mut self.leader {
            leader.committed(record, &self.store, outputs);
        }
    }

    fn roll_back(&mut self, now: Now, abort: Abort, outputs: &mut TableOutputs) {
        self.store.roll_back();
        if let Some(leader) = &mut self.leader {
            leader.abort(abort, outputs);
            leader.schedule_retries(&self.store, now.monotonic);
        }
        self.account_memory();
    }

    fn state_changed(&mut self, outputs: &mut TableOutputs) {
        // Waiting watches get their events first, even if the same batch compacts those events.
        self.polls.wake(&self.store, outputs);
        self.trim_history();
    }

    /// Ends overdue polls, and expires leases. Leases use the monotonic clock, so a wrong wall clock is harmless.
    fn tick(&mut self, now: Now, _: Expiry, outputs: &mut TableOutputs) {
        self.polls.time_out(now.monotonic, &self.store, outputs);
        self.pages.drop_idle(now.monotonic, limits::PAGED_IDLE_TIME);
        self.store.tick(now.monotonic);
        self.trim_history();

        if let Some(mut planner) = self.planner(now, outputs) {
            planner.tick();
        }
    }

    fn next_deadline(&self) -> Option<Monotonic> {
        self.polls
            .deadline()
            .into_iter()
            .chain(self.leader.as_ref().and_then(TableLeader::deadline))
            .chain(self.pages.deadline())
            .chain(self.store.grace_deadline())
            .min()
    }

    /// Notes whether an empty log may have a predecessor. The first leader's revision then leaps; see `lineage`.
    fn history_changed(&mut self, _: Now, history: &LogHistory, _: &mut TableOutputs) {
        self.lineage.may_have_predecessor = history.may_reuse_name() || history.was_linked();
        self.lineage.restored_topic = history.restored_topic();
    }

    fn configure(&mut self, configs: &BTreeMap<String, String>) {
        self.quota_bytes = quota_bytes(configs);
        // This is called after every metadata change, so an idle table makes space for new ones too.
        self.trim_history();
    }

    fn footprint(&self) -> Footprint {
        Footprint {
            memory_bytes: self.memory.content_bytes(),
            slots: None,
        }
    }

    fn served_bytes(answer: &Self::Answer) -> u64 {
        match answer {
            Ok(Outcome::Usage(_) | Outcome::NeededBytes(_)) | Err(_) => 0,
            Ok(outcome) => limits::COMMAND_WEIGHT_BYTES + outcome.encoded_len() as u64,
        }
    }

    fn is_nearly_full(&self) -> bool {
        limits::is_nearly_full(self.store.bytes(), self.quota_bytes)
    }

    fn loading_answer() -> TableAnswer {
        Err(TableError::Unavailable)
    }

    fn not_leader_answer() -> TableAnswer {
        Err(TableError::Unavailable)
    }
}
