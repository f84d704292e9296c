//! Determines the start and end offsets of each partition for `raftline consume`.

use super::ConsumeArgs;
use crate::support::partitions::offset_ranges;
use crate::support::requests::read_all;
use raftline_client::{Admin, ConsumeError, ConsumedRecord, Consumer, StartAt, TopicPartition};
use raftline_collections::CollectOrdered;
use raftline_proto::ids::Offset;
use std::collections::BTreeMap;
use std::io::{self, Write};

/// Returns the position at which to start reading each partition. If the requested offset is out of a partition's
/// range, reading starts at the nearest valid offset, with a note on stderr.
///
/// # Errors
/// No partition has the offset, or a partition has no leader.
pub(super) async fn starts(
    admin: &Admin,
    partitions: &[TopicPartition],
    args: &ConsumeArgs,
) -> anyhow::Result<BTreeMap<TopicPartition, StartAt>> {
    // `--last` counts back from the end that the reader sees, but an offset is valid up to the high watermark.
    let admin = &args.last.map_or_else(
        || admin.clone(),
        |_| admin.clone().with_isolation(args.isolation()),
    );
    let ranges = async {
        anyhow::Ok(
            partitions
                .iter()
                .cloned()
                .zip(offset_ranges(admin, partitions).await?),
        )
    };

    if let Some(count) = args.last {
        let start = |first: Offset, end: Offset| {
            StartAt::Offset(first.max(Offset(end.get().saturating_sub(count))))
        };
        return Ok(ranges
            .await?
            .map(|(partition, (first, end))| (partition, start(first, end)))
            .collect_map());
    }

    let StartAt::Offset(asked) = args.from else {
        return Ok(partitions
            .iter()
            .map(|partition| (partition.clone(), args.from))
            .collect_map());
    };

    let (inside, outside): (Vec<_>, Vec<_>) = ranges
        .await?
        .partition(|(_, (first, end))| (*first..=*end).contains(&asked));
    if inside.is_empty()
        && let Some((partition, (start, high_watermark))) =
            outside.iter().max_by_key(|(_, (_, end))| *end)
    {
        let topic = partition.topic.to_string();
        let partition = partition.partition;
        let start = *start;
        let high_watermark = *high_watermark;

        return Err(ConsumeError::OffsetOutOfRange {
            topic,
            partition,
            asked,
            start,
            high_watermark,
        }
        .into());
    }

    for (partition, (first, end)) in &outside {
        let (how, start) = if asked > *end {
            ("ends before", "end")
        } else {
            ("begins after", "beginning")
        };

        // Print the records even if stderr is closed.
        let _ = writeln!(
            io::stderr(),
            "{partition} {how} offset {asked}: it has offsets {first} up to {end} (exclusive). Reading \
             starts at its {start}"
        );
    }

    let nearest = |(partition, (first, end))| (partition, StartAt::Offset(asked.clamp(first, end)));
    Ok(inside.into_iter().chain(outside).map(nearest).collect_map())
}

/// The offsets at which `raftline consume` stops, for the partitions that have not reached them yet.
#[derive(Debug)]
pub(super) struct EndOffsets {
    /// For each unfinished partition, the offset after the last record to read.
    pub(super) missing: BTreeMap<TopicPartition, Offset>,
}

impl EndOffsets {
    /// Looks up the end offsets. Returns `None` if the command reads indefinitely.
    pub(super) async fn find(
        admin: &Admin,
        args: &ConsumeArgs,
        starts: &BTreeMap<TopicPartition, StartAt>,
    ) -> anyhow::Result<Option<Self>> {
        if !args.until_end && args.until.is_none() {
            return Ok(None);
        }

        let admin = admin.clone().with_isolation(args.isolation());
        let partitions: Vec<TopicPartition> = starts.keys().cloned().collect();
        let mut ends = admin.list_offsets(&partitions, StartAt::End).await?;
        if let Some(until) = args.until {
            ends = ends
                .into_iter()
                .zip(admin.list_offsets(&partitions, until).await?)
                .map(|(end, until)| end.min(until))
                .collect();
        }

        let firsts = starts
            .iter()
            .map(|(it, from)| admin.offset(&it.topic, it.partition, *from));
        let firsts = read_all(firsts).await?;

        let mut missing = BTreeMap::new();
        for ((partition, first), end) in starts.keys().zip(firsts).zip(ends) {
            if first < end {
                missing.insert(partition.clone(), end);
            }
        }

        if missing.is_empty() && matches!(args.from, StartAt::Timestamp(_)) && args.until.is_none()
        {
            // A closed stderr does not change the result.
            let _ = writeln!(
                io::stderr(),
                "{}: there is no record at or after that time (--from)",
                args.topics
            );
        }

        Ok(Some(Self { missing }))
    }

    /// Notes a consumed record. Returns true if it lies before its partition's end offset, and so should be printed.
    pub(super) fn note(&mut self, record: &ConsumedRecord) -> bool {
        let partition = TopicPartition::new(record.topic.clone(), record.partition);
        let Some(end) = self.missing.get(&partition).copied() else {
            return false;
        };
        if record.offset.next() >= end {
            self.missing.remove(&partition);
        }
        record.offset < end
    }

    /// Returns true if the consumer's position has reached the end offset in every partition. This can happen without a
    /// final record, if the last offsets hold transaction markers, or compacted or aborted records.
    pub(super) fn is_passed_by(&self, consumer: &Consumer) -> bool {
        self.missing
            .iter()
            .all(|(of, end)| consumer.position(&of.topic, of.partition) >= Some(*end))
    }

    pub(super) fn reached(&self) -> bool {
        self.missing.is_empty()
    }
}
