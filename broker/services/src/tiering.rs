//! Uploads the partitions that this broker leads, and downloads records for readers (docs/internals/tiering.md).
//!
//! `supervisor` runs one `uploader` per partition. `downloads` and `read_ahead` fill the `cache`. All of them take their
//! memory from a `budget`, and send their requests through a `metered_bucket`. Writes also pass the `guard`, which
//! follows this broker's `standing` in the cluster.

mod budget;
mod cache;
mod downloads;
pub mod guard;
mod leader_log;
mod limits;
pub(crate) mod metered_bucket;
mod read_ahead;
mod replacements;
pub mod restore_progress;
mod standing;
pub mod status;
mod store;
mod supervisor;
mod uploader;
pub mod warnings;

pub use store::BudgetedChunks;

pub(crate) use downloads::Downloads;

use super::inquiry::survey::{Question, Report};
use super::local_node::LocalNode;
use guard::GuardedBucket;
use leader_log::LeaderHandle;
use parking_lot::Mutex;
use raftline_common::clock::Clock;
use raftline_config::{BucketOptions, Values};
use raftline_engine::threads::handle::Shards;
use raftline_engine::view::NodeView;
use raftline_executor::payload::FetchedBatches;
use raftline_proto::backups::{BackupSettings, BackupState};
use raftline_proto::ids::{GroupId, NodeId, Offset, Term};
use raftline_proto::manifest::Chunk;
use raftline_shard::types::{FetchError, ProduceError, TierAction, TierStatus};
use raftline_tiering::archiver::UploadError;
use raftline_tiering::bucket::Bucket;
use restore_progress::RestoreProgress;
use standing::Standing;
use status::{BackupSummary, UploadStatus};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use store::Store;
use uploader::Uploader;
use warnings::{DamagedObject, SurveyWarnings};

/// The service for this broker's transfers to and from the bucket.
pub struct Tiering {
    node: NodeId,
    view: Arc<NodeView>,
    shards: Arc<Shards>,
    clock: Clock,
    standing: Arc<Standing>,
    /// The part of this broker's answers to the controller that never changes.
    report: Report,
    pub store: Option<Arc<Store>>,
    pub restores: RestoreProgress,
    uploaders: Mutex<BTreeMap<GroupId, Arc<Uploader>>>,
    backups: Mutex<Option<BackupSummary>>,
    /// The reason why the last clean-up failed, while this broker is the controller.
    pub cleanup_failure: Mutex<Option<String>>,
    /// One unrepaired object of each partition, from its last verification on this broker.
    damaged: Mutex<BTreeMap<GroupId, DamagedObject>>,
    /// The differences between the brokers, while this broker is the controller.
    pub survey_warnings: Mutex<SurveyWarnings>,
}

impl Tiering {
    pub(crate) fn new(
        node: &LocalNode,
        bucket: Option<(BucketOptions, Arc<dyn Bucket>)>,
        settings: &Values,
    ) -> Self {
        let own_options = bucket.as_ref().map(|(options, _)| options.clone());
        let standing = Arc::new(Standing::new(node, own_options));
        let is = |name: &str, text: &str| {
            settings
                .get(name)
                .is_some_and(|value| value.texts == [text])
        };

        Self {
            report: Report {
                options: settings.shared(),
                declines_bucket: is("bucket", "none") || is("dev", "true"),
                ..Report::default()
            },
            node: node.identity.node(),
            view: Arc::clone(&node.view),
            shards: Arc::new(node.shards.clone()),
            clock: node.clock,
            store: bucket.map(|(options, bucket)| Arc::new(Store::new(options, bucket, &standing))),
            standing,
            survey_warnings: Mutex::default(),
            restores: RestoreProgress::default(),
            uploaders: Mutex::default(),
            backups: Mutex::default(),
            cleanup_failure: Mutex::default(),
            damaged: Mutex::default(),
        }
    }

    /// Returns the bucket for background work. Its requests are counted and bounded, and never delay a consumer's.
    pub fn bucket(&self) -> Option<&Arc<dyn Bucket>> {
        Some(&self.store.as_ref()?.bucket)
    }

