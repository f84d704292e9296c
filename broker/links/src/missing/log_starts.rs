//! Finds the source's records below the start of a copy, unless the copy's own retention would delete them.
//!
//! Such records remain after a restore that left the topic out, or in a reversed topic whose first records were deleted
//! on only one cluster.

use super::RECORDS_MISSING;
use crate::context::LinkContext;
use crate::problems::{Problem, Problems, Severity, WAIT, error, problem, unreadable};
use crate::settings::Job;
use raftline_kafka_client::{
    ClientError, OffsetKind, Outcomes, Source, TimedOffset, TopicPartition,
};
use raftline_proto::ids::{GroupId, NodeId, Offset};
use raftline_proto::record_time::is_far_future;
use raftline_proto::time::Timestamp;
use raftline_services::inquiry::{BrowseFrom, Inquiry};
use raftline_services::limits::ROWS_MAX;
use raftline_shard::image::TopicImage;
use raftline_shard::topic_configs::Settings;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// The start of a copy, below which records may be missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CopyStart {
    offset: Offset,
    /// The copy's `retention.ms`.
    retention_ms: Option<i64>,
}

impl CopyStart {
    /// Returns `None` if the copy lacks no offset below `offset`, or may have deleted those records for any reason
    /// other than their age.
    pub(crate) fn of(topic: &TopicImage, index: u32, offset: Offset) -> Option<Self> {
        let settings = Settings::of(&topic.configs);
        let may_have_deleted = settings.retention_bytes.is_some() || !topic.is_linked();

        // A log that starts exactly where a restore ended it was restored without records.
        let setbacks = topic.partitions.get(index as usize)?.setbacks();
        let was_left_out = setbacks.iter().any(|setback| setback.end == offset);

        if offset == Offset::ZERO || may_have_deleted && !was_left_out {
            return None;
        }

        Some(Self {
            offset,
            retention_ms: settings.retention_ms,
        })
    }

    /// Returns the time of the oldest records that the copy keeps, or `None` if it keeps all.
    fn kept_since(self, now: Timestamp) -> Option<Timestamp> {
        let time_ms = now.get().saturating_sub(self.retention_ms?);
        if time_ms > 0 {
            Some(Timestamp(time_ms))
        } else {
            None
        }
    }

    /// Returns whether the copy should have a record that is not too old. One whose time is centuries ahead ages from
    /// its arrival, so retention may have deleted it.
    fn lacks(self, record: TimedOffset, now: Timestamp) -> bool {
        record.offset < self.offset && !is_far_future(record.timestamp, now)
    }
}

/// Reports with `severity` the partitions that lack records. A partition that cannot be compared is an error.
pub(crate) async fn check(
    job: Job<'_>,
    topics: &[Arc<TopicImage>],
    severity: Severity,
    problems: &mut Problems,
) -> Result<(), Problem> {
    let offsets = local_starts(job.context, topics).await;

    let mut starts = BTreeMap::new();
    for topic in topics {
        for (index, partition) in (0..).zip(&topic.partitions) {
            let Some(offset) = offsets.get(&partition.group) else {
                let name = format!("{}/{index}", topic.name);
                let message = "the partition's leader has not reported";
                problems.add(error("no_status", &name, message, WAIT));
                continue;
            };

            if let Some(start) = CopyStart::of(topic, index, *offset) {
                starts.insert(TopicPartition::new(topic.name.as_str(), index), start);
            }
        }
    }

    let now = Timestamp(job.context.now_ms());
    let found = missing_offsets(job.source, &starts, now)
        .await
        .map_err(|cause| unreadable("the source's first offsets", "", &cause))?;

    for (TopicPartition { topic, index }, outcome) in found {
        let name = format!("{topic}/{index}");
        let finding = match outcome {
            Ok(Range { start, end }) => problem(
                severity,
                RECORDS_MISSING,
                &name,
                format!(
                    "the source has records from offset {start}, but the copy starts at offset {end}"
                ),
                &format!(
                    "Copy the topic again with `raftline topic delete {topic}`, or promote without those records \
                     with --accept-missing"
                ),
            ),
            Err(cause) => unreadable("the source's first offset", &name, &cause),
        };
        problems.add(finding);
    }

    Ok(())
}

