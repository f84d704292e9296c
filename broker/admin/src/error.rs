//! The error of the operations that report failures as gRPC statuses.

use crate::limits::STATUS_BYTES_MAX;
use raftline_services::admission::permissions::Denial;
use raftline_services::cluster::{Reason, Refused};
use raftline_services::inquiry::InquiryError;
use serde::{Deserialize, Serialize};
use tonic::{Code, Status};

/// The reason why an operation failed. The variant names are part of the protocol between brokers.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum OperationError {
    /// A broker runs another release, or lacks an option.
    #[error("{0}")]
    Disabled(String),
    /// The caller lacks a permission.
    #[error("{0}")]
    Denied(String),
    #[error("{0}")]
    NotFound(String),
    #[error("{0}")]
    Exists(String),
    #[error("{0}")]
    Invalid(String),
    /// A message cannot be decoded.
    #[error("{0}")]
    Malformed(String),
    /// The bucket or a link's source failed, or has unusable contents.
    #[error("{0}")]
    #[serde(rename = "Bucket")]
    External(String),
    /// The cluster cannot answer at the moment. The request may have taken effect, and may be repeated.
    #[error("{0}")]
    Unavailable(String),
}

impl OperationError {
    /// Returns the error's gRPC code.
    pub const fn code(&self) -> Code {
        match self {
            Self::Disabled(_) => Code::Unimplemented,
            Self::Denied(_) => Code::PermissionDenied,
            Self::NotFound(_) => Code::NotFound,
            Self::Exists(_) => Code::AlreadyExists,
            Self::Invalid(_) => Code::InvalidArgument,
            Self::Malformed(_) => Code::Internal,
            Self::External(_) => Code::FailedPrecondition,
            Self::Unavailable(_) => Code::Unavailable,
        }
    }

    /// Rebuilds an error that another broker has sent. A code of a later release counts as temporary.
    pub(crate) fn with_code(code: Code, message: String) -> Self {
        match code {
            Code::Unimplemented => Self::Disabled(message),
            Code::PermissionDenied => Self::Denied(message),
            Code::NotFound => Self::NotFound(message),
            Code::AlreadyExists => Self::Exists(message),
            Code::InvalidArgument => Self::Invalid(message),
            Code::Internal => Self::Malformed(message),
            Code::FailedPrecondition => Self::External(message),
            _ => Self::Unavailable(message),
        }
    }

    pub(crate) fn no_controller() -> Self {
        Self::Unavailable(
        "the cluster has no controller. Try again, and run `raftline cluster health` if this persists"
            .to_owned(),
    )
    }

    pub(crate) const fn is_temporary(&self) -> bool {
        matches!(self, Self::Unavailable(_))
    }
}

impl From<OperationError> for Status {
    /// Shortens the message, which may quote another server at any length.
    fn from(error: OperationError) -> Self {
        let mut message = error.to_string();
        message.truncate(message.floor_char_boundary(STATUS_BYTES_MAX));

        Self::new(error.code(), message)
    }
}

impl From<Denial> for OperationError {
    fn from(Denial(message): Denial) -> Self {
        Self::Denied(message)
    }
}

impl From<InquiryError> for OperationError {
    fn from(error: InquiryError) -> Self {
        Self::Unavailable(error.to_string())
    }
}

impl From<Refused> for OperationError {
    fn from(refused: Refused) -> Self {
        match refused.reason {
            Reason::NotLeader | Reason::Busy | Reason::OutcomeUnknown => {
                Self::Unavailable(refused.text)
            }
            Reason::TopicExists => Self::Exists(refused.text),
            _ => Self::Invalid(refused.text),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_error_of_another_server_is_truncated() {
        let status = Status::from(OperationError::External("€".repeat(100_000)));

        assert_eq!(status.code(), Code::FailedPrecondition);
        assert_eq!(status.message(), "€".repeat(STATUS_BYTES_MAX / 3));
    }

    #[test]
    fn an_error_survives_forwarding() {
        use OperationError as Error;

        for kind in [
            Error::Disabled,
            Error::Denied,
            Error::NotFound,
            Error::Exists,
            Error::Invalid,
            Error::Malformed,
            Error::External,
            Error::Unavailable,
        ] {
            let error = kind("why".to_owned());
            assert_eq!(Error::with_code(error.code(), error.to_string()), error);
        }
    }

    #[test]
    fn a_failed_bucket_keeps_its_released_name() {
        let error = OperationError::External("why".to_owned());

        assert_eq!(
            serde_json::to_string(&error).unwrap(),
            r#"{"Bucket":"why"}"#
        );
    }
}
