//! Lists, describes and deletes share groups.

use super::{Action, Done, ViewQuery, ViewResult, Viewer, done, list_view, not_found, unavailable};
use crate::json::HttpError;
use crate::limits::READERS_MAX;
use raftline_proto::access::{Operation, Resource};
use raftline_proto::ids::TopicId;
use raftline_proto::shares::{Code, Failure};
use raftline_services::shares::PartitionStatus;
use serde_json::{Value, json};

pub(super) async fn list(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    let Viewer {
        broker, context, ..
    } = viewer;
    let mut all = Box::pin(broker.shares.list()).await.map_err(refusal)?;
    all.retain(|it| {
        it.group.contains(&query.filter) && broker.admission.may_see_group(context, &it.group)
    });
    let (total, shown) = query.window(all);
    let rows = shown.into_iter().map(|it| json!({ "name": it.group, "members": it.members, "dead_letter_topic": dead_letter_topic(viewer, &it.group) }));
    Ok(list_view(rows, json!({ "total": total })))
}

/// Returns a group's members, and its progress in the visible topics.
pub(super) async fn describe(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    let Viewer {
        broker, context, ..
    } = viewer;
    let group = Resource::group(&query.name);
    viewer.require(Operation::Describe, group)?;

    let description = Box::pin(broker.shares.describe(&query.name))
        .await
        .map_err(refusal)?;
    let is_visible = |topic: &str| broker.admission.may_see_topic(context, topic);
    let mut statuses = Box::pin(broker.shares.statuses(&description)).await;
    statuses.retain(|it| is_visible(&it.topic));

    let members = description
        .members
        .iter()
        .filter_map(|it| Some((&it.id, it.member.as_ref()?)))
        .map(|(id, it)| {
            let topics: Vec<_> = it.topics.iter().filter(|topic| is_visible(topic)).collect();
            json!({ "id": id, "client": it.client_id, "host": it.client_host, "topics": topics })
        });

    let (total, shown) = query.window(&statuses);
    let now = broker.clock.now().wall;
    let rows = shown.into_iter().map(|it| json!({
        "topic": it.topic, "partition": it.partition.index, "start": it.start_offset(), "backlog": it.backlog(),
        "in_flight": it.head.acquired, "delayed": it.head.delayed, "pending_dead_letters": it.head.archiving,
        "oldest_ms": it.oldest_age(now).and_then(|age| u64::try_from(age.as_millis()).ok()),
    }));

    Ok(list_view(
        rows,
        json!({
            "total": total, "members": members.collect::<Value>(),
            "backlog": statuses.iter().map(PartitionStatus::backlog).sum::<Option<u64>>(),
            "dead_letter_topic": dead_letter_topic(viewer, &query.name), "may_delete": viewer.may(Operation::Delete, group),
        }),
    ))
}

/// Returns the share groups that have progress in a topic, with their backlog as the lag. Returns `None` if a
/// coordinator does not answer, or if there are too many groups to examine.
pub(super) async fn readers(viewer: &Viewer, topic: TopicId) -> Option<Vec<Value>> {
    let shares = &viewer.broker.shares;
    let mut rows = Vec::new();
    let mut all = Box::pin(shares.list()).await.ok()?;
    all.retain(|it| viewer.may(Operation::Describe, Resource::group(&it.group)));

    if all.len() > READERS_MAX {
        return None;
    }

    for listed in all {
        let mut description = Box::pin(shares.describe(&listed.group)).await.ok()?;
        description.partitions.retain(|it| {
            it.partition
                .is_some_and(|partition| partition.topic() == topic)
        });

        if !description.partitions.is_empty() {
            let lag: Option<u64> = Box::pin(shares.statuses(&description))
                .await
                .iter()
                .map(PartitionStatus::backlog)
                .sum();
            let state = if listed.members == 0 {
                "Empty"
            } else {
                "Stable"
            };

            rows.push(json!({ "name": listed.group, "state": state, "members": listed.members, "lag": lag, "is_share": true }));
        }
    }

    Some(rows)
}

pub(super) async fn delete(Action(viewer, query): Action) -> Done {
    viewer.require(Operation::Delete, Resource::group(&query.name))?;
    Box::pin(viewer.broker.shares.delete(&query.name))
        .await
        .map(done)
        .map_err(refusal)
}

/// Returns the name of a group's dead-letter topic, if it has one and the viewer may see its configs.
fn dead_letter_topic(viewer: &Viewer, group: &str) -> Option<String> {
    let topic = viewer.broker.shares.group_settings(group).dead_letter_topic;
    topic.filter(|_| viewer.may(Operation::DescribeConfigs, Resource::group(group)))
}

fn refusal(failure: Failure) -> HttpError {
    match failure.code() {
        Code::GroupIdNotFound => not_found(failure.message),
        _ if failure.is_retriable() => unavailable(failure.message),
        _ => HttpError::unprocessable(422, failure.message),
    }
}
