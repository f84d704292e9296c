//! The group coordinator's requests and responses, independent of any wire format. The API layer encodes them, and
//! splits requests that name several groups.

mod classic;
mod consumer;
mod error;
mod offsets;
mod topic_filter;

pub use classic::{
    ClassicDescription, ClassicMemberDescription, GroupProtocol, Heartbeat, JoinGroup, Joined,
    JoinedMember, LeaveGroup, LeavingMember, LeftMember, MemberIdRule, SyncGroup, Synced,
};
pub use consumer::{
    ConsumerDescription, ConsumerHeartbeat, ConsumerHeartbeatAnswer, ConsumerMemberDescription,
};
pub use error::GroupError;
pub use offsets::{
    CommitOffset, FetchedOffset, GroupListing, GroupType, ListGroups, OffsetCommit, OffsetCopy,
    OffsetDelete, OffsetFetch, PartitionOutcome, PendingProducer, TopicPartition,
    VerifiedTransaction,
};
pub use topic_filter::TopicFilter;

use super::record::GroupRecord;
use alloc::string::String;
use alloc::vec::Vec;
use raftline_machines::machine::{Freshness, MarkerWrite};

/// A client operation, routed to the coordinator of its group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupRequest {
    /// JoinGroup (API 11).
    Join(JoinGroup),
    /// SyncGroup (API 14).
    Sync(SyncGroup),
    /// Heartbeat (API 12).
    Heartbeat(Heartbeat),
    /// LeaveGroup (API 13).
    Leave(LeaveGroup),
    /// OffsetCommit (API 8).
    OffsetCommit(OffsetCommit),
    /// Offsets from the source of a cluster link.
    OffsetCopy(OffsetCopy),
    /// TxnOffsetCommit (API 28).
    TransactionalCommit(OffsetCommit, VerifiedTransaction),
    /// The end of a transaction, for the pending offsets of all groups.
    Marker(MarkerWrite),
    /// DescribeProducers (API 61).
    PendingProducers,
    /// OffsetFetch (API 9), for one group.
    OffsetFetch(OffsetFetch),
    /// OffsetDelete (API 47).
    OffsetDelete(OffsetDelete),
    /// DeleteGroups (API 42), for one group.
    DeleteGroup { group: String },
    /// DescribeGroups (API 15), for one group.
    Describe { group: String },
    /// ListGroups (API 16).
    List(ListGroups),
    /// ConsumerGroupHeartbeat (API 68).
    ConsumerHeartbeat(ConsumerHeartbeat),
    /// A long poll that changes no state. It returns [`GroupResponse::Done`] when the member's next heartbeat would
    /// change its epoch or assignment, or when the member sends another such request.
    HoldHeartbeat {
        group: String,
        member_id: String,
        member_epoch: i32,
    },
    /// ConsumerGroupDescribe (API 69), for one group.
    ConsumerDescribe { group: String },
}

impl GroupRequest {
    /// Returns the consistency that the request needs. Reads are linearizable, because a consumer that received a stale
    /// offset would process records twice. So is a marker, because a deposed leader may lack the offsets that it ends.
    #[must_use]
    pub const fn freshness(&self) -> Freshness {
        let reads = matches!(
            self,
            Self::OffsetFetch(_)
                | Self::Marker(_)
                | Self::Describe { .. }
                | Self::ConsumerDescribe { .. }
        );

        if reads {
            Freshness::Linearizable
        } else {
            Freshness::Local
        }
    }

    /// Returns the id of the addressed group, or `None` if the request concerns all groups.
    #[must_use]
    pub fn group(&self) -> Option<&str> {
        Some(match self {
            Self::Join(JoinGroup { group, .. })
            | Self::Sync(SyncGroup { group, .. })
            | Self::Heartbeat(Heartbeat { group, .. })
            | Self::Leave(LeaveGroup { group, .. })
            | Self::OffsetCommit(OffsetCommit { group, .. })
            | Self::TransactionalCommit(OffsetCommit { group, .. }, _)
            | Self::OffsetCopy(OffsetCopy { group, .. })
            | Self::OffsetFetch(OffsetFetch { group, .. })
            | Self::OffsetDelete(OffsetDelete { group, .. })
            | Self::ConsumerHeartbeat(ConsumerHeartbeat { group, .. })
            | Self::HoldHeartbeat { group, .. }
            | Self::DeleteGroup { group }
            | Self::Describe { group }
            | Self::ConsumerDescribe { group } => group,
            Self::List(_) | Self::Marker(_) | Self::PendingProducers => return None,
        })
    }
}

/// The result of a request that did not fail as a whole.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupResponse {
    /// The result of [`GroupRequest::Join`].
    Joined(Joined),
    /// The result of [`GroupRequest::Sync`].
    Synced(Synced),
    /// Success without data, as for [`GroupRequest::Heartbeat`] and [`GroupRequest::DeleteGroup`].
    Done,
    /// The result of [`GroupRequest::Leave`], in request order.
    Left(Vec<LeftMember>),
    /// The result of [`GroupRequest::OffsetCommit`] and [`GroupRequest::OffsetDelete`], in request order.
    Partitions(Vec<PartitionOutcome>),
    /// The result of [`GroupRequest::OffsetFetch`], in request order. A fetch of all offsets is sorted by topic and
    /// partition.
    Offsets(Vec<FetchedOffset>),
    /// The result of [`GroupRequest::Describe`].
    Described(ClassicDescription),
    /// The result of [`GroupRequest::List`], sorted by group id.
    Listed(Vec<GroupListing>),
    /// The result of [`GroupRequest::PendingProducers`].
    PendingProducers(Vec<PendingProducer>),
    /// The result of [`GroupRequest::ConsumerHeartbeat`].
    ConsumerHeartbeat(ConsumerHeartbeatAnswer),
    /// The result of [`GroupRequest::ConsumerDescribe`].
    ConsumerDescribed(ConsumerDescription),
}

impl GroupResponse {
    /// Returns a fixed label for the variant, for log lines.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Joined(_) => "joined",
            Self::Synced(_) => "synced",
            Self::Done => "done",
            Self::Left(_) => "left",
            Self::Partitions(_) => "partitions",
            Self::Offsets(_) => "offsets",
            Self::Described(_) => "described",
            Self::Listed(_) => "listed",
            Self::PendingProducers(_) => "pending_producers",
            Self::ConsumerHeartbeat(_) => "consumer_heartbeat",
            Self::ConsumerDescribed(_) => "consumer_described",
        }
    }
}

/// A response to send or a batch to append. The runtime performs outputs in order.
pub type GroupOutput = raftline_machines::machine::Output<Answer, GroupRecord>;

/// A response, or the error that failed the whole request.
pub type Answer = Result<GroupResponse, GroupError>;
