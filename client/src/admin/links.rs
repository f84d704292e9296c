//! The requests of `links.proto`. They serve the CLI, and are not a stable API, because they expose protobuf messages.

use super::Admin;
use super::calls::calls;
use crate::error::AdminError;
use raftline_proto::link_api::{self as pb, links_client::LinksClient};
use std::time::Duration;
use tonic::{Code, Status};

/// The methods of the service `Links`, with retries.
#[derive(Clone, Debug)]
#[doc(hidden)]
pub struct LinkCalls(Admin);

/// An error from a request about a link.
#[derive(Clone, Debug, thiserror::Error)]
#[doc(hidden)]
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

impl Admin {
    /// Returns the requests for cluster links. This serves the CLI, and is not a stable API.
    #[doc(hidden)]
    #[must_use]
    pub fn link_calls(&self) -> LinkCalls {
        LinkCalls(self.clone())
    }
}

calls! {
    LinkCalls: LinksClient, classify -> LinkCallError;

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

/// Turns the statuses that are specific to links into errors, which are not retried.
fn classify(status: Status) -> Result<LinkCallError, Status> {
    let message = status.message().to_owned();
    let error = match status.code() {
        Code::NotFound => LinkCallError::NotFound(message),
        Code::AlreadyExists => LinkCallError::Exists(message),
        Code::FailedPrecondition => LinkCallError::Source(message),
        _ => return Err(status),
    };

    Ok(error)
}

/// The longest time for which a broker waits for a link's source.
const SOURCE_WAIT: Duration = Duration::from_secs(60);
