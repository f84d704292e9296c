//! DeleteRecords: deletes the oldest records of a partition on every replica.

use super::errors::{self, OUTCOME_UNKNOWN, PartitionName};
use super::{find_topic, hosted_group};
use crate::limits;
use raftline_admin::table::Call;
use raftline_proto::api::{DeleteRecordsReply, DeleteRecordsRequest, Error, ErrorCode};
use raftline_proto::ids::Offset;
use raftline_services::partitions::Writable;
use raftline_shard::types::{DeleteError, DeleteUpTo};

pub(crate) async fn delete_records(
    Call {
        broker, context, ..
    }: Call<'_>,
    request: DeleteRecordsRequest,
) -> Result<DeleteRecordsReply, Error> {
    let place = PartitionName {
        topic: &request.topic,
        partition: request.partition,
    };
    let topic = find_topic(broker, place.topic)?;
    let writable = Writable::of(&topic).map_err(errors::read_only)?;
    let group = hosted_group(broker, &topic, place)?;
    let up_to = DeleteUpTo::Offset(Offset(request.up_to));
    let deadline = broker
        .clock
        .no_later_than(context.deadline, limits::PRODUCE_TIMEOUT);

    let deleted = broker
        .partitions
        .delete_records(writable, group, up_to, deadline)
        .await;
    let start = deleted
        .unwrap_or(Err(DeleteError::Busy))
        .map_err(|why| refusal(place, &why))?;

    Ok(DeleteRecordsReply {
        start_offset: start.0,
        error: None,
    })
}

fn refusal(place: PartitionName<'_>, why: &DeleteError) -> Error {
    match *why {
        DeleteError::UnknownGroup => errors::not_leader(place, None),
        DeleteError::NotLeader { leader, .. } => errors::not_leader(place, leader),
        DeleteError::OffsetOutOfRange {
            asked,
            high_watermark,
        } => errors::error(
            ErrorCode::OffsetOutOfRange,
            format!(
                "{place} ends at offset {high_watermark}, so records cannot be deleted up to offset {asked}: \
                 choose offset {high_watermark} or lower"
            ),
        ),
        DeleteError::CompactedOnly => errors::error(
            ErrorCode::InvalidRequest,
            format!(
                "records cannot be deleted from {place}, because the topic has cleanup.policy=compact. \
                 Change that config to `compact,delete` first"
            ),
        ),
        DeleteError::LeadershipLost { .. } | DeleteError::TimedOut => errors::error(
            ErrorCode::TimedOut,
            format!(
                "a majority of the replicas of {place} did not confirm the deletion. {OUTCOME_UNKNOWN}: \
                 try again"
            ),
        ),
        DeleteError::Busy => errors::busy(),
        DeleteError::StaleMetadata => errors::stale_metadata(),
        DeleteError::Stopping => errors::stopping(),
    }
}
