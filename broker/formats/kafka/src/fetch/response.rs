//! The Fetch response. It is encoded as a list of buffers, so that record batches are sent without being copied.

use super::{
    DIVERGENCE_FROM, LOG_START_FROM, NODE_ENDPOINTS_FROM, RACK_FROM, SESSIONS_FROM, TOPIC_IDS_FROM,
};
use crate::api::Api;
use crate::error::ErrorCode;
use crate::leader::{Leader, NodeEndpoint};
use crate::wire::FrameWriter;
use bytes::Bytes;
use kafka_protocol::protocol::StrBytes;
use raftline_proto::ids::Offset;
use uuid::Uuid;

/// The response to a Fetch request, before encoding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchResponse {
    /// The quota throttle time: how long the client should wait before its next request, in milliseconds, or 0.
    pub throttle_ms: i32,
    /// The top-level error, which reports problems with the session. Sent from version 7.
    pub error: ErrorCode,
    /// The id of the fetch session that the client's next request may continue. The broker may always return 0, for no
    /// session. Sent from version 7.
    pub session_id: i32,
    /// The topics, in request order.
    pub topics: Vec<FetchTopicResponse>,
    /// The addresses of the leaders named in `current_leader` fields. Sent from version 16.
    pub node_endpoints: Vec<NodeEndpoint>,
}

/// One topic's part of a Fetch response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FetchTopicResponse {
    /// The name from the request. Sent before version 13.
    pub name: StrBytes,
    /// The id from the request. Sent from version 13.
    pub id: Uuid,
    /// The partitions, in request order.
    pub partitions: Vec<FetchPartitionResponse>,
}

/// One partition's part of a Fetch response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchPartitionResponse {
    /// The partition number from the request.
    pub index: i32,
    /// The partition's error code. Invariant: it satisfies [`ErrorCode::fetch_allowed`].
    pub error: ErrorCode,
    /// The offset after the last committed record, if known.
    pub high_watermark: Option<Offset>,
    /// The offset below which no transaction is open, if known. Without open transactions, it is the high watermark.
    pub last_stable_offset: Option<Offset>,
    /// The partition's first offset, if known. Sent from version 5.
    pub log_start_offset: Option<Offset>,
    /// The aborted transactions that overlap the records. `None` unless the consumer uses `read_committed`.
    pub aborted_transactions: Option<Vec<AbortedTransaction>>,
    /// A better replica to fetch from, if there is one. Sent from version 11.
    pub preferred_read_replica: Option<i32>,
    /// Whole record batches, in the buffers that they were read into. May be empty, but is never encoded as null.
    pub records: Vec<Bytes>,
    /// The point at which the client's log diverges from the broker's, if it does. Sent from version 12.
    pub diverging_epoch: Option<EpochEnd>,
    /// The partition's leader, if it is another broker. Sent from version 12.
    pub current_leader: Option<Leader>,
}

/// A transaction whose records the consumer must skip.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedTransaction {
    pub producer_id: i64,
    /// The offset of the transaction's first record.
    pub first_offset: Offset,
}

/// A leader epoch, and the offset at which its records end in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochEnd {
    pub epoch: i32,
    /// The offset after the epoch's last record.
    pub end_offset: Offset,
}

impl FetchPartitionResponse {
    /// Creates a result that has only an error code.
    #[must_use]
    pub const fn of_error(index: i32, error: ErrorCode) -> Self {
        Self {
            index,
            error,
            high_watermark: None,
            last_stable_offset: None,
            log_start_offset: None,
            aborted_transactions: None,
            preferred_read_replica: None,
            records: Vec::new(),
            diverging_epoch: None,
            current_leader: None,
        }
    }
}

impl FetchResponse {
    /// Encodes the response frame as non-empty buffers to be sent in order. Record buffers are included without
    /// copying.
    ///
    /// # Panics
    /// If the records exceed 2 GiB, the largest possible frame. A client may request that much, so the caller must
    /// limit the response.
    #[must_use]
    pub fn encode(self, version: i16, correlation_id: i32) -> Vec<Bytes> {
        let mut encoder = Encoder {
            output: FrameWriter::frame(Api::Fetch.encoding(version), BYTES_HINT),
            version,
            records: Vec::new(),
        };
        encoder.output.i32(correlation_id);
        encoder.output.no_tags();
        encoder.answer(self);
        encoder.output.finish_with_records(encoder.records)
    }
}

struct Encoder {
    output: FrameWriter,
    version: i16,
    /// Each partition's records, with the position in `output` at which they are inserted.
    records: Vec<(usize, Vec<Bytes>)>,
}

impl Encoder {
    fn answer(&mut self, answer: FetchResponse) {
        self.output.i32(answer.throttle_ms);
        if self.version >= SESSIONS_FROM {
            self.output.i16(answer.error.code());
            self.output.i32(answer.session_id);
        }
        self.output.size(Some(answer.topics.len()));

        for topic in answer.topics {
            self.output
                .topic(self.version, TOPIC_IDS_FROM, &topic.name, topic.id);
            self.output.size(Some(topic.partitions.len()));
            for partition in topic.partitions {
                self.partition(partition);
            }
            self.output.no_tags();
        }

        if self.version >= NODE_ENDPOINTS_FROM && !answer.node_endpoints.is_empty() {
            let endpoints = NodeEndpoint::encode_all(&answer.node_endpoints);
            self.output.tags(&[Some((NODE_ENDPOINTS_TAG, endpoints))]);
        } else {
            self.output.no_tags();
        }
    }

    fn partition(&mut self, partition: FetchPartitionResponse) {
        debug_assert!(
            partition.error.fetch_allowed(),
            "{} would crash a Java consumer",
            partition.error
        );

        let output = &mut self.output;
        output.i32(partition.index);
        output.i16(partition.error.code());
        output.offset(partition.high_watermark);
        output.offset(partition.last_stable_offset);

        if self.version >= LOG_START_FROM {
            output.offset(partition.log_start_offset);
        }
        output.size(partition.aborted_transactions.as_ref().map(Vec::len));

        for transaction in partition.aborted_transactions.iter().flatten() {
            output.i64(transaction.producer_id);
            output.offset(Some(transaction.first_offset));
            output.no_tags();
        }

        if self.version >= RACK_FROM {
            output.i32(partition.preferred_read_replica.unwrap_or(-1));
        }

        let records_bytes = partition.records.iter().map(Bytes::len).sum();
        output.size(Some(records_bytes));
        if records_bytes > 0 {
            self.records.push((output.len(), partition.records));
        }

        if self.version >= DIVERGENCE_FROM {
            output.tags(&[
                partition
                    .diverging_epoch
                    .map(|end| (DIVERGING_EPOCH_TAG, end.encode())),
                partition
                    .current_leader
                    .map(|leader| (CURRENT_LEADER_TAG, leader.encode())),
            ]);
        }
    }
}

impl EpochEnd {
    /// Encodes the epoch end as the value of a tagged field.
    fn encode(self) -> FrameWriter {
        FrameWriter::tag(|output| {
            output.i32(self.epoch);
            output.offset(Some(self.end_offset));
            output.no_tags();
        })
    }
}

const NODE_ENDPOINTS_TAG: u32 = 0;
const DIVERGING_EPOCH_TAG: u32 = 0;
const CURRENT_LEADER_TAG: u32 = 1;
/// The initial buffer size, enough for a few partitions.
const BYTES_HINT: usize = 512;
