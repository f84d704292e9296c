//! The definitions of all topic configs.

use super::ConfigDefault::{ReplicasAwaited, Value};
use super::ConfigKind::{Boolean, Double, Int, List, Long, Text};
use super::ValidValues::{AnyOf, Fraction, Free, Integer, Only, Words};
use super::{ConfigDefault, ConfigKey, ConfigKind, ValidValues};
use raftline_proto::limits::{BATCH_DECOMPRESSED_BYTES_MAX, TOPIC_CONFIGS_MAX, VOTERS_MAX};

const fn key(
    name: &'static str,
    kind: ConfigKind,
    default: ConfigDefault,
    values: ValidValues,
    documentation: &'static str,
) -> ConfigKey {
    ConfigKey {
        name,
        kind,
        default,
        values,
        documentation,
    }
}

/// Defines a config that accepts only one value.
const fn only(
    name: &'static str,
    kind: ConfigKind,
    value: &'static str,
    why: &'static str,
    documentation: &'static str,
) -> ConfigKey {
    key(name, kind, Value(value), Only { value, why }, documentation)
}

pub(crate) const MAX_MESSAGE_BYTES: ConfigKey = key(
    "max.message.bytes",
    Int,
    Value("1048588"),
    Integer {
        min: 1,
        max: i32::MAX as i64,
    },
    "The maximum size of a record batch, in bytes. For a compressed batch, the compressed size counts. \
     A batch above 16 MiB is rejected even if this value is higher.",
);

pub(super) const MESSAGE_TIMESTAMP_TYPE: ConfigKey = key(
    "message.timestamp.type",
    Text,
    Value("CreateTime"),
    Words(&["CreateTime", "LogAppendTime"]),
    "The source of record timestamps. CreateTime keeps the producer's timestamps. LogAppendTime uses the \
     time at which the broker appends the batch.",
);

pub(super) const MESSAGE_TIMESTAMP_AFTER_MAX_MS: ConfigKey = key(
    "message.timestamp.after.max.ms",
    Long,
    Value("3600000"),
    Integer {
        min: 0,
        max: i64::MAX,
    },
    "The broker rejects a batch if a record's timestamp is more than this many milliseconds ahead of the \
     broker's clock. Ignored with message.timestamp.type=LogAppendTime.",
);

pub(super) const MESSAGE_TIMESTAMP_BEFORE_MAX_MS: ConfigKey = key(
    "message.timestamp.before.max.ms",
    Long,
    Value("9223372036854775807"),
    Integer {
        min: 0,
        max: i64::MAX,
    },
    "The broker rejects a batch if a record's timestamp is more than this many milliseconds behind the \
     broker's clock. Ignored with message.timestamp.type=LogAppendTime.",
);

pub(crate) const CLEANUP_POLICY: ConfigKey = key(
    "cleanup.policy",
    List,
    Value("delete"),
    AnyOf(&["compact", "delete"]),
    "How old records are removed. With delete, old segments are deleted according to retention.ms and \
     retention.bytes. With compact, only the latest record of each key is kept. The two policies can be \
     combined.",
);

pub(super) const DELETE_RETENTION_MS: ConfigKey = key(
    "delete.retention.ms",
    Long,
    Value("86400000"),
    Integer {
        min: 0,
        max: i64::MAX,
    },
    "How many milliseconds tombstones (records with a key and no value) are kept after their first \
     compaction. Applies only to compacted topics.",
);

pub(super) const MIN_CLEANABLE_DIRTY_RATIO: ConfigKey = key(
    "min.cleanable.dirty.ratio",
    Double,
    Value("0.5"),
    Fraction,
    "Compaction starts when this fraction of a partition's bytes is uncompacted. Applies only to compacted \
     topics.",
);

pub(super) const MAX_COMPACTION_LAG_MS: ConfigKey = key(
    "max.compaction.lag.ms",
    Long,
    Value("9223372036854775807"),
    Integer {
        min: 1,
        max: i64::MAX,
    },
    "The maximum time that a record waits for compaction, in milliseconds since its timestamp. After this \
     time, compaction starts even if min.cleanable.dirty.ratio is not reached. Applies only to compacted \
     topics. A table's default is one hour.",
);

pub(super) const MIN_COMPACTION_LAG_MS: ConfigKey = key(
    "min.compaction.lag.ms",
    Long,
    Value("0"),
    Integer {
        min: 0,
        max: i64::MAX,
    },
    "A record is not compacted until at least this many milliseconds after it was committed, or after its \
     timestamp if the broker has restarted since. Applies only to compacted topics.",
);

