//! Runs the local replicas of one kind of table, and delivers a request to a replica that can serve it.

use super::time_ledger::TimeLedger;
use crate::limits::{
    FORWARDED_ANSWERS_BYTES, FORWARDED_MEMORY_WAIT, TABLE_ANSWER_WAIT_MAX, TABLE_REQUEST_TIMEOUT,
    TABLE_SMALL_GUESS_BYTES,
};
use crate::machines::Machines;
use crate::machines::router::{Attempt, MachineRouter};
use bytes::Bytes;
use prost::Message;
use raftline_common::clock::Clock;
use raftline_engine::view::NodeView;
use raftline_machines::machine::{Freshness, Machine};
use raftline_peer::machine_stream::{CallKind, Unanswered};
use raftline_proto::ids::{GroupId, NodeId};
use raftline_proto::redis::{RegionReply, RegionRequest};
use raftline_proto::table::{TableReply, TableRequest};
use raftline_proto::time::Monotonic;
use raftline_tables::redis::{self, Region};
use raftline_tables::tables::{self, BoundedOperation, Table, TableError};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

/// A table's state machine, with the encoding in which its requests are forwarded.
pub(super) trait TableMachine:
    Machine<
        Request: Clone + Send + Sync,
        Answer = Result<Self::Outcome, TableError>,
        Record: Send,
        Cursor: Send,
    > + Send
    + 'static
{
    type Outcome: Send;
    const CALL: CallKind;

    fn freshness(request: &Self::Request) -> Freshness;
    fn is_repeatable(request: &Self::Request) -> bool;
    fn encode_request(request: Self::Request) -> Vec<u8>;
    fn decode_request(encoded: Bytes) -> Option<Self::Request>;
    fn encode_answer(answer: Self::Answer) -> Vec<u8>;
    /// Copies the answer, so that it does not keep the other replies of its message allocated.
    fn decode_answer(encoded: &[u8]) -> Option<Self::Answer>;

    /// Returns the memory that a request's sender has reserved for the answer, or 0 if it set no limit.
    fn reserved_bytes(request: &Self::Request) -> u64;
    fn with_reserved_bytes(request: Self::Request, bytes: u64) -> Self::Request;
    /// Returns the size of an answer that was not built, because too little memory was reserved.
    fn needed_bytes(outcome: &Self::Outcome) -> Option<u64>;

    /// Returns the user whose share of time a request takes, or 0 if none applies.
    fn user(_request: &Self::Request) -> u64 {
        0
    }

    /// Returns the broker to which a request is forwarded, if that need not be the current leader.
    fn destination(_request: &Self::Request) -> Option<NodeId> {
        None
    }
}

impl TableMachine for Table {
    type Outcome = tables::Outcome;
    const CALL: CallKind = CallKind::TABLE;

    fn freshness(request: &Self::Request) -> Freshness {
        tables::freshness(&request.operation)
    }

    fn is_repeatable(request: &Self::Request) -> bool {
        tables::is_repeatable(&request.operation)
    }

    fn reserved_bytes(request: &Self::Request) -> u64 {
        request.reserved_bytes.unwrap_or(0)
    }

    fn with_reserved_bytes(request: Self::Request, bytes: u64) -> Self::Request {
        BoundedOperation {
            reserved_bytes: Some(bytes),
            ..request
        }
    }

    fn needed_bytes(outcome: &Self::Outcome) -> Option<u64> {
        match outcome {
            tables::Outcome::NeededBytes(bytes) => Some(*bytes),
            tables::Outcome::Poll(found) if found.needed_bytes > 0 => Some(found.needed_bytes),
            _ => None,
        }
    }

    fn destination(request: &Self::Request) -> Option<NodeId> {
        match &request.operation {
            tables::Operation::Page(page) => page.leader.map(NodeId),
            _ => None,
        }
    }

    fn encode_request(request: Self::Request) -> Vec<u8> {
        TableRequest {
            reserved_bytes: Self::reserved_bytes(&request),
            is_paged: request.is_paged,
            operation: Some(request.operation),
        }
        .encode_to_vec()
    }

