//! Topic configs: their Kafka names, valid values and defaults, and the settings that the broker derives from them.
//!
//! A value is accepted only if the topic really behaves as the value says. If Raftline supports only one behaviour for
//! a config, it accepts that value and rejects others with the reason. A value that asks for a weaker guarantee than
//! Raftline gives is accepted too, such as fewer fsyncs or fewer replicas to wait for. Every default is valid, so a
//! client can read all configs and write them back. Configs for Kafka's own file layout are stored and reported but
//! have no effect, as their documentation says. [`capped`] has two exceptions, which are accepted with a warning.
//!
//! This file has [`ConfigKey`], the validation and [`Settings`]; [`tables`] has the rules for topics that are key-value
//! tables, and [`machines`] those for the logs of state machines. [`table`] lists all keys. A test compares that list
//! with `docs/topic-configs.md`.

pub mod capped;
pub mod defaults;
pub mod links;
pub mod machines;
pub mod notifications;
pub mod options;
pub mod regions;
pub mod table;
pub mod tables;
pub mod tiers;

use crate::image::TopicImage;
use crate::types::{ConfigFault, ControllerError, Durability, LogConfig};
use alloc::borrow::ToOwned;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use raftline_proto::batch::RecordPart;
use raftline_proto::limits::BATCH_BYTES_MAX;
use raftline_proto::links::CopyPhase;
use raftline_proto::time::Timestamp;

pub use table::CONFIG_KEYS;
use table::{
    CLEANUP_POLICY, CONFLUENT_KEY_SCHEMA_VALIDATION, CONFLUENT_KEY_SUBJECT_NAME_STRATEGY,
    CONFLUENT_VALUE_SCHEMA_VALIDATION, CONFLUENT_VALUE_SUBJECT_NAME_STRATEGY, DELETE_RETENTION_MS,
    MAX_COMPACTION_LAG_MS, MAX_MESSAGE_BYTES, MESSAGE_TIMESTAMP_AFTER_MAX_MS,
    MESSAGE_TIMESTAMP_BEFORE_MAX_MS, MESSAGE_TIMESTAMP_TYPE, MIN_CLEANABLE_DIRTY_RATIO,
    MIN_COMPACTION_LAG_MS, MIN_INSYNC_REPLICAS, RAFTLINE_DURABILITY, RAFTLINE_VALIDATE_COMPRESSED,
    RETENTION_BYTES, RETENTION_MS, SEGMENT_BYTES, SEGMENT_MS, SUBJECT_NAME_STRATEGIES,
};

/// The definition of one topic or broker config.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConfigKey {
    /// Kafka's name for the config. Raftline's own topic configs start with `raftline.`.
    pub name: &'static str,
    /// The type that is reported to Kafka's tools.
    pub kind: ConfigKind,
    /// The value that applies while the config is unset.
    pub default: ConfigDefault,
    pub values: ValidValues,
    /// The description that is shown to users.
    pub documentation: &'static str,
}

/// The type of a config's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigKind {
    /// `true` or `false`.
    Boolean,
    /// A plain string.
    Text,
    /// A 32-bit integer.
    Int,
    /// A 64-bit integer.
    Long,
    /// A floating-point number.
    Double,
    /// A comma-separated list.
    List,
}

/// The value of a config that is not set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigDefault {
    /// A fixed value.
    Value(&'static str),
    /// The default is the number of replicas that have a record when `acks=all` is acknowledged. That is a majority, or
    /// one if `raftline.durability` does not wait for followers.
    ReplicasAwaited,
}

/// The values that a config accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValidValues {
    /// Integers from `min` through `max`.
    Integer { min: i64, max: i64 },
    /// Numbers from 0 through 1.
    Fraction,
    /// One of these words.
    Words(&'static [&'static str]),
    /// A comma-separated list of one or more of these words.
    AnyOf(&'static [&'static str]),
    /// Any text. The string describes the expected content.
    Free(&'static str),
    /// Only one value is accepted, because the broker supports no other behaviour.
    Only {
        value: &'static str,
        /// The reason why other values are rejected.
        why: &'static str,
    },
}

