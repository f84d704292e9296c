//! The admin client: request routing and retries, and the requests for broker status, offsets and leadership. The
//! submodules add the other requests, one subject each.

mod access;
mod appends;
mod backups;
mod balancer;
mod calls;
mod diagnostics;
mod groups;
mod links;
mod management;
mod members;

pub use members::{MoveOptions, Removal};
mod offsets;
mod overview;
mod schemas;
mod shares;
mod table_bindings;
mod tables;
mod topics;
mod transactions;

use crate::clock::{self, format_duration};
use crate::cluster::{Backoff, Cluster, NO_LEADER, refusal, time_left};
use crate::config::{Isolation, MissingTopic};
use crate::connection::{Purpose, Stub, broker_stub, describe_failure, final_refusal};
use crate::descriptions::{ClusterMetadata, NodeStatus, Spent};
use crate::error::{AdminError, ErrorCode, Refusal};
use crate::limits::METADATA_ATTEMPT_TIMEOUT;
use crate::session::Session;
use crate::start_at::StartAt;
use crate::wire::Convert;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use raftline_proto::api;
use raftline_proto::ids::{NodeId, Offset, PartitionIndex};
use raftline_proto::time::Timestamp;
use std::any::Any;
use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

pub(crate) use appends::AppendAttempts;
pub use backups::{BackupCallError, BackupCalls};
pub use balancer::{BalancerCallError, BalancerCalls};
pub use groups::{GroupDescription, GroupPartition};
pub(crate) use groups::{by_topic, flatten_partitions};
pub use links::{LinkCallError, LinkCalls};
pub use management::ChangeError;
pub use offsets::OffsetReset;
pub use schemas::SchemaName;
pub(crate) use shares::queue_stub;
pub use table_bindings::TableBinding;
pub use tables::{NewTable, TableKind};
pub use topics::NewTopic;
pub(crate) use transactions::{TransactionOwner, TransactionalId};

/// A client for administrative requests. Each request is routed to a broker that can handle it, and is retried after
/// retriable errors until [`crate::ClientConfig::request_timeout`] expires.
///
/// ```no_run
/// # async fn example(client: raftline_client::Client) -> Result<(), Box<dyn std::error::Error>> {
/// use raftline_client::{ErrorCode, NewTopic};
///
/// let admin = client.admin();
/// let topic = NewTopic::new("orders").partitions(6);
/// match admin.create_topic(&topic).await {
///     Ok(partitions) => println!("made with {partitions} partitions"),
///     Err(error) if error.code() == Some(ErrorCode::TopicExists) => println!("was there already"),
///     Err(error) => return Err(error.into()),
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Admin {
    cluster: Arc<Cluster>,
    isolation: Isolation,
}

/// A reply that may carry an error.
trait Reply: Send + 'static {
    /// True if the request changes the cluster's state. Such a request may have taken effect even if its response was
    /// lost.
    const CHANGES_STATE: bool;
    fn error(&mut self) -> Option<api::Error>;
}

macro_rules! replies {
    ($changes_state:literal: $($reply:ident),*) => {
        $(impl Reply for api::$reply {
            const CHANGES_STATE: bool = $changes_state;
            fn error(&mut self) -> Option<api::Error> {
                self.error.take()
            }
        })*
    };
}

replies!(true: CreateTopicReply, FinalizeUpgradeReply, AdminReply, CommitOffsetsReply, DeleteOffsetsReply,
    RegisterSchemaReply, DeleteSchemaReply, DeleteRecordsReply, TraceProduceReply, TransactionReply);
replies!(false: DescribeTopicReply, ListOffsetReply, ListConsumerGroupsReply, DescribeConsumerGroupReply, FetchOffsetsReply, CheckSchemaReply, GetSchemaReply,
    ListSubjectsReply, DescribeSubjectReply, ListUsersReply, ListAclsReply, TestAclReply, ListQuotasReply, HoldHeartbeatReply,
    ListTableBindingsReply,
    ListTransactionsReply, DescribeTransactionReply, DescribeProducersReply);
