//! The limits on which both ends of a connection and all files must agree. The bounds of a crate's own queues are in
//! that crate's `limits.rs`.

/// The maximum payload of one entry, which is also the largest record batch: 16 MiB.
pub const ENTRY_PAYLOAD_BYTES_MAX: u32 = 16 << 20;

/// The largest allowed value of a topic's `max.message.bytes`. The default is 1 MiB.
pub const BATCH_BYTES_MAX: u32 = ENTRY_PAYLOAD_BYTES_MAX;

/// Validation rejects a batch with more records than this.
pub const BATCH_RECORDS_MAX: u32 = 1 << 20;

/// The maximum number of offsets that one gap entry occupies. Only a link, since feature level 16, writes gaps of more
/// than [`BATCH_RECORDS_MAX`].
pub const GAP_OFFSETS_MAX: u32 = i32::MAX.cast_unsigned();

/// The highest offset that a link copies. Reaching it takes about half a million gap entries.
pub const COPIED_OFFSET_MAX: u64 = 1 << 50;

/// The maximum number of rows in a partition's manifest. One row can stand for a page of 256 objects.
pub const MANIFEST_ROWS_MAX: usize = 65_536;

/// How far a record's timestamp may lie after its arrival and still decide its age: a century, in milliseconds.
pub const FUTURE_MS_MAX: i64 = 36_525 * 86_400_000;

/// The bytes of batches whose headers a search by time checks without any reason for doubt.
pub const RESCAN_SPARE_BYTES: u64 = 1 << 20;

/// The bytes of doubtful batches after which a search by time trusts the headers, if it found none of them wrong.
pub const RESCAN_FRUITLESS_BYTES: u64 = 32 << 20;

/// How far ahead a search by time assumes the clock of a producer with wrong headers to be. Kafka accepts this much.
pub const RESCAN_CLOCK_SKEW_MS: i64 = 3_600_000;

/// The precision of an arrival time, which a file system or an archive may round down.
pub const RESCAN_ROUNDING_MS: i64 = 2000;

/// The maximum decompressed size of a batch: 64 MiB.
pub const BATCH_DECOMPRESSED_BYTES_MAX: usize = 64 << 20;

/// Validation rejects a record with more headers than this.
pub const RECORD_HEADERS_MAX: u32 = 1 << 12;

/// The highest term, which still fits Kafka's signed 32-bit leader epoch.
pub const TERM_MAX: u64 = i32::MAX as u64;

/// The most restores and unsafe recoveries that the metadata lists separately for one partition.
pub const SETBACKS_MAX: usize = 8;

/// The maximum voters of one group.
pub const VOTERS_MAX: usize = 9;

/// The maximum replicas of one group, including learners.
pub const REPLICAS_MAX: usize = 250;

/// Kafka's limit on the length of a topic name.
pub const TOPIC_NAME_BYTES_MAX: usize = 249;

/// The maximum partitions of one topic.
pub const PARTITIONS_MAX: u32 = 10_000;

/// The most config entries that can be set on one topic.
pub const TOPIC_CONFIGS_MAX: usize = 64;

pub use raftline_model::TEXT_BYTES_MAX;

/// The maximum Kafka listeners of one broker.
pub const KAFKA_LISTENERS_MAX: usize = 16;

/// The maximum types of state machine that one broker registers.
pub const BROKER_MACHINES_MAX: usize = 64;

/// The longest name of a type of state machine.
pub const MACHINE_NAME_BYTES_MAX: usize = 64;

/// The longest name of a cluster link.
pub const LINK_NAME_BYTES_MAX: usize = TOPIC_NAME_BYTES_MAX;

/// The maximum addresses or patterns in each list of a cluster link.
pub const LINK_LIST_ITEMS_MAX: usize = 256;

/// The maximum brokers of one cluster. Each holds a replica of the metadata.
pub const BROKERS_MAX: usize = 240;

/// The maximum metadata records in one entry.
pub const METADATA_RECORDS_MAX: usize = 20_000;

/// The maximum number of ranges in which the metadata stores the ids of deleted Raft groups. Adjacent ranges are
/// merged, so the number of ranges grows only with the number of groups still in use between them.
pub const GROUP_RANGES_MAX: usize = 1 << 18;

/// The number of idempotent producers that a partition keeps however long they have been idle, if memory allows. It
/// has more only after a [`ForgetProducers`](crate::command::Command::ForgetProducers) command.
pub const PRODUCERS_KEPT: usize = 2_048;

/// The maximum idempotent producers of one partition, whose snapshot must fit one entry. The leader refuses more.
pub const PRODUCERS_MAX: usize = 64_000;

/// The most earlier compactions whose time one compaction command repeats.
pub const COMPACTION_POINTS_MAX: usize = 20;

/// The batches remembered per idempotent producer, which is the number that Kafka's clients keep in flight (KIP-98).
pub const BATCHES_REMEMBERED: usize = 5;

/// The maximum size of a schema's text: 1 MiB.
pub const SCHEMA_BYTES_MAX: usize = 1 << 20;

/// The maximum size of the metadata and rules stored with a schema: 64 KiB.
pub const SCHEMA_DETAILS_BYTES_MAX: usize = 1 << 16;

/// The most other schemas that one schema may refer to.
pub const SCHEMA_REFERENCES_MAX: usize = 256;

/// The maximum total size of one message between peers, or between a client and a broker: 32 MiB.
pub const MESSAGE_BYTES_MAX: usize = 32 << 20;

const _: () = assert!(
    ENTRY_PAYLOAD_BYTES_MAX as usize <= MESSAGE_BYTES_MAX / 2,
    "two entries fit a message"
);
const _: () = assert!(
    SCHEMA_BYTES_MAX + SCHEMA_DETAILS_BYTES_MAX + 3 * SCHEMA_REFERENCES_MAX * TEXT_BYTES_MAX
        < ENTRY_PAYLOAD_BYTES_MAX as usize,
    "every schema fits an entry"
);
const _: () = assert!(BATCH_BYTES_MAX <= ENTRY_PAYLOAD_BYTES_MAX);

const _: () = assert!(
    BROKERS_MAX + VOTERS_MAX <= REPLICAS_MAX,
    "every broker copies the metadata"
);

/// The allowed PBKDF2 iteration counts of a credential (KIP-554). Fewer make guessing too fast, and more cost the
/// broker too much CPU time.
pub const SCRAM_ITERATIONS: core::ops::RangeInclusive<u32> = 4096..=16_384;
