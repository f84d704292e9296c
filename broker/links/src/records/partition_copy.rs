//! The task that copies one partition during one term. It performs the I/O that its [`Copier`] asks for.

use super::advice;
use super::fetcher::Delivery;
use super::limits::{
    APPEND_TIMEOUT, FAILURE_GRACE, PARTITION_BYTES_MAX, RETRY_PAUSE, RETRY_PAUSE_MAX,
    ROUTES_AGE_MAX,
};
use super::reader::{Route, SourceReader};
use crate::context::LinkContext;
use raftline_admin::links::status::{CopyState, PartitionStatus};
use raftline_executor::link_copy::{Copier, CopyAction, CopyPolicy, Steps, StopCause};
use raftline_kafka_client::{
    ClientError, EpochQuery, ErrorCode, FetchPartition, OffsetKind, TopicPartition,
};
use raftline_proto::ids::{GroupId, Offset, Term, TopicId};
use raftline_proto::links::{LinkRecord, TopicLink};
use raftline_proto::time::{Monotonic, Timestamp};
use raftline_shard::types::{CopyPosition, CopyRequest, CopyStep, ProduceError};
use std::ops::ControlFlow;
use std::sync::Arc;
use tokio::time::sleep;

/// All that a partition's task depends on. Any change restarts the task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Assignment {
    pub link: Arc<TopicLink>,
    /// The link's settings, if the partition should fetch.
    pub source: Option<Arc<LinkRecord>>,
    pub topic: TopicId,
    pub partition: TopicPartition,
    pub group: GroupId,
    pub term: Term,
    pub policy: CopyPolicy,
}

struct PartitionCopy {
    context: Arc<LinkContext>,
    assignment: Assignment,
    reader: Option<Arc<SourceReader>>,
    copier: Copier,
    /// The source's leader whose log is known to continue the copy, and when the metadata last confirmed that leader.
    verified: Option<(Route, Monotonic)>,
    /// The source's metadata must be newer than this time.
    outdated_at: Monotonic,
    failing_since: Option<Monotonic>,
    /// When the source first reported the topic as unknown. A broker that has just started does so briefly.
    missing_since: Option<Monotonic>,
}

enum Failure {
    Source(ClientError),
    Append(ProduceError),
    Stop(StopCause),
}

/// Copies the partition until it is paused, stopped or closed.
pub(super) async fn run(
    context: Arc<LinkContext>,
    assignment: Assignment,
    reader: Option<Arc<SourceReader>>,
) {
    let mut copy = PartitionCopy {
        copier: Copier::new(assignment.policy, CopyPosition::default()),
        outdated_at: context.broker.clock.monotonic(),
        context,
        assignment,
        reader,
        verified: None,
        failing_since: None,
        missing_since: None,
    };

    copy.read_position().await;
    if copy.reader.is_some() {
        copy.publish(CopyState::Copying);
    }

    loop {
        let began_at = copy.context.broker.clock.monotonic();
        let flow = match copy.step().await {
            Ok(flow) => flow,
            Err(failure) => copy.recover(failure, began_at).await,
        };

        if let ControlFlow::Break(state) = flow {
            copy.publish(state);
            return;
        }
    }
}

impl PartitionCopy {
    async fn step(&mut self) -> Result<ControlFlow<CopyState>, Failure> {
        match self.copier.next(self.now()) {
            CopyAction::Append(steps) => self.append(steps).await.map_err(Failure::Append)?,
            CopyAction::Fetch(offset) => {
                let Some(reader) = self.reader.clone() else {
                    return Ok(ControlFlow::Break(CopyState::Paused));
                };
                if let Some(route) = self.verified_route(&reader).await? {
                    self.fetch(&reader, route, offset).await?;
                }
            }
            CopyAction::Stop(cause) => {
                // During a cutover, this broker's metadata may merely be late. It then restarts this task.
                if cause == StopCause::AlreadyClosed {
                    sleep(FAILURE_GRACE).await;
                }
                return Err(Failure::Stop(cause));
            }
            CopyAction::Finish(end) => {
                let aborted_transactions = end.aborted_transactions;
                return Ok(ControlFlow::Break(CopyState::Closed {
                    aborted_transactions,
                }));
            }
        }

        Ok(ControlFlow::Continue(()))
    }

