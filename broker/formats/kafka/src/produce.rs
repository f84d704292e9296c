//! The Produce request and response. The codec is hand-written so that records are never copied.
//!
//! Versions 3 to 13 are supported. Version 5 adds the log start offset, 8 adds error details, 9 is flexible, 10 reports
//! the current leader (KIP-951), and 13 uses topic ids.

use crate::api::Api;
use crate::error::ErrorCode;
use crate::leader::{Leader, NodeEndpoint};
use crate::limits::REQUEST_ELEMENTS_MAX;
use crate::wire::{Encoding, FrameWriter, Input, WireError};
use bytes::Bytes;
use kafka_protocol::protocol::StrBytes;
use raftline_proto::ids::Offset;
use raftline_proto::time::Timestamp;
use uuid::Uuid;

/// A request to append batches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProduceRequest {
    /// The producer's `transactional.id`, if it has one.
    pub transactional_id: Option<StrBytes>,
    pub acks: Acks,
    /// The time that the client waits for the response, in milliseconds. Not validated.
    pub timeout_ms: i32,
    /// The batches to append. Topics and partitions together number at most [`REQUEST_ELEMENTS_MAX`].
    pub topics: Vec<ProduceTopic>,
}

/// The point at which a Produce request is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acks {
    /// `acks=-1`: when a majority has the records, with the durability that the topic is configured for.
    All,
    /// `acks=0`: never. An error closes the connection.
    None,
    /// `acks=1`: when the leader has the records.
    Leader,
    /// Any other value. Every partition must fail with `INVALID_REQUIRED_ACKS`.
    Invalid(i16),
}

/// The batches for one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProduceTopic {
    /// The topic name. Empty from version 13.
    pub name: StrBytes,
    /// The topic id. Nil before version 13.
    pub id: Uuid,
    pub partitions: Vec<ProducePartition>,
}

/// The batch for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducePartition {
    /// The partition number. Not validated.
    pub index: i32,
    /// One record batch that is not validated yet and shares the frame's memory. `None` if the client sent null.
    pub records: Option<Bytes>,
}

impl ProduceRequest {
    /// Decodes a request body of a served version.
    ///
    /// # Errors
    /// [`WireError`] if the body is malformed. The caller must close the connection.
    pub fn decode(version: i16, body: &Bytes) -> Result<Self, WireError> {
        let encoding = Api::Produce.encoding(version);
        let mut input = Input::new(body, encoding, REQUEST_ELEMENTS_MAX);
        let transactional_id = input.optional_text()?;
        let acks = Acks::from_wire(input.i16()?);
        let timeout_ms = input.i32()?;
        let count = input.count(topic_bytes_min(encoding))?;

        let mut topics = Vec::with_capacity(count);
        for _ in 0..count {
            topics.push(decode_topic(&mut input, version)?);
        }
        input.skip_tags()?;
        input.finish()?;

        Ok(Self {
            transactional_id,
            acks,
            timeout_ms,
            topics,
        })
    }
}

impl Acks {
    const fn from_wire(acks: i16) -> Self {
        match acks {
            -1 => Self::All,
            0 => Self::None,
            1 => Self::Leader,
            other => Self::Invalid(other),
        }
    }
}

fn decode_topic(input: &mut Input<'_>, version: i16) -> Result<ProduceTopic, WireError> {
    let (name, id) = input.topic(version, TOPIC_IDS_FROM)?;
    let count = input.count(partition_bytes_min(Api::Produce.encoding(version)))?;
    let mut partitions = Vec::with_capacity(count);
    for _ in 0..count {
        let index = input.i32()?;
        let records = input.optional_bytes()?;
        input.skip_tags()?;
        partitions.push(ProducePartition { index, records });
    }

    input.skip_tags()?;
    Ok(ProduceTopic {
        name,
        id,
        partitions,
    })
}

/// The response to a Produce request. None is sent for `acks=0`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProduceResponse {
    /// The topics, in request order.
    pub topics: Vec<ProduceTopicResponse>,
    /// The quota throttle time: how long the client should wait before its next request, in milliseconds, or 0.
    pub throttle_ms: i32,
    /// The addresses of the leaders named in `current_leader` fields. Sent from version 10.
    pub node_endpoints: Vec<NodeEndpoint>,
}

/// One topic's part of a Produce response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProduceTopicResponse {
    /// The name from the request. Sent before version 13.
    pub name: StrBytes,
    /// The id from the request. Sent from version 13.
    pub id: Uuid,
    /// The partitions, in request order.
    pub partitions: Vec<ProducePartitionResponse>,
}

