//! Consumer groups: finding the coordinator, the classic membership protocol, and listing, describing and deleting
//! groups.

use super::call::Call;
use super::errors::OK;
use super::listener::{ListenerState, text};
use super::metadata;
use super::request_lists::distinct;
use super::{share_groups, transactions};
use bytes::Bytes;
use raftline_coordinators::consumer_groups::types::{
    ClassicDescription, ClassicMemberDescription, GroupError, GroupProtocol, GroupRequest,
    GroupResponse, GroupType, Heartbeat, JoinGroup, Joined, LeaveGroup, LeavingMember, ListGroups,
    MemberIdRule, SyncGroup,
};
use raftline_kafka::error::ErrorCode;
use raftline_kafka::kafka_protocol::messages::describe_groups_response::{
    DescribedGroup, DescribedGroupMember,
};
use raftline_kafka::kafka_protocol::messages::find_coordinator_response::Coordinator;
use raftline_kafka::kafka_protocol::messages::join_group_response::JoinGroupResponseMember;
use raftline_kafka::kafka_protocol::messages::leave_group_response::MemberResponse;
use raftline_kafka::kafka_protocol::messages::list_groups_response::ListedGroup;
use raftline_kafka::kafka_protocol::messages::{
    BrokerId, DeleteGroupsRequest, DeleteGroupsResponse, DescribeGroupsRequest,
    DescribeGroupsResponse, FindCoordinatorRequest, FindCoordinatorResponse, GroupId,
    HeartbeatRequest, HeartbeatResponse, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest,
    LeaveGroupResponse, ListGroupsRequest, ListGroupsResponse, SyncGroupRequest, SyncGroupResponse,
    delete_groups_response::DeletableGroupResult,
};
use raftline_kafka::kafka_protocol::protocol::StrBytes;
use raftline_kafka::leader::NodeEndpoint;
use raftline_proto::access::{Operation, Resource};
use raftline_services::audit::{self, changes};
use raftline_services::groups::GroupReader;
use raftline_services::limits::GROUP_FILTERS_MAX;
use raftline_shard::controller::internal_topics;

/// Handles FindCoordinator. The first request creates the internal topic.
pub(crate) async fn find(
    listener: &ListenerState,
    call: &Call,
    request: FindCoordinatorRequest,
) -> FindCoordinatorResponse {
    let version = call.version();
    let keys = if version >= BATCHED_FROM {
        request.coordinator_keys
    } else {
        vec![request.key]
    };

    let mut coordinators = Vec::with_capacity(keys.len());
    for key in keys {
        let found = match request.key_type {
            GROUPS => group_coordinator(listener, call, &key).await,
            TRANSACTIONS => transactions::coordinator(listener, call, &key).await,
            _ => Err((
                ErrorCode::InvalidRequest,
                "FindCoordinator supports only the key types GROUP and TRANSACTION".to_owned(),
            )),
        };
        call.meter.add(key.len()).await;
        coordinators.push((key, found));
    }

    if version >= BATCHED_FROM {
        let all = coordinators.into_iter().map(|(key, found)| match found {
            Ok(endpoint) => Coordinator::default()
                .with_key(key)
                .with_node_id(BrokerId(endpoint.id))
                .with_host(endpoint.host)
                .with_port(endpoint.port),
            Err((error, why)) => Coordinator::default()
                .with_key(key)
                .with_node_id(BrokerId(-1))
                .with_port(-1)
                .with_error_code(error.code())
                .with_error_message(Some(text(why))),
        });

        return FindCoordinatorResponse::default().with_coordinators(all.collect());
    }

    match coordinators.pop().map(|(_, found)| found) {
        Some(Ok(endpoint)) => FindCoordinatorResponse::default()
            .with_node_id(BrokerId(endpoint.id))
            .with_host(endpoint.host)
            .with_port(endpoint.port),
        Some(Err((error, why))) => FindCoordinatorResponse::default()
            .with_error_code(error.code())
            .with_error_message(Some(text(why)))
            .with_node_id(BrokerId(-1))
            .with_port(-1),
        None => {
            FindCoordinatorResponse::default().with_error_code(ErrorCode::InvalidRequest.code())
        }
    }
}

