//! Produce, fetch, offset queries and record deletion on this broker's replicas, for every API.

mod copies;
pub mod fetch_set;
pub mod fetches;
mod tiers;
pub mod traffic;

pub use raftline_engine::threads::handle::{Busy, Permits, ReplySink};
pub use raftline_engine::threads::inbox_lock::with_batched_wakes;
pub use raftline_engine::threads::reply_set::ReplySet;
pub use raftline_engine::view::window::ProduceFlow;
pub use raftline_executor::payload::{FetchedBatches, OutReply};

use super::audit::{self, Outcome, changes};
use super::local_node::LocalNode;
use super::request::Arrival;
use super::tiering::{Downloads, Tiering};
use crate::limits;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use raftline_common::clock::Clock;
use raftline_engine::telemetry::latency::BatchTimer;
use raftline_engine::telemetry::trace;
use raftline_engine::threads::handle::Shards;
use raftline_engine::threads::tracer;
use raftline_engine::view::NodeView;
use raftline_executor::payload::Payload;
use raftline_proto::batch::append_time_stamped;
use raftline_proto::entry::BatchInfo;
use raftline_proto::ids::{GroupId, NodeId, Offset, Term};
use raftline_proto::metadata::PartitionRecord;
use raftline_proto::time::{Monotonic, Timestamp};
use raftline_proto::transactions::Isolation;
use raftline_shard::controller::internal_topics::is_internal;
use raftline_shard::image::TopicImage;
use raftline_shard::image::links::WriteFence;
use raftline_shard::topic_configs::machines::machine_of;
use raftline_shard::topic_configs::tables::is_table;
use raftline_shard::topic_configs::{TimestampType, timestamp_type};
use raftline_shard::types::{
    Assurance, DeleteError, DeleteUpTo, Durability, Event, FetchError, FetchRequest, OffsetQuery,
    OffsetsVersion, Precondition, ProduceError, ProduceRequest, Produced, Reply, RequestId,
    ServedBy,
};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;
use traffic::Traffic;

/// The service that sends requests to this broker's partitions.
pub struct Partitions {
    node: NodeId,
    view: Arc<NodeView>,
    shards: Shards,
    clock: Clock,
    downloads: Downloads,
    pub traffic: Traffic,
}

/// A topic, by name, whose records only brokers write.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadOnlyTopic {
    #[error("`{0}` is an internal topic: only brokers can write to it")]
    Internal(String),
    #[error(
        "`{0}` is a table of keys and values, so its records are read-only: change it with \
         `raftline table put`, or with an etcd or Redis client"
    )]
    Table(String),
    #[error(
        "`{0}` is the log of a state machine, so its records are read-only: propose a command instead"
    )]
    Machine(String),
    #[error("{0}")]
    Fenced(WriteFence),
}

/// A topic that has been checked to be writable. Clients may not write to internal, linked or read-only topics, tables
/// or state machines' logs. Every method that changes records takes this type, so the check cannot be skipped.
#[derive(Clone, Copy, Debug)]
pub struct Writable<'a>(&'a TopicImage);

impl<'a> Writable<'a> {
    /// Checks that clients may change the topic's records.
    ///
    /// # Errors
    /// Returns the reason why only brokers write the topic's records.
    pub fn of(topic: &'a TopicImage) -> Result<Self, ReadOnlyTopic> {
        let name = &topic.name;
        if is_internal(name) {
            Err(ReadOnlyTopic::Internal(name.clone()))
        } else if let Some(fence) = topic.write_fence() {
            Err(ReadOnlyTopic::Fenced(fence))
        } else if is_table(&topic.configs) {
            Err(ReadOnlyTopic::Table(name.clone()))
        } else if machine_of(&topic.configs).is_some() {
            Err(ReadOnlyTopic::Machine(name.clone()))
        } else {
            Ok(Self(topic))
        }
    }

    /// Allows a write to any topic, for records that the broker itself generates.
    pub(crate) const fn by_brokers(topic: &'a TopicImage) -> Self {
        Self(topic)
    }

    pub const fn topic(self) -> &'a TopicImage {
        self.0
    }
}

/// The reason why this broker cannot serve a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotHosted<'a> {
    /// The topic has no such partition.
    Unknown,
    /// The partition's replicas are on other brokers.
    Elsewhere(&'a PartitionRecord),
}

