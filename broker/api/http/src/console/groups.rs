//! The console's consumer group pages: members, lag, the readers of a topic, and deletion.

use super::lags::{self, GroupKind, Lag, LagGap, LagSurvey, SurveyedGroup, TopicLags};
use super::{Action, Done, ViewQuery, ViewResult, Viewer, done, list_view, not_found, unavailable};
use crate::json::HttpError;
use crate::limits::{ENDS_MAX, INQUIRY_WAIT};
use futures_util::future::join_all;
use raftline_collections::CollectOrdered;
use raftline_coordinators::consumer_groups::assignment_of;
use raftline_coordinators::consumer_groups::limits::NAME_BYTES_MAX;
use raftline_coordinators::consumer_groups::record::Assignment;
use raftline_coordinators::consumer_groups::types::{
    Answer, GroupError, GroupRequest, GroupResponse, ListGroups, OffsetFetch,
};
use raftline_proto::access::{Operation, Resource};
use raftline_proto::ids::GroupId;
use raftline_services::audit::{self, AuditedChange, changes};
use raftline_services::groups::router::{AllGroups, CoordinatorAnswer};
use serde::Serialize;
use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

/// A consumer group's progress on each partition, keyed by topic and partition.
type GroupProgress = BTreeMap<(String, i32), PartitionProgress>;

#[derive(Default)]
pub(super) struct PartitionProgress {
    pub(super) committed: Option<u64>,
    end: Option<u64>,
    member: Option<String>,
}

/// The end offsets that were looked up, with `None` for a partition that did not answer.
type EndOffsets = HashMap<GroupId, Option<u64>>;

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct GroupRow {
    name: String,
    state: String,
    r#type: String,
    members: u32,
    coordinator: u32,
    lag: Option<u64>,
    lag_gap: Option<LagGap>,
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
    lag_gap: Option<LagGap>,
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
    partition: i32,
    committed: Option<u64>,
    end: Option<u64>,
    lag: Option<u64>,
    member: Option<String>,
}