async fn group_coordinator(
    listener: &ListenerState,
    call: &Call,
    group: &str,
) -> Result<NodeEndpoint, (ErrorCode, String)> {
    listener.require(call, Operation::Describe, Resource::group(group))?;

    if listener.groups.partition_of(group).is_none()
        && let Err(refused) = listener
            .broker
            .cluster
            .create_internal_topic(&internal_topics::GROUPS)
            .await
    {
        return Err((ErrorCode::CoordinatorNotAvailable, refused.text));
    }

    let unavailable = || {
        (
            ErrorCode::CoordinatorNotAvailable,
            "the group has no coordinator at the moment: try again".to_owned(),
        )
    };
    let partition = listener
        .groups
        .partition_of(group)
        .ok_or_else(unavailable)?;
    let leader = metadata::leader(listener, &partition).id;

    metadata::endpoints(listener)
        .find(|endpoint| endpoint.id == leader)
        .ok_or_else(unavailable)
}

/// Handles JoinGroup. Responds once all members of the generation have joined.
pub(crate) async fn join(
    listener: &ListenerState,
    call: &Call,
    request: JoinGroupRequest,
) -> JoinGroupResponse {
    let version = call.version();
    let group = request.group_id.to_string();
    let member_id = request.member_id.clone();
    let protocols = request.protocols.iter().map(|protocol| GroupProtocol {
        name: protocol.name.to_string(),
        metadata: protocol.metadata.to_vec(),
    });

    let rebalance_timeout_ms = match version {
        0 => request.session_timeout_ms,
        _ => request.rebalance_timeout_ms,
    };
    let asked = JoinGroup {
        group: group.clone(),
        member_id: request.member_id.to_string(),
        instance_id: owned(request.group_instance_id.as_ref()),
        client_id: call.context.client_id.to_string(),
        client_host: call.context.host(),
        session_timeout_ms: request.session_timeout_ms,
        rebalance_timeout_ms,
        protocol_type: request.protocol_type.to_string(),
        protocols: protocols.collect(),
        member_id_rule: if version >= 4 {
            MemberIdRule::Required
        } else {
            MemberIdRule::NotRequired
        },
        can_skip_assignment: version >= 9,
        fresh_id: rand::random(),
    };

    let answer = match asked.member_id.is_empty() && listener.broker.shares.exists(&group).await {
        true => Err(GroupError::InconsistentGroupProtocol),
        false => listener.groups.ask(GroupRequest::Join(asked)).await,
    };
    let no_protocol = if version >= 7 {
        None
    } else {
        Some(StrBytes::new())
    };
    let response = JoinGroupResponse::default()
        .with_generation_id(-1)
        .with_protocol_name(no_protocol);

    match answer {
        Ok(GroupResponse::Joined(joined)) => has_joined(response, version, joined),
        Ok(other) => response
            .with_error_code(unexpected(&other))
            .with_member_id(member_id),
        Err(GroupError::MemberIdRequired { member_id }) => response
            .with_error_code(ErrorCode::MemberIdRequired.code())
            .with_member_id(text(member_id)),
        Err(error) => response
            .with_error_code(error.code())
            .with_member_id(member_id),
    }
}

