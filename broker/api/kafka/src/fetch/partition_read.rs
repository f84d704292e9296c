//! One partition of a Fetch request: its look-up and checks, and its part of the response.

use crate::call::Call;
use crate::fetch_sessions::TopicKey;
use crate::listener::ListenerState;
use crate::{errors, metadata};
use raftline_kafka::error::ErrorCode;
use raftline_kafka::fetch::{
    AbortedTransaction, FetchPartition, FetchPartitionResponse, FetchRequest, Isolation,
};
use raftline_proto::access::Operation;
use raftline_proto::ids::{Term, TopicId};
use raftline_proto::metadata::PartitionRecord;
use raftline_proto::transactions::AbortedRange;
use raftline_services::partitions::fetches::{PartitionFetch, ReadRoute};
use raftline_services::partitions::{FetchedBatches, NotHosted};
use raftline_shard::image::{MetadataImage, TopicImage};
use raftline_shard::types::FetchError;

/// The read of one partition within a fetch.
pub(super) struct PartitionRead {
    pub(super) wanted: FetchPartition,
    record: Option<Box<PartitionRecord>>,
    /// The route of the read, or the error that prevents it.
    route: Result<ReadRoute, ErrorCode>,
}

impl PartitionRead {
    /// Creates a read that fails until [`Self::resolve`] has found its partition.
    pub(super) const fn new(wanted: FetchPartition) -> Self {
        Self {
            wanted,
            record: None,
            route: Err(ErrorCode::UnknownTopicOrPartition),
        }
    }

    /// Looks up the partition, and returns the fetch to submit. Returns `None` if the response must report an error.
    pub(super) fn resolve(
        &mut self,
        listener: &ListenerState,
        request: &FetchRequest,
        topic: Result<&TopicImage, ErrorCode>,
    ) -> Option<PartitionFetch> {
        let found = topic.map(|topic| listener.broker.partitions.find(topic, self.wanted.index));
        let (record, fetch) = match found {
            Ok(Ok(record)) => (Some(record), self.fetch(listener, request, record)),
            Ok(Err(NotHosted::Elsewhere(record))) => {
                (Some(record), Err(ErrorCode::NotLeaderOrFollower))
            }
            Ok(Err(NotHosted::Unknown)) => (
                None,
                Err(listener.missing_partition(ErrorCode::UnknownTopicOrPartition)),
            ),
            Err(error) => (None, Err(error)),
        };

        if self.record.as_deref() != record {
            self.record = record.cloned().map(Box::new);
        }
        self.route = fetch.map(|fetch| fetch.route);
        fetch.ok()
    }

    /// Checks the leader epoch again, because the leader may have changed while the fetch waited.
    pub(super) fn check_epoch(&self, listener: &ListenerState) -> Result<(), ErrorCode> {
        self.record.as_ref().map_or(Ok(()), |record| {
            metadata::check_epoch(listener, record, self.wanted.current_leader_epoch)
        })
    }

    /// Builds the partition's part of the response.
    pub(super) fn answer(
        &self,
        listener: &ListenerState,
        isolation: Isolation,
        epoch_check: Result<(), ErrorCode>,
        found: Result<FetchedBatches, FetchError>,
    ) -> FetchPartitionResponse {
        let index = self.wanted.index;
        let preferred_read_replica = match self.route {
            Ok(ReadRoute::Follower(node)) => Some(metadata::node_id(node)),
            Ok(ReadRoute::Here(_)) | Err(_) => None,
        };
        let found = found.map_err(|error| errors::fetch(&error));

        match self.route.and(epoch_check).and(found) {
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

    fn fetch(
        &self,
        listener: &ListenerState,
        request: &FetchRequest,
        record: &PartitionRecord,
    ) -> Result<PartitionFetch, ErrorCode> {
        let wanted = self.wanted;
        metadata::check_epoch(listener, record, wanted.current_leader_epoch)?;
        Ok(PartitionFetch {
            group: record.group,
            from: wanted.fetch_offset.ok_or(ErrorCode::OffsetOutOfRange)?,
            bytes_max: u64::try_from(wanted.bytes_max).unwrap_or(0),
            route: listener
                .broker
                .liveness
                .read_route(record, &request.rack_id),
            known_term: wanted
                .current_leader_epoch
                .and_then(|epoch| u64::try_from(epoch).ok())
                .map(Term),
            isolation: request.isolation,
        })
    }
}

/// Looks up a topic and checks the `Read` permission.
pub(super) fn readable<'a>(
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
