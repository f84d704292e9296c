//! ListOffsets (a partition's start, end, or offset at a timestamp) and OffsetForLeaderEpoch (the offset at which each
//! leader's epoch ends).

use super::call::Call;
use super::errors::{self, OK};
use super::listener::ListenerState;
use super::metadata;
use super::request_lists::{TopicSizes, repeated};
use raftline_kafka::error::ErrorCode;
use raftline_kafka::kafka_protocol::messages::list_offsets_request::ListOffsetsPartition;
use raftline_kafka::kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use raftline_kafka::kafka_protocol::messages::offset_for_leader_epoch_request::OffsetForLeaderPartition;
use raftline_kafka::kafka_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderTopicResult,
};
use raftline_kafka::kafka_protocol::messages::{
    ListOffsetsRequest, ListOffsetsResponse, OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse,
};
use raftline_proto::access::Operation;
use raftline_proto::ids::{Offset, Term};
use raftline_proto::time::Timestamp;
use raftline_services::partitions::{FoundOffset, TermEnd};
use raftline_shard::image::TopicImage;
use raftline_shard::topic_configs::tiers::is_tiered;
use raftline_shard::types::{FetchError, OffsetQuery, Tiers};

/// Handles ListOffsets.
pub(crate) async fn list(
    listener: &ListenerState,
    call: &Call,
    request: ListOffsetsRequest,
) -> ListOffsetsResponse {
    let reads_committed = request.isolation_level == 1;
    let version = call.version();
    let slots = &listener.broker.lists;
    let sizes = TopicSizes::of(&request.topics, |topic| {
        (&topic.name, topic.partitions.len())
    });

    let places = request.topics.iter().flat_map(|topic| {
        let indexes = topic.partitions.iter().map(|it| it.partition_index);
        indexes.map(|index| (topic.name.clone(), index))
    });
    let repeated = &repeated(places);

    let items = request.topics.into_iter().flat_map(|topic| {
        let image = listener
            .require_topic(call, Operation::Describe, &topic.name)
            .map(|()| metadata::topic(listener, &topic.name));

        topic.partitions.into_iter().map(move |wanted| {
            let mut image = image.clone();
            if repeated.contains(&(topic.name.clone(), wanted.partition_index)) {
                image = image.and(Err(ErrorCode::InvalidRequest));
            }

            slots.item((&topic.name, wanted.partition_index), async move {
                let found = async {
                    list_partition_offset(
                        listener,
                        (version, reads_committed),
                        image?.as_deref(),
                        &wanted,
                    )
                    .await
                };
                listed_offset(version, wanted.partition_index, found.await)
            })
        })
    });

    let topics = sizes.group(call.push_all(slots, items).await, |name, partitions| {
        ListOffsetsTopicResponse::default()
            .with_name(name)
            .with_partitions(partitions)
    });
    ListOffsetsResponse::default().with_topics(topics)
}

fn listed_offset(
    version: i16,
    index: i32,
    found: Result<OffsetFound, ErrorCode>,
) -> ListOffsetsPartitionResponse {
    let answer = ListOffsetsPartitionResponse::default().with_partition_index(index);

    match found {
        Ok(found) => answer
            .with_error_code(OK)
            .with_offset(found.offset.map_or(-1, wire))
            .with_timestamp(found.timestamp.map_or(-1, Timestamp::get))
            .with_leader_epoch(if version >= LEADER_EPOCH_FROM {
                found.epoch
            } else {
                -1
            }),
        Err(error) => answer
            .with_error_code(error_for_version(version, error).code())
            .with_offset(-1)
            .with_timestamp(-1),
    }
}

