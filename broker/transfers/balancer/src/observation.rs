//! The controller's knowledge of the cluster at one moment.

use crate::layout::PartitionName;
use crate::report::{LoadReport, Reports};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use core::time::Duration;
use raftline_proto::balancer::{BalancerSettings, MoveMark};
use raftline_proto::ids::{NodeId, PartitionIndex};
use raftline_proto::metadata::PartitionRecord;
use raftline_proto::time::Now;
use raftline_shard::image::{MetadataImage, TopicImage};
use raftline_shard::types::Condition;

/// The balancer's input.
#[derive(Clone, Copy, Debug)]
pub struct Observation<'a> {
    pub now: Now,
    /// The committed metadata.
    pub image: &'a MetadataImage,
    /// The brokers that are up, including this one.
    pub alive: &'a BTreeSet<NodeId>,
    pub conditions: &'a BTreeMap<NodeId, Condition>,
    pub reports: &'a Reports,
}

impl<'a> Observation<'a> {
    pub(crate) fn settings(&self) -> &'a BalancerSettings {
        &self.image.balancer.settings
    }

    pub(crate) fn intervals(&self, count: u32) -> Duration {
        self.settings().report_interval * count
    }

    /// Returns the last report of a registered broker that is up.
    pub(crate) fn report(&self, node: NodeId) -> Option<&'a LoadReport> {
        let (_, report) = self.reports.get(&node)?;

        (self.alive.contains(&node) && self.image.brokers.contains_key(&node)).then_some(report)
    }

    /// Returns the rest of the cooldown that began at a stored time. The controller that stored it may have had a
    /// wrong clock, so a time in the far future counts as expired.
    pub(crate) fn cooldown_left(&self, start: i64) -> Option<Duration> {
        let distance = Duration::from_millis(self.now.wall.0.abs_diff(start));

        self.settings()
            .cooldown
            .checked_sub(distance)
            .filter(|left| !left.is_zero())
    }

    /// Looks a partition up by its topic's id, so that a recreated topic is not mistaken for the old one.
    pub(crate) fn partition(&self, name: &PartitionName) -> Option<PartitionView<'a>> {
        let topic = self.image.topics.get(name.topic_id)?;
        let record = topic.partitions.get(name.index.0 as usize)?;

        Some(PartitionView {
            topic,
            index: name.index,
            record,
        })
    }

    pub(crate) fn partitions(&self) -> impl Iterator<Item = PartitionView<'a>> + use<'a> {
        self.image
            .topics
            .iter()
            .flat_map(|topic| PartitionView::all(topic))
    }
}

/// A partition's metadata.
#[derive(Clone, Copy)]
pub(crate) struct PartitionView<'a> {
    pub topic: &'a TopicImage,
    pub index: PartitionIndex,
    pub record: &'a PartitionRecord,
}

impl<'a> PartitionView<'a> {
    pub fn all(topic: &'a TopicImage) -> impl Iterator<Item = Self> {
        let indexes = (0..).map(PartitionIndex);

        indexes
            .zip(&topic.partitions)
            .map(move |(index, record)| Self {
                topic,
                index,
                record,
            })
    }

    pub fn name(&self, topic: Arc<str>) -> PartitionName {
        PartitionName {
            topic,
            topic_id: self.topic.id,
            index: self.index,
        }
    }

    pub fn assignment_epoch(&self) -> u64 {
        self.record
            .changes
            .as_ref()
            .map_or(0, |changes| changes.assignment_epoch)
    }

    /// Returns the balancer's mark, if the balancer made the partition's last reassignment.
    pub fn current_mark(&self) -> Option<MoveMark> {
        let mark = self.topic.move_mark(self.index)?;

        (mark.assignment_epoch == self.assignment_epoch()).then_some(mark)
    }

    /// Returns whether a reassignment runs that the balancer did not start.
    pub fn has_foreign_move(&self) -> bool {
        self.record.is_moving() && self.current_mark().is_none()
    }
}
