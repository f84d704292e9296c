//! Admin requests that create, list, describe, alter and delete topics.

use super::{Admin, Recipient};
use crate::clock;
use crate::cluster::time_left;
use crate::descriptions::{ConfigEntry, TopicDescription, TopicInfo};
use crate::error::{AdminError, ErrorCode};
use crate::record::TopicPartition;
use crate::wire::Convert;
use raftline_proto::api;
use raftline_proto::ids::Offset;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};

/// A topic to create. A partition or replica count of zero selects the cluster's default.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewTopic {
    /// The topic name: at most 249 letters, digits, `.`, `_` and `-`.
    pub name: String,
    /// The number of partitions.
    pub partitions: u32,
    /// The replication factor.
    pub replication: u32,
    /// Topic configs that override the defaults.
    pub configs: BTreeMap<String, String>,
}

impl NewTopic {
    /// Describes a topic with the cluster's default settings.
    #[must_use]
    pub fn new(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            ..Self::default()
        }
    }

    /// Sets a topic config by its Kafka name, such as `retention.ms` or `cleanup.policy`.
    #[must_use]
    pub fn config(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.configs.insert(name.into(), value.into());
        self
    }
}

setters!(NewTopic { partitions: u32, replication: u32, configs: BTreeMap<String, String> });

impl Admin {
    /// Creates a topic and returns its partition count.
    ///
    /// # Errors
    /// [`ErrorCode::TopicExists`], or an error for an invalid name, count or config. A retry can report that the topic
    /// exists when an earlier attempt created it and the response was lost.
    pub async fn create_topic(&self, topic: &NewTopic) -> Result<u32, AdminError> {
        let request = api::CreateTopicRequest {
            name: topic.name.clone(),
            partitions: topic.partitions,
            replication: topic.replication,
            configs: topic.configs.clone(),
            assignment: Vec::new(),
        };

        let question = format!("create topic `{}`", topic.name);
        let reply = self
            .request(&question, Recipient::Controller, |mut stub| {
                let request = request.clone();
                async move { stub.create_topic(request).await }
            })
            .await?;
        Ok(reply.partitions)
    }

    /// Deletes a topic and all its records.
    ///
    /// # Errors
    /// [`ErrorCode::UnknownTopicOrPartition`] if it does not exist. [`ErrorCode::InvalidRequest`] if the topic is
    /// backed up, and no backup with all its records could be taken.
    pub async fn delete_topic(&self, name: &str) -> Result<(), AdminError> {
        let question = format!("delete topic `{name}`");
        let deadline = clock::monotonic() + self.cluster.config.request_timeout;

        let lookup = self.cluster.fetch_metadata(vec![name.to_owned()]);
        let lookup = tokio::time::timeout(self.cluster.config.request_timeout / 10, lookup).await;
        let existed = matches!(lookup, Ok(Ok(reply)) if reply.topics.iter().any(|topic| topic.error.is_none()));

        let attempts = AtomicUsize::new(0);
        let deletion = self.request(&question, Recipient::Controller, |mut stub| {
            attempts.fetch_add(1, Ordering::Relaxed);
            let mut request = tonic::Request::new(api::DeleteTopicRequest {
                name: name.to_owned(),
                id: String::new(),
            });

            // The broker waits for the topic's last backup, and must name the cause before the timeout.
            request.set_timeout(time_left(deadline).unwrap_or_default());
            async move { stub.delete_topic(request).await }
        });

        match deletion.await {
            // An earlier attempt deleted the topic, and its response was lost.
            Err(error)
                if error.code() == Some(ErrorCode::UnknownTopicOrPartition)
                    && existed
                    && attempts.load(Ordering::Relaxed) > 1 =>
            {
                Ok(())
            }
            result => result.map(drop),
        }
    }

    /// Sets some configs of a topic and resets others to their defaults.
    ///
    /// # Errors
    /// [`ErrorCode::InvalidConfig`] if a config is invalid. The message names the config and its valid range.
    pub async fn alter_topic(
        &self,
        name: &str,
        set: BTreeMap<String, String>,
        reset: Vec<String>,
    ) -> Result<(), AdminError> {
        let request = api::AlterTopicRequest {
            name: name.to_owned(),
            set,
            reset,
        };
        let question = format!("alter topic `{name}`");
        self.request(&question, Recipient::Controller, |mut stub| {
            let request = request.clone();
            async move { stub.alter_topic(request).await }
        })
        .await?;

        Ok(())
    }

    /// Increases a topic's partition count to `total`. This changes the partition to which a key maps.
    ///
    /// # Errors
    /// [`ErrorCode::InvalidPartitions`] if the topic already has that many partitions.
    pub async fn add_partitions(&self, name: &str, total: u32) -> Result<(), AdminError> {
        let question = format!("add partitions to topic `{name}`");
        self.request(&question, Recipient::Controller, |mut stub| {
            let request = api::AddPartitionsRequest {
                name: name.to_owned(),
                total,
                assignment: Vec::new(),
            };
            async move { stub.add_partitions(request).await }
        })
        .await?;

        Ok(())
    }

    /// Returns a topic's partitions and all its configs, with defaults and documentation.
    ///
    /// # Errors
    /// [`ErrorCode::UnknownTopicOrPartition`] if it does not exist.
    pub async fn describe_topic(&self, name: &str) -> Result<TopicDescription, AdminError> {
        let question = format!("describe topic `{name}`");
        self.request(&question, Recipient::Controller, |mut stub| {
            let request = api::DescribeTopicRequest {
                name: name.to_owned(),
            };
            async move { stub.describe_topic(request).await }
        })
        .await
        .map(Convert::convert)
    }

    /// Lists the topics that this client may describe, sorted by name. Internal topics start with `__`.
    ///
    /// # Errors
    /// No broker answered in time.
    pub async fn list_topics(&self) -> Result<Vec<TopicInfo>, AdminError> {
        Ok(self.overview(Vec::new()).await?.topics)
    }

    /// Returns all configs of a topic, including defaults. Without permission to describe configs, returns only
    /// `max.message.bytes`.
    ///
    /// # Errors
    /// As [`Admin::describe_topic`].
    pub async fn describe_configs(&self, topic: &str) -> Result<Vec<ConfigEntry>, AdminError> {
        Ok(self.describe_topic(topic).await?.configs)
    }

    /// Permanently deletes the records below `up_to` on every replica, and returns the new log start offset.
    ///
    /// # Errors
    /// [`ErrorCode::OffsetOutOfRange`] if `up_to` is beyond the end of the log. [`ErrorCode::InvalidRequest`] if the
    /// topic's `cleanup.policy` is only `compact`.
    pub async fn delete_records(
        &self,
        of: &TopicPartition,
        up_to: Offset,
    ) -> Result<Offset, AdminError> {
        let topic = &*of.topic;
        let partition = of.partition;
        let request = &api::DeleteRecordsRequest {
            topic: topic.to_owned(),
            partition: partition.0,
            up_to: up_to.0,
        };

        self.request(
            &format!("delete records of {of}"),
            Recipient::Leader { topic, partition },
            |mut stub| async move { stub.delete_records(request.clone()).await },
        )
        .await
        .map(|reply| Offset(reply.start_offset))
    }
}