/// One partition's part of a Produce response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducePartitionResponse {
    /// The partition number from the request.
    pub index: i32,
    /// The partition's error code. Never `UNKNOWN_SERVER_ERROR`, which makes idempotent Java producers write duplicates
    /// (KAFKA-14034).
    pub error: ErrorCode,
    /// The first record's offset, if this request or an earlier attempt appended the batch.
    pub base_offset: Option<Offset>,
    /// The timestamp assigned to all records, if the topic uses `LogAppendTime`.
    pub log_append_time: Option<Timestamp>,
    /// The partition's first offset, if known. Sent from version 5.
    pub log_start_offset: Option<Offset>,
    /// The records that caused the batch to be rejected. Sent from version 8.
    pub record_errors: Vec<RecordError>,
    /// The human-readable reason for the error. Sent from version 8.
    pub message: Option<StrBytes>,
    /// The partition's leader, if it is another broker. Sent from version 10.
    pub current_leader: Option<Leader>,
}

/// A record that caused its batch to be rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordError {
    /// The record's position in the batch, from 0.
    pub at: i32,
    /// The human-readable reason for the error.
    pub message: Option<StrBytes>,
}

impl ProducePartitionResponse {
    /// Creates a result that has only an error code.
    #[must_use]
    pub const fn of_error(index: i32, error: ErrorCode) -> Self {
        Self {
            index,
            error,
            base_offset: None,
            log_append_time: None,
            log_start_offset: None,
            record_errors: Vec::new(),
            message: None,
            current_leader: None,
        }
    }
}

impl ProduceResponse {
    /// Encodes the complete response frame.
    #[must_use]
    pub fn encode(&self, version: i16, correlation_id: i32) -> Bytes {
        let mut output = FrameWriter::frame(Api::Produce.encoding(version), BYTES_HINT);
        output.i32(correlation_id);
        output.no_tags();
        output.size(Some(self.topics.len()));

        for topic in &self.topics {
            output.topic(version, TOPIC_IDS_FROM, &topic.name, topic.id);
            output.size(Some(topic.partitions.len()));
            for partition in &topic.partitions {
                encode_partition(&mut output, version, partition);
            }
            output.no_tags();
        }

        output.i32(self.throttle_ms);
        if version >= LEADER_FROM && !self.node_endpoints.is_empty() {
            output.tags(&[Some((
                NODE_ENDPOINTS_TAG,
                NodeEndpoint::encode_all(&self.node_endpoints),
            ))]);
        } else {
            output.no_tags();
        }

        output.finish(0)
    }
}

fn encode_partition(output: &mut FrameWriter, version: i16, partition: &ProducePartitionResponse) {
    output.i32(partition.index);
    output.i16(partition.error.code());
    output.offset(partition.base_offset);
    output.i64(partition.log_append_time.map_or(-1, Timestamp::get));
    if version >= LOG_START_FROM {
        output.offset(partition.log_start_offset);
    }

    if version >= RECORD_ERRORS_FROM {
        output.size(Some(partition.record_errors.len()));
        for record in &partition.record_errors {
            output.i32(record.at);
            output.optional_text(record.message.as_deref());
            output.no_tags();
        }
        output.optional_text(partition.message.as_deref());
    }

    match partition.current_leader {
        Some(leader) if version >= LEADER_FROM => {
            output.tags(&[Some((CURRENT_LEADER_TAG, leader.encode()))])
        }
        Some(_) | None => output.no_tags(),
    }
}

/// Returns the smallest encoded size of a topic: an empty name and no partitions.
const fn topic_bytes_min(encoding: Encoding) -> usize {
    match encoding {
        Encoding::Fixed => size_of::<i16>() + size_of::<i32>(),
        Encoding::Flexible => 3,
    }
}

/// Returns the smallest encoded size of a partition, which has null records.
const fn partition_bytes_min(encoding: Encoding) -> usize {
    match encoding {
        Encoding::Fixed => size_of::<i32>() * 2,
        Encoding::Flexible => size_of::<i32>() + 2,
    }
}

const LOG_START_FROM: i16 = 5;
const RECORD_ERRORS_FROM: i16 = 8;
const LEADER_FROM: i16 = 10;
const TOPIC_IDS_FROM: i16 = 13;
const NODE_ENDPOINTS_TAG: u32 = 0;
const CURRENT_LEADER_TAG: u32 = 0;
/// The initial buffer size, enough for one topic with a few partitions.
const BYTES_HINT: usize = 256;
