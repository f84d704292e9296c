//! The stable codes of failed commands, which `-o json` prints so that scripts need not match messages.
//!
//! [`Code::of`] derives the code from a typed error. The CLI's own errors state theirs through [`failure!`], [`fail!`]
//! and [`require!`], which otherwise work like anyhow's `anyhow!`, `bail!` and `ensure!`.

use raftline_client::{
    AbortCause, AcknowledgeError, AdminError, AppendError, BackupCallError, BalancerCallError,
    CommitError, ConnectError, ConsumeError, DeliveryError, ErrorCode, FileError,
    GroupConsumeError, LinkCallError, QueueError, Refusal, SendError, TableError, TransactionError,
};
use serde::{Serialize, Serializer};
use serde_json::{Value, json};
use std::error::Error;
use std::process::ExitCode;
use std::{fmt, io, iter};

/// The reason why a command failed. Scripts rely on the serialized names, which `docs/exit-codes.md` explains.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Code {
    AlreadyExists,
    BrokerDown,
    BucketFailed,
    Cancelled,
    ConditionFailed,
    CorruptData,
    Failed,
    Incomplete,
    InvalidArgument,
    InvalidInput,
    InvalidState,
    Io,
    NoLeader,
    NotAuthenticated,
    NotAuthorized,
    NotConfirmed,
    NotEnoughBrokers,
    NotFormed,
    NotFound,
    NothingToDo,
    OffsetOutOfRange,
    OutcomeUnknown,
    SchemaMismatch,
    SchemaRefused,
    SourceFailed,
    TimedOut,
    UnknownBroker,
    UnknownPartition,
    UnknownTopic,
    Unreachable,
    WrongPort,
    WrongType,
    /// A broker's error code that has no variant above.
    #[serde(untagged)]
    Broker(#[serde(serialize_with = "lowercase_name")] ErrorCode),
}

impl Code {
    /// Returns the code of the outermost error in the chain that has one, or [`Code::Failed`].
    pub(crate) fn of(error: &(dyn Error + 'static)) -> Self {
        iter::successors(Some(error), |&error| error.source())
            .find_map(own_code)
            .unwrap_or(Self::Failed)
    }
}

impl From<ErrorCode> for Code {
    fn from(code: ErrorCode) -> Self {
        match code {
            ErrorCode::Unspecified => Self::Failed,
            ErrorCode::UnknownTopicOrPartition => Self::UnknownTopic,
            ErrorCode::NotAuthorized => Self::NotAuthorized,
            ErrorCode::OffsetOutOfRange => Self::OffsetOutOfRange,
            ErrorCode::SchemaRefused => Self::SchemaRefused,
            ErrorCode::TimedOut => Self::TimedOut,
            other => Self::Broker(other),
        }
    }
}

/// An error that the CLI itself detects or words.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) code: Code,
    pub(crate) message: String,
}

impl fmt::Display for Failure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.message)
    }
}

impl Error for Failure {}

/// Creates an `anyhow::Error` from a [`Code`] and a formatted message.
macro_rules! failure {
    ($code:expr, $($message:tt)+) => {
        anyhow::Error::new($crate::support::failure::Failure {
            code: $code,
            message: format!($($message)+),
        })
    };
}

/// Returns early with a [`failure!`].
macro_rules! fail {
    ($($failure:tt)+) => {
        return Err($crate::support::failure::failure!($($failure)+))
    };
}

/// Returns early with a [`failure!`] unless the condition holds.
macro_rules! require {
    ($condition:expr, $($failure:tt)+) => {
        anyhow::ensure!($condition, $crate::support::failure::failure!($($failure)+))
    };
}

pub(crate) use {fail, failure, require};

/// An extension of results whose error may lack a code.
pub(crate) trait OrCode {
    /// Gives the error this code, unless it has one. The printed message stays the same.
    fn or_code(self, code: Code) -> Self;
}

impl<T> OrCode for anyhow::Result<T> {
    fn or_code(self, code: Code) -> Self {
        self.map_err(|error| {
            if Code::of(error.as_ref()) == Code::Failed {
                failure!(code, "{error:#}")
            } else {
                error
            }
        })
    }
}

/// Returns the JSON document that reports a failed command.
pub(crate) fn document(error: &anyhow::Error) -> Value {
    json!({ "error": { "code": Code::of(error.as_ref()), "message": format!("{error:#}") } })
}

fn lowercase_name<S: Serializer>(code: &ErrorCode, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&code.name().to_ascii_lowercase())
}

