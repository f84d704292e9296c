//! Translates each consumer group request for the group coordinator, and its response for the client.

use super::listing::info;
use crate::errors;
use crate::limits::HEARTBEAT_HOLD_MAX;
use raftline_admin::api_errors::groups::{
    check_name, check_not_share_group, not_empty, other_protocol, refusal,
};
use raftline_admin::table::Call;
use raftline_coordinators::consumer_groups::record::Assignment;
use raftline_coordinators::consumer_groups::types::{
    Answer, ClassicDescription, ClassicMemberDescription, CommitOffset, ConsumerDescription,
    ConsumerHeartbeat, ConsumerMemberDescription, FetchedOffset, GroupError, GroupListing,
    GroupRequest, GroupResponse, GroupType, OffsetCommit, OffsetDelete, OffsetFetch,
    PartitionOutcome, TopicPartition,
};
use raftline_proto::api::{
    AdminReply, CommitOffsetsReply, CommitOffsetsRequest, CommittedOffset,
    ConsumerGroupHeartbeatReply, ConsumerGroupHeartbeatRequest, ConsumerGroupMember,
    DeleteConsumerGroupRequest, DeleteOffsetsReply, DeleteOffsetsRequest,
    DescribeConsumerGroupReply, DescribeConsumerGroupRequest, Error, ErrorCode, FetchOffsetsReply,
    FetchOffsetsRequest, HoldHeartbeatReply, HoldHeartbeatRequest, PartitionFailure,
    TopicPartitions,
};
use raftline_proto::cursor::Reader;
use raftline_proto::ids::NodeId;
use raftline_services::audit::{self, changes};
use raftline_services::broker::Broker;
use raftline_services::groups::CoordinatorAnswer;
use raftline_services::request::RequestContext;

/// Sends a request to its group's coordinator, on whichever broker that runs, and audits any change.
async fn ask(
    broker: &Broker,
    context: &RequestContext,
    request: GroupRequest,
) -> Result<CoordinatorAnswer, Error> {
    check_name(request.group().unwrap_or_default())?;
    let change = changes::of_group(&request);
    let outcome = |asked: &Result<CoordinatorAnswer, _>| {
        asked
            .as_ref()
            .map_or(changes::command_outcome(asked), |it| {
                changes::outcome(&it.answer)
            })
    };

    audit::recorded(
        || change,
        Box::pin(
            broker
                .group_router
                .ask_group_coordinator(request, context.deadline),
        ),
        outcome,
    )
    .await
    .map_err(errors::rejection)
}

pub(crate) async fn describe_consumer_group(
    Call {
        broker, context, ..
    }: Call<'_>,
    request: DescribeConsumerGroupRequest,
) -> Result<DescribeConsumerGroupReply, Error> {
    let shown = |mut reply: DescribeConsumerGroupReply| {
        for member in &mut reply.members {
            member
                .subscribed_topics
                .retain(|topic| broker.admission.may_see_topic(context, topic));
            for topics in [&mut member.assignment, &mut member.target] {
                topics.retain(|it| broker.admission.may_see_topic(context, &it.topic));
            }
        }
        reply
    };

    let group = request.group;
    let CoordinatorAnswer {
        answer,
        coordinator,
    } = ask(
        broker,
        context,
        GroupRequest::ConsumerDescribe {
            group: group.clone(),
        },
    )
    .await?;

    match answer {
        Ok(GroupResponse::ConsumerDescribed(found)) => {
            return Ok(shown(consumer(coordinator, group, found)));
        }
        Err(GroupError::GroupIdNotFound) => {}
        other => return Err(failed(&group, other)),
    }

    let CoordinatorAnswer {
        answer,
        coordinator,
    } = ask(
        broker,
        context,
        GroupRequest::Describe {
            group: group.clone(),
        },
    )
    .await?;

    match answer {
        Ok(GroupResponse::Described(found)) => Ok(shown(classic(coordinator, group, found))),
        other => Err(failed(&group, other)),
    }
}

