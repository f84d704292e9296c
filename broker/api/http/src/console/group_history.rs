//! The samples of consumer groups' lag, from which the page derives whether a group is catching up.

use super::groups::committed;
use super::{Empty, ViewQuery, ViewResult, Viewer, list_view};
use raftline_proto::access::{Operation, Resource};
use raftline_services::inquiry::Inquiry;
use raftline_services::inquiry::documents::GroupHistory;

/// Returns the last hour of one group. The samples sum all its topics, so the viewer must be able to describe each.
pub(super) async fn of_group(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    viewer.require(Operation::Describe, Resource::group(&query.name))?;

    let offsets = committed(viewer, &query.name).await?;
    let sees_all = offsets
        .keys()
        .all(|(topic, _)| viewer.may(Operation::Describe, Resource::topic(topic)));

    let rows = if sees_all {
        histories(viewer, Some(query.name.clone())).await
    } else {
        Vec::new()
    };
    Ok(list_view(rows, Empty {}))
}

/// Returns the last two minutes of every group that lags. Like the metrics, it needs `describe` on the cluster.
pub(super) async fn of_lagging(viewer: &Viewer, _: &ViewQuery) -> ViewResult {
    let mut rows = histories(viewer, None).await;
    rows.retain(|history| viewer.may(Operation::Describe, Resource::group(&history.group)));

    Ok(list_view(rows, Empty {}))
}

/// Asks all brokers. Just after its coordinator has moved, a group may have two histories.
async fn histories(viewer: &Viewer, group: Option<String>) -> Vec<GroupHistory> {
    let broker = &viewer.broker;
    let nodes: Vec<_> = broker.view.image().brokers.keys().copied().collect();
    let answers = broker
        .forwarder
        .inquire_all::<Vec<GroupHistory>>(nodes, &Inquiry::GroupHistories(group))
        .await;

    let mut histories = Vec::new();
    for answer in answers.into_values() {
        histories.extend(answer.unwrap_or_default());
    }

    histories
}
