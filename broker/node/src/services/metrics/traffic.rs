//! Records and bytes by partition, counted where they pass, and told by topic: of the busiest topics one by one, of the others
//! together.

use crate::clock::Clock;
use crate::engine::counts::Count;
use crate::engine::latency::{PartitionLatency, TopicLatency};
use crate::services::broker::Broker;
use bytes::Bytes;
use foldhash::fast::RandomState;
use parking_lot::RwLock;
use raftline_proto::batch;
use raftline_proto::ids::{GroupId, Offset, TopicId};
use raftline_shard::image::MetadataImage;
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, OnceLock};

/// What went in and out of each partition since the process began.
#[derive(Debug, Default)]
pub(in crate::services) struct Traffic {
    /// With a quick hash: there is a look-up for each batch, and nobody outside chooses the keys.
    flows: RwLock<HashMap<GroupId, Flow, RandomState>>,
    pub(super) latencies: RwLock<BTreeMap<TopicId, Arc<TopicLatency>>>,
}

#[derive(Debug, Default)]
struct Flow {
    counts: [Count; 4],
    /// From its first batch on.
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

/// Records and bytes that came in, and records and bytes that went out.
pub(in crate::services) type Volume = [u64; 4];

impl Traffic {
    /// A batch is handed to its partition. Gives where its time is noted.
    pub(in crate::services) fn received(
        &self,
        (topic, group): (TopicId, GroupId),
        records: u64,
        bytes: u64,
        clock: Clock,
    ) -> Arc<PartitionLatency> {
        let new = || {
            Arc::new(PartitionLatency::new(self.latencies.write().entry(topic).or_default().clone(), clock))
        };
        self.with(group, |flow| {
            flow.add([records, bytes, 0, 0]);
            Arc::clone(flow.latency.get_or_init(new))
        })
    }

    /// Batches were read for a client.
    pub(in crate::services) fn sent(&self, group: GroupId, batches: &[Bytes]) {
        let base_offset = |batch: Option<&Bytes>| Some(Offset(u64::from_be_bytes(*batch?.first_chunk()?)));
        let Some((first, last)) = base_offset(batches.first()).zip(base_offset(batches.last())) else {
            return;
        };
        let (mut records, mut bytes) = (0, 0);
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

    /// Of all partitions. It goes back when topics are deleted.
    pub(in crate::services) fn total(&self) -> Volume {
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
    pub(super) fn by_topic(&self, image: &MetadataImage) -> BTreeMap<TopicId, Volume> {
        let (mut found, flows) = (BTreeMap::new(), self.flows.read());
        for topic in image.topics.iter() {
            for flow in topic.partitions.iter().filter_map(|partition| flows.get(&partition.group)) {
                let total: &mut Volume = found.entry(topic.id).or_default();
                flow.counts.iter().zip(total).for_each(|(count, total)| *total += count.get());
            }
        }
        found
    }

    fn forget_deleted(&self, image: &MetadataImage) {
        self.flows.write().retain(|group, _| !image.deleted_groups.contains(*group));
        self.latencies.write().retain(|topic, _| image.topics.get(*topic).is_some());
    }
}

impl Broker {
    /// Frees the counters and histograms of deleted topics, whether or not the metrics are ever scraped.
    pub(crate) async fn forget_deleted_traffic(self: Arc<Self>) {
        let (mut changes, mut known) = (self.view.changes(), self.view.image());
        while changes.changed().await.is_ok() {
            let image = self.view.image();
            if image.applied != known.applied && image.deleted_groups != known.deleted_groups {
                self.partitions.traffic.forget_deleted(&image);
            }
            known = image;
        }
    }
}

/// How the traffic was told. A counter must never go back, be a topic among the busiest or not: so what is new since the last look is
/// added to what the topic, or the others together, were told to have.
#[derive(Debug, Default)]
pub(super) struct TrafficShares {
    seen: BTreeMap<TopicId, Volume>,
    told: BTreeMap<TopicId, Volume>,
    others: Volume,
}

impl TrafficShares {
    /// What is told of the `count` topics with the most bytes, and of the others together.
    pub(super) fn of(
        &mut self,
        now: BTreeMap<TopicId, Volume>,
        count: usize,
    ) -> (Vec<(TopicId, Volume)>, Volume) {
        let mut busiest: Vec<TopicId> = now.keys().copied().collect();
        busiest.sort_by_key(|topic| {
            let [_, received, _, sent] = now[topic];
            std::cmp::Reverse(received + sent)
        });
        busiest.truncate(count);
        busiest.sort_unstable();
        for (topic, volume) in &now {
            let seen = self.seen.get(topic).copied().unwrap_or_default();
            let told = match busiest.binary_search(topic) {
                Ok(_) => self.told.entry(*topic).or_default(),
                Err(_) => &mut self.others,
            };
            for ((told, volume), seen) in told.iter_mut().zip(volume).zip(seen) {
                *told += volume.saturating_sub(seen);
            }
        }
        self.told.retain(|topic, _| now.contains_key(topic));
        self.seen = now;
        (
            busiest.into_iter().filter_map(|topic| Some((topic, *self.told.get(&topic)?))).collect(),
            self.others,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_counters_of_a_deleted_topic_are_freed() {
        let (traffic, mut image) = (Traffic::default(), MetadataImage::default());
        traffic.received((TopicId(1), GroupId(7)), 1, 10, Clock::start());
        traffic.received((TopicId(2), GroupId(8)), 1, 30, Clock::start());
        image.deleted_groups.insert(GroupId(7));
        traffic.forget_deleted(&image);
        assert_eq!(traffic.total(), [1, 30, 0, 0]);
        assert!(!traffic.latencies.read().contains_key(&TopicId(1)));
    }

    #[test]
    fn no_counter_goes_back_when_another_topic_becomes_busier() {
        let mut shares = TrafficShares::default();
        let volume = |bytes| [bytes / 10, bytes, 0, 0];
        let now = |one, two| BTreeMap::from([(TopicId(1), volume(one)), (TopicId(2), volume(two))]);
        let told = shares.of(now(100, 10), 1);
        assert_eq!(told, (vec![(TopicId(1), volume(100))], volume(10)));
        let told = shares.of(now(110, 500), 1);
        assert_eq!(told, (vec![(TopicId(2), volume(490))], volume(20)));
        let told = shares.of(now(1000, 500), 1);
        assert_eq!(told, (vec![(TopicId(1), volume(990))], volume(20)), "it goes on where it stood");
        assert_eq!(shares.of(BTreeMap::new(), 1), (vec![], volume(20)));
    }
}
