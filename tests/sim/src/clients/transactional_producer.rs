//! One instance of a transactional producer. It plans each transaction as a list of requests, and sends them one at a
//! time, each until it has a definite answer.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raftline_coordinators::consumer_groups::types::{
    CommitOffset, GroupError, GroupResponse, OffsetCommit, TopicPartition,
};
use raftline_coordinators::transactions::record::Participant;
use raftline_coordinators::transactions::types::{
    Operation, TransactionError, TransactionResponse,
};
use raftline_executor::payload::OutReply;
use raftline_proto::batch::{BatchHeader, Builder, Codec, Header};
use raftline_proto::entry::ProducerBatch;
use raftline_proto::ids::{GroupId, NodeId, ProducerId};
use raftline_proto::time::{Monotonic, Timestamp};
use raftline_proto::transactions::{Outcome, Producer};
use raftline_shard::types::{ProduceError, Reply};

use super::transactional_app::{AppSettings, Content, TransactionalBody, TransactionalRequest};
use super::{Call, ClientEnv, ClientOutput, Request, Response};
use crate::facts::transactions::{Part, TransactionFact, TransactionVersion, group_of};
use crate::node::WALL_START;
use crate::random::Odds;
use crate::world::log_view::content_of;

/// A producer, from its InitProducerId until it is fenced.
#[derive(Debug)]
pub(super) struct TransactionalProducer {
    settings: Arc<AppSettings>,
    status: Status,
    identity: Option<Producer>,
    /// The number of the current or last transaction.
    transaction: u64,
    /// Whether that transaction began after the faults stopped.
    began_calm: bool,
    /// The remaining requests of the transaction. The first is the current one.
    script: VecDeque<TransactionalBody>,
    /// The next sequence of each partition in the current epoch.
    sequences: BTreeMap<GroupId, u32>,
    /// Whether a batch was abandoned in the current epoch, so that the sequences may have a gap.
    has_gap: bool,
    /// The presumed leader of each partition, and of the coordinator for `None`.
    leaders: BTreeMap<Option<GroupId>, NodeId>,
    tag: u64,
    attempt: Option<Attempt>,
    /// The time of the next request, or the timeout of the request in flight.
    act_at: Monotonic,
}

/// The stage of a producer's life.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Status {
    Running,
    /// Another producer owns the transactional id.
    Fenced,
    /// The producer has committed a transaction that began after the faults stopped.
    Done,
}

/// The reaction to a timeout of the request in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Attempt {
    Retried,
    /// The producer aborts the transaction while the write may still be on its way, as after a delivery timeout.
    Abandoned,
}

/// The meaning of a response for the producer.
enum StepResult {
    Succeeded,
    /// The request succeeded, and the producer continues with this identity.
    Owner(Producer),
    /// The request must be sent again, to this node if it is known.
    Retry(Option<NodeId>),
    NeedsProducerId,
    /// The transaction cannot commit.
    Failed,
    Fenced,
    /// No correct cluster sends this response.
    Impossible,
}

impl TransactionalProducer {
    /// Creates the application's producer number `instance`.
    pub fn new(settings: Arc<AppSettings>, instance: u64) -> Self {
        // Each instance has its own range of transaction numbers, correlation tags and spare producer ids.
        let base = (settings.name * 1_000 + instance) * 1_000_000;
        let mut producer = Self {
            settings,
            status: Status::Running,
            identity: None,
            transaction: base,
            began_calm: false,
            script: VecDeque::new(),
            sequences: BTreeMap::new(),
            has_gap: false,
            leaders: BTreeMap::new(),
            tag: base,
            attempt: None,
            act_at: Monotonic::ZERO,
        };

        producer.script.push_back(producer.init());
        producer
    }

    pub fn status(&self) -> Status {
        self.status
    }

    pub fn is_initialised(&self) -> bool {
        self.identity.is_some()
    }

    pub fn describe(&self) -> String {
        format!(
            "{:?} sends {:?} in transaction {}",
            self.identity,
            self.script.front(),
            self.transaction
        )
    }

