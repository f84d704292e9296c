//! Transactions: one coordinator for each local replica of `__transaction_state`, and the requests that reach the
//! coordinators on any broker (docs/internals/transactions.md).
//!
//! `verification` admits batches and offsets to a transaction, `markers` delivers markers, `orphans` cleans up after a
//! recovery, and `admin` serves operators.

mod admin;
mod markers;
mod orphans;
mod verification;

pub use admin::ProducerSummary;
pub use verification::{Refusal, TransactionVersion, TransactionalSender};

use super::cluster::Cluster;
use super::groups::GroupCoordinators;
use super::local_node::LocalNode;
use super::machines::registry::MachineRegistry;
use super::machines::router::{Attempt, MachineRouter};
use super::machines::threads::Pool;
use super::machines::{EngineHandles, MachineKind, Machines, NotSubmitted};
use crate::limits::DESCRIPTIONS_AT_ONCE;
use crate::limits::TRANSACTION_REQUEST_TIMEOUT;
use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use markers::Markers;
use raftline_coordinators::consumer_groups::coordinator_partition;
use raftline_coordinators::transactions::Transactions;
use raftline_coordinators::transactions::limits::{RUNTIME, TransactionsConfig};
use raftline_coordinators::transactions::types::{
    Operation, TransactionAnswer, TransactionCounts, TransactionError, TransactionRequest,
    TransactionResponse,
};
use raftline_machines::machine::Freshness;
use raftline_peer::machine_stream::CallKind;
use raftline_peer::transaction_calls::{
    TransactionCall, decode_answer, encode_answer, encode_marker_answer,
};
use raftline_proto::ids::{GroupId, NodeId, ProducerId};
use raftline_proto::metadata::PartitionRecord;
use raftline_proto::time::Monotonic;
use raftline_proto::transactions::Producer;
use raftline_shard::controller::internal_topics::TRANSACTIONS;
use raftline_shard::image::TopicImage;
use std::sync::Arc;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

/// The service that runs this broker's transaction coordinators, and routes requests to any coordinator.
pub struct TransactionCoordinators {
    pub config: TransactionsConfig,
    pub counts: Arc<TransactionCounts>,
    links: EngineHandles,
    machines: Arc<Machines<Transactions>>,
    markers: Arc<Markers>,
    /// The limit on large answers that are being built.
    descriptions: Semaphore,
    router: Arc<MachineRouter>,
    cluster: Arc<Cluster>,
    groups: Arc<GroupCoordinators>,
}

/// The coordinators that a request may reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    /// Only this broker's. The client finds the right broker itself, as Kafka's clients do.
    Local,
    /// Any broker's. The request is retried while its coordinator is being elected.
    Anywhere,
}

/// The reason why a transactional id has no coordinator, with a message for the user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NoCoordinator {
    /// The cluster cannot run transactions until an operator acts.
    Unsupported(String),
    /// A retry can succeed.
    NotYet(String),
}

fn is_state_topic(topic: &TopicImage) -> bool {
    topic.name == TRANSACTIONS.name && TRANSACTIONS.has_configs(&topic.configs)
}

impl TransactionCoordinators {
    pub(crate) fn new(
        node: &LocalNode,
        config: TransactionsConfig,
        (registry, router): (&mut MachineRegistry, &Arc<MachineRouter>),
        cluster: &Arc<Cluster>,
        groups: &Arc<GroupCoordinators>,
    ) -> Arc<Self> {
        let links = EngineHandles::of(node);
        let counts = Arc::<TransactionCounts>::default();
        let markers = Arc::new(Markers::new(links.clone(), router, groups));
        let shared = Arc::clone(&counts);
        let kind = MachineKind {
            name: "transaction coordinator",
            pool: Pool::Coordinators,
            is_bound_to: is_state_topic,
            follows_topics: false,
            caller: Some(markers.caller()),
            pace: RUNTIME,
            make: Box::new(move |_, _, _| Transactions::new(config, Arc::clone(&shared))),
        };
        let machines = registry.register(kind);
        let router = Arc::clone(router);
        let cluster = Arc::clone(cluster);
        let groups = Arc::clone(groups);

        let service = Self {
            descriptions: Semaphore::new(DESCRIPTIONS_AT_ONCE),
            config,
            counts,
            links,
            machines,
            markers,
            router,
            cluster,
            groups,
        };

        registry.route(CallKind::TRANSACTION, service, Self::answer_forwarded)
    }

    pub(crate) fn spawn_tasks(self: &Arc<Self>, tasks: &mut JoinSet<()>) {
        self.markers.use_current_runtime();
        tasks.spawn(Arc::clone(self).abort_orphans().boxed());
    }

