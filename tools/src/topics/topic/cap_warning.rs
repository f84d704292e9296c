//! Warns when a topic is given a config whose value takes effect only up to a lower limit.

use crate::support::output::note;
use raftline_client::Admin;
use raftline_shard::topic_configs::capped;
use std::collections::BTreeMap;

/// Prints the warnings for the configs that were just set. If the topic cannot be described, its replicas are not checked.
pub(super) async fn print(admin: &Admin, name: &str, set: &BTreeMap<String, String>) {
    let mut replicas = usize::MAX;
    if set.contains_key("min.insync.replicas")
        && let Ok(description) = admin.describe_topic(name).await
        && let Some(topic) = description.topic
        && let Some(partition) = topic.partitions.first()
    {
        replicas = partition.replicas.len();
    }

    for warning in capped::warnings(set, replicas) {
        note(&format!("warning: {name}: {warning}"));
    }
}