    pub fn wake(&mut self, around: &mut ClientEnv<'_>, output: &mut ClientOutput) {
        if self.status != Status::Running {
            return;
        }

        if self.act_at <= around.now {
            match self.attempt.take() {
                Some(Attempt::Retried) => _ = self.leaders.remove(&self.destination()),
                Some(Attempt::Abandoned) => self.abandon(),
                None => {}
            }
            if let (true, Some(producer)) = (self.script.is_empty(), self.identity) {
                self.begin(producer, around, output);
            }
            self.send(around, output);
        }

        output.wake_at(self.act_at);
    }

    pub fn on_response(
        &mut self,
        tag: u64,
        response: Option<&Response>,
        around: &mut ClientEnv<'_>,
        output: &mut ClientOutput,
    ) {
        if tag != self.tag || self.attempt.take().is_none() {
            return;
        }

        self.act_at = around.now;
        match verdict(response) {
            StepResult::Succeeded => {
                self.script.pop_front();
                if !around.faults_ended && around.rng.hit(STALL) {
                    self.act_at = around.now + around.rng.around(self.settings.load.timeout);
                }
            }
            StepResult::Owner(owner) => self.continue_as(owner, around, output),
            StepResult::Retry(leader) => {
                self.leaders.remove(&self.destination());
                self.leaders
                    .extend(leader.map(|leader| (self.destination(), leader)));
                self.act_at = around.backoff();
            }
            StepResult::NeedsProducerId => {
                if let Some(TransactionalBody::Coordinator(_, spare)) = self.script.front_mut() {
                    *spare = Some(ProducerId(self.tag));
                }
            }
            verdict @ (StepResult::Failed | StepResult::Fenced) => match self.script.pop_front() {
                Some(TransactionalBody::Coordinator(Operation::Init { .. }, _)) => {
                    self.status = Status::Fenced
                }
                // Ignore the error, and send the rest of the transaction. None of it may take effect.
                Some(_)
                    if matches!(verdict, StepResult::Fenced)
                        && !self.script.is_empty()
                        && around.rng.coin() => {}
                Some(_) | None => self.script = [self.init()].into(),
            },
            StepResult::Impossible => {
                output.violation = Some(format!("{} and gets {response:?}", self.describe()))
            }
        }
    }

    /// Handles the success of InitProducerId or EndTxn.
    fn continue_as(
        &mut self,
        owner: Producer,
        around: &mut ClientEnv<'_>,
        output: &mut ClientOutput,
    ) {
        if self.identity.replace(owner) != Some(owner) {
            (self.sequences, self.has_gap) = Default::default();
        }

        if let Some(TransactionalBody::Coordinator(Operation::End { outcome, .. }, _)) =
            self.script.pop_front()
        {
            output
                .facts
                .push((self.transaction, TransactionFact::Ended(outcome)));
            if outcome == Outcome::Commit && self.began_calm {
                self.status = Status::Done;
            }
            self.act_at = around.now + around.rng.around(self.settings.load.pause);
        }
    }

    /// Plans a transaction of a few batches, and often of an offset.
    fn begin(&mut self, producer: Producer, around: &mut ClientEnv<'_>, output: &mut ClientOutput) {
        self.transaction += 1;
        self.began_calm = around.faults_ended;
        let settings = Arc::clone(&self.settings);
        output.facts.push((
            self.transaction,
            TransactionFact::Begun(producer, settings.version),
        ));

        let mut writes = Vec::new();
        for nth in 0..around.rng.between(1, 4) {
            let (partition, keys) = around
                .rng
                .pick(&settings.partitions)
                .expect("a run has partitions");
            let batch = self.batch(producer, (partition.group, *keys), nth, around);
            output.facts.push((
                self.transaction,
                TransactionFact::Wrote(Part::Batch(content_of(&batch))),
            ));

            writes.push((partition.clone(), Content::Batch(batch)));
        }

        if let Some(partition) = settings.offsets.clone().filter(|_| around.rng.coin()) {
            output
                .facts
                .push((self.transaction, TransactionFact::Wrote(Part::Offset)));
            writes.insert(
                around.rng.index_through(writes.len()),
                (partition, Content::Offsets(self.offsets())),
            );
        }

        let mut added: Vec<Participant> = Vec::new();
        for (partition, content) in writes {
            if settings.version == TransactionVersion::One && !added.contains(&partition) {
                added.push(partition.clone());
                let add = Operation::Add {
                    producer,
                    participants: vec![partition.clone()],
                };
                self.script
                    .push_back(TransactionalBody::Coordinator(add, None));
            }

            self.script
                .push_back(TransactionalBody::Write(producer, partition, content));
        }

        let aborts = !around.faults_ended && around.rng.hit(ABORT);
        self.script.push_back(self.end(
            producer,
            if aborts {
                Outcome::Abort
            } else {
                Outcome::Commit
            },
        ));
    }

