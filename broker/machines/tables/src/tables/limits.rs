//! Limits and timeouts of tables. `docs/tables.md` lists those that users can meet.

use core::time::Duration;

/// The largest request, as in etcd.
pub const REQUEST_BYTES_MAX: usize = 1536 << 10;

/// The most keys and values of a response that is not paged, with [`ENTRY_OVERHEAD_BYTES`] for each key.
pub const RESPONSE_BYTES_MAX: u64 = 64 << 20;

/// The largest paged response in one gRPC message: etcd's 2 GiB, less some space for the header.
pub const MESSAGE_BYTES_MAX: u64 = (2 << 30) - 1024;

/// The largest page, unless it holds a single entry or event.
pub const PAGE_BYTES: u64 = 1 << 20;

/// How long a replica keeps a paged answer whose reader requests no page.
pub const PAGED_IDLE_TIME: Duration = Duration::from_secs(60);

/// Replaces [`PAGED_IDLE_TIME`] when another answer needs the memory.
pub const PAGED_STALL_TIME: Duration = Duration::from_secs(5);

/// The cost of a request's records above which it deletes in bulk. Its puts then still fit [`CHANGE_BYTES_MAX`].
pub const BULK_DELETION_BYTES: u64 = 8 << 20;

/// The cost at which a batch of a bulk deletion's tombstones ends.
pub const SWEEP_BATCH_BYTES: u64 = 2 << 20;

/// The delay before the leader tries again to log those tombstones, or the records of its takeover.
pub const SWEEP_RETRY: Duration = Duration::from_millis(500);

/// How long the history may exceed its limit by the size of a bulk deletion, for the watches that are slightly behind.
pub const DELETION_GRACE_TIME: Duration = Duration::from_secs(10);

/// The most comparisons, and the most operations in each branch, of a transaction. As in etcd, a nested transaction may
/// use what the enclosing ones leave.
pub const TXN_OPERATIONS_MAX: usize = 128;

/// The most comparisons and operations of a transaction together with all its nested transactions.
pub const TXN_TOTAL_MAX: usize = 1024;

/// The bytes that each key and each lease count beyond their content. It approximates the memory that they take.
pub const ENTRY_OVERHEAD_BYTES: u64 = 100;

/// The memory of one entry in a further index, such as that of expiry times, scores or a lease's keys.
pub const INDEX_ENTRY_BYTES: u64 = 40;

/// The memory of a Redis collection, or of a lease's set of keys, without its elements.
pub const CONTAINER_BYTES: u64 = 200;

/// The size limit of the records that one request writes, so that they fit one batch of 16 MiB with their headers.
pub const CHANGE_BYTES_MAX: u64 = 10 << 20;

/// The most answers that wait for a commit. Further writes are delayed by a retriable error.
pub const HELD_ANSWERS_MAX: usize = 10_000;

/// The most bytes of records that wait to be committed. Further writes are delayed by a retriable error.
pub const PLANNED_BYTES_MAX: u64 = 32 << 20;

/// The shortest time to live of a lease, in seconds. A shorter one is raised, so that a lease survives an election.
pub const TTL_MIN: i64 = 2;

/// The time to live, in seconds, of a lease whose record was lost in a restore or an unsafe recovery.
pub const LOST_LEASE_TTL: i64 = 60;

/// The longest time to live of a lease, in seconds, as in etcd.
pub const TTL_MAX: i64 = 9_000_000_000;

/// The interval at which the leader logs the time that long leases have left. A new leader restarts each lease from that
/// time, so frequent elections cannot keep a long lease alive forever.
pub const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(300);

/// The delay before the leader tries again to delete an expired lease.
pub const EXPIRY_RETRY: Duration = Duration::from_millis(500);

/// The most leases that expire in one step, so that requests are handled in between.
pub const EXPIRIES_AT_ONCE: usize = 500;

/// The most polls that wait for a change on one replica.
pub const POLLS_MAX: usize = 200_000;

/// The most bytes of keys in the polls that wait on one replica. Polls with up to [`SHORT_POLL_KEY_BYTES`] are exempt.
pub const POLL_KEY_BYTES_MAX: usize = 64 << 20;

/// The size of a watch's key and range end together, up to which only the number of watches is limited.
pub const SHORT_POLL_KEY_BYTES: usize = 1024;

/// The memory of an event in an answer, beyond the cost of its entries.
pub const EVENT_OVERHEAD_BYTES: u64 = 160;

/// The most memory for the events of all polls that one batch of changes wakes. Further events are only announced.
pub const WOKEN_EVENTS_BYTES: u64 = 64 << 20;

/// How long announced events are kept for their watches after the last use, even if the history has dropped them.
pub const ANNOUNCED_EVENTS_TIME: Duration = Duration::from_secs(10);

/// A write that logs this many bytes from the store reports its size, which counts against the client's quota.
pub const AMPLIFIED_BYTES_MIN: usize = 1024;

/// The size at which a poll's answer ends after the current revision.
pub const POLL_BYTES: u64 = 1 << 20;

/// The number of changes after which a poll stops searching the history, so that requests are handled in between.
pub const POLL_CHANGES_MAX: usize = 20_000;

/// How long a leader waits for an append before it reports an unknown outcome.
pub const APPEND_TIMEOUT: Duration = Duration::from_secs(5);

/// The bytes that can be copied or compared for one unit of work.
pub const WORK_UNIT_BYTES: usize = 64;

/// Returns the most work of one transaction or Redis command. A unit is about the cost of visiting one key. The limit
/// grows with the table, so that one pass over all its data always fits.
#[must_use]
pub const fn work_max(table_bytes: u64) -> u64 {
    40_000_000 + table_bytes / 8
}

/// Returns the most memory for older versions: a quarter of the quota, but from 1 to 64 MiB.
#[must_use]
pub fn history_bytes_max(quota_bytes: u64) -> u64 {
    (quota_bytes / 4).clamp(1 << 20, 64 << 20)
}

/// Returns whether over 90 % of a limit is used, which the broker's health reports.
#[must_use]
pub const fn is_nearly_full(bytes: u64, limit_bytes: u64) -> bool {
    bytes > limit_bytes - limit_bytes / 10
}

/// The size limit of an imported chunk. The largest key and value fit, together with their revisions.
pub const IMPORT_BYTES_MAX: usize = 2 << 20;

/// The most keys and leases in an imported chunk.
pub const IMPORT_ITEMS_MAX: usize = 1000;

/// The highest revision or version that an import accepts, so that counting on from it cannot overflow.
pub const IMPORTED_REVISION_MAX: i64 = 1 << 62;

/// The traffic that each etcd or Redis command counts as, beyond its bytes. Small commands cost mostly CPU time.
pub const COMMAND_WEIGHT_BYTES: u64 = 512;
