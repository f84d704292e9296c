//! The requests of `management.proto`. They serve the CLI, and are not a stable API, because they expose protobuf messages.

use super::{Admin, Recipient, Reply, is_retriable};
use crate::clock;
use crate::cluster::{refusal, time_left};
use crate::error::{AdminError, ErrorCode, Refusal};
use crate::session::Session;
use raftline_proto::api;
use raftline_proto::ids::NodeId;
use raftline_proto::limits::MESSAGE_BYTES_MAX;
use raftline_proto::management::management_client::ManagementClient;
use raftline_proto::management::{self as pb, Fault};
use std::sync::atomic::{AtomicBool, Ordering};
use tonic::{Code, Request, Response, Status};

/// The refusal of a list of changes.
#[derive(Clone, Debug)]
#[doc(hidden)]
pub struct ChangeError {
    pub cause: AdminError,
    /// The index of the change that was refused.
    pub change: usize,
    /// The part of that change, if it is known.
    pub field: String,
    pub fault: Fault,
}

/// A reply, or `None` from a broker that lacks the service.
struct Supported<R, const CHANGES: bool>(Option<R>);

/// A reply that has a field for its error.
trait ErrorField: Send + 'static {
    fn error_field(&mut self) -> &mut Option<api::Error>;
}

macro_rules! error_fields {
    ($($reply:ident),+) => {$(
        impl ErrorField for pb::$reply {
            fn error_field(&mut self) -> &mut Option<api::Error> {
                &mut self.error
            }
        }
    )+};
}

error_fields!(ChangesReply, CheckTimestampReply, DescribeLagReply);

impl<R: ErrorField, const CHANGES: bool> Reply for Supported<R, CHANGES> {
    const CHANGES_STATE: bool = CHANGES;

    /// Takes only a temporary error, so that a final one keeps the reply's other fields.
    fn error(&mut self) -> Option<api::Error> {
        let error = self.0.as_mut()?.error_field();
        error.take_if(|error| is_retriable(refusal(error.clone()).code))
    }
}

#[doc(hidden)]
impl Admin {
    /// Describes the effects of changes, without making them.
    pub async fn plan_changes(
        &self,
        question: &str,
        changes: Vec<pb::Change>,
    ) -> Result<Vec<pb::Plan>, ChangeError> {
        let request = &pb::ChangesRequest {
            changes,
            is_repeated: false,
        };
        let call = |session| async move { stub(session).plan_changes(request.clone()).await };
        plans(self.manage::<_, _, false>(question, call).await)
    }

    /// Makes changes. A relative change, such as a shift of offsets, must come from a plan, because it may be repeated.
    pub async fn apply_changes(
        &self,
        question: &str,
        changes: Vec<pb::Change>,
    ) -> Result<Vec<pb::Plan>, ChangeError> {
        let deadline = clock::monotonic() + self.cluster.config.request_timeout;
        let may_be_done = &AtomicBool::new(false);
        let changes = &changes;

        let call = |session| async move {
            let is_repeated = may_be_done.swap(true, Ordering::Relaxed);
            let mut request = Request::new(pb::ChangesRequest {
                changes: changes.clone(),
                is_repeated,
            });

            // The broker may wait, as for a topic's last backup, and must name the cause before the timeout.
            request.set_timeout(time_left(deadline).unwrap_or_default());
            let response = stub(session).apply_changes(request).await;

            let was_refused = match &response {
                Ok(reply) => reply
                    .get_ref()
                    .error
                    .as_ref()
                    .is_some_and(|error| error.code() != api::ErrorCode::TimedOut),
                Err(status) => status.code() == Code::Unimplemented,
            };
            may_be_done.store(is_repeated || !was_refused, Ordering::Relaxed);
            response
        };

        plans(self.manage::<_, _, true>(question, call).await)
    }

    /// Measures a consumer group's lag.
    pub async fn describe_lag(
        &self,
        group: &str,
        with_verdict: bool,
    ) -> Result<pb::DescribeLagReply, AdminError> {
        let request = &pb::DescribeLagRequest {
            group: group.to_owned(),
            with_verdict,
        };
        let call = |session| async move { stub(session).describe_lag(request.clone()).await };
        checked(
            self.manage::<_, _, false>(&format!("describe group `{group}`"), call)
                .await?,
        )
    }

    /// Returns a warning if a topic's retention would delete a record with this timestamp at once.
    pub async fn check_timestamp(
        &self,
        topic: &str,
        time_ms: i64,
    ) -> Result<Option<String>, AdminError> {
        let request = &pb::CheckTimestampRequest {
            topic: topic.to_owned(),
            time_ms,
        };
        let call = |session| async move { stub(session).check_timestamp(request.clone()).await };
        Ok(checked(
            self.manage::<_, _, false>("check a timestamp", call)
                .await?,
        )?
        .warning)
    }

    /// Sends a request to any broker. During an upgrade, it looks for one that has the service.
    async fn manage<R, F, const CHANGES: bool>(
        &self,
        question: &str,
        call: impl Fn(Session) -> F + Sync,
    ) -> Result<R, AdminError>
    where
        R: ErrorField,
        F: Future<Output = Result<Response<R>, Status>> + Send,
    {
        let attempt = |session| {
            let response = call(session);
            async move {
                match response.await {
                    Err(status) if status.code() == Code::Unimplemented => {
                        Ok(Response::new(Supported(None)))
                    }
                    response => Ok(response?.map(|reply| Supported::<R, CHANGES>(Some(reply)))),
                }
            }
        };

        let timeout = self.cluster.config.request_timeout;
        let ask = |whom| self.request_on_session(timeout, question, whom, attempt);

        if let Some(reply) = ask(Recipient::AnyBroker).await?.0 {
            return Ok(reply);
        }

        for broker in self.cluster(Vec::new()).await?.brokers {
            if broker.alive
                && let Some(reply) = ask(Recipient::Node(NodeId(broker.node))).await?.0
            {
                return Ok(reply);
            }
        }

        let message = format!(
            "cannot {question}, because all brokers run an earlier version of Raftline. Upgrade the brokers first, or \
             use the CLI of their version"
        );
        Err(Refusal {
            code: ErrorCode::InvalidRequest,
            message,
        }
        .into())
    }
}

fn stub(session: Session) -> ManagementClient<Session> {
    ManagementClient::new(session)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

fn checked<R: ErrorField>(mut reply: R) -> Result<R, AdminError> {
    match reply.error_field().take() {
        Some(error) => Err(refusal(error).into()),
        None => Ok(reply),
    }
}

fn plans(reply: Result<pb::ChangesReply, AdminError>) -> Result<Vec<pb::Plan>, ChangeError> {
    let (cause, reply) = match reply {
        Err(cause) => (cause, pb::ChangesReply::default()),
        Ok(mut reply) => match reply.error.take() {
            Some(error) => (refusal(error).into(), reply),
            None => return Ok(reply.plans),
        },
    };

    Err(ChangeError {
        cause,
        change: reply.refused_change as usize,
        fault: reply.fault(),
        field: reply.refused_field,
    })
}
