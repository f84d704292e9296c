//! Schedules and runs backups and clean-ups while this broker is the controller. The schedule continues from the times
//! in the bucket, so a change of the controller postpones nothing.

use super::descriptions::description_of;
use super::host::Host;
use super::jobs::Jobs;
use super::limits::{BACKUP_RETRY_PAUSE, CLEANUP_RETRY_PAUSE, JOIN_WAIT, LISTING_RETRY_PAUSE};
use super::{BackupError, Backups, Destination};
use crate::inquiry::backups::Purpose;
use crate::tiering::status::BackupSummary;
use parking_lot::Mutex;
use raftline_proto::backup_api as api;
use raftline_proto::time::Timestamp;
use raftline_tiering::backup::catalog::{self, Catalog};
use raftline_tiering::backup::cut::{self, BackupHost, BackupOrder, Interruption};
use raftline_tiering::backup::{Backup, BackupId};
use raftline_tiering::bucket::BucketError;
use raftline_tiering::cleanup::{Cleanup, CleanupReport, Expiry};
use raftline_tiering::limits::STORE_WAIT;
use std::sync::Arc;
use std::time::Duration;

/// The backups and clean-ups of one term.
pub(super) struct Controller {
    destination: Destination,
    backups: Jobs<api::BackupDescription>,
    cleanups: Jobs<CleanupReport>,
    running_cleanup: Mutex<Option<Arc<Cleanup>>>,
}

impl Backups {
    /// Runs until the broker stops.
    pub(crate) async fn run(self: Arc<Self>) {
        if self.tiering.bucket().is_some() {
            self.stop
                .run_until_cancelled(Box::pin(self.follow_terms()))
                .await;
        }
    }

    async fn follow_terms(&self) {
        let mut changes = self.view.changes();
        changes.mark_changed();

        while changes.changed().await.is_ok() {
            let Some(term) = self.forwarder.controller_term() else {
                continue;
            };
            let Ok(destination) = self.destination() else {
                continue;
            };

            let host = Host::new(self, term);
            let controller = Arc::new(Controller {
                destination,
                backups: Jobs::new(),
                cleanups: Jobs::new(),
                running_cleanup: Mutex::default(),
            });
            *self.controller.lock() = Some(Arc::clone(&controller));

            let deposed = async {
                while self.forwarder.controller_term() == Some(term)
                    && changes.changed().await.is_ok()
                {}
            };
            tokio::select! {
                () = deposed => {}
                () = controller.run_backups(&host) => {}
                () = controller.run_cleanups(&host) => {}
            }

            *self.controller.lock() = None;
            self.tiering.report_backups(None);
            *self.tiering.cleanup_failure.lock() = None;
            changes.mark_changed();
        }
    }
}

impl Controller {
    pub async fn poll_backup(
        &self,
        ticket: &str,
        purpose: Purpose,
    ) -> Result<api::CreateBackupResponse, BackupError> {
        let (ticket, backup) = self.backups.poll(ticket, purpose).await?;
        Ok(api::CreateBackupResponse { ticket, backup })
    }

    pub async fn poll_cleanup(
        &self,
        ticket: &str,
    ) -> Result<api::CleanBucketResponse, BackupError> {
        let (ticket, finished) = self.cleanups.poll(ticket, Purpose::Request).await?;
        let done = finished.is_some();
        let running = self
            .running_cleanup
            .lock()
            .as_ref()
            .map(|cleanup| cleanup.report());
        let report = finished.or(running).unwrap_or_default();

        Ok(api::CleanBucketResponse {
            ticket,
            done,
            expired_backups: report.expired_backups,
            deleted_objects: report.deleted_objects,
            deleted_bytes: report.deleted_bytes,
            skipped_partitions: report.skipped_partitions,
            doubts: report.doubts,
        })
    }