fn has_joined(response: JoinGroupResponse, version: i16, joined: Joined) -> JoinGroupResponse {
    let members = joined.members.into_iter().map(|member| {
        JoinGroupResponseMember::default()
            .with_member_id(text(member.member_id))
            .with_group_instance_id(member.instance_id.filter(|_| version >= 5).map(text))
            .with_metadata(Bytes::from(member.metadata))
    });

    let protocol = Some(joined.protocol).filter(|name| version < 7 || !name.is_empty());

    response
        .with_error_code(OK)
        .with_generation_id(joined.generation)
        .with_protocol_type((version >= 7).then(|| text(joined.protocol_type)))
        .with_protocol_name(protocol.map(text))
        .with_leader(text(joined.leader))
        .with_skip_assignment(joined.skip_assignment)
        .with_member_id(text(joined.member_id))
        .with_members(members.collect())
}

/// Handles SyncGroup. Responds once the group leader's assignment is committed.
pub(crate) async fn sync(
    listener: &ListenerState,
    call: &Call,
    request: SyncGroupRequest,
) -> SyncGroupResponse {
    let version = call.version();
    if version >= 5 && (request.protocol_type.is_none() || request.protocol_name.is_none()) {
        return SyncGroupResponse::default()
            .with_error_code(GroupError::InconsistentGroupProtocol.code());
    }

    let group = request.group_id.to_string();
    let assignments = request.assignments.into_iter();
    let asked = SyncGroup {
        group: group.clone(),
        member_id: request.member_id.to_string(),
        instance_id: owned(request.group_instance_id.as_ref()),
        generation: request.generation_id,
        protocol_type: owned(request.protocol_type.as_ref()),
        protocol: owned(request.protocol_name.as_ref()),
        assignments: assignments
            .map(|one| (one.member_id.to_string(), one.assignment.to_vec()))
            .collect(),
    };

    let response = SyncGroupResponse::default();
    match listener.groups.ask(GroupRequest::Sync(asked)).await {
        Ok(GroupResponse::Synced(synced)) => response
            .with_protocol_type((version >= 5).then(|| text(synced.protocol_type)))
            .with_protocol_name((version >= 5).then(|| text(synced.protocol)))
            .with_assignment(Bytes::from(synced.assignment)),
        Ok(other) => response.with_error_code(unexpected(&other)),
        Err(error) => response.with_error_code(error.code()),
    }
}

/// Handles Heartbeat.
pub(crate) async fn heartbeat(
    listener: &ListenerState,
    _: &Call,
    request: HeartbeatRequest,
) -> HeartbeatResponse {
    let group = request.group_id.to_string();
    let asked = Heartbeat {
        group: group.clone(),
        member_id: request.member_id.to_string(),
        instance_id: owned(request.group_instance_id.as_ref()),
        generation: request.generation_id,
    };
    let answer = listener.groups.ask(GroupRequest::Heartbeat(asked)).await;
    HeartbeatResponse::default().with_error_code(done(answer))
}

/// Handles LeaveGroup.
pub(crate) async fn leave(
    listener: &ListenerState,
    call: &Call,
    request: LeaveGroupRequest,
) -> LeaveGroupResponse {
    let version = call.version();
    let group = request.group_id.to_string();
    let members = if version >= BATCHED_LEAVE_FROM {
        let members = request.members.into_iter().map(|member| LeavingMember {
            member_id: member.member_id.to_string(),
            instance_id: owned(member.group_instance_id.as_ref()),
        });
        members.collect()
    } else {
        vec![LeavingMember {
            member_id: request.member_id.to_string(),
            instance_id: None,
        }]
    };

    let asked = LeaveGroup {
        group: group.clone(),
        members,
    };
    let response = LeaveGroupResponse::default();

    match listener.groups.ask(GroupRequest::Leave(asked)).await {
        Ok(GroupResponse::Left(left)) if version >= BATCHED_LEAVE_FROM => {
            let members = left.into_iter().map(|member| {
                MemberResponse::default()
                    .with_member_id(text(member.member_id))
                    .with_group_instance_id(member.instance_id.map(text))
                    .with_error_code(member.error.map_or(OK, |error| error.code()))
            });
            response.with_members(members.collect())
        }
        Ok(GroupResponse::Left(left)) => {
            let error = left.first().and_then(|member| member.error.as_ref());
            response.with_error_code(error.map_or(OK, GroupError::code))
        }
        Ok(other) => response.with_error_code(unexpected(&other)),
        Err(error) => response.with_error_code(error.code()),
    }
}

