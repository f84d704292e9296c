//! Changes a topic's configs, and transfers a partition's leadership.

use super::{Done, Empty, ViewQuery, Viewer, not_found, unavailable};
use crate::json::{HttpError, JsonBody, QueryParams};
use axum::{Extension, Json};
use raftline_proto::access::Operation;
use raftline_services::cluster::TopicError;
use raftline_services::cluster::configs::{ConfigChange, ConfigOwner};
use raftline_services::leadership::TransferFailure;
use raftline_shard::controller::broker_configs::preferred_leader;
use serde::Serialize;
use std::collections::BTreeMap;

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(super) struct LeaderTransfer {
    leader: u32,
    preferred: u32,
}

/// Changes a topic's configs. A null value resets a config to its default.
pub(super) async fn alter_topic(
    Extension(viewer): Extension<Viewer>,
    QueryParams(query): QueryParams<ViewQuery>,
    JsonBody(configs): JsonBody<BTreeMap<String, Option<String>>>,
) -> Done {
    let topic = viewer.topic(Operation::AlterConfigs, &query.name)?;
    let changes = configs
        .into_iter()
        .map(|(name, value)| (name, value.map_or(ConfigChange::Reset, ConfigChange::Set)))
        .collect();

    match viewer
        .broker
        .cluster
        .alter_configs(ConfigOwner::Topic(&topic.name), changes, false)
        .await
    {
        Ok(()) => Ok(Json(Empty {})),
        Err(TopicError::Refused(refused)) => Err(HttpError::unprocessable(422, refused.text)),
        Err(_) => Err(not_found("the topic no longer exists")),
    }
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
