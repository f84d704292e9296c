//! How long batches take from their arrival to their acknowledgement, and to the first consumer.

use super::counts::Distribution;
use super::payload::OutReply;
use crate::clock::Clock;
use parking_lot::Mutex;
use raftline_proto::ids::Offset;
use raftline_proto::time::Monotonic;
use raftline_shard::types::Reply;
use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// Of a partition's batches so many wait to be fetched; later ones are not measured.
const UNFETCHED_MAX: usize = 16;

#[derive(Debug, Default)]
pub(crate) struct TopicLatency {
    pub(crate) committed: Distribution,
    pub(crate) fetched: Distribution,
}

#[derive(Debug)]
pub(crate) struct PartitionLatency {
    topic: Arc<TopicLatency>,
    clock: Clock,
    unfetched: Mutex<UnfetchedBatches>,
}

#[derive(Debug, Default)]
struct UnfetchedBatches {
    /// Base offsets, and when each batch came.
    arrivals: VecDeque<(Offset, Monotonic)>,
    /// The base offset of the latest batch that was fetched: a consumer may get it a moment before its producer hears.
    fetched_through: Option<Offset>,
}

/// Goes with a batch until it is answered.
#[derive(Debug)]
pub struct BatchTimer {
    pub(crate) partition: Arc<PartitionLatency>,
    pub(crate) arrived: Monotonic,
    pub(crate) trace_id: Option<u128>,
}

impl BatchTimer {
    pub(super) fn stop(&self, reply: &OutReply) {
        if let OutReply::Shard(Reply::Produced(Ok(produced))) = reply
            && !produced.duplicate
        {
            self.partition.committed(produced.base_offset, self.arrived, self.trace_id);
        }
    }
}

impl PartitionLatency {
    pub(crate) fn new(topic: Arc<TopicLatency>, clock: Clock) -> Self {
        Self { topic, clock, unfetched: Mutex::default() }
    }

    fn committed(&self, offset: Offset, arrived: Monotonic, trace_id: Option<u128>) {
        let took = self.clock.monotonic().since(arrived);
        self.topic.committed.add_traced(took, trace_id);
        let mut unfetched = self.unfetched.lock();
        if unfetched.fetched_through >= Some(offset) {
            self.topic.fetched.add(took);
        } else if unfetched.arrivals.len() < UNFETCHED_MAX {
            unfetched.arrivals.push_back((offset, arrived));
        }
    }

    /// A consumer gets the batches with these base offsets. Those that it has skipped are not measured.
    pub(crate) fn fetched(&self, offsets: RangeInclusive<Offset>) {
        let mut unfetched = self.unfetched.lock();
        unfetched.fetched_through = unfetched.fetched_through.max(Some(*offsets.end()));
        while let Some((offset, arrived)) =
            unfetched.arrivals.pop_front_if(|(offset, _)| *offset <= *offsets.end())
        {
            if offsets.contains(&offset) {
                self.topic.fetched.add(self.clock.monotonic().since(arrived));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_fetch_of_a_batch_counts_in_whichever_order_it_is_told() {
        let partition = PartitionLatency::new(Arc::default(), Clock::start());
        let commit = |offset| partition.committed(Offset(offset), Monotonic::ZERO, None);
        let fetch = |first, last| {
            partition.fetched(Offset(first)..=Offset(last));
            partition.topic.fetched.measured().count
        };
        (0..3).for_each(commit);
        assert_eq!([fetch(1, 1), fetch(0, 1), fetch(2, 3)], [1, 1, 2]);
        (3..100).for_each(commit);
        assert_eq!(fetch(0, 99), 3 + UNFETCHED_MAX as u64);
    }
}