fn consumer(
    coordinator: NodeId,
    group: String,
    found: ConsumerDescription,
) -> DescribeConsumerGroupReply {
    let listing = GroupListing {
        group,
        protocol_type: "consumer".to_owned(),
        state: found.state,
        group_type: GroupType::Consumer,
        members: u32::try_from(found.members.len()).unwrap_or(u32::MAX),
    };

    let member = |member: ConsumerMemberDescription| ConsumerGroupMember {
        member_id: member.member_id,
        instance_id: member.instance_id,
        client_id: member.client_id,
        client_host: member.client_host,
        member_epoch: member.member_epoch,
        subscribed_topics: member.subscribed_topics,
        subscribed_regex: member.subscribed_regex,
        assignment: encode_assignment(&member.assignment),
        target: encode_assignment(&member.target),
    };

    DescribeConsumerGroupReply {
        group: Some(info(listing, coordinator)),
        assignor: found.assignor,
        group_epoch: found.group_epoch,
        members: found.members.into_iter().map(member).collect(),
        error: None,
    }
}

fn classic(
    coordinator: NodeId,
    group: String,
    found: ClassicDescription,
) -> DescribeConsumerGroupReply {
    let member = |member: ClassicMemberDescription| ConsumerGroupMember {
        member_id: member.member_id,
        instance_id: member.instance_id,
        client_id: member.client_id,
        client_host: member.client_host,
        // Other kinds of groups, such as Kafka Connect's, use another assignment format or none.
        assignment: parse_classic_assignment(&member.assignment).unwrap_or_default(),
        ..ConsumerGroupMember::default()
    };
    let members: Vec<_> = found.members.into_iter().map(member).collect();
    let listing = GroupListing {
        group,
        protocol_type: found.protocol_type,
        state: found.state,
        group_type: GroupType::Classic,
        members: u32::try_from(members.len()).unwrap_or(u32::MAX),
    };

    DescribeConsumerGroupReply {
        group: Some(info(listing, coordinator)),
        assignor: found.protocol,
        group_epoch: 0,
        members,
        error: None,
    }
}

pub(crate) async fn consumer_group_heartbeat(
    broker: &Broker,
    context: &RequestContext,
    request: ConsumerGroupHeartbeatRequest,
    host: String,
) -> Result<ConsumerGroupHeartbeatReply, Error> {
    let group = request.group;
    if request.member_id.is_empty() {
        return Err(errors::error(
            ErrorCode::InvalidRequest,
            "the heartbeat has no member_id",
        ));
    }

    if request.rebalance_timeout_ms == 0 {
        let text = "the heartbeat's rebalance_timeout_ms is 0, but must be at least 1";
        return Err(errors::error(ErrorCode::InvalidRequest, text));
    }

    let joins = request.member_epoch == 0;
    if joins {
        check_not_share_group(broker, &group).await?;
    }

    let asked = ConsumerHeartbeat {
        group: group.clone(),
        member_id: request.member_id,
        member_epoch: request.member_epoch,
        instance_id: request.instance_id,
        rack_id: None,
        rebalance_timeout_ms: i32::try_from(request.rebalance_timeout_ms).unwrap_or(i32::MAX),
        subscribed_topics: Some(request.subscribed_topics),
        subscribed_regex: request.subscribed_regex,
        topic_filter: broker.admission.topic_filter(
            &context.principal,
            &context.groups,
            context.ip(),
        ),
        server_assignor: Some(request.assignor).filter(|assignor| !assignor.is_empty()),
        owned: Some(decode_assignment(&request.owned)?),
        client_id: request.client_id,
        client_host: host,
        fresh_id: rand::random(),
    };

    match ask(broker, context, GroupRequest::ConsumerHeartbeat(asked))
        .await?
        .answer
    {
        Ok(GroupResponse::ConsumerHeartbeat(answer)) => Ok(ConsumerGroupHeartbeatReply {
            member_epoch: answer.member_epoch,
            heartbeat_interval_ms: unsigned(answer.heartbeat_interval_ms),
            session_timeout_ms: unsigned(answer.session_timeout_ms),
            // A regex subscription may match topics that the client is not allowed to see.
            assignment: encode_assignment(&answer.assignment.unwrap_or_default())
                .into_iter()
                .filter(|it| broker.admission.may_see_topic(context, &it.topic))
                .collect(),
            error: None,
        }),
        Err(GroupError::GroupIdNotFound) if joins => Err(other_protocol(&group)),
        Err(GroupError::GroupIdNotFound) => Err(refusal(&group, &GroupError::UnknownMemberId)),
        other => Err(failed(&group, other)),
    }
}

