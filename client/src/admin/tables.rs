//! Admin requests that create and list tables. A table is a topic, so the topic requests alter and delete it.

use super::{Admin, NewTopic};
use crate::descriptions::TopicInfo;
use crate::error::AdminError;
use std::collections::BTreeMap;

/// A table to create.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct NewTable {
    /// The name of the table and of its topic: at most 249 letters, digits, `.`, `_` and `-`.
    pub name: String,
    pub kind: TableKind,
    /// The replication factor. Zero selects the cluster's default.
    pub replication: u32,
    /// The size above which the table rejects writes that would grow it. `None` selects the default of 1 GiB.
    pub quota_bytes: Option<u64>,
    /// Further configs of the table's topic.
    pub configs: BTreeMap<String, String>,
}

/// The API that a table serves. It cannot be changed later.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum TableKind {
    /// A table for etcd's API and for [`crate::Table`].
    #[default]
    Etcd,
    /// A table for Redis' protocol and for [`crate::RedisTable`].
    Redis,
    /// A Redis table that is divided into regions by hash slot.
    ShardedRedis { regions: u32 },
}

impl TableKind {
    /// Returns a topic's kind, or `None` if it is not a table.
    #[must_use]
    pub fn of(topic: &TopicInfo) -> Option<Self> {
        let name = topic.configs.get(KIND_CONFIG)?.trim();
        let regions = u32::try_from(topic.partitions.len()).ok()?;
        [Self::Etcd, Self::Redis, Self::ShardedRedis { regions }]
            .into_iter()
            .find(|kind| kind.name() == name)
    }

    /// Returns the value of the topic config `raftline.table`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Etcd => "etcd",
            Self::Redis => "redis",
            Self::ShardedRedis { .. } => "redis-sharded",
        }
    }
}

impl NewTable {
    /// Describes a table with the cluster's default settings.
    #[must_use]
    pub fn new(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            ..Self::default()
        }
    }
}

setters!(NewTable { kind: TableKind, replication: u32, quota_bytes: impl Into<Option<u64>>, configs: BTreeMap<String, String> });

impl Admin {
    /// Creates an empty table. [`Admin::delete_topic`] deletes it.
    ///
    /// # Errors
    /// As [`Admin::create_topic`].
    pub async fn create_table(&self, table: &NewTable) -> Result<(), AdminError> {
        let mut topic = NewTopic::new(&table.name)
            .replication(table.replication)
            .configs(table.configs.clone())
            .config(KIND_CONFIG, table.kind.name());
        if let TableKind::ShardedRedis { regions } = table.kind {
            topic = topic.partitions(regions);
        }
        if let Some(bytes) = table.quota_bytes {
            topic = topic.config(QUOTA_CONFIG, bytes.to_string());
        }

        self.create_topic(&topic).await.map(drop)
    }

    /// Lists the topics that are tables of any kind, sorted by name.
    ///
    /// # Errors
    /// No broker answered in time.
    pub async fn list_tables(&self) -> Result<Vec<TopicInfo>, AdminError> {
        let mut topics = self.list_topics().await?;
        topics.retain(|topic| TableKind::of(topic).is_some());
        Ok(topics)
    }
}

const KIND_CONFIG: &str = "raftline.table";
const QUOTA_CONFIG: &str = "raftline.table.quota.bytes";
