//! The partitions that have a replica here: written, read, asked and cut, whatever the client speaks.

pub(crate) mod fetches;
pub(super) mod traffic;

pub(crate) use crate::engine::handle::{Busy, Permits, ReplySink};
pub(crate) use crate::engine::payload::{FetchedBatches, OutReply};
pub(crate) use crate::engine::seat::calling_once;
pub(crate) use crate::engine::window::ProduceFlow;

use super::audit::{self, Outcome, changes};
use super::local_node::LocalNode;
use super::request::Arrival;
use crate::clock::Clock;
use crate::engine::handle::Shards;
use crate::engine::latency::BatchTimer;
use crate::engine::payload::Payload;
use crate::engine::view::NodeView;
use crate::engine::{trace, tracer};
use crate::limits;
use bytes::Bytes;
use raftline_proto::batch::append_time_stamped;
use raftline_proto::entry::BatchInfo;
use raftline_proto::ids::{GroupId, NodeId, Offset, Term};
use raftline_proto::metadata::PartitionRecord;
use raftline_proto::time::{Monotonic, Timestamp};
use raftline_shard::coordinator::configs::{TimestampType, timestamp_type};
use raftline_shard::coordinator::internal::is_internal;
use raftline_shard::image::TopicImage;
use raftline_shard::types::{
    Assurance, DeleteError, DeleteUpTo, Durability, Event, FetchError, FetchRequest, OffsetQuery,
    ProduceError, ProduceRequest, Produced, Reply, RequestId, ServedBy,
};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;
use traffic::Traffic;

/// The way to the partitions.
pub(crate) struct Partitions {
    node: NodeId,
    view: Arc<NodeView>,
    shards: Shards,
    clock: Clock,
    pub(super) traffic: Traffic,
}

/// A topic that clients may write: none of those that brokers keep for themselves. Whatever changes records asks for it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Writable<'a>(&'a TopicImage);

impl<'a> Writable<'a> {
    /// `None` if only brokers write it.
    pub(crate) fn of(topic: &'a TopicImage) -> Option<Self> {
        (!is_internal(&topic.name)).then_some(Self(topic))
    }

    /// For what no client has sent.
    pub(super) const fn by_brokers(topic: &'a TopicImage) -> Self {
        Self(topic)
    }

    pub(super) const fn topic(self) -> &'a TopicImage {
        self.0
    }
}

/// Why a partition cannot be asked here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NotHere<'a> {
    /// The topic has no such partition.
    Unknown,
    /// Its replicas are on other brokers.
    Elsewhere(&'a PartitionRecord),
}

/// A batch on its way to a partition.
pub(crate) struct Append {
    pub(crate) group: GroupId,
    pub(crate) bytes: Bytes,
    /// What `BatchValidator::check` found.
    pub(crate) info: BatchInfo,
    pub(crate) durability: Durability,
    pub(crate) arrival: Arrival,
    /// When it is refused at the latest, if too few replicas have it by then.
    pub(crate) deadline: Monotonic,
}

/// What is to be read of a partition.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fetch {
    pub(crate) group: GroupId,
    pub(crate) from: Offset,
    /// Waits for so many bytes, until the deadline.
    pub(crate) bytes_min: u64,
    pub(crate) bytes_max: u64,
    pub(crate) deadline: Monotonic,
    pub(crate) served_by: ServedBy,
    /// See [`FetchRequest::known_term`].
    pub(crate) known_term: Option<Term>,
}

/// What an offset was asked by has led to.
pub(crate) enum FoundOffset {
    /// An end of the log.
    End(Offset),
    /// A record, and its time.
    Record(Offset, Timestamp),
    /// No record is like that. The next one gets this offset.
    None {
        /// One past the last committed record.
        next: Offset,
    },
}

/// Where the part of a term ends.
pub(crate) enum TermEnd {
    /// The latest term with records up to the one asked for, and the offset after its last record.
    At(Term, Offset),
    /// All that is here is of later terms: the log begins there.
    Before(Offset),
}

impl Partitions {
    pub(super) fn new(node: &LocalNode) -> Self {
        Self {
            node: node.identity.node(),
            view: Arc::clone(&node.view),
            shards: node.shards.clone(),
            clock: node.clock,
            traffic: Traffic::default(),
        }
    }

    /// Returns one connection's handle on the produce window, which bounds the bytes that wait for a majority.
    pub(crate) fn produce_flow(&self) -> ProduceFlow {
        self.view.window.flow()
    }

    /// Frees the counters and histograms of deleted topics, whether or not the metrics are ever scraped.
    pub(super) async fn forget_deleted_traffic(self: Arc<Self>) {
        let (mut changes, mut known) = (self.view.changes(), self.view.image());
        while changes.changed().await.is_ok() {
            let image = self.view.image();
            if image.applied != known.applied && image.deleted_groups != known.deleted_groups {
                self.traffic.forget_deleted(&image);
            }
            known = image;
        }
    }

