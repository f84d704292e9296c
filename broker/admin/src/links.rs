//! The operations and the progress of cluster links, for the APIs. `raftline-links` installs the implementation.

pub mod report;
pub mod status;
mod verdict;
pub mod warnings;

use crate::OperationError;
use futures_util::future::BoxFuture;
use raftline_proto::link_api as api;
use raftline_services::cluster::Refused;
use report::{BrokerLinks, LinkReports};
use status::LinkProgress;
use std::sync::{Arc, OnceLock, Weak};

/// The reason why an operation on a link failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum LinkError {
    #[error("link `{0}` does not exist")]
    NotFound(String),
    #[error("link `{0}` already exists with other settings: update it, or choose another name")]
    Exists(String),
    /// The request is malformed, or the link's state does not allow it.
    #[error("{0}")]
    Invalid(String),
    /// The source could not be reached, or rejected a request.
    #[error("{0}")]
    Source(String),
    /// This cluster cannot answer at the moment. The request may be repeated.
    #[error("{0}")]
    Unavailable(String),
    /// The controller rejected a change, or could not be reached.
    #[error("{}", .0.text)]
    Refused(Refused),
    #[error("this broker was built without the Kafka API, which cluster links need")]
    Unsupported,
}

impl From<Refused> for LinkError {
    fn from(refused: Refused) -> Self {
        Self::Refused(refused)
    }
}

impl From<LinkError> for OperationError {
    fn from(error: LinkError) -> Self {
        let message = error.to_string();

        match error {
            LinkError::NotFound(_) => Self::NotFound(message),
            LinkError::Exists(_) => Self::Exists(message),
            LinkError::Source(_) => Self::External(message),
            LinkError::Unavailable(_) => Self::Unavailable(message),
            LinkError::Refused(refused) if refused.is_retriable() => Self::Unavailable(message),
            LinkError::Invalid(_) | LinkError::Refused(_) => Self::Invalid(message),
            LinkError::Unsupported => Self::Disabled(message),
        }
    }
}

/// The future of an operation.
pub type LinkFuture<'a, T> = BoxFuture<'a, Result<T, LinkError>>;

/// The implementation of the methods of `links.proto`.
pub trait LinkOperations: Send + Sync {
    fn check(&self, request: api::CheckLinkRequest) -> LinkFuture<'_, api::CheckLinkResponse>;
    fn create(&self, request: api::CreateLinkRequest) -> LinkFuture<'_, api::CreateLinkResponse>;
    fn update(&self, request: api::UpdateLinkRequest) -> LinkFuture<'_, api::UpdateLinkResponse>;
    fn list(&self) -> LinkFuture<'_, api::ListLinksResponse>;
    fn describe(
        &self,
        request: api::DescribeLinkRequest,
    ) -> LinkFuture<'_, api::DescribeLinkResponse>;
    fn pause(&self, request: api::PauseLinkRequest) -> LinkFuture<'_, api::PauseLinkResponse>;
    fn resume(&self, request: api::ResumeLinkRequest) -> LinkFuture<'_, api::ResumeLinkResponse>;
    fn verify(&self, request: api::VerifyLinkRequest) -> LinkFuture<'_, api::VerifyLinkResponse>;
    fn promote(&self, request: api::CutoverRequest) -> LinkFuture<'_, api::CutoverResponse>;
    fn failover(&self, request: api::CutoverRequest) -> LinkFuture<'_, api::CutoverResponse>;
    fn reverse(&self, request: api::ReverseLinkRequest)
    -> LinkFuture<'_, api::ReverseLinkResponse>;
    fn delete(&self, request: api::DeleteLinkRequest) -> LinkFuture<'_, api::DeleteLinkResponse>;
}

/// The service for cluster links. `proto/links.proto` documents the operations.
#[derive(Default)]
pub struct Links {
    pub progress: LinkProgress,
    pub reports: LinkReports,
    pub(crate) trends: verdict::LinkTrends,
    /// A weak reference, because the implementation owns the broker.
    operations: OnceLock<Weak<dyn LinkOperations>>,
}

impl Links {
    /// Installs the implementation, which the caller keeps alive. Only the first call has an effect.
    pub fn install(&self, operations: Weak<dyn LinkOperations>) {
        self.operations.get_or_init(|| operations);
    }

    /// Returns this broker's knowledge of one link, or of all links, without any I/O.
    pub fn summary(&self, link: Option<&str>) -> BrokerLinks {
        BrokerLinks {
            partitions: self.progress.partitions(link),
            reports: self.reports.select(link),
        }
    }

    pub(crate) fn operations(&self) -> Result<Arc<dyn LinkOperations>, LinkError> {
        let installed = self.operations.get().ok_or(LinkError::Unsupported)?;

        installed
            .upgrade()
            .ok_or_else(|| LinkError::Unavailable("the broker is shutting down".to_owned()))
    }
}