/// Returns the code of one link in an error chain, if its type is known.
fn own_code(error: &(dyn Error + 'static)) -> Option<Code> {
    error
        .downcast_ref()
        .map(|failure: &Failure| failure.code)
        .or_else(|| error.downcast_ref().map(of_refusal))
        .or_else(|| error.downcast_ref().map(of_connect))
        .or_else(|| error.downcast_ref().map(of_admin))
        .or_else(|| error.downcast_ref().map(of_send))
        .or_else(|| error.downcast_ref().map(of_delivery))
        .or_else(|| error.downcast_ref().map(of_append))
        .or_else(|| error.downcast_ref().map(of_consume))
        .or_else(|| error.downcast_ref().map(of_group))
        .or_else(|| error.downcast_ref().map(of_commit))
        .or_else(|| error.downcast_ref().map(of_queue))
        .or_else(|| error.downcast_ref().map(of_acknowledge))
        .or_else(|| error.downcast_ref().map(of_transaction))
        .or_else(|| error.downcast_ref().map(of_table))
        .or_else(|| error.downcast_ref().map(of_link))
        .or_else(|| error.downcast_ref().map(of_backup))
        .or_else(|| error.downcast_ref().map(of_balancer))
        .or_else(|| error.downcast_ref().map(of_io))
        .or_else(|| error.is::<FileError>().then_some(Code::InvalidInput))
        .or_else(|| {
            error
                .is::<tokio::time::error::Elapsed>()
                .then_some(Code::TimedOut)
        })
}

fn of_refusal(refusal: &Refusal) -> Code {
    refusal.code.into()
}

fn of_connect(error: &ConnectError) -> Code {
    match error {
        ConnectError::NoBrokers | ConnectError::InvalidAddress { .. } => Code::InvalidArgument,
        ConnectError::Unreachable { .. } => Code::Unreachable,
        ConnectError::NotAuthenticated { .. } => Code::NotAuthenticated,
        ConnectError::WrongPort { .. } => Code::WrongPort,
        _ => Code::Failed,
    }
}

fn of_admin(error: &AdminError) -> Code {
    match error {
        AdminError::Refused(refusal) => of_refusal(refusal),
        AdminError::TimedOut { .. } => Code::TimedOut,
        AdminError::NodeSilent { .. } => Code::BrokerDown,
        AdminError::UnknownNode { .. } => Code::UnknownBroker,
        _ => Code::Failed,
    }
}

fn of_send(error: &SendError) -> Code {
    match error {
        SendError::Refused { refusal, .. } => of_refusal(refusal),
        SendError::UnknownTopic { .. } => Code::UnknownTopic,
        SendError::NoSuchPartition { .. } => Code::UnknownPartition,
        SendError::RecordTooLarge { .. } => ErrorCode::BatchTooLarge.into(),
        SendError::TooManyHeaders { .. } => Code::InvalidInput,
        SendError::Unreachable { .. } => Code::Unreachable,
        _ => Code::Failed,
    }
}

fn of_delivery(error: &DeliveryError) -> Code {
    match error {
        DeliveryError::Refused { refusal, .. } => of_refusal(refusal),
        DeliveryError::TimedOut { .. } => Code::TimedOut,
        DeliveryError::OutcomeUnknown { .. } => Code::OutcomeUnknown,
        _ => Code::Failed,
    }
}

fn of_append(error: &AppendError) -> Code {
    match error {
        AppendError::UnexpectedOffset { .. } => ErrorCode::UnexpectedOffset.into(),
        AppendError::OutcomeUnknown { .. } => Code::OutcomeUnknown,
        AppendError::InvalidBatch { .. } => ErrorCode::InvalidBatch.into(),
        AppendError::Send(error) => of_send(error),
        AppendError::Request(error) => of_admin(error),
        _ => Code::Failed,
    }
}

fn of_consume(error: &ConsumeError) -> Code {
    match error {
        ConsumeError::Refused { refusal, .. } => of_refusal(refusal),
        ConsumeError::OffsetOutOfRange { .. } | ConsumeError::SetBack { .. } => {
            Code::OffsetOutOfRange
        }
        ConsumeError::UnknownPartition { .. } | ConsumeError::TopicReplaced { .. } => {
            Code::UnknownTopic
        }
        ConsumeError::Corrupt { .. } => Code::CorruptData,
        _ => Code::Failed,
    }
}

fn of_group(error: &GroupConsumeError) -> Code {
    match error {
        GroupConsumeError::Refused { refusal, .. } => of_refusal(refusal),
        GroupConsumeError::Consume(error) => of_consume(error),
        GroupConsumeError::NotJoined { .. } => Code::TimedOut,
        GroupConsumeError::Offsets { error, .. } => of_admin(error),
        _ => Code::Failed,
    }
}

fn of_commit(error: &CommitError) -> Code {
    match error {
        CommitError::NotAMember { .. } => ErrorCode::UnknownMember.into(),
        CommitError::Failed(error) => of_admin(error),
        _ => Code::Failed,
    }
}

fn of_queue(error: &QueueError) -> Code {
    match error {
        QueueError::Refused { refusal, .. } => of_refusal(refusal),
        QueueError::Corrupt { .. } => Code::CorruptData,
        _ => Code::Failed,
    }
}

fn of_acknowledge(error: &AcknowledgeError) -> Code {
    match error {
        AcknowledgeError::Refused(refusal) => of_refusal(refusal),
        AcknowledgeError::LockLost { .. } => ErrorCode::RecordNotLocked.into(),
        AcknowledgeError::OutcomeUnknown { .. } => Code::OutcomeUnknown,
        _ => Code::Failed,
    }
}

fn of_transaction(error: &TransactionError) -> Code {
    match error {
        TransactionError::Fenced { .. } => ErrorCode::ProducerFenced.into(),
        TransactionError::TimedOut { .. } => Code::TimedOut,
        TransactionError::MustAbort(cause) | TransactionError::Aborted(cause) => of_abort(cause),
        TransactionError::OutcomeUnknown { .. } => Code::OutcomeUnknown,
        TransactionError::Request(error) => of_admin(error),
        TransactionError::Consume(error) => of_group(error),
        _ => Code::Failed,
    }
}

fn of_abort(error: &AbortCause) -> Code {
    match error {
        AbortCause::Send(error) => of_send(error),
        AbortCause::Delivery(error) => of_delivery(error),
        AbortCause::Offsets(error) => of_commit(error),
        AbortCause::Commit(error) => of_admin(error),
        _ => Code::Failed,
    }
}

fn of_table(error: &TableError) -> Code {
    match error {
        TableError::Refused { refusal, .. } => of_refusal(refusal),
        TableError::NotFound { .. } => Code::UnknownTopic,
        TableError::NotATable { .. } | TableError::InvalidCounter { .. } => Code::WrongType,
        TableError::Compacted { .. } => Code::OffsetOutOfRange,
        TableError::QuotaExceeded { .. } => ErrorCode::LimitExceeded.into(),
        TableError::LeaseEnded { .. } | TableError::LockLost { .. } => Code::InvalidState,
        TableError::TimedOut { .. } => Code::TimedOut,
        TableError::OutcomeUnknown { .. } => Code::OutcomeUnknown,
        _ => Code::Failed,
    }
}

fn of_link(error: &LinkCallError) -> Code {
    match error {
        LinkCallError::NotFound(_) => Code::NotFound,
        LinkCallError::Exists(_) => Code::AlreadyExists,
        LinkCallError::Source(_) => Code::SourceFailed,
        LinkCallError::Request(error) => of_admin(error),
    }
}

fn of_backup(error: &BackupCallError) -> Code {
    match error {
        BackupCallError::NotFound(_) => Code::NotFound,
        BackupCallError::Exists(_) => Code::AlreadyExists,
        BackupCallError::Disabled(_) => Code::InvalidState,
        BackupCallError::Bucket(_) => Code::BucketFailed,
        BackupCallError::Request(error) => of_admin(error),
    }
}

fn of_balancer(error: &BalancerCallError) -> Code {
    match error {
        BalancerCallError::NotFound(_) => Code::NotFound,
        BalancerCallError::Disabled(_) => Code::InvalidState,
        BalancerCallError::Request(error) => of_admin(error),
    }
}

fn of_io(error: &io::Error) -> Code {
    match error.kind() {
        io::ErrorKind::InvalidData => Code::InvalidInput,
        io::ErrorKind::TimedOut => Code::TimedOut,
        _ => Code::Io,
    }
}

/// Returns the exit code of a check that ran to its end.
pub(crate) fn verdict(has_passed: bool) -> ExitCode {
    if has_passed {
        ExitCode::SUCCESS
    } else {
        ExitCode::from(NOT_HEALTHY)
    }
}

/// The exit code of a failed check, such as `cluster health` on an unhealthy cluster.
const NOT_HEALTHY: u8 = 10;

#[cfg(test)]
mod tests {
    use super::*;
    use anyhow::{Context as _, anyhow};

    fn code(error: impl Into<anyhow::Error>) -> Value {
        document(&error.into().context("outer"))["error"]["code"].take()
    }

    #[test]
    fn document_has_the_code_and_the_whole_message() {
        let error = failure!(Code::UnknownTopic, "one\ntwo").context("outer");
        assert_eq!(
            document(&error).to_string(),
            r#"{"error":{"code":"unknown_topic","message":"outer: one\ntwo"}}"#
        );
    }

    #[test]
    fn codes_come_from_types_and_not_from_messages() {
        let unknown = SendError::UnknownTopic { topic: "t".into() };
        assert_eq!(code(anyhow!("{unknown}")), "failed");
        assert_eq!(code(unknown.clone()), "unknown_topic");
        assert_eq!(
            code(TransactionError::Aborted(AbortCause::Send(unknown))),
            "unknown_topic"
        );
        assert_eq!(code(ConnectError::NoBrokers), "invalid_argument");
        assert_eq!(code(io::Error::other("timed out")), "io");
    }

    #[test]
    fn broker_codes_are_printed_in_lowercase() {
        let name = |code| json!(Code::from(code));
        assert_eq!(name(ErrorCode::TopicExists), "topic_exists");
        assert_eq!(name(ErrorCode::UnknownTopicOrPartition), "unknown_topic");
        assert_eq!(name(ErrorCode::Unspecified), "failed");
    }

    #[test]
    fn fallback_code_does_not_replace_a_known_code() {
        let missing = None::<()>.context("missing").or_code(Code::NotFound);
        assert_eq!(code(missing.unwrap_err()), "not_found");

        let late: anyhow::Result<()> = Err(failure!(Code::TimedOut, "late"));
        assert_eq!(code(late.or_code(Code::NotFound).unwrap_err()), "timed_out");
    }
}
