//! The records that the coordinator writes to its partition of `__consumer_offsets`. The last record of each key wins.
//!
//! Invariant: replay depends only on the order of records with the same key, so a compacted log yields the same state.

use super::types::GroupProtocol;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use raftline_proto::ids::ProducerId;
use raftline_proto::metadata::HistoryStamp;
use raftline_proto::time::Timestamp;
use raftline_proto::transactions::Serial;

/// Sets of partition numbers, by topic name. Invariant: no set is empty.
pub type Assignment = BTreeMap<String, BTreeSet<i32>>;

/// The epoch in which a member received each partition, by topic and partition. Invariant: no inner map is empty.
pub type PartitionEpochs = BTreeMap<String, BTreeMap<i32, i32>>;

/// A decoded record of `__consumer_offsets`. A value of `None` is a tombstone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupRecord {
    /// A committed offset.
    Offset {
        group: String,
        /// The name of the consumed topic.
        topic: String,
        partition: i32,
        value: Option<OffsetValue>,
    },
    /// An offset that an open transaction has committed.
    PendingOffset {
        key: PendingKey,
        value: Option<PendingValue>,
    },
    /// A classic group's generation with its assignment.
    Classic {
        group: String,
        value: Option<ClassicValue>,
    },
    /// The epoch of a KIP-848 group, and a hash of the topics that it subscribes to.
    Consumer {
        group: String,
        value: Option<ConsumerValue>,
    },
    /// The epoch of a KIP-848 group's target assignment.
    ConsumerTargetEpoch { group: String, value: Option<i32> },
    /// The subscription and settings of a KIP-848 member.
    ConsumerMember {
        group: String,
        member_id: String,
        value: Option<ConsumerMemberValue>,
    },
    /// The target assignment of a KIP-848 member.
    ConsumerTarget {
        group: String,
        member_id: String,
        value: Option<Assignment>,
    },
    /// The current assignment of a KIP-848 member.
    ConsumerCurrent {
        group: String,
        member_id: String,
        value: Option<CurrentValue>,
    },
}

impl GroupRecord {
    /// Returns the id of the group that the record belongs to.
    #[must_use]
    pub fn group(&self) -> &str {
        match self {
            Self::Offset { group, .. }
            | Self::PendingOffset {
                key: PendingKey { group, .. },
                ..
            }
            | Self::Classic { group, .. }
            | Self::Consumer { group, .. }
            | Self::ConsumerTargetEpoch { group, .. }
            | Self::ConsumerMember { group, .. }
            | Self::ConsumerTarget { group, .. }
            | Self::ConsumerCurrent { group, .. } => group,
        }
    }
}

/// The stored state of a committed offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetValue {
    /// The next offset to read.
    pub offset: i64,
    /// The leader epoch of the last record read, or -1 if unknown.
    pub leader_epoch: i32,
    /// An opaque string from the client, of at most [`super::limits::OFFSET_METADATA_BYTES_MAX`].
    pub metadata: String,
    /// The time of the commit, used for retention.
    pub commit_timestamp: Timestamp,
    /// The history stamp at which the offset is valid, if it is known.
    pub stamp: Option<HistoryStamp>,
    /// The time at which an expiry pass found that the group's members do not subscribe to the topic. Always `None` in
    /// a pending offset.
    pub unsubscribed_since: Option<Timestamp>,
    /// The end of the retention time that the commit chose. Always `None` in a pending offset, and below
    /// [`super::limits::OFFSET_RETENTION_LEVEL`].
    pub expires_at: Option<Timestamp>,
}

/// The group, partition and producer of a pending offset.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PendingKey {
    pub group: String,
    pub topic: String,
    pub partition: i32,
    pub producer: ProducerId,
}

/// The stored state of a pending offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingValue {
    pub offset: OffsetValue,
    /// The producer's epoch.
    pub epoch: u16,
    /// The transaction's serial, which its marker will carry.
    pub serial: Serial,
    /// A number that is higher than that of all earlier pending offsets of the same group and partition.
    pub order: u64,
}

/// The stored state of a classic group, written when a generation has its assignment or the group becomes empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClassicValue {
    pub generation: i32,
    /// The kind of client, such as `consumer` or `connect`.
    pub protocol_type: String,
    /// The selected protocol. `None` if the group is empty.
    pub protocol: Option<String>,
    /// The member id of the group leader. `None` if the group is empty.
    pub leader: Option<String>,
    /// The time of the last state change, used for the retention of an empty group.
    pub state_timestamp: Timestamp,
    /// The members, sorted by member id.
    pub members: Vec<ClassicMemberValue>,
}

