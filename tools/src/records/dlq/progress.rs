//! Creates and reads the topic that stores the progress of redrives.

use super::conversions::redrive_partition;
use super::reader::RangeReader;
use crate::support::failure::{Code, failure, require};
use crate::support::global_options::GlobalOptions;
use crate::support::partitions::offset_ranges;
use anyhow::Context as _;
use raftline_client::{Client, ErrorCode, Isolation, NewTopic, PartitionIndex, TopicPartition};
use raftline_redrive::progress::{LetterPartition, RedriveProgress, TOPIC};
use raftline_shard::controller::group_configs::DEAD_LETTER_PREFIX;

pub(super) async fn create_topic(client: &Client) -> anyhow::Result<()> {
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
pub(super) async fn read(
    common: &GlobalOptions,
    client: &Client,
) -> anyhow::Result<RedriveProgress> {
    match client.admin().describe_topic(TOPIC).await {
        Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
            Ok(RedriveProgress::default())
        }
        Ok(_) | Err(_) => read_existing(common, client).await,
    }
}

/// Reads up to the high watermark, and so waits for the transactions of earlier redrives to end. Fails if the topic
/// seems absent, because a broker with outdated metadata must not cause a second redrive.
pub(super) async fn read_existing(
    common: &GlobalOptions,
    client: &Client,
) -> anyhow::Result<RedriveProgress> {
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
        &redrive_partition(partition),
        start..end,
        Isolation::ReadCommitted,
    );

    let mut progress = RedriveProgress::default();
    while let Some(record) = reader.next().await.with_context(unreadable)? {
        require!(
            progress.apply(&record).is_ok(),
            Code::CorruptData,
            "{}. Its record at offset {} was not written by `dlq redrive`. To continue, delete that \
             topic. `dlq redrive` then forgets its progress, and may resend records",
            unreadable(),
            record.offset
        );
    }

    Ok(progress)
}

/// Looks up the current offsets of a dead-letter topic.
pub(super) async fn partitions(
    progress: &RedriveProgress,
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
            progress.partition(&described.id, redrive_partition(partition), start..end)
        });

    Ok(partitions.collect())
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
