//! Derives health warnings about the bucket. Their texts omit growing times, because `cluster health --watch` prints
//! every change.

use super::Tiering;
use super::limits::{BACKUP_AGE_TOLERATED, BACKUP_INTERVALS_MAX, OVERDUE_MAX};
use super::status::{BackupSummary, UploadStatus};
use super::store::Store;
use raftline_proto::ids::{GroupId, Offset};
use raftline_shard::topic_configs::tiers::is_tiered;
use raftline_tiering::folder::Folder;
use raftline_tiering::inventory::Loss;
use std::ops::Range;
use std::time::Duration;

/// A warning about one broker's use of the bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketWarning {
    /// `failing`, `lagging`, `backup_old`, `backup_damaged`, `inherited`, `missing` or `unverified`.
    pub kind: &'static str,
    /// The cause and the next step.
    pub message: String,
    /// The number of affected partitions, or 0 if the warning is not about particular ones.
    pub partitions: u64,
}

/// The controller's warnings about differences between the brokers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SurveyWarnings {
    pub bucket: Vec<BucketWarning>,
    pub options: Vec<String>,
}

/// An object of a partition's current manifest that could not be replaced.
pub struct DamagedObject {
    pub key: String,
    pub offsets: Range<Offset>,
    /// Whether a listing shows the damage.
    pub is_missing: bool,
}

impl DamagedObject {
    pub(super) fn of(folder: Folder, loss: &Loss) -> Self {
        Self {
            key: folder.key_of(loss.chunk.object),
            offsets: loss.offsets.clone(),
            is_missing: !loss.is_corrupt,
        }
    }
}

impl Tiering {
    /// Returns the warnings about the bucket, without any I/O.
    pub fn warnings(&self) -> Vec<BucketWarning> {
        let mut warnings = self.survey_warnings.lock().bucket.clone();
        match &self.store {
            Some(store) => warnings.extend(self.transfer_warnings(store)),
            None => warnings.extend(self.missing_bucket()),
        }

        warnings
    }

    /// Returns the warnings about options that differ between the brokers. Only the controller has any.
    pub fn option_warnings(&self) -> Vec<String> {
        self.survey_warnings.lock().options.clone()
    }

    /// Returns at most one warning of each kind.
    fn transfer_warnings(&self, store: &Store) -> Vec<BucketWarning> {
        let statuses = self.statuses();
        let summary = self.backup_summary();
        let backups = summary.as_ref().zip(self.backup_settings().period());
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
            inherited_objects(&statuses).or_else(|| inheriting_backup(summary.as_ref()?)),
            summary
                .as_ref()
                .and_then(|summary| self.damaged_backup(summary)),
            backups.and_then(|(summary, interval)| {
                old_backup(summary, interval, self.clock.now().wall.0)
            }),
        ];
        warnings.into_iter().flatten().collect()
    }

    /// Remembers a partition's unrepaired object, or forgets it when a new verification begins.
    pub fn report_damage(&self, group: GroupId, object: Option<DamagedObject>) {
        let mut damaged = self.damaged.lock();
        damaged.remove(&group);
        damaged.extend(object.map(|object| (group, object)));
    }

    /// Records the outcome of a listing, which says nothing about a corrupt object.
    pub(super) fn report_missing(&self, group: GroupId, object: Option<DamagedObject>) {
        let is_corrupt = self
            .damaged
            .lock()
            .get(&group)
            .is_some_and(|known| !known.is_missing);
        if object.is_some() || !is_corrupt {
            self.report_damage(group, object);
        }
    }

    fn damaged_objects(&self, statuses: &[UploadStatus]) -> Option<BucketWarning> {
        let mut damaged = self.damaged.lock();
        damaged.retain(|group, object| {
            let is_needed = |status: &UploadStatus| status.start_offset < object.offsets.end.0;
            statuses
                .iter()
                .any(|status| status.group == group.0 && is_needed(status))
        });

        let (group, DamagedObject { key, offsets, .. }) = damaged.first_key_value()?;
        let message = format!(
            "the object {key} is damaged, and backups refer to it. It holds offsets {} up to {} of {}. Run `raftline \
             bucket verify --repair`, or put the object back and verify again",
            offsets.start,
            offsets.end,
            self.view.name_of(*group)
        );
        Some(BucketWarning {
            kind: "failing",
            message,
            partitions: damaged.len() as u64,
        })
    }

    fn damaged_backup(&self, summary: &BackupSummary) -> Option<BucketWarning> {
        let (id, damage) = summary.damage.as_ref()?;

        let survey = self.survey_warnings.lock();
        let advice = if survey
            .bucket
            .iter()
            .any(|warning| warning.kind == "unverified")
        {
            "The objects may be in another broker's bucket. Give all brokers the same one, and run `raftline backup \
             create`"
        } else {
            "Run `raftline bucket verify --repair`, and then `raftline backup create`. If no replica has the records, \
             put the object back, or give them up with `raftline topic delete-records`"
        };

        Some(BucketWarning {
            kind: "backup_damaged",
            message: format!("the last backup, {id}, is damaged: {damage}. {advice}"),
            partitions: 0,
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

fn inheriting_backup(summary: &BackupSummary) -> Option<BucketWarning> {
    let id = summary.inheriting.as_ref()?;
    let message = format!(
        "backup {id} needs objects of the cluster from which this one was restored. Keep that cluster's folder in \
         the bucket until that backup has expired, and this warning ends"
    );
    Some(BucketWarning {
        kind: "inherited",
        message,
        partitions: 0,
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
