//! The console's consumer group pages: members, lag, the readers of a topic, and deletion.

use super::{Action, Done, ViewQuery, ViewResult, Viewer, done, list_view, not_found, unavailable};
use crate::json::HttpError;
use crate::limits::ENDS_MAX;
use crate::limits::{INQUIRY_WAIT, READERS_MAX, ROWS_MAX};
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
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The most consumer groups for which the console's group list shows lag. A longer list shows none, because reading
/// each group's offsets takes a round trip to a majority of replicas.
const LAGS_MAX: usize = 20;

/// A consumer group's progress on each partition, keyed by topic and partition.
type GroupProgress = BTreeMap<(String, i32), PartitionProgress>;

#[derive(Default)]
pub(super) struct PartitionProgress {
    pub(super) committed: Option<u64>,
    end: Option<u64>,
    member: Option<String>,
}

impl PartitionProgress {
    fn lag(&self) -> Option<u64> {
        Some(self.end?.saturating_sub(self.committed?))
    }
}

pub(super) async fn groups(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    let Viewer {
        broker, context, ..
    } = viewer;
    let all = all_groups(viewer).await;
    let (total, shown) = query.window(all.groups.values().filter(|(it, _)| {
        it.group.contains(&query.filter) && broker.admission.may_see_group(context, &it.group)
    }));

    let mut rows = Vec::new();
    for (listed, coordinator) in shown {
        let mut lag = None;
        if total <= LAGS_MAX
            && viewer.may(Operation::Describe, Resource::group(&listed.group))
            && let Ok(mut progress) = committed(viewer, &listed.group).await
        {
            find_ends(viewer, &mut progress, 0).await;
            lag = total_lag(&progress);
        }

        rows.push(json!({
            "name": listed.group, "state": listed.state, "type": listed.group_type.name(), "members": listed.members,
            "coordinator": coordinator.0, "lag": lag,
        }));
    }

    Ok(list_view(
        rows,
        json!({ "total": total, "is_whole": all.missing == 0, "has_lags": total <= LAGS_MAX }),
    ))
}

pub(super) async fn group(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    viewer.broker.admission.require(
        &viewer.context,
        Operation::Describe,
        Resource::group(&query.name),
    )?;

    let (state, described) = members(viewer, &query.name).await?;
    let mut progress = committed(viewer, &query.name).await?;
    let mut members = Vec::new();
    for ([id, client, host], mut assignment) in described {
        assignment.retain(|topic, _| {
            viewer
                .broker
                .admission
                .may_see_topic(&viewer.context, topic)
        });

        let owned: Vec<_> = assignment
            .iter()
            .flat_map(|(topic, partitions)| partitions.iter().map(|it| (topic.clone(), *it)))
            .collect();
        members
            .push(json!({ "id": id, "client": client, "host": host, "partitions": owned.len() }));

        for partition in owned {
            progress.entry(partition).or_default().member = Some(id.clone());
        }
    }

    find_ends(
        viewer,
        &mut progress,
        query.first.saturating_sub(ENDS_MAX - ROWS_MAX),
    )
    .await;

    let (total, shown) = query.window(&progress);
    let topics: BTreeSet<_> = progress.keys().map(|(topic, _)| topic).collect();
    let rows = shown.into_iter().map(|((topic, partition), it)| json!({
        "topic": topic, "partition": partition, "committed": it.committed, "end": it.end, "lag": it.lag(), "member": it.member,
    }));

    Ok(list_view(
        rows,
        json!({
            "state": state, "members": members, "lag": total_lag(&progress), "total": total, "topics": topics,
            "may_reset": viewer.may(Operation::Read, Resource::group(&query.name)),
            "may_delete": viewer.may(Operation::Delete, Resource::group(&query.name)),
        }),
    ))
}

/// Lists the groups that have committed offsets or assigned partitions in a topic, with their lag in that topic.
pub(super) async fn readers(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    let topic = viewer.topic(Operation::Describe, &query.name)?;
    let all = all_groups(viewer).await;
    let mut visible: Vec<_> = all.groups.values().map(|(listed, _)| listed).collect();
    visible.retain(|it| viewer.may(Operation::Describe, Resource::group(&it.group)));
    visible.sort_by_key(|it| it.members == 0);

    let mut rows = Vec::new();
    let mut is_whole = all.missing == 0 && visible.len() <= READERS_MAX;
    for listed in visible.into_iter().take(READERS_MAX) {
        let Ok(mut progress) = committed(viewer, &listed.group).await else {
            is_whole = false;
            continue;
        };

        progress.retain(|(topic, _), _| *topic == query.name);
        let is_assigned = async || {
            let described = members(viewer, &listed.group).await;
            described.is_ok_and(|(_, all)| {
                all.iter()
                    .any(|(_, assigned)| assigned.contains_key(&query.name))
            })
        };

        if !progress.is_empty() || (listed.members > 0 && is_assigned().await) {
            find_ends(viewer, &mut progress, 0).await;
            rows.push(json!({ "name": listed.group, "state": listed.state, "members": listed.members, "lag": total_lag(&progress) }));
        }
    }

    let shares = super::shares::readers(viewer, topic.id).await;
    is_whole &= shares.is_some();
    Ok(list_view(
        rows.into_iter().chain(shares.into_iter().flatten()),
        json!({ "is_whole": is_whole }),
    ))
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

    let shown = offsets.into_iter().filter(|it| {
        viewer
            .broker
            .admission
            .may_see_topic(&viewer.context, &it.topic_partition.topic)
    });

    let progress = |offset: i64| PartitionProgress {
        committed: offset.try_into().ok(),
        ..PartitionProgress::default()
    };

    Ok(shown
        .map(|it| {
            (
                (it.topic_partition.topic, it.topic_partition.partition),
                progress(it.offset),
            )
        })
        .collect())
}

/// Fills in the end offsets of up to `ENDS_MAX` partitions, starting at index `first`.
async fn find_ends(viewer: &Viewer, progress: &mut GroupProgress, first: usize) {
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

    let asked = progress
        .keys()
        .skip(first)
        .take(ENDS_MAX)
        .filter_map(group_of)
        .collect();
    let ends = viewer.broker.replicas.ends(asked).await;

    for (partition, it) in progress {
        it.end = group_of(partition)
            .and_then(|group| ends.get(&group))
            .map(|end| end.0);
    }
}

/// Returns the consumer group's total lag, or `None` if any partition's lag is unknown. An assigned partition without a
/// committed offset has unknown lag.
fn total_lag(progress: &GroupProgress) -> Option<u64> {
    let counted = progress
        .values()
        .filter(|it| it.committed.is_some() || it.member.is_some());
    counted
        .map(PartitionProgress::lag)
        .reduce(|sum, lag| Some(sum? + lag?))?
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
