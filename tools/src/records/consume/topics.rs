//! Selects the partitions that `raftline consume` reads, and updates the selection when topics or partitions are added
//! or deleted.

use crate::support::failure::{Code, fail, require};
use crate::topics::topic::names::TopicPatterns;
use clap::Args;
use futures_util::FutureExt;
use raftline_client::descriptions::ClusterMetadata;
use raftline_client::{Admin, Consumer, StartAt, TopicPartition};
use raftline_collections::CollectOrdered;
use raftline_proto::ids::PartitionIndex;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

#[derive(Clone, Debug, Args)]
pub(super) struct TopicsArgs {
    /// Topics to read. Use `-f '%t %s\n'` to show each record's topic.
    #[arg(required = true, value_name = "TOPIC")]
    names: Vec<String>,
    /// Treat the topics as regular expressions that match whole names. Skips internal topics (names starting with
    /// `__`). Topics created later are read too.
    #[arg(long, short)]
    pub(super) regex: bool,
    /// Only this partition. May be repeated [default: all].
    #[arg(long, short, value_name = "P", conflicts_with = "regex")]
    partition: Vec<u32>,
}

/// The partitions that match the command's topics or patterns at one moment.
#[derive(Clone)]
pub(super) struct Matched {
    topic_ids: BTreeMap<TopicPartition, String>,
    /// The index in the metadata log that this list reflects. A list with a lower index comes from a lagging broker,
    /// and is ignored.
    applied: u64,
}

impl TopicsArgs {
    /// Returns the matching partitions, and fails if there are none.
    pub(super) async fn find(&self, admin: &Admin) -> anyhow::Result<Matched> {
        let found = self.lookup(admin).await?;
        require!(
            !found.topic_ids.is_empty(),
            Code::UnknownTopic,
            "no topic name fully matches `{self}`. Internal topics, whose names start with `__`, are excluded. \
             See `raftline topic list`"
        );
        Ok(found)
    }

    pub(super) async fn lookup(&self, admin: &Admin) -> anyhow::Result<Matched> {
        let ClusterMetadata {
            topics, applied, ..
        } = self.metadata(admin).await?;
        let mut topic_ids = BTreeMap::new();

        for topic in topics {
            if let Some(error) = topic.error {
                return Err(error.into());
            }

            let name = Arc::<str>::from(topic.name);
            let count = u32::try_from(topic.partitions.len())?;
            if let Some(absent) = self.partition.iter().find(|partition| **partition >= count) {
                fail!(
                    Code::UnknownPartition,
                    "topic `{name}` has no partition {absent}: it has {count}, numbered from 0"
                );
            }

            let wanted = (0..count)
                .filter(|index| self.partition.is_empty() || self.partition.contains(index));
            topic_ids.extend(wanted.map(|index| {
                (
                    TopicPartition::new(name.clone(), PartitionIndex(index)),
                    topic.id.clone(),
                )
            }));
        }

        Ok(Matched { topic_ids, applied })
    }

    /// Spawns a task that watches the metadata. It sends the new list of matching partitions whenever partitions or
    /// topics are added or deleted.
    pub(super) fn watch(&self, admin: &Admin, mut known: Matched) -> mpsc::Receiver<Matched> {
        let this = self.clone();
        let admin = admin.clone();
        let (sender, changes) = mpsc::channel(1);
        tokio::spawn(
            async move {
                while tokio::time::timeout(REFRESH_INTERVAL, sender.closed())
                    .await
                    .is_err()
                {
                    // Ignore errors: the consumer detects cluster problems itself.
                    if let Ok(found) = this.lookup(&admin).await
                        && found.topic_ids != known.topic_ids
                    {
                        known = found.clone();
                        drop(sender.send(found).await);
                    }
                }
            }
            .boxed(),
        );

        changes
    }

    async fn metadata(&self, admin: &Admin) -> anyhow::Result<ClusterMetadata> {
        if !self.regex {
            return Ok(admin.cluster(self.names.clone()).await?);
        }
        let patterns = TopicPatterns::new(&self.names)?;
        let mut metadata = admin.cluster(Vec::new()).await?;
        metadata
            .topics
            .retain(|topic| patterns.matches(&topic.name));
        Ok(metadata)
    }
}

impl Matched {
    pub(super) fn partitions(&self) -> Vec<TopicPartition> {
        self.topic_ids.keys().cloned().collect()
    }

    /// Replaces this list with `now` and returns its topics. Returns `None` if `now` is outdated, or is empty, because a
    /// group member needs a subscription.
    pub(super) fn update_topics(&mut self, now: Self) -> Option<BTreeSet<&str>> {
        if now.applied < self.applied || now.topic_ids.is_empty() {
            return None;
        }
        *self = now;
        Some(
            self.topic_ids
                .keys()
                .map(|partition| &*partition.topic)
                .collect_set(),
        )
    }

    /// Changes the consumer's assignment to the partitions in `now`. New partitions are read from their start. Returns
    /// the topics that were deleted or recreated.
    pub(super) fn follow(&mut self, now: Self, consumer: &mut Consumer) -> BTreeSet<Arc<str>> {
        let mut gone = BTreeSet::new();
        if now.applied < self.applied {
            return gone;
        }

        for TopicPartition { topic, partition } in self.without(&now) {
            consumer.unassign(topic, *partition);
            if gone.insert(topic.clone()) {
                let _ = writeln!(
                    io::stderr(),
                    "topic {topic} was deleted; if it is recreated, it will be read from the start"
                );
            }
        }

        for new in now.without(self) {
            consumer.assign(new.topic.clone(), new.partition, StartAt::Start);
        }
        *self = now;
        gone
    }

    fn without<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a TopicPartition> {
        self.topic_ids
            .iter()
            .filter(|(partition, id)| other.topic_ids.get(partition) != Some(id))
            .map(|(partition, _)| partition)
    }
}

impl std::fmt::Display for TopicsArgs {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(&self.names.join(", "))
    }
}

const REFRESH_INTERVAL: Duration = Duration::from_secs(3);
