//! Share groups and their progress.

use crate::record::TopicPartition;
use raftline_proto::ids::{Offset, PartitionIndex};
use raftline_proto::queues as pb;
use std::time::Duration;

/// A share group in a listing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShareGroupInfo {
    pub group: String,
    /// The number of members.
    pub members: u32,
}

/// A snapshot of a share group's members and progress. It omits topics that the client may not describe.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShareGroupDescription {
    pub members: Vec<ShareGroupMember>,
    /// Sorted by topic and partition.
    pub partitions: Vec<ShareGroupPartition>,
}

/// A member of a share group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShareGroupMember {
    pub member_id: String,
    pub client_id: String,
    pub client_host: String,
    pub topics: Vec<String>,
}

/// A share group's progress in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShareGroupPartition {
    pub partition: TopicPartition,
    /// The offset of the first record that is unfinished or unread.
    pub start_offset: Offset,
    /// The number of unfinished and unread records, or `None` if the partition's leader did not answer.
    pub backlog: Option<u64>,
    /// The records that consumers have locked. This count and the next two are parts of the backlog.
    pub in_flight: u32,
    /// The records that were read but are not due yet.
    pub delayed: u32,
    /// The records whose dead letters are not written yet.
    pub pending_dead_letters: u32,
    /// The age of the record at the start offset, by its timestamp, if there is one.
    pub oldest_age: Option<Duration>,
}

impl ShareGroupDescription {
    /// Returns the backlog of all partitions, or `None` if one of them is unknown.
    #[must_use]
    pub fn backlog(&self) -> Option<u64> {
        self.partitions
            .iter()
            .map(|partition| partition.backlog)
            .sum()
    }

    pub(crate) fn of(reply: pb::DescribeShareGroupReply) -> Self {
        let members = reply.members.into_iter().map(|member| ShareGroupMember {
            member_id: member.member_id,
            client_id: member.client_id,
            client_host: member.client_host,
            topics: member.topics,
        });

        let partitions = reply
            .partitions
            .into_iter()
            .map(|found| ShareGroupPartition {
                partition: TopicPartition::new(found.topic, PartitionIndex(found.partition)),
                start_offset: Offset(found.start_offset),
                backlog: found.backlog,
                in_flight: found.in_flight,
                delayed: found.delayed,
                pending_dead_letters: found.pending_dead_letters,
                oldest_age: found.oldest_age_ms.map(Duration::from_millis),
            });

        Self {
            members: members.collect(),
            partitions: partitions.collect(),
        }
    }
}
