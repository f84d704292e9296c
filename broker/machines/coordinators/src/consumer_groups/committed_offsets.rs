//! The committed offsets of one group. A coordinator may hold a million offsets, which a new leader must load, so each
//! topic name is stored once for all its partitions.

use super::record::OffsetValue;
use super::store::OffsetKey;
use alloc::collections::BTreeMap;
use alloc::collections::btree_map::Range;
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Bound::{Excluded, Included, Unbounded};
use raftline_collections::CollectOrdered;

/// A map from topic and partition to offset. Invariant: no inner map is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct CommittedOffsets {
    topics: BTreeMap<String, BTreeMap<i32, OffsetValue>>,
    len: usize,
}

impl CommittedOffsets {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn get(&self, (topic, partition): &OffsetKey) -> Option<&OffsetValue> {
        self.of_topic(topic)?.get(partition)
    }

    pub fn of_topic(&self, topic: &str) -> Option<&BTreeMap<i32, OffsetValue>> {
        self.topics.get(topic)
    }

    pub fn insert(&mut self, topic: &str, partition: i32, value: OffsetValue) {
        let before = match self.topics.get_mut(topic) {
            Some(partitions) => partitions.insert(partition, value),
            None => self
                .topics
                .entry(topic.into())
                .or_default()
                .insert(partition, value),
        };
        self.len += usize::from(before.is_none());
    }

    /// Inserts many offsets of one topic. This is fastest if the topic is new and the offsets are sorted by partition.
    pub fn insert_all(&mut self, topic: String, offsets: Vec<(i32, OffsetValue)>) {
        if self.topics.contains_key(&topic) {
            for (partition, value) in offsets {
                self.insert(&topic, partition, value);
            }
        } else {
            let partitions: BTreeMap<i32, OffsetValue> = offsets.into_iter().collect_map();
            self.len += partitions.len();
            self.topics.insert(topic, partitions);
        }
    }

    pub fn remove(&mut self, topic: &str, partition: i32) {
        let Some(partitions) = self.topics.get_mut(topic) else {
            return;
        };
        self.len -= usize::from(partitions.remove(&partition).is_some());
        if partitions.is_empty() {
            self.topics.remove(topic);
        }
    }

    /// Returns the names of the topics that have offsets.
    pub fn topics(&self) -> impl Iterator<Item = &String> {
        self.topics.keys()
    }

    /// Returns the offsets whose topic and partition sort after `place`, grouped by topic.
    pub fn after<'a>(
        &'a self,
        place: Option<(&'a str, i32)>,
    ) -> impl Iterator<Item = (&'a String, Range<'a, i32, OffsetValue>)> {
        let topic = place.map_or("", |(topic, _)| topic);
        self.topics
            .range::<str, _>((Included(topic), Unbounded))
            .map(move |(name, partitions)| {
                let done = place
                    .filter(|(topic, _)| topic == name)
                    .map(|(_, partition)| partition);
                (
                    name,
                    partitions.range((done.map_or(Unbounded, Excluded), Unbounded)),
                )
            })
    }

    /// Returns all offsets, ordered by topic and partition.
    pub fn iter(&self) -> impl Iterator<Item = (OffsetKey, &OffsetValue)> {
        self.topics.iter().flat_map(|(topic, partitions)| {
            partitions
                .iter()
                .map(|(partition, value)| ((topic.clone(), *partition), value))
        })
    }
}
