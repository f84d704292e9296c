//! The offsets that cluster links copy. A late copy replaces no newer offset, and a linked topic's offsets do not expire.

use super::leader::LeaderContext;
use super::offsets::offset_record;
use super::record::{GroupRecord, OffsetValue};
use super::store::OffsetKey;
use super::types::{GroupError, OffsetCommit, OffsetCopy, TopicPartition};
use alloc::string::String;
use alloc::sync::Arc;
use core::time::Duration;
use raftline_proto::links::{CopyPhase, TopicLink};
use raftline_shard::types::RequestId;

impl LeaderContext<'_> {
    pub(super) fn copy_offsets(&mut self, copy: OffsetCopy, request: RequestId) {
        let is_current = copy
            .offsets
            .iter()
            .all(|(new, previous)| self.may_replace(&copy.group, &new.topic_partition, *previous));

        let commit = OffsetCommit {
            group: copy.group,
            member_id: String::new(),
            instance_id: None,
            generation: -1,
            retention_ms: None,
            offsets: copy.offsets.into_iter().map(|(new, _)| new).collect(),
        };

        if is_current {
            self.commit_offsets(commit, None, request);
        } else {
            // Members that keep committing are the more useful reason.
            let error = self.check_commit(&commit).err();
            self.turn
                .refuse(request, error.unwrap_or(GroupError::RebalanceInProgress));
        }
    }

    /// Returns a record that restarts an offset's retention period, if a quarter of it has passed. Merely keeping an old
    /// offset would let it expire right after a failover, before its consumers have moved.
    pub(super) fn renewal(
        &self,
        group: &str,
        key: OffsetKey,
        value: &OffsetValue,
    ) -> Option<GroupRecord> {
        let now = self.turn.now.wall;
        let age_ms = u64::try_from(now.get().saturating_sub(value.commit_timestamp.get())).ok()?;
        if Duration::from_millis(age_ms) < self.turn.config.offsets_retention / 4
            || self.is_changing(group, &key)
        {
            return None;
        }

        let renewed = OffsetValue {
            commit_timestamp: now,
            ..value.clone()
        };
        Some(offset_record(group, key, Some(renewed)))
    }

    pub(super) fn link_of(&self, topic: &str) -> Option<Arc<TopicLink>> {
        let image = self.turn.config.group_configs.as_ref()?.0();
        image.topics.named(topic)?.link.clone()
    }

    /// The phase alone is not enough: this broker's metadata may be stale, and a periodic copy may arrive just after the
    /// final copy of a promotion.
    fn may_replace(&self, group: &str, partition: &TopicPartition, previous: i64) -> bool {
        let key = (partition.topic.clone(), partition.partition);

        self.link_of(&partition.topic)
            .is_some_and(|link| link.phase == CopyPhase::Copying)
            && !self.is_changing(group, &key)
            && self.fetched(group, alloc::vec![partition.clone()])[0].offset == previous
    }

    /// Returns whether an uncommitted record or an open transaction may still change an offset.
    pub(super) fn is_changing(&self, group: &str, key: &OffsetKey) -> bool {
        self.turn.log.is_pending(group, key) || self.is_unstable(group, key)
    }
}
