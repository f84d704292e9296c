//! The console's consumer group pages: members, lag, and the readers of a topic.

use super::lags::{self, GroupKind, LagSurvey, SurveyedGroup, TopicLags};
use super::{ViewQuery, ViewResult, Viewer, list_view};
use super::{listing, protobuf_json, refuse};
use crate::json::HttpError;
use futures_util::future::join_all;
use raftline_admin::lag::{self, Lag, LagGap};
use raftline_admin::lag::{LogBounds, Membership};
use raftline_admin::operations::management::DescribeLag;
use raftline_collections::CollectOrdered;
use raftline_coordinators::consumer_groups::types::ListGroups;
use raftline_proto::access::{Operation, Resource};
use raftline_proto::management::{DescribeLagReply, DescribeLagRequest, PartitionLag};
use raftline_services::groups::router::AllGroups;
use serde::Serialize;
use std::collections::BTreeSet;
use std::sync::Arc;

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct GroupRow {
    name: String,
    state: String,
    r#type: String,
    members: u32,
    coordinator: u32,
    lag: Option<u64>,
    lag_gap: Option<&'static str>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct GroupListFacts {
    total: usize,
    /// Whether every coordinator answered.
    is_whole: bool,
    /// Whether every group's lag was measured.
    has_lags: bool,
    /// Whether the viewer may list every group.
    sees_all: bool,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct GroupSummary {
    state: String,
    members: Vec<GroupMember>,
    lag: Option<u64>,
    lag_gap: Option<String>,
    total: usize,
    topics: BTreeSet<String>,
    may_reset: bool,
    may_delete: bool,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct GroupMember {
    id: String,
    client: String,
    host: String,
    partitions: usize,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct GroupPartition {
    topic: String,
    partition: u32,
    committed: Option<u64>,
    end: Option<u64>,
    lag: Option<u64>,
    uncommitted: u64,
    deleted: u64,
    member: Option<String>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct TroubledGroup {
    name: String,
    lag: u64,
    title: String,
    detail: String,
}

/// A group that reads a topic, with its lag in that topic.
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct ReaderRow {
    name: String,
    state: String,
    members: u32,
    lag: Option<u64>,
    lag_gap: Option<&'static str>,
    is_share: bool,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct ReaderFacts {
    /// Whether every group that the viewer may describe was examined.
    is_whole: bool,
    /// Whether the viewer may describe every group.
    sees_all: bool,
}

pub(super) async fn groups(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    let Viewer {
        broker, context, ..
    } = viewer;
    let all = all_groups(viewer).await;
    let survey = lags::survey(viewer, GroupKind::Consumer, surveyed(&all), &query.filter).await;

    let mut matching = Vec::new();
    for (name, (listed, coordinator)) in &all.groups {
        if name.contains(&query.filter) && broker.admission.may_see_group(context, name) {
            matching.push((
                listed,
                coordinator,
                lags::total(viewer, name, survey.get(name)),
            ));
        }
    }
    lags::sort(&mut matching, query, |(listed, _, lag)| {
        (listed.members, lag.records)
    })?;

    let has_lags = matching
        .iter()
        .all(|(.., lag)| lag.gap != Some(LagGap::Unmeasured));
    let (total, shown) = query.window(matching);
    let rows = shown
        .into_iter()
        .map(|(listed, coordinator, lag)| GroupRow {
            name: listed.group.clone(),
            state: listed.state.clone(),
            r#type: listed.group_type.name().to_owned(),
            members: listed.members,
            coordinator: coordinator.0,
            lag: lag.records,
            lag_gap: lag.gap.map(LagGap::name),
        });

    let facts = GroupListFacts {
        total,
        is_whole: all.missing == 0,
        has_lags,
        sees_all: viewer.may(Operation::Describe, Resource::CLUSTER),
    };
    Ok(list_view(rows, facts))
}

pub(super) async fn group(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    let report = describe_lag(viewer, &query.name, false).await?;
    let Membership { state, members } = lag::membership(&viewer.broker, &query.name).await?;

    let is_visible = |topic: &str| viewer.may(Operation::Describe, Resource::topic(topic));
    let members = members.into_iter().map(|member| {
        let visible = member
            .assignment
            .iter()
            .filter(|(topic, _)| is_visible(topic));

        GroupMember {
            partitions: visible.map(|(_, partitions)| partitions.len()).sum(),
            id: member.id,
            client: member.client_id,
            host: member.host,
        }
    });

    let (total, shown) = query.window(&report.partitions);
    let rows = shown.into_iter().map(|it| GroupPartition {
        topic: it.topic.clone(),
        partition: it.partition,
        committed: it.committed_offset,
        end: it.end_offset,
        lag: it.lag,
        uncommitted: it.uncommitted_records,
        deleted: it.deleted_records,
        member: it.member_id.clone(),
    });

    let group = Resource::group(&query.name);
    let summary = GroupSummary {
        state,
        members: members.collect(),
        lag: report.lag,
        lag_gap: report.lag_gap.clone(),
        total,
        topics: report
            .partitions
            .iter()
            .map(|it| it.topic.clone())
            .collect_set(),
        may_reset: viewer.may(Operation::Read, group),
        may_delete: viewer.may(Operation::Delete, group),
    };

    Ok(list_view(rows, summary))
}

/// Returns a group's verdict, its lag in time and its last hour.
pub(super) async fn lag(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    let mut report = describe_lag(viewer, &query.name, true).await?;
    report.partitions.clear();
    Ok(protobuf_json::render("DescribeLagReply", &report))
}

async fn describe_lag(
    viewer: &Viewer,
    group: &str,
    with_verdict: bool,
) -> Result<DescribeLagReply, HttpError> {
    let request = DescribeLagRequest {
        group: group.to_owned(),
        with_verdict,
    };
    let mut report = viewer.call(DescribeLag(request)).await?;
    refuse(report.error.take())?;
    Ok(report)
}

/// Lists the groups that need an operator. Like the metrics, it needs `describe` on the cluster.
pub(super) async fn troubled(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    let mut groups = viewer.admin.troubled_groups().await;
    groups.retain(|troubled| viewer.may(Operation::Describe, Resource::group(&troubled.group)));

    let (total, shown) = query.window(groups);
    let rows = shown.into_iter().map(|it| TroubledGroup {
        name: it.group,
        lag: it.lag,
        title: it.verdict.title,
        detail: it.verdict.detail,
    });

    Ok(listing(rows, total))
}

/// Lists the groups that have offsets or assigned partitions in a topic, with their lag in that topic.
pub(super) async fn readers(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    viewer.topic(Operation::Describe, &query.name)?;
    let consumers = all_groups(viewer).await;
    let shares = super::shares::all_groups(viewer).await;

    let mut rows = Vec::new();
    let mut facts = ReaderFacts {
        is_whole: consumers.missing == 0 && shares.is_ok(),
        sees_all: true,
    };

    for (kind, all) in [
        (GroupKind::Consumer, surveyed(&consumers)),
        (GroupKind::Share, shares.unwrap_or_default()),
    ] {
        let survey = lags::survey(viewer, kind, all.clone(), "").await;

        for SurveyedGroup { name, members } in all {
            if !viewer.may(Operation::Describe, Resource::group(&name)) {
                facts.sees_all = false;
                continue;
            }

            facts.is_whole &= survey.contains_key(&name);
            let Some(lag) = survey.get(&name).and_then(|topics| topics.get(&query.name)) else {
                continue;
            };

            let state = match kind {
                GroupKind::Consumer => consumers.groups[&name].0.state.clone(),
                GroupKind::Share if members == 0 => "Empty".to_owned(),
                GroupKind::Share => "Stable".to_owned(),
            };
            rows.push(ReaderRow {
                name,
                state,
                members,
                lag: lag.records,
                lag_gap: lag.gap.map(LagGap::name),
                is_share: kind == GroupKind::Share,
            });
        }
    }

    Ok(list_view(rows, facts))
}

/// Adds some groups to a survey, and returns the number of their offsets.
pub(super) async fn measure(
    viewer: &Viewer,
    groups: &[SurveyedGroup],
    logs: &mut LogBounds,
    survey: &mut LagSurvey,
) -> usize {
    let requests: Vec<_> = groups
        .iter()
        .map(|group| progress_of(viewer, group))
        .collect();
    let answers = join_all(requests).await;
    let (names, mut all): (Vec<String>, Vec<_>) = groups
        .iter()
        .zip(answers)
        .filter_map(|(group, progress)| Some((group.name.clone(), progress.ok()?)))
        .unzip();

    lag::measure(&viewer.broker, &mut all, logs).await;
    survey.extend(
        names
            .into_iter()
            .zip(all.iter().map(|partitions| by_topic(partitions))),
    );
    all.iter().map(Vec::len).sum()
}

async fn all_groups(
    Viewer {
        broker, console, ..
    }: &Viewer,
) -> Arc<AllGroups> {
    let now = broker.clock.monotonic();
    let list = ListGroups {
        states: Vec::new(),
        types: Vec::new(),
    };

    console
        .groups
        .get(
            now,
            (),
            Box::pin(broker.group_router.list_groups(&list, Some(now))),
        )
        .await
}

fn surveyed(all: &AllGroups) -> Vec<SurveyedGroup> {
    all.groups
        .values()
        .map(|(it, _)| SurveyedGroup {
            name: it.group.clone(),
            members: it.members,
        })
        .collect()
}

async fn progress_of(
    Viewer { broker, .. }: &Viewer,
    group: &SurveyedGroup,
) -> Result<Vec<PartitionLag>, HttpError> {
    let mut members = Vec::new();
    if group.members > 0 {
        members = lag::membership(broker, &group.name).await?.members;
    }

    Ok(lag::partitions(broker, &group.name, &members).await?)
}

fn by_topic(partitions: &[PartitionLag]) -> TopicLags {
    let mut lags = TopicLags::new();
    for partition in partitions {
        lags.entry(partition.topic.clone())
            .or_default()
            .include(Lag::of(partition));
    }

    lags
}

#[cfg(test)]
pub(super) fn declare(types: &mut super::typescript::Declarations) {
    types.add::<GroupRow>();
    types.add::<TroubledGroup>();
    types.add::<GroupListFacts>();
    types.add::<GroupSummary>();
    types.add::<GroupPartition>();
    types.add::<ReaderRow>();
    types.add::<ReaderFacts>();
}
