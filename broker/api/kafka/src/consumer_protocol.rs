//! Consumer groups of the KIP-848 protocol, in which the coordinator computes the assignment. The wire format
//! identifies topics by id, and the coordinator by name.

use super::call::Call;
use super::groups::{owned, unexpected};
use super::listener::{ListenerState, text};
use super::metadata;
use super::request_lists::distinct;
use raftline_coordinators::consumer_groups::record::Assignment;
use raftline_coordinators::consumer_groups::types::{
    ConsumerDescription, ConsumerHeartbeat, ConsumerHeartbeatAnswer, GroupError, GroupRequest,
    GroupResponse,
};
use raftline_kafka::error::ErrorCode;
use raftline_kafka::kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse, GroupId, TopicName,
    consumer_group_describe_response as described, consumer_group_heartbeat_request as asked,
    consumer_group_heartbeat_response as told,
};
use raftline_proto::access::{Operation, Resource};
use raftline_proto::ids::TopicId;
use raftline_services::groups::GroupReader;

/// Handles ConsumerGroupHeartbeat. Responds once any resulting change to the group is committed.
pub(crate) async fn heartbeat(
    listener: &ListenerState,
    call: &Call,
    request: ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    let group = request.group_id.to_string();
    let response = ConsumerGroupHeartbeatResponse::default();
    if let Err((error, why)) = request
        .subscribed_topic_names
        .iter()
        .flatten()
        .try_for_each(|name| listener.require(call, Operation::Describe, Resource::topic(name)))
    {
        return response
            .with_error_code(error.code())
            .with_error_message(Some(text(why)));
    }

    if call.version() >= OWN_MEMBER_IDS_FROM && request.member_id.is_empty() {
        let why = "the client sent no member id. This is a bug in the client library: upgrade it";
        return response
            .with_error_code(ErrorCode::InvalidRequest.code())
            .with_error_message(Some(text(why)));
    }

    if request.member_epoch == 0 && listener.broker.shares.exists(&group).await {
        let why = "the group is a share group, not a consumer group: choose another id";
        return response
            .with_error_code(GroupError::GroupIdNotFound.code())
            .with_error_message(Some(text(why)));
    }

    let names = |names: Vec<TopicName>| names.iter().map(|name| name.to_string()).collect();
    let asked = ConsumerHeartbeat {
        group: group.clone(),
        member_id: request.member_id.to_string(),
        member_epoch: request.member_epoch,
        instance_id: owned(request.instance_id.as_ref()),
        rack_id: owned(request.rack_id.as_ref()),
        rebalance_timeout_ms: request.rebalance_timeout_ms,
        subscribed_topics: request.subscribed_topic_names.map(names),
        subscribed_regex: owned(request.subscribed_topic_regex.as_ref()),
        topic_filter: listener.broker.admission.topic_filter(
            &call.context.principal,
            &call.context.groups,
            call.context.ip(),
        ),
        server_assignor: owned(request.server_assignor.as_ref()),
        owned: request
            .topic_partitions
            .map(|topics| by_name(listener, topics)),
        client_id: call.context.client_id.to_string(),
        client_host: call.context.host(),
        fresh_id: rand::random(),
    };

    match listener
        .groups
        .ask(GroupRequest::ConsumerHeartbeat(asked))
        .await
    {
        Ok(GroupResponse::ConsumerHeartbeat(answer)) => accepted(listener, call, response, answer),
        Ok(other) => response.with_error_code(unexpected(&other)),
        Err(error) => response
            .with_error_code(error.code())
            .with_error_message(Some(text(error.message()))),
    }
}

fn accepted(
    listener: &ListenerState,
    call: &Call,
    response: ConsumerGroupHeartbeatResponse,
    answer: ConsumerHeartbeatAnswer,
) -> ConsumerGroupHeartbeatResponse {
    let assignment = answer.assignment.map(|mut assignment| {
        // The client may have lost its permission to describe a topic since the assignment.
        assignment.retain(|topic, _| {
            listener
                .broker
                .admission
                .may_see_topic(&call.context, topic)
        });

        let topics = by_id(listener, &assignment).map(|(_, id, partitions)| {
            told::TopicPartitions::default()
                .with_topic_id(metadata::uuid(id))
                .with_partitions(partitions)
        });
        told::Assignment::default().with_topic_partitions(topics.collect())
    });

    response
        .with_member_id(Some(text(answer.member_id)))
        .with_member_epoch(answer.member_epoch)
        .with_heartbeat_interval_ms(answer.heartbeat_interval_ms)
        .with_assignment(assignment)
}