    /// Returns the source's leader. If that leader is new, compares its log with the copy instead, and returns `None`
    /// so that the copier decides again.
    async fn verified_route(&mut self, reader: &SourceReader) -> Result<Option<Route>, Failure> {
        let now = self.context.broker.clock.monotonic();
        if let Some((route, confirmed_at)) = self.verified
            && now.since(confirmed_at) < ROUTES_AGE_MAX
        {
            return Ok(Some(route));
        }

        let route = self.route(reader).await?;
        if self
            .verified
            .replace((route, now))
            .is_some_and(|(earlier, _)| earlier == route)
        {
            return Ok(Some(route));
        }

        if let Some(epoch) = self.copier.source_epoch() {
            let query = EpochQuery {
                partition: self.assignment.partition.clone(),
                epoch: epoch.cast_signed(),
                current_leader_epoch: route.leader_epoch,
            };

            // A deposed leader does not know the epoch.
            let end = reader.epoch_end(route, query).await?;
            let end = end.ok_or(ClientError::from(ErrorCode::UnknownLeaderEpoch))?;
            self.copier
                .check_epoch(end.epoch.cast_unsigned(), end.end_offset);
        }

        Ok(None)
    }

    async fn route(&mut self, reader: &SourceReader) -> Result<Route, Failure> {
        let found = reader
            .route(&self.assignment.partition, self.outdated_at)
            .await;

        let now = self.context.broker.clock.monotonic();
        let is_missing = found
            .as_ref()
            .is_err_and(|error| error.code() == Some(ErrorCode::UnknownTopicOrPartition));
        self.missing_since = is_missing.then_some(self.missing_since.unwrap_or(now));
        if self
            .missing_since
            .is_some_and(|since| now.since(since) >= FAILURE_GRACE)
        {
            return Err(Failure::Stop(StopCause::TopicDeleted));
        }

        let route = found?;
        match self.assignment.link.source_id.zip(route.topic_id) {
            Some((linked, current)) if linked != current => {
                Err(Failure::Stop(StopCause::TopicRecreated))
            }
            Some(_) | None => Ok(route),
        }
    }

    async fn fetch(
        &mut self,
        reader: &SourceReader,
        route: Route,
        offset: Offset,
    ) -> Result<(), Failure> {
        let wanted = FetchPartition {
            partition: self.assignment.partition.clone(),
            topic_id: route.topic_id,
            offset,
            current_leader_epoch: route.leader_epoch,
            bytes_max: PARTITION_BYTES_MAX,
        };

        let (steps, _reservation) = match reader.fetch(route, wanted).await {
            Ok(Delivery::Batches(fetch, reservation)) => {
                if self.copier.meets_compaction(&fetch) {
                    let topic = &self.assignment.partition.topic;
                    let retention_ms = reader.tombstone_retention(topic, self.outdated_at).await?;
                    self.copier.set_source_tombstone_retention(retention_ms);
                }

                (self.copier.fetched(fetch, self.now()), reservation)
            }
            Ok(Delivery::Unreadable(error)) => {
                (self.copier.unreadable(error.to_string(), self.now()), None)
            }
            Err(error) if error.code() == Some(ErrorCode::OffsetOutOfRange) => {
                let partition = &self.assignment.partition;
                let high_watermark = reader
                    .offset(route, partition, OffsetKind::HighWatermark)
                    .await?;
                let start_offset = reader
                    .offset(route, partition, OffsetKind::Earliest)
                    .await?;
                self.copier.out_of_range(start_offset, high_watermark);

                return if start_offset > offset {
                    Ok(())
                } else {
                    Err(error.into())
                };
            }
            Err(error) => return Err(error.into()),
        };

        let steps = steps.map_err(Failure::Stop)?;
        if !steps.is_empty() {
            self.append(steps).await.map_err(Failure::Append)?;
        }

        self.failing_since = None;
        self.publish(CopyState::Copying);
        Ok(())
    }