pub(crate) async fn hold_heartbeat(
    Call {
        broker, context, ..
    }: Call<'_>,
    request: HoldHeartbeatRequest,
) -> Result<HoldHeartbeatReply, Error> {
    let HoldHeartbeatRequest {
        group,
        member_id,
        member_epoch,
    } = request;
    let held = ask(
        broker,
        context,
        GroupRequest::HoldHeartbeat {
            group: group.clone(),
            member_id,
            member_epoch,
        },
    );

    let held = broker
        .stop
        .run_until_cancelled(tokio::time::timeout(HEARTBEAT_HOLD_MAX, held))
        .await;
    let Ok(held) = held.ok_or_else(errors::stopping)? else {
        return Ok(HoldHeartbeatReply::default());
    };

    match held?.answer {
        Ok(GroupResponse::Done) => Ok(HoldHeartbeatReply {
            has_news: true,
            error: None,
        }),
        other => Err(failed(&group, other)),
    }
}

pub(crate) async fn commit_offsets(
    Call {
        broker, context, ..
    }: Call<'_>,
    request: CommitOffsetsRequest,
) -> Result<CommitOffsetsReply, Error> {
    let submit = |commit| async {
        let asked = ask(broker, context, GroupRequest::OffsetCommit(commit)).await?;
        Ok(match asked.answer {
            // Only a member's commit needs an existing group. The member must join again.
            Err(GroupError::GroupIdNotFound) => Err(GroupError::UnknownMemberId),
            answer => answer,
        })
    };
    commit_with(broker, context, request, submit).await
}

/// Validates a commit, passes it to the group's coordinator through `submit`, and converts the answer.
pub(crate) async fn commit_with<F: Future<Output = Result<Answer, Error>>>(
    broker: &Broker,
    context: &RequestContext,
    request: CommitOffsetsRequest,
    submit: impl FnOnce(OffsetCommit) -> F,
) -> Result<CommitOffsetsReply, Error> {
    let group = request.group;
    check_name(&group)?;
    let from_outside = request.member_id.is_empty();
    if from_outside {
        check_not_share_group(broker, &group).await?;
    }

    let mut offsets = Vec::with_capacity(request.offsets.len());
    let (stale, current): (Vec<_>, Vec<_>) = request
        .offsets
        .into_iter()
        .partition(|asked| is_of_earlier_topic(broker, context, asked));
    let stale = stale.into_iter().map(|CommittedOffset { topic, partition, .. }| {
        let text = format!(
            "the offset was not committed, because topic `{topic}` was deleted and recreated since the offset \
             was read. Read from the new topic, then commit again"
        );
        PartitionFailure {
            topic,
            partition,
            error: Some(errors::error(ErrorCode::UnknownTopicOrPartition, text)),
        }
    });

    for asked in current {
        let offset = asked
            .offset
            .and_then(|offset| i64::try_from(offset).ok())
            .ok_or_else(|| {
                let text = format!(
                    "the offset to commit for topic `{}` is missing",
                    errors::display_name(&asked.topic)
                );
                errors::error(ErrorCode::InvalidRequest, text)
            })?;

        offsets.push(CommitOffset {
            topic_partition: to_topic_partition(asked.topic, asked.partition)?,
            offset,
            leader_epoch: UNKNOWN_EPOCH,
            metadata: asked.metadata,
        });
    }

    let commit = OffsetCommit {
        retention_ms: None,
        group: group.clone(),
        member_id: request.member_id,
        instance_id: None,
        generation: if from_outside {
            NOT_A_MEMBER
        } else {
            request.member_epoch
        },
        offsets,
    };

    match submit(commit).await? {
        Ok(GroupResponse::Partitions(outcomes)) => Ok(CommitOffsetsReply {
            failures: stale.chain(failures(&group, outcomes)).collect(),
            error: None,
        }),
        Err(GroupError::UnknownMemberId) if from_outside => Err(not_empty(&group)),
        other => Err(failed(&group, other)),
    }
}

