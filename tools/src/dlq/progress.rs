//! The offsets up to which dead-letter topics were redriven. They are stored in a compacted topic, because the offsets
//! of a consumer group would expire, and the letters would then be redriven again.

use super::reader::RangeReader;
use crate::failure::{Code, OrCode as _, failure, require};
use crate::global_options::GlobalOptions;
use crate::partition::offset_ranges;
use anyhow::Context as _;
use raftline_client::{
    Client, ErrorCode, Isolation, NewTopic, Offset, PartitionIndex, Record, TopicPartition,
};
use raftline_shard::controller::group_configs::DEAD_LETTER_PREFIX;
use std::collections::HashMap;

/// For each partition, by its topic's id and its number, the first offset that no redrive has handled.
#[derive(Default)]
pub(super) struct RedriveProgress(HashMap<String, Offset>);

/// A partition of a dead-letter topic. Invariant: `start <= next <= end`.
pub(super) struct LetterPartition {
    pub partition: TopicPartition,
    pub start: Offset,
    /// The first offset that no redrive has handled.
    pub next: Offset,
    pub end: Offset,
    key: String,
}

impl RedriveProgress {
    pub async fn create_topic(client: &Client) -> anyhow::Result<()> {
        let admin = client.admin();
        let topic = NewTopic::new(TOPIC)
            .partitions(1)
            .config("cleanup.policy", "compact");

        if admin.describe_topic(TOPIC).await.is_ok() {
            return Ok(());
        }

        match admin.create_topic(&topic).await {
            Err(error) if error.code() != Some(ErrorCode::TopicExists) => Err(failure!(
                Code::of(&error),
                "no records were redriven, because the setup of topic {TOPIC} failed. That topic stores the \
                 progress of `dlq redrive`. It is safe to run the command again.\nCause: {error}"
            )),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Reads the progress, which is empty before the first redrive.
    pub async fn read(common: &GlobalOptions, client: &Client) -> anyhow::Result<Self> {
        match client.admin().describe_topic(TOPIC).await {
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
                Ok(Self::default())
            }
            Ok(_) | Err(_) => Self::read_existing(common, client).await,
        }
    }

    /// Reads up to the high watermark, and so waits for the transactions of earlier redrives to end. Fails if the topic
    /// seems absent, because a broker with outdated metadata must not cause a second redrive.
    pub async fn read_existing(common: &GlobalOptions, client: &Client) -> anyhow::Result<Self> {
        let admin = client.admin();
        let partition = TopicPartition::new(TOPIC, PartitionIndex(0));
        let unreadable =
            || format!("cannot read topic {TOPIC}, which stores the progress of `dlq redrive`");
        let (start, end) = offset_ranges(&admin, std::slice::from_ref(&partition))
            .await
            .with_context(unreadable)?[0];
        let mut reader = RangeReader::new(
            common,
            client,
            &partition,
            start..end,
            Isolation::ReadCommitted,
        );

        let mut progress = Self::default();
        while let Some(record) = reader.next().await.with_context(unreadable)? {
            let key = String::from_utf8_lossy(&record.key.unwrap_or_default()).into_owned();
            let Some(value) = record.value else {
                progress.0.remove(&key);
                continue;
            };

            let next = std::str::from_utf8(&value)
                .ok()
                .and_then(|text| text.parse().ok());
            let malformed = || {
                format!(
                    "{}. Its record at offset {} was not written by `dlq redrive`. To continue, delete that \
                     topic. `dlq redrive` then forgets its progress, and may resend records",
                    unreadable(),
                    record.offset
                )
            };

            progress.0.insert(
                key,
                Offset(next.with_context(malformed).or_code(Code::CorruptData)?),
            );
        }

        Ok(progress)
    }

    /// Looks up the current offsets of a dead-letter topic.
    pub async fn partitions(
        &self,
        client: &Client,
        topic: &str,
    ) -> anyhow::Result<Vec<LetterPartition>> {
        check_name(topic)?;
        let admin = client.admin();
        let described = admin.describe_topic(topic).await?.topic.unwrap_or_default();
        let indexes = described
            .partitions
            .iter()
            .map(|found| PartitionIndex(found.partition));
        let partitions: Vec<_> = indexes
            .map(|index| TopicPartition::new(topic, index))
            .collect();
        let ranges = offset_ranges(&admin, &partitions).await?;
        let partitions = partitions
            .into_iter()
            .zip(ranges)
            .map(|(partition, (start, end))| {
                let key = format!("{}/{}", described.id, partition.partition);
                let next = self
                    .0
                    .get(&key)
                    .map_or(start, |next| *next.max(&start).min(&end));

                LetterPartition {
                    partition,
                    start,
                    next,
                    end,
                    key,
                }
            });

        Ok(partitions.collect())
    }
}

impl LetterPartition {
    /// Returns the record that marks the letters below `next` as handled.
    pub fn progress_record(&self, next: Offset) -> Record {
        Record::to(TOPIC)
            .partition(PartitionIndex(0))
            .key(self.key.clone())
            .value(next.to_string())
    }
}

pub(super) fn check_name(topic: &str) -> anyhow::Result<()> {
    require!(
        topic.starts_with(DEAD_LETTER_PREFIX),
        Code::InvalidArgument,
        "`{topic}` is not a dead-letter topic, because its name does not start with `{DEAD_LETTER_PREFIX}`: see \
         `raftline dlq list`"
    );
    Ok(())
}

const TOPIC: &str = "raftline-redrives";
