//! Snapshots of the metadata image, stored in the metadata group's log (docs/decisions/0014): when the leader writes
//! one, how a replica restores one, and how much of the log can then be trimmed.

use super::Controller;
use super::apply::{apply, mark_moves, place_partition};
use crate::group::context::Context;
use crate::group::tail::{TailBody, TailEntry};
use crate::group_ranges::GroupRanges;
use crate::image::schemas::SubjectVersion;
use crate::image::{MetadataImage, Schemas, TopicImage};
use crate::limits::{FEATURE_LEVEL_MAX, SNAPSHOT_PART_BYTES};
use crate::types::ApplyError;
use crate::types::{DiskSpace, Effect, RemovalReason, Trim};
use alloc::string::ToString;
use alloc::sync::Arc;
use alloc::vec::Vec;
use raftline_proto::backups::BackupState;
use raftline_proto::balancer::BalancerState;
use raftline_proto::entry::EntryBody;
use raftline_proto::ids::{EntryId, Index, Offset, PartitionIndex, SchemaId};
use raftline_proto::limits::{METADATA_RECORDS_MAX, TEXT_BYTES_MAX};
use raftline_proto::links::LinkChange;
use raftline_proto::metadata::{MetadataRecord, PartitionRecord, Schema};
use raftline_proto::payload::encode_metadata;
use raftline_proto::snapshot::SnapshotPart;

/// The positions of the committed snapshots in the log.
#[derive(Clone, Debug, Default)]
pub(super) struct Snapshots {
    /// The first entry of the latest complete snapshot.
    last: Option<Index>,
    /// The first entry of the second most recent snapshot. The log is kept from this entry on.
    kept: Option<Index>,
    /// The metadata snapshot whose parts are currently being applied from the log: the id of its first entry, and its
    /// parts so far.
    reading: Option<(EntryId, Vec<SnapshotPart>)>,
    /// The estimated cost of replaying the metadata changes since the latest complete snapshot, in units of about one
    /// ordinary change; see [`weight`].
    changes: usize,
}

impl Snapshots {
    /// Adds the next part of a snapshot. Returns all parts once the snapshot is complete.
    fn read(&mut self, id: EntryId, part: &SnapshotPart) -> Option<Vec<SnapshotPart>> {
        let (first, mut parts) = match self.reading.take() {
            Some((first, parts)) if part.part > 0 => (first, parts),
            _ => (id, Vec::new()),
        };

        // Parts from different terms never combine: a new leader starts its own snapshot.
        let follows = first.term == id.term && id.index.since(first.index) == parts.len() as u64;
        if !follows || part.part as usize != parts.len() {
            return None;
        }

        parts.push(part.clone());
        if !part.is_last {
            self.reading = Some((first, parts));
            return None;
        }

        self.kept = self.last.replace(first.index);
        self.changes = 0;
        Some(parts)
    }
}

/// Applies the next log entry to the metadata `image`, and calls `ignored` for each invalid record. If `image` lacks
/// earlier entries, changes are skipped until the log reaches a snapshot, which replaces `image`.
pub(super) fn apply_entry(
    image: &mut MetadataImage,
    snapshots: &mut Snapshots,
    entry: &TailEntry,
    mut ignored: impl FnMut(ApplyError),
) {
    let follows = entry.id.index == image.applied.next();
    match &entry.body {
        TailBody::Metadata(records) if follows => {
            for record in records {
                snapshots.changes += weight(record);
                apply(image, record).unwrap_or_else(&mut ignored);
            }
        }
        TailBody::Snapshot(part) => {
            if let Some(parts) = snapshots.read(entry.id, part) {
                if follows {
                    debug_assert_eq!(
                        restored(image, &parts).as_ref(),
                        Ok(&*image),
                        "internal error: a metadata snapshot differs from the metadata that the preceding \
                         log entries produce"
                    );
                } else {
                    match restored(image, &parts) {
                        Ok(whole) => {
                            *image = MetadataImage {
                                applied: entry.id.index,
                                term: entry.id.term,
                                ..whole
                            }
                        }
                        Err(reason) => ignored(reason),
                    }
                }
            }
        }
        TailBody::Metadata(_) | TailBody::Plain | TailBody::Data(_) | TailBody::Command(_) => {}
    }

    if follows {
        image.applied = entry.id.index;
        image.term = entry.id.term;
    }
}

