//! The members and the offsets of share groups. Clients send these requests to the coordinator that FindCoordinator
//! names, but any broker can answer them.

use super::call::{Call, EncodedResponse};
use super::errors::{self, KafkaError, outcome};
use super::groups::owned;
use super::listener::{ListenerState, text};
use super::metadata;
use super::request_lists::distinct;
use super::share_fetch::share_error;
use raftline_coordinators::consumer_groups::types::ListGroups;
use raftline_kafka::error::ErrorCode;
use raftline_kafka::kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsResponse, GroupId, ShareGroupDescribeRequest,
    ShareGroupDescribeResponse, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse, TopicName,
    alter_share_group_offsets_response as altered, delete_share_group_offsets_response as deleted,
    list_groups_response::ListedGroup, share_group_describe_response as described,
    share_group_heartbeat_response as assigned,
};
use raftline_kafka::shares::ShareError;
use raftline_kafka::shares::offsets::{
    self, GroupOffsets, PartitionOffset, RequestedGroup, ShareOffsetsRequest, TopicOffsets,
};
use raftline_proto::access::{Operation, Resource};
use raftline_proto::ids::Offset;
use raftline_proto::shares::description::DescribedMember;
use raftline_proto::shares::{Code, Describe, Failure, Heartbeat, Partition, Spread, Subscription};
use raftline_services::shares::{GroupSizes, PartitionStatus};
use raftline_shard::image::TopicImage;
use std::sync::Arc;

/// Handles ShareGroupHeartbeat.
pub(crate) async fn heartbeat(
    listener: &ListenerState,
    call: &Call,
    request: ShareGroupHeartbeatRequest,
) -> ShareGroupHeartbeatResponse {
    let response = ShareGroupHeartbeatResponse::default();
    if request.group_id.is_empty() {
        return response
            .with_error_code(ErrorCode::InvalidRequest.code())
            .with_error_message(Some(text(
                "the group id is empty: set the consumer's group.id",
            )));
    }

    let topics = request.subscribed_topic_names;
    let may_describe =
        |name: &TopicName| listener.require(call, Operation::Describe, Resource::topic(name));
    if let Err((error, why)) = topics.iter().flatten().try_for_each(may_describe) {
        return response
            .with_error_code(error.code())
            .with_error_message(Some(text(why)));
    }

    let heartbeat = Heartbeat {
        member_id: request.member_id.to_string(),
        member_epoch: request.member_epoch,
        subscription: topics.map(|names| Subscription {
            topics: names.iter().map(|name| name.to_string()).collect(),
        }),
        rack: owned(request.rack_id.as_ref()).filter(|rack| !rack.is_empty()),
        client_id: call.context.client_id.to_string(),
        client_host: call.context.host(),
        session_timeout_ms: 0,
        spread: Some(Spread::default()),
    };

    let membership = match listener
        .broker
        .shares
        .heartbeat(&request.group_id, heartbeat)
        .await
    {
        Ok(membership) => membership,
        Err(failure) => {
            return response
                .with_error_code(code(&failure))
                .with_error_message(Some(text(failure.message)));
        }
    };

    let assignment = membership.assignment.map(|assignment| {
        let topics = assignment.topics.iter().filter(|topic| {
            listener
                .broker
                .admission
                .may_see_topic(&call.context, &topic.name)
        });
        let topics = topics.map(|topic| {
            assigned::TopicPartitions::default()
                .with_topic_id(metadata::uuid(topic.id()))
                .with_partitions(topic.indexes())
        });

        assigned::Assignment::default().with_topic_partitions(topics.collect())
    });

    response
        .with_member_id(Some(request.member_id))
        .with_member_epoch(membership.member_epoch)
        .with_heartbeat_interval_ms(
            membership
                .heartbeat_interval
                .as_millis()
                .try_into()
                .unwrap_or(i32::MAX),
        )
        .with_assignment(assignment)
}

