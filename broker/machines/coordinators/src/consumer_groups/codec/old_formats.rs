//! The legacy record format, which Raftline used before it adopted Kafka's. A leader that loads such records rewrites
//! them in Kafka's format.
//!
//! A key is a `u8` kind followed by names. The kind is never 0, while every Kafka key starts with a zero byte. The key
//! of a pending offset starts with 39, which is not a legacy kind either. A value starts with a `u8` version, which is 1
//! unless noted. Integers are little-endian, strings have a `u16` size, and bytes and lists have a `u32` count. An
//! optional string (`?`) is a `u8` 0, or a `u8` 1 and the string.
//!
//! | kind | key after the kind | value after the version |
//! | --- | --- | --- |
//! | 1 offset | group, topic, partition `i32` | offset `i64`, leader epoch `i32`, metadata, commit time `i64` ms |
//! | 2 classic group | group | generation `i32`, protocol type, protocol?, leader?, state time `i64` ms, members: id, instance id?, client id, client host, session and rebalance timeout `u32` ms, subscription bytes, assignment bytes |
//! | 3 KIP-848 group | group | epoch `i32`, target epoch `i32`, topics' digest `u64`, epoch time `i64` ms |
//! | 4 member | group, member id | instance id?, rack id?, client id, client host, rebalance timeout `u32` ms, list of topics, assignor?. Version 2 (members with a regex) adds the regex. Version 3 (classic members) instead adds session timeout `u32` ms and protocols: name, bytes |
//! | 5 target assignment | group, member id | list of topics, each with a list of partitions `i32` |
//! | 6 current assignment | group, member id | member epoch `i32`, previous epoch `i32`, state `u8` (0 stable, 1 unrevoked, 2 unreleased), assigned and revoking, each as in kind 5. Version 2 (members with partitions from an earlier epoch) adds a list of topics, each with a list of partition `i32` and epoch `i32` |
//!
//! Compaction treats a legacy key and the equivalent Kafka key as different keys. Simply writing the record again would
//! therefore be unsafe:
//!
//! 1. The log holds an offset in the legacy format, and then in Kafka's.
//! 2. The group is deleted with a tombstone in Kafka's format, which compaction eventually removes.
//! 3. The next leader loads the legacy record, and the group reappears.
//!
//! [`rewrite_batches`] prevents this by writing a tombstone for the legacy key and the new record in one batch.

mod read;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod write;

use super::{RecordError, TopicIds};
use crate::consumer_groups::record::GroupRecord;
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;
use raftline_machines::limits::APPEND_BYTES;
use raftline_machines::machine::KeyValue;
use raftline_proto::cursor::{Reader, Writer};

/// Returns whether `key` is in the legacy format.
#[must_use]
pub fn is_old(key: &[u8]) -> bool {
    key.first().is_some_and(|kind| *kind != 0)
        && !key.starts_with(&super::kind::PENDING_OFFSET.to_be_bytes())
}

/// Decodes a legacy record into current records. A KIP-848 group yields two, because its legacy record included the
/// target epoch. A missing value is a tombstone.
///
/// # Errors
/// Fails if the record is malformed, or has an unknown kind or version.
pub fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Vec<GroupRecord>, RecordError> {
    let mut key = Reader::new(key);
    let records = match key.u8()? {
        kind::OFFSET => vec![read::offset(&mut key, value)?],
        kind::CLASSIC => vec![read::classic(&mut key, value)?],
        kind::CONSUMER => read::consumer(&mut key, value)?.into(),
        kind::CONSUMER_MEMBER => vec![read::consumer_member(&mut key, value)?],
        kind::CONSUMER_TARGET => vec![read::consumer_target(&mut key, value)?],
        kind::CONSUMER_CURRENT => vec![read::consumer_current(&mut key, value)?],
        found => {
            return Err(RecordError::Kind {
                found: i16::from(found),
            });
        }
    };

    key.finish()?;
    Ok(records)
}

