//! The requests with which operators examine and abort transactions (KIP-664): DescribeProducers, DescribeTransactions,
//! ListTransactions and WriteTxnMarkers.

use super::call::Call;
use super::errors::{self, OK};
use super::listener::{ListenerState, text};
use super::metadata;
use super::request_lists::distinct;
use super::transactions::{code, producer, wire};
use raftline_coordinators::consumer_groups::expression::Expression;
use raftline_coordinators::transactions::record::{Participant, Transaction, TransactionState};
use raftline_coordinators::transactions::types::TransactionListing;
use raftline_kafka::error::ErrorCode;
use raftline_kafka::kafka_protocol::messages as m;
use raftline_kafka::kafka_protocol::messages::describe_producers_response::{
    PartitionResponse, ProducerState,
};
use raftline_kafka::kafka_protocol::messages::describe_transactions_response::{
    self as described, TopicData,
};
use raftline_kafka::transactions::{described_producers, written_markers};
use raftline_proto::access::Operation::{Describe, Read};
use raftline_proto::access::Resource;
use raftline_proto::time::Timestamp;
use raftline_services::transactions::{ProducerSummary, Reach};
use raftline_shard::controller::topic_names::check_topic_name;
use std::collections::HashSet;
use std::sync::Arc;

/// The states that Kafka has, and that a Raftline coordinator never reports.
const UNUSED_STATES: [&str; 2] = ["Dead", "PrepareEpochFence"];

/// Handles DescribeProducers. Followers answer too, because `find-hanging --broker-id` asks about every replica of a
/// broker.
pub(crate) async fn describe_producers(
    listener: &ListenerState,
    call: &Call,
    mut request: m::DescribeProducersRequest,
) -> m::DescribeProducersResponse {
    // Repeating one partition could otherwise make the response arbitrarily large.
    let mut seen = HashSet::new();
    for topic in &mut request.topics {
        topic
            .partition_indexes
            .retain(|index| seen.insert((topic.name.clone(), *index)));
    }

    let slots = &listener.broker.lists;
    let items = request.topics.iter().flat_map(|topic| {
        let image = check_topic_name(&topic.name)
            .or(Err(ErrorCode::InvalidTopicException))
            .and_then(|()| listener.require_topic(call, Read, &topic.name))
            .map(|()| metadata::topic(listener, &topic.name));

        topic.partition_indexes.iter().map(move |index| {
            let image = image.clone();
            slots.item((&topic.name, index), async move {
                let describing = async {
                    let group =
                        metadata::hosted_partition(listener, image?.as_deref(), *index)?.group;
                    let transactions = &listener.broker.transactions;
                    let producers = transactions
                        .describe_replica_producers(&topic.name, group)
                        .await;
                    producers.map_err(|found| errors::fetch(&found))
                };

                match describing.await {
                    Ok(found) => PartitionResponse::default()
                        .with_active_producers(found.iter().map(producer_state).collect()),
                    Err(error) => PartitionResponse::default().with_error_code(error.code()),
                }
            })
        })
    });

    let mut results = call.push_descriptions(slots, items).await.into_iter();
    described_producers(&request, || results.next().unwrap_or_default())
}

fn producer_state(summary: &ProducerSummary) -> ProducerState {
    let (id, epoch) = wire(Some(summary.producer));
    ProducerState::default()
        .with_producer_id(id)
        .with_producer_epoch(epoch.into())
        .with_last_sequence(summary.last_sequence.map_or(-1, u32::cast_signed))
        .with_last_timestamp(summary.last_timestamp.get())
        .with_coordinator_epoch(summary.coordinator_epoch.map_or(-1, u32::cast_signed))
        .with_current_txn_start_offset(
            summary
                .open
                .map_or(-1, |(offset, _)| offset.0.cast_signed()),
        )
}

/// Handles DescribeTransactions. An id that the request repeats is described once.
pub(crate) async fn describe(
    listener: &ListenerState,
    call: &Call,
    request: m::DescribeTransactionsRequest,
) -> m::DescribeTransactionsResponse {
    let slots = &listener.broker.lists;
    let ids = distinct(request.transactional_ids, Clone::clone);
    let items = ids
        .into_iter()
        .map(|id| slots.item(id.clone(), describe_one(listener, call, id)));

    m::DescribeTransactionsResponse::default()
        .with_transaction_states(call.push_all(slots, items).await)
}

async fn describe_one(
    listener: &ListenerState,
    call: &Call,
    id: m::TransactionalId,
) -> described::TransactionState {
    let found = match listener.require(call, Describe, Resource::transactional_id(&id)) {
        Ok(()) => listener
            .broker
            .transactions
            .describe(&id, Reach::Local)
            .await
            .map_err(|it| it.code()),
        Err((denied, _)) => Err(denied.code()),
    };

    let state = match found {
        Ok(transaction) => description(listener, call, &transaction),
        Err(code) => described::TransactionState::default().with_error_code(code),
    };
    state.with_transactional_id(id)
}

