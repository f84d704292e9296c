//! DeleteRecords: deletes the oldest records of partitions on every replica.

use super::call::Call;
use super::errors::{self, OK};
use super::listener::ListenerState;
use super::metadata;
use super::request_lists::TopicSizes;
use crate::limits;
use raftline_kafka::error::ErrorCode;
use raftline_kafka::kafka_protocol::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use raftline_kafka::kafka_protocol::messages::{DeleteRecordsRequest, DeleteRecordsResponse};
use raftline_proto::access::Operation;
use raftline_proto::ids::Offset;
use raftline_proto::time::Monotonic;
use raftline_services::partitions::Writable;
use raftline_shard::controller::internal_topics::is_internal;
use raftline_shard::image::TopicImage;
use raftline_shard::types::DeleteUpTo;
use std::time::Duration;

/// Handles DeleteRecords. Responds once a majority of each partition's replicas has recorded the deletion.
pub(crate) async fn delete(
    listener: &ListenerState,
    call: &Call,
    request: DeleteRecordsRequest,
) -> DeleteRecordsResponse {
    let millis = u64::try_from(request.timeout_ms).unwrap_or(0);
    let wait = Duration::from_millis(millis).clamp(
        limits::KAFKA_PRODUCE_TIMEOUT_MIN,
        limits::PRODUCE_TIMEOUT_MAX,
    );
    let deadline = listener.broker.clock.after(wait);

    let slots = &listener.broker.lists;
    let sizes = TopicSizes::of(&request.topics, |topic| {
        (&topic.name, topic.partitions.len())
    });

    let items = request.topics.into_iter().flat_map(|topic| {
        let image = listener
            .require_topic(call, Operation::Delete, &topic.name)
            .map(|()| metadata::topic(listener, &topic.name));

        topic.partitions.into_iter().map(move |wanted| {
            let image = image.clone();
            let name = topic.name.clone();

            slots.item((&topic.name, wanted.partition_index), async move {
                let place: (&str, i32) = (&name, wanted.partition_index);
                let deleted = async {
                    delete_from_partition(
                        listener,
                        image?.as_deref(),
                        place,
                        wanted.offset,
                        deadline,
                    )
                    .await
                };

                let result = DeleteRecordsPartitionResult::default()
                    .with_partition_index(wanted.partition_index);
                match deleted.await {
                    Ok(low) => {
                        let low = i64::try_from(low.0).unwrap_or(i64::MAX);
                        result.with_error_code(OK).with_low_watermark(low)
                    }
                    Err(error) => result.with_error_code(error.code()).with_low_watermark(-1),
                }
            })
        })
    });

    let topics = sizes.group(call.push_all(slots, items).await, |name, partitions| {
        DeleteRecordsTopicResult::default()
            .with_name(name)
            .with_partitions(partitions)
    });
    DeleteRecordsResponse::default().with_topics(topics)
}

/// Deletes records from one partition, and returns its new log start offset.
async fn delete_from_partition(
    listener: &ListenerState,
    topic: Option<&TopicImage>,
    (name, index): (&str, i32),
    offset: i64,
    deadline: Monotonic,
) -> Result<Offset, ErrorCode> {
    let missing = match is_internal(name) {
        true => ErrorCode::InvalidTopicException,
        false => listener.missing_partition(ErrorCode::UnknownTopicOrPartition),
    };
    let topic = topic.ok_or(missing)?;
    let writable = Writable::of(topic).or(Err(ErrorCode::InvalidTopicException))?;
    let record = metadata::hosted_partition(listener, Some(topic), index)?;

    let up_to = match offset {
        ALL => DeleteUpTo::HighWatermark,
        offset => {
            let offset = u64::try_from(offset).map_err(|_| ErrorCode::OffsetOutOfRange)?;
            DeleteUpTo::Offset(Offset(offset))
        }
    };

    // Each deletion appends an entry, so a long list must not keep writing after its timeout.
    if listener.broker.clock.monotonic() >= deadline {
        return Err(ErrorCode::RequestTimedOut);
    }

    let deleted = listener
        .broker
        .partitions
        .delete_records(writable, record.group, up_to, deadline)
        .await;

    deleted
        .map_err(errors::overloaded)?
        .map_err(|found| errors::deletion(&found))
}

/// The offset that means "up to the high watermark".
const ALL: i64 = -1;
