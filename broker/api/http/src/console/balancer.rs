//! Shows the balancer, switches its mode, and previews, starts and cancels a rebalance.

mod documents;

use super::{Action, Done, ViewQuery, ViewResult, Viewer, done, not_found, unavailable};
use crate::json::{HttpError, JsonBody};
use crate::limits::ROWS_MAX;
use axum::Json;
use axum::http::StatusCode;
use documents::{BalancerState, RebalancePreview};
use raftline_proto::balancer_api as pb;
use raftline_proto::ids::NodeId;
use raftline_services::balancer::BalancerError;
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
    let state = viewer
        .broker
        .balancer
        .describe(&viewer.context, request)
        .await
        .map_err(refusal)?;

    Ok(json_text(&BalancerState::from(state)))
}

pub(super) async fn preview(viewer: &Viewer, _: &ViewQuery) -> ViewResult {
    let request = pb::PlanRequest {
        moves_max: ROWS_MAX.try_into().ok(),
        ..<_>::default()
    };
    let plan = viewer
        .broker
        .balancer
        .plan(&viewer.context, request)
        .await
        .map_err(refusal)?;

    Ok(json_text(&RebalancePreview::from(plan)))
}

pub(super) async fn start(Action(viewer, _): Action) -> Done {
    let result = viewer.broker.balancer.start(pb::StartRequest {}).await;
    result.map(done).map_err(refusal)
}

pub(super) async fn cancel(Action(viewer, _): Action) -> Result<Json<Cancellation>, HttpError> {
    let result = viewer.broker.balancer.cancel(pb::CancelRequest {}).await;
    let cancelled = result.map_err(refusal)?.was_running;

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

    let result = viewer.broker.balancer.configure(request).await;
    result.map(done).map_err(refusal)
}

/// Stops the balancer from moving replicas to a broker. A cluster that is not upgraded yet needs no mark.
pub(super) async fn mark_drained(viewer: &Viewer, node: NodeId) -> Result<(), HttpError> {
    let request = pb::ConfigureRequest {
        mark_drained: Some(node.0),
        ..<_>::default()
    };

    match viewer.broker.balancer.configure(request).await {
        Ok(_) | Err(BalancerError::Disabled(_)) => Ok(()),
        Err(error) => Err(refusal(error)),
    }
}

fn refusal(error: BalancerError) -> HttpError {
    match error {
        BalancerError::Disabled(message) | BalancerError::Invalid(message) => {
            HttpError::unprocessable(422, message)
        }
        BalancerError::Denied(message) => HttpError::new(StatusCode::FORBIDDEN, 403, message),
        BalancerError::NotFound(message) => not_found(message),
        BalancerError::Unavailable(message) => unavailable(message),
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