pub(super) const CONFLUENT_KEY_SCHEMA_VALIDATION: ConfigKey = key(
    "confluent.key.schema.validation",
    Boolean,
    Value("false"),
    Words(&["false", "true"]),
    "If true, each record key must start with the id of a schema that is registered under the topic's key \
     subject. Otherwise the broker rejects the whole batch. Records without keys are accepted.",
);

pub(super) const CONFLUENT_KEY_SUBJECT_NAME_STRATEGY: ConfigKey = key(
    "confluent.key.subject.name.strategy",
    Text,
    Value(TOPIC_NAME_STRATEGY),
    Words(&SUBJECT_NAME_STRATEGIES),
    "The schema registry subject that is used to validate keys. For topic orders and record type shop.Id, \
     TopicNameStrategy uses orders-key, RecordNameStrategy uses shop.Id, and TopicRecordNameStrategy uses \
     orders-shop.Id.",
);

pub(super) const CONFLUENT_VALUE_SCHEMA_VALIDATION: ConfigKey = key(
    "confluent.value.schema.validation",
    Boolean,
    Value("false"),
    Words(&["false", "true"]),
    "If true, each record value must start with the id of a schema that is registered under the topic's \
     value subject. Otherwise the broker rejects the whole batch. Records without values are accepted.",
);

pub(super) const CONFLUENT_VALUE_SUBJECT_NAME_STRATEGY: ConfigKey = key(
    "confluent.value.subject.name.strategy",
    Text,
    Value(TOPIC_NAME_STRATEGY),
    Words(&SUBJECT_NAME_STRATEGIES),
    "The schema registry subject that is used to validate values. For topic orders and record type \
     shop.Order, TopicNameStrategy uses orders-value, RecordNameStrategy uses shop.Order, and \
     TopicRecordNameStrategy uses orders-shop.Order.",
);

const TOPIC_NAME_STRATEGY: &str = "io.confluent.kafka.serializers.subject.TopicNameStrategy";

/// The class names that Confluent's serialisers use in `value.subject.name.strategy`.
pub(super) const SUBJECT_NAME_STRATEGIES: [&str; 3] = [
    TOPIC_NAME_STRATEGY,
    "io.confluent.kafka.serializers.subject.RecordNameStrategy",
    "io.confluent.kafka.serializers.subject.TopicRecordNameStrategy",
];

pub(crate) const MIN_INSYNC_REPLICAS: ConfigKey = key(
    "min.insync.replicas",
    Int,
    ReplicasAwaited,
    Integer {
        min: 1,
        max: VOTERS_MAX as i64,
    },
    "The minimum number of replicas that must have a record before an acks=all request is acknowledged. By \
     default, Raftline waits for a majority of the replicas: a lower value changes nothing, and a higher one \
     is rejected unless the topic has only one or two replicas. If raftline.durability is leader or none, only \
     1 is accepted.",
);

pub(super) const RAFTLINE_DURABILITY: ConfigKey = key(
    "raftline.durability",
    Text,
    Value("quorum"),
    Words(&["quorum", "memory", "leader", "none"]),
    "What the broker waits for before it acknowledges a Kafka producer's acks=all request. quorum: a \
     majority of the replicas have fsynced the records. memory: a majority have the records in memory. \
     leader: the leader has fsynced the records. none: the leader has assigned their offsets.",
);

/// The config that marks a dead-letter topic (KIP-1191).
pub const DEAD_LETTERS_ENABLE: ConfigKey = key(
    "errors.deadletterqueue.group.enable",
    Boolean,
    Value("false"),
    Words(&["true", "false"]),
    "Whether share groups may write dead-letter records to this topic.",
);

pub(super) const RAFTLINE_LINK_OVERRIDES: ConfigKey = key(
    "raftline.link.overrides",
    List,
    Value(""),
    Free("config names"),
    "The configs of a linked topic that keep their local value, such as retention.ms. The link does not \
     copy them from its source. Other topics ignore this config.",
);

pub(super) const RAFTLINE_MACHINE: ConfigKey = key(
    "raftline.machine",
    Text,
    Value(""),
    Free("the name of a state machine"),
    "Makes a new topic the log of an application's state machine with this name. Only that machine writes \
     and deletes the records. This config cannot be changed later.",
);

