//! Keeps one partition's manifest current, during one term of its leader.
//!
//! An object counts once a committed splice names it. A deposed leader or a failed attempt therefore leaves at most an
//! unused object, which the clean-up deletes.

mod losses;
mod rows;
mod uploads;

use crate::bucket::{Bucket, BucketError};
use crate::folder::Folder;
use crate::limits::{BASE_AGE_MS, OBJECT_BYTES, PAGE_ROWS, UPLOAD_DELAY};
use crate::object::{chunk_of, versioned};
use crate::reader::RemoteLog;
use raftline_executor::payload::FetchedBatches;
use raftline_proto::batch::BatchError;
use raftline_proto::ids::{ClusterId, Offset};
use raftline_proto::manifest::{Chunk, Frontier, ObjectId, ObjectKind, Revision, Row, Splice};
use raftline_proto::time::{Monotonic, Now};
use raftline_shard::types::{FetchError, ProduceError, TierAction, TierStatus};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

pub use raftline_shard::topic_configs::tiers::UploadMode;

/// A partition that this broker leads in one term.
pub trait LeaderLog: Send + Sync {
    /// A part of the broker's memory for transfers, which is returned when it is dropped.
    type Reservation: Send;

    /// Sends a `TierRequest`.
    fn request(
        &self,
        action: TierAction,
    ) -> impl Future<Output = Result<TierStatus, ProduceError>> + Send;

    /// Fetches local batches as a `read_uncommitted` consumer, markers included, without waiting for new ones.
    fn read(
        &self,
        from: Offset,
        bytes_max: u64,
    ) -> impl Future<Output = Result<FetchedBatches, FetchError>> + Send;

    /// Waits until a transfer may hold `bytes`. The archiver holds at most one reservation.
    fn reserve(&self, bytes: u64) -> impl Future<Output = Self::Reservation> + Send;

    /// Runs work that may take long, where it delays no request. Returns `None` if the broker is stopping.
    fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = Option<T>> + Send {
        std::future::ready(Some(work()))
    }

    /// Returns whether this broker's bucket is known, at this moment, to be the one that the whole cluster uses.
    fn confirm_bucket(&self) -> impl Future<Output = Result<bool, BucketError>> + Send {
        std::future::ready(Ok(true))
    }

    /// Reads the clocks.
    fn now(&self) -> Now;
}

/// The uploader of one partition. Its methods may be cancelled at any point.
pub struct Archiver<L> {
    pub log: L,
    pub policy: UploadPolicy,
    bucket: Arc<dyn Bucket>,
    cluster: ClusterId,
    folder: Folder,
    nonce: u64,
    /// The part of [`TierStatus::committed_bytes`] that is uploaded. Unknown until this leader has caught up once.
    uploaded_bytes: Option<u64>,
    waiting_since: Option<Monotonic>,
}

/// The settings that govern a partition's uploads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UploadPolicy {
    pub mode: UploadMode,
    /// The size at which an object is full, at most [`OBJECT_BYTES`].
    pub object_bytes: u64,
    /// The waiting bytes that start an upload.
    pub lag_bytes: u64,
    /// The time after which waiting records start an upload.
    pub lag: Duration,
    /// Whether the lags are ignored, so that only a backup or a compaction starts an upload.
    pub is_on_demand: bool,
    /// The number of rows in a page, at least 4.
    pub page_rows: usize,
}

/// The outcome of [`Archiver::step`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Activity {
    /// The manifest changed, and there may be more to do.
    Changed,
    Idle,
}

