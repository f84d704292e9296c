//! The cluster's topics, in persistent (structurally shared) maps. The cost of a clone or a change hardly depends on
//! the number of topics. The cost of comparing two versions is proportional to the number of changes between them.

use super::TopicImage;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::sync::Arc;
use core::fmt;
use raftline_collections::CollectOrdered;
use raftline_proto::ids::{GroupId, NodeId, PartitionIndex, TopicId};
use raftline_proto::metadata::PartitionRecord;
use rpds::RedBlackTreeMapSync;

/// The most topics for which a debug build checks the list of changes.
const CHECKED_TOPICS_MAX: usize = 100;

/// All topics, indexed by id and by name. Clones share their common structure.
#[derive(Clone, Default)]
pub struct Topics {
    by_id: RedBlackTreeMapSync<TopicId, Arc<TopicImage>>,
    ids: RedBlackTreeMapSync<String, TopicId>,
    partitions: usize,
    /// The number of replicas on each broker.
    replicas: RedBlackTreeMapSync<NodeId, u64>,
    /// The last id of each run of consecutive Raft group ids, by the run's first id and its topic.
    group_runs: RedBlackTreeMapSync<(GroupId, TopicId), GroupId>,
    /// The number of topic creations, changes and deletions so far.
    change_count: u64,
    /// The topic that each recent change affected, by change number.
    changes: RedBlackTreeMapSync<u64, TopicId>,
}

impl Topics {
    /// Returns the number of topics.
    #[must_use]
    pub fn len(&self) -> usize {
        self.by_id.size()
    }

    /// Returns true if there are no topics.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// Looks up a topic by id.
    #[must_use]
    pub fn get(&self, id: TopicId) -> Option<&Arc<TopicImage>> {
        self.by_id.get(&id)
    }

    /// Looks up a topic by name.
    #[must_use]
    pub fn named(&self, name: &str) -> Option<&Arc<TopicImage>> {
        self.ids.get(name).and_then(|id| self.by_id.get(id))
    }

