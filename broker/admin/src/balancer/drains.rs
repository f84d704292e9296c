//! Plans the console's drains, which must also work before an upgrade has reached the controller.

use super::{BalancerError, BalancerService, descriptions};
use crate::inquiry::backups::Packed;
use crate::inquiry::balancer::BalancerInquiry;
use raftline_balancer::plan::Task;
use raftline_proto::balancer_api as api;
use raftline_proto::ids::NodeId;

impl BalancerService {
    /// Returns the moves that empty a broker, with all topic names, because the caller performs them. If the controller
    /// gives no plan, this broker plans without load reports.
    pub async fn plan_drain(&self, node: NodeId) -> api::PlanResponse {
        let request = api::PlanRequest {
            task: api::plan_request::Task::Drain.into(),
            broker: node.0,
            ..<_>::default()
        };
        let inquiry = BalancerInquiry::Plan(Packed::of_message(&request));

        let answer: Result<api::PlanResponse, BalancerError> = self.ask_controller(inquiry).await;
        if let Ok(plan) = answer {
            return plan;
        }

        self.with_balancer(&self.fallback, move |balancer, observation| {
            descriptions::plan(&balancer.preview(observation, &Task::Drain(node)), None)
        })
        .await
    }
}