impl ConfigKey {
    /// Looks up a topic config by name.
    #[must_use]
    pub fn find(name: &str) -> Option<&'static Self> {
        CONFIG_KEYS.iter().find(|key| key.name == name)
    }

    /// Returns this config's default for a topic with the given other `configs` and number of `replicas`.
    #[must_use]
    pub fn default_for(&self, configs: &BTreeMap<String, String>, replicas: usize) -> String {
        if self.name == MAX_COMPACTION_LAG_MS.name
            && let Some(lag_ms) = tables::default_compaction_lag_ms_max(configs)
        {
            return lag_ms.to_string();
        }

        match self.default {
            ConfigDefault::Value(value) => value.to_owned(),
            ConfigDefault::ReplicasAwaited => {
                replicas_awaited(durability(configs), replicas).to_string()
            }
        }
    }

    /// Validates a value. As in Kafka, surrounding whitespace and the case of `true` and `false` are ignored.
    ///
    /// # Errors
    /// Returns a message with the problem and the valid values.
    pub fn check(&self, text: &str) -> Result<(), String> {
        let text = text.trim();
        let (fits, why) = match self.values {
            ValidValues::Integer { min, max } => match text.parse::<i64>() {
                Ok(value) => (min <= value && value <= max, "out of range"),
                Err(_) => (false, "not a whole number"),
            },
            ValidValues::Fraction => match text.parse::<f64>() {
                Ok(value) => ((0.0..=1.0).contains(&value), "out of range"),
                Err(_) => (false, "not a number"),
            },
            ValidValues::Words(words) if self.kind == ConfigKind::Boolean => (
                words.iter().any(|word| word.eq_ignore_ascii_case(text)),
                "unknown value",
            ),
            ValidValues::Words(words) => (words.contains(&text), "unknown value"),
            ValidValues::AnyOf(words) => (
                list(text).next().is_some() && list(text).all(|word| words.contains(&word)),
                "unknown value",
            ),
            ValidValues::Free(_) => return Ok(()),
            ValidValues::Only { value, why } => match self.kind {
                ConfigKind::Boolean => (text.eq_ignore_ascii_case(value), why),
                ConfigKind::Text
                | ConfigKind::Int
                | ConfigKind::Long
                | ConfigKind::Double
                | ConfigKind::List => (text == value, why),
            },
        };

        if fits {
            Ok(())
        } else {
            Err(format!("{why}; it must be {}", self.values.text()))
        }
    }

    /// Returns a value as Kafka reports it: trimmed, with a boolean in lower case and each item of a list once.
    #[must_use]
    pub fn normalized(&self, text: &str) -> String {
        let text = text.trim();
        let normal = match self.kind {
            ConfigKind::Boolean => Some(text.to_ascii_lowercase()),
            ConfigKind::Int | ConfigKind::Long => text.parse::<i64>().ok().map(|it| it.to_string()),
            ConfigKind::List => changed_list(self, "", text, ListChange::Append),
            ConfigKind::Double | ConfigKind::Text => None,
        };

        normal.unwrap_or_else(|| text.to_owned())
    }

    fn integer(&self, configs: &BTreeMap<String, String>) -> Option<i64> {
        self.parsed(configs)
    }

    /// Parses a fraction and returns it in millionths.
    fn millionths(&self, configs: &BTreeMap<String, String>) -> u32 {
        let fraction: f64 = self.parsed(configs).unwrap_or_default();
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "from 0 to a million"
        )]
        let millionths = (fraction * f64::from(RATIO_ONE)) as u32;
        millionths.min(RATIO_ONE)
    }

    /// Returns the configured or the default value, if it parses as `T`.
    pub(crate) fn parsed<T: core::str::FromStr>(
        &self,
        configs: &BTreeMap<String, String>,
    ) -> Option<T> {
        let set = configs
            .get(self.name)
            .filter(|text| self.check(text).is_ok());
        let default = match self.default {
            ConfigDefault::Value(value) => Some(value),
            ConfigDefault::ReplicasAwaited => None,
        };
        set.map(String::as_str)
            .or(default)
            .and_then(|text| text.trim().parse().ok())
    }
}

