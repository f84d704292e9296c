//! Lists and describes cluster links. The routes require `describe` on the cluster.

use super::{ViewQuery, ViewResult, Viewer, list_view, not_found, unavailable};
use crate::json::HttpError;
use raftline_proto::link_api::{self as pb, PartitionState};
use raftline_services::links::LinkError;
use serde_json::{Value, json};

pub(super) async fn list(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    let listed = viewer
        .broker
        .links
        .list(pb::ListLinksRequest {})
        .await
        .map_err(refusal)?;
    let (total, shown) = query.window(&listed.links);

    Ok(list_view(
        shown.into_iter().map(overview),
        json!({ "total": total }),
    ))
}

/// Lists a link's partitions, with the stopped ones first and the retrying ones next.
pub(super) async fn describe(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    let request = pb::DescribeLinkRequest {
        name: query.name.clone(),
        topics: Vec::new(),
        all_partitions: true,
    };
    let described = viewer
        .broker
        .links
        .describe(request)
        .await
        .map_err(refusal)?;

    let mut partitions: Vec<_> = described
        .topics
        .iter()
        .filter(|topic| topic.name.contains(&query.filter))
        .flat_map(|topic| {
            topic
                .partitions
                .iter()
                .map(move |partition| (topic, partition))
        })
        .collect();
    partitions.sort_by_key(|(_, partition)| {
        (
            partition.state() != PartitionState::Stopped,
            partition.problem.is_none(),
        )
    });

    let (total, shown) = query.window(partitions);
    let rows = shown
        .into_iter()
        .map(|(topic, partition)| row(topic, partition));
    let rest = json!({
        "total": total,
        "link": described.link.as_ref().map(overview),
        "problems": described.problems.iter().map(problem).collect::<Value>(),
        "offsets_copied_at": described.offsets_copied_at_ms,
        "groups": described.groups,
    });

    Ok(list_view(rows, rest))
}

fn overview(link: &pb::LinkOverview) -> Value {
    let spec = link.spec.clone().unwrap_or_default();

    json!({
        "name": spec.name,
        "source": spec.source,
        "rate": spec.bytes_per_second,
        "state": words(link.state().as_str_name(), "LINK_STATE_"),
        "topics": link.topics,
        "partitions": link.partitions,
        "stopped": link.stopped_partitions,
        "retrying": link.retrying_partitions,
        "unknown": link.unknown_partitions,
        "problems": link.problems,
        "lag": link.lag,
        "lag_ms": link.lag_ms,
    })
}

fn row(topic: &pb::LinkedTopic, partition: &pb::LinkedPartition) -> Value {
    let state = if topic.phase() == pb::TopicPhase::Copying {
        words(partition.state().as_str_name(), "PARTITION_STATE_")
    } else {
        words(topic.phase().as_str_name(), "TOPIC_PHASE_")
    };

    json!({
        "topic": topic.name,
        "partition": partition.partition,
        "state": state,
        "copied_end": (partition.state() != PartitionState::Unspecified).then_some(partition.copied_end),
        "lag": partition.source_end.map(|end| end.saturating_sub(partition.copied_end)),
        "lag_ms": partition.lag_ms,
        "problem": partition.problem.as_ref().map(problem),
    })
}

fn problem(problem: &pb::Problem) -> Value {
    json!({
        "severity": words(problem.severity().as_str_name(), "SEVERITY_"),
        "resource": problem.resource,
        "message": problem.message,
        "next_step": problem.next_step,
    })
}

/// Converts the name of a protobuf enum's value, such as `TOPIC_PHASE_FAILED_OVER`, to `failed over`.
fn words(name: &str, prefix: &str) -> String {
    match name.trim_start_matches(prefix) {
        "UNSPECIFIED" => "unknown".to_owned(),
        value => value.to_ascii_lowercase().replace('_', " "),
    }
}

fn refusal(error: LinkError) -> HttpError {
    let message = error.to_string();

    match error {
        LinkError::NotFound(_) => not_found(message),
        LinkError::Refused(refused) => refused.into(),
        LinkError::Source(_) | LinkError::Unavailable(_) => unavailable(message),
        LinkError::Exists(_) | LinkError::Invalid(_) | LinkError::Unsupported => {
            HttpError::unprocessable(422, message)
        }
    }
}
