//! The Fetch request and response. The codec is hand-written so that records are never copied.
//!
//! Versions 4 to 18 are supported. Version 5 adds the log start offset, 7 sessions (KIP-227), 9 the leader epoch and 11
//! the rack. Version 12 is flexible and reports divergence, 13 uses topic ids, 15 moves the replica id, and 16 reports
//! leader endpoints (KIP-951). Versions 17 and 18 affect only replicas.

use crate::api::Api;
use crate::limits::REQUEST_ELEMENTS_MAX;
use crate::wire::{Encoding, Input, WireError};
use bytes::Bytes;
use kafka_protocol::protocol::StrBytes;
use raftline_proto::ids::Offset;
use uuid::Uuid;

mod response;

pub use raftline_proto::transactions::Isolation;
pub use response::{
    AbortedTransaction, EpochEnd, FetchPartitionResponse, FetchResponse, FetchTopicResponse,
};

/// A decoded Fetch request. Fields for follower fetches are skipped, because replication uses Raft instead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchRequest {
    /// The longest time that the broker waits for [`FetchRequest::bytes_min`] bytes of records, in milliseconds. The
    /// decoder does not validate it.
    pub wait_ms_max: i32,
    /// The number of record bytes after which the broker responds without waiting longer. The decoder does not validate
    /// it.
    pub bytes_min: i32,
    /// The response size limit, which the first batch may exceed. Not validated.
    pub bytes_max: i32,
    pub isolation: Isolation,
    /// The fetch session, or 0 for none.
    pub session_id: i32,
    /// The session's epoch: 0 starts a session, and -1 closes it or uses none.
    pub session_epoch: i32,
    /// The topics to fetch. Within a fetch session, only the changed ones are listed. The request holds at most
    /// [`REQUEST_ELEMENTS_MAX`] topics, partitions and forgotten partitions in total.
    pub topics: Vec<FetchTopic>,
    /// The partitions to remove from the session.
    pub forgotten: Vec<ForgottenTopic>,
    /// The client's rack, or empty if it sent none.
    pub rack_id: StrBytes,
}

/// The partitions to fetch from one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchTopic {
    /// The topic name. Empty from version 13.
    pub name: StrBytes,
    /// The topic id. Nil before version 13.
    pub id: Uuid,
    pub partitions: Vec<FetchPartition>,
}

/// The start offset and size limit for one partition of a Fetch request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchPartition {
    /// The partition number. Not validated.
    pub index: i32,
    /// The leader epoch known to the client, if it sent one.
    pub current_leader_epoch: Option<i32>,
    /// The first offset to return. `None` if the client sent a negative offset, which is out of range.
    pub fetch_offset: Option<Offset>,
    /// The leader epoch of the last record that the client fetched, if it sent one.
    pub last_fetched_epoch: Option<i32>,
    /// The size limit for this partition, which the first batch may exceed. Not validated.
    pub bytes_max: i32,
}

/// The partitions of one topic to remove from a fetch session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForgottenTopic {
    /// The topic name. Empty from version 13.
    pub name: StrBytes,
    /// The topic id. Nil before version 13.
    pub id: Uuid,
    pub partitions: Vec<i32>,
}

impl FetchRequest {
    /// Decodes a request body of a served version.
    ///
    /// # Errors
    /// [`WireError`] if the body is malformed. The caller must close the connection.
    pub fn decode(version: i16, body: &Bytes) -> Result<Self, WireError> {
        let encoding = Api::Fetch.encoding(version);
        let mut input = Input::new(body, encoding, REQUEST_ELEMENTS_MAX);
        if version < REPLICA_STATE_FROM {
            input.i32()?;
        }

        let wait_ms_max = input.i32()?;
        let bytes_min = input.i32()?;
        let bytes_max = input.i32()?;
        let isolation = decode_isolation(input.i8()?)?;
        let (session_id, session_epoch) = if version >= SESSIONS_FROM {
            (input.i32()?, input.i32()?)
        } else {
            (0, -1)
        };

        let topics = decode_all(&mut input, topic_bytes_min(encoding), |input| {
            decode_topic(input, version)
        })?;
        let forgotten = if version >= SESSIONS_FROM {
            decode_all(&mut input, topic_bytes_min(encoding), |input| {
                decode_forgotten(input, version)
            })?
        } else {
            Vec::new()
        };

        let rack_id = if version >= RACK_FROM {
            input.text()?
        } else {
            StrBytes::new()
        };

        input.skip_tags()?;
        input.finish()?;
        Ok(Self {
            wait_ms_max,
            bytes_min,
            bytes_max,
            isolation,
            session_id,
            session_epoch,
            topics,
            forgotten,
            rack_id,
        })
    }
}