/// A validated batch and the options for appending it.
pub struct Append {
    pub group: GroupId,
    pub bytes: Bytes,
    /// The summary that `BatchValidator::check` returned.
    pub info: BatchInfo,
    /// For a transactional batch, the result of `TransactionCoordinators::admit_batches`.
    pub precondition: Precondition,
    pub durability: Durability,
    pub arrival: Arrival,
    /// The time at which the append fails if too few replicas have the batch.
    pub deadline: Monotonic,
}

/// A read from one partition.
#[derive(Clone, Copy, Debug)]
pub struct Fetch {
    pub group: GroupId,
    pub from: Offset,
    /// The fetch waits until this many bytes are available, or until the deadline.
    pub bytes_min: u64,
    pub bytes_max: u64,
    pub deadline: Monotonic,
    pub served_by: ServedBy,
    pub isolation: Isolation,
    /// See [`FetchRequest::known_term`].
    pub known_term: Option<Term>,
}

/// The result of an offset query.
pub enum FoundOffset {
    /// The start or the end of the log.
    End(Offset),
    /// The offset and timestamp of the matching record.
    Record(Offset, Timestamp),
    /// No record matches the query.
    None {
        /// One past the last committed record.
        next: Offset,
    },
}

/// The end of a term in a partition's log (`OffsetForLeaderEpoch`).
pub enum TermEnd {
    /// The latest term with records that is not after the requested one, and the offset after its last record.
    At(Term, Offset),
    /// All records are from later terms. The offset is the start of the log.
    Before(Offset),
}

impl Partitions {
    pub(crate) fn new(node: &LocalNode, tiering: &Tiering) -> Self {
        Self {
            node: node.identity.node(),
            view: Arc::clone(&node.view),
            shards: node.shards.clone(),
            clock: node.clock,
            downloads: Downloads::new(node, tiering.store.clone()),
            traffic: Traffic::default(),
        }
    }

    /// Returns a handle through which one connection counts its batches against the broker-wide limit on produced bytes
    /// that wait for a majority.
    pub fn produce_flow(&self) -> ProduceFlow {
        self.view.window.flow()
    }

    /// Frees the counters and histograms of deleted topics in the background, so that they are freed even if the
    /// metrics are never scraped.
    pub(crate) async fn forget_deleted_traffic(self: Arc<Self>) {
        let mut changes = self.view.changes();
        let mut known = self.view.image();
        while changes.changed().await.is_ok() {
            let image = self.view.image();
            if image.applied != known.applied && image.deleted_groups != known.deleted_groups {
                self.traffic.forget_deleted(&image);
            }
            known = image;
        }
    }