impl Controller {
    /// Writes a snapshot if so many changes have accumulated that replaying them would slow down startup.
    pub fn snapshot_if_due<P>(&mut self, context: &mut Context<'_, '_, P>) {
        let Some(image) = self.planned() else { return };
        let is_due =
            self.snapshots.changes >= context.config().snapshot_after.max(image_weight(image));
        if is_due {
            self.snapshot(context);
        }
    }

    /// Proposes all parts of a metadata snapshot consecutively, so that no change comes between them. Returns the last
    /// entry, or `None` if a snapshot is not possible now.
    pub(super) fn snapshot<P>(&mut self, context: &mut Context<'_, '_, P>) -> Option<EntryId> {
        let admission = context.admission();
        let is_snapshot = |entry: &TailEntry| matches!(entry.body, TailBody::Snapshot(_));
        if admission.draining
            || admission.disk != DiskSpace::Enough
            || context.tail().pending().any(is_snapshot)
        {
            return None;
        }

        let mut last = None;
        for part in parts(self.planned()?) {
            last = context.propose(EntryBody::Snapshot(part), None).ok();
            if last.is_none() {
                // Too many entries are uncommitted, or leadership is being transferred. The parts written so far are
                // ignored.
                self.snapshots.changes = 0;
                break;
            }
        }

        last
    }

    /// Trims the log below the second most recent snapshot.
    pub fn trim_log<P>(&self, context: &mut Context<'_, '_, P>) {
        let start = context.tail().start().previous.index;
        if let Some(up_to) = self.snapshots.kept.filter(|kept| *kept > start.next())
            && context.is_open()
        {
            let trim = Trim {
                below: Offset::ZERO,
                reason: RemovalReason::Snapshot,
                up_to,
                kept_from: None,
            };

            context.effect(Effect::Trim {
                group: context.id(),
                trim,
            });
        }
    }
}

/// Estimates the cost of replaying a record at startup.
fn weight(record: &MetadataRecord) -> usize {
    match record {
        MetadataRecord::TopicCreated { partitions, .. }
        | MetadataRecord::PartitionsAdded { partitions, .. } => 1 + partitions.len(),
        MetadataRecord::Cluster { .. }
        | MetadataRecord::Broker(_)
        | MetadataRecord::BrokerRemoved { .. }
        | MetadataRecord::BrokerConfigured { .. }
        | MetadataRecord::GroupConfigured { .. }
        | MetadataRecord::CoordinatorRecovered { .. }
        | MetadataRecord::CoordinatorVoters { .. }
        | MetadataRecord::TopicDeleted { .. }
        | MetadataRecord::TopicDefaults { .. }
        | MetadataRecord::TopicConfigured { .. }
        | MetadataRecord::TopicChange(_)
        | MetadataRecord::PartitionPlaced { .. }
        | MetadataRecord::LeadersPinned { .. }
        | MetadataRecord::Backups(_)
        | MetadataRecord::Balancer(_)
        | MetadataRecord::MovesMarked { .. }
        | MetadataRecord::FeatureLevel { .. }
        | MetadataRecord::Groups { .. }
        | MetadataRecord::ProducerIds { .. }
        | MetadataRecord::SubjectVersion { .. }
        | MetadataRecord::SubjectVersionRemoved { .. }
        | MetadataRecord::SubjectConfigured { .. }
        | MetadataRecord::Access(_)
        | MetadataRecord::TableBound(_)
        | MetadataRecord::Link(_)
        | MetadataRecord::SchemaIds { .. } => 1,
        MetadataRecord::Schema { .. } => 1 + record_bytes(record) / SCHEMA_BYTES_PER_WEIGHT,
    }
}

/// Replaying this many bytes of a schema costs about as much as one ordinary change.
const SCHEMA_BYTES_PER_WEIGHT: usize = 4096;

/// Estimates the cost of restoring a snapshot of `image`, in units of about one ordinary metadata change.
fn image_weight(image: &MetadataImage) -> usize {
    let schema_bytes = usize::try_from(image.schemas.bytes()).unwrap_or(usize::MAX);
    let schemas = 2 * image.schemas.len() + schema_bytes / SCHEMA_BYTES_PER_WEIGHT;
    image.topics.len()
        + image.topics.partition_count()
        + schemas
        + image.access.count()
        + image.group_configs.len()
}

