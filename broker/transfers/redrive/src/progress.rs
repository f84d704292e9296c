//! The dead letters that were redriven. They are stored in a compacted topic, because the offsets of a consumer group
//! would expire, and the letters would then be redriven again.
//!
//! | key | value |
//! | --- | --- |
//! | `TOPIC_ID/PARTITION` | The offset below which all letters are handled |
//! | `TOPIC_ID/PARTITION/OFFSET` | The timestamp of a later letter that was chosen and redriven |
//!
//! The timestamp keeps a mark from hiding another letter that gets the same offset after a restore or a recovery.
//! Every value must be an unsigned number, because earlier releases reject a topic that holds anything else.

use crate::records::{ConsumedRecord, Record, TopicPartition};
use raftline_collections::CollectOrdered;
use raftline_proto::ids::{Offset, PartitionIndex};
use std::collections::BTreeMap;
use std::ops::Range;

/// The contents of [`TOPIC`].
#[derive(Default)]
pub struct RedriveProgress(BTreeMap<String, u64>);

/// The offset of a record in [`TOPIC`] that no redrive wrote.
#[derive(Debug)]
pub struct ForeignRecord(pub Offset);

/// A partition of a dead-letter topic. Invariant: `start <= next <= end`.
pub struct LetterPartition {
    pub partition: TopicPartition,
    pub start: Offset,
    /// The offset below which all letters are handled.
    pub next: Offset,
    pub end: Offset,
    key: String,
    /// The timestamps of the letters that were redriven out of order.
    marks: BTreeMap<Offset, u64>,
}

impl RedriveProgress {
    /// Applies the next committed record of [`TOPIC`].
    ///
    /// # Errors
    /// The record's value is not a number.
    pub fn apply(&mut self, record: &ConsumedRecord) -> Result<(), ForeignRecord> {
        let key = String::from_utf8_lossy(record.key.as_deref().unwrap_or_default()).into_owned();
        let Some(value) = &record.value else {
            self.0.remove(&key);
            return Ok(());
        };

        let number = std::str::from_utf8(value)
            .ok()
            .and_then(|text| text.parse().ok());
        self.0
            .insert(key, number.ok_or(ForeignRecord(record.offset))?);
        Ok(())
    }

    /// Returns the progress in a partition that holds these offsets.
    #[must_use]
    pub fn partition(
        &self,
        topic_id: &str,
        partition: TopicPartition,
        Range { start, end }: Range<Offset>,
    ) -> LetterPartition {
        let key = format!("{topic_id}/{}", partition.partition);
        let next = self
            .0
            .get(&key)
            .map_or(start, |next| Offset(*next).max(start).min(end));

        let prefix = format!("{key}/");
        let marks = self
            .0
            .range(prefix.clone()..)
            .map_while(|(key, time)| Some((key.strip_prefix(prefix.as_str())?, *time)))
            .filter_map(|(offset, time)| Some((Offset(offset.parse().ok()?), time)))
            .collect_map();

        LetterPartition {
            partition,
            start,
            next,
            end,
            key,
            marks,
        }
    }
}

impl LetterPartition {
    /// Returns whether a redrive has resent or skipped a letter of this partition.
    #[must_use]
    pub fn is_handled(&self, letter: &ConsumedRecord) -> bool {
        letter.offset < self.next
            || self.marks.get(&letter.offset) == Some(&letter.timestamp.get().cast_unsigned())
    }

    /// Counts the offsets that no redrive has handled.
    #[must_use]
    pub fn waiting(&self) -> u64 {
        self.end.since(self.next) - self.marked().len() as u64
    }

    /// Lists the offsets from `next` on that were redriven out of order.
    pub(crate) fn marked(&self) -> Vec<Offset> {
        self.marks
            .range(self.next..self.end)
            .map(|(offset, _)| *offset)
            .collect()
    }

    /// Returns the record that marks one letter as handled.
    pub(crate) fn mark(&self, letter: &ConsumedRecord) -> Record {
        self.tombstone(letter.offset)
            .value(letter.timestamp.get().cast_unsigned().to_string())
    }

    /// Returns the record that marks all letters below `next` as handled.
    pub(crate) fn advance(&mut self, next: Offset) -> Record {
        self.next = next;
        record(self.key.clone()).value(next.to_string())
    }

    /// Returns the records that delete some of the marks below `next`, so that the topic stays small.
    pub(crate) fn prune(&mut self) -> Vec<Record> {
        let mut tombstones = Vec::new();
        while tombstones.len() < TOMBSTONES_MAX
            && let Some((&offset, _)) = self.marks.first_key_value()
            && offset < self.next
        {
            self.marks.remove(&offset);
            tombstones.push(self.tombstone(offset));
        }

        tombstones
    }

    fn tombstone(&self, offset: Offset) -> Record {
        record(format!("{}/{offset}", self.key))
    }
}

fn record(key: String) -> Record {
    Record {
        topic: TOPIC.into(),
        partition: PartitionIndex(0),
        key: Some(key.into()),
        value: None,
        headers: Vec::new(),
    }
}

/// The compacted topic, of one partition, that stores the progress.
pub const TOPIC: &str = "raftline-redrives";

const TOMBSTONES_MAX: usize = 1000;
