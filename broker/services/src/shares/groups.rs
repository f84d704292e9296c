//! Heartbeats of share groups, and the requests of operators. Any broker answers them. The caller checks permissions.

use super::{ShareGroups, not_leader, unavailable, unexpected};
use crate::audit::{self, changes};
use crate::limits::DESCRIPTIONS_AT_ONCE;
use crate::limits::{
    SHARE_CALLS_AT_ONCE, SHARE_HEARTBEAT_GRACE, SHARE_LOOKUP_WAIT, SHARE_PREPARE_WAIT,
    SHARE_TOPIC_POLL_INTERVAL,
};
use futures_util::future::{BoxFuture, join_all};
use futures_util::{StreamExt, stream};
use raftline_collections::Order;
use raftline_coordinators::consumer_groups::types::{GroupError, GroupRequest, OffsetCommit};
use raftline_coordinators::shares::limits::STALL_TIME_MIN;
use raftline_proto::batch::{BatchHeader, BatchView, record_count};
use raftline_proto::ids::GroupId;
use raftline_proto::shares::call::Call;
use raftline_proto::shares::listings::Listing;
use raftline_proto::shares::reply::Response;
use raftline_proto::shares::request::Operation;
use raftline_proto::shares::reset::Start;
use raftline_proto::shares::{
    Assignment, Code, CopyStarts, Describe, Description, Empty, Failure, Forget, Head, Heartbeat,
    Inspect, LogPosition, Partition, QueueName, Request, Reset,
};
use raftline_proto::transactions::Isolation;
use raftline_shard::controller::group_configs::ShareSettings;
use raftline_shard::types::{DisplayName, FetchError};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// The share of the limit on descriptions that a group of unknown size takes: that of the most members.
pub(super) const DESCRIPTION_WEIGHT: u32 = 1000;

/// The member counts of all share groups, sorted by id. Empty if they are unknown.
#[derive(Debug)]
pub struct GroupSizes(Vec<Listing>);

static NO_SIZES: GroupSizes = GroupSizes(Vec::new());

impl GroupSizes {
    fn weight(&self, group: &str) -> u32 {
        let members = match self.0.binary_search_by(|it| it.group.as_str().cmp(group)) {
            Ok(position) => self.0[position].members,
            Err(_) if self.0.is_empty() => DESCRIPTION_WEIGHT,
            Err(_) => 0,
        };

        // A description also has the group's partitions.
        members.clamp(DESCRIPTION_WEIGHT / 100, DESCRIPTION_WEIGHT)
    }
}

/// The response to a heartbeat.
#[derive(Clone, Debug)]
pub struct ShareMembership {
    pub member_epoch: i32,
    pub heartbeat_interval: Duration,
    /// `None` if the member already has it.
    pub assignment: Option<Assignment>,
}

/// A group's progress in one partition.
#[derive(Clone, Debug)]
pub struct PartitionStatus {
    pub topic: String,
    pub partition: Partition,
    pub head: Head,
    /// The state of the log at `head.start`, or `None` if the partition's leader did not answer.
    pub log: Option<LogPosition>,
}

impl PartitionStatus {
    /// Returns the offset of the first unfinished record.
    #[must_use]
    pub fn start_offset(&self) -> u64 {
        self.head.start.max(self.log.map_or(0, |log| log.log_start))
    }

    /// Returns the number of unfinished and unread records. Unread offsets count even if they hold no record.
    #[must_use]
    pub fn backlog(&self) -> Option<u64> {
        let log = self.log?;
        Some(
            log.high_watermark
                .saturating_sub(self.head.end.max(log.log_start))
                + u64::from(self.head.unfinished),
        )
    }

    /// Returns the age of the first unfinished or unread record, by its timestamp, or `None` if there is none.
    #[must_use]
    pub fn oldest_age(&self, now: raftline_proto::time::Timestamp) -> Option<Duration> {
        let timestamp = self.log?.timestamp.filter(|timestamp| *timestamp >= 0)?;
        Some(Duration::from_millis(
            now.0.saturating_sub(timestamp).try_into().unwrap_or(0),
        ))
    }
}

impl ShareGroups {
    pub fn group_settings(&self, group: &str) -> ShareSettings {
        self.links
            .view
            .with_image(|image| ShareSettings::of_group(image, group))
    }

