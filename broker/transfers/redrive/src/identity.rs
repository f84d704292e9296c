//! Distinguishes the records that have had the same topic name, partition and offset.
//!
//! A topic id is not enough: a link or a topic restore changes the id and keeps the records, and an unsafe recovery keeps
//! the id and reuses offsets. A timestamp is not enough, because producers can repeat it. A checksum would let the
//! readers of a letter without a copy guess its record.

use crate::letter;
use crate::records::ConsumedRecord;
use raftline_proto::ids::TopicId;
use std::hash::{BuildHasher, RandomState};

/// A letter's facts about its record. An absent fact matches anything, as in the letters of Kafka and of older releases.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct RecordIdentity {
    /// A hash of the letter's copy.
    copy: Option<u64>,
    timestamp: Option<i64>,
    source_id: Option<TopicId>,
    /// The topic to which the broker wrote the letter.
    letter_topic_id: Option<TopicId>,
}

impl RecordIdentity {
    pub fn of(letter: &ConsumedRecord, hasher: &RandomState) -> Self {
        Self {
            copy: letter::has_copy(letter).then(|| hasher.hash_one((&letter.key, &letter.value))),
            timestamp: letter::header(letter, "raftline.timestamp")
                .and_then(|text| text.parse().ok()),
            source_id: letter::header(letter, "raftline.topic.id").and_then(parse_id),
            letter_topic_id: letter::header(letter, "raftline.dlq.id").and_then(parse_id),
        }
    }

    /// Returns whether two letters with the same origin stand for the same record.
    pub fn matches(&self, other: &Self) -> bool {
        !(differ(self.copy, other.copy)
            || differ(self.timestamp, other.timestamp)
            || self.is_source_recreated(other.source_id, other.letter_topic_id))
    }

    /// Returns whether `record` is certainly not the letter's record.
    pub fn excludes(&self, record: &ConsumedRecord) -> bool {
        differ(self.timestamp, Some(record.timestamp.get()))
    }

    /// Returns whether only the source has another id. If both ids differ, a link or a restore has copied the topics.
    pub fn is_source_recreated(
        &self,
        source_id: Option<TopicId>,
        letter_topic_id: Option<TopicId>,
    ) -> bool {
        differ(self.source_id, source_id) && self.letter_topic_id == letter_topic_id
    }
}

/// Parses a topic id in hex.
pub(crate) fn parse_id(text: &str) -> Option<TopicId> {
    u128::from_str_radix(text, 16).ok().map(TopicId)
}

fn differ<T: PartialEq>(one: Option<T>, other: Option<T>) -> bool {
    one.zip(other).is_some_and(|(one, other)| one != other)
}
