//! Runs the local replicas of one kind of table, and delivers a request to a replica that can serve it.

use crate::limits::TABLE_REQUEST_TIMEOUT;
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
use raftline_tables::tables::{self, Table, TableError};
use std::sync::Arc;
use std::time::Duration;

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
    fn decode_answer(encoded: Bytes) -> Option<Self::Answer>;
}

/// Implements [`TableMachine`] for a machine whose module and messages follow the same pattern.
macro_rules! table_machine {
    ($machine:ty, $module:ident, $call:ident, $request:ident, $reply:ident) => {
        impl TableMachine for $machine {
            type Outcome = $module::Outcome;
            const CALL: CallKind = CallKind::$call;

            fn freshness(request: &Self::Request) -> Freshness {
                $module::freshness(request)
            }

            fn is_repeatable(request: &Self::Request) -> bool {
                $module::is_repeatable(request)
            }

            fn encode_request(request: Self::Request) -> Vec<u8> {
                $request {
                    operation: Some(request),
                }
                .encode_to_vec()
            }

            fn decode_request(encoded: Bytes) -> Option<Self::Request> {
                $request::decode(encoded).ok()?.operation
            }

            fn encode_answer(answer: Self::Answer) -> Vec<u8> {
                let outcome = answer.unwrap_or_else(|error| $module::Outcome::Error(error.into()));
                $reply {
                    outcome: Some(outcome),
                }
                .encode_to_vec()
            }

            fn decode_answer(encoded: Bytes) -> Option<Self::Answer> {
                match $reply::decode(encoded).ok()?.outcome? {
                    $module::Outcome::Error(code) => TableError::try_from(code).ok().map(Err),
                    outcome => Some(Ok(outcome)),
                }
            }
        }
    };
}

table_machine!(Table, tables, Table, TableRequest, TableReply);
table_machine!(Region, redis, Redis, RegionRequest, RegionReply);

/// The state machines of one kind of table on this broker, and the route to those on other brokers.
pub(super) struct TableReplicas<M: Machine> {
    pub machines: Arc<Machines<M>>,
    pub router: Arc<MachineRouter>,
    pub view: Arc<NodeView>,
    pub clock: Clock,
    pub own: NodeId,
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
        let answer_by = self.clock.no_later_than(deadline, TABLE_REQUEST_TIMEOUT) + wait;
        self.router
            .deliver(answer_by, |_| self.attempt(group, &request, answer_by))
            .await
    }

    /// Handles a request that another broker forwarded, and returns the encoded answer. Returns `None` if the request
    /// did not reach a state machine. The request is queued before the returned future is polled.
    pub fn answer_forwarded(
        &self,
        group: GroupId,
        request: Bytes,
    ) -> impl Future<Output = Option<Bytes>> + use<M> {
        let submitted = M::decode_request(request).and_then(|request| {
            let freshness = M::freshness(&request);
            self.machines.submit(group, request, freshness).ok()
        });
        async move {
            Some(
                M::encode_answer(submitted?.await.unwrap_or(Err(TableError::OutcomeUnknown)))
                    .into(),
            )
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

        let leader = self
            .leader(group)
            .filter(|leader| *leader != self.own)
            .ok_or(TableError::Unavailable)?;
        let encoded = M::encode_request(request.clone()).into();
        let answer = self
            .router
            .forward(leader, group, (M::CALL, encoded))
            .await
            .map_err(unanswered)?;

        M::decode_answer(answer).unwrap_or(Err(TableError::OutcomeUnknown))
    }
}

const fn unanswered(why: Unanswered) -> TableError {
    match why {
        Unanswered::NotDelivered => TableError::Unavailable,
        Unanswered::OutcomeUnknown => TableError::OutcomeUnknown,
    }
}
