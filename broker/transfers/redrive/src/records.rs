//! The records that a redrive reads and writes. The broker does not depend on the client, which has similar types.

use bytes::Bytes;
use raftline_proto::ids::{Offset, PartitionIndex};
use raftline_proto::time::Timestamp;
use std::fmt;
use std::sync::Arc;

/// A partition's name. Displays as `topic/partition`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicPartition {
    pub topic: Arc<str>,
    pub partition: PartitionIndex,
}

impl TopicPartition {
    /// Names a partition of a topic.
    pub fn new(topic: impl Into<Arc<str>>, partition: PartitionIndex) -> Self {
        Self {
            topic: topic.into(),
            partition,
        }
    }
}

impl fmt::Display for TopicPartition {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.topic, self.partition)
    }
}

/// A record's header.
#[derive(Clone, Debug)]
pub struct Header {
    pub name: String,
    pub value: Option<Bytes>,
}

/// A record to append.
#[derive(Clone, Debug)]
pub struct Record {
    pub topic: Arc<str>,
    pub partition: PartitionIndex,
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    pub headers: Vec<Header>,
}

impl Record {
    pub(crate) fn value(mut self, value: String) -> Self {
        self.value = Some(value.into());
        self
    }
}

/// A record that was read from a log.
#[derive(Clone, Debug)]
pub struct ConsumedRecord {
    pub topic: Arc<str>,
    pub partition: PartitionIndex,
    pub offset: Offset,
    pub timestamp: Timestamp,
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    pub headers: Vec<Header>,
}
