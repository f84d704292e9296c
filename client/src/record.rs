//! The records that producers send and consumers receive.

use crate::wire::Durability;
use bytes::Bytes;
use raftline_proto::ids::{NodeId, Offset, PartitionIndex, Term};
use raftline_proto::time::Timestamp;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// The header in which [`Record::due_at`] stores a due time, as decimal milliseconds since the Unix epoch. A share group
/// honours it unless its config `raftline.due.header` was changed.
pub const DUE_HEADER: &str = "raftline-due";

/// A topic name and a partition number. Partitions are numbered from 0.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicPartition {
    /// The topic's name.
    pub topic: Arc<str>,
    pub partition: PartitionIndex,
}

impl TopicPartition {
    /// Creates a topic-partition pair.
    #[must_use]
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

/// A record header. Names may repeat, and the order is preserved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    pub name: String,
    /// The value, if any.
    pub value: Option<Bytes>,
}

/// A record to send.
///
/// ```
/// use raftline_client::Record;
/// let record = Record::to("orders").key("customer-7").value(r#"{"total": 12}"#).header("source", "shop");
/// assert_eq!(record.key.as_deref(), Some(&b"customer-7"[..]));
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The topic name. Create it once and clone it, which is cheap.
    pub topic: Arc<str>,
    /// The partition to write to. With `None`, the record's key determines the partition, and records without a key are
    /// spread over all partitions.
    pub partition: Option<PartitionIndex>,
    /// The key, if any. Records of one key stay in one partition, and so in order.
    pub key: Option<Bytes>,
    /// The value; `None` is Kafka's tombstone.
    pub value: Option<Bytes>,
    /// The headers, in order.
    pub headers: Vec<Header>,
    /// The event time. `None` uses the time of sending.
    pub timestamp: Option<Timestamp>,
    /// The durability required for an acknowledgement. `None` uses the producer's setting.
    pub durability: Option<Durability>,
}

impl Record {
    /// Creates an empty record for a topic.
    #[must_use]
    pub fn to(topic: impl Into<Arc<str>>) -> Self {
        Self {
            topic: topic.into(),
            partition: None,
            key: None,
            value: None,
            headers: Vec::new(),
            timestamp: None,
            durability: None,
        }
    }

    /// Sets the partition, regardless of the key.
    #[must_use]
    pub fn partition(mut self, partition: PartitionIndex) -> Self {
        self.partition = Some(partition);
        self
    }

    /// Sets the key. Records with the same key go to one partition in order, and a compacted topic keeps the latest.
    #[must_use]
    pub fn key(mut self, key: impl Into<Bytes>) -> Self {
        self.key = Some(key.into());
        self
    }

    /// Sets the value. A record without a value is a tombstone, which deletes its key from a compacted topic.
    #[must_use]
    pub fn value(mut self, value: impl Into<Bytes>) -> Self {
        self.value = Some(value.into());
        self
    }

    /// Appends a header.
    #[must_use]
    pub fn header(mut self, name: impl Into<String>, value: impl Into<Bytes>) -> Self {
        self.headers.push(Header {
            name: name.into(),
            value: Some(value.into()),
        });
        self
    }

    /// Sets the event time. The default is the time of sending.
    #[must_use]
    pub fn timestamp(mut self, timestamp: Timestamp) -> Self {
        self.timestamp = Some(timestamp);
        self
    }

    /// Sets the time before which share groups do not deliver the record, if they are configured for [`DUE_HEADER`].
    /// Other consumers receive it at once.
    #[must_use]
    pub fn due_at(mut self, due: Timestamp) -> Self {
        self.headers.retain(|header| header.name != DUE_HEADER);
        self.header(DUE_HEADER, due.get().to_string())
    }

    /// Sets the due time to `delay` from now, by this machine's clock. See [`Record::due_at`].
    #[must_use]
    pub fn delay(self, delay: Duration) -> Self {
        // The clock is truncated to milliseconds, so one is added to avoid delivering early.
        let millis = i64::try_from(delay.as_nanos().div_ceil(1_000_000) + 1).unwrap_or(i64::MAX);
        self.due_at(Timestamp(crate::clock::wall().get().saturating_add(millis)))
    }

    /// Overrides the producer's durability. Records with different levels go into separate batches.
    #[must_use]
    pub fn durability(mut self, durability: Durability) -> Self {
        self.durability = Some(durability);
        self
    }
}

/// The location and durability of an acknowledged record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delivery {
    /// The partition that stores the record.
    pub partition: PartitionIndex,
    /// The record's offset.
    pub offset: Offset,
    /// The Raft term (leader epoch) of the leader that acknowledged the record.
    pub term: Term,
    /// The replicas known to have fsynced the record when it was acknowledged.
    pub durable_on: Arc<[NodeId]>,
    /// True if an earlier attempt, whose response was lost, had already stored the record.
    pub duplicate: bool,
}

/// A consumed record. Its key, value and headers share the buffer of the broker's response (up to a few MiB) and keep it
/// allocated. Copy them if you retain only a few of many records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumedRecord {
    pub topic: Arc<str>,
    pub partition: PartitionIndex,
    /// The record's offset in its partition.
    pub offset: Offset,
    /// The timestamp that the producer set.
    pub timestamp: Timestamp,
    /// The key, if any.
    pub key: Option<Bytes>,
    /// The value; `None` is Kafka's tombstone.
    pub value: Option<Bytes>,
    /// The headers, in the producer's order.
    pub headers: Vec<Header>,
}

impl ConsumedRecord {
    /// Returns the time in the record's last [`DUE_HEADER`], if that is a number.
    #[must_use]
    pub fn due_time(&self) -> Option<Timestamp> {
        let value = self
            .headers
            .iter()
            .rfind(|header| header.name == DUE_HEADER)?
            .value
            .as_deref()?;

        std::str::from_utf8(value)
            .ok()?
            .trim()
            .parse()
            .ok()
            .map(Timestamp)
    }

    /// Returns the record's topic and partition.
    #[must_use]
    pub fn topic_partition(&self) -> TopicPartition {
        TopicPartition::new(self.topic.clone(), self.partition)
    }
}