    /// The partition of this number, if this broker has a replica of it and may be asked.
    ///
    /// # Errors
    /// Why not.
    pub(crate) fn find<'a>(
        &self,
        topic: &'a TopicImage,
        index: impl TryInto<usize>,
    ) -> Result<&'a PartitionRecord, NotHere<'a>> {
        let found = index.try_into().ok().and_then(|at| topic.partitions.get(at)).ok_or(NotHere::Unknown)?;
        if found.replicas.contains(&self.node) { Ok(found) } else { Err(NotHere::Elsewhere(found)) }
    }

    /// Hands a batch to its partition. What becomes of it goes into `sink`, for [`produced`].
    ///
    /// # Errors
    /// [`Busy`] if the process is stopping.
    pub(crate) async fn append(
        &self,
        topic: Writable<'_>,
        append: Append,
        sink: ReplySink,
    ) -> Result<(), Busy> {
        let Append { group, bytes, info, durability, deadline, arrival } = append;
        let (bytes, batch) = stamp(&topic.0.configs, &self.clock, bytes, info);
        let payload = Payload::Batch(bytes);
        let event = |request| {
            let produce = ProduceRequest { request, group, in_term: None, batch, durability, deadline };
            Event::Produce { produce, payload }
        };
        let partition = self.traffic.received(
            (topic.0.id, group),
            info.record_count.into(),
            info.batch_bytes.into(),
            self.clock,
        );
        // Of a request with several batches the first is followed.
        let trace = arrival.trace.filter(|it| it.advance(trace::DOOR, tracer::QUEUE, self.clock.monotonic()));
        let timer =
            BatchTimer { partition, arrived: arrival.at, trace_id: trace.as_ref().map(|trace| trace.id) };
        self.shards.request_traced(ReplySink::Timed(Box::new((sink, timer))), trace, event).await
    }

    /// Begins to read. What is found goes into `sink`, for [`fetched`].
    ///
    /// # Errors
    /// [`Busy`] if too much is waiting, or the process is stopping.
    pub(super) fn begin_fetch(&self, fetch: Fetch, sink: ReplySink) -> Result<RequestId, Busy> {
        self.shards.request(sink, |request| fetch_event(request, fetch))
    }

    /// Has a read that waits for more answer with what there is.
    pub(super) fn end_wait(&self, group: GroupId, request: RequestId) {
        // A full inbox: then its deadline has to do.
        let _ = self.shards.submit(Event::CompleteFetch { group, request });
    }

    /// The same for who waits for that answer: a fetch of thousands of partitions fills the inbox by itself.
    pub(super) async fn end_wait_when_room(&self, group: GroupId, request: RequestId) {
        // The process is stopping.
        let _ = self.shards.submit_when_room(Event::CompleteFetch { group, request }).await;
    }

    /// Reads; waits for a leader that is too new to know how much is committed.
    ///
    /// # Errors
    /// As the partition refuses it.
    pub(crate) async fn fetch(&self, fetch: Fetch) -> Result<FetchedBatches, FetchError> {
        self.peek(fetch).await.inspect(|found| self.traffic.sent(fetch.group, &found.batches))
    }

    /// The same for who is no consumer.
    pub(super) async fn peek(&self, fetch: Fetch) -> Result<FetchedBatches, FetchError> {
        self.until_known(|| async {
            let reply = self.shards.ask(|request| fetch_event(request, fetch)).await;
            fetched(reply.map_err(|Busy| FetchError::Busy)?)
        })
        .await
    }

    /// Finds an offset; waits as [`Partitions::fetch`] does.
    ///
    /// # Errors
    /// As the partition refuses it.
    pub(crate) async fn settled_offset(
        &self,
        group: GroupId,
        query: OffsetQuery,
    ) -> Result<FoundOffset, FetchError> {
        self.until_known(|| async { self.offset(group, query).await.unwrap_or(Err(FetchError::Busy)) }).await
    }

    /// Asks a partition; again while its leader is too new. The shard lets each question wait for that, so this does not spin.
    async fn until_known<T, F>(&self, ask: impl Fn() -> F) -> Result<T, FetchError>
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

    /// Finds an offset, or is refused it by the partition.
    ///
    /// # Errors
    /// [`Busy`] if too much is waiting, or the process is stopping: it was not asked.
    pub(crate) async fn offset(
        &self,
        group: GroupId,
        query: OffsetQuery,
    ) -> Result<Result<FoundOffset, FetchError>, Busy> {
        self.ask(group, query).await.map(found_offset)
    }

    /// Finds an offset as the replica here knows it, whether that leads or not.
    pub(crate) async fn peek_offset(
        &self,
        group: GroupId,
        query: OffsetQuery,
    ) -> Result<FoundOffset, FetchError> {
        let reply = self.shards.ask(|request| Event::PeekOffset { request, group, query }).await;
        found_offset(reply.map_err(|Busy| FetchError::Busy)?)
    }

    /// The same of several, in one turn of each shard.
    pub(super) async fn peek_offsets(
        &self,
        groups: &[GroupId],
        query: OffsetQuery,
    ) -> Vec<Result<FoundOffset, FetchError>> {
        let replies =
            self.shards.ask_each(groups, |request, group| Event::PeekOffset { request, group, query }).await;
        replies.into_iter().map(|reply| found_offset(reply.map_err(|Busy| FetchError::Busy)?)).collect()
    }

    /// Waits until the replica here has all that is committed by now, and says how that is known. Of the coordinator group, too.
    pub(crate) async fn barrier(
        &self,
        group: GroupId,
        assurance: Assurance,
    ) -> Result<Assurance, FetchError> {
        match self.shards.ask(|request| Event::Barrier { request, group, assurance }).await {
            Ok(OutReply::Shard(Reply::Assured(assured))) => assured,
            Ok(other) => Err(not_found(other)),
            Err(Busy) => Err(FetchError::Busy),
        }
    }

    /// Finds where the part of the log ends that the leader of a term has written, or is refused it by the partition.
    ///
    /// # Errors
    /// As [`Partitions::offset`].
    pub(crate) async fn end_of_term(
        &self,
        group: GroupId,
        term: Term,
    ) -> Result<Result<TermEnd, FetchError>, Busy> {
        Ok(match self.ask(group, OffsetQuery::EndOfTerm(term)).await? {
            OutReply::EndOfTerm { found: Some((term, end)), .. } => Ok(TermEnd::At(term, end)),
            OutReply::EndOfTerm { found: None, start } => Ok(TermEnd::Before(start)),
            other => Err(not_found(other)),
        })
    }

    /// Deletes the oldest records, on every replica; says which offset is the first that is left once a majority knows, or why the
    /// partition refuses it.
    ///
    /// # Errors
    /// As [`Partitions::offset`].
    pub(crate) async fn delete_records(
        &self,
        Writable(topic): Writable<'_>,
        group: GroupId,
        up_to: DeleteUpTo,
        deadline: Monotonic,
    ) -> Result<Result<Offset, DeleteError>, Busy> {
        let event = |request| Event::DeleteRecords { request, group, up_to, deadline };
        let change = || {
            let partition = topic.partitions.iter().position(|partition| partition.group == group);
            let below = if let DeleteUpTo::Offset(offset) = up_to { Some(offset.0) } else { None };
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
        Ok(match audit::recorded(change, self.shards.ask(event), outcome).await? {
            OutReply::Shard(Reply::RecordsDeleted(deleted)) => deleted,
            other => {
                unexpected(&other);
                Err(DeleteError::LeadershipLost { leader: None })
            }
        })
    }

    async fn ask(&self, group: GroupId, query: OffsetQuery) -> Result<OutReply, Busy> {
        self.shards.ask(|request| Event::ListOffset { request, group, query }).await
    }
}

