//! Makes a shard's replicas match the cluster metadata. Shard 0 runs the metadata group and publishes each new version
//! of the metadata. Every shard then starts, configures and deletes its replicas accordingly.

use crate::controller::broker_configs::preferred_leader;
use crate::controller::internal_topics::is_internal;
use crate::group::{Change, Group, Stage};
use crate::image::{MetadataImage, TopicImage};
use crate::kind::GroupKind;
use crate::partition::Partition;
use crate::shard::Shard;
use crate::topic_configs::Settings;
use crate::topic_configs::machines::machine_of;
use crate::types::{ControllerCommand, Effect, RebuildStep, ReplicaFate};
use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use raftline_proto::ids::{GroupId, PartitionIndex};
use raftline_proto::metadata::{PartitionRecord, ReplicaChanges};
use raftline_proto::time::Now;

impl Shard {
    /// Publishes the cluster metadata to the rest of the broker if it changed, and updates this shard's replicas to
    /// match.
    pub(crate) fn publish_image<P>(&mut self, now: Now, effects: &mut Vec<Effect<P>>) {
        let Some(replica) = self.groups.get(&GroupId::METADATA) else {
            return;
        };

        let (Some(image), Stage::Open(_) | Stage::Closed(_)) =
            (replica.kind.image(), &replica.group.stage)
        else {
            // During the replay the image passes through old states, which would open topics that were deleted long
            // ago.
            return;
        };

        if image.applied <= self.image.applied || image.applied < self.followed {
            return;
        }

        let image = image.clone();
        effects.push(Effect::PublishImage(image.clone()));
        self.follow_image(now, image, effects);
    }

    /// Starts, configures and deletes this shard's replicas to match the cluster metadata in `image`.
    pub(crate) fn follow_image<P>(
        &mut self,
        now: Now,
        image: Arc<MetadataImage>,
        effects: &mut Vec<Effect<P>>,
    ) {
        // A power loss can drop the end of the local metadata log, though not on a majority. An older image must not
        // revive groups whose files were already deleted:
        // 1. A topic's deletion commits, and its logs are removed here.
        // 2. After a power loss, the metadata log ends before the deletion, here and on another broker.
        // 3. Both open an empty log, one is elected, and a third replica that still has the entries is told to truncate
        //    them.
        if image.applied < self.followed {
            self.ignored_image = Some(image);
            return;
        }

        self.ignored_image = None;
        if image.applied <= self.image.applied {
            return;
        }

        let before = core::mem::replace(&mut self.image, image.clone());
        if !Arc::ptr_eq(&before.brokers, &image.brokers)
            || before.metadata_voters != image.metadata_voters
        {
            self.follow_brokers(&image);
        }

        if before.recoveries != image.recoveries {
            self.groups
                .for_each_mut(|replica| replica.group.limit_recovery_wait(now.monotonic));
        }

        let changed = image.topics.changed_since(&before.topics);
        for topic in changed.iter().filter_map(|id| before.topics.get(*id)) {
            // Between two images, a late or duplicate request may recreate a deleted topic with the same id. The new
            // topic has different groups, because group ids are never reused.
            let first =
                |topic: &TopicImage| topic.partitions.first().map(|partition| partition.group);

            if image
                .topics
                .get(topic.id)
                .is_none_or(|topic_now| first(topic_now) != first(topic))
            {
                self.delete_topic(now, topic, effects);
            }
        }

        let own = |image: &MetadataImage| {
            image
                .brokers
                .get(&self.config.node)
                .map(|own| (own.incarnation, own.machines.clone()))
        };

        let has_same_priorities = before.broker_configs == image.broker_configs
            && before.backups.excluded == image.backups.excluded;

        if own(&before) == own(&image) && has_same_priorities {
            for topic in changed.iter().filter_map(|id| image.topics.get(*id)) {
                if !before
                    .topics
                    .get(topic.id)
                    .is_some_and(|known| Arc::ptr_eq(known, topic))
                {
                    self.follow_topic(now, topic, effects);
                }
            }
        } else {
            // Revisit all topics. A new disk can receive the metadata before it is registered, and its replica requests
            // until then were ignored. Leader priorities or this broker's state machines may also have changed.
            self.update_shedding(now, effects);
            for topic in image.topics.iter() {
                self.follow_topic(now, topic, effects);
            }
        }

        self.delete_leftovers(&image, effects);
        self.follow_topic_changes(effects);
        self.update_cleanup_hold();
    }

