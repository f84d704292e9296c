//! The rules for a topic that is the log of an application's state machine. Only the machine knows which records a
//! snapshot has replaced, so the configs that could remove records are fixed.

use super::table::{
    CLEANUP_POLICY, DEAD_LETTERS_ENABLE, MAX_MESSAGE_BYTES, RAFTLINE_MACHINE,
    RAFTLINE_MACHINE_SNAPSHOT_BYTES, RETENTION_BYTES, RETENTION_MS, SEGMENT_BYTES,
};
use super::tables::{is_table, refusal};
use super::{ConfigKey, invalid};
use crate::limits::MACHINE_NAME_BYTES_MAX;
use crate::types::{ConfigFault, ControllerError};
use alloc::borrow::ToOwned;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString};
use raftline_proto::limits::BATCH_BYTES_MAX;

type Configs = BTreeMap<String, String>;

/// Returns the name of the topic's state machine, or `None` if the topic has none.
#[must_use]
pub fn machine_of(configs: &Configs) -> Option<&str> {
    let name = configs.get(RAFTLINE_MACHINE.name)?.trim();
    (!name.is_empty()).then_some(name)
}

/// Returns the minimum growth of the log between two snapshots.
#[must_use]
pub fn snapshot_bytes(configs: &Configs) -> u64 {
    RAFTLINE_MACHINE_SNAPSHOT_BYTES
        .integer(configs)
        .unwrap_or_default()
        .unsigned_abs()
}

/// Returns the configs that make a new topic the log of a machine. The controller adds the fixed configs.
#[must_use]
pub fn configs(machine: &str, snapshot_bytes: Option<u64>) -> Configs {
    let mut configs = Configs::from([(RAFTLINE_MACHINE.name.to_owned(), machine.to_owned())]);
    if let Some(bytes) = snapshot_bytes {
        let bytes = i64::try_from(bytes).unwrap_or(i64::MAX);
        configs.insert(
            RAFTLINE_MACHINE_SNAPSHOT_BYTES.name.to_owned(),
            bytes.to_string(),
        );
    }

    configs
}

/// Returns whether a name has 1 to [`MACHINE_NAME_BYTES_MAX`] ASCII letters, digits, dots, underscores or hyphens.
#[must_use]
pub fn is_valid_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    (1..=MACHINE_NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed)
}

/// Rejects a name that fails [`is_valid_name`].
pub(crate) fn check_name(name: &str) -> Result<(), ControllerError> {
    if is_valid_name(name) {
        return Ok(());
    }

    let why = format!(
        "a state machine's name must have 1 to {MACHINE_NAME_BYTES_MAX} ASCII letters, digits, dots, \
         underscores or hyphens"
    );
    Err(invalid(
        RAFTLINE_MACHINE.name,
        name,
        ConfigFault::Value(why),
    ))
}

/// Returns the configs that a new topic is stored with.
///
/// # Errors
/// Fails if a machine's log has a conflicting config or several partitions.
pub(crate) fn completed(configs: &Configs, partitions: u32) -> Result<Configs, ControllerError> {
    let Some(machine) = machine_of(configs) else {
        return Ok(configs.clone());
    };

    check_name(machine)?;
    check_partitions(configs, partitions)?;

    if is_table(configs) {
        let why = "a table cannot have a state machine. Leave out raftline.table";
        return Err(refusal(&RAFTLINE_MACHINE, configs, why.to_owned()));
    }

    let mut configs = configs.clone();
    let suggested = (SEGMENT_BYTES, SEGMENT_BYTES_DEFAULT.to_string());
    for (key, value) in required().into_iter().chain([suggested]) {
        configs.entry(key.name.to_owned()).or_insert(value);
    }

    check_altered(&configs, &configs)?;
    Ok(configs)
}

/// Checks that a topic's configs may change from `before` to `after`.
///
/// # Errors
/// Fails if the topic's machine would change, or a machine's log would lose a required config.
pub(crate) fn check_altered(before: &Configs, after: &Configs) -> Result<(), ControllerError> {
    if machine_of(before) != machine_of(after) {
        let why = "this config cannot be changed after a topic is created";
        return Err(refusal(&RAFTLINE_MACHINE, after, why.to_owned()));
    }

    let Some(machine) = machine_of(after) else {
        return Ok(());
    };

    for (key, value) in required() {
        if after.get(key.name).map(|text| text.trim()) != Some(value.as_str()) {
            let why = format!(
                "this topic is the log of the state machine {machine}, and needs the value {value}"
            );
            return Err(refusal(&key, after, why));
        }
    }

    Ok(())
}

/// Rejects more than one partition for a machine's log.
pub(crate) fn check_partitions(configs: &Configs, partitions: u32) -> Result<(), ControllerError> {
    let Some(machine) = machine_of(configs).filter(|_| partitions != 1) else {
        return Ok(());
    };

    let why = format!(
        "this topic is the log of the state machine {machine}, and has exactly one partition so that all its \
         commands are ordered. To spread the load, create more groups instead"
    );
    Err(ControllerError::InvalidAssignment { why })
}

fn required() -> [(ConfigKey, String); 5] {
    [
        (CLEANUP_POLICY, "delete".to_owned()),
        (DEAD_LETTERS_ENABLE, "false".to_owned()),
        (MAX_MESSAGE_BYTES, BATCH_BYTES_MAX.to_string()),
        (RETENTION_BYTES, "-1".to_owned()),
        (RETENTION_MS, "-1".to_owned()),
    ]
}

/// The segment size of a new machine's log. It is small because a snapshot frees only whole segments.
pub const SEGMENT_BYTES_DEFAULT: u64 = 16 << 20;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topic_configs::Settings;

    fn with(mut configs: Configs, name: &str, value: &str) -> Configs {
        configs.insert(name.to_owned(), value.to_owned());
        configs
    }

    #[test]
    fn a_machine_needs_one_partition_and_a_valid_name() {
        let counter = configs("counter", None);
        assert!(completed(&counter, 2).is_err());
        assert!(completed(&configs("a b", None), 1).is_err());

        let table = with(counter, "raftline.table", "etcd");
        assert!(completed(&table, 1).is_err());

        let plain = configs("", None);
        assert_eq!(completed(&plain, 6), Ok(plain));
    }

    #[test]
    fn no_config_can_remove_a_machines_records() {
        let stored = completed(&configs("counter", None), 1).unwrap();
        let settings = Settings::of(&stored);
        assert_eq!(settings.retention_ms, None);
        assert_eq!(settings.retention_bytes, None);
        assert_eq!(settings.segment_bytes, SEGMENT_BYTES_DEFAULT);

        for (name, value) in [
            ("cleanup.policy", "compact"),
            ("errors.deadletterqueue.group.enable", "true"),
            ("max.message.bytes", "900"),
            ("raftline.machine", ""),
            ("raftline.machine", "bank"),
            ("retention.bytes", "1"),
            ("retention.ms", "1"),
        ] {
            let altered = with(stored.clone(), name, value);
            assert!(check_altered(&stored, &altered).is_err(), "{name}");
        }
        assert!(check_altered(&Configs::new(), &stored).is_err());

        let altered = with(stored.clone(), "raftline.machine.snapshot.bytes", "2048");
        assert_eq!(check_altered(&stored, &altered), Ok(()));
        assert_eq!(snapshot_bytes(&altered), 2048);
    }
}
