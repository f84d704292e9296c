//! Decides which records of each partition are downloaded, and which stay in the bucket.

use super::choice::Choice;
use super::damage::Damage;
use super::source::{OTHER_BACKUP, Source, bucket_failure, retried};
use crate::operations::cluster::restore::bucket_args::BucketArgs;
use crate::support::failure::{Code, fail, require};
use anyhow::Context;
use futures_util::{StreamExt, TryStreamExt, stream};
use raftline_executor::restore::Cut;
use raftline_proto::ids::{GroupId, Offset, PartitionIndex, Term};
use raftline_proto::limits::MANIFEST_ROWS_MAX;
use raftline_proto::links::CopyPhase;
use raftline_proto::manifest::Manifest;
use raftline_shard::controller::internal_topics::{GROUPS, SHARES, TRANSACTIONS};
use raftline_shard::image::TopicImage;
use raftline_shard::topic_configs::machines::machine_of;
use raftline_shard::topic_configs::tables::is_table;
use raftline_shard::topic_configs::tiers::may_leave_disk;
use raftline_tiering::backup::{self, PartitionBackup};
use raftline_tiering::bucket::BucketError;
use raftline_tiering::folder::Folder;
use raftline_tiering::inventory::{Lookup, Loss};
use raftline_tiering::reader::RemoteLog;
use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

/// The plans of all partitions in the backup's metadata.
pub(super) type Plans = HashMap<GroupId, PartitionPlan>;

/// One partition's cut, and the objects that hold it.
pub(super) struct PartitionPlan {
    pub topic: Arc<TopicImage>,
    pub folder: Folder,
    pub cut: Cut,
    /// The backup's manifest, which covers the cut. If that is damaged, an earlier one, which covers a part or nothing.
    pub stored: Manifest,
}

impl PartitionPlan {
    /// Estimates the size of the batches to download.
    pub(super) fn download_bytes(&self) -> u64 {
        self.stored.bytes_within(&self.cut.local_offsets())
    }

    /// Estimates the size of the batches that only the bucket will have.
    pub(super) fn remote_bytes(&self) -> u64 {
        self.stored
            .bytes_within(&(self.cut.offsets.start..self.cut.local_offsets().start))
    }
}

/// Plans all partitions from their manifests, and looks up their objects, without reading any batch.
pub(super) async fn read_all(
    source: &Source,
    choice: &Choice,
    args: &BucketArgs,
    damage: &mut Damage,
) -> anyhow::Result<Plans> {
    let topics = &choice.metadata.topics;
    if let Some(name) = args
        .exclude
        .iter()
        .find(|name| topics.named(name).is_none())
    {
        fail!(
            Code::NotFound,
            "--exclude names the topic {name}, which the backup does not have"
        );
    }

    let mut partitions = Vec::new();
    for topic in topics.iter() {
        for (index, record) in (0..).map(PartitionIndex).zip(&topic.partitions) {
            partitions.push((topic, index, record.group));
        }
    }

    let reads = stream::iter(partitions).map(|(topic, partition, group)| async move {
        let remote = RemoteLog {
            source,
            folder: Folder {
                topic: topic.id,
                partition,
            },
        };
        let plan = read(&remote, choice, topic, args).await;
        plan.map(|plan| (group, plan))
            .with_context(|| format!("{}/{partition} cannot be restored", topic.name))
    });
    let planned: Vec<_> = reads
        .buffer_unordered(MANIFEST_READS_MAX)
        .try_collect()
        .await?;

    let mut plans = Plans::new();
    for (group, (plan, losses)) in planned {
        damage.add(group, losses);
        plans.insert(group, plan);
    }
    Ok(plans)
}

