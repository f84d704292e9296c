//! Warns of the compacted topics that a reversal adopts too late. The promoted cluster may have removed tombstones that
//! the old source never received, so such a partition stops at the first compacted batch.

use super::synced_at_ms;
use crate::configs::tombstone_retention_ms;
use crate::limits::{CUTOVER_CHECK_TIMEOUT, NAMES_AT_ONCE};
use crate::problems::{Problems, warning};
use raftline_kafka_client::Source;
use raftline_proto::link_api::LinkedTopic;
use raftline_shard::image::TopicImage;
use raftline_shard::topic_configs::Settings;
use std::collections::HashMap;
use std::sync::Arc;
use tokio::time::timeout;

/// Compares each topic's last sync with its `delete.retention.ms`. The shorter of the two clusters' values counts.
pub(super) async fn warn_of_expired(
    source: &Source,
    locals: &[Arc<TopicImage>],
    promoted: &[LinkedTopic],
    now_ms: i64,
    problems: &mut Problems,
) {
    let reading = Box::pin(source_retentions(source, locals));
    let remote_retentions = timeout(CUTOVER_CHECK_TIMEOUT, reading)
        .await
        .unwrap_or_default();

    for (local, topic) in locals.iter().zip(promoted) {
        // An empty log has no key that a missed tombstone would leave behind.
        if topic.end_offsets.iter().all(|end| *end == 0) {
            continue;
        }

        let settings = Settings::of(&local.configs);
        let mut retentions_ms = Vec::new();
        if settings.cleanup.compacts() {
            retentions_ms.push(settings.delete_retention_ms);
        }
        retentions_ms.extend(remote_retentions.get(&local.name).copied());

        let lag_ms = synced_at_ms(topic).map(|time| now_ms.saturating_sub(time));
        if let Some(cause) = late_cause(lag_ms, &retentions_ms) {
            let message = format!(
                "the reversed link will stop with compaction_lag if the promoted cluster has compacted the topic, because {cause}"
            );
            problems.add(warning("compaction_lag", &local.name, message, NEXT_STEP));
        }
    }
}

/// Returns the `delete.retention.ms` of the topics that the source compacts. It omits those that cannot be read.
async fn source_retentions(source: &Source, topics: &[Arc<TopicImage>]) -> HashMap<String, i64> {
    let mut retentions = HashMap::new();
    for chunk in topics.chunks(NAMES_AT_ONCE) {
        let names: Vec<String> = chunk.iter().map(|topic| topic.name.clone()).collect();
        let described = source.topic_configs(&names).await.unwrap_or_default();

        for (name, outcome) in described {
            if let Ok(entries) = outcome
                && let Some(retention_ms) = tombstone_retention_ms(&entries)
            {
                retentions.insert(name, retention_ms);
            }
        }
    }

    retentions
}

/// Returns why tombstones may have expired. `retentions_ms` is empty if neither cluster compacts the topic.
fn late_cause(lag_ms: Option<i64>, retentions_ms: &[i64]) -> Option<&'static str> {
    let retention_ms = *retentions_ms.iter().min()?;

    match lag_ms {
        Some(lag_ms) if lag_ms <= retention_ms => None,
        Some(_) => Some("the topic was last in sync more than delete.retention.ms ago"),
        None => Some("the time at which the topic was last in sync is unknown"),
    }
}

const NEXT_STEP: &str = "After the reversal, check `raftline link describe` on the old source. If the topic has \
    stopped, delete it there with `raftline topic delete`, and the link copies it again";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_compacted_topic_is_late_after_the_shorter_retention_or_an_unknown_time() {
        assert!(late_cause(Some(10), &[10, 20]).is_none());
        assert!(late_cause(Some(11), &[20, 10]).is_some());
        assert!(late_cause(None, &[10]).is_some());
        assert!(late_cause(None, &[]).is_none());
    }
}
