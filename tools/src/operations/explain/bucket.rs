//! Finds the causes that lie in the bucket. They leave a cluster healthy, because no write waits for the bucket.

use super::explanation::Explanation;
use crate::transfers::bucket::status::uploads_of;
use raftline_admin::findings::{self, Finding, FindingCode};
use raftline_client::{Admin, NodeId, Offset, TopicPartition};
use raftline_proto::backup_api::BucketPartition;
use std::time::Duration;

/// Returns the most serious warning about the bucket, with the name of its cause.
pub(super) fn worst(warnings: &[Finding]) -> Option<(&'static str, &Finding)> {
    CAUSES.into_iter().find_map(|(code, cause)| {
        Some((cause, warnings.iter().find(|warning| warning.code == code)?))
    })
}

/// Adds a partition's uploads to its explanation. They become the cause only if there is no other.
pub(super) async fn add_uploads(
    admin: &Admin,
    topic: &str,
    index: u32,
    explanation: &mut Explanation,
) {
    if let Some((upload, warnings)) = observe(admin, topic, index).await {
        add_observation(topic, &upload, warnings, explanation);
    }
}

fn add_observation(
    topic: &str,
    upload: &BucketPartition,
    mut warnings: Vec<Finding>,
    explanation: &mut Explanation,
) {
    explanation.evidence.push(format!(
        "bucket: local start {}, next upload {}, high watermark {}, upload lag {} s",
        upload.local_start_offset,
        upload.next_upload_offset,
        upload.high_watermark,
        upload.lag_ms / 1000
    ));

    // A warning covers all of the leader's partitions, and may not concern this one.
    let has_remote_records = upload.local_start_offset > upload.start_offset;
    warnings.retain(|warning| {
        (warning.code == FindingCode::BucketFailing && has_remote_records)
            || (warning.code == FindingCode::UploadLagging && upload.lag_ms > 0)
    });

    let (cause, why) = match worst(&warnings) {
        _ if !upload.error.is_empty() => (FAILING, format!("its uploads fail: {}", upload.error)),
        Some((cause, warning)) => (cause, format!("on its leader, {warning}")),
        None => return,
    };

    if explanation.cause == "none" {
        explanation.cause = cause;
        explanation.sentence = format!("{topic}/{} accepts writes, but {why}", upload.partition);
    } else {
        explanation.evidence.push(why);
    }
}

/// Returns the reason why a consumer at `position` cannot continue, if it needs a bucket that fails.
pub(super) async fn read_failure(
    admin: &Admin,
    partition: &TopicPartition,
    position: Offset,
) -> Option<String> {
    let (upload, warnings) = observe(admin, &partition.topic, partition.partition.0).await?;
    let warning = warnings
        .iter()
        .find(|warning| warning.code == FindingCode::BucketFailing)?;

    (position.get() < upload.local_start_offset).then(|| {
        format!("offset {position} of {partition} is only in the bucket, which fails on {warning}")
    })
}

/// Returns the state of a partition's uploads, and its leader's warnings.
async fn observe(
    admin: &Admin,
    topic: &str,
    index: u32,
) -> Option<(BucketPartition, Vec<Finding>)> {
    let uploads = uploads_of(admin, topic, WAIT).await;
    let upload = uploads
        .into_iter()
        .find(|upload| upload.partition == index)?;
    let status = admin.node_status(NodeId(upload.leader?)).await.ok()?;

    Some((upload, findings::of_broker(&status.to_message()).warnings))
}

pub(super) const FAILING: &str = "bucket-failing";

/// Each cause may lead to the later ones.
const CAUSES: [(FindingCode, &str); 6] = [
    (FindingCode::BucketMissing, "bucket-missing"),
    (FindingCode::BucketFailing, FAILING),
    (FindingCode::BucketUnverified, FAILING),
    (FindingCode::BackupDamaged, FAILING),
    (FindingCode::UploadLagging, "upload-lagging"),
    (FindingCode::BackupOld, "backup-old"),
];

const WAIT: Duration = Duration::from_secs(3);

#[cfg(test)]
mod tests {
    use super::*;
    use FindingCode::{BackupOld, BucketFailing, UploadLagging};

    #[test]
    fn a_cause_is_named_before_its_effects() {
        let warnings =
            [BackupOld, UploadLagging, BucketFailing].map(|code| Finding::warning(code, ""));
        let causes = [1, 2, 3].map(|count| worst(&warnings[..count]).unwrap().0);

        assert_eq!(causes, ["backup-old", "upload-lagging", "bucket-failing"]);
    }

    #[test]
    fn upload_lag_explains_only_a_waiting_partition_without_another_problem() {
        for (cause, lag_ms, expected) in [
            ("none", 0, "none"),
            ("none", 900_000, "upload-lagging"),
            ("moving", 900_000, "moving"),
        ] {
            let upload = BucketPartition {
                lag_ms,
                ..<_>::default()
            };
            let mut explanation = Explanation {
                cause,
                sentence: String::new(),
                evidence: Vec::new(),
            };

            add_observation(
                "t",
                &upload,
                vec![Finding::warning(UploadLagging, "")],
                &mut explanation,
            );
            assert_eq!(explanation.cause, expected);
        }
    }
}
