//! The progress of uploads, for `raftline bucket status`, `topic describe` and `explain`.

use crate::support::failure::verdict;
use crate::support::global_options::GlobalOptions;
use crate::support::output::{bytes, count, counted, table};
use crate::support::snapshot::take_snapshot;
use crate::support::units::format_millis;
use raftline_admin::findings::{self, Finding, FindingCode};
use raftline_client::Admin;
use raftline_proto::backup_api::{
    BucketPartition, BucketTopic, DescribeBucketRequest, ListBackupsRequest,
};
use serde_json::{Value, json};
use std::process::ExitCode;
use std::time::Duration;
use tokio::time::Instant;

pub(super) async fn run(
    common: &GlobalOptions,
    admin: &Admin,
    topic: String,
) -> anyhow::Result<ExitCode> {
    let request = DescribeBucketRequest { topic };
    let mut topics = admin.backup_calls().describe_bucket(&request).await?.topics;
    let (failure, warnings) = tokio::join!(bucket_failure(common, admin), bucket_warnings(admin));

    // A partition notices a failure only at its next upload, which may be minutes away.
    if let Some(failure) = &failure {
        for partition in topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
            if partition.error.is_empty() {
                partition.error.clone_from(failure);
            }
        }
    }

    let rows: Vec<_> = topics
        .iter()
        .map(|topic| topic_row(topic, !warnings.is_empty()))
        .collect();
    let mut text = table(
        &[
            "TOPIC",
            ">REMOTE SIZE",
            ">WAITING OFFSETS",
            ">UPLOAD LAG",
            "STATE",
        ],
        &rows,
    );
    if let [topic] = &topics[..]
        && !request.topic.is_empty()
        && !topic.partitions.is_empty()
    {
        text.push('\n');
        text += &partitions_table(&topic.partitions);
    }

    if let Some(failure) = &failure {
        text += &format!("\nThe bucket is failing: {failure}\n");
    }
    for warning in &warnings {
        text += &format!("\nWarning: {warning}\n");
    }

    common.print(&text, &topics.iter().map(topic_document).collect())?;

    let mut partitions = topics.iter().flat_map(|topic| &topic.partitions);
    Ok(verdict(
        failure.is_none() && partitions.all(|partition| partition.error.is_empty()),
    ))
}

/// Has a broker list the backups, for which it also reads the marker. Returns the cause if that fails.
async fn bucket_failure(common: &GlobalOptions, admin: &Admin) -> Option<String> {
    let calls = admin.backup_calls();
    let request = ListBackupsRequest {};

    match tokio::time::timeout(common.timeout() * 3 / 4, calls.list_backups(&request)).await {
        Ok(outcome) => outcome.err().map(|error| error.to_string()),
        Err(_) => Some("the bucket did not respond in time".to_owned()),
    }
}

/// Returns the faults of the bucket that the brokers know.
async fn bucket_warnings(admin: &Admin) -> Vec<Finding> {
    let Ok(snapshot) = take_snapshot(admin, Instant::now() + WARNINGS_WAIT).await else {
        return Vec::new();
    };

    let mut warnings = Vec::new();
    for status in snapshot.nodes.values().flatten() {
        warnings.extend(findings::of_broker(&status.to_message()).warnings);
    }

    warnings.retain(|warning| {
        matches!(
            warning.code,
            FindingCode::BucketFailing | FindingCode::BucketMissing
        )
    });
    warnings
}

/// Returns a topic's uploaded partitions, as an addition to another command's output. The list is empty without a
/// bucket, without `describe` on the cluster, and if the answer takes longer than `wait`.
pub(crate) async fn uploads_of(admin: &Admin, topic: &str, wait: Duration) -> Vec<BucketPartition> {
    let calls = admin.backup_calls();
    let request = DescribeBucketRequest {
        topic: topic.to_owned(),
    };

    let Ok(Ok(response)) = tokio::time::timeout(wait, calls.describe_bucket(&request)).await else {
        return Vec::new();
    };

    response
        .topics
        .into_iter()
        .flat_map(|topic| topic.partitions)
        .collect()
}

pub(crate) fn partitions_table(partitions: &[BucketPartition]) -> String {
    let mut rows = Vec::new();
    for partition in partitions {
        let known = |text: String| {
            if partition.leader.is_some() {
                text
            } else {
                "?".to_owned()
            }
        };

        rows.push(vec![
            partition.partition.to_string(),
            known(partition.local_start_offset.to_string()),
            known(partition.next_upload_offset.to_string()),
            known(bytes(partition.uploaded_bytes)),
            known(lag_text(partition.lag_ms)),
            partition.error.clone(),
        ]);
    }

    table(
        &[
            ">PARTITION",
            ">LOCAL START",
            ">NEXT UPLOAD",
            ">REMOTE SIZE",
            ">UPLOAD LAG",
            "ERROR",
        ],
        &rows,
    )
}

/// Returns a partition's figures, which are null if no leader reported them.
pub(crate) fn partition_document(partition: &BucketPartition) -> Value {
    let known = |value: u64| partition.leader.and(Some(value));

    json!({
        "partition": partition.partition,
        "leader": partition.leader,
        "start_offset": known(partition.start_offset),
        "local_start_offset": known(partition.local_start_offset),
        "next_upload_offset": known(partition.next_upload_offset),
        "high_watermark": known(partition.high_watermark),
        "remote_bytes": known(partition.uploaded_bytes),
        "lag_ms": known(partition.lag_ms),
        "inherited_objects": known(partition.inherited_objects),
        "error": (!partition.error.is_empty()).then_some(&partition.error),
    })
}

fn topic_document(topic: &BucketTopic) -> Value {
    json!({
        "name": topic.name,
        "not_uploaded": (!topic.not_uploaded.is_empty()).then_some(&topic.not_uploaded),
        "partitions": topic.partitions.iter().map(partition_document).collect::<Value>(),
    })
}

fn topic_row(topic: &BucketTopic, has_warnings: bool) -> Vec<String> {
    let sum = |value: fn(&BucketPartition) -> u64| topic.partitions.iter().map(value).sum::<u64>();
    let waiting = sum(|partition| {
        partition
            .high_watermark
            .saturating_sub(partition.next_upload_offset)
    });
    let inherited = sum(|partition| partition.inherited_objects);
    let lag_ms = topic
        .partitions
        .iter()
        .map(|partition| partition.lag_ms)
        .max();
    let failing = topic
        .partitions
        .iter()
        .find(|partition| !partition.error.is_empty());

    let state = if let Some(failing) = failing {
        format!("partition {}: {}", failing.partition, failing.error)
    } else if inherited > 0 {
        format!(
            "copying {} from the original cluster",
            counted(inherited, "object")
        )
    } else if !topic.not_uploaded.is_empty() {
        topic.not_uploaded.clone()
    } else if has_warnings && waiting > 0 {
        "waiting; see the warning below".to_owned()
    } else {
        "ok".to_owned()
    };

    let figures = match lag_ms {
        Some(lag_ms) => [
            bytes(sum(|partition| partition.uploaded_bytes)),
            count(waiting),
            lag_text(lag_ms),
        ],
        None => ["-"; 3].map(str::to_owned),
    };

    let mut row = vec![topic.name.clone()];
    row.extend(figures);
    row.push(state);
    row
}

fn lag_text(ms: u64) -> String {
    match ms / 1000 {
        0 => "0s".to_owned(),
        seconds => format_millis(seconds * 1000),
    }
}

/// The time for which `bucket status` waits for a broker's warnings.
const WARNINGS_WAIT: Duration = Duration::from_secs(2);
