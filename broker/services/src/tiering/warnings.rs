//! Derives health warnings about the bucket. Their texts omit growing times, because `cluster health --watch` prints
//! every change.

use super::Tiering;
use super::limits::{BACKUP_AGE_TOLERATED, BACKUP_INTERVALS_MAX, OVERDUE_MAX};
use super::status::{BackupSummary, UploadStatus};
use super::store::Store;
use raftline_proto::ids::GroupId;
use raftline_shard::topic_configs::tiers::is_tiered;
use std::time::Duration;

/// A warning about one broker's use of the bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketWarning {
    /// `failing`, `lagging`, `backup_old`, `inherited` or `missing`.
    pub kind: &'static str,
    /// The cause and the next step.
    pub message: String,
    /// The number of affected partitions, or 0 if the warning is not about particular ones.
    pub partitions: u64,
}

impl Tiering {
    /// Returns at most one warning of each kind, without any I/O.
    pub fn warnings(&self) -> Vec<BucketWarning> {
        let Some(store) = &self.store else {
            return self.missing_bucket().into_iter().collect();
        };

        let statuses = self.statuses();
        let backups = self.backup_summary().zip(store.options.backup_interval);
        let failure = failing_uploads(&statuses)
            .or_else(|| self.failing_restore())
            .or_else(|| failing_requests(store))
            .or_else(|| self.failing_cleanup());

        // Damage can last for days, so it must not hide a current failure.
        let failures = failure.into_iter().chain(self.damaged_objects(&statuses));

        let warnings = [
            failures.reduce(|first, second| BucketWarning {
                message: format!("{}. Also, {}", first.message, second.message),
                ..first
            }),
            lagging_uploads(&statuses),
            inherited_objects(&statuses),
            backups.and_then(|(summary, interval)| {
                old_backup(&summary, interval, self.clock.now().wall.0)
            }),
        ];
        warnings.into_iter().flatten().collect()
    }

    /// Remembers the key of a partition's unrepaired object, or forgets it when a new verification begins.
    pub(crate) fn report_damage(&self, group: GroupId, key: Option<String>) {
        let mut damaged = self.damaged.lock();
        damaged.remove(&group);
        damaged.extend(key.map(|key| (group, key)));
    }

    fn damaged_objects(&self, statuses: &[UploadStatus]) -> Option<BucketWarning> {
        let mut damaged = self.damaged.lock();
        damaged.retain(|group, _| statuses.iter().any(|status| status.group == group.0));

        let key = damaged.values().next()?;
        let message = format!(
            "the object {key} is damaged, and backups refer to it. Run `raftline bucket verify --repair`, or put \
             the object back and verify again"
        );
        Some(BucketWarning {
            kind: "failing",
            message,
            partitions: damaged.len() as u64,
        })
    }

    fn failing_restore(&self) -> Option<BucketWarning> {
        let cause = self.restores.first_error()?;
        let message = format!("{cause}. The restore is retried; delete the topic to cancel it");
        Some(BucketWarning {
            kind: "failing",
            message,
            partitions: 0,
        })
    }

    fn failing_cleanup(&self) -> Option<BucketWarning> {
        let cause = self.cleanup_failure.lock().clone()?;
        let message = format!(
            "the last clean-up failed, so deleted records stay in the bucket: {cause}. Fix the cause, and run \
             `raftline bucket clean`"
        );
        Some(BucketWarning {
            kind: "failing",
            message,
            partitions: 0,
        })
    }

    fn missing_bucket(&self) -> Option<BucketWarning> {
        let image = self.view.image();
        let topic = image
            .topics
            .iter()
            .find(|topic| is_tiered(&topic.configs))?;
        let message = format!(
            "topic {} is tiered, but this broker has no bucket, so it can neither upload records nor read uploaded \
             ones. Restart it with --bucket",
            topic.name
        );
        Some(BucketWarning {
            kind: "missing",
            message,
            partitions: 0,
        })
    }
}

