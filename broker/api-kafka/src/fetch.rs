//! Fetch: returns the available records, or waits until all partitions together have enough.

use super::call::{Call, CloseReason, EncodedResponse, ResponseFrames};
use super::fetch_sessions::{self, FetchedPartition, SessionAnswer, TopicKey};
use super::listener::ListenerState;
use super::{errors, metadata};
use crate::limits;
use raftline_kafka::error::ErrorCode;
use raftline_kafka::fetch::{
    AbortedTransaction, FetchPartition, FetchPartitionResponse, FetchRequest, FetchResponse,
    FetchTopicResponse, Isolation,
};
use raftline_kafka::kafka_protocol::protocol::StrBytes;
use raftline_kafka::uuid::Uuid;
use raftline_proto::access::{Operation, QuotaKind};
use raftline_proto::ids::{Term, TopicId};
use raftline_proto::metadata::PartitionRecord;
use raftline_proto::transactions::AbortedRange;
use raftline_services::admission::trace;
use raftline_services::partitions::NotHosted;
use raftline_services::partitions::fetches::{FetchLimits, PartitionFetch, ReadRoute};
use raftline_shard::image::{MetadataImage, TopicImage};
use raftline_shard::types::FetchError;
use std::collections::HashMap;
use std::time::Duration;

/// Handles Fetch.
pub(crate) async fn fetch(
    listener: &ListenerState,
    call: &Call,
    request: FetchRequest,
) -> EncodedResponse {
    EncodedResponse::now(handle_fetch(listener, call, request).await)
}

async fn handle_fetch(
    listener: &ListenerState,
    call: &Call,
    request: FetchRequest,
) -> Result<ResponseFrames, CloseReason> {
    let version = call.version();
    let begun = listener
        .sessions
        .begin(call.arrived, call.connection, version, &request);
    let (turn, partitions) = match begun {
        Ok(begun) => begun,
        Err(error) => {
            let told = SessionAnswer {
                error,
                session_id: 0,
                partitions: Vec::new(),
            };
            return Ok(encode(listener, call, told));
        }
    };

    let FetchRequest {
        wait_ms_max,
        bytes_min,
        bytes_max,
        isolation,
        rack_id,
        ..
    } = request;

    let bytes = |bytes: i32| u64::try_from(bytes).unwrap_or(0);
    let wait = Duration::from_millis(bytes(wait_ms_max)).min(limits::FETCH_WAIT_MAX);
    let bytes_max = bytes(bytes_max)
        .min(limits::KAFKA_FETCH_BYTES_MAX)
        .min(listener.broker.admission.fetch_bytes_max(&call.context));
    let shared = SharedOptions {
        bytes_max,
        rack: &rack_id,
        isolation,
    };
    let (topics, mut reads) = reads(listener, call, partitions, shared);

    // If any partition has an error, respond at once.
    let waits = !wait.is_zero() && reads.iter().all(|read| read.fetch.is_ok());
    let deadline = waits.then(|| listener.broker.clock.after(wait));
    let mut fetches: Vec<_> = reads
        .iter_mut()
        .filter_map(|read| read.fetch.as_mut().ok())
        .collect();

    let enough = FetchLimits {
        bytes_min: bytes(bytes_min),
        bytes_max,
        deadline,
    };
    let advance = |from, to| {
        call.trace
            .as_ref()
            .map(|trace| trace.advance(from, to, listener.broker.clock.monotonic()))
    };

    advance(trace::API_STAGE, trace::READ);
    listener
        .broker
        .partitions
        .fetch_all(&mut fetches, enough)
        .await;
    advance(trace::READ, trace::ENCODE);

    if listener.stop.is_cancelled()
        && fetches
            .iter()
            .any(|read| matches!(read.found, Some(Err(FetchError::Busy))))
    {
        return Err(CloseReason::Stopping);
    }

    let found = topics
        .into_iter()
        .zip(reads)
        .map(|(topic, read)| FetchedPartition {
            topic,
            asked: read.wanted,
            answer: read.answer(listener, isolation),
        });

    let told = listener
        .sessions
        .finish(listener.broker.clock.monotonic(), turn, found.collect());
    Ok(encode(listener, call, told))
}

