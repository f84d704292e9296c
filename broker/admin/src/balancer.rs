//! The service that runs the balancer (docs/internals/balancer.md). `proto/balancer.proto` documents its operations.
//! The caller checks the permissions on the cluster, and this service checks those on topics.
//!
//! Every broker measures its `load`. On the controller's broker, the `driver` collects the `reports`, and submits the
//! balancer's `actions`. That broker also answers operators' `requests`, with `descriptions`, `texts` and `warnings`.

mod actions;
mod descriptions;
mod drains;
mod driver;
mod limits;
mod load;
mod reports;
mod requests;
mod texts;
mod warnings;

pub use warnings::BalancerWarning;

use crate::admission::Admission;
use crate::audit::{self, AuditLog, Outcome, changes};
use crate::cluster::{Cluster, Refused};
use crate::forward::Forwarder;
use crate::inquiry::backups::Packed;
use crate::inquiry::balancer::BalancerInquiry;
use crate::inquiry::{Inquiry, InquiryError};
use crate::local_node::LocalNode;
use crate::machines::monitor::MachineMonitor;
use crate::partitions::Partitions;
use crate::request::RequestContext;
use crate::tables::Tables;
use actions::ActionCounts;
use driver::Driver;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use load::LoadMonitor;
use parking_lot::Mutex;
use raftline_common::clock::Clock;
use raftline_engine::view::NodeView;
use raftline_proto::access::{Operation, Resource};
use raftline_proto::balancer_api as api;
use raftline_proto::ids::{GroupId, NodeId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// The service for the balancer. Any broker accepts its operations, and the controller's broker performs them.
pub struct BalancerService {
    node: NodeId,
    view: Arc<NodeView>,
    clock: Clock,
    stop: CancellationToken,
    admission: Arc<Admission>,
    audit: Arc<AuditLog>,
    forwarder: Arc<Forwarder>,
    cluster: Arc<Cluster>,
    load: LoadMonitor,
    /// `Some` while this broker is the controller.
    driver: Mutex<Option<Arc<Driver>>>,
    /// The planner for drains while the controller gives no plan. It has no reports, and never ticks.
    fallback: Driver,
    pub(crate) counts: Mutex<ActionCounts>,
}

/// The reason why an operation failed. The variant names are part of the protocol between brokers.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum BalancerError {
    /// The feature level is too low, or the controller runs an older release.
    #[error("{0}")]
    Disabled(String),
    /// The caller may not describe the topic that the request names.
    #[error("{0}")]
    Denied(String),
    /// The broker or the topic does not exist.
    #[error("{0}")]
    NotFound(String),
    #[error("{0}")]
    Invalid(String),
    /// The cluster cannot answer at the moment. The request may have taken effect, and may be repeated.
    #[error("{0}")]
    Unavailable(String),
}

impl BalancerService {
    pub(crate) fn new(
        node: &LocalNode,
        (admission, audit): (&Arc<Admission>, &Arc<AuditLog>),
        forwarder: &Arc<Forwarder>,
        cluster: &Arc<Cluster>,
        partitions: &Arc<Partitions>,
        (tables, machines): (&Tables, &Arc<MachineMonitor>),
    ) -> Self {
        Self {
            node: node.identity.node(),
            view: Arc::clone(&node.view),
            clock: node.clock,
            stop: node.stop.clone(),
            admission: Arc::clone(admission),
            audit: Arc::clone(audit),
            forwarder: Arc::clone(forwarder),
            cluster: Arc::clone(cluster),
            load: LoadMonitor::new(node, partitions, &tables.memory, machines),
            driver: Mutex::default(),
            fallback: Driver::default(),
            counts: Mutex::default(),
        }
    }

