//! Produce: batches are appended in order of arrival, and the response is sent once every partition has a result.

mod transactional;

use super::call::{Call, CloseReason, EncodedResponse, ResponseFrames};
use super::errors;
use super::listener::{ListenerState, text};
use super::metadata;
use super::sequence_gaps::SequenceGaps;
use crate::limits;
use parking_lot::Mutex;
use raftline_kafka::batch::{check_codec, error_code};
use raftline_kafka::error::ErrorCode;
use raftline_kafka::kafka_protocol::protocol::StrBytes;
use raftline_kafka::leader::Leader;
use raftline_kafka::produce::{
    Acks, ProducePartition, ProducePartitionResponse, ProduceRequest, ProduceResponse,
    ProduceTopicResponse, RecordError,
};
use raftline_proto::access::{Operation, Resource};
use raftline_proto::batch::{BatchError, BatchHeader, is_compressed};
use raftline_proto::ids::{GroupId, TopicId};
use raftline_proto::metadata::PartitionRecord;
use raftline_proto::time::Monotonic;
use raftline_proto::transactions::BatchRole;
use raftline_services::batches::scan::ScanBudget;
use raftline_services::batches::{BatchRefusal, OVER_BUDGET, SCHEMAS_UNDECIDED};
use raftline_services::partitions::{
    Append, NotHosted, OutReply, ReplySet, ReplySink, Writable, produced,
};
use raftline_services::request::Arrival;
use raftline_shard::image::TopicImage;
use raftline_shard::topic_configs::{TimestampType, durability, timestamp_type};
use raftline_shard::types::{Durability, Precondition, ProduceError, Produced};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Handles Produce. On return, every batch has been submitted to its shard, in order. The returned future waits for the
/// results.
pub(crate) async fn submit(
    listener: &Arc<ListenerState>,
    call: &Call,
    request: ProduceRequest,
) -> EncodedResponse {
    let version = call.version();
    let correlation_id = call.correlation_id;
    let acks = request.acks;
    let throttle_ms = call.throttle_ms();
    let millis = u64::try_from(request.timeout_ms).unwrap_or(0);
    let wait = Duration::from_millis(millis).clamp(
        limits::KAFKA_PRODUCE_TIMEOUT_MIN,
        limits::PRODUCE_TIMEOUT_MAX,
    );
    let batch_count = request
        .topics
        .iter()
        .map(|topic| topic.partitions.len())
        .sum();
    let (replies, collected) = ReplySet::new(batch_count, call.permits.clone());
    let terms = ProduceParams {
        acks,
        transactional: request.transactional_id.is_some(),
        version,
        deadline: listener.broker.clock.after(wait),
        replies,
        arrival: Arrival {
            at: call.arrived,
            trace: call.trace.clone(),
        },
        gaps: Arc::clone(&call.gaps),
    };

    let of_transaction = request
        .transactional_id
        .as_deref()
        .map(Resource::transactional_id);
    let denied = of_transaction
        .and_then(|id| listener.require(call, Operation::Write, id).err())
        .map(|(code, _)| code);
    let mut work = RequestWork {
        budget: ScanBudget::new(&call.context),
        compressed: BTreeSet::new(),
    };

    let mut topics = Vec::with_capacity(request.topics.len());
    let mut position = 0;
    for topic in request.topics {
        let image = find(listener, version, &topic.name, TopicId(topic.id.as_u128()));
        // A name is authorised whether or not the topic exists. An unknown id has no name to authorise.
        let name = image
            .as_ref()
            .map(|image| image.name.as_str())
            .or((version < TOPIC_IDS_FROM).then_some(&topic.name));
        let denied = denied.or_else(|| listener.require_topic(call, Operation::Write, name?).err());

        let mut waiting = Vec::with_capacity(topic.partitions.len());
        for partition in topic.partitions {
            waiting.push(match denied {
                Some(error) => PendingPartition::Decided(Box::new(
                    ProducePartitionResponse::of_error(partition.index, error),
                )),
                None => {
                    begin(
                        listener,
                        &terms,
                        &mut work,
                        image.as_ref(),
                        position,
                        partition,
                    )
                    .await
                }
            });
            position += 1;
        }

        // Copy the name: the original would keep the whole request in memory until the client reads the response.
        topics.push((text(topic.name.to_string()), topic.id, image, waiting));
    }

    if let Some(id) = &request.transactional_id {
        let waiting = topics
            .iter_mut()
            .flat_map(|(.., waiting)| waiting)
            .collect();
        Box::pin(transactional::admit(listener, &terms, id, waiting)).await;
    }

    let listener = Arc::clone(listener);
    let gaps = terms.gaps;
    let context = Arc::clone(&call.context);
    EncodedResponse(Box::pin(async move {
        let mut replies = collected.await.unwrap_or_default().into_iter();
        let mut answer = ProduceResponse {
            throttle_ms,
            ..ProduceResponse::default()
        };

        for (name, id, known, waiting) in topics {
            let mut partitions = Vec::with_capacity(waiting.len());
            for partition in waiting {
                let mut answer =
                    partition.finish(&listener, known.as_deref(), replies.next().flatten());
                if let Some(topic) = &known {
                    answer.error = gaps
                        .lock()
                        .error_to_report((topic.id, answer.index), answer.error);
                }
                partitions.push(answer);
            }

            answer.topics.push(ProduceTopicResponse {
                name,
                id,
                partitions,
            });
        }

        if answer
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .any(|it| it.error != ErrorCode::None)
        {
            listener.broker.admission.count_error(&context);
        }

        finish(&listener, acks, version, correlation_id, answer)
    }))
}

