//! Converts the group coordinator's errors into gRPC errors.

use crate::errors::{OUTCOME_UNKNOWN, display_name, error, rejection};
use raftline_coordinators::consumer_groups::types::GroupError;
use raftline_proto::api::{Error, ErrorCode};
use raftline_services::groups::no_group_coordinator;

/// Converts the coordinator's error for a request about `group`.
pub(super) fn refusal(group: &str, found: &GroupError) -> Error {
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

pub(super) fn not_found(group: &str) -> Error {
    error(
        ErrorCode::GroupNotFound,
        format!(
            "there is no consumer group `{}`: `raftline group list` lists the consumer groups, and `raftline share list` \
             the share groups",
            display_name(group)
        ),
    )
}

pub(super) fn not_empty(group: &str) -> Error {
    let group = display_name(group);
    error(
        ErrorCode::GroupNotEmpty,
        format!(
            "group `{group}` has members: stop its consumers first (`raftline group describe {group}` names them)"
        ),
    )
}

pub(super) fn other_protocol(group: &str) -> Error {
    error(
        ErrorCode::GroupTypeMismatch,
        format!(
            "group `{}` uses Kafka's classic group protocol. Stop its classic members and try again, or use \
             another group",
            display_name(group)
        ),
    )
}