/// Returns the offsets that each copy lacks, or the reason why they are unknown. It omits the complete copies.
///
/// `now` must be later than the reading of the starts, so that every record which retention deleted is too old.
pub(crate) async fn missing_offsets(
    source: &Source,
    starts: &BTreeMap<TopicPartition, CopyStart>,
    now: Timestamp,
) -> Result<Outcomes<TopicPartition, Range<Offset>>, ClientError> {
    let partitions: Vec<_> = starts.keys().cloned().collect();
    let earliest = source
        .list_offsets(&partitions, OffsetKind::Earliest)
        .await?;

    let mut missing = Outcomes::new();
    let mut searches = Vec::new();
    for (partition, outcome) in earliest {
        let start = starts[&partition];
        if outcome.as_ref().is_ok_and(|first| *first >= start.offset) {
            continue;
        }

        if outcome.is_ok()
            && let Some(time) = start.kept_since(now)
        {
            searches.push((partition, time));
        } else {
            missing.insert(partition, outcome.map(|first| first..start.offset));
        }
    }

    let records = source.search_by_time(&searches).await?;
    for (partition, outcome) in records {
        let start = starts[&partition];
        let lacking = match outcome {
            Ok(Some(record)) if start.lacks(record, now) => Ok(record.offset..start.offset),
            Ok(_) => continue,
            Err(cause) => Err(cause),
        };
        missing.insert(partition, lacking);
    }

    Ok(missing)
}

/// Returns the log start offsets of the partitions whose leaders answer.
async fn local_starts(
    context: &LinkContext,
    topics: &[Arc<TopicImage>],
) -> BTreeMap<GroupId, Offset> {
    let mut by_leader: BTreeMap<NodeId, Vec<GroupId>> = BTreeMap::new();
    for topic in topics {
        for partition in &topic.partitions {
            if let Some(leader) = context.leader_of(partition.group) {
                by_leader.entry(leader).or_default().push(partition.group);
            }
        }
    }

    let mut starts = BTreeMap::new();
    for (leader, groups) in by_leader {
        for chunk in groups.chunks(ROWS_MAX) {
            let inquiry = Inquiry::Offsets {
                places: chunk
                    .iter()
                    .map(|group| (group.0, BrowseFrom::Offset(0)))
                    .collect(),
                only_committed: false,
            };
            let asking = context
                .broker
                .forwarder
                .inquire::<Vec<Option<Range<u64>>>>(leader, inquiry);
            let Ok((logs, _)) = Box::pin(asking).await else {
                break;
            };

            for (group, offsets) in chunk.iter().zip(logs) {
                if let Some(offsets) = offsets {
                    starts.insert(*group, Offset(offsets.start));
                }
            }
        }
    }

    starts
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftline_proto::ids::TopicId;
    use raftline_proto::links::{CopyPhase, Cutover, TopicLink};
    use raftline_proto::metadata::{HistoryStamp, PartitionRecord, ReplicaChanges, Setback};

    const NOW: Timestamp = Timestamp(1_000_000);

    /// Returns the start of a copy whose log a restore ended at offset 500.
    fn start(config: (&str, &str), phase: CopyPhase, offset: u64) -> Option<CopyStart> {
        let mut changes = ReplicaChanges::default();
        changes.add_setback(Setback {
            stamp: HistoryStamp(1),
            end: Offset(500),
        });
        let partition = PartitionRecord {
            group: GroupId(9),
            replicas: Vec::new(),
            changes: Some(Box::new(changes)),
        };

        let configs = BTreeMap::from([(config.0.to_owned(), config.1.to_owned())]);
        let mut topic = TopicImage::new(TopicId(1), "orders".into(), vec![partition], configs);
        topic.link = Some(Arc::new(TopicLink {
            phase,
            ..TopicLink::default()
        }));

        CopyStart::of(&topic, 0, Offset(offset))
    }

    #[test]
    fn a_size_limit_or_a_promotion_explains_every_start_but_that_of_an_empty_restore() {
        let unlimited = ("retention.ms", "-1");
        let sized = ("retention.bytes", "1000");
        let promoted = CopyPhase::Ended(Cutover::Promotion);

        for (config, phase, offset, is_suspect) in [
            (unlimited, CopyPhase::Copying, 0, false),
            (unlimited, CopyPhase::Copying, 70, true),
            (unlimited, promoted, 70, false),
            (unlimited, promoted, 500, true),
            (sized, CopyPhase::Copying, 70, false),
            (sized, CopyPhase::Copying, 500, true),
        ] {
            let found = start(config, phase, offset);
            assert_eq!(found.is_some(), is_suspect, "{config:?} {phase:?} {offset}");
        }
    }

    #[test]
    fn only_records_within_the_copys_retention_are_missing() {
        let kept = |ms| start(("retention.ms", ms), CopyPhase::Copying, 70).unwrap();
        assert_eq!(kept("1000").kept_since(NOW), Some(Timestamp(999_000)));
        assert_eq!(kept("9000000").kept_since(NOW), None);
        assert_eq!(kept("-1").kept_since(NOW), None);

        for (offset, timestamp, is_missing) in [
            (69, NOW, true),
            (70, NOW, false),
            (69, Timestamp(i64::MAX), false),
        ] {
            let record = TimedOffset {
                offset: Offset(offset),
                timestamp,
            };
            assert_eq!(kept("1000").lacks(record, NOW), is_missing);
        }
    }
}