    fn decode_request(encoded: Bytes) -> Option<Self::Request> {
        let request = TableRequest::decode(encoded).ok()?;
        Some(BoundedOperation {
            operation: request.operation?,
            reserved_bytes: Some(request.reserved_bytes).filter(|bytes| *bytes > 0),
            is_paged: request.is_paged,
        })
    }

    fn encode_answer(answer: Self::Answer) -> Vec<u8> {
        let outcome = Some(answer.unwrap_or_else(|error| tables::Outcome::Error(error.into())));
        TableReply { outcome }.encode_to_vec()
    }

    fn decode_answer(encoded: &[u8]) -> Option<Self::Answer> {
        match TableReply::decode(encoded).ok()?.outcome? {
            tables::Outcome::Error(code) => TableError::try_from(code).ok().map(Err),
            outcome => Some(Ok(outcome)),
        }
    }
}

impl TableMachine for Region {
    type Outcome = redis::Outcome;
    const CALL: CallKind = CallKind::REDIS;

    fn freshness(request: &Self::Request) -> Freshness {
        redis::freshness(request)
    }

    fn is_repeatable(request: &Self::Request) -> bool {
        redis::is_repeatable(request)
    }

    fn reserved_bytes(request: &Self::Request) -> u64 {
        if let redis::Operation::Commands(commands) = request {
            commands.reserved_bytes
        } else {
            0
        }
    }

    fn with_reserved_bytes(mut request: Self::Request, bytes: u64) -> Self::Request {
        if let redis::Operation::Commands(commands) = &mut request {
            commands.reserved_bytes = bytes;
        }
        request
    }

    fn needed_bytes(outcome: &Self::Outcome) -> Option<u64> {
        if let redis::Outcome::NeededBytes(bytes) = outcome {
            Some(*bytes)
        } else {
            None
        }
    }

    fn user(request: &Self::Request) -> u64 {
        if let redis::Operation::Commands(commands) = request {
            commands.user
        } else {
            0
        }
    }

    fn encode_request(request: Self::Request) -> Vec<u8> {
        RegionRequest {
            operation: Some(request),
        }
        .encode_to_vec()
    }

    fn decode_request(encoded: Bytes) -> Option<Self::Request> {
        let mut operation = RegionRequest::decode(encoded).ok()?.operation?;

        // The leader keeps these names, and a slice would keep its whole message allocated.
        if let redis::Operation::Update(update) = &mut operation {
            for name in update
                .changes
                .iter_mut()
                .flat_map(|change| &mut change.names)
            {
                *name = Bytes::copy_from_slice(name);
            }
        }

        Some(operation)
    }

    fn encode_answer(answer: Self::Answer) -> Vec<u8> {
        let outcome = Some(answer.unwrap_or_else(|error| redis::Outcome::Error(error.into())));
        RegionReply { outcome }.encode_to_vec()
    }

    fn decode_answer(encoded: &[u8]) -> Option<Self::Answer> {
        match RegionReply::decode(encoded).ok()?.outcome? {
            redis::Outcome::Error(code) => TableError::try_from(code).ok().map(Err),
            outcome => Some(Ok(outcome)),
        }
    }
}

/// The state machines of one kind of table on this broker, and the route to those on other brokers.
pub(super) struct TableReplicas<M: Machine> {
    pub machines: Arc<Machines<M>>,
    pub router: Arc<MachineRouter>,
    pub view: Arc<NodeView>,
    pub clock: Clock,
    pub own: NodeId,
    pub stop: CancellationToken,
    pub ledger: Arc<TimeLedger>,
    /// The memory for answers to other brokers, in bytes. It is apart from the budget for responses, because two
    /// brokers could otherwise each hold their own budget and wait for the other's.
    pub forwarded_memory: Arc<Semaphore>,
}

impl<M: TableMachine> TableReplicas<M> {
    /// Executes a request that may itself `wait`. Retries until the deadline while that is safe, and never applies a
    /// write twice. The error `Unavailable` means that the request had no effect.
    pub async fn ask(
        &self,
        group: GroupId,
        request: M::Request,
        deadline: Option<Monotonic>,
        wait: Duration,
    ) -> M::Answer {
        let deliver_by = self.clock.no_later_than(deadline, TABLE_REQUEST_TIMEOUT) + wait;

        // A healthy leader can be busy with a huge deletion. One without a majority fails its requests by itself.
        let answer_by = match deadline {
            Some(_) => self.clock.no_later_than(deadline, TABLE_ANSWER_WAIT_MAX) + wait,
            None => deliver_by,
        };

        self.router
            .deliver(deliver_by, |_| self.attempt(group, &request, answer_by))
            .await
    }

