//! Encodes group records in the format of Kafka 4.1's group coordinator, so that tools which read `__consumer_offsets`
//! understand them (Kafka's formatters, lag monitors, migrations). Compaction keeps the last value of each key.
//!
//! A key starts with its record type and a value starts with its version, both as big-endian `i16`. All keys and the
//! first two values below use Kafka's non-flexible encoding: big-endian integers, strings with an `i16` size, and bytes
//! and lists with an `i32` size. The other values use the flexible encoding: sizes are varints, and each structure ends
//! with *tagged fields*, which readers skip if unknown. Decoding checks every count against the remaining bytes, and
//! never panics.
//!
//! | key type | key fields | Kafka's name | value |
//! | --- | --- | --- | --- |
//! | 1 | group, topic, partition | `OffsetCommit` | version 3 |
//! | 2 | group | `GroupMetadata` | version 3 |
//! | 3 | group | `ConsumerGroupMetadata` | version 0; tag 0 is the digest of the topics |
//! | 5 | group, member id | `ConsumerGroupMemberMetadata` | version 0; tag 0 is a classic member's metadata |
//! | 6 | group | `ConsumerGroupTargetAssignmentMetadata` | version 0 |
//! | 7 | group, member id | `ConsumerGroupTargetAssignmentMember` | version 0 |
//! | 8 | group, member id | `ConsumerGroupCurrentMemberAssignment` | version 0; each topic's tag 0 holds its assignment epochs (KIP-1251) |
//! | 10,000 | group, topic, partition, `i64` producer id | none | as type 1, then `i16` epoch, `i32` serial, `i64` order |
//!
//! Kafka no longer writes key type 4 since 4.1. Type 16 is Kafka's cache of regex matches, which Raftline recomputes.
//! Type 10,000 is Raftline's own, and holds the pending offset of a transaction. Kafka's tools skip unknown types.
//!
//! Data that only Raftline stores is in the tagged field [`OWN_TAG`]: the epoch's timestamp in type 3, and topic names
//! in types 7 and 8. Kafka stores only topic ids there. A leader may load the log before it learns of a newly created
//! topic, and must not forget who owns that topic's partitions.
//!
//! Since feature level 16, an offset has a history stamp. In type 1 it is the record header `stamp`, so that the value
//! stays readable for tools that know only version 3. In type 10,000 it follows the order. Both are an `i64`.
//!
//! Since feature level 17, type 1 may also have the header `unsubscribed`: [`OffsetValue::unsubscribed_since`] as an
//! `i64`. Since level 18, it may have the header `expires`: [`OffsetValue::expires_at`] as an `i64`.
//!
//! The legacy format of older Raftline versions is also readable; see [`old_formats`].

pub mod old_formats;
mod read;
mod write;

#[cfg(test)]
mod tests;

pub use crate::fields::{OWN_TAG, RecordError};

use super::record::{GroupRecord, OffsetValue};
use crate::fields::int16;
use alloc::vec::Vec;
use raftline_machines::machine::KeyValue;
use raftline_proto::batch::Headers;
use raftline_proto::cursor::Reader;
use raftline_proto::metadata::HistoryStamp;
use raftline_proto::time::Timestamp;

/// A lookup from topic name to topic id. It returns `None` for an unknown or deleted topic.
pub type TopicIds<'a> = &'a dyn Fn(&str) -> Option<u128>;

impl GroupRecord {
    /// Encodes the record's key and value. A topic without an id is written with the zero id and its name.
    ///
    /// # Panics
    /// If a string is longer than `i16::MAX`, which request validation prevents.
    #[must_use]
    pub fn encode(&self, topic_id: TopicIds<'_>) -> KeyValue {
        (write::key(self), write::value(self, topic_id))
    }

