//! Decides which records of each partition are downloaded, and which stay in the bucket.

use super::BucketArgs;
use super::source::{OTHER_BACKUP, Source, bucket_failure};
use crate::failure::{Code, fail, require};
use anyhow::Context;
use futures_util::{StreamExt, TryStreamExt, stream};
use raftline_executor::restore::Cut;
use raftline_proto::ids::{GroupId, Offset, PartitionIndex};
use raftline_proto::limits::MANIFEST_ROWS_MAX;
use raftline_proto::manifest::Manifest;
use raftline_shard::controller::internal_topics::{GROUPS, SHARES, TRANSACTIONS};
use raftline_shard::image::{MetadataImage, TopicImage};
use raftline_shard::topic_configs::machines::machine_of;
use raftline_shard::topic_configs::tables::is_table;
use raftline_shard::topic_configs::tiers::may_leave_disk;
use raftline_tiering::backup::Backup;
use raftline_tiering::bucket::BucketError;
use raftline_tiering::folder::Folder;
use raftline_tiering::reader::RemoteLog;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// The plans of all partitions in the backup's metadata.
pub(super) type Plans = BTreeMap<GroupId, PartitionPlan>;

/// One partition's cut, and the objects that hold it.
pub(super) struct PartitionPlan {
    pub topic: Arc<TopicImage>,
    pub folder: Folder,
    pub cut: Cut,
    /// The backup's manifest, which covers the cut.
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

/// Plans all partitions from their manifests, without reading any batch.
pub(super) async fn read_all(
    source: &Source,
    backup: &Backup,
    old: &MetadataImage,
    args: &BucketArgs,
) -> anyhow::Result<Plans> {
    let mut partitions = Vec::new();
    for topic in old.topics.iter() {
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
        let plan = read(&remote, backup, topic, args).await;
        plan.map(|plan| (group, plan))
            .with_context(|| format!("{}/{partition} cannot be restored", topic.name))
    });
    reads
        .buffer_unordered(MANIFEST_READS_MAX)
        .try_collect()
        .await
}

async fn read(
    remote: &RemoteLog<'_, Source>,
    backup: &Backup,
    topic: &Arc<TopicImage>,
    args: &BucketArgs,
) -> anyhow::Result<PartitionPlan> {
    let Some(part) = backup.partition(remote.folder) else {
        fail!(
            Code::CorruptData,
            "the backup lacks the partition. {OTHER_BACKUP}"
        );
    };

    let stored = match part.manifest {
        Some(chunk) => remote.manifest(chunk).await.map_err(bucket_failure)?,
        None => Manifest::default(),
    };

    let is_covered = stored
        .offsets()
        .is_some_and(|rows| rows.start <= part.cut.start && part.cut.end <= rows.end);
    require!(
        is_covered || part.cut.is_empty(),
        Code::CorruptData,
        "the backup's manifest lacks some records. {OTHER_BACKUP}"
    );

    let mut cut = Cut {
        term: part.term.max(stored.revision.term),
        ..Cut::default()
    };

    // A state machine starts afresh only in a log that starts at offset 0.
    let starts_afresh =
        topic.name == TRANSACTIONS.name || part.cut.is_empty() && holds_state(topic);
    if !starts_afresh {
        cut.offsets = part.cut.clone();
        cut.link = part.link;
    }

    if may_leave_disk(&topic.configs) && !args.download_all {
        cut.remote = remote_part(remote, &stored, &cut.offsets)
            .await
            .map_err(bucket_failure)?;
    }

    Ok(PartitionPlan {
        topic: Arc::clone(topic),
        folder: remote.folder,
        cut,
        stored,
    })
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
