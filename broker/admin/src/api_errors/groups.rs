//! Converts the errors of consumer groups and share groups into gRPC errors.

use super::{OUTCOME_UNKNOWN, display_name, error, rejection};
use raftline_coordinators::consumer_groups::limits::NAME_BYTES_MAX;
use raftline_coordinators::consumer_groups::types::GroupError;
use raftline_proto::api::{Error, ErrorCode};
use raftline_proto::shares::{Code, Failure};
use raftline_services::broker::Broker;
use raftline_services::groups::no_group_coordinator;

/// Converts the coordinator's error for a request about `group`.
pub fn refusal(group: &str, found: &GroupError) -> Error {
    let group = display_name(group);
    match found {
        GroupError::NotCoordinator => rejection(no_group_coordinator(&group, None)),
        GroupError::CoordinatorLoadInProgress => error(
            ErrorCode::Busy,
            format!(
                "the coordinator of group `{group}` cannot accept requests at the moment. Try again. If \
                 this persists, run `raftline cluster health` to see whether brokers are overloaded or \
                 their disks are full"
            ),
        ),
        GroupError::CoordinatorNotAvailable => error(
            ErrorCode::TimedOut,
            format!(
                "the coordinator of group `{group}` could not confirm the write. If this persists, run \
                 `raftline cluster health` to see whether brokers are down or their disks are full. \
                 {OUTCOME_UNKNOWN}: try again"
            ),
        ),
        GroupError::GroupIdNotFound => not_found(&group),
        GroupError::InvalidTxnState => error(
            ErrorCode::InvalidTransactionState,
            found.message().to_owned(),
        ),
        GroupError::UnknownTopicOrPartition => error(
            ErrorCode::UnknownTopicOrPartition,
            "there is no such partition: `raftline topic describe` lists the partitions".to_owned(),
        ),
        GroupError::NonEmptyGroup => not_empty(&group),
        GroupError::GroupSubscribedToTopic => error(
            ErrorCode::GroupSubscribedToTopic,
            format!(
                "a member of group `{group}` reads this topic: stop the group's consumers first"
            ),
        ),
        GroupError::InconsistentGroupProtocol => other_protocol(&group),
        GroupError::UnknownMemberId
        | GroupError::IllegalGeneration
        | GroupError::MemberIdRequired { .. } => error(
            ErrorCode::UnknownMember,
            format!(
                "group `{group}` has no such member: join the group first, \
                 or rejoin it"
            ),
        ),
        GroupError::FencedMemberEpoch | GroupError::FencedInstanceId => error(
            ErrorCode::FencedMemberEpoch,
            format!(
                "group `{group}` has removed this member: give up all partitions, then join again"
            ),
        ),
        GroupError::StaleMemberEpoch | GroupError::RebalanceInProgress => error(
            ErrorCode::StaleMemberEpoch,
            format!(
                "the request has an outdated member epoch for group `{group}`. Send a heartbeat, then try \
                 again with the epoch that it returns"
            ),
        ),
        GroupError::GroupMaxSizeReached(_) | GroupError::InvalidCommitOffsetSize(_) => error(
            ErrorCode::LimitExceeded,
            format!("group `{group}`: {}", found.message()),
        ),
        GroupError::UnknownServerError
        | GroupError::OffsetMetadataTooLarge
        | GroupError::InvalidGroupId
        | GroupError::InvalidSessionTimeout
        | GroupError::InvalidRequest(_)
        | GroupError::UnsupportedAssignor
        | GroupError::InvalidRegularExpression { .. } => error(
            ErrorCode::InvalidRequest,
            format!("group `{group}`: {}", found.message()),
        ),
        // The old member may have crashed, so its successor should retry until the old session expires.
        GroupError::UnreleasedInstanceId => error(
            ErrorCode::Busy,
            format!("group `{group}`: {}", found.message()),
        ),
    }
}

/// Returns the error for a consumer group that does not exist.
pub fn not_found(group: &str) -> Error {
    error(
        ErrorCode::GroupNotFound,
        format!(
            "there is no consumer group `{}`: `raftline group list` lists the consumer groups, and `raftline share list` \
             the share groups",
            display_name(group)
        ),
    )
}

/// Returns the error for a change that needs a group without members.
pub fn not_empty(group: &str) -> Error {
    let group = display_name(group);
    error(
        ErrorCode::GroupNotEmpty,
        format!(
            "group `{group}` has members: stop its consumers first (`raftline group describe {group}` names them)"
        ),
    )
}

/// Returns the error for a group whose members use a different protocol.
pub fn other_protocol(group: &str) -> Error {
    error(
        ErrorCode::GroupTypeMismatch,
        format!(
            "group `{}` uses Kafka's classic group protocol. Stop its classic members and try again, or use \
             another group",
            display_name(group)
        ),
    )
}

/// Rejects an id that no group can have.
pub fn check_name(group: &str) -> Result<(), Error> {
    let size = group.len();
    if size == 0 || size > NAME_BYTES_MAX {
        let text =
            format!("a group name must have 1 to {NAME_BYTES_MAX} bytes, but this one has {size}");
        return Err(error(ErrorCode::InvalidRequest, text));
    }
    Ok(())
}

/// Fails if a share group has this id. Call it before a request that would create a consumer group.
pub async fn check_not_share_group(broker: &Broker, group: &str) -> Result<(), Error> {
    if !broker.shares.exists(group).await {
        return Ok(());
    }
    let text = format!(
        "`{}` is a share group, not a consumer group: choose another id, or see `raftline share --help`",
        display_name(group)
    );
    Err(error(ErrorCode::GroupTypeMismatch, text))
}

/// Converts an error of a share coordinator or a queue.
pub fn share_error(failure: Failure) -> Error {
    let code = match failure.code() {
        Code::UnknownTopicOrPartition | Code::UnknownTopicId => ErrorCode::UnknownTopicOrPartition,
        Code::NotLeaderOrFollower | Code::FencedStateEpoch => ErrorCode::NotLeader,
        // The coordinator may have appended the request's record before it lost its leadership.
        Code::RequestTimedOut | Code::CoordinatorNotAvailable | Code::NotCoordinator => {
            ErrorCode::TimedOut
        }
        Code::CoordinatorLoadInProgress => ErrorCode::Busy,
        Code::InvalidGroupId
        | Code::InvalidRequest
        | Code::UnsupportedVersion
        | Code::Unspecified => ErrorCode::InvalidRequest,
        Code::UnknownMemberId => ErrorCode::UnknownMember,
        Code::FencedMemberEpoch => ErrorCode::FencedMemberEpoch,
        Code::NonEmptyGroup => ErrorCode::GroupNotEmpty,
        Code::GroupIdNotFound => ErrorCode::GroupNotFound,
        Code::GroupMaxSizeReached => ErrorCode::LimitExceeded,
        Code::InvalidRecordState => ErrorCode::RecordNotLocked,
    };

    error(code, failure.message)
}

/// Converts the error of a request that creates its group. Such a group is not found only if its id is taken.
pub fn creation_error(failure: Failure) -> Error {
    match failure.code() == Code::GroupIdNotFound {
        true => error(ErrorCode::GroupTypeMismatch, failure.message),
        false => share_error(failure),
    }
}