    async fn run_backups(&self, host: &Host<'_>) {
        let interval = self
            .destination
            .options
            .backup_interval
            .unwrap_or(Duration::MAX);
        let tiering = &host.service.tiering;
        let mut summary = BackupSummary {
            since_ms: host.now().wall.0,
            ..BackupSummary::default()
        };
        tiering.report_backups(Some(summary.clone()));

        let report_error = |error: BucketError| {
            tiering.report_backups(Some(BackupSummary {
                problem: Some(error.to_string()),
                ..summary.clone()
            }));
        };
        let catalog = self.first_catalog(&self.backups, report_error).await;
        let listed = catalog.map(|catalog| catalog.backups()).unwrap_or_default();
        summary.consistent_at_ms = catalog::choose(&listed, None).map(|backup| backup.time.0);

        let mut pause = time_left(
            interval,
            listed.last().map(|backup| backup.time),
            host.now().wall,
        );
        let mut failure = None;

        tiering.report_backups(Some(summary.clone()));

        loop {
            let is_requested = self.backups.requested_within(pause).await;
            pause = interval;
            if !is_requested && self.destination.options.backup_interval.is_none() {
                continue;
            }

            let outcome =
                Box::pin(self.take_backup(host, self.backups.start(), failure.as_ref())).await;
            failure = outcome.as_ref().err().cloned();
            if failure.is_some() {
                pause = interval.min(BACKUP_RETRY_PAUSE);
            }

            summarise(&outcome, &mut summary);
            tiering.report_backups(Some(summary.clone()));
            self.backups
                .finish(outcome.map(|backup| description_of(&backup)));
        }
    }

