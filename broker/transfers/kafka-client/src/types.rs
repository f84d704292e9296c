//! The arguments and results of requests.

use crate::error::{ClientError, KafkaCode};
use bytes::Bytes;
use raftline_proto::access::Operation;
use raftline_proto::ids::{Offset, TopicId};
use raftline_proto::time::Timestamp;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// One result for each requested partition, topic or group.
pub type Outcomes<K, T> = BTreeMap<K, Result<T, ClientError>>;

/// A partition of the source.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicPartition {
    pub topic: Arc<str>,
    pub index: u32,
}

impl TopicPartition {
    pub fn new(topic: impl Into<Arc<str>>, index: u32) -> Self {
        Self {
            topic: topic.into(),
            index,
        }
    }
}

/// The source's brokers and topics, as one of its brokers knows them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Metadata {
    pub cluster_id: String,
    /// Each live broker's `host:port`, by id.
    pub brokers: BTreeMap<i32, String>,
    pub topics: Vec<TopicMetadata>,
}

/// A topic of the source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicMetadata {
    pub name: String,
    /// Missing before Kafka 2.8.
    pub id: Option<TopicId>,
    pub error: Option<KafkaCode>,
    pub is_internal: bool,
    /// The partitions, numbered from 0 without a hole.
    pub partitions: Vec<PartitionMetadata>,
    /// One bit for the code of each permitted operation, if the source reports them.
    pub authorized_operations: Option<u32>,
}

impl TopicMetadata {
    /// Returns whether the link's user has a permission on the topic, or `None` if the source does not say.
    #[must_use]
    pub fn allows(&self, operation: Operation) -> Option<bool> {
        self.authorized_operations
            .map(|bits| (bits >> operation.code()) & 1 == 1)
    }
}

/// The leadership of a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionMetadata {
    pub index: u32,
    pub leader: Option<i32>,
    pub leader_epoch: Option<i32>,
    pub replica_count: usize,
}

/// The offset that ListOffsets looks up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetKind {
    Earliest,
    HighWatermark,
    LastStable,
}

/// A record that a search by time has found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimedOffset {
    pub offset: Offset,
    pub timestamp: Timestamp,
}

/// A request for the end of a leader epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EpochQuery {
    pub partition: TopicPartition,
    pub epoch: i32,
    /// If set, a broker in any other epoch rejects the query.
    pub current_leader_epoch: Option<i32>,
}

/// The source's latest epoch at or below the requested one, and the offset at which the next epoch starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochEnd {
    pub epoch: i32,
    pub end_offset: Offset,
}

/// The effective value of a config.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigEntry {
    pub name: String,
    /// Missing if the config is unset or sensitive.
    pub value: Option<String>,
    pub source: ConfigSource,
}

/// The place where a config's value was set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigSource {
    Topic,
    Group,
    DynamicBroker,
    DynamicCluster,
    StaticBroker,
    Default,
    Unknown,
}

/// A group of the source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupListing {
    pub name: String,
    /// For example `consumer`, `connect` or `share`. Empty for a group that only commits offsets.
    pub protocol_type: String,
    /// In lower case: `classic`, `consumer`, `share` or `streams`.
    pub group_type: String,
    /// For example `Stable` or `Empty`. Missing before Kafka 2.6.
    pub state: Option<String>,
}

impl GroupListing {
    #[must_use]
    pub fn is_share(&self) -> bool {
        self.group_type == "share"
    }

    /// Returns `None` if the source does not report the states of its groups.
    #[must_use]
    pub fn has_members(&self) -> Option<bool> {
        let state = self.state.as_ref()?;
        Some(!state.eq_ignore_ascii_case("empty") && !state.eq_ignore_ascii_case("dead"))
    }
}

/// The treatment of a group whose offsets an open transaction is about to change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stability {
    /// Returns the last committed offsets.
    Any,
    /// Fails the group with `UNSTABLE_OFFSET_COMMIT`. Kafka before 2.5 behaves as for `Any`.
    Required,
}

/// A group's committed offset in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedOffset {
    pub partition: TopicPartition,
    pub offset: Offset,
    pub metadata: String,
}

/// An ACL with Kafka's numeric codes, because the source may have kinds that Raftline lacks.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AclBinding {
    pub resource_type: i8,
    pub resource_name: Arc<str>,
    pub pattern_type: i8,
    pub principal: String,
    pub host: String,
    pub operation: i8,
    pub permission: i8,
}

/// The quotas of one entity.
#[derive(Clone, Debug, PartialEq)]
pub struct Quota {
    /// Entity types with their names. A missing name means the default entity.
    pub entity: Vec<(String, Option<String>)>,
    pub values: Vec<(String, f64)>,
}

/// The offset up to which a fetch reads: the high watermark, or the last stable offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    ReadUncommitted,
    ReadCommitted,
}

/// A fetch from one broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchRequest {
    /// All wanted partitions. The connection sends only the changes since its previous fetch.
    pub partitions: Vec<FetchPartition>,
    /// The time for which the source may wait for the first record.
    pub wait: Duration,
    /// The limit for the records of all partitions. The first batch may exceed it.
    pub bytes_max: u32,
    pub isolation: Isolation,
}

/// One partition of a [`FetchRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchPartition {
    pub partition: TopicPartition,
    /// Checked by Kafka 3.1 and later, if every partition of the request has one.
    pub topic_id: Option<TopicId>,
    pub offset: Offset,
    pub current_leader_epoch: Option<i32>,
    pub bytes_max: u32,
}

/// One partition of a fetch response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchedPartition {
    pub partition: TopicPartition,
    pub error: Option<KafkaCode>,
    pub high_watermark: Option<Offset>,
    pub last_stable: Option<Offset>,
    pub log_start: Option<Offset>,
    /// Empty unless the fetch was `ReadCommitted`.
    pub aborted: Vec<AbortedTransaction>,
    /// Unchecked batches, of which the last may be partial. They keep the whole response frame allocated.
    pub records: Bytes,
}

/// An aborted transaction that overlaps the fetched records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedTransaction {
    pub producer_id: i64,
    pub first_offset: Offset,
}