/// Handles ShareGroupDescribe.
pub(crate) async fn describe(
    listener: &ListenerState,
    call: &Call,
    request: ShareGroupDescribeRequest,
) -> ShareGroupDescribeResponse {
    let slots = &listener.broker.lists;
    let sizes = &listener.broker.shares.sizes(request.group_ids.len()).await;
    let with_operations = request.include_authorized_operations;
    let items = distinct(request.group_ids, Clone::clone)
        .into_iter()
        .map(|group| {
            slots.item(
                group.clone(),
                describe_one(listener, call, sizes, group, with_operations),
            )
        });

    ShareGroupDescribeResponse::default().with_groups(call.push_all(slots, items).await)
}

async fn describe_one(
    listener: &ListenerState,
    call: &Call,
    sizes: &GroupSizes,
    group: GroupId,
    with_operations: bool,
) -> described::DescribedGroup {
    let mut response = described::DescribedGroup::default().with_group_id(group.clone());
    if let Err(code) = listener.require_group(call, Operation::Describe, &group) {
        return response.with_error_code(code);
    }

    if with_operations {
        response.authorized_operations = listener
            .broker
            .admission
            .allowed_operations(&call.context, Resource::group(&group));
    }

    let wanted = Describe { members_only: true };
    match listener
        .broker
        .shares
        .describe_sized(&group, sizes, wanted)
        .await
    {
        Ok(found) => response
            .with_group_state(text(state(found.members.len())))
            .with_group_epoch(found.epoch)
            .with_assignment_epoch(found.epoch)
            .with_assignor_name(text("simple"))
            .with_members(
                found
                    .members
                    .into_iter()
                    .map(|it| member(listener, call, it).with_member_epoch(found.epoch))
                    .collect(),
            ),
        Err(failure) => response
            .with_error_code(code(&failure))
            .with_error_message(Some(text(failure.message))),
    }
}

fn member(
    listener: &ListenerState,
    call: &Call,
    DescribedMember {
        id,
        member,
        assignment,
    }: DescribedMember,
) -> described::Member {
    let member = member.unwrap_or_default();
    let is_shown = |topic: &str| {
        listener
            .broker
            .admission
            .may_see_topic(&call.context, topic)
    };
    let topics = assignment
        .unwrap_or_default()
        .topics
        .into_iter()
        .filter(|topic| is_shown(&topic.name))
        .map(|topic| {
            described::TopicPartitions::default()
                .with_topic_id(metadata::uuid(topic.id()))
                .with_partitions(topic.indexes())
                .with_topic_name(TopicName(text(topic.name)))
        });

    described::Member::default()
        .with_member_id(text(id))
        .with_rack_id(member.rack.map(text))
        .with_client_id(text(member.client_id))
        .with_client_host(text(member.client_host))
        .with_subscribed_topic_names(
            member
                .topics
                .into_iter()
                .filter(|name| is_shown(name))
                .map(|name| TopicName(text(name)))
                .collect(),
        )
        .with_assignment(described::Assignment::default().with_topic_partitions(topics.collect()))
}

/// Returns the matching share groups that this broker coordinates, for ListGroups.
pub(crate) async fn list(
    listener: &ListenerState,
    call: &Call,
    filter: &ListGroups,
) -> Result<Vec<ListedGroup>, i16> {
    let is_among = |names: &[String], name: &str| {
        names.is_empty() || names.iter().any(|it| it.eq_ignore_ascii_case(name))
    };
    if !is_among(&filter.types, SHARE) {
        return Ok(Vec::new());
    }

    let found = listener
        .broker
        .shares
        .list_here()
        .await
        .map_err(|failure| code(&failure))?;
    let listed = found.into_iter().filter_map(|listing| {
        let state = state(listing.members as usize);
        (is_among(&filter.states, state)
            && listener
                .broker
                .admission
                .may_see_group(&call.context, &listing.group))
        .then(|| {
            let listed = ListedGroup::default()
                .with_group_id(GroupId(text(listing.group)))
                .with_protocol_type(text(SHARE));
            let listed = if call.version() >= 4 {
                listed.with_group_state(text(state))
            } else {
                listed
            };

            if call.version() >= 5 {
                listed.with_group_type(text(SHARE))
            } else {
                listed
            }
        })
    });

    Ok(listed.collect())
}

