//! Sends each tombstone also to the other partitions that hold its key.
//!
//! Compaction works within a partition. A key is in other partitions than the one that its hash selects if another
//! client hashes differently, as librdkafka does, or if the topic has gained partitions. Sending a tombstone to every
//! partition would be simpler, but a consumer could then read it after the key's next value.

use crate::records::dlq::reader::RangeReader;
use crate::support::global_options::GlobalOptions;
use crate::support::partitions::offset_ranges;
use bytes::Bytes;
use raftline_client::{
    Client, Isolation, PartitionIndex, Record, TopicPartition, partition_of_key,
};
use std::collections::{HashMap, HashSet};
use std::time::Duration;

/// How long the input must pause before the topic is searched for the keys so far.
pub(super) const SEARCH_DELAY: Duration = Duration::from_secs(1);

/// The number of keys at which the topic is searched although the input continues.
const KEYS_MAX: usize = 1 << 20;

/// The tombstones that have been sent only to the partition of their key's hash.
pub(super) struct Tombstones<'a> {
    common: &'a GlobalOptions,
    client: &'a Client,
    topic: &'a str,
    /// Each key's tombstone, with its line number.
    pending: HashMap<Bytes, (u64, Record)>,
}

impl<'a> Tombstones<'a> {
    pub(super) fn new(common: &'a GlobalOptions, client: &'a Client, topic: &'a str) -> Self {
        Self {
            common,
            client,
            topic,
            pending: HashMap::new(),
        }
    }

    /// Remembers a record if it is a tombstone for which the user has chosen no partition.
    pub(super) fn note(&mut self, line: u64, record: &Record) {
        if let (Some(key), None, None) = (&record.key, &record.value, record.partition) {
            self.pending.insert(key.clone(), (line, record.clone()));
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.pending.len() >= KEYS_MAX
    }

    /// Reads a compacted topic, and returns a copy of each pending tombstone for every other partition that has a
    /// value of its key. The topic must exist.
    pub(super) async fn take_copies(&mut self) -> anyhow::Result<Vec<(u64, Record)>> {
        let pending = std::mem::take(&mut self.pending);
        let admin = self.client.admin();
        let described = admin.describe_topic(self.topic).await?;
        let count = u32::try_from(described.topic.unwrap_or_default().partitions.len())?;

        // A user who may not see the configs gets none.
        let never_compacts = described
            .configs
            .iter()
            .any(|config| config.name == "cleanup.policy" && !config.value.contains("compact"));
        if count < 2 || never_compacts {
            return Ok(Vec::new());
        }

        let partitions: Vec<TopicPartition> = (0..count)
            .map(|index| TopicPartition::new(self.topic, PartitionIndex(index)))
            .collect();
        let ranges = offset_ranges(&admin, &partitions).await?;

        let mut copies = Vec::new();
        for (TopicPartition { topic, partition }, (start, end)) in
            partitions.into_iter().zip(ranges)
        {
            let mut reader = RangeReader::new(
                self.common,
                self.client,
                &raftline_redrive::TopicPartition::new(topic, partition),
                start..end,
                Isolation::ReadUncommitted,
            );

            // Earlier tombstones do not count, because their transaction may have been aborted.
            let mut found = HashSet::new();
            while let Some(stored) = reader.next().await? {
                if let (Some(key), Some(_)) = (&stored.key, &stored.value)
                    && let Some((key, (line, tombstone))) = pending.get_key_value(key)
                    && partition_of_key(key, count) != partition
                    && found.insert(key)
                {
                    copies.push((*line, tombstone.clone().partition(partition)));
                }
            }
        }

        Ok(copies)
    }
}
