//! Backups, and the verification and clean-up of the bucket (docs/internals/tiering.md). `proto/backups.proto`
//! documents the operations, whose permissions the caller checks.
//!
//! The `controller` runs its `jobs` through a `host`, which reaches each partition's `leader` by `routing`. Its `survey`
//! compares the brokers' buckets and options.

mod cleanups;
mod controller;
mod deletions;
mod descriptions;
mod host;
mod inspections;
mod jobs;
mod leader;
mod limits;
mod routing;
mod settings;
mod survey;
mod verification;

use crate::audit::{self, changes};
use crate::cluster::Cluster;
use crate::forward::Forwarder;
use crate::inquiry::InquiryError;
use crate::inquiry::backups::{BackupInquiry, Packed, Purpose};
use crate::local_node::LocalNode;
use crate::partitions::Partitions;
use crate::tiering::Tiering;
use crate::transactions::TransactionCoordinators;
use controller::Controller;
use jobs::Jobs;
use leader::Leader;
use parking_lot::Mutex;
use raftline_common::clock::Clock;
use raftline_config::BucketOptions;
use raftline_engine::view::NodeView;
use raftline_identity::Identity;
use raftline_proto::backup_api as api;
use raftline_proto::ids::{ClusterId, NodeId};
use raftline_proto::time::Monotonic;
use raftline_shard::limits::TIERING_LEVEL;
use raftline_shard::upgrade_hint::upgrade_hint;
use raftline_tiering::archiver::UploadError;
use raftline_tiering::backup::cut::Interruption;
use raftline_tiering::backup::inspection::CatalogReport;
use raftline_tiering::bucket::{Bucket, BucketError};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// The service for backups. Any broker accepts its operations, and the controller's broker runs the backups.
pub struct Backups {
    node: NodeId,
    identity: Arc<Identity>,
    view: Arc<NodeView>,
    clock: Clock,
    stop: CancellationToken,
    forwarder: Arc<Forwarder>,
    cluster: Arc<Cluster>,
    tiering: Arc<Tiering>,
    leader: Arc<Leader>,
    /// `Some` while this broker is the controller.
    controller: Mutex<Option<Arc<Controller>>>,
    /// The inspections of all backups, which verifications request.
    inspections: Jobs<Arc<CatalogReport>>,
    /// The time until which deletions wait only briefly for their backup.
    deletion_backoff_until: Mutex<Monotonic>,
}

/// The reason why an operation failed. The variant names are part of the protocol between brokers.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum BackupError {
    /// A broker has no bucket, or the feature level is too low.
    #[error("{0}")]
    Disabled(String),
    /// The backup or the topic does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The name of a restored topic is in use.
    #[error("{0}")]
    Exists(String),
    /// A restore cannot do what the request asks.
    #[error("{0}")]
    Invalid(String),
    /// The bucket failed, or has unusable contents.
    #[error("{0}")]
    Bucket(String),
    /// The cluster cannot answer at the moment. The request may be repeated.
    #[error("{0}")]
    Unavailable(String),
}

/// The place and the options of this cluster's backups.
struct Destination {
    bucket: Arc<dyn Bucket>,
    cluster: ClusterId,
    options: BucketOptions,
}

impl Backups {
    pub(crate) fn new(
        node: &LocalNode,
        forwarder: &Arc<Forwarder>,
        cluster: &Arc<Cluster>,
        partitions: &Arc<Partitions>,
        tiering: &Arc<Tiering>,
        transactions: &Arc<TransactionCoordinators>,
    ) -> Arc<Self> {
        let backups = Arc::new(Self {
            node: node.identity.node(),
            identity: Arc::clone(&node.identity),
            view: Arc::clone(&node.view),
            clock: node.clock,
            stop: node.stop.clone(),
            forwarder: Arc::clone(forwarder),
            cluster: Arc::clone(cluster),
            tiering: Arc::clone(tiering),
            leader: Arc::new(Leader::new(node, partitions, tiering, transactions)),
            controller: Mutex::default(),
            inspections: Jobs::new(),
            deletion_backoff_until: Mutex::default(),
        });

        backups.intercept_deletions();
        backups
    }

    /// Requests a backup, or waits briefly for a requested one.
    pub async fn create(
        &self,
        request: api::CreateBackupRequest,
    ) -> Result<api::CreateBackupResponse, BackupError> {
        let action = request.ticket.is_empty().then_some("create-backup");
        let inquiry = BackupInquiry::Create {
            ticket: request.ticket,
            purpose: Purpose::Request,
        };

        audited(action, Box::pin(self.ask_controller(inquiry))).await
    }

    /// Requests a clean-up, or waits briefly for a requested one.
    pub async fn clean(
        &self,
        request: api::CleanBucketRequest,
    ) -> Result<api::CleanBucketResponse, BackupError> {
        let action = request.ticket.is_empty().then_some("clean-bucket");
        let inquiry = BackupInquiry::Clean {
            ticket: request.ticket,
        };

        audited(action, Box::pin(self.ask_controller(inquiry))).await
    }

