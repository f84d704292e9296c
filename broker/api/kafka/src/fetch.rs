//! Fetch: returns the available records, or waits until all partitions together have enough.
//!
//! In reading order: this file (the request), `consumer` (the state that a connection keeps for its next request),
//! `partition_read` (one partition), `cache` (the memory limit of the kept state).

mod cache;
mod consumer;
mod partition_read;

use super::call::{Call, CloseReason, EncodedResponse, ResponseFrames};
use super::fetch_sessions::{
    FetchedPartition, Listing, Naming, SessionAnswer, SessionUse, TopicKey,
};
use super::listener::ListenerState;
use super::metadata;
use crate::limits;
use consumer::Consumer;
use raftline_kafka::error::ErrorCode;
use raftline_kafka::fetch::{FetchRequest, FetchResponse, FetchTopicResponse};
use raftline_kafka::kafka_protocol::protocol::StrBytes;
use raftline_kafka::uuid::Uuid;
use raftline_proto::access::QuotaKind;
use raftline_services::admission::trace;
use raftline_services::partitions::fetches::FetchLimits;
use std::collections::HashMap;
use std::time::Duration;

/// The consumers that are between two Fetch requests.
pub(crate) type ConsumerCache = cache::ConnectionCache<Box<Consumer>>;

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
    let mut consumer = take_consumer(listener, call, &request).await;
    let listing = consumer.listing(&request);
    let version = call.version();
    let begun = listener
        .sessions
        .begin(call.arrived, call.connection, version, &request, listing);
    let (turn, partitions) = match begun {
        Ok(begun) => begun,
        Err(error) => {
            let told = SessionAnswer {
                error,
                session_id: 0,
                partitions: Vec::new(),
            };
            return Ok(encode(listener, call, told, 0));
        }
    };

    if listing == Listing::Changes && matches!(turn, SessionUse::Next { .. }) {
        consumer.update(partitions, &request.forgotten, Naming::of(version));
    } else {
        consumer.replace(partitions);
    }
    consumer.resolve(listener, call, &request);

    let unsigned = |value: i32| u64::try_from(value).unwrap_or(0);
    let enough = FetchLimits {
        bytes_min: if may_wait(&request) {
            unsigned(request.bytes_min)
        } else {
            0
        },
        bytes_max: unsigned(request.bytes_max)
            .min(limits::KAFKA_FETCH_BYTES_MAX)
            .min(listener.broker.admission.fetch_bytes_max(&call.context)),
        wait: Duration::from_millis(unsigned(request.wait_ms_max)).min(limits::FETCH_WAIT_MAX),
    };
    let advance = |from, to| {
        call.trace
            .as_ref()
            .map(|trace| trace.advance(from, to, listener.broker.clock.monotonic()))
    };

    advance(trace::API_STAGE, trace::READ);
    let found = consumer.fetch(listener, enough).await?;
    let copied_bytes = consumer.copied_bytes();
    advance(trace::READ, trace::ENCODE);

    let told = listener
        .sessions
        .finish(listener.broker.clock.monotonic(), turn, found);
    if may_wait(&request) && told.error == ErrorCode::None && consumer.is_worth_keeping() {
        consumer.note_session(told.session_id, request.session_epoch);
        listener
            .consumers
            .insert(call.connection, consumer.bytes(), consumer);
    } else {
        consumer.close().await;
    }

    Ok(encode(listener, call, told, copied_bytes))
}

/// Returns the state that the connection's previous fetch left, if it is valid for this request, or else a new state.
async fn take_consumer(
    listener: &ListenerState,
    call: &Call,
    request: &FetchRequest,
) -> Box<Consumer> {
    if let Some(consumer) = listener.consumers.take(call.connection) {
        // A producer's acknowledgement can overtake the reply to a kept wait. A request that does not wait would then
        // miss an acknowledged record, so it reads every partition.
        if may_wait(request) && consumer.is_valid_for(listener, call, request) {
            return consumer;
        }
        consumer.close().await;
    }

    Box::new(Consumer::new(listener, call, request))
}

const fn may_wait(request: &FetchRequest) -> bool {
    request.wait_ms_max > 0 && request.bytes_min > 0
}

/// Charges the response to the fetch quota and encodes it, with the partitions grouped by topic. Only the response
/// holds `copied_bytes` of its records, so they count against the memory for responses.
fn encode(
    listener: &ListenerState,
    call: &Call,
    told: SessionAnswer,
    copied_bytes: usize,
) -> ResponseFrames {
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
    let record_bytes: usize = records.map(|batch| batch.len()).sum();
    call.meter
        .exempt_records(record_bytes.saturating_sub(copied_bytes));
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
    let mut previous: Option<(TopicKey, usize)> = None;
    for FetchedPartition { topic, answer, .. } in partitions {
        if let Some((same, place)) = &previous
            && *same == topic
        {
            topics[*place].partitions.push(answer);
            continue;
        }

        let place = *places.entry(topic.clone()).or_insert_with_key(|topic| {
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
        previous = Some((topic, place));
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
