//! The JSON queries that one broker sends another about its state, its replicas and its records.

pub mod backups;
pub mod balancer;
pub mod documents;
pub mod survey;

use crate::limits::INQUIRY_WAIT;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use raftline_proto::ids::NodeId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tonic::{Code, Status};

/// A query to a broker. The variant and field names are part of the protocol between brokers.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Inquiry {
    Broker,
    /// Asks for the URL of the broker's etcd listener. The answer is null if it has none.
    EtcdUrl,
    /// Asks for the address of the broker's Redis listener, with the name of its table. The answer is null if it has none.
    RedisListener,
    /// Asks for the log state of these Raft groups. The answer has one item per group, null if the broker has no
    /// replica.
    Replicas(Vec<u64>),
    /// Asks for up to `records_max` records from each of these partitions, which the receiving broker leads. The answer
    /// may cover only the first few partitions, each with an `Excerpt` or an error.
    Excerpts {
        places: Vec<(u64, BrowseFrom)>,
        records_max: u64,
        /// Whether to read as a `read_committed` consumer does.
        only_committed: bool,
    },
    /// Asks the broker to verify the checksums of its replica. The answer is a `ScrubState`.
    Scrub {
        group: u64,
        assignment: u64,
    },
    /// Asks whether the broker's state machine has loaded the records below `end`, and serves. The answer is a `bool`.
    Serves {
        group: u64,
        end: u64,
    },
    /// Asks for the state of the broker's replica of this Raft group. The answer is a `CopyState`.
    Copy(u64),
    /// Asks the controller whether a partition may be forcibly recovered from one replica (unsafe recovery). The answer
    /// is the reason to refuse, or null.
    Recovery {
        topic: String,
        partition: u32,
        survivor: u32,
    },
    /// Asks for the broker's measurements of the last hour. The answer is a list of `HistorySample`.
    History,
    /// Asks for only the last two minutes of `History`.
    RecentHistory,
    /// Asks for the last hour of one consumer group, or for the last two minutes of all that lag. The answer is a list of
    /// `GroupHistory`.
    GroupHistories(Option<String>),
    /// Asks for the broker's startup options, without secrets. The answer is a list of `BrokerConfig`.
    Configs,
    /// Asks for a `TopicUsage` by topic name, for the partitions that the broker leads.
    Usage,
    /// Asks for the progress of one cluster link, or of all. The answer is a `BrokerLinks`.
    Links(Option<String>),
    /// Asks for the `UploadStatus` of each partition that the broker leads, of one topic or of all.
    Uploads(Option<String>),
    /// Asks for the broker's list of `RestoreStatus` for the topic with this id.
    Restore(String),
    /// Asks which of these Raft groups have a replica on the broker that has not applied `raftline.read.only`.
    Writable(Vec<u64>),
    Backups(backups::BackupInquiry),
    Balancer(balancer::BalancerInquiry),
    /// Asks for the broker's options, and for what it finds in its bucket. The answer is a `survey::Report`.
    Survey(Box<survey::Question>),
    /// Asks a leader to resolve a position in each of these partitions. The answer has, for each, the offsets from that
    /// position to the high watermark (or the last stable offset), or null.
    Offsets {
        places: Vec<(u64, BrowseFrom)>,
        only_committed: bool,
    },
    /// Asks a leader to append a batch, given in base64. The answer is a `WriteOutcome`.
    Append {
        topic: String,
        group: u64,
        batch: String,
    },
    /// Does the same as `Append` for a transactional batch, whose partition joins the transaction.
    AppendInTransaction {
        topic: String,
        group: u64,
        batch: String,
        transactional_id: String,
    },
    /// Asks a leader to delete the records below an offset in each Raft group. The answer has a `WriteOutcome` for each.
    DeleteRecords {
        topic: String,
        ends: Vec<(u64, u64)>,
    },
    /// Asks a replica for its `CompactionProgress`, or null. A leader also starts a compaction, unless one has reached
    /// the offset `below`.
    Compact {
        group: u64,
        below: u64,
    },
    /// Asks a leader which followers have its log through an index, by default its commit index. The answer is an
    /// `Acknowledgements`, or null.
    Followers {
        group: u64,
        through: Option<u64>,
    },
}

