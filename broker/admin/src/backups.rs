//! Backups, and the verification and clean-up of the bucket (docs/internals/tiering.md). `proto/backups.proto`
//! documents the operations.
//!
//! The `controller` runs its `jobs` through a `host`, which reaches each partition's `leader` by `routing`. Its `survey`
//! compares the brokers' buckets and options.

mod cleanups;
mod controller;
mod deletions;
mod descriptions;
mod host;
mod ids;
mod inspections;
mod jobs;
mod leader;
mod limits;
mod routing;
mod settings;
mod survey;
mod verification;

use crate::OperationError;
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
use raftline_services::broker::Broker;
use raftline_services::cluster::Cluster;
use raftline_services::forward::Forwarder;
use raftline_services::inquiry::backups::{BackupInquiry, Purpose};
use raftline_services::local_node::LocalNode;
use raftline_services::tiering::Tiering;
use raftline_services::tiering::guard::GuardedBucket;
use raftline_tiering::archiver::UploadError;
use raftline_tiering::backup::cut::Interruption;
use raftline_tiering::backup::inspection::CatalogReport;
use raftline_tiering::bucket::{Bucket, BucketError};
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
    /// When the deletion of a topic last needed a backup.
    last_deletion_at: Mutex<Option<Monotonic>>,
}

/// The place and the options of this cluster's backups.
struct Destination {
    bucket: Arc<dyn Bucket>,
    cluster: ClusterId,
    options: BucketOptions,
}

impl Backups {
    pub(crate) fn new(node: &LocalNode, broker: &Broker) -> Arc<Self> {
        let Broker {
            cluster,
            forwarder,
            partitions,
            tiering,
            transactions,
            ..
        } = broker;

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
            last_deletion_at: Mutex::default(),
        });

        backups.intercept_deletions();
        backups
    }

    /// Requests a backup, or waits briefly for a requested one. Like the next three, it runs on the controller's broker.
    pub(crate) async fn create(
        &self,
        request: api::CreateBackupRequest,
    ) -> Result<api::CreateBackupResponse, OperationError> {
        let controller = self.own_controller()?;
        controller
            .poll_backup(&request.ticket, Purpose::Request)
            .await
    }

    /// Requests a clean-up, or waits briefly for a requested one.
    pub(crate) async fn clean(
        &self,
        request: api::CleanBucketRequest,
    ) -> Result<api::CleanBucketResponse, OperationError> {
        self.own_controller()?.poll_cleanup(&request.ticket).await
    }

    /// Requests the adoption of the brokers' bucket, or waits briefly for a requested one.
    pub(crate) async fn adopt(
        &self,
        request: api::AdoptBucketRequest,
    ) -> Result<api::AdoptBucketResponse, OperationError> {
        let controller = self.own_controller()?;
        controller
            .poll_adoption(&request.ticket, request.accept_loss)
            .await
    }

    /// Stores settings of backups in the metadata.
    pub(crate) async fn configure(
        &self,
        request: api::ConfigureBackupsRequest,
    ) -> Result<api::BackupSettings, OperationError> {
        let controller = self.own_controller()?;
        self.store_settings(&controller.survey, &request).await
    }

    /// Fails unless this broker can use the cluster's bucket.
    pub(crate) fn check_destination(&self) -> Result<(), OperationError> {
        self.shared_destination().map(drop)
    }

    /// Requests a backup, and waits until it is complete.
    async fn create_and_wait(&self, purpose: Purpose) -> Result<(), OperationError> {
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
    fn shared_destination(&self) -> Result<Destination, OperationError> {
        check_not_excluded(&self.view, self.node)?;
        self.destination()
    }

    fn destination(&self) -> Result<Destination, OperationError> {
        let (bucket, options) = self
            .tiering
            .bucket()
            .zip(self.tiering.options())
            .ok_or_else(|| self.no_bucket())?;

        let image = self.view.image();
        let Some((cluster, _)) = image.cluster else {
            return Err(OperationError::Unavailable(
                "the cluster is still starting: try again".to_owned(),
            ));
        };

        Ok(Destination {
            bucket: Arc::clone(bucket),
            cluster,
            options: options.clone(),
        })
    }

    fn guard(&self) -> Result<&GuardedBucket, OperationError> {
        self.tiering.guard().ok_or_else(|| self.no_bucket())
    }

    fn no_bucket(&self) -> OperationError {
        OperationError::Disabled(format!(
            "broker {} has no bucket: start every broker with --bucket URL",
            self.node
        ))
    }
}

impl From<BucketError> for OperationError {
    fn from(error: BucketError) -> Self {
        Self::External(error.to_string())
    }
}

impl From<Interruption> for OperationError {
    fn from(interruption: Interruption) -> Self {
        match interruption {
            Interruption::Bucket(error) => error.into(),
            Interruption::Deposed | Interruption::Restoring => {
                Self::Unavailable(interruption.to_string())
            }
        }
    }
}

impl From<UploadError> for OperationError {
    fn from(error: UploadError) -> Self {
        match error {
            UploadError::Bucket(error) => error.into(),
            other => Self::Unavailable(other.to_string()),
        }
    }
}

/// Fails on a broker that lacks the cluster's bucket, in a way that makes the client ask another broker.
pub(crate) fn check_not_excluded(view: &NodeView, node: NodeId) -> Result<(), OperationError> {
    if view.image().lacks_bucket(node) {
        return Err(OperationError::Unavailable(format!(
            "broker {node} cannot use the cluster's bucket: run `raftline cluster health`"
        )));
    }

    Ok(())
}