/// The stored state of one member of a classic group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClassicMemberValue {
    pub member_id: String,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    /// The client id from the request header.
    pub client_id: String,
    /// The address that the member connects from.
    pub client_host: String,
    /// The time without a heartbeat after which the member is removed.
    pub session_timeout_ms: u32,
    /// The time that a rebalance waits for the member to rejoin.
    pub rebalance_timeout_ms: u32,
    /// The member's metadata for the selected protocol.
    pub subscription: Vec<u8>,
    pub assignment: Vec<u8>,
}

/// The stored group-level state of a KIP-848 group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerValue {
    /// The group epoch, which increases with every change of members or subscriptions.
    pub epoch: i32,
    /// A digest of the subscribed topics at `epoch`. If the current digest differs, the target assignment is stale.
    pub topics_digest: u64,
    /// The time of the last epoch bump, used for the retention of an empty group.
    pub epoch_timestamp: Timestamp,
}

/// The stored subscription and settings of one member of a KIP-848 group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConsumerMemberValue {
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    pub rack_id: Option<String>,
    /// The client id from the request header.
    pub client_id: String,
    /// The address that the member connects from.
    pub client_host: String,
    /// The time within which the member must revoke partitions.
    pub rebalance_timeout_ms: u32,
    /// The topics subscribed to by name.
    pub subscribed_topics: BTreeSet<String>,
    /// A regular expression that matches whole topic names. Never an empty string.
    pub subscribed_regex: Option<String>,
    /// The assignor that the member requests.
    pub server_assignor: Option<String>,
    /// Set if the member uses the classic protocol.
    pub classic: Option<ClassicSupport>,
}

/// The additional settings of a classic member in a KIP-848 group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClassicSupport {
    /// The time without a heartbeat after which the member is removed.
    pub session_timeout_ms: u32,
    /// The member's protocols in order of preference, which a conversion to a classic group needs.
    pub protocols: Vec<GroupProtocol>,
}

/// A KIP-848 member's current assignment and its progress towards its target assignment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CurrentValue {
    /// The member's epoch, or -2 for a static member that has left temporarily.
    pub member_epoch: i32,
    /// The epoch before `member_epoch`. It is still accepted, because the response with the new epoch may be lost.
    pub previous_epoch: i32,
    pub state: MemberState,
    /// The partitions that the member may own.
    pub assigned: Assignment,
    /// The partitions that the member must revoke, and may still own.
    pub revoking: Assignment,
    /// The *assignment epoch* (KIP-1251) of each partition that the member received before `member_epoch`. Invariant:
    /// contains only partitions in `assigned` or `revoking`.
    pub earlier_epochs: PartitionEpochs,
}

impl CurrentValue {
    /// Returns the epoch since which the member has continuously owned a partition, or `None` if it does not own it.
    /// Records from versions that did not store assignment epochs yield `member_epoch`.
    #[must_use]
    pub fn owned_since(&self, topic: &str, partition: i32) -> Option<i32> {
        let is_in = |own: &Assignment| own.get(topic).is_some_and(|own| own.contains(&partition));
        let earlier = self
            .earlier_epochs
            .get(topic)
            .and_then(|epochs| epochs.get(&partition))
            .copied();
        (is_in(&self.assigned) || is_in(&self.revoking))
            .then(|| earlier.unwrap_or(self.member_epoch))
    }

    /// Copies from `before`, the member's previous state, the epoch in which it received each partition that it still
    /// has.
    ///
    /// The special member epochs 0 (joining) and -2 (temporarily left) are not copied. A partition that has only such
    /// an epoch counts as newly assigned.
    #[must_use]
    pub(super) fn with_epochs_from(self, before: &Self) -> Self {
        let mut earlier_epochs = PartitionEpochs::new();
        for (topic, partitions) in self.assigned.iter().chain(&self.revoking) {
            for partition in partitions {
                let since = before.owned_since(topic, *partition);
                if let Some(epoch) = since.filter(|epoch| *epoch > 0 && *epoch != self.member_epoch)
                {
                    earlier_epochs
                        .entry(topic.clone())
                        .or_default()
                        .insert(*partition, epoch);
                }
            }
        }

        Self {
            earlier_epochs,
            ..self
        }
    }
}

/// The reconciliation state of a KIP-848 member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MemberState {
    /// The member owns all partitions of its target assignment for its epoch.
    #[default]
    Stable,
    /// The member must revoke partitions and confirm that.
    UnrevokedPartitions,
    /// The member is waiting for other members to release partitions.
    UnreleasedPartitions,
}
