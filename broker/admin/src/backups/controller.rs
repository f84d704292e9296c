//! Schedules and runs backups while this broker is the controller. The schedule continues from the times in the bucket,
//! so a change of the controller postpones nothing.

use super::cleanups::CleanupOutcome;
use super::descriptions::description_of;
use super::host::Host;
use super::jobs::Jobs;
use super::limits::{BACKUP_RETRY_PAUSE, JOIN_WAIT, LISTING_RETRY_PAUSE, SCHEDULE_CHECK_INTERVAL};
use super::survey::{Agreement, Survey};
use super::{Backups, Destination};
use crate::OperationError;
use futures_util::future::join;
use parking_lot::Mutex;
use raftline_proto::backup_api as api;
use raftline_proto::time::{Monotonic, Timestamp};
use raftline_services::inquiry::backups::Purpose;
use raftline_services::tiering::status::BackupSummary;
use raftline_shard::image::MetadataImage;
use raftline_tiering::backup::Backup;
use raftline_tiering::backup::catalog::{self, Catalog};
use raftline_tiering::backup::cut::{self, BackupHost, BackupOrder, Interruption};
use raftline_tiering::backup::inspection::{Findings, Inspection};
use raftline_tiering::bucket::BucketError;
use raftline_tiering::cleanup::Cleanup;
use raftline_tiering::limits::STORE_WAIT;
use std::sync::Arc;
use std::time::Duration;

/// The backups, clean-ups and adoptions of one term.
pub(super) struct Controller {
    pub destination: Destination,
    pub survey: Arc<Survey>,
    pub backups: Jobs<api::BackupDescription>,
    pub cleanups: Jobs<CleanupOutcome>,
    /// Each request says whether it accepts a loss.
    adoptions: Jobs<api::AdoptBucketResponse, bool>,
    pub running_cleanup: Mutex<Option<Arc<Cleanup>>>,
    summary: Mutex<BackupSummary>,
    /// Keeps an older listing from overwriting the labels of a newer one.
    labelling: tokio::sync::Mutex<()>,
}

impl Backups {
    /// Runs until the broker stops.
    pub(crate) async fn run(self: Arc<Self>) {
        let work = join(self.follow_terms(), self.run_inspections());
        self.stop.run_until_cancelled(Box::pin(work)).await;
    }

    async fn follow_terms(&self) {
        let mut changes = self.view.changes();
        changes.mark_changed();

        while changes.changed().await.is_ok() {
            let Some(term) = self.forwarder.controller_term() else {
                continue;
            };

            let host = Host::new(self, term);
            let deposed = async {
                while self.forwarder.controller_term() == Some(term)
                    && changes.changed().await.is_ok()
                {}
            };
            tokio::select! {
                () = deposed => {}
                () = Box::pin(host.run_surveys()) => {}
                () = Box::pin(self.run_jobs(&host)) => {}
            }

            *self.controller.lock() = None;
            self.tiering.report_backups(None);
            *self.tiering.cleanup_failure.lock() = None;
            *self.tiering.survey_warnings.lock() = <_>::default();
            changes.mark_changed();
        }
    }

    /// Runs the jobs that need a bucket, from the moment at which this broker can use one.
    async fn run_jobs(&self, host: &Host<'_>) {
        let mut changes = self.view.changes();
        let destination = loop {
            if let Ok(destination) = self.destination() {
                break destination;
            }
            if self.tiering.bucket().is_none() || changes.changed().await.is_err() {
                return std::future::pending().await;
            }
        };

        let controller = Arc::new(Controller {
            destination,
            survey: Arc::clone(&host.survey),
            backups: Jobs::new(),
            cleanups: Jobs::new(),
            adoptions: Jobs::new(),
            running_cleanup: Mutex::default(),
            summary: Mutex::new(BackupSummary {
                since_ms: host.now().wall.0,
                ..BackupSummary::default()
            }),
            labelling: <_>::default(),
        });
        *self.controller.lock() = Some(Arc::clone(&controller));

        tokio::select! {
            () = controller.run_backups(host) => {}
            () = controller.run_cleanups(host) => {}
            () = controller.run_adoptions(host) => {}
        }
    }
}

impl Controller {
    pub async fn poll_backup(
        &self,
        ticket: &str,
        purpose: Purpose,
    ) -> Result<api::CreateBackupResponse, OperationError> {
        let (ticket, backup) = self.backups.poll(ticket, purpose).await?;
        Ok(api::CreateBackupResponse { ticket, backup })
    }

    pub async fn poll_adoption(
        &self,
        ticket: &str,
        accept_loss: bool,
    ) -> Result<api::AdoptBucketResponse, OperationError> {
        let (ticket, finished) = self.adoptions.poll(ticket, accept_loss).await?;
        Ok(api::AdoptBucketResponse {
            ticket,
            done: finished.is_some(),
            ..finished.unwrap_or_default()
        })
    }

