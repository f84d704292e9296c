//! Chooses the backup to restore.

use super::source::{bucket_failure, retried};
use crate::operations::cluster::restore::bucket_args::BucketArgs;
use crate::support::failure::{Code, fail, require};
use crate::support::time::format_time;
use raftline_shard::image::MetadataImage;
use raftline_tiering::backup::catalog::Catalog;
use raftline_tiering::backup::inspection::Findings;
use raftline_tiering::backup::{self, Backup, ListedBackup, list_backups, list_clusters};
use raftline_tiering::bucket::{Bucket, BucketError};
use std::sync::Arc;

/// The backup that the options select.
pub(super) struct Choice {
    pub backup: Backup,
    pub metadata: MetadataImage,
    /// The damage that the old cluster had found.
    pub marked: Findings,
    /// The backups before it, newest first.
    pub earlier: Vec<ListedBackup>,
    /// A later backup that was passed over because it is not consistent.
    pub skipped: Option<ListedBackup>,
    /// The later backups that were passed over because an object of theirs, with this key, is missing or corrupt.
    pub unreadable: Vec<(ListedBackup, String)>,
}

pub(super) async fn choose(bucket: &Arc<dyn Bucket>, args: &BucketArgs) -> anyhow::Result<Choice> {
    let backups = backups_of(bucket, args.source_cluster.as_deref()).await?;
    let mut candidates = backups.clone();
    candidates.retain(|backup| {
        args.backup.is_none_or(|id| backup.id == id) && args.at.is_none_or(|at| backup.time.0 <= at)
    });

    let Some(&last) = candidates.last() else {
        fail!(
            Code::NotFound,
            "the bucket has no such backup. It has:{}",
            summary(&backups)
        );
    };

    let allows_any = args.allow_inconsistent || args.backup.is_some();
    candidates.retain(|backup| backup.is_consistent || allows_any);
    let Some(&best) = candidates.last() else {
        fail!(
            Code::InvalidState,
            "no consistent backup was found. To see why backup {} is not consistent, add --allow-inconsistent --dry-run",
            last.id
        );
    };

    let mut unreadable = Vec::new();
    loop {
        let listed = candidates[candidates.len() - 1 - unreadable.len()];
        let has_earlier = unreadable.len() + 1 < candidates.len();

        match load(bucket, &listed).await {
            Ok((backup, metadata, marked)) => {
                return Ok(Choice {
                    backup,
                    metadata,
                    marked,
                    earlier: backups
                        .into_iter()
                        .rev()
                        .filter(|other| other.id < listed.id)
                        .collect(),
                    skipped: (last != best).then_some(last),
                    unreadable,
                });
            }
            Err(BucketError::Missing { key } | BucketError::Corrupt { key }) if has_earlier => {
                unreadable.push((listed, key));
            }
            Err(error) => return Err(bucket_failure(error)),
        }
    }
}

async fn load(
    bucket: &Arc<dyn Bucket>,
    listed: &ListedBackup,
) -> Result<(Backup, MetadataImage, Findings), BucketError> {
    let backup = retried(|| backup::load(bucket, listed)).await?;
    let metadata = retried(|| backup::load_metadata(bucket, &backup)).await?;

    let catalog = retried(|| Catalog::read(bucket, listed.cluster)).await?;
    let marked = retried(|| catalog.findings(bucket, listed.id)).await?;
    Ok((backup, metadata, marked))
}

/// Returns the backups of the `wanted` cluster, or of the only cluster that has any, oldest first.
async fn backups_of(
    bucket: &Arc<dyn Bucket>,
    wanted: Option<&str>,
) -> anyhow::Result<Vec<ListedBackup>> {
    let mut clusters = Vec::new();
    for cluster in retried(|| list_clusters(bucket))
        .await
        .map_err(bucket_failure)?
    {
        let backups = retried(|| list_backups(bucket, cluster))
            .await
            .map_err(bucket_failure)?;
        if backups.is_empty() {
            continue;
        }

        if wanted.is_some_and(|id| id.eq_ignore_ascii_case(&cluster.to_string())) {
            return Ok(backups);
        }
        clusters.push(backups);
    }

    require!(
        !clusters.is_empty(),
        Code::NotFound,
        "the bucket has no backups. Check that the URL, including its prefix, is the old brokers' --bucket"
    );

    let listing: String = clusters.iter().map(|backups| summary(backups)).collect();
    if let Some(id) = wanted {
        fail!(
            Code::NotFound,
            "the bucket has no backup of the cluster {id}. It has:{listing}"
        );
    }

    require!(
        clusters.len() == 1,
        Code::InvalidArgument,
        "the bucket has backups of several clusters. Choose one with --source-cluster:{listing}"
    );
    Ok(clusters.remove(0))
}

/// Describes one cluster's backups on a new line.
fn summary(backups: &[ListedBackup]) -> String {
    let (Some(first), Some(last)) = (backups.first(), backups.last()) else {
        return String::new();
    };

    format!(
        "\n  cluster {}: backups {} ({}) to {} ({})",
        first.cluster,
        first.id,
        format_time(first.time.0),
        last.id,
        format_time(last.time.0)
    )
}
