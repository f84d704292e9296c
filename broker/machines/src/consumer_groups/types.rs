//! What is asked of the group coordinator and what it answers, in plain types: mapping to the wire, and one message
//! that names several groups, are the listener's.

mod classic;
mod consumer;
mod error;
mod offsets;
mod topic_filter;

pub use classic::{
    ClassicDescription, ClassicMemberDescription, GroupProtocol, Heartbeat, JoinGroup, Joined, JoinedMember,
    LeaveGroup, LeavingMember, LeftMember, MemberIdRule, SyncGroup, Synced,
};
pub use consumer::{
    ConsumerDescription, ConsumerHeartbeat, ConsumerHeartbeatAnswer, ConsumerMemberDescription,
};
pub use error::GroupError;
pub use offsets::{
    CommitOffset, FetchedOffset, GroupListing, GroupType, ListGroups, OffsetCommit, OffsetDelete,
    OffsetFetch, PartitionOutcome, TopicPartition,
};
pub use topic_filter::TopicFilter;

use super::record::GroupRecord;
use crate::machine::Freshness;
use alloc::string::String;
use alloc::vec::Vec;

/// One request to the coordinator of its group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupRequest {
    /// API 11.
    Join(JoinGroup),
    /// API 14.
    Sync(SyncGroup),
    /// API 12.
    Heartbeat(Heartbeat),
    /// API 13.
    Leave(LeaveGroup),
    /// API 8.
    OffsetCommit(OffsetCommit),
    /// API 9, one group.
    OffsetFetch(OffsetFetch),
    /// API 47.
    OffsetDelete(OffsetDelete),
    /// API 42, one group.
    DeleteGroup { group: String },
    /// API 15, one group.
    Describe { group: String },
    /// API 16.
    List(ListGroups),
    /// API 68.
    ConsumerHeartbeat(ConsumerHeartbeat),
    /// Answered [`GroupResponse::Done`] once the member's next heartbeat would bring news, or once it asks this again. Changes nothing.
    HoldHeartbeat { group: String, member_id: String, member_epoch: i32 },
    /// API 69, one group.
    ConsumerDescribe { group: String },
}

impl GroupRequest {
    /// What a client may expect of the answer. A consumer that was told an old offset would read records twice.
    #[must_use]
    pub const fn freshness(&self) -> Freshness {
        let reads =
            matches!(self, Self::OffsetFetch(_) | Self::Describe { .. } | Self::ConsumerDescribe { .. });
        if reads { Freshness::Linearizable } else { Freshness::AsKnown }
    }

    /// The group that it is about; `None` of a list.
    #[must_use]
    pub fn group(&self) -> Option<&str> {
        Some(match self {
            Self::Join(JoinGroup { group, .. })
            | Self::Sync(SyncGroup { group, .. })
            | Self::Heartbeat(Heartbeat { group, .. })
            | Self::Leave(LeaveGroup { group, .. })
            | Self::OffsetCommit(OffsetCommit { group, .. })
            | Self::OffsetFetch(OffsetFetch { group, .. })
            | Self::OffsetDelete(OffsetDelete { group, .. })
            | Self::ConsumerHeartbeat(ConsumerHeartbeat { group, .. })
            | Self::HoldHeartbeat { group, .. }
            | Self::DeleteGroup { group }
            | Self::Describe { group }
            | Self::ConsumerDescribe { group } => group,
            Self::List(_) => return None,
        })
    }
}

/// What is answered where nothing is refused as a whole.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupResponse {
    /// To [`GroupRequest::Join`].
    Joined(Joined),
    /// To [`GroupRequest::Sync`].
    Synced(Synced),
    /// To [`GroupRequest::Heartbeat`] and [`GroupRequest::DeleteGroup`].
    Done,
    /// To [`GroupRequest::Leave`], in the order of the request.
    Left(Vec<LeftMember>),
    /// To [`GroupRequest::OffsetCommit`] and [`GroupRequest::OffsetDelete`], in the order of the request.
    Partitions(Vec<PartitionOutcome>),
    /// To [`GroupRequest::OffsetFetch`], in the order of the request; of "all", in the order of their names.
    Offsets(Vec<FetchedOffset>),
    /// To [`GroupRequest::Describe`].
    Described(ClassicDescription),
    /// To [`GroupRequest::List`], by group id.
    Listed(Vec<GroupListing>),
    /// To [`GroupRequest::ConsumerHeartbeat`].
    ConsumerHeartbeat(ConsumerHeartbeatAnswer),
    /// To [`GroupRequest::ConsumerDescribe`].
    ConsumerDescribed(ConsumerDescription),
}

/// What the runtime is to do, in order.
pub type GroupOutput = crate::machine::Output<Answer, GroupRecord>;

/// An answer to a request as a whole.
pub type Answer = Result<GroupResponse, GroupError>;
