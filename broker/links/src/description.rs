//! Lists and describes links from the metadata and the brokers' reports, without contacting a source.

use crate::context::LinkContext;
use crate::limits::SOURCE_END_AGE_MAX_MS;
use crate::problems::{Problem, Severity, WAIT, error, warning};
use crate::settings::to_spec;
use crate::statuses::Statuses;
use crate::topics::{self, count};
use raftline_admin::links::LinkError;
use raftline_admin::links::status::{CopyState, PartitionStatus};
use raftline_proto::link_api::{self as api, LinkState, PartitionState, TopicPhase};
use raftline_proto::links::{CopyPhase, Cutover, LinkPhase, LinkRecord};
use raftline_shard::image::{MetadataImage, TopicImage};

pub(crate) async fn list(context: &LinkContext) -> Result<api::ListLinksResponse, LinkError> {
    let image = context.confirmed_image().await?;
    if image.links.is_empty() {
        return Ok(api::ListLinksResponse::default());
    }

    let statuses = Statuses::gather(context, &image, None).await;
    let links = image
        .links
        .iter()
        .map(|link| overview(&image, link, &statuses, context.now_ms()))
        .collect();
    Ok(api::ListLinksResponse { links })
}

pub(crate) async fn describe(
    context: &LinkContext,
    request: api::DescribeLinkRequest,
) -> Result<api::DescribeLinkResponse, LinkError> {
    let (link, image) = context.link(&request.name).await?;
    let selected = topics::named(&image, &link, &request.topics)?;
    let statuses = Statuses::gather(context, &image, Some(&link.name)).await;

    let now_ms = context.now_ms();
    let report = statuses
        .reports
        .get(&link.name)
        .cloned()
        .unwrap_or_default();
    let describe_topic = if request.all_partitions {
        full_topic
    } else {
        brief_topic
    };

    Ok(api::DescribeLinkResponse {
        link: Some(overview(&image, &link, &statuses, now_ms)),
        cluster_id: context.cluster_id(),
        topics: selected
            .iter()
            .map(|topic| describe_topic(topic, &statuses, now_ms))
            .collect(),
        problems: report.problems.into_iter().map(Into::into).collect(),
        metadata_copied_at_ms: report.metadata_copied_at_ms,
        offsets_copied_at_ms: report.offsets_copied_at_ms,
        groups: report.groups,
    })
}

/// Describes a topic with only its stopped and retrying partitions.
fn brief_topic(topic: &TopicImage, statuses: &Statuses, now_ms: i64) -> api::LinkedTopic {
    let mut described = full_topic(topic, statuses, now_ms);
    described
        .partitions
        .retain(|partition| partition.problem.is_some());
    described
}

/// Describes a topic with the partitions that are paused, have a problem, or whose loss in a failover is unknown.
pub(crate) fn cutover_topic(
    topic: &TopicImage,
    statuses: &Statuses,
    now_ms: i64,
) -> api::LinkedTopic {
    let mut described = full_topic(topic, statuses, now_ms);
    let is_copying = described.phase() == TopicPhase::Copying;
    described.partitions.retain(|partition| {
        partition.problem.is_some()
            || partition.state() == PartitionState::Paused
            || is_copying && partition.source_end.is_none()
    });
    described
}

/// Returns the reason why a partition is stopped or retrying.
pub(crate) fn partition_problem(status: &PartitionStatus) -> Option<Problem> {
    let name = format!("{}/{}", status.topic, status.partition);

    match &status.state {
        CopyState::Stopped(stop) => Some(error(&stop.code, &name, &stop.cause, &stop.next_step)),
        CopyState::Retrying { message } => Some(warning("retrying", &name, message, WAIT)),
        CopyState::Copying | CopyState::Paused | CopyState::Closed { .. } => None,
    }
}

