//! The configs that a link copies, and the rules for changing a linked topic's configs.

use super::machines::machine_of;
use super::table::{
    CLEANUP_POLICY, DEAD_LETTERS_ENABLE, DELETE_RETENTION_MS, MAX_COMPACTION_LAG_MS,
    MAX_MESSAGE_BYTES, MESSAGE_TIMESTAMP_AFTER_MAX_MS, MESSAGE_TIMESTAMP_BEFORE_MAX_MS,
    MESSAGE_TIMESTAMP_TYPE, MIN_CLEANABLE_DIRTY_RATIO, MIN_COMPACTION_LAG_MS, MIN_INSYNC_REPLICAS,
    RAFTLINE_LINK_OVERRIDES, RAFTLINE_READ_ONLY, RAFTLINE_TABLE, RAFTLINE_TABLE_QUOTA_BYTES,
    RAFTLINE_TABLE_REDIS_FAILOVER, RETENTION_BYTES, RETENTION_MS, SEGMENT_MS,
};
use super::tables::{TableKind, is_table};
use super::{ConfigDefault, ConfigKey, ValidValues, effective, invalid, list};
use crate::types::{ConfigFault, ControllerError, DisplayName};
use alloc::borrow::ToOwned;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString};
use core::fmt;
use raftline_proto::limits::BATCH_BYTES_MAX;

type Configs = BTreeMap<String, String>;

/// The name of the config that makes a topic reject writes.
pub const READ_ONLY: &str = RAFTLINE_READ_ONLY.name;

/// The result of translating a source topic's configs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CopiedConfigs {
    /// The configs to set on the copy.
    pub configs: Configs,
    /// For each config that is copied with another value, the reason.
    pub adjusted: BTreeMap<String, String>,
    /// For each config that is not copied and differs from Raftline's default, the reason.
    pub skipped: BTreeMap<String, String>,
}

/// The reason why a topic cannot be linked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unlinkable {
    ShardedTable,
    /// The topic is the log of the application's state machine with this name.
    Machine(String),
    /// A followed config has a value that Raftline cannot interpret. A default in its place could delete records.
    Config {
        name: &'static str,
        value: String,
    },
}

impl fmt::Display for Unlinkable {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ShardedTable => write!(formatter, "a link cannot copy a sharded table"),
            Self::Machine(name) => write!(
                formatter,
                "a link cannot copy the log of the state machine {}",
                DisplayName(name)
            ),
            Self::Config { name, value } => {
                write!(
                    formatter,
                    "Raftline does not support {name}={}",
                    DisplayName(value)
                )
            }
        }?;

        formatter.write_str(". Exclude the topic from the link")
    }
}

impl core::error::Error for Unlinkable {}

/// Translates a source topic's effective configs, which include the source's defaults, into those of its copy.
///
/// # Errors
/// Fails if the topic cannot be linked.
pub fn copied_configs(source: &Configs) -> Result<CopiedConfigs, Unlinkable> {
    check_linkable(source)?;

    let mut copied = CopiedConfigs::default();
    let source = translated(source, &mut copied);

    for (name, value) in &source {
        let value = value.trim();
        let Some(key) = followed(&source).find(|key| key.name == name.as_str()) else {
            if let Some(reason) = skip_reason(name, value) {
                copied.skipped.insert(name.clone(), reason.to_owned());
            }
            continue;
        };

        let accepted = nearest_valid(key, value).ok_or_else(|| unsupported(key, value))?;
        if accepted != value {
            let reason = format!(
                "set to {accepted}, because it must be {}",
                key.values.text()
            );
            copied.adjusted.insert(name.clone(), reason);
        }
        copied.configs.insert(name.clone(), accepted);
    }

    Ok(copied)
}

/// Returns the part of `copied` that a topic with the configs `current` lacks and does not override.
#[must_use]
pub fn outdated_configs(current: &Configs, copied: &Configs) -> Configs {
    let mut outdated = copied.clone();
    outdated
        .retain(|name, value| current.get(name) != Some(&*value) && !is_overridden(current, name));
    outdated
}

/// Parses `raftline.read.only`.
#[must_use]
pub fn is_read_only(configs: &Configs) -> bool {
    configs
        .get(READ_ONLY)
        .is_some_and(|text| text.trim().eq_ignore_ascii_case("true"))
}

/// Rejects the kinds of topic that a link cannot copy.
pub(crate) fn check_linkable(configs: &Configs) -> Result<(), Unlinkable> {
    if let Some(machine) = machine_of(configs) {
        return Err(Unlinkable::Machine(machine.to_owned()));
    }
    if TableKind::of(configs) == Some(TableKind::ShardedRedis) {
        return Err(Unlinkable::ShardedTable);
    }

    match configs.get(RAFTLINE_TABLE.name) {
        Some(kind) if RAFTLINE_TABLE.check(kind).is_err() => {
            Err(unsupported(&RAFTLINE_TABLE, kind))
        }
        Some(_) | None => Ok(()),
    }
}

/// Rejects `raftline.read.only` on a topic that the brokers must be able to write.
pub(crate) fn check_read_only(configs: &Configs, is_internal: bool) -> Result<(), ControllerError> {
    if is_read_only(configs) && (is_internal || check_linkable(configs).is_err()) {
        let why =
            "internal topics, sharded tables and the logs of state machines cannot be read-only";
        return Err(invalid(
            READ_ONLY,
            "true",
            ConfigFault::Value(why.to_owned()),
        ));
    }

    Ok(())
}