fn is_of_earlier_topic(broker: &Broker, context: &RequestContext, asked: &CommittedOffset) -> bool {
    let image = broker.view.image();
    let now = image
        .topics
        .named(&asked.topic)
        .and_then(|topic| topic.partitions.get(asked.partition as usize));
    now.is_some_and(|now| (1..now.group.0).contains(&asked.raft_group))
        && broker.admission.may_see_topic(context, &asked.topic)
}

pub(crate) async fn fetch_offsets(
    Call {
        broker, context, ..
    }: Call<'_>,
    request: FetchOffsetsRequest,
) -> Result<FetchOffsetsReply, Error> {
    let group = request.group;
    let partitions = if request.partitions.is_empty() {
        None
    } else {
        Some(flatten_partitions(request.partitions)?)
    };
    let fetch = OffsetFetch {
        group: group.clone(),
        member_id: None,
        member_epoch: NOT_A_MEMBER,
        partitions,
        require_stable: request.require_stable,
    };

    match ask(broker, context, GroupRequest::OffsetFetch(fetch))
        .await?
        .answer
    {
        Ok(GroupResponse::Offsets(mut offsets)) => {
            offsets.retain(|found| {
                broker
                    .admission
                    .may_see_topic(context, &found.topic_partition.topic)
            });

            if let Some(unstable) = offsets.iter().find(|found| found.is_unstable) {
                return Err(unstable_offset(&group, &unstable.topic_partition));
            }

            let offset = |found: FetchedOffset| CommittedOffset {
                partition: unsigned(found.topic_partition.partition),
                topic: found.topic_partition.topic,
                offset: u64::try_from(found.offset).ok(),
                metadata: found.metadata,
                raft_group: 0,
            };

            Ok(FetchOffsetsReply {
                offsets: offsets.into_iter().map(offset).collect(),
                error: None,
            })
        }
        other => Err(failed(&group, other)),
    }
}

fn unstable_offset(group: &str, TopicPartition { topic, partition }: &TopicPartition) -> Error {
    let group = errors::display_name(group);
    let topic = errors::display_name(topic);
    let text = format!(
        "an open transaction may still change the offset of group `{group}` in {topic}/{partition}: try again \
         after that transaction has ended or timed out"
    );
    errors::error(ErrorCode::Busy, text)
}

pub(crate) async fn delete_offsets(
    Call {
        broker, context, ..
    }: Call<'_>,
    request: DeleteOffsetsRequest,
) -> Result<DeleteOffsetsReply, Error> {
    let group = request.group;
    let delete = OffsetDelete {
        group: group.clone(),
        partitions: flatten_partitions(request.partitions)?,
    };

    match ask(broker, context, GroupRequest::OffsetDelete(delete))
        .await?
        .answer
    {
        Ok(GroupResponse::Partitions(outcomes)) => Ok(DeleteOffsetsReply {
            failures: failures(&group, outcomes),
            error: None,
        }),
        other => Err(failed(&group, other)),
    }
}

pub(crate) async fn delete_consumer_group(
    Call {
        broker, context, ..
    }: Call<'_>,
    request: DeleteConsumerGroupRequest,
) -> Result<AdminReply, Error> {
    let group = request.group;
    match ask(
        broker,
        context,
        GroupRequest::DeleteGroup {
            group: group.clone(),
        },
    )
    .await?
    .answer
    {
        Ok(GroupResponse::Done) => Ok(AdminReply { error: None }),
        other => Err(failed(&group, other)),
    }
}

/// Converts a coordinator error, or a response of an unexpected type, into a gRPC error.
fn failed(group: &str, answer: Result<GroupResponse, GroupError>) -> Error {
    match answer {
        Ok(other) => errors::unexpected(&other),
        Err(error) => refusal(group, &error),
    }
}