pub(super) const RAFTLINE_MACHINE_SNAPSHOT_BYTES: ConfigKey = key(
    "raftline.machine.snapshot.bytes",
    Long,
    Value("16777216"),
    Integer {
        min: 1024,
        max: i64::MAX,
    },
    "The minimum number of bytes that a state machine's log (see raftline.machine) grows between two \
     snapshots. Other topics ignore this config.",
);

pub(super) const RAFTLINE_READ_ONLY: ConfigKey = key(
    "raftline.read.only",
    Boolean,
    Value("false"),
    Words(&["false", "true"]),
    "If true, the topic rejects new records and DeleteRecords, and a table rejects all requests. Open \
     transactions can still end, and retention still applies.",
);

pub(super) const RAFTLINE_TABLE: ConfigKey = key(
    "raftline.table",
    Text,
    Value("none"),
    Words(&["none", "etcd", "redis", "redis-sharded"]),
    "Makes a new topic a key-value store, called a table. Use etcd for etcd clients, redis for Redis \
     clients, or redis-sharded for a Redis table that spreads its keys over several partitions. This \
     config cannot be changed later.",
);

pub(super) const RAFTLINE_TABLE_QUOTA_BYTES: ConfigKey = key(
    "raftline.table.quota.bytes",
    Long,
    Value("1073741824"),
    Integer {
        min: 1,
        max: i64::MAX,
    },
    "The maximum size in bytes of a key-value table (see raftline.table), or of each partition of a \
     sharded table. Writes that would exceed it are rejected. Each key and each etcd lease counts 100 \
     extra bytes. Topics that are not tables ignore this config.",
);

pub(super) const RAFTLINE_TABLE_REDIS_FAILOVER: ConfigKey = key(
    "raftline.table.redis.failover",
    Text,
    Value("disconnect"),
    Words(&["error", "disconnect"]),
    "What a Redis client sees if the table's leader fails during a command: an error reply, or a \
     closed connection as with Redis. Other topics ignore it.",
);

pub(super) const RAFTLINE_TABLE_REDIS_NOTIFICATIONS: ConfigKey = key(
    "raftline.table.redis.notifications",
    Text,
    Value(""),
    Free("letters such as Egx or KEA"),
    "The keyspace notifications that a Redis table publishes, as in Redis' notify-keyspace-events. A \
     sharded table has none. Other topics ignore it.",
);

pub(super) const RAFTLINE_TABLE_REGION_BYTES: ConfigKey = key(
    "raftline.table.region.bytes",
    Long,
    Value("268435456"),
    Integer {
        min: 1 << 16,
        max: i64::MAX,
    },
    "The size above which a region (partition) of a sharded Redis table splits automatically. Keep it well \
     below raftline.table.quota.bytes. Other topics ignore it.",
);

pub(super) const RAFTLINE_TABLE_REGIONS: ConfigKey = key(
    "raftline.table.regions",
    Text,
    Value(""),
    Free("set only by Raftline"),
    "Read-only. Lists the first hash slot of each partition of a sharded Redis table, as in 0,8192. A plus \
     sign, as in 8192+, marks a new partition that is still receiving its keys from another partition.",
);

/// The config that controls whether compressed batches are validated.
pub(super) const RAFTLINE_VALIDATE_COMPRESSED: ConfigKey = key(
    "raftline.validate.compressed",
    Boolean,
    Value("true"),
    Words(&["false", "true"]),
    "Whether compressed batches are decompressed and validated before they are appended. Set it to false only for trusted producers: one malformed batch can block the partition's consumers. Batches are still decompressed to check keys, timestamps or schemas if another config requires that.",
);

pub(super) const RETENTION_BYTES: ConfigKey = key(
    "retention.bytes",
    Long,
    Value("-1"),
    Integer {
        min: -1,
        max: i64::MAX,
    },
    "The amount of data to retain per partition, in bytes; -1 means no limit. The oldest segment is deleted \
     when the other segments together exceed this size.",
);

pub(super) const RETENTION_MS: ConfigKey = key(
    "retention.ms",
    Long,
    Value("604800000"),
    Integer {
        min: -1,
        max: i64::MAX,
    },
    "How long records are retained, in milliseconds; -1 means no limit. A segment is deleted when its newest \
     record is older than this.",
);

pub(super) const SEGMENT_BYTES: ConfigKey = key(
    "segment.bytes",
    Int,
    Value("67108864"),
    Integer {
        min: 4096,
        max: 1 << 30,
    },
    "The size in bytes at which a partition's log rolls to a new segment file. Retention deletes whole \
     segments.",
);