/// Rejects an operator's change to a config that `link` would change back.
pub(crate) fn check_altered(
    link: &str,
    before: &Configs,
    after: &Configs,
) -> Result<(), ControllerError> {
    for key in followed(before) {
        let value = effective(key, after, 1);
        if value != effective(key, before, 1) && !is_overridden(after, key.name) {
            let why = format!(
                "link {link} copies this config from its source. Change it there, or add {} to the topic's \
                 config {} to keep a local value",
                key.name, RAFTLINE_LINK_OVERRIDES.name
            );
            return Err(invalid(key.name, &value, ConfigFault::NotSettable(why)));
        }
    }

    Ok(())
}

/// Returns whether a linked topic with these configs takes the config `name` from its source.
pub(crate) fn is_followed(configs: &Configs, name: &str) -> bool {
    followed(configs).any(|key| key.name == name) && !is_overridden(configs, name)
}

fn is_overridden(configs: &Configs, name: &str) -> bool {
    configs
        .get(RAFTLINE_LINK_OVERRIDES.name)
        .is_some_and(|names| list(names).any(|listed| listed == name))
}

/// Returns the configs that a link keeps equal to the source's.
fn followed(configs: &Configs) -> impl Iterator<Item = &'static ConfigKey> + use<> {
    let of_tables: &'static [ConfigKey] = if is_table(configs) { TABLE_KEYS } else { &[] };
    TOPIC_KEYS.iter().chain(of_tables)
}

/// Rewrites the settings that some versions of Kafka express differently.
fn translated(source: &Configs, copied: &mut CopiedConfigs) -> Configs {
    let mut configs = source.clone();

    // Before Kafka 4.0, this config bounds each direction that has no bound of its own.
    if let Some(difference) = configs.remove("message.timestamp.difference.max.ms") {
        for key in [
            MESSAGE_TIMESTAMP_AFTER_MAX_MS,
            MESSAGE_TIMESTAMP_BEFORE_MAX_MS,
        ] {
            if !source.contains_key(key.name) || key.integer(source) == Some(i64::MAX) {
                configs.insert(key.name.to_owned(), difference.clone());
            }
        }
    }

    let policy = source.get(CLEANUP_POLICY.name);
    if policy.is_some_and(|policy| list(policy).next().is_none()) {
        for (key, value) in [
            (CLEANUP_POLICY, "delete"),
            (RETENTION_BYTES, "-1"),
            (RETENTION_MS, "-1"),
        ] {
            let reason =
                format!("set to {value}, because an empty cleanup.policy keeps all records");
            configs.insert(key.name.to_owned(), value.to_owned());
            copied.adjusted.insert(key.name.to_owned(), reason);
        }
    }

    configs
}

fn nearest_valid(key: &ConfigKey, value: &str) -> Option<String> {
    if let ValidValues::Integer { min, max } = key.values {
        return Some(value.parse::<i64>().ok()?.clamp(min, max).to_string());
    }

    key.check(value).is_ok().then(|| value.to_owned())
}

/// Returns why a config is not copied, or `None` if the copy has this value anyway.
fn skip_reason(name: &str, value: &str) -> Option<&'static str> {
    let Some(key) = ConfigKey::find(name) else {
        return Some("Raftline has no such config");
    };

    if matches!(key.default, ConfigDefault::Value(default) if default == value) {
        None
    } else if let ValidValues::Only { why, .. } = key.values {
        Some(why)
    } else if name == MIN_INSYNC_REPLICAS.name {
        Some("Raftline waits for a majority of the copy's replicas")
    } else if key.check(value).is_err() {
        Some("Raftline does not support this value")
    } else {
        Some("each cluster sets this config for itself")
    }
}

fn unsupported(key: &ConfigKey, value: &str) -> Unlinkable {
    Unlinkable::Config {
        name: key.name,
        value: value.to_owned(),
    }
}

/// A copy gets the limit that takes effect.
const COPIED_MESSAGE_BYTES: ConfigKey = ConfigKey {
    values: ValidValues::Integer {
        min: 1,
        max: BATCH_BYTES_MAX as i64,
    },
    ..MAX_MESSAGE_BYTES
};

const TOPIC_KEYS: &[ConfigKey] = &[
    CLEANUP_POLICY,
    DEAD_LETTERS_ENABLE,
    DELETE_RETENTION_MS,
    MAX_COMPACTION_LAG_MS,
    COPIED_MESSAGE_BYTES,
    MESSAGE_TIMESTAMP_AFTER_MAX_MS,
    MESSAGE_TIMESTAMP_BEFORE_MAX_MS,
    MESSAGE_TIMESTAMP_TYPE,
    MIN_CLEANABLE_DIRTY_RATIO,
    MIN_COMPACTION_LAG_MS,
    RETENTION_BYTES,
    RETENTION_MS,
    SEGMENT_MS,
];

const TABLE_KEYS: &[ConfigKey] = &[
    RAFTLINE_TABLE,
    RAFTLINE_TABLE_QUOTA_BYTES,
    RAFTLINE_TABLE_REDIS_FAILOVER,
];