replies!(true: ProduceAtReply);
replies!(false: InitProducerReply);
// Heartbeats are repeated automatically, so the caller has no change to check after a timeout.
replies!(false: ConsumerGroupHeartbeatReply);

/// A request whose message types are erased.
struct RetriedRequest<'a> {
    /// The request's description for errors.
    question: &'a str,
    changes_state: bool,
    attempt: &'a (dyn Fn(Session) -> AttemptFuture<'a> + Sync),
}

/// One attempt, which ends with a failed call, an error inside the reply, or the reply.
type AttemptFuture<'a> = BoxFuture<'a, Result<Result<AnyReply, api::Error>, tonic::Status>>;
type AnyReply = Box<dyn Any + Send>;

/// The broker to which an admin request is sent first.
enum Recipient<'a> {
    Controller,
    /// Any broker, which forwards the request if necessary.
    AnyBroker,
    /// The coordinator that answered the previous request, if known. Any other broker redirects the request.
    Coordinator(&'a Mutex<Option<NodeId>>),
    /// The request goes only to this broker.
    Node(NodeId),
    Leader {
        topic: &'a str,
        partition: PartitionIndex,
    },
}

impl Admin {
    pub(crate) fn new(cluster: Arc<Cluster>) -> Self {
        Self {
            cluster,
            isolation: Isolation::ReadUncommitted,
        }
    }

    /// Returns an admin client that looks up offsets as a consumer with this isolation level does. With
    /// [`Isolation::ReadCommitted`], a partition ends at its last stable offset, and [`Admin::committed_offsets`] waits
    /// for open transactions that have committed one of the offsets.
    #[must_use]
    pub fn with_isolation(self, isolation: Isolation) -> Self {
        Self { isolation, ..self }
    }

    /// Returns the brokers and the named topics (all topics if empty), as seen by the first broker that responds.
    ///
    /// # Errors
    /// No broker answered in time.
    pub async fn cluster(&self, topics: Vec<String>) -> Result<ClusterMetadata, AdminError> {
        let waited = self.cluster.config.request_timeout;
        let deadline = clock::monotonic() + waited;
        let mut backoff = Backoff::new(&self.cluster.config);
        loop {
            match self.cluster.fetch_metadata(topics.clone()).await {
                Ok(reply) => return Ok(reply.convert()),
                Err(tried) => match time_left(deadline) {
                    Some(left) => tokio::time::sleep(backoff.next_delay().min(left)).await,
                    None => {
                        return Err(AdminError::TimedOut {
                            question: "describe the cluster".into(),
                            waited,
                            last_failure: format!("no broker answered. Tried {tried}"),
                            may_be_done: false,
                        });
                    }
                },
            }
        }
    }

    /// Returns a partition's start offset, end offset or offset at a timestamp, as reported by its leader.
    ///
    /// # Errors
    /// The partition does not exist, or has no leader in time.
    pub async fn offset(
        &self,
        topic: &str,
        partition: PartitionIndex,
        at: StartAt,
    ) -> Result<Offset, AdminError> {
        self.offset_within(self.cluster.config.request_timeout, topic, partition, at)
            .await
    }

    async fn offset_within(
        &self,
        waited: Duration,
        topic: &str,
        partition: PartitionIndex,
        at: StartAt,
    ) -> Result<Offset, AdminError> {
        use api::list_offset_request::At;

        let at = match at {
            StartAt::Start => At::Start(true),
            StartAt::End => At::End(true),
            StartAt::Timestamp(timestamp) => At::TimestampMs(timestamp.get()),
            StartAt::Offset(offset) => return Ok(offset),
        };
        let request = api::ListOffsetRequest {
            topic: topic.to_owned(),
            partition: partition.0,
            at: Some(at),
            consistency: 0,
            isolation: self.isolation.convert().into(),
        };

        let question = format!("get an offset of topic `{topic}` partition {partition}");
        let reply = self
            .request_within(
                waited,
                &question,
                Recipient::Leader { topic, partition },
                |mut stub| {
                    let request = request.clone();
                    async move { stub.list_offset(request).await }
                },
            )
            .await?;

        Ok(Offset(reply.offset))
    }

