//! The names of the cluster-wide defaults of topic configs, which Kafka calls dynamic default broker configs (KIP-226),
//! and of a topic's fallbacks.
//!
//! A fallback is a floor for a broker's `--default-*` option. A topic has fallbacks if it is older than the options in
//! the metadata, or was restored. Commands and metadata records carry them among the topic's configs, under prefixed
//! names.

use super::ConfigKey;
use alloc::collections::BTreeMap;
use alloc::string::String;

type Configs = BTreeMap<String, String>;

/// Returns the topic config whose default the broker config `synonym` sets.
#[must_use]
pub fn topic_key(synonym: &str) -> Option<&'static ConfigKey> {
    let (_, name) = SYNONYMS.iter().find(|pair| pair.0 == synonym)?;
    ConfigKey::find(name)
}

/// Returns the broker config in `defaults` that sets the default of the topic config `name`, and its value.
#[must_use]
pub fn find_default<'a>(defaults: &'a Configs, name: &str) -> Option<(&'a String, &'a String)> {
    defaults.get_key_value(synonym_of(name)?)
}

/// Returns the broker config that sets the default of the topic config `name`.
#[must_use]
pub fn synonym_of(name: &str) -> Option<&'static str> {
    let (synonym, _) = SYNONYMS.iter().find(|pair| pair.1 == name)?;
    Some(synonym)
}

/// Returns the name under which the fallback of the topic config `name` is stored.
#[must_use]
pub fn fallback_name(name: &str) -> String {
    [FALLBACK_PREFIX, name].concat()
}

/// Returns the topic config whose fallback is stored under `stored_name`.
#[must_use]
pub fn fallback_of(stored_name: &str) -> Option<&'static str> {
    let name = stored_name.strip_prefix(FALLBACK_PREFIX)?;
    WITH_FALLBACK.into_iter().find(|known| *known == name)
}

const FALLBACK_PREFIX: &str = "raftline.fallback.";

/// The name, among a topic's stored configs, of the mark that nobody chose its replication factor.
pub const DEFAULT_REPLICATION: &str = "raftline.default.replication";

/// The topic configs for which a broker has an option.
pub const WITH_FALLBACK: [&str; 4] = [
    "max.message.bytes",
    "retention.bytes",
    "retention.ms",
    "segment.bytes",
];

/// Each broker config that can be set cluster-wide, with the topic config whose default it sets.
pub const SYNONYMS: [(&str, &str); 31] = [
    ("compression.gzip.level", "compression.gzip.level"),
    ("compression.lz4.level", "compression.lz4.level"),
    ("compression.type", "compression.type"),
    ("compression.zstd.level", "compression.zstd.level"),
    ("log.cleaner.delete.retention.ms", "delete.retention.ms"),
    ("log.cleaner.max.compaction.lag.ms", "max.compaction.lag.ms"),
    (
        "log.cleaner.min.cleanable.ratio",
        "min.cleanable.dirty.ratio",
    ),
    ("log.cleaner.min.compaction.lag.ms", "min.compaction.lag.ms"),
    ("log.cleanup.policy", "cleanup.policy"),
    ("log.flush.interval.messages", "flush.messages"),
    ("log.flush.interval.ms", "flush.ms"),
    ("log.index.interval.bytes", "index.interval.bytes"),
    ("log.index.size.max.bytes", "segment.index.bytes"),
    ("log.local.retention.bytes", "local.retention.bytes"),
    ("log.local.retention.ms", "local.retention.ms"),
    (
        "log.message.timestamp.after.max.ms",
        "message.timestamp.after.max.ms",
    ),
    (
        "log.message.timestamp.before.max.ms",
        "message.timestamp.before.max.ms",
    ),
    ("log.message.timestamp.type", "message.timestamp.type"),
    ("log.preallocate", "preallocate"),
    ("log.remote.copy.lag.bytes", "remote.copy.lag.bytes"),
    ("log.remote.copy.lag.ms", "remote.copy.lag.ms"),
    ("log.retention.bytes", "retention.bytes"),
    ("log.retention.ms", "retention.ms"),
    ("log.roll.jitter.ms", "segment.jitter.ms"),
    ("log.roll.ms", "segment.ms"),
    ("log.segment.bytes", "segment.bytes"),
    ("log.segment.delete.delay.ms", "file.delete.delay.ms"),
    (
        "max.decompressed.message.bytes",
        "max.decompressed.message.bytes",
    ),
    ("message.max.bytes", "max.message.bytes"),
    ("min.insync.replicas", "min.insync.replicas"),
    (
        "unclean.leader.election.enable",
        "unclean.leader.election.enable",
    ),
];
