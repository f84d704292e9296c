//! Connects a state machine to the shard that holds its log. The state machine's requests become shard events, and the
//! shard's replies become calls to the machine's runtime.

use crate::limits;
use crate::payload::{FetchedBatches, OutReply, Payload};
use raftline_collections::CollectOrdered;
use raftline_machines::limits::{CALL_TIMEOUT, FOLLOW_WAIT};
use raftline_machines::machine::{EncodedRecord, Machine, MarkerWrite, TopicSummary};
use raftline_machines::runtime::{
    Actions, LoadedPart, LogReply, LogRequest, LogState, Runtime, Ticket,
};
use raftline_proto::batch::{self, BatchError, BatchView, Builder, Codec, Header};
use raftline_proto::ids::{GroupId, NodeId};
use raftline_proto::limits::BATCH_BYTES_MAX;
use raftline_proto::metadata::PartitionRecord;
use raftline_proto::time::{Now, Timestamp};
use raftline_proto::transactions::Isolation;
use raftline_raft::types::Role;
use raftline_shard::image::Topics;
use raftline_shard::types::{
    Assurance, DeleteUpTo, Durability, Event, FetchRequest, OffsetQuery, Precondition,
    ProduceError, ProduceRequest, ReplicaDescription, Reply, RequestId, ServedBy, SnapshotWrite,
};
use std::collections::BTreeMap;

/// A function that builds an event once its request id is known.
pub type EventBuilder = Box<dyn FnOnce(RequestId) -> Event<Payload> + Send>;

/// Returns whether `node` stores a partition's records, and so runs its state machine even as a follower.
#[must_use]
pub fn stores_records(partition: &PartitionRecord, node: NodeId) -> bool {
    partition.replicas.contains(&node) && !partition.witnesses().contains(&node)
}

/// Converts a state machine's request for a log operation into a shard event for `group`.
///
/// # Errors
/// Fails if the records do not fit into a valid batch. Pass the error to the runtime as [`LogReply::Appended`].
pub fn event(question: LogRequest, group: GroupId, now: Now) -> Result<EventBuilder, ProduceError> {
    let deadline = now.monotonic + limits::MACHINE_APPEND_TIMEOUT;
    Ok(match question {
        LogRequest::State => Box::new(move |request| Event::Describe { request, group }),
        LogRequest::Confirm(term) => Box::new(move |request| Event::ListOffset {
            request,
            group,
            query: OffsetQuery::LatestIn(term),
        }),
        // Without leader leases, which are a broker option, this falls back to ReadIndex.
        LogRequest::Barrier => Box::new(move |request| Event::Barrier {
            request,
            group,
            assurance: Assurance::Lease,
        }),
        LogRequest::ReadIndex => Box::new(move |request| Event::Barrier {
            request,
            group,
            assurance: Assurance::ReadIndex,
        }),
        LogRequest::Trim { term, below } => Box::new(move |request| Event::DeleteRecords {
            request,
            group,
            up_to: DeleteUpTo::Snapshot {
                below,
                in_term: term,
            },
            deadline: now.monotonic + CALL_TIMEOUT,
        }),
        LogRequest::Read { from, term } => Box::new(move |request| {
            Event::Fetch(FetchRequest {
                request,
                group,
                from,
                bytes_min: 1,
                bytes_max: limits::MACHINE_READ_BYTES,
                deadline: now.monotonic + FOLLOW_WAIT,
                served_by: ServedBy::AnyReplica,
                isolation: Isolation::ReadUncommitted,
                known_term: Some(term),
                known_offsets: None,
            })
        }),
        LogRequest::Snapshot { part } => Box::new(move |request| Event::ReadSnapshot {
            request,
            group,
            part,
        }),
        LogRequest::WriteSnapshot {
            term: in_term,
            part,
            is_last,
            state,
        } => Box::new(move |request| {
            let state = state.into();
            Event::WriteSnapshot(SnapshotWrite {
                request,
                group,
                in_term,
                part,
                is_last,
                state,
                deadline,
            })
        }),
        LogRequest::Append { term, records } => {
            let too_large = |error| {
                let found = if let BatchError::TooLarge { found, .. } = error {
                    found
                } else {
                    u64::MAX
                };
                let batch_bytes = u32::try_from(found).unwrap_or(u32::MAX);

                ProduceError::TooLarge {
                    batch_bytes,
                    bytes_max: BATCH_BYTES_MAX,
                }
            };
            let bytes = batch_of(&records, now.wall).map_err(too_large)?;
            let batch = batch::validate(&bytes).map_err(too_large)?;
            let in_term = Some(term);
            let precondition = Precondition::None;
            let durability = Durability::Quorum;

            Box::new(move |request| {
                let produce = ProduceRequest {
                    request,
                    group,
                    in_term,
                    batch,
                    precondition,
                    durability,
                    deadline,
                };

                Event::Produce {
                    produce,
                    payload: Payload::Batch(bytes),
                }
            })
        }
    })
}