    /// Returns the partition with this index, if this broker has a replica of it.
    ///
    /// # Errors
    /// Fails if the partition does not exist or has no replica here.
    pub fn find<'a>(
        &self,
        topic: &'a TopicImage,
        index: impl TryInto<usize>,
    ) -> Result<&'a PartitionRecord, NotHosted<'a>> {
        let found = index
            .try_into()
            .ok()
            .and_then(|at| topic.partitions.get(at))
            .ok_or(NotHosted::Unknown)?;
        if found.replicas.contains(&self.node) {
            Ok(found)
        } else {
            Err(NotHosted::Elsewhere(found))
        }
    }

    /// Submits a batch to its partition. The reply goes to `sink`, and [`produced`] interprets it.
    ///
    /// # Errors
    /// Returns [`Busy`] if the process is stopping.
    pub async fn append(
        &self,
        topic: Writable<'_>,
        append: Append,
        sink: ReplySink,
    ) -> Result<(), Busy> {
        let Append {
            group,
            bytes,
            info,
            precondition,
            durability,
            deadline,
            arrival,
        } = append;
        let (bytes, batch) = stamp(&topic.0.configs, &self.clock, bytes, info);
        let payload = Payload::Batch(bytes);
        let event = |request| {
            let produce = ProduceRequest {
                request,
                group,
                in_term: None,
                batch,
                precondition,
                durability,
                deadline,
            };
            Event::Produce { produce, payload }
        };

        let partition = self.traffic.received(
            (topic.0.id, group),
            info.record_count.into(),
            info.batch_bytes.into(),
            self.clock,
        );

        // Only the first batch of a request is traced.
        let trace = arrival
            .trace
            .filter(|it| it.advance(trace::API_STAGE, tracer::QUEUE, self.clock.monotonic()));
        let timer = BatchTimer {
            partition,
            arrived: arrival.at,
            trace_id: trace.as_ref().map(|trace| trace.id),
        };
        self.shards
            .request_traced(sink, trace, Some(timer), event)
            .await
    }

    /// Submits a fetch. The reply goes to `sink`, and [`fetched`] interprets it.
    ///
    /// # Errors
    /// Returns [`Busy`] if the shard's inbox is full or the process is stopping.
    pub(crate) fn begin_fetch(
        &self,
        fetch: Fetch,
        known_offsets: Option<OffsetsVersion>,
        sink: ReplySink,
    ) -> Result<RequestId, Busy> {
        self.view.counts.partition_fetches.add(1);
        self.shards
            .request(sink, |request| fetch_event(request, fetch, known_offsets))
    }

    /// Makes a fetch that is waiting for records respond now with the records that are available.
    pub(crate) fn end_wait(&self, group: GroupId, request: RequestId) {
        // If the inbox is full, the fetch ends at its deadline instead.
        let _ = self.shards.submit(Event::CompleteFetch { group, request });
    }

    /// Makes a fetch that is waiting for records respond now. If the shard's event queue is full, waits for space,
    /// because a single request for thousands of partitions can fill that queue.
    pub(crate) async fn end_wait_with_backpressure(&self, group: GroupId, request: RequestId) {
        // This fails only when the process is stopping.
        let _ = self
            .shards
            .submit_when_room(Event::CompleteFetch { group, request })
            .await;
    }

    /// Fetches records for a consumer. Waits for a new leader to learn its commit index. Markers and, for
    /// `read_committed`, aborted batches are replaced by empty batches.
    ///
    /// # Errors
    /// Returns the partition's error.
    pub async fn fetch(&self, fetch: Fetch) -> Result<FetchedBatches, FetchError> {
        self.peek(fetch)
            .await
            .inspect(|found| self.traffic.sent(fetch.group, &found.batches))
    }

    /// Fetches records without counting them as consumer traffic.
    pub async fn peek(&self, fetch: Fetch) -> Result<FetchedBatches, FetchError> {
        self.retry_for_new_leader(|| async {
            let reply = self
                .shards
                .ask(|request| fetch_event(request, fetch, None))
                .await;
            let mut found = match reply.map_err(|Busy| FetchError::Busy)? {
                OutReply::Shard(Reply::Remote(tiers)) => {
                    Box::pin(self.fetch_remote(fetch, *tiers)).await?
                }
                reply => fetched(reply)?,
            };
            found.hide_markers_and_aborted();
            Ok(found)
        })
        .await
    }

    /// Looks up an offset, and waits for a new leader as [`Partitions::fetch`] does.
    ///
    /// # Errors
    /// Returns the partition's error.
    pub async fn settled_offset(
        &self,
        group: GroupId,
        query: OffsetQuery,
    ) -> Result<FoundOffset, FetchError> {
        self.retry_for_new_leader(|| async {
            self.offset(group, query)
                .await
                .unwrap_or(Err(FetchError::Busy))
        })
        .await
    }

    /// Repeats `ask` while the partition's new leader does not know its commit index yet. This is not a busy loop,
    /// because each attempt waits inside the shard.
    async fn retry_for_new_leader<T, F>(&self, ask: impl Fn() -> F) -> Result<T, FetchError>
    where
        F: Future<Output = Result<T, FetchError>>,
    {
        let until = self.clock.after(limits::NEW_LEADER_WAIT);
        loop {
            match ask().await {
                Err(FetchError::NotYet) if self.clock.monotonic() < until => {}
                answer => return answer,
            }
        }
    }

    /// Looks up an offset once. The inner result is the partition's answer.
    ///
    /// # Errors
    /// Returns [`Busy`] if the query was not submitted, because the inbox is full or the process is stopping.
    pub async fn offset(
        &self,
        group: GroupId,
        query: OffsetQuery,
    ) -> Result<Result<FoundOffset, FetchError>, Busy> {
        self.ask(group, query).await.map(found_offset)
    }

    /// Looks up an offset in this broker's replica, even if it is a follower.
    pub async fn peek_offset(
        &self,
        group: GroupId,
        query: OffsetQuery,
    ) -> Result<FoundOffset, FetchError> {
        let reply = self.ask_replica(group, query).await?;
        found_offset(self.across_tiers(group, query, reply).await)
    }

    /// Looks up an offset in several of this broker's replicas. The queries are submitted together, so that each shard
    /// answers them in one batch.
    pub async fn peek_offsets(
        &self,
        groups: &[GroupId],
        query: OffsetQuery,
    ) -> Vec<Result<FoundOffset, FetchError>> {
        let replies = self
            .shards
            .ask_each(groups, |request, group| Event::PeekOffset {
                request,
                group,
                query,
            })
            .await;

        let mut offsets = Vec::with_capacity(groups.len());
        for (group, reply) in groups.iter().zip(replies) {
            offsets.push(match reply {
                Ok(reply) => found_offset(self.across_tiers(*group, query, reply).await),
                Err(Busy) => Err(FetchError::Busy),
            });
        }
        offsets
    }

    /// Waits until this broker's replica has every entry that is committed now (a read barrier). Returns how that was
    /// established: by a leader lease, or by a majority's confirmation. It also works for the metadata group.
    pub async fn barrier(
        &self,
        group: GroupId,
        assurance: Assurance,
    ) -> Result<Assurance, FetchError> {
        match self
            .shards
            .ask(|request| Event::Barrier {
                request,
                group,
                assurance,
            })
            .await
        {
            Ok(OutReply::Shard(Reply::Assured(assured))) => assured.map(|(assurance, _)| assurance),
            Ok(other) => Err(fetch_error(other)),
            Err(Busy) => Err(FetchError::Busy),
        }
    }

    /// Finds the offset at which a term's records end. The inner result is the partition's answer.
    ///
    /// # Errors
    /// Fails like [`Partitions::offset`].
    pub async fn end_of_term(
        &self,
        group: GroupId,
        term: Term,
    ) -> Result<Result<TermEnd, FetchError>, Busy> {
        Ok(match self.ask(group, OffsetQuery::EndOfTerm(term)).await? {
            OutReply::EndOfTerm {
                found: Some((term, end)),
                ..
            } => Ok(TermEnd::At(term, end)),
            OutReply::EndOfTerm { found: None, start } => Ok(TermEnd::Before(start)),
            other => Err(fetch_error(other)),
        })
    }

    /// Deletes the oldest records on every replica, and audits that. The inner result is the new start offset once the
    /// deletion has committed, or the partition's error.
    ///
    /// # Errors
    /// Fails like [`Partitions::offset`].
    pub fn delete_records<'a>(
        &'a self,
        Writable(topic): Writable<'a>,
        group: GroupId,
        up_to: DeleteUpTo,
        deadline: Monotonic,
    ) -> BoxFuture<'a, Result<Result<Offset, DeleteError>, Busy>> {
        Box::pin(async move {
            let event = |request| Event::DeleteRecords {
                request,
                group,
                up_to,
                deadline,
            };

            let change = || {
                let partition = topic
                    .partitions
                    .iter()
                    .position(|partition| partition.group == group);
                let below = if let DeleteUpTo::Offset(offset) = up_to {
                    Some(offset.0)
                } else {
                    None
                };

                changes::one(
                    "delete-records",
                    format!("topic:{}", topic.name),
                    json!({ "partition": partition, "below": below }),
                )
            };

            let outcome = |reply: &_| match reply {
                Ok(OutReply::Shard(Reply::RecordsDeleted(Ok(_)))) => Outcome::Done,
                Ok(OutReply::Shard(Reply::RecordsDeleted(Err(
                    DeleteError::TimedOut | DeleteError::LeadershipLost { .. },
                )))) => Outcome::Unknown,
                _ => Outcome::Failed,
            };

            // A running backup keeps its records until they are uploaded, and Kafka's clients would not retry.
            let deletion = async {
                loop {
                    let reply = self.shards.ask(event).await;
                    let is_busy = matches!(
                        reply,
                        Ok(OutReply::Shard(Reply::RecordsDeleted(Err(
                            DeleteError::Busy
                        ))))
                    );
                    if !is_busy || self.clock.after(limits::DELETION_RETRY_PAUSE) >= deadline {
                        return reply;
                    }

                    tokio::time::sleep(limits::DELETION_RETRY_PAUSE).await;
                }
            };

            Ok(match audit::recorded(change, deletion, outcome).await? {
                OutReply::Shard(Reply::RecordsDeleted(deleted)) => deleted,
                other => {
                    unexpected(&other);
                    Err(DeleteError::LeadershipLost { leader: None })
                }
            })
        })
    }

    async fn ask(&self, group: GroupId, query: OffsetQuery) -> Result<OutReply, Busy> {
        let reply = self
            .shards
            .ask(|request| Event::ListOffset {
                request,
                group,
                query,
            })
            .await?;
        Ok(self.across_tiers(group, query, reply).await)
    }
}

