//! The metadata image and what follows from it: shard 0 publishes it, every shard opens, configures and deletes its
//! groups by it.

use crate::coordinator::broker_configs::preferred_leader;
use crate::coordinator::configs::Settings;
use crate::group::{Group, Stage};
use crate::image::{MetadataImage, TopicImage};
use crate::kind::Kind;
use crate::limits::MOVES_LEVEL;
use crate::partition::Partition;
use crate::shard::Shard;
use crate::types::{CoordinatorCommand, Effect, RebuildStep, ReplicaFate};
use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use raftline_proto::ids::{GroupId, PartitionIndex};
use raftline_proto::metadata::{PartitionRecord, ReplicaChanges};
use raftline_proto::time::Now;

impl Shard {
    /// Publishes the coordinator's image if it changed, and follows it.
    pub(crate) fn publish_image<P>(&mut self, now: Now, effects: &mut Vec<Effect<P>>) {
        let Some(replica) = self.groups.get(&GroupId::COORDINATOR) else { return };
        let (Some(image), Stage::Open(_) | Stage::Closed(_)) = (replica.kind.image(), &replica.group.stage)
        else {
            // While it is replayed, the image runs through the past: topics that are long gone would be opened.
            return;
        };
        if image.applied <= self.image.applied || image.applied < self.followed {
            return;
        }
        let image = image.clone();
        effects.push(Effect::PublishImage(image.clone()));
        self.follow_image(now, image, effects);
    }

    /// Opens, configures and deletes groups so that they are those of `image`.
    pub(crate) fn follow_image<P>(
        &mut self,
        now: Now,
        image: Arc<MetadataImage>,
        effects: &mut Vec<Effect<P>>,
    ) {
        // A power cut may take the end of the coordinator's log here, though not of a majority. What was deleted by it is no
        // group of this node any more, and its files are gone:
        // 1. the topic's deletion is committed, and its logs are removed here;
        // 2. after a power cut the coordinator's log ends before that, here and on another node;
        // 3. both open an empty log of the group, one is elected, and a third that still has the entries is told to cut them.
        if image.applied < self.followed {
            self.passed_over = Some(image);
            return;
        }
        self.passed_over = None;
        if image.applied <= self.image.applied {
            return;
        }
        let before = core::mem::replace(&mut self.image, image.clone());
        if !Arc::ptr_eq(&before.brokers, &image.brokers)
            || before.coordinators != image.coordinators
            || before.feature_level != image.feature_level
        {
            self.follow_brokers(&image);
        }
        if before.feature_level != image.feature_level {
            // Damaged replicas may have waited for it.
            self.dirty.extend(self.groups.iter().filter(|(_, it)| it.group.is_closed()).map(|(id, _)| *id));
        }
        let changed = image.topics.changed_since(&before.topics);
        for topic in changed.iter().filter_map(|id| before.topics.get(*id)) {
            // Between two images a topic may be deleted and made anew with the same id, by a request that came late or twice. Its
            // groups are others: numbers are never used again.
            let first = |topic: &TopicImage| topic.partitions.first().map(|partition| partition.group);
            if image.topics.get(topic.id).is_none_or(|topic_now| first(topic_now) != first(topic)) {
                self.delete_topic(now, topic, effects);
            }
        }
        let own = |image: &MetadataImage| image.brokers.get(&self.config.node).map(|own| own.incarnation);
        if own(&before) == own(&image) && before.broker_configs == image.broker_configs {
            for topic in changed.iter().filter_map(|id| image.topics.get(*id)) {
                if !before.topics.get(topic.id).is_some_and(|known| Arc::ptr_eq(known, topic)) {
                    self.follow_topic(now, topic, effects);
                }
            }
        } else {
            // An empty disk may get the metadata before it is registered. The replicas that it asked for until then were not given.
            // And priorities may be others.
            self.look_for_room(now, effects);
            for topic in image.topics.iter() {
                self.follow_topic(now, topic, effects);
            }
        }
        self.delete_leftovers(&image, effects);
    }

    /// A closed replica's log is repaired: it begins as after a restart.
    pub(super) fn reopen<P>(&mut self, now: Now, id: GroupId, effects: &mut Vec<Effect<P>>) {
        let Some(closed) = self.groups.remove(&id) else { return };
        self.timers.rearm(id, closed.group.armed, None);
        let image = Arc::clone(&self.image);
        match &closed.kind {
            Kind::Coordinator(coordinator) => {
                self.open_coordinator(coordinator.emptied(), effects);
                self.follow_brokers(&image);
            }
            Kind::Partition(partition) => {
                if let Some(topic) = image.topics.get(partition.topic) {
                    self.follow_topic(now, topic, effects);
                }
            }
        }
        if let Some(replica) = self.groups.get_mut(&id) {
            replica.group.reopened = Some(now.monotonic);
        }
    }

    /// Puts a new, empty replica of a partition in the place of the one that is here.
    pub(super) fn renew<P>(&mut self, now: Now, id: GroupId, effects: &mut Vec<Effect<P>>) {
        let partition = self.groups.get(&id).and_then(|replica| replica.kind.partition());
        if let Some(topic) = partition.and_then(|(topic, _)| self.image.topics.get(topic).cloned()) {
            self.delete_group(now, id, effects);
            self.follow_topic(now, &topic, effects);
        }
    }

    /// Every broker has a copy of the metadata, so that it knows what to do whoever else is in reach.
    fn follow_brokers(&mut self, image: &MetadataImage) {
        let group = GroupId::COORDINATOR;
        if image.feature_level >= MOVES_LEVEL
            && let Some(replica) = self.groups.get_mut(&group)
            && replica.group.copy_to(image)
        {
            self.dirty.insert(group);
        }
    }

