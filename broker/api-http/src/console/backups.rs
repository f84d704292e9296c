//! Lists backups and uploads. The routes require `describe` on the cluster.

use super::{ViewQuery, ViewResult, Viewer, list_view, not_found, unavailable};
use crate::json::HttpError;
use raftline_proto::backup_api as pb;
use raftline_services::backups::BackupError;
use raftline_services::inspection::answer_cache::RecentAnswers;
use serde_json::{Value, json};
use std::time::Duration;

/// The answers that all open pages share.
#[derive(Default)]
pub(super) struct BucketAnswers {
    backups: RecentAnswers<(), Result<pb::ListBackupsResponse, BackupError>>,
    descriptions: RecentAnswers<String, Result<pb::DescribeBackupResponse, BackupError>>,
    uploads: RecentAnswers<(), Result<pb::DescribeBucketResponse, BackupError>>,
}

/// Lists the backups, newest first.
pub(super) async fn list(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    let now = viewer.broker.clock.monotonic();
    let asked = Box::pin(viewer.broker.backups.list(pb::ListBackupsRequest {}));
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
    let rows = shown.into_iter().map(|backup| json!({ "id": backup.id, "time": backup.time_ms, "consistent": backup.consistent }));

    Ok(list_view(rows, json!({ "total": total })))
}

/// Lists a backup's topics, with those that it leaves out first.
pub(super) async fn describe(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    let now = viewer.broker.clock.monotonic();
    let request = pb::DescribeBackupRequest {
        id: query.name.clone(),
        with_partitions: false,
    };
    let asked = Box::pin(viewer.broker.backups.describe(request));
    let answer = viewer
        .console
        .bucket
        .descriptions
        .get_within(BUCKET_READ_INTERVAL, now, query.name.clone(), asked)
        .await;

    let response = Result::as_ref(&answer).map_err(refusal)?;
    let backup = response
        .backup
        .as_ref()
        .ok_or_else(|| not_found("the backup does not exist"))?;

    let mut topics: Vec<_> = backup.topics.iter().collect();
    topics.retain(|topic| topic.name.contains(&query.filter));
    topics.sort_by_key(|topic| topic.left_out.is_empty());

    let (total, shown) = query.window(topics);
    let rows = shown.into_iter().map(|topic| {
        json!({
            "name": topic.name,
            "partitions": topic.partition_count,
            "offsets": topic.left_out.is_empty().then_some(topic.offset_count),
            "left_out": topic.left_out,
        })
    });
    let rest = json!({
        "total": total,
        "time": backup.time_ms,
        "consistent": backup.consistent,
        "inconsistencies": backup.inconsistencies,
        "commit_delay_us": backup.commit_delay_us,
    });

    Ok(list_view(rows, rest))
}

/// Lists the uploads of each topic, with the failing ones first. It works during an outage of the bucket.
pub(super) async fn uploads(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    let now = viewer.broker.clock.monotonic();
    let asked = Box::pin(
        viewer
            .broker
            .backups
            .describe_bucket(pb::DescribeBucketRequest::default()),
    );
    let answer = viewer.console.bucket.uploads.get(now, (), asked).await;
    let mut topics: Vec<_> = match &*answer {
        Ok(response) => response.topics.iter().collect(),
        Err(error) => return failed_list(error),
    };

    topics.retain(|topic| topic.name.contains(&query.filter));
    topics.sort_by_cached_key(|topic| first_error(topic).is_none());

    let (total, shown) = query.window(topics);
    Ok(list_view(
        shown.into_iter().map(upload_row),
        json!({ "total": total }),
    ))
}

fn upload_row(topic: &pb::BucketTopic) -> Value {
    let reported = || {
        topic
            .partitions
            .iter()
            .filter(|partition| partition.leader.is_some())
    };
    let sum =
        |value: fn(&pb::BucketPartition) -> u64| reported().map(value).reduce(u64::saturating_add);

    json!({
        "name": topic.name,
        "not_uploaded": topic.not_uploaded,
        "size": sum(|partition| partition.uploaded_bytes),
        "waiting": sum(|partition| partition.high_watermark.saturating_sub(partition.next_upload_offset)),
        "lag_ms": reported().map(|partition| partition.lag_ms).max(),
        "error": first_error(topic),
    })
}

fn first_error(topic: &pb::BucketTopic) -> Option<&str> {
    topic
        .partitions
        .iter()
        .map(|partition| partition.error.as_str())
        .find(|error| !error.is_empty())
}

/// Returns an empty list with its reason if the cluster has no bucket, because that is not a failure.
fn failed_list(error: &BackupError) -> ViewResult {
    let BackupError::Disabled(reason) = error else {
        return Err(refusal(error));
    };

    Ok(list_view(
        Vec::<Value>::new(),
        json!({ "total": 0, "disabled": reason }),
    ))
}

fn refusal(error: &BackupError) -> HttpError {
    match error {
        BackupError::Disabled(message) | BackupError::NotFound(message) => not_found(message),
        BackupError::Exists(message) | BackupError::Invalid(message) => {
            HttpError::unprocessable(422, message.clone())
        }
        BackupError::Bucket(message) | BackupError::Unavailable(message) => unavailable(message),
    }
}

/// The time for which a page reuses an answer from the bucket, whose requests cost money.
const BUCKET_READ_INTERVAL: Duration = Duration::from_secs(15);