/// Handles DescribeShareGroupOffsets.
pub(crate) async fn describe_offsets(
    listener: &ListenerState,
    call: &Call,
    request: ShareOffsetsRequest,
) -> EncodedResponse {
    let slots = &listener.broker.lists;
    let sizes = &listener.broker.shares.sizes(request.groups.len()).await;
    let key = |group: &RequestedGroup| (group.group_id.clone(), group.topics.clone());
    let items = distinct(request.groups, key).into_iter().map(|group| {
        slots.item(group.group_id.clone(), async move {
            let answer = GroupOffsets {
                group_id: group.group_id.clone(),
                ..GroupOffsets::default()
            };
            let answer = match group_offsets(listener, call, sizes, group).await {
                Ok(topics) => GroupOffsets { topics, ..answer },
                Err(error) => GroupOffsets { error, ..answer },
            };

            call.meter.add(offsets_bytes(&answer)).await;
            answer
        })
    });
    let groups = slots.run(items).collect().await;

    let partitions = || {
        groups
            .iter()
            .flat_map(|group| &group.topics)
            .flat_map(|topic| &topic.partitions)
    };

    if groups.iter().any(|group| group.error.code != 0)
        || partitions().any(|partition| partition.error.code != 0)
    {
        listener.broker.admission.count_error(&call.context);
    }

    EncodedResponse::now(Ok(vec![offsets::encode(
        call.version(),
        call.correlation_id,
        call.throttle_ms(),
        &groups,
    )]))
}

/// Estimates the encoded size of a group's offsets.
fn offsets_bytes(group: &GroupOffsets) -> usize {
    let topic_bytes = |topic: &TopicOffsets| topic.name.len() + size_of_val(&*topic.partitions);
    group.group_id.len() + group.topics.iter().map(topic_bytes).sum::<usize>()
}

async fn group_offsets(
    listener: &ListenerState,
    call: &Call,
    sizes: &GroupSizes,
    group: RequestedGroup,
) -> Result<Vec<TopicOffsets>, ShareError> {
    let shares = &listener.broker.shares;
    let denied = |(code, why): KafkaError| ShareError::new(code, why);
    listener
        .require(call, Operation::Describe, Resource::group(&group.group_id))
        .map_err(denied)?;

    let statuses = match shares
        .describe_sized(&group.group_id, sizes, Describe::default())
        .await
    {
        Ok(description) => shares.statuses(&description).await,
        // As in Kafka, an unknown group has no offsets.
        Err(failure) if failure.code() == Code::GroupIdNotFound => Vec::new(),
        Err(failure) => {
            return Err(ShareError {
                code: code(&failure),
                ..share_error(failure)
            });
        }
    };

    let offset = |status: &PartitionStatus| PartitionOffset {
        index: status.partition.index,
        start_offset: Some(Offset(status.start_offset())),
        lag: status.backlog(),
        error: ShareError::default(),
    };
    let Some(topics) = group.topics else {
        let topics = statuses.chunk_by(|one, next| one.topic == next.topic);
        let shown = topics.filter(|topic| {
            listener
                .broker
                .admission
                .may_see_topic(&call.context, &topic[0].topic)
        });

        let topic = |all: &[PartitionStatus]| TopicOffsets {
            name: all[0].topic.clone(),
            id: metadata::uuid(all[0].partition.topic()),
            partitions: all.iter().map(offset).collect(),
        };
        return Ok(shown.map(topic).collect());
    };

    let topics = topics.into_iter().map(|(name, indexes)| {
        let error = listener
            .require(call, Operation::Describe, Resource::topic(&name))
            .err()
            .map(denied);
        let id = metadata::topic(listener, &name)
            .filter(|_| error.is_none())
            .map(|topic| metadata::uuid(topic.id));

        let partition = |index| {
            let found = statuses.binary_search_by(|status| {
                (&*status.topic, status.partition.index).cmp(&(&*name, index))
            });
            match (&error, found) {
                (None, Ok(at)) => offset(&statuses[at]),
                _ => PartitionOffset {
                    index,
                    error: error.clone().unwrap_or_default(),
                    ..PartitionOffset::default()
                },
            }
        };

        TopicOffsets {
            partitions: indexes.into_iter().map(partition).collect(),
            name: name.to_string(),
            id: id.unwrap_or_default(),
        }
    });

    Ok(topics.collect())
}

