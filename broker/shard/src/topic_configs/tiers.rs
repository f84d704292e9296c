//! The configs that decide whether a topic is uploaded to the bucket, and how much of it stays on disk.

use super::machines::machine_of;
use super::table::{
    CLEANUP_POLICY, LOCAL_RETENTION_BYTES, LOCAL_RETENTION_MS, RAFTLINE_BACKUP,
    REMOTE_COPY_LAG_BYTES, REMOTE_COPY_LAG_MS, REMOTE_LOG_COPY_DISABLE,
    REMOTE_LOG_DELETE_ON_DISABLE, REMOTE_STORAGE_ENABLE, RETENTION_BYTES, RETENTION_MS,
    SEGMENT_BYTES, SEGMENT_MS,
};
use super::tables::is_table;
use super::{Cleanup, ConfigKey, effective, invalid};
use crate::image::TopicImage;
use crate::types::{ConfigFault, ControllerError};
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use core::fmt;
use core::time::Duration;

type Configs = BTreeMap<String, String>;

/// Whether and when a topic's records are uploaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TopicUploads {
    pub mode: UploadMode,
    /// The reason why new records are not backed up. A tiered topic that opts out is still uploaded.
    pub exclusion: Option<Exclusion>,
    /// The time after which waiting records start an upload. `None` means the broker's default.
    pub lag: Option<Duration>,
    /// The waiting bytes that start an upload. `None` means a full object.
    pub lag_bytes: Option<u64>,
}

/// Whether a partition is uploaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UploadMode {
    On,
    /// The uploaded records stay readable until they expire, but no more are uploaded.
    Paused,
    /// The rows are dropped, unless they hold the only copy of a record.
    Off,
    /// The rows are dropped, and the records that only they hold are deleted.
    Discard,
}

/// The reason why backups lack a topic's new records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exclusion {
    NotSelected,
    OptedOut,
    /// Backups keep the records that are already uploaded.
    CopyDisabled,
    /// A restore empties `__transaction_state`, so backups lose nothing without it.
    TransactionState,
}

impl TopicUploads {
    /// Returns whether backups have the topic's records, or at least the uploaded ones.
    #[must_use]
    pub const fn is_backed_up(&self) -> bool {
        matches!(self.exclusion, None | Some(Exclusion::CopyDisabled))
    }
}

impl fmt::Display for Exclusion {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::NotSelected => {
                "the topic is not uploaded: set raftline.backup=true, or run `raftline backup configure --all-topics true`"
            }
            Self::OptedOut => "the topic has raftline.backup=false",
            Self::CopyDisabled => "the topic has remote.log.copy.disable=true",
            Self::TransactionState => "a restore aborts open transactions, and needs none of their state",
        })
    }
}

/// Decides how a cluster that has a bucket uploads the topic `name`.
#[must_use]
pub fn topic_uploads(name: &str, configs: &Configs, backup_all_topics: bool) -> TopicUploads {
    let is_default_choice = backup_all_topics
        || RESTORED_INTERNAL_TOPICS.contains(&name)
        || is_tiered(configs)
        || is_table(configs)
        || machine_of(configs).is_some();
    let is_paused = is_tiered(configs) && is_set(&REMOTE_LOG_COPY_DISABLE, configs);

    let exclusion = match flag(&RAFTLINE_BACKUP, configs) {
        _ if name == "__transaction_state" => Some(Exclusion::TransactionState),
        Some(false) => Some(Exclusion::OptedOut),
        _ if is_paused => Some(Exclusion::CopyDisabled),
        Some(true) => None,
        None => (!is_default_choice).then_some(Exclusion::NotSelected),
    };
    let mode = match exclusion {
        None => UploadMode::On,
        Some(Exclusion::OptedOut | Exclusion::CopyDisabled) if is_paused => UploadMode::Paused,
        Some(Exclusion::OptedOut) if is_tiered(configs) => UploadMode::On,
        Some(_) if is_set(&REMOTE_LOG_DELETE_ON_DISABLE, configs) => UploadMode::Discard,
        Some(_) => UploadMode::Off,
    };

    TopicUploads {
        mode,
        exclusion,
        lag: TIME.upload_threshold(configs).map(Duration::from_millis),
        lag_bytes: SIZE.upload_threshold(configs),
    }
}

/// Parses `remote.storage.enable`.
#[must_use]
pub fn is_tiered(configs: &Configs) -> bool {
    is_set(&REMOTE_STORAGE_ENABLE, configs)
}

/// Returns whether a broker without a bucket must refuse this value of a config.
#[must_use]
pub fn needs_bucket(name: &str, value: &str) -> bool {
    [REMOTE_STORAGE_ENABLE.name, RAFTLINE_BACKUP.name].contains(&name)
        && value.trim().eq_ignore_ascii_case("true")
}

/// Returns the value of `local.retention.ms` or `local.retention.bytes`, if it limits this topic.
pub(super) fn local_limit(key: &ConfigKey, configs: &Configs) -> Option<i64> {
    let applies = may_leave_disk(configs) && !is_set(&REMOTE_LOG_COPY_DISABLE, configs);
    key.integer(configs).filter(|limit| applies && *limit >= 0)
}

/// Returns whether the records that only the bucket has must be deleted.
pub(super) fn discards_remote(configs: &Configs) -> bool {
    !is_tiered(configs) && is_set(&REMOTE_LOG_DELETE_ON_DISABLE, configs)
}

/// Checks a topic's own configs against each other and against those that it inherits.
pub(crate) fn check_topic(topic: &TopicImage) -> Result<(), ControllerError> {
    for dimension in [TIME, SIZE] {
        dimension.check(topic)?;
    }
    Ok(())
}