/// Handles DescribeGroups.
pub(crate) async fn describe(
    listener: &ListenerState,
    call: &Call,
    request: DescribeGroupsRequest,
) -> DescribeGroupsResponse {
    let names = request.groups.iter().map(|group| group.as_str());
    let reader = &listener.groups.reader(names).await;

    let slots = &listener.broker.lists;
    let with_operations = request.include_authorized_operations;
    let items = distinct(request.groups, Clone::clone)
        .into_iter()
        .map(|group| {
            slots.item(
                group.clone(),
                describe_one(listener, call, reader, group, with_operations),
            )
        });

    DescribeGroupsResponse::default().with_groups(call.push_descriptions(slots, items).await)
}

async fn describe_one(
    listener: &ListenerState,
    call: &Call,
    reader: &GroupReader<'_>,
    group: GroupId,
    with_operations: bool,
) -> DescribedGroup {
    let version = call.version();
    let mut described = DescribedGroup::default().with_group_id(group.clone());
    if let Err(code) = listener.require_group(call, Operation::Describe, &group) {
        return described.with_error_code(code);
    }

    if with_operations {
        described.authorized_operations = listener
            .broker
            .admission
            .allowed_operations(&call.context, Resource::group(&group));
    }

    let asked = GroupRequest::Describe {
        group: group.to_string(),
    };
    match reader.ask(asked).await {
        Ok(GroupResponse::Described(found)) => described_group(described, found),
        Ok(other) => described.with_error_code(unexpected(&other)),
        // Before version 6, a group that does not exist is reported as `Dead`, without an error.
        Err(GroupError::GroupIdNotFound) if version < 6 => described.with_group_state(text("Dead")),
        Err(error) => {
            let described = described
                .with_error_code(error.code())
                .with_group_state(text("Dead"));
            if version >= 6 {
                described.with_error_message(Some(text(error.message())))
            } else {
                described
            }
        }
    }
}

fn described_group(described: DescribedGroup, found: ClassicDescription) -> DescribedGroup {
    let members = found
        .members
        .into_iter()
        .map(|member: ClassicMemberDescription| {
            DescribedGroupMember::default()
                .with_member_id(text(member.member_id))
                .with_group_instance_id(member.instance_id.map(text))
                .with_client_id(text(member.client_id))
                .with_client_host(text(member.client_host))
                .with_member_metadata(Bytes::from(member.metadata))
                .with_member_assignment(Bytes::from(member.assignment))
        });

    described
        .with_group_state(text(found.state))
        .with_protocol_type(text(found.protocol_type))
        .with_protocol_data(text(found.protocol))
        .with_members(members.collect())
}

/// Handles ListGroups, for the groups that this broker coordinates.
pub(crate) async fn list(
    listener: &ListenerState,
    call: &Call,
    request: ListGroupsRequest,
) -> ListGroupsResponse {
    if request.states_filter.len() + request.types_filter.len() > GROUP_FILTERS_MAX {
        return ListGroupsResponse::default().with_error_code(ErrorCode::InvalidRequest.code());
    }

    let version = call.version();
    let words = |words: Vec<StrBytes>| words.iter().map(ToString::to_string).collect();
    let asked = ListGroups {
        states: words(request.states_filter),
        types: words(request.types_filter),
    };
    let (found, refused) = listener.groups.list(&asked).await;
    if let Some(error) = refused {
        return ListGroupsResponse::default().with_error_code(error.code());
    }

    // The listing stays in memory while the share groups are listed.
    call.meter
        .add(found.groups.iter().map(|listing| listing.group.len()).sum())
        .await;

    let shown = found.groups.into_iter().filter(|found| {
        listener
            .broker
            .admission
            .may_see_group(&call.context, &found.group)
    });
    let groups = shown.map(|found| {
        let listed = ListedGroup::default()
            .with_group_id(GroupId(text(found.group)))
            .with_protocol_type(text(found.protocol_type));
        let listed = if version >= 4 {
            listed.with_group_state(text(found.state))
        } else {
            listed
        };
        if version < 5 {
            return listed;
        }

        listed.with_group_type(text(match found.group_type {
            GroupType::Classic => "classic",
            GroupType::Consumer => "consumer",
        }))
    });

    match share_groups::list(listener, call, &asked).await {
        Ok(shared) => ListGroupsResponse::default().with_groups(groups.chain(shared).collect()),
        Err(code) => ListGroupsResponse::default().with_error_code(code),
    }
}

