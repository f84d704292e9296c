//! The errors of the client. None holds a secret, or unescaped text from the source.

use raftline_common::untrusted::excerpt;
use raftline_http_client::Error as HttpError;
use raftline_kafka::error::{ErrorCode, Retry};
use raftline_kafka::wire::WireError;
use std::fmt;

/// The reason why a request to the source failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClientError {
    /// The credentials file or the registry's URL cannot be used.
    #[error("{0}")]
    Config(String),
    #[error("cannot reach {address}: {cause}")]
    Unreachable { address: String, cause: String },
    #[error("the request to {address} timed out")]
    Timeout { address: String },
    #[error("TLS with {address} failed: {cause}")]
    Tls { address: String, cause: String },
    #[error("the login at {address} failed: {cause}")]
    Login { address: String, cause: String },
    #[error("the source's cluster id changed from {expected} to {found}")]
    ClusterChanged { expected: String, found: String },
    #[error("the source sent a malformed response: {0}")]
    Malformed(String),
    #[error("the source's response needs {bytes} bytes, which exceeds the limit of {bytes_max}")]
    Oversized { bytes: usize, bytes_max: usize },
    #[error("the source supports no compatible version of {api}")]
    Unsupported { api: &'static str },
    #[error("the source returned {code}{}", suffix(.message))]
    Kafka {
        code: KafkaCode,
        message: Option<String>,
    },
    /// The schema registry returned a status other than 200. `code` is the `error_code` of its body.
    #[error("the schema registry returned HTTP status {status}{}", suffix(.message))]
    Http {
        status: u16,
        code: Option<i64>,
        message: Option<String>,
    },
}

impl ClientError {
    /// Returns the Kafka error that the source returned, if Raftline knows it.
    #[must_use]
    pub fn code(&self) -> Option<ErrorCode> {
        if let Self::Kafka { code, .. } = self {
            code.known()
        } else {
            None
        }
    }

    /// Returns whether the same request can succeed later without an operator's help.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::Unreachable { .. } | Self::Timeout { .. } => true,
            Self::Kafka { code, .. } => code.is_retriable(),
            Self::Http { status, .. } => matches!(status, 408 | 429 | 500..),
            Self::Config(_)
            | Self::Tls { .. }
            | Self::Login { .. }
            | Self::ClusterChanged { .. }
            | Self::Malformed(_)
            | Self::Oversized { .. }
            | Self::Unsupported { .. } => false,
        }
    }

    pub(crate) fn malformed(cause: &str) -> Self {
        Self::Malformed(cause.to_owned())
    }

    /// Tells a TLS failure from a network failure.
    pub(crate) fn from_io(address: &str, error: &std::io::Error) -> Self {
        let address = excerpt(address);
        let cause = match error.kind() {
            std::io::ErrorKind::UnexpectedEof => "the server closed the connection".to_owned(),
            _ => excerpt(&error.to_string()),
        };

        if error.kind() == std::io::ErrorKind::InvalidData {
            Self::Tls { address, cause }
        } else {
            Self::Unreachable { address, cause }
        }
    }
}

impl From<KafkaCode> for ClientError {
    fn from(code: KafkaCode) -> Self {
        Self::Kafka {
            code,
            message: None,
        }
    }
}

impl From<ErrorCode> for ClientError {
    fn from(code: ErrorCode) -> Self {
        KafkaCode(code.code()).into()
    }
}

impl From<HttpError> for ClientError {
    fn from(error: HttpError) -> Self {
        match error {
            HttpError::Url => Self::Config(error.to_string()),
            HttpError::Network { address, cause } => Self::Unreachable {
                address: excerpt(&address),
                cause: excerpt(&cause),
            },
            HttpError::Tls { address, cause } => Self::Tls {
                address: excerpt(&address),
                cause: excerpt(&cause),
            },
            HttpError::Timeout { address } => Self::Timeout {
                address: excerpt(&address),
            },
            HttpError::Oversized { bytes, bytes_max } => Self::Oversized { bytes, bytes_max },
        }
    }
}

impl From<WireError> for ClientError {
    fn from(error: WireError) -> Self {
        Self::Malformed(error.to_string())
    }
}

/// A Kafka error code other than 0, which may be one that Raftline never uses. It is displayed by name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KafkaCode(pub i16);

impl KafkaCode {
    #[must_use]
    pub fn known(self) -> Option<ErrorCode> {
        ErrorCode::from_code(self.0)
    }

    #[must_use]
    pub fn is_retriable(self) -> bool {
        self.known()
            .is_some_and(|code| code.retry() == Retry::Allowed)
    }
}

impl PartialEq<ErrorCode> for KafkaCode {
    fn eq(&self, other: &ErrorCode) -> bool {
        self.0 == other.code()
    }
}

impl fmt::Display for KafkaCode {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.known() {
            Some(code) => formatter.write_str(code.name()),
            None => write!(formatter, "Kafka error {}", self.0),
        }
    }
}

fn suffix(message: &Option<String>) -> String {
    message
        .as_ref()
        .map(|message| format!(": {message}"))
        .unwrap_or_default()
}
