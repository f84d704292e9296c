//! The options that correspond to Kafka's broker configs for consumer groups and for new topics.

use super::{ConfigError, Reader};
use crate::security::AclMode;
use raftline_coordinators::consumer_groups::limits::{
    GroupsConfig, MEMBERS_MAX, MigrationPolicy, OFFSET_METADATA_BYTES_MAX,
};
use raftline_coordinators::transactions::limits::TransactionsConfig;
use std::time::Duration;

/// The largest value of a Kafka config of type `int`.
const INT_MAX: u64 = i32::MAX as u64;

/// The configs that a new topic gets unless its creator sets them. `None` leaves the built-in default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TopicConfigDefaults {
    retention_ms: Option<i64>,
    retention_bytes: Option<i64>,
    message_bytes_max: Option<i64>,
}

impl TopicConfigDefaults {
    /// Returns the topic configs that are set, as names and values.
    pub fn entries(self) -> impl Iterator<Item = (String, String)> {
        self.values()
            .into_iter()
            .filter_map(|(name, value)| Some((name.to_owned(), value?.to_string())))
    }

    /// Returns the value for the topic config `name`, if it is set.
    #[must_use]
    pub fn get(self, name: &str) -> Option<i64> {
        self.values().into_iter().find(|pair| pair.0 == name)?.1
    }

    const fn values(self) -> [(&'static str, Option<i64>); 3] {
        [
            ("retention.ms", self.retention_ms),
            ("retention.bytes", self.retention_bytes),
            ("max.message.bytes", self.message_bytes_max),
        ]
    }
}

impl Reader<'_> {
    pub(crate) fn topic_config_defaults(&self) -> Result<TopicConfigDefaults, ConfigError> {
        let bytes = |text: &str| {
            if text == "-1" {
                Some(-1)
            } else {
                i64::try_from(super::size(text)?).ok()
            }
        };

        Ok(TopicConfigDefaults {
            retention_ms: self.optional(
                "default-retention-ms",
                "milliseconds, a duration such as 7d, or -1 for no limit",
                |text| {
                    let with_unit = || super::units::millis(text)?.try_into().ok();
                    text.parse()
                        .ok()
                        .or_else(with_unit)
                        .filter(|ms: &i64| *ms >= -1)
                },
            )?,
            retention_bytes: self.optional(
                "default-retention-bytes",
                "a size such as 10GiB, or -1 for no limit",
                bytes,
            )?,
            message_bytes_max: self
                .size("default-max-message-bytes", 1, INT_MAX)?
                .map(u64::cast_signed),
        })
    }

    pub(crate) fn transactions(&self) -> Result<TransactionsConfig, ConfigError> {
        Ok(TransactionsConfig {
            timeout_max: self.duration("transaction-timeout-max-ms", 1, INT_MAX)?,
            id_expiration: self.duration("transactional-id-expiration-ms", 1, INT_MAX)?,
        })
    }

    pub(crate) fn groups(&self, acls: AclMode) -> Result<GroupsConfig, ConfigError> {
        let retention_minutes: u64 = self.number("offsets-retention-minutes", 1, INT_MAX)?;
        let groups = GroupsConfig {
            members_max: self.number("group-max-size", 1, MEMBERS_MAX as u64)?,
            initial_rebalance_delay: self.duration(
                "group-initial-rebalance-delay-ms",
                0,
                300_000,
            )?,
            session_timeout_min: self.duration("group-min-session-timeout-ms", 1, 1_800_000)?,
            session_timeout_max: self.duration("group-max-session-timeout-ms", 1, INT_MAX)?,
            consumer_session_timeout: self.duration(
                "group-consumer-session-timeout-ms",
                100,
                600_000,
            )?,
            consumer_heartbeat_interval: self.duration(
                "group-consumer-heartbeat-interval-ms",
                10,
                60_000,
            )?,
            migration: self.required(
                "group-consumer-migration-policy",
                "bidirectional, upgrade, downgrade or disabled",
                |text| {
                    let mut all = MigrationPolicy::ALL.into_iter();
                    all.find(|(name, _)| text.eq_ignore_ascii_case(name))
                        .map(|(_, policy)| policy)
                },
            )?,
            offsets_retention: Duration::from_secs(retention_minutes * 60),
            offsets_check_interval: self.duration(
                "offsets-retention-check-interval-ms",
                100,
                INT_MAX,
            )?,
            offset_metadata_bytes_max: self.number(
                "offset-metadata-max-bytes",
                0,
                OFFSET_METADATA_BYTES_MAX as u64,
            )?,
            filters_topics: acls == AclMode::Enforce,
            ..GroupsConfig::default()
        };

        if groups.consumer_session_timeout < groups.consumer_heartbeat_interval * 2 {
            let least = groups.consumer_heartbeat_interval.as_millis() * 2;
            let expected =
                format!("at least {least}, which is twice --group-consumer-heartbeat-interval-ms");
            return Err(self.invalid("group-consumer-session-timeout-ms", &expected));
        }

        if groups.session_timeout_max < groups.session_timeout_min {
            let expected = format!(
                "at least {}, which is the value of --group-min-session-timeout-ms",
                groups.session_timeout_min.as_millis()
            );
            return Err(self.invalid("group-max-session-timeout-ms", &expected));
        }

        Ok(groups)
    }
}