    async fn append(&mut self, steps: Steps) -> Result<(), ProduceError> {
        let Assignment {
            topic,
            group,
            term,
            policy,
            ..
        } = self.assignment;
        let position = self.copier.position();
        let bytes = steps
            .iter()
            .map(|step| match step {
                CopyStep::Batch(info, _) => u64::from(info.batch_bytes),
                CopyStep::GapUpTo(_)
                | CopyStep::State(_)
                | CopyStep::TrimTo(_)
                | CopyStep::ForgetProducers => 0,
            })
            .sum();

        let request = |request| CopyRequest {
            request,
            group,
            in_term: term,
            generation: policy.generation,
            expected_end: position.end_offset,
            expected_state: position.state,
            steps,
            deadline: self.context.broker.clock.after(APPEND_TIMEOUT),
        };
        let position = self.context.broker.partitions.copy(topic, request).await?;
        self.copier.moved(position);

        if self.reader.is_some() {
            self.context
                .links
                .progress
                .count_copied(&self.assignment.link.link, bytes);
        }
        Ok(())
    }

    /// Waits until the partition has committed its whole log, and learns where that log ends.
    async fn read_position(&mut self) {
        while self.append(Steps::new()).await.is_err() {
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Reports a failure, and pauses. Returns the final state if only an operator can help.
    ///
    /// The failure counts from the start of its step, so that the first timeout of a hanging source is reported.
    async fn recover(&mut self, failure: Failure, began_at: Monotonic) -> ControlFlow<CopyState> {
        let now = self.context.broker.clock.monotonic();
        let duration = now.since(*self.failing_since.get_or_insert(began_at));
        self.verified = None;
        self.outdated_at = now;

        let state = match &failure {
            Failure::Source(error) => CopyState::Retrying {
                message: error.to_string(),
            },
            Failure::Append(error) => CopyState::Retrying {
                message: advice::append_failure(error).to_owned(),
            },
            Failure::Stop(cause) if self.is_final(cause) => {
                return ControlFlow::Break(self.stopped(cause));
            }
            Failure::Stop(cause) => self.stopped(cause),
        };
        if duration >= FAILURE_GRACE || matches!(failure, Failure::Stop(_)) {
            self.publish(state);
        }

        sleep((duration / 4).clamp(RETRY_PAUSE, RETRY_PAUSE_MAX)).await;
        if let Failure::Append(_) = failure {
            self.read_position().await;
        }

        ControlFlow::Continue(())
    }

    /// Returns false for the stops that one broker's stale metadata or a reused address can cause. Copying continues
    /// if the source shows the linked ids again.
    fn is_final(&self, cause: &StopCause) -> bool {
        let has_id = self.assignment.link.source_id.is_some();
        let concerns_ids = matches!(cause, StopCause::ClusterChanged | StopCause::TopicRecreated);

        !(concerns_ids || has_id && *cause == StopCause::TopicDeleted)
    }

    fn stopped(&self, cause: &StopCause) -> CopyState {
        let link = &self.assignment.link.link;
        let TopicPartition { topic, index } = &self.assignment.partition;
        let stop = advice::stop(cause, link, topic);

        if let Some(reader) = &self.reader
            && reader
                .stop_lines
                .admit(self.context.broker.clock.monotonic())
                .is_some()
        {
            tracing::warn!(link, %topic, partition = index, "a linked partition stopped, because {cause}. {}", stop.next_step);
        }

        CopyState::Stopped(stop)
    }

    fn publish(&self, state: CopyState) {
        let assignment = &self.assignment;
        let copied_end = self.copier.copied_end();
        let source_end = self.copier.source_end();

        // The time in an idle partition's log may be days old, so it says nothing about the lag. It still tells a
        // reversal that a closed copy got no local record earlier.
        let synced_at = if source_end.is_some() || matches!(state, CopyState::Closed { .. }) {
            self.copier.synced_at()
        } else {
            None
        };

        self.context.links.progress.publish(PartitionStatus {
            link: assignment.link.link.clone(),
            topic: assignment.partition.topic.to_string(),
            partition: assignment.partition.index,
            group: assignment.group.0,
            term: assignment.term.0,
            generation: assignment.policy.generation,
            state,
            copied_end: copied_end.0,
            stable_end: self.copier.position().last_stable_offset.min(copied_end).0,
            source_end: source_end.map(|offset| offset.0),
            synced_at_ms: synced_at.map(Timestamp::get),
            source_epoch: self.copier.source_epoch(),
        });
    }

    fn now(&self) -> Timestamp {
        self.context.broker.clock.now().wall
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        if let ClientError::ClusterChanged { .. } = error {
            Self::Stop(StopCause::ClusterChanged)
        } else {
            Self::Source(error)
        }
    }
}
