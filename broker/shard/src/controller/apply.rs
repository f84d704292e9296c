//! Applies committed metadata records to the image. The result is the same on every replica, and nothing here panics.
//!
//! An invalid record, which `plan` never produces, is skipped on every replica and reported. A bad entry therefore
//! cannot stop the cluster.

use super::broker_configs::is_cordoned;
use super::rebuilds::{changed, without_lost_replica};
use crate::image::schemas::SubjectVersion;
use crate::image::{MetadataImage, MetadataVoters, TopicImage};
use crate::limits::{FEATURE_LEVEL_MAX, TOPIC_OPTIONS_LEVEL};
use crate::old_formats::SETBACKS_LEVEL;
use crate::types::ApplyError;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use raftline_proto::balancer::MoveMark;
use raftline_proto::ids::{GroupId, NodeId, PartitionIndex};
use raftline_proto::limits::VOTERS_MAX;
use raftline_proto::links::LinkChange;
use raftline_proto::metadata::{MetadataRecord, PartitionRecord};

/// Applies one record to the image.
///
/// # Errors
/// Returns the reason why the record is invalid. The image is then unchanged.
pub fn apply(image: &mut MetadataImage, record: &MetadataRecord) -> Result<(), ApplyError> {
    match record {
        MetadataRecord::Cluster {
            id,
            name,
            feature_level,
        } => {
            if image.cluster.is_some() {
                return Err(
                    "the change sets the cluster id, but the cluster already has an id".into(),
                );
            }
            if *feature_level > FEATURE_LEVEL_MAX {
                return Err(ApplyError::NewerFeatureLevel);
            }
            image.cluster = Some((*id, name.clone()));
            image.feature_level = *feature_level;
            image.next_group = image.next_group.max(GroupId(1));
        }
        MetadataRecord::Broker(broker) => {
            let known = image.brokers.get(&broker.node);
            if known.is_some_and(|known| known.incarnation != broker.incarnation) {
                return Err(
                    "the change registers a broker that already has a different data directory"
                        .into(),
                );
            }

            if image.removed.contains(&(broker.node, broker.incarnation)) {
                return Err(
                    "the change registers a removed broker again with its old data directory"
                        .into(),
                );
            }

            Arc::make_mut(&mut image.brokers).insert(broker.node, broker.clone());
        }
        MetadataRecord::BrokerRemoved { node, incarnation } => {
            if !Arc::make_mut(&mut image.removed).insert((*node, *incarnation)) {
                return Err(
                    "the change removes a broker that was already removed from the cluster".into(),
                );
            }

            if image
                .brokers
                .get(node)
                .is_some_and(|known| known.incarnation == *incarnation)
            {
                Arc::make_mut(&mut image.brokers).remove(node);
                Arc::make_mut(&mut image.broker_configs).remove(node);
                Arc::make_mut(&mut image.balancer).drained.remove(node);

                let level = image.feature_level;
                change_partitions(image, |partition| {
                    without_lost_replica(partition, *node, level)
                });
            }
        }
        MetadataRecord::BrokerConfigured { node, configs } => {
            configure_broker(image, *node, configs)
        }
        MetadataRecord::TopicChange(change) => image.topic_changes.apply(change),
        MetadataRecord::Backups(state) => image.backups = Arc::clone(state),
        MetadataRecord::Balancer(state) => image.balancer = Arc::new(state.clone()),
        MetadataRecord::MovesMarked { id, marks } => {
            let topic = image
                .topics
                .edit(*id)
                .ok_or("the change marks moves of a topic that does not exist")?;
            mark_moves(topic, marks)?;
        }
        MetadataRecord::GroupConfigured { group, configs } if configs.is_empty() => {
            Arc::make_mut(&mut image.group_configs).remove(group);
        }
        MetadataRecord::GroupConfigured { group, configs } => {
            Arc::make_mut(&mut image.group_configs).insert(group.clone(), configs.clone());
        }
        MetadataRecord::CoordinatorVoters { voters, wanted } => {
            image.metadata_voters = Some(MetadataVoters {
                voters: voters.clone(),
                wanted: *wanted,
            });
        }
        MetadataRecord::CoordinatorRecovered { epoch } => {
            image.recoveries = *epoch;
            // The lost entries may have finished or cancelled the requested rebalance.
            Arc::make_mut(&mut image.balancer).requested_at = None;

            if image.feature_level >= SETBACKS_LEVEL {
                image.next_group = image.next_era();
            }
        }
        MetadataRecord::TableBound(binding) => image.access.bind(binding),
        MetadataRecord::Access(record) => {
            image.access.apply(record);
            image.links.note_access(record, None);
        }
        MetadataRecord::Link(change) => apply_link(image, change)?,
        MetadataRecord::TopicCreated {
            id,
            name,
            partitions,
            configs,
        } => {
            if image.topics.get(*id).is_some() || image.topics.named(name).is_some() {
                return Err("the topic to create already exists".into());
            }
            take_groups(image, partitions)?;
            let topic = TopicImage::new(*id, name.clone(), partitions.clone(), configs.clone());
            insert_with_defaults(image, topic);
        }
        MetadataRecord::TopicDefaults { configs } => {
            image.topic_defaults = Arc::new(configs.clone());

            let before = image.topics.clone();
            let topics = before
                .iter()
                .map(|topic| Arc::new(TopicImage::clone(topic).with_defaults(configs)));
            image.topics.replace(topics);
        }
        MetadataRecord::TopicDeleted { id } => {
            let topic = image
                .topics
                .remove(*id)
                .ok_or("the topic to delete does not exist")?;
            for partition in &topic.partitions {
                image.deleted_groups.insert(partition.group);
            }
        }
        MetadataRecord::TopicConfigured { id, configs } => {
            let topic = image
                .topics
                .get(*id)
                .ok_or("the topic to configure does not exist")?;
            let configured = TopicImage {
                configs: configs.clone(),
                inherited: BTreeSet::new(),
                fallbacks: BTreeMap::new(),
                has_default_replication: false,
                ..TopicImage::clone(topic)
            };
            insert_with_defaults(image, configured);
        }
        MetadataRecord::PartitionsAdded { id, partitions } => {
            let topic = image
                .topics
                .get(*id)
                .ok_or("the change adds partitions to a topic that does not exist")?;
            let mut grown = TopicImage::clone(topic);
            take_groups(image, partitions)?;
            grown.partitions.extend(partitions.iter().cloned());
            image.topics.insert(Arc::new(grown));
        }
        MetadataRecord::PartitionPlaced {
            id,
            index,
            partition,
        } => {
            let topic = image
                .topics
                .get(*id)
                .ok_or("the change reassigns a partition of a topic that does not exist")?;
            check_placement(topic, *index, partition)?;
            image.topics.set_partition(*id, *index, partition);

            if let Some(setback) = partition.setbacks().last() {
                image.next_group = image.next_group.max(GroupId(setback.stamp.0));
            }
        }
        MetadataRecord::LeadersPinned {
            id,
            partitions,
            is_pinned,
        } => {
            let topic = image
                .topics
                .edit(*id)
                .ok_or("the change sets the preferred leaders of a topic that does not exist")?;

            match is_pinned {
                true => topic.pinned.extend(partitions),
                false => topic
                    .pinned
                    .retain(|index| partitions.binary_search(index).is_err()),
            }
        }
        MetadataRecord::FeatureLevel { level } => {
            if *level <= image.feature_level {
                return Err("the new feature level is not higher than the current one".into());
            }
            if *level > FEATURE_LEVEL_MAX {
                return Err(ApplyError::NewerFeatureLevel);
            }

            // The brokers' options now reach the existing topics, and must not shorten their retention.
            if image.feature_level < TOPIC_OPTIONS_LEVEL && *level >= TOPIC_OPTIONS_LEVEL {
                let before = image.topics.clone();
                let defaults = &image.topic_defaults;
                let topics = before
                    .iter()
                    .map(|topic| Arc::new(TopicImage::clone(topic).with_floors(defaults)));
                image.topics.replace(topics);
            }
            image.feature_level = *level;
        }
        MetadataRecord::Groups { .. } => {
            return Err("this type of change is valid only inside a metadata snapshot".into());
        }
        MetadataRecord::ProducerIds { next } => {
            if *next < image.next_producer {
                return Err("producer ids would be allocated twice".into());
            }
            image.next_producer = *next;
        }
        MetadataRecord::Schema {
            context,
            id,
            schema,
        } => image.schemas.add(context, *id, schema)?,
        MetadataRecord::SubjectVersion {
            subject,
            version,
            id,
            is_deleted,
        } => {
            let id = *id;
            let is_deleted = *is_deleted;
            image
                .schemas
                .set_version(subject, *version, SubjectVersion { id, is_deleted })?;
        }
        MetadataRecord::SubjectVersionRemoved { subject, version } => {
            image.schemas.remove_version(subject, *version)?;
        }
        MetadataRecord::SubjectConfigured { subject, configs } => {
            image.schemas.configure(subject, configs)
        }
        MetadataRecord::SchemaIds { .. } => {
            return Err("this type of change is valid only inside a metadata snapshot".into());
        }
    }

    Ok(())
}