/// A group that reads a topic, with its lag in that topic.
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct ReaderRow {
    name: String,
    state: String,
    members: u32,
    lag: Option<u64>,
    lag_gap: Option<LagGap>,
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

impl PartitionProgress {
    fn lag(&self) -> Lag {
        match (self.committed, self.end) {
            (_, None) => Lag::unknown(LagGap::Unmeasured),
            (Some(committed), Some(end)) => Lag::measured(Some(end.saturating_sub(committed))),
            (None, Some(0)) => Lag::measured(Some(0)),
            // The member may have started anywhere in the partition.
            (None, Some(_)) => Lag::unknown(LagGap::Uncommitted),
        }
    }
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
            lag_gap: lag.gap,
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
    let group = Resource::group(&query.name);
    viewer.require(Operation::Describe, group)?;

    let (state, described) = members(viewer, &query.name).await?;
    let mut progress = committed(viewer, &query.name).await?;
    assign(&mut progress, &described);
    find_ends(
        viewer,
        std::slice::from_mut(&mut progress),
        &mut EndOffsets::new(),
    )
    .await;

    let lag = lags::total(viewer, &query.name, Some(&by_topic(&progress)));
    let is_visible = |topic: &str| viewer.may(Operation::Describe, Resource::topic(topic));
    progress.retain(|(topic, _), _| is_visible(topic));

    let members = described
        .into_iter()
        .map(|([id, client, host], assignment)| {
            let visible = assignment.iter().filter(|(topic, _)| is_visible(topic));
            GroupMember {
                id,
                client,
                host,
                partitions: visible.map(|(_, partitions)| partitions.len()).sum(),
            }
        });

    let (total, shown) = query.window(&progress);
    let rows = shown
        .into_iter()
        .map(|((topic, partition), it)| GroupPartition {
            topic: topic.clone(),
            partition: *partition,
            committed: it.committed,
            end: it.end,
            lag: it.lag().records,
            member: it.member.clone(),
        });

    let summary = GroupSummary {
        state,
        members: members.collect(),
        lag: lag.records,
        lag_gap: lag.gap,
        total,
        topics: progress
            .keys()
            .map(|(topic, _)| topic.clone())
            .collect_set(),
        may_reset: viewer.may(Operation::Read, group),
        may_delete: viewer.may(Operation::Delete, group),
    };
    Ok(list_view(rows, summary))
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
                lag_gap: lag.gap,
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
    ends: &mut EndOffsets,
    survey: &mut LagSurvey,
) -> usize {
    let requests: Vec<_> = groups
        .iter()
        .map(|group| progress_of(viewer, group))
        .collect();
    let answers = join_all(requests).await;
    let (names, mut all): (Vec<String>, Vec<GroupProgress>) = groups
        .iter()
        .zip(answers)
        .filter_map(|(group, progress)| Some((group.name.clone(), progress.ok()?)))
        .unzip();

    find_ends(viewer, &mut all, ends).await;
    survey.extend(names.into_iter().zip(all.iter().map(by_topic)));
    all.iter().map(BTreeMap::len).sum()
}

pub(super) async fn delete(Action(viewer, query): Action) -> Done {
    viewer.require(Operation::Delete, Resource::group(&query.name))?;
    let request = GroupRequest::DeleteGroup { group: query.name };
    let audited = changes::of_group(&request);
    change(&viewer, request, audited).await.map(done)
}

/// Sends a request that changes an empty group to its coordinator, and audits it.
pub(super) async fn change(
    Viewer {
        broker, context, ..
    }: &Viewer,
    request: GroupRequest,
    audited: Vec<AuditedChange>,
) -> Result<GroupResponse, HttpError> {
    if !(1..=NAME_BYTES_MAX).contains(&request.group().map_or(0, str::len)) {
        return Err(HttpError::malformed(format!(
            "a group name must have 1 to {NAME_BYTES_MAX} bytes"
        )));
    }

    let outcome = |asked: &Result<CoordinatorAnswer, _>| {
        asked
            .as_ref()
            .map_or(changes::command_outcome(asked), |it| {
                changes::outcome(&it.answer)
            })
    };

    let asked = Box::pin(
        broker
            .group_router
            .ask_group_coordinator(request, context.deadline),
    );

    audit::recorded(|| audited, asked, outcome)
        .await?
        .answer
        .map_err(|error| match error {
            GroupError::GroupIdNotFound => not_found("there is no such consumer group"),
            GroupError::UnknownMemberId | GroupError::NonEmptyGroup => HttpError::unprocessable(
                422,
                "nothing was changed, because the group has members: stop its consumers first",
            ),
            error => unavailable(error.message()),
        })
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

/// Returns a group's state and, for each member, its id, client id, host and assignment.
async fn members(
    viewer: &Viewer,
    group: &str,
) -> Result<(String, Vec<([String; 3], Assignment)>), HttpError> {
    let mut answer = ask(
        viewer,
        GroupRequest::ConsumerDescribe {
            group: group.to_owned(),
        },
    )
    .await?;

    if answer == Err(GroupError::GroupIdNotFound) {
        answer = ask(
            viewer,
            GroupRequest::Describe {
                group: group.to_owned(),
            },
        )
        .await?;
    }

    match answer {
        Ok(GroupResponse::ConsumerDescribed(found)) => {
            let members = found
                .members
                .into_iter()
                .map(|it| ([it.member_id, it.client_id, it.client_host], it.assignment));
            Ok((found.state, members.collect()))
        }
        Ok(GroupResponse::Described(found)) => {
            let members = found.members.into_iter().map(|it| {
                (
                    [it.member_id, it.client_id, it.client_host],
                    assignment_of(&it.assignment).unwrap_or_default(),
                )
            });
            Ok((found.state, members.collect()))
        }
        Ok(_) | Err(GroupError::GroupIdNotFound | GroupError::InvalidGroupId) => {
            Err(not_found("there is no such consumer group"))
        }
        Err(error) => Err(unavailable(error.message())),
    }
}

/// Reads the offsets of all topics, including those that the viewer may not see.
pub(super) async fn committed(viewer: &Viewer, group: &str) -> Result<GroupProgress, HttpError> {
    let fetch = OffsetFetch {
        group: group.to_owned(),
        member_id: None,
        member_epoch: -1,
        partitions: None,
        require_stable: false,
    };
    let offsets = match ask(viewer, GroupRequest::OffsetFetch(fetch)).await? {
        Ok(GroupResponse::Offsets(offsets)) => offsets,
        Ok(_) => {
            return Err(unavailable(
                "internal error: the group's offsets could not be read. Please report it with `raftline \
                 debug bundle`",
            ));
        }
        Err(error) => {
            return Err(unavailable(format!(
                "the group's offsets could not be read: {}",
                error.message()
            )));
        }
    };

    let progress = |offset: i64| PartitionProgress {
        committed: offset.try_into().ok(),
        ..PartitionProgress::default()
    };

    Ok(offsets
        .into_iter()
        .map(|it| {
            (
                (it.topic_partition.topic, it.topic_partition.partition),
                progress(it.offset),
            )
        })
        .collect_map())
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

async fn progress_of(viewer: &Viewer, group: &SurveyedGroup) -> Result<GroupProgress, HttpError> {
    let mut progress = committed(viewer, &group.name).await?;
    if group.members > 0 {
        let (_, described) = members(viewer, &group.name).await?;
        assign(&mut progress, &described);
    }

    Ok(progress)
}

fn assign(progress: &mut GroupProgress, members: &[([String; 3], Assignment)]) {
    for ([id, ..], assignment) in members {
        for (topic, partitions) in assignment {
            for partition in partitions {
                progress
                    .entry((topic.clone(), *partition))
                    .or_default()
                    .member = Some(id.clone());
            }
        }
    }
}

/// Fills in the end offsets. Looks up those that `ends` lacks, in batches.
async fn find_ends(viewer: &Viewer, groups: &mut [GroupProgress], ends: &mut EndOffsets) {
    let image = viewer.broker.view.image();
    let group_of = |(topic, partition): &(String, i32)| -> Option<GroupId> {
        Some(
            image
                .topics
                .named(topic)?
                .partitions
                .get(usize::try_from(*partition).ok()?)?
                .group,
        )
    };

    let mut missing = Vec::new();
    for group in groups.iter().flat_map(BTreeMap::keys).filter_map(group_of) {
        if let Entry::Vacant(end) = ends.entry(group) {
            end.insert(None);
            missing.push(group);
        }
    }

    for some in missing.chunks(ENDS_MAX) {
        let asked = some.iter().copied().collect();
        for (group, end) in viewer.broker.replicas.ends(asked).await {
            ends.insert(group, Some(end.0));
        }
    }

    for (partition, it) in groups.iter_mut().flatten() {
        it.end = group_of(partition).and_then(|group| *ends.get(&group)?);
    }
}

fn by_topic(progress: &GroupProgress) -> TopicLags {
    let mut lags = TopicLags::new();
    for ((topic, _), it) in progress {
        lags.entry(topic.clone()).or_default().include(it.lag());
    }

    lags
}

async fn ask(Viewer { broker, .. }: &Viewer, request: GroupRequest) -> Result<Answer, HttpError> {
    let asked = Box::pin(
        broker
            .group_router
            .ask_group_coordinator(request, Some(broker.clock.after(INQUIRY_WAIT))),
    );
    Ok(asked
        .await
        .map_err(|refused| unavailable(refused.text))?
        .answer)
}

#[cfg(test)]
pub(super) fn declare(types: &mut super::typescript::Declarations) {
    types.add::<GroupRow>();
    types.add::<GroupListFacts>();
    types.add::<GroupSummary>();
    types.add::<GroupPartition>();
    types.add::<ReaderRow>();
    types.add::<ReaderFacts>();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lag_keeps_its_known_part_and_names_the_gap() {
        for (committed, end, records, gap) in [
            (Some(5), Some(8), 10, None),
            (Some(9), Some(8), 7, None),
            (None, Some(0), 7, None),
            (None, Some(8), 7, Some(LagGap::Uncommitted)),
            (Some(5), None, 7, Some(LagGap::Unmeasured)),
        ] {
            let mut lag = Lag::measured(Some(7));
            let partition = PartitionProgress {
                committed,
                end,
                member: None,
            };
            lag.include(partition.lag());

            assert_eq!((lag.records, lag.gap), (Some(records), gap));
        }
    }
}