/// Builds batches that rewrite legacy records in Kafka's format. Only the committed `records` whose legacy keys are in
/// `earlier` are rewritten. Each batch is small enough that the log never rejects it for its size, and applying it
/// leaves the state unchanged.
#[must_use]
pub fn rewrite_batches(
    records: impl Iterator<Item = GroupRecord>,
    earlier: &BTreeSet<Vec<u8>>,
    topic_id: TopicIds<'_>,
) -> Vec<Vec<KeyValue>> {
    let mut batches = Vec::new();
    let mut batch = Vec::new();
    let mut bytes = 0;
    for record in records {
        let old_key = key(&record);
        if !earlier.contains(&old_key) {
            continue;
        }

        // The target epoch directly follows its group's record. They share a legacy key, so they must stay in one
        // batch.
        if !matches!(record, GroupRecord::ConsumerTargetEpoch { .. }) {
            if bytes >= APPEND_BYTES {
                batches.push(core::mem::take(&mut batch));
                bytes = 0;
            }
            bytes += old_key.len();
            batch.push((old_key, None));
        }

        let (key, value) = record.encode(topic_id);
        bytes += key.len() + value.as_ref().map_or(0, Vec::len);
        batch.push((key, value));
    }

    if !batch.is_empty() {
        batches.push(batch);
    }
    batches
}

/// Returns the record's key in the legacy format.
fn key(record: &GroupRecord) -> Vec<u8> {
    let mut writer = Writer::new();
    let (kind, of) = match record {
        GroupRecord::Offset { group, topic, .. } => (kind::OFFSET, [group, topic].to_vec()),
        // The legacy format has no such record, and no legacy key is empty.
        GroupRecord::PendingOffset { .. } => return Vec::new(),
        GroupRecord::Classic { group, .. } => (kind::CLASSIC, vec![group]),
        GroupRecord::Consumer { group, .. } | GroupRecord::ConsumerTargetEpoch { group, .. } => {
            (kind::CONSUMER, vec![group])
        }
        GroupRecord::ConsumerMember {
            group, member_id, ..
        } => (kind::CONSUMER_MEMBER, vec![group, member_id]),
        GroupRecord::ConsumerTarget {
            group, member_id, ..
        } => (kind::CONSUMER_TARGET, vec![group, member_id]),
        GroupRecord::ConsumerCurrent {
            group, member_id, ..
        } => (kind::CONSUMER_CURRENT, vec![group, member_id]),
    };

    writer.u8(kind);
    for name in of {
        text(&mut writer, name);
    }
    if let GroupRecord::Offset { partition, .. } = record {
        writer.u32(partition.cast_unsigned());
    }

    writer.into_bytes()
}

fn text(writer: &mut Writer, text: &String) {
    writer.u16(u16::try_from(text.len()).expect("request validation limits string lengths"));
    writer.bytes(text.as_bytes());
}

/// The record kinds, stored in the first byte of a key.
mod kind {
    pub const OFFSET: u8 = 1;
    pub const CLASSIC: u8 = 2;
    pub const CONSUMER: u8 = 3;
    pub const CONSUMER_MEMBER: u8 = 4;
    pub const CONSUMER_TARGET: u8 = 5;
    pub const CONSUMER_CURRENT: u8 = 6;
}

/// The legacy value version that records have unless they need a newer field. It is stored in the value's first byte.
const VALUE_VERSION: u8 = 1;

/// The legacy value version for a member that subscribes by regular expression.
const MEMBER_VERSION_WITH_EXPRESSION: u8 = 2;

/// The legacy value version for a classic member of a KIP-848 group. Such a member has no regular expression.
const MEMBER_VERSION_WITH_CLASSIC: u8 = 3;

/// The legacy value version for a member's current assignment, if the member received some of its partitions in an
/// earlier epoch.
const CURRENT_VERSION_WITH_EPOCHS: u8 = 2;
