//! Requests and responses for committed offsets and for listing groups.

use super::GroupError;
use alloc::string::String;
use alloc::vec::Vec;
use raftline_proto::time::{Monotonic, Timestamp};
use raftline_proto::transactions::{Producer, Serial};

/// A partition as a client names it. It may not exist.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TopicPartition {
    /// The name of the topic, not its id.
    pub topic: String,
    pub partition: i32,
}

/// A request to store a group's offsets, from a member or from a client outside the group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetCommit {
    pub group: String,
    /// The sender's member id. Empty if the sender is not a member of the group.
    pub member_id: String,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    /// The member's generation or KIP-848 member epoch, or -1 if the sender is not a member of the group.
    pub generation: i32,
    /// The offsets' own retention time. Only Kafka's OffsetCommit in versions 2 to 4 has one, and is never forwarded.
    pub retention_ms: Option<i64>,
    pub offsets: Vec<CommitOffset>,
}

/// A cluster link's request to store offsets for a group without members.
///
/// It fails with `REBALANCE_IN_PROGRESS` if it is outdated: an offset has changed, or a topic is no longer copied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetCopy {
    pub group: String,
    /// Each new offset, with the one that the group had here (or -1) before the link read the source.
    pub offsets: Vec<(CommitOffset, i64)>,
}

/// A transaction whose coordinator has confirmed that it is ongoing and includes this partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VerifiedTransaction {
    pub producer: Producer,
    pub serial: Serial,
    /// The time on this broker before the coordinator was asked.
    pub asked_at: Monotonic,
}

/// A producer whose open transaction has pending offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PendingProducer {
    pub producer: Producer,
    /// The transaction that wrote one of the offsets.
    pub serial: Serial,
    /// When that offset was written.
    pub since: Timestamp,
}

/// The position to store for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommitOffset {
    pub topic_partition: TopicPartition,
    /// The next offset to read.
    pub offset: i64,
    /// The leader epoch of the last record read, or -1 if unknown.
    pub leader_epoch: i32,
    /// An opaque string that is stored with the offset.
    pub metadata: String,
}

/// The result of an OffsetCommit or OffsetDelete for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionOutcome {
    pub topic_partition: TopicPartition,
    /// The error, or `None` on success.
    pub error: Option<GroupError>,
}

/// A request to read a group's committed offsets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetFetch {
    pub group: String,
    /// The id of a KIP-848 member. Sent from v9.
    pub member_id: Option<String>,
    /// The epoch of a KIP-848 member, or -1 to skip the check. Sent from v9.
    pub member_epoch: i32,
    /// The partitions to read, or `None` for all.
    pub partitions: Option<Vec<TopicPartition>>,
    /// Whether to withhold the offsets that an open transaction may still change (KIP-447).
    pub require_stable: bool,
}

/// One partition's entry in an OffsetFetch response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchedOffset {
    pub topic_partition: TopicPartition,
    /// The committed offset, or -1 if there is none.
    pub offset: i64,
    /// The committed leader epoch, or -1 if unknown.
    pub leader_epoch: i32,
    /// The string that was stored with the offset.
    pub metadata: String,
    /// True if the offset was withheld because of `require_stable`. The client must ask again.
    pub is_unstable: bool,
}

/// A request to remove some of a group's committed offsets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetDelete {
    pub group: String,
    pub partitions: Vec<TopicPartition>,
}

/// The filters of a ListGroups request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListGroups {
    /// The state names to include, ignoring case. Empty includes all.
    pub states: Vec<String>,
    /// The group types to include (`classic`, `consumer`), ignoring case. Empty includes all.
    pub types: Vec<String>,
}

/// One group's entry in a ListGroups response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupListing {
    pub group: String,
    /// The members' protocol type. Always `consumer` for KIP-848 groups, and empty for a group that never had members.
    pub protocol_type: String,
    /// The state as Kafka spells it.
    pub state: String,
    pub group_type: GroupType,
    pub members: u32,
}

/// The rebalance protocol that a group uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupType {
    /// The classic protocol, with JoinGroup and SyncGroup. A group that has only offsets also counts as classic.
    Classic,
    /// ConsumerGroupHeartbeat (KIP-848).
    Consumer,
}

impl GroupType {
    /// Returns the type as Kafka spells it.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Classic => "classic",
            Self::Consumer => "consumer",
        }
    }
}
