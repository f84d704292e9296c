//! The state built from committed records. It is the same on every replica, and is all that a new leader starts with.

use super::committed_offsets::CommittedOffsets;
use super::pending_offsets::PendingOffsets;
use super::record::{
    Assignment, ClassicValue, ConsumerMemberValue, ConsumerValue, CurrentValue, GroupRecord,
    OffsetValue,
};
use alloc::collections::BTreeMap;
use alloc::string::String;

/// A topic name and a partition number.
pub(super) type OffsetKey = (String, i32);

/// The committed state of all groups. Invariant: no inner map is empty, so that equal records produce equal stores.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Store {
    pub offsets: BTreeMap<String, CommittedOffsets>,
    pub transactional: PendingOffsets,
    pub classic: BTreeMap<String, ClassicValue>,
    pub consumer: BTreeMap<String, ConsumerState>,
}

/// The values of all records of one KIP-848 group, except its offsets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ConsumerState {
    pub group: Option<ConsumerValue>,
    /// The group epoch for which `targets` was computed.
    pub target_epoch: Option<i32>,
    pub members: BTreeMap<String, ConsumerMemberValue>,
    pub targets: BTreeMap<String, Assignment>,
    pub currents: BTreeMap<String, CurrentValue>,
}

impl Store {
    /// Stores a committed offset.
    pub fn commit(&mut self, group: &str, topic: &str, partition: i32, value: OffsetValue) {
        match self.offsets.get_mut(group) {
            Some(offsets) => offsets.insert(topic, partition, value),
            None => self
                .offsets
                .entry(group.into())
                .or_default()
                .insert(topic, partition, value),
        }
    }

    /// Applies a record, which replaces any earlier value of its key.
    pub fn apply(&mut self, record: &GroupRecord) {
        match record {
            GroupRecord::Offset {
                group,
                topic,
                partition,
                value: Some(value),
            } => {
                self.commit(group, topic, *partition, value.clone());
            }
            GroupRecord::Offset {
                group,
                topic,
                partition,
                value: None,
            } => {
                if let Some(offsets) = self.offsets.get_mut(group) {
                    offsets.remove(topic, *partition);
                    if offsets.is_empty() {
                        self.offsets.remove(group);
                    }
                }
            }
            GroupRecord::PendingOffset { key, value } => {
                self.transactional.apply(key, value.as_ref())
            }
            GroupRecord::Classic { group, value } => put(&mut self.classic, group, value.as_ref()),
            GroupRecord::Consumer { .. }
            | GroupRecord::ConsumerTargetEpoch { .. }
            | GroupRecord::ConsumerMember { .. }
            | GroupRecord::ConsumerTarget { .. }
            | GroupRecord::ConsumerCurrent { .. } => {
                let group = record.group();
                let state = self.consumer.entry(String::from(group)).or_default();
                state.apply(record);
                if *state == ConsumerState::default() {
                    self.consumer.remove(group);
                }
            }
        }
    }

    /// Returns the whole state as one record per key.
    pub fn records(&self) -> impl Iterator<Item = GroupRecord> + '_ {
        let offsets = self.offsets.iter().flat_map(|(group, offsets)| {
            offsets
                .iter()
                .map(|((topic, partition), value)| GroupRecord::Offset {
                    group: group.clone(),
                    topic,
                    partition,
                    value: Some(value.clone()),
                })
        });

        let classic = self
            .classic
            .iter()
            .map(|(group, value)| GroupRecord::Classic {
                group: group.clone(),
                value: Some(value.clone()),
            });

        let consumer = self
            .consumer
            .iter()
            .flat_map(|(group, state)| state.records(group));
        let pending = self.transactional.after(None);
        let pending = pending.map(|(key, value)| GroupRecord::PendingOffset {
            key: key.clone(),
            value: Some(value.clone()),
        });
        offsets.chain(classic).chain(consumer).chain(pending)
    }

    /// Returns a group's committed offset for one partition.
    pub fn offset(&self, group: &str, key: &OffsetKey) -> Option<&OffsetValue> {
        self.offsets.get(group)?.get(key)
    }
}

impl ConsumerState {
    /// Returns the group's state as one record per key.
    pub fn records<'a>(&'a self, group: &'a str) -> impl Iterator<Item = GroupRecord> + 'a {
        let own = self.group.iter().map(move |value| GroupRecord::Consumer {
            group: String::from(group),
            value: Some(value.clone()),
        });

        let target_epoch =
            self.target_epoch
                .iter()
                .map(move |epoch| GroupRecord::ConsumerTargetEpoch {
                    group: String::from(group),
                    value: Some(*epoch),
                });

        let members =
            self.members
                .iter()
                .map(move |(member_id, value)| GroupRecord::ConsumerMember {
                    group: String::from(group),
                    member_id: member_id.clone(),
                    value: Some(value.clone()),
                });

        let targets =
            self.targets
                .iter()
                .map(move |(member_id, value)| GroupRecord::ConsumerTarget {
                    group: String::from(group),
                    member_id: member_id.clone(),
                    value: Some(value.clone()),
                });

        let currents =
            self.currents
                .iter()
                .map(move |(member_id, value)| GroupRecord::ConsumerCurrent {
                    group: String::from(group),
                    member_id: member_id.clone(),
                    value: Some(value.clone()),
                });

        own.chain(target_epoch)
            .chain(members)
            .chain(targets)
            .chain(currents)
    }

    /// Applies a record of this group. Offset and classic group records are ignored.
    pub fn apply(&mut self, record: &GroupRecord) {
        match record {
            GroupRecord::Consumer { value, .. } => self.group.clone_from(value),
            GroupRecord::ConsumerTargetEpoch { value, .. } => self.target_epoch = *value,
            GroupRecord::ConsumerMember {
                member_id, value, ..
            } => {
                put(&mut self.members, member_id, value.as_ref());
            }
            GroupRecord::ConsumerTarget {
                member_id, value, ..
            } => {
                put(&mut self.targets, member_id, value.as_ref());
            }
            GroupRecord::ConsumerCurrent {
                member_id, value, ..
            } => {
                put(&mut self.currents, member_id, value.as_ref());
            }
            GroupRecord::Offset { .. }
            | GroupRecord::PendingOffset { .. }
            | GroupRecord::Classic { .. } => {}
        }
    }
}

fn put<T: Clone>(map: &mut BTreeMap<String, T>, key: &str, value: Option<&T>) {
    match value {
        Some(value) => {
            map.insert(String::from(key), value.clone());
        }
        None => {
            map.remove(key);
        }
    }
}
