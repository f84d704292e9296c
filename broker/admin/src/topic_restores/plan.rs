//! Chooses the backup, the offsets and the configs of a restore, and rejects the requests that cannot succeed.

use super::limits::SEARCHED_AT_ONCE;
use super::{TopicRestores, unavailable};
use crate::OperationError;
use futures_util::future::join_all;
use raftline_collections::Order;
use raftline_proto::backup_api as api;
use raftline_proto::ids::{Offset, PartitionIndex, Term, TopicId};
use raftline_proto::links::TopicRestore;
use raftline_proto::time::Timestamp;
use raftline_shard::controller::internal_topics::{GROUPS, is_internal};
use raftline_shard::image::{MetadataImage, TopicImage};
use raftline_shard::topic_configs::Settings;
use raftline_shard::topic_configs::links::READ_ONLY;
use raftline_shard::topic_configs::machines::machine_of;
use raftline_shard::topic_configs::tables::TableKind;
use raftline_shard::types::DisplayName;
use raftline_tiering::backup::{self, Backup, ListedBackup, PartitionBackup, TopicBackup};
use raftline_tiering::bucket::BucketError;
use raftline_tiering::folder::Folder;
use raftline_tiering::reader::RemoteLog;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// The topic that a request creates.
pub(super) struct Plan {
    pub restore: TopicRestore,
    pub replication: u32,
    pub configs: BTreeMap<String, String>,
    pub response: api::RestoreTopicResponse,
    /// The advice about a deleted topic of the same name, which is also among the warnings.
    pub earlier_topic: Option<String>,
}

impl TopicRestores {
    pub(super) async fn plan(
        &self,
        image: &MetadataImage,
        request: &api::RestoreTopicRequest,
    ) -> Result<Plan, OperationError> {
        let name = if request.new_name.is_empty() {
            &request.topic
        } else {
            &request.new_name
        };
        if is_internal(&request.topic) || is_internal(name) {
            return Err(needs_cluster_restore("an internal topic"));
        }

        let bucket = self.bucket()?;
        let (cluster, _) = image
            .cluster
            .as_ref()
            .ok_or_else(|| unavailable("the cluster has not formed yet"))?;

        let backups = backup::list_backups(bucket, *cluster).await?;
        if backups.is_empty() {
            self.verify_bucket().await?;
        }
        let candidates = candidates(backups, request)?;

        // A repeated request must not choose a backup of its own unfinished topic.
        let unfinished = image
            .topics
            .named(&request.topic)
            .filter(|topic| topic.running_restore().is_some())
            .map(|topic| topic.id);
        let mut chosen = self
            .search(&candidates, &request.topic, unfinished.as_slice())
            .await?;

        // A client may have created the topic again right after its deletion. Nobody wants that one while it is empty.
        let older = candidates.partition_point(|listed| listed.id >= chosen.0.id);
        let mut earlier = Box::pin(self.search(&candidates[older..], &request.topic, &[chosen.1]))
            .await
            .ok();
        if offset_count(&chosen) == 0
            && let Some(deleted) = earlier.take_if(|deleted| offset_count(deleted) > 0)
        {
            chosen = deleted;
        }

        let (backup, id) = chosen;
        let metadata = backup::load_metadata(bucket, &backup).await?;
        let source = metadata
            .topics
            .get(id)
            .ok_or_else(|| unavailable("the backup's metadata lacks the topic"))?;
        check_source(source, &backup, request.with_groups)?;

        let offsets = self
            .offsets(id, &backup.topics[&id], &request.limits)
            .await?;
        let mut response = response(name, &backup, &offsets);
        response
            .warnings
            .extend(backup.topics[&id].left_out.clone());

        let earlier_topic = earlier.map(|deleted| earlier_topic(&request.topic, &deleted));
        response.warnings.extend(earlier_topic.clone());

        let age_ms = self.broker.clock.now().wall.0.saturating_sub(backup.time.0);
        let replicas = source
            .partitions
            .iter()
            .map(|partition| partition.replicas.len())
            .min();

        let restore = TopicRestore {
            cluster: *cluster,
            backup: backup.id.to_string(),
            source: id,
            with_groups: request.with_groups,
            offsets,
        };
        for loss in Box::pin(self.losses(&restore, &request.topic)).await? {
            response
                .warnings
                .push(format!("the backup is damaged: {loss}"));

            if let Some(listing) = &mut response.backup {
                listing.consistent = false;
                listing.damaged = true;
            }
        }

        Ok(Plan {
            restore,
            replication: u32::try_from(replicas.unwrap_or(1).min(image.brokers.len())).unwrap_or(1),
            configs: configs(source, age_ms, &mut response.warnings),
            response,
            earlier_topic,
        })
    }