fn configure_broker(image: &mut MetadataImage, node: NodeId, configs: &BTreeMap<String, String>) {
    let was_cordoned = is_cordoned(image, node);
    if configs.is_empty() {
        Arc::make_mut(&mut image.broker_configs).remove(&node);
    } else {
        Arc::make_mut(&mut image.broker_configs).insert(node, configs.clone());
    }

    if was_cordoned && !is_cordoned(image, node) {
        Arc::make_mut(&mut image.balancer).drained.remove(&node);
    }
}

pub(super) fn mark_moves(
    topic: &mut TopicImage,
    marks: &BTreeMap<PartitionIndex, MoveMark>,
) -> Result<(), &'static str> {
    if marks
        .keys()
        .any(|index| index.0 as usize >= topic.partitions.len())
    {
        return Err("the change marks a move of a partition that does not exist");
    }

    topic.move_marks.extend(marks);
    Ok(())
}

fn insert_with_defaults(image: &mut MetadataImage, topic: TopicImage) {
    let topic = topic.with_defaults(&image.topic_defaults);
    image.topics.insert(Arc::new(topic));
}

fn apply_link(image: &mut MetadataImage, change: &LinkChange) -> Result<(), &'static str> {
    match change {
        LinkChange::Set(link) => image.links.insert(Arc::clone(link)),
        LinkChange::Deleted { name } => image.links.remove(name),
        LinkChange::Topic { id, link } => {
            let topic = image
                .topics
                .get(*id)
                .ok_or("the topic to link does not exist")?;
            let linked = TopicImage {
                link: Some(Arc::clone(link)),
                ..TopicImage::clone(topic)
            };
            insert_with_defaults(image, linked);
        }
        LinkChange::Access { link, change } => {
            if image.links.get(link).is_none() {
                return Err("the link that changes an ACL or a quota does not exist");
            }
            image.access.apply(change);
            image.links.note_access(change, Some(link.as_str()));
        }
    }

    Ok(())
}

