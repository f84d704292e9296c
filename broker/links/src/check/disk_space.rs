//! Compares the size of a link's topics with this cluster's free disk space.

use super::unchecked;
use crate::problems::{Problem, Problems, error, warning};
use crate::settings::Job;
use raftline_collections::CollectOrdered;
use raftline_kafka_client::{ClientError, ErrorCode, OffsetKind, TopicPartition};
use raftline_proto::ids::Offset;
use raftline_proto::link_api::SourceTopic;
use raftline_services::inquiry::Inquiry;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

/// A part of the answer to [`Inquiry::Broker`].
#[derive(Deserialize)]
struct DiskReport {
    disk_free_bytes: u64,
}

/// Fills in the topics' sizes, and returns the space that all their replicas need.
pub(super) async fn check(
    job: Job<'_>,
    topics: &mut [SourceTopic],
    problems: &mut Problems,
) -> Result<u64, Problem> {
    let sizes = Box::pin(topic_sizes(job, topics, problems))
        .await
        .map_err(|cause| unchecked("the topics' sizes", &cause))?;
    for topic in topics.iter_mut() {
        topic.bytes = sizes.get(topic.name.as_str()).copied();
    }

    let broker = &job.context.broker;
    let bytes = sizes.values().copied().fold(0, u64::saturating_add);
    let required = bytes.saturating_mul(broker.cluster.default_replication().into());

    // Just after a start, the metadata may lack some brokers, and others may not answer yet.
    let image = broker.view.image();
    let expected = image.brokers_expected(&broker.identity.members());
    let mut nodes: BTreeSet<_> = image.brokers.keys().copied().collect_set();
    nodes.insert(broker.identity.node());

    let answers = broker
        .forwarder
        .inquire_all::<DiskReport>(nodes, &Inquiry::Broker)
        .await;
    let free: Vec<u64> = answers
        .into_values()
        .flatten()
        .map(|disk| disk.disk_free_bytes.saturating_sub(broker.reserve_bytes))
        .collect();

    problems.note(compare(required, &free, expected));
    Ok(required)
}

/// Returns the size of one replica of each partition, by topic. It includes the records in tiered storage.
async fn topic_sizes(
    job: Job<'_>,
    topics: &[SourceTopic],
    problems: &mut Problems,
) -> Result<BTreeMap<Arc<str>, u64>, ClientError> {
    let names: BTreeSet<&str> = topics.iter().map(|topic| topic.name.as_str()).collect_set();
    let mut local_sizes = job.source.partition_sizes().await?;

    // Kafka before 3.2 denies the request by returning no partitions.
    if local_sizes.is_empty() && !names.is_empty() {
        return Err(ErrorCode::ClusterAuthorizationFailed.into());
    }

    local_sizes.retain(|partition, _| names.contains(&*partition.topic));
    let partitions: Vec<TopicPartition> = local_sizes.keys().cloned().collect();

    // In this order, retention between two requests cannot make a log seem tiered.
    let mut local_starts = job.source.local_starts(&partitions).await?;
    let mut starts = job
        .source
        .list_offsets(&partitions, OffsetKind::Earliest)
        .await?;
    let mut ends = job
        .source
        .list_offsets(&partitions, OffsetKind::HighWatermark)
        .await?;

    let mut sizes: BTreeMap<Arc<str>, u64> = BTreeMap::new();
    for (partition, mut bytes) in local_sizes {
        if let Some(Ok(local_start)) = local_starts.remove(&partition)
            && let Some(Ok(start)) = starts.remove(&partition)
            && let Some(Ok(end)) = ends.remove(&partition)
            && start < local_start
        {
            let estimate = extrapolated(bytes, local_start, start..end);
            let message = match estimate {
                Some(_) => {
                    "the size of the records in the source's tiered storage is estimated from the others"
                }
                None => "the size omits records in the source's tiered storage",
            };
            let next_step =
                "Check that the whole topic fits on this cluster's disks, or tier its copy";

            problems.add(warning(
                "tiered_source",
                &partition.topic,
                message,
                next_step,
            ));
            bytes = estimate.unwrap_or(bytes);
        }

        let size = sizes.entry(partition.topic).or_default();
        *size = size.saturating_add(bytes);
    }

    Ok(sizes)
}

/// Estimates the size of a log from that of its local part. Returns `None` if that part has no records.
fn extrapolated(local_bytes: u64, local_start: Offset, log: Range<Offset>) -> Option<u64> {
    let local_count = log.end.0.saturating_sub(local_start.0);
    let count = log.end.0.saturating_sub(log.start.0);
    let bytes = (u128::from(local_bytes) * u128::from(count)).checked_div(local_count.into())?;

    Some(u64::try_from(bytes).unwrap_or(u64::MAX))
}

/// Compares the required bytes with the free bytes of the brokers that answered, out of `broker_count`.
fn compare(required: u64, free: &[u64], broker_count: usize) -> Result<(), Problem> {
    let total = free.iter().copied().fold(0, u64::saturating_add);
    if required <= total {
        return Ok(());
    }

    if free.len() < broker_count.max(1) {
        let message = format!(
            "the disk space was not checked, because only {} of {broker_count} brokers reported theirs",
            free.len()
        );
        let next_step = "Repeat the check when `raftline cluster health` passes";
        return Err(warning("not_checked", "", message, next_step));
    }

    let message = format!(
        "the copies need {} MiB, but the brokers have {} MiB free",
        required >> 20,
        total >> 20
    );
    Err(error(
        "disk_space",
        "",
        message,
        "Add disk space, or select fewer topics",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_silent_broker_does_not_count_as_full() {
        for (free, code) in [
            (vec![4, 4, 4], None),
            (vec![20], None),
            (vec![3, 3, 3], Some("disk_space")),
            (vec![4], Some("not_checked")),
            (vec![], Some("not_checked")),
        ] {
            let problem = compare(10, &free, 3).err();
            assert_eq!(problem.as_ref().map(|problem| problem.code.as_str()), code);
        }
    }

    #[test]
    fn tiered_records_count_like_the_local_ones() {
        let log = Offset(100)..Offset(1100);

        assert_eq!(extrapolated(500, Offset(1000), log.clone()), Some(5000));
        assert_eq!(
            extrapolated(u64::MAX, Offset(1000), log.clone()),
            Some(u64::MAX)
        );
        assert_eq!(extrapolated(500, Offset(1100), log), None);
    }
}
