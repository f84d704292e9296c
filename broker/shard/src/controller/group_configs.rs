//! The configs of groups. They are stored in the metadata, so they can be set before the group exists.

pub mod authors;
mod inert;

use super::situation::{Plan, at_most, at_most_bytes, check_value_length};
use super::topic_names::check_topic_name;
use crate::image::{MetadataImage, TopicImage};
use crate::limits::{CONFIGURED_GROUPS_MAX, SHARE_GROUP_ID_BYTES_MAX, UNFINISHED_RECORDS_MAX};
use crate::topic_configs::table::DEAD_LETTERS_ENABLE;
use crate::topic_configs::{Cleanup, ConfigDefault, ConfigKey, ConfigKind, ValidValues, invalid};
use crate::types::{ConfigFault, ControllerReply};
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString};
use authors::{AUTHOR, is_author};
use core::fmt;
use core::time::Duration;
use raftline_proto::limits::TEXT_BYTES_MAX;
use raftline_proto::metadata::MetadataRecord;
use raftline_proto::transactions::Isolation;

/// The record header that holds a due time, unless a group names another.
pub const DEFAULT_DUE_HEADER: &str = "raftline-due";

/// The effective configs of one share group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareSettings {
    pub session_timeout: Duration,
    pub heartbeat_interval: Duration,
    pub lock_duration: Duration,
    pub deliveries_max: u16,
    /// The most unfinished records in one partition.
    pub unfinished_max: usize,
    pub start: StartPosition,
    pub isolation: Isolation,
    pub allows_renewal: bool,
    /// The delay after the first failed delivery.
    pub backoff: Duration,
    /// The delay up to which `backoff` doubles.
    pub backoff_max: Duration,
    /// The name of the header that holds a record's due time.
    pub due_header: Option<String>,
    pub age_max: Option<Duration>,
    pub dead_letter_topic: Option<String>,
    /// Whether a dead letter has the record's key, value and headers.
    pub copies_records: bool,
    /// The retention of the topic that a queue reads, if it is limited. It is no config of the group.
    pub retention_ms: Option<i64>,
}

/// Where a group starts to read a partition for which it has no progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartPosition {
    Earliest,
    Latest,
    /// At the first record that is at most this old.
    Ago(Duration),
}

impl ShareSettings {
    #[must_use]
    pub fn of_group(image: &MetadataImage, group: &str) -> Self {
        Self::of(image.group_configs.get(group).unwrap_or(&BTreeMap::new()))
    }

    #[must_use]
    pub fn of(configs: &BTreeMap<String, String>) -> Self {
        let millis = |key: &ConfigKey| key.parsed(configs).map(Duration::from_millis);
        let text = |key: &ConfigKey| {
            key.parsed::<String>(configs)
                .filter(|text| !text.is_empty())
        };
        let is = |key: &ConfigKey, word: &str| {
            text(key).is_some_and(|text| text.eq_ignore_ascii_case(word))
        };

        Self {
            session_timeout: millis(&SESSION_TIMEOUT).unwrap_or_default(),
            heartbeat_interval: millis(&HEARTBEAT_INTERVAL).unwrap_or_default(),
            lock_duration: millis(&LOCK_DURATION).unwrap_or_default(),
            deliveries_max: DELIVERY_LIMIT.parsed(configs).unwrap_or_default(),
            unfinished_max: RECORD_LOCKS.parsed(configs).unwrap_or_default(),
            start: text(&OFFSET_RESET)
                .and_then(|text| start_position(&text))
                .unwrap_or(StartPosition::Latest),
            isolation: match is(&ISOLATION, "read_committed") {
                true => Isolation::ReadCommitted,
                false => Isolation::ReadUncommitted,
            },
            allows_renewal: is(&RENEWAL, "true"),
            backoff: millis(&BACKOFF).unwrap_or_default(),
            backoff_max: millis(&BACKOFF_MAX).unwrap_or_default(),
            due_header: text(&DUE_HEADER),
            age_max: millis(&AGE_MAX),
            dead_letter_topic: text(&DEAD_LETTER_TOPIC),
            copies_records: is(&COPY_RECORD, "true"),
            retention_ms: None,
        }
    }