    /// Restarts a replica that was offline and whose log has been repaired. The log is loaded in the same way as after
    /// a broker restart.
    pub(super) fn reopen<P>(&mut self, now: Now, id: GroupId, effects: &mut Vec<Effect<P>>) {
        let Some(closed) = self.groups.remove(&id) else {
            return;
        };

        self.timers.rearm(id, closed.group.armed, None);
        let image = Arc::clone(&self.image);
        match &closed.kind {
            GroupKind::Controller(controller) => {
                self.open_metadata_group(controller.for_empty_log(), effects);
                self.follow_brokers(&image);
            }
            GroupKind::Partition(partition) => {
                if let Some(topic) = image.topics.get(partition.topic) {
                    self.follow_topic(now, topic, effects);
                }
            }
        }

        if let Some(replica) = self.groups.get_mut(&id) {
            replica.group.reopened = Some(now.monotonic);
        }
    }

    /// Replaces the local replica of a partition with an empty one.
    pub(super) fn replace_with_empty<P>(
        &mut self,
        now: Now,
        id: GroupId,
        effects: &mut Vec<Effect<P>>,
    ) {
        let partition = self
            .groups
            .get(&id)
            .and_then(|replica| replica.kind.partition());
        if let Some(topic) = partition.and_then(|(topic, _)| self.image.topics.get(topic).cloned())
        {
            self.delete_group(now, id, effects);
            self.follow_topic(now, &topic, effects);
        }
    }

    /// Updates the metadata group's desired membership. Every broker is a member, so that it has its own copy of the
    /// metadata even when other brokers are unreachable.
    fn follow_brokers(&mut self, image: &MetadataImage) {
        let group = GroupId::METADATA;
        if let Some(replica) = self.groups.get_mut(&group)
            && replica.group.follow_brokers(image)
        {
            self.dirty.add(&mut replica.group, Change::Any);
        }
    }

    fn delete_topic<P>(&mut self, now: Now, topic: &TopicImage, effects: &mut Vec<Effect<P>>) {
        for partition in &topic.partitions {
            self.with_partition(now, partition.group, effects, Partition::refuse_writers);
            self.delete_group(now, partition.group, effects);
        }
    }

    fn delete_group<P>(&mut self, now: Now, group: GroupId, effects: &mut Vec<Effect<P>>) {
        let known = self.touch(now, group, effects, |replica, turn| {
            replica.with_kind(turn, GroupKind::refuse_all);
            replica.group.refuse_reads(turn);
        });
        if !known {
            return;
        }

        if let Some(removed) = self.groups.remove(&group) {
            self.timers.rearm(group, removed.group.armed, None);
        }

        effects.push(Effect::Delete {
            group,
            followed: self.image.applied,
        });
    }

    /// Deletes the files found at startup that belong to deleted topics. Only a committed deletion counts: the files of
    /// a Raft group that the metadata does not mention are kept.
    fn delete_leftovers<P>(&mut self, image: &MetadataImage, effects: &mut Vec<Effect<P>>) {
        let deleted = &image.deleted_groups;
        self.found.retain(|group| {
            if deleted.contains(*group) {
                effects.push(Effect::Delete {
                    group: *group,
                    followed: image.applied,
                });
            }
            !deleted.contains(*group)
        });
    }

    /// Deletes this broker's former replica of a partition, if it had one. The partition's Raft group has already
    /// completed the replica's removal.
    fn delete_former_replica<P>(
        &mut self,
        now: Now,
        partition: &PartitionRecord,
        effects: &mut Vec<Effect<P>>,
    ) {
        let had_one = |changes: &ReplicaChanges| changes.former.contains(&self.config.node);
        if !partition.changes.as_deref().is_some_and(had_one) {
            return;
        }

        let group = partition.group;
        self.delete_group(now, group, effects);

        // The previous process stopped before it deleted the files.
        if self.found.remove(&group) {
            effects.push(Effect::Delete {
                group,
                followed: self.image.applied,
            });
        }
    }