/// A validated batch for a topic with these configs, as it goes to the shard, and the facts of it.
///
/// The time is that of the way in, not of the place in the log: batches that two connections bring at once may stand
/// there the other way round, by as much as the shard's inbox takes to empty.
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
            (append_time_stamped(batch, max_timestamp), BatchInfo { max_timestamp, ..info })
        }
    }
}

fn found_offset(reply: OutReply) -> Result<FoundOffset, FetchError> {
    match reply {
        OutReply::Shard(Reply::Offset(Ok(offset))) => Ok(FoundOffset::End(offset)),
        OutReply::FoundOffset { found: Some((offset, time)), .. } => Ok(FoundOffset::Record(offset, time)),
        OutReply::FoundOffset { found: None, high_watermark } => {
            Ok(FoundOffset::None { next: high_watermark })
        }
        other => Err(not_found(other)),
    }
}

fn fetch_event(request: RequestId, fetch: Fetch) -> Event<Payload> {
    let Fetch { group, from, bytes_min, bytes_max, deadline, served_by, known_term } = fetch;
    Event::Fetch(FetchRequest { request, group, from, bytes_min, bytes_max, deadline, served_by, known_term })
}

/// What became of an append.
///
/// # Errors
/// As the partition refused it.
pub(crate) fn produced(reply: OutReply) -> Result<Produced, ProduceError> {
    match reply {
        OutReply::Shard(Reply::Produced(produced)) => produced,
        other => {
            unexpected(&other);
            // Whether it was appended is not known.
            Err(ProduceError::LeadershipLost { leader: None })
        }
    }
}

/// What was read.
///
/// # Errors
/// As the partition refused it.
pub(crate) fn fetched(reply: OutReply) -> Result<FetchedBatches, FetchError> {
    match reply {
        OutReply::Fetched(found) => Ok(found),
        OutReply::Shard(Reply::Fetched(Ok(empty))) => Ok(FetchedBatches {
            batches: Vec::new(),
            start_offset: empty.start_offset,
            high_watermark: empty.high_watermark,
        }),
        other => Err(not_found(other)),
    }
}

/// Why there is no answer to a read or a question.
fn not_found(reply: OutReply) -> FetchError {
    match reply {
        OutReply::Shard(Reply::Fetched(Err(error)) | Reply::Offset(Err(error))) => error,
        other => {
            unexpected(&other);
            FetchError::Storage("the partition gave an answer to another question".to_owned())
        }
    }
}

fn unexpected(reply: &OutReply) {
    tracing::error!(?reply, "a partition gave an answer that was not expected");
}