/// Sets the batch's timestamp if the topic uses `LogAppendTime`.
///
/// The time is taken before the batch is queued for its shard. Concurrent batches of two connections can therefore
/// reach the log with their timestamps out of order, by up to the time that they spend in that queue.
fn stamp(
    configs: &BTreeMap<String, String>,
    clock: &Clock,
    batch: Bytes,
    info: BatchInfo,
) -> (Bytes, BatchInfo) {
    match timestamp_type(configs) {
        TimestampType::CreateTime => (batch, info),
        TimestampType::LogAppendTime => {
            let max_timestamp = clock.now().wall;
            (
                append_time_stamped(batch, max_timestamp),
                BatchInfo {
                    max_timestamp,
                    ..info
                },
            )
        }
    }
}

fn found_offset(reply: OutReply) -> Result<FoundOffset, FetchError> {
    match reply {
        OutReply::Shard(Reply::Offset(Ok(offset))) => Ok(FoundOffset::End(offset)),
        OutReply::FoundOffset {
            found: Some((offset, time)),
            ..
        } => Ok(FoundOffset::Record(offset, time)),
        OutReply::FoundOffset {
            found: None,
            high_watermark,
        } => Ok(FoundOffset::None {
            next: high_watermark,
        }),
        other => Err(fetch_error(other)),
    }
}