    /// Transfers a partition's leadership to `to`, or to the most suitable replica. Returns once the transfer has started.
    ///
    /// # Errors
    /// `to` has no replica of the partition, or is not caught up.
    pub async fn transfer(
        &self,
        topic: &str,
        partition: PartitionIndex,
        to: Option<NodeId>,
    ) -> Result<(), AdminError> {
        let to_node = to.map(NodeId::get);
        let question = format!("transfer the leadership of topic `{topic}` partition {partition}");
        self.request(
            &question,
            Recipient::Leader { topic, partition },
            |mut stub| {
                let request = api::TransferRequest {
                    topic: topic.to_owned(),
                    partition: partition.0,
                    to_node,
                };
                async move { stub.transfer(request).await }
            },
        )
        .await?;

        Ok(())
    }

    /// Returns the status of a broker's replicas and peers. The request is not retried. Use [`Admin::node_health`] to check
    /// whether the broker is safe to stop.
    ///
    /// # Errors
    /// There is no such node, or it does not answer.
    pub async fn node_status(&self, node: NodeId) -> Result<NodeStatus, AdminError> {
        self.request_status(
            node,
            api::NodeStatusRequest {
                groups: Vec::new(),
                without_safe_to_stop: true,
            },
        )
        .await
    }

    /// Returns the status of a broker's replicas and peers, as [`Admin::node_status`] does. The broker also queries its
    /// peers, and reports whether it can be stopped safely.
    ///
    /// # Errors
    /// There is no such node, or it does not answer.
    pub async fn node_health(&self, node: NodeId) -> Result<NodeStatus, AdminError> {
        self.request_status(node, api::NodeStatusRequest::default())
            .await
    }

    /// Returns a broker's resource usage since it started, or `None` if its version does not report it.
    ///
    /// # Errors
    /// There is no such node, or it does not answer.
    pub async fn node_spent(&self, node: NodeId) -> Result<Option<Spent>, AdminError> {
        // Request only group 0, because an empty list would return every group.
        let request = api::NodeStatusRequest {
            groups: vec![0],
            without_safe_to_stop: true,
        };
        Ok(self.request_status(node, request).await?.spent)
    }

    async fn request_status(
        &self,
        node: NodeId,
        request: api::NodeStatusRequest,
    ) -> Result<NodeStatus, AdminError> {
        self.request_once(
            node,
            |mut stub| async move { stub.node_status(request).await },
        )
        .await
        .map(Convert::convert)
    }

    /// Sends a request to one broker without retries, so that the caller learns promptly that the broker is down.
    async fn request_once<R, F: Future<Output = Result<tonic::Response<R>, tonic::Status>>>(
        &self,
        node: NodeId,
        call: impl FnOnce(Stub) -> F,
    ) -> Result<R, AdminError> {
        let waited = METADATA_ATTEMPT_TIMEOUT.min(self.cluster.config.request_timeout);
        match tokio::time::timeout(waited, call(self.node_stub(node, waited).await?)).await {
            Ok(Ok(reply)) => Ok(reply.into_inner()),
            Ok(Err(status)) => Err(node_error(node, &self.address_of(node), &status)),
            Err(_) => Err(AdminError::NodeSilent {
                node: node.get(),
                reason: format!(
                    "no response from {} within {}",
                    self.address_of(node),
                    format_duration(waited)
                ),
            }),
        }
    }

