//! Admin requests for consumer groups: listing, describing and deleting them, and the heartbeats of their members.

use super::{Admin, Recipient};
use crate::descriptions::{ConsumerGroupInfo, ConsumerGroupMember, GroupMembers, TopicPartitions};
use crate::error::AdminError;
use crate::limits::{GROUP_REQUEST_TIMEOUT, OFFSET_LOOKUP_TIMEOUT, OFFSET_LOOKUPS_MAX};
use crate::record::TopicPartition;
use crate::start_at::StartAt;
use crate::wire::Convert;
use raftline_proto::api;
use raftline_proto::ids::{Offset, PartitionIndex};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::task::JoinSet;

/// A snapshot of a consumer group's members and offsets.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct GroupDescription {
    /// The group's name, state and coordinator.
    pub group: ConsumerGroupInfo,
    /// The name of the partition assignor.
    pub assignor: String,
    /// The group epoch, which increases whenever members or subscriptions change. Always 0 for a group that uses the
    /// classic protocol.
    pub group_epoch: i32,
    /// The members, sorted by member id.
    pub members: Vec<ConsumerGroupMember>,
    /// Every partition that is assigned or has a committed offset, sorted by topic and partition.
    pub partitions: Vec<GroupPartition>,
}

/// A consumer group's progress in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupPartition {
    pub partition: TopicPartition,
    /// The next offset to read, if one was committed.
    pub committed: Option<Offset>,
    /// The metadata committed with the offset.
    pub metadata: String,
    /// The log start offset, or `None` if it could not be fetched.
    pub start: Option<Offset>,
    /// The high watermark, or `None` if it could not be fetched.
    pub end: Option<Offset>,
    /// The member that the partition is assigned to.
    pub member_id: Option<String>,
}

impl GroupPartition {
    /// Returns the number of records after the group's committed offset. Records deleted by retention do not count.
    #[must_use]
    pub fn lag(&self) -> Option<u64> {
        let from = self.committed?.get().max(self.start?.get());
        Some(self.end?.get().saturating_sub(from))
    }
}

impl Admin {
    /// Lists consumer groups, sorted by name. The filters take Kafka's state and type names; an empty filter matches all.
    ///
    /// # Errors
    /// Not all coordinators answered in time.
    pub async fn groups(
        &self,
        states: Vec<String>,
        types: Vec<String>,
    ) -> Result<Vec<ConsumerGroupInfo>, AdminError> {
        let request = api::ListConsumerGroupsRequest { states, types };
        let reply = self
            .request(
                "list the consumer groups",
                Recipient::AnyBroker,
                |mut stub| {
                    let request = request.clone();
                    async move { stub.list_consumer_groups(request).await }
                },
            )
            .await?;

        Ok(reply.groups.convert())
    }

    /// Returns a group's state and members.
    ///
    /// # Errors
    /// [`crate::ErrorCode::GroupNotFound`] if it does not exist.
    pub async fn group_members(&self, group: &str) -> Result<GroupMembers, AdminError> {
        let question = format!("describe group `{group}`");
        self.request(&question, Recipient::AnyBroker, |mut stub| {
            let request = api::DescribeConsumerGroupRequest {
                group: group.to_owned(),
            };
            async move { stub.describe_consumer_group(request).await }
        })
        .await
        .map(Convert::convert)
    }

    /// Returns a group's state, members and progress in each partition.
    ///
    /// # Errors
    /// [`crate::ErrorCode::GroupNotFound`] if it does not exist.
    pub async fn describe_group(&self, group: &str) -> Result<GroupDescription, AdminError> {
        let described = self.group_members(group).await?;
        let mut partitions: BTreeMap<TopicPartition, GroupPartition> = BTreeMap::new();
        let unread = |partition: TopicPartition| GroupPartition {
            partition,
            committed: None,
            metadata: String::new(),
            start: None,
            end: None,
            member_id: None,
        };

        for offset in self.committed_offsets(group, &[]).await? {
            let partition = TopicPartition::new(offset.topic, PartitionIndex(offset.partition));
            let found = partitions
                .entry(partition.clone())
                .or_insert_with(|| unread(partition));
            found.committed = offset.offset.map(Offset);
            found.metadata = offset.metadata;
        }

        for member in &described.members {
            for partition in flatten_partitions(&member.assignment) {
                let found = partitions
                    .entry(partition.clone())
                    .or_insert_with(|| unread(partition));
                found.member_id = Some(member.member_id.clone());
            }
        }

        for (partition, (start, end)) in self.ranges(partitions.keys().cloned()).await {
            if let Some(found) = partitions.get_mut(&partition) {
                found.start = Some(start);
                found.end = Some(end);
            }
        }

        Ok(GroupDescription {
            group: described.group.unwrap_or_default(),
            assignor: described.assignor,
            group_epoch: described.group_epoch,
            members: described.members,
            partitions: partitions.into_values().collect(),
        })
    }

