//! Runs one partition's archiver during one term, and publishes its progress.

use super::leader_log::{BudgetedLog, LeaderHandle};
use super::limits::{
    CHECK_INTERVAL_MIN, IDLE_INTERVAL_MIN, IDLE_INTERVAL_PER_UPLOADER, RETRY_PAUSE_MAX,
};
use super::replacements::Replacement;
use super::status::UploadStatus;
use super::store::Store;
use parking_lot::Mutex;
use raftline_common::clock::Clock;
use raftline_proto::ids::{ClusterId, Offset};
use raftline_proto::manifest::Chunk;
use raftline_proto::record_time::is_far_future;
use raftline_proto::time::Monotonic;
use raftline_shard::types::{ProduceError, TierStatus};
use raftline_tiering::archiver::{
    Activity, Archiver, UploadError, UploadMode, UploadPolicy, next_offset,
};
use raftline_tiering::folder::Folder;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::sleep;

pub(super) struct Uploader {
    /// The lock is fair, so a backup waits for at most one step.
    pub(super) archiver: tokio::sync::Mutex<Archiver<BudgetedLog>>,
    pub(super) folder: Folder,
    pub(super) replacement: Mutex<Option<Replacement>>,
    store: Arc<Store>,
    clock: Clock,
    cluster: ClusterId,
    progress: Mutex<Progress>,
}

/// The part of a topic's configs that its uploaders follow.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct UploadSettings {
    pub(super) policy: UploadPolicy,
    pub(super) batch_bytes_max: u64,
}

#[derive(Default)]
struct Progress {
    status: UploadStatus,
    /// Whether the partition is known to be uploaded, or to have objects.
    uses_bucket: bool,
    /// A high watermark that the uploads have not reached, and the time at which it was seen.
    awaited: Option<(Offset, Monotonic)>,
    allowed_lag: Duration,
}

/// The outcome of one check of the partition.
enum Check {
    Changed,
    Waiting {
        high_watermark: Offset,
    },
    /// The partition is not uploaded and has no objects.
    Unused,
}

impl Uploader {
    pub(super) fn new(
        store: &Arc<Store>,
        leader: LeaderHandle,
        (cluster, folder): (ClusterId, Folder),
        topic: &str,
        settings: UploadSettings,
    ) -> Self {
        let status = UploadStatus {
            topic: topic.to_owned(),
            partition: folder.partition.0,
            group: leader.group.0,
            ..UploadStatus::default()
        };
        let clock = leader.clock;
        let log = BudgetedLog {
            leader,
            store: Arc::clone(store),
            batch_bytes_max: settings.batch_bytes_max,
        };
        let archiver = Archiver::new(
            log,
            Arc::clone(&store.bucket),
            cluster,
            folder,
            settings.policy,
            rand::random(),
        );

        Self {
            archiver: tokio::sync::Mutex::new(archiver),
            folder,
            replacement: Mutex::default(),
            store: Arc::clone(store),
            clock,
            cluster,
            progress: Mutex::new(Progress {
                status,
                ..Progress::default()
            }),
        }
    }

    /// Keeps the manifest current. Returns once the partition is not uploaded and has no objects.
    pub(super) async fn run(self: Arc<Self>, settings: UploadSettings) {
        let mut pause = Duration::ZERO;
        let mut known_end = None;

        loop {
            // The box keeps a sleeping task small.
            let outcome = Box::pin(self.check(settings)).await;
            self.note_error(outcome.as_ref().err());

            let uploaders = self.store.uploader_count.load(Ordering::Relaxed);
            let idle_interval = (IDLE_INTERVAL_PER_UPLOADER * uploaders).max(IDLE_INTERVAL_MIN);
            pause = match outcome {
                Ok(Check::Unused) => return,
                Ok(Check::Changed) => {
                    pause = Duration::ZERO;
                    continue;
                }
                Ok(Check::Waiting { high_watermark }) => {
                    let is_idle = known_end.replace(high_watermark) == Some(high_watermark);
                    if is_idle {
                        (pause * 2).min(idle_interval)
                    } else {
                        idle_interval / 8
                    }
                }
                Err(_) => (pause * 2).min(idle_interval.max(RETRY_PAUSE_MAX)),
            };
            pause = pause.max(CHECK_INTERVAL_MIN);

            // Partitions with the same pause wake together, so that an idle broker's threads wake rarely.
            let now = self.clock.monotonic().since(Monotonic::ZERO);
            let elapsed_ms = milliseconds(now) % milliseconds(pause.min(IDLE_INTERVAL_MIN));
            sleep(pause - Duration::from_millis(elapsed_ms)).await;
        }
    }