fn failures(group: &str, outcomes: Vec<PartitionOutcome>) -> Vec<PartitionFailure> {
    let failed = outcomes.into_iter().filter_map(|outcome| {
        let error = outcome.error?;
        Some(PartitionFailure {
            partition: unsigned(outcome.topic_partition.partition),
            topic: outcome.topic_partition.topic,
            error: Some(refusal(group, &error)),
        })
    });
    failed.collect()
}

fn flatten_partitions(topics: Vec<TopicPartitions>) -> Result<Vec<TopicPartition>, Error> {
    let mut each = Vec::new();
    for topic in topics {
        for partition in topic.partitions {
            each.push(to_topic_partition(topic.topic.clone(), partition)?);
        }
    }
    Ok(each)
}

fn to_topic_partition(topic: String, partition: u32) -> Result<TopicPartition, Error> {
    match i32::try_from(partition) {
        Ok(partition) => Ok(TopicPartition { topic, partition }),
        Err(_) => {
            let text = format!(
                "topic `{}` has no partition {partition}",
                errors::display_name(&topic)
            );
            Err(errors::error(ErrorCode::InvalidRequest, text))
        }
    }
}

fn decode_assignment(topics: &[TopicPartitions]) -> Result<Assignment, Error> {
    let mut assignment = Assignment::new();
    for topic in topics {
        for partition in &topic.partitions {
            let place = to_topic_partition(topic.topic.clone(), *partition)?;
            assignment
                .entry(place.topic)
                .or_default()
                .insert(place.partition);
        }
    }

    Ok(assignment)
}

fn encode_assignment(assignment: &Assignment) -> Vec<TopicPartitions> {
    let topics = assignment
        .iter()
        .map(|(topic, partitions)| TopicPartitions {
            topic: topic.clone(),
            partitions: partitions
                .iter()
                .map(|partition| unsigned(*partition))
                .collect(),
        });
    topics.collect()
}

/// Parses Kafka's `ConsumerProtocolAssignment` (big-endian): an `i16` version, then an array of topics, each with an
/// array of `i32` partitions. Returns `None` if the bytes are malformed.
fn parse_classic_assignment(bytes: &[u8]) -> Option<Vec<TopicPartitions>> {
    let mut reader = Reader::new(bytes);
    let version = i16::from_be_bytes(reader.array().ok()?);
    let count = i32::from_be_bytes(reader.array().ok()?);
    if version < 0 || count < 0 {
        return None;
    }

    let mut topics = Vec::new();
    // The loop stops at the first missing item, so an inflated count is harmless.
    for _ in 0..count {
        let size = usize::try_from(i16::from_be_bytes(reader.array().ok()?)).ok()?;
        let topic = std::str::from_utf8(reader.bytes(size).ok()?)
            .ok()?
            .to_owned();
        let mut partitions = Vec::new();
        for _ in 0..i32::from_be_bytes(reader.array().ok()?) {
            partitions.push(u32::try_from(i32::from_be_bytes(reader.array().ok()?)).ok()?);
        }
        topics.push(TopicPartitions { topic, partitions });
    }

    Some(topics)
}

/// Converts a value that Kafka's protocol declares as signed but that is never negative, such as a partition or a
/// duration.
fn unsigned(signed: i32) -> u32 {
    u32::try_from(signed).unwrap_or(0)
}

const NOT_A_MEMBER: i32 = -1;
const UNKNOWN_EPOCH: i32 = -1;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classic_assignment_is_parsed_and_malformed_bytes_are_rejected() {
        let bytes = [
            0, 1, 0, 0, 0, 1, 0, 1, b't', 0, 0, 0, 2, 0, 0, 0, 3, 0, 0, 0, 5, 255, 255, 255, 255,
        ];
        let expected = vec![TopicPartitions {
            topic: "t".to_owned(),
            partitions: vec![3, 5],
        }];
        assert_eq!(parse_classic_assignment(&bytes), Some(expected));

        for cut in 0..21 {
            assert_eq!(parse_classic_assignment(&bytes[..cut]), None, "cut {cut}");
        }
        assert_eq!(parse_classic_assignment(&[0, 0, 127, 255, 255, 255]), None);
        assert_eq!(parse_classic_assignment(&[255, 255, 0, 0, 0, 0]), None);
    }
}
