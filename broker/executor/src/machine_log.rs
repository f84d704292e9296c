//! Connects a state machine, such as the group coordinator, to the shard that holds its log. The state machine's
//! requests become shard events, and the shard's replies become calls to the machine's runtime.

use crate::limits;
use crate::payload::{FetchedBatches, OutReply, Payload};
use raftline_machines::machine::{KeyValue, Machine, TopicSummary};
use raftline_machines::runtime::{Actions, Halt, LoadedPart, LogRequest, LogState, Runtime};
use raftline_proto::batch::{self, BatchError, BatchView, Builder, Codec};
use raftline_proto::ids::{GroupId, Term};
use raftline_proto::limits::BATCH_BYTES_MAX;
use raftline_proto::time::{Monotonic, Now, Timestamp};
use raftline_raft::types::Role;
use raftline_shard::image::Topics;
use raftline_shard::types::{
    Durability, Event, FetchRequest, OffsetQuery, ProduceError, ProduceRequest, ReplicaDescription, Reply,
    RequestId, ServedBy, SnapshotWrite,
};
use std::collections::BTreeMap;

/// A function that builds an event once its request id is known.
pub type EventBuilder = Box<dyn FnOnce(RequestId) -> Event<Payload> + Send>;

/// Converts a state machine's request for a log operation into a shard event for `group`, which this broker leads in
/// `term`.
///
/// # Errors
/// Fails if the records do not fit into a valid batch. Pass the error to [`Runtime::appended`].
pub fn event(
    question: LogRequest,
    (group, term): (GroupId, Term),
    now: Now,
) -> Result<EventBuilder, ProduceError> {
    Ok(match question {
        LogRequest::State => Box::new(move |request| Event::Describe { request, group }),
        LogRequest::Confirm => {
            Box::new(move |request| Event::ListOffset { request, group, query: OffsetQuery::LatestIn(term) })
        }
        LogRequest::Read { from } => {
            let (bytes_min, bytes_max) = (0, limits::GROUP_LOAD_BYTES);
            let deadline = Monotonic::ZERO;
            Box::new(move |request| {
                Event::Fetch(FetchRequest {
                    request,
                    group,
                    from,
                    bytes_min,
                    bytes_max,
                    deadline,
                    served_by: ServedBy::Leader,
                    known_term: None,
                })
            })
        }
        LogRequest::Snapshot { part } => {
            Box::new(move |request| Event::ReadSnapshot { request, group, part })
        }
        LogRequest::WriteSnapshot { part, is_last, state } => {
            let (in_term, state) = (term, state.into());
            let deadline = now.monotonic + limits::GROUP_APPEND_TIMEOUT;
            Box::new(move |request| {
                Event::WriteSnapshot(SnapshotWrite {
                    request,
                    group,
                    in_term,
                    part,
                    is_last,
                    state,
                    deadline,
                })
            })
        }
        LogRequest::Append { records } => {
            let too_large = |error| {
                let found = if let BatchError::TooLarge { found, .. } = error { found } else { u64::MAX };
                let batch_bytes = u32::try_from(found).unwrap_or(u32::MAX);
                ProduceError::TooLarge { batch_bytes, bytes_max: BATCH_BYTES_MAX }
            };
            let bytes = batch_of(&records, now.wall).map_err(too_large)?;
            let batch = batch::validate(&bytes).map_err(too_large)?;
            let (in_term, durability) = (Some(term), Durability::Quorum);
            let deadline = now.monotonic + limits::GROUP_APPEND_TIMEOUT;
            Box::new(move |request| {
                let produce = ProduceRequest { request, group, in_term, batch, durability, deadline };
                Event::Produce { produce, payload: Payload::Batch(bytes) }
            })
        }
    })
}

fn batch_of(records: &[KeyValue], now: Timestamp) -> Result<bytes::Bytes, BatchError> {
    let mut builder = Builder::new(Codec::None);
    for (key, value) in records {
        builder.push(now, Some(key), value.as_deref(), &[])?;
    }
    Ok(builder.build())
}

/// Passes the shard's reply for a log operation to the state machine's runtime.
///
/// # Errors
/// Fails if the runtime cannot continue.
pub fn answered<M: Machine>(
    runtime: &mut Runtime<M>,
    now: Now,
    reply: OutReply,
    actions: &mut Actions<M>,
) -> Result<(), Halt> {
    match reply {
        OutReply::Described { description, .. } => runtime.state(now, state_of(&description), actions),
        OutReply::Fetched(found) => read(runtime, now, &found, actions),
        OutReply::Snapshot { state, offset, is_last } => {
            runtime.restored(Some(LoadedPart { state: &state, offset, is_last }), actions)
        }
        OutReply::Shard(Reply::NoSnapshot) => runtime.restored(None, actions),
        OutReply::Shard(Reply::Fetched(Ok(_))) => {
            runtime.read(now, None, actions);
            Ok(())
        }
        OutReply::Shard(Reply::Fetched(Err(error))) => runtime.read_failed(error, actions),
        OutReply::Shard(Reply::Produced(outcome)) => runtime.appended(now, outcome.map(drop), actions),
        OutReply::Shard(Reply::Offset(outcome)) => {
            runtime.confirmed(now, &outcome.map(drop), actions);
            Ok(())
        }
        // The local replica is closed or deleted.
        OutReply::Shard(_) | OutReply::EndOfTerm { .. } | OutReply::FoundOffset { .. } => Err(Halt::Deposed),
    }
}

fn state_of(description: &ReplicaDescription) -> LogState {
    LogState {
        leads_in: (description.role == Role::Leader).then_some(description.term),
        is_committed: description.commit >= description.last.index,
        end: description.high_watermark,
    }
}

fn read<M: Machine>(
    runtime: &mut Runtime<M>,
    now: Now,
    found: &FetchedBatches,
    actions: &mut Actions<M>,
) -> Result<(), Halt> {
    let mut next = None;
    for batch in &found.batches {
        let view = BatchView::open(batch).map_err(|error| Halt::Log(error.to_string()))?;
        for record in view.records() {
            let record = record.map_err(|error| Halt::Log(error.to_string()))?;
            runtime.record(record.key.unwrap_or_default(), record.value)?;
        }
        // Use the batch header, because compaction may have removed all of its records.
        next = Some(view.header().next_offset());
    }
    runtime.read(now, next, actions);
    Ok(())
}

/// Returns the topics that changed, by name. `None` marks a deleted topic.
#[must_use]
pub fn changed_topics(before: &Topics, now: &Topics) -> BTreeMap<String, Option<TopicSummary>> {
    let ids = now.changed_since(before);
    let gone = ids.iter().filter_map(|id| before.get(*id)).map(|topic| (topic.name.clone(), None));
    let there = ids.iter().filter_map(|id| now.get(*id)).map(|topic| {
        let partitions = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
        (topic.name.clone(), Some(TopicSummary { partitions, id: topic.id.0 }))
    });
    gone.chain(there).collect()
}