    /// Returns the start and end offsets of the partitions. Omits a partition whose leader does not respond.
    async fn ranges(
        &self,
        partitions: impl Iterator<Item = TopicPartition>,
    ) -> Vec<(TopicPartition, (Offset, Offset))> {
        // One refresh of the metadata then finds all leaders.
        let partitions: Vec<_> = partitions.collect();
        for partition in &partitions {
            self.cluster.track_topic(&partition.topic);
        }

        let mut ranges = Vec::new();
        let mut asked: JoinSet<Option<(TopicPartition, (Offset, Offset))>> = JoinSet::new();
        for partition in partitions {
            if asked.len() >= OFFSET_LOOKUPS_MAX {
                ranges.extend(asked.join_next().await.and_then(Result::ok).flatten());
            }

            let admin = self.clone();
            asked.spawn(async move {
                // The short timeout must not count the wait for the lookups of other groups.
                let _turn = admin.cluster.range_lookups.acquire().await;
                let of = |at| {
                    admin.offset_within(
                        OFFSET_LOOKUP_TIMEOUT,
                        &partition.topic,
                        partition.partition,
                        at,
                    )
                };
                let range = (of(StartAt::Start).await.ok()?, of(StartAt::End).await.ok()?);
                Some((partition, range))
            });
        }

        while let Some(answer) = asked.join_next().await {
            ranges.extend(answer.ok().flatten());
        }
        ranges
    }

    /// Sends a group member's heartbeat, retrying for at most `patience`.
    pub(crate) async fn heartbeat(
        &self,
        patience: Duration,
        request: &api::ConsumerGroupHeartbeatRequest,
    ) -> Result<api::ConsumerGroupHeartbeatReply, AdminError> {
        let question = format!("send a heartbeat to group `{}`", request.group);
        self.request_within(
            patience.min(GROUP_REQUEST_TIMEOUT),
            &question,
            Recipient::AnyBroker,
            |mut stub| {
                let request = request.clone();
                async move { stub.consumer_group_heartbeat(request).await }
            },
        )
        .await
    }

    /// Long-polls the group coordinator, and returns when the coordinator has a change for this member. The member then
    /// fetches the change with its next heartbeat. If the request fails, the future stays pending forever.
    pub(crate) async fn hold_heartbeat(&self, request: &api::HoldHeartbeatRequest) {
        loop {
            let held = self.request(
                "wait for an assignment change",
                Recipient::AnyBroker,
                |mut stub| async move { stub.hold_heartbeat(request.clone()).await },
            );

            match held.await {
                Ok(reply) if reply.has_news => return,
                Ok(_) => {}
                Err(_) => std::future::pending().await,
            }
        }
    }

    /// Deletes a consumer group that has no members, together with its committed offsets.
    ///
    /// # Errors
    /// [`crate::ErrorCode::GroupNotEmpty`] if the group has members. [`crate::ErrorCode::GroupNotFound`] if it does not
    /// exist. That also happens if an earlier attempt deleted the group and its response was lost.
    pub async fn delete_group(&self, group: &str) -> Result<(), AdminError> {
        let question = format!("delete group `{group}`");
        self.request(&question, Recipient::AnyBroker, |mut stub| {
            let request = api::DeleteConsumerGroupRequest {
                group: group.to_owned(),
            };
            async move { stub.delete_consumer_group(request).await }
        })
        .await?;
        Ok(())
    }
}

/// Flattens per-topic lists into single partitions.
pub(crate) fn flatten_partitions(
    topics: &[TopicPartitions],
) -> impl Iterator<Item = TopicPartition> {
    topics.iter().flat_map(|topic| {
        let name: std::sync::Arc<str> = topic.topic.as_str().into();
        topic
            .partitions
            .iter()
            .map(move |partition| TopicPartition {
                topic: name.clone(),
                partition: PartitionIndex(*partition),
            })
    })
}

/// Groups consecutive partitions of the same topic, preserving their order.
pub(crate) fn by_topic<'a>(
    partitions: impl IntoIterator<Item = &'a TopicPartition>,
) -> Vec<api::TopicPartitions> {
    let mut topics: Vec<api::TopicPartitions> = Vec::new();
    for partition in partitions {
        match topics.last_mut() {
            Some(last) if *last.topic == *partition.topic => {
                last.partitions.push(partition.partition.0)
            }
            _ => topics.push(api::TopicPartitions {
                topic: partition.topic.to_string(),
                partitions: vec![partition.partition.0],
            }),
        }
    }

    topics
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partition(committed: Option<u64>, start: Option<u64>, end: Option<u64>) -> GroupPartition {
        GroupPartition {
            partition: TopicPartition::new("t", PartitionIndex(0)),
            committed: committed.map(Offset),
            metadata: String::new(),
            start: start.map(Offset),
            end: end.map(Offset),
            member_id: None,
        }
    }

    #[test]
    fn lag_counts_only_retained_records() {
        assert_eq!(partition(Some(3), Some(0), Some(10)).lag(), Some(7));
        assert_eq!(
            partition(Some(3), Some(5), Some(10)).lag(),
            Some(5),
            "retention deleted records"
        );
        assert_eq!(partition(Some(10), Some(0), Some(10)).lag(), Some(0));
        assert_eq!(
            partition(Some(12), Some(0), Some(10)).lag(),
            Some(0),
            "the topic was recreated"
        );
        assert_eq!(partition(None, Some(0), Some(10)).lag(), None);
        assert_eq!(partition(Some(3), None, None).lag(), None);
    }

    #[test]
    fn grouping_by_topic_preserves_order() {
        let all = [("a", 2), ("a", 0), ("b", 1), ("a", 1)];
        let all =
            all.map(|(topic, partition)| TopicPartition::new(topic, PartitionIndex(partition)));
        let topics = by_topic(&all);
        assert_eq!(topics.len(), 3);
        assert_eq!(topics[0].partitions, [2, 0]);
        assert_eq!(
            flatten_partitions(&topics.convert()).collect::<Vec<_>>(),
            all
        );
    }
}
