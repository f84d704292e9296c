//! The operations of the service `Balancer` (`balancer.proto`).

use super::on_cluster;
use crate::balancer::{changed_fields, hide_topics};
use crate::limits::TOPIC_NAME_BYTES_MAX;
use crate::table::{self, Call, Operation as _};
use crate::{Admin, OperationError};
use raftline_proto::access::{Operation, Resource};
use raftline_proto::balancer_api as pb;
use raftline_proto::ids::NodeId;
use raftline_services::request::RequestContext;
use serde_json::json;
use std::sync::Arc;

crate::operations! {
    service pb::balancer_server::SERVICE_NAME;

    Describe(DescribeRequest) -> DescribeResponse:
        Describe, OnCluster(Describe), Controller, |call, request| call.admin.balancer.describe(request),
        check |call, request| require_topic(call, &request.topic),
        filter filter_description;
    Plan(PlanRequest) -> PlanResponse:
        Describe, OnCluster(Describe), Controller, |call, request| call.admin.balancer.plan(request),
        check |call, request| require_topic(call, &request.topic),
        filter filter_plan;
    Start(StartRequest) -> StartResponse:
        Alter, OnCluster(Alter), Controller, |call, _| call.admin.balancer.start(),
        audit "start-rebalance" |_| on_cluster(json!({}));
    Cancel(CancelRequest) -> CancelResponse:
        Alter, OnCluster(Alter), Controller, |call, _| call.admin.balancer.cancel(),
        audit "cancel-rebalance" |_| on_cluster(json!({}));
    Configure(ConfigureRequest) -> ConfigureResponse:
        Alter, OnCluster(Alter), Controller, |call, request| call.admin.balancer.configure(request),
        audit "configure-balancer" |request| on_cluster(changed_fields(request));
}

impl Admin {
    /// Returns the moves that drain a broker, with the names of all topics. If the controller gives no plan, this
    /// broker makes one without load reports.
    pub async fn plan_drain(&self, client: &Arc<RequestContext>, node: NodeId) -> pb::PlanResponse {
        let plan = Plan(pb::PlanRequest {
            task: pb::plan_request::Task::Drain.into(),
            broker: node.0,
            ..<_>::default()
        });
        let reply = self.run_on_controller(client, plan.row(), plan.encode());

        match reply.await.and_then(|reply| table::decode(reply.message)) {
            Ok(plan) => plan,
            Err(_) => self.balancer.plan_drain_without_reports(node).await,
        }
    }
}

/// Requires the permission to describe a topic, unless the request names none.
fn require_topic(call: Call<'_>, topic: &str) -> Result<(), OperationError> {
    if topic.is_empty() {
        return Ok(());
    }

    if topic.len() > TOPIC_NAME_BYTES_MAX {
        return Err(OperationError::Invalid(
            "the topic name is too long".to_owned(),
        ));
    }

    let admission = &call.broker.admission;
    Ok(admission.require(call.context, Operation::Describe, Resource::topic(topic))?)
}

fn filter_description(call: Call<'_>, response: &mut pb::DescribeResponse) {
    let moves = response
        .rebalance
        .iter_mut()
        .flat_map(|rebalance| &mut rebalance.moves);

    hide_topics(moves, &mut response.obstacles, |topic| {
        call.broker.admission.may_see_topic(call.context, topic)
    });
}

fn filter_plan(call: Call<'_>, response: &mut pb::PlanResponse) {
    hide_topics(&mut response.moves, &mut response.obstacles, |topic| {
        call.broker.admission.may_see_topic(call.context, topic)
    });
}
