//! Lists and describes share groups.

use super::lags::{self, GroupKind, LagSurvey, SurveyedGroup, TopicLags};
use super::{ViewQuery, ViewResult, Viewer, list_view, not_found, unavailable};
use crate::json::HttpError;
use crate::limits::LAG_PARTITIONS_MAX;
use futures_util::future::join_all;
use raftline_admin::lag::{Lag, LagGap};
use raftline_collections::CollectOrdered;
use raftline_proto::access::{Operation, Resource};
use raftline_proto::ids::GroupId;
use raftline_proto::metadata::PartitionRecord;
use raftline_proto::shares::{Code, Description, Failure, LogPosition};
use raftline_proto::transactions::Isolation;
use raftline_services::inquiry::json_text;
use raftline_services::limits::FORWARD_TIMEOUT;
use raftline_services::shares::PartitionStatus;
use raftline_shard::image::MetadataImage;
use serde::Serialize;
use std::collections::{BTreeSet, HashMap};

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct ShareRow {
    name: String,
    members: u32,
    backlog: Option<u64>,
    backlog_gap: Option<&'static str>,
    dead_letter_topic: Option<String>,
    sees_configs: bool,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct ShareListFacts {
    total: usize,
    /// Whether the viewer may list every group.
    sees_all: bool,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct ShareSummary {
    rows: Vec<SharePartition>,
    total: usize,
    members: Vec<ShareMember>,
    topics: BTreeSet<String>,
    backlog: Option<u64>,
    backlog_gap: Option<&'static str>,
    dead_letter_topic: Option<String>,
    sees_configs: bool,
    may_reset: bool,
    may_delete: bool,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct ShareMember {
    id: String,
    client: String,
    host: String,
    topics: Vec<String>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct SharePartition {
    topic: String,
    partition: i32,
    start: u64,
    backlog: Option<u64>,
    in_flight: u32,
    delayed: u32,
    pending_dead_letters: u32,
    oldest_ms: Option<u64>,
}

pub(super) async fn list(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    let Viewer {
        broker, context, ..
    } = viewer;
    let all = all_groups(viewer).await?;
    let survey = lags::survey(viewer, GroupKind::Share, all.clone(), &query.filter).await;

    let mut matching = Vec::new();
    for group in all {
        if group.name.contains(&query.filter)
            && broker.admission.may_see_group(context, &group.name)
        {
            let backlog = lags::total(viewer, &group.name, survey.get(&group.name));
            matching.push((group, backlog));
        }
    }
    lags::sort(&mut matching, query, |(group, backlog)| {
        (group.members, backlog.records)
    })?;

    let (total, shown) = query.window(matching);
    let rows = shown.into_iter().map(|(group, backlog)| ShareRow {
        members: group.members,
        backlog: backlog.records.or(backlog.gap.is_none().then_some(0)),
        backlog_gap: backlog.gap.map(LagGap::name),
        dead_letter_topic: dead_letter_topic(viewer, &group.name),
        sees_configs: viewer.may(Operation::DescribeConfigs, Resource::group(&group.name)),
        name: group.name,
    });

    let sees_all = viewer.may(Operation::Describe, Resource::CLUSTER);
    Ok(list_view(rows, ShareListFacts { total, sees_all }))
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
    let backlog = lags::total(viewer, &query.name, Some(&by_topic(&statuses)));
    statuses.retain(|it| is_visible(&it.topic));

    let members = description
        .members
        .iter()
        .filter_map(|it| Some((&it.id, it.member.as_ref()?)))
        .map(|(id, it)| ShareMember {
            id: id.clone(),
            client: it.client_id.clone(),
            host: it.client_host.clone(),
            topics: it
                .topics
                .iter()
                .filter(|topic| is_visible(topic))
                .cloned()
                .collect(),
        });

    let (total, shown) = query.window(&statuses);
    let now = broker.clock.now().wall;
    let rows = shown.into_iter().map(|it| SharePartition {
        topic: it.topic.clone(),
        partition: it.partition.index,
        start: it.start_offset(),
        backlog: it.backlog(),
        in_flight: it.head.acquired,
        delayed: it.head.delayed,
        pending_dead_letters: it.head.archiving,
        oldest_ms: it
            .oldest_age(now)
            .and_then(|age| u64::try_from(age.as_millis()).ok()),
    });

    Ok(json_text(&ShareSummary {
        rows: rows.collect(),
        total,
        members: members.collect(),
        topics: statuses.iter().map(|it| it.topic.clone()).collect_set(),
        backlog: backlog.records.or(backlog.gap.is_none().then_some(0)),
        backlog_gap: backlog.gap.map(LagGap::name),
        dead_letter_topic: dead_letter_topic(viewer, &query.name),
        sees_configs: viewer.may(Operation::DescribeConfigs, group),
        may_reset: viewer.may(Operation::Read, group),
        may_delete: viewer.may(Operation::Delete, group),
    }))
}

/// Lists all groups by name, including those that the viewer may not see.
pub(super) async fn all_groups(viewer: &Viewer) -> Result<Vec<SurveyedGroup>, HttpError> {
    let all = Box::pin(viewer.broker.shares.list())
        .await
        .map_err(refusal)?;
    Ok(all
        .into_iter()
        .map(|it| SurveyedGroup {
            name: it.group,
            members: it.members,
        })
        .collect())
}

/// Adds some groups to a survey, and returns the number of their offsets. Looks up the logs that `logs` lacks.
pub(super) async fn measure(
    viewer: &Viewer,
    groups: &[SurveyedGroup],
    logs: &mut HashMap<GroupId, Option<LogPosition>>,
    survey: &mut LagSurvey,
) -> usize {
    let requests: Vec<_> = groups
        .iter()
        .map(|it| Box::pin(viewer.broker.shares.describe(&it.name)))
        .collect();
    let answers = join_all(requests).await;

    let image = viewer.broker.view.image();
    let mut described = Vec::new();
    let mut missing = Vec::new();
    for (group, answer) in groups.iter().zip(answers) {
        let Ok(description) = answer else { continue };
        let partitions = locate(&image, &description);

        for &(record, _) in &partitions {
            if logs.len() < LAG_PARTITIONS_MAX && !logs.contains_key(&record.group) {
                logs.insert(record.group, None);
                missing.push(record);
            }
        }
        described.push((group, partitions));
    }

    let found = raftline_admin::offsets::bounds(
        &viewer.broker,
        &missing,
        Isolation::ReadUncommitted,
        FORWARD_TIMEOUT,
    )
    .await;
    for (record, range) in missing.into_iter().zip(found) {
        let log = range.map(|it| LogPosition {
            log_start: it.start,
            high_watermark: it.end,
            timestamp: None,
        });
        logs.insert(record.group, log);
    }

    let mut offsets = 0;
    for (group, partitions) in described {
        let statuses: Vec<_> = partitions
            .into_iter()
            .map(|(record, status)| PartitionStatus {
                log: logs.get(&record.group).copied().flatten(),
                ..status
            })
            .collect();

        offsets += statuses.len();
        survey.insert(group.name.clone(), by_topic(&statuses));
    }

    offsets
}

/// Returns the name of a group's dead-letter topic, if it has one and the viewer may see its configs.
pub(super) fn dead_letter_topic(viewer: &Viewer, group: &str) -> Option<String> {
    let topic = viewer.broker.shares.group_settings(group).dead_letter_topic;
    topic.filter(|_| viewer.may(Operation::DescribeConfigs, Resource::group(group)))
}

pub(super) fn refusal(failure: Failure) -> HttpError {
    match failure.code() {
        Code::GroupIdNotFound => not_found(failure.message),
        _ if failure.is_retriable() => unavailable(failure.message),
        _ => HttpError::unprocessable(422, failure.message),
    }
}

/// Returns a group's progress in the partitions that still exist, without the state of their logs.
fn locate<'a>(
    image: &'a MetadataImage,
    description: &Description,
) -> Vec<(&'a PartitionRecord, PartitionStatus)> {
    let located = description.partitions.iter().filter_map(|it| {
        let partition = it.partition?;
        let topic = image.topics.get(partition.topic())?;
        let record = topic
            .partitions
            .get(usize::try_from(partition.index).ok()?)?;
        let status = PartitionStatus {
            topic: topic.name.clone(),
            partition,
            head: it.head?,
            log: None,
        };

        Some((record, status))
    });

    located.collect()
}

fn by_topic(statuses: &[PartitionStatus]) -> TopicLags {
    let mut backlogs = TopicLags::new();
    for status in statuses {
        backlogs
            .entry(status.topic.clone())
            .or_default()
            .include(Lag::measured(status.backlog()));
    }

    backlogs
}

#[cfg(test)]
pub(super) fn declare(types: &mut super::typescript::Declarations) {
    types.add::<ShareRow>();
    types.add::<ShareListFacts>();
    types.add::<ShareSummary>();
    super::letters::declare(types);
    super::share_configs::declare(types);
}
