//! The transaction coordinator as a pure state machine over one partition of `__transaction_state`
//! (docs/internals/transactions.md).
//!
//! A transaction ends in three steps:
//! 1. The decision is committed to this log, and the producer gets its response.
//! 2. A marker is sent to each of the transaction's partitions, until all have committed it.
//! 3. The completion is written. The producer's next request may have waited for step 2, and then shares this append.
//!
//! A new leader repeats step 2 for every decision without a completion.
//!
//! Suggested reading order: [`types`] (requests), [`record`] (the state of one id), `transitions` (the rules), `leader`
//! (ordering, timers and markers), `setbacks`, `codec` and [`limits`].

mod codec;
mod leader;
pub mod limits;
pub mod record;
mod setbacks;
mod transitions;
pub mod types;

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;
use leader::{Coordinator, Leader};
use limits::TransactionsConfig;
use raftline_machines::history::LogHistory;
use raftline_machines::machine::{
    Abort, CallId, EncodedRecord, Expiry, Integrity, LoadError, Machine, Outputs, State,
};
use raftline_proto::batch::Record;
use raftline_proto::ids::Term;
use raftline_proto::time::{Monotonic, Now};
use raftline_shard::types::RequestId;
use record::{Transaction, TransactionRecord};
use types::{TransactionAnswer, TransactionCounts, TransactionError, TransactionRequest};

/// The coordinator of all transactional ids that map to one partition of `__transaction_state`.
#[derive(Debug)]
pub struct Transactions {
    config: TransactionsConfig,
    counts: Arc<TransactionCounts>,
    committed: BTreeMap<String, Transaction>,
    history: LogHistory,
    /// `Some` exactly while this replica leads.
    leader: Option<Leader>,
    /// `None` until the log has been loaded to its end once. Compaction that overtakes this replica afterwards may
    /// remove a tombstone for an id that the replica holds.
    integrity: Option<Integrity>,
}

impl Transactions {
    /// Creates a coordinator without state. It adds the transactions that it decides to `counts`.
    #[must_use]
    pub fn new(config: TransactionsConfig, counts: Arc<TransactionCounts>) -> Self {
        Self {
            config,
            counts,
            committed: BTreeMap::new(),
            history: LogHistory::default(),
            leader: None,
            integrity: None,
        }
    }

    /// Returns the committed state of each transactional id.
    #[must_use]
    pub const fn committed(&self) -> &BTreeMap<String, Transaction> {
        &self.committed
    }

    fn store(&mut self, TransactionRecord { id, value }: TransactionRecord) {
        match value {
            Some(value) => self.committed.insert(id, value),
            None => self.committed.remove(&id),
        };
    }

    fn as_leader(
        &mut self,
        now: Now,
        outputs: &mut Outputs<Self>,
        act: impl FnOnce(&mut Coordinator<'_>),
    ) {
        let Self {
            config,
            counts,
            committed,
            history,
            leader: Some(leader),
            ..
        } = self
        else {
            return;
        };

        act(&mut Coordinator {
            now,
            config,
            counts,
            committed,
            history,
            leader,
            outputs,
        });
    }
}

impl State for Transactions {
    fn load(&mut self, record: &Record<'_>) -> Result<(), LoadError> {
        let decoded = TransactionRecord::decode(record.key.unwrap_or_default(), record.value);
        self.store(decoded?);
        Ok(())
    }

    fn restore(&mut self, _: &[u8]) -> Result<u64, LoadError> {
        Err(LoadError::newer_format("a snapshot"))
    }

    fn note_gap(&mut self) {
        self.integrity = self.integrity.map(|_| Integrity::Broken);
    }

    fn caught_up(&mut self) -> Integrity {
        *self.integrity.get_or_insert(Integrity::Exact)
    }

    /// Changes nothing, because a log that was loaded from its start always counts as correct.
    fn salvage(&mut self) {}

    fn clear(&mut self) {
        (self.committed, self.integrity) = Default::default();
    }
}

impl Machine for Transactions {
    type Request = TransactionRequest;
    type Answer = TransactionAnswer;
    type Record = TransactionRecord;
    type Cursor = ();

    fn lead(&mut self, now: Now, term: Term, outputs: &mut Outputs<Self>) {
        self.leader = Some(Leader::new(
            term,
            now.monotonic + self.config.expiry_interval(),
        ));
        self.as_leader(now, outputs, |context| context.take_over());
    }

    fn resign(&mut self, _: Abort, outputs: &mut Outputs<Self>) {
        if let Some(mut leader) = self.leader.take() {
            leader.fail_waiting(TransactionError::NotCoordinator, outputs);
        }
    }

    fn handle(
        &mut self,
        now: Now,
        id: RequestId,
        request: TransactionRequest,
        outputs: &mut Outputs<Self>,
    ) {
        if self.leader.is_none() {
            outputs.push(raftline_machines::machine::Output::Respond {
                request: id,
                answer: Self::not_leader_answer(),
            });
        }
        self.as_leader(now, outputs, |context| context.handle(id, request));
    }

    fn encode(&self, record: &TransactionRecord) -> EncodedRecord {
        record.encode().into()
    }

    fn apply(&mut self, now: Now, record: &TransactionRecord, outputs: &mut Outputs<Self>) {
        self.store(record.clone());
        self.as_leader(now, outputs, |context| context.applied(record));
    }

    fn roll_back(&mut self, now: Now, _: Abort, outputs: &mut Outputs<Self>) {
        self.as_leader(now, outputs, |context| context.roll_back());
    }

    fn call_completed(&mut self, now: Now, call: CallId, outputs: &mut Outputs<Self>) {
        self.as_leader(now, outputs, |context| context.marker_written(call));
    }

    /// Aborts the ongoing transactions that a setback interrupted. After a setback of this log, every id also needs a
    /// new producer id; see `setbacks`.
    fn history_changed(&mut self, now: Now, history: &LogHistory, outputs: &mut Outputs<Self>) {
        let before = core::mem::replace(&mut self.history, history.clone());
        if self.leader.is_some() && history.has_losses_since(&before) {
            self.as_leader(now, outputs, |context| context.abort_interrupted());
        }
    }

    fn tick(&mut self, now: Now, expiry: Expiry, outputs: &mut Outputs<Self>) {
        self.as_leader(now, outputs, |context| context.tick(expiry));
    }

    fn next_deadline(&self) -> Option<Monotonic> {
        self.leader.as_ref()?.deadline(!self.committed.is_empty())
    }

    fn loading_answer() -> TransactionAnswer {
        Err(TransactionError::Loading)
    }

    fn not_leader_answer() -> TransactionAnswer {
        Err(TransactionError::NotCoordinator)
    }
}
