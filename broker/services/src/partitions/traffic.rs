//! Counts the records and bytes that each partition receives and sends, and times its batches.

use bytes::Bytes;
use foldhash::fast::RandomState;
use parking_lot::RwLock;
use raftline_balancer::report;
use raftline_common::clock::Clock;
use raftline_engine::telemetry::counters::Count;
use raftline_engine::telemetry::latency::{PartitionLatency, TopicLatency};
use raftline_proto::batch;
use raftline_proto::ids::{GroupId, Offset, TopicId};
use raftline_shard::image::MetadataImage;
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, OnceLock};

/// The traffic of each partition since the process started.
#[derive(Debug, Default)]
pub struct Traffic {
    /// The counters by partition. The map uses a fast hash, because each batch needs a lookup and clients do not choose
    /// the keys.
    flows: RwLock<HashMap<GroupId, Flow, RandomState>>,
    pub latencies: RwLock<HashMap<TopicId, Arc<TopicLatency>>>,
}

#[derive(Debug, Default)]
struct Flow {
    counts: [Count; 4],
    /// The bytes that share groups have read.
    shared_bytes: Count,
    /// The partition's latency recorder, created with its first produced batch.
    latency: OnceLock<Arc<PartitionLatency>>,
}

impl Flow {
    fn add(&self, volume: Volume) {
        for (count, more) in self.counts.iter().zip(volume) {
            if more > 0 {
                count.add(more);
            }
        }
    }
}

/// Records received, bytes received, records sent and bytes sent.
pub type Volume = [u64; 4];

impl Traffic {
    /// Counts a produced batch. Returns the partition's latency recorder.
    pub(crate) fn received(
        &self,
        (topic, group): (TopicId, GroupId),
        records: u64,
        bytes: u64,
        clock: Clock,
    ) -> Arc<PartitionLatency> {
        let new = || {
            Arc::new(PartitionLatency::new(
                self.latencies.write().entry(topic).or_default().clone(),
                clock,
            ))
        };
        self.with(group, |flow| {
            flow.add([records, bytes, 0, 0]);
            Arc::clone(flow.latency.get_or_init(new))
        })
    }

    /// Counts batches that are returned to a consumer.
    pub(crate) fn sent(&self, group: GroupId, batches: &[Bytes]) {
        let base_offset =
            |batch: Option<&Bytes>| Some(Offset(u64::from_be_bytes(*batch?.first_chunk()?)));
        let Some((first, last)) = base_offset(batches.first()).zip(base_offset(batches.last()))
        else {
            return;
        };

        let mut records = 0;
        let mut bytes = 0;
        for batch in batches {
            records += u64::from(batch::record_count(batch));
            bytes += batch.len() as u64;
        }

        self.with(group, |flow| {
            flow.add([0, 0, records, bytes]);
            if let Some(latency) = flow.latency.get() {
                latency.fetched(first..=last);
            }
        });
    }

    /// Counts batches that a share group has read, for the load report.
    pub(crate) fn shared(&self, group: GroupId, batches: &[Bytes]) {
        let bytes: u64 = batches.iter().map(|batch| batch.len() as u64).sum();
        if bytes > 0 {
            self.with(group, |flow| flow.shared_bytes.add(bytes));
        }
    }

    /// Returns the bytes that each partition has received and sent.
    pub fn by_partition(&self) -> Vec<(GroupId, report::Traffic)> {
        let total = |flow: &Flow| {
            let [_, received, _, sent] = &flow.counts;
            report::Traffic {
                written: received.get(),
                read: sent.get() + flow.shared_bytes.get(),
            }
        };

        self.flows
            .read()
            .iter()
            .map(|(group, flow)| (*group, total(flow)))
            .collect()
    }

    /// Returns the sum over all partitions. It decreases when topics are deleted.
    pub fn total(&self) -> Volume {
        let flows = self.flows.read();
        std::array::from_fn(|nth| flows.values().map(|flow| flow.counts[nth].get()).sum())
    }

    fn with<T>(&self, group: GroupId, change: impl FnOnce(&Flow) -> T) -> T {
        if let Some(flow) = self.flows.read().get(&group) {
            return change(flow);
        }
        change(self.flows.write().entry(group).or_default())
    }

    /// Sums the partitions of each topic.
    pub fn by_topic(&self, image: &MetadataImage) -> BTreeMap<TopicId, Volume> {
        let mut found = BTreeMap::new();
        let flows = self.flows.read();
        for topic in image.topics.iter() {
            for flow in topic
                .partitions
                .iter()
                .filter_map(|partition| flows.get(&partition.group))
            {
                let total: &mut Volume = found.entry(topic.id).or_default();
                for (count, total) in flow.counts.iter().zip(total) {
                    *total += count.get();
                }
            }
        }

        found
    }

    pub(super) fn forget_deleted(&self, image: &MetadataImage) {
        self.flows
            .write()
            .retain(|group, _| !image.deleted_groups.contains(*group));
        self.latencies
            .write()
            .retain(|topic, _| image.topics.get(*topic).is_some());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_counters_of_a_deleted_topic_are_freed() {
        let traffic = Traffic::default();
        let mut image = MetadataImage::default();
        traffic.received((TopicId(1), GroupId(7)), 1, 10, Clock::start());
        traffic.received((TopicId(2), GroupId(8)), 1, 30, Clock::start());
        image.deleted_groups.insert(GroupId(7));
        traffic.forget_deleted(&image);
        assert_eq!(traffic.total(), [1, 30, 0, 0]);
        assert!(!traffic.latencies.read().contains_key(&TopicId(1)));
    }
}
