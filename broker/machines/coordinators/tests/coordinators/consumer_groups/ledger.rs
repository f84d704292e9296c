//! Checks the guarantees on committed offsets: an acknowledged offset is never lost, and no offset moves backwards. All
//! values come from one counter, so a later commit has a larger offset.

use crate::consumer_groups::world::{World, fetch_all};
use raftline_coordinators::consumer_groups::types::{Answer, GroupResponse};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub struct Ledger {
    asked: BTreeSet<(i32, i64)>,
    acknowledged: BTreeMap<i32, i64>,
    seen: BTreeMap<i32, i64>,
}

impl Ledger {
    pub fn ask(&mut self, partition: i32, offset: i64) {
        self.asked.insert((partition, offset));
    }

    /// Records the response to a commit of one partition.
    pub fn answer(&mut self, partition: i32, offset: i64, answer: &Answer) {
        if let Ok(GroupResponse::Partitions(outcomes)) = answer {
            assert!(
                outcomes.iter().all(|outcome| outcome.error.is_none()),
                "{outcomes:?}"
            );
            let acknowledged = self.acknowledged.entry(partition).or_insert(offset);
            *acknowledged = offset.max(*acknowledged);
        }
    }

    pub fn check(&mut self, world: &mut World) {
        let Ok(GroupResponse::Offsets(offsets)) = world.call(fetch_all()) else {
            panic!("offsets")
        };

        let fetched: BTreeMap<i32, i64> = offsets
            .iter()
            .map(|offset| (offset.topic_partition.partition, offset.offset))
            .collect();

        for (partition, offset) in &fetched {
            assert!(
                self.asked.contains(&(*partition, *offset)),
                "{partition}={offset} was never committed"
            );
        }

        for (partition, least) in self.acknowledged.iter().chain(&self.seen) {
            let found = fetched.get(partition);
            assert!(
                found.is_some_and(|found| found >= least),
                "{partition}: the offset moved back from {least} to {found:?}"
            );
        }

        self.seen = fetched;
    }
}
