//! Builds the responses for transactions that have one result per requested partition.

use kafka_protocol::messages as m;
use kafka_protocol::messages::TopicName;

/// Builds the response to AddPartitionsToTxn. `code` is called for each partition, in request order.
pub fn added_partitions(
    request: &m::AddPartitionsToTxnRequest,
    mut code: impl FnMut(&TopicName, i32) -> i16,
) -> m::AddPartitionsToTxnResponse {
    use m::add_partitions_to_txn_response::{
        AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult,
    };

    let topics = request.v3_and_below_topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|&index| {
            let result = AddPartitionsToTxnPartitionResult::default().with_partition_index(index);
            result.with_partition_error_code(code(&topic.name, index))
        });
        let result = AddPartitionsToTxnTopicResult::default().with_name(topic.name.clone());
        result.with_results_by_partition(partitions.collect())
    });
    m::AddPartitionsToTxnResponse::default().with_results_by_topic_v3_and_below(topics.collect())
}

/// Builds the response to TxnOffsetCommit. `code` is called for each partition, in request order.
pub fn committed_offsets(
    request: &m::TxnOffsetCommitRequest,
    mut code: impl FnMut(&TopicName) -> i16,
) -> m::TxnOffsetCommitResponse {
    use m::txn_offset_commit_response::{
        TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
    };

    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            let result = TxnOffsetCommitResponsePartition::default()
                .with_partition_index(partition.partition_index);
            result.with_error_code(code(&topic.name))
        });
        TxnOffsetCommitResponseTopic::default()
            .with_name(topic.name.clone())
            .with_topic_id(topic.topic_id)
            .with_partitions(partitions.collect())
    });

    m::TxnOffsetCommitResponse::default().with_topics(topics.collect())
}

/// Builds the response to WriteTxnMarkers. `code` is called for each partition of each marker, in request order.
pub fn written_markers(
    request: &m::WriteTxnMarkersRequest,
    mut code: impl FnMut() -> i16,
) -> m::WriteTxnMarkersResponse {
    use m::write_txn_markers_response::{
        WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
    };

    let markers = request.markers.iter().map(|marker| {
        let topics = marker.topics.iter().map(|topic| {
            let partitions = topic.partition_indexes.iter().map(|&index| {
                WritableTxnMarkerPartitionResult::default()
                    .with_partition_index(index)
                    .with_error_code(code())
            });
            WritableTxnMarkerTopicResult::default()
                .with_name(topic.name.clone())
                .with_partitions(partitions.collect())
        });

        WritableTxnMarkerResult::default()
            .with_producer_id(marker.producer_id)
            .with_topics(topics.collect())
    });

    m::WriteTxnMarkersResponse::default().with_markers(markers.collect())
}

/// Builds the response to DescribeProducers. `describe` completes the result of each partition, in request order.
pub fn described_producers(
    request: &m::DescribeProducersRequest,
    mut describe: impl FnMut() -> m::describe_producers_response::PartitionResponse,
) -> m::DescribeProducersResponse {
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic
            .partition_indexes
            .iter()
            .map(|&index| describe().with_partition_index(index));
        let result =
            m::describe_producers_response::TopicResponse::default().with_name(topic.name.clone());
        result.with_partitions(partitions.collect())
    });
    m::DescribeProducersResponse::default().with_topics(topics.collect())
}