    /// Returns the first candidate that has the records of the topic `name`, and the topic's id.
    async fn search(
        &self,
        candidates: &[ListedBackup],
        name: &str,
        ignored: &[TopicId],
    ) -> Result<(Backup, TopicId), OperationError> {
        let bucket = self.bucket()?;
        let mut reason = None;

        for some in candidates.chunks(SEARCHED_AT_ONCE) {
            let loads: Vec<_> = some
                .iter()
                .map(|listed| backup::load(bucket, listed))
                .collect();
            for loaded in join_all(loads).await {
                let backup = match loaded {
                    // The backup has just expired.
                    Err(BucketError::Missing { .. }) => continue,
                    loaded => loaded?,
                };
                let found = backup
                    .topics
                    .iter()
                    .find(|(id, topic)| topic.name == name && !ignored.contains(id));
                let Some((&id, topic)) = found else {
                    continue;
                };

                if topic.is_restorable() {
                    return Ok((backup, id));
                }
                reason = reason.or_else(|| topic.left_out.clone());
            }
        }

        let subject = match candidates {
            [only] => format!("backup {} lacks", only.id),
            _ => "no backup has".to_owned(),
        };
        let advice = reason.as_deref().unwrap_or("see `raftline backup list`");
        Err(OperationError::NotFound(format!(
            "{subject} the records of topic {}: {advice}",
            DisplayName(name)
        )))
    }

    async fn offsets(
        &self,
        id: TopicId,
        topic: &TopicBackup,
        limits: &[api::RestoreLimit],
    ) -> Result<Vec<Range<Offset>>, OperationError> {
        let mut offsets: Vec<_> = topic
            .partitions
            .iter()
            .map(|partition| partition.cut.clone())
            .collect();
        let mut limited = BTreeSet::new();

        for limit in limits {
            let index = limit.partition;
            let end = Offset(limit.before_offset);
            let folder = Folder {
                topic: id,
                partition: PartitionIndex(index),
            };
            let obstacle = match topic.partitions.get(index as usize) {
                None => Some("the topic has no such partition".to_owned()),
                Some(_) if !limited.insert(index) => Some("it is named twice".to_owned()),
                Some(partition) => self.obstacle(folder, partition, end).await?,
            };

            if let Some(cause) = obstacle {
                return Err(OperationError::Invalid(format!(
                    "partition {index} cannot end before offset {end}, because {cause}"
                )));
            }
            offsets[index as usize].end = end;
        }
        Ok(offsets)
    }

    /// Returns the reason why a partition's copy cannot end at `end`, if there is one.
    async fn obstacle(
        &self,
        folder: Folder,
        partition: &PartitionBackup,
        end: Offset,
    ) -> Result<Option<String>, OperationError> {
        let cut = &partition.cut;
        if end < cut.start || end > cut.end {
            return Ok(Some(format!(
                "its backup starts at offset {} and ends before {}",
                cut.start, cut.end
            )));
        }
        let Some(chunk) = partition.manifest.filter(|_| end < cut.end) else {
            return Ok(None);
        };

        let chunks = self.chunks()?;
        let log = RemoteLog {
            source: &chunks,
            folder,
        };
        let manifest = log.manifest(chunk).await?;
        let compacted = manifest.frontier.compacted_up_to;
        if end < compacted {
            return Ok(Some(format!(
                "its backup is compacted up to offset {compacted}. Choose an earlier backup"
            )));
        }

        let batches = log.batches(&manifest, end..cut.end).await?;
        let split = batches
            .first()
            .filter(|(header, _)| header.base_offset.max(cut.start) < end);
        Ok(split.map(|(header, _)| {
            format!(
                "that offset is inside a batch. Choose {} or {}",
                header.base_offset.max(cut.start),
                header.next_offset()
            )
        }))
    }
}

/// Names the last backup of a deleted topic that had the same name as the one to restore.
fn earlier_topic(name: &str, deleted: &(Backup, TopicId)) -> String {
    format!(
        "an earlier topic named {} was deleted. Its last backup is {}, with {} offsets. To restore that topic, \
         choose that backup (`--backup {1}` in the CLI)",
        DisplayName(name),
        deleted.0.id,
        offset_count(deleted)
    )
}