/// The options of a fetch that apply to all its partitions.
#[derive(Clone, Copy)]
struct SharedOptions<'a> {
    bytes_max: u64,
    rack: &'a str,
    isolation: Isolation,
}

/// Prepares the read of each partition. Also returns the name or id by which the request identified each partition's
/// topic.
fn reads(
    listener: &ListenerState,
    call: &Call,
    partitions: Vec<fetch_sessions::RequestedPartition>,
    shared: SharedOptions<'_>,
) -> (Vec<TopicKey>, Vec<PartitionRead>) {
    let image = listener.broker.view.image();
    let mut last: Option<(TopicKey, Result<&TopicImage, ErrorCode>)> = None;
    let reads =
        partitions
            .into_iter()
            .map(|fetch_sessions::RequestedPartition { topic, partition }| {
                let known = match &last {
                    Some((same, known)) if *same == topic => *known,
                    _ => {
                        let known = readable(listener, call, &image, &topic);
                        last = Some((topic.clone(), known));
                        known
                    }
                };

                (
                    topic,
                    PartitionRead::new(listener, (partition, shared), known),
                )
            });

    reads.unzip()
}

/// Looks up a topic and checks the `Read` permission. Runs on every fetch, even within a session, because a permission
/// can be revoked.
fn readable<'a>(
    listener: &ListenerState,
    call: &Call,
    image: &'a MetadataImage,
    topic: &TopicKey,
) -> Result<&'a TopicImage, ErrorCode> {
    let (name, found) = match topic {
        TopicKey::Name(name) => (name.as_str(), image.topics.named(name)),
        TopicKey::Id(id) => {
            let found = image
                .topics
                .get(TopicId(id.as_u128()))
                .ok_or_else(|| listener.missing_partition(ErrorCode::UnknownTopicId))?;
            (found.name.as_str(), Some(found))
        }
    };

    listener.require_topic(call, Operation::Read, name)?;
    Ok(found.ok_or_else(|| listener.missing_partition(ErrorCode::UnknownTopicOrPartition))?)
}

/// Charges the response to the fetch quota and encodes it, with the partitions grouped by topic.
fn encode(listener: &ListenerState, call: &Call, told: SessionAnswer) -> ResponseFrames {
    let SessionAnswer {
        error,
        session_id,
        partitions,
    } = told;

    if error != ErrorCode::None
        || partitions
            .iter()
            .any(|found| found.answer.error != ErrorCode::None)
    {
        listener.broker.admission.count_error(&call.context);
    }

    let mut call = call.clone();
    let records = partitions.iter().flat_map(|found| &found.answer.records);
    let record_bytes = records.map(|batch| batch.len()).sum();
    call.meter.exempt_records(record_bytes);
    call.throttle(
        listener
            .broker
            .admission
            .charge(&call.context, QuotaKind::Fetch, record_bytes),
    );

    let leaders: Vec<i32> = partitions
        .iter()
        .filter_map(|found| Some(found.answer.current_leader?.id))
        .collect();
    let node_endpoints = if leaders.is_empty() {
        Vec::new()
    } else {
        metadata::endpoints(listener)
            .filter(|endpoint| leaders.contains(&endpoint.id))
            .collect()
    };

    let mut topics: Vec<FetchTopicResponse> = Vec::new();
    let mut places: HashMap<TopicKey, usize> = HashMap::new();
    for FetchedPartition { topic, answer, .. } in partitions {
        let place = *places.entry(topic).or_insert_with_key(|topic| {
            let (name, id) = match topic {
                TopicKey::Name(name) => (name.clone(), Uuid::nil()),
                TopicKey::Id(id) => (StrBytes::new(), *id),
            };
            topics.push(FetchTopicResponse {
                name,
                id,
                partitions: Vec::new(),
            });

            topics.len() - 1
        });

        topics[place].partitions.push(answer);
    }

    let answer = FetchResponse {
        throttle_ms: call.throttle_ms(),
        error,
        session_id,
        topics,
        node_endpoints,
    };
    answer.encode(call.version(), call.correlation_id)
}

