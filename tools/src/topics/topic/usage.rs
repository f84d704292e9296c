//! Measures the size and the record count of each topic, for `raftline topic list`.

use crate::support::global_options::GlobalOptions;
use futures_util::{StreamExt as _, stream};
use raftline_client::descriptions::{ClusterMetadata, TopicInfo};
use raftline_client::{Admin, NodeId, StartAt};
use raftline_collections::CollectOrdered;
use raftline_proto::backup_api::DescribeBucketRequest;
use raftline_proto::ids::PartitionIndex;
use std::collections::{BTreeSet, HashMap};
use std::time::Duration;
use tokio::time::Instant;

/// The figures of each partition whose leader responded, by Raft group.
#[derive(Default)]
pub(crate) struct TopicUsage {
    bytes: HashMap<u64, u64>,
    records: HashMap<u64, u64>,
}

impl TopicUsage {
    /// Asks each leader for its status, which needs `describe` on the cluster. Without that permission, looks up the
    /// offsets of each partition, and leaves the sizes unknown. Leaders that respond slowly are left out.
    pub(crate) async fn fetch(
        common: &GlobalOptions,
        admin: &Admin,
        metadata: &ClusterMetadata,
    ) -> Self {
        let wait = || {
            let left = common.deadline().saturating_duration_since(Instant::now());
            tokio::time::sleep((left / 3).min(WAIT_MAX))
        };
        let partitions = || {
            metadata
                .topics
                .iter()
                .flat_map(|topic| topic.partitions.iter().map(move |it| (topic, it)))
        };

        let leader_of: HashMap<u64, u32> = partitions()
            .filter_map(|(_, it)| Some((it.group, it.leader_node?)))
            .collect();
        let leaders: BTreeSet<u32> = leader_of.values().copied().collect_set();
        let statuses = stream::iter(leaders)
            .map(|node| async move { (node, admin.node_status(NodeId(node)).await) });
        let statuses: Vec<_> = statuses
            .buffer_unordered(REQUESTS_MAX)
            .take_until(wait())
            .collect()
            .await;

        let mut usage = Self::default();
        let mut responsive = BTreeSet::new();
        for (node, status) in statuses {
            if status
                .as_ref()
                .err()
                .is_none_or(|error| error.code().is_some())
            {
                responsive.insert(node);
            }

            for replica in status.into_iter().flat_map(|status| status.replicas) {
                if leader_of.get(&replica.group) == Some(&node) && replica.role == "leader" {
                    usage.records.insert(
                        replica.group,
                        replica.high_watermark.saturating_sub(replica.start_offset),
                    );
                    usage
                        .bytes
                        .extend(replica.log_bytes.map(|bytes| (replica.group, bytes)));
                }
            }
        }

        let uncounted = partitions().filter(|(_, it)| {
            it.leader_node
                .is_some_and(|node| responsive.contains(&node))
                && !usage.records.contains_key(&it.group)
        });
        let counts = stream::iter(uncounted).map(|(topic, partition)| async move {
            let offset = |at| admin.offset(&topic.name, PartitionIndex(partition.partition), at);
            let start = offset(StartAt::Start).await.ok()?;
            let end = offset(StartAt::End).await.ok()?;
            Some((partition.group, end.get().saturating_sub(start.get())))
        });

        let counts: Vec<_> = counts
            .buffer_unordered(REQUESTS_MAX)
            .take_until(wait())
            .collect()
            .await;
        usage.records.extend(counts.into_iter().flatten());
        usage
    }

    /// Returns the size of one replica of the topic, or `None` if a partition's size is unknown.
    pub(crate) fn bytes(&self, topic: &TopicInfo) -> Option<u64> {
        topic
            .partitions
            .iter()
            .map(|partition| self.bytes.get(&partition.group))
            .sum()
    }

    /// Returns the number of offsets that the topic spans, or `None` if a partition's offsets are unknown.
    pub(super) fn records(&self, topic: &TopicInfo) -> Option<u64> {
        topic
            .partitions
            .iter()
            .map(|partition| self.records.get(&partition.group))
            .sum()
    }
}

/// Returns the bytes that each topic has in the bucket. A topic is missing if a leader did not respond.
///
/// Returns `None` without a bucket, without `describe` on the cluster, and if the answer is slow.
pub(super) async fn remote_sizes(
    common: &GlobalOptions,
    admin: &Admin,
) -> Option<HashMap<String, u64>> {
    let calls = admin.backup_calls();
    let request = DescribeBucketRequest::default();
    let wait = (common.time_left() / 3).min(WAIT_MAX);
    let Ok(Ok(response)) = tokio::time::timeout(wait, calls.describe_bucket(&request)).await else {
        return None;
    };

    let mut sizes = HashMap::new();
    for topic in response.topics {
        if topic.partitions.iter().all(|it| it.leader.is_some()) {
            let bytes: u64 = topic.partitions.iter().map(|it| it.uploaded_bytes).sum();
            sizes.insert(topic.name, bytes);
        }
    }

    Some(sizes)
}

const REQUESTS_MAX: usize = 32;

const WAIT_MAX: Duration = Duration::from_secs(3);