const fn decode_isolation(isolation: i8) -> Result<Isolation, WireError> {
    match isolation {
        0 => Ok(Isolation::ReadUncommitted),
        1 => Ok(Isolation::ReadCommitted),
        found => Err(WireError::Value {
            found: found as i64,
        }),
    }
}

fn decode_topic(input: &mut Input<'_>, version: i16) -> Result<FetchTopic, WireError> {
    let (name, id) = input.topic(version, TOPIC_IDS_FROM)?;
    let partitions = decode_all(input, PARTITION_BYTES_MIN, |input| {
        decode_partition(input, version)
    })?;
    input.skip_tags()?;
    Ok(FetchTopic {
        name,
        id,
        partitions,
    })
}

fn decode_partition(input: &mut Input<'_>, version: i16) -> Result<FetchPartition, WireError> {
    let index = input.i32()?;
    let current_leader_epoch = if version >= LEADER_EPOCH_FROM {
        input.epoch()?
    } else {
        None
    };

    let fetch_offset = u64::try_from(input.i64()?).ok().map(Offset);
    let last_fetched_epoch = if version >= DIVERGENCE_FROM {
        input.epoch()?
    } else {
        None
    };

    if version >= LOG_START_FROM {
        // Skips the follower's log start offset, which consumers do not set.
        input.i64()?;
    }

    let bytes_max = input.i32()?;
    input.skip_tags()?;
    Ok(FetchPartition {
        index,
        current_leader_epoch,
        fetch_offset,
        last_fetched_epoch,
        bytes_max,
    })
}

fn decode_forgotten(input: &mut Input<'_>, version: i16) -> Result<ForgottenTopic, WireError> {
    let (name, id) = input.topic(version, TOPIC_IDS_FROM)?;
    let partitions = decode_all(input, size_of::<i32>(), Input::i32)?;
    input.skip_tags()?;
    Ok(ForgottenTopic {
        name,
        id,
        partitions,
    })
}

fn decode_all<'a, T>(
    input: &mut Input<'a>,
    element_bytes_min: usize,
    mut decode: impl FnMut(&mut Input<'a>) -> Result<T, WireError>,
) -> Result<Vec<T>, WireError> {
    let count = input.count(element_bytes_min)?;
    let mut elements = Vec::with_capacity(count);
    for _ in 0..count {
        elements.push(decode(input)?);
    }
    Ok(elements)
}

/// Returns the smallest encoded size of a topic: an empty name and no partitions.
const fn topic_bytes_min(encoding: Encoding) -> usize {
    match encoding {
        Encoding::Fixed => size_of::<i16>() + size_of::<i32>(),
        Encoding::Flexible => 3,
    }
}

/// The smallest encoded size of a partition in any version: its index, offset and size limit.
const PARTITION_BYTES_MIN: usize = size_of::<i32>() + size_of::<i64>() + size_of::<i32>();

const LOG_START_FROM: i16 = 5;
const SESSIONS_FROM: i16 = 7;
const LEADER_EPOCH_FROM: i16 = 9;
const RACK_FROM: i16 = 11;
const DIVERGENCE_FROM: i16 = 12;
const TOPIC_IDS_FROM: i16 = 13;
const REPLICA_STATE_FROM: i16 = 15;
const NODE_ENDPOINTS_FROM: i16 = 16;
