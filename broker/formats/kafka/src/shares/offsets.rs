//! DescribeShareGroupOffsets. Version 1 adds the lag to the response (KIP-1226).

use super::ShareError;
use crate::limits::REQUEST_ELEMENTS_MAX;
use crate::wire::{Encoding, FrameWriter, Input, WireError};
use bytes::Bytes;
use kafka_protocol::protocol::StrBytes;
use raftline_proto::ids::Offset;
use uuid::Uuid;

/// A decoded DescribeShareGroupOffsets request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareOffsetsRequest {
    pub groups: Vec<RequestedGroup>,
}

/// One group of a [`ShareOffsetsRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestedGroup {
    pub group_id: StrBytes,
    /// The topic names with their partitions, or `None` for all partitions in which the group has progress.
    pub topics: Option<Vec<(StrBytes, Vec<i32>)>>,
}

/// One group's part of the response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupOffsets {
    pub group_id: StrBytes,
    pub topics: Vec<TopicOffsets>,
    pub error: ShareError,
}

/// One topic's part of the response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicOffsets {
    pub name: String,
    /// Nil if the topic is unknown.
    pub id: Uuid,
    pub partitions: Vec<PartitionOffset>,
}

/// One partition's part of the response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionOffset {
    pub index: i32,
    pub start_offset: Option<Offset>,
    /// The number of unfinished and unread records, if known.
    pub lag: Option<u64>,
    pub error: ShareError,
}

impl ShareOffsetsRequest {
    /// Decodes a request body of a served version.
    ///
    /// # Errors
    /// [`WireError`] if the body is malformed. The caller must close the connection.
    pub fn decode(body: &Bytes) -> Result<Self, WireError> {
        let input = &mut Input::new(body, Encoding::Flexible, REQUEST_ELEMENTS_MAX);
        let groups = (0..input.count(ELEMENT_BYTES_MIN)?)
            .map(|_| decode_group(input))
            .collect::<Result<_, _>>()?;
        input.skip_tags()?;
        input.finish()?;
        Ok(Self { groups })
    }
}

fn decode_group(input: &mut Input<'_>) -> Result<RequestedGroup, WireError> {
    let group_id = input.text()?;
    let count = input.optional_count(ELEMENT_BYTES_MIN)?;
    let topics = count
        .map(|count| (0..count).map(|_| decode_topic(input)).collect())
        .transpose()?;
    input.skip_tags()?;
    Ok(RequestedGroup { group_id, topics })
}

fn decode_topic(input: &mut Input<'_>) -> Result<(StrBytes, Vec<i32>), WireError> {
    let name = input.text()?;
    let partitions = (0..input.count(size_of::<i32>())?)
        .map(|_| input.i32())
        .collect::<Result<_, _>>()?;
    input.skip_tags()?;
    Ok((name, partitions))
}

/// Encodes the response frame.
#[must_use]
pub fn encode(
    version: i16,
    correlation_id: i32,
    throttle_ms: i32,
    groups: &[GroupOffsets],
) -> Bytes {
    let mut output = FrameWriter::frame(Encoding::Flexible, 0);
    output.i32(correlation_id);
    output.no_tags();
    output.i32(throttle_ms);
    output.size(Some(groups.len()));

    for group in groups {
        output.text(&group.group_id);
        output.size(Some(group.topics.len()));
        for topic in &group.topics {
            output.text(&topic.name);
            output.uuid(topic.id);
            output.size(Some(topic.partitions.len()));

            for partition in &topic.partitions {
                output.i32(partition.index);
                output.offset(partition.start_offset);
                // The leader epoch of the start offset is not stored.
                output.i32(-1);
                if version >= LAG_FROM {
                    output.offset(partition.lag.map(Offset));
                }
                partition.error.encode(&mut output);
                output.no_tags();
            }

            output.no_tags();
        }

        group.error.encode(&mut output);
        output.no_tags();
    }

    output.no_tags();
    output.finish(0)
}

const LAG_FROM: i16 = 1;
/// The smallest encoded size of a group or a topic.
const ELEMENT_BYTES_MIN: usize = 3;
