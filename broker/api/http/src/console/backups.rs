//! Takes and lists backups, and lists uploads. The views require `describe` on the cluster.

use super::{
    Action, Body, Done, Empty, ViewQuery, ViewResult, Viewer, list_view, listing, not_found,
    order_by_cached_key,
};
use crate::json::HttpError;
use axum::Json;
use raftline_admin::OperationError;
use raftline_admin::inspection::answer_cache::RecentAnswers;
use raftline_admin::operations::backups as operations;
use raftline_collections::Order;
use raftline_proto::access::{Operation, Resource};
use raftline_proto::backup_api as pb;
use raftline_services::inquiry::json_text;
use serde::{Deserialize, Serialize};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The answers that all open pages share.
#[derive(Default)]
pub(super) struct BucketAnswers {
    /// The number of backups that this console has taken. It is the key of the list, which then shows each at once.
    taken: AtomicU64,
    backups: RecentAnswers<u64, Result<pb::ListBackupsResponse, OperationError>>,
    descriptions: RecentAnswers<String, Result<pb::DescribeBackupResponse, OperationError>>,
    /// By the id of each listed backup. A backup never changes, so its description is read once.
    omissions: tokio::sync::Mutex<HashMap<String, BackupOmissions>>,
    uploads: RecentAnswers<(), Result<pb::DescribeBucketResponse, OperationError>>,
}

/// The controller's knowledge of the backups. Times are in milliseconds since 1970.
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct BackupStatus {
    now: i64,
    /// The time of the newest consistent backup.
    consistent_at: Option<i64>,
    /// The reason why the last attempt failed or is not consistent.
    problem: Option<String>,
    /// The time and the cause of the last failed attempt.
    failure: Option<(i64, String)>,
    /// Zero if backups are taken only on request.
    interval_ms: u64,
    retention_ms: u64,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(deny_unknown_fields)]
pub(super) struct BackupOrder {
    /// Empty at first, and then the ticket of the previous response.
    ticket: String,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(super) struct BackupStep {
    ticket: String,
    /// Null until the backup is finished.
    id: Option<String>,
    inconsistencies: Vec<String>,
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
struct BucketFacts {
    total: usize,
    /// Null if the viewer may not describe the configs.
    url: Option<String>,
    /// The uploaded bytes of all topics, whatever the filter.
    size: u64,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct MissingBucket {
    total: usize,
    /// The reason why the cluster cannot use a bucket.
    disabled: String,
}

/// Reports the last success and the last failure. It works during an outage of the bucket.
pub(super) async fn status(viewer: &Viewer, _: &ViewQuery) -> ViewResult {
    let request = operations::DescribeBackupSettings(pb::DescribeBackupSettingsRequest {});
    let settings = match viewer.call(request).await {
        Ok(settings) => settings,
        Err(error) => return failed_list(&error),
    };
    let summary = viewer.admin.backup_summary().await?.unwrap_or_default();

    Ok(json_text(&BackupStatus {
        now: viewer.broker.clock.now().wall.0,
        consistent_at: summary.consistent_at_ms,
        problem: summary.problem,
        failure: summary.failure,
        interval_ms: settings.interval_ms,
        retention_ms: settings.retention_ms,
    }))
}

/// Requests a backup, or waits briefly for a requested one.
pub(super) async fn create(Action(viewer, _): Action, body: Body<BackupOrder>) -> Done<BackupStep> {
    let order = body?.0;
    let request = pb::CreateBackupRequest {
        ticket: order.ticket,
    };
    let response = viewer.call(operations::CreateBackup(request)).await?;

    let mut step = BackupStep {
        ticket: response.ticket,
        id: None,
        inconsistencies: Vec::new(),
    };
    if let Some(backup) = response.backup {
        viewer.console.bucket.taken.fetch_add(1, Ordering::Relaxed);
        step.id = Some(backup.id);
        step.inconsistencies = backup.inconsistencies;
    }

    Ok(Json(step))
}

/// Lists the backups, newest first.
pub(super) async fn list(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    let now = viewer.broker.clock.monotonic();
    let taken = viewer.console.bucket.taken.load(Ordering::Relaxed);
    let asked = Box::pin(viewer.call(operations::ListBackups(pb::ListBackupsRequest {})));
    let answer = viewer
        .console
        .bucket
        .backups
        .get_within(BUCKET_READ_INTERVAL, now, taken, asked)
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
        offsets: (topic.left_out.is_empty() || topic.offset_count > 0)
            .then_some(topic.offset_count),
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

    let size = topics
        .iter()
        .flat_map(|topic| &topic.partitions)
        .map(|partition| partition.uploaded_bytes)
        .fold(0, u64::saturating_add);

    let mut url = None;
    if viewer.may(Operation::DescribeConfigs, Resource::CLUSTER) {
        url = viewer
            .broker
            .tiering
            .options()
            .map(|options| options.location.to_string());
    }

    topics.retain(|topic| topic.name.contains(&query.filter));
    order_by_cached_key(&mut topics, |topic| first_error(topic).is_none());

    let (total, shown) = query.window(topics);
    let rows = shown.into_iter().map(upload_row);
    Ok(list_view(rows, BucketFacts { total, url, size }))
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

/// Ignores `__transaction_state`, which no backup has and no restore needs.
fn omissions_of(topics: &[pb::BackupTopic]) -> BackupOmissions {
    let omitted = topics
        .iter()
        .filter(|topic| !topic.left_out.is_empty() && topic.name != "__transaction_state");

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
    types.add::<BucketFacts>();
    types.add::<BackupStatus>();
    types.add::<BackupOrder>();
    types.add::<BackupStep>();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_state_of_transactions_is_no_omission() {
        let topics = ["__transaction_state", "scratch"].map(|name| pb::BackupTopic {
            name: name.to_owned(),
            left_out: "not uploaded".to_owned(),
            ..<_>::default()
        });

        assert_eq!(omissions_of(&topics).examples, ["scratch"]);
    }
}