/// Converts a member's owned partitions from topic ids to names. Deleted topics are dropped.
fn by_name(listener: &ListenerState, topics: Vec<asked::TopicPartitions>) -> Assignment {
    let image = listener.broker.view.image();
    let mut assignment = Assignment::new();
    for topic in topics
        .into_iter()
        .filter(|topic| !topic.partitions.is_empty())
    {
        if let Some(known) = image.topics.get(TopicId(topic.topic_id.as_u128())) {
            assignment
                .entry(known.name.clone())
                .or_default()
                .extend(topic.partitions);
        }
    }

    assignment
}

/// Adds topic ids to an assignment. Topics that this broker does not know are omitted.
fn by_id(
    listener: &ListenerState,
    assignment: &Assignment,
) -> impl Iterator<Item = (String, TopicId, Vec<i32>)> {
    let image = listener.broker.view.image();
    assignment.iter().filter_map(move |(name, partitions)| {
        let id = image.topics.named(name)?.id;
        Some((name.clone(), id, partitions.iter().copied().collect()))
    })
}

/// Handles ConsumerGroupDescribe.
pub(crate) async fn describe(
    listener: &ListenerState,
    call: &Call,
    request: ConsumerGroupDescribeRequest,
) -> ConsumerGroupDescribeResponse {
    let names = request.group_ids.iter().map(|group| group.as_str());
    let reader = &listener.groups.reader(names).await;

    let slots = &listener.broker.lists;
    let with_operations = request.include_authorized_operations;
    let items = distinct(request.group_ids, Clone::clone)
        .into_iter()
        .map(|group| {
            slots.item(
                group.clone(),
                describe_one(listener, call, reader, group, with_operations),
            )
        });

    ConsumerGroupDescribeResponse::default().with_groups(call.push_descriptions(slots, items).await)
}

async fn describe_one(
    listener: &ListenerState,
    call: &Call,
    reader: &GroupReader<'_>,
    group: GroupId,
    with_operations: bool,
) -> described::DescribedGroup {
    let admission = &listener.broker.admission;
    let mut response = described::DescribedGroup::default().with_group_id(group.clone());
    if let Err(code) = listener.require_group(call, Operation::Describe, &group) {
        return response.with_error_code(code);
    }

    if with_operations {
        response.authorized_operations =
            admission.allowed_operations(&call.context, Resource::group(&group));
    }

    let asked = GroupRequest::ConsumerDescribe {
        group: group.to_string(),
    };
    match reader.ask(asked).await {
        Ok(GroupResponse::ConsumerDescribed(mut found)) => {
            let is_shown = |topic: &String| admission.may_see_topic(&call.context, topic);
            for member in &mut found.members {
                member.subscribed_topics.retain(is_shown);
                member.assignment.retain(|topic, _| is_shown(topic));
                member.target.retain(|topic, _| is_shown(topic));
            }

            described_group(listener, call.version(), response, found)
        }
        Ok(other) => response.with_error_code(unexpected(&other)),
        Err(error) => response
            .with_error_code(error.code())
            .with_error_message(Some(text(error.message()))),
    }
}

fn described_group(
    listener: &ListenerState,
    version: i16,
    response: described::DescribedGroup,
    found: ConsumerDescription,
) -> described::DescribedGroup {
    let assignment = |assignment: &Assignment| {
        let topics = by_id(listener, assignment).map(|(name, id, partitions)| {
            described::TopicPartitions::default()
                .with_topic_id(metadata::uuid(id))
                .with_topic_name(TopicName(text(name)))
                .with_partitions(partitions)
        });
        described::Assignment::default().with_topic_partitions(topics.collect())
    };

    let members = found.members.into_iter().map(|member| {
        let topics = member
            .subscribed_topics
            .into_iter()
            .map(|name| TopicName(text(name)));
        let described = described::Member::default()
            .with_instance_id(member.instance_id.map(text))
            .with_rack_id(member.rack_id.map(text))
            .with_member_epoch(member.member_epoch)
            .with_client_id(text(member.client_id))
            .with_client_host(text(member.client_host))
            .with_subscribed_topic_names(topics.collect())
            .with_subscribed_topic_regex(Some(text(member.subscribed_regex.unwrap_or_default())))
            .with_assignment(assignment(&member.assignment))
            .with_target_assignment(assignment(&member.target))
            .with_member_id(text(member.member_id));

        // Version 1 adds the protocol that each member uses.
        let member_type = if member.is_classic {
            CLASSIC_MEMBER
        } else {
            CONSUMER_MEMBER
        };

        if version >= 1 {
            described.with_member_type(member_type)
        } else {
            described
        }
    });

    response
        .with_group_state(text(found.state))
        .with_group_epoch(found.group_epoch)
        .with_assignment_epoch(found.assignment_epoch)
        .with_assignor_name(text(found.assignor))
        .with_members(members.collect())
}

/// The first version of ConsumerGroupHeartbeat whose clients choose their member ids (KIP-1082).
const OWN_MEMBER_IDS_FROM: i16 = 1;

const CONSUMER_MEMBER: i8 = 1;
const CLASSIC_MEMBER: i8 = 0;
