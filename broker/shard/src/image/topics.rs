//! The cluster's topics, so that a copy and a change cost the same however many there are, and two images are compared by
//! what changed between them.

use super::TopicImage;
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::sync::Arc;
use core::fmt;
use raftline_proto::ids::{NodeId, TopicId};
use rpds::RedBlackTreeMapSync;

/// Every topic, by id and by name. Copies share what they have in common.
#[derive(Clone, Default)]
pub struct Topics {
    by_id: RedBlackTreeMapSync<TopicId, Arc<TopicImage>>,
    ids: RedBlackTreeMapSync<String, TopicId>,
    partitions: usize,
    /// How many replicas each broker has.
    replicas: RedBlackTreeMapSync<NodeId, u64>,
    /// How often a topic came, changed or went.
    change_count: u64,
    /// Whose the last of these changes were, by their number.
    changes: RedBlackTreeMapSync<u64, TopicId>,
}

impl Topics {
    /// How many there are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.by_id.size()
    }

    /// Whether there is none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// The topic of this id.
    #[must_use]
    pub fn get(&self, id: TopicId) -> Option<&Arc<TopicImage>> {
        self.by_id.get(&id)
    }

    /// The topic of this name.
    #[must_use]
    pub fn named(&self, name: &str) -> Option<&Arc<TopicImage>> {
        self.ids.get(name).and_then(|id| self.by_id.get(id))
    }

    /// All of them, by their ids.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        self.by_id.values()
    }

    /// How many partitions they have together.
    #[must_use]
    pub fn partition_count(&self) -> usize {
        self.partitions
    }

    /// How many replicas of their partitions are on this broker.
    #[must_use]
    pub fn replicas_on(&self, node: NodeId) -> u64 {
        self.replicas.get(&node).copied().unwrap_or_default()
    }

    /// Puts a topic in, in the place of that of the same id.
    pub fn insert(&mut self, topic: Arc<TopicImage>) {
        self.take(topic.id);
        self.count(&topic, |count, by| count + by);
        self.ids.insert_mut(topic.name.clone(), topic.id);
        self.note_change(topic.id);
        self.by_id.insert_mut(topic.id, topic);
    }

    /// Takes a topic out; `None` if there is none of this id.
    pub fn remove(&mut self, id: TopicId) -> Option<Arc<TopicImage>> {
        let topic = self.take(id)?;
        self.note_change(id);
        Some(topic)
    }

    /// Makes these the topics: as if each that differs had been changed.
    pub fn replace(&mut self, topics: impl IntoIterator<Item = Arc<TopicImage>>) {
        let mut gone: BTreeSet<TopicId> = self.by_id.keys().copied().collect();
        for topic in topics {
            gone.remove(&topic.id);
            if self.get(topic.id) != Some(&topic) {
                self.insert(topic);
            }
        }
        for id in gone {
            self.remove(id);
        }
    }

    /// The topics that came, changed or went since `before`, which these topics once were; perhaps others, too. Costs as much as
    /// changed, if that is not more than a thousand changes.
    #[must_use]
    pub fn changed_since(&self, before: &Self) -> BTreeSet<TopicId> {
        let from = before.change_count + 1;
        let is_kept = self.changes.first().is_some_and(|(first, _)| *first <= from);
        let changed = if self.change_count == before.change_count {
            BTreeSet::new()
        } else if is_kept && from <= self.change_count {
            self.changes.range(from..).map(|(_, id)| *id).collect()
        } else {
            self.by_id.keys().chain(before.by_id.keys()).copied().collect()
        };
        debug_assert!(self.differs_only_in(before, &changed), "the topics are not later ones of the same");
        changed
    }

    fn differs_only_in(&self, before: &Self, changed: &BTreeSet<TopicId>) -> bool {
        let all = self.by_id.keys().chain(before.by_id.keys());
        all.filter(|id| !changed.contains(id)).all(|id| self.by_id.get(id) == before.by_id.get(id))
    }

    fn take(&mut self, id: TopicId) -> Option<Arc<TopicImage>> {
        let topic = self.by_id.get(&id).cloned()?;
        self.by_id.remove_mut(&id);
        // Another one may have the name by now.
        if self.ids.get(&topic.name) == Some(&id) {
            self.ids.remove_mut(&topic.name);
        }
        self.count(&topic, |count, by| count - by);
        Some(topic)
    }

    fn count(&mut self, topic: &TopicImage, change: impl Fn(u64, u64) -> u64) {
        let partitions = topic.partitions.len() as u64;
        self.partitions = usize::try_from(change(self.partitions as u64, partitions)).unwrap_or(usize::MAX);
        for node in topic.partitions.iter().flat_map(|partition| &partition.replicas) {
            self.replicas.insert_mut(*node, change(self.replicas_on(*node), 1));
        }
    }

    fn note_change(&mut self, id: TopicId) {
        self.change_count += 1;
        self.changes.insert_mut(self.change_count, id);
        if let Some(oldest) = self.change_count.checked_sub(CHANGES_KEPT) {
            self.changes.remove_mut(&oldest);
        }
    }
}

