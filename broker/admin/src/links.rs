//! The operations and the progress of cluster links, for the APIs. `raftline-links` installs the implementation.
//!
//! The caller checks permissions: `describe` on the cluster to list and describe, and `alter` for the other operations.

pub mod report;
pub mod status;
pub mod warnings;

use crate::cluster::Refused;
use futures_util::future::BoxFuture;
use raftline_proto::link_api as api;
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

/// The future of an operation.
pub type LinkFuture<'a, T> = BoxFuture<'a, Result<T, LinkError>>;

/// The implementation of the methods of [`Links`].
pub trait LinkOperations: Send + Sync {
    fn check(&self, request: api::CheckLinkRequest) -> LinkFuture<'_, api::CheckLinkResponse>;
    fn create(&self, request: api::CreateLinkRequest) -> LinkFuture<'_, api::CreateLinkResponse>;
    fn update(&self, request: api::UpdateLinkRequest) -> LinkFuture<'_, api::UpdateLinkResponse>;
    fn list(&self, request: api::ListLinksRequest) -> LinkFuture<'_, api::ListLinksResponse>;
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

    /// Reports the problems that a link would have.
    pub async fn check(
        &self,
        request: api::CheckLinkRequest,
    ) -> Result<api::CheckLinkResponse, LinkError> {
        self.operations()?.check(request).await
    }

    /// Creates a link.
    pub async fn create(
        &self,
        request: api::CreateLinkRequest,
    ) -> Result<api::CreateLinkResponse, LinkError> {
        self.operations()?.create(request).await
    }

    /// Replaces a link's settings.
    pub async fn update(
        &self,
        request: api::UpdateLinkRequest,
    ) -> Result<api::UpdateLinkResponse, LinkError> {
        self.operations()?.update(request).await
    }

    /// Lists the links with their lag.
    pub async fn list(
        &self,
        request: api::ListLinksRequest,
    ) -> Result<api::ListLinksResponse, LinkError> {
        self.operations()?.list(request).await
    }

    /// Returns a link's progress and problems.
    pub async fn describe(
        &self,
        request: api::DescribeLinkRequest,
    ) -> Result<api::DescribeLinkResponse, LinkError> {
        self.operations()?.describe(request).await
    }

    /// Pauses a link.
    pub async fn pause(
        &self,
        request: api::PauseLinkRequest,
    ) -> Result<api::PauseLinkResponse, LinkError> {
        self.operations()?.pause(request).await
    }

    /// Resumes a link and its stopped partitions.
    pub async fn resume(
        &self,
        request: api::ResumeLinkRequest,
    ) -> Result<api::ResumeLinkResponse, LinkError> {
        self.operations()?.resume(request).await
    }

    /// Compares a part of one partition with the source.
    pub async fn verify(
        &self,
        request: api::VerifyLinkRequest,
    ) -> Result<api::VerifyLinkResponse, LinkError> {
        self.operations()?.verify(request).await
    }

    /// Begins a promotion, or reports its blockers or progress.
    pub async fn promote(
        &self,
        request: api::CutoverRequest,
    ) -> Result<api::CutoverResponse, LinkError> {
        self.operations()?.promote(request).await
    }

    /// Begins a failover, or reports its progress.
    pub async fn failover(
        &self,
        request: api::CutoverRequest,
    ) -> Result<api::CutoverResponse, LinkError> {
        self.operations()?.failover(request).await
    }

    /// Links this cluster's topics to the cluster that was promoted from them.
    pub async fn reverse(
        &self,
        request: api::ReverseLinkRequest,
    ) -> Result<api::ReverseLinkResponse, LinkError> {
        self.operations()?.reverse(request).await
    }

    /// Deletes a link.
    pub async fn delete(
        &self,
        request: api::DeleteLinkRequest,
    ) -> Result<api::DeleteLinkResponse, LinkError> {
        self.operations()?.delete(request).await
    }

    fn operations(&self) -> Result<Arc<dyn LinkOperations>, LinkError> {
        let installed = self.operations.get().ok_or(LinkError::Unsupported)?;

        installed
            .upgrade()
            .ok_or_else(|| LinkError::Unavailable("the broker is shutting down".to_owned()))
    }
}
