//! Tables: one [`Table`] state machine for each local replica of a topic that is a table. Any broker accepts a request.
//! It serves a read from its own replica if it can, and forwards everything else to the table's leader.

use super::cluster::{Cluster, Reason, Refused, TopicError};
use super::host;
use super::local_node::LocalNode;
use super::machines::router::{Attempt, MachineRouter};
use super::machines::threads::MachineThreads;
use super::machines::{EngineHandles, MachineKind, Machines};
use crate::limits::TABLE_REQUEST_TIMEOUT;
use bytes::Bytes;
use prost::Message;
use raftline_common::clock::Clock;
use raftline_engine::view::NodeView;
use raftline_machines::machine::{Freshness, RuntimeConfig};
use raftline_machines::tables::limits::{APPEND_TIMEOUT, is_nearly_full};
use raftline_machines::tables::{
    MemoryBudget, Operation, Outcome, Table, TableAnswer, TableError, freshness, is_repeatable,
};
use raftline_peer::machine_stream::{CallKind, Unanswered};
use raftline_proto::ids::{GroupId, NodeId};
use raftline_proto::table::{TableReply, TableRequest, Usage, UsageRequest};
use raftline_proto::time::Monotonic;
use raftline_shard::topic_configs::tables::{is_table, table_configs};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// The broker options that concern tables.
#[derive(Clone, Debug, Default)]
pub struct TableOptions {
    /// The memory that all table replicas may use together. `None` means half of the machine's memory.
    pub memory_bytes: Option<u64>,
    /// The name of the table that the etcd listener serves.
    pub etcd_table: String,
    /// The URL at which clients reach this broker's etcd listener, if it has one.
    pub etcd_url: Option<String>,
}

/// The service that runs this broker's table replicas, and routes requests to any table.
pub struct Tables {
    pub options: TableOptions,
    pub(crate) memory: Arc<MemoryBudget>,
    own: NodeId,
    view: Arc<NodeView>,
    clock: Clock,
    machines: Arc<Machines<Table>>,
    router: Arc<MachineRouter>,
    cluster: Arc<Cluster>,
    /// A lock that lets only one request at a time create the etcd listener's table.
    creation: tokio::sync::Mutex<()>,
}

/// The reason why a table cannot be used.
#[derive(Debug)]
pub enum OpenError {
    /// The topic exists, but is not a table.
    NotATable,
    /// The topic does not exist, or could not be created.
    Topic(TopicError),
}

impl Tables {
    pub(crate) fn new(
        node: &LocalNode,
        options: TableOptions,
        threads: &Arc<MachineThreads>,
        router: &Arc<MachineRouter>,
        cluster: &Arc<Cluster>,
    ) -> Self {
        let memory = Arc::new(MemoryBudget::new(options.memory_bytes.unwrap_or(host::usable_memory() / 2)));
        let shared = Arc::clone(&memory);
        let kind = MachineKind {
            name: "table",
            is_bound_to: |topic| is_table(&topic.configs),
            follows_topics: false,
            caller: None,
            pace: RuntimeConfig { append_timeout: APPEND_TIMEOUT, snapshot_after: u64::MAX },
            make: Box::new(move |image| {
                Table::new(image.cluster.as_ref().map_or(0, |(id, _)| id.0), Arc::clone(&shared))
            }),
        };
        Self {
            options,
            memory,
            own: node.identity.node(),
            view: Arc::clone(&node.view),
            clock: node.clock,
            machines: Arc::new(Machines::new(EngineHandles::of(node), kind, threads)),
            router: Arc::clone(router),
            cluster: Arc::clone(cluster),
            creation: <_>::default(),
        }
    }

    /// Starts and stops state machines as this broker gains and loses replicas, until the process stops.
    pub(crate) fn follow_metadata(&self, stop: CancellationToken) -> impl Future<Output = ()> + use<> {
        Arc::clone(&self.machines).follow_metadata(stop)
    }

    /// Returns the Raft group of the named table.
    ///
    /// # Errors
    /// Fails if there is no such table.
    pub fn find(&self, name: &str) -> Result<GroupId, OpenError> {
        let topic = self.cluster.find(name).map_err(OpenError::Topic)?;
        let partition = topic.partitions.first().filter(|_| is_table(&topic.configs));
        partition.map(|partition| partition.group).ok_or(OpenError::NotATable)
    }

    /// Returns the Raft group of the named table, and creates the table if it does not exist.
    ///
    /// # Errors
    /// Fails if the controller rejects the table or cannot be reached, or if an ordinary topic has that name.
    pub async fn find_or_create(
        &self,
        name: &str,
        deadline: Option<Monotonic>,
    ) -> Result<GroupId, OpenError> {
        let is_missing = |found: &Result<_, _>| matches!(found, Err(OpenError::Topic(_)));
        let found = self.find(name);
        if !is_missing(&found) {
            return found;
        }
        let deadline = Some(self.clock.no_later_than(deadline, TABLE_REQUEST_TIMEOUT));
        let _alone = self.creation.lock().await;
        if is_missing(&self.find(name)) {
            let command =
                self.cluster.create_topic_command(name.to_owned(), (1, 0), table_configs(), Vec::new());
            let refused = |refused: Refused| OpenError::Topic(TopicError::Refused(refused));
            match self.cluster.execute(command, deadline).await {
                Ok(_) => {}
                // Another broker has just created the table, or this broker's metadata is behind.
                Err(exists) if exists.reason == Reason::TopicExists => {
                    self.cluster.confirmed_image(deadline).await.map_err(refused)?;
                }
                Err(other) => return Err(refused(other)),
            }
        }
        self.find(name)
    }

