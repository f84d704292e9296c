//! Sends the requests of a redrive through the Rust client.

use super::conversions::{client_partition, client_record};
use super::reader::RangeReader;
use crate::support::global_options::GlobalOptions;
use crate::support::output::note;
use crate::support::partitions::offset_ranges;
use raftline_client::access::{Operation, Resource};
use raftline_client::{AdminError, Client, ErrorCode, Isolation, Offset, TransactionalProducer};
use raftline_redrive::{AclListing, Cluster, ConsumedRecord, Obstacle, Record, TopicPartition};
use raftline_shard::controller::group_configs::DEAD_LETTER_TOPIC;
use std::net::IpAddr;
use std::ops::Range;

pub(super) struct ClientCluster<'a> {
    pub common: &'a GlobalOptions,
    pub client: &'a Client,
    /// `None` in a dry run.
    pub producer: Option<TransactionalProducer>,
    pub skips_missing: bool,
}

impl Cluster for ClientCluster<'_> {
    type Error = anyhow::Error;
    type Reader = RangeReader;

    async fn offsets(&self, partition: &TopicPartition) -> anyhow::Result<Option<Range<Offset>>> {
        let admin = self.client.admin();
        let exists = match admin.describe_topic(&partition.topic).await {
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => false,
            described => described?
                .topic
                .is_some_and(|it| it.partitions.len() > partition.partition.0 as usize),
        };

        let partitions = Vec::from_iter(exists.then(|| client_partition(partition)));
        let mut ranges = offset_ranges(&admin, &partitions).await?;
        Ok(ranges.pop().map(|(start, end)| start..end))
    }

    async fn topic_id(&self, topic: &str) -> anyhow::Result<Option<String>> {
        match self.client.admin().describe_topic(topic).await {
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => Ok(None),
            described => Ok(described?.topic.map(|it| it.id)),
        }
    }

    fn reader(&self, partition: &TopicPartition, offsets: Range<Offset>) -> RangeReader {
        RangeReader::new(
            self.common,
            self.client,
            partition,
            offsets,
            Isolation::ReadUncommitted,
        )
    }

    async fn next(&self, reader: &mut RangeReader) -> anyhow::Result<Option<ConsumedRecord>> {
        reader.next().await
    }

    async fn acls(&self) -> anyhow::Result<AclListing> {
        Ok(match unless_denied(self.client.admin().acls().await)? {
            Some(listing) if listing.enforced => AclListing::Enforced(listing.acls),
            Some(_) => AclListing::NotEnforced,
            None => AclListing::Denied,
        })
    }

    async fn allows(
        &self,
        (principal, host): (&str, Option<IpAddr>),
        operation: Operation,
        topic: &str,
    ) -> anyhow::Result<bool> {
        let admin = self.client.admin();
        Ok(admin
            .test_acl(principal, host, operation, Resource::topic(topic))
            .await?
            .allowed)
    }

    async fn dead_letter_topic(&self, group: &str) -> anyhow::Result<Option<String>> {
        let configs =
            unless_denied(self.client.admin().group_configs(group).await)?.unwrap_or_default();
        Ok(configs
            .into_iter()
            .find(|it| it.name == DEAD_LETTER_TOPIC.name)
            .map(|it| it.value))
    }

    async fn reads(&self, group: &str, topic: &str) -> anyhow::Result<Option<bool>> {
        match self.client.admin().describe_share_group(group).await {
            Err(error) if error.code() == Some(ErrorCode::GroupNotFound) => Ok(None),
            described => {
                let partitions = unless_denied(described)?.unwrap_or_default().partitions;
                Ok(Some(
                    partitions.iter().any(|it| *it.partition.topic == *topic),
                ))
            }
        }
    }

    async fn commit(&mut self, records: Vec<Record>) -> anyhow::Result<()> {
        if let Some(producer) = &mut self.producer {
            let transaction = producer.begin().await?;
            for record in records {
                drop(transaction.send(client_record(record)).await?);
            }
            transaction.commit().await?;
        }

        Ok(())
    }

    fn skips(&self, partition: &TopicPartition, offset: Offset, obstacle: &Obstacle) -> bool {
        let is_skipped = self.skips_missing || matches!(obstacle, Obstacle::Stale(_));
        if is_skipped {
            note(&format!(
                "warning: skipped the dead-letter record at offset {offset} of {partition}, because {}",
                explain(obstacle)
            ));
        }

        is_skipped
    }
}

/// Words an obstacle as a clause that follows "because".
pub(super) fn explain(obstacle: &Obstacle) -> String {
    match obstacle {
        Obstacle::Missing(why) | Obstacle::Stale(why) => why.clone(),
        Obstacle::Unverified { topic, why } => format!(
            "its origin in topic {topic} is not verified: {why}. If `raftline dlq list` shows that it is \
             genuine, add --to {topic}"
        ),
    }
}

fn unless_denied<T>(result: Result<T, AdminError>) -> Result<Option<T>, AdminError> {
    match result {
        Err(error) if error.code() == Some(ErrorCode::NotAuthorized) => Ok(None),
        result => result.map(Some),
    }
}
