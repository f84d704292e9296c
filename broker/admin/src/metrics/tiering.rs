//! Reads the state of uploads, downloads and backups. A broker without a bucket has none of these series, except
//! those of backups while it is the controller of a cluster that needs them.

use super::Metrics;
use super::collector::SampleSet;
use raftline_services::tiering::status::UploadStatus;

impl Metrics {
    pub(super) fn gather_tiering(&self, found: &mut SampleSet) {
        self.gather_backups(found);

        let tiering = &self.broker.tiering;
        let Some(store) = &tiering.store else { return };

        for (operation, meter) in store.meters.by_operation() {
            found.by("raftline_bucket_requests", operation, meter.requests.get());
            found.by("raftline_bucket_errors", operation, meter.errors.get());
        }
        found.set(
            "raftline_bucket_uploaded_bytes",
            store.meters.uploaded_bytes.get(),
        );
        found.set(
            "raftline_bucket_downloaded_bytes",
            store.meters.downloaded_bytes.get(),
        );

        for (result, count) in store.cache_lookups() {
            found.by("raftline_bucket_cache_lookups", result, count);
        }
        for (budget, used, max) in store.memory() {
            found.by("raftline_bucket_memory_used_bytes", budget, used);
            found.by("raftline_bucket_memory_max_bytes", budget, max);
        }

        let statuses = tiering.statuses();
        let sum = |value: fn(&UploadStatus) -> u64| statuses.iter().map(value).sum::<u64>();
        let max = |value: fn(&UploadStatus) -> u64| statuses.iter().map(value).max().unwrap_or(0);
        found.set("raftline_remote_bytes", sum(|status| status.remote_bytes));
        found.set(
            "raftline_remote_only_bytes",
            sum(|status| status.remote_only_bytes),
        );
        found.set(
            "raftline_inherited_objects",
            sum(|status| status.inherited_objects),
        );
        found.set(
            "raftline_upload_failing_partitions",
            sum(|status| u64::from(status.error.is_some())),
        );
        found.set(
            "raftline_upload_lag_seconds",
            max(|status| status.lag_ms) / 1000,
        );
        found.set(
            "raftline_upload_overdue_seconds",
            max(|status| status.overdue_ms) / 1000,
        );
    }

    fn gather_backups(&self, found: &mut SampleSet) {
        let tiering = &self.broker.tiering;
        let summary = tiering.backup_summary();

        if let Some(summary) = &summary {
            found.set(
                "raftline_backup_age_seconds",
                summary.age_ms(self.broker.clock.now().wall.0) / 1000,
            );
        }
        if (summary.is_some() || tiering.store.is_some())
            && let Some(interval) = tiering.backup_settings().period()
        {
            found.set(
                "raftline_backup_interval_seconds",
                interval.as_secs().max(1),
            );
        }
    }
}
