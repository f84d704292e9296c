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

/// The time for which the deletion of a topic waits for its backup.
pub(super) const DELETION_WAIT: Duration = Duration::from_secs(10);

/// The time for which deletions wait only briefly, after one has waited in vain.
pub(super) const DELETION_BACKOFF: Duration = Duration::from_secs(30);

/// The time for which a verification waits for a repair, which then continues in the background.
pub(super) const REPAIR_WAIT: Duration = Duration::from_secs(7);

/// The stored manifests that are verified at once.
pub(super) const MANIFESTS_AT_ONCE: usize = 16;

/// The longest pause after a failed backup.
pub(super) const BACKUP_RETRY_PAUSE: Duration = Duration::from_secs(300);

/// The longest pause after a failed clean-up.
pub(super) const CLEANUP_RETRY_PAUSE: Duration = Duration::from_secs(3600);

/// The pause before a new controller lists an unavailable bucket again.
pub(super) const LISTING_RETRY_PAUSE: Duration = Duration::from_secs(5);
