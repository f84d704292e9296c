//! An application that owns one transactional id. It sometimes crashes and starts a new producer. The old producer may
//! keep running as a zombie, which the coordinator must fence.

use std::sync::Arc;

use bytes::Bytes;
use raftline_coordinators::consumer_groups::types::OffsetCommit;
use raftline_coordinators::transactions::record::Participant;
use raftline_coordinators::transactions::types::Operation;
use raftline_proto::ids::ProducerId;
use raftline_proto::time::Monotonic;
use raftline_proto::transactions::Producer;

use super::transactional_producer::{Status, TransactionalProducer};
use super::{ClientEnv, ClientOutput, Response};
use crate::facts::transactions::TransactionVersion;
use crate::plan::TransactionLoad;

/// The settings that all producers of an application share.
#[derive(Debug)]
pub struct AppSettings {
    /// A number that is unique to this application.
    pub name: u64,
    pub version: TransactionVersion,
    pub load: TransactionLoad,
    /// The partitions to write, each with the number of distinct keys if it is compacted.
    pub partitions: Vec<(Participant, Option<u64>)>,
    /// The partition that stores consumer offsets, if the run has one.
    pub offsets: Option<Participant>,
}

/// A request of a transactional producer.
#[derive(Clone, Debug)]
pub struct TransactionalRequest {
    /// The transactional id.
    pub id: String,
    /// The number of the producer's latest transaction. Only the checkers use it.
    pub transaction: u64,
    pub version: TransactionVersion,
    pub body: TransactionalBody,
}

/// The operation of a [`TransactionalRequest`].
#[derive(Clone, Debug)]
pub enum TransactionalBody {
    /// An operation for the coordinator, with an unused producer id if the coordinator has asked for one.
    Coordinator(Operation, Option<ProducerId>),
    /// Produce or TxnOffsetCommit.
    Write(Producer, Participant, Content),
}

/// The data that a transaction writes to one participant.
#[derive(Clone, Debug)]
pub enum Content {
    Batch(Bytes),
    Offsets(OffsetCommit),
}

/// A client that runs transactions with one transactional id.
#[derive(Debug)]
pub struct TransactionalApp {
    settings: Arc<AppSettings>,
    current: TransactionalProducer,
    zombie: Option<TransactionalProducer>,
    /// The number of producers started so far.
    started: u64,
    crash_at: Option<Monotonic>,
}

impl TransactionalApp {
    #[must_use]
    pub fn new(settings: AppSettings) -> Self {
        let settings = Arc::new(settings);
        let current = TransactionalProducer::new(Arc::clone(&settings), 0);
        Self {
            settings,
            current,
            zombie: None,
            started: 1,
            crash_at: None,
        }
    }

    /// Describes the application, unless it has committed a transaction after the faults and has no zombie left.
    #[must_use]
    pub fn unfinished(&self) -> Option<String> {
        let busy = self
            .zombie
            .as_ref()
            .or((self.current.status() != Status::Done).then_some(&self.current))?;
        Some(format!(
            "transactional application {} is not done: {}",
            self.settings.name,
            busy.describe()
        ))
    }

    pub(super) fn wake(&mut self, around: &mut ClientEnv<'_>, output: &mut ClientOutput) {
        let lifetime = self.settings.load.lifetime;
        let crash_at = *self
            .crash_at
            .get_or_insert_with(|| around.now + around.rng.around(lifetime));

        if self.current.status() == Status::Fenced {
            self.restart();
        } else if crash_at <= around.now && !around.faults_ended && self.current.is_initialised() {
            let crashed = self.restart();
            self.zombie = around.rng.coin().then_some(crashed);
        }

        self.zombie
            .take_if(|zombie| zombie.status() != Status::Running);
        for producer in self.zombie.iter_mut().chain([&mut self.current]) {
            producer.wake(around, output);
        }
    }

    pub(super) fn on_response(
        &mut self,
        tag: u64,
        response: Option<&Response>,
        around: &mut ClientEnv<'_>,
        output: &mut ClientOutput,
    ) {
        for producer in self.zombie.iter_mut().chain([&mut self.current]) {
            producer.on_response(tag, response, around, output);
        }
        self.wake(around, output);
    }

    /// Starts a new producer, and returns the previous one.
    fn restart(&mut self) -> TransactionalProducer {
        let next = TransactionalProducer::new(Arc::clone(&self.settings), self.started);
        self.started += 1;
        self.crash_at = None;
        std::mem::replace(&mut self.current, next)
    }
}
