//! The requests of `backups.proto`. They serve the CLI, and are not a stable API, because they expose protobuf messages.

use super::Admin;
use super::calls::calls;
use crate::error::AdminError;
use raftline_proto::backup_api::{self as pb, backups_client::BackupsClient};
use std::time::Duration;
use tonic::{Code, Status};

/// The methods of the service `Backups`, with retries.
#[derive(Clone, Debug)]
#[doc(hidden)]
pub struct BackupCalls(Admin);

/// An error from a request about backups or the bucket.
#[derive(Clone, Debug, thiserror::Error)]
#[doc(hidden)]
pub enum BackupCallError {
    /// The backup or the topic does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The name for a restored topic is in use.
    #[error("{0}")]
    Exists(String),
    /// A broker has no bucket, or the cluster is not upgraded yet.
    #[error("{0}")]
    Disabled(String),
    /// The bucket failed, or has unusable contents.
    #[error("{0}")]
    Bucket(String),
    #[error(transparent)]
    Request(#[from] AdminError),
}

impl Admin {
    /// Returns the requests for backups and the bucket. This serves the CLI, and is not a stable API.
    #[doc(hidden)]
    #[must_use]
    pub fn backup_calls(&self) -> BackupCalls {
        BackupCalls(self.clone())
    }
}

calls! {
    BackupCalls: BackupsClient, classify -> BackupCallError;

    create_backup(CreateBackupRequest) -> CreateBackupResponse: "take a backup", true, POLL_WAIT;
    list_backups(ListBackupsRequest) -> ListBackupsResponse: "list the backups", false, BUCKET_WAIT;
    describe_backup(DescribeBackupRequest) -> DescribeBackupResponse: "describe the backup", false, BUCKET_WAIT;
    describe_bucket(DescribeBucketRequest) -> DescribeBucketResponse: "describe the uploads", false, Duration::ZERO;
    verify_bucket(VerifyBucketRequest) -> VerifyBucketResponse: "verify the bucket", false, BUCKET_WAIT;
    clean_bucket(CleanBucketRequest) -> CleanBucketResponse: "clean the bucket", true, POLL_WAIT;
    restore_topic(RestoreTopicRequest) -> RestoreTopicResponse: "restore the topic", true, BUCKET_WAIT;
    describe_topic_restore(DescribeTopicRestoreRequest) -> DescribeTopicRestoreResponse:
        "describe the topic's restore", false, BUCKET_WAIT;
    describe_backup_settings(DescribeBackupSettingsRequest) -> BackupSettings:
        "describe the backup settings", false, Duration::ZERO;
    configure_backups(ConfigureBackupsRequest) -> BackupSettings: "configure backups", true, Duration::ZERO;
    adopt_bucket(AdoptBucketRequest) -> AdoptBucketResponse: "adopt the bucket", true, POLL_WAIT;
}

/// Turns the statuses that are specific to backups into errors, which are not retried.
fn classify(status: Status) -> Result<BackupCallError, Status> {
    let message = status.message().to_owned();
    let error = match status.code() {
        Code::NotFound => BackupCallError::NotFound(message),
        Code::AlreadyExists => BackupCallError::Exists(message),
        Code::FailedPrecondition => BackupCallError::Bucket(message),
        Code::Unimplemented => BackupCallError::Disabled(message),
        _ => return Err(status),
    };

    Ok(error)
}

/// The time for which a broker waits for a running backup or clean-up before it answers.
const POLL_WAIT: Duration = Duration::from_secs(1);

/// The extra time for a request that reads the bucket, so that the bucket's own error can arrive.
const BUCKET_WAIT: Duration = Duration::from_secs(60);