impl ValidValues {
    /// Describes the accepted values for users.
    #[must_use]
    pub fn text(&self) -> String {
        match self {
            Self::Integer {
                min: -1,
                max: i64::MAX,
            } => "-1 (no limit) or more".to_owned(),
            Self::Integer { min, max: i64::MAX } => format!("{min} or more"),
            Self::Integer { min, max } => format!("from {min} to {max}"),
            Self::Fraction => "from 0 to 1".to_owned(),
            Self::Words(words) => format!("one of {}", words.join(", ")),
            Self::AnyOf(words) => format!("one or more of {}", words.join(", ")),
            Self::Only { value: "", .. } => "empty".to_owned(),
            Self::Only { value, .. } | Self::Free(value) => (*value).to_owned(),
        }
    }
}

/// Validates one topic config, independently of the others.
///
/// # Errors
/// [`ControllerError::InvalidConfig`], with the problem and the valid values.
pub fn check_config(name: &str, value: &str) -> Result<(), ControllerError> {
    let fault = match ConfigKey::find(defaults::fallback_of(name).unwrap_or(name)) {
        Some(key) => match key.check(value) {
            Ok(()) => return Ok(()),
            Err(why) => ConfigFault::Value(why),
        },
        None => unknown(),
    };
    Err(invalid(name, value, fault))
}

/// Checks that a topic config with this name exists.
///
/// # Errors
/// [`ControllerError::InvalidConfig`].
pub fn check_config_name(name: &str) -> Result<(), ControllerError> {
    ConfigKey::find(name)
        .map(drop)
        .ok_or_else(|| invalid(name, "", unknown()))
}

fn unknown() -> ConfigFault {
    ConfigFault::Unknown {
        names: CONFIG_KEYS.map(|key| key.name).join(", "),
    }
}

/// Checks that a topic's individually valid configs are consistent with each other and with its number of `replicas`.
///
/// # Errors
/// [`ControllerError::InvalidConfig`], with the problem and the valid values.
pub fn check_config_combination(
    configs: &BTreeMap<String, String>,
    replicas: usize,
) -> Result<(), ControllerError> {
    let refuse = |key: &ConfigKey, why: String| {
        let value = configs.get(key.name).map_or("", String::as_str);
        Err(invalid(key.name, value, ConfigFault::Value(why)))
    };

    if let Some(wanted) = MIN_INSYNC_REPLICAS.integer(configs) {
        let durability = durability(configs);
        let awaited = replicas_awaited(durability, replicas);

        // Kafka caps the value at the replication factor. A majority of one or two replicas is all of them.
        let awaits_all =
            replicas <= 2 && matches!(durability, Durability::Quorum | Durability::Memory);
        if !awaits_all && usize::try_from(wanted).is_ok_and(|wanted| wanted > awaited) {
            let why = match durability {
                Durability::Quorum | Durability::Memory => format!(
                    "acks=all waits for a majority, which is {awaited} of the topic's {replicas} replicas. \
                     Use {awaited} or less"
                ),
                Durability::Leader | Durability::None => format!(
                    "with {0}={1}, acks=all waits for the leader only. To require more replicas, first set \
                     {0}=quorum",
                    RAFTLINE_DURABILITY.name,
                    durability_name(durability)
                ),
            };

            return refuse(&MIN_INSYNC_REPLICAS, why);
        }
    }

    let lag = |key: &ConfigKey| key.integer(configs).unwrap_or_default();
    if lag(&MIN_COMPACTION_LAG_MS) > lag(&MAX_COMPACTION_LAG_MS) {
        return refuse(
            &MIN_COMPACTION_LAG_MS,
            format!("it must not exceed {}", MAX_COMPACTION_LAG_MS.name),
        );
    }

    Ok(())
}