    /// Decodes a record of `__consumer_offsets`. A missing value is a tombstone.
    ///
    /// # Errors
    /// Fails if the record is malformed, or has a type or version that this release does not know.
    pub fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Self, RecordError> {
        let mut key = Reader::new(key);
        let kind = int16(&mut key)?;
        let record = match kind {
            kind::OFFSET => read::offset(&mut key, value)?,
            kind::PENDING_OFFSET => read::pending_offset(&mut key, value)?,
            kind::CLASSIC => read::classic(&mut key, value)?,
            kind::CONSUMER => read::consumer(&mut key, value)?,
            kind::CONSUMER_MEMBER => read::consumer_member(&mut key, value)?,
            kind::CONSUMER_TARGET_EPOCH => read::consumer_target_epoch(&mut key, value)?,
            kind::CONSUMER_TARGET => read::consumer_target(&mut key, value)?,
            kind::CONSUMER_CURRENT => read::consumer_current(&mut key, value)?,
            found => return Err(RecordError::Kind { found }),
        };

        key.finish()?;
        Ok(record)
    }
}

/// Decodes an offset commit as group, topic, partition and value, without copying the names. Returns `None` for
/// tombstones and other record types.
///
/// # Errors
/// The same as [`GroupRecord::decode`].
pub(super) fn decode_offset_commit<'a>(
    key: &'a [u8],
    value: Option<&[u8]>,
) -> Result<Option<(&'a str, &'a str, i32, OffsetValue)>, RecordError> {
    let mut key = Reader::new(key);
    if value.is_none() || int16(&mut key)? != kind::OFFSET {
        return Ok(None);
    }
    let (group, topic, partition) = read::offset_key(&mut key)?;
    key.finish()?;
    Ok(read::offset_value(value)?.map(|value| (group, topic, partition, value)))
}

/// Returns the headers of a record.
pub(super) fn headers(record: &GroupRecord) -> Vec<(&'static str, Vec<u8>)> {
    let GroupRecord::Offset {
        value: Some(value), ..
    } = record
    else {
        return Vec::new();
    };

    let stamp = value
        .stamp
        .map(|stamp| (STAMP_HEADER, stamp.0.to_be_bytes().to_vec()));
    let unsubscribed = value
        .unsubscribed_since
        .map(|since| (UNSUBSCRIBED_HEADER, since.get().to_be_bytes().to_vec()));
    let expires = value
        .expires_at
        .map(|end| (EXPIRES_HEADER, end.get().to_be_bytes().to_vec()));
    [stamp, unsubscribed, expires]
        .into_iter()
        .flatten()
        .collect()
}

/// Completes an offset with the fields that its record's headers hold.
pub(super) fn with_headers(value: OffsetValue, headers: Headers<'_>) -> OffsetValue {
    let stamp = header_value(headers, STAMP_HEADER).map(u64::from_be_bytes);
    let since = header_value(headers, UNSUBSCRIBED_HEADER).map(i64::from_be_bytes);
    let end = header_value(headers, EXPIRES_HEADER).map(i64::from_be_bytes);

    OffsetValue {
        stamp: stamp.map(HistoryStamp),
        unsubscribed_since: since.map(Timestamp),
        expires_at: end.map(Timestamp),
        ..value
    }
}

fn header_value(mut headers: Headers<'_>, name: &str) -> Option<[u8; 8]> {
    let header = headers.find(|header| header.name == name.as_bytes())?;
    header.value?.try_into().ok()
}

const STAMP_HEADER: &str = "stamp";
const UNSUBSCRIBED_HEADER: &str = "unsubscribed";
const EXPIRES_HEADER: &str = "expires";

/// Kafka's record type numbers, with which keys start.
mod kind {
    pub const OFFSET: i16 = 1;
    pub const CLASSIC: i16 = 2;
    pub const CONSUMER: i16 = 3;
    pub const CONSUMER_MEMBER: i16 = 5;
    pub const CONSUMER_TARGET_EPOCH: i16 = 6;
    pub const CONSUMER_TARGET: i16 = 7;
    pub const CONSUMER_CURRENT: i16 = 8;
    pub const PENDING_OFFSET: i16 = 10_000;
}

/// The version of the record values for offsets and classic groups: the last version before Kafka's flexible encoding.
const PLAIN_VERSION: i16 = 3;

/// The value version of all records of KIP-848 groups.
const FLEXIBLE_VERSION: i16 = 0;
