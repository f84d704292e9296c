//! Reads and writes the offsets of this cluster's consumer groups.

use super::{Change, Position, Positions, Refusal};
use crate::settings::Job;
use raftline_coordinators::consumer_groups::types::{
    CommitOffset, GroupError, GroupRequest, GroupResponse, OffsetCopy, OffsetFetch, TopicPartition,
};
use raftline_kafka_client::TopicPartition as SourcePartition;
use raftline_proto::ids::Offset;

pub(super) async fn read(job: Job<'_>, group: &str) -> Result<Positions, Refusal> {
    let fetch = OffsetFetch {
        group: group.to_owned(),
        member_id: None,
        member_epoch: -1,
        partitions: None,
        require_stable: false,
    };
    let GroupResponse::Offsets(offsets) = ask(job, GroupRequest::OffsetFetch(fetch)).await? else {
        return Err(unexpected());
    };

    let mut positions = Positions::new();
    for fetched in offsets {
        let TopicPartition { topic, partition } = fetched.topic_partition;
        if let Ok(offset) = u64::try_from(fetched.offset) {
            let position = Position {
                offset: Offset(offset),
                metadata: fetched.metadata,
            };
            positions.insert(
                SourcePartition::new(topic, partition.cast_unsigned()),
                position,
            );
        }
    }

    Ok(positions)
}

pub(super) async fn write(job: Job<'_>, group: &str, changes: &[Change]) -> Result<(), Refusal> {
    let may_be_new = changes.iter().all(|change| change.previous.is_none());
    if may_be_new && job.context.broker.shares.exists(group).await {
        return Err(Refusal::Other(
            "a share group of this cluster has the same id".to_owned(),
        ));
    }

    let copy = OffsetCopy {
        group: group.to_owned(),
        offsets: changes.iter().map(replacement).collect(),
    };
    let GroupResponse::Partitions(outcomes) = ask(job, GroupRequest::OffsetCopy(copy)).await?
    else {
        return Err(unexpected());
    };

    match outcomes.into_iter().find_map(|outcome| outcome.error) {
        Some(cause) => Err(Refusal::Other(cause.to_string())),
        None => Ok(()),
    }
}

fn replacement(change: &Change) -> (CommitOffset, i64) {
    let new = CommitOffset {
        topic_partition: TopicPartition {
            topic: change.topic.name.clone(),
            partition: change.index,
        },
        offset: change.new.offset.0.cast_signed(),
        // A client would wait for this cluster's leader to reach the source's epoch.
        leader_epoch: -1,
        metadata: change.new.metadata.clone(),
    };

    (
        new,
        change
            .previous
            .as_ref()
            .map_or(-1, |previous| previous.offset.0.cast_signed()),
    )
}

async fn ask(job: Job<'_>, request: GroupRequest) -> Result<GroupResponse, Refusal> {
    let asking = Box::pin(
        job.context
            .broker
            .group_router
            .ask_group_coordinator(request, None),
    );
    let reply = asking
        .await
        .map_err(|refused| Refusal::Other(refused.text))?;

    reply.answer.map_err(|cause| match cause {
        GroupError::UnknownMemberId => Refusal::HasMembers,
        GroupError::RebalanceInProgress => Refusal::Outdated,
        other => Refusal::Other(other.to_string()),
    })
}

fn unexpected() -> Refusal {
    Refusal::Other("the group's coordinator sent an unexpected response".to_owned())
}
