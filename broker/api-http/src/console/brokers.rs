//! The brokers' history, their settings, and the reassignments that drain them.

use super::{Action, Done, ViewQuery, ViewResult, Viewer, done, list_view, not_found};
use crate::json::{HttpError, JsonBody};
use crate::limits::{DRAIN_STEP_TIME, ROWS_MAX};
use axum::Json;
use raftline_proto::ids::{NodeId, PartitionIndex};
use raftline_proto::metadata::PartitionRecord;
use raftline_services::inquiry::Inquiry;
use raftline_services::inspection::ReplicaLogState;
use raftline_services::inspection::history::HistorySample;
use raftline_shard::controller::broker_configs::{CORDONED_LOG_DIRS, LEADER_PRIORITY, is_cordoned};
use raftline_shard::image::MetadataImage;
use raftline_shard::types::{ControllerCommand, Pinning};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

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

/// The reassignments that take a broker's replicas to other brokers.
#[derive(Default)]
struct DrainPlan {
    moves: Vec<PlannedMove>,
    /// The partitions that no other broker can take, as `TOPIC/PARTITION`.
    blocked: Vec<String>,
}

struct PlannedMove {
    topic: String,
    partition: u32,
    /// The broker that receives the replica.
    to: NodeId,
    replicas: Vec<NodeId>,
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
    let DrainPlan { moves, blocked } = plan_drain(viewer, find_broker(viewer, query)?);
    let rows = moves
        .iter()
        .take(ROWS_MAX)
        .map(|it| json!({ "topic": it.topic, "partition": it.partition, "to": it.to.0 }));
    let examples = &blocked[..blocked.len().min(5)];
    Ok(list_view(
        rows,
        json!({ "total": moves.len(), "blocked": blocked.len(), "blocked_examples": examples }),
    ))
}

/// Starts moves off a broker for up to `DRAIN_STEP_TIME`. The caller repeats the request while moves remain.
pub(super) async fn drain(Action(viewer, query): Action) -> Done {
    let DrainPlan { moves, blocked } = plan_drain(&viewer, find_broker(&viewer, &query)?);
    let clock = viewer.broker.clock;
    let total = moves.len();
    let mut started = 0;
    let until = clock.after(DRAIN_STEP_TIME);

    for PlannedMove {
        topic,
        partition,
        replicas,
        ..
    } in moves
    {
        if clock.monotonic() >= until {
            break;
        }
        viewer
            .execute(placement(topic, partition, replicas))
            .await?;
        started += 1;
    }

    Ok(Json(
        json!({ "started": started, "remaining": total - started, "blocked": blocked.len() }),
    ))
}

/// Chooses a broker for each replica as `raftline cluster drain` does: first the rack with the fewest replicas of the
/// partition, then the broker with the fewest replicas overall.
fn plan_drain(viewer: &Viewer, drained: NodeId) -> DrainPlan {
    let image = viewer.broker.view.image();
    let outlook = viewer.broker.liveness.snapshot();
    let is_eligible = |node: &NodeId| outlook.is_up(*node) && !is_cordoned(&image, *node);
    let mut held: BTreeMap<NodeId, usize> = image
        .brokers
        .keys()
        .copied()
        .filter(is_eligible)
        .map(|node| (node, 0))
        .collect();

    for node in partitions(&image).flat_map(|(.., record)| record.destination()) {
        held.entry(node).and_modify(|count| *count += 1);
    }

    let mut plan = DrainPlan::default();
    for (topic, partition, record) in partitions(&image) {
        let mut replicas = record.destination();
        let Some(at) = replicas.iter().position(|node| *node == drained) else {
            continue;
        };

        let in_rack = |node| {
            replicas
                .iter()
                .filter(|it| **it != drained && image.rack(**it) == image.rack(node))
                .count()
        };

        let free = held
            .iter_mut()
            .filter(|(node, _)| !replicas.contains(node) && !record.witnesses().contains(node));
        match free.min_by_key(|(node, count)| (in_rack(**node), **count)) {
            Some((&to, count)) => {
                *count += 1;
                replicas[at] = to;
                plan.moves.push(PlannedMove {
                    topic: topic.to_owned(),
                    partition,
                    to,
                    replicas,
                });
            }
            None => plan.blocked.push(format!("{topic}/{partition}")),
        }
    }

    plan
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