/// Replaces each partition for which `change` returns a new record.
fn change_partitions(
    image: &mut MetadataImage,
    change: impl Fn(&PartitionRecord) -> Option<PartitionRecord>,
) {
    let topics: Vec<Arc<TopicImage>> = image
        .topics
        .iter()
        .filter_map(|topic| changed(topic, &change))
        .collect();
    for topic in topics {
        image.topics.insert(topic);
    }
}

/// Replaces the partition at `index` with its reassigned version.
pub(super) fn place_partition(
    topic: &mut TopicImage,
    index: PartitionIndex,
    partition: &PartitionRecord,
) -> Result<(), &'static str> {
    check_placement(topic, index, partition)?;
    topic.partitions[index.0 as usize].clone_from(partition);
    Ok(())
}

fn check_placement(
    topic: &TopicImage,
    index: PartitionIndex,
    partition: &PartitionRecord,
) -> Result<(), &'static str> {
    let known = topic.partitions.get(index.0 as usize);
    if known.is_none_or(|known| known.group != partition.group) {
        return Err("the partition to reassign does not exist");
    }

    let wanted: Vec<NodeId> = partition.wanted().collect();
    if wanted.is_empty() {
        return Err("the change would leave a partition with no replicas");
    }

    if wanted.len() > VOTERS_MAX {
        return Err("the change would give a partition more replicas than Raftline supports");
    }
    if has_repeats(&partition.replicas) {
        return Err("the change would put two replicas of a partition on one broker");
    }

    Ok(())
}

fn has_repeats(nodes: &[NodeId]) -> bool {
    nodes
        .iter()
        .enumerate()
        .any(|(nth, node)| nodes[..nth].contains(node))
}

