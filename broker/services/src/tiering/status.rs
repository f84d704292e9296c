//! The state of uploads and backups. Field names are part of the protocol between brokers.

use serde::{Deserialize, Serialize};

/// The state of one partition's uploads, as its leader last saw it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadStatus {
    pub topic: String,
    pub partition: u32,
    pub group: u64,
    /// Whether new records are uploaded.
    pub is_uploading: bool,
    pub start_offset: u64,
    pub local_start: u64,
    /// The first offset that is neither uploaded nor deleted.
    pub uploaded_up_to: u64,
    pub high_watermark: u64,
    /// The size of the log's batches in the bucket.
    pub remote_bytes: u64,
    /// The part of `remote_bytes` that lies below the local start offset.
    pub remote_only_bytes: u64,
    /// The time for which this leader has seen a record wait for its upload.
    pub lag_ms: u64,
    /// The part of `lag_ms` that exceeds the topic's copy lag.
    pub overdue_ms: u64,
    /// The objects that are still to be copied from the cluster from which this one was restored. A page counts as one.
    pub inherited_objects: u64,
    /// Whether an uploaded record has a timestamp more than a century ahead.
    #[serde(skip)]
    pub has_far_future_time: bool,
    /// Whether the records that this leader found at its start are uploaded.
    pub has_caught_up: bool,
    /// The reason why the last attempt failed.
    pub error: Option<String>,
}

/// The state of the backups, which only the controller knows. Times are in milliseconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupSummary {
    /// When this broker became responsible for the backups.
    pub since_ms: i64,
    /// The time of the newest consistent backup.
    pub consistent_at_ms: Option<i64>,
    /// The reason why the last attempt failed or is not consistent.
    pub problem: Option<String>,
    /// The time and the cause of this controller's last failed attempt. It remains after a later success.
    #[serde(default)]
    pub failure: Option<(i64, String)>,
    /// The id of the last backup and its first damage, if it is damaged.
    #[serde(default)]
    pub damage: Option<(String, String)>,
    /// The id of the last backup that needs objects of the cluster from which this one was restored.
    #[serde(default)]
    pub inheriting: Option<String>,
}

impl BackupSummary {
    /// Returns the age of the newest consistent backup or, without one, the time for which one has been missing.
    pub fn age_ms(&self, now_ms: i64) -> u64 {
        let age = now_ms.saturating_sub(self.consistent_at_ms.unwrap_or(self.since_ms));
        u64::try_from(age).unwrap_or(0)
    }
}
