//! Why the coordinator refuses, with Kafka's numbers.

use alloc::borrow::Cow;
use alloc::string::String;
use core::fmt;

/// A refusal. The names are Kafka's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupError {
    /// -1: a group's assignment is too large to be stored.
    UnknownServerError,
    /// 3: there is no such partition. The coordinator itself does not say so, brokers do before they ask it.
    UnknownTopicOrPartition,
    /// 12: a committed offset's text is too long.
    OffsetMetadataTooLarge,
    /// 14: too much is waiting; try again.
    CoordinatorLoadInProgress,
    /// 15: the commit took too long; the outcome is unknown.
    CoordinatorNotAvailable,
    /// 16: another node leads this group's partition.
    NotCoordinator,
    /// 22: the member's generation is not the group's.
    IllegalGeneration,
    /// 23: no protocol that all members share, or the group is of another type.
    InconsistentGroupProtocol,
    /// 24: an empty or too long group id.
    InvalidGroupId,
    /// 25: no such member.
    UnknownMemberId,
    /// 26: the session timeout is out of the configured bounds.
    InvalidSessionTimeout,
    /// 27: members have to join again.
    RebalanceInProgress,
    /// 28: too many offsets.
    InvalidCommitOffsetSize,
    /// 42: the request contradicts itself or is too large; says how.
    InvalidRequest(Cow<'static, str>),
    /// 68: the group has members.
    NonEmptyGroup,
    /// 69: no such group of this type.
    GroupIdNotFound,
    /// 79: join again under this id.
    MemberIdRequired { member_id: String },
    /// 81: the group, or the coordinator, has no room.
    GroupMaxSizeReached,
    /// 82: another member has this instance id now.
    FencedInstanceId,
    /// 86: a member is subscribed to the topic.
    GroupSubscribedToTopic,
    /// 110: the member's epoch is not the one known; it has to join again.
    FencedMemberEpoch,
    /// 111: the instance id belongs to a member that has not left.
    UnreleasedInstanceId,
    /// 112: no such server-side assignor.
    UnsupportedAssignor,
    /// 113: the member's epoch is old; heartbeat and try again.
    StaleMemberEpoch,
    /// 128: the regular expression does not compile, or is too large.
    InvalidRegularExpression {
        /// What is wrong with it, for people.
        reason: String,
    },
}

/// Each refusal with its number, in both directions.
macro_rules! codes {
    ($($plain:ident = $code:literal,)+) => {
        impl GroupError {
            /// Kafka's number.
            #[must_use]
            pub const fn code(&self) -> i16 {
                match self {
                    $(Self::$plain => $code,)+
                    Self::InvalidRequest(_) => 42,
                    Self::MemberIdRequired { .. } => 79,
                    Self::InvalidRegularExpression { .. } => 128,
                }
            }

            /// The refusal with this number, and with its [`detail`](Self::detail); `None` if there is none.
            #[must_use]
            pub fn of_code(code: i16, detail: String) -> Option<Self> {
                Some(match code {
                    $($code => Self::$plain,)+
                    42 => Self::InvalidRequest(detail.into()),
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
    InvalidCommitOffsetSize = 28,
    NonEmptyGroup = 68,
    GroupIdNotFound = 69,
    GroupMaxSizeReached = 81,
    FencedInstanceId = 82,
    GroupSubscribedToTopic = 86,
    FencedMemberEpoch = 110,
    UnreleasedInstanceId = 111,
    UnsupportedAssignor = 112,
    StaleMemberEpoch = 113,
}

impl GroupError {
    /// What it tells besides its number: the reason, or a member's id. Empty of most.
    #[must_use]
    pub fn detail(&self) -> &str {
        match self {
            Self::InvalidRequest(reason) => reason,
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
            | Self::InvalidCommitOffsetSize
            | Self::NonEmptyGroup
            | Self::GroupIdNotFound
            | Self::GroupMaxSizeReached
            | Self::FencedInstanceId
            | Self::GroupSubscribedToTopic
            | Self::FencedMemberEpoch
            | Self::UnreleasedInstanceId
            | Self::UnsupportedAssignor
            | Self::StaleMemberEpoch => "",
        }
    }

    /// What it says, for a response's error message.
    #[must_use]
    pub fn message(&self) -> &str {
        match self {
            Self::UnknownServerError => "the group's assignment is too large to be stored",
            Self::UnknownTopicOrPartition => "there is no such partition",
            Self::OffsetMetadataTooLarge => "the offset's metadata is longer than offset.metadata.max.bytes",
            Self::CoordinatorLoadInProgress => "the coordinator is temporarily unavailable; try again",
            Self::CoordinatorNotAvailable => "the commit took too long and may or may not happen; try again",
            Self::NotCoordinator => "another node coordinates this group; find it and try again",
            Self::IllegalGeneration => "the generation is not the group's current one",
            Self::InconsistentGroupProtocol => "the group shares no such protocol, or is of another type",
            Self::InvalidGroupId => "the group id is empty or too long",
            Self::UnknownMemberId => "the group has no such member; join again",
            Self::InvalidSessionTimeout => "the session timeout is out of the configured bounds",
            Self::RebalanceInProgress => "the group is rebalancing; join again",
            Self::InvalidCommitOffsetSize => "the group, or the coordinator, has too many offsets",
            Self::InvalidRequest(reason) => reason,
            Self::NonEmptyGroup => "the group has members",
            Self::GroupIdNotFound => "there is no such group of this type",
            Self::MemberIdRequired { .. } => "join again under the member id given here",
            Self::GroupMaxSizeReached => "the group or its coordinator has reached a size limit",
            Self::FencedInstanceId => "another member has taken over this instance id",
            Self::GroupSubscribedToTopic => "a member of the group is subscribed to the topic",
            Self::FencedMemberEpoch => {
                "the member's epoch is not the one known; give up partitions, join again"
            }
            Self::UnreleasedInstanceId => "the instance id is still in use by another member",
            Self::UnsupportedAssignor => "the assignors are 'uniform' and 'range'",
            Self::StaleMemberEpoch => "the member's epoch is not current; heartbeat, then try again",
            Self::InvalidRegularExpression { reason } => reason,
        }
    }
}

impl fmt::Display for GroupError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} (error {})", self.message(), self.code())
    }
}

impl core::error::Error for GroupError {}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::borrow::ToOwned;

    #[test]
    fn a_number_and_its_detail_say_all() {
        let known: alloc::vec::Vec<GroupError> =
            (i16::MIN..=i16::MAX).filter_map(|code| GroupError::of_code(code, "why".to_owned())).collect();
        assert!(known.len() > 20);
        for error in known {
            assert_eq!(GroupError::of_code(error.code(), error.detail().to_owned()), Some(error));
        }
    }
}