/// Validates new partitions. Also advances the counter for Raft group ids past the ids that those partitions use.
fn take_groups(
    image: &mut MetadataImage,
    partitions: &[PartitionRecord],
) -> Result<(), &'static str> {
    let mut next = image.next_group;
    for partition in partitions {
        if partition.group < next || partition.group == GroupId::METADATA {
            return Err("a Raft group id would be assigned to two partitions");
        }
        if partition.replicas.is_empty() {
            return Err("a partition has no replicas");
        }

        // Every replica votes, and Raft panics if there are more than `VOTERS_MAX` voters.
        if partition.replicas.len() > VOTERS_MAX {
            return Err("a partition has more replicas than the maximum that Raftline supports");
        }
        if has_repeats(&partition.replicas) {
            return Err("a partition has two replicas on one broker");
        }

        next = GroupId(partition.group.get().saturating_add(1));
    }

    image.next_group = next;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::collections::BTreeMap;
    use alloc::string::String;
    use alloc::vec;
    use alloc::vec::Vec;
    use raftline_proto::ids::{ClusterId, Incarnation, ProducerId, TopicId};
    use raftline_proto::metadata::BrokerRecord;

    fn topic(id: u128, name: &str, groups: &[u64]) -> MetadataRecord {
        let partition = |group: &u64| PartitionRecord {
            group: GroupId(*group),
            replicas: vec![NodeId(1)],
            changes: None,
        };
        let partitions: Vec<PartitionRecord> = groups.iter().map(partition).collect();

        MetadataRecord::TopicCreated {
            id: TopicId(id),
            name: name.into(),
            partitions,
            configs: BTreeMap::new(),
        }
    }

    fn placed(replicas: Vec<u32>) -> Vec<PartitionRecord> {
        vec![PartitionRecord {
            group: GroupId(3),
            replicas: replicas.into_iter().map(NodeId).collect(),
            changes: None,
        }]
    }

    fn placed_topic(replicas: Vec<u32>) -> MetadataRecord {
        let id = TopicId(2);
        let partitions = placed(replicas);
        MetadataRecord::TopicCreated {
            id,
            name: "b".into(),
            partitions,
            configs: BTreeMap::new(),
        }
    }

    fn broker(node: u32, incarnation: u64) -> MetadataRecord {
        let incarnation = Incarnation(incarnation);
        MetadataRecord::Broker(BrokerRecord {
            node: NodeId(node),
            incarnation,
            grpc_address: String::new(),
            rack: None,
            machines: [].into(),
            kafka: BTreeMap::new(),
        })
    }

    fn cluster(feature_level: u32) -> MetadataRecord {
        MetadataRecord::Cluster {
            id: ClusterId(1),
            name: "c".into(),
            feature_level,
        }
    }

    fn image() -> MetadataImage {
        let mut image = MetadataImage::default();
        for record in [cluster(1), broker(1, 11), topic(1, "a", &[1, 2])] {
            apply(&mut image, &record).expect("applies");
        }
        image
    }

    #[test]
    fn invalid_records_leave_the_image_unchanged() {
        let poison = [
            cluster(1),
            broker(1, 12),
            topic(1, "other", &[3]),
            topic(2, "a", &[3]),
            topic(2, "b", &[2]),
            topic(2, "b", &[4, 3]),
            topic(2, "b", &[0]),
            MetadataRecord::TopicDeleted { id: TopicId(9) },
            MetadataRecord::TopicConfigured {
                id: TopicId(9),
                configs: BTreeMap::new(),
            },
            MetadataRecord::PartitionsAdded {
                id: TopicId(9),
                partitions: Vec::new(),
            },
            MetadataRecord::FeatureLevel { level: 1 },
            MetadataRecord::Groups {
                next: GroupId(9),
                deleted: Vec::new(),
            },
            MetadataRecord::FeatureLevel {
                level: FEATURE_LEVEL_MAX + 1,
            },
            placed_topic(Vec::new()),
            placed_topic((1..=10).collect()),
            placed_topic((1..=16).collect()),
            placed_topic(vec![1, 2, 1]),
            MetadataRecord::PartitionsAdded {
                id: TopicId(1),
                partitions: placed((1..=10).collect()),
            },
        ];

        let before = image();
        for record in poison {
            let mut image = before.clone();
            assert!(apply(&mut image, &record).is_err(), "{record:?}");
            assert_eq!(image, before, "{record:?}");
        }
    }

    #[test]
    fn a_partition_may_have_the_maximum_number_of_voters() {
        let mut image = image();
        apply(&mut image, &placed_topic((1..=9).collect())).expect("applies");
        assert_eq!(VOTERS_MAX, 9);
    }

    #[test]
    fn an_unsupported_feature_level_is_rejected() {
        let mut image = MetadataImage::default();
        assert!(apply(&mut image, &cluster(FEATURE_LEVEL_MAX + 1)).is_err());
        assert_eq!(image, MetadataImage::default());
    }

    #[test]
    fn the_next_producer_id_never_decreases() {
        let mut image = image();
        apply(
            &mut image,
            &MetadataRecord::ProducerIds {
                next: ProducerId(5),
            },
        )
        .expect("applies");
        assert!(
            apply(
                &mut image,
                &MetadataRecord::ProducerIds {
                    next: ProducerId(4)
                }
            )
            .is_err()
        );
        assert_eq!(image.next_producer, ProducerId(5));
    }

    #[test]
    fn deleting_a_topic_records_its_groups_as_deleted() {
        let mut image = image();
        apply(&mut image, &MetadataRecord::TopicDeleted { id: TopicId(1) }).expect("applies");
        assert!(image.topics.is_empty() && image.topics.named("a").is_none());
        assert!(
            image.deleted_groups.contains(GroupId(1)) && image.deleted_groups.contains(GroupId(2))
        );
        assert!(!image.deleted_groups.contains(GroupId(3)));
        assert_eq!(image.next_group, GroupId(3), "group ids are never reused");
    }
}