    async fn take_backup(
        &self,
        host: &Host<'_>,
        purpose: Purpose,
        last_failure: Option<&BackupError>,
    ) -> Result<Backup, BackupError> {
        let Destination {
            bucket,
            cluster,
            options,
        } = &self.destination;
        let mut last_id = host.last_id.write().await;
        let image = host.confirmed_image().await.ok_or(Interruption::Deposed)?;
        let catalog = Catalog::read(bucket, *cluster).await?;

        // A bucket that lists objects may still reject uploads. Find that out before any commit is delayed again.
        if matches!(last_failure, Some(BackupError::Bucket(_))) {
            catalog::store_metadata(
                bucket,
                *cluster,
                next_id(&mut last_id, &catalog)?,
                &image,
                None,
            )
            .await?;
        }

        let mut previous = None;
        if let Some(listed) = catalog.backups().pop() {
            match catalog::load(bucket, &listed).await {
                Ok(backup) => previous = Some(backup),
                Err(BucketError::Missing { .. } | BucketError::Corrupt { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }

        let order = BackupOrder {
            bucket,
            cluster: *cluster,
            id: next_id(&mut last_id, &catalog)?,
            previous: previous.as_ref(),
            reuses_objects: purpose != Purpose::Repair,
            backup_all_topics: options.backup_all_topics,
            join_wait: if purpose == Purpose::Routine {
                JOIN_WAIT
            } else {
                STORE_WAIT
            },
        };
        let backup = Box::pin(cut::take(host, &order)).await?;

        if let Some(cleanup) = self.running_cleanup.lock().as_ref() {
            cleanup.protect(&backup);
        }
        catalog::store(bucket, &backup).await?;

        host.confirmed_image().await.ok_or(Interruption::Deposed)?;
        Ok(backup)
    }

    async fn run_cleanups(&self, host: &Host<'_>) {
        let interval = self.destination.options.cleanup_interval;
        let catalog = self.first_catalog(&self.cleanups, drop).await;
        let mut pause = time_left(
            interval,
            catalog.and_then(|catalog| catalog.cleaned_at()),
            host.now().wall,
        );

        loop {
            self.cleanups.requested_within(pause).await;
            self.cleanups.start();
            let outcome = Box::pin(self.clean(host)).await;
            *self.running_cleanup.lock() = None;
            *host.service.tiering.cleanup_failure.lock() =
                outcome.as_ref().err().map(ToString::to_string);

            pause = if outcome.is_ok() {
                interval
            } else {
                interval.min(CLEANUP_RETRY_PAUSE)
            };
            match &outcome {
                Ok(report) if *report == CleanupReport::default() => {}
                Ok(report) => tracing::info!(
                    objects = report.deleted_objects,
                    bytes = report.deleted_bytes,
                    skipped_partitions = report.skipped_partitions,
                    why = report.doubts.first().map(String::as_str),
                    "deleted the unused objects in the bucket"
                ),
                Err(error) => {
                    tracing::warn!(%error, "the clean-up of the bucket failed, and will be retried")
                }
            }

            self.cleanups.finish(outcome);
        }
    }

    async fn clean(&self, host: &Host<'_>) -> Result<CleanupReport, BackupError> {
        let Destination {
            bucket,
            cluster,
            options,
        } = &self.destination;
        let mut last_id = host.last_id.write().await;
        let image = host.confirmed_image().await.ok_or(Interruption::Deposed)?;
        let catalog = Catalog::read(bucket, *cluster).await?;

        let id = next_id(&mut last_id, &catalog)?;
        let expiry = Expiry {
            now: host.now().wall,
            retention: options.backup_retention,
            is_clock_trusted: !host.service.view.is_clock_doubted(),
        };
        let cleanup = Arc::new(Cleanup::begin(host, bucket, catalog, id, &image, expiry).await?);
        *self.running_cleanup.lock() = Some(Arc::clone(&cleanup));
        drop(last_id);

        Ok(cleanup.run(host).await?)
    }

    /// Lists the bucket until that succeeds, or until a run is requested.
    async fn first_catalog<T: Clone>(
        &self,
        jobs: &Jobs<T>,
        report_error: impl Fn(BucketError),
    ) -> Option<Catalog> {
        loop {
            match Catalog::read(&self.destination.bucket, self.destination.cluster).await {
                Ok(catalog) => return Some(catalog),
                Err(error) => report_error(error),
            }

            if jobs.requested_within(LISTING_RETRY_PAUSE).await {
                return None;
            }
        }
    }
}

/// Allocates an id above all that this controller has used, including those of uploads that may still arrive.
fn next_id(last: &mut BackupId, catalog: &Catalog) -> Result<BackupId, BackupError> {
    let listed = catalog.last_id();
    if listed.term > last.term {
        return Err(BackupError::Bucket(format!(
            "the bucket has objects from a newer controller of this cluster (term {}). If this cluster runs on a \
             copy of its data directories, create it with `raftline cluster restore` instead",
            listed.term
        )));
    }

    last.number = last.number.max(listed.number).saturating_add(1);
    Ok(*last)
}

/// Returns the rest of an interval. A start far in the future comes from a wrong clock, and postpones nothing.
fn time_left(interval: Duration, start: Option<Timestamp>, now: Timestamp) -> Duration {
    start.map_or(Duration::ZERO, |start| {
        interval.saturating_sub(Duration::from_millis(now.0.abs_diff(start.0)))
    })
}

/// Updates the summary, and logs when a problem begins or ends.
fn summarise(outcome: &Result<Backup, BackupError>, summary: &mut BackupSummary) {
    let problem = match outcome {
        Ok(backup) if backup.is_consistent() => {
            summary.consistent_at_ms = Some(backup.time.0);
            None
        }
        Ok(backup) => backup.inconsistencies.first().cloned(),
        Err(error) => Some(error.to_string()),
    };

    match (&summary.problem, &problem) {
        (None, Some(why)) => {
            tracing::warn!(%why, "failed to take a consistent backup. The last one is kept")
        }
        (Some(_), None) => tracing::info!("took a consistent backup again"),
        (None, None) | (Some(_), Some(_)) => {}
    }

    summary.problem = problem;
}