/// Serialises the image into snapshot parts, one per entry. Returns no parts until the cluster has an id.
#[must_use]
pub fn parts(image: &MetadataImage) -> Vec<SnapshotPart> {
    let Some((id, name)) = image.cluster.clone() else {
        return Vec::new();
    };

    let cluster = MetadataRecord::Cluster {
        id,
        name,
        feature_level: image.feature_level,
    };
    let groups = MetadataRecord::Groups {
        next: image.next_group,
        deleted: image.deleted_groups.iter().collect(),
    };

    let ids = MetadataRecord::ProducerIds {
        next: image.next_producer,
    };
    let removed = image.removed.iter();
    let removed = removed.map(|(node, incarnation)| MetadataRecord::BrokerRemoved {
        node: *node,
        incarnation: *incarnation,
    });

    let voters = image
        .metadata_voters
        .iter()
        .map(|now| MetadataRecord::CoordinatorVoters {
            voters: now.voters.clone(),
            wanted: now.wanted,
        });
    let brokers = removed
        .chain(voters)
        .chain(image.brokers.values().cloned().map(MetadataRecord::Broker));

    let configured =
        image
            .broker_configs
            .iter()
            .map(|(node, configs)| MetadataRecord::BrokerConfigured {
                node: *node,
                configs: configs.clone(),
            });

    let recovered = (image.recoveries > 0).then_some(MetadataRecord::CoordinatorRecovered {
        epoch: image.recoveries,
    });
    let share_groups = image.group_configs.iter();
    let share_groups = share_groups.map(|(group, configs)| MetadataRecord::GroupConfigured {
        group: group.clone(),
        configs: configs.clone(),
    });
    let defaults = (!image.topic_defaults.is_empty()).then(|| MetadataRecord::TopicDefaults {
        configs: (*image.topic_defaults).clone(),
    });
    let balancer = (*image.balancer != BalancerState::default())
        .then(|| MetadataRecord::Balancer((*image.balancer).clone()));
    let backups = (*image.backups != BackupState::default())
        .then(|| MetadataRecord::Backups(Arc::clone(&image.backups)));
    let brokers = brokers
        .chain(configured)
        .chain(defaults)
        .chain(recovered)
        .chain(share_groups)
        .chain(balancer)
        .chain(backups)
        .chain(
            image
                .topic_changes
                .records()
                .map(MetadataRecord::TopicChange),
        );

    let topics = image.topics.iter().flat_map(|topic| topic_records(topic));
    let schemas = schema_records(&image.schemas);
    let access = image.access.records().map(MetadataRecord::Access);
    let bindings = image.access.bindings().map(MetadataRecord::TableBound);
    let links = image.links.records(&image.access).map(MetadataRecord::Link);
    let mut parts = Vec::new();
    let mut records = Vec::new();
    let mut bytes = 0;

    let mut close = |records: &mut Vec<MetadataRecord>, is_last| {
        let part = u32::try_from(parts.len()).unwrap_or(u32::MAX);
        parts.push(SnapshotPart {
            part,
            is_last,
            records: core::mem::take(records).into(),
        });
    };

    for record in [cluster, groups, ids]
        .into_iter()
        .chain(brokers)
        .chain(topics)
        .chain(schemas)
        .chain(access)
        .chain(bindings)
        .chain(links)
    {
        let record_bytes = record_bytes(&record);
        if bytes + record_bytes > SNAPSHOT_PART_BYTES || records.len() == METADATA_RECORDS_MAX {
            close(&mut records, false);
            bytes = 0;
        }
        bytes += record_bytes;
        records.push(record);
    }

    close(&mut records, true);
    parts
}