    /// Returns the delay after a record's delivery number `deliveries` has failed.
    #[must_use]
    pub fn backoff_after(&self, deliveries: u16) -> Duration {
        let factor = 1 << deliveries.saturating_sub(1).min(31);
        self.backoff
            .saturating_mul(factor)
            .min(self.backoff_max)
            .max(self.backoff)
    }
}

/// Returns all configs that a group accepts, including Kafka's that have no effect.
pub fn known_keys() -> impl Iterator<Item = &'static ConfigKey> {
    GROUP_CONFIG_KEYS.iter().chain(&inert::INERT_KEYS)
}

/// Returns a duration if the group has set it itself.
#[must_use]
pub fn own_duration(configs: &BTreeMap<String, String>, key: &ConfigKey) -> Option<Duration> {
    configs
        .get(key.name)?
        .trim()
        .parse()
        .ok()
        .map(Duration::from_millis)
}

/// A topic, by name, that cannot hold dead-letter records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UnfitDeadLetterTopic {
    NotEnabled(String),
    Compacted(String),
}

impl fmt::Display for UnfitDeadLetterTopic {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotEnabled(name) => write!(
                formatter,
                "the topic {name} does not accept dead-letter records: set its config {} to true",
                DEAD_LETTERS_ENABLE.name
            ),
            Self::Compacted(name) => write!(
                formatter,
                "the topic {name} is compacted, which would lose dead-letter records: set its \
                 cleanup.policy to delete"
            ),
        }
    }
}

impl core::error::Error for UnfitDeadLetterTopic {}

/// Checks that share groups may write dead letters to a topic.
///
/// # Errors
/// Returns the cause and the next step.
pub fn check_dead_letter_topic(topic: &TopicImage) -> Result<(), UnfitDeadLetterTopic> {
    let name = &topic.name;
    let key = DEAD_LETTERS_ENABLE.name;
    if !topic
        .configs
        .get(key)
        .is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
    {
        Err(UnfitDeadLetterTopic::NotEnabled(name.clone()))
    } else if Cleanup::of(&topic.configs).compacts() {
        Err(UnfitDeadLetterTopic::Compacted(name.clone()))
    } else {
        Ok(())
    }
}