    fn batch(
        &mut self,
        Producer { id, epoch }: Producer,
        (group, keys): (GroupId, Option<u64>),
        nth: u64,
        around: &mut ClientEnv<'_>,
    ) -> Bytes {
        let count = u32::try_from(around.rng.between(1, 4)).expect("small");
        let sequence = self.sequences.entry(group).or_default();
        let mut builder = Builder::new(Codec::None);
        builder.set_producer(ProducerBatch {
            id,
            epoch,
            base_sequence: *sequence,
        });

        builder.set_transactional();
        *sequence += count;
        let millis = i64::try_from(around.now.0 / 1000).expect("virtual time is short");
        for record in 0..count {
            let mut name = format!("transaction {}/{nth}/{record} ", self.transaction).into_bytes();
            name.resize(name.len() + around.rng.index_through(100), b'.');
            let key = keys.map(|keys| format!("key-{}", around.rng.between(1, keys)));
            let is_tombstone = key.is_some() && around.rng.hit(Odds::percent(20));

            // A tombstone has no value, so a header keeps the batch unique.
            let header = is_tombstone.then_some(Header {
                name: b"n",
                value: Some(&name),
            });
            let key = key.as_ref().map(String::as_bytes);
            let value = (!is_tombstone).then_some(&name[..]);

            builder
                .push(
                    Timestamp(WALL_START + millis),
                    key,
                    value,
                    header.as_slice(),
                )
                .expect("a small record fits");
        }

        builder.build()
    }

    fn offsets(&self) -> OffsetCommit {
        let topic_partition = TopicPartition {
            topic: "topic-1".to_owned(),
            partition: 0,
        };

        OffsetCommit {
            group: group_of(self.transaction),
            member_id: String::new(),
            instance_id: None,
            generation: -1,
            retention_ms: None,
            offsets: vec![CommitOffset {
                topic_partition,
                offset: 0,
                leader_epoch: -1,
                metadata: String::new(),
            }],
        }
    }

    fn init(&self) -> TransactionalBody {
        let timeout_ms =
            i32::try_from(self.settings.load.timeout.as_millis()).expect("a short timeout");
        TransactionalBody::Coordinator(
            Operation::Init {
                timeout_ms,
                resumes: self.identity,
            },
            None,
        )
    }

    fn end(&self, producer: Producer, outcome: Outcome) -> TransactionalBody {
        let raises_epoch = self.settings.version == TransactionVersion::Two;
        TransactionalBody::Coordinator(
            Operation::End {
                producer,
                outcome,
                raises_epoch,
            },
            None,
        )
    }

    /// Aborts the transaction without waiting for the current write.
    ///
    /// Under version 1, the producer then needs a new epoch, because it does not know its next sequence. It skips that
    /// once per epoch if no later batch was planned, which lets the delayed write land in the next transaction. The
    /// first batch of an epoch is never skipped, because a partition accepts any sequence from an unknown producer.
    fn abandon(&mut self) {
        let Some(TransactionalBody::Write(producer, _, content)) = self.script.pop_front() else {
            return;
        };

        let is_first = |batch| {
            let header = BatchHeader::decode(batch).expect("a batch just built");
            header
                .producer
                .is_some_and(|stamp| stamp.base_sequence == 0)
        };
        let keeps_epoch = !std::mem::replace(&mut self.has_gap, true)
            && self.script.len() == 1
            && !matches!(&content, Content::Batch(batch) if is_first(batch));

        self.script = [self.end(producer, Outcome::Abort)].into();
        if self.settings.version == TransactionVersion::One && !keeps_epoch {
            self.script.push_back(self.init());
        }
    }