pub(crate) fn invalid(name: &str, value: &str, fault: ConfigFault) -> ControllerError {
    ControllerError::InvalidConfig {
        name: name.to_owned(),
        value: value.to_owned(),
        fault,
    }
}

/// Returns the topic's value of `key`, or the default if it is unset.
#[must_use]
pub fn effective(key: &ConfigKey, configs: &BTreeMap<String, String>, replicas: usize) -> String {
    match configs.get(key.name) {
        Some(value) => key.normalized(value),
        None => key.default_for(configs, replicas),
    }
}

/// A topic's configs, parsed into the form that the shard uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The size of the largest accepted batch.
    pub message_bytes_max: u32,
    /// How long records are kept. `None` means forever.
    pub retention_ms: Option<i64>,
    /// How many bytes are kept. `None` means no limit.
    pub retention_bytes: Option<u64>,
    /// How long uploaded records stay on disk. `None` leaves them there until they are deleted.
    pub local_retention_ms: Option<i64>,
    /// How many bytes stay on disk once they are uploaded. `None` means no limit of its own.
    pub local_retention_bytes: Option<u64>,
    /// Whether tiering was disabled, so that the records that only the bucket has must be deleted.
    pub discards_remote: bool,
    /// The size at which a segment is sealed.
    pub segment_bytes: u64,
    /// A segment is also sealed when the next record is this much newer than its first record.
    pub segment_ms: i64,
    pub cleanup: Cleanup,
    /// The uncompacted fraction of a log at which compaction starts, in millionths.
    pub dirty_ratio_millionths: u32,
    /// The minimum age of a record before it may be compacted.
    pub compaction_lag_ms_min: i64,
    /// The age at which a record is compacted regardless of the dirty ratio. `None` means no limit.
    pub compaction_lag_ms_max: Option<i64>,
    /// How long tombstones are kept.
    pub delete_retention_ms: i64,
    /// Whether the topic is the log of an application's state machine.
    pub is_machine_log: bool,
    pub is_table: bool,
    /// The value of `raftline.validate.compressed`.
    pub validates_compressed: bool,
    /// The value of `raftline.read.only`.
    pub is_read_only: bool,
    /// The generation and the phase of the topic's current or last link.
    pub link: Option<(u32, CopyPhase)>,
}

/// The value of `cleanup.policy`, which determines how old records are removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cleanup {
    /// Whole segments are deleted by age and size.
    Delete,
    /// A record is removed when a later one has the same key.
    Compact,
    /// Both compaction and deletion apply.
    CompactAndDelete,
}

impl Cleanup {
    /// Parses `cleanup.policy` from a topic's configs.
    #[must_use]
    pub fn of(configs: &BTreeMap<String, String>) -> Self {
        let words = configs
            .get(CLEANUP_POLICY.name)
            .filter(|text| CLEANUP_POLICY.check(text).is_ok());
        let has = |wanted| words.is_some_and(|text| list(text).any(|word| word == wanted));
        match (has("compact"), has("delete")) {
            (false, _) => Self::Delete,
            (true, false) => Self::Compact,
            (true, true) => Self::CompactAndDelete,
        }
    }

    /// Returns whether the topic is compacted. Every record must then have a key.
    #[must_use]
    pub const fn compacts(self) -> bool {
        matches!(self, Self::Compact | Self::CompactAndDelete)
    }

    /// Returns whether records can be deleted by age, by size, or on request.
    #[must_use]
    pub const fn deletes(self) -> bool {
        matches!(self, Self::Delete | Self::CompactAndDelete)
    }
}