impl FromIterator<Arc<TopicImage>> for Topics {
    fn from_iter<I: IntoIterator<Item = Arc<TopicImage>>>(topics: I) -> Self {
        let mut all = Self::default();
        topics.into_iter().for_each(|topic| all.insert(topic));
        all
    }
}

/// Equal if there are the same topics, whatever they were before.
impl PartialEq for Topics {
    fn eq(&self, other: &Self) -> bool {
        self.by_id == other.by_id && self.ids == other.ids
    }
}

impl Eq for Topics {}

impl fmt::Debug for Topics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

/// So many changes are remembered: those who look at each image, or nearly so, need a few.
const CHANGES_KEPT: u64 = 1024;

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::collections::BTreeMap;
    use alloc::format;
    use alloc::vec::Vec;
    use raftline_proto::ids::GroupId;
    use raftline_proto::metadata::PartitionRecord;

    fn topic(id: u128, replicas: &[&[u32]]) -> Arc<TopicImage> {
        let partition = |nodes: &&[u32]| PartitionRecord {
            group: GroupId(1),
            replicas: nodes.iter().copied().map(NodeId).collect(),
            changes: None,
        };
        let partitions = replicas.iter().map(partition).collect();
        let (name, configs) = (format!("topic-{id}"), BTreeMap::new());
        Arc::new(TopicImage::new(TopicId(id), name, partitions, configs))
    }

    fn ids(ids: &[u128]) -> BTreeSet<TopicId> {
        ids.iter().copied().map(TopicId).collect()
    }

    #[test]
    fn a_copy_stays_as_it_is_and_tells_what_has_changed_since() {
        let mut topics: Topics = (1..=5).map(|id| topic(id, &[&[1]])).collect();
        let before = topics.clone();
        assert_eq!(topics.changed_since(&before), ids(&[]));
        topics.insert(topic(3, &[&[1], &[2]]));
        topics.remove(TopicId(5));
        topics.insert(topic(6, &[&[2]]));
        assert_eq!(topics.remove(TopicId(9)), None);
        assert_eq!(topics.changed_since(&before), ids(&[3, 5, 6]));
        assert_eq!((before.len(), before.get(TopicId(3))), (5, Some(&topic(3, &[&[1]]))));
        assert_eq!((topics.len(), topics.named("topic-5"), topics.get(TopicId(5))), (5, None, None));
        assert_eq!(topics.named("topic-6"), Some(&topic(6, &[&[2]])));
    }

    #[test]
    fn whoever_was_away_for_long_is_told_of_all() {
        let first: Topics = [topic(1, &[&[1]]), topic(2, &[&[1]])].into_iter().collect();
        let mut topics = first.clone();
        let change = |topics: &mut Topics, nth: u64| {
            topics.insert(topic(1, [&[&[1][..]][..], &[&[2]]][(nth % 2) as usize]))
        };
        (0..CHANGES_KEPT).for_each(|nth| change(&mut topics, nth));
        assert_eq!(topics.changed_since(&first), ids(&[1]), "all of it is remembered");
        change(&mut topics, 0);
        assert_eq!(topics.changed_since(&first), ids(&[1, 2]));
        assert_eq!(topics.changes.size() as u64, CHANGES_KEPT);
        assert_eq!(topics.changed_since(&Topics::default()), ids(&[1, 2]));
    }

    #[test]
    fn partitions_and_replicas_are_counted() {
        let mut topics: Topics = [topic(1, &[&[1, 2], &[2, 3]]), topic(2, &[&[2]])].into_iter().collect();
        let counts = |topics: &Topics| {
            let on: Vec<u64> = (1..=4).map(|node| topics.replicas_on(NodeId(node))).collect();
            (topics.partition_count(), on)
        };
        assert_eq!(counts(&topics), (3, [1, 3, 1, 0].into()));
        topics.insert(topic(1, &[&[4]]));
        assert_eq!(counts(&topics), (2, [0, 1, 0, 1].into()));
        topics.remove(TopicId(2));
        assert_eq!(counts(&topics), (1, [0, 0, 0, 1].into()));
    }

    #[test]
    fn topics_that_somebody_else_tells_are_changes_where_they_differ() {
        let mut topics: Topics = (1..=3).map(|id| topic(id, &[&[1]])).collect();
        let before = topics.clone();
        topics.replace([topic(2, &[&[1]]), topic(3, &[&[2]]), topic(4, &[&[1]])]);
        assert_eq!(topics.changed_since(&before), ids(&[1, 3, 4]));
        assert_eq!(topics, [topic(2, &[&[1]]), topic(3, &[&[2]]), topic(4, &[&[1]])].into_iter().collect());
    }

    #[test]
    fn a_topic_that_was_made_anew_has_its_name() {
        let made = |id: u128| {
            Arc::new(TopicImage { name: String::from("again"), ..TopicImage::clone(&topic(id, &[&[1]])) })
        };
        for (old, new) in [(1, 2), (2, 1)] {
            let mut topics: Topics = [made(old)].into_iter().collect();
            topics.replace([made(new)]);
            assert_eq!(topics.named("again"), Some(&made(new)));
            assert_eq!(topics, [made(new)].into_iter().collect());
        }
    }
}
