//! The brokers' history, their settings, and the reassignments that drain them.

use super::balancer::mark_drained;
use super::{Action, Done, ViewQuery, ViewResult, Viewer, done, list_view, not_found};
use crate::json::{HttpError, JsonBody};
use crate::limits::{DRAIN_STEP_TIME, ROWS_MAX};
use axum::Json;
use raftline_proto::ids::{NodeId, PartitionIndex};
use raftline_proto::metadata::PartitionRecord;
use raftline_services::inquiry::Inquiry;
use raftline_services::inspection::ReplicaLogState;
use raftline_services::inspection::history::HistorySample;
use raftline_shard::controller::broker_configs::{CORDONED_LOG_DIRS, LEADER_PRIORITY};
use raftline_shard::image::MetadataImage;
use raftline_shard::types::{ControllerCommand, Pinning};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeSet;

/// The settings of a broker to change. An absent field keeps its value.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct BrokerChange {
    cordoned: Option<bool>,
    leader_priority: Option<u32>,
}

#[derive(Serialize)]
struct BrokerHistory {
    node: u32,
    samples: Vec<HistorySample>,
}

/// Returns the samples of the last hour from every broker that answers.
pub(super) async fn history(Viewer { broker, .. }: &Viewer, _: &ViewQuery) -> ViewResult {
    let nodes: Vec<_> = broker.view.image().brokers.keys().copied().collect();
    let answers = broker
        .inspection
        .inquire_all(nodes, &Inquiry::History)
        .await;
    let rows = answers.into_iter().filter_map(|(node, samples)| {
        Some(BrokerHistory {
            node: node.0,
            samples: samples.ok()?,
        })
    });

    Ok(list_view(rows, json!({})))
}

pub(super) async fn alter(
    Action(viewer, query): Action,
    JsonBody(change): JsonBody<BrokerChange>,
) -> Done {
    let cordon = change
        .cordoned
        .map(|is_cordoned| (CORDONED_LOG_DIRS.name, is_cordoned.then(|| "*".to_owned())));
    let priority = change
        .leader_priority
        .map(|priority| (LEADER_PRIORITY.name, Some(priority.to_string())));
    let configs = cordon
        .into_iter()
        .chain(priority)
        .map(|(name, value)| (name.to_owned(), value))
        .collect();

    let node = find_broker(&viewer, &query)?;
    viewer
        .execute(ControllerCommand::AlterBroker { node, configs })
        .await
        .map(done)
}

/// Lists the reassignments in progress, with the log sizes of the leader and of the slowest new replica.
pub(super) async fn moves(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    let broker = &viewer.broker;
    let image = viewer.broker.view.image();
    let (total, shown) = query.window(partitions(&image).filter(|(.., record)| record.is_moving()));
    let nodes: BTreeSet<NodeId> = shown
        .iter()
        .flat_map(|(.., record)| record.replicas.clone())
        .collect();

    let inquiry = Inquiry::Replicas(shown.iter().map(|(.., record)| record.group.0).collect());
    let logs = broker
        .inspection
        .inquire_all::<Vec<Option<ReplicaLogState>>>(nodes, &inquiry)
        .await;
    let rows = shown
        .iter()
        .enumerate()
        .map(|(nth, (topic, partition, record))| {
            let bytes = |node: NodeId| match logs.get(&node)?.as_ref().ok()?.get(nth)? {
                Some(ReplicaLogState::Open { bytes, .. }) => Some(*bytes),
                Some(ReplicaLogState::Closed { .. }) | None => None,
            };

            json!({
                "topic": topic, "partition": partition,
                "adding": record.reported_adding().map(NodeId::get).collect::<Vec<_>>(),
                "removing": record.reported_removing().map(NodeId::get).collect::<Vec<_>>(),
                "bytes": broker.view.leader(record.group).and_then(|known| bytes(known.leader?)),
                "copied": record.adding().map(bytes).min().flatten(),
            })
        });

    Ok(list_view(rows, json!({ "total": total })))
}

pub(super) async fn cancel_move(Action(viewer, query): Action) -> Done {
    let partition = query.partition.and_then(|index| index.try_into().ok());
    let partition =
        partition.ok_or_else(|| HttpError::malformed("the parameter `partition` is missing"))?;
    viewer
        .execute(placement(query.name, partition, Vec::new()))
        .await
        .map(done)
}

pub(super) async fn preview_drain(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    let node = find_broker(viewer, query)?;
    let plan = viewer.broker.balancer.plan_drain(node).await;

    let rows = plan.moves.iter().take(ROWS_MAX).map(|step| {
        let target = step.to.iter().find(|node| !step.from.contains(node));
        json!({ "topic": step.topic, "partition": step.partition, "to": target })
    });
    let examples: Vec<String> = plan
        .obstacles
        .iter()
        .take(5)
        .map(|stuck| format!("{}/{}", stuck.topic, stuck.partition()))
        .collect();

    Ok(list_view(
        rows,
        json!({ "total": plan.moves_total, "blocked": plan.obstacles_total, "blocked_examples": examples }),
    ))
}

/// Starts moves off a broker for up to `DRAIN_STEP_TIME`. The caller repeats the request while moves remain.
pub(super) async fn drain(Action(viewer, query): Action) -> Done {
    let node = find_broker(&viewer, &query)?;
    let plan = viewer.broker.balancer.plan_drain(node).await;

    let is_impossible = plan.moves.is_empty() && !plan.obstacles.is_empty();
    if !is_impossible {
        mark_drained(&viewer, node).await?;
    }

    let clock = viewer.broker.clock;
    let until = clock.after(DRAIN_STEP_TIME);
    let mut started: u64 = 0;
    for step in plan.moves {
        if clock.monotonic() >= until {
            break;
        }

        let replicas = step.to.into_iter().map(NodeId).collect();
        viewer
            .execute(placement(step.topic, step.partition, replicas))
            .await?;
        started += 1;
    }

    Ok(Json(
        json!({ "started": started, "remaining": plan.moves_total - started, "blocked": plan.obstacles_total }),
    ))
}

/// Builds the command that starts a reassignment. An empty list of replicas cancels one.
fn placement(name: String, partition: u32, replicas: Vec<NodeId>) -> ControllerCommand {
    let index = PartitionIndex(partition);
    ControllerCommand::PlacePartition {
        name,
        index,
        replicas,
        witness: None,
        pinning: Pinning::Unchanged,
    }
}

fn partitions(image: &MetadataImage) -> impl Iterator<Item = (&str, u32, &PartitionRecord)> {
    image.topics.iter().flat_map(|topic| {
        (0..)
            .zip(&topic.partitions)
            .map(|(index, record)| (&*topic.name, index, record))
    })
}

fn find_broker(viewer: &Viewer, query: &ViewQuery) -> Result<NodeId, HttpError> {
    let node = query
        .number
        .and_then(|node| node.try_into().ok())
        .map(NodeId);

    node.filter(|node| viewer.broker.view.image().brokers.contains_key(node))
        .ok_or_else(|| {
            not_found(match query.number {
                Some(id) => format!("the cluster has no broker {id}"),
                None => "the request names no broker: add the query parameter number=BROKER_ID"
                    .to_owned(),
            })
        })
}
