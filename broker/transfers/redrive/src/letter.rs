//! The headers of a dead letter (KIP-1191), and the record that it stands for.

use crate::records::{ConsumedRecord, Record, TopicPartition};
use raftline_proto::ids::{Offset, PartitionIndex};
use std::fmt;

/// The position of the record that a group has given up. Displays as `topic/partition@offset`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Origin {
    pub partition: TopicPartition,
    pub offset: Offset,
}

impl Origin {
    /// Returns `None` if the record lacks the headers of a dead letter.
    pub fn of(letter: &ConsumedRecord) -> Option<Self> {
        let index = PartitionIndex(header(letter, "partition")?.parse().ok()?);
        let offset = Offset(
            header(letter, "offset")?
                .parse::<i64>()
                .ok()?
                .try_into()
                .ok()?,
        );

        // The name is printed, so it must hold no terminal escapes.
        let topic = header(letter, "topic").filter(|name| !name.contains(char::is_control))?;
        Some(Self {
            partition: TopicPartition::new(topic, index),
            offset,
        })
    }

    /// Builds the record to append to the source partition, from the original or from a letter with a copy. It gets a
    /// new timestamp, because retention and the group's age limit would otherwise remove it again.
    pub fn record(
        &self,
        ConsumedRecord {
            key,
            value,
            mut headers,
            ..
        }: ConsumedRecord,
    ) -> Record {
        headers.retain(|header| !header.name.starts_with(HEADER_PREFIX));

        Record {
            topic: self.partition.topic.clone(),
            partition: self.partition.partition,
            key,
            value,
            headers,
        }
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}@{}", self.partition, self.offset)
    }
}

/// Returns the text of the last header that is named `__dlq.errors.` and `name`.
pub fn header<'a>(letter: &'a ConsumedRecord, name: &str) -> Option<&'a str> {
    let found = letter
        .headers
        .iter()
        .rfind(|header| header.name.strip_prefix(HEADER_PREFIX) == Some(name))?;
    std::str::from_utf8(found.value.as_deref()?).ok()
}

/// Returns whether a letter has anything of its record. A copy of an entirely empty record looks like no copy.
pub fn has_copy(letter: &ConsumedRecord) -> bool {
    letter.key.is_some()
        || letter.value.is_some()
        || letter
            .headers
            .iter()
            .any(|header| !header.name.starts_with(HEADER_PREFIX))
}

const HEADER_PREFIX: &str = "__dlq.errors.";
