//! OffsetCommit, OffsetFetch and OffsetDelete. A commit is validated against the group's current state, and is
//! acknowledged once its records are committed. A fetch sees only committed offsets.

use super::committed_offsets::CommittedOffsets;
use super::consumer::Topics;
use super::expression_cache::{Catalog, TopicNames};
use super::leader::{LeaderContext, ProtocolState};
use super::limits::{
    GROUP_OFFSETS_MAX, GROUPS_MAX, OFFSET_METADATA_BYTES_MAX, PENDING_OFFSETS_MAX,
};
use super::pending_offsets::tombstone;
use super::record::{GroupRecord, OffsetValue};
use super::setbacks::corrected;
use super::store::OffsetKey;
use super::types::{
    FetchedOffset, GroupError, GroupResponse, OffsetCommit, OffsetDelete, OffsetFetch,
    PartitionOutcome, TopicPartition, VerifiedTransaction,
};
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;
use raftline_collections::CollectOrdered;
use raftline_shard::types::RequestId;

impl LeaderContext<'_> {
    pub(super) fn commit_offsets(
        &mut self,
        commit: OffsetCommit,
        transaction: Option<&VerifiedTransaction>,
        request: RequestId,
    ) {
        let checked = match transaction {
            Some(transaction) => self.check_transactional_commit(&commit, transaction),
            None => self.check_commit(&commit),
        };
        if let Err(error) = checked {
            self.turn.refuse(request, error);
            return;
        }

        let metadata_bytes_max = self
            .turn
            .config
            .offset_metadata_bytes_max
            .min(OFFSET_METADATA_BYTES_MAX);
        let expires_at = commit
            .retention_ms
            .and_then(|retention_ms| self.expiry_time(retention_ms));
        let mut room = self.offset_capacity(&commit.group);
        let is_new_group =
            room == 0 && self.turn.log.planned_offsets_max(self.store, &commit.group) == 0;
        let mut records = Vec::with_capacity(commit.offsets.len());
        let mut outcomes = Vec::with_capacity(commit.offsets.len());

        for asked in commit.offsets {
            let key = (
                asked.topic_partition.topic.clone(),
                asked.topic_partition.partition,
            );
            let known = self
                .turn
                .log
                .has_planned_offset(self.store, &commit.group, &key);
            let error = if !self.may_exist(&key) {
                // The member does not know yet that its topic was deleted. Its offset would otherwise apply to the next
                // topic with that name.
                Some(GroupError::UnknownTopicOrPartition)
            } else if asked.metadata.len() > metadata_bytes_max {
                Some(GroupError::OffsetMetadataTooLarge)
            } else if !known && room == 0 {
                Some(GroupError::too_many_offsets(is_new_group))
            } else {
                None
            };

            if error.is_none() {
                room = room.saturating_sub(usize::from(!known));

                // A consumer that is not a member may still commit a position in the lost part of a recovered log.
                let end = self
                    .history
                    .named(&key.0)
                    .end_of_epoch(key.1, asked.leader_epoch);
                let value = OffsetValue {
                    offset: end.map_or(asked.offset, |end| asked.offset.min(end.0.cast_signed())),
                    leader_epoch: asked.leader_epoch,
                    metadata: asked.metadata,
                    commit_timestamp: self.turn.now.wall,
                    stamp: self.stamp_for(&key),
                    unsubscribed_since: None,
                    expires_at,
                };

                if let Some(transaction) = transaction {
                    records.push(self.pending_record(transaction, (&commit.group, key), value));
                } else {
                    records.extend(
                        self.turn
                            .log
                            .transactional
                            .of_partition(&commit.group, &key)
                            .map(tombstone),
                    );
                    records.push(offset_record(&commit.group, key, Some(value)));
                }
            }

            outcomes.push(PartitionOutcome {
                topic_partition: asked.topic_partition,
                error,
            });
        }

        let nothing = records.is_empty();
        self.turn.append_each(records);
        self.answer_partitions(request, &commit.group, nothing, outcomes);
    }

    pub(super) fn fetch_offsets(&mut self, fetch: OffsetFetch, request: RequestId) {
        if let Err(error) = self.check_fetch(&fetch) {
            self.turn.refuse(request, error);
            return;
        }

        let mut fetched: Vec<FetchedOffset> = match fetch.partitions {
            Some(partitions) => self.fetched(&fetch.group, partitions),
            None => {
                let all = self
                    .store
                    .offsets
                    .get(&fetch.group)
                    .into_iter()
                    .flat_map(CommittedOffsets::iter);
                let named = all.filter_map(|((topic, partition), value)| {
                    let value = corrected(self.history.named(&topic), partition, value)?;
                    let topic_partition = TopicPartition { topic, partition };
                    Some(fetched_offset(topic_partition, Some(&value)))
                });

                named.collect()
            }
        };

        for one in fetched.iter_mut().filter(|_| fetch.require_stable) {
            let TopicPartition { topic, partition } = one.topic_partition.clone();
            if self.is_unstable(&fetch.group, &(topic, partition)) {
                *one = FetchedOffset {
                    is_unstable: true,
                    ..fetched_offset(one.topic_partition.clone(), None)
                };
            }
        }

        self.turn
            .respond(request, Ok(GroupResponse::Offsets(fetched)));
    }

    /// Looks up the committed offsets. Consecutive partitions of one topic share its lookups.
    pub(super) fn fetched(
        &self,
        group: &str,
        partitions: Vec<TopicPartition>,
    ) -> Vec<FetchedOffset> {
        let offsets = self.store.offsets.get(group);

        let mut values = Vec::with_capacity(partitions.len());
        for of_topic in partitions.chunk_by(|left, right| left.topic == right.topic) {
            let topic = &of_topic[0].topic;
            let history = self.history.named(topic);
            let stored = offsets.and_then(|offsets| offsets.of_topic(topic));

            for asked in of_topic {
                let value = stored.and_then(|stored| stored.get(&asked.partition));
                values.push(value.and_then(|value| corrected(history, asked.partition, value)));
            }
        }

        let pairs = partitions.into_iter().zip(values);
        pairs
            .map(|(asked, value)| fetched_offset(asked, value.as_deref()))
            .collect()
    }

    pub(super) fn delete_offsets(&mut self, delete: OffsetDelete, request: RequestId) {
        if !self.exists(&delete.group) {
            self.turn.refuse(request, GroupError::GroupIdNotFound);
            return;
        }

        let none = Topics::new();
        let catalog = &mut Catalog {
            topics: self.topics.unwrap_or(&none),
            expressions: self.expressions,
        };
        let subscribed = match self.groups.get(&delete.group) {
            Some(ProtocolState::Consumer(group)) => group.subscribed_topics(catalog),
            Some(ProtocolState::Classic(_)) | None => TopicNames::new(),
        };

        let mut records = Vec::new();
        let mut outcomes = Vec::with_capacity(delete.partitions.len());
        for asked in delete.partitions {
            let checked = match self.groups.get(&delete.group) {
                Some(ProtocolState::Classic(group)) => group.check_offset_delete(&asked.topic),
                Some(ProtocolState::Consumer(_)) if subscribed.contains(&asked.topic) => {
                    Err(GroupError::GroupSubscribedToTopic)
                }
                Some(ProtocolState::Consumer(_)) => Ok(()),
                None => Ok(()),
            };
            if checked == Err(GroupError::NonEmptyGroup) {
                self.turn.refuse(request, GroupError::NonEmptyGroup);
                return;
            }

            let key = (asked.topic.clone(), asked.partition);
            let mut error = checked.err();
            if error.is_none() {
                records.extend(
                    self.turn
                        .log
                        .transactional
                        .of_partition(&delete.group, &key)
                        .map(tombstone),
                );

                // An offset can be deleted even if its partition no longer exists.
                if self
                    .turn
                    .log
                    .has_planned_offset(self.store, &delete.group, &key)
                {
                    records.push(offset_record(&delete.group, key, None));
                } else if !self.may_exist(&key) {
                    error = Some(GroupError::UnknownTopicOrPartition);
                }
            }

            outcomes.push(PartitionOutcome {
                topic_partition: asked,
                error,
            });
        }

        let nothing = records.is_empty();
        self.turn.append_each(records);
        self.answer_partitions(request, &delete.group, nothing, outcomes);
    }

    /// Returns tombstones for all offsets of the group, including those whose records are not yet committed in the log.
    pub(super) fn offset_tombstones(&self, group: &str) -> Vec<GroupRecord> {
        let keys = self.turn.log.planned_offsets(self.store, group);
        let pending = self.turn.log.transactional.of_group(group).map(tombstone);
        keys.into_iter()
            .map(|key| offset_record(group, key, None))
            .chain(pending)
            .collect()
    }

    /// Appends tombstones for the offsets of deleted topics, in all groups.
    pub(super) fn delete_topic_offsets(&mut self, gone: &BTreeSet<String>) {
        let affected = self
            .store
            .offsets
            .iter()
            .filter(|(_, offsets)| offsets.topics().any(|topic| gone.contains(topic)));
        let mut groups: BTreeSet<String> = affected.map(|(group, _)| group.clone()).collect_set();
        groups.extend(self.turn.log.groups().cloned());

        for group in groups {
            let keys = self.turn.log.planned_offsets(self.store, &group);
            let keys = keys.into_iter().filter(|(topic, _)| gone.contains(topic));
            let tombstones = keys.map(|key| offset_record(&group, key, None)).collect();
            self.turn.append_each(tombstones);
        }

        let pending = self
            .turn
            .log
            .transactional
            .after(None)
            .filter(|(key, _)| gone.contains(&key.topic));
        self.turn.append_each(pending.map(tombstone).collect());
    }

    /// Returns whether the group has members, a group record or offsets.
    pub(super) fn exists(&self, group: &str) -> bool {
        self.groups.get(group).is_some() || self.turn.log.has_planned_offsets(self.store, group)
    }

    pub(super) fn check_commit(&mut self, commit: &OffsetCommit) -> Result<(), GroupError> {
        match self.groups.get_mut(&commit.group) {
            Some(ProtocolState::Classic(group)) => group.check_commit(commit, &self.turn),
            Some(ProtocolState::Consumer(group)) => group.check_commit(commit),
            // The group has only offsets, or this commit creates it.
            None if commit.generation < 0 => Ok(()),
            None if self.turn.log.has_planned_offsets(self.store, &commit.group) => {
                Err(GroupError::UnknownMemberId)
            }
            None => Err(GroupError::GroupIdNotFound),
        }
    }

    /// Checks a commit within a transaction. Producers from before KIP-447 name no member, and are not checked against
    /// the group.
    fn check_transactional_commit(
        &mut self,
        commit: &OffsetCommit,
        transaction: &VerifiedTransaction,
    ) -> Result<(), GroupError> {
        self.markers.check(transaction)?;
        if self.turn.log.transactional.len() + commit.offsets.len() > PENDING_OFFSETS_MAX {
            let reason = "the group's coordinator holds too many offsets of open transactions. Try again when \
                some of those transactions have ended";
            return Err(GroupError::InvalidCommitOffsetSize(reason.into()));
        }

        if commit.generation < 0 && commit.member_id.is_empty() && commit.instance_id.is_none() {
            return Ok(());
        }

        match self.check_commit(commit) {
            // The member belongs to the current generation, and only waits for its assignment.
            Err(GroupError::RebalanceInProgress) => Ok(()),
            checked => checked,
        }
    }

    /// Returns whether the partition exists. Returns true while the topics are still unknown.
    fn may_exist(&self, (topic, partition): &OffsetKey) -> bool {
        let is_there = |topics: &Topics| {
            topics
                .get(topic)
                .is_some_and(|topic| (0..topic.partitions).contains(partition))
        };
        self.topics.is_none_or(is_there)
    }

    fn check_fetch(&self, fetch: &OffsetFetch) -> Result<(), GroupError> {
        match self.groups.get(&fetch.group) {
            Some(ProtocolState::Consumer(group)) => group.check_fetch(fetch),
            Some(ProtocolState::Classic(_)) | None => Ok(()),
        }
    }

    /// Returns the number of offsets that the group may still add.
    fn offset_capacity(&self, group: &str) -> usize {
        let offsets = self.turn.log.planned_offsets_max(self.store, group);
        let groups = self.store.offsets.len() + self.turn.log.groups_len();
        if offsets == 0 && groups >= GROUPS_MAX {
            return 0;
        }
        GROUP_OFFSETS_MAX.saturating_sub(offsets)
    }

    fn answer_partitions(
        &mut self,
        request: RequestId,
        group: &str,
        nothing: bool,
        outcomes: Vec<PartitionOutcome>,
    ) {
        let response = GroupResponse::Partitions(outcomes);
        if nothing {
            self.turn.respond(request, Ok(response));
        } else {
            self.turn.respond_committed(request, group, response);
        }
    }
}

/// Builds the record of one offset. A `value` of `None` makes it a tombstone.
pub(super) fn offset_record(
    group: &str,
    (topic, partition): OffsetKey,
    value: Option<OffsetValue>,
) -> GroupRecord {
    GroupRecord::Offset {
        group: String::from(group),
        topic,
        partition,
        value,
    }
}

fn fetched_offset(topic_partition: TopicPartition, value: Option<&OffsetValue>) -> FetchedOffset {
    match value {
        Some(value) => FetchedOffset {
            topic_partition,
            offset: value.offset,
            leader_epoch: value.leader_epoch,
            metadata: value.metadata.clone(),
            is_unstable: false,
        },
        None => FetchedOffset {
            topic_partition,
            offset: -1,
            leader_epoch: -1,
            metadata: String::new(),
            is_unstable: false,
        },
    }
}
