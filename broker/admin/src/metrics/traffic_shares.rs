//! Splits the traffic counters into series for the busiest topics and one series for all others.

use raftline_collections::Order;
use raftline_proto::ids::TopicId;
use raftline_services::partitions::traffic::Volume;
use std::collections::{BTreeMap, HashMap};

/// The traffic totals that earlier scrapes have reported. Each scrape adds only a topic's new traffic, either to the
/// topic's own series or to the sum for all other topics. No counter therefore decreases when a topic joins or leaves
/// the set of busiest topics.
#[derive(Debug, Default)]
pub(super) struct TrafficShares {
    seen: BTreeMap<TopicId, Volume>,
    reported: HashMap<TopicId, Volume>,
    others: Volume,
}

impl TrafficShares {
    /// Returns the traffic counters of the `count` topics with the most bytes, and the summed counters of all other
    /// topics.
    pub(super) fn of(
        &mut self,
        now: BTreeMap<TopicId, Volume>,
        count: usize,
    ) -> (Vec<(TopicId, Volume)>, Volume) {
        let mut busiest: Vec<TopicId> = now.keys().copied().collect();
        busiest.order_by_key(|topic| {
            let [_, received, _, sent] = now[topic];
            std::cmp::Reverse(received + sent)
        });
        busiest.truncate(count);
        busiest.order();

        for (topic, volume) in &now {
            let seen = self.seen.get(topic).copied().unwrap_or_default();
            let told = match busiest.binary_search(topic) {
                Ok(_) => self.reported.entry(*topic).or_default(),
                Err(_) => &mut self.others,
            };
            for ((told, volume), seen) in told.iter_mut().zip(volume).zip(seen) {
                *told += volume.saturating_sub(seen);
            }
        }

        self.reported.retain(|topic, _| now.contains_key(topic));
        self.seen = now;
        (
            busiest
                .into_iter()
                .filter_map(|topic| Some((topic, *self.reported.get(&topic)?)))
                .collect(),
            self.others,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_counter_decreases_when_another_topic_becomes_busier() {
        let mut shares = TrafficShares::default();
        let volume = |bytes| [bytes / 10, bytes, 0, 0];
        let now = |one, two| BTreeMap::from([(TopicId(1), volume(one)), (TopicId(2), volume(two))]);
        let told = shares.of(now(100, 10), 1);
        assert_eq!(told, (vec![(TopicId(1), volume(100))], volume(10)));

        let told = shares.of(now(110, 500), 1);
        assert_eq!(told, (vec![(TopicId(2), volume(490))], volume(20)));

        let told = shares.of(now(1000, 500), 1);
        assert_eq!(
            told,
            (vec![(TopicId(1), volume(990))], volume(20)),
            "the series resumes from its last value"
        );
        assert_eq!(shares.of(BTreeMap::new(), 1), (vec![], volume(20)));
    }
}