fn failing_uploads(statuses: &[UploadStatus]) -> Option<BucketWarning> {
    let cause = statuses.iter().find_map(|status| status.error.as_ref())?;
    let (names, partitions) = affected(statuses, |status| status.error.is_some())?;
    let message = format!(
        "uploads of {names} fail: {cause}. They are retried; watch the free disk space until the cause is fixed"
    );
    Some(BucketWarning {
        kind: "failing",
        message,
        partitions,
    })
}

fn failing_requests(store: &Store) -> Option<BucketWarning> {
    let meters = store.meters.by_operation();
    let cause = meters
        .iter()
        .find_map(|(_, meter)| meter.failure.get())
        .or_else(|| store.read_failure.get())?;
    let message = format!(
        "a request to the bucket failed in the last minute: {cause}. If this persists, check the bucket {}",
        store.options.location
    );
    Some(BucketWarning {
        kind: "failing",
        message,
        partitions: 0,
    })
}

fn lagging_uploads(statuses: &[UploadStatus]) -> Option<BucketWarning> {
    let (names, partitions) = affected(statuses, |status| {
        Duration::from_millis(status.overdue_ms) > OVERDUE_MAX
    })?;
    let message = format!(
        "uploads of {names} are over {} s late, which delays local retention and backups. Unless this is the \
         first upload, check the bucket and the network, or raise --bucket-memory-bytes",
        OVERDUE_MAX.as_secs()
    );
    Some(BucketWarning {
        kind: "lagging",
        message,
        partitions,
    })
}

fn inherited_objects(statuses: &[UploadStatus]) -> Option<BucketWarning> {
    let (names, partitions) = affected(statuses, |status| status.inherited_objects > 0)?;
    let message = format!(
        "objects of {names} are still being copied from the cluster from which this one was restored. Keep that \
         cluster's folder in the bucket until this warning ends"
    );
    Some(BucketWarning {
        kind: "inherited",
        message,
        partitions,
    })
}

fn old_backup(summary: &BackupSummary, interval: Duration, now_ms: i64) -> Option<BucketWarning> {
    let age_max = interval
        .saturating_mul(BACKUP_INTERVALS_MAX)
        .max(BACKUP_AGE_TOLERATED);
    if Duration::from_millis(summary.age_ms(now_ms)) <= age_max {
        return None;
    }

    let message = format!(
        "no consistent backup was taken in the last {} s: {}. Fix the cause, and run `raftline backup create`",
        age_max.as_secs(),
        summary
            .problem
            .as_deref()
            .unwrap_or("no attempt has finished")
    );
    Some(BucketWarning {
        kind: "backup_old",
        message,
        partitions: 0,
    })
}

/// Names and counts the matching partitions, if there are any.
fn affected(
    statuses: &[UploadStatus],
    matches: impl Fn(&UploadStatus) -> bool,
) -> Option<(String, u64)> {
    let mut matching = statuses.iter().filter(|status| matches(status));
    let UploadStatus {
        topic, partition, ..
    } = matching.next()?;

    Some(match matching.count() as u64 {
        0 => (format!("{topic}/{partition}"), 1),
        more => (format!("{topic}/{partition} and {more} more"), more + 1),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lag_beyond_the_topics_copy_lag_causes_a_warning() {
        let status = |partition, overdue_ms| UploadStatus {
            topic: "orders".to_owned(),
            partition,
            lag_ms: 9_000_000,
            overdue_ms,
            ..UploadStatus::default()
        };
        assert_eq!(lagging_uploads(&[status(0, 0)]), None);

        let warning =
            lagging_uploads(&[status(0, 0), status(1, 700_000), status(2, 700_000)]).unwrap();
        assert_eq!(warning.partitions, 2);
        assert!(warning.message.contains("orders/1 and 1 more"));
    }

    #[test]
    fn a_backup_is_old_after_three_intervals_even_if_there_never_was_one() {
        let interval = Duration::from_secs(300);
        let mut summary = BackupSummary::default();
        assert!(old_backup(&summary, interval, 900_000).is_none());
        assert!(old_backup(&summary, interval, 900_001).is_some());

        summary.consistent_at_ms = Some(1);
        assert!(old_backup(&summary, interval, 900_001).is_none());
    }
}
