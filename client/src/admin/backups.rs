//! The requests of `backups.proto`. They serve the CLI, and are not a stable API, because they expose protobuf messages.

use super::{Admin, Recipient, Reply};
use crate::error::AdminError;
use crate::session::Session;
use raftline_proto::api;
use raftline_proto::backup_api::{self as pb, backups_client::BackupsClient};
use raftline_proto::limits::MESSAGE_BYTES_MAX;
use std::time::Duration;
use tonic::{Code, Response, Status};

/// The methods of the service `Backups`, with retries.
#[derive(Clone, Debug)]
pub struct BackupCalls(Admin);

/// An error from a request about backups or the bucket.
#[derive(Clone, Debug, thiserror::Error)]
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

/// A response or an error that ends the retries.
struct Answer<R, const CHANGES: bool>(Result<R, BackupCallError>);

impl<R, const CHANGES: bool> Reply for Answer<R, CHANGES> {
    const CHANGES_STATE: bool = CHANGES;

    fn error(&mut self) -> Option<api::Error> {
        None
    }
}

impl Admin {
    /// Returns the requests for backups and the bucket. This serves the CLI, and is not a stable API.
    #[doc(hidden)]
    #[must_use]
    pub fn backup_calls(&self) -> BackupCalls {
        BackupCalls(self.clone())
    }
}

/// Defines each method from its messages, its description, whether it changes state, and the time that it may take
/// beyond the request timeout.
macro_rules! calls {
    ($($method:ident($request:ident) -> $response:ident: $question:literal, $changes:literal, $extra:expr;)+) => {
        impl BackupCalls {$(
            #[doc = concat!("Sends the request to ", $question, ".")]
            pub async fn $method(&self, request: &pb::$request) -> Result<pb::$response, BackupCallError> {
                let timeout = self.0.cluster.config.request_timeout.saturating_add($extra);
                let call = |session| async move {
                    let result = stub(session).$method(pb::$request::clone(request)).await;
                    classify::<_, $changes>(result)
                };

                let answer = self.0.request_on_session(timeout, $question, Recipient::AnyBroker, call);
                Box::pin(answer).await?.0
            }
        )+}
    };
}

calls! {
    create_backup(CreateBackupRequest) -> CreateBackupResponse: "take a backup", true, POLL_WAIT;
    list_backups(ListBackupsRequest) -> ListBackupsResponse: "list the backups", false, BUCKET_WAIT;
    describe_backup(DescribeBackupRequest) -> DescribeBackupResponse: "describe the backup", false, BUCKET_WAIT;
    describe_bucket(DescribeBucketRequest) -> DescribeBucketResponse: "describe the uploads", false, Duration::ZERO;
    verify_bucket(VerifyBucketRequest) -> VerifyBucketResponse: "verify the bucket", false, BUCKET_WAIT;
    clean_bucket(CleanBucketRequest) -> CleanBucketResponse: "clean the bucket", true, POLL_WAIT;
    restore_topic(RestoreTopicRequest) -> RestoreTopicResponse: "restore the topic", true, BUCKET_WAIT;
    describe_topic_restore(DescribeTopicRestoreRequest) -> DescribeTopicRestoreResponse:
        "describe the topic's restore", false, BUCKET_WAIT;
}

fn stub(session: Session) -> BackupsClient<Session> {
    BackupsClient::new(session)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

/// Turns the statuses that are specific to backups into answers, which are not retried.
fn classify<R, const CHANGES: bool>(
    result: Result<Response<R>, Status>,
) -> Result<Response<Answer<R, CHANGES>>, Status> {
    let status = match result {
        Ok(response) => return Ok(response.map(|message| Answer(Ok(message)))),
        Err(status) => status,
    };

    let message = status.message().to_owned();
    let error = match status.code() {
        Code::NotFound => BackupCallError::NotFound(message),
        Code::AlreadyExists => BackupCallError::Exists(message),
        Code::FailedPrecondition => BackupCallError::Bucket(message),
        // A broker that lacks the whole service sends no message.
        Code::Unimplemented if message.is_empty() => BackupCallError::Disabled(
            "the broker does not support backups. Upgrade all brokers".to_owned(),
        ),
        Code::Unimplemented => BackupCallError::Disabled(message),
        _ => return Err(status),
    };

    Ok(Response::new(Answer(Err(error))))
}

/// The time for which a broker waits for a running backup or clean-up before it answers.
const POLL_WAIT: Duration = Duration::from_secs(1);

/// The extra time for a request that reads the bucket, so that the bucket's own error can arrive.
const BUCKET_WAIT: Duration = Duration::from_secs(60);