pub(super) const SEGMENT_MS: ConfigKey = key(
    "segment.ms",
    Long,
    Value("604800000"),
    Integer {
        min: 1,
        max: i64::MAX,
    },
    "The time in milliseconds after which a partition's log rolls to a new segment file. The time is \
     measured by record timestamps, from the segment's first batch to the batch being appended.",
);

pub(super) const LOCAL_RETENTION_BYTES: ConfigKey = key(
    "local.retention.bytes",
    Long,
    Value("-2"),
    Integer {
        min: -2,
        max: i64::MAX,
    },
    "The bytes of a tiered partition that stay on each replica's disk; -2 means retention.bytes, and -1 no \
     limit. Records leave the disk only after their upload.",
);

pub(super) const LOCAL_RETENTION_MS: ConfigKey = key(
    "local.retention.ms",
    Long,
    Value("-2"),
    Integer {
        min: -2,
        max: i64::MAX,
    },
    "How many milliseconds a tiered topic's records stay on disk; -2 means retention.ms, and -1 no limit. \
     Records leave the disk only after their upload.",
);

pub(super) const RAFTLINE_BACKUP: ConfigKey = key(
    "raftline.backup",
    Text,
    Value("auto"),
    Words(&["auto", "true", "false"]),
    "Whether backups include the topic's records. auto includes them, unless the cluster backs up only selected \
     topics.",
);

pub(super) const REMOTE_COPY_LAG_BYTES: ConfigKey = key(
    "remote.copy.lag.bytes",
    Long,
    Value("-1"),
    Integer {
        min: -1,
        max: i64::MAX,
    },
    "Delays a tiered partition's upload until this many bytes wait, or until remote.copy.lag.ms has passed; \
     -1 means the local retention. If either config is 0, uploads are not delayed.",
);

pub(super) const REMOTE_COPY_LAG_MS: ConfigKey = key(
    "remote.copy.lag.ms",
    Long,
    Value("0"),
    Integer {
        min: -1,
        max: i64::MAX,
    },
    "Delays a tiered partition's upload for this many milliseconds, or until remote.copy.lag.bytes wait; -1 \
     means the local retention. If either config is 0, uploads are not delayed.",
);

pub(super) const REMOTE_LOG_COPY_DISABLE: ConfigKey = key(
    "remote.log.copy.disable",
    Boolean,
    Value("false"),
    Words(&["false", "true"]),
    "Stops the uploads of a tiered topic. The records in the bucket stay readable until they expire.",
);

pub(super) const REMOTE_LOG_DELETE_ON_DISABLE: ConfigKey = key(
    "remote.log.delete.on.disable",
    Boolean,
    Value("false"),
    Words(&["false", "true"]),
    "Allows remote.storage.enable to change to false, which deletes the records that only the bucket has.",
);

pub(super) const REMOTE_STORAGE_ENABLE: ConfigKey = key(
    "remote.storage.enable",
    Boolean,
    Value("false"),
    Words(&["false", "true"]),
    "Makes the topic tiered: its records are uploaded to the brokers' bucket, and local.retention.ms and \
     local.retention.bytes limit the part on disk.",
);