/// The read of one partition within a fetch.
struct PartitionRead {
    wanted: FetchPartition,
    record: Option<PartitionRecord>,
    /// The fetch to submit for this partition, or the error that prevents fetching it.
    fetch: Result<PartitionFetch, ErrorCode>,
}

impl PartitionRead {
    fn new(
        listener: &ListenerState,
        (wanted, shared): (FetchPartition, SharedOptions<'_>),
        topic: Result<&TopicImage, ErrorCode>,
    ) -> Self {
        let topic = match topic {
            Ok(topic) => topic,
            Err(error) => {
                return Self {
                    wanted,
                    record: None,
                    fetch: Err(error),
                };
            }
        };

        let (record, fetch) = match listener.broker.partitions.find(topic, wanted.index) {
            Ok(record) => (
                Some(record),
                Self::begin(listener, record, (wanted, shared)),
            ),
            Err(NotHosted::Elsewhere(record)) => {
                (Some(record), Err(ErrorCode::NotLeaderOrFollower))
            }
            Err(NotHosted::Unknown) => (
                None,
                Err(listener.missing_partition(ErrorCode::UnknownTopicOrPartition)),
            ),
        };

        Self {
            wanted,
            record: record.cloned(),
            fetch,
        }
    }

    fn begin(
        listener: &ListenerState,
        record: &PartitionRecord,
        (
            wanted,
            SharedOptions {
                bytes_max,
                rack,
                isolation,
            },
        ): (FetchPartition, SharedOptions<'_>),
    ) -> Result<PartitionFetch, ErrorCode> {
        metadata::check_epoch(listener, record, wanted.current_leader_epoch)?;
        Ok(PartitionFetch {
            group: record.group,
            from: wanted.fetch_offset.ok_or(ErrorCode::OffsetOutOfRange)?,
            bytes_max: u64::try_from(wanted.bytes_max)
                .unwrap_or(0)
                .min(bytes_max)
                .max(1),
            route: listener.broker.liveness.read_route(record, rack),
            known_term: wanted
                .current_leader_epoch
                .and_then(|epoch| u64::try_from(epoch).ok())
                .map(Term),
            isolation,
            found: None,
        })
    }

    fn answer(self, listener: &ListenerState, isolation: Isolation) -> FetchPartitionResponse {
        let index = self.wanted.index;
        let preferred_read_replica = match self.fetch {
            Ok(PartitionFetch {
                route: ReadRoute::Follower(node),
                ..
            }) => Some(metadata::node_id(node)),
            _ => None,
        };

        let found = self.fetch.and_then(|fetch| {
            if let Some(record) = &self.record {
                // The leader may have changed while the fetch waited.
                metadata::check_epoch(listener, record, self.wanted.current_leader_epoch)?;
            }
            match fetch.found {
                Some(found) => found.map_err(|found| errors::fetch(&found)),
                // The broker is stopping, and another broker will take over.
                None => Err(ErrorCode::NotLeaderOrFollower),
            }
        });

        match found {
            Ok(found) => FetchPartitionResponse {
                high_watermark: Some(found.high_watermark),
                last_stable_offset: Some(found.last_stable_offset),
                log_start_offset: Some(found.start_offset),
                aborted_transactions: (isolation == Isolation::ReadCommitted).then(|| {
                    let aborted = |range: &AbortedRange| AbortedTransaction {
                        producer_id: range.producer.0.cast_signed(),
                        first_offset: range.first,
                    };
                    found.aborted.iter().map(aborted).collect()
                }),
                preferred_read_replica,
                records: found.batches,
                ..FetchPartitionResponse::of_error(index, ErrorCode::None)
            },
            // Include the current leader in the response (KIP-951).
            Err(error @ (ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch)) => {
                let current_leader = self
                    .record
                    .as_ref()
                    .and_then(|record| metadata::leader_hint(listener, record));
                FetchPartitionResponse {
                    current_leader,
                    ..FetchPartitionResponse::of_error(index, error)
                }
            }
            Err(error) => FetchPartitionResponse::of_error(index, error),
        }
    }
}