    /// Returns the partition of `__transaction_state` that stores a transactional id. Creates that topic on first use.
    ///
    /// # Errors
    /// Fails if the topic does not exist and cannot be created.
    pub fn find<'a>(
        &'a self,
        id: &'a str,
    ) -> BoxFuture<'a, Result<PartitionRecord, NoCoordinator>> {
        Box::pin(async move {
            let not_yet = || {
                NoCoordinator::NotYet(
                    "the transactional id has no coordinator yet: try again".into(),
                )
            };
            if let Some(partition) = self.partition_of(id) {
                return Ok(partition);
            }

            let view = &self.links.view;
            let image = self.links.view.image();
            if view.may_lack_topics(self.links.own) {
                return Err(not_yet());
            }

            if image
                .topics
                .named(TRANSACTIONS.name)
                .is_some_and(|topic| !is_state_topic(topic))
            {
                return Err(NoCoordinator::Unsupported(format!(
                    "transactions are not available, because they need the name {} for an internal topic, but \
                     an ordinary topic has that name. Delete the ordinary topic",
                    TRANSACTIONS.name
                )));
            }

            self.cluster
                .create_internal_topic(&TRANSACTIONS)
                .await
                .map_err(|it| NoCoordinator::NotYet(it.text))?;
            self.partition_of(id).ok_or_else(not_yet)
        })
    }

    /// Performs an operation on a transactional id.
    ///
    /// # Errors
    /// Returns the coordinator's error. A request can always be repeated after a retriable one.
    pub fn ask<'a>(
        &'a self,
        id: &'a str,
        operation: Operation,
        reach: Reach,
    ) -> BoxFuture<'a, TransactionAnswer> {
        Box::pin(async move {
            let group = self
                .partition_of(id)
                .ok_or(TransactionError::NotCoordinator)?
                .group;
            let deadline = self.links.clock.after(TRANSACTION_REQUEST_TIMEOUT);

            let mut spare = None;
            loop {
                let request = TransactionRequest::One {
                    id: id.into(),
                    operation: operation.clone(),
                    spare,
                };
                let answer = match reach {
                    Reach::Local => self.ask_here(group, request).await,
                    Reach::Anywhere => self.deliver(group, &request, deadline).await,
                };
                if spare.is_some() || answer != Ok(TransactionResponse::NeedsProducerId) {
                    return answer;
                }

                let id = self.cluster.producer_id().await;
                spare = Some(ProducerId(id.or(Err(TransactionError::Unavailable))?));
            }
        })
    }

    /// Performs `Init` or `End`, and returns the identity for the producer's next transaction.
    ///
    /// # Errors
    /// The same as [`TransactionCoordinators::ask`].
    pub async fn ask_owner(
        &self,
        id: &str,
        operation: Operation,
        reach: Reach,
    ) -> Result<Producer, TransactionError> {
        match self.ask(id, operation, reach).await? {
            TransactionResponse::Owner(owner) => Ok(owner),
            _ => Err(TransactionError::Unavailable),
        }
    }

    /// Handles a request that another broker forwarded, and returns the encoded answer. Returns `None` if the request
    /// is malformed.
    async fn answer_forwarded(self: Arc<Self>, group: GroupId, request: Bytes) -> Option<Bytes> {
        Some(match TransactionCall::decode(request)? {
            TransactionCall::Coordinator(request) => {
                encode_answer(self.ask_here(group, request).await)
            }
            TransactionCall::Participant(request) => {
                encode_marker_answer(self.markers.write(group, request).await)
            }
        })
    }

    /// Returns `__transaction_state`, if it exists.
    fn topic(&self) -> Option<Arc<TopicImage>> {
        self.links.view.with_image(|image| {
            let topic = image.topics.named(TRANSACTIONS.name)?;
            is_state_topic(topic).then(|| Arc::clone(topic))
        })
    }

    fn partition_of(&self, id: &str) -> Option<PartitionRecord> {
        let topic = self.topic()?;
        let count = u32::try_from(topic.partitions.len())
            .ok()
            .filter(|count| *count > 0)?;
        topic
            .partitions
            .get(usize::try_from(coordinator_partition(id, count)).ok()?)
            .cloned()
    }

    fn leader(&self, group: GroupId) -> Option<NodeId> {
        self.links.view.leader(group).and_then(|known| known.leader)
    }

    /// Sends a request to a coordinator on this broker, once.
    pub async fn ask_here(&self, group: GroupId, request: TransactionRequest) -> TransactionAnswer {
        match self.machines.submit(group, request, Freshness::Local) {
            Ok(answered) => answered
                .await
                .unwrap_or(Err(TransactionError::NotCoordinator)),
            Err(NotSubmitted::NoMachine) => Err(TransactionError::NotCoordinator),
            Err(NotSubmitted::Busy) => Err(TransactionError::Loading),
        }
    }

    /// Sends a request to the leader of a partition of `__transaction_state`, and retries until the deadline while there
    /// is none.
    async fn deliver(
        &self,
        group: GroupId,
        request: &TransactionRequest,
        deadline: Monotonic,
    ) -> TransactionAnswer {
        let attempt = |_| async {
            let asking = tokio::time::timeout(
                deadline.since(self.links.clock.monotonic()),
                self.ask_leader(group, request),
            );

            match asking.await.unwrap_or(Err(TransactionError::Unavailable)) {
                Err(error) if error.is_retriable() && error != TransactionError::Concurrent => {
                    Attempt::Elsewhere {
                        refusal: Err(error),
                        leader: None,
                    }
                }
                answer => Attempt::Decided(answer),
            }
        };

        self.router.deliver(deadline, attempt).await
    }

    async fn ask_leader(&self, group: GroupId, request: &TransactionRequest) -> TransactionAnswer {
        let leader = self.leader(group).ok_or(TransactionError::Unavailable)?;
        if leader == self.links.own {
            return self.ask_here(group, request.clone()).await;
        }

        let encoded = (
            CallKind::TRANSACTION,
            TransactionCall::Coordinator(request.clone()).encode(),
        );

        decode_answer(
            self.router
                .forward(leader, group, encoded)
                .await
                .or(Err(TransactionError::Unavailable))?,
        )
    }
}