    /// Raises the cluster's feature level, which determines the data formats that brokers may write. The new level is
    /// `to`, or by default the highest level that all brokers support. Returns the new level. Brokers that do not
    /// support it can no longer join.
    ///
    /// # Errors
    /// [`ErrorCode::InvalidRequest`] lists the brokers that do not support the level or do not respond.
    pub async fn finalize_upgrade(&self, to: Option<u32>) -> Result<u32, AdminError> {
        let request = api::FinalizeUpgradeRequest {
            feature_level: to.unwrap_or(0),
        };
        let reply = self
            .request(
                "finalize the upgrade",
                Recipient::Controller,
                |mut stub| async move { stub.finalize_upgrade(request).await },
            )
            .await?;

        Ok(reply.feature_level)
    }

    /// Makes a broker trust its wall clock again after a clock jump. Call this after correcting the clock. Returns the
    /// broker's current time. The request is not retried.
    ///
    /// # Errors
    /// There is no such node, or it does not answer.
    pub async fn trust_clock(&self, node: NodeId) -> Result<Timestamp, AdminError> {
        let asked = self.request_once(node, |mut stub| async move {
            stub.trust_clock(api::TrustClockRequest {}).await
        });
        Ok(Timestamp(asked.await?.wall_time_ms))
    }

    /// Returns the gRPC stub for a broker. Refreshes the metadata if the broker is unknown, since it may have just
    /// joined.
    async fn node_stub(&self, node: NodeId, at_most: Duration) -> Result<Stub, AdminError> {
        if let Some(stub) = self.cluster.node_stub(Purpose::Requests, node) {
            return Ok(stub);
        }

        let refreshed = self
            .cluster
            .refresh(self.cluster.view().version, MissingTopic::Refuse);

        // If the refresh fails, the lookup below reports the broker as unknown.
        let _ = tokio::time::timeout(at_most, refreshed).await;
        self.cluster
            .node_stub(Purpose::Requests, node)
            .ok_or_else(|| {
                let known = self
                    .cluster
                    .view()
                    .brokers
                    .keys()
                    .map(|node| node.get())
                    .collect();

                AdminError::UnknownNode {
                    asked: node.get(),
                    known,
                }
            })
    }

    /// Returns the address that a broker advertises, for an error message.
    fn address_of(&self, node: NodeId) -> String {
        let view = self.cluster.view();
        view.brokers
            .get(&node)
            .cloned()
            .unwrap_or_else(|| format!("broker {node}"))
    }

    /// Sends a request, and retries until it succeeds, fails with a non-retriable error, or reaches the request
    /// timeout.
    fn request<R, F>(
        &self,
        question: &str,
        whom: Recipient<'_>,
        call: impl Fn(Stub) -> F + Sync,
    ) -> impl Future<Output = Result<R, AdminError>>
    where
        R: Reply,
        F: Future<Output = Result<tonic::Response<R>, tonic::Status>> + Send,
    {
        self.request_within(self.cluster.config.request_timeout, question, whom, call)
    }

    /// Sends a request, and retries until it succeeds, fails with a non-retriable error, or `waited` has elapsed.
    fn request_within<R, F>(
        &self,
        waited: Duration,
        question: &str,
        whom: Recipient<'_>,
        call: impl Fn(Stub) -> F + Sync,
    ) -> impl Future<Output = Result<R, AdminError>>
    where
        R: Reply,
        F: Future<Output = Result<tonic::Response<R>, tonic::Status>> + Send,
    {
        self.request_on_session(waited, question, whom, move |session| {
            call(broker_stub(session))
        })
    }

    /// Sends a request to any gRPC service, as [`Admin::request_within`] does.
    async fn request_on_session<R, F>(
        &self,
        waited: Duration,
        question: &str,
        whom: Recipient<'_>,
        call: impl Fn(Session) -> F + Sync,
    ) -> Result<R, AdminError>
    where
        R: Reply,
        F: Future<Output = Result<tonic::Response<R>, tonic::Status>> + Send,
    {
        let attempt = |session| -> AttemptFuture<'_> {
            let response = call(session);
            Box::pin(async move {
                let mut reply = response.await?.into_inner();
                Ok(match reply.error() {
                    Some(error) => Err(error),
                    None => Ok(Box::new(reply) as AnyReply),
                })
            })
        };

