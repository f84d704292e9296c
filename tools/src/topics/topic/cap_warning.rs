//! Warns when a topic is given a config that has no effect, or takes effect only up to a lower limit.

use crate::support::configs::{local_limit, untiered_warning};
use crate::support::output::note;
use raftline_client::Admin;
use raftline_shard::topic_configs::capped;
use std::collections::BTreeMap;

/// Prints the warnings for the configs that were just set. If the topic cannot be described, only those are checked.
pub(super) async fn print(admin: &Admin, name: &str, set: &BTreeMap<String, String>) {
    let mut replicas = usize::MAX;
    let mut others = BTreeMap::new();
    if (set.contains_key("min.insync.replicas") || local_limit(set).is_some())
        && let Ok(description) = admin.describe_topic(name).await
        && let Some(topic) = description.topic
        && let Some(partition) = topic.partitions.first()
    {
        replicas = partition.replicas.len();
        others = topic.configs;
    }

    let mut warnings = capped::warnings(set, replicas);
    warnings.extend(untiered_warning(set, others));
    for warning in warnings {
        note(&format!("warning: {name}: {warning}"));
    }
}

/// Prints the warning for the replication factor that a new topic was given.
pub(super) fn print_for_replication(name: &str, replicas: Option<u32>) {
    if let Some(warning) = replicas.and_then(capped::replication_warning) {
        note(&format!("warning: {name}: {warning}"));
    }
}