    /// Asks the controller for a new replica in place of a lost or corrupt one. Must run after
    /// [`Self::delete_former_replica`]. Otherwise the Raft group could add the broker again and rely on the old
    /// replica, which is about to be deleted.
    fn request_new_replica<P>(
        &self,
        topic: &TopicImage,
        index: PartitionIndex,
        partition: &PartitionRecord,
    ) -> Option<Effect<P>> {
        let node = self.config.node;
        if !self.image.can_run(node, machine_of(&topic.configs)) {
            return None;
        }

        let assignment_epoch = partition.changes.as_ref()?.assignment_epoch;
        let report = RebuildStep {
            id: topic.id,
            index,
            node,
            assignment_epoch,
            fate: ReplicaFate::Gone,
        };
        partition
            .may_rebuild_on(node)
            .then(|| Effect::Report(Box::new(ControllerCommand::ReportReplica(report))))
    }

    fn follow_topic<P>(&mut self, now: Now, topic: &TopicImage, effects: &mut Vec<Effect<P>>) {
        let settings = Settings::of_topic(topic);
        let config = settings.log_config();
        for (index, partition) in (0..).map(PartitionIndex).zip(&topic.partitions) {
            let id = partition.group;
            let here = id.get() % u64::from(self.config.shards) == u64::from(self.config.shard);
            if !here {
                continue;
            }

            if !partition.replicas.contains(&self.config.node) {
                self.delete_former_replica(now, partition, effects);
                effects.extend(self.request_new_replica(topic, index, partition));
                continue;
            }

            let preferred = preferred_leader(&self.image, partition);
            let was_removed = partition
                .changes
                .as_deref()
                .is_some_and(|changes| changes.former.contains(&self.config.node));
            let Some(replica) = self.groups.get_mut(&id) else {
                self.found.remove(&id);
                if was_removed {
                    // After a power loss, the local metadata log may end between this replica's removal and its return:
                    // 1. The partition moves away from this broker, and back.
                    // 2. The new replica acknowledges records.
                    // 3. A restart that knows only the first move would delete them.
                    effects.push(Effect::Followed {
                        through: self.image.applied,
                    });
                }

                let mut new = Partition::new(topic.id, index, settings);
                new.is_internal = is_internal(&topic.name);
                new.place(partition);
                let kind = GroupKind::Partition(Box::new(new));
                let mut group = Group::of(partition, preferred, self.config.node, config);
                if self.image.recoveries > 0 {
                    group.limit_recovery_wait(now.monotonic);
                }

                self.add(group, kind);
                effects.push(Effect::Open { group: id, config });
                continue;
            };

            if replica.kind.configure(settings) {
                self.timers
                    .schedule_retention(now.monotonic + self.config.timings.retention_interval);
            }

            let group = &mut replica.group;
            if group.place(partition, preferred) {
                // The same holds for an old replica that stays, because one image had both its removal and its return.
                if was_removed && partition.adding().any(|node| node == self.config.node) {
                    effects.push(Effect::Followed {
                        through: self.image.applied,
                    });
                }

                if let Some(placed) = replica.kind.partition_mut() {
                    placed.place(partition);
                }
                self.dirty.add(group, Change::Any);
            }

            if group.log_config != config {
                group.log_config = config;
                effects.push(Effect::Configure { group: id, config });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::ShardConfig;
    use alloc::collections::BTreeMap;
    use alloc::vec;
    use raftline_proto::ids::{Index, NodeId, TopicId};

    /// The broker must delete its former replica even if it never sees metadata that lists that replica, as when its
    /// metadata log starts with a snapshot.
    #[test]
    fn a_replica_removed_while_the_broker_was_down_is_deleted_at_startup() {
        let changes = |former| ReplicaChanges {
            former,
            ..ReplicaChanges::default()
        };

        for (former, is_let_go) in [(vec![NodeId(1)], true), (vec![NodeId(3)], false)] {
            let mut shard = Shard::new(ShardConfig::alone(NodeId(1)));
            shard.found([GroupId(7)], Index::ZERO);
            let partition = PartitionRecord {
                group: GroupId(7),
                replicas: vec![NodeId(2)],
                changes: Some(Box::new(changes(former))),
            };
            let topic = TopicImage::new(TopicId(1), "t".into(), vec![partition], BTreeMap::new());
            let mut image = MetadataImage {
                applied: Index(5),
                ..MetadataImage::default()
            };

            image.topics.insert(Arc::new(topic));
            let mut effects: Vec<Effect<()>> = Vec::new();
            shard.follow_image(Now::default(), Arc::new(image), &mut effects);

            let deleted = |effect: &Effect<()>| {
                matches!(
                    effect,
                    Effect::Delete {
                        group: GroupId(7),
                        ..
                    }
                )
            };
            assert_eq!(effects.iter().any(deleted), is_let_go, "{effects:?}");
        }
    }
}
