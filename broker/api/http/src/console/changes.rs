//! Passes the pages' changes to the table of operations, and transfers a partition's leadership.

use super::{Action, event_stream, protobuf_json, refuse};
use super::{Done, ViewQuery, Viewer, not_found, unavailable};
use crate::json::{HttpError, JsonBody, QueryParams};
use axum::http::StatusCode;
use axum::response::Response;
use axum::{Extension, Json};
use raftline_admin::operations::management::{ApplyChanges, PlanChanges};
use raftline_proto::management::{ChangesReply, Fault};
use raftline_services::leadership::TransferFailure;
use raftline_shard::controller::broker_configs::preferred_leader;
use serde::Serialize;
use serde_json::Value;

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(super) struct LeaderTransfer {
    leader: u32,
    preferred: u32,
}

/// Describes the effects of changes.
pub(super) async fn plan(
    Action(viewer, _): Action,
    JsonBody(body): JsonBody<Value>,
) -> Result<Response, HttpError> {
    let request = protobuf_json::parse("ChangesRequest", body)?;
    respond(viewer.call(PlanChanges(request)).await?)
}

/// Makes changes.
pub(super) async fn apply(
    Action(viewer, _): Action,
    JsonBody(body): JsonBody<Value>,
) -> Result<Response, HttpError> {
    let request = protobuf_json::parse("ChangesRequest", body)?;
    respond(viewer.call(ApplyChanges(request)).await?)
}

fn respond(mut reply: ChangesReply) -> Result<Response, HttpError> {
    if reply.fault() == Fault::Outdated {
        return Err(HttpError::new(
            StatusCode::CONFLICT,
            409,
            reply.error.unwrap_or_default().message,
        ));
    }

    refuse(reply.error.take())?;
    Ok(event_stream::document(protobuf_json::render(
        "ChangesReply",
        &reply,
    )))
}

/// Transfers a partition's leadership to the most suitable other replica, and responds once that replica leads. The
/// response also names the preferred leader, which may later take the leadership back.
pub(super) async fn transfer(
    Extension(viewer): Extension<Viewer>,
    QueryParams(query): QueryParams<ViewQuery>,
) -> Done<LeaderTransfer> {
    let topic = viewer.broker.cluster.topic(&query.name);
    let partition = topic
        .as_ref()
        .and_then(|topic| topic.partitions.get(query.partition?))
        .ok_or_else(|| not_found("there is no such partition"))?;

    match viewer
        .broker
        .leadership
        .transfer_and_wait(partition.group, None)
        .await
    {
        Ok(Some(leader)) => {
            let preferred =
                preferred_leader(&viewer.broker.view.image(), partition).unwrap_or(leader);
            Ok(Json(LeaderTransfer {
                leader: leader.0,
                preferred: preferred.0,
            }))
        }
        Ok(None) => Err(unavailable(
            "the leadership transfer started, but no other replica has taken over yet: if the leader does not \
                 change, try again",
        )),
        Err(TransferFailure::NoCandidate) => Err(HttpError::unprocessable(
            422,
            "the leadership was not transferred: no other replica that could \
                 lead is up",
        )),
        Err(_) => Err(unavailable(
            "the partition's leader is unavailable: try again",
        )),
    }
}

#[cfg(test)]
pub(super) fn declare(types: &mut super::typescript::Declarations) {
    types.add::<LeaderTransfer>();
}