fn offset_count((backup, topic): &(Backup, TopicId)) -> u64 {
    let partitions = backup.topics[topic].partitions.iter();
    partitions
        .map(|partition| partition.cut.end.since(partition.cut.start))
        .sum()
}

pub(super) fn find_backup(
    backups: &[ListedBackup],
    id: &str,
) -> Result<ListedBackup, OperationError> {
    let found = backups.iter().find(|listed| listed.id.to_string() == id);
    found.copied().ok_or_else(|| {
        OperationError::NotFound(format!(
            "backup {} does not exist: see `raftline backup list`",
            DisplayName(id)
        ))
    })
}

/// Returns the backups that the request allows, best first.
fn candidates(
    mut backups: Vec<ListedBackup>,
    request: &api::RestoreTopicRequest,
) -> Result<Vec<ListedBackup>, OperationError> {
    match (request.backup_id.as_str(), request.at_ms) {
        ("", None) => {
            backups.order_by_key(|listed| Reverse(listed.id));
            Ok(backups)
        }
        ("", Some(at_ms)) => match backup::choose(&backups, Some(Timestamp(at_ms))) {
            Some(listed) => Ok(vec![listed]),
            None => Err(OperationError::NotFound(
                "no consistent backup is that old: see `raftline backup list`".to_owned(),
            )),
        },
        (id, None) => Ok(vec![find_backup(&backups, id)?]),
        (_, Some(_)) => Err(OperationError::Invalid(
            "a restore takes a time or a backup id, but not both".to_owned(),
        )),
    }
}

fn check_source(
    source: &TopicImage,
    backup: &Backup,
    with_groups: bool,
) -> Result<(), OperationError> {
    if machine_of(&source.configs).is_some() {
        return Err(needs_cluster_restore("the log of a state machine"));
    }
    if TableKind::of(&source.configs) == Some(TableKind::ShardedRedis) {
        return Err(needs_cluster_restore("a sharded table"));
    }

    let incomplete = |name: &str| {
        OperationError::Invalid(format!(
            "backup {} has only a part of {name}. Choose an earlier one (`--backup` in the CLI)",
            backup.id
        ))
    };
    if source.running_restore().is_some() {
        return Err(incomplete(&source.name));
    }

    for topic in backup.topics.values() {
        let is_needed = topic.name == source.name || with_groups && topic.name == GROUPS.name;
        let lacks_cut = topic
            .partitions
            .iter()
            .any(|partition| partition.term == Term::ZERO);
        if is_needed && (lacks_cut || !topic.is_restorable()) {
            return Err(incomplete(&topic.name));
        }
    }
    Ok(())
}

/// Returns the new topic's configs, for a backup of the given age.
fn configs(
    source: &TopicImage,
    age_ms: i64,
    warnings: &mut Vec<String>,
) -> BTreeMap<String, String> {
    let mut configs = source.configs.clone();
    configs.retain(|name, _| DELETING_CONFIGS.contains(&name.as_str()));
    configs.extend(source.stored_configs());
    configs.remove(READ_ONLY);

    if let Some(retention_ms) = Settings::of(&configs).retention_ms
        && retention_ms <= age_ms
    {
        configs.insert("retention.ms".to_owned(), "-1".to_owned());
        warnings.push(format!(
            "the new topic has retention.ms=-1, because {retention_ms} would delete all its records at once"
        ));
    }
    configs
}

fn response(name: &str, backup: &Backup, offsets: &[Range<Offset>]) -> api::RestoreTopicResponse {
    let partitions = (0..)
        .zip(offsets)
        .map(|(partition, offsets)| api::BackupPartition {
            partition,
            start_offset: offsets.start.0,
            end_offset: offsets.end.0,
        });
    let warnings = backup
        .inconsistencies
        .iter()
        .map(|cause| format!("the backup is not consistent: {cause}"));

    api::RestoreTopicResponse {
        topic: name.to_owned(),
        backup: Some(api::BackupListing {
            id: backup.id.to_string(),
            time_ms: backup.time.0,
            consistent: backup.is_consistent(),
            damaged: false,
        }),
        partitions: partitions.collect(),
        warnings: warnings.collect(),
    }
}

fn needs_cluster_restore(kind: &str) -> OperationError {
    OperationError::Invalid(format!(
        "{kind} cannot be restored on its own. Use `raftline cluster restore`"
    ))
}

/// The configs whose inherited values become the topic's own, because a later default may have caused the loss.
const DELETING_CONFIGS: [&str; 3] = ["cleanup.policy", "retention.bytes", "retention.ms"];
