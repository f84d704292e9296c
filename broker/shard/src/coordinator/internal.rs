//! The topics that brokers keep for themselves: state machines ride on their partitions (docs/decisions/0006). Clients may read
//! them. What they wrote would be taken for the machines' own word, or keep a machine from reading its log; another number of
//! partitions would have each thing looked for elsewhere.

use super::configs::table::{CLEANUP_POLICY, MAX_MESSAGE_BYTES};
use crate::limits::GROUP_PARTITIONS;
use crate::types::{ConfigFault, CoordinatorError};
use alloc::borrow::ToOwned;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString};
use raftline_proto::limits::BATCH_BYTES_MAX;

/// One of them.
#[derive(Debug)]
pub struct InternalTopic {
    /// Kafka's name, where it has one.
    pub name: &'static str,
    /// How many it is made with, and has for ever.
    pub partitions: u32,
    cleanup_policy: &'static str,
    /// What it is made with beside what it needs, and operators may change.
    suggested: &'static [(&'static str, &'static str)],
    /// What is in it, as people are told.
    keeps: &'static str,
    /// Why it is not deleted, and what to do instead.
    undeletable: &'static str,
    /// When brokers make it, as who tries to is told.
    made: &'static str,
}

/// Consumer groups and their offsets: one key for each, whose last record holds.
pub const GROUPS: InternalTopic = InternalTopic {
    name: "__consumer_offsets",
    partitions: GROUP_PARTITIONS,
    cleanup_policy: "compact",
    suggested: &[],
    keeps: "the offsets of consumer groups",
    undeletable: "all committed offsets are in it: delete groups, or offsets of a group, instead",
    made: "the brokers create it automatically when a client first uses a consumer group",
};

/// Who changed what, and who was refused: kept for 90 days.
pub const AUDIT: InternalTopic = InternalTopic {
    name: "__audit",
    partitions: 1,
    cleanup_policy: "delete",
    suggested: &[("retention.ms", "7776000000")],
    keeps: "the audit log",
    undeletable: "the audit log is in it: set its retention.ms instead",
    made: "the brokers create it automatically when one is started with --audit true",
};

/// All of them.
pub const INTERNAL_TOPICS: [&InternalTopic; 2] = [&GROUPS, &AUDIT];

impl InternalTopic {
    /// The topic of this name, if brokers keep it for themselves.
    #[must_use]
    pub fn named(name: &str) -> Option<&'static Self> {
        INTERNAL_TOPICS.into_iter().find(|topic| topic.name == name)
    }

    /// What it needs: its kind of cleanup, and that nothing is too large to be written.
    #[must_use]
    pub fn configs(&self) -> BTreeMap<String, String> {
        let configs = [
            (CLEANUP_POLICY.name, self.cleanup_policy.to_owned()),
            (MAX_MESSAGE_BYTES.name, BATCH_BYTES_MAX.to_string()),
        ];
        configs.map(|(name, value)| (name.to_owned(), value)).into()
    }

    /// Those that it is made with.
    #[must_use]
    pub fn first_configs(&self) -> BTreeMap<String, String> {
        self.suggested
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .chain(self.configs())
            .collect()
    }

    /// The first config that is not as it needs it, and how it should be.
    fn first_difference(&self, configs: &BTreeMap<String, String>) -> Option<(String, String)> {
        self.configs().into_iter().find(|(name, needed)| configs.get(name) != Some(needed))
    }

    fn refusal(&self, reason: &'static str) -> CoordinatorError {
        CoordinatorError::InternalTopic { name: self.name.to_owned(), reason }
    }
}

/// Whether clients may only read the topic of this name.
#[must_use]
pub fn is_internal(name: &str) -> bool {
    InternalTopic::named(name).is_some()
}

/// Checks the creation of a topic: an internal one is made by brokers, who know its configs.
///
/// # Errors
/// It is internal, and has others.
pub fn check_created(name: &str, configs: &BTreeMap<String, String>) -> Result<(), CoordinatorError> {
    match InternalTopic::named(name) {
        Some(topic) if topic.first_difference(configs).is_some() => Err(topic.refusal(topic.made)),
        _ => Ok(()),
    }
}

/// Checks the configs that a topic would have.
///
/// # Errors
/// It is internal, and with one of them it would lose something.
pub fn check_altered(name: &str, configs: &BTreeMap<String, String>) -> Result<(), CoordinatorError> {
    let Some(topic) = InternalTopic::named(name) else { return Ok(()) };
    let Some((key, needed)) = topic.first_difference(configs) else { return Ok(()) };
    let why = format!("{name} keeps {}, and needs {needed}", topic.keeps);
    let value = configs.get(&key).cloned().unwrap_or_default();
    Err(CoordinatorError::InvalidConfig { name: key, value, fault: ConfigFault::Value(why) })
}

/// Checks that a topic may be deleted.
///
/// # Errors
/// It is internal.
pub fn check_deleted(name: &str) -> Result<(), CoordinatorError> {
    InternalTopic::named(name).map_or(Ok(()), |topic| Err(topic.refusal(topic.undeletable)))
}

/// Checks that a topic may have more partitions.
///
/// # Errors
/// It is internal.
pub fn check_partitions_added(name: &str) -> Result<(), CoordinatorError> {
    let why = "its number of partitions is fixed, because it determines where each key is stored";
    InternalTopic::named(name).map_or(Ok(()), |topic| Err(topic.refusal(why)))
}
