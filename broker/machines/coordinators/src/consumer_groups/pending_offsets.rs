//! The offsets that open transactions have committed. They replace the groups' offsets if their transaction commits.

use super::record::{GroupRecord, PendingKey, PendingValue};
use super::store::OffsetKey;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use core::ops::Bound::{Excluded, Unbounded};
use raftline_proto::ids::ProducerId;

/// The pending offsets of all groups. Invariant: `by_producer` holds exactly the keys of `offsets`, in sets that are not
/// empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct PendingOffsets {
    offsets: BTreeMap<PendingKey, PendingValue>,
    by_producer: BTreeMap<ProducerId, BTreeSet<PendingKey>>,
}

/// One pending offset.
pub(super) type Pending<'a> = (&'a PendingKey, &'a PendingValue);

impl PendingOffsets {
    pub fn len(&self) -> usize {
        self.offsets.len()
    }

    /// Stores or removes a pending offset.
    pub fn apply(&mut self, key: &PendingKey, value: Option<&PendingValue>) {
        let keys = self.by_producer.entry(key.producer).or_default();
        if let Some(value) = value {
            keys.insert(key.clone());
            self.offsets.insert(key.clone(), value.clone());
            return;
        }

        keys.remove(key);
        if keys.is_empty() {
            self.by_producer.remove(&key.producer);
        }
        self.offsets.remove(key);
    }

    /// Returns the offsets that sort after `key`, or all for `None`.
    pub fn after<'a>(
        &'a self,
        key: Option<&PendingKey>,
    ) -> impl Iterator<Item = Pending<'a>> + use<'a> {
        self.offsets
            .range((key.map_or(Unbounded, Excluded), Unbounded))
    }

    pub fn of_group<'a>(&'a self, group: &'a str) -> impl Iterator<Item = Pending<'a>> {
        self.from(group, "", i32::MIN)
            .take_while(move |(key, _)| key.group == group)
    }

    /// Returns the offsets that different producers have pending for one partition of a group.
    pub fn of_partition<'a>(
        &'a self,
        group: &'a str,
        at: &'a OffsetKey,
    ) -> impl Iterator<Item = Pending<'a>> {
        let is_same = move |(key, _): &Pending<'_>| {
            (&*key.group, &key.topic, key.partition) == (group, &at.0, at.1)
        };
        self.from(group, &at.0, at.1).take_while(is_same)
    }

    pub fn of_producer(&self, producer: ProducerId) -> impl Iterator<Item = Pending<'_>> {
        self.by_producer
            .get(&producer)
            .into_iter()
            .flatten()
            .filter_map(|key| self.offsets.get_key_value(key))
    }

    /// Returns one offset of each producer.
    pub fn first_of_each_producer(&self) -> impl Iterator<Item = Pending<'_>> {
        self.by_producer
            .values()
            .filter_map(|keys| self.offsets.get_key_value(keys.first()?))
    }

    fn from<'a>(
        &'a self,
        group: &str,
        topic: &str,
        partition: i32,
    ) -> impl Iterator<Item = Pending<'a>> + use<'a> {
        // Building the key allocates, which plain commits should not pay for.
        let range = (!self.offsets.is_empty()).then(|| {
            let group = String::from(group);
            let topic = String::from(topic);
            self.offsets.range(
                PendingKey {
                    group,
                    topic,
                    partition,
                    producer: ProducerId(0),
                }..,
            )
        });

        range.into_iter().flatten()
    }
}

/// Returns the record that removes a pending offset.
pub(super) fn tombstone((key, _): Pending<'_>) -> GroupRecord {
    GroupRecord::PendingOffset {
        key: key.clone(),
        value: None,
    }
}
