//! Where reading begins and ends in each partition.

use super::ConsumeArgs;
use crate::partition::offset_ranges;
use raftline_client::{Admin, ConsumeError, ConsumedRecord, Consumer, StartAt, TopicPartition};
use raftline_proto::ids::Offset;
use std::collections::BTreeMap;
use std::io::{self, Write};

/// Where to begin in each partition. Partitions are of different length: one that does not have the offset that was asked
/// for is read from the nearest that it has, and named on stderr.
///
/// # Errors
/// None of the partitions has the offset, or one has no leader.
pub(super) async fn starts(
    admin: &Admin,
    partitions: &[TopicPartition],
    args: &ConsumeArgs,
) -> anyhow::Result<BTreeMap<TopicPartition, StartAt>> {
    let ranges =
        async { anyhow::Ok(partitions.iter().cloned().zip(offset_ranges(admin, partitions).await?)) };
    if let Some(count) = args.last {
        let start =
            |first: Offset, end: Offset| StartAt::Offset(first.max(Offset(end.get().saturating_sub(count))));
        return Ok(ranges.await?.map(|(partition, (first, end))| (partition, start(first, end))).collect());
    }
    let StartAt::Offset(asked) = args.from else {
        return Ok(partitions.iter().map(|partition| (partition.clone(), args.from)).collect());
    };
    let (inside, outside): (Vec<_>, Vec<_>) =
        ranges.await?.partition(|(_, (first, end))| (*first..=*end).contains(&asked));
    if inside.is_empty()
        && let Some((partition, (start, high_watermark))) = outside.iter().max_by_key(|(_, (_, end))| *end)
    {
        let (topic, partition) = (partition.topic.to_string(), partition.partition);
        let (start, high_watermark) = (*start, *high_watermark);
        return Err(ConsumeError::OffsetOutOfRange { topic, partition, asked, start, high_watermark }.into());
    }
    for (partition, (first, end)) in &outside {
        let how = if asked > *end { "ends before" } else { "begins after" };
        // If stderr is gone, the records are still worth printing.
        let _ = writeln!(
            io::stderr(),
            "{partition} {how} offset {asked}: it has {first} up to {end} (exclusive)"
        );
    }
    let nearest = |(partition, (first, end))| (partition, StartAt::Offset(asked.clamp(first, end)));
    Ok(inside.into_iter().chain(outside).map(nearest).collect())
}

/// What is still to be read until the end as it was.
#[derive(Debug)]
pub(super) struct End {
    /// The offset after the last record to read.
    pub(super) missing: BTreeMap<TopicPartition, Offset>,
}

impl End {
    /// `None` where reading has no end.
    pub(super) async fn find(
        admin: &Admin,
        args: &ConsumeArgs,
        starts: &BTreeMap<TopicPartition, StartAt>,
    ) -> anyhow::Result<Option<Self>> {
        if !args.until_end && args.until.is_none() {
            return Ok(None);
        }
        let partitions: Vec<TopicPartition> = starts.keys().cloned().collect();
        let mut ends = admin.list_offsets(&partitions, StartAt::End).await?;
        if let Some(until) = args.until {
            ends = ends
                .into_iter()
                .zip(admin.list_offsets(&partitions, until).await?)
                .map(|(end, until)| end.min(until))
                .collect();
        }
        let mut missing = BTreeMap::new();
        for ((partition, from), end) in starts.iter().zip(ends) {
            if admin.offset(&partition.topic, partition.partition, *from).await? < end {
                missing.insert(partition.clone(), end);
            }
        }
        if missing.is_empty() && matches!(args.from, StartAt::Timestamp(_)) && args.until.is_none() {
            // If stderr is gone, the outcome is the same.
            let _ = writeln!(io::stderr(), "{}: no record at or after that time", args.topics);
        }
        Ok(Some(Self { missing }))
    }

    /// Whether the record lies before the end.
    pub(super) fn note(&mut self, record: &ConsumedRecord) -> bool {
        let partition = TopicPartition::new(record.topic.clone(), record.partition);
        let Some(end) = self.missing.get(&partition).copied() else { return false };
        if record.offset.next() >= end {
            self.missing.remove(&partition);
        }
        record.offset < end
    }

    /// A consumer passes batches without records, too.
    pub(super) fn is_passed_by(&self, consumer: &Consumer) -> bool {
        self.missing.iter().all(|(of, end)| consumer.position(&of.topic, of.partition) >= Some(*end))
    }

    pub(super) fn reached(&self) -> bool {
        self.missing.is_empty()
    }
}