/// Handles OffsetForLeaderEpoch. It returns the end offset of an earlier leader's epoch, so that a consumer that read
/// from that leader can detect truncation (KIP-320).
pub(crate) async fn of_leader_epochs(
    listener: &ListenerState,
    call: &Call,
    request: OffsetForLeaderEpochRequest,
) -> OffsetForLeaderEpochResponse {
    let slots = &listener.broker.lists;
    let sizes = TopicSizes::of(&request.topics, |topic| {
        (&topic.topic, topic.partitions.len())
    });

    let items = request.topics.into_iter().flat_map(|topic| {
        let image = listener
            .require_topic(call, Operation::Describe, &topic.topic)
            .map(|()| metadata::topic(listener, &topic.topic));

        topic.partitions.into_iter().map(move |wanted| {
            let image = image.clone();
            slots.item((&topic.topic, wanted.partition), async move {
                let answer = EpochEndOffset::default().with_partition(wanted.partition);
                let found = async { end_of_epoch(listener, image?.as_deref(), &wanted).await };

                match found.await {
                    Ok(Some((epoch, offset))) => answer
                        .with_leader_epoch(epoch)
                        .with_end_offset(wire(offset)),
                    Ok(None) => answer.with_leader_epoch(-1).with_end_offset(-1),
                    Err(error) => answer
                        .with_error_code(error.code())
                        .with_leader_epoch(-1)
                        .with_end_offset(-1),
                }
            })
        })
    });

    let topics = sizes.group(call.push_all(slots, items).await, |name, partitions| {
        OffsetForLeaderTopicResult::default()
            .with_topic(name)
            .with_partitions(partitions)
    });
    OffsetForLeaderEpochResponse::default().with_topics(topics)
}

async fn end_of_epoch(
    listener: &ListenerState,
    topic: Option<&TopicImage>,
    wanted: &OffsetForLeaderPartition,
) -> Result<Option<(i32, Offset)>, ErrorCode> {
    let record = metadata::hosted_partition(listener, topic, wanted.partition)?;
    metadata::check_epoch(listener, record, Some(wanted.current_leader_epoch))?;
    let Ok(term) = u64::try_from(wanted.leader_epoch) else {
        return Ok(None);
    };

    // No record has epoch 0. Some clients commit it for an unknown epoch, and nothing that they read was truncated.
    let partitions = &listener.broker.partitions;
    let found = if term == 0 {
        let latest = partitions.offset(record.group, OffsetQuery::Latest).await;
        latest.map(|found| {
            let (FoundOffset::End(end)
            | FoundOffset::Record(end, _)
            | FoundOffset::None { next: end }) = found?;
            Ok(TermEnd::At(Term(0), end))
        })
    } else {
        partitions.end_of_term(record.group, Term(term)).await
    };

    // The leader may have changed while the request waited.
    metadata::check_epoch(listener, record, Some(wanted.current_leader_epoch))?;
    match found.map_err(errors::overloaded)? {
        Ok(TermEnd::At(term, end)) => Ok(Some((metadata::epoch(term), end))),
        // The epoch ended before the log's start, so the consumer must continue from there.
        Ok(TermEnd::Before(start)) => Ok(Some((wanted.leader_epoch, start))),
        // This leader has confirmed that its term is the latest, so the requested epoch does not exist.
        Err(FetchError::UnknownTerm { .. }) => Ok(None),
        Err(found) => Err(errors::fetch(&found)),
    }
}

fn wire(offset: Offset) -> i64 {
    i64::try_from(offset.0).unwrap_or(i64::MAX)
}

/// Replaces `OFFSET_NOT_AVAILABLE` with another retriable code in request versions that predate it (KIP-207).
fn error_for_version(version: i16, error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::OffsetNotAvailable if version < NOT_AVAILABLE_FROM => {
            ErrorCode::LeaderNotAvailable
        }
        error => error,
    }
}

/// The result of an offset query for one partition.
struct OffsetFound {
    offset: Option<Offset>,
    timestamp: Option<Timestamp>,
    epoch: i32,
}

