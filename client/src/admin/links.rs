//! The requests of `links.proto`. They serve the CLI, and are not a stable API, because they expose protobuf messages.

use super::{Admin, Recipient, Reply};
use crate::error::AdminError;
use crate::session::Session;
use raftline_proto::api;
use raftline_proto::limits::MESSAGE_BYTES_MAX;
use raftline_proto::link_api::{self as pb, links_client::LinksClient};
use std::time::Duration;
use tonic::{Code, Response, Status};

/// The methods of the service `Links`, with retries.
#[derive(Clone, Debug)]
pub struct LinkCalls(Admin);

/// An error from a request about a link.
#[derive(Clone, Debug, thiserror::Error)]
pub enum LinkCallError {
    #[error("{0}")]
    NotFound(String),
    #[error("{0}")]
    Exists(String),
    /// The link's source could not be reached, or rejected a request.
    #[error("{0}")]
    Source(String),
    #[error(transparent)]
    Request(#[from] AdminError),
}

/// A response or an error that ends the retries.
struct Answer<R, const CHANGES: bool>(Result<R, LinkCallError>);

impl<R, const CHANGES: bool> Reply for Answer<R, CHANGES> {
    const CHANGES_STATE: bool = CHANGES;

    fn error(&mut self) -> Option<api::Error> {
        None
    }
}

impl Admin {
    /// Returns the requests for cluster links. This serves the CLI, and is not a stable API.
    #[doc(hidden)]
    #[must_use]
    pub fn link_calls(&self) -> LinkCalls {
        LinkCalls(self.clone())
    }
}

/// Defines each method from its messages, its description, whether it changes state, and the time that it may take
/// beyond the request timeout.
macro_rules! calls {
    ($($method:ident($request:ident) -> $response:ident: $question:literal, $changes:literal, $extra:expr;)+) => {
        impl LinkCalls {$(
            #[doc = concat!("Sends the request to ", $question, ".")]
            pub async fn $method(&self, request: &pb::$request) -> Result<pb::$response, LinkCallError> {
                let timeout = self.0.cluster.config.request_timeout.saturating_add($extra);
                let call = |session| async move {
                    let result = stub(session).$method(pb::$request::clone(request)).await;
                    classify::<_, $changes>(result)
                };

                let answer = self.0.request_on_session(timeout, $question, Recipient::AnyBroker, call);
                Box::pin(answer).await?.0
            }
        )+}
    };
}

calls! {
    check_link(CheckLinkRequest) -> CheckLinkResponse: "check the source", false, SOURCE_WAIT;
    create_link(CreateLinkRequest) -> CreateLinkResponse: "create the link", true, SOURCE_WAIT;
    update_link(UpdateLinkRequest) -> UpdateLinkResponse: "update the link", true, SOURCE_WAIT;
    list_links(ListLinksRequest) -> ListLinksResponse: "list the links", false, Duration::ZERO;
    describe_link(DescribeLinkRequest) -> DescribeLinkResponse: "describe the link", false, Duration::ZERO;
    pause_link(PauseLinkRequest) -> PauseLinkResponse: "pause the link", true, Duration::ZERO;
    resume_link(ResumeLinkRequest) -> ResumeLinkResponse: "resume the link", true, Duration::ZERO;
    verify_link(VerifyLinkRequest) -> VerifyLinkResponse: "verify the link", false, SOURCE_WAIT;
    promote_link(CutoverRequest) -> CutoverResponse: "promote the link", true, SOURCE_WAIT;
    failover_link(CutoverRequest) -> CutoverResponse: "fail the link over", true, Duration::ZERO;
    reverse_link(ReverseLinkRequest) -> ReverseLinkResponse: "reverse the link", true, SOURCE_WAIT;
    delete_link(DeleteLinkRequest) -> DeleteLinkResponse: "delete the link", true, Duration::ZERO;
}

fn stub(session: Session) -> LinksClient<Session> {
    LinksClient::new(session)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

/// Turns the statuses that are specific to links into answers, which are not retried.
fn classify<R, const CHANGES: bool>(
    result: Result<Response<R>, Status>,
) -> Result<Response<Answer<R, CHANGES>>, Status> {
    let status = match result {
        Ok(response) => return Ok(response.map(|message| Answer(Ok(message)))),
        Err(status) => status,
    };

    let message = status.message().to_owned();
    let error = match status.code() {
        Code::NotFound => LinkCallError::NotFound(message),
        Code::AlreadyExists => LinkCallError::Exists(message),
        Code::FailedPrecondition => LinkCallError::Source(message),
        // A broker that lacks the whole service sends no message.
        Code::Unimplemented if message.is_empty() => {
            return Err(Status::unimplemented(
                "the broker does not support cluster links. Upgrade all brokers",
            ));
        }
        _ => return Err(status),
    };

    Ok(Response::new(Answer(Err(error))))
}

/// The longest time for which a broker waits for a link's source.
const SOURCE_WAIT: Duration = Duration::from_secs(60);