    /// Verifies the next objects, and repairs them if the request says so.
    pub async fn verify(
        &self,
        request: api::VerifyBucketRequest,
    ) -> Result<api::VerifyBucketResponse, BackupError> {
        let action = (request.repair && request.cursor.is_none()).then_some("repair-bucket");

        audited(action, Box::pin(self.verify_next(request))).await
    }

    /// Requests the adoption of the brokers' bucket, or waits briefly for a requested one.
    pub async fn adopt(
        &self,
        request: api::AdoptBucketRequest,
    ) -> Result<api::AdoptBucketResponse, BackupError> {
        let action = request.ticket.is_empty().then_some("adopt-bucket");
        let inquiry = BackupInquiry::Adopt {
            ticket: request.ticket,
            accept_loss: request.accept_loss,
        };

        audited(action, Box::pin(self.ask_controller(inquiry))).await
    }

    /// Stores settings of backups in the metadata.
    pub async fn configure(
        &self,
        request: api::ConfigureBackupsRequest,
    ) -> Result<api::BackupSettings, BackupError> {
        let details = serde_json::json!({
            "all_topics": request.all_topics,
            "interval_ms": request.interval_ms,
            "retention_ms": request.retention_ms,
            "reset": request.reset,
        });
        let change = || changes::one("configure-backups", "cluster", details.clone());
        let inquiry = BackupInquiry::Configure(Packed::of_message(&request));

        audit::recorded(
            change,
            Box::pin(self.ask_controller(inquiry)),
            changes::outcome,
        )
        .await
    }

    /// Requests a backup, and waits until it is complete.
    async fn create_and_wait(&self, purpose: Purpose) -> Result<(), BackupError> {
        let mut response = api::CreateBackupResponse::default();
        while response.backup.is_none() {
            response = self
                .ask_controller(BackupInquiry::Create {
                    ticket: response.ticket,
                    purpose,
                })
                .await?;
        }

        Ok(())
    }

    /// Returns the destination for a client's request, which another broker answers if this one has the wrong bucket.
    fn shared_destination(&self) -> Result<Destination, BackupError> {
        check_not_excluded(&self.view, self.node)?;
        self.destination()
    }

    fn destination(&self) -> Result<Destination, BackupError> {
        let (bucket, options) = self
            .tiering
            .bucket()
            .zip(self.tiering.options())
            .ok_or_else(|| self.no_bucket())?;

        let image = self.view.image();
        let Some((cluster, _)) = image.cluster else {
            return Err(BackupError::Unavailable(
                "the cluster is still starting: try again".to_owned(),
            ));
        };
        if image.feature_level < TIERING_LEVEL {
            let hint = upgrade_hint(TIERING_LEVEL, image.feature_level);
            return Err(BackupError::Disabled(format!(
                "backups are not available yet: {hint}"
            )));
        }

        Ok(Destination {
            bucket: Arc::clone(bucket),
            cluster,
            options: options.clone(),
        })
    }

    fn no_bucket(&self) -> BackupError {
        BackupError::Disabled(format!(
            "broker {} has no bucket: start every broker with --bucket URL",
            self.node
        ))
    }
}

impl From<BucketError> for BackupError {
    fn from(error: BucketError) -> Self {
        Self::Bucket(error.to_string())
    }
}

impl From<InquiryError> for BackupError {
    fn from(error: InquiryError) -> Self {
        Self::Unavailable(error.to_string())
    }
}

impl From<Interruption> for BackupError {
    fn from(interruption: Interruption) -> Self {
        match interruption {
            Interruption::Bucket(error) => error.into(),
            Interruption::Deposed | Interruption::Restoring => {
                Self::Unavailable(interruption.to_string())
            }
        }
    }
}

impl From<UploadError> for BackupError {
    fn from(error: UploadError) -> Self {
        match error {
            UploadError::Bucket(error) => error.into(),
            other => Self::Unavailable(other.to_string()),
        }
    }
}

/// Fails on a broker that lacks the cluster's bucket, in a way that makes the client ask another broker.
pub(crate) fn check_not_excluded(view: &NodeView, node: NodeId) -> Result<(), BackupError> {
    if view.image().lacks_bucket(node) {
        return Err(BackupError::Unavailable(format!(
            "broker {node} cannot use the cluster's bucket: run `raftline cluster health`"
        )));
    }

    Ok(())
}

/// Awaits `work`, and audits it as `action` if there is one.
async fn audited<T>(
    action: Option<&'static str>,
    work: impl Future<Output = Result<T, BackupError>>,
) -> Result<T, BackupError> {
    let Some(action) = action else {
        return work.await;
    };
    let change = || changes::one(action, "cluster", serde_json::json!({}));

    audit::recorded(change, work, changes::outcome).await
}