fn description(
    listener: &ListenerState,
    call: &Call,
    transaction: &Transaction,
) -> described::TransactionState {
    let participants: Vec<&Participant> = transaction.participants.iter().collect();
    let topics = participants.chunk_by(|left, right| left.topic == right.topic);
    let topics = topics
        .filter(|all| {
            listener
                .broker
                .admission
                .may_see_topic(&call.context, &all[0].topic)
        })
        .map(|all| {
            let topic = TopicData::default().with_topic(m::TopicName(text(all[0].topic.clone())));
            topic.with_partitions(all.iter().map(|one| one.partition).collect())
        });

    let (id, epoch) = wire(Some(transaction.producer));
    described::TransactionState::default()
        .with_transaction_state(text(transaction.state.name()))
        .with_transaction_timeout_ms(
            i32::try_from(transaction.timeout.as_millis()).unwrap_or(i32::MAX),
        )
        .with_transaction_start_time_ms(transaction.started.map_or(-1, Timestamp::get))
        .with_producer_id(id)
        .with_producer_epoch(epoch)
        .with_topics(topics.collect())
}

/// Handles ListTransactions, for the ids that this broker coordinates and that the client may describe.
pub(crate) async fn list(
    listener: &ListenerState,
    call: &Call,
    request: m::ListTransactionsRequest,
) -> m::ListTransactionsResponse {
    let names = &request.state_filters;
    let is_known =
        |name: &str| TransactionState::named(name).is_some() || UNUSED_STATES.contains(&name);
    let unknown = names
        .iter()
        .filter(|name| !is_known(name))
        .cloned()
        .collect();
    let answer = m::ListTransactionsResponse::default().with_unknown_state_filters(unknown);
    let is_named = |state: &TransactionState| names.iter().any(|name| &**name == state.name());
    let states: Vec<_> = TransactionState::ALL.into_iter().filter(is_named).collect();
    let pattern = request
        .transactional_id_pattern
        .as_deref()
        .filter(|pattern| !pattern.is_empty());

    let pattern = match pattern {
        Some(pattern) => match compile_pattern(listener, pattern).await {
            Some(compiled) => Some(compiled),
            None => return answer.with_error_code(ErrorCode::InvalidRegularExpression.code()),
        },
        None => None,
    };
    if states.is_empty() && !names.is_empty() {
        return answer;
    }

    let listed = match listener
        .broker
        .transactions
        .list(states, Reach::Local)
        .await
    {
        Ok(listed) => listed,
        Err(error) => return answer.with_error_code(error.code()),
    };

    let producers: HashSet<i64> = request.producer_id_filters.iter().map(|id| id.0).collect();
    let started_before = listener
        .broker
        .clock
        .now()
        .wall
        .get()
        .saturating_sub(request.duration_filter);
    let matches = |it: &TransactionListing| {
        (producers.is_empty() || producers.contains(&it.producer.id.0.cast_signed()))
            && (request.duration_filter < 0
                || it.started.is_some_and(|at| at.get() < started_before))
            && pattern
                .as_ref()
                .is_none_or(|pattern| pattern.matches(&it.id))
            && listener.broker.admission.may(
                &call.context,
                Describe,
                Resource::transactional_id(&it.id),
            )
    };

    let states = listed.into_iter().filter(matches).map(|it| {
        m::list_transactions_response::TransactionState::default()
            .with_transactional_id(m::TransactionalId(text(it.id)))
            .with_producer_id(wire(Some(it.producer)).0)
            .with_transaction_state(text(it.state.name()))
    });
    answer.with_transaction_states(states.collect())
}

/// Compiles a regular expression that must match whole transactional ids. Returns `None` if it is invalid or too large.
///
/// Any client may send one, so the broker compiles one at a time, and not on a socket thread.
async fn compile_pattern(listener: &ListenerState, pattern: &str) -> Option<Expression> {
    let permit = Arc::clone(&listener.pattern_compiler).acquire_owned().await;
    let pattern = pattern.to_owned();
    let compile = move || {
        let _permit = permit;
        Expression::compile_unicode(&pattern).ok()
    };

    tokio::task::spawn_blocking(compile).await.ok()?
}

/// Handles WriteTxnMarkers, which only aborts: a commit needs the decision of the transaction's coordinator.
pub(crate) async fn abort(
    listener: &ListenerState,
    _: &Call,
    request: m::WriteTxnMarkersRequest,
) -> m::WriteTxnMarkersResponse {
    let slots = &listener.broker.lists;
    let mut places = Vec::new();
    for marker in &request.markers {
        for topic in &marker.topics {
            places.extend(
                topic
                    .partition_indexes
                    .iter()
                    .map(|index| (marker, &topic.name, *index)),
            );
        }
    }

    let items = places.into_iter().map(|(marker, topic, index)| {
        slots.item((topic, index), abort_one(listener, marker, topic, index))
    });
    let mut results = slots.run(items).collect().await.into_iter();

    written_markers(&request, || {
        results.next().and_then(Result::err).unwrap_or(OK)
    })
}

async fn abort_one(
    listener: &ListenerState,
    marker: &m::write_txn_markers_request::WritableTxnMarker,
    topic: &str,
    index: i32,
) -> Result<(), i16> {
    let sender = producer(marker.producer_id, marker.producer_epoch).ok();
    let sender = sender
        .filter(|_| !marker.transaction_result)
        .ok_or(ErrorCode::InvalidRequest.code())?;
    let image = metadata::topic(listener, topic);
    let group = metadata::hosted_partition(listener, image.as_deref(), index)
        .map_err(ErrorCode::code)?
        .group;
    let partition = Participant {
        topic: topic.to_owned(),
        partition: index,
        group,
    };

    let epoch = u32::try_from(marker.coordinator_epoch).unwrap_or(0);
    let aborted = listener
        .broker
        .transactions
        .abort_in_partition(&partition, sender, epoch)
        .await;

    aborted.map_err(|error| match error.is_retriable() {
        true => ErrorCode::NotLeaderOrFollower.code(),
        false => code(error, false),
    })
}