    pub(super) async fn store_cut(
        &self,
        cut: Range<Offset>,
        previous: Option<Chunk>,
    ) -> Result<(Option<Chunk>, Offset), UploadError> {
        let mut archiver = self.archiver.lock().await;

        // The task may have ended, and then nothing would drop new rows.
        if matches!(archiver.policy.mode, UploadMode::Off | UploadMode::Discard) {
            return Err(UploadError::Request(ProduceError::Busy));
        }
        archiver.store_cut(cut, previous).await
    }

    pub(super) async fn repair(&self, offset: Offset) -> Result<(), UploadError> {
        self.archiver.lock().await.repair(offset).await
    }

    /// Returns the status. Its lag also grows while an upload hangs.
    pub(super) fn status(&self) -> Option<UploadStatus> {
        let progress = self.progress.lock();
        let lag = progress.awaited.map_or(Duration::ZERO, |(_, since)| {
            self.clock.monotonic().since(since)
        });

        progress.uses_bucket.then(|| UploadStatus {
            lag_ms: milliseconds(lag),
            overdue_ms: milliseconds(lag.saturating_sub(progress.allowed_lag)),
            ..progress.status.clone()
        })
    }

    async fn check(&self, settings: UploadSettings) -> Result<Check, UploadError> {
        let mut archiver = self.archiver.lock().await;
        archiver.policy = settings.policy;
        archiver.log.batch_bytes_max = settings.batch_bytes_max;

        let slot = self.store.queries.acquire().await;
        let status = archiver.status().await?;
        drop(slot);

        self.publish(&status, settings.policy);
        if !self.progress.lock().uses_bucket {
            return Ok(Check::Unused);
        }

        Ok(match Box::pin(archiver.step(&status)).await? {
            Activity::Changed => Check::Changed,
            Activity::Idle => Check::Waiting {
                high_watermark: status.tiers.offsets.high_watermark,
            },
        })
    }

    fn publish(&self, current: &TierStatus, policy: UploadPolicy) {
        let tiers = &current.tiers;
        let start = tiers.offsets.start_offset;
        let end = tiers.offsets.high_watermark;
        let uploaded = next_offset(current);
        let is_uploading = policy.mode == UploadMode::On;

        let mut progress = self.progress.lock();
        let has_reached = uploaded >= progress.awaited.map_or(end, |(offset, _)| offset);
        if has_reached || !is_uploading {
            progress.awaited = None;
        }
        if is_uploading && uploaded < end {
            progress
                .awaited
                .get_or_insert((end, self.clock.monotonic()));
        }
        progress.allowed_lag = if policy.is_on_demand {
            Duration::MAX
        } else {
            policy.lag
        };
        progress.uses_bucket = is_uploading || !tiers.manifest.rows.is_empty();

        let inherited = tiers
            .manifest
            .rows
            .iter()
            .filter(|row| row.index.object.cluster != self.cluster);
        let status = &mut progress.status;
        status.is_uploading = is_uploading;
        status.start_offset = start.0;
        status.local_start = tiers.local_start.0;
        status.uploaded_up_to = uploaded.0;
        status.high_watermark = end.0;
        status.remote_bytes = tiers.manifest.bytes_within(&(start..end));
        status.remote_only_bytes = tiers.manifest.bytes_within(&(start..tiers.local_start));
        status.inherited_objects = inherited.count() as u64;
        status.has_far_future_time = tiers
            .manifest
            .rows
            .iter()
            .any(|row| row.up_to > start && is_far_future(row.max_timestamp, row.uploaded_at));
        status.has_caught_up = is_uploading && (status.has_caught_up || has_reached);
    }

    fn note_error(&self, error: Option<&UploadError>) {
        // Elections, retention and compaction cause these. If one persists, the lag shows it.
        if matches!(
            error,
            Some(UploadError::Request(_) | UploadError::Read(_) | UploadError::Compacting)
        ) {
            return;
        }

        let mut progress = self.progress.lock();
        progress.status.error = error.map(ToString::to_string);

        if let Some(error) = error
            && let Some(suppressed) = self.store.upload_log.admit(self.clock.monotonic())
        {
            let partition = format!("{}/{}", progress.status.topic, progress.status.partition);
            drop(progress);
            tracing::warn!(partition, %error, suppressed, "failed to upload to the bucket. The upload will be retried");
        }
    }
}

fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
