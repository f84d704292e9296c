//! The errors of transactions.

use crate::clock::format_duration;
use crate::error::{
    AdminError, CommitError, DeliveryError, ErrorCode, GroupConsumeError, SendError, cause_only,
};
use std::time::Duration;

/// An error from a [`TransactionalProducer`](crate::TransactionalProducer) or a [`Pipeline`](crate::Pipeline). Only
/// `Fenced` makes the producer unusable.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TransactionError {
    /// Another producer has taken over the transactional id, and has aborted this producer's open transaction.
    #[error(
        "this producer is fenced, because another producer has taken over transactional id {transactional_id:?}: \
         stop this producer, or give each producer its own id"
    )]
    Fenced { transactional_id: String },
    /// The brokers aborted the transaction, because it exceeded its timeout or because an operator asked them to.
    #[error(
        "the transaction was aborted. If it was open for longer than {}, it timed out: repeat it with less \
         work, or raise TransactionConfig::timeout. Otherwise an operator aborted it",
        format_duration(*timeout)
    )]
    TimedOut {
        /// The value of [`TransactionConfig::timeout`](crate::TransactionConfig::timeout).
        timeout: Duration,
    },
    /// A part of the transaction failed, so it cannot commit. Abort or drop it.
    #[error("the transaction must be aborted, then repeated. Cause: {}", .0.summary())]
    MustAbort(AbortCause),
    /// The transaction was aborted instead of committed.
    #[error(
        "the transaction was aborted instead of committed, so none of it took effect. You can repeat it in \
         a new transaction. Cause: {}",
        .0.summary()
    )]
    Aborted(AbortCause),
    /// The commit got no definite answer. The transaction is either committed in all its partitions, or is aborted in
    /// all of them before the next one begins.
    #[error(
        "the transaction may or may not have been committed, so repeating it could duplicate its records. If \
         it is still open, the next `begin` aborts it. After `begin` succeeds, look for the records with a \
         read_committed consumer. Cause: {}",
        cause_only(last_failure)
    )]
    OutcomeUnknown {
        /// Why the last attempt failed.
        last_failure: String,
    },
    /// The coordinator rejected a request to initialise the producer or to abort, or did not answer in time.
    #[error("{}", request_failure(.0))]
    Request(AdminError),
    /// A pipeline's consumer failed.
    #[error(transparent)]
    Consume(#[from] GroupConsumeError),
}

/// Explains a failure to initialise or to abort. After a timeout, the application has no state to check first.
fn request_failure(error: &AdminError) -> String {
    match error {
        AdminError::TimedOut {
            question,
            waited,
            last_failure,
            ..
        } => format!(
            "the request to {question} timed out after {}. Try again: `begin` first completes any \
             pending abort. Last attempt: {}",
            format_duration(*waited),
            cause_only(last_failure)
        ),
        other => other.to_string(),
    }
}

/// The first failure within a transaction.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AbortCause {
    /// A record could not be queued.
    #[error(transparent)]
    Send(SendError),
    /// A record was not acknowledged.
    #[error(transparent)]
    Delivery(DeliveryError),
    /// Offsets could not be added.
    #[error(transparent)]
    Offsets(CommitError),
    /// A call that adds offsets was cancelled.
    #[error(
        "the application dropped a `send_offsets` or `send_member_offsets` future before it finished, so \
         the transaction may lack those offsets"
    )]
    Cancelled,
    /// The coordinator rejected the commit, or no attempt reached it.
    #[error(transparent)]
    Commit(AdminError),
}

impl AbortCause {
    /// Describes the cause without a record's own outcome, which no longer matters once the transaction aborts.
    fn summary(&self) -> String {
        match self {
            Self::Delivery(
                DeliveryError::TimedOut {
                    topic,
                    partition,
                    last_failure,
                    ..
                }
                | DeliveryError::OutcomeUnknown {
                    topic,
                    partition,
                    last_failure,
                },
            ) => format!(
                "topic `{topic}` partition {partition} did not acknowledge a record. Last attempt: {}",
                cause_only(last_failure)
            ),
            Self::Offsets(error) => error.brief(),
            Self::Commit(error) => error.brief(),
            other => other.to_string(),
        }
    }

    /// Returns whether a broker reported that the producer's epoch is outdated.
    pub(super) fn is_fencing(&self) -> bool {
        match self {
            Self::Delivery(DeliveryError::Refused { refusal, .. }) => {
                refusal.code == ErrorCode::ProducerFenced
            }
            Self::Offsets(CommitError::Failed(error)) | Self::Commit(error) => {
                error.code() == Some(ErrorCode::ProducerFenced)
            }
            Self::Send(_) | Self::Delivery(_) | Self::Offsets(_) | Self::Cancelled => false,
        }
    }
}