/// Rejects a change that would strand the records that only the bucket has.
pub(crate) fn check_altered(
    before: &TopicImage,
    after: &TopicImage,
) -> Result<(), ControllerError> {
    let configs = &after.configs;

    if is_tiered(&before.configs) && !is_tiered(configs) && !discards_remote(configs) {
        let why = "disabling tiered storage deletes the records that only the bucket has. To confirm, also set \
            remote.log.delete.on.disable=true. To keep them and only stop uploading, set \
            remote.log.copy.disable=true instead";
        return refuse(&REMOTE_STORAGE_ENABLE, configs, why.into());
    }

    if may_leave_disk(&before.configs) && Cleanup::of(configs).compacts() {
        let why = format!(
            "the topic {} is tiered, and records that only the bucket has cannot be compacted. Set \
             cleanup.policy=delete on that topic, or first disable its tiered storage",
            before.name
        );
        return refuse(&CLEANUP_POLICY, configs, why);
    }

    Ok(())
}

/// The configs that measure a log in time, or those that measure it in bytes. `u64::MAX` stands for no limit.
struct Dimension {
    retention: ConfigKey,
    local_retention: ConfigKey,
    lag: ConfigKey,
    segment: ConfigKey,
    /// The segment size from which the broker's default starts an upload sooner.
    segment_max: u64,
}

impl Dimension {
    fn check(&self, topic: &TopicImage) -> Result<(), ControllerError> {
        let configs = &topic.configs;
        let is_own = |key: &ConfigKey| !topic.inherited.contains(key.name);
        let key = &self.local_retention;

        if is_own(key) && key.integer(configs) >= Some(0) && stays_on_disk(configs) {
            let why = "compacted topics, tables and the logs of state machines stay complete on disk; it must be -2";
            return refuse(key, configs, why.into());
        }

        // A link must be able to copy any retention from its source. The lower limit then applies.
        if !may_leave_disk(configs) || topic.is_linked() {
            return Ok(());
        }

        let total = limit(&self.retention, configs);
        let local = self.local(configs);
        if is_own(key) && local > total {
            return refuse(
                key,
                configs,
                format!(
                    "it must not exceed {}, which is {total}",
                    self.retention.name
                ),
            );
        }
        if is_own(key) && local != total && is_set(&REMOTE_LOG_COPY_DISABLE, configs) {
            let why = "with remote.log.copy.disable=true, new records stay on disk until they expire; it must be -2";
            return refuse(key, configs, why.into());
        }
        if is_own(&self.lag) && self.configured_lag(configs) > local {
            return refuse(
                &self.lag,
                configs,
                format!("it must not exceed the local retention, which is {local}"),
            );
        }

        Ok(())
    }

    fn local(&self, configs: &Configs) -> u64 {
        match self.local_retention.integer(configs) {
            Some(-2) => limit(&self.retention, configs),
            _ => limit(&self.local_retention, configs),
        }
    }

    fn configured_lag(&self, configs: &Configs) -> u64 {
        match self.lag.integer(configs) {
            Some(-1) => self.local(configs),
            _ => limit(&self.lag, configs),
        }
    }

    /// Returns the amount of waiting records that starts an upload, unless the broker's default applies.
    fn upload_threshold(&self, configs: &Configs) -> Option<u64> {
        if !is_tiered(configs) {
            return None;
        }

        let lags = [TIME, SIZE].map(|dimension| dimension.configured_lag(configs));
        if lags.contains(&0) || lags == [u64::MAX; 2] {
            // Without a lag, Kafka uploads a segment when it rolls.
            return Some(limit(&self.segment, configs)).filter(|size| *size < self.segment_max);
        }

        Some(self.configured_lag(configs).min(self.local(configs)))
    }
}

/// Returns whether the topic may have records that only the bucket holds.
#[must_use]
pub fn may_leave_disk(configs: &Configs) -> bool {
    is_tiered(configs) && !stays_on_disk(configs)
}

fn stays_on_disk(configs: &Configs) -> bool {
    Cleanup::of(configs).compacts() || is_table(configs) || machine_of(configs).is_some()
}

fn limit(key: &ConfigKey, configs: &Configs) -> u64 {
    key.parsed(configs).unwrap_or(u64::MAX)
}

fn flag(key: &ConfigKey, configs: &Configs) -> Option<bool> {
    configs
        .get(key.name)?
        .trim()
        .to_ascii_lowercase()
        .parse()
        .ok()
}

fn is_set(key: &ConfigKey, configs: &Configs) -> bool {
    configs
        .get(key.name)
        .is_some_and(|text| text.trim().eq_ignore_ascii_case("true"))
}

fn refuse(key: &ConfigKey, configs: &Configs, why: String) -> Result<(), ControllerError> {
    Err(invalid(
        key.name,
        &effective(key, configs, 1),
        ConfigFault::Value(why),
    ))
}

const RESTORED_INTERNAL_TOPICS: [&str; 3] =
    ["__audit", "__consumer_offsets", "__share_group_state"];

const TIME: Dimension = Dimension {
    retention: RETENTION_MS,
    local_retention: LOCAL_RETENTION_MS,
    lag: REMOTE_COPY_LAG_MS,
    segment: SEGMENT_MS,
    segment_max: 300_000,
};

const SIZE: Dimension = Dimension {
    retention: RETENTION_BYTES,
    local_retention: LOCAL_RETENTION_BYTES,
    lag: REMOTE_COPY_LAG_BYTES,
    segment: SEGMENT_BYTES,
    segment_max: 32 << 20,
};

#[cfg(test)]
mod tests;