    /// Lets a member join, stay in or leave a group. The group's configs override the times in `heartbeat`.
    ///
    /// The start offsets of newly assigned partitions are fixed before the response, so that the member receives every
    /// record that is produced after it has its assignment.
    ///
    /// # Errors
    /// Returns the coordinator's error.
    pub fn heartbeat<'a>(
        self: &'a Arc<Self>,
        group: &'a str,
        mut heartbeat: Heartbeat,
    ) -> BoxFuture<'a, Result<ShareMembership, Failure>> {
        Box::pin(async move {
            let settings = self.group_settings(group);
            let millis = |time: Duration| u32::try_from(time.as_millis()).unwrap_or(u32::MAX);
            heartbeat.session_timeout_ms = millis(settings.session_timeout);
            if let Some(spread) = &mut heartbeat.spread {
                spread.silence_ms = millis(settings.heartbeat_interval + SHARE_HEARTBEAT_GRACE);
                spread.stall_ms = millis(settings.lock_duration.max(STALL_TIME_MIN));
            }

            let joins = heartbeat.member_epoch == 0;
            let operation = Operation::Heartbeat(heartbeat);
            let answer = if joins {
                self.ask_creating(group, operation).await
            } else {
                let answer = self.ask(group, operation, false).await;
                answer.map_err(|failure| match failure.code() {
                    // This error makes the member join again, which creates the group.
                    Code::GroupIdNotFound => Failure::new(Code::UnknownMemberId, failure.message),
                    _ => failure,
                })
            };
            let Response::Membership(membership) = answer? else {
                return Err(unexpected());
            };

            let preparations = membership.unprepared.into_iter().map(|partition| {
                self.lists.item(partition, async move {
                    let call = Call::Prepare(QueueName {
                        group: group.into(),
                        partition: Some(partition),
                    });
                    // If this fails, the first fetch fixes the start offset.
                    if let Ok((_, target)) = self.locate(partition) {
                        drop(self.deliver(target, &call).await);
                    }
                })
            });

            let preparing = self.lists.run(preparations).collect();
            drop(timeout(SHARE_PREPARE_WAIT, preparing).await);
            let interval_max = if membership.awaits_topic {
                SHARE_TOPIC_POLL_INTERVAL
            } else {
                Duration::MAX
            };
            let heartbeat_interval = settings.heartbeat_interval.min(interval_max);

            Ok(ShareMembership {
                member_epoch: membership.member_epoch,
                heartbeat_interval,
                assignment: membership.assignment,
            })
        })
    }

    /// Returns whether a share group has this id. Returns false if its coordinator does not answer quickly, so that
    /// consumer groups do not depend on it.
    pub async fn exists(self: &Arc<Self>, group: &str) -> bool {
        let asking = Box::pin(timeout(
            SHARE_LOOKUP_WAIT,
            self.ask(group, Operation::Find(Empty {}), false),
        ));
        matches!(asking.await, Ok(Ok(_)))
    }

    /// Returns whether a commit would create a consumer group with the id of a share group. The commits of an existing
    /// consumer group never wait for a share coordinator.
    pub async fn conflicts_with(self: &Arc<Self>, commit: &OffsetCommit) -> bool {
        commit.generation < 0
            && self.state_topic().is_some()
            && Box::pin(self.is_consumer_group(&commit.group)).await != Ok(true)
            && self.exists(&commit.group).await
    }

    /// Returns a group's members and its progress.
    ///
    /// # Errors
    /// Fails if the group does not exist, or has no coordinator.
    pub fn describe<'a>(
        self: &'a Arc<Self>,
        group: &'a str,
    ) -> BoxFuture<'a, Result<Description, Failure>> {
        self.describe_sized(group, &NO_SIZES, Describe::default())
    }

    /// Looks up the sizes of all groups, if that pays for a request that describes `count` of them.
    pub async fn sizes(self: &Arc<Self>, count: usize) -> GroupSizes {
        let mut listings = Vec::new();
        if count > DESCRIPTIONS_AT_ONCE {
            listings = Box::pin(self.list()).await.unwrap_or_default();
        }
        GroupSizes(listings)
    }

    /// Works like [`ShareGroups::describe`]. Many groups that are known to be small can be described at a time.
    pub fn describe_sized<'a>(
        self: &'a Arc<Self>,
        group: &'a str,
        sizes: &'a GroupSizes,
        wanted: Describe,
    ) -> BoxFuture<'a, Result<Description, Failure>> {
        Box::pin(async move {
            let _building = self.descriptions.acquire_many(sizes.weight(group)).await;
            match self.ask(group, Operation::Describe(wanted), false).await? {
                Response::Description(description) => Ok(description),
                _ => Err(unexpected()),
            }
        })
    }

    /// Adds the state of each partition's log to a group's progress, sorted by topic name and partition. Partitions of
    /// deleted topics are omitted.
    pub fn statuses<'a>(
        self: &'a Arc<Self>,
        description: &'a Description,
    ) -> BoxFuture<'a, Vec<PartitionStatus>> {
        Box::pin(async move {
            let deadline = tokio::time::Instant::now() + SHARE_LOOKUP_WAIT;
            let inspect = |(partition, head): (Partition, Head)| async move {
                let (topic, _) = self.locate(partition).ok()?;
                let log = self.inspect_log(partition, head.start, deadline).await;

                Some(PartitionStatus {
                    topic: topic.name.clone(),
                    partition,
                    head,
                    log,
                })
            };

            let heads: Vec<_> = description
                .partitions
                .iter()
                .filter_map(|it| it.partition.zip(it.head))
                .collect();
            let found: Vec<_> = stream::iter(heads)
                .map(inspect)
                .buffer_unordered(SHARE_CALLS_AT_ONCE)
                .collect()
                .await;
            let mut statuses: Vec<_> = found.into_iter().flatten().collect();

            statuses.order_by(|one, other| {
                (&one.topic, one.partition.index).cmp(&(&other.topic, other.partition.index))
            });
            statuses
        })
    }

    /// Asks a partition's leader for the bounds of its log, and for the timestamp of the record at `offset`. Returns
    /// `None` if the leader has not answered by the deadline.
    pub async fn inspect_log(
        self: &Arc<Self>,
        partition: Partition,
        offset: u64,
        deadline: tokio::time::Instant,
    ) -> Option<LogPosition> {
        let (_, target) = self.locate(partition).ok()?;
        let call = Call::Inspect(Inspect {
            partition: Some(partition),
            offset,
        });

        match tokio::time::timeout_at(deadline, self.deliver(target, &call)).await {
            Ok(Ok(Response::Position(position))) => Some(position),
            _ => None,
        }
    }

    /// Lists the groups of all coordinators, sorted by id.
    ///
    /// # Errors
    /// Fails if a coordinator does not answer.
    pub async fn list(self: &Arc<Self>) -> Result<Vec<Listing>, Failure> {
        self.list_where(|_| true).await
    }

    /// Lists the groups that this broker coordinates, sorted by id.
    ///
    /// # Errors
    /// Fails like [`ShareGroups::list`].
    pub async fn list_here(self: &Arc<Self>) -> Result<Vec<Listing>, Failure> {
        self.list_where(|coordinator| self.leader(coordinator) == Some(self.links.own))
            .await
    }

    /// Sets the start offsets of a group without members, and creates the group if necessary. Audits the change.
    ///
    /// # Errors
    /// Fails if the group has members, or has no coordinator.
    pub fn reset<'a>(
        self: &'a Arc<Self>,
        group: &'a str,
        starts: &'a [(Partition, u64)],
    ) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            let change = || {
                let name = |partition: &Partition| {
                    self.locate(*partition)
                        .map(|(topic, _)| topic.name.clone())
                        .unwrap_or_default()
                };
                let mut offsets = serde_json::Map::new();
                for (partition, offset) in starts.iter() {
                    offsets.insert(
                        format!("{}/{}", name(partition), partition.index),
                        json!(offset),
                    );
                }

                changes::one(
                    "reset-offsets",
                    format!("group:{group}"),
                    json!({ "offsets": offsets }),
                )
            };

            let starts = starts
                .iter()
                .map(|&(partition, offset)| Start {
                    partition: Some(partition),
                    offset,
                })
                .collect();

            audit::recorded(
                change,
                self.ask_creating(group, Operation::Reset(Reset { starts })),
                changes::outcome,
            )
            .await
            .map(drop)
        })
    }

    /// Sets start offsets for a cluster link, and creates the group if necessary.
    ///
    /// # Errors
    /// Fails like [`ShareGroups::reset`], or if a start offset is no longer the expected one.
    pub async fn copy_starts(
        self: &Arc<Self>,
        group: &str,
        copy: CopyStarts,
    ) -> Result<(), Failure> {
        self.ask_creating(group, Operation::CopyStarts(copy))
            .await
            .map(drop)
    }

    /// Deletes the progress that a group without members has in these topics. Audits the change.
    ///
    /// # Errors
    /// Fails if the group does not exist, has members, or has no coordinator.
    pub fn delete_offsets<'a>(
        self: &'a Arc<Self>,
        group: &'a str,
        topics: &'a [String],
    ) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            let change = || {
                changes::one(
                    "delete-offsets",
                    format!("group:{group}"),
                    json!({ "topics": topics }),
                )
            };

            let deleting = self.ask(
                group,
                Operation::Forget(Forget {
                    topics: topics.to_vec(),
                }),
                false,
            );
            audit::recorded(change, deleting, changes::outcome)
                .await
                .map(drop)
        })
    }

    /// Deletes a group without members, and audits that. As in Kafka, its configs remain.
    ///
    /// # Errors
    /// Fails like [`ShareGroups::delete_offsets`].
    pub fn delete<'a>(self: &'a Arc<Self>, group: &'a str) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            let change = || changes::one("delete-group", format!("group:{group}"), json!({}));
            audit::recorded(
                change,
                self.ask(group, Operation::Delete(Empty {}), false),
                changes::outcome,
            )
            .await
            .map(drop)
        })
    }

    /// Returns the bounds of a partition that this broker leads, and the timestamp at `offset`.
    pub(super) async fn log_position(
        &self,
        group: GroupId,
        mut offset: u64,
    ) -> Result<LogPosition, Failure> {
        loop {
            let found = match self
                .fetch(
                    group,
                    offset,
                    Isolation::ReadUncommitted,
                    (1, Duration::ZERO),
                )
                .await
            {
                Ok(found) => found,
                Err(FetchError::OffsetOutOfRange {
                    start_offset,
                    high_watermark,
                    ..
                }) if start_offset <= high_watermark => {
                    offset = offset.max(start_offset.0).min(high_watermark.0);
                    continue;
                }
                Err(_) => return Err(not_leader()),
            };
            let batch = found.batches.iter().find(|batch| record_count(batch) > 0);
            let view = batch.and_then(|batch| BatchView::open(batch).ok());
            let record = view
                .iter()
                .flat_map(BatchView::records)
                .map_while(Result::ok)
                .find(|record| record.offset.0 >= offset);

            // A marker or an emptied batch has no record, but its timestamp is close to that of the next one.
            let nearby = found
                .batches
                .last()
                .and_then(|batch| BatchHeader::decode(batch).ok())
                .map(|header| header.max_timestamp);
            let timestamp = record
                .map(|record| record.timestamp)
                .or(nearby)
                .map(|timestamp| timestamp.0);

            return Ok(LogPosition {
                log_start: found.start_offset.0,
                high_watermark: found.high_watermark.0,
                timestamp,
            });
        }
    }

    /// Sends a request that creates its group, unless a consumer group has the same id.
    async fn ask_creating(
        self: &Arc<Self>,
        group: &str,
        operation: Operation,
    ) -> Result<Response, Failure> {
        self.create_state_topic().await?;
        match self.ask(group, operation.clone(), false).await {
            Err(failure) if failure.code() == Code::GroupIdNotFound => {}
            answer => return answer,
        }

        self.check_not_consumer_group(group).await?;
        self.ask(group, operation, true).await
    }

    /// Checks that a share group may be created with this id.
    ///
    /// # Errors
    /// A consumer group has the id, or its coordinator does not answer.
    pub async fn check_not_consumer_group(&self, group: &str) -> Result<(), Failure> {
        if self.is_consumer_group(group).await? {
            let why = format!(
                "{} is a consumer group, not a share group: choose another id, or delete that group",
                DisplayName(group)
            );
            return Err(Failure::new(Code::GroupIdNotFound, why));
        }

        Ok(())
    }

    async fn is_consumer_group(&self, group: &str) -> Result<bool, Failure> {
        for request in [
            GroupRequest::Describe {
                group: group.into(),
            },
            GroupRequest::ConsumerDescribe {
                group: group.into(),
            },
        ] {
            let asking = Box::pin(self.consumer_groups.ask_group_coordinator(request, None));
            match asking.await.map(|found| found.answer) {
                Ok(Err(GroupError::GroupIdNotFound)) => {}
                Ok(Ok(_)) => return Ok(true),
                Ok(Err(_)) | Err(_) => return Err(unavailable()),
            }
        }

        Ok(false)
    }

    async fn list_where(
        self: &Arc<Self>,
        is_asked: impl Fn(GroupId) -> bool,
    ) -> Result<Vec<Listing>, Failure> {
        let _building = self.descriptions.acquire_many(DESCRIPTION_WEIGHT).await;
        let call = Call::Coordinator(Request {
            operation: Some(Operation::List(Empty {})),
            ..Request::default()
        });
        let topic = self.state_topic();
        let mut groups = Vec::new();
        let coordinators = topic
            .iter()
            .flat_map(|topic| &topic.partitions)
            .map(|partition| partition.group);

        let coordinators: Vec<_> = coordinators
            .filter(|coordinator| is_asked(*coordinator))
            .collect();
        for answer in join_all(
            coordinators
                .into_iter()
                .map(|coordinator| self.deliver(coordinator, &call)),
        )
        .await
        {
            let Response::Listings(listings) = answer? else {
                return Err(unexpected());
            };
            groups.extend(listings.groups);
        }

        groups.order_by(|one, other| one.group.cmp(&other.group));
        Ok(groups)
    }
}
