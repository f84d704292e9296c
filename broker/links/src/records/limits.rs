//! The bounds and intervals of copying records.

use std::time::Duration;

/// The bytes of fetch responses that all links of a broker hold, from reading them until their batches commit.
pub(super) const BROKER_MEMORY_BYTES: usize = 96 << 20;

/// One link's part of [`BROKER_MEMORY_BYTES`], so that a slow source cannot block the other links.
pub(super) const LINK_MEMORY_BYTES: usize = 48 << 20;

/// The bytes of records that one fetch asks for.
pub(super) const FETCH_BYTES_MAX: u32 = 8 << 20;

/// One partition's part of [`FETCH_BYTES_MAX`].
pub(super) const PARTITION_BYTES_MAX: u32 = 2 << 20;

/// The number of batches that are taken from one response, over all its partitions. The rest are fetched again.
pub(super) const RESPONSE_BATCHES_MAX: usize = 32_768;

/// The number of batches in one append.
pub(super) const APPEND_BATCHES_MAX: usize = 8_192;

/// The fetches per second over which a rate limit is spread.
pub(super) const LIMITED_FETCHES_PER_SECOND: u64 = 4;

/// The time for which the source may hold a fetch that finds no records.
pub(super) const FETCH_WAIT: Duration = Duration::from_millis(500);

/// The time for which a fetch waits for the partitions that are still appending the previous response.
pub(super) const RETURN_WAIT: Duration = Duration::from_millis(100);

/// The size below which a response shows that the link has caught up.
pub(super) const SMALL_RESPONSE_BYTES: usize = 512 << 10;

/// The minimum time between the fetches of a link that has caught up. More batches then share each fetch and fsync.
pub(super) const CAUGHT_UP_INTERVAL: Duration = Duration::from_millis(25);

/// The interval at which a partition without new records learns that it is still current.
pub(super) const IDLE_REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// The time after which a fetcher without partitions closes its connection.
pub(super) const FETCHER_IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// The age at which the source's metadata is read again, even though no request has failed.
pub(super) const ROUTES_AGE_MAX: Duration = Duration::from_secs(5);

/// The age at which a source topic's `delete.retention.ms` is read again, even though no request has failed.
pub(super) const RETENTION_AGE_MAX: Duration = Duration::from_secs(60);

/// The pause after a failure, which is also the minimum time between two requests for the source's metadata.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// The longest pause between attempts, reached while a failure lasts.
pub(super) const RETRY_PAUSE_MAX: Duration = Duration::from_secs(2);

/// The time for which a failure must last before it is reported. Elections on either side take less.
pub(super) const FAILURE_GRACE: Duration = Duration::from_secs(3);

/// The time for which an append waits for its commit.
pub(super) const APPEND_TIMEOUT: Duration = Duration::from_secs(30);

/// The minimum time between two comparisons of the running copies with the metadata.
pub(super) const RECONCILE_INTERVAL: Duration = Duration::from_millis(100);

/// The minimum time between two log lines about stopped partitions of one link.
pub(super) const STOP_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The time after which a link gives up its validation thread, once it has finished the current partition.
pub(super) const VALIDATION_SLICE: Duration = Duration::from_millis(5);
