//! The broker's management calls, and the background work behind them.
//!
//! An operation is one Protobuf request and response, one function, and one row in [`mod@operations`]. The dispatcher runs
//! it for gRPC, for the console and for other brokers.
//!
//! | purpose | modules |
//! | --- | --- |
//! | Calls | [`mod@operations`], [`table`], `dispatch`, [`permissions`], [`api_errors`] |
//! | Plans of changes | [`changes`] |
//! | Monitoring | [`findings`], [`health`], [`inspection`], [`lag`], [`metrics`], [`offsets`] |
//! | Checks before data is deleted | `copy_checks`, `disk_loss_check`, `recovery_checks`, `clock_trust` |
//! | Blocking work | `blocking` |
//! | Moving data | `backups`, `topic_restores`, `balancer`, [`links`] |
#![forbid(unsafe_code)]

pub mod api_errors;
mod backups;
mod balancer;
pub mod blocking;
pub mod changes;
mod clock_trust;
mod copy_checks;
mod disk_loss_check;
mod dispatch;
mod error;
pub mod findings;
pub mod health;
pub mod inspection;
pub mod lag;
mod limits;
pub mod links;
pub mod metrics;
pub mod offsets;
pub mod operations;
pub mod permissions;
mod recovery_checks;
pub mod table;
mod topic_restores;

pub use error::OperationError;

use backups::Backups;
use balancer::BalancerService;
use bytes::Bytes;
use clock_trust::ClockTrust;
use copy_checks::CopyChecks;
use disk_loss_check::DiskLossCheck;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use health::Health;
use inspection::Inspection;
use links::Links;
use metrics::Metrics;
use raftline_services::broker::Broker;
use raftline_services::inquiry::{Inquiry, InquiryHandler};
use raftline_services::local_node::LocalNode;
use recovery_checks::RecoveryCheck;
use std::sync::Arc;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use topic_restores::TopicRestores;

/// The management services of one broker.
pub struct Admin {
    pub broker: Arc<Broker>,
    pub health: Arc<Health>,
    pub inspection: Arc<Inspection>,
    pub links: Arc<Links>,
    pub metrics: Metrics,
    backups: Arc<Backups>,
    balancer: Arc<BalancerService>,
    clock_trust: ClockTrust,
    copy_checks: Arc<CopyChecks>,
    disk_loss: DiskLossCheck,
    recovery: Arc<RecoveryCheck>,
    topic_restores: Arc<TopicRestores>,
}

impl Admin {
    /// Constructs the services. `series_max` topics and consumer groups get their own metric series. `stopping` is
    /// cancelled when a graceful shutdown begins.
    pub fn new(
        node: &LocalNode,
        broker: Arc<Broker>,
        series_max: usize,
        stopping: CancellationToken,
    ) -> Arc<Self> {
        let backups = Backups::new(node, &broker);
        let balancer = Arc::new(BalancerService::new(node, &broker));
        let links = Arc::new(Links::default());
        let health = Arc::new(Health::new(&broker, &balancer, &links, stopping));
        let copy_checks = Arc::new(CopyChecks::new(node, &broker));
        let recovery = Arc::new(RecoveryCheck::new(&broker));
        let inspection = Arc::new(Inspection::new(
            node,
            &broker,
            &health,
            (&copy_checks, &recovery),
            (&backups, &balancer, &links),
        ));

        let admin = Arc::new(Self {
            metrics: Metrics::new(node, &broker, (&balancer, &health, &links), series_max),
            clock_trust: ClockTrust::new(node),
            disk_loss: DiskLossCheck::new(&broker),
            topic_restores: Arc::new(TopicRestores::new(&broker)),
            backups,
            balancer,
            copy_checks,
            health,
            inspection,
            links,
            recovery,
            broker,
        });

        let handler = Arc::downgrade(&admin);
        admin.broker.forwarder.install(handler);
        admin
    }

    /// Starts the background tasks of the services.
    pub fn spawn_tasks(&self, tasks: &mut JoinSet<()>) {
        self.balancer.spawn_tasks(tasks);
        tasks.spawn(Arc::clone(&self.backups).run().boxed());
        tasks.spawn(Arc::clone(&self.topic_restores).supervise().boxed());
        tasks.spawn(Arc::clone(&self.health).catch_up().boxed());
        tasks.spawn(Arc::clone(&self.health).publish_stopped_machines().boxed());
        tasks.spawn(Arc::clone(&self.copy_checks).run().boxed());
        tasks.spawn(Arc::clone(&self.inspection).record_history().boxed());
    }
}

impl InquiryHandler for Admin {
    fn answer(&self, inquiry: Inquiry) -> BoxFuture<'_, (String, Vec<Bytes>)> {
        self.inspection.answer_inquiry(inquiry)
    }
}
