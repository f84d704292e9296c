//! Sends a table's requests, and decides from the gRPC status whether a failed request may be sent again.

use super::{Table, TableError};
use crate::attempt::AttemptError;
use crate::clock;
use crate::cluster::{Backoff, time_left};
use crate::connection::{Purpose, describe_status};
use crate::error::{ErrorCode, Refusal};
use crate::limits::{TABLE_RESPONSE_BYTES_MAX, TABLE_RETRY_TIME_MIN};
use crate::session::Session;
use futures_util::future::BoxFuture;
use raftline_proto::etcdserverpb::kv_client::KvClient;
use raftline_proto::{ERROR_DETAIL_HEADER, TABLE_HEADER};
use std::any::Any;
use std::error::Error;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::timeout_at;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Response, Status};

/// The failures after which a request may be sent again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Resend {
    /// The request is a read, or executing it twice does no harm.
    Always,
    IfNotExecuted,
}

/// The result of a failed attempt. The strings give the cause.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum CallFailure {
    /// Another attempt would fail in the same way.
    Final(TableError),
    NotExecuted(String),
    MaybeExecuted(String),
}

/// A request whose message types are erased.
struct RetriedRequest<'a> {
    action: &'static str,
    resend: Resend,
    /// Puts the message into the given request, and sends it.
    attempt: &'a (dyn Fn(Session, Request<()>) -> AttemptFuture<'a> + Sync),
}

type AttemptFuture<'a> = BoxFuture<'a, Result<AnyReply, Status>>;
type AnyReply = Box<dyn Any + Send>;

impl Table {
    /// Sends a request, and retries it as `resend` allows until the client's request timeout expires.
    pub(super) async fn request<Q, R, F>(
        &self,
        action: &'static str,
        resend: Resend,
        message: Q,
        call: impl Fn(Session, Request<Q>) -> F + Sync,
    ) -> Result<R, TableError>
    where
        Q: Clone + Sync,
        R: Send + 'static,
        F: Future<Output = Result<Response<R>, Status>> + Send,
    {
        self.request_within(
            self.cluster.config.request_timeout,
            action,
            resend,
            message,
            call,
        )
        .await
    }

    /// Sends a request, and retries it as `resend` allows until `waited` has elapsed.
    pub(super) async fn request_within<Q, R, F>(
        &self,
        waited: Duration,
        action: &'static str,
        resend: Resend,
        message: Q,
        call: impl Fn(Session, Request<Q>) -> F + Sync,
    ) -> Result<R, TableError>
    where
        Q: Clone + Sync,
        R: Send + 'static,
        F: Future<Output = Result<Response<R>, Status>> + Send,
    {
        let attempt = |session: Session, request: Request<()>| -> AttemptFuture<'_> {
            let response = call(session, request.map(|()| message.clone()));
            Box::pin(async move {
                let reply = response.await?.into_inner();
                Ok(Box::new(reply) as AnyReply)
            })
        };

        let request = RetriedRequest {
            action,
            resend,
            attempt: &attempt,
        };
        let reply = self.retry(waited, request).await?;

        Ok(*reply.downcast().expect("the attempt returns this type"))
    }

    /// Repeats a request's attempts. The loop is not generic, so that it is compiled once for all requests.
    fn retry<'a>(
        &'a self,
        waited: Duration,
        retried: RetriedRequest<'a>,
    ) -> BoxFuture<'a, Result<AnyReply, TableError>> {
        Box::pin(async move {
            let (action, resend) = (retried.action, retried.resend);
            let deadline = clock::monotonic() + waited;
            let mut backoff = Backoff::new(&self.cluster.config);
            let mut last_failure = "no broker answered".to_owned();
            while let Ok(address) = timeout_at(deadline, self.address()).await
                && let Some(left) = time_left(deadline)
            {
                let mut request = self.addressed(())?;
                request.set_timeout(left);
                let failure = match self
                    .cluster
                    .connections
                    .session(Purpose::Requests, &address)
                {
                    Ok(session) => tokio::select! {
                        biased;
                        result = (retried.attempt)(session, request) => match result {
                            Ok(reply) => return Ok(reply),
                            Err(status) => classify(&self.name, &status),
                        },
                        // A write that cannot be resent keeps waiting, because only this broker can report its outcome.
                        () = self.cluster.wait_until_unresponsive(&address), if resend == Resend::Always => {
                            CallFailure::MaybeExecuted("the broker does not respond".to_owned())
                        }
                        () = tokio::time::sleep_until(deadline) => CallFailure::MaybeExecuted("no answer within the request timeout".to_owned()),
                    },
                    Err(error) => CallFailure::NotExecuted(error.to_string()),
                };

                let (cause, may_resend) = match failure {
                    CallFailure::Final(error) => return Err(error),
                    CallFailure::NotExecuted(cause) => (cause, true),
                    CallFailure::MaybeExecuted(cause) => (cause, resend == Resend::Always),
                };
                tracing::debug!(table = &*self.name, address, cause, "failed to {action}");
                self.route.note_failure(&address);
                last_failure = format!("{address}: {cause}");

                if !may_resend {
                    return Err(TableError::OutcomeUnknown {
                        table: self.name.to_string(),
                        action,
                        last_failure,
                    });
                }

                let next_attempt = clock::monotonic() + backoff.next_delay();
                // A write that the deadline cuts off has an unknown outcome, whereas so far it has certainly failed.
                if resend == Resend::IfNotExecuted
                    && next_attempt + TABLE_RETRY_TIME_MIN.min(waited / 8) > deadline
                {
                    break;
                }

                tokio::time::sleep_until(deadline.min(next_attempt)).await;
            }

            Err(TableError::TimedOut {
                table: self.name.to_string(),
                action,
                waited,
                last_failure,
            })
        })
    }

    /// Wraps a message in a request that names this table.
    pub(super) fn addressed<Q>(&self, message: Q) -> Result<Request<Q>, TableError> {
        // Every valid topic name is a valid header value.
        let name = self.name.parse().map_err(|_| TableError::NotFound {
            table: self.name.to_string(),
        })?;
        let mut request = Request::new(message);
        request.metadata_mut().insert(TABLE_HEADER, name);
        Ok(request)
    }
}