/// The parameters shared by all batches of a request.
struct ProduceParams {
    acks: Acks,
    transactional: bool,
    version: i16,
    deadline: Monotonic,
    /// The results, which are numbered by the position of their batch in the request.
    replies: Arc<ReplySet>,
    arrival: Arrival,
    gaps: Arc<Mutex<SequenceGaps>>,
}

/// The validation work that a produce request's batches have caused so far.
struct RequestWork<'a> {
    budget: ScanBudget<'a>,
    /// The partitions for which the request has already contained a compressed batch.
    compressed: BTreeSet<GroupId>,
}

/// One partition's batch in a produce request. It is rejected, or waits for its verification or its append.
enum PendingPartition {
    Decided(Box<ProducePartitionResponse>),
    /// A valid transactional batch that must still be admitted to its transaction.
    Unverified(Box<transactional::ValidBatch>),
    Asked {
        index: i32,
    },
}

async fn begin(
    listener: &ListenerState,
    terms: &ProduceParams,
    work: &mut RequestWork<'_>,
    topic: Option<&Arc<TopicImage>>,
    position: usize,
    partition: ProducePartition,
) -> PendingPartition {
    let index = partition.index;
    let refused = |error, why| PendingPartition::refused(index, error, why);
    let Some(topic) = topic else {
        return refused(
            listener.missing_partition(unknown(terms.version)),
            String::new(),
        );
    };

    let writable = match Writable::of(topic) {
        Ok(writable) => writable,
        Err(why) => return refused(ErrorCode::InvalidTopicException, why.to_string()),
    };

    let (record, is_here) = match listener.broker.partitions.find(topic, index) {
        Ok(record) => (record, true),
        Err(NotHosted::Elsewhere(record)) => (record, false),
        Err(NotHosted::Unknown) => {
            return refused(
                listener.missing_partition(ErrorCode::UnknownTopicOrPartition),
                String::new(),
            );
        }
    };

    let durability = match requested_durability(terms.acks, &topic.configs) {
        Ok(durability) => durability,
        Err(why) => return refused(ErrorCode::InvalidRequiredAcks, why),
    };
    let bytes = partition.records.unwrap_or_default();
    let header = BatchHeader::decode(&bytes);
    let precondition = match header {
        Ok(BatchHeader {
            producer: Some(producer),
            ..
        }) => terms.gaps.lock().precondition((topic.id, index), producer),
        _ => Precondition::None,
    };

    if is_compressed(&bytes) && !work.compressed.insert(record.group) {
        return refused(ErrorCode::InvalidRequest, REPEATED_PARTITION.into());
    }

    let (bytes, info) = match listener
        .broker
        .batches
        .check(writable, &bytes, &mut work.budget)
        .await
    {
        Ok(checked) => checked,
        Err(BatchRefusal::Undecided) => {
            return refused(ErrorCode::LeaderNotAvailable, SCHEMAS_UNDECIDED.into());
        }
        Err(BatchRefusal::OverBudget) => {
            return refused(errors::produce(&ProduceError::Busy), OVER_BUDGET.into());
        }
        Err(BatchRefusal::Invalid(found)) => {
            let culprits = Box::pin(listener.broker.batches.invalid_records(
                &mut work.budget,
                &bytes,
                found,
            ))
            .await;

            return PendingPartition::Decided(Box::new(ProducePartitionResponse {
                message: Some(text(found.to_string())),
                record_errors: record_errors(culprits, &found),
                ..ProducePartitionResponse::of_error(index, error_code(&found))
            }));
        }
    };

    let codec = header.and_then(|header| header.attributes.codec());
    match codec.map(|codec| check_codec(terms.version, codec)) {
        Ok(ErrorCode::None) => {}
        Err(found) => return refused(error_code(&found), found.to_string()),
        Ok(error) => {
            return refused(
                error,
                format!(
                    "zstd compression needs Produce version 7 or later, but the client uses version {}. \
                     Upgrade the client, or choose another compression.type",
                    terms.version
                ),
            );
        }
    }

    if !is_here {
        return PendingPartition::Decided(Box::new(not_leader(listener, index, record)));
    }

    let group = record.group;
    let deadline = terms.deadline;
    let arrival = terms.arrival.clone();

    let append = Append {
        group,
        bytes,
        info,
        precondition,
        durability,
        deadline,
        arrival,
    };

    match (info.role, terms.transactional) {
        (BatchRole::Plain, _) => send(listener, terms, (writable, index, position), append).await,
        (_, false) => refused(
            error_code(&BatchError::Transactional),
            BatchError::Transactional.to_string(),
        ),
        (_, true) => {
            let topic = Arc::clone(topic);
            let record = record.clone();
            PendingPartition::Unverified(Box::new(transactional::ValidBatch {
                topic,
                index,
                position,
                record,
                append,
            }))
        }
    }
}

