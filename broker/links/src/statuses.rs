//! Gathers the progress of linked partitions from all brokers.

use crate::context::LinkContext;
use raftline_admin::links::report::{BrokerLinks, LinkReport};
use raftline_admin::links::status::{CopyState, PartitionStatus};
use raftline_machines::links::offsets::CopyPosition;
use raftline_proto::ids::{GroupId, Offset};
use raftline_services::inquiry::Inquiry;
use raftline_shard::image::{MetadataImage, TopicImage};
use std::collections::BTreeMap;

/// The answers of the brokers that could be reached.
#[derive(Default)]
pub(crate) struct Statuses {
    partitions: BTreeMap<u64, PartitionStatus>,
    /// The controller's reports, by link name.
    pub(crate) reports: BTreeMap<String, LinkReport>,
}

impl Statuses {
    /// Asks about one link, or about all. Reports of another generation than in `image` are dropped.
    pub(crate) async fn gather(
        context: &LinkContext,
        image: &MetadataImage,
        link: Option<&str>,
    ) -> Self {
        let broker = &context.broker;
        let nodes: Vec<_> = image.brokers.keys().copied().collect();
        let inquiry = Inquiry::Links(link.map(str::to_owned));
        let answers = broker
            .forwarder
            .inquire_all::<BrokerLinks>(nodes, &inquiry)
            .await;

        let mut statuses = Self::default();
        for answer in answers.into_values().flatten() {
            statuses.reports.extend(answer.reports);
            for status in answer.partitions {
                let topic = image.topics.named(&status.topic);
                if topic.is_some_and(|topic| topic.linked_topic().generation == status.generation) {
                    statuses.add(status);
                }
            }
        }

        statuses
    }

    /// Returns the index of each of a topic's partitions, with its status if its leader reported one.
    pub(crate) fn of_topic(&self, topic: &TopicImage) -> Vec<(u32, Option<&PartitionStatus>)> {
        let statuses = topic
            .partitions
            .iter()
            .map(|partition| self.partitions.get(&partition.group.0));
        (0..).zip(statuses).collect()
    }

    pub(crate) fn get(&self, group: GroupId) -> Option<&PartitionStatus> {
        self.partitions.get(&group.0)
    }

    pub(crate) fn position(&self, group: GroupId) -> Option<CopyPosition> {
        self.get(group).map(|status| CopyPosition {
            copied_end: Offset(status.copied_end),
            stable_end: Offset(status.stable_end),
            is_stopped: matches!(status.state, CopyState::Stopped(_)),
        })
    }

    /// Returns a topic's end offsets, if all of its partitions are closed.
    pub(crate) fn closed_ends(&self, topic: &TopicImage) -> Option<Vec<Offset>> {
        self.of_topic(topic)
            .into_iter()
            .map(|(_, status)| {
                let status = status?;
                matches!(status.state, CopyState::Closed { .. })
                    .then_some(Offset(status.copied_end))
            })
            .collect()
    }

    fn add(&mut self, status: PartitionStatus) {
        if self
            .partitions
            .get(&status.group)
            .is_none_or(|known| known.term < status.term)
        {
            self.partitions.insert(status.group, status);
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn status(term: u64, copied_end: u64) -> PartitionStatus {
        PartitionStatus {
            link: "old".into(),
            topic: "orders".into(),
            partition: 0,
            group: 1,
            term,
            generation: 1,
            state: CopyState::Copying,
            copied_end,
            stable_end: copied_end,
            source_end: None,
            synced_at_ms: None,
            source_epoch: None,
        }
    }

    #[test]
    fn the_latest_leader_counts_in_any_order() {
        let mut statuses = Statuses::default();
        for (term, copied_end) in [(1, 30), (3, 10), (2, 20)] {
            statuses.add(status(term, copied_end));
        }

        assert_eq!(
            statuses.position(GroupId(1)).unwrap().copied_end,
            Offset(10)
        );
    }
}
