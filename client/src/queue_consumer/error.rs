//! The errors of a queue consumer.

use crate::error::{ErrorCode, Refusal, cause_only};
use raftline_proto::ids::{Offset, PartitionIndex};

/// An error from [`QueueConsumer::next`](super::QueueConsumer::next). Leader changes and broken connections are retried
/// indefinitely, and are not reported.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum QueueError {
    /// A broker rejected a heartbeat or a fetch.
    #[error("cannot consume as a member of share group `{group}`: {refusal}")]
    Refused {
        group: String,
        /// The broker's error.
        refusal: Refusal,
    },
    /// Records could not be decoded. They were released, so the group gives up on them at its delivery limit.
    #[error(
        "the record at offset {offset} of topic `{topic}` partition {partition} could not be read, so it \
         was released for redelivery. If this repeats, check the broker's log output. Cause: {reason}"
    )]
    Corrupt {
        topic: String,
        partition: PartitionIndex,
        /// The offset of the first affected record.
        offset: Offset,
        /// The kind of corruption.
        reason: String,
    },
    /// The consumer's runtime was shut down.
    #[error(
        "the consumer of share group `{group}` stopped because its Tokio runtime shut down: close the consumer \
         before shutting down the runtime"
    )]
    Stopped { group: String },
}

/// Why an acknowledgement or a lock renewal was not confirmed. The record may be delivered again.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AcknowledgeError {
    /// The consumer no longer holds the lock, which has expired or has ended with a leader change or a connection.
    #[error(
        "the acknowledgement had no effect, so the record may be delivered again. Cause: {reason}"
    )]
    LockLost { reason: String },
    /// The request was sent, but its result is unknown.
    #[error(
        "the acknowledgement may or may not have taken effect, so be prepared to receive the record again. \
         Cause: {}",
        cause_only(reason)
    )]
    OutcomeUnknown { reason: String },
    /// The broker rejected the request, for example because a permission is missing. The record stays locked until its
    /// lock expires.
    #[error("the acknowledgement was rejected: {0}")]
    Refused(Refusal),
}

impl AcknowledgeError {
    pub(super) fn of(refusal: Refusal) -> Self {
        match refusal.code {
            ErrorCode::TimedOut | ErrorCode::LeadershipLost => Self::OutcomeUnknown {
                reason: refusal.message,
            },
            ErrorCode::RecordNotLocked | ErrorCode::UnknownTopicOrPartition => Self::LockLost {
                reason: refusal.message,
            },
            ErrorCode::NotLeader => Self::lock_lost("the partition's leader has changed"),
            _ => Self::Refused(refusal),
        }
    }

    pub(super) fn lock_lost(cause: &str) -> Self {
        Self::LockLost {
            reason: format!("{cause}, which ended this consumer's lock on the record"),
        }
    }

    pub(super) fn stopped() -> Self {
        Self::OutcomeUnknown {
            reason: "the consumer stopped before the broker answered".into(),
        }
    }
}
