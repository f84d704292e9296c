//! Admin requests that read, commit, delete and reset the offsets of consumer groups.

use super::groups::by_topic;
use super::{Admin, Recipient, TransactionOwner};
use crate::config::Isolation;
use crate::descriptions::CommittedOffset;
use crate::error::{AdminError, ErrorCode, Refusal};
use crate::limits::{OFFSET_LOOKUPS_MAX, OFFSETS_PER_REQUEST};
use crate::record::TopicPartition;
use crate::start_at::StartAt;
use crate::wire::Convert;
use raftline_proto::api;
use raftline_proto::ids::{Offset, PartitionIndex};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::task::JoinSet;

/// A planned change to a committed offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetReset {
    pub partition: TopicPartition,
    /// The current committed offset, if any.
    pub from: Option<Offset>,
    /// The new offset.
    pub to: Offset,
}

impl Admin {
    /// Returns a group's committed offsets for the given partitions, in the same order, or all of them if the list is empty.
    /// A group that does not exist has no offsets.
    ///
    /// # Errors
    /// No coordinator answered in time.
    pub async fn committed_offsets(
        &self,
        group: &str,
        partitions: &[TopicPartition],
    ) -> Result<Vec<CommittedOffset>, AdminError> {
        let question = format!("get the committed offsets of group `{group}`");
        let mut offsets = Vec::new();
        let require_stable = self.isolation == Isolation::ReadCommitted;

        // An empty list requests all offsets at once.
        let parts = partitions.chunks(OFFSETS_PER_REQUEST).map(by_topic);
        let parts = if partitions.is_empty() {
            vec![Vec::new()]
        } else {
            parts.collect()
        };

        for partitions in parts {
            let request = api::FetchOffsetsRequest {
                group: group.to_owned(),
                partitions,
                require_stable,
            };
            let reply = self
                .request(&question, Recipient::AnyBroker, |mut stub| {
                    let request = request.clone();
                    async move { stub.fetch_offsets(request).await }
                })
                .await?;

            offsets.extend(reply.offsets.into_iter().map(Convert::convert));
        }

        Ok(offsets)
    }

    /// Commits offsets for a group without joining it.
    ///
    /// # Errors
    /// [`ErrorCode::GroupNotEmpty`] if the group has members.
    pub async fn commit_offsets(
        &self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, Offset>,
    ) -> Result<(), AdminError> {
        let patience = self.cluster.config.request_timeout;
        self.commit_as(patience, group, None, None, offsets, &BTreeMap::new())
            .await
    }

    /// Commits offsets on behalf of `member`, which is a member id and epoch. With `None`, commits as a client outside
    /// the group. With a `transaction`, the offsets take effect only if that transaction commits.
    pub(crate) async fn commit_as(
        &self,
        patience: Duration,
        group: &str,
        member: Option<(&str, i32)>,
        transaction: Option<&TransactionOwner>,
        offsets: &BTreeMap<TopicPartition, Offset>,
        raft_groups: &BTreeMap<TopicPartition, u64>,
    ) -> Result<(), AdminError> {
        let question = format!("commit offsets of group `{group}`");
        let (member_id, member_epoch) = member.unwrap_or_default();
        let offsets: Vec<_> = offsets
            .iter()
            .map(|(partition, offset)| api::CommittedOffset {
                topic: partition.topic.to_string(),
                partition: partition.partition.0,
                offset: Some(offset.get()),
                metadata: String::new(),
                raft_group: raft_groups.get(partition).copied().unwrap_or_default(),
            })
            .collect();

        let mut failures = Vec::new();
        for offsets in offsets.chunks(OFFSETS_PER_REQUEST) {
            let request = api::CommitOffsetsRequest {
                group: group.to_owned(),
                member_id: member_id.to_owned(),
                member_epoch,
                offsets: offsets.to_vec(),
            };
            let reply = match transaction {
                Some(owner) => {
                    self.commit_in_transaction(patience, &question, owner, request)
                        .await?
                }
                None => {
                    self.request_within(patience, &question, Recipient::AnyBroker, |mut stub| {
                        let request = request.clone();
                        async move { stub.commit_offsets(request).await }
                    })
                    .await?
                }
            };

            failures.extend(reply.failures);
        }

        none_failed(failures)
    }

    /// Deletes committed offsets.
    ///
    /// # Errors
    /// [`ErrorCode::GroupNotFound`]; [`ErrorCode::GroupSubscribedToTopic`] while members read the topic.
    pub async fn delete_offsets(
        &self,
        group: &str,
        partitions: &[TopicPartition],
    ) -> Result<(), AdminError> {
        let question = format!("delete offsets of group `{group}`");
        for partitions in partitions.chunks(OFFSETS_PER_REQUEST) {
            let request = api::DeleteOffsetsRequest {
                group: group.to_owned(),
                partitions: by_topic(partitions),
            };
            let reply = self
                .request(&question, Recipient::AnyBroker, |mut stub| {
                    let request = request.clone();
                    async move { stub.delete_offsets(request).await }
                })
                .await?;

            none_failed(reply.failures)?;
        }

        Ok(())
    }

