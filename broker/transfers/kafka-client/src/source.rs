//! The operations on a whole source cluster.

mod pool;
mod routes;
mod share_starts;

use crate::connection::{Connection, Settings};
use crate::credentials::Credentials;
use crate::error::ClientError;
use crate::limits::CALL_BYTES_MAX;
use crate::messages::access::{DescribeAcls, DescribeClientQuotas, DescribeUserScramCredentials};
use crate::messages::configs::{DescribeConfigs, Resource, SetTopicConfig};
use crate::messages::groups::{ListGroups, OffsetFetch};
use crate::messages::partitions::{
    DescribeLogDirs, ListLocalStarts, ListOffsets, OffsetForLeaderEpoch, SearchByTime,
};
use crate::messages::{outcomes, single};
use crate::registry::{Pacer, RegistryClient};
use crate::types::{
    AclBinding, CommittedOffset, ConfigEntry, EpochEnd, EpochQuery, GroupListing, Metadata,
    OffsetKind, Outcomes, Quota, Stability, TimedOffset, TopicPartition,
};
use crate::wire::{Budget, Result};
use pool::Pool;
use raftline_collections::Order;
use raftline_proto::access::Operation;
use raftline_proto::ids::Offset;
use raftline_proto::time::Timestamp;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A cluster that a link reads. Calls may run concurrently, and may be cancelled.
///
/// A call that returns [`Outcomes`] reports the failure of one leader or coordinator only for its partitions or groups.
pub struct Source {
    pool: Pool,
    registry_pacer: Arc<Pacer>,
}

impl Source {
    /// Creates a source without connecting to it. Every new connection checks `cluster_id`, if that is set.
    #[must_use]
    pub fn new(
        bootstrap: Vec<String>,
        credentials: Credentials,
        cluster_id: Option<String>,
    ) -> Self {
        Self {
            pool: Pool::new(
                bootstrap,
                Settings {
                    credentials,
                    cluster_id,
                },
            ),
            registry_pacer: Arc::default(),
        }
    }

    #[must_use]
    pub fn credentials(&self) -> &Credentials {
        &self.pool.settings.credentials
    }

    /// Creates a client of the source's schema registry. All such clients slow down together if it is busy.
    pub fn registry(&self, url: &str) -> Result<RegistryClient> {
        let mut client = RegistryClient::new(url, self.credentials())?;
        client.pacer = Arc::clone(&self.registry_pacer);
        Ok(client)
    }

    /// Opens a connection that only the caller uses.
    pub async fn connect(&self, broker: i32) -> Result<Connection> {
        Connection::open(&self.address(broker).await?, &self.pool.settings).await
    }

    /// Describes the brokers and the named topics, or all topics with `None`. It never creates a topic.
    pub async fn metadata(&self, topics: Option<&[String]>) -> Result<Metadata> {
        self.pool.metadata(topics).await
    }

    /// Recognises Raftline by its own configs. Needs the permission to describe a topic's configs, or the cluster's.
    pub async fn is_raftline(&self) -> Result<bool> {
        let metadata = self.metadata(None).await?;
        let readable = metadata.topics.iter().find(|topic| {
            topic.error.is_none() && topic.allows(Operation::DescribeConfigs) != Some(false)
        });

        if let Some(topic) = readable {
            let mut configs = self
                .topic_configs(std::slice::from_ref(&topic.name))
                .await?;
            if let Some((_, Ok(entries))) = configs.pop_first() {
                return Ok(entries
                    .iter()
                    .any(|entry| entry.name == "raftline.durability"));
            }
        }

        let broker = single(metadata.brokers.into_keys().collect())?;
        let entries = self.broker_configs(broker).await?;
        Ok(entries.iter().any(|entry| entry.name == "leader.priority"))
    }

    /// Looks up one offset of each partition at its leader.
    pub async fn list_offsets(
        &self,
        partitions: &[TopicPartition],
        kind: OffsetKind,
    ) -> Result<Outcomes<TopicPartition, Offset>> {
        routes::ask_owners(&self.pool, &ListOffsets(kind), partitions, |partition| {
            partition
        })
        .await
    }