    /// Returns the balancer's settings and progress, without the topic names that `client` may not see.
    pub fn describe<'a>(
        &'a self,
        client: &'a RequestContext,
        request: api::DescribeRequest,
    ) -> BoxFuture<'a, Result<api::DescribeResponse, BalancerError>> {
        Box::pin(async move {
            self.require_topic(client, &request.topic)?;

            let inquiry = BalancerInquiry::Describe(Packed::of_message(&request));
            let mut response: api::DescribeResponse = self.ask_controller(inquiry).await?;

            let moves = response
                .rebalance
                .iter_mut()
                .flat_map(|rebalance| &mut rebalance.moves);
            descriptions::hide_topics(moves, &mut response.obstacles, |topic| {
                self.admission.may_see_topic(client, topic)
            });
            Ok(response)
        })
    }

    /// Returns the moves for a task, without the topic names that `client` may not see.
    pub fn plan<'a>(
        &'a self,
        client: &'a RequestContext,
        request: api::PlanRequest,
    ) -> BoxFuture<'a, Result<api::PlanResponse, BalancerError>> {
        Box::pin(async move {
            self.require_topic(client, &request.topic)?;

            let inquiry = BalancerInquiry::Plan(Packed::of_message(&request));
            let mut response: api::PlanResponse = self.ask_controller(inquiry).await?;

            descriptions::hide_topics(&mut response.moves, &mut response.obstacles, |topic| {
                self.admission.may_see_topic(client, topic)
            });
            Ok(response)
        })
    }

    /// Requests a rebalance, unless one is already requested.
    pub async fn start(&self, _: api::StartRequest) -> Result<api::StartResponse, BalancerError> {
        self.change("start-rebalance", json!({}), BalancerInquiry::Start)
            .await
    }

    /// Cancels the rebalance, and delays the automatic mode for one cooldown.
    pub async fn cancel(
        &self,
        _: api::CancelRequest,
    ) -> Result<api::CancelResponse, BalancerError> {
        self.change("cancel-rebalance", json!({}), BalancerInquiry::Cancel)
            .await
    }

    /// Changes the settings and the drained brokers.
    pub fn configure(
        &self,
        request: api::ConfigureRequest,
    ) -> BoxFuture<'_, Result<api::ConfigureResponse, BalancerError>> {
        Box::pin(async move {
            let inquiry = BalancerInquiry::Configure(Packed::of_message(&request));
            self.change(
                "configure-balancer",
                requests::changed_fields(&request),
                inquiry,
            )
            .await
        })
    }

    /// Starts the tasks that measure this broker's traffic, and that run the balancer while it is the controller.
    pub(crate) fn spawn_tasks(self: &Arc<Self>, tasks: &mut JoinSet<()>) {
        let service = Arc::clone(self);
        tasks.spawn(
            async move {
                service
                    .stop
                    .run_until_cancelled(Box::pin(service.follow_terms()))
                    .await;
            }
            .boxed(),
        );

        tasks.spawn(Arc::clone(self).measure_traffic().boxed());
    }

    fn require_topic(&self, client: &RequestContext, topic: &str) -> Result<(), BalancerError> {
        if topic.is_empty() {
            return Ok(());
        }

        if topic.len() > limits::TOPIC_NAME_BYTES_MAX {
            return Err(BalancerError::Invalid(
                "the topic name is too long".to_owned(),
            ));
        }

        self.admission
            .require(client, Operation::Describe, Resource::topic(topic))
            .map_err(|denial| BalancerError::Denied(denial.0))
    }

    /// Sends a change to the controller, and audits it here, where the client is known.
    async fn change<T: prost::Message + Default>(
        &self,
        action: &'static str,
        details: Value,
        inquiry: BalancerInquiry,
    ) -> Result<T, BalancerError> {
        let outcome = |result: &Result<T, BalancerError>| match result {
            Err(BalancerError::Unavailable(_)) => Outcome::Unknown,
            result => changes::outcome(result),
        };

        let work = Box::pin(self.ask_controller(inquiry));
        audit::recorded(|| changes::one(action, "cluster", details), work, outcome).await
    }

    async fn ask_controller<T: prost::Message + Default>(
        &self,
        inquiry: BalancerInquiry,
    ) -> Result<T, BalancerError> {
        let attempt = || async {
            match self.forwarder.live_leader(GroupId::COORDINATOR) {
                Some(node) => self.ask::<Packed>(node, inquiry.clone()).await,
                None => Err(BalancerError::no_controller()),
            }
        };
        let is_transient = |error: &BalancerError| matches!(error, BalancerError::Unavailable(_));

        let answer = Box::pin(self.forwarder.retry_briefly(attempt, is_transient)).await?;
        Ok(answer.message().ok_or(InquiryError::Unsupported)?)
    }

    async fn ask<T: DeserializeOwned>(
        &self,
        node: NodeId,
        inquiry: BalancerInquiry,
    ) -> Result<T, BalancerError> {
        self.forwarder
            .ask_service(node, inquiry, Inquiry::Balancer, |inquiry| {
                self.answer(inquiry)
            })
            .await
    }

    fn report_interval(&self) -> Duration {
        self.view
            .with_image(|image| image.balancer.settings.report_interval)
    }

    /// Waits until a condition on the metadata, the leaders or the peers' liveness holds.
    async fn wait_until(&self, condition: impl Fn() -> bool) {
        let mut changes = self.view.changes();
        while !condition() && changes.changed().await.is_ok() {}
    }
}

impl BalancerError {
    fn no_controller() -> Self {
        Self::Unavailable(
            "the balancer is not running, because the cluster has no controller. Try again, and run `raftline \
             cluster health` if this persists"
                .to_owned(),
        )
    }
}

impl From<InquiryError> for BalancerError {
    fn from(error: InquiryError) -> Self {
        if error == InquiryError::Unsupported {
            return Self::Disabled(
                "the balancer is not available, because the controller runs a different version of Raftline. \
                 Upgrade all brokers, then run `raftline cluster upgrade finalize`"
                    .to_owned(),
            );
        }

        Self::Unavailable(format!("the controller did not answer: {error}. Try again"))
    }
}

impl From<Refused> for BalancerError {
    fn from(refused: Refused) -> Self {
        if refused.is_retriable() {
            Self::Unavailable(refused.text)
        } else {
            Self::Invalid(refused.text)
        }
    }
}
