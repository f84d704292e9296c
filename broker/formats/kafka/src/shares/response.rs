//! The responses to ShareFetch and ShareAcknowledge. Record batches are sent without being copied.

use super::RENEWAL_FROM;
use crate::api::Api;
use crate::error::ErrorCode;
use crate::leader::{Leader, NodeEndpoint};
use crate::wire::{Encoding, FrameWriter};
use bytes::Bytes;
use raftline_proto::ids::Offset;
use std::collections::BTreeMap;
use uuid::Uuid;

/// An error code and its message. The default is success.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShareError {
    pub code: i16,
    pub message: Option<String>,
}

impl ShareError {
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self {
            code: code.code(),
            message: Some(message.into()),
        }
    }

    pub(super) fn encode(&self, output: &mut FrameWriter) {
        output.i16(self.code);
        output.optional_text(self.message.as_deref());
    }
}

/// The response to a [`ShareRequest`](super::ShareRequest), before encoding.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShareResponse {
    pub throttle_ms: i32,
    /// The error of the whole request, such as a problem with its session.
    pub error: ShareError,
    pub lock_timeout_ms: i32,
    /// The results by topic id and partition index.
    pub topics: BTreeMap<Uuid, BTreeMap<i32, SharePartitionResponse>>,
    /// The addresses of the leaders named in `current_leader` fields.
    pub node_endpoints: Vec<NodeEndpoint>,
}

/// The outcome of one partition's acknowledgements, and the records that were acquired from it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SharePartitionResponse {
    pub fetch_error: ShareError,
    pub acknowledge_error: ShareError,
    /// The partition's leader, if it is another broker.
    pub current_leader: Option<Leader>,
    pub records: Vec<Bytes>,
    pub acquired: Vec<AcquiredRecords>,
}

/// Consecutive records that the consumer has locked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AcquiredRecords {
    pub first_offset: Offset,
    pub last_offset: Offset,
    pub delivery_count: i16,
}

impl ShareResponse {
    /// Creates the response to a request that failed as a whole.
    #[must_use]
    pub fn of_error(error: ShareError) -> Self {
        Self {
            error,
            ..Self::default()
        }
    }

    /// Returns a partition's result, which starts as an empty success.
    pub fn partition(&mut self, topic_id: Uuid, index: i32) -> &mut SharePartitionResponse {
        self.topics
            .entry(topic_id)
            .or_default()
            .entry(index)
            .or_default()
    }

    /// Encodes the frame for a ShareFetch or a ShareAcknowledge, as non-empty buffers to be sent in order.
    ///
    /// # Panics
    /// If the records exceed 2 GiB, the largest possible frame.
    #[must_use]
    pub fn encode(self, api: Api, version: i16, correlation_id: i32) -> Vec<Bytes> {
        let is_fetch = api == Api::ShareFetch;
        let mut records = Vec::new();
        let mut output = FrameWriter::frame(Encoding::Flexible, BYTES_HINT);
        output.i32(correlation_id);
        output.no_tags();
        output.i32(self.throttle_ms);
        self.error.encode(&mut output);

        if is_fetch || version >= RENEWAL_FROM {
            output.i32(self.lock_timeout_ms);
        }
        output.size(Some(self.topics.len()));

        for (topic_id, partitions) in self.topics {
            output.uuid(topic_id);
            output.size(Some(partitions.len()));
            for (index, partition) in partitions {
                output.i32(index);
                if is_fetch {
                    partition.fetch_error.encode(&mut output);
                }
                partition.acknowledge_error.encode(&mut output);
                partition
                    .current_leader
                    .unwrap_or(Leader { id: -1, epoch: -1 })
                    .write(&mut output);

                if is_fetch {
                    output.size(Some(partition.records.iter().map(Bytes::len).sum()));
                    records.push((output.len(), partition.records));
                    encode_acquired(&mut output, &partition.acquired);
                }
                output.no_tags();
            }

            output.no_tags();
        }

        NodeEndpoint::write_all(&self.node_endpoints, &mut output);
        output.no_tags();
        output.finish_with_records(records)
    }
}

fn encode_acquired(output: &mut FrameWriter, acquired: &[AcquiredRecords]) {
    output.size(Some(acquired.len()));
    for range in acquired {
        output.offset(Some(range.first_offset));
        output.offset(Some(range.last_offset));
        output.i16(range.delivery_count);
        output.no_tags();
    }
}

/// The initial buffer size, enough for a few partitions.
const BYTES_HINT: usize = 512;
