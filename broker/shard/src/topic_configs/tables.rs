//! The rules for a topic that is a table. Its log is the table's only durable copy, so the configs that could lose
//! records are fixed.

use super::table::{
    CLEANUP_POLICY, MAX_MESSAGE_BYTES, MIN_COMPACTION_LAG_MS, RAFTLINE_TABLE, RAFTLINE_TABLE_QUOTA_BYTES,
};
use super::{ConfigKey, invalid};
use crate::limits::TABLES_LEVEL;
use crate::types::{ConfigFault, ControllerError};
use crate::upgrade_hint::upgrade_hint;
use alloc::borrow::ToOwned;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString};
use raftline_proto::limits::BATCH_BYTES_MAX;

type Configs = BTreeMap<String, String>;

/// Returns whether a topic with these configs is a table.
#[must_use]
pub fn is_table(configs: &Configs) -> bool {
    configs.get(RAFTLINE_TABLE.name).is_some_and(|kind| kind.trim() == ETCD)
}

/// Returns the one config that makes a new topic a table.
#[must_use]
pub fn table_configs() -> Configs {
    [(RAFTLINE_TABLE.name.to_owned(), ETCD.to_owned())].into()
}

/// Returns the size limit of a table's contents.
#[must_use]
pub fn quota_bytes(configs: &Configs) -> u64 {
    RAFTLINE_TABLE_QUOTA_BYTES.integer(configs).unwrap_or_default().unsigned_abs()
}

/// Returns the configs that a new topic is stored with. A table gets its required configs, and keeps five minutes of
/// history in its log unless its creator chose otherwise.
///
/// # Errors
/// Fails if a table has a conflicting config or several partitions, or the cluster does not support tables yet.
pub(crate) fn completed(
    configs: &Configs,
    partitions: u32,
    feature_level: u32,
) -> Result<Configs, ControllerError> {
    let mut configs = configs.clone();
    if !is_table(&configs) {
        return Ok(configs);
    }
    if feature_level < TABLES_LEVEL {
        return Err(refusal(&RAFTLINE_TABLE, &configs, upgrade_hint(TABLES_LEVEL, feature_level)));
    }
    check_partitions(&configs, partitions)?;
    for (key, value) in required().into_iter().chain([(MIN_COMPACTION_LAG_MS, "300000".to_owned())]) {
        configs.entry(key.name.to_owned()).or_insert(value);
    }
    check_altered(&configs, &configs)?;
    Ok(configs)
}

/// Checks that a topic's configs may change from `before` to `after`.
///
/// # Errors
/// Fails if the topic would become a table or stop being one, or a table would lose a required config.
pub(crate) fn check_altered(before: &Configs, after: &Configs) -> Result<(), ControllerError> {
    if is_table(before) != is_table(after) {
        let why = "this config cannot be changed after a topic is created. Create a new topic or table \
            instead";
        return Err(refusal(&RAFTLINE_TABLE, after, why.to_owned()));
    }
    let differs = |(key, value): &(ConfigKey, String)| after.get(key.name).map(|it| it.trim()) != Some(value);
    match required().into_iter().find(differs).filter(|_| is_table(after)) {
        Some((key, value)) => Err(refusal(&key, after, format!("a table needs the value {value}"))),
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
    let why = "a table has exactly one partition, so that all its changes are ordered. To spread the load, create \
         more tables instead";
    Err(ControllerError::InvalidAssignment { why: why.to_owned() })
}

fn required() -> [(ConfigKey, String); 2] {
    [(CLEANUP_POLICY, "compact".to_owned()), (MAX_MESSAGE_BYTES, BATCH_BYTES_MAX.to_string())]
}

fn refusal(key: &ConfigKey, configs: &Configs, why: String) -> ControllerError {
    invalid(key.name, configs.get(key.name).map_or("(default)", String::as_str), ConfigFault::Value(why))
}

const ETCD: &str = "etcd";

#[cfg(test)]
mod tests {
    use super::*;

    fn with(mut configs: Configs, name: &str, value: &str) -> Configs {
        configs.insert(name.to_owned(), value.to_owned());
        configs
    }

    #[test]
    fn a_table_needs_its_feature_level_one_partition_and_compaction() {
        let refused =
            |configs, partitions, level| completed(&configs, partitions, level).unwrap_err().to_string();
        assert!(refused(table_configs(), 1, TABLES_LEVEL - 1).contains("upgrade finalize"));
        assert!(refused(table_configs(), 2, TABLES_LEVEL).contains("exactly one partition"));
        let deleting = with(table_configs(), "cleanup.policy", "compact,delete");
        assert!(refused(deleting, 1, TABLES_LEVEL).contains("a table needs the value compact"));
        let plain = with(Configs::new(), "raftline.table", "none");
        assert_eq!(completed(&plain, 6, 1), Ok(plain));
    }

    #[test]
    fn a_table_stays_a_compacted_table() {
        let table = completed(&table_configs(), 1, TABLES_LEVEL).unwrap();
        assert_eq!(check_altered(&table, &with(table.clone(), "raftline.table.quota.bytes", "5")), Ok(()));
        for (name, value) in
            [("raftline.table", "none"), ("cleanup.policy", "delete"), ("max.message.bytes", "9")]
        {
            assert!(check_altered(&table, &with(table.clone(), name, value)).is_err(), "{name}");
        }
        assert!(check_altered(&Configs::new(), &table).is_err(), "an existing topic cannot become a table");
    }
}
