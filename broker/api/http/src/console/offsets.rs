//! Looks up offsets at the partitions' leaders, and previews and commits a consumer group's offset reset.

use super::{
    Action, Body, Done, ViewQuery, ViewResult, Viewer, done, groups, not_found, unavailable,
};
use crate::json::HttpError;
use futures_util::future::join_all;
use raftline_collections::CollectOrdered;
use raftline_coordinators::consumer_groups::limits::REQUEST_PARTITIONS_MAX;
use raftline_coordinators::consumer_groups::types::{
    CommitOffset, GroupRequest, GroupResponse, OffsetCommit, TopicPartition,
};
use raftline_proto::access::{Operation, Resource};
use raftline_proto::ids::NodeId;
use raftline_proto::metadata::PartitionRecord;
use raftline_proto::transactions::Isolation;
use raftline_services::audit::changes;
use raftline_services::inquiry::{BrowseFrom, Inquiry, json_text};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(deny_unknown_fields)]
pub(super) struct NewOffsets {
    /// Triples of topic, partition and offset.
    pub offsets: Vec<(String, i32, u64)>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct TopicOffsets {
    rows: Vec<Option<(u64, u64)>>,
    /// The topic's id.
    id: String,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct ResetPlan {
    rows: Vec<PlannedOffset>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct PlannedOffset {
    topic: String,
    partition: i32,
    current: Option<u64>,
    new: u64,
    end: u64,
}

impl NewOffsets {
    pub(super) fn check_count(&self) -> Result<(), HttpError> {
        if !(1..=REQUEST_PARTITIONS_MAX).contains(&self.offsets.len()) {
            let text = format!(
                "nothing was reset: one reset must cover 1 to {REQUEST_PARTITIONS_MAX} partitions"
            );
            return Err(HttpError::unprocessable(422, text));
        }

        Ok(())
    }
}

/// Lists, for each partition of a topic, the offset at the requested position and the high watermark. The row of a
/// partition whose leader does not answer is null.
pub(super) async fn list(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    let topic = viewer.topic(Operation::Describe, &query.name)?;
    let from = position(query)?;
    let found = resolve(
        viewer,
        topic
            .partitions
            .iter()
            .map(|record| (record, from))
            .collect(),
        query,
    )
    .await?;

    let rows = found
        .into_iter()
        .map(|offsets| offsets.map(|it| (it.start, it.end)));
    Ok(json_text(&TopicOffsets {
        rows: rows.collect(),
        id: topic.id.to_string(),
    }))
}

/// Computes the offsets that a reset would commit, for one topic or for all topics of the group.
pub(super) async fn preview_reset(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    viewer.require(Operation::Describe, Resource::group(&query.name))?;
    let progress = groups::committed(viewer, &query.name).await?;
    let current = progress
        .into_iter()
        .filter_map(|(partition, it)| Some((partition, it.committed?)))
        .collect_map();

    plan_reset(viewer, query, current).await
}

/// Computes the new offsets of a consumer group or share group, given its current ones by topic and partition.
pub(super) async fn plan_reset(
    viewer: &Viewer,
    query: &ViewQuery,
    mut progress: BTreeMap<(String, i32), u64>,
) -> ViewResult {
    progress.retain(|(topic, _), _| viewer.may(Operation::Describe, Resource::topic(topic)));
    let names: BTreeSet<&str> = match &*query.topic {
        "" => progress.keys().map(|(topic, _)| &**topic).collect_set(),
        topic => [topic].into_iter().collect_set(),
    };
    let topics = names
        .into_iter()
        .map(|name| viewer.topic(Operation::Describe, name));
    let topics = topics.collect::<Result<Vec<_>, _>>()?;
    let mut places = Vec::new();
    let mut rows = Vec::new();

    for topic in &topics {
        for (partition, record) in (0..).zip(&topic.partitions) {
            if query
                .partition
                .is_some_and(|only| i32::try_from(only) != Ok(partition))
            {
                continue;
            }

            let current = progress.get(&(topic.name.clone(), partition)).copied();
            let from = match (query.shift, current) {
                (Some(shift), Some(current)) => {
                    BrowseFrom::Offset(current.saturating_add_signed(shift))
                }
                (Some(_), None) => continue,
                (None, _) => position(query)?,
            };

            places.push((record, from));
            rows.push((&topic.name, partition, current));
        }
    }

    if rows.is_empty() {
        let has_partition = |only| topics.iter().any(|topic| only < topic.partitions.len());
        return Err(not_found(if topics.is_empty() {
            "the group has no committed offsets yet, so choose the topic for which to set them"
        } else if query.partition.is_none_or(has_partition) {
            "no offsets can be shifted, because the group has no committed offsets in the chosen partitions"
        } else {
            "nothing can be reset, because the chosen partition does not exist"
        }));
    }

    let found = resolve(viewer, places, query).await?;
    let mut planned = Vec::new();
    for ((topic, partition, current), offsets) in rows.into_iter().zip(found) {
        let Range { start, end } = offsets.ok_or_else(|| {
            unavailable(format!(
                "the leader of {topic}/{partition} did not answer: try again"
            ))
        })?;
        planned.push(PlannedOffset {
            topic: topic.clone(),
            partition,
            current,
            new: start,
            end,
        });
    }

    Ok(json_text(&ResetPlan { rows: planned }))
}

/// Commits offsets for a group that has no members.
pub(super) async fn commit(Action(viewer, query): Action, body: Body<NewOffsets>) -> Done {
    viewer.require(Operation::Read, Resource::group(&query.name))?;
    let wanted = body?.0;
    wanted.check_count()?;
    let mut offsets = Vec::new();

    let change = changes::one(
        "reset-offsets",
        format!("group:{}", query.name),
        serde_json::to_value(&wanted).unwrap_or_default(),
    );

    for (topic, partition, offset) in wanted.offsets {
        viewer.topic(Operation::Read, &topic)?;
        offsets.push(CommitOffset {
            topic_partition: TopicPartition { topic, partition },
            offset: offset
                .try_into()
                .map_err(|_| HttpError::malformed("an offset must be less than 2^63"))?,
            leader_epoch: -1,
            metadata: String::new(),
        });
    }

    // Generation -1 marks a commit by a non-member.
    let commit = OffsetCommit {
        group: query.name,
        member_id: String::new(),
        instance_id: None,
        generation: -1,
        retention_ms: None,
        offsets,
    };
    if viewer.broker.shares.conflicts_with(&commit).await {
        let text = "nothing was reset, because this is a share group: use `raftline share reset`";
        return Err(HttpError::unprocessable(422, text));
    }

    let GroupResponse::Partitions(outcomes) =
        groups::change(&viewer, GroupRequest::OffsetCommit(commit), change).await?
    else {
        return Err(unavailable(
            "internal error: the offsets may or may not have been reset. Reload the page to check them, \
             and please report this with `raftline debug bundle`",
        ));
    };

    match outcomes
        .into_iter()
        .find_map(|it| Some((it.topic_partition, it.error?)))
    {
        Some((TopicPartition { topic, partition }, error)) => {
            let text = format!(
                "the offset of {topic}/{partition} was not reset: {}",
                error.message()
            );
            Err(HttpError::unprocessable(422, text))
        }
        None => Ok(done(())),
    }
}

/// Groups the indexes of partitions by their leader, and omits those that have none.
pub(super) fn by_leader<'a>(
    viewer: &Viewer,
    records: impl IntoIterator<Item = &'a PartitionRecord>,
) -> BTreeMap<NodeId, Vec<usize>> {
    let liveness = viewer.broker.liveness.snapshot();
    let mut led = BTreeMap::<_, Vec<_>>::new();
    for (nth, record) in records.into_iter().enumerate() {
        if let (Some(leader), _) = viewer.broker.liveness.leader_and_in_sync(&liveness, record) {
            led.entry(leader).or_default().push(nth);
        }
    }
    led
}

async fn resolve(
    viewer: &Viewer,
    places: Vec<(&PartitionRecord, BrowseFrom)>,
    query: &ViewQuery,
) -> Result<Vec<Option<Range<u64>>>, HttpError> {
    let isolation = if super::records::only_committed(query)? {
        Isolation::ReadCommitted
    } else {
        Isolation::ReadUncommitted
    };

    Ok(ask_leaders(viewer, places, isolation).await)
}

/// Returns the offsets that each partition holds, or `None` if its leader does not answer.
pub(super) async fn bounds(
    viewer: &Viewer,
    records: Vec<&PartitionRecord>,
    isolation: Isolation,
) -> Vec<Option<Range<u64>>> {
    let places = records
        .into_iter()
        .map(|record| (record, BrowseFrom::Offset(0)))
        .collect();
    ask_leaders(viewer, places, isolation).await
}

async fn ask_leaders(
    viewer: &Viewer,
    places: Vec<(&PartitionRecord, BrowseFrom)>,
    isolation: Isolation,
) -> Vec<Option<Range<u64>>> {
    let only_committed = isolation == Isolation::ReadCommitted;
    let led = by_leader(viewer, places.iter().map(|it| it.0));
    let inquiries = led.iter().map(|(leader, indexes)| {
        let places = indexes
            .iter()
            .map(|nth| (places[*nth].0.group.0, places[*nth].1))
            .collect();
        let inquiry = Inquiry::Offsets {
            places,
            only_committed,
        };
        viewer.broker.forwarder.inquire::<Vec<_>>(*leader, inquiry)
    });
    let answers = join_all(inquiries.collect::<Vec<_>>()).await;

    let mut found = vec![None; places.len()];
    for (indexes, answer) in led.into_values().zip(answers) {
        if let Ok((answers, _)) = answer {
            for (nth, offsets) in indexes.into_iter().zip(answers) {
                found[nth] = offsets;
            }
        }
    }

    found
}

fn position(query: &ViewQuery) -> Result<BrowseFrom, HttpError> {
    match (&*query.from, query.number) {
        ("" | "start", _) => Ok(BrowseFrom::Offset(0)),
        ("end", _) => Ok(BrowseFrom::Last(0)),
        ("offset", Some(offset)) => Ok(BrowseFrom::Offset(offset)),
        ("time", Some(time)) => Ok(BrowseFrom::Time(time.try_into().unwrap_or(i64::MAX))),
        _ => Err(HttpError::malformed(
            "the position is invalid. Use from=start, from=end, from=offset&number=OFFSET or \
             from=time&number=UNIX_MILLISECONDS",
        )),
    }
}

#[cfg(test)]
pub(super) fn declare(types: &mut super::typescript::Declarations) {
    types.add::<NewOffsets>();
    types.add::<TopicOffsets>();
    types.add::<ResetPlan>();
}
