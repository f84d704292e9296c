//! The intervals and bounds of cluster links.

use std::time::Duration;

/// The pause between two copies of a link's topics, group offsets, schemas or ACLs.
pub(crate) const METADATA_INTERVAL: Duration = Duration::from_secs(5);

/// The longest pause between two copies of the schemas. Below it, the pause is as long as the last copy took.
pub(crate) const SCHEMAS_INTERVAL_MAX: Duration = Duration::from_secs(10);

/// The pause between two searches for the topics, groups and records that a link has never copied.
pub(crate) const MISSING_INTERVAL: Duration = Duration::from_secs(15);

/// The pause between two looks at the partitions for which a copy of group offsets waits.
pub(crate) const BARRIER_INTERVAL: Duration = Duration::from_millis(500);

/// The time after which such a wait is reported as a problem.
pub(crate) const BARRIER_PATIENCE: Duration = Duration::from_secs(60);

/// The pause between two looks at the partitions that are closing their copies.
pub(crate) const CUTOVER_INTERVAL: Duration = Duration::from_millis(200);

/// The time for which end offsets must not move before a promotion.
pub(crate) const QUIET_TIME: Duration = Duration::from_secs(1);

/// The time for which a reversal waits for its partitions to become read-only, and to commit their last writes.
pub(crate) const READ_ONLY_TIMEOUT: Duration = Duration::from_secs(10);

/// The time for which one request of a promotion copies schemas.
pub(crate) const FINAL_SCHEMAS_TIMEOUT: Duration = Duration::from_secs(2);

/// The time for which `link check` compares schemas.
pub(crate) const SCHEMA_CHECK_TIMEOUT: Duration = Duration::from_secs(30);

/// The time after which a credentials file is read again.
pub(crate) const CREDENTIALS_INTERVAL: Duration = Duration::from_secs(2);

/// The longest time for an operator's request that contacts the source.
pub(crate) const OPERATION_TIMEOUT: Duration = Duration::from_secs(55);

/// The longest time for a check that must not delay a cutover: late records, or a table's checksum.
pub(crate) const CUTOVER_CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// The most operators' requests that contact sources at a time on one broker. A failover does not count.
pub(crate) const SOURCE_OPERATIONS_MAX: usize = 16;

/// The most concurrent requests of one task to the controller, to coordinators or to a registry.
pub(crate) const CALLS_AT_ONCE: usize = 16;

/// The most topics or groups whose configs or offsets are read from the source in one step.
pub(crate) const NAMES_AT_ONCE: usize = 200;

/// The most end offsets in one command to the controller, unless one topic has more.
pub(crate) const END_OFFSETS_AT_ONCE: usize = 10_000;

/// The memory for the compiled patterns of one list.
pub(crate) const PATTERN_BYTES_MAX: usize = 4 << 20;

/// The memory for one copy of a link's group offsets.
pub(crate) const OFFSETS_BYTES_MAX: usize = 64 << 20;

/// The estimated memory of one offset, without its strings.
pub(crate) const OFFSET_BYTES: usize = 128;

/// The most offsets in one request to a coordinator. Each may have 32 KiB of metadata.
pub(crate) const COMMITTED_OFFSETS_MAX: usize = 250;

/// The most passes over a registry in one copy. Each pass resolves at least one more level of references.
pub(crate) const SCHEMA_PASSES_MAX: usize = 32;

/// The most problems that one list keeps for each code.
pub(crate) const PROBLEMS_PER_CODE_MAX: usize = 50;

/// The time after which a complete copy's lag is unknown. A link that keeps up learns the source's end every second.
pub(crate) const SOURCE_END_AGE_MAX_MS: u64 = 5000;
