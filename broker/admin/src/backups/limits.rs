//! The times and bounds of backups on a broker.

use std::time::Duration;

/// The time after which a call returns its progress, so that the caller repeats it.
pub(super) const POLL_WAIT: Duration = Duration::from_secs(1);

/// The time for which a leader works on one step of a cut.
pub(super) const STEP_WAIT: Duration = Duration::from_secs(4);

/// The partitions that a broker asks at once. It is a small part of a shard's event queue.
pub(super) const REQUESTS_AT_ONCE: usize = 256;

/// The cuts that a broker begins to store at once. A cut that takes longer than [`POLL_WAIT`] no longer counts.
pub(super) const STORES_AT_ONCE: usize = 64;

/// The failures after which a leader gives up storing a cut.
pub(super) const STORE_FAILURES_MAX: u32 = 3;

/// The time for which a leader holds a cut without hearing from the controller.
pub(super) const CUT_HOLD: Duration = Duration::from_secs(20);

/// The time for which a routine backup waits for the first upload of a topic.
pub(super) const JOIN_WAIT: Duration = Duration::from_secs(5);

/// The time for which the deletion of a topic waits for its backup if the client has no timeout, and at least.
pub(super) const DELETION_WAIT: Duration = Duration::from_secs(60);
pub(super) const DELETION_WAIT_MIN: Duration = Duration::from_secs(2);

/// The time after one deletion in which the next needs no new backup, if the last has all its records.
pub(super) const DELETION_SERIES_GAP: Duration = Duration::from_secs(60);

/// The time for which a verification waits for a repair, which then continues in the background.
pub(super) const REPAIR_WAIT: Duration = Duration::from_secs(7);

/// The longest pause after a failed backup.
pub(super) const BACKUP_RETRY_PAUSE: Duration = Duration::from_secs(300);

/// The longest pause after a failed clean-up.
pub(super) const CLEANUP_RETRY_PAUSE: Duration = Duration::from_secs(3600);

/// The backup intervals for which a clean-up keeps a new object, unless the retention is shorter.
pub(super) const CLEANUP_GRACE_INTERVALS: u32 = 2;

/// The pause before a new controller lists an unavailable bucket again.
pub(super) const LISTING_RETRY_PAUSE: Duration = Duration::from_secs(5);

/// The pause between two surveys of the brokers.
pub(super) const SURVEY_INTERVAL: Duration = Duration::from_secs(2);

/// The pause between surveys while a new cluster's brokers are still starting, and the time for which it applies.
pub(super) const EARLY_SURVEY_INTERVAL: Duration = Duration::from_millis(200);
pub(super) const UNDECIDED_TIME_MAX: Duration = Duration::from_secs(30);

/// The time after which a survey does without the brokers whose buckets do not respond.
pub(super) const SURVEY_WAIT: Duration = Duration::from_secs(5);

/// The longest time between two looks of every broker into its bucket.
pub(super) const SEARCH_INTERVAL: Duration = Duration::from_secs(3600);

/// The pause before the controller lists all objects again, after it has refused to adopt a bucket.
pub(super) const ADOPTION_RETRY_PAUSE: Duration = Duration::from_secs(60);

/// The interval at which a waiting controller looks for a changed backup interval.
pub(super) const SCHEDULE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The longest interval or retention of backups, as for the brokers' options.
pub(super) const SETTING_MS_MAX: u64 = 36_500 * 86_400_000;

/// The damaged objects of the last backup that a verification lists.
pub(super) const DAMAGED_OBJECTS_MAX: usize = 1000;
