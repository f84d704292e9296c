//! The group coordinator's errors, with Kafka's error codes.

use crate::consumer_groups::limits::{GROUP_OFFSETS_MAX, GROUPS_MAX, MEMBERS_MAX};
use alloc::borrow::Cow;
use alloc::format;
use alloc::string::String;
use core::fmt;

/// The reason why a request failed. The variants have the names of Kafka's errors.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupError {
    /// -1: a group's assignment is too large to be stored.
    UnknownServerError,
    /// 3: the topic or partition does not exist.
    UnknownTopicOrPartition,
    /// 12: a committed offset's metadata is too long.
    OffsetMetadataTooLarge,
    /// 14: the coordinator is loading, overloaded or unable to write. The client should retry.
    CoordinatorLoadInProgress,
    /// 15: the commit timed out, and its outcome is unknown.
    CoordinatorNotAvailable,
    /// 16: another broker leads this group's partition.
    NotCoordinator,
    /// 22: the member's generation is not the group's current one.
    IllegalGeneration,
    /// 23: the members have no protocol in common, or the protocol type differs.
    InconsistentGroupProtocol,
    /// 24: the group id is empty or too long.
    InvalidGroupId,
    /// 25: the group has no such member.
    UnknownMemberId,
    /// 26: the session timeout is outside the configured range.
    InvalidSessionTimeout,
    /// 27: the group is rebalancing, and the member must rejoin.
    RebalanceInProgress,
    /// 28: the group or the coordinator has too many offsets. The text names the limit.
    InvalidCommitOffsetSize(Cow<'static, str>),
    /// 42: the request is inconsistent or too large, for the given reason.
    InvalidRequest(Cow<'static, str>),
    /// 48: the transaction has already ended.
    InvalidTxnState,
    /// 68: the group still has members.
    NonEmptyGroup,
    /// 69: the group does not exist, or uses the other protocol.
    GroupIdNotFound,
    /// 79: the member must join again with this id.
    MemberIdRequired { member_id: String },
    /// 81: the group or the coordinator has reached a size limit. The text names the limit.
    GroupMaxSizeReached(Cow<'static, str>),
    /// 82: another member has taken over this instance id.
    FencedInstanceId,
    /// 86: a member is subscribed to the topic.
    GroupSubscribedToTopic,
    /// 110: the member's epoch is fenced, and the member must rejoin.
    FencedMemberEpoch,
    /// 111: the instance id belongs to a member that has not left.
    UnreleasedInstanceId,
    /// 112: the server-side assignor does not exist.
    UnsupportedAssignor,
    /// 113: the member's epoch is stale. The member must retry after its next heartbeat.
    StaleMemberEpoch,
    /// 128: the regular expression does not compile, or is too large.
    InvalidRegularExpression {
        /// The human-readable cause.
        reason: String,
    },
}

/// Generates the conversions between errors and their codes.
macro_rules! codes {
    ($($plain:ident = $code:literal,)+) => {
        impl GroupError {
            /// Returns the number that identifies the error in the Kafka protocol.
            #[must_use]
            pub const fn code(&self) -> i16 {
                match self {
                    $(Self::$plain => $code,)+
                    Self::InvalidCommitOffsetSize(_) => 28,
                    Self::InvalidRequest(_) => 42,
                    Self::GroupMaxSizeReached(_) => 81,
                    Self::MemberIdRequired { .. } => 79,
                    Self::InvalidRegularExpression { .. } => 128,
                }
            }

            /// Returns the variant's name, which is Kafka's name for the error in camel case.
            const fn variant_name(&self) -> &'static str {
                match self {
                    $(Self::$plain => stringify!($plain),)+
                    Self::InvalidCommitOffsetSize(_) => "InvalidCommitOffsetSize",
                    Self::InvalidRequest(_) => "InvalidRequest",
                    Self::GroupMaxSizeReached(_) => "GroupMaxSizeReached",
                    Self::MemberIdRequired { .. } => "MemberIdRequired",
                    Self::InvalidRegularExpression { .. } => "InvalidRegularExpression",
                }
            }

            /// Rebuilds an error from its code and its [`detail`](Self::detail). Returns `None` for an unknown code.
            #[must_use]
            pub fn of_code(code: i16, detail: String) -> Option<Self> {
                Some(match code {
                    $($code => Self::$plain,)+
                    28 => Self::InvalidCommitOffsetSize(detail.into()),
                    42 => Self::InvalidRequest(detail.into()),
                    81 => Self::GroupMaxSizeReached(detail.into()),
                    79 => Self::MemberIdRequired { member_id: detail },
                    128 => Self::InvalidRegularExpression { reason: detail },
                    _ => return None,
                })
            }
        }
    };
}

codes! {
    UnknownServerError = -1,
    UnknownTopicOrPartition = 3,
    OffsetMetadataTooLarge = 12,
    CoordinatorLoadInProgress = 14,
    CoordinatorNotAvailable = 15,
    NotCoordinator = 16,
    IllegalGeneration = 22,
    InconsistentGroupProtocol = 23,
    InvalidGroupId = 24,
    UnknownMemberId = 25,
    InvalidSessionTimeout = 26,
    RebalanceInProgress = 27,
    InvalidTxnState = 48,
    NonEmptyGroup = 68,
    GroupIdNotFound = 69,
    FencedInstanceId = 82,
    GroupSubscribedToTopic = 86,
    FencedMemberEpoch = 110,
    UnreleasedInstanceId = 111,
    UnsupportedAssignor = 112,
    StaleMemberEpoch = 113,
}

impl GroupError {
    /// Returns the error for a group that has as many members as it may have. `configured` is `--group-max-size`.
    pub(crate) fn too_many_members(configured: usize) -> Self {
        let advice = if configured < MEMBERS_MAX {
            "Raise the brokers' --group-max-size"
        } else {
            "Split the consumers into several groups"
        };
        let max = configured.min(MEMBERS_MAX);

        Self::GroupMaxSizeReached(
            format!(
                "the consumer cannot join, because the group has reached its limit of {max} members. {advice}"
            )
            .into(),
        )
    }

    /// Returns the error for a member that would create one group too many.
    pub(crate) fn too_many_groups() -> Self {
        Self::GroupMaxSizeReached(groups_limit().into())
    }

    /// Returns the error for a commit that exceeds the offsets of a group, or that would create one group too many.
    pub(crate) fn too_many_offsets(is_new_group: bool) -> Self {
        let reason = if is_new_group {
            groups_limit()
        } else {
            format!(
                "the group has reached its limit of {GROUP_OFFSETS_MAX} committed offsets. Delete the offsets \
                 that it no longer needs"
            )
        };
        Self::InvalidCommitOffsetSize(reason.into())
    }

    /// Returns the reason or member id that the error carries. Empty for most errors.
    #[must_use]
    pub fn detail(&self) -> &str {
        match self {
            Self::InvalidCommitOffsetSize(reason)
            | Self::InvalidRequest(reason)
            | Self::GroupMaxSizeReached(reason) => reason,
            Self::MemberIdRequired { member_id } => member_id,
            Self::InvalidRegularExpression { reason } => reason,
            Self::UnknownServerError
            | Self::UnknownTopicOrPartition
            | Self::OffsetMetadataTooLarge
            | Self::CoordinatorLoadInProgress
            | Self::CoordinatorNotAvailable
            | Self::NotCoordinator
            | Self::IllegalGeneration
            | Self::InconsistentGroupProtocol
            | Self::InvalidGroupId
            | Self::UnknownMemberId
            | Self::InvalidSessionTimeout
            | Self::RebalanceInProgress
            | Self::InvalidTxnState
            | Self::NonEmptyGroup
            | Self::GroupIdNotFound
            | Self::FencedInstanceId
            | Self::GroupSubscribedToTopic
            | Self::FencedMemberEpoch
            | Self::UnreleasedInstanceId
            | Self::UnsupportedAssignor
            | Self::StaleMemberEpoch => "",
        }
    }

    /// Returns the human-readable text for a response's error message.
    #[must_use]
    pub fn message(&self) -> &str {
        match self {
            Self::UnknownServerError => {
                "the group's partition assignment exceeds the limit of 4 MiB. Subscribe to fewer \
                 partitions, or split the consumers into several groups"
            }
            Self::UnknownTopicOrPartition => "the topic or partition does not exist",
            Self::OffsetMetadataTooLarge => {
                "the offset's metadata is longer than offset.metadata.max.bytes"
            }
            Self::CoordinatorLoadInProgress => {
                "the coordinator is temporarily unavailable; try again"
            }
            Self::CoordinatorNotAvailable => {
                "the coordinator timed out while saving the change, so the request may or may not take \
                 effect; try again"
            }
            Self::NotCoordinator => {
                "this broker is not the group's coordinator; find the coordinator and try again"
            }
            Self::IllegalGeneration => {
                "the member's generation is not the group's current one; rejoin the group"
            }
            Self::InconsistentGroupProtocol => {
                "the member's protocol type or protocols do not match those of the group"
            }
            Self::InvalidGroupId => {
                "the group id must have 1 to 1024 bytes: check the consumer's group.id"
            }
            Self::UnknownMemberId => "the group has no such member; rejoin the group",
            Self::InvalidSessionTimeout => {
                "the session timeout is outside the range that the broker allows"
            }
            Self::RebalanceInProgress => "the group is rebalancing; rejoin the group",
            Self::InvalidCommitOffsetSize(reason)
            | Self::InvalidRequest(reason)
            | Self::GroupMaxSizeReached(reason) => reason,
            Self::InvalidTxnState => {
                "the producer has no open transaction that includes the group's offsets. The transaction \
                 may have timed out: abort it, and send the offsets in a new one"
            }
            Self::NonEmptyGroup => "the group has members",
            Self::GroupIdNotFound => {
                "the group was not found. Check its id with `raftline group list`. If it is listed, its \
                 consumers use a different group.protocol than this client expects"
            }
            Self::MemberIdRequired { .. } => {
                "a member id is required; join again with the id in this response"
            }
            Self::FencedInstanceId => {
                "another consumer with the same group.instance.id has replaced this one. Give each consumer \
                 its own group.instance.id"
            }
            Self::GroupSubscribedToTopic => "a member of the group is subscribed to the topic",
            Self::FencedMemberEpoch => {
                "the consumer's membership is out of date, so it must give up its partitions and rejoin the \
                 group. Kafka clients do this automatically"
            }
            Self::UnreleasedInstanceId => {
                "another consumer in the group still uses this group.instance.id. Give each consumer its \
                 own, or wait until the other one has left or its session has timed out"
            }
            Self::UnsupportedAssignor => "the assignor is not supported; use 'uniform' or 'range'",
            Self::StaleMemberEpoch => {
                "the member's epoch is stale; try again after the next heartbeat"
            }
            Self::InvalidRegularExpression { reason } => reason,
        }
    }
}

fn groups_limit() -> String {
    format!(
        "the group cannot be created, because its coordinator has reached the limit of {GROUPS_MAX} groups. \
         Delete unused groups"
    )
}

impl fmt::Display for GroupError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} (", self.message())?;
        for (at, letter) in self.variant_name().char_indices() {
            let separator = if at > 0 && letter.is_ascii_uppercase() {
                "_"
            } else {
                ""
            };
            write!(formatter, "{separator}{}", letter.to_ascii_uppercase())?;
        }
        formatter.write_str(")")
    }
}

impl core::error::Error for GroupError {}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::borrow::ToOwned;

    #[test]
    fn an_error_is_displayed_with_its_kafka_name() {
        let text = alloc::format!("{}", GroupError::NonEmptyGroup);
        assert_eq!(text, "the group has members (NON_EMPTY_GROUP)");
    }

    #[test]
    fn errors_round_trip_through_code_and_detail() {
        let known: alloc::vec::Vec<GroupError> = (i16::MIN..=i16::MAX)
            .filter_map(|code| GroupError::of_code(code, "why".to_owned()))
            .collect();
        assert!(known.len() > 20);
        for error in known {
            assert_eq!(
                GroupError::of_code(error.code(), error.detail().to_owned()),
                Some(error)
            );
        }
    }
}