    /// Looks up the offsets below which only tiered storage has the records. Kafka before 3.5 does not support this.
    pub async fn local_starts(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<Outcomes<TopicPartition, Offset>> {
        routes::ask_owners(&self.pool, &ListLocalStarts, partitions, |partition| {
            partition
        })
        .await
    }

    /// Looks up each partition's first record at or after a time. `None` means that it has no such record.
    pub async fn search_by_time(
        &self,
        queries: &[(TopicPartition, Timestamp)],
    ) -> Result<Outcomes<TopicPartition, Option<TimedOffset>>> {
        routes::ask_owners(&self.pool, &SearchByTime, queries, |query| &query.0).await
    }

    /// Looks up the ends of leader epochs, one per partition. `None` means that the leader does not know the epoch.
    pub async fn epoch_ends(
        &self,
        queries: &[EpochQuery],
    ) -> Result<Outcomes<TopicPartition, Option<EpochEnd>>> {
        routes::ask_owners(&self.pool, &OffsetForLeaderEpoch, queries, |query| {
            &query.partition
        })
        .await
    }

    /// Returns the effective configs of topics, including the defaults.
    pub async fn topic_configs(
        &self,
        topics: &[String],
    ) -> Result<Outcomes<String, Vec<ConfigEntry>>> {
        let answers = self
            .pool
            .ask_any(&DescribeConfigs(Resource::Topic), topics)
            .await?;
        Ok(outcomes(topics, answers))
    }

    /// Returns the effective configs of groups, which Kafka has since 4.0.
    pub async fn group_configs(
        &self,
        groups: &[String],
    ) -> Result<Outcomes<String, Vec<ConfigEntry>>> {
        let answers = self
            .pool
            .ask_any(&DescribeConfigs(Resource::Group), groups)
            .await?;
        Ok(outcomes(groups, answers))
    }

    pub async fn broker_configs(&self, broker: i32) -> Result<Vec<ConfigEntry>> {
        let address = self.address(broker).await?;
        let budget = Budget::new(CALL_BYTES_MAX);
        let answers = self
            .pool
            .ask(
                &address,
                &DescribeConfigs(Resource::Broker),
                &[broker.to_string()],
                &budget,
            )
            .await?;
        single(answers)?.1
    }

    /// Lists the groups by name. Fails if any live broker fails, because the list would be incomplete.
    pub async fn list_groups(&self) -> Result<Vec<GroupListing>> {
        let mut groups = routes::ask_all(&self.pool, &ListGroups).await?;

        // Two brokers may list a group whose coordinator is moving. The listing with members wins.
        groups.order_by(|left, right| {
            left.name
                .cmp(&right.name)
                .then(right.has_members().cmp(&left.has_members()))
        });
        groups.dedup_by(|left, right| left.name == right.name);
        Ok(groups)
    }

    /// Returns each group's offsets in all topics that the link's user may describe.
    pub async fn committed_offsets(
        &self,
        groups: &[String],
        stability: Stability,
    ) -> Result<Outcomes<String, Vec<CommittedOffset>>> {
        routes::ask_owners(&self.pool, &OffsetFetch(stability), groups, |group| group).await
    }

    /// Lists all ACLs. A source without an authorizer returns `SECURITY_DISABLED`.
    pub async fn acls(&self) -> Result<Vec<AclBinding>> {
        self.pool.ask_any(&DescribeAcls, &[()]).await
    }

    pub async fn quotas(&self) -> Result<Vec<Quota>> {
        self.pool.ask_any(&DescribeClientQuotas, &[()]).await
    }

    pub async fn scram_users(&self) -> Result<Vec<String>> {
        self.pool
            .ask_any(&DescribeUserScramCredentials, &[()])
            .await
    }

    /// Returns the bytes on disk of each partition's largest replica, without tiered storage.
    pub async fn partition_sizes(&self) -> Result<BTreeMap<TopicPartition, u64>> {
        let mut sizes = BTreeMap::new();
        for (partition, bytes) in routes::ask_all(&self.pool, &DescribeLogDirs).await? {
            let largest = sizes.entry(partition).or_insert(0);
            *largest = bytes.max(*largest);
        }

        Ok(sizes)
    }

    /// Sets a topic config, or resets it with `None`. This is the client's only write.
    pub async fn set_topic_config(
        &self,
        topic: &str,
        key: &str,
        value: Option<&str>,
    ) -> Result<()> {
        single(
            self.pool
                .ask_any(&SetTopicConfig { key, value }, &[topic.to_owned()])
                .await?,
        )
    }

    async fn address(&self, broker: i32) -> Result<String> {
        let brokers = self.metadata(Some(&[])).await?.brokers;
        brokers
            .get(&broker)
            .cloned()
            .ok_or_else(|| ClientError::Unreachable {
                address: format!("broker {broker}"),
                cause: "the source does not list it as live".to_owned(),
            })
    }
}
