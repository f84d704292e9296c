//! The internal topics, whose partitions store the state of the brokers' state machines, such as the group coordinator
//! (docs/decisions/0006). Clients may only read them, because a state machine would trust a client's record as its own,
//! or fail to parse it. Their partition counts are fixed, because the count determines which partition stores each key.

use crate::limits::{GROUP_PARTITIONS, SHARE_PARTITIONS, TRANSACTION_PARTITIONS};
use crate::topic_configs::machines::machine_of;
use crate::topic_configs::table::{CLEANUP_POLICY, MAX_MESSAGE_BYTES};
use crate::topic_configs::tables::is_table;
use crate::types::{ConfigFault, ControllerError};
use alloc::borrow::ToOwned;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString};
use raftline_collections::CollectOrdered;
use raftline_proto::limits::BATCH_BYTES_MAX;

/// The definition of an internal topic.
#[derive(Debug)]
pub struct InternalTopic {
    /// The topic's name, which matches Kafka's if Kafka has such a topic.
    pub name: &'static str,
    /// The number of partitions, which never changes.
    pub partitions: u32,
    cleanup_policy: &'static str,
    /// The configs that the topic is created with, but that operators may change later.
    suggested: &'static [(&'static str, &'static str)],
    /// A description of the contents, for error messages.
    contents: &'static str,
    /// The error text for a deletion: why it is rejected, and what to do instead.
    deletion_error: &'static str,
    /// The error text for a client that tries to create the topic.
    creation_error: &'static str,
}

/// The compacted topic that stores consumer groups and their offsets, each under its own key.
pub const GROUPS: InternalTopic = InternalTopic {
    name: "__consumer_offsets",
    partitions: GROUP_PARTITIONS,
    cleanup_policy: "compact",
    suggested: &[],
    contents: "the offsets of consumer groups",
    deletion_error: "it stores all committed offsets and cannot be deleted. Delete consumer groups or their \
        offsets instead",
    creation_error: "the brokers create it automatically when a client first uses a consumer group",
};

/// The compacted topic that stores the state of each transactional id.
pub const TRANSACTIONS: InternalTopic = InternalTopic {
    name: "__transaction_state",
    partitions: TRANSACTION_PARTITIONS,
    cleanup_policy: "compact",
    suggested: &[],
    contents: "the state of transactions",
    deletion_error: "it stores the state of all transactions and cannot be deleted",
    creation_error: "the brokers create it automatically when a client first uses a transactional id",
};

/// The compacted topic that stores the members and the progress of share groups. Its segments are small, because a
/// coordinator that starts has to read everything that was written since the last compaction.
pub const SHARES: InternalTopic = InternalTopic {
    name: "__share_group_state",
    partitions: SHARE_PARTITIONS,
    cleanup_policy: "compact",
    suggested: &[("segment.bytes", "16777216")],
    contents: "the state of share groups",
    deletion_error: "it stores the state of all share groups and cannot be deleted. Delete share groups instead",
    creation_error: "the brokers create it automatically when a client first uses a share group",
};

/// The audit log of changes and denied requests. Records are kept for 90 days by default.
pub const AUDIT: InternalTopic = InternalTopic {
    name: "__audit",
    partitions: 1,
    cleanup_policy: "delete",
    suggested: &[("retention.ms", "7776000000")],
    contents: "the audit log",
    deletion_error: "it stores the audit log and cannot be deleted. To remove old events, set its \
        retention.ms instead",
    creation_error: "the brokers create it automatically when any broker is started with --audit true",
};

/// The list of all internal topics.
pub const INTERNAL_TOPICS: [&InternalTopic; 4] = [&GROUPS, &TRANSACTIONS, &SHARES, &AUDIT];

