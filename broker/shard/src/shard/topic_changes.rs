//! A shard's part in making a topic's config change final (docs/internals/controller.md).
//!
//! A replica *confirms* a change once it has applied the change, and holds an entry of a leader that has applied it
//! too. From then on, it votes for no broker that lacks the change. When a majority has confirmed, no leader with the
//! old configs can commit another entry.

use super::Shard;
use crate::limits::{TOPIC_OPTIONS_LEVEL, UNCONFIRMED_CHANGES_MAX};
use crate::topic_configs::options::TopicOptions;
use crate::types::{ChangeProgress, Effect};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use raftline_proto::ids::{GroupId, Index, NodeId};
use raftline_proto::topic_change::{ALL_TOPICS, ChangeStage};
use raftline_raft::types::Message;

/// The progress of a shard's replicas with the pending topic changes.
#[derive(Debug, Default)]
pub(crate) struct Confirmations {
    /// For each pending change, the replicas that may not have confirmed it yet.
    waiting: BTreeMap<Index, Vec<GroupId>>,
    progress: ChangeProgress,
    /// The last change that was saved as the oldest metadata to act on after a restart.
    saved: Index,
}

impl Shard {
    /// Returns how far this shard has applied the topic changes. The broker's heartbeats must carry it.
    #[must_use]
    pub const fn change_progress(&self) -> &ChangeProgress {
        &self.confirmations.progress
    }

    /// Returns the leader of the metadata group, if this shard runs that group and knows its leader.
    #[must_use]
    pub fn controller(&self) -> Option<NodeId> {
        self.groups
            .get(&GroupId::METADATA)?
            .group
            .status()?
            .leader()
    }

    /// Lists the replicas that must confirm the changes of a new image. Its replicas must have been started.
    pub(super) fn follow_topic_changes<P>(&mut self, effects: &mut Vec<Effect<P>>) {
        let changes = &self.image.topic_changes;
        let mut before = core::mem::take(&mut self.confirmations.waiting);

        // Some broker lacks these changes. After a restart with older metadata, this one would vote for it. Each effect
        // costs an fsync, so only the last change is saved.
        let in_force = changes.iter().filter(|it| it.stage == ChangeStage::InForce);
        if let Some(through) = in_force.map(|change| change.index).max()
            && through > self.confirmations.saved
        {
            self.confirmations.saved = through;
            effects.push(Effect::Followed { through });
        }

        for change in changes.iter() {
            if change.stage != ChangeStage::Pending || change.is_deletion() {
                continue;
            }

            let groups = if change.index <= self.confirmations.progress.applied {
                before.remove(&change.index).unwrap_or_default()
            } else if change.topic == ALL_TOPICS {
                self.groups().collect()
            } else {
                let topic = self.image.topics.named(&change.topic);
                let partitions = topic.iter().flat_map(|topic| &topic.partitions);
                partitions.map(|partition| partition.group).collect()
            };
            self.confirmations.waiting.insert(change.index, groups);
        }

        self.confirmations.progress.applied = changes.last();
        self.confirm_topic_changes();
        self.list_unconfirmed();
    }

    /// Checks the replicas that have not confirmed a change. Each change costs one failed check per turn.
    #[inline]
    pub(super) fn confirm_topic_changes(&mut self) {
        if self.confirmations.waiting.is_empty() {
            return;
        }

        let mut waiting = core::mem::take(&mut self.confirmations.waiting);
        let count = waiting.len();
        waiting.retain(|change, groups| {
            while groups.pop_if(|id| self.confirms(*id, *change)).is_some() {}
            !groups.is_empty()
        });

        self.confirmations.waiting = waiting;
        if self.confirmations.waiting.len() != count {
            self.list_unconfirmed();
        }
    }

    /// Returns whether the message asks for a vote for a broker that lacks a change of the partition's configs.
    #[inline]
    pub(super) fn is_outdated_campaign(
        &self,
        from: NodeId,
        id: GroupId,
        message: &Message,
    ) -> bool {
        if !matches!(message, Message::PreVote { .. } | Message::Vote { .. }) {
            return false;
        }

        let partition = self.groups.get(&id).and_then(|it| it.kind.partition());
        let topic = partition.and_then(|(topic, _)| self.image.topics.get(topic));
        topic.is_some_and(|topic| {
            self.peers.applied_change(from) < self.image.topic_changes.required_by(&topic.name)
        })
    }

    /// Decides whether retention and compaction may run. They wait while the topics' configs may be outdated:
    ///
    /// 1. An operator raises `retention.ms` while this broker is down or cut off, or restarts it with a higher option.
    /// 2. The broker leads a partition.
    /// 3. It would delete records by the old value.
    pub(super) fn update_cleanup_hold(&mut self) {
        let own = self.peers.conditions().get(&self.config.node);
        let has_controller = own.map_or(!self.config.confirms_metadata, |it| !it.lacks_controller);
        let has_all_changes = self.image.topic_changes.last() >= self.peers.latest_change();

        let stored = TopicOptions::stored_in(&self.image.topic_defaults);
        let has_own_options = self.image.feature_level < TOPIC_OPTIONS_LEVEL
            || stored.merged(self.config.topic_options) == stored;

        self.may_clean_up = has_controller && has_all_changes && has_own_options;
    }

    fn confirms(&self, id: GroupId, change: Index) -> bool {
        let Some(replica) = self.groups.get(&id) else {
            return true;
        };
        let has_applied =
            |leader| leader == self.config.node || self.peers.applied_change(leader) >= change;

        id == GroupId::METADATA
            || replica.group.status().is_some_and(|status| {
                status.leader().is_some_and(has_applied) && status.has_entry_of_term()
            })
    }

    fn list_unconfirmed(&mut self) {
        let Confirmations {
            waiting, progress, ..
        } = &mut self.confirmations;
        let changes = waiting.keys().take(UNCONFIRMED_CHANGES_MAX);
        progress.unconfirmed = changes.copied().collect();
    }
}