    /// Computes the offsets that would reset a group to `to` in the given partitions (all if empty). This changes nothing;
    /// apply the result with [`Admin::commit_offsets`].
    ///
    /// # Errors
    /// The topic or a partition does not exist, or an offset is out of range.
    pub async fn plan_reset(
        &self,
        group: &str,
        topic: &str,
        partitions: &[PartitionIndex],
        to: StartAt,
    ) -> Result<Vec<OffsetReset>, AdminError> {
        let partitions = if partitions.is_empty() {
            let described = self.describe_topic(topic).await?.topic.unwrap_or_default();
            described
                .partitions
                .iter()
                .map(|found| PartitionIndex(found.partition))
                .collect()
        } else {
            partitions.to_vec()
        };

        let partitions: Vec<TopicPartition> = partitions
            .into_iter()
            .map(|partition| TopicPartition::new(topic, partition))
            .collect();
        let committed = self.committed_offsets(group, &partitions).await?;
        let targets = match to {
            StartAt::Offset(offset) => self.check_offset_in_range(&partitions, offset).await?,
            StartAt::Start | StartAt::End | StartAt::Timestamp(_) => {
                self.list_offsets(&partitions, to).await?
            }
        };

        let resets = partitions.into_iter().zip(committed).zip(targets).map(
            |((partition, committed), to)| OffsetReset {
                partition,
                from: committed.offset.map(Offset),
                to,
            },
        );
        Ok(resets.collect())
    }

    /// Returns a list that repeats the offset `asked` once per partition. Fails if the offset is below the start or
    /// beyond the end of any of the partitions.
    pub(crate) async fn check_offset_in_range(
        &self,
        partitions: &[TopicPartition],
        asked: Offset,
    ) -> Result<Vec<Offset>, AdminError> {
        let starts = self.list_offsets(partitions, StartAt::Start).await?;
        let ends = self.high_watermarks(partitions).await?;
        for ((partition, start), end) in partitions.iter().zip(starts).zip(ends) {
            if !(start..=end).contains(&asked) {
                let message = format!(
                    "{partition} has no offset {asked}: choose one from {start} through {end}"
                );
                return Err(Refusal {
                    code: ErrorCode::OffsetOutOfRange,
                    message,
                }
                .into());
            }
        }

        Ok(vec![asked; partitions.len()])
    }

    /// Returns each partition's high watermark, which is the highest valid position at any isolation level.
    pub(crate) async fn high_watermarks(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<Vec<Offset>, AdminError> {
        self.clone()
            .with_isolation(Isolation::ReadUncommitted)
            .list_offsets(partitions, StartAt::End)
            .await
    }

    /// Looks up an offset in each partition, and returns the offsets in the same order.
    ///
    /// # Errors
    /// As [`Admin::offset`], if any lookup fails.
    pub async fn list_offsets(
        &self,
        partitions: &[TopicPartition],
        at: StartAt,
    ) -> Result<Vec<Offset>, AdminError> {
        let mut offsets = vec![Offset::ZERO; partitions.len()];
        let mut asked = JoinSet::new();
        for (position, partition) in partitions.iter().cloned().enumerate() {
            if asked.len() >= OFFSET_LOOKUPS_MAX {
                collect_offset(&mut asked, &mut offsets).await?;
            }

            let admin = self.clone();
            asked.spawn(async move {
                Ok((
                    position,
                    admin
                        .offset(&partition.topic, partition.partition, at)
                        .await?,
                ))
            });
        }

        while !asked.is_empty() {
            collect_offset(&mut asked, &mut offsets).await?;
        }
        Ok(offsets)
    }
}

/// Waits for one of the running offset lookups to finish, and stores its result in `offsets`.
async fn collect_offset(
    asked: &mut JoinSet<Result<(usize, Offset), AdminError>>,
    offsets: &mut [Offset],
) -> Result<(), AdminError> {
    // A task is aborted only when the runtime shuts down, and then the result is never read.
    if let Some(Ok(answer)) = asked.join_next().await {
        let (position, offset) = answer?;
        offsets[position] = offset;
    }
    Ok(())
}

fn none_failed(failures: Vec<api::PartitionFailure>) -> Result<(), AdminError> {
    match failures.into_iter().next() {
        None => Ok(()),
        Some(first) => {
            let why = crate::cluster::refusal(first.error.unwrap_or_default());
            let message = format!("{}/{}: {}", first.topic, first.partition, why.message);
            Err(Refusal { message, ..why }.into())
        }
    }
}