impl Settings {
    /// Parses a topic's configs. A config that is missing or has an invalid value gets its default. A value can be
    /// invalid here if a newer Raftline version wrote it.
    #[must_use]
    pub fn of(configs: &BTreeMap<String, String>) -> Self {
        let value = |key: &ConfigKey| key.integer(configs).unwrap_or_default();
        let cleanup = Cleanup::of(configs);
        let message_bytes = u32::try_from(value(&MAX_MESSAGE_BYTES)).unwrap_or(u32::MAX);

        Self {
            message_bytes_max: message_bytes.min(BATCH_BYTES_MAX),
            retention_ms: Some(value(&RETENTION_MS)).filter(|ms| *ms >= 0 && cleanup.deletes()),
            retention_bytes: u64::try_from(value(&RETENTION_BYTES))
                .ok()
                .filter(|_| cleanup.deletes()),
            local_retention_ms: tiers::local_limit(&table::LOCAL_RETENTION_MS, configs),
            local_retention_bytes: tiers::local_limit(&table::LOCAL_RETENTION_BYTES, configs)
                .map(i64::unsigned_abs),
            discards_remote: tiers::discards_remote(configs),
            segment_bytes: value(&SEGMENT_BYTES).unsigned_abs(),
            segment_ms: value(&SEGMENT_MS),
            cleanup,
            dirty_ratio_millionths: MIN_CLEANABLE_DIRTY_RATIO.millionths(configs),
            compaction_lag_ms_min: value(&MIN_COMPACTION_LAG_MS),
            compaction_lag_ms_max: effective(&MAX_COMPACTION_LAG_MS, configs, 1)
                .trim()
                .parse()
                .ok()
                .filter(|ms| (1..i64::MAX).contains(ms)),
            delete_retention_ms: value(&DELETE_RETENTION_MS),
            is_table: tables::is_table(configs),
            is_machine_log: machines::machine_of(configs).is_some(),
            validates_compressed: validates_compressed(configs),
            is_read_only: links::is_read_only(configs),
            link: None,
        }
    }

    /// Returns a topic's settings, including its link.
    #[must_use]
    pub fn of_topic(topic: &TopicImage) -> Self {
        Self {
            link: topic
                .link
                .as_ref()
                .map(|link| (link.generation, link.phase)),
            ..Self::of(&topic.configs)
        }
    }

    /// Returns the storage settings for the topic's logs.
    #[must_use]
    pub const fn log_config(&self) -> LogConfig {
        LogConfig {
            segment_bytes: self.segment_bytes,
            segment_ms: self.segment_ms,
            checks_headers: self.validates_compressed,
        }
    }
}

/// The source of a topic's record timestamps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimestampType {
    /// The producer sets the timestamp.
    CreateTime,
    /// The leader sets the timestamp when it accepts the batch.
    LogAppendTime,
}

/// Parses `message.timestamp.type`. The code that accepts batches from clients stamps them accordingly.
#[must_use]
pub fn timestamp_type(configs: &BTreeMap<String, String>) -> TimestampType {
    match configs
        .get(MESSAGE_TIMESTAMP_TYPE.name)
        .map(|text| text.trim())
    {
        Some("LogAppendTime") => TimestampType::LogAppendTime,
        Some(_) | None => TimestampType::CreateTime,
    }
}

/// The rule that names the subject under which a key's or value's schema must be registered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubjectNameStrategy {
    /// The topic name followed by `-key` or `-value`.
    Topic,
    /// The name of the record's type.
    Record,
    /// The topic name and the type name, joined by a dash.
    TopicRecord,
}

/// Returns the strategy with which the schemas of keys or values are validated, or `None` if their validation is off.
#[must_use]
pub fn schema_validation(
    configs: &BTreeMap<String, String>,
    part: RecordPart,
) -> Option<SubjectNameStrategy> {
    let (validation, strategy) = match part {
        RecordPart::Key => (
            CONFLUENT_KEY_SCHEMA_VALIDATION,
            CONFLUENT_KEY_SUBJECT_NAME_STRATEGY,
        ),
        RecordPart::Value => (
            CONFLUENT_VALUE_SCHEMA_VALIDATION,
            CONFLUENT_VALUE_SUBJECT_NAME_STRATEGY,
        ),
    };

    let is_on = configs
        .get(validation.name)?
        .trim()
        .eq_ignore_ascii_case("true");
    let [_, record, topic_record] = SUBJECT_NAME_STRATEGIES;
    let strategy = match configs.get(strategy.name).map(|text| text.trim()) {
        Some(name) if name == record => SubjectNameStrategy::Record,
        Some(name) if name == topic_record => SubjectNameStrategy::TopicRecord,
        Some(_) | None => SubjectNameStrategy::Topic,
    };

    is_on.then_some(strategy)
}