    /// Handles a request that another broker forwarded, and returns the encoded answer. Returns `None` if the request
    /// did not reach a state machine.
    pub fn answer_forwarded(
        &self,
        group: GroupId,
        request: Bytes,
    ) -> impl Future<Output = Option<Bytes>> + use<M> {
        let machines = Arc::clone(&self.machines);
        let budget = Arc::clone(&self.forwarded_memory);
        let ledger = Arc::clone(&self.ledger);
        async move {
            let request = M::decode_request(request)?;
            let bytes = u32::try_from(M::reserved_bytes(&request)).ok()?;
            let _memory = if bytes as usize > TABLE_SMALL_GUESS_BYTES {
                let reserving = budget.acquire_many(bytes.min(FORWARDED_ANSWERS_BYTES));
                Some(
                    tokio::time::timeout(FORWARDED_MEMORY_WAIT, reserving)
                        .await
                        .ok()?
                        .ok()?,
                )
            } else {
                None
            };

            ledger.note_arrival(M::user(&request));
            let freshness = M::freshness(&request);
            let answer = machines.submit(group, request, freshness).ok()?.await;
            Some(M::encode_answer(answer.unwrap_or(Err(TableError::OutcomeUnknown))).into())
        }
    }

    /// Asks every local replica for its own state. Returns the answers with the names of their tables.
    pub async fn ask_all(&self, request: M::Request) -> Vec<(String, M::Outcome)> {
        let mut outcomes = Vec::new();
        for (name, group) in self.machines.running() {
            if let Ok(Ok(outcome)) = self
                .machines
                .ask(group, request.clone(), Freshness::ReplicaLocal)
                .await
            {
                outcomes.push((name, outcome));
            }
        }

        outcomes
    }

    pub fn leader(&self, group: GroupId) -> Option<NodeId> {
        self.view.leader(group).and_then(|known| known.leader)
    }

    async fn attempt(
        &self,
        group: GroupId,
        request: &M::Request,
        deadline: Monotonic,
    ) -> Attempt<M::Answer> {
        let asking = tokio::time::timeout(
            deadline.since(self.clock.monotonic()),
            self.ask_once(group, request),
        );

        match asking.await.unwrap_or(Err(TableError::OutcomeUnknown)) {
            refusal @ Err(TableError::Unavailable) => Attempt::Elsewhere {
                refusal,
                leader: None,
            },
            refusal @ Err(TableError::OutcomeUnknown) if M::is_repeatable(request) => {
                Attempt::Elsewhere {
                    refusal,
                    leader: None,
                }
            }
            answer => Attempt::Decided(answer),
        }
    }

    async fn ask_once(&self, group: GroupId, request: &M::Request) -> M::Answer {
        let freshness = M::freshness(request);
        if freshness != Freshness::Local || self.leader(group) == Some(self.own) {
            self.ledger.note_arrival(M::user(request));
            let answer = self
                .machines
                .ask(group, request.clone(), freshness)
                .await
                .map_err(unanswered)
                .flatten();
            if !matches!(answer, Err(TableError::Unavailable)) {
                return answer;
            }
        }

        let leader = M::destination(request)
            .or_else(|| self.leader(group))
            .filter(|leader| *leader != self.own)
            .ok_or(TableError::Unavailable)?;
        let encoded = M::encode_request(request.clone()).into();
        let answer = self
            .router
            .forward(leader, group, (M::CALL, encoded))
            .await
            .map_err(unanswered)?;

        M::decode_answer(&answer).unwrap_or(Err(TableError::OutcomeUnknown))
    }
}

const fn unanswered(why: Unanswered) -> TableError {
    match why {
        Unanswered::NotDelivered => TableError::Unavailable,
        Unanswered::OutcomeUnknown => TableError::OutcomeUnknown,
    }
}