/// The part of the broker that answers queries about it.
pub trait InquiryHandler: Send + Sync {
    /// Returns JSON and any record batches.
    fn answer(&self, inquiry: Inquiry) -> BoxFuture<'_, (String, Vec<Bytes>)>;
}

/// The position at which the message browser starts. An offset outside the log is clamped to the nearest end.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum BrowseFrom {
    Offset(u64),
    /// This many offsets before the end of the log.
    Last(u64),
    /// The first record at or after this time, in milliseconds since 1970.
    Time(i64),
}

/// The reason why an [`Inquiry`] has no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InquiryError {
    /// The other broker does not understand the query, or this broker does not understand the answer.
    #[error("the broker runs a different version of Raftline")]
    Unsupported,
    #[error("broker {0} is down")]
    Down(NodeId),
    #[error("the connection to broker {0} failed")]
    Unreachable(NodeId),
    #[error("the request timed out")]
    TimedOut,
    /// The call failed with another gRPC status.
    #[error("{message}")]
    Failed { code: Code, message: String },
}

impl From<Status> for InquiryError {
    fn from(status: Status) -> Self {
        match status.code() {
            // Releases word this answer differently, but all use this code, and for nothing else.
            Code::InvalidArgument => Self::Unsupported,
            code => Self::Failed {
                code,
                message: status.message().to_owned(),
            },
        }
    }
}

/// Serialises `value` as JSON. Pass long lists as typed structs, because this runs on a thread that serves clients. A
/// `Value` tree is slower: it allocates for each field, and `json!` copies it at each nesting level.
pub fn json_text(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("it has no map whose keys are not strings")
}

impl Inquiry {
    pub const fn timeout(&self) -> Duration {
        match self {
            // These wait for the disk, or for further brokers.
            Self::Excerpts { .. }
            | Self::Recovery { .. }
            | Self::Offsets { .. }
            | Self::Backups(_)
            | Self::Balancer(_)
            | Self::Append { .. }
            | Self::AppendInTransaction { .. }
            | Self::DeleteRecords { .. } => crate::limits::FORWARD_TIMEOUT,
            // These visit every partition of the broker.
            Self::Usage | Self::Links(_) | Self::Uploads(_) => INQUIRY_WAIT.saturating_mul(4),
            // This one waits briefly for the bucket.
            Self::Survey(_) => INQUIRY_WAIT.saturating_mul(2),
            Self::Broker
            | Self::History
            | Self::RecentHistory
            | Self::GroupHistories(_)
            | Self::Configs
            | Self::EtcdUrl
            | Self::RedisListener
            | Self::Replicas(_)
            | Self::Writable(_)
            | Self::Restore(_)
            | Self::Scrub { .. }
            | Self::Serves { .. }
            | Self::Compact { .. }
            | Self::Followers { .. }
            | Self::Copy(_) => INQUIRY_WAIT,
        }
    }
}

/// Waits for an answer in JSON and parses it.
pub(crate) async fn decoded<T: DeserializeOwned>(
    timeout: Duration,
    asked: BoxFuture<'_, Result<(String, Vec<Bytes>), InquiryError>>,
) -> Result<(T, Vec<Bytes>), InquiryError> {
    let (answer, batches) = tokio::time::timeout(timeout, asked)
        .await
        .map_err(|_| InquiryError::TimedOut)??;
    Ok((
        serde_json::from_str(&answer).map_err(|_| InquiryError::Unsupported)?,
        batches,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_inquiry_is_recognised_by_its_code() {
        let sent_by_0887b714 = "it is of another version";
        let sent_by_35f1a8a0 = "the broker runs a different version of Raftline";

        for message in [sent_by_0887b714, sent_by_35f1a8a0] {
            let unknown = InquiryError::from(Status::invalid_argument(message));
            assert_eq!(unknown, InquiryError::Unsupported);

            let other = InquiryError::from(Status::failed_precondition(message));
            assert!(matches!(other, InquiryError::Failed { .. }));
        }
    }
}
