//! Measures the latency of batches from their arrival to their acknowledgement, and to their first fetch.

use super::counters::Distribution;
use parking_lot::Mutex;
use raftline_common::clock::Clock;
use raftline_executor::payload::OutReply;
use raftline_proto::ids::Offset;
use raftline_proto::time::Monotonic;
use raftline_shard::types::Reply;
use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The maximum number of arrival times that a partition keeps for batches that no consumer has fetched yet. With more
/// batches, consecutive batches share one arrival time.
const UNFETCHED_MAX: usize = 16;

/// Histograms of the time from the arrival of a topic's batches to their acknowledgement, and to their first fetch.
#[derive(Debug, Default)]
pub struct TopicLatency {
    pub committed: Distribution,
    pub fetched: Distribution,
}

/// A recorder that times one partition's batches, and adds the results to its topic's histograms.
#[derive(Debug)]
pub struct PartitionLatency {
    topic: Arc<TopicLatency>,
    clock: Clock,
    unfetched: Mutex<UnfetchedBatches>,
}

#[derive(Debug, Default)]
struct UnfetchedBatches {
    arrivals: VecDeque<BatchRun>,
    /// The base offset of the latest batch that a consumer has fetched. It is tracked because a consumer may fetch a
    /// batch just before the producer gets its acknowledgement.
    fetched_through: Option<Offset>,
}

/// Consecutive batches that share the arrival time of the first.
#[derive(Clone, Copy, Debug)]
struct BatchRun {
    offset: Offset,
    arrived: Monotonic,
    batches: u64,
}

impl UnfetchedBatches {
    fn push(&mut self, offset: Offset, arrived: Monotonic) {
        let runs = &mut self.arrivals;
        if runs.len() == UNFETCHED_MAX {
            if runs[UNFETCHED_MAX - 1].batches < runs[0].batches {
                runs[UNFETCHED_MAX - 1].batches += 1;
                return;
            }
            // Merge the shortest adjacent pair, so that all runs stay about equally long.
            let first = (0..UNFETCHED_MAX - 1)
                .min_by_key(|at| runs[*at].batches + runs[at + 1].batches)
                .unwrap_or(0);
            runs[first].batches += runs.remove(first + 1).map_or(0, |second| second.batches);
        }

        runs.push_back(BatchRun {
            offset,
            arrived,
            batches: 1,
        });
    }
}

/// A timer that accompanies a batch until its response is sent.
#[derive(Debug)]
pub struct BatchTimer {
    pub partition: Arc<PartitionLatency>,
    pub arrived: Monotonic,
    pub trace_id: Option<u128>,
}

impl BatchTimer {
    pub(crate) fn stop(&self, reply: &OutReply) {
        if let OutReply::Shard(Reply::Produced(Ok(produced))) = reply
            && !produced.duplicate
        {
            self.partition
                .committed(produced.base_offset, self.arrived, self.trace_id);
        }
    }
}

impl PartitionLatency {
    pub fn new(topic: Arc<TopicLatency>, clock: Clock) -> Self {
        Self {
            topic,
            clock,
            unfetched: Mutex::default(),
        }
    }

    fn committed(&self, offset: Offset, arrived: Monotonic, trace_id: Option<u128>) {
        let took = self.clock.monotonic().since(arrived);
        self.topic.committed.add_traced(took, trace_id);
        let mut unfetched = self.unfetched.lock();
        if unfetched.fetched_through >= Some(offset) {
            self.topic.fetched.add(took);
        } else {
            unfetched.push(offset, arrived);
        }
    }

    /// Records a fetch of the batches with these base offsets. Batches that the consumer skipped are not measured.
    pub fn fetched(&self, offsets: RangeInclusive<Offset>) {
        let mut unfetched = self.unfetched.lock();
        unfetched.fetched_through = unfetched.fetched_through.max(Some(*offsets.end()));
        while let Some(BatchRun {
            offset,
            arrived,
            batches,
        }) = unfetched
            .arrivals
            .pop_front_if(|run| run.offset <= *offsets.end())
        {
            if offsets.contains(&offset) {
                self.topic
                    .fetched
                    .add_many(self.clock.monotonic().since(arrived), batches);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_fetch_of_a_batch_counts_even_before_its_commit_is_recorded() {
        let partition = PartitionLatency::new(Arc::default(), Clock::start());
        let commit = |offset| partition.committed(Offset(offset), Monotonic::ZERO, None);
        let fetch = |first, last| {
            partition.fetched(Offset(first)..=Offset(last));
            partition.topic.fetched.snapshot().count
        };

        (0..3).for_each(commit);
        assert_eq!([fetch(1, 1), fetch(0, 1), fetch(2, 3)], [1, 1, 2]);
        (3..1000).for_each(commit);
        assert_eq!(partition.unfetched.lock().arrivals.len(), UNFETCHED_MAX);
        assert!((500..650).contains(&fetch(0, 500)));
        assert_eq!(fetch(501, 999), 999);
    }
}