/// The reason why the manifest did not change. All but the last two may pass.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UploadError {
    #[error(transparent)]
    Bucket(#[from] BucketError),
    #[error("the partition is busy, or has a new leader")]
    Request(ProduceError),
    #[error("the partition's records cannot be read at the moment")]
    Read(FetchError),
    #[error("the log is being compacted")]
    Compacting,
    #[error("the log has an invalid batch: {0:#}")]
    Batch(#[from] BatchError),
    #[error("retention or compaction has removed the needed records from the replicas")]
    Removed,
}

impl Default for UploadPolicy {
    fn default() -> Self {
        Self {
            mode: UploadMode::On,
            object_bytes: OBJECT_BYTES,
            lag_bytes: OBJECT_BYTES,
            lag: UPLOAD_DELAY,
            is_on_demand: false,
            page_rows: PAGE_ROWS,
        }
    }
}

impl<L: LeaderLog> Archiver<L> {
    /// Creates the uploader. `seed` must be random, because the names of objects derive from it.
    pub fn new(
        log: L,
        bucket: Arc<dyn Bucket>,
        cluster: ClusterId,
        folder: Folder,
        policy: UploadPolicy,
        seed: u64,
    ) -> Self {
        Self {
            log,
            policy,
            bucket,
            cluster,
            folder,
            nonce: seed,
            uploaded_bytes: None,
            waiting_since: None,
        }
    }

    /// Asks the partition for its committed state.
    ///
    /// # Errors
    /// Returns the partition's error.
    pub async fn status(&self) -> Result<TierStatus, UploadError> {
        self.request(TierAction::Query).await
    }

    /// Returns since when records have been waiting for their upload, as far as this leader has seen.
    pub const fn waiting_since(&self) -> Option<Monotonic> {
        self.waiting_since
    }

    /// Makes at most one change, given a fresh `status`. An idle partition causes no request to the bucket.
    ///
    /// # Errors
    /// The caller should try again after a pause.
    pub async fn step(&mut self, status: &TierStatus) -> Result<Activity, UploadError> {
        let tiers = &status.tiers;
        let may_clear = match self.policy.mode {
            UploadMode::On | UploadMode::Paused => false,
            UploadMode::Off => !has_remote_records(status),
            UploadMode::Discard => true,
        };
        let is_due = self.is_upload_due(status);

        if may_clear && !tiers.manifest.rows.is_empty() {
            match self.policy.mode {
                UploadMode::Discard => drop(self.request(TierAction::Clear).await?),
                UploadMode::On | UploadMode::Paused | UploadMode::Off => {
                    self.splice(
                        status,
                        0..tiers.manifest.rows.len(),
                        Vec::new(),
                        Frontier::default(),
                    )
                    .await?;
                }
            }
            return Ok(Activity::Changed);
        }

        let tidied = self.tidy(status).await;
        if tidied == Ok(Activity::Changed) {
            return tidied;
        }

        let confirmed = self.confirm_uploads(status).await;
        if confirmed == Ok(Activity::Changed) {
            return confirmed;
        }

        // An unreadable page or older object must not stop new uploads.
        if self.policy.mode == UploadMode::On && !status.has_cut && self.is_base_due(status) {
            self.upload_base().await?;
        } else if is_due {
            self.upload(status).await?;
        } else {
            tidied?;
            confirmed?;
            return self.adopt(status).await;
        }

        Ok(Activity::Changed)
    }

    /// Uploads the records of a backup's cut, whatever the policy's lag, and stores the manifest as an object. Returns
    /// that object, which is `previous` if the rows are unchanged, and the first offset that the backup has.
    ///
    /// # Errors
    /// [`UploadError::Removed`] if compaction has passed the cut. Other errors are worth a retry.
    pub async fn store_cut(
        &mut self,
        cut: Range<Offset>,
        previous: Option<Chunk>,
    ) -> Result<(Option<Chunk>, Offset), UploadError> {
        let mut status = self.status().await?;
        while next_offset(&status) < cut.end {
            self.upload(&status).await?;
            status = self.status().await?;
        }

        let manifest = &status.tiers.manifest;
        let Some(uploaded) = manifest
            .offsets()
            .filter(|uploaded| uploaded.end >= cut.end)
        else {
            return Ok((None, cut.end));
        };
        if manifest.frontier.compacted_up_to > cut.end {
            return Err(UploadError::Removed);
        }

        let start = uploaded.start.clamp(cut.start, cut.end);
        let id = self.new_id(manifest.revision, ObjectKind::Manifest);
        if previous.is_some_and(|chunk| {
            ObjectId {
                nonce: id.nonce,
                ..chunk.object
            } == id
        }) {
            return Ok((previous, start));
        }

        let chunk = self
            .put_whole(id, versioned(|writer| manifest.encode(writer)))
            .await?;
        Ok((Some(chunk), start))
    }

    fn is_upload_due(&mut self, status: &TierStatus) -> bool {
        let is_current = next_offset(status) >= status.tiers.offsets.high_watermark;
        if is_current || self.policy.mode != UploadMode::On {
            self.uploaded_bytes = is_current.then_some(status.committed_bytes);
            self.waiting_since = None;
            return false;
        }

        let now = self.log.now().monotonic;
        let waited = now.since(*self.waiting_since.get_or_insert(now));
        let is_lagging = waited >= self.policy.lag
            || self
                .waiting_bytes(status)
                .is_none_or(|bytes| bytes >= self.policy.lag_bytes);

        status.is_upload_awaited || is_lagging && !self.policy.is_on_demand
    }

    fn waiting_bytes(&self, status: &TierStatus) -> Option<u64> {
        status.committed_bytes.checked_sub(self.uploaded_bytes?)
    }

    /// Returns whether the uploaded changes that compaction has since covered outweigh the base, or are old.
    fn is_base_due(&self, status: &TierStatus) -> bool {
        let manifest = &status.tiers.manifest;
        let changes = manifest.frontier.compacted_up_to..status.compacted_up_to;
        let Some(first) = manifest.rows.first() else {
            return false;
        };
        if changes.is_empty() || status.is_compacting || has_remote_records(status) {
            return false;
        }

        let base_bytes = manifest.bytes_within(&(Offset::ZERO..changes.start));
        let age_ms = self.log.now().wall.0.saturating_sub(first.uploaded_at.0);
        manifest.bytes_within(&changes) > base_bytes.max(self.policy.object_bytes)
            || age_ms > BASE_AGE_MS
    }

    async fn request(&self, action: TierAction) -> Result<TierStatus, UploadError> {
        self.log.request(action).await.map_err(UploadError::Request)
    }

    async fn splice(
        &self,
        status: &TierStatus,
        replaced: Range<usize>,
        rows: Vec<Row>,
        frontier: Frontier,
    ) -> Result<(), UploadError> {
        let splice = Splice {
            revision: next_revision(status),
            replaced,
            rows,
            frontier,
        };
        self.request(TierAction::Splice(splice)).await.map(drop)
    }

    async fn put_whole(&self, id: ObjectId, bytes: bytes::Bytes) -> Result<Chunk, BucketError> {
        let _reservation = self.log.reserve(bytes.len() as u64).await;
        let chunk = chunk_of(id, 0, &bytes);

        self.bucket
            .put(&self.folder.key_of(id), vec![bytes])
            .await?;
        Ok(chunk)
    }

    const fn new_id(&mut self, revision: Revision, kind: ObjectKind) -> ObjectId {
        self.nonce = self.nonce.wrapping_add(1);
        ObjectId {
            cluster: self.cluster,
            revision,
            nonce: self.nonce,
            kind,
        }
    }

    const fn remote(&self) -> RemoteLog<'_, Arc<dyn Bucket>> {
        RemoteLog {
            source: &self.bucket,
            folder: self.folder,
        }
    }
}

/// Returns the first offset that is neither uploaded nor deleted.
#[must_use]
pub fn next_offset(status: &TierStatus) -> Offset {
    let start = status.tiers.offsets.start_offset;
    status
        .tiers
        .manifest
        .offsets()
        .map_or(start, |uploaded| uploaded.end.max(start))
}

fn next_revision(status: &TierStatus) -> Revision {
    Revision {
        term: status.term,
        number: status.tiers.manifest.revision.number + 1,
    }
}

fn has_remote_records(status: &TierStatus) -> bool {
    status.tiers.local_start > status.tiers.offsets.start_offset
}
