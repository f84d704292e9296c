//! Admin requests for share groups and their configs, and the heartbeats of their members.

use super::{Admin, OffsetReset, Recipient, Reply};
use crate::descriptions::{ConfigEntry, ShareGroupDescription, ShareGroupInfo};
use crate::error::{AdminError, ErrorCode};
use crate::record::TopicPartition;
use crate::session::Session;
use crate::start_at::StartAt;
use crate::wire::Convert;
use raftline_proto::api;
use raftline_proto::ids::{Offset, PartitionIndex};
use raftline_proto::limits::MESSAGE_BYTES_MAX;
use raftline_proto::queues::{self as pb, queues_client::QueuesClient};
use std::collections::BTreeMap;
use std::time::Duration;

impl Admin {
    /// Lists the share groups, sorted by id.
    ///
    /// # Errors
    /// Not all coordinators answered in time.
    pub async fn share_groups(&self) -> Result<Vec<ShareGroupInfo>, AdminError> {
        let reply = self
            .ask_queues("list the share groups", |mut stub| async move {
                stub.list_share_groups(pb::ListShareGroupsRequest {}).await
            })
            .await?;

        Ok(reply
            .groups
            .into_iter()
            .map(|it| ShareGroupInfo {
                group: it.group,
                members: it.members,
            })
            .collect())
    }

    /// Returns a share group's members and its progress in each partition.
    ///
    /// # Errors
    /// [`ErrorCode::GroupNotFound`] if it does not exist.
    pub async fn describe_share_group(
        &self,
        group: &str,
    ) -> Result<ShareGroupDescription, AdminError> {
        self.ask_queues(
            &format!("describe share group `{group}`"),
            |mut stub| async move {
                stub.describe_share_group(pb::DescribeShareGroupRequest {
                    group: group.to_owned(),
                })
                .await
            },
        )
        .await
        .map(ShareGroupDescription::of)
    }

    /// Computes the start offsets that would reset a share group to `to` in the given partitions (all if empty). This
    /// changes nothing; apply the result with [`Admin::reset_share_group`].
    ///
    /// # Errors
    /// The topic or a partition does not exist, or an offset is out of range.
    pub async fn plan_share_reset(
        &self,
        group: &str,
        topic: &str,
        partitions: &[PartitionIndex],
        to: StartAt,
    ) -> Result<Vec<OffsetReset>, AdminError> {
        let mut indexes = partitions.to_vec();
        if indexes.is_empty() {
            let described = self.describe_topic(topic).await?.topic.unwrap_or_default();
            indexes.extend(
                described
                    .partitions
                    .iter()
                    .map(|found| PartitionIndex(found.partition)),
            );
        }

        let partitions: Vec<_> = indexes
            .into_iter()
            .map(|index| TopicPartition::new(topic, index))
            .collect();
        let progress = match self.describe_share_group(group).await {
            Err(error) if error.code() == Some(ErrorCode::GroupNotFound) => Vec::new(),
            described => described?.partitions,
        };
        let starts: BTreeMap<_, _> = progress
            .into_iter()
            .map(|it| (it.partition, it.start_offset))
            .collect();

        let targets = match to {
            StartAt::Offset(offset) => self.check_offset_in_range(&partitions, offset).await?,
            StartAt::Start | StartAt::End | StartAt::Timestamp(_) => {
                self.list_offsets(&partitions, to).await?
            }
        };

        let reset = |(partition, to)| OffsetReset {
            from: starts.get(&partition).copied(),
            partition,
            to,
        };
        Ok(partitions.into_iter().zip(targets).map(reset).collect())
    }

    /// Sets a share group's start offsets, and creates the group if necessary. In these partitions, every record from
    /// the new offset is delivered, even if it was acknowledged before.
    ///
    /// # Errors
    /// [`ErrorCode::GroupNotEmpty`] if the group has members; [`ErrorCode::GroupTypeMismatch`] if it is a consumer group.
    pub async fn reset_share_group(
        &self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, Offset>,
    ) -> Result<(), AdminError> {
        let offsets = offsets.iter().map(|(partition, offset)| pb::StartOffset {
            topic: partition.topic.to_string(),
            partition: partition.partition.0,
            offset: offset.get(),
        });
        let request = &pb::ResetShareGroupRequest {
            group: group.to_owned(),
            offsets: offsets.collect(),
        };

        let question = format!("reset share group `{group}`");
        self.ask_queues(&question, |mut stub| async move {
            stub.reset_share_group(request.clone()).await
        })
        .await
        .map(drop)
    }

