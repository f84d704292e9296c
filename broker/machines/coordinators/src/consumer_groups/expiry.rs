//! Deletes the offsets of empty groups after the retention period, and then the groups themselves. Also deletes the
//! offsets of topics that a group with members no longer subscribes to.
//!
//! Such an offset is first *marked* with the current time, and expires one retention period later. Counting from its
//! commit would delete, right after an upgrade, the offsets that an earlier release kept. The mark is part of the
//! offset's record, so restarts and rebalances do not postpone the expiry, and a new commit removes it.

use super::committed_offsets::CommittedOffsets;
use super::expression_cache::{Catalog, TopicNames};
use super::leader::{LeaderContext, ProtocolState};
use super::limits::{
    COMPARED_GROUPS_MAX, COMPARED_OFFSETS_MAX, EXPIRED_RECORDS_MAX, OFFSET_RETENTION_LEVEL,
};
use super::offsets::offset_record;
use super::record::{GroupRecord, OffsetValue};
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Bound::{Included, Unbounded};
use raftline_collections::CollectOrdered;
use raftline_proto::time::Timestamp;

impl LeaderContext<'_> {
    /// Runs one bounded expiry pass. Returns whether more work may remain.
    pub(super) fn expire(&mut self) -> bool {
        let cursor = self.expiry_cursor.take();
        if cursor.is_none() && self.expire_empty_groups() {
            return true;
        }

        let next = self.expire_unsubscribed(cursor.as_deref().unwrap_or_default());
        *self.expiry_cursor = next;
        self.expiry_cursor.is_some()
    }

    /// Appends a limited number of tombstones for empty groups and their offsets. Returns whether more may remain.
    fn expire_empty_groups(&mut self) -> bool {
        let mut tombstones = self.old_offsets();
        let mut gone: Vec<String> = Vec::new();
        for (id, body) in self.groups.iter() {
            if tombstones.len() >= EXPIRED_RECORDS_MAX {
                break;
            }

            // A group is deleted in a later pass than its offsets.
            if self.turn.log.has_planned_offsets(self.store, id)
                || self.store.offsets.contains_key(id)
            {
                continue;
            }

            match body {
                ProtocolState::Classic(group) if group.is_empty() => {
                    tombstones.extend(group.tombstone())
                }
                ProtocolState::Consumer(group) if group.is_empty() => {
                    tombstones.extend(group.tombstones())
                }
                ProtocolState::Classic(_) | ProtocolState::Consumer(_) => continue,
            }

            gone.push(id.clone());
        }

        for id in gone {
            self.groups.remove(&id);
        }

        let more = tombstones.len() >= EXPIRED_RECORDS_MAX;
        self.turn.append_each(tombstones);
        more
    }

    /// Returns tombstones for the expired offsets, and renewals for the offsets of linked topics.
    fn old_offsets(&self) -> Vec<GroupRecord> {
        let mut tombstones = Vec::new();
        for (id, offsets) in &self.store.offsets {
            let since = match self.groups.get(id) {
                Some(ProtocolState::Classic(group)) if group.is_empty() => group.state_timestamp(),
                Some(ProtocolState::Consumer(group)) if group.is_empty() => group.epoch_timestamp(),
                Some(ProtocolState::Classic(_) | ProtocolState::Consumer(_)) => continue,
                None => None,
            };

            for (key, value) in offsets.iter() {
                if tombstones.len() >= EXPIRED_RECORDS_MAX {
                    return tombstones;
                }

                // Retention counts from the commit or from the time the group became empty, whichever is later.
                let since = since.map_or(value.commit_timestamp, |since| {
                    since.max(value.commit_timestamp)
                });

                if self.link_of(&key.0).is_some_and(|link| link.is_read_only()) {
                    tombstones.extend(self.renewal(id, key, value));
                } else if self.is_expired(value, since)
                    && !self.turn.log.is_pending(id, &key)
                    && !self.is_unstable(id, &key)
                {
                    tombstones.push(offset_record(id, key, None));
                }
            }
        }

        tombstones
    }

    /// Compares offsets with their groups' subscriptions, starting at the group `from`. Returns the group at which the
    /// next pass must resume, if this one stopped at a limit.
    fn expire_unsubscribed(&mut self, from: &str) -> Option<String> {
        let store = self.store;
        let groups = store.offsets.range::<str, _>((Included(from), Unbounded));
        let mut records = Vec::new();
        let mut compared_offsets = 0;
        let mut next = None;

        for (compared_groups, (id, offsets)) in groups.enumerate() {
            if compared_groups >= COMPARED_GROUPS_MAX || compared_offsets >= COMPARED_OFFSETS_MAX {
                next = Some(id.clone());
                break;
            }
            compared_offsets += offsets.len();

            if let Some(unsubscribed) = self.unsubscribed_topics(id, offsets) {
                self.plan_unsubscribed(id, offsets, &unsubscribed, &mut records);
            }
            if records.len() >= EXPIRED_RECORDS_MAX {
                next = Some(id.clone());
                break;
            }
        }

        self.turn.append_each(records);
        next
    }

    /// Returns the topics that have offsets and no subscriber. Returns `None` if the group is empty or rebalancing, or
    /// if its subscription is unknown.
    fn unsubscribed_topics(&mut self, id: &str, offsets: &CommittedOffsets) -> Option<TopicNames> {
        let body = self.groups.get(id)?;
        let topics: TopicNames = offsets.topics().cloned().collect_set();

        match body {
            ProtocolState::Classic(group) => group.unsubscribed(topics),
            ProtocolState::Consumer(group) => {
                let catalog = &mut Catalog {
                    topics: self.topics?,
                    expressions: self.expressions,
                };
                group.unsubscribed(topics, catalog)
            }
        }
    }

    /// Adds the records that mark, unmark or delete a group's offsets, until `records` is full.
    fn plan_unsubscribed(
        &self,
        id: &str,
        offsets: &CommittedOffsets,
        unsubscribed: &TopicNames,
        records: &mut Vec<GroupRecord>,
    ) {
        for (topic, partitions) in offsets.after(None) {
            // The consumers of a linked topic move here only after its cutover.
            let is_needed = !unsubscribed.contains(topic)
                || self.link_of(topic).is_some_and(|link| link.is_read_only());

            for (&partition, stored) in partitions {
                let with_mark = |unsubscribed_since: Option<Timestamp>| OffsetValue {
                    unsubscribed_since,
                    ..stored.clone()
                };
                let value = match (is_needed, stored.unsubscribed_since) {
                    (true, Some(_)) => Some(with_mark(None)),
                    (false, None) => Some(with_mark(Some(self.turn.now.wall))),
                    (false, Some(since))
                        if self.is_expired(stored, since.max(stored.commit_timestamp)) =>
                    {
                        None
                    }
                    (true, None) | (false, Some(_)) => continue,
                };

                // A record built from the stored offset would overwrite a commit that is in progress.
                let key = (topic.clone(), partition);
                if self.is_changing(id, &key) {
                    continue;
                }

                records.push(offset_record(id, key, value));
                if records.len() >= EXPIRED_RECORDS_MAX {
                    return;
                }
            }
        }
    }

    /// Returns when an offset expires that is committed now with its own retention time, if that time can be stored.
    pub(super) fn expiry_time(&self, retention_ms: i64) -> Option<Timestamp> {
        if self.turn.config.feature_level() < OFFSET_RETENTION_LEVEL {
            return None;
        }

        Some(Timestamp(
            self.turn.now.wall.get().saturating_add(retention_ms),
        ))
    }

    /// Returns whether the offset's own retention time is over, or else the broker's, which counts from `since`.
    fn is_expired(&self, offset: &OffsetValue, since: Timestamp) -> bool {
        let retention =
            i64::try_from(self.turn.config.offsets_retention.as_millis()).unwrap_or(i64::MAX);
        let has_passed =
            |since: Timestamp| self.turn.now.wall.get().saturating_sub(since.get()) >= retention;

        let is_over = offset
            .expires_at
            .map_or_else(|| has_passed(since), |end| self.turn.now.wall >= end);
        is_over && self.restored_at().is_none_or(has_passed)
    }

    /// Returns when the cluster was restored. The groups of an old backup have had no chance to commit since then.
    fn restored_at(&self) -> Option<Timestamp> {
        let image = self.turn.config.group_configs.as_ref()?.0();
        image.backups.restored_at
    }
}
