//! The task that reads one assigned partition. It subscribes at the leader, and resumes at the next offset after a
//! leader change. It retries retriable errors for as long as the partition is assigned.

use super::chunk;
use super::{Chunk, Message};
use crate::clock;
use crate::cluster::{Backoff, Cluster, NO_LEADER, refusal};
use crate::config::{ConsumerConfig, MissingTopic, OutOfRange};
use crate::connection::{
    BROKER_DISCONNECTED, Stub, SubscriptionSlot, describe_status, final_refusal,
};
use crate::error::{ConsumeError, ErrorCode};
use crate::limits::SUBSCRIPTION_MESSAGE_BYTES;
use crate::start_at::StartAt;
use crate::wire::Convert;
use raftline_proto::api;
use raftline_proto::ids::{NodeId, Offset, PartitionIndex};
use std::sync::Arc;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::Instant;

pub(crate) struct Subscription {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) config: ConsumerConfig,
    pub(crate) topic: Arc<str>,
    pub(crate) partition: PartitionIndex,
    pub(crate) generation: u64,
    /// Where reading resumes after a reconnect. It begins as the requested starting point, and becomes an exact offset
    /// as soon as a broker reports one.
    pub(crate) next: StartAt,
    /// The id of the partition's Raft group, once a broker has reported it. A different id shows that the topic was
    /// recreated, so that the offset in `next` is no longer valid.
    pub(crate) raft_group: Option<u64>,
    pub(crate) messages: mpsc::Sender<Message>,
    pub(crate) budget: Arc<Semaphore>,
    /// When the partition was first reported as unknown.
    pub(crate) unknown_since: Option<Instant>,
    /// The partition's last setback when `next` was reached, once a broker has reported it.
    pub(crate) setback_stamp: Option<u64>,
    /// Whether a group consumer handles every [`ConsumeError::SetBack`].
    pub(crate) is_member: bool,
}

/// Why a stream of records ended.
enum StreamEnd {
    /// Refresh the metadata, then retry.
    Refresh(String),
    /// The broker cannot read its disk or the bucket. Refresh the metadata, because another replica may take over.
    Unreadable(String),
    /// Retry after a backoff.
    Pause(String),
    /// The position has changed, so subscribe again immediately.
    Moved,
    /// The consumer was dropped.
    Dropped,
    /// Stop, and report this error to the consumer.
    Failed(ConsumeError),
}

