//! Finds the partitions that a request selects, and the offsets of its positions in them.

use super::Planner;
use super::refusal::Refusal;
use crate::api_errors::{self, PartitionName};
use crate::limits::{OFFSETS_WAIT, PLANNED_PARTITIONS_MAX};
use crate::offsets;
use raftline_proto::api::ErrorCode;
use raftline_proto::management::selection::Position;
use raftline_proto::management::{Fault, OffsetChange, Selection};
use raftline_proto::metadata::PartitionRecord;
use raftline_proto::transactions::Isolation;
use raftline_services::inquiry::BrowseFrom;
use raftline_shard::image::TopicImage;
use std::collections::HashSet;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

/// A selected partition.
#[derive(Clone)]
pub(super) struct Target {
    pub topic: Arc<TopicImage>,
    pub partition: u32,
    pub position: Position,
    /// The index of the selection that names the partition.
    pub selection: usize,
    /// The log start offset and the high watermark.
    pub log: Range<u64>,
    /// The offset of a position that is a time.
    time_offset: u64,
}

impl Planner<'_> {
    /// Lists the selected partitions in order, without their offsets.
    pub(super) fn select(&mut self, selections: &[Selection]) -> Result<Vec<Target>, Refusal> {
        let mut targets = Vec::new();
        let mut groups = HashSet::new();

        for (index, selection) in selections.iter().enumerate() {
            let position = selection
                .position
                .ok_or_else(|| Refusal::invalid("a selection has no position"))?;

            for name in &selection.topics {
                let topic = self.topic(name)?;
                let partitions = partitions_of(&topic, &selection.partitions)?;

                self.planned_partitions += partitions.len();
                if self.planned_partitions > PLANNED_PARTITIONS_MAX {
                    let text = format!(
                        "one request may change at most {PLANNED_PARTITIONS_MAX} partitions"
                    );
                    return Err(api_errors::error(ErrorCode::LimitExceeded, text).into());
                }

                for partition in partitions {
                    let target = Target {
                        topic: Arc::clone(&topic),
                        partition,
                        position,
                        selection: index,
                        log: 0..0,
                        time_offset: 0,
                    };

                    if !groups.insert(target.record().group) {
                        return Err(Refusal::invalid(format!(
                            "the request names {target} twice: keep one"
                        )));
                    }

                    targets.push(target);
                }
            }
        }

        Ok(targets)
    }

    /// Asks the leaders for the offsets of the targets.
    pub(super) async fn locate(&self, targets: &mut [Target]) -> Result<(), Refusal> {
        let mut places = Vec::new();
        for target in &*targets {
            places.push((target.record(), BrowseFrom::Offset(0)));
            if let Position::TimeMs(time) = target.position {
                places.push((target.record(), BrowseFrom::Time(time)));
            }
        }

        let found = offsets::resolve(
            self.call.broker,
            &places,
            Isolation::ReadUncommitted,
            OFFSETS_WAIT,
        )
        .await;
        let mut found = found.into_iter();

        for target in targets {
            let text = format!(
                "nothing was changed, because the leader of {target} did not answer: try again"
            );
            let mut next = || {
                found
                    .next()
                    .flatten()
                    .ok_or_else(|| api_errors::error(ErrorCode::Busy, &text))
            };

            target.log = next()?;
            if let Position::TimeMs(_) = target.position {
                target.time_offset = next()?.start;
            }
        }

        Ok(())
    }
}

fn partitions_of(topic: &TopicImage, asked: &[u32]) -> Result<Vec<u32>, Refusal> {
    let count = topic.partitions.len();
    if asked.is_empty() {
        return Ok((0..).take(count).collect());
    }

    if let Some(&partition) = asked.iter().find(|partition| **partition as usize >= count) {
        let place = PartitionName {
            topic: &topic.name,
            partition,
        };
        return Err(Refusal::from(api_errors::unknown_partition(place, count))
            .with_fault(Fault::UnknownPartition));
    }

    Ok((0..)
        .take(count)
        .filter(|partition| asked.contains(partition))
        .collect())
}

impl Target {
    pub fn record(&self) -> &PartitionRecord {
        &self.topic.partitions[self.partition as usize]
    }

    /// Returns the offset in the log that is nearest to the position. A shift counts from `current`.
    pub fn offset(&self, current: u64) -> u64 {
        let offset = match self.position {
            Position::Start(_) => self.log.start,
            Position::End(_) => self.log.end,
            Position::Offset(offset) => offset,
            Position::TimeMs(_) => self.time_offset,
            Position::Shift(shift) => current.saturating_add_signed(shift),
        };

        offset.min(self.log.end).max(self.log.start)
    }

    pub fn change(&self, from: Option<u64>, to: u64) -> OffsetChange {
        OffsetChange {
            topic: self.topic.name.clone(),
            partition: self.partition,
            from,
            to,
            end: self.log.end,
            ..OffsetChange::default()
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.topic.name, self.partition)
    }
}

/// Returns selections of exactly these offsets, which records that arrive later do not change.
pub(super) fn normalized(offsets: &[OffsetChange]) -> Vec<Selection> {
    let selection = |change: &OffsetChange| Selection {
        topics: vec![change.topic.clone()],
        partitions: vec![change.partition],
        position: Some(Position::Offset(change.to)),
    };

    offsets.iter().map(selection).collect()
}

/// Returns the distinct topics of some targets, in order.
pub(super) fn topics_of(targets: &[Target]) -> Vec<&TopicImage> {
    let mut seen = HashSet::new();
    targets
        .iter()
        .map(|target| &*target.topic)
        .filter(|topic| seen.insert(topic.id))
        .collect()
}