async fn list_partition_offset(
    listener: &ListenerState,
    (version, reads_committed): (i16, bool),
    topic: Option<&TopicImage>,
    wanted: &ListOffsetsPartition,
) -> Result<OffsetFound, ErrorCode> {
    if version < known_from(wanted.timestamp) {
        return Err(ErrorCode::UnsupportedVersion);
    }

    let record = metadata::hosted_partition(listener, topic, wanted.partition_index)?;
    metadata::check_epoch(listener, record, Some(wanted.current_leader_epoch))?;
    let query = match wanted.timestamp {
        LATEST if reads_committed => OffsetQuery::LastStable,
        LATEST => OffsetQuery::Latest,
        EARLIEST => OffsetQuery::Earliest,
        MAX_TIMESTAMP => OffsetQuery::MaxTimestamp,
        EARLIEST_LOCAL | LATEST_TIERED | EARLIEST_PENDING_UPLOAD => {
            let tiers = listener.broker.partitions.tiers(record.group).await;
            metadata::check_epoch(listener, record, Some(wanted.current_leader_epoch))?;
            let tiers = tiers
                .map_err(errors::overloaded)?
                .map_err(|found| errors::fetch(&found))?;

            // The uploads of a topic that is only backed up are no tier.
            let has_tiers = topic.is_some_and(|topic| is_tiered(&topic.configs));
            let offset = if has_tiers || wanted.timestamp == EARLIEST_LOCAL {
                tier_boundary(&tiers, wanted.timestamp)
            } else {
                None
            };
            let epoch = offset.map_or(-1, |_| metadata::leader(listener, record).epoch);
            return Ok(OffsetFound {
                offset,
                timestamp: None,
                epoch,
            });
        }
        time if time >= 0 => OffsetQuery::AtOrAfter(Timestamp(time)),
        _ => return Err(ErrorCode::UnsupportedVersion),
    };
    let found = listener.broker.partitions.offset(record.group, query).await;

    // The leader may have changed while the request waited.
    metadata::check_epoch(listener, record, Some(wanted.current_leader_epoch))?;
    let found = found
        .map_err(errors::overloaded)?
        .map_err(|found| errors::fetch(&found))?;
    let found = match found {
        FoundOffset::Record(offset, _) if reads_committed => {
            let stable = listener
                .broker
                .partitions
                .peek_offset(record.group, OffsetQuery::LastStable)
                .await;
            match stable.map_err(|found| errors::fetch(&found))? {
                FoundOffset::End(next) if next <= offset => FoundOffset::None { next },
                _ => found,
            }
        }
        found => found,
    };

    let epoch = metadata::leader(listener, record).epoch;
    Ok(match found {
        FoundOffset::End(offset) => OffsetFound {
            offset: Some(offset),
            timestamp: None,
            epoch,
        },
        FoundOffset::Record(offset, timestamp) => OffsetFound {
            offset: Some(offset),
            timestamp: Some(timestamp),
            epoch,
        },
        FoundOffset::None { .. } => OffsetFound {
            offset: None,
            timestamp: None,
            epoch: -1,
        },
    })
}

/// Returns the offset for one of the three special timestamps of tiered storage. Two have none without uploads.
fn tier_boundary(tiers: &Tiers, timestamp: i64) -> Option<Offset> {
    let uploaded_up_to = tiers.manifest.offsets().map(|uploaded| uploaded.end);
    match timestamp {
        LATEST_TIERED => uploaded_up_to?.0.checked_sub(1).map(Offset),
        EARLIEST_PENDING_UPLOAD => Some(uploaded_up_to?.max(tiers.offsets.start_offset)),
        _ => Some(tiers.local_start),
    }
}

/// Returns the first ListOffsets version that supports `timestamp`, which may be a special value such as "earliest" or
/// "latest".
const fn known_from(timestamp: i64) -> i16 {
    match timestamp {
        MAX_TIMESTAMP => 7,
        EARLIEST_LOCAL => 8,
        LATEST_TIERED => 9,
        EARLIEST_PENDING_UPLOAD => 11,
        _ => 1,
    }
}

const LEADER_EPOCH_FROM: i16 = 4;

/// The first version of ListOffsets whose clients know OFFSET_NOT_AVAILABLE.
const NOT_AVAILABLE_FROM: i16 = 5;

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offset_not_available_is_replaced_for_old_versions() {
        for version in 1..=10 {
            let expected = if version < 5 {
                ErrorCode::LeaderNotAvailable
            } else {
                ErrorCode::OffsetNotAvailable
            };
            assert_eq!(
                error_for_version(version, ErrorCode::OffsetNotAvailable),
                expected,
                "version {version}"
            );
            assert_eq!(
                error_for_version(version, ErrorCode::NotLeaderOrFollower),
                ErrorCode::NotLeaderOrFollower
            );
        }
    }
}