fn overview(
    image: &MetadataImage,
    link: &LinkRecord,
    statuses: &Statuses,
    now_ms: i64,
) -> api::LinkOverview {
    let state = match link.phase {
        LinkPhase::Active => LinkState::Active,
        LinkPhase::Paused => LinkState::Paused,
        LinkPhase::Ended => LinkState::Ended,
    };
    let problems = statuses
        .reports
        .get(&link.name)
        .into_iter()
        .flat_map(|report| &report.problems);

    let mut overview = api::LinkOverview {
        spec: Some(to_spec(link.clone())),
        source_cluster: link.source_cluster.clone(),
        state: state.into(),
        problems: count(
            problems
                .filter(|problem| problem.severity != Severity::Note)
                .count(),
        ),
        ..api::LinkOverview::default()
    };

    for topic in topics::of_link(image, link) {
        overview.topics += 1;
        overview.partitions += count(topic.partitions.len());
        if !topic.is_linked() {
            continue;
        }

        let described = full_topic(&topic, statuses, now_ms);
        overview.lag = overview.lag.saturating_add(described.lag);
        overview.lag_ms = overview.lag_ms.max(described.lag_ms);
        for partition in &described.partitions {
            overview.stopped_partitions += u32::from(partition.state() == PartitionState::Stopped);
            overview.retrying_partitions +=
                u32::from(partition.state() == PartitionState::Retrying);
            overview.unknown_partitions += u32::from(partition.source_end.is_none());
            overview.unsynced_partitions += u32::from(
                partition.lag_ms.is_none() && partition.source_end > Some(partition.copied_end),
            );
        }
    }

    overview
}

fn full_topic(topic: &TopicImage, statuses: &Statuses, now_ms: i64) -> api::LinkedTopic {
    let state = topic.link.clone().unwrap_or_default();
    let phase = match state.phase {
        CopyPhase::Copying => TopicPhase::Copying,
        CopyPhase::Ending(Cutover::Promotion) => TopicPhase::Promoting,
        CopyPhase::Ending(Cutover::Failover) => TopicPhase::FailingOver,
        CopyPhase::Ended(Cutover::Promotion) => TopicPhase::Promoted,
        CopyPhase::Ended(Cutover::Failover) => TopicPhase::FailedOver,
    };

    let mut partitions = Vec::new();
    let mut copy_ends = Vec::new();
    let mut lag = 0_u64;
    for (index, status) in statuses.of_topic(topic) {
        let mut partition = status
            .map(|status| partition(status, now_ms))
            .unwrap_or_default();
        partition.partition = index;
        if let Some(end) = state.end_offsets.get(index as usize) {
            partition.set_state(PartitionState::Closed);
            partition.copied_end = end.0;
            copy_ends.extend(status.and_then(copy_end));
        }

        // An outdated end still gives the least that the copy lacks.
        if let Some(last_seen) = status.and_then(|status| status.source_end) {
            lag = lag.saturating_add(last_seen.saturating_sub(partition.copied_end));
        }
        partitions.push(partition);
    }

    api::LinkedTopic {
        name: topic.name.clone(),
        phase: phase.into(),
        partition_count: count(partitions.len()),
        lag,
        lag_ms: partitions
            .iter()
            .filter_map(|partition| partition.lag_ms)
            .max(),
        partitions,
        end_offsets: state.end_offsets.iter().map(|end| end.0).collect(),
        source_id: state
            .source_id
            .map(|id| id.0.to_be_bytes().to_vec())
            .unwrap_or_default()
            .into(),
        copy_ends,
    }
}

fn copy_end(status: &PartitionStatus) -> Option<api::CopyEnd> {
    if !matches!(status.state, CopyState::Closed { .. }) {
        return None;
    }

    Some(api::CopyEnd {
        partition: status.partition,
        offset: status.copied_end,
        source_epoch: status.source_epoch,
        synced_at_ms: status.synced_at_ms,
    })
}

fn partition(status: &PartitionStatus, now_ms: i64) -> api::LinkedPartition {
    let state = match status.state {
        CopyState::Copying => PartitionState::Copying,
        CopyState::Paused => PartitionState::Paused,
        CopyState::Retrying { .. } => PartitionState::Retrying,
        CopyState::Stopped(_) => PartitionState::Stopped,
        CopyState::Closed { .. } => PartitionState::Closed,
    };
    let synced_at_ms = status
        .synced_at_ms
        .filter(|_| state != PartitionState::Closed);
    let lag_ms = synced_at_ms.map(|time| now_ms.saturating_sub(time).max(0).cast_unsigned());

    // A partition that does not fetch, or that waits for the link's rate limit, does not see the source grow.
    let sees_source = match status.state {
        CopyState::Copying => {
            status.source_end > Some(status.copied_end) || lag_ms <= Some(SOURCE_END_AGE_MAX_MS)
        }
        CopyState::Paused | CopyState::Retrying { .. } | CopyState::Stopped(_) => false,
        CopyState::Closed { .. } => true,
    };

    api::LinkedPartition {
        partition: status.partition,
        state: state.into(),
        copied_end: status.copied_end,
        source_end: if sees_source { status.source_end } else { None },
        lag_ms,
        problem: partition_problem(status).map(Into::into),
        can_accept_gap: matches!(&status.state, CopyState::Stopped(stop) if stop.can_accept_gap),
    }
}
