//! Shows the balancer, switches its mode, and previews, starts and cancels a rebalance.

mod documents;

use super::{Action, Done, ViewQuery, ViewResult, Viewer, done};
use crate::json::{HttpError, JsonBody};
use crate::limits::ROWS_MAX;
use axum::Json;
use documents::{BalancerState, RebalancePreview};
use raftline_admin::OperationError;
use raftline_admin::operations::balancer::{Cancel, Configure, Describe, Plan, Start};
use raftline_proto::balancer_api as pb;
use raftline_proto::ids::NodeId;
use raftline_services::inquiry::json_text;
use serde::{Deserialize, Serialize};

/// A request to turn the automatic mode on or off.
#[derive(Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(deny_unknown_fields)]
pub(super) struct ModeChange {
    automatic: bool,
}

/// The response to a cancellation.
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(super) struct Cancellation {
    /// False if no rebalance was running.
    cancelled: bool,
}

pub(super) async fn describe(viewer: &Viewer, _: &ViewQuery) -> ViewResult {
    let request = pb::DescribeRequest {
        moves_max: ROWS_MAX.try_into().ok(),
        ..<_>::default()
    };
    let state = viewer.call(Describe(request)).await?;

    Ok(json_text(&BalancerState::from(state)))
}

pub(super) async fn preview(viewer: &Viewer, _: &ViewQuery) -> ViewResult {
    let request = pb::PlanRequest {
        moves_max: ROWS_MAX.try_into().ok(),
        ..<_>::default()
    };
    let plan = viewer.call(Plan(request)).await?;

    Ok(json_text(&RebalancePreview::from(plan)))
}

pub(super) async fn start(Action(viewer, _): Action) -> Done {
    let result = viewer.call(Start(pb::StartRequest {})).await;
    Ok(done(result?))
}

pub(super) async fn cancel(Action(viewer, _): Action) -> Result<Json<Cancellation>, HttpError> {
    let result = viewer.call(Cancel(pb::CancelRequest {})).await;
    let cancelled = result?.was_running;

    Ok(Json(Cancellation { cancelled }))
}

pub(super) async fn switch(
    Action(viewer, _): Action,
    JsonBody(change): JsonBody<ModeChange>,
) -> Done {
    let request = pb::ConfigureRequest {
        automatic: Some(change.automatic),
        ..<_>::default()
    };

    let result = viewer.call(Configure(request)).await;
    Ok(done(result?))
}

/// Stops the balancer from moving replicas to a broker. A cluster that is not upgraded yet needs no mark.
pub(super) async fn mark_drained(viewer: &Viewer, node: NodeId) -> Result<(), HttpError> {
    let request = pb::ConfigureRequest {
        mark_drained: Some(node.0),
        ..<_>::default()
    };

    match viewer.call(Configure(request)).await {
        Ok(_) | Err(OperationError::Disabled(_)) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
pub(super) fn declare(types: &mut super::typescript::Declarations) {
    types.add::<ModeChange>();
    types.add::<Cancellation>();
    types.add::<BalancerState>();
    types.add::<RebalancePreview>();
    types.add::<documents::Plan>();
    types.add::<documents::Caveats>();
}