    /// Deletes a share group's progress in these topics.
    ///
    /// # Errors
    /// [`ErrorCode::GroupNotFound`]; [`ErrorCode::GroupNotEmpty`] if the group has members.
    pub async fn delete_share_group_offsets(
        &self,
        group: &str,
        topics: Vec<String>,
    ) -> Result<(), AdminError> {
        let request = &pb::DeleteShareGroupOffsetsRequest {
            group: group.to_owned(),
            topics,
        };
        self.ask_queues(
            &format!("delete offsets of share group `{group}`"),
            |mut stub| async move { stub.delete_share_group_offsets(request.clone()).await },
        )
        .await
        .map(drop)
    }

    /// Deletes a share group that has no members, together with its progress. Its configs remain.
    ///
    /// # Errors
    /// As [`Admin::delete_group`].
    pub async fn delete_share_group(&self, group: &str) -> Result<(), AdminError> {
        self.ask_queues(
            &format!("delete share group `{group}`"),
            |mut stub| async move {
                stub.delete_share_group(pb::DeleteShareGroupRequest {
                    group: group.to_owned(),
                })
                .await
            },
        )
        .await
        .map(drop)
    }

    /// Lists the ids that have group configs, sorted. They include consumer groups, and groups that do not exist yet.
    ///
    /// # Errors
    /// Not all coordinators answered in time.
    pub async fn configured_groups(&self) -> Result<Vec<String>, AdminError> {
        self.ask_queues("list the groups that have configs", |mut stub| async move {
            stub.list_share_groups(pb::ListShareGroupsRequest {}).await
        })
        .await
        .map(|reply| reply.configured)
    }

    /// Returns every config of a share group, sorted by name. The group need not exist.
    ///
    /// # Errors
    /// No broker answered in time.
    pub async fn group_configs(&self, group: &str) -> Result<Vec<ConfigEntry>, AdminError> {
        self.ask_queues(
            &format!("describe the configs of group `{group}`"),
            |mut stub| async move {
                stub.describe_group_configs(pb::DescribeGroupConfigsRequest {
                    group: group.to_owned(),
                })
                .await
            },
        )
        .await
        .map(|reply| reply.configs.convert())
    }

    /// Sets some configs of a share group and resets others to their defaults, atomically. The group need not exist.
    /// Naming a dead-letter topic needs the `Write` permission on that topic.
    ///
    /// # Errors
    /// [`ErrorCode::InvalidConfig`] names the config and its valid values.
    pub async fn alter_group_configs(
        &self,
        group: &str,
        set: BTreeMap<String, String>,
        reset: Vec<String>,
    ) -> Result<(), AdminError> {
        let request = &pb::AlterGroupConfigsRequest {
            group: group.to_owned(),
            set,
            reset,
        };
        let question = format!("change the configs of group `{group}`");

        self.ask_queues(&question, |mut stub| async move {
            stub.alter_group_configs(request.clone()).await
        })
        .await
        .map(drop)
    }

    /// Sends a member's heartbeat, retrying for at most `patience`.
    pub(crate) async fn share_heartbeat(
        &self,
        patience: Duration,
        request: &pb::ShareGroupHeartbeatRequest,
    ) -> Result<pb::ShareGroupHeartbeatReply, AdminError> {
        let question = format!("send a heartbeat to share group `{}`", request.group);
        self.request_on_session(
            patience,
            &question,
            Recipient::AnyBroker,
            |session| async move {
                queue_stub(session)
                    .share_group_heartbeat(request.clone())
                    .await
            },
        )
        .await
    }

    async fn ask_queues<
        R: Reply,
        F: Future<Output = Result<tonic::Response<R>, tonic::Status>> + Send,
    >(
        &self,
        question: &str,
        call: impl Fn(QueuesClient<Session>) -> F + Sync,
    ) -> Result<R, AdminError> {
        let call = |session| call(queue_stub(session));
        self.request_on_session(
            self.cluster.config.request_timeout,
            question,
            Recipient::AnyBroker,
            call,
        )
        .await
    }
}

pub(crate) fn queue_stub(session: Session) -> QueuesClient<Session> {
    QueuesClient::new(session)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

macro_rules! replies {
    ($($reply:ident: $changes_state:literal),*) => {
        $(impl Reply for pb::$reply {
            const CHANGES_STATE: bool = $changes_state;
            fn error(&mut self) -> Option<api::Error> {
                self.error.take()
            }
        })*
    };
}

replies!(ShareGroupHeartbeatReply: false, ListShareGroupsReply: false, DescribeShareGroupReply: false, DescribeGroupConfigsReply: false);
