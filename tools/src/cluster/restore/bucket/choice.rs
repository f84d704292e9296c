//! Chooses the backup to restore.

use super::BucketArgs;
use super::source::{bucket_failure, retried};
use crate::failure::{Code, fail, require};
use crate::time::format_time;
use raftline_tiering::backup::{ListedBackup, list_backups, list_clusters};
use raftline_tiering::bucket::Bucket;
use std::sync::Arc;

/// The backup that the options select.
pub(super) struct Choice {
    pub backup: ListedBackup,
    /// A later backup that was passed over because it is not consistent.
    pub skipped: Option<ListedBackup>,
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
    let Some(&backup) = candidates
        .iter()
        .rfind(|backup| backup.is_consistent || allows_any)
    else {
        fail!(
            Code::InvalidState,
            "no consistent backup was found. To see why backup {} is not consistent, add --allow-inconsistent --dry-run",
            last.id
        );
    };

    Ok(Choice {
        backup,
        skipped: (last != backup).then_some(last),
    })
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
