//! The broker configs that can change at runtime, under Kafka's names. All others come from flags and the configuration
//! file.

use super::situation::{Plan, check_value_length};
use crate::image::MetadataImage;
use crate::topic_configs::{ConfigDefault, ConfigKey, ConfigKind, ValidValues, invalid};
use crate::types::{ConfigFault, ControllerError, ControllerReply};
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use core::cmp::Reverse;
use raftline_proto::ids::NodeId;
use raftline_proto::limits::TEXT_BYTES_MAX;
use raftline_proto::metadata::{MetadataRecord, PartitionRecord};

/// The config that cordons a broker, which excludes it from new replicas (KIP-1066). A broker has one data directory,
/// so any non-empty value cordons the whole broker.
pub const CORDONED_LOG_DIRS: ConfigKey = ConfigKey {
    name: "cordoned.log.dirs",
    kind: ConfigKind::List,
    default: ConfigDefault::Value(""),
    values: ValidValues::Free(
        "empty (not cordoned), or either * or the path of the broker's data \
        directory (cordoned)",
    ),
    documentation: "Set this to * or to the broker's data directory to cordon the broker. A cordoned broker \
        keeps its replicas but is assigned no new ones.",
};

/// The config that ranks brokers as preferred leaders. Kafka has no equivalent.
pub const LEADER_PRIORITY: ConfigKey = ConfigKey {
    name: "leader.priority",
    kind: ConfigKind::Int,
    default: ConfigDefault::Value("100"),
    values: ValidValues::Integer { min: 0, max: 1000 },
    documentation: "This broker's priority for leading partitions. A partition's preferred leader is the \
        replica whose broker has the highest priority. A broker with priority 0 leads a partition only if no \
        other broker can.",
};

/// All runtime broker configs, sorted by name.
pub const BROKER_CONFIG_KEYS: [ConfigKey; 5] = [
    CORDONED_LOG_DIRS,
    throttle("follower.replication.throttled.rate"),
    LEADER_PRIORITY,
    throttle("leader.replication.throttled.rate"),
    throttle("replica.alter.log.dirs.io.max.bytes.per.second"),
];

const fn throttle(name: &'static str) -> ConfigKey {
    ConfigKey {
        name,
        kind: ConfigKind::Long,
        default: ConfigDefault::Value("9223372036854775807"),
        values: ValidValues::Integer {
            min: 0,
            max: i64::MAX,
        },
        documentation: "Accepted but has no effect: Raftline throttles lagging replicas automatically, so \
            that they use only the capacity that producers do not need.",
    }
}

/// Returns whether an operator has cordoned the broker, which excludes it from new replicas. Replicas that the broker
/// lost are still rebuilt on it.
#[must_use]
pub fn is_cordoned(image: &MetadataImage, node: NodeId) -> bool {
    let directories = image
        .broker_configs
        .get(&node)
        .and_then(|configs| configs.get(CORDONED_LOG_DIRS.name));
    directories.is_some_and(|directories| !directories.trim().is_empty())
}

/// Returns the broker's value of [`LEADER_PRIORITY`], or 0 while it lacks the cluster's bucket. Leaders upload and read
/// the bucket's records, and the controller takes the backups.
#[must_use]
pub fn leader_priority(image: &MetadataImage, node: NodeId) -> u32 {
    if image.lacks_bucket(node) {
        return 0;
    }

    let set = image
        .broker_configs
        .get(&node)
        .and_then(|configs| configs.get(LEADER_PRIORITY.name));
    set.and_then(|priority| priority.trim().parse().ok())
        .unwrap_or(100)
}

/// Returns the partition's preferred leader: the first replica in its list among those whose brokers have the highest
/// leader priority. Witnesses, which store no records, are skipped.
#[must_use]
pub fn preferred_leader(image: &MetadataImage, partition: &PartitionRecord) -> Option<NodeId> {
    partition
        .wanted()
        .filter(|node| !partition.witnesses().contains(node))
        .min_by_key(|node| Reverse(leader_priority(image, *node)))
}

/// Returns the record that cordons a broker (excludes it from new replicas), or `None` if it is already cordoned.
pub(super) fn cordon(image: &MetadataImage, node: NodeId) -> Option<MetadataRecord> {
    let mut configs = image.broker_configs.get(&node).cloned().unwrap_or_default();
    configs.insert(CORDONED_LOG_DIRS.name.into(), "*".into());
    (!is_cordoned(image, node)).then_some(MetadataRecord::BrokerConfigured { node, configs })
}

/// Plans a change of broker configs. Resetting a config that is not set always succeeds, because Kafka's tools reset
/// throttle configs after each reassignment.
pub(super) fn alter(
    image: &MetadataImage,
    node: NodeId,
    changes: &BTreeMap<String, Option<String>>,
) -> Plan {
    if !image.brokers.contains_key(&node) {
        return Err(ControllerError::UnknownBroker { node });
    }

    let before = image.broker_configs.get(&node).cloned().unwrap_or_default();
    let mut configs = before.clone();
    for (name, value) in changes {
        let Some(value) = value else {
            configs.remove(name);
            continue;
        };

        check_value_length(name, value, TEXT_BYTES_MAX)?;
        let is_dynamic = BROKER_CONFIG_KEYS.iter().any(|key| key.name == name);
        let fault = if is_dynamic {
            ConfigFault::Value
        } else {
            ConfigFault::NotSettable
        };
        check(name, value).map_err(|why| invalid(name, value, fault(why)))?;
        configs.insert(name.clone(), value.clone());
    }

    let record = (configs != before).then_some(MetadataRecord::BrokerConfigured { node, configs });
    Ok((record.into_iter().collect(), ControllerReply::Done))
}

fn check(name: &str, value: &str) -> Result<(), String> {
    let Some(key) = BROKER_CONFIG_KEYS.iter().find(|key| key.name == name) else {
        let names = BROKER_CONFIG_KEYS.map(|key| key.name).join(", ");
        return Err(format!(
            "it is not a dynamic config. Set it with a raftlined flag or in the configuration file. Only \
             these can be changed at runtime: {names}"
        ));
    };
    key.check(value)
}
