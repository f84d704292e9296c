//! The brokers' history, configs, replicas and settings, and the reassignments that drain them.

use super::balancer::mark_drained;
use super::refuse;
use super::{
    Action, Done, ViewQuery, ViewResult, Viewer, done, list_view, listing, not_found, unavailable,
};
use crate::json::{HttpError, JsonBody};
use crate::limits::{DRAIN_STEP_TIME, ROWS_MAX};
use axum::Json;
use raftline_admin::operations::balancer::Configure;
use raftline_admin::operations::cluster::{CordonBroker, MovePartition, PrioritizeBroker};
use raftline_proto::api::{self, ReplicaStatus};
use raftline_proto::balancer_api::ConfigureRequest;
use raftline_proto::ids::NodeId;
use raftline_proto::metadata::PartitionRecord;
use raftline_services::inquiry::Inquiry;
use raftline_services::inquiry::documents::{BrokerConfig, ReplicaLogState};
use raftline_shard::image::MetadataImage;
use serde::{Deserialize, Serialize};

/// The settings of a broker to change. An absent field keeps its value.
#[derive(Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(deny_unknown_fields)]
pub(super) struct BrokerChange {
    cordoned: Option<bool>,
    leader_priority: Option<u32>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct BrokerReplicaRow {
    topic: String,
    partition: u32,
    leads: bool,
    witness: bool,
    in_sync: bool,
    bytes: Option<u64>,
    /// The reason why the replica is offline.
    closed: Option<String>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct ReassignmentRow {
    topic: String,
    partition: u32,
    adding: Vec<u32>,
    removing: Vec<u32>,
    bytes: Option<u64>,
    copied: Option<u64>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct DrainMove {
    topic: String,
    partition: u32,
    to: Option<u32>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct DrainPreview {
    total: u64,
    blocked: u64,
    blocked_examples: Vec<String>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(super) struct DrainProgress {
    started: u64,
    remaining: u64,
    blocked: u64,
}

/// Returns every broker's samples of the last hour.
pub(super) async fn history(viewer: &Viewer, _: &ViewQuery) -> ViewResult {
    Ok(whole_list(viewer.admin.inspection.cluster_history().await))
}

/// Lists the startup options of one broker, by default this one.
pub(super) async fn configs(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    let inspection = &viewer.admin.inspection;
    if query.number.is_none() {
        let render = || whole_list(inspection.own_configs());
        return Ok(viewer.console.broker_configs.get_or_init(render).clone());
    }

    let node = find_broker(viewer, query)?;
    let answer = viewer
        .broker
        .forwarder
        .inquire::<Vec<BrokerConfig>>(node, Inquiry::Configs)
        .await;
    let (rows, _) = answer.map_err(|error| {
        unavailable(format!(
            "the configs of broker {node} cannot be shown: {error}"
        ))
    })?;

    Ok(whole_list(rows))
}

/// Lists a broker's replicas. The list comes from the metadata, so only the sizes need the broker to be up.
pub(super) async fn replicas(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    let broker = &viewer.broker;
    let node = find_broker(viewer, query)?;
    let image = broker.view.image();
    let (total, shown) = query.window(partitions(&image).filter(|(topic, _, record)| {
        record.replicas.contains(&node) && topic.contains(&query.filter)
    }));

    let inquiry = Inquiry::Replicas(shown.iter().map(|(.., record)| record.group.0).collect());
    let answer = broker
        .forwarder
        .inquire::<Vec<Option<ReplicaLogState>>>(node, inquiry)
        .await;
    let mut logs = answer.unwrap_or_default().0.into_iter();

    let liveness = broker.liveness.snapshot();
    let mut rows = Vec::new();
    for (topic, partition, record) in shown {
        let (leader, in_sync) = broker.liveness.leader_and_in_sync(&liveness, record);
        let (bytes, closed) = match logs.next().flatten() {
            Some(ReplicaLogState::Open { bytes, .. }) => (Some(bytes), None),
            Some(ReplicaLogState::Closed { closed }) => (None, Some(closed)),
            None => (None, None),
        };

        rows.push(BrokerReplicaRow {
            topic: topic.to_owned(),
            partition,
            leads: leader == Some(node),
            witness: record.witnesses().contains(&node),
            in_sync: in_sync.contains(&node),
            bytes,
            closed,
        });
    }

    Ok(listing(rows, total))
}

pub(super) async fn alter(
    Action(viewer, query): Action,
    JsonBody(change): JsonBody<BrokerChange>,
) -> Done {
    let node = find_broker(&viewer, &query)?.0;

    // The priority comes first, because only it can be invalid.
    if let Some(leader_priority) = change.leader_priority {
        refuse(
            viewer
                .call(PrioritizeBroker(api::PrioritizeBrokerRequest {
                    node,
                    leader_priority,
                }))
                .await?
                .error,
        )?;
    }

    if let Some(cordoned) = change.cordoned {
        refuse(
            viewer
                .call(CordonBroker(api::CordonBrokerRequest { node, cordoned }))
                .await?
                .error,
        )?;
    }

    Ok(done(()))
}

/// Lists the reassignments in progress, with the size of the leader's log and the part that the slowest new replica has.
pub(super) async fn moves(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    let image = viewer.broker.view.image();
    let (total, shown) = query.window(partitions(&image).filter(|(.., record)| record.is_moving()));
    let records: Vec<_> = shown.iter().map(|(.., record)| *record).collect();
    let statuses = viewer
        .admin
        .leader_statuses(&viewer.context, &records)
        .await;

    let rows = shown
        .into_iter()
        .zip(statuses)
        .map(|((topic, partition, record), status)| {
            let status = status.unwrap_or_default();

            ReassignmentRow {
                topic: topic.to_owned(),
                partition,
                adding: record.reported_adding().map(NodeId::get).collect(),
                removing: record.reported_removing().map(NodeId::get).collect(),
                bytes: status.log_bytes,
                copied: record
                    .adding()
                    .map(|node| copied_bytes(&status, node))
                    .min()
                    .flatten(),
            }
        });

    Ok(listing(rows, total))
}

/// Lets the balancer move replicas to a drained broker again.
pub(super) async fn undrain(Action(viewer, query): Action) -> Done {
    let request = ConfigureRequest {
        unmark_drained: Some(find_broker(&viewer, &query)?.0),
        ..ConfigureRequest::default()
    };

    Ok(done(viewer.call(Configure(request)).await?))
}

pub(super) async fn cancel_move(Action(viewer, query): Action) -> Done {
    let partition = query.partition.and_then(|index| index.try_into().ok());
    let partition =
        partition.ok_or_else(|| HttpError::malformed("the parameter `partition` is missing"))?;
    move_partition(&viewer, query.name, partition, Vec::new())
        .await
        .map(done)
}

pub(super) async fn preview_drain(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    let node = find_broker(viewer, query)?;
    let plan = viewer.admin.plan_drain(&viewer.context, node).await;

    let rows = plan.moves.iter().take(ROWS_MAX).map(|step| {
        let target = step.to.iter().find(|node| !step.from.contains(node));
        DrainMove {
            topic: step.topic.clone(),
            partition: step.partition,
            to: target.copied(),
        }
    });
    let examples: Vec<String> = plan
        .obstacles
        .iter()
        .take(5)
        .map(|stuck| format!("{}/{}", stuck.topic, stuck.partition()))
        .collect();

    Ok(list_view(
        rows,
        DrainPreview {
            total: plan.moves_total,
            blocked: plan.obstacles_total,
            blocked_examples: examples,
        },
    ))
}

/// Starts moves off a broker for up to `DRAIN_STEP_TIME`. The caller repeats the request while moves remain.
pub(super) async fn drain(Action(viewer, query): Action) -> Done<DrainProgress> {
    let node = find_broker(&viewer, &query)?;
    let plan = viewer.admin.plan_drain(&viewer.context, node).await;

    let is_impossible = plan.moves.is_empty() && !plan.obstacles.is_empty();
    if !is_impossible {
        mark_drained(&viewer, node).await?;
    }

    let clock = viewer.broker.clock;
    let until = clock.after(DRAIN_STEP_TIME);
    let slots = &viewer.broker.lists;
    let steps = plan.moves.into_iter();
    let items = steps.take_while(|_| clock.monotonic() < until).map(|step| {
        let subject = (step.topic.clone(), step.partition);
        slots.item(
            subject,
            move_partition(&viewer, step.topic, step.partition, step.to),
        )
    });

    let mut started: u64 = 0;
    for result in slots.run(items).collect().await {
        result?;
        started += 1;
    }

    Ok(Json(DrainProgress {
        started,
        remaining: plan.moves_total - started,
        blocked: plan.obstacles_total,
    }))
}

/// Returns the part of a leader's log that a follower has received. The follower's own log stays empty until it has all
/// sealed segments.
fn copied_bytes(leader: &ReplicaStatus, node: NodeId) -> Option<u64> {
    let follower = leader
        .followers
        .iter()
        .find(|follower| follower.node == node.0 && follower.alive)?;
    Some(leader.log_bytes?.saturating_sub(follower.bytes_behind))
}

fn whole_list(rows: Vec<impl Serialize>) -> String {
    let total = rows.len();
    listing(rows, total)
}

/// Starts a reassignment. An empty list of replicas cancels one.
async fn move_partition(
    viewer: &Viewer,
    topic: String,
    partition: u32,
    replicas: Vec<u32>,
) -> Result<(), HttpError> {
    let request = api::MovePartitionRequest {
        topic,
        partition,
        replicas,
        witness: None,
        pinning: api::Pinning::Unchanged.into(),
    };
    refuse(viewer.call(MovePartition(request)).await?.error)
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

#[cfg(test)]
pub(super) fn declare(types: &mut super::typescript::Declarations) {
    types.add::<BrokerChange>();
    types.add::<BrokerReplicaRow>();
    types.add::<ReassignmentRow>();
    types.add::<DrainMove>();
    types.add::<DrainPreview>();
    types.add::<DrainProgress>();
}