/// Handles AlterShareGroupOffsets.
pub(crate) async fn alter_offsets(
    listener: &ListenerState,
    call: &Call,
    request: AlterShareGroupOffsetsRequest,
) -> AlterShareGroupOffsetsResponse {
    let mut starts = Vec::new();
    let mut responses = Vec::new();
    for asked in request.topics {
        let topic = readable(listener, call, &asked.topic_name);
        let partitions = asked.partitions.iter().map(|partition| {
            let index = partition.partition_index;
            let (error, why) = outcome(topic.clone().and_then(|topic| {
                if !usize::try_from(index).is_ok_and(|index| index < topic.partitions.len()) {
                    return Err((
                        ErrorCode::UnknownTopicOrPartition,
                        "the topic has no such partition".into(),
                    ));
                }

                let offset = partition
                    .start_offset
                    .try_into()
                    .map_err(|_| errors::invalid("a start offset must not be negative"))?;
                starts.push((Partition::new(topic.id, index), offset));
                Ok(())
            }));

            altered::AlterShareGroupOffsetsResponsePartition::default()
                .with_partition_index(index)
                .with_error_code(error)
                .with_error_message(why)
        });

        let answer = altered::AlterShareGroupOffsetsResponseTopic::default()
            .with_partitions(partitions.collect());
        let result = answer.with_topic_name(asked.topic_name).with_topic_id(
            topic
                .map(|topic| metadata::uuid(topic.id))
                .unwrap_or_default(),
        );
        call.push(&mut responses, result).await;
    }

    let response = AlterShareGroupOffsetsResponse::default();
    let done = if starts.is_empty() {
        Ok(())
    } else {
        listener
            .broker
            .shares
            .reset(&request.group_id, &starts)
            .await
    };

    match done {
        Ok(()) => response.with_responses(responses),
        Err(failure) => response
            .with_error_code(code(&failure))
            .with_error_message(Some(text(failure.message))),
    }
}

/// Handles DeleteShareGroupOffsets.
pub(crate) async fn delete_offsets(
    listener: &ListenerState,
    call: &Call,
    request: DeleteShareGroupOffsetsRequest,
) -> DeleteShareGroupOffsetsResponse {
    let mut names = Vec::new();
    let mut responses = Vec::new();
    for asked in request.topics {
        let topic = readable(listener, call, &asked.topic_name);
        names.extend(topic.iter().map(|topic| topic.name.clone()));
        let id = topic
            .as_ref()
            .map(|topic| metadata::uuid(topic.id))
            .unwrap_or_default();

        let (error, why) = outcome(topic.map(drop));
        let answer = deleted::DeleteShareGroupOffsetsResponseTopic::default()
            .with_topic_name(asked.topic_name)
            .with_topic_id(id);
        call.push(
            &mut responses,
            answer.with_error_code(error).with_error_message(why),
        )
        .await;
    }

    let response = DeleteShareGroupOffsetsResponse::default();
    let done = if names.is_empty() {
        Ok(())
    } else {
        listener
            .broker
            .shares
            .delete_offsets(&request.group_id, &names)
            .await
    };

    match done {
        Ok(()) => response.with_responses(responses),
        Err(failure) => response
            .with_error_code(code(&failure))
            .with_error_message(Some(text(failure.message))),
    }
}

fn readable(
    listener: &ListenerState,
    call: &Call,
    name: &str,
) -> Result<Arc<TopicImage>, KafkaError> {
    listener.require(call, Operation::Read, Resource::topic(name))?;
    listener.broker.cluster.find(name).map_err(errors::no_topic)
}

/// Returns the code for a failure. Any broker can answer, so after a retriable failure the client should not search for
/// another coordinator.
pub(crate) fn code(failure: &Failure) -> i16 {
    if failure.is_retriable() {
        ErrorCode::CoordinatorLoadInProgress.code()
    } else {
        failure.kafka_code()
    }
}

/// Returns Kafka's name for the state of a group with this many members.
const fn state(members: usize) -> &'static str {
    if members == 0 { "Empty" } else { "Stable" }
}

/// The group type and the protocol type of share groups.
const SHARE: &str = "share";
