//! The rules for a topic that is a table. Its log is the table's only durable copy, so the configs that could lose
//! records are fixed.

use super::regions::RegionMap;
use super::table::{
    CLEANUP_POLICY, MAX_MESSAGE_BYTES, MIN_COMPACTION_LAG_MS, RAFTLINE_TABLE,
    RAFTLINE_TABLE_QUOTA_BYTES, RAFTLINE_TABLE_REDIS_FAILOVER, RAFTLINE_TABLE_REGION_BYTES,
    RAFTLINE_TABLE_REGIONS,
};
use super::{ConfigKey, invalid, notifications};
use crate::limits::REGIONS_MAX;
use crate::types::{ConfigFault, ControllerError};
use alloc::borrow::ToOwned;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString};
use raftline_collections::CollectOrdered;
use raftline_proto::limits::BATCH_BYTES_MAX;
use raftline_proto::table_binding::TableApi;

type Configs = BTreeMap<String, String>;

/// The API that a table serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TableKind {
    Etcd,
    Redis,
    /// A Redis table whose partitions are regions.
    ShardedRedis,
}

impl TableKind {
    /// Returns the kind of a topic with these configs, or `None` if the topic is not a table.
    #[must_use]
    pub fn of(configs: &Configs) -> Option<Self> {
        let word = configs.get(RAFTLINE_TABLE.name)?.trim();
        [Self::Etcd, Self::Redis, Self::ShardedRedis]
            .into_iter()
            .find(|kind| kind.word() == word)
    }

    /// Returns the one config that makes a new topic such a table.
    #[must_use]
    pub fn configs(self) -> Configs {
        [(RAFTLINE_TABLE.name.to_owned(), self.word().to_owned())]
            .into_iter()
            .collect_map()
    }

    /// Returns true for both kinds of Redis table.
    #[must_use]
    pub fn is_redis(self) -> bool {
        self != Self::Etcd
    }

    /// Returns the listener that serves such a table.
    #[must_use]
    pub const fn api(self) -> TableApi {
        match self {
            Self::Etcd => TableApi::Etcd,
            Self::Redis | Self::ShardedRedis => TableApi::Redis,
        }
    }

    const fn word(self) -> &'static str {
        match self {
            Self::Etcd => "etcd",
            Self::Redis => "redis",
            Self::ShardedRedis => "redis-sharded",
        }
    }
}

/// Returns whether a topic with these configs is a table of any kind.
#[must_use]
pub fn is_table(configs: &Configs) -> bool {
    TableKind::of(configs).is_some()
}

/// Returns the size above which a region splits.
#[must_use]
pub fn region_bytes(configs: &Configs) -> u64 {
    RAFTLINE_TABLE_REGION_BYTES
        .integer(configs)
        .unwrap_or_default()
        .unsigned_abs()
}

/// Returns whether a Redis table closes a connection instead of replying `TIMEOUT` or `CLUSTERDOWN`.
#[must_use]
pub fn disconnects_at_failover(configs: &Configs) -> bool {
    configs
        .get(RAFTLINE_TABLE_REDIS_FAILOVER.name)
        .is_none_or(|word| word.trim() != "error")
}

/// Returns the size limit of a table's contents.
#[must_use]
pub fn quota_bytes(configs: &Configs) -> u64 {
    RAFTLINE_TABLE_QUOTA_BYTES
        .integer(configs)
        .unwrap_or_default()
        .unsigned_abs()
}

/// The default of a table's `min.compaction.lag.ms`: the history that its log keeps for watches and for its change feed.
pub const HISTORY_MS: i64 = 300_000;

/// The default of a table's `max.compaction.lag.ms`, after which overwritten and deleted values leave its log.
const ERASURE_MS: i64 = 3_600_000;

/// Returns the default of `max.compaction.lag.ms` if the topic is a table.
pub(super) fn default_compaction_lag_ms_max(configs: &Configs) -> Option<i64> {
    TableKind::of(configs)?;
    let lag_ms_min = MIN_COMPACTION_LAG_MS.integer(configs).unwrap_or_default();
    Some(ERASURE_MS.max(lag_ms_min))
}

/// Returns the configs that a new topic is stored with. A table gets its required configs, and keeps five minutes of
/// history in its log unless its creator chose otherwise.
///
/// # Errors
/// Fails if a table has a conflicting config or several partitions.
pub(crate) fn completed(configs: &Configs, partitions: u32) -> Result<Configs, ControllerError> {
    check_regions_unchanged(&Configs::new(), configs)?;
    let mut configs = configs.clone();
    let Some(kind) = TableKind::of(&configs) else {
        return Ok(configs);
    };

    if kind == TableKind::ShardedRedis {
        let too_many = ControllerError::InvalidPartitions {
            asked: partitions,
            min: 1,
            max: REGIONS_MAX.into(),
        };
        let count = u16::try_from(partitions)
            .ok()
            .filter(|count| *count <= REGIONS_MAX)
            .ok_or(too_many)?;
        RegionMap::even(count).store(&mut configs);
    } else {
        check_partitions(&configs, partitions)?;
    }

    for (key, value) in required()
        .into_iter()
        .chain([(MIN_COMPACTION_LAG_MS, HISTORY_MS.to_string())])
    {
        configs.entry(key.name.to_owned()).or_insert(value);
    }

    check_altered(&configs, &configs)?;
    Ok(configs)
}

