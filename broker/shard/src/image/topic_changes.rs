//! The topic deletions and config changes that some broker may not have applied yet.

use alloc::string::String;
use raftline_proto::ids::Index;
use raftline_proto::topic_change::{ALL_TOPICS, ChangeStage, TopicChange};
use rpds::RedBlackTreeMapSync;

/// The latest tracked change of each topic. A new change replaces the topic's earlier one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicChanges {
    by_topic: RedBlackTreeMapSync<String, TopicChange>,
    last: Index,
}

impl TopicChanges {
    /// Returns the metadata index of the latest change, even if that change is complete.
    #[must_use]
    pub const fn last(&self) -> Index {
        self.last
    }

    /// Returns the changes that are pending or in force.
    pub fn iter(&self) -> impl Iterator<Item = &TopicChange> {
        self.by_topic.values()
    }

    /// Returns the topic's change, if it is not in force yet.
    #[must_use]
    pub fn pending(&self, topic: &str) -> Option<&TopicChange> {
        self.by_topic
            .get(topic)
            .filter(|change| change.stage == ChangeStage::Pending)
    }

    /// Returns whether a topic with this name was deleted, and some of its partitions may still serve clients.
    #[must_use]
    pub fn is_deleting(&self, topic: &str) -> bool {
        self.pending(topic).is_some_and(TopicChange::is_deletion)
    }

    /// Returns the change that a broker must have applied in order to lead the topic's partitions.
    #[must_use]
    pub fn required_by(&self, topic: &str) -> Index {
        let index_of = |name: &str| self.by_topic.get(name).map_or(Index::ZERO, |it| it.index);
        index_of(topic).max(index_of(ALL_TOPICS))
    }

    pub(crate) fn apply(&mut self, change: &TopicChange) {
        self.last = self.last.max(change.index);

        if change.stage == ChangeStage::Complete {
            self.by_topic.remove_mut(&change.topic);
        } else {
            self.by_topic
                .insert_mut(change.topic.clone(), change.clone());
        }
    }

    /// Returns the records that restore this state, in order.
    pub(crate) fn records(&self) -> impl Iterator<Item = TopicChange> {
        let last = (self.last > Index::ZERO).then(|| TopicChange {
            topic: ALL_TOPICS.into(),
            index: self.last,
            stage: ChangeStage::Complete,
            deleted_quorums: [].into(),
        });

        last.into_iter().chain(self.iter().cloned())
    }
}