/// Returns the records that recreate a topic from a snapshot: the topic itself, its reassignments, its link, the
/// balancer's marks, and the preferred leaders that an operator chose.
fn topic_records(topic: &TopicImage) -> impl Iterator<Item = MetadataRecord> + '_ {
    let made = |partition: &PartitionRecord| PartitionRecord {
        group: partition.group,
        replicas: partition.first().to_vec(),
        changes: None,
    };
    let created = MetadataRecord::TopicCreated {
        id: topic.id,
        name: topic.name.clone(),
        partitions: topic.partitions.iter().map(made).collect(),
        configs: topic.stored_configs(),
    };

    let changed = (0..)
        .map(PartitionIndex)
        .zip(&topic.partitions)
        .filter(|(_, partition)| partition.changes.is_some());
    let placed = changed.map(|(index, partition)| MetadataRecord::PartitionPlaced {
        id: topic.id,
        index,
        partition: partition.clone(),
    });

    let pinned = (!topic.pinned.is_empty()).then(|| MetadataRecord::LeadersPinned {
        id: topic.id,
        partitions: topic.pinned.iter().copied().collect(),
        is_pinned: true,
    });
    let marked = (!topic.move_marks.is_empty()).then(|| MetadataRecord::MovesMarked {
        id: topic.id,
        marks: topic.move_marks.clone(),
    });
    let linked = topic
        .link
        .clone()
        .map(|link| MetadataRecord::Link(LinkChange::Topic { id: topic.id, link }));

    core::iter::once(created)
        .chain(placed)
        .chain(pinned)
        .chain(marked)
        .chain(linked)
}

/// Returns the records that restore the schema registry. Each schema precedes the versions that use it.
fn schema_records(schemas: &Schemas) -> impl Iterator<Item = MetadataRecord> + '_ {
    let ids = schemas.contexts().map(|context| MetadataRecord::SchemaIds {
        context: context.to_string(),
        next: schemas.next_id(context),
    });

    let texts = schemas.contexts().flat_map(|context| {
        let record = |(id, schema): (SchemaId, &Arc<Schema>)| MetadataRecord::Schema {
            context: context.to_string(),
            id,
            schema: Arc::clone(schema),
        };
        schemas.schemas(context).map(record)
    });

    let subjects = schemas.subjects("").flat_map(|(subject, image)| {
        let configs = (!image.configs.is_empty()).then(|| MetadataRecord::SubjectConfigured {
            subject: subject.to_string(),
            configs: image.configs.clone(),
        });
        let version = |(number, version): (&u32, &SubjectVersion)| MetadataRecord::SubjectVersion {
            subject: subject.to_string(),
            version: *number,
            id: version.id,
            is_deleted: version.is_deleted,
        };

        image.versions.iter().map(version).chain(configs)
    });

    ids.chain(texts).chain(subjects)
}

/// Estimates a record's encoded size. Record types that are both rare and small count as zero.
fn record_bytes(record: &MetadataRecord) -> usize {
    if let MetadataRecord::Schema {
        context, schema, ..
    } = record
    {
        let references = schema
            .references
            .iter()
            .map(|one| 8 + one.name.len() + one.subject.len());
        return 64
            + context.len()
            + schema.text.len()
            + schema.details.len()
            + references.sum::<usize>();
    }

    if let MetadataRecord::SubjectVersion { subject: name, .. }
    | MetadataRecord::SchemaIds { context: name, .. } = record
    {
        return 16 + name.len();
    }

    if let MetadataRecord::SubjectConfigured { subject, configs } = record {
        let configs = configs
            .iter()
            .map(|(name, value)| 4 + name.len() + value.len());
        return 16 + subject.len() + configs.sum::<usize>();
    }

    if let MetadataRecord::Access(_) | MetadataRecord::TableBound(_) = record {
        // An access record has at most two long names and some short fields.
        return 3 * TEXT_BYTES_MAX;
    }
    if let MetadataRecord::Link(_)
    | MetadataRecord::TopicChange(_)
    | MetadataRecord::PartitionPlaced { .. }
    | MetadataRecord::MovesMarked { .. } = record
    {
        return encode_metadata(core::slice::from_ref(record)).map_or(0, |bytes| bytes.len());
    }

    if let MetadataRecord::LeadersPinned { partitions, .. } = record {
        return 32 + 4 * partitions.len();
    }

    let MetadataRecord::TopicCreated {
        name,
        partitions,
        configs,
        ..
    } = record
    else {
        return 0;
    };

    let replicas: usize = partitions
        .iter()
        .map(|partition| 9 + 4 * partition.replicas.len())
        .sum();
    let configs: usize = configs
        .iter()
        .map(|(name, value)| 4 + name.len() + value.len())
        .sum();
    32 + name.len() + replicas + configs
}

