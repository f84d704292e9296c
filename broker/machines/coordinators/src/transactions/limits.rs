//! The transaction coordinator's options and limits.

use core::time::Duration;
use raftline_machines::machine::RuntimeConfig;

/// The broker options that concern transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransactionsConfig {
    /// The longest transaction timeout that a producer may request.
    pub timeout_max: Duration,
    /// The time without a change after which a transactional id without an open transaction is forgotten.
    pub id_expiration: Duration,
}

impl Default for TransactionsConfig {
    fn default() -> Self {
        Self {
            timeout_max: Duration::from_secs(15 * 60),
            id_expiration: Duration::from_secs(7 * 24 * 3600),
        }
    }
}

impl TransactionsConfig {
    /// Returns the interval between searches for expired ids.
    #[must_use]
    pub fn expiry_interval(&self) -> Duration {
        (self.id_expiration / 4).clamp(Duration::from_millis(100), Duration::from_secs(3600))
    }
}

/// The settings of the runtime. The log needs no snapshots, because compaction leaves one record per id.
pub const RUNTIME: RuntimeConfig = RuntimeConfig {
    append_timeout: Duration::from_secs(4),
    snapshot_after: u64::MAX,
};

/// The longest transactional id, in bytes.
pub const ID_BYTES_MAX: usize = 1_024;

/// The most transactional ids in one partition of `__transaction_state`. When a further id is initialised, the ids that
/// have been idle the longest expire early.
pub const IDS_MAX: usize = 100_000;

/// The most partitions in one transaction.
pub const PARTICIPANTS_MAX: usize = 10_000;

/// The most requests that wait for a commit or for markers. Further requests fail with a retriable error.
pub const WAITING_MAX: usize = 65_536;

/// How long a request waits for the markers of its producer's previous transaction. It then fails with
/// `CONCURRENT_TRANSACTIONS`, which costs the client a back-off.
pub const HOLD_MAX: Duration = Duration::from_secs(2);

/// The pause before a timeout's abort or a completion is tried again, after the log has rejected it.
pub const ROLLBACK_PAUSE: Duration = Duration::from_millis(500);

/// The most ids that expire in one append.
pub const EXPIRED_AT_ONCE: usize = 1_000;

/// The longest time for which a backup's cut delays a commit.
pub const COMMIT_PAUSE_MAX: Duration = Duration::from_secs(1);