    /// Returns all topics, sorted by id.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        self.by_id.values()
    }

    /// Returns the total number of partitions.
    #[must_use]
    pub fn partition_count(&self) -> usize {
        self.partitions
    }

    /// Returns the number of replicas on a broker.
    #[must_use]
    pub fn replicas_on(&self, node: NodeId) -> u64 {
        self.replicas.get(&node).copied().unwrap_or_default()
    }

    /// Returns whether the Raft group is a partition of any topic.
    #[must_use]
    pub fn has_group(&self, group: GroupId) -> bool {
        let mut runs = self.group_runs.range(..=(group, TopicId(u128::MAX)));
        runs.next_back().is_some_and(|(_, last)| group <= *last)
    }

    /// Returns a topic for a change that keeps its id, name and partitions. The topic is copied only if another image
    /// shares it.
    pub(crate) fn edit(&mut self, id: TopicId) -> Option<&mut TopicImage> {
        self.get(id)?;
        self.note_change(id);
        self.by_id.get_mut(&id).map(Arc::make_mut)
    }

    /// Replaces an existing partition by a record with the same Raft group, without counting the whole topic again.
    pub(crate) fn set_partition(
        &mut self,
        id: TopicId,
        index: PartitionIndex,
        partition: &PartitionRecord,
    ) {
        let known = self
            .edit(id)
            .and_then(|topic| topic.partitions.get_mut(index.0 as usize));
        let Some(known) = known else { return };
        let before = core::mem::replace(known, partition.clone());

        for node in before.replicas {
            self.replicas.insert_mut(node, self.replicas_on(node) - 1);
        }
        for node in &partition.replicas {
            self.replicas.insert_mut(*node, self.replicas_on(*node) + 1);
        }
    }

    /// Inserts a topic, replacing any topic with the same id.
    pub fn insert(&mut self, topic: Arc<TopicImage>) {
        self.take(topic.id);
        self.count(&topic, |count, by| count + by);
        for (first, last) in group_runs(&topic) {
            self.group_runs.insert_mut((first, topic.id), last);
        }

        self.ids.insert_mut(topic.name.clone(), topic.id);
        self.note_change(topic.id);
        self.by_id.insert_mut(topic.id, topic);
    }

    /// Removes and returns a topic, if it exists.
    pub fn remove(&mut self, id: TopicId) -> Option<Arc<TopicImage>> {
        let topic = self.take(id)?;
        self.note_change(id);
        Some(topic)
    }

    /// Replaces all topics, and records a change for each one that differs.
    pub fn replace(&mut self, topics: impl IntoIterator<Item = Arc<TopicImage>>) {
        let mut gone: BTreeSet<TopicId> = self.by_id.keys().copied().collect_set();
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

    /// Returns a superset of the topics that were created, changed or deleted since `before`, an earlier state of this
    /// collection. The cost is proportional to the number of changes, up to about a thousand. Beyond that, all topics
    /// are returned.
    #[must_use]
    pub fn changed_since(&self, before: &Self) -> BTreeSet<TopicId> {
        let from = before.change_count + 1;
        let is_kept = self
            .changes
            .first()
            .is_some_and(|(first, _)| *first <= from);
        let changed = if self.change_count == before.change_count {
            BTreeSet::new()
        } else if is_kept && from <= self.change_count {
            self.changes.range(from..).map(|(_, id)| *id).collect_set()
        } else {
            self.by_id
                .keys()
                .chain(before.by_id.keys())
                .copied()
                .collect_set()
        };

        // The check visits every topic, which would make a long list of changes quadratic.
        debug_assert!(
            self.len() > CHECKED_TOPICS_MAX || self.differs_only_in(before, &changed),
            "the topics must be a later state of `before`"
        );

        changed
    }

    fn differs_only_in(&self, before: &Self, changed: &BTreeSet<TopicId>) -> bool {
        let all = self.by_id.keys().chain(before.by_id.keys());
        all.filter(|id| !changed.contains(id))
            .all(|id| self.by_id.get(id) == before.by_id.get(id))
    }

    fn take(&mut self, id: TopicId) -> Option<Arc<TopicImage>> {
        let topic = self.by_id.get(&id).cloned()?;
        self.by_id.remove_mut(&id);
        // Another topic may have taken the name by now.
        if self.ids.get(&topic.name) == Some(&id) {
            self.ids.remove_mut(&topic.name);
        }
        self.count(&topic, |count, by| count - by);
        for (first, _) in group_runs(&topic) {
            self.group_runs.remove_mut(&(first, id));
        }

        Some(topic)
    }

    fn count(&mut self, topic: &TopicImage, change: impl Fn(u64, u64) -> u64) {
        let partitions = topic.partitions.len() as u64;
        self.partitions =
            usize::try_from(change(self.partitions as u64, partitions)).unwrap_or(usize::MAX);

        let mut replicas: BTreeMap<NodeId, u64> = BTreeMap::new();
        for node in topic
            .partitions
            .iter()
            .flat_map(|partition| &partition.replicas)
        {
            *replicas.entry(*node).or_default() += 1;
        }

        for (node, count) in replicas {
            self.replicas
                .insert_mut(node, change(self.replicas_on(node), count));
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
        for topic in topics {
            all.insert(topic);
        }
        all
    }
}

/// Compares the current topics only, ignoring the change history.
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

/// Returns the first and last id of each run of consecutive Raft group ids in a topic.
fn group_runs(topic: &TopicImage) -> impl Iterator<Item = (GroupId, GroupId)> {
    topic
        .partitions
        .chunk_by(|left, right| left.group.0.checked_add(1) == Some(right.group.0))
        .filter_map(|run| Some((run.first()?.group, run.last()?.group)))
}

/// The number of recent topic changes that are remembered, so that two versions of the metadata can be compared
/// quickly. Callers see nearly every version, so the history can be short.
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
        let name = format!("topic-{id}");
        let configs = BTreeMap::new();
        Arc::new(TopicImage::new(TopicId(id), name, partitions, configs))
    }

    fn ids(ids: &[u128]) -> BTreeSet<TopicId> {
        ids.iter().copied().map(TopicId).collect()
    }

    #[test]
    fn a_clone_is_unaffected_by_changes_and_they_are_listed() {
        let mut topics: Topics = (1..=5).map(|id| topic(id, &[&[1]])).collect();
        let before = topics.clone();
        assert_eq!(topics.changed_since(&before), ids(&[]));

        topics.insert(topic(3, &[&[1], &[2]]));
        topics.remove(TopicId(5));
        topics.insert(topic(6, &[&[2]]));
        assert_eq!(topics.remove(TopicId(9)), None);
        assert_eq!(topics.changed_since(&before), ids(&[3, 5, 6]));
        assert_eq!(
            (before.len(), before.get(TopicId(3))),
            (5, Some(&topic(3, &[&[1]])))
        );
        assert_eq!(
            (
                topics.len(),
                topics.named("topic-5"),
                topics.get(TopicId(5))
            ),
            (5, None, None)
        );
        assert_eq!(topics.named("topic-6"), Some(&topic(6, &[&[2]])));
    }

    #[test]
    fn all_topics_are_listed_once_the_change_history_is_exceeded() {
        let first: Topics = [topic(1, &[&[1]]), topic(2, &[&[1]])].into_iter().collect();
        let mut topics = first.clone();
        let change = |topics: &mut Topics, nth: u64| {
            topics.insert(topic(1, [&[&[1][..]][..], &[&[2]]][(nth % 2) as usize]))
        };
        for nth in 0..CHANGES_KEPT {
            change(&mut topics, nth);
        }

        assert_eq!(
            topics.changed_since(&first),
            ids(&[1]),
            "the history covers every change"
        );

        change(&mut topics, 0);
        assert_eq!(topics.changed_since(&first), ids(&[1, 2]));
        assert_eq!(topics.changes.size() as u64, CHANGES_KEPT);
        assert_eq!(topics.changed_since(&Topics::default()), ids(&[1, 2]));
    }

    #[test]
    fn partitions_and_replicas_are_counted() {
        let mut topics: Topics = [topic(1, &[&[1, 2], &[2, 3]]), topic(2, &[&[2]])]
            .into_iter()
            .collect();
        let counts = |topics: &Topics| {
            let on: Vec<u64> = (1..=4)
                .map(|node| topics.replicas_on(NodeId(node)))
                .collect();
            (topics.partition_count(), on)
        };
        assert_eq!(counts(&topics), (3, [1, 3, 1, 0].into()));

        topics.insert(topic(1, &[&[4]]));
        assert_eq!(counts(&topics), (2, [0, 1, 0, 1].into()));
        topics.remove(TopicId(2));
        assert_eq!(counts(&topics), (1, [0, 0, 0, 1].into()));
    }

    #[test]
    fn replace_records_changes_only_for_topics_that_differ() {
        let mut topics: Topics = (1..=3).map(|id| topic(id, &[&[1]])).collect();
        let before = topics.clone();
        topics.replace([topic(2, &[&[1]]), topic(3, &[&[2]]), topic(4, &[&[1]])]);
        assert_eq!(topics.changed_since(&before), ids(&[1, 3, 4]));
        assert_eq!(
            topics,
            [topic(2, &[&[1]]), topic(3, &[&[2]]), topic(4, &[&[1]])]
                .into_iter()
                .collect()
        );
    }

    #[test]
    fn a_recreated_topic_is_found_by_name() {
        let made = |id: u128| {
            Arc::new(TopicImage {
                name: String::from("again"),
                ..TopicImage::clone(&topic(id, &[&[1]]))
            })
        };

        for (old, new) in [(1, 2), (2, 1)] {
            let mut topics: Topics = [made(old)].into_iter().collect();
            topics.replace([made(new)]);
            assert_eq!(topics.named("again"), Some(&made(new)));
            assert_eq!(topics, [made(new)].into_iter().collect());
        }
    }
}