/// Plans a change of a group's configs.
pub(super) fn alter(
    image: &MetadataImage,
    group: &str,
    changes: &BTreeMap<String, Option<String>>,
) -> Plan {
    at_most_bytes(
        "length of a share group's id",
        group.len(),
        SHARE_GROUP_ID_BYTES_MAX,
        "Use a shorter id",
    )?;

    let before = image.group_configs.get(group).cloned().unwrap_or_default();
    let mut configs = before.clone();
    for (name, value) in changes {
        let Some(value) = value else {
            if !is_author(name) {
                configs.remove(name);
            }
            continue;
        };

        if name == AUTHOR {
            at_most_bytes(
                "length of the user's name, groups and address",
                value.len(),
                TEXT_BYTES_MAX,
                "Log in as a user with a shorter name or fewer groups",
            )?;
            continue;
        }

        check_value_length(name, value, VALUE_BYTES_MAX)?;
        let Some(key) = known_keys().find(|key| key.name == name) else {
            let names = GROUP_CONFIG_KEYS.map(|key| key.name).join(", ");
            return Err(invalid(name, value, ConfigFault::UnknownForGroup { names }));
        };

        let fault = if group.is_empty() {
            ConfigFault::NotSettable
        } else {
            ConfigFault::Value
        };
        check(image, group, key, value.trim()).map_err(|why| invalid(name, value, fault(why)))?;
        configs.insert(name.clone(), value.clone());
    }

    authors::record(&mut configs, changes);

    let settings = ShareSettings::of(&configs);
    if settings.heartbeat_interval >= settings.session_timeout {
        let interval = settings.heartbeat_interval.as_millis();
        let timeout = settings.session_timeout.as_millis();
        let (name, value, why) = if changes.contains_key(SESSION_TIMEOUT.name) {
            (
                SESSION_TIMEOUT.name,
                timeout,
                format!(
                    "it must exceed {}, which is {interval}",
                    HEARTBEAT_INTERVAL.name
                ),
            )
        } else {
            (
                HEARTBEAT_INTERVAL.name,
                interval,
                format!(
                    "it must be below {}, which is {timeout}",
                    SESSION_TIMEOUT.name
                ),
            )
        };

        return Err(invalid(name, &format!("{value}"), ConfigFault::Value(why)));
    }

    if let Some(interval) = own_duration(&configs, &CONSUMER_HEARTBEAT_INTERVAL)
        && let Some(timeout) = own_duration(&configs, &CONSUMER_SESSION_TIMEOUT)
        && interval >= timeout
    {
        let name = CONSUMER_HEARTBEAT_INTERVAL.name;
        let why = format!(
            "it must be below {}, which is {}",
            CONSUMER_SESSION_TIMEOUT.name,
            timeout.as_millis()
        );
        return Err(invalid(name, &configs[name], ConfigFault::Value(why)));
    }

    if before.is_empty() && !configs.is_empty() {
        at_most(
            "number of groups in the cluster that have their own configs",
            image.group_configs.len() + 1,
            CONFIGURED_GROUPS_MAX,
            "Reset the configs of unused groups first",
        )?;
    }

    let record = (configs != before).then(|| MetadataRecord::GroupConfigured {
        group: group.into(),
        configs,
    });
    Ok((record.into_iter().collect(), ControllerReply::Done))
}

fn check(image: &MetadataImage, group: &str, key: &ConfigKey, value: &str) -> Result<(), String> {
    if group.is_empty() {
        return Err("the group id is empty. Name the group to configure".into());
    }

    key.check(value)?;
    if *key == OFFSET_RESET && start_position(value).is_none() {
        return Err(format!("it must be {}", key.values.text()));
    }

    if *key == DEAD_LETTER_TOPIC && !value.is_empty() {
        check_topic_name(value).map_err(|error| error.to_string())?;
        if !value.starts_with(DEAD_LETTER_PREFIX) {
            return Err(format!(
                "the name of a dead-letter topic must start with `{DEAD_LETTER_PREFIX}`"
            ));
        }

        image
            .topics
            .named(value)
            .map_or(Ok(()), |topic| check_dead_letter_topic(topic))
            .map_err(|error| error.to_string())?;
    }

    Ok(())
}

fn start_position(text: &str) -> Option<StartPosition> {
    match text {
        "earliest" => Some(StartPosition::Earliest),
        "latest" => Some(StartPosition::Latest),
        _ => iso_duration(&text.strip_prefix("by_duration:")?.to_ascii_uppercase())
            .map(StartPosition::Ago),
    }
}

/// Parses a duration in the form `PnDTnHnMn.nS` (ISO 8601), in which each part is optional.
fn iso_duration(text: &str) -> Option<Duration> {
    let parts = text
        .strip_prefix('P')
        .filter(|parts| parts.ends_with(['D', 'H', 'M', 'S']))?;
    let (days, time) = parts.split_once('T').unwrap_or((parts, ""));

    let mut seconds = 0.0;
    for (mut rest, units) in [
        (days, &[('D', 86_400.0)][..]),
        (time, &[('H', 3600.0), ('M', 60.0), ('S', 1.0)]),
    ] {
        for (letter, unit) in units {
            if let Some((number, after)) = rest.split_once(*letter) {
                seconds += number.parse::<f64>().ok().filter(|number| *number >= 0.0)? * unit;
                rest = after;
            }
        }
        rest.is_empty().then_some(())?;
    }

    Duration::try_from_secs_f64(seconds).ok()
}