/// Returns the shard event that appends a transaction marker to `group`.
pub fn marker_event(write: MarkerWrite, group: GroupId, now: Now) -> EventBuilder {
    let precondition = if write.raises_epoch {
        Precondition::RaisesEpoch
    } else {
        Precondition::None
    };

    conditional_marker_event(write, precondition, group, now)
}

/// Returns the shard event that appends a transaction marker to `group` if `precondition` holds.
pub fn conditional_marker_event(
    write: MarkerWrite,
    precondition: Precondition,
    group: GroupId,
    now: Now,
) -> EventBuilder {
    let (bytes, batch) = batch::marker::build(write.producer, write.marker, now.wall);
    let durability = Durability::Quorum;
    let deadline = now.monotonic + CALL_TIMEOUT;
    Box::new(move |request| {
        let produce = ProduceRequest {
            request,
            group,
            in_term: None,
            batch,
            precondition,
            durability,
            deadline,
        };

        Event::Produce {
            produce,
            payload: Payload::Batch(bytes),
        }
    })
}

pub(crate) fn batch_of(
    records: &[EncodedRecord],
    now: Timestamp,
) -> Result<bytes::Bytes, BatchError> {
    let mut builder = Builder::new(Codec::None);
    let mut borrowed = Vec::new();
    for EncodedRecord {
        key,
        value,
        headers,
    } in records
    {
        borrowed.clear();
        borrowed.extend(headers.iter().map(|(name, value)| Header {
            name: name.as_bytes(),
            value: Some(value),
        }));
        builder.push(now, Some(key), value.as_deref(), &borrowed)?;
    }

    Ok(builder.build())
}

/// Passes the shard's reply for a log operation to the state machine's runtime.
pub fn answered<M: Machine>(
    runtime: &mut Runtime<M>,
    now: Now,
    reply: (Ticket, OutReply),
    actions: &mut Actions<M>,
) {
    answered_with(runtime, now, reply, actions, &mut |_| {});
}

/// Does the same as [`answered`], and lets `respond` send responses early; see [`Runtime::answered_with`].
pub fn answered_with<M: Machine>(
    runtime: &mut Runtime<M>,
    now: Now,
    (ticket, reply): (Ticket, OutReply),
    actions: &mut Actions<M>,
    respond: &mut dyn FnMut(&mut Actions<M>),
) {
    let mut pass =
        |reply: LogReply<'_>| runtime.answered_with(now, ticket, reply, actions, respond);
    match reply {
        OutReply::Described { description, .. } if description.failure.is_none() => {
            pass(LogReply::State(state_of(&description)));
        }
        OutReply::Fetched(found) => {
            if let Err(error) = with_records(&found, &mut pass) {
                pass(LogReply::Unreadable(format!("{error:#}")));
            }
        }
        OutReply::Snapshot {
            state,
            offset,
            is_last,
        } => {
            pass(LogReply::Snapshot(Some(LoadedPart {
                state: &state,
                offset,
                is_last,
            })));
        }
        OutReply::Shard(Reply::NoSnapshot) => pass(LogReply::Snapshot(None)),
        OutReply::Shard(Reply::Produced(outcome)) => {
            pass(LogReply::Appended(
                outcome.map(|produced| produced.base_offset),
            ));
        }
        OutReply::Shard(Reply::Offset(Ok(end)) | Reply::Assured(Ok((_, end)))) => {
            pass(LogReply::Confirmed(end))
        }
        OutReply::Shard(_)
        | OutReply::Described { .. }
        | OutReply::EndOfTerm { .. }
        | OutReply::FoundOffset { .. } => pass(LogReply::Failed),
    }
}

fn state_of(description: &ReplicaDescription) -> LogState {
    LogState {
        term: description.term,
        is_leader: description.role == Role::Leader,
        is_committed: description.commit >= description.last.index,
        start: description.start_offset,
        end: description.high_watermark,
    }
}

/// Parses the fetched batches, and lends their records to `pass`.
fn with_records(found: &FetchedBatches, pass: impl FnOnce(LogReply<'_>)) -> Result<(), BatchError> {
    let views = found
        .batches
        .iter()
        .map(BatchView::open)
        .collect::<Result<Vec<_>, _>>()?;
    let records = views
        .iter()
        .flat_map(BatchView::records)
        .collect::<Result<Vec<_>, _>>()?;

    let next = views.last().map(|view| view.header().next_offset());
    pass(LogReply::Records {
        records: &records,
        next,
        high_watermark: found.high_watermark,
    });
    Ok(())
}

/// Returns the topics that changed, by name. `None` marks a deleted topic.
#[must_use]
pub fn changed_topics(before: &Topics, now: &Topics) -> BTreeMap<String, Option<TopicSummary>> {
    let ids = now.changed_since(before);
    let gone = ids
        .iter()
        .filter_map(|id| before.get(*id))
        .map(|topic| (topic.name.clone(), None));

    let there = ids.iter().filter_map(|id| now.get(*id)).map(|topic| {
        let partitions = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
        (
            topic.name.clone(),
            Some(TopicSummary {
                partitions,
                id: topic.id.0,
            }),
        )
    });

    gone.chain(there).collect_map()
}
