//! The queries with which brokers take backups, and verify and clean the bucket. The variant
//! and field names are part of the protocol between brokers.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use raftline_proto::cursor::{Reader, Writer};
use raftline_proto::payload::PayloadError;
use raftline_tiering::backup::PartitionBackup;
use raftline_tiering::backup::cut::{Answer, Step};
use serde::{Deserialize, Serialize};

/// A query about backups. Each answer is a `Result` whose error is a `OperationError`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum BackupInquiry {
    /// Asks the controller for a backup. The answer is a packed `CreateBackupResponse`.
    Create { ticket: String, purpose: Purpose },
    /// Asks a leader to perform a step for these Raft groups. The answer lists groups with their [`StepAnswer`].
    Step {
        attempt: u64,
        #[serde(with = "StepName")]
        step: Step,
        parts: Vec<(u64, Packed)>,
    },
    /// Asks a leader for its term and its packed manifest.
    Manifest(u64),
    /// Asks a leader for the `UploadStatus` of those of these Raft groups that have one.
    Statuses(Vec<u64>),
    /// Asks a leader to verify one partition, given a packed `VerifyBucketRequest`. The answer is the packed response.
    Verify(Packed),
    /// Asks a leader to upload a partition's missing objects again. The answer is [`Replacements`], or null until then.
    ReplaceMissing { attempt: u64, group: u64 },
    /// Tells the controller that the marks of backups have changed. The answer is null.
    MarksChanged,
    /// Asks the controller to adopt the brokers' bucket, for a repair. The answer is a packed `AdoptBucketResponse`.
    Adopt { ticket: String, accept_loss: bool },
    /// Asks the controller for its `BackupSummary`, which may be null.
    Summary,
}

/// The reason for a backup. Requests that share a backup get the last of their purposes in this order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Purpose {
    /// The interval has passed.
    #[default]
    Routine,
    /// A topic is about to be deleted, so this is the last chance to upload its missing objects again. Since feature
    /// level 18.
    Deletion,
    /// An operator's request, which waits for the first upload of new topics.
    Request,
    /// The same, but shares no manifest or snapshot with the previous backup.
    Repair,
}

/// The outcome of uploading missing objects again.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Replacements {
    pub objects: u64,
    /// The first few ranges of records that no replica has any more, for people.
    pub losses: Vec<String>,
}

/// The serialised form of an [`Answer`].
#[derive(Debug, Serialize, Deserialize)]
pub enum StepAnswer {
    Done(Packed),
    Pending,
    Failed(String),
    BucketFailed(String),
}

/// A value in its binary encoding, as base64.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Packed(String);

#[derive(Serialize, Deserialize)]
#[serde(remote = "Step")]
enum StepName {
    PauseCommits,
    ResumeCommits,
    Measure,
    Cut,
    Store,
    Release,
}

impl Packed {
    pub fn new(encode: impl FnOnce(&mut Writer)) -> Self {
        let mut writer = Writer::new();
        encode(&mut writer);
        Self(STANDARD.encode(writer.into_bytes()))
    }

    pub fn of_message(message: &impl prost::Message) -> Self {
        Self::of_bytes(&message.encode_to_vec())
    }

    pub fn of_bytes(bytes: &[u8]) -> Self {
        Self(STANDARD.encode(bytes))
    }

    pub fn bytes(&self) -> Option<bytes::Bytes> {
        STANDARD.decode(&self.0).ok().map(Into::into)
    }

    pub fn decode<T>(&self, decode: fn(&mut Reader<'_>) -> Result<T, PayloadError>) -> Option<T> {
        decode(&mut Reader::new(&STANDARD.decode(&self.0).ok()?)).ok()
    }

    pub fn message<T: prost::Message + Default>(&self) -> Option<T> {
        T::decode(self.bytes()?).ok()
    }
}

impl StepAnswer {
    pub fn new(answer: Answer) -> Self {
        match answer {
            Answer::Done(part) => Self::Done(Packed::new(|writer| part.encode(writer))),
            Answer::Pending => Self::Pending,
            Answer::Failed(reason) => Self::Failed(reason),
            Answer::BucketFailed(error) => Self::BucketFailed(error),
        }
    }

    pub fn decode(self) -> Option<Answer> {
        Some(match self {
            Self::Done(part) => Answer::Done(part.decode(PartitionBackup::decode)?),
            Self::Pending => Answer::Pending,
            Self::Failed(reason) => Answer::Failed(reason),
            Self::BucketFailed(error) => Answer::BucketFailed(error),
        })
    }
}