async fn read(
    remote: &RemoteLog<'_, Source>,
    choice: &Choice,
    topic: &Arc<TopicImage>,
    args: &BucketArgs,
) -> anyhow::Result<(PartitionPlan, Vec<Loss>)> {
    let Some(mut part) = choice.backup.partition(remote.folder).cloned() else {
        fail!(
            Code::CorruptData,
            "the backup lacks the partition. {OTHER_BACKUP}"
        );
    };

    if args.exclude.contains(&topic.name) {
        part.cut.start = part.cut.end;
        part.manifest = None;
    }

    let (stored, mut losses) = manifest_of(remote, choice, &part)
        .await
        .map_err(bucket_failure)?;
    let is_covered = stored
        .offsets()
        .is_some_and(|rows| rows.start <= part.cut.start && part.cut.end <= rows.end);
    require!(
        is_covered || part.cut.is_empty() || !losses.is_empty(),
        Code::CorruptData,
        "the backup's manifest lacks some records. To restore the other topics, add --exclude {}",
        topic.name
    );

    let listed = RemoteLog {
        source: &remote.source.0,
        folder: remote.folder,
    };
    let suspects = choice
        .marked
        .losses
        .get(&remote.folder)
        .map_or(&[][..], Vec::as_slice);
    let mut inventory =
        retried(|| listed.inventory(&stored, &part.cut, Lookup::Listing, suspects)).await;

    // A transfer can corrupt a page, and a loss that is reported here stays in the report.
    if inventory
        .as_ref()
        .is_ok_and(|found| !found.losses.is_empty())
    {
        inventory =
            retried(|| listed.inventory(&stored, &part.cut, Lookup::Listing, suspects)).await;
    }
    losses.extend(inventory.map_err(bucket_failure)?.losses);

    let mut cut = Cut {
        term: part.term.max(stored.revision.term),
        ..Cut::default()
    };

    // A state machine starts afresh, and a link copies its source again, only in a log that starts at offset 0.
    let starts_afresh = topic.name == TRANSACTIONS.name
        || part.cut.is_empty() && (holds_state(topic) || is_copied(topic));
    if !starts_afresh {
        cut.offsets = part.cut.clone();
        cut.link = part.link;
    }

    // Consumers would wait for ever at a lost object, so a damaged partition is downloaded whole.
    if may_leave_disk(&topic.configs) && !args.download_all && losses.is_empty() {
        cut.remote = remote_part(remote, &stored, &cut.offsets)
            .await
            .map_err(bucket_failure)?;
    }

    let plan = PartitionPlan {
        topic: Arc::clone(topic),
        folder: remote.folder,
        cut,
        stored,
    };
    Ok((plan, losses))
}

/// Reads a partition's manifest. If it is damaged, returns that of an earlier backup, and the loss of the later records.
async fn manifest_of(
    remote: &RemoteLog<'_, Source>,
    choice: &Choice,
    part: &PartitionBackup,
) -> Result<(Manifest, Vec<Loss>), BucketError> {
    let Some(chunk) = part.manifest else {
        return Ok((Manifest::default(), Vec::new()));
    };
    let mut loss = match remote.manifest(chunk).await {
        Ok(manifest) => return Ok((manifest, Vec::new())),
        Err(error) => Loss::of(error, chunk, part.cut.clone())?,
    };

    let mut tried = chunk;
    for listed in choice.earlier.iter().take(EARLIER_BACKUPS_MAX) {
        let Ok(earlier) = retried(|| backup::load(&remote.source.0, listed)).await else {
            continue;
        };

        // After an unsafe recovery, an earlier backup can have other records at the same offsets.
        let usable = earlier
            .partition(remote.folder)
            .filter(|earlier| earlier.term >= recovery_term(choice, remote.folder));
        let Some(chunk) = usable.and_then(|earlier| earlier.manifest) else {
            break;
        };

        if chunk != tried
            && let Ok(manifest) = remote.manifest(chunk).await
        {
            let end = manifest.offsets().map_or(part.cut.start, |rows| rows.end);
            loss.offsets.start = end.clamp(part.cut.start, part.cut.end);

            let losses = if loss.offsets.is_empty() {
                Vec::new()
            } else {
                vec![loss]
            };
            return Ok((manifest, losses));
        }
        tried = chunk;
    }

    Ok((Manifest::default(), vec![loss]))
}

fn recovery_term(choice: &Choice, folder: Folder) -> Term {
    let topic = choice.metadata.topics.get(folder.topic);
    let partition = topic.and_then(|topic| topic.partitions.get(folder.partition.0 as usize));

    partition
        .and_then(|partition| partition.recovery())
        .map_or(Term::ZERO, |recovery| recovery.term)
}

fn is_copied(topic: &TopicImage) -> bool {
    let phase = topic.link.as_ref().map(|link| link.phase);
    topic.linked_by().is_some() && phase == Some(CopyPhase::Copying)
}

fn holds_state(topic: &TopicImage) -> bool {
    [GROUPS.name, SHARES.name].contains(&topic.name.as_str())
        || is_table(&topic.configs)
        || machine_of(&topic.configs).is_some()
}

/// Returns the manifest of the rows that end within the cut, unless all their records are needed on disk. A row that
/// ends later has offsets that the new cluster will use for other records.
async fn remote_part(
    remote: &RemoteLog<'_, Source>,
    stored: &Manifest,
    cut: &Range<Offset>,
) -> Result<Option<Manifest>, BucketError> {
    let mut manifest = stored.clone();
    manifest.rows.retain(|row| row.from < cut.end);
    if let Some(page) = manifest
        .rows
        .pop_if(|row| row.is_page() && row.up_to > cut.end)
    {
        manifest.rows.extend(remote.page(&page).await?);
    }

    manifest
        .rows
        .retain(|row| cut.start < row.up_to && row.up_to <= cut.end);
    manifest.rows.truncate(MANIFEST_ROWS_MAX);
    manifest.start_offset = cut.start;
    manifest.local_start = manifest.stable();

    Ok((manifest.local_start > cut.start).then_some(manifest))
}

/// The most manifests that are read at the same time.
const MANIFEST_READS_MAX: usize = 32;

/// The most backups that are searched for an intact manifest of one partition.
const EARLIER_BACKUPS_MAX: usize = 64;