/// Submits a valid batch to its shard.
async fn send(
    listener: &ListenerState,
    terms: &ProduceParams,
    (topic, index, position): (Writable<'_>, i32, usize),
    append: Append,
) -> PendingPartition {
    let sink = ReplySink::Part(Arc::clone(&terms.replies), position);
    match listener.broker.partitions.append(topic, append, sink).await {
        Ok(()) => PendingPartition::Asked { index },
        Err(_) => PendingPartition::refused(
            index,
            ErrorCode::NotLeaderOrFollower,
            "the broker is stopping".into(),
        ),
    }
}

/// Builds the per-record errors that identify the invalid records.
fn record_errors(culprits: Vec<u32>, found: &BatchError) -> Vec<RecordError> {
    let BatchError::Record { reason, .. } = found else {
        return Vec::new();
    };

    let why = text(reason.to_string());
    culprits
        .into_iter()
        .map(|at| RecordError {
            at: at.cast_signed(),
            message: Some(why.clone()),
        })
        .collect()
}

/// Returns how durable a batch must be before it is acknowledged, given the request's `acks` and the topic's configs.
fn requested_durability(
    acks: Acks,
    configs: &BTreeMap<String, String>,
) -> Result<Durability, String> {
    match acks {
        Acks::All => Ok(durability(configs)),
        Acks::Leader => Ok(Durability::Leader),
        Acks::None => Ok(Durability::None),
        Acks::Invalid(acks) => Err(format!("acks is {acks}: it must be -1, 0 or 1")),
    }
}

impl PendingPartition {
    fn refused(index: i32, error: ErrorCode, why: String) -> Self {
        let message = (!why.is_empty()).then(|| text(why));
        Self::Decided(Box::new(ProducePartitionResponse {
            message,
            ..ProducePartitionResponse::of_error(index, error)
        }))
    }

    fn finish(
        self,
        listener: &ListenerState,
        topic: Option<&TopicImage>,
        reply: Option<OutReply>,
    ) -> ProducePartitionResponse {
        let index = match self {
            Self::Decided(answer) => return *answer,
            Self::Unverified(batch) => {
                return failed(
                    listener,
                    batch.index,
                    &batch.record,
                    &ProduceError::Unverified,
                );
            }
            Self::Asked { index } => index,
        };
        let topic = topic.expect("a submitted batch has a topic");
        let record = &topic.partitions[index.cast_unsigned() as usize];

        // The reply is dropped only when the broker stops, and then another broker will take over.
        match reply.map_or(Err(ProduceError::Stopping), produced) {
            Ok(produced) => appended(index, timestamp_type(&topic.configs), &produced),
            Err(found) => failed(listener, index, record, &found),
        }
    }
}

fn failed(
    listener: &ListenerState,
    index: i32,
    record: &PartitionRecord,
    found: &ProduceError,
) -> ProducePartitionResponse {
    let answer = match found {
        ProduceError::NotLeader { .. } | ProduceError::LeadershipLost { .. } => {
            not_leader(listener, index, record)
        }
        _ => ProducePartitionResponse::of_error(index, errors::produce(found)),
    };
    ProducePartitionResponse {
        message: Some(text(error_message(found))),
        ..answer
    }
}

fn appended(index: i32, times: TimestampType, produced: &Produced) -> ProducePartitionResponse {
    ProducePartitionResponse {
        base_offset: Some(produced.base_offset),
        log_start_offset: Some(produced.start_offset),
        log_append_time: match times {
            TimestampType::CreateTime => None,
            TimestampType::LogAppendTime => Some(produced.max_timestamp),
        },
        ..ProducePartitionResponse::of_error(index, ErrorCode::None)
    }
}

fn not_leader(
    listener: &ListenerState,
    index: i32,
    record: &PartitionRecord,
) -> ProducePartitionResponse {
    let current_leader = metadata::leader_hint(listener, record);
    ProducePartitionResponse {
        current_leader,
        ..ProducePartitionResponse::of_error(index, ErrorCode::NotLeaderOrFollower)
    }
}

fn error_message(found: &ProduceError) -> String {
    match found {
        ProduceError::DiskFull { free_bytes, reserve_bytes } => format!(
            "the batch was rejected, because the leader's disk is almost full: it has {free_bytes} bytes free \
             and keeps {reserve_bytes} in reserve. Free some disk space"
        ),
        ProduceError::TooLarge { batch_bytes, bytes_max } => {
            format!("a batch of {batch_bytes} bytes exceeds the topic's max.message.bytes of {bytes_max}")
        }
        ProduceError::OutOfOrderSequence { expected, found } => {
            let cause = if found > expected {
                "An earlier batch is missing. If the client does not recover, create a new producer"
            } else {
                "If the batch is a retry, an earlier attempt was probably stored. Otherwise create a new producer"
            };
            format!(
                "the batch is out of order: expected sequence {expected} of this producer, got {found}. {cause}"
            )
        }
        ProduceError::ProducerFenced { current, found } => {
            format!(
                "producer epoch {found} is fenced: the current epoch is {current}. A newer instance of the \
                 producer took over, or its transaction was aborted. Abort any open transaction; if that \
                 fails, close this producer"
            )
        }
        ProduceError::Unverified => {
            "nothing was appended, because the broker could not confirm that the batch's transaction is still \
             open. Retry the batch. The code NOT_ENOUGH_REPLICAS only tells clients to retry"
                .into()
        }
        ProduceError::UnexpectedOffset { expected, next } => {
            format!(
                "nothing was appended, because the producer expected offset {expected}, but the \
                 partition's next offset is {next}"
            )
        }
        ProduceError::ReadOnly => "the topic is read-only at the moment: try again".into(),
ProduceError::TransactionState => {
            "the producer has an open transaction in this partition, so its batches must be transactional"
                .into()
        }
        ProduceError::TimedOut => {
            "no majority of the replicas answered in time, so the batch may or may not have been written"
                .into()
        }
        ProduceError::Busy => {
            "nothing was appended, because too many requests are queued for this partition. Retry shortly. \
             The code NOT_ENOUGH_REPLICAS only tells clients to retry"
                .into()
        }
        ProduceError::TooManyProducers => {
            "nothing was appended, because the partition or its leader has too many producers that wrote in the last \
             15 minutes. Retry later, and reuse producers. The code NOT_ENOUGH_REPLICAS only tells clients to retry"
                .into()
        }
        ProduceError::StaleMetadata => {
            "nothing was appended, because the broker has not received current metadata since its start. If this \
             persists, run `raftline cluster health`. The code NOT_ENOUGH_REPLICAS only tells clients to retry"
                .into()
        }
        ProduceError::LeadershipLost { .. } => {
            "this broker lost the partition's leadership before a majority of the replicas confirmed the \
             batch, so the batch may or may not have been written"
                .into()
        }
        ProduceError::UnknownGroup | ProduceError::NotLeader { .. } => {
            "this broker does not lead the partition".into()
        }
        ProduceError::Stopping => "the broker is stopping".into(),
    }
}

/// Encodes the response. With `acks=0` there is none.
fn finish(
    listener: &ListenerState,
    acks: Acks,
    version: i16,
    correlation_id: i32,
    mut answer: ProduceResponse,
) -> Result<ResponseFrames, CloseReason> {
    let partitions = || answer.topics.iter().flat_map(|topic| &topic.partitions);
    if acks == Acks::None {
        // The client expects no response, so closing the connection is the only way to report a failure.
        return match partitions().find(|partition| partition.error != ErrorCode::None) {
            Some(failed) => Err(CloseReason::Unacknowledged(failed.error.name().to_owned())),
            None => Ok(Vec::new()),
        };
    }

    let leaders: Vec<Leader> = partitions()
        .filter_map(|partition| partition.current_leader)
        .collect();
    if !leaders.is_empty() {
        let named = |id| leaders.iter().any(|leader| leader.id == id);
        answer.node_endpoints = metadata::endpoints(listener)
            .filter(|endpoint| named(endpoint.id))
            .collect();
    }

    Ok(vec![answer.encode(version, correlation_id)])
}

/// Looks up the request's topic, by id if the version has topic ids and otherwise by name.
fn find(
    listener: &ListenerState,
    version: i16,
    name: &StrBytes,
    id: TopicId,
) -> Option<Arc<TopicImage>> {
    if version >= TOPIC_IDS_FROM {
        listener.broker.view.image().topics.get(id).cloned()
    } else {
        metadata::topic(listener, name)
    }
}

const fn unknown(version: i16) -> ErrorCode {
    if version >= TOPIC_IDS_FROM {
        ErrorCode::UnknownTopicId
    } else {
        ErrorCode::UnknownTopicOrPartition
    }
}

const TOPIC_IDS_FROM: i16 = 13;

const REPEATED_PARTITION: &str = "this batch was not appended, because the request lists the same \
    partition twice with compressed batches, which is not supported. The client library must send one \
    batch per partition in each request";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_durability_applies_only_to_acks_all() {
        for (word, durability) in [
            ("quorum", Durability::Quorum),
            ("memory", Durability::Memory),
            ("leader", Durability::Leader),
            ("none", Durability::None),
        ] {
            let configs = BTreeMap::from([("raftline.durability".to_owned(), word.to_owned())]);
            assert_eq!(requested_durability(Acks::All, &configs), Ok(durability));
            assert_eq!(
                requested_durability(Acks::Leader, &configs),
                Ok(Durability::Leader),
                "{word}"
            );
            assert_eq!(
                requested_durability(Acks::None, &configs),
                Ok(Durability::None),
                "{word}"
            );
            assert!(requested_durability(Acks::Invalid(2), &configs).is_err());
        }

        assert_eq!(
            requested_durability(Acks::All, &BTreeMap::new()),
            Ok(Durability::Quorum)
        );
    }
}
