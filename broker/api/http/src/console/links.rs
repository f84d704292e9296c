//! Lists and describes cluster links. The routes require `describe` on the cluster.

use super::{ViewQuery, ViewResult, Viewer, list_view, listing};
use raftline_admin::operations::links::{DescribeLink, ListLinks};
use raftline_collections::Order;
use raftline_proto::link_api::{self as pb, PartitionState};
use serde::Serialize;

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct LinkRow {
    name: String,
    source: Vec<String>,
    rate: Option<u64>,
    state: String,
    topics: u32,
    partitions: u32,
    stopped: u32,
    retrying: u32,
    unknown: u32,
    problems: u32,
    lag: u64,
    lag_ms: Option<u64>,
    #[cfg_attr(
        test,
        ts(
            type = r#"{ tone: "good" | "info" | "warn" | "bad", title: string, detail: string } | null"#
        )
    )]
    verdict: Option<pb::LinkVerdict>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct LinkDetails {
    total: usize,
    link: Option<LinkRow>,
    problems: Vec<LinkProblem>,
    offsets_copied_at: Option<i64>,
    groups: u32,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct LinkedPartition {
    topic: String,
    partition: u32,
    state: String,
    copied_end: Option<u64>,
    lag: Option<u64>,
    lag_ms: Option<u64>,
    problem: Option<LinkProblem>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(super) struct LinkProblem {
    severity: String,
    resource: String,
    message: String,
    next_step: String,
}

pub(super) async fn list(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    let listed = viewer.call(ListLinks(pb::ListLinksRequest {})).await?;
    let (total, shown) = query.window(&listed.links);

    Ok(listing(shown.into_iter().map(overview), total))
}

/// Lists a link's partitions, with the stopped ones first and the retrying ones next.
pub(super) async fn describe(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    let request = pb::DescribeLinkRequest {
        name: query.name.clone(),
        topics: Vec::new(),
        all_partitions: true,
    };
    let described = viewer.call(DescribeLink(request)).await?;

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
    partitions.order_by_key(|(_, partition)| {
        (
            partition.state() != PartitionState::Stopped,
            partition.problem.is_none(),
        )
    });

    let (total, shown) = query.window(partitions);
    let rows = shown
        .into_iter()
        .map(|(topic, partition)| row(topic, partition));
    let rest = LinkDetails {
        total,
        link: described.link.as_ref().map(overview),
        problems: described.problems.iter().map(problem).collect(),
        offsets_copied_at: described.offsets_copied_at_ms,
        groups: described.groups,
    };

    Ok(list_view(rows, rest))
}

fn overview(link: &pb::LinkOverview) -> LinkRow {
    let spec = link.spec.clone().unwrap_or_default();

    LinkRow {
        name: spec.name,
        source: spec.source,
        rate: spec.bytes_per_second,
        state: words(link.state().as_str_name(), "LINK_STATE_"),
        topics: link.topics,
        partitions: link.partitions,
        stopped: link.stopped_partitions,
        retrying: link.retrying_partitions,
        unknown: link.unknown_partitions,
        problems: link.problems,
        lag: link.lag,
        lag_ms: link.lag_ms,
        verdict: link.verdict.clone(),
    }
}

fn row(topic: &pb::LinkedTopic, partition: &pb::LinkedPartition) -> LinkedPartition {
    let state = if topic.phase() == pb::TopicPhase::Copying {
        words(partition.state().as_str_name(), "PARTITION_STATE_")
    } else {
        words(topic.phase().as_str_name(), "TOPIC_PHASE_")
    };

    LinkedPartition {
        topic: topic.name.clone(),
        partition: partition.partition,
        state,
        copied_end: (partition.state() != PartitionState::Unspecified)
            .then_some(partition.copied_end),
        lag: partition
            .source_end
            .map(|end| end.saturating_sub(partition.copied_end)),
        lag_ms: partition.lag_ms,
        problem: partition.problem.as_ref().map(problem),
    }
}

pub(super) fn problem(problem: &pb::Problem) -> LinkProblem {
    LinkProblem {
        severity: words(problem.severity().as_str_name(), "SEVERITY_"),
        resource: problem.resource.clone(),
        message: problem.message.clone(),
        next_step: problem.next_step.clone(),
    }
}

/// Converts the name of a protobuf enum's value, such as `TOPIC_PHASE_FAILED_OVER`, to `failed over`.
pub(super) fn words(name: &str, prefix: &str) -> String {
    match name.trim_start_matches(prefix) {
        "UNSPECIFIED" => "unknown".to_owned(),
        value => value.to_ascii_lowercase().replace('_', " "),
    }
}

#[cfg(test)]
pub(super) fn declare(types: &mut super::typescript::Declarations) {
    types.add::<LinkDetails>();
    types.add::<LinkedPartition>();
}
