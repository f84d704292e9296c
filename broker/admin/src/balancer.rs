//! The service that runs the balancer (docs/internals/balancer.md). `proto/balancer.proto` documents its operations.
//!
//! Every broker measures its `load`. On the controller's broker, the `driver` collects the `reports`, and submits the
//! balancer's `actions`. That broker also answers operators' `requests`, with `descriptions`, `texts` and `warnings`.

mod actions;
mod descriptions;
mod driver;
mod limits;
mod load;
mod reports;
mod requests;
mod texts;
mod warnings;

pub(crate) use descriptions::hide_topics;
pub(crate) use requests::changed_fields;

use actions::ActionCounts;
use driver::Driver;
use futures_util::FutureExt as _;
use load::LoadMonitor;
use parking_lot::Mutex;
use raftline_balancer::plan::Task;
use raftline_proto::balancer_api as api;
use raftline_proto::ids::NodeId;
use raftline_services::broker::Broker;
use raftline_services::local_node::LocalNode;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

/// The service for the balancer. Its operations run on the controller's broker.
pub struct BalancerService {
    broker: Arc<Broker>,
    node: NodeId,
    load: LoadMonitor,
    /// `Some` while this broker is the controller.
    driver: Mutex<Option<Arc<Driver>>>,
    /// The planner for drains while the controller gives no plan. It has no reports, and never ticks.
    fallback: Driver,
    pub(crate) counts: Mutex<ActionCounts>,
}

impl BalancerService {
    pub(crate) fn new(node: &LocalNode, broker: &Arc<Broker>) -> Self {
        let machines = &broker.machines.threads.monitor;

        Self {
            broker: Arc::clone(broker),
            node: node.identity.node(),
            load: LoadMonitor::new(node, &broker.partitions, &broker.tables.memory, machines),
            driver: Mutex::default(),
            fallback: Driver::default(),
            counts: Mutex::default(),
        }
    }

    /// Returns the moves that drain a broker, judged only by the metadata.
    pub(crate) async fn plan_drain_without_reports(&self, node: NodeId) -> api::PlanResponse {
        self.with_balancer(&self.fallback, move |balancer, observation| {
            descriptions::plan(&balancer.preview(observation, &Task::Drain(node)), None)
        })
        .await
    }

    /// Starts the tasks that measure this broker's traffic, and that run the balancer while it is the controller.
    pub(crate) fn spawn_tasks(self: &Arc<Self>, tasks: &mut JoinSet<()>) {
        let service = Arc::clone(self);
        tasks.spawn(
            async move {
                service
                    .broker
                    .stop
                    .run_until_cancelled(Box::pin(service.follow_terms()))
                    .await;
            }
            .boxed(),
        );

        tasks.spawn(Arc::clone(self).measure_traffic().boxed());
    }

    fn report_interval(&self) -> Duration {
        self.broker
            .view
            .with_image(|image| image.balancer.settings.report_interval)
    }

    /// Waits until a condition on the metadata, the leaders or the peers' liveness holds.
    async fn wait_until(&self, condition: impl Fn() -> bool) {
        let mut changes = self.broker.view.changes();
        while !condition() && changes.changed().await.is_ok() {}
    }
}