    /// Executes a request. Retries until the deadline while that is safe, and never applies a write twice.
    ///
    /// # Errors
    /// Returns the table's error. `Unavailable` means that the request had no effect.
    pub async fn ask(&self, group: GroupId, request: Operation, deadline: Option<Monotonic>) -> TableAnswer {
        let deadline = self.clock.no_later_than(deadline, TABLE_REQUEST_TIMEOUT);
        let wait = if let Operation::Poll(poll) = &request { poll.wait_ms } else { 0 };
        let answer_by = deadline + Duration::from_millis(wait.into());
        self.router.deliver(answer_by, |_| self.attempt(group, &request, answer_by)).await
    }

    async fn attempt(
        &self,
        group: GroupId,
        request: &Operation,
        deadline: Monotonic,
    ) -> Attempt<TableAnswer> {
        let asking =
            tokio::time::timeout(deadline.since(self.clock.monotonic()), self.ask_once(group, request));
        match asking.await.unwrap_or(Err(TableError::OutcomeUnknown)) {
            Err(TableError::Unavailable) => {
                Attempt::Elsewhere { refusal: Err(TableError::Unavailable), leader: None }
            }
            refusal @ Err(TableError::OutcomeUnknown) if is_repeatable(request) => {
                Attempt::Elsewhere { refusal, leader: None }
            }
            answer => Attempt::Decided(answer),
        }
    }

    async fn ask_once(&self, group: GroupId, request: &Operation) -> TableAnswer {
        let (freshness, leader) = (freshness(request), || self.leader(group));
        if freshness != Freshness::Local || leader() == Some(self.own) {
            let answer =
                self.machines.ask(group, request.clone(), freshness).await.unwrap_or_else(unanswered);
            if !matches!(answer, Err(TableError::Unavailable)) {
                return answer;
            }
        }
        let leader = leader().filter(|leader| *leader != self.own).ok_or(TableError::Unavailable)?;
        let encoded = TableRequest { operation: Some(request.clone()) }.encode_to_vec();
        self.router
            .forward(leader, group, (CallKind::Table, encoded.into()))
            .await
            .map_or_else(unanswered, decode_answer)
    }

    /// Handles a request that another broker forwarded, and returns the encoded answer. Returns `None` if the request
    /// did not reach a state machine. The request is queued before the returned future is polled.
    pub fn answer_forwarded(
        &self,
        group: GroupId,
        request: Bytes,
    ) -> impl Future<Output = Option<Bytes>> + use<> {
        let request = TableRequest::decode(request).ok().and_then(|request| request.operation);
        let submitted = request.and_then(|request| {
            let freshness = freshness(&request);
            self.machines.submit(group, request, freshness).ok()
        });
        async move {
            let answer = submitted?.await.unwrap_or(Err(TableError::OutcomeUnknown));
            let outcome = Some(answer.unwrap_or_else(|error| Outcome::Error(error.into())));
            Some(TableReply { outcome }.encode_to_vec().into())
        }
    }

    /// Returns the table's leader, as far as this broker knows.
    pub fn leader(&self, group: GroupId) -> Option<NodeId> {
        self.view.leader(group).and_then(|known| known.leader)
    }

    /// Returns the name and size of each table replica that serves requests on this broker, largest first.
    pub(crate) async fn usages(&self) -> Vec<(String, Usage)> {
        let mut usages = Vec::new();
        for (name, group) in self.machines.running() {
            let request = Operation::Usage(UsageRequest { linearizable: false });
            if let Ok(Ok(Outcome::Usage(usage))) =
                self.machines.ask(group, request, Freshness::ReplicaLocal).await
            {
                usages.push((name, usage));
            }
        }
        usages.sort_by_key(|(_, usage)| std::cmp::Reverse(usage.bytes));
        usages
    }

    /// Returns health warnings about the local replicas that cannot be loaded, or that will soon reject writes.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for (name, status) in self.machines.statuses() {
            if let Some(why) = status.failure {
                warnings.push(format!("this broker cannot serve the table {name}, because {why}"));
            } else if status.is_nearly_full {
                warnings.push(format!(
                    "the table {name} has used over 90 % of its quota. A full table rejects new keys, leases and \
                     locks. Delete keys, or raise its config raftline.table.quota.bytes"
                ));
            }
        }
        if is_nearly_full(self.memory.content_bytes(), self.memory.growth_limit_bytes()) {
            let text = "the tables on this broker have used over 90 % of the memory for their keys. Delete keys, or \
                raise --table-memory, before writes are rejected";
            warnings.push(text.to_owned());
        }
        warnings
    }
}

const fn unanswered(why: Unanswered) -> TableAnswer {
    match why {
        Unanswered::NotDelivered => Err(TableError::Unavailable),
        Unanswered::OutcomeUnknown => Err(TableError::OutcomeUnknown),
    }
}

fn decode_answer(encoded: Bytes) -> TableAnswer {
    match TableReply::decode(encoded).ok().and_then(|reply| reply.outcome) {
        Some(Outcome::Error(code)) => Err(TableError::try_from(code).unwrap_or(TableError::OutcomeUnknown)),
        Some(outcome) => Ok(outcome),
        None => Err(TableError::OutcomeUnknown),
    }
}
