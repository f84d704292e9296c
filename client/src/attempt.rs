//! Classifies a failed attempt to reach a broker.

use crate::connection::describe_status;
use raftline_proto::released_texts::{WrongPort, find_wrong_port, requires_login};
use std::error::Error;
use std::iter;
use tonic::{Code, Status};

/// The cause of a failed [`Attempt`](crate::Attempt).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum AttemptKind {
    /// The host name of a TLS connection could not be resolved.
    UnresolvedHost,
    /// The address is a broker's Kafka listener.
    KafkaPort,
    /// The address is a broker's HTTP listener.
    HttpPort,
    /// The client uses TLS, but the listener does not answer in TLS.
    PlaintextListener,
    /// No trusted CA issued the broker's certificate.
    UnknownIssuer,
    /// The client sent no certificate, or the broker rejected it.
    ClientCertificateRequired,
    /// The listener requires a login, and the client has no credentials.
    LoginRequired,
    /// The credentials were rejected, or the TLS handshake failed for another reason.
    NotAuthenticated,
    /// The broker ended the SCRAM exchange early. A retry may succeed.
    LoginInterrupted,
    /// The broker no longer accepts the client's SCRAM login. A retry logs in again.
    LoginExpired,
    /// Any other cause, such as a refused connection or a timeout.
    Other,
}

impl AttemptKind {
    pub(crate) const fn is_wrong_port(self) -> bool {
        matches!(self, Self::KafkaPort | Self::HttpPort)
    }

    /// Returns true if authentication failed in a way that a retry does not fix.
    pub(crate) const fn is_not_authenticated(self) -> bool {
        matches!(
            self,
            Self::UnknownIssuer
                | Self::ClientCertificateRequired
                | Self::LoginRequired
                | Self::NotAuthenticated
        )
    }
}

/// A failed attempt, without the broker's address.
#[derive(Debug, thiserror::Error)]
#[error("{reason}")]
pub(crate) struct AttemptError {
    pub(crate) kind: AttemptKind,
    pub(crate) reason: String,
}

impl AttemptError {
    pub(crate) fn new(kind: AttemptKind, reason: impl Into<String>) -> Self {
        Self {
            kind,
            reason: reason.into(),
        }
    }

    /// Classifies a failed call. Brokers report a wrong port and a missing login only by their released texts.
    pub(crate) fn of(status: &Status) -> Self {
        let reason = describe_status(status);
        let kind = if let Some(cause) = Self::find_in(status) {
            cause.kind
        } else if let Some((port, _)) = find_wrong_port(&reason) {
            match port {
                WrongPort::Kafka => AttemptKind::KafkaPort,
                WrongPort::Http => AttemptKind::HttpPort,
            }
        } else if status.code() != Code::Unauthenticated {
            AttemptKind::Other
        } else if requires_login(status.message()) {
            AttemptKind::LoginRequired
        } else {
            AttemptKind::NotAuthenticated
        };

        Self { kind, reason }
    }

    /// Returns the cause if the call failed in this client's TLS or login code. No broker has executed such a call.
    pub(crate) fn find_in(status: &Status) -> Option<&Self> {
        iter::successors(status.source(), |&error| error.source())
            .find_map(|error| error.downcast_ref())
    }
}

impl From<String> for AttemptError {
    fn from(reason: String) -> Self {
        Self::new(AttemptKind::Other, reason)
    }
}

impl From<AttemptError> for Status {
    fn from(error: AttemptError) -> Self {
        let mut status = Self::unavailable(&error.reason);
        status.set_source(std::sync::Arc::new(error));
        status
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftline_proto::released_texts::{HTTP_PORT_PREFIX, KAFKA_PORT_PREFIX, LOGIN_REQUIRED};

    #[test]
    fn answers_of_brokers_are_classified() {
        let wrapped = |text| Status::internal(format!("h2 error (b\"{text} b:1\")"));
        for (status, kind) in [
            (wrapped(KAFKA_PORT_PREFIX), AttemptKind::KafkaPort),
            (wrapped(HTTP_PORT_PREFIX), AttemptKind::HttpPort),
            (
                Status::unauthenticated(LOGIN_REQUIRED),
                AttemptKind::LoginRequired,
            ),
            (
                Status::unauthenticated("any"),
                AttemptKind::NotAuthenticated,
            ),
            (
                Status::unavailable("not authenticated: any"),
                AttemptKind::Other,
            ),
        ] {
            assert_eq!(AttemptError::of(&status).kind, kind, "{status}");
        }
    }

    #[test]
    fn local_failures_keep_their_kind_inside_tonic_errors() {
        let cause = || AttemptError::new(AttemptKind::UnknownIssuer, "any");
        for status in [
            Status::from_error(Box::new(tonic::ConnectError(cause().into()))),
            Status::from_error(Box::new(Status::from(cause()))),
        ] {
            let error = AttemptError::of(&status);
            assert_eq!(error.kind, AttemptKind::UnknownIssuer);
            assert_eq!(error.reason, "any");
        }
    }
}