    /// Updates the summary from the marks of the backups.
    pub async fn read_labels(&self, service: &Backups) -> Result<(), BucketError> {
        let Destination {
            bucket, cluster, ..
        } = &self.destination;
        let _turn = self.labelling.lock().await;
        let catalog = Catalog::read(bucket, *cluster).await?;

        let mut damage = None;
        if let Some(last) = catalog.backups().pop() {
            let findings = catalog.findings(bucket, last.id).await?;
            let image = service.view.image();
            let lines = findings.describe(|id| Some(image.topics.get(id)?.name.clone()));
            damage = lines
                .into_iter()
                .next()
                .map(|line| (last.id.to_string(), line));
        }

        self.change_summary(service, |summary| {
            summary.consistent_at_ms = catalog.last_complete().map(|backup| backup.time.0);
            summary.inheriting = catalog
                .last_inheriting()
                .map(|backup| backup.id.to_string());
            summary.damage = damage;
        });
        Ok(())
    }

    /// Lists the bucket until that succeeds, or until a run is requested.
    pub async fn first_catalog<T: Clone>(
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

    async fn run_adoptions(&self, host: &Host<'_>) {
        loop {
            if self.adoptions.requested_within(Duration::MAX).await {
                let accept_loss = self.adoptions.start();
                let outcome = Box::pin(host.adopt_bucket(accept_loss)).await;

                if outcome.is_ok() {
                    *host.service.tiering.cleanup_failure.lock() = None;
                }
                self.adoptions.finish(outcome);
            }
        }
    }

    async fn run_backups(&self, host: &Host<'_>) {
        let service = host.service;
        self.change_summary(service, |_| {});

        let report_error = |error: BucketError| {
            self.change_summary(service, |summary| summary.problem = Some(error.to_string()));
        };
        let catalog = self.first_catalog(&self.backups, report_error).await;
        let last = catalog.and_then(|catalog| catalog.backups().pop());

        if self.read_labels(service).await.is_ok() {
            self.change_summary(service, |summary| summary.problem = None);
        }

        // The time of the last attempt, and the part of the interval that had passed by then.
        let age = match last {
            // Most development brokers end before they need a backup.
            None if self.destination.options.uploads_on_demand => Duration::ZERO,
            last => age_of(last.map(|backup| backup.time), host.now().wall),
        };
        let mut last_attempt = (host.now().monotonic, age);
        let mut failure = None;

        loop {
            self.wait_until_due(host, last_attempt, failure.as_ref())
                .await;

            let outcome =
                Box::pin(self.take_backup(host, self.backups.start(), failure.as_ref())).await;
            failure = outcome.as_ref().err().cloned();
            last_attempt = (host.now().monotonic, Duration::ZERO);

            self.change_summary(service, |summary| {
                summarise(&outcome, summary);
                if let Some(error) = &failure {
                    summary.failure = Some((host.now().wall.0, error.to_string()));
                }
            });
            self.backups
                .finish(outcome.map(|(backup, findings)| description_of(&backup, &findings)));
        }
    }

    /// Waits for a request, or for the interval, which may change meanwhile.
    async fn wait_until_due(
        &self,
        host: &Host<'_>,
        (at, age): (Monotonic, Duration),
        failure: Option<&OperationError>,
    ) {
        loop {
            let mut pause = SCHEDULE_CHECK_INTERVAL;

            if let Some(mut interval) = host.service.tiering.backup_settings().period() {
                if failure.is_some() {
                    interval = interval.min(BACKUP_RETRY_PAUSE);
                }

                let passed = age.saturating_add(host.now().monotonic.since(at));
                pause = pause.min(interval.saturating_sub(passed));
            }

            if pause.is_zero() || self.backups.requested_within(pause).await {
                return;
            }
        }
    }

    async fn take_backup(
        &self,
        host: &Host<'_>,
        purpose: Purpose,
        last_failure: Option<&OperationError>,
    ) -> Result<(Backup, Findings), OperationError> {
        let Destination {
            bucket, cluster, ..
        } = &self.destination;
        let service = host.service;
        let agreement = host.renew_survey().await;
        let is_agreed = agreement == Agreement::Reached;
        service.verify_bucket().await?;

        let mut last_id = host.last_id.write().await;
        let image = host.confirmed_image().await.ok_or(Interruption::Deposed)?;
        let catalog = Catalog::read(bucket, *cluster).await?;

        // A bucket that lists objects may still reject uploads. Find that out before any commit is delayed again.
        if matches!(last_failure, Some(OperationError::External(_))) {
            let id = host.next_id(&mut last_id, &catalog).await?;
            catalog::store_metadata(bucket, *cluster, id, &image, None).await?;
        }

        let (previous, suspects) = self.last_backup(&catalog).await?;
        let wait = if matches!(purpose, Purpose::Routine | Purpose::Deletion) {
            JOIN_WAIT
        } else {
            STORE_WAIT
        };
        let id = host.next_id(&mut last_id, &catalog).await?;
        let mut order = BackupOrder {
            bucket,
            cluster: *cluster,
            id,
            previous: previous.as_ref(),
            reuses_objects: purpose != Purpose::Repair,
            backup_all_topics: service.tiering.backup_settings().all_topics,
            join_wait: wait,
        };

        // A routine backup looks up only its new objects. The daily clean-up looks up the others.
        let trusted = if purpose == Purpose::Routine && is_agreed {
            previous.as_ref()
        } else {
            None
        };
        let (mut backup, mut findings) = take_inspected(host, &order, trusted, &suspects).await?;

        let mut can_improve = findings.lacks_catalog_objects() && order.reuses_objects;
        if is_agreed && !findings.losses.is_empty() {
            can_improve |= replace_lost(host, &image, &findings, wait).await > 0;
        }
        if can_improve {
            order.id = host.next_id(&mut last_id, &catalog).await?;
            order.reuses_objects = false;
            (backup, findings) = take_inspected(host, &order, trusted, &findings).await?;
        }

        // During a move to another bucket, the missing objects may be in that of another broker.
        if let Agreement::Pending(cause) = agreement
            && findings.is_damaged()
        {
            let doubt = format!("objects may be in another broker's bucket, because {cause}");
            backup.inconsistencies.insert(0, doubt);
        }

        if let Some(cleanup) = self.running_cleanup.lock().as_ref() {
            cleanup.protect(&backup);
        }
        catalog::store_marks(bucket, *cluster, (backup.id, backup.time), &findings).await?;
        catalog::store(bucket, &backup).await?;

        host.confirmed_image().await.ok_or(Interruption::Deposed)?;
        Ok((backup, findings))
    }

    /// Returns the last backup, if it is readable, and the findings about it.
    async fn last_backup(
        &self,
        catalog: &Catalog,
    ) -> Result<(Option<Backup>, Findings), BucketError> {
        let bucket = &self.destination.bucket;
        let Some(listed) = catalog.backups().pop() else {
            return Ok((None, Findings::default()));
        };

        let backup = match catalog::load(bucket, &listed).await {
            Ok(backup) => Some(backup),
            Err(BucketError::Missing { .. } | BucketError::Corrupt { .. }) => None,
            Err(error) => return Err(error),
        };
        Ok((backup, catalog.findings(bucket, listed.id).await?))
    }

    fn change_summary(&self, service: &Backups, change: impl FnOnce(&mut BackupSummary)) {
        let mut summary = self.summary.lock();
        change(&mut summary);
        service.tiering.report_backups(Some(summary.clone()));
    }
}

/// Takes a backup, and looks up its objects in the bucket that gets its description.
async fn take_inspected(
    host: &Host<'_>,
    order: &BackupOrder<'_>,
    previous: Option<&Backup>,
    suspects: &Findings,
) -> Result<(Backup, Findings), OperationError> {
    let backup = Box::pin(cut::take(host, order)).await?;
    let inspection = Inspection {
        bucket: order.bucket,
        backup: &backup,
        previous,
        suspects,
    };

    let (findings, _) = Box::pin(inspection.run()).await?;
    Ok((backup, findings))
}

/// Has the leaders of the damaged partitions upload their missing objects again. Returns the number of those objects.
async fn replace_lost(
    host: &Host<'_>,
    image: &MetadataImage,
    findings: &Findings,
    wait: Duration,
) -> u64 {
    let mut partitions = host.service.uploaded_partitions(image);
    partitions.retain(|folder, _| findings.losses.contains_key(folder));

    let groups = partitions.into_values().collect();
    let report = host
        .replace_missing(groups, host.service.clock.after(wait))
        .await;
    report.replacements.objects
}

/// Returns the rest of an interval. A start far in the future comes from a wrong clock, and postpones nothing.
pub(super) fn time_left(interval: Duration, start: Option<Timestamp>, now: Timestamp) -> Duration {
    interval.saturating_sub(age_of(start, now))
}

fn age_of(start: Option<Timestamp>, now: Timestamp) -> Duration {
    start.map_or(Duration::MAX, |start| {
        Duration::from_millis(now.0.abs_diff(start.0))
    })
}

/// Updates the summary, and logs when a problem begins or ends.
fn summarise(outcome: &Result<(Backup, Findings), OperationError>, summary: &mut BackupSummary) {
    let problem = match outcome {
        Ok((backup, findings)) => {
            let damage = findings
                .describe(|id| backup.name_of(id))
                .into_iter()
                .next();
            summary.damage = damage.clone().map(|line| (backup.id.to_string(), line));
            if !findings.inheriting.is_empty() {
                summary.inheriting = Some(backup.id.to_string());
            }

            let problem = backup.inconsistencies.first().cloned().or(damage);
            if problem.is_none() {
                summary.consistent_at_ms = Some(backup.time.0);
            }
            problem
        }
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
