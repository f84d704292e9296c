//! Lists backups and uploads. The routes require `describe` on the cluster.

use super::{
    Empty, ViewQuery, ViewResult, Viewer, list_view, listing, not_found, order_by_cached_key,
};
use crate::json::HttpError;
use raftline_admin::OperationError;
use raftline_admin::inspection::answer_cache::RecentAnswers;
use raftline_admin::operations::backups as operations;
use raftline_proto::backup_api as pb;
use raftline_proto::ordering::Order;
use serde::Serialize;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

/// The answers that all open pages share.
#[derive(Default)]
pub(super) struct BucketAnswers {
    backups: RecentAnswers<(), Result<pb::ListBackupsResponse, OperationError>>,
    descriptions: RecentAnswers<String, Result<pb::DescribeBackupResponse, OperationError>>,
    /// By the id of each listed backup. A backup never changes, so its description is read once.
    omissions: tokio::sync::Mutex<HashMap<String, BackupOmissions>>,
    uploads: RecentAnswers<(), Result<pb::DescribeBucketResponse, OperationError>>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct BackupRow {
    id: String,
    time: i64,
    consistent: bool,
    /// Null until the backup's description has been read.
    left_out: Option<BackupOmissions>,
}

/// The topics whose records a backup leaves out.
#[derive(Clone, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct BackupOmissions {
    topics: usize,
    examples: Vec<String>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct BackupDetails {
    total: usize,
    time: i64,
    consistent: bool,
    inconsistencies: Vec<String>,
    commit_delay_us: u64,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct BackupTopicRow {
    name: String,
    partitions: u32,
    offsets: Option<u64>,
    /// The reason, or an empty string if the records are included.
    left_out: String,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct UploadRow {
    name: String,
    not_uploaded: String,
    size: Option<u64>,
    waiting: Option<u64>,
    lag_ms: Option<u64>,
    error: Option<String>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct MissingBucket {
    total: usize,
    /// The reason why the cluster cannot use a bucket.
    disabled: String,
}

/// Lists the backups, newest first.
pub(super) async fn list(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    let now = viewer.broker.clock.monotonic();
    let asked = Box::pin(viewer.call(operations::ListBackups(pb::ListBackupsRequest {})));
    let answer = viewer
        .console
        .bucket
        .backups
        .get_within(BUCKET_READ_INTERVAL, now, (), asked)
        .await;
    let backups = match &*answer {
        Ok(response) => &response.backups,
        Err(error) => return failed_list(error),
    };

    let (total, shown) = query.window(backups.iter().rev());

    let mut omissions = viewer.console.bucket.omissions.lock().await;
    let listed: HashSet<&String> = backups.iter().map(|backup| &backup.id).collect();
    omissions.retain(|id, _| listed.contains(id));

    let mut rows = Vec::new();
    let mut reads = 0;
    for backup in shown {
        if !omissions.contains_key(&backup.id) && reads < DESCRIPTIONS_PER_REFRESH_MAX {
            reads += 1;
            let answer = description(viewer, &backup.id).await;
            if let Ok(pb::DescribeBackupResponse {
                backup: Some(found),
            }) = &*answer
            {
                omissions.insert(backup.id.clone(), omissions_of(&found.topics));
            }
        }

        rows.push(BackupRow {
            id: backup.id.clone(),
            time: backup.time_ms,
            consistent: backup.consistent,
            left_out: omissions.get(&backup.id).cloned(),
        });
    }

    Ok(listing(rows, total))
}

/// Lists a backup's topics, with those that it leaves out first.
pub(super) async fn describe(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    let answer = description(viewer, &query.name).await;
    let response = Result::as_ref(&answer).map_err(refusal)?;
    let backup = response
        .backup
        .as_ref()
        .ok_or_else(|| not_found("the backup does not exist"))?;

    let mut topics: Vec<_> = backup.topics.iter().collect();
    topics.retain(|topic| topic.name.contains(&query.filter));
    topics.order_by_key(|topic| topic.left_out.is_empty());

    let (total, shown) = query.window(topics);
    let rows = shown.into_iter().map(|topic| BackupTopicRow {
        name: topic.name.clone(),
        partitions: topic.partition_count,
        offsets: topic.left_out.is_empty().then_some(topic.offset_count),
        left_out: topic.left_out.clone(),
    });
    let rest = BackupDetails {
        total,
        time: backup.time_ms,
        consistent: backup.consistent,
        inconsistencies: backup.inconsistencies.clone(),
        commit_delay_us: backup.commit_delay_us,
    };

    Ok(list_view(rows, rest))
}

/// Lists the uploads of each topic, with the failing ones first. It works during an outage of the bucket.
pub(super) async fn uploads(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    let now = viewer.broker.clock.monotonic();
    let asked = Box::pin(viewer.call(operations::DescribeBucket(
        pb::DescribeBucketRequest::default(),
    )));
    let answer = viewer.console.bucket.uploads.get(now, (), asked).await;
    let mut topics: Vec<_> = match &*answer {
        Ok(response) => response.topics.iter().collect(),
        Err(error) => return failed_list(error),
    };

    topics.retain(|topic| topic.name.contains(&query.filter));
    order_by_cached_key(&mut topics, |topic| first_error(topic).is_none());

    let (total, shown) = query.window(topics);
    Ok(listing(shown.into_iter().map(upload_row), total))
}

async fn description(
    viewer: &Viewer,
    id: &str,
) -> Arc<Result<pb::DescribeBackupResponse, OperationError>> {
    let now = viewer.broker.clock.monotonic();
    let request = pb::DescribeBackupRequest {
        id: id.to_owned(),
        with_partitions: false,
    };
    let asked = Box::pin(viewer.call(operations::DescribeBackup(request)));

    viewer
        .console
        .bucket
        .descriptions
        .get_within(BUCKET_READ_INTERVAL, now, id.to_owned(), asked)
        .await
}

fn omissions_of(topics: &[pb::BackupTopic]) -> BackupOmissions {
    let omitted = topics.iter().filter(|topic| !topic.left_out.is_empty());

    BackupOmissions {
        topics: omitted.clone().count(),
        examples: omitted
            .take(EXAMPLES_MAX)
            .map(|topic| topic.name.clone())
            .collect(),
    }
}

fn upload_row(topic: &pb::BucketTopic) -> UploadRow {
    let reported = || {
        topic
            .partitions
            .iter()
            .filter(|partition| partition.leader.is_some())
    };
    let sum =
        |value: fn(&pb::BucketPartition) -> u64| reported().map(value).reduce(u64::saturating_add);

    UploadRow {
        name: topic.name.clone(),
        not_uploaded: topic.not_uploaded.clone(),
        size: sum(|partition| partition.uploaded_bytes),
        waiting: sum(|partition| {
            partition
                .high_watermark
                .saturating_sub(partition.next_upload_offset)
        }),
        lag_ms: reported().map(|partition| partition.lag_ms).max(),
        error: first_error(topic).map(str::to_owned),
    }
}

fn first_error(topic: &pb::BucketTopic) -> Option<&str> {
    topic
        .partitions
        .iter()
        .map(|partition| partition.error.as_str())
        .find(|error| !error.is_empty())
}

/// Returns an empty list with its reason if the cluster has no bucket, because that is not a failure.
fn failed_list(error: &OperationError) -> ViewResult {
    let OperationError::Disabled(reason) = error else {
        return Err(refusal(error));
    };

    Ok(list_view(
        Vec::<Empty>::new(),
        MissingBucket {
            total: 0,
            disabled: reason.clone(),
        },
    ))
}

fn refusal(error: &OperationError) -> HttpError {
    match error {
        OperationError::Disabled(message) => not_found(message),
        error => error.clone().into(),
    }
}

/// The time for which a page reuses an answer from the bucket, whose requests cost money.
const BUCKET_READ_INTERVAL: Duration = Duration::from_secs(15);
/// The most descriptions that one refresh of the list reads from the bucket.
const DESCRIPTIONS_PER_REFRESH_MAX: usize = 8;
const EXAMPLES_MAX: usize = 3;

#[cfg(test)]
pub(super) fn declare(types: &mut super::typescript::Declarations) {
    types.add::<BackupRow>();
    types.add::<BackupDetails>();
    types.add::<BackupTopicRow>();
    types.add::<UploadRow>();
    types.add::<MissingBucket>();
}