/// Returns the inclusive range of valid record timestamps for a batch that arrives at `now`. Returns `None` if any
/// timestamp is valid, which includes topics where the broker sets it.
#[must_use]
pub fn valid_timestamp_range(
    configs: &BTreeMap<String, String>,
    now: Timestamp,
) -> Option<(Timestamp, Timestamp)> {
    let ms = |key: &ConfigKey| key.integer(configs).unwrap_or(i64::MAX);
    let before = ms(&MESSAGE_TIMESTAMP_BEFORE_MAX_MS);
    let after = ms(&MESSAGE_TIMESTAMP_AFTER_MAX_MS);
    let is_bounded = before < i64::MAX || after < i64::MAX;
    let bounds = (
        Timestamp(if before < i64::MAX {
            now.get().saturating_sub(before)
        } else {
            i64::MIN
        }),
        Timestamp(now.get().saturating_add(after)),
    );
    (is_bounded && timestamp_type(configs) == TimestampType::CreateTime).then_some(bounds)
}

/// Parses `raftline.durability`, which determines what a Kafka producer's `acks=all` waits for.
#[must_use]
pub fn durability(configs: &BTreeMap<String, String>) -> Durability {
    match configs
        .get(RAFTLINE_DURABILITY.name)
        .map(|text| text.trim())
    {
        Some("memory") => Durability::Memory,
        Some("leader") => Durability::Leader,
        Some("none") => Durability::None,
        Some(_) | None => Durability::Quorum,
    }
}

/// Parses `raftline.validate.compressed`, which defaults to true.
#[must_use]
pub fn validates_compressed(configs: &BTreeMap<String, String>) -> bool {
    configs
        .get(RAFTLINE_VALIDATE_COMPRESSED.name)
        .is_none_or(|text| !text.trim().eq_ignore_ascii_case("false"))
}

/// Returns the config value that [`durability`] parses as this level.
const fn durability_name(durability: Durability) -> &'static str {
    match durability {
        Durability::Quorum => "quorum",
        Durability::Memory => "memory",
        Durability::Leader => "leader",
        Durability::None => "none",
    }
}

/// Returns how many replicas are guaranteed to have a record once `acks=all` is acknowledged.
const fn replicas_awaited(durability: Durability, replicas: usize) -> usize {
    match durability {
        Durability::Quorum | Durability::Memory => replicas / 2 + 1,
        Durability::Leader | Durability::None => 1,
    }
}

/// Appends the missing `words` to a list config or subtracts them, as IncrementalAlterConfigs requires. Returns `None`
/// if the config is not a list.
#[must_use]
pub fn changed_list(
    key: &ConfigKey,
    value: &str,
    words: &str,
    change: ListChange,
) -> Option<String> {
    let mut changed: Vec<&str> = list(value).collect();
    let words: Vec<&str> = list(words).collect();
    match change {
        ListChange::Append => {
            for word in words {
                if !changed.contains(&word) {
                    changed.push(word);
                }
            }
        }
        ListChange::Subtract => changed.retain(|word| !words.contains(word)),
    }

    (key.kind == ConfigKind::List).then(|| changed.join(","))
}

/// Splits a comma-separated list into its trimmed, non-empty items.
fn list(text: &str) -> impl Iterator<Item = &str> {
    text.split(',')
        .map(str::trim)
        .filter(|word| !word.is_empty())
}

/// An incremental change to a list config.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListChange {
    /// Adds the items that are not in the list yet.
    Append,
    /// Removes the items from the list.
    Subtract,
}

/// The value 1.0 of `min.cleanable.dirty.ratio`, which is stored in millionths.
pub(crate) const RATIO_ONE: u32 = 1_000_000;

#[cfg(test)]
mod tests;