        let request = RetriedRequest {
            question,
            changes_state: R::CHANGES_STATE,
            attempt: &attempt,
        };
        let reply = self.retry(waited, whom, request).await?;

        Ok(*reply.downcast().expect("the attempt returns this type"))
    }

    /// Repeats a request's attempts. The loop is not generic, so that it is compiled once for all requests.
    fn retry<'a>(
        &'a self,
        waited: Duration,
        whom: Recipient<'a>,
        request: RetriedRequest<'a>,
    ) -> BoxFuture<'a, Result<AnyReply, AdminError>> {
        Box::pin(async move {
            let deadline = clock::monotonic() + waited;
            let mut backoff = Backoff::new(&self.cluster.config);
            let mut last_failure =
                "not sent, because the timeout is too short. Raise the request timeout".to_owned();
            let mut hint = if let Recipient::Coordinator(known) = whom {
                known.lock().take()
            } else {
                None
            };

            let mut was_refused = false;
            let mut silent: Option<String> = None;
            if let Recipient::Leader { topic, .. } = whom {
                self.cluster.track_topic(topic);
            }

            loop {
                let Some(left) = time_left(deadline) else {
                    return Err(AdminError::TimedOut {
                        question: request.question.to_owned(),
                        waited,
                        last_failure,
                        may_be_done: request.changes_state,
                    });
                };

                let hinted = hint.take();
                match self.target(&whom, hinted, silent.as_deref()) {
                    None => last_failure = NO_LEADER.into(),
                    Some((address, session)) => {
                        let attempt =
                            self.unless_silent(&whom, &address, (request.attempt)(session));
                        match tokio::time::timeout(left, attempt).await {
                            // This attempt had only the remaining time, so the previous error is more informative.
                            Err(_) if was_refused => {}
                            Err(_) => last_failure = format!("no answer from {address}"),
                            Ok(None) => {
                                last_failure = format!("no answer from {address}");
                                silent = Some(address);
                            }
                            Ok(Some(Err(status))) => match final_refusal(&status) {
                                Some(refusal) => return Err(refusal.into()),
                                // A request with its own timeout ends like this, for the same reason.
                                None if was_refused && status.code() == tonic::Code::Cancelled => {}
                                None => last_failure = describe_failure(&address, &status),
                            },
                            Ok(Some(Ok(Ok(reply)))) => {
                                if let Recipient::Coordinator(known) = whom {
                                    *known.lock() = hinted;
                                }
                                return Ok(reply);
                            }
                            Ok(Some(Ok(Err(error)))) => {
                                hint = error.leader_node.map(NodeId);
                                let refusal = refusal(error);
                                if !is_retriable(refusal.code) {
                                    return Err(refusal.into());
                                }

                                last_failure = refusal.message;
                                was_refused = true;
                            }
                        }
                    }
                }

                if hint.is_none() {
                    tokio::time::sleep(backoff.next_delay().min(left)).await;
                    let seen = self.cluster.view().version;
                    match self.cluster.refresh(seen, MissingTopic::Refuse).await {
                        Ok(_) => self.check_partition_exists(&whom)?,
                        Err(tried) => last_failure = format!("no broker answered. Tried {tried}"),
                    }
                } else {
                    tokio::time::sleep(backoff.next_delay().min(left) / 4).await;
                }
            }
        })
    }

    /// Fails if the partition that the request addresses does not exist, or if the client may not access it. In both
    /// cases, waiting for a leader would be futile.
    fn check_partition_exists(&self, whom: &Recipient<'_>) -> Result<(), AdminError> {
        let Recipient::Leader { topic, partition } = whom else {
            return Ok(());
        };

        let view = self.cluster.view();
        if let Some(refusal) = view.denial(topic) {
            return Err(refusal.into());
        }

        let known = view
            .topics
            .get(*topic)
            .map_or(0, |topic| topic.partitions.len());
        if known > partition.0 as usize {
            return Ok(());
        }

        let message = match view.topics.get(*topic) {
            Some(_) => {
                format!(
                    "topic `{topic}` has no partition {partition}: it has {known}, numbered from 0"
                )
            }
            None => {
                format!("topic `{topic}` does not exist: check the name with `raftline topic list`")
            }
        };

        Err(Refusal {
            code: ErrorCode::UnknownTopicOrPartition,
            message,
        }
        .into())
    }

    /// Waits for the response. Returns `None` if the broker stops responding and another broker can take the request.
    async fn unless_silent<T>(
        &self,
        whom: &Recipient<'_>,
        address: &str,
        call: impl Future<Output = T>,
    ) -> Option<T> {
        let mut call = pin!(call);
        loop {
            let seen = self.cluster.view().version;
            let look_again = async {
                self.cluster.wait_until_unresponsive(address).await;
                // If the refresh fails, the target stays the same.
                let _ = self.cluster.refresh(seen, MissingTopic::Refuse).await;
            };

            tokio::select! {
                answer = &mut call => return Some(answer),
                () = look_again => {}
            }

            if self
                .target(whom, None, Some(address))
                .is_some_and(|(other, _)| other != address)
            {
                return None;
            }
        }
    }

    /// Chooses the broker for the next attempt: the broker named in the last error, or else the one in the cached
    /// metadata. If neither is usable and any broker can forward or redirect the request, chooses a random broker. The
    /// broker that stopped responding (`silent`) is chosen only as a last resort.
    fn target(
        &self,
        whom: &Recipient<'_>,
        hint: Option<NodeId>,
        silent: Option<&str>,
    ) -> Option<(String, Session)> {
        let view = self.cluster.view();
        let node = hint
            .filter(|_| !matches!(whom, Recipient::Node(_)))
            .or_else(|| match whom {
                Recipient::Controller => view.controller,
                Recipient::AnyBroker | Recipient::Coordinator(_) => None,
                Recipient::Node(node) => Some(*node),
                Recipient::Leader { topic, partition } => {
                    view.leader(topic, partition.0).map(|(node, _)| node)
                }
            });
        let known = node.and_then(|node| view.brokers.get(&node).cloned());
        let address = match whom {
            Recipient::Leader { .. } | Recipient::Node(_) => known?,
            Recipient::Controller | Recipient::AnyBroker | Recipient::Coordinator(_) => known
                .or_else(|| {
                    let mut candidates = self.cluster.candidates(None);
                    candidates.sort_by_key(|address| Some(address.as_str()) == silent);
                    candidates.into_iter().next()
                })?,
        };

        let session = self
            .cluster
            .connections
            .session(Purpose::Requests, &address)
            .ok()?;
        Some((address, session))
    }
}

/// Converts a failed gRPC call to a broker into an `AdminError`. An authorisation failure gets its own error, so that
/// callers do not conclude that the broker is down.
fn node_error(node: NodeId, address: &str, status: &tonic::Status) -> AdminError {
    let denial = final_refusal(status).filter(|refusal| refusal.code == ErrorCode::NotAuthorized);
    denial.map_or_else(
        || AdminError::NodeSilent {
            node: node.get(),
            reason: describe_failure(address, status),
        },
        AdminError::from,
    )
}

fn is_retriable(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::NotLeader
            | ErrorCode::NotCoordinator
            | ErrorCode::Busy
            | ErrorCode::Stopping
            | ErrorCode::LeadershipLost
            | ErrorCode::TimedOut
            // The corrupt replica closes, and the next leader can answer.
            | ErrorCode::StorageError
    )
}
