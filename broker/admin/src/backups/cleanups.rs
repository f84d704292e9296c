//! Schedules and runs the clean-ups of one term. Each first checks that the needed objects exist.

use super::Destination;
use super::controller::{Controller, time_left};
use super::host::Host;
use super::limits::{CLEANUP_GRACE_INTERVALS, CLEANUP_RETRY_PAUSE};
use super::survey::Agreement;
use crate::OperationError;
use raftline_proto::backup_api as api;
use raftline_services::inquiry::backups::{Purpose, Replacements};
use raftline_tiering::backup::catalog::Catalog;
use raftline_tiering::backup::cut::{BackupHost, Interruption};
use raftline_tiering::cleanup::{Cleanup, CleanupReport, Expiry};
use raftline_tiering::limits::STORE_WAIT;
use std::sync::Arc;

/// The outcome of a clean-up.
#[derive(Clone, Debug, Default)]
pub(super) struct CleanupOutcome {
    report: CleanupReport,
    replacements: Replacements,
    /// Whether nothing was deleted, because the brokers have not agreed on the bucket.
    is_withheld: bool,
}

impl Controller {
    pub async fn poll_cleanup(
        &self,
        ticket: &str,
    ) -> Result<api::CleanBucketResponse, OperationError> {
        let (ticket, finished) = self.cleanups.poll(ticket, Purpose::Request).await?;
        let done = finished.is_some();
        let CleanupOutcome {
            mut report,
            replacements,
            ..
        } = finished.unwrap_or_default();

        if !done && let Some(running) = self.running_cleanup.lock().as_ref() {
            report = running.report();
        }

        Ok(api::CleanBucketResponse {
            ticket,
            done,
            expired_backups: report.expired_backups,
            deleted_objects: report.deleted_objects,
            deleted_bytes: report.deleted_bytes,
            skipped_partitions: report.skipped_partitions,
            doubts: report.doubts,
            replaced_objects: replacements.objects,
            losses: replacements.losses,
        })
    }

    pub(super) async fn run_cleanups(&self, host: &Host<'_>) {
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
            let outcome = Box::pin(self.check_and_clean(host)).await;
            *self.running_cleanup.lock() = None;
            *host.service.tiering.cleanup_failure.lock() =
                outcome.as_ref().err().map(ToString::to_string);

            pause = if outcome.as_ref().is_ok_and(|outcome| !outcome.is_withheld) {
                interval
            } else {
                interval.min(CLEANUP_RETRY_PAUSE)
            };

            log_outcome(&outcome);
            self.cleanups.finish(outcome);
        }
    }

    async fn check_and_clean(&self, host: &Host<'_>) -> Result<CleanupOutcome, OperationError> {
        let service = host.service;
        let agreement = host.renew_survey().await;
        service.verify_bucket().await?;

        let image = host.confirmed_image().await.ok_or(Interruption::Deposed)?;
        let groups: Vec<_> = service.uploaded_partitions(&image).into_values().collect();

        if let Agreement::Pending(cause) = agreement {
            let report = CleanupReport {
                skipped_partitions: groups.len() as u64,
                doubts: vec![format!("nothing was deleted, because {cause}")],
                ..CleanupReport::default()
            };
            return Ok(CleanupOutcome {
                report,
                is_withheld: true,
                ..CleanupOutcome::default()
            });
        }

        // The inspection comes before the expiry, which keeps the last backup without damage.
        let replaced = host
            .replace_missing(groups, service.clock.after(STORE_WAIT))
            .await;
        let inspected = service.inspect_backups().await?;

        // A new backup has the replacements, and stores its manifests again.
        let is_damaged = inspected
            .last
            .is_some_and(|(_, findings, _)| findings.is_damaged());
        if is_damaged && service.tiering.backup_settings().period().is_some() {
            self.backups.request(Purpose::Routine);
        }

        let report = self.clean(host).await?;
        self.read_labels(service).await?;

        // The clean-up itself reports a partition without a leader.
        if let Some(error @ OperationError::External(_)) = replaced.failure {
            return Err(error);
        }

        Ok(CleanupOutcome {
            report,
            replacements: replaced.replacements,
            is_withheld: false,
        })
    }

    async fn clean(&self, host: &Host<'_>) -> Result<CleanupReport, OperationError> {
        let Destination {
            bucket, cluster, ..
        } = &self.destination;
        let mut last_id = host.last_id.write().await;
        let image = host.confirmed_image().await.ok_or(Interruption::Deposed)?;
        let catalog = Catalog::read(bucket, *cluster).await?;

        let id = host.next_id(&mut last_id, &catalog).await?;
        host.check_no_conflict().await?;

        let settings = host.service.tiering.backup_settings();
        let expiry = Expiry {
            now: host.now().wall,
            retention: settings.retention,
            grace: settings
                .retention
                .min(settings.interval * CLEANUP_GRACE_INTERVALS),
            is_clock_trusted: !host.service.view.is_clock_doubted(),
        };
        let cleanup = Arc::new(Cleanup::begin(host, bucket, catalog, id, &image, expiry).await?);
        *self.running_cleanup.lock() = Some(Arc::clone(&cleanup));
        drop(last_id);

        Ok(cleanup.run(host).await?)
    }
}

fn log_outcome(outcome: &Result<CleanupOutcome, OperationError>) {
    let CleanupOutcome {
        report,
        replacements,
        ..
    } = match outcome {
        Ok(outcome) => outcome,
        Err(error) => {
            tracing::warn!(%error, "the clean-up of the bucket failed, and will be retried");
            return;
        }
    };

    if replacements.objects > 0 || !replacements.losses.is_empty() {
        tracing::warn!(
            replaced = replacements.objects,
            lost = replacements.losses.first().map(String::as_str),
            "objects have vanished from the bucket. Check its lifecycle rules, and who may delete from it"
        );
    }
    if *report != CleanupReport::default() {
        tracing::info!(
            objects = report.deleted_objects,
            bytes = report.deleted_bytes,
            skipped_partitions = report.skipped_partitions,
            why = report.doubts.first().map(String::as_str),
            "deleted the unused objects in the bucket"
        );
    }
}