impl InternalTopic {
    /// Looks up an internal topic by name.
    #[must_use]
    pub fn named(name: &str) -> Option<&'static Self> {
        INTERNAL_TOPICS.into_iter().find(|topic| topic.name == name)
    }

    /// Returns the required configs: the cleanup policy, and a batch size limit that accepts every batch.
    #[must_use]
    pub fn configs(&self) -> BTreeMap<String, String> {
        let configs = [
            (CLEANUP_POLICY.name, self.cleanup_policy.to_owned()),
            (MAX_MESSAGE_BYTES.name, BATCH_BYTES_MAX.to_string()),
        ];
        configs.map(|(name, value)| (name.to_owned(), value)).into()
    }

    /// Returns the configs that the topic is created with.
    #[must_use]
    pub fn initial_configs(&self) -> BTreeMap<String, String> {
        self.suggested
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .chain(self.configs())
            .collect_map()
    }

    /// Returns whether `configs` include the required ones. If not, a client created a topic with this name before the
    /// name was reserved.
    #[must_use]
    pub fn has_configs(&self, configs: &BTreeMap<String, String>) -> bool {
        self.first_difference(configs).is_none()
    }

    /// Returns the name and required value of the first required config that `configs` violates.
    fn first_difference(&self, configs: &BTreeMap<String, String>) -> Option<(String, String)> {
        self.configs()
            .into_iter()
            .find(|(name, needed)| configs.get(name) != Some(needed))
    }

    fn refusal(&self, reason: &'static str) -> ControllerError {
        ControllerError::InternalTopic {
            name: self.name.to_owned(),
            reason,
        }
    }
}

/// Returns whether the topic is internal, and therefore read-only for clients.
#[must_use]
pub fn is_internal(name: &str) -> bool {
    InternalTopic::named(name).is_some()
}

/// Checks that a topic may be created. An internal topic must be created with its required configs. Only brokers are
/// expected to send those, so a client cannot create an internal topic by accident.
///
/// # Errors
/// Fails if the topic is internal and lacks a required config.
pub fn check_created(
    name: &str,
    configs: &BTreeMap<String, String>,
) -> Result<(), ControllerError> {
    match InternalTopic::named(name) {
        Some(topic)
            if topic.first_difference(configs).is_some()
                || is_table(configs)
                || machine_of(configs).is_some() =>
        {
            Err(topic.refusal(topic.creation_error))
        }
        _ => Ok(()),
    }
}

/// Checks that a topic's configs may be changed to `configs`.
///
/// # Errors
/// Fails if the topic is internal and a required config would change, which could lose data.
pub fn check_altered(
    name: &str,
    configs: &BTreeMap<String, String>,
) -> Result<(), ControllerError> {
    let Some(topic) = InternalTopic::named(name) else {
        return Ok(());
    };
    let Some((key, needed)) = topic.first_difference(configs) else {
        return Ok(());
    };

    let why = format!(
        "the topic {name} stores {}, so this config must have the value {needed}",
        topic.contents
    );
    let value = configs.get(&key).cloned().unwrap_or_default();

    Err(ControllerError::InvalidConfig {
        name: key,
        value,
        fault: ConfigFault::Value(why),
    })
}

/// Checks that a topic may be deleted.
///
/// # Errors
/// Fails if the topic is internal, unless it is an ordinary topic that blocks the name of [`TRANSACTIONS`]
/// or [`SHARES`].
pub fn check_deleted(
    name: &str,
    configs: &BTreeMap<String, String>,
) -> Result<(), ControllerError> {
    let internal = InternalTopic::named(name).filter(|it| {
        ![TRANSACTIONS.name, SHARES.name].contains(&it.name) || it.has_configs(configs)
    });
    internal.map_or(Ok(()), |topic| Err(topic.refusal(topic.deletion_error)))
}

/// Checks that partitions may be added to a topic.
///
/// # Errors
/// Fails if the topic is internal.
pub fn check_partitions_added(name: &str) -> Result<(), ControllerError> {
    let why = "partitions cannot be added, because the partition count determines where each key is stored";
    InternalTopic::named(name).map_or(Ok(()), |topic| Err(topic.refusal(why)))
}