impl Subscription {
    pub(crate) async fn run(mut self) {
        self.cluster.track_topic(&self.topic);
        let mut backoff = Backoff::new(&self.cluster.config);
        let mut stale_view = None;
        let mut warned_at = None;
        loop {
            let end = match self.find_leader(stale_view).await {
                Ok((stub, _seat)) => self.read(stub, &mut backoff).await,
                Err(end) => end,
            };

            match end {
                StreamEnd::Moved => continue,
                StreamEnd::Dropped => return,
                StreamEnd::Failed(error) => {
                    let failed = Message::Failed {
                        generation: self.generation,
                        error,
                    };
                    // The send fails only if the consumer was dropped.
                    let _ = self.messages.send(failed).await;
                    return;
                }
                StreamEnd::Refresh(reason) => {
                    self.log_interruption(&reason);
                    stale_view = Some(self.cluster.view().version);
                }
                StreamEnd::Unreadable(reason) => {
                    // An outage of the bucket can last for hours, so warn once per position.
                    if warned_at.replace(self.next) != Some(self.next) {
                        tracing::warn!(topic = %self.topic, partition = %self.partition, reason, "the next \
                            records are unavailable; the consumer waits and retries");
                    }
                    stale_view = Some(self.cluster.view().version);
                }
                StreamEnd::Pause(reason) => self.log_interruption(&reason),
            }

            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    fn log_interruption(&self, reason: &str) {
        tracing::debug!(topic = %self.topic, partition = %self.partition, reason, "reading was \
            interrupted; the consumer retries by itself");
    }

    /// Connects to the partition's leader. `stale` is a version of the cached metadata that turned out to be wrong. The
    /// metadata is refreshed first, unless the cache is newer than that version and names a leader.
    async fn find_leader(
        &mut self,
        stale: Option<u64>,
    ) -> Result<(Stub, SubscriptionSlot), StreamEnd> {
        let mut view = self.cluster.view();
        let fresh = stale.is_none_or(|stale| view.version > stale);
        if !fresh || view.leader(&self.topic, self.partition.0).is_none() {
            let refreshed = self
                .cluster
                .refresh(view.version, MissingTopic::Refuse)
                .await;
            view = refreshed
                .map_err(|tried| StreamEnd::Pause(format!("no broker answered. Tried {tried}")))?;
        }

        match view.leader(&self.topic, self.partition.0) {
            Some((_, address)) => self
                .cluster
                .connections
                .reserve_subscription(address)
                .map_err(|error| StreamEnd::Refresh(error.to_string())),
            None => {
                if let Some(refusal) = view.denial(&self.topic) {
                    return Err(StreamEnd::Failed(ConsumeError::Refused {
                        topic: self.topic.to_string(),
                        partition: self.partition,
                        refusal,
                    }));
                }

                let partition = view
                    .topics
                    .get(&*self.topic)
                    .map(|topic| topic.partitions.len());
                if partition.is_none_or(|count| count <= self.partition.0 as usize) {
                    return Err(self.handle_unknown_partition());
                }

                Err(StreamEnd::Refresh(NO_LEADER.into()))
            }
        }
    }

    /// Handles a report that the partition does not exist. Fails only after `unknown_timeout`, since brokers learn of a
    /// new topic at different times.
    fn handle_unknown_partition(&mut self) -> StreamEnd {
        let now = clock::monotonic();
        let waited = now.duration_since(*self.unknown_since.get_or_insert(now));
        if waited < self.config.unknown_timeout {
            return StreamEnd::Refresh(
                "the partition was not found: it may be new, or deleted".into(),
            );
        }

        let topic = self.topic.to_string();
        StreamEnd::Failed(ConsumeError::UnknownPartition {
            topic,
            partition: self.partition,
            waited,
        })
    }

    /// Replaces `StartAt::End` with the partition's current end offset. If the end were looked up again after a
    /// reconnect, the records written in between would be skipped.
    async fn resolve_end_offset(&mut self, stub: &mut Stub) -> Result<(), StreamEnd> {
        if self.next != StartAt::End {
            return Ok(());
        }

        let request = api::ListOffsetRequest {
            topic: self.topic.to_string(),
            partition: self.partition.0,
            at: Some(api::list_offset_request::At::End(true)),
            consistency: 0,
            isolation: self.config.isolation.convert().into(),
        };
        let reply = stub
            .list_offset(request)
            .await
            .map_err(|status| self.handle_call_failure(&status))?;
        let reply = reply.into_inner();

        if let Some(error) = reply.error {
            return Err(self.handle_error(error));
        }

        self.next = StartAt::Offset(Offset(reply.offset));
        Ok(())
    }

    /// Decides whether to retry a failed gRPC call. Every failure is retried except an authorisation failure. That
    /// includes `UNIMPLEMENTED`, which may come from another program that is briefly using the broker's address.
    fn handle_call_failure(&self, status: &tonic::Status) -> StreamEnd {
        match final_refusal(status) {
            Some(refusal) if refusal.code == ErrorCode::NotAuthorized => {
                let topic = self.topic.to_string();
                let partition = self.partition;
                StreamEnd::Failed(ConsumeError::Refused {
                    topic,
                    partition,
                    refusal,
                })
            }
            Some(_) | None => StreamEnd::Refresh(describe_status(status)),
        }
    }

    /// Subscribes at one broker and forwards its responses until the stream ends.
    async fn read(&mut self, mut stub: Stub, backoff: &mut Backoff) -> StreamEnd {
        if let Err(end) = self.resolve_end_offset(&mut stub).await {
            return end;
        }

        let request = api::FetchRequest {
            topic: self.topic.to_string(),
            partition: self.partition.0,
            from: Some(self.next.convert()),
            min_bytes: 1,
            max_bytes: SUBSCRIPTION_MESSAGE_BYTES,
            max_wait_ms: 0,
            setback_stamp: self.setback_stamp,
            consistency: 0,
            isolation: self.config.isolation.convert().into(),
        };

        let mut replies = match stub.subscribe(request).await {
            Ok(response) => response.into_inner(),
            Err(status) => return self.handle_call_failure(&status),
        };

        loop {
            match replies.message().await {
                Ok(Some(reply)) => {
                    if let Err(end) = self.handle_response(reply).await {
                        return end;
                    }
                    backoff.reset();
                    self.unknown_since = None;
                }
                Ok(None) => return StreamEnd::Refresh(BROKER_DISCONNECTED.into()),
                Err(status) => return StreamEnd::Refresh(describe_status(&status)),
            }
        }
    }

    async fn handle_response(&mut self, reply: api::FetchReply) -> Result<(), StreamEnd> {
        if reply.raft_group != 0
            && self
                .raft_group
                .is_some_and(|known| known != reply.raft_group)
        {
            return Err(StreamEnd::Failed(ConsumeError::TopicReplaced {
                topic: self.topic.to_string(),
                partition: self.partition,
            }));
        }

        if let Some(error) = reply.error {
            return Err(self.handle_error(error));
        }

        self.raft_group = self
            .raft_group
            .or((reply.raft_group != 0).then_some(reply.raft_group));

        self.check_setback(&reply)?;

        let next = match self.next {
            StartAt::Offset(next) => next,
            StartAt::Start | StartAt::End | StartAt::Timestamp(_) => Offset(reply.from_offset),
        };
        let batches = chunk::open(&reply.batches, next).map_err(|reason| {
            StreamEnd::Failed(ConsumeError::Corrupt {
                topic: self.topic.to_string(),
                partition: self.partition,
                offset: next,
                reason,
            })
        })?;

        let unpacked: usize = batches
            .iter()
            .map(raftline_proto::batch::BatchView::decompressed_bytes)
            .sum();
        let bytes = unpacked
            .max(reply.batches.len())
            .clamp(1, self.config.prefetch_bytes.max(1));
        let permits = u32::try_from(bytes).unwrap_or(u32::MAX);
        let permit = self
            .budget
            .clone()
            .acquire_many_owned(permits)
            .await
            .map_err(|_| StreamEnd::Dropped)?;

        self.next = StartAt::Offset(
            batches
                .last()
                .map_or(next, |last| last.header().next_offset()),
        );

        let chunk = Chunk {
            topic: self.topic.clone(),
            partition: self.partition,
            generation: self.generation,
            next,
            high_watermark: Offset(reply.high_watermark),
            raft_group: self.raft_group,
            batches: batches.into(),
            _permit: permit,
        };

        self.messages
            .send(Message::Chunk(chunk))
            .await
            .map_err(|_| StreamEnd::Dropped)
    }

    /// Notices that the broker has moved the position back, because a restore or an unsafe recovery lost it.
    fn check_setback(&mut self, reply: &api::FetchReply) -> Result<(), StreamEnd> {
        let is_news = self
            .setback_stamp
            .is_some_and(|known| reply.setback_stamp > known);
        self.setback_stamp = self.setback_stamp.max(Some(reply.setback_stamp));

        let end = Offset(reply.from_offset);
        let asked = match self.next {
            StartAt::Offset(asked) if is_news && end < asked => asked,
            _ => return Ok(()),
        };

        let topic = self.topic.to_string();
        let partition = self.partition;
        let high_watermark = Offset(reply.high_watermark);
        Err(match self.config.out_of_range {
            OutOfRange::Start | OutOfRange::End if !self.is_member => {
                self.resume_at(StartAt::Offset(end))
            }
            _ if asked > high_watermark && !self.is_member => {
                StreamEnd::Failed(ConsumeError::OffsetOutOfRange {
                    topic,
                    partition,
                    asked,
                    start: Offset(reply.start_offset),
                    high_watermark,
                })
            }
            _ => StreamEnd::Failed(ConsumeError::SetBack {
                topic,
                partition,
                end,
            }),
        })
    }

    fn handle_error(&mut self, error: api::Error) -> StreamEnd {
        if let Some(leader) = error.leader_node {
            self.cluster
                .note_leader(&self.topic, self.partition.0, NodeId(leader));
        }

        let hint = error.leader_node;
        let range = error.start_offset.zip(error.high_watermark);
        let refusal = refusal(error);
        match refusal.code {
            // The hint is already in the view, so try it without a refresh.
            ErrorCode::NotLeader if hint.is_some() => StreamEnd::Pause(refusal.message),
            ErrorCode::NotLeader
            | ErrorCode::NotCoordinator
            | ErrorCode::LeadershipLost
            | ErrorCode::Stopping => StreamEnd::Refresh(refusal.message),
            ErrorCode::StorageError => StreamEnd::Unreadable(refusal.message),
            ErrorCode::UnknownTopicOrPartition => self.handle_unknown_partition(),
            ErrorCode::Busy | ErrorCode::TimedOut | ErrorCode::DiskFull => {
                StreamEnd::Pause(refusal.message)
            }
            ErrorCode::OffsetOutOfRange => match self.config.out_of_range {
                OutOfRange::Start => self.resume_at(StartAt::Start),
                OutOfRange::End => self.resume_at(StartAt::End),
                OutOfRange::Fail => {
                    let (start, high_watermark) = range.unwrap_or_default();
                    let StartAt::Offset(asked) = self.next else {
                        return StreamEnd::Pause(refusal.message);
                    };
                    StreamEnd::Failed(ConsumeError::OffsetOutOfRange {
                        topic: self.topic.to_string(),
                        partition: self.partition,
                        asked,
                        start: Offset(start),
                        high_watermark: Offset(high_watermark),
                    })
                }
            },
            _ => {
                let topic = self.topic.to_string();
                StreamEnd::Failed(ConsumeError::Refused {
                    topic,
                    partition: self.partition,
                    refusal,
                })
            }
        }
    }

    fn resume_at(&mut self, next: StartAt) -> StreamEnd {
        self.next = next;
        StreamEnd::Moved
    }
}