    /// Returns the bucket's options, if this broker has a bucket.
    pub fn options(&self) -> Option<&BucketOptions> {
        Some(&self.store.as_ref()?.options)
    }

    /// Returns the settings of backups that are in force.
    pub fn backup_settings(&self) -> BackupSettings {
        self.standing.state().settings()
    }

    /// Returns the state of backups.
    pub fn backup_state(&self) -> BackupState {
        self.standing.state()
    }

    pub fn guard(&self) -> Option<&GuardedBucket> {
        Some(&self.store.as_ref()?.guard)
    }

    /// Answers the controller's question about this broker's options and bucket.
    pub async fn answer(&self, question: Question) -> Report {
        let search = question.search.clone();
        self.standing.accept(question).await;

        let mut report = self.report.clone();
        report.origin = self.standing.origin();
        if let Some(guard) = self.guard() {
            report.bucket = Some(guard.report(&search).await);
        }

        report
    }

    /// Returns a `ChunkSource` for background work. It bypasses the cache, and so shows the bucket's current contents.
    pub fn chunks(&self) -> Option<BudgetedChunks> {
        self.store.clone().map(BudgetedChunks)
    }

    /// Sends a request to a partition that this broker leads. It does not wait for a running upload.
    ///
    /// # Errors
    /// Returns the partition's error.
    pub async fn request(
        &self,
        group: GroupId,
        action: TierAction,
    ) -> Result<TierStatus, ProduceError> {
        self.leader(group).request(action).await
    }

    /// Reads a leader's local batches unchanged, markers and aborted batches included.
    ///
    /// # Errors
    /// Returns the partition's error. Below the local start offset, that is `OffsetOutOfRange`.
    pub async fn read_local(
        &self,
        group: GroupId,
        from: Offset,
        bytes_max: u64,
    ) -> Result<FetchedBatches, FetchError> {
        self.leader(group).read(from, bytes_max).await
    }

    /// Runs `Archiver::store_cut` after the partition's running upload. The call may be cancelled.
    ///
    /// # Errors
    /// Also fails with [`UploadError::Request`] if this broker does not upload the partition, or not yet.
    pub async fn store_cut(
        &self,
        group: GroupId,
        cut: Range<Offset>,
        previous: Option<Chunk>,
    ) -> Result<(Option<Chunk>, Offset), UploadError> {
        Box::pin(self.uploader(group)?.store_cut(cut, previous)).await
    }

    /// Runs `Archiver::repair` after the partition's running upload.
    ///
    /// # Errors
    /// Fails like [`Tiering::store_cut`].
    pub async fn repair(&self, group: GroupId, offset: Offset) -> Result<(), UploadError> {
        Box::pin(self.uploader(group)?.repair(offset)).await
    }

    /// Returns the last known state of a partition that this broker leads, and that is uploaded or has objects.
    pub fn status(&self, group: GroupId) -> Option<UploadStatus> {
        self.uploader(group).ok()?.status()
    }

    /// Returns [`Tiering::status`] for all such partitions, without any I/O.
    pub fn statuses(&self) -> Vec<UploadStatus> {
        self.uploaders
            .lock()
            .values()
            .filter_map(|uploader| uploader.status())
            .collect()
    }

    /// Publishes the state of the backups for health and metrics. A broker that is not the controller passes `None`.
    pub fn report_backups(&self, summary: Option<BackupSummary>) {
        *self.backups.lock() = summary;
    }

    /// Returns the summary that [`Tiering::report_backups`] last received.
    pub fn backup_summary(&self) -> Option<BackupSummary> {
        self.backups.lock().clone()
    }

    fn uploader(&self, group: GroupId) -> Result<Arc<Uploader>, UploadError> {
        let uploader = self.uploaders.lock().get(&group).cloned();
        uploader.ok_or(UploadError::Request(ProduceError::Busy))
    }

    fn leader(&self, group: GroupId) -> LeaderHandle {
        LeaderHandle {
            shards: Arc::clone(&self.shards),
            clock: self.clock,
            group,
            term: self
                .view
                .leader(group)
                .map_or(Term::ZERO, |known| known.term),
        }
    }
}