    fn send(&mut self, around: &mut ClientEnv<'_>, output: &mut ClientOutput) {
        let Some(body) = self.script.front().cloned() else {
            return;
        };

        if let TransactionalBody::Coordinator(Operation::End { outcome, .. }, _) = body {
            output
                .facts
                .push((self.transaction, TransactionFact::EndAsked(outcome)));
        }

        let is_impatient = matches!(body, TransactionalBody::Write(..))
            && !around.faults_ended
            && around.rng.hit(ABANDON);
        let (attempt, timeout) = match is_impatient {
            true => (
                Attempt::Abandoned,
                around
                    .rng
                    .span(Duration::from_micros(100), Duration::from_millis(20)),
            ),
            false => (Attempt::Retried, around.timeout),
        };

        (self.attempt, self.act_at, self.tag) = (Some(attempt), around.now + timeout, self.tag + 1);
        let to = *self
            .leaders
            .entry(self.destination())
            .or_insert_with(|| around.any_node());
        let id = format!("application-{}", self.settings.name);
        let version = self.settings.version;
        let request = TransactionalRequest {
            id,
            transaction: self.transaction,
            version,
            body,
        };

        output.calls.push(Call {
            tag: self.tag,
            to,
            ask: Request::Transactional(Box::new(request)),
        });
    }

    /// Returns the partition whose leader handles the current request, or `None` for the coordinator.
    fn destination(&self) -> Option<GroupId> {
        match self.script.front()? {
            TransactionalBody::Coordinator(..) => None,
            TransactionalBody::Write(_, partition, _) => Some(partition.group),
        }
    }
}

fn verdict(response: Option<&Response>) -> StepResult {
    match response {
        None => StepResult::Retry(None),
        Some(Response::Transaction(answer)) => match answer {
            Ok(TransactionResponse::Owner(owner)) => StepResult::Owner(*owner),
            Ok(TransactionResponse::Joined { .. }) => StepResult::Succeeded,
            Ok(TransactionResponse::NeedsProducerId) => StepResult::NeedsProducerId,
            Err(error) if error.is_retriable() => StepResult::Retry(None),
            Err(TransactionError::Fenced) => StepResult::Fenced,
            Err(TransactionError::InvalidState) => StepResult::Failed,
            Ok(_) | Err(_) => StepResult::Impossible,
        },
        Some(Response::Shard(OutReply::Shard(Reply::Produced(produced)))) => match produced {
            Ok(_) => StepResult::Succeeded,
            Err(
                ProduceError::NotLeader { leader, .. } | ProduceError::LeadershipLost { leader },
            ) => StepResult::Retry(*leader),
            Err(ProduceError::ProducerFenced { .. }) => StepResult::Fenced,
            Err(ProduceError::OutOfOrderSequence { .. }) => StepResult::Failed,
            Err(ProduceError::TooLarge { .. } | ProduceError::TransactionState) => {
                StepResult::Impossible
            }
            Err(_) => StepResult::Retry(None),
        },
        Some(Response::Group(answer)) => match answer {
            Ok(GroupResponse::Partitions(all)) if all.iter().all(|it| it.error.is_none()) => {
                StepResult::Succeeded
            }
            Err(GroupError::InvalidTxnState) => StepResult::Failed,
            Ok(_) | Err(_) => StepResult::Retry(None),
        },
        Some(
            Response::Shard(_)
            | Response::Table(_)
            | Response::Region(_)
            | Response::Share(_)
            | Response::Counter(_),
        ) => StepResult::Impossible,
    }
}

/// The chance that a transaction is planned to abort.
const ABORT: Odds = Odds::percent(25);
/// The chance that the producer gives up a write almost at once.
const ABANDON: Odds = Odds::percent(6);
/// The chance that the producer pauses within a transaction, often beyond its timeout.
const STALL: Odds = Odds::percent(1);