    fn delete_topic<P>(&mut self, now: Now, topic: &TopicImage, effects: &mut Vec<Effect<P>>) {
        for partition in &topic.partitions {
            self.ask_partition(now, partition.group, effects, Partition::refuse_writers);
            self.delete_group(now, partition.group, effects);
        }
    }

    fn delete_group<P>(&mut self, now: Now, group: GroupId, effects: &mut Vec<Effect<P>>) {
        let known = self.touch(now, group, effects, |replica, turn| {
            replica.tell(turn, Kind::refuse_all);
            replica.group.refuse_reads(turn);
        });
        if !known {
            return;
        }
        self.dirty.remove(&group);
        if let Some(removed) = self.groups.remove(&group) {
            self.timers.rearm(group, removed.group.armed, None);
        }
        effects.push(Effect::Delete { group, followed: self.image.applied });
    }

    /// Deletes what was found on the disk at the start and belongs to a topic that was deleted before the process
    /// stopped. Only a committed deletion counts: a group that the image does not know is kept.
    fn delete_leftovers<P>(&mut self, image: &MetadataImage, effects: &mut Vec<Effect<P>>) {
        let deleted = &image.deleted_groups;
        self.found.retain(|group| {
            if deleted.contains(*group) {
                effects.push(Effect::Delete { group: *group, followed: image.applied });
            }
            !deleted.contains(*group)
        });
    }

    /// A partition has no replica on this node. If it had one, that goes: the group has settled without it.
    fn let_go<P>(&mut self, now: Now, partition: &PartitionRecord, effects: &mut Vec<Effect<P>>) {
        let had_one = |changes: &ReplicaChanges| changes.former.contains(&self.config.node);
        if !partition.changes.as_deref().is_some_and(had_one) {
            return;
        }
        let group = partition.group;
        self.delete_group(now, group, effects);
        // The process stopped before it came to that.
        if self.found.remove(&group) {
            effects.push(Effect::Delete { group, followed: self.image.applied });
        }
    }

    /// Asks for a new replica in the place of one that was lost or damaged here. Only after [`Self::let_go`]: the group must not count on the
    /// old one again, which is about to be deleted.
    fn ask_back<P>(
        &self,
        topic: &TopicImage,
        index: PartitionIndex,
        partition: &PartitionRecord,
    ) -> Option<Effect<P>> {
        let (node, wish) = (self.config.node, partition.changes.as_ref()?.wish);
        let report = RebuildStep { id: topic.id, index, node, wish, fate: ReplicaFate::Gone };
        partition
            .takes_back(node)
            .then(|| Effect::Report(Box::new(CoordinatorCommand::ReportReplica(report))))
    }

    fn follow_topic<P>(&mut self, now: Now, topic: &TopicImage, effects: &mut Vec<Effect<P>>) {
        let settings = Settings::of(&topic.configs);
        let config = settings.log_config();
        for (index, partition) in (0..).map(PartitionIndex).zip(&topic.partitions) {
            let id = partition.group;
            let here = id.get() % u64::from(self.config.shards) == u64::from(self.config.shard);
            if !here {
                continue;
            }
            if !partition.replicas.contains(&self.config.node) {
                self.let_go(now, partition, effects);
                effects.extend(self.ask_back(topic, index, partition));
                continue;
            }
            let preferred = preferred_leader(&self.image, partition);
            let Some(replica) = self.groups.get_mut(&id) else {
                self.found.remove(&id);
                if partition
                    .changes
                    .as_deref()
                    .is_some_and(|changes| changes.former.contains(&self.config.node))
                {
                    // After a power cut the coordinator's log may end here where this replica was to go, and not say yet that
                    // it is wanted again:
                    // 1. the partition moves away from this node, and back;
                    // 2. the new replica acknowledges records;
                    // 3. a start that knows of the first move alone would delete them.
                    effects.push(Effect::Followed { through: self.image.applied });
                }
                let mut new = Partition::new(topic.id, index, settings);
                new.place(partition, self.image.feature_level);
                let kind = Kind::Partition(Box::new(new));
                self.add(Group::of(partition, preferred, self.config.node, config), kind);
                effects.push(Effect::Open { group: id, config });
                continue;
            };
            if replica.kind.configure(settings) {
                self.timers.want_retention(now.monotonic + self.config.timings.retention_interval);
            }
            let group = &mut replica.group;
            if group.place(partition, preferred) {
                if let Some(placed) = replica.kind.partition_mut() {
                    placed.place(partition, self.image.feature_level);
                }
                self.dirty.insert(id);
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

    /// The metadata begin with a snapshot, say: nothing tells any more that there was a replica here.
    #[test]
    fn a_replica_that_had_to_go_while_the_process_was_down_goes_at_its_start() {
        let changes = |former| ReplicaChanges { former, ..ReplicaChanges::default() };
        for (former, is_let_go) in [(vec![NodeId(1)], true), (vec![NodeId(3)], false)] {
            let mut shard = Shard::new(ShardConfig::alone(NodeId(1)));
            shard.found([GroupId(7)], Index::ZERO);
            let partition = PartitionRecord {
                group: GroupId(7),
                replicas: vec![NodeId(2)],
                changes: Some(Box::new(changes(former))),
            };
            let topic = TopicImage::new(TopicId(1), "t".into(), vec![partition], BTreeMap::new());
            let mut image = MetadataImage { applied: Index(5), ..MetadataImage::default() };
            image.topics.insert(Arc::new(topic));
            let mut effects: Vec<Effect<()>> = Vec::new();
            shard.follow_image(Now::default(), Arc::new(image), &mut effects);
            let deleted = |effect: &Effect<()>| matches!(effect, Effect::Delete { group: GroupId(7), .. });
            assert_eq!(effects.iter().any(deleted), is_let_go, "{effects:?}");
        }
    }
}