fn fetch_event(
    request: RequestId,
    fetch: Fetch,
    known_offsets: Option<OffsetsVersion>,
) -> Event<Payload> {
    let Fetch {
        group,
        from,
        bytes_min,
        bytes_max,
        deadline,
        served_by,
        isolation,
        known_term,
    } = fetch;

    Event::Fetch(FetchRequest {
        request,
        group,
        from,
        bytes_min,
        bytes_max,
        deadline,
        served_by,
        isolation,
        known_term,
        known_offsets,
    })
}

/// Interprets a shard's reply to an append.
///
/// # Errors
/// Returns the partition's error.
pub fn produced(reply: OutReply) -> Result<Produced, ProduceError> {
    match reply {
        OutReply::Shard(Reply::Produced(produced)) => produced,
        other => {
            unexpected(&other);
            // This error tells the client that the outcome is unknown.
            Err(ProduceError::LeadershipLost { leader: None })
        }
    }
}

/// Interprets a shard's reply to a fetch.
///
/// # Errors
/// Returns the partition's error.
pub(crate) fn fetched(reply: OutReply) -> Result<FetchedBatches, FetchError> {
    match reply {
        OutReply::Fetched(found) => Ok(found),
        OutReply::Shard(Reply::Fetched(Ok(empty))) => Ok(FetchedBatches {
            batches: Vec::new(),
            aborted: Vec::new(),
            last_stable_offset: empty.last_stable_offset,
            start_offset: empty.start_offset,
            high_watermark: empty.high_watermark,
        }),
        other => Err(fetch_error(other)),
    }
}

/// Extracts the error from a failed fetch or offset query.
fn fetch_error(reply: OutReply) -> FetchError {
    match reply {
        OutReply::Shard(Reply::Fetched(Err(error)) | Reply::Offset(Err(error))) => error,
        other => {
            unexpected(&other);
            FetchError::Storage(
                "internal error: the partition returned an unexpected reply. Try again, and please report \
                 this bug with `raftline debug bundle`"
                    .to_owned(),
            )
        }
    }
}

fn unexpected(reply: &OutReply) {
    tracing::error!(
        reply = reply.name(),
        "internal error: one request failed, because a partition returned an unexpected reply. Please \
         report this bug with `raftline debug bundle`"
    );
}