/// All topic configs, sorted by name.
pub const CONFIG_KEYS: [ConfigKey; 54] = [
    CLEANUP_POLICY,
    key(
        "compression.gzip.level",
        Int,
        Value("-1"),
        Integer { min: -1, max: 9 },
        "Accepted but has no effect: batches are stored with the producer's compression.",
    ),
    key(
        "compression.lz4.level",
        Int,
        Value("9"),
        Integer { min: 1, max: 17 },
        "Accepted but has no effect: batches are stored with the producer's compression.",
    ),
    key(
        "compression.type",
        Text,
        Value("producer"),
        Words(&["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"]),
        "Accepted but has no effect: batches are stored with the producer's compression.",
    ),
    key(
        "compression.zstd.level",
        Int,
        Value("3"),
        Integer {
            min: -131072,
            max: 22,
        },
        "Accepted but has no effect: batches are stored with the producer's compression.",
    ),
    CONFLUENT_KEY_SCHEMA_VALIDATION,
    CONFLUENT_KEY_SUBJECT_NAME_STRATEGY,
    CONFLUENT_VALUE_SCHEMA_VALIDATION,
    CONFLUENT_VALUE_SUBJECT_NAME_STRATEGY,
    DELETE_RETENTION_MS,
    DEAD_LETTERS_ENABLE,
    key(
        "file.delete.delay.ms",
        Long,
        Value("60000"),
        Integer {
            min: 0,
            max: i64::MAX,
        },
        "Accepted but has no effect: a deleted segment's file is removed immediately.",
    ),
    key(
        "flush.messages",
        Long,
        Value("1"),
        Integer {
            min: 1,
            max: i64::MAX,
        },
        "Has no effect, and is accepted for compatibility with Kafka. Raftline starts an fsync after every \
         write.",
    ),
    key(
        "flush.ms",
        Long,
        Value("0"),
        Integer {
            min: 0,
            max: i64::MAX,
        },
        "Has no effect, and is accepted for compatibility with Kafka. Raftline starts an fsync after every \
         write.",
    ),
    key(
        "follower.replication.throttled.replicas",
        List,
        Value(""),
        Free("PARTITION:BROKER pairs, or *"),
        "Accepted but has no effect: replication is not throttled.",
    ),
    key(
        "index.interval.bytes",
        Int,
        Value("4096"),
        Integer {
            min: 0,
            max: i32::MAX as i64,
        },
        "Accepted but has no effect: a segment's index always has one entry per 16 KiB of data.",
    ),
    key(
        "leader.replication.throttled.replicas",
        List,
        Value(""),
        Free("PARTITION:BROKER pairs, or *"),
        "Accepted but has no effect: replication is not throttled.",
    ),
    LOCAL_RETENTION_BYTES,
    LOCAL_RETENTION_MS,
    MAX_COMPACTION_LAG_MS,
    key(
        "max.decompressed.message.bytes",
        Int,
        Value("2147483639"),
        Integer {
            min: BATCH_DECOMPRESSED_BYTES_MAX as i64,
            max: 2_147_483_639,
        },
        "The maximum decompressed size of a record. It has no effect, because Raftline already limits a whole \
         decompressed batch to 64 MiB.",
    ),
    MAX_MESSAGE_BYTES,
    MESSAGE_TIMESTAMP_AFTER_MAX_MS,
    MESSAGE_TIMESTAMP_BEFORE_MAX_MS,
    MESSAGE_TIMESTAMP_TYPE,
    MIN_CLEANABLE_DIRTY_RATIO,
    MIN_COMPACTION_LAG_MS,
    MIN_INSYNC_REPLICAS,
    key(
        "preallocate",
        Boolean,
        Value("false"),
        Words(&["false", "true"]),
        "Accepted but has no effect: Raftline always preallocates disk space as a segment grows.",
    ),
    RAFTLINE_BACKUP,
    RAFTLINE_DURABILITY,
    RAFTLINE_LINK_OVERRIDES,
    RAFTLINE_MACHINE,
    RAFTLINE_MACHINE_SNAPSHOT_BYTES,
    RAFTLINE_READ_ONLY,
    RAFTLINE_TABLE,
    RAFTLINE_TABLE_QUOTA_BYTES,
    RAFTLINE_TABLE_REDIS_FAILOVER,
    RAFTLINE_TABLE_REDIS_NOTIFICATIONS,
    RAFTLINE_TABLE_REGION_BYTES,
    RAFTLINE_TABLE_REGIONS,
    RAFTLINE_VALIDATE_COMPRESSED,
    REMOTE_COPY_LAG_BYTES,
    REMOTE_COPY_LAG_MS,
    REMOTE_LOG_COPY_DISABLE,
    REMOTE_LOG_DELETE_ON_DISABLE,
    REMOTE_STORAGE_ENABLE,
    RETENTION_BYTES,
    RETENTION_MS,
    SEGMENT_BYTES,
    key(
        "segment.index.bytes",
        Int,
        Value("10485760"),
        Integer {
            min: 4,
            max: i32::MAX as i64,
        },
        "Accepted but has no effect: Raftline keeps segment indexes in memory and has no index files.",
    ),
    key(
        "segment.jitter.ms",
        Long,
        Value("0"),
        Integer {
            min: 0,
            max: i64::MAX,
        },
        "Accepted but has no effect: Raftline applies no random jitter to segment.ms.",
    ),
    SEGMENT_MS,
    only(
        "unclean.leader.election.enable",
        Boolean,
        "false",
        "Raftline does not support unclean leader election",
        "Accepted only as false: a replica that lacks committed records is never elected.",
    ),
];

// A client that writes back every described config must stay within the limit.
const _: () = assert!(CONFIG_KEYS.len() <= TOPIC_CONFIGS_MAX);