pub(super) fn kv_stub(session: Session) -> KvClient<Session> {
    KvClient::new(session).max_decoding_message_size(TABLE_RESPONSE_BYTES_MAX)
}

/// Turns a request into a streaming request with that one message. The stream stays open until the returned sender is
/// dropped. A stream that never ended would keep the HTTP/2 stream alive after the caller has dropped the response.
pub(super) fn open_stream<Q>(request: Request<Q>) -> (Request<ReceiverStream<Q>>, mpsc::Sender<Q>) {
    let (sender, receiver) = mpsc::channel(1);
    let request = request.map(|message| {
        assert!(
            sender.try_send(message).is_ok(),
            "a new channel has space for one message"
        );
        ReceiverStream::new(receiver)
    });
    (request, sender)
}

/// Interprets a failed call. etcd's API identifies errors by their exact text. An unfamiliar failure counts as possibly
/// executed, unless its code says that the broker rejected the request.
pub(super) fn classify(table: &str, status: &Status) -> CallFailure {
    let detail = status
        .metadata()
        .get_bin(ERROR_DETAIL_HEADER)
        .and_then(|detail| detail.to_bytes().ok());
    let reason = detail.map_or_else(
        || describe_status(status),
        |detail| String::from_utf8_lossy(&detail).into(),
    );

    let mut causes = std::iter::successors(status.source(), |&error| error.source());
    if causes.any(<dyn Error>::is::<tonic::ConnectError>) || AttemptError::find_in(status).is_some()
    {
        return CallFailure::NotExecuted(reason);
    }
    if status.source().is_some() {
        // The connection failed, and tonic has made up the code.
        return CallFailure::MaybeExecuted(reason);
    }

    let table = table.to_owned();
    CallFailure::Final(match status.message() {
        "etcdserver: no leader" | "etcdserver: too many requests" => {
            return CallFailure::NotExecuted(reason);
        }
        "etcdserver: table not found" => TableError::NotFound { table },
        "etcdserver: not capable" => TableError::NotATable { table },
        "etcdserver: mvcc: required revision has been compacted" => TableError::Compacted {
            table,
            oldest: None,
        },
        "etcdserver: mvcc: database space exceeded" => TableError::QuotaExceeded { table, reason },
        "etcdserver: requested lease not found" => TableError::LeaseEnded { table },
        message => {
            let code = match status.code() {
                Code::Unauthenticated | Code::PermissionDenied => ErrorCode::NotAuthorized,
                Code::ResourceExhausted => ErrorCode::LimitExceeded,
                Code::InvalidArgument if message == "etcdserver: request is too large" => {
                    ErrorCode::LimitExceeded
                }
                Code::InvalidArgument
                | Code::FailedPrecondition
                | Code::OutOfRange
                | Code::NotFound
                | Code::Unimplemented => ErrorCode::InvalidRequest,
                _ => return CallFailure::MaybeExecuted(reason),
            };

            TableError::Refused {
                table,
                refusal: Refusal {
                    code,
                    message: reason,
                },
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use tonic::metadata::MetadataValue;

    #[test]
    fn only_certain_failures_count_as_not_executed() {
        let refused = std::io::Error::from(std::io::ErrorKind::ConnectionRefused);
        let unreachable = Status::from_error(Box::new(tonic::ConnectError(refused.into())));
        for status in [
            unreachable,
            Status::unavailable("etcdserver: no leader"),
            AttemptError::new(crate::AttemptKind::LoginExpired, "expired").into(),
        ] {
            assert!(
                matches!(classify("t", &status), CallFailure::NotExecuted(_)),
                "{status:?}"
            );
        }

        let broken = Status::from_error(Box::new(std::io::Error::from(
            std::io::ErrorKind::ConnectionReset,
        )));
        for status in [
            broken,
            Status::unavailable("etcdserver: request timed out"),
            Status::internal("new"),
        ] {
            assert!(
                matches!(classify("t", &status), CallFailure::MaybeExecuted(_)),
                "{status:?}"
            );
        }
    }

    #[test]
    fn errors_show_the_brokers_explanation() {
        let mut status = Status::invalid_argument("etcdserver: key is not provided");
        status.metadata_mut().insert_bin(
            ERROR_DETAIL_HEADER,
            MetadataValue::from_bytes(b"the key is empty"),
        );

        let CallFailure::Final(error) = classify("t", &status) else {
            panic!("an invalid request is final")
        };

        assert_eq!(
            error.to_string(),
            "table `t` rejected the request: the key is empty"
        );
    }
}