const fn key(
    name: &'static str,
    (kind, values): (ConfigKind, ValidValues),
    default: &'static str,
    documentation: &'static str,
) -> ConfigKey {
    ConfigKey {
        name,
        kind,
        default: ConfigDefault::Value(default),
        values,
        documentation,
    }
}

const fn int(min: i64, max: i64) -> (ConfigKind, ValidValues) {
    (
        if max > i32::MAX as i64 {
            ConfigKind::Long
        } else {
            ConfigKind::Int
        },
        ValidValues::Integer { min, max },
    )
}

const fn text(description: &'static str) -> (ConfigKind, ValidValues) {
    (ConfigKind::Text, ValidValues::Free(description))
}

const SWITCH: (ConfigKind, ValidValues) =
    (ConfigKind::Boolean, ValidValues::Words(&["true", "false"]));
const DAY_MS: i64 = 86_400_000;
const VALUE_BYTES_MAX: usize = 255;

/// The start of every dead-letter topic's name, which is the default in Kafka.
pub const DEAD_LETTER_PREFIX: &str = "dlq.";

/// The config that names a group's dead-letter topic (KIP-1191).
pub const DEAD_LETTER_TOPIC: ConfigKey = key(
    "errors.deadletterqueue.topic.name",
    text("empty, or a topic name with the prefix `dlq.`, such as dlq.orders"),
    "",
    "The topic that receives a dead-letter record for each record that the group gives up on. Without this \
     topic, such records are skipped.",
);
const COPY_RECORD: ConfigKey = key(
    "errors.deadletterqueue.copy.record.enable",
    SWITCH,
    "false",
    "Whether a dead-letter record includes the original record's key, value and headers. The original \
     topic, partition and offset are always included.",
);
const DUE_HEADER: ConfigKey = key(
    "raftline.due.header",
    text("a header name, or empty"),
    DEFAULT_DUE_HEADER,
    "The name of the record header that holds a record's earliest delivery time, as decimal milliseconds \
     since the Unix epoch.",
);
const AGE_MAX: ConfigKey = key(
    "raftline.record.age.max.ms",
    int(-1, i64::MAX),
    "-1",
    "A record whose timestamp is more than this many milliseconds old is dead-lettered instead of \
     delivered.",
);
const BACKOFF_MAX: ConfigKey = key(
    "raftline.retry.backoff.max.ms",
    int(0, 365 * DAY_MS),
    "0",
    "The longest delay before a record is delivered again. The delay starts at raftline.retry.backoff.ms \
     and doubles after each failed delivery, up to this value. If this value is below \
     raftline.retry.backoff.ms, the delay does not grow.",
);
const BACKOFF: ConfigKey = key(
    "raftline.retry.backoff.ms",
    int(0, 365 * DAY_MS),
    "0",
    "The delay before a record is delivered again, after a consumer gave it back or did not acknowledge it \
     in time.",
);
const OFFSET_RESET: ConfigKey = key(
    "share.auto.offset.reset",
    text(
        "earliest, latest or by_duration:DURATION, where DURATION is in ISO 8601 format, such as PT2H",
    ),
    "latest",
    "Where the group starts to read a topic that it has not read before: at the earliest record, at the \
     latest, or a given time ago (by_duration:PT2H for two hours).",
);
const DELIVERY_LIMIT: ConfigKey = key(
    "share.delivery.count.limit",
    int(1, 1000),
    "5",
    "The number of failed deliveries after which the group gives up on a record.",
);
const HEARTBEAT_INTERVAL: ConfigKey = key(
    "share.heartbeat.interval.ms",
    int(100, 60_000),
    "5000",
    "The interval between a member's heartbeats.",
);
const ISOLATION: ConfigKey = key(
    "share.isolation.level",
    (
        ConfigKind::Text,
        ValidValues::Words(&["read_uncommitted", "read_committed"]),
    ),
    "read_uncommitted",
    "With read_committed, the group receives no records of open or aborted transactions.",
);
const RECORD_LOCKS: ConfigKey = key(
    "share.partition.max.record.locks",
    int(1, UNFINISHED_RECORDS_MAX),
    "2000",
    "The maximum number of unfinished records per partition: in flight, or waiting to be retried or \
     dead-lettered. At this limit, the group reads no further.",
);
const LOCK_DURATION: ConfigKey = key(
    "share.record.lock.duration.ms",
    int(1000, DAY_MS / 2),
    "30000",
    "How long a consumer may hold a record without acknowledging it or renewing its lock.",
);
const RENEWAL: ConfigKey = key(
    "share.renew.acknowledge.enable",
    SWITCH,
    "true",
    "Whether a consumer may ask for more time to \
        process a record, by renewing its lock on that record.",
);
const SESSION_TIMEOUT: ConfigKey = key(
    "share.session.timeout.ms",
    int(1000, 3_600_000),
    "45000",
    "The time without a heartbeat after which a member is removed from the group.",
);