/// Builds the cluster metadata that a snapshot describes, to replace `before`. Unchanged topics share their memory with
/// `before`.
///
/// # Errors
/// Fails if the snapshot is from a newer version or is malformed.
pub fn restored(
    before: &MetadataImage,
    parts: &[SnapshotPart],
) -> Result<MetadataImage, ApplyError> {
    let mut image = MetadataImage {
        topics: before.topics.clone(),
        ..MetadataImage::default()
    };
    image.applied = before.applied;
    image.term = before.term;

    let mut topics = Vec::new();
    for record in parts.iter().flat_map(|part| part.records.iter()) {
        match record {
            MetadataRecord::Cluster {
                id,
                name,
                feature_level,
            } => {
                if *feature_level > FEATURE_LEVEL_MAX {
                    return Err(ApplyError::NewerFeatureLevel);
                }
                image.cluster = Some((*id, name.clone()));
                image.feature_level = *feature_level;
            }
            MetadataRecord::Broker(broker) => {
                Arc::make_mut(&mut image.brokers).insert(broker.node, broker.clone());
            }
            // These precede the topics, so applying them changes no partition.
            MetadataRecord::BrokerRemoved { .. }
            | MetadataRecord::BrokerConfigured { .. }
            | MetadataRecord::GroupConfigured { .. }
            | MetadataRecord::CoordinatorVoters { .. } => {
                apply(&mut image, record)?;
            }
            MetadataRecord::TopicDefaults { configs } => {
                image.topic_defaults = Arc::new(configs.clone());
            }
            // The snapshot's group ids already include the recovery's leap.
            MetadataRecord::CoordinatorRecovered { epoch } => image.recoveries = *epoch,
            MetadataRecord::TopicCreated {
                id,
                name,
                partitions,
                configs,
            } => topics.push(Arc::new(TopicImage::new(
                *id,
                name.clone(),
                partitions.clone(),
                configs.clone(),
            ))),
            MetadataRecord::PartitionPlaced {
                id,
                index,
                partition,
            } => {
                // This record directly follows its topic's record.
                let topic = topics.last_mut().filter(|topic| topic.id == *id);
                place_partition(
                    Arc::make_mut(
                        topic.ok_or("a metadata snapshot lists replicas for an unknown topic")?,
                    ),
                    *index,
                    partition,
                )?;
            }
            MetadataRecord::LeadersPinned {
                id,
                partitions,
                is_pinned,
            } => {
                let topic = topics
                    .last_mut()
                    .filter(|topic| topic.id == *id && *is_pinned);
                Arc::make_mut(
                    topic.ok_or(
                        "a metadata snapshot lists preferred leaders for an unknown topic",
                    )?,
                )
                .pinned
                .extend(partitions);
            }
            MetadataRecord::MovesMarked { id, marks } => {
                let topic = topics
                    .last_mut()
                    .filter(|topic| topic.id == *id)
                    .ok_or("a metadata snapshot marks moves of an unknown topic")?;
                mark_moves(Arc::make_mut(topic), marks)?;
            }
            MetadataRecord::Link(LinkChange::Topic { id, link }) => {
                let topic = topics
                    .last_mut()
                    .filter(|topic| topic.id == *id)
                    .ok_or("a metadata snapshot links an unknown topic")?;
                Arc::make_mut(topic).link = Some(Arc::clone(link));
            }
            MetadataRecord::Groups { next, deleted } => {
                image.next_group = *next;
                image.deleted_groups = GroupRanges::from_ranges(deleted.iter().copied());
            }
            MetadataRecord::ProducerIds { next } => image.next_producer = *next,
            // A snapshot stores these in the same form as ordinary changes.
            MetadataRecord::Schema { .. }
            | MetadataRecord::SubjectVersion { .. }
            | MetadataRecord::Access(_)
            | MetadataRecord::TableBound(_)
            | MetadataRecord::Link(_)
            | MetadataRecord::TopicChange(_)
            | MetadataRecord::Backups(_)
            | MetadataRecord::Balancer(_)
            | MetadataRecord::SubjectConfigured { .. } => apply(&mut image, record)?,
            MetadataRecord::SchemaIds { context, next } => {
                image.schemas.set_next_id(context, *next)?
            }
            MetadataRecord::SubjectVersionRemoved { .. }
            | MetadataRecord::TopicDeleted { .. }
            | MetadataRecord::TopicConfigured { .. }
            | MetadataRecord::PartitionsAdded { .. }
            | MetadataRecord::FeatureLevel { .. } => {
                return Err("a metadata snapshot contains an unexpected kind of record".into());
            }
        }
    }

    let defaults = &image.topic_defaults;
    let topics = topics
        .into_iter()
        .map(|topic| Arc::new(Arc::unwrap_or_clone(topic).with_defaults(defaults)));
    image.topics.replace(topics);
    Ok(image)
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::collections::BTreeMap;
    use alloc::string::String;
    use alloc::{format, vec};
    use raftline_proto::ids::{
        ClusterId, GroupId, Incarnation, NodeId, PartitionIndex, ProducerId, Term, TopicId,
    };
    use raftline_proto::metadata::{BrokerRecord, PartitionRecord, ReplicaChanges};

    fn topic(nth: u64, partitions: u64) -> MetadataRecord {
        let first = 1 + nth * 10;
        let partition = |group| PartitionRecord {
            group: GroupId(group),
            replicas: vec![NodeId(1), NodeId(2)],
            changes: None,
        };

        MetadataRecord::TopicCreated {
            id: TopicId(nth.into()),
            name: format!("topic-{nth}"),
            partitions: (first..first + partitions).map(partition).collect(),
            configs: BTreeMap::from([("retention.ms".into(), format!("{nth}"))]),
        }
    }

    /// Returns a metadata history that uses many record types.
    fn history(topics: u64) -> Vec<MetadataRecord> {
        let broker = |node| {
            let node = NodeId(node);
            let incarnation = Incarnation(7);
            MetadataRecord::Broker(BrokerRecord {
                node,
                incarnation,
                grpc_address: String::from("h:1"),
                rack: None,
                machines: [].into(),
                kafka: BTreeMap::new(),
            })
        };

        let id = |nth: u64| TopicId(nth.into());
        let added = vec![PartitionRecord {
            group: GroupId(topics * 10 + 5),
            replicas: vec![NodeId(2)],
            changes: None,
        }];

        let changes = ReplicaChanges {
            lost: vec![NodeId(3)],
            returning: vec![NodeId(3), NodeId(1)],
            first: vec![NodeId(1), NodeId(2)],
            before: vec![NodeId(1), NodeId(2)],
            leaving: vec![NodeId(1)],
            former: vec![NodeId(3)],
            settled: Term(4),
            assignment_epoch: 5,
            recovery: None,
            setbacks: Vec::new(),
            witnesses: Vec::new(),
        };

        let moving = PartitionRecord {
            group: GroupId(21),
            replicas: vec![NodeId(2), NodeId(1)],
            changes: Some(changes.into()),
        };

        let mut records = vec![
            MetadataRecord::Cluster {
                id: ClusterId(9),
                name: "c".into(),
                feature_level: 2,
            },
            broker(1),
            broker(2),
        ];
        records.extend((0..topics).map(|nth| topic(nth, 1 + nth % 3)));
        records.extend([
            MetadataRecord::TopicDeleted { id: id(1) },
            MetadataRecord::TopicDeleted { id: id(3) },
            MetadataRecord::TopicConfigured {
                id: id(2),
                configs: BTreeMap::new(),
            },
            MetadataRecord::PartitionsAdded {
                id: id(2),
                partitions: added,
            },
            MetadataRecord::PartitionPlaced {
                id: id(2),
                index: PartitionIndex(0),
                partition: moving,
            },
            MetadataRecord::ProducerIds {
                next: ProducerId(5000),
            },
            MetadataRecord::GroupConfigured {
                group: "g".into(),
                configs: [("a".into(), "b".into())].into(),
            },
            MetadataRecord::BrokerConfigured {
                node: NodeId(1),
                configs: [("a".into(), "b".into())].into(),
            },
            broker(3),
            MetadataRecord::BrokerRemoved {
                node: NodeId(3),
                incarnation: Incarnation(7),
            },
            MetadataRecord::CoordinatorVoters {
                voters: vec![NodeId(1)],
                wanted: 1,
            },
            MetadataRecord::FeatureLevel { level: 3 },
        ]);

        records
    }

    fn entry(term: u64, index: u64, body: TailBody) -> TailEntry {
        TailEntry {
            id: EntryId::new(Term(term), Index(index)),
            base_offset: Offset::ZERO,
            body,
        }
    }

    /// Applies `entries`, and panics if a record is ignored.
    fn folded(image: &mut MetadataImage, snapshots: &mut Snapshots, entries: &[TailEntry]) {
        for entry in entries {
            apply_entry(image, snapshots, entry, |reason| panic!("{reason}"));
        }
    }

    #[test]
    fn restoring_a_snapshot_gives_the_same_image_as_replaying_the_log() {
        for topics in [4, 40_000] {
            let mut image = MetadataImage::default();
            let mut snapshots = Snapshots::default();
            folded(
                &mut image,
                &mut snapshots,
                &[entry(1, 1, TailBody::Metadata(history(topics)))],
            );

            let parts = parts(&image);
            assert_eq!(parts.len() > 1, topics > 4, "{}", parts.len());

            for part in &parts {
                assert_eq!(
                    SnapshotPart::decode(&part.encode().expect("fits")).as_ref(),
                    Ok(part)
                );
            }

            let mut entries: Vec<TailEntry> = (2..)
                .zip(&parts)
                .map(|(at, part)| entry(1, at, TailBody::Snapshot(part.clone())))
                .collect();
            let next = 2 + parts.len() as u64;
            entries.push(entry(
                1,
                next,
                TailBody::Metadata(vec![topic(topics + 1, 2)]),
            ));

            folded(&mut image, &mut snapshots, &entries);
            let mut late = MetadataImage::default();
            let mut its = Snapshots::default();
            folded(&mut late, &mut its, &entries);
            assert_eq!(
                (late.applied, late.topics.len() as u64),
                (Index(next), topics - 1)
            );
            assert!(late.deleted_groups.contains(GroupId(11)) && late == image);
            assert_eq!(
                (its.last, its.kept, its.reading.is_none()),
                (Some(Index(2)), None, true)
            );
        }
    }

    #[test]
    fn an_incomplete_snapshot_is_ignored() {
        let mut image = MetadataImage::default();
        folded(
            &mut image,
            &mut Snapshots::default(),
            &[entry(1, 1, TailBody::Metadata(history(5)))],
        );

        let record = |record: &MetadataRecord| [record.clone()].into();
        let whole = &parts(&image)[0].records;
        let count = whole.len();
        let pieces: Vec<SnapshotPart> = (0..)
            .zip(whole.iter())
            .map(|(part, one)| SnapshotPart {
                part,
                is_last: part as usize + 1 == count,
                records: record(one),
            })
            .collect();

        let read = |entries: &[(u64, u64, usize)]| {
            let mut late = MetadataImage::default();
            let mut snapshots = Snapshots::default();
            for &(term, index, nth) in entries {
                let part = TailBody::Snapshot(pieces[nth].clone());
                folded(&mut late, &mut snapshots, &[entry(term, index, part)]);
            }
            (late.applied > Index::ZERO).then_some(late)
        };

        let all: Vec<(u64, u64, usize)> = (0..count).map(|nth| (1, 50 + nth as u64, nth)).collect();
        let late = read(&all).expect("whole");
        assert_eq!(
            (late.topics, late.next_group),
            (image.topics, image.next_group)
        );
        assert!(read(&all[1..]).is_none(), "without its beginning");
        assert!(read(&all[..count - 1]).is_none(), "without its end");

        let lacks_one: Vec<_> = all
            .iter()
            .copied()
            .filter(|(_, _, nth)| *nth != 2)
            .collect();
        assert!(read(&lacks_one).is_none());

        let two_leaders: Vec<_> = all
            .iter()
            .map(|&(_, index, nth)| (1 + u64::from(nth > 2), index, nth))
            .collect();
        assert!(read(&two_leaders).is_none());

        let mut again = all[..3].to_vec();
        again.extend(all.iter().map(|&(_, index, nth)| (2, index + 3, nth)));
        assert!(read(&again).is_some(), "the second snapshot is complete");
    }
}
