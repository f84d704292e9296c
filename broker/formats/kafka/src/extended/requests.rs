//! Decodes the requests whose layout differs from their base version's. Each has passed the precheck.

use crate::wire::{Input, WireError};
use kafka_protocol::messages as m;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use uuid::Uuid;

/// A TxnOffsetCommit request of any version.
#[derive(Clone, Debug, PartialEq)]
pub struct TxnCommitRequest {
    pub message: m::TxnOffsetCommitRequest,
    /// The id of each topic in `message`. Empty in the versions that have names.
    pub topic_ids: Vec<Uuid>,
}

impl From<m::TxnOffsetCommitRequest> for TxnCommitRequest {
    fn from(message: m::TxnOffsetCommitRequest) -> Self {
        Self {
            message,
            topic_ids: Vec::new(),
        }
    }
}

/// Reads the fields of OffsetCommit version 10.
pub(crate) fn offset_commit(input: &mut Input<'_>) -> Result<m::OffsetCommitRequest, WireError> {
    let request = m::OffsetCommitRequest::default()
        .with_group_id(input.text()?.into())
        .with_generation_id_or_member_epoch(input.i32()?)
        .with_member_id(input.text()?)
        .with_group_instance_id(input.optional_text()?);

    let topics = list(input, |input| {
        let topic = OffsetCommitRequestTopic::default().with_topic_id(input.uuid()?);
        let partitions = list(input, |input| {
            Ok(OffsetCommitRequestPartition::default()
                .with_partition_index(input.i32()?)
                .with_committed_offset(input.i64()?)
                .with_committed_leader_epoch(input.i32()?)
                .with_committed_metadata(input.optional_text()?))
        })?;
        Ok(topic.with_partitions(partitions))
    })?;

    Ok(request.with_topics(topics))
}

/// Reads the fields of OffsetFetch version 10.
pub(crate) fn offset_fetch(input: &mut Input<'_>) -> Result<m::OffsetFetchRequest, WireError> {
    let groups = list(input, |input| {
        let group = OffsetFetchRequestGroup::default()
            .with_group_id(input.text()?.into())
            .with_member_id(input.optional_text()?)
            .with_member_epoch(input.i32()?);
        let topics = optional_list(input, |input| {
            Ok(OffsetFetchRequestTopics::default()
                .with_topic_id(input.uuid()?)
                .with_partition_indexes(indexes(input)?))
        })?;
        Ok(group.with_topics(topics))
    })?;

    Ok(m::OffsetFetchRequest::default()
        .with_groups(groups)
        .with_require_stable(input.i8()? != 0))
}

/// Reads the fields of TxnOffsetCommit version 6.
pub(crate) fn txn_offset_commit(input: &mut Input<'_>) -> Result<TxnCommitRequest, WireError> {
    let mut message = m::TxnOffsetCommitRequest::default()
        .with_transactional_id(input.text()?.into())
        .with_group_id(input.text()?.into())
        .with_producer_id(input.i64()?.into())
        .with_producer_epoch(input.i16()?)
        .with_generation_id(input.i32()?)
        .with_member_id(input.text()?)
        .with_group_instance_id(input.optional_text()?);

    let mut topic_ids = Vec::with_capacity(input.clone().count(size_of::<Uuid>())?);
    message.topics = list(input, |input| {
        topic_ids.push(input.uuid()?);
        let partitions = list(input, |input| {
            Ok(TxnOffsetCommitRequestPartition::default()
                .with_partition_index(input.i32()?)
                .with_committed_offset(input.i64()?)
                .with_committed_leader_epoch(input.i32()?)
                .with_committed_metadata(input.optional_text()?))
        })?;
        Ok(TxnOffsetCommitRequestTopic::default().with_partitions(partitions))
    })?;

    Ok(TxnCommitRequest { message, topic_ids })
}

/// Reads the fields of WriteTxnMarkers version 2.
pub(crate) fn write_txn_markers(
    input: &mut Input<'_>,
) -> Result<m::WriteTxnMarkersRequest, WireError> {
    let markers = list(input, |input| {
        let mut marker = WritableTxnMarker::default()
            .with_producer_id(input.i64()?.into())
            .with_producer_epoch(input.i16()?)
            .with_transaction_result(input.i8()? != 0);
        marker.topics = list(input, |input| {
            Ok(WritableTxnMarkerTopic::default()
                .with_name(input.text()?.into())
                .with_partition_indexes(indexes(input)?))
        })?;
        marker.coordinator_epoch = input.i32()?;

        // The transaction version (KIP-1228) guards against a coordinator's late markers. Raftline's coordinators do
        // not use this API.
        input.i8()?;
        Ok(marker)
    })?;

    Ok(m::WriteTxnMarkersRequest::default().with_markers(markers))
}

/// Reads an array that must not be null.
pub(crate) fn list<T>(
    input: &mut Input<'_>,
    fields: impl FnMut(&mut Input<'_>) -> Result<T, WireError>,
) -> Result<Vec<T>, WireError> {
    optional_list(input, fields)?.ok_or(WireError::Size { found: -1 })
}

/// Reads a nullable array of structures. It allocates exactly what the precheck has counted.
pub(crate) fn optional_list<T>(
    input: &mut Input<'_>,
    mut fields: impl FnMut(&mut Input<'_>) -> Result<T, WireError>,
) -> Result<Option<Vec<T>>, WireError> {
    let Some(count) = input.optional_count(1)? else {
        return Ok(None);
    };

    let mut structures = Vec::with_capacity(count);
    for _ in 0..count {
        structures.push(fields(input)?);
        input.skip_tags()?;
    }

    Ok(Some(structures))
}

fn indexes(input: &mut Input<'_>) -> Result<Vec<i32>, WireError> {
    let mut indexes = vec![0; input.count(size_of::<i32>())?];
    for index in &mut indexes {
        *index = input.i32()?;
    }

    Ok(indexes)
}