/// The config that overrides the broker's heartbeat interval for one consumer group.
pub const CONSUMER_HEARTBEAT_INTERVAL: ConfigKey = key(
    "consumer.heartbeat.interval.ms",
    int(100, 60_000),
    "5000",
    "The interval between the heartbeats of a consumer group's KIP-848 members, up to half of their \
     session timeout. If it is unset, the broker's --group-consumer-heartbeat-interval-ms applies.",
);

/// The config that overrides the broker's session timeout for one consumer group.
pub const CONSUMER_SESSION_TIMEOUT: ConfigKey = key(
    "consumer.session.timeout.ms",
    int(1000, 3_600_000),
    "45000",
    "The time without a heartbeat after which a KIP-848 member is removed from a consumer group. If it is \
     unset, the broker's --group-consumer-session-timeout-ms applies.",
);

/// The group configs that have an effect, sorted by name.
pub const GROUP_CONFIG_KEYS: [ConfigKey; 16] = [
    CONSUMER_HEARTBEAT_INTERVAL,
    CONSUMER_SESSION_TIMEOUT,
    COPY_RECORD,
    DEAD_LETTER_TOPIC,
    DUE_HEADER,
    AGE_MAX,
    BACKOFF_MAX,
    BACKOFF,
    OFFSET_RESET,
    DELIVERY_LIMIT,
    HEARTBEAT_INTERVAL,
    ISOLATION,
    RECORD_LOCKS,
    LOCK_DURATION,
    RENEWAL,
    SESSION_TIMEOUT,
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_positions_follow_kafkas_syntax() {
        let ago = |millis| Some(StartPosition::Ago(Duration::from_millis(millis)));
        assert_eq!(start_position("by_duration:P1DT2H3M4.5S"), ago(93_784_500));
        assert_eq!(start_position("by_duration:pt10m"), ago(600_000));

        for wrong in [
            "",
            "none",
            "by_duration:",
            "by_duration:P",
            "by_duration:PT",
            "by_duration:P1M",
            "by_duration:PT-1S",
        ] {
            assert_eq!(start_position(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn back_off_is_fixed_or_doubles_up_to_its_limit() {
        let delays = |max: &str| {
            let configs = [
                (BACKOFF.name.into(), "100".into()),
                (BACKOFF_MAX.name.into(), max.into()),
            ];
            let settings = ShareSettings::of(&configs.into());
            [1, 2, 3, 4, 1000].map(|deliveries| settings.backoff_after(deliveries).as_millis())
        };
        assert_eq!(delays("0"), [100; 5]);
        assert_eq!(delays("500"), [100, 200, 400, 500, 500]);
    }
}