/// Handles DeleteGroups.
pub(crate) async fn delete(
    listener: &ListenerState,
    call: &Call,
    request: DeleteGroupsRequest,
) -> DeleteGroupsResponse {
    let slots = &listener.broker.lists;
    let items = distinct(request.groups_names, Clone::clone)
        .into_iter()
        .map(|group| {
            slots.item(group.clone(), async move {
                let (error, cause) = delete_group(listener, call, &group).await;
                // A message that is not encoded would take memory that the meter does not count.
                let cause = cause.filter(|_| call.version() >= DELETION_CAUSES_FROM);

                DeletableGroupResult::default()
                    .with_group_id(group)
                    .with_error_code(error)
                    .with_error_message(cause.map(text))
            })
        });

    DeleteGroupsResponse::default().with_results(call.push_all(slots, items).await)
}

/// The first version of DeleteGroups whose response has error messages.
const DELETION_CAUSES_FROM: i16 = 3;

/// Deletes a consumer group or a share group. Returns the error code and the error message.
async fn delete_group(listener: &ListenerState, call: &Call, group: &str) -> (i16, Option<String>) {
    if let Err(code) = listener.require_group(call, Operation::Delete, group) {
        return (code, None);
    }

    let shares = &listener.broker.shares;
    if shares.exists(group).await {
        return match shares.delete(group).await {
            Ok(()) => (OK, None),
            Err(failure) => (share_groups::code(&failure), Some(failure.message)),
        };
    }

    let request = GroupRequest::DeleteGroup {
        group: group.to_owned(),
    };
    let answer = ask_audited(listener, request).await;
    let cause = answer
        .as_ref()
        .err()
        .map(|error| error.message().to_owned());
    (done(answer), cause)
}

pub(crate) async fn ask_audited(
    listener: &ListenerState,
    asked: GroupRequest,
) -> Result<GroupResponse, GroupError> {
    let change = changes::of_group(&asked);
    audit::recorded(|| change, listener.groups.ask(asked), changes::outcome).await
}

/// Returns the error code of a response that has no other content.
fn done(answer: Result<GroupResponse, GroupError>) -> i16 {
    match answer {
        Ok(GroupResponse::Done) => OK,
        Ok(other) => unexpected(&other),
        Err(error) => error.code(),
    }
}

/// Logs a response of the wrong type, which is a bug in the coordinator, and returns a retriable code.
pub(crate) fn unexpected(found: &GroupResponse) -> i16 {
    tracing::error!(
        found = found.name(),
        "internal error: a consumer group request failed, and the client can retry it. Please report it \
         with `raftline debug bundle`. Detail for developers:"
    );
    ErrorCode::CoordinatorNotAvailable.code()
}

pub(crate) fn owned(text: Option<&StrBytes>) -> Option<String> {
    text.map(ToString::to_string)
}

/// FindCoordinator's key type for consumer groups.
const GROUPS: i8 = 0;
/// FindCoordinator's key type for transactions.
const TRANSACTIONS: i8 = 1;
const BATCHED_FROM: i16 = 4;
const BATCHED_LEAVE_FROM: i16 = 3;