/// Checks that a topic's configs may change from `before` to `after`.
///
/// # Errors
/// Fails if the topic would become a table or stop being one, a table would lose a required config, or the selected
/// keyspace notifications cannot be sent.
pub(crate) fn check_altered(before: &Configs, after: &Configs) -> Result<(), ControllerError> {
    check_regions_unchanged(before, after)?;
    notifications::check(after)?;

    if TableKind::of(before) != TableKind::of(after) {
        let why = "this config cannot be changed after a topic is created. Create a new topic or table \
            instead";
        return Err(refusal(&RAFTLINE_TABLE, after, why.to_owned()));
    }

    let differs =
        |(key, value): &(ConfigKey, String)| after.get(key.name).map(|it| it.trim()) != Some(value);
    match required()
        .into_iter()
        .find(differs)
        .filter(|_| is_table(after))
    {
        Some((key, value)) => Err(refusal(
            &key,
            after,
            format!(
                "this topic is a key-value table (see raftline.table), and a table needs the value {value}"
            ),
        )),
        None => Ok(()),
    }
}

/// Checks that a topic may have this many partitions.
///
/// # Errors
/// Fails for a table with more than one.
pub(crate) fn check_partitions(configs: &Configs, partitions: u32) -> Result<(), ControllerError> {
    if partitions == 1 || !is_table(configs) {
        return Ok(());
    }

    let why = if TableKind::of(configs) == Some(TableKind::ShardedRedis) {
        "partitions cannot be added directly, because this topic stores a sharded Redis table. To add one, \
         run `raftline table split`"
    } else {
        "this topic is a key-value table, and a table has exactly one partition so that all its changes \
         are ordered. To spread the load, create more tables instead"
    };
    Err(ControllerError::InvalidAssignment {
        why: why.to_owned(),
    })
}

fn check_regions_unchanged(before: &Configs, after: &Configs) -> Result<(), ControllerError> {
    let [old, new] = [before, after].map(|it| {
        it.get(RAFTLINE_TABLE_REGIONS.name)
            .map_or("", String::as_str)
    });
    let why = "the controller maintains this config. To add a region (a range of hash slots) to a Redis \
        table, use `raftline table split`";

    if old == new {
        Ok(())
    } else {
        Err(refusal(&RAFTLINE_TABLE_REGIONS, after, why.to_owned()))
    }
}

fn required() -> [(ConfigKey, String); 2] {
    [
        (CLEANUP_POLICY, "compact".to_owned()),
        (MAX_MESSAGE_BYTES, BATCH_BYTES_MAX.to_string()),
    ]
}

pub(super) fn refusal(key: &ConfigKey, configs: &Configs, why: String) -> ControllerError {
    invalid(
        key.name,
        configs.get(key.name).map_or("(default)", String::as_str),
        ConfigFault::Value(why),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(mut configs: Configs, name: &str, value: &str) -> Configs {
        configs.insert(name.to_owned(), value.to_owned());
        configs
    }

    #[test]
    fn a_table_needs_one_partition_and_compaction() {
        let refused =
            |configs, partitions| completed(&configs, partitions).unwrap_err().to_string();
        assert!(refused(TableKind::Etcd.configs(), 2).contains("exactly one partition"));

        let deleting = with(
            TableKind::Etcd.configs(),
            "cleanup.policy",
            "compact,delete",
        );
        assert!(refused(deleting, 1).contains("a table needs the value compact"));

        let plain = with(Configs::new(), "raftline.table", "none");
        assert_eq!(completed(&plain, 6), Ok(plain));
    }

    #[test]
    fn a_table_is_compacted_within_an_hour_unless_its_configs_say_otherwise() {
        let lag = |configs| crate::topic_configs::Settings::of(&configs).compaction_lag_ms_max;
        let table = || TableKind::Redis.configs();

        assert_eq!(lag(Configs::new()), None);
        assert_eq!(lag(table()), Some(3_600_000));
        assert_eq!(
            lag(with(table(), "min.compaction.lag.ms", "7200000")),
            Some(7_200_000)
        );
        assert_eq!(
            lag(with(table(), "max.compaction.lag.ms", "9000000")),
            Some(9_000_000)
        );
    }

    #[test]
    fn a_table_stays_a_compacted_table() {
        let table = completed(&TableKind::Etcd.configs(), 1).unwrap();
        assert_eq!(
            check_altered(
                &table,
                &with(table.clone(), "raftline.table.quota.bytes", "5")
            ),
            Ok(())
        );

        for (name, value) in [
            ("raftline.table", "none"),
            ("cleanup.policy", "delete"),
            ("max.message.bytes", "9"),
        ] {
            assert!(
                check_altered(&table, &with(table.clone(), name, value)).is_err(),
                "{name}"
            );
        }

        assert!(
            check_altered(&Configs::new(), &table).is_err(),
            "an existing topic cannot become a table"
        );
    }
}
