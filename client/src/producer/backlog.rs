//! Tracks unanswered produce requests, and lengthens the linger when a broker has many of them.
//!
//! Each partition allows a few batches in flight, so a thousand partitions could send thousands of one-record batches,
//! which would queue at the broker. Waiting in the client instead gives the same latency with fewer, larger batches.

use raftline_proto::ids::NodeId;
use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

/// The number of unanswered produce requests that a broker may have before batches for it linger longer.
const BACKLOG_THRESHOLD: u32 = 128;

/// The extra linger for each unanswered request above `BACKLOG_THRESHOLD`.
const WAIT_PER_REQUEST: Duration = Duration::from_micros(200);

/// The longest extra time that a batch lingers because its broker has many unanswered requests.
const WAIT_MAX: Duration = Duration::from_millis(250);

/// The interval at which a partition with a lingering batch checks whether the broker's backlog has cleared.
pub(super) const RECHECK_INTERVAL: Duration = Duration::from_millis(25);

/// A produce request in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Request {
    pub(super) node: NodeId,
    pub(super) lane: usize,
    /// The sequential number of the request's batch within its partition.
    pub(super) number: u64,
}

/// The requests in flight, by correlation id.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    requests: HashMap<u64, Request>,
    /// The number of requests in flight to each broker. Invariant: it matches the entries of `requests`.
    counts: HashMap<NodeId, u32>,
    /// An index into `requests` by partition. It holds each request's partition (as its lane index) and correlation id.
    by_lane: BTreeSet<(usize, u64)>,
}

impl Backlog {
    /// Adds a request. `id` must not be in use.
    pub(super) fn insert(&mut self, id: u64, request: Request) {
        self.requests.insert(id, request);
        self.by_lane.insert((request.lane, id));
        *self.counts.entry(request.node).or_default() += 1;
    }

    pub(super) fn remove(&mut self, id: u64) -> Option<Request> {
        let request = self.requests.remove(&id)?;
        self.by_lane.remove(&(request.lane, id));
        self.counts.entry(request.node).and_modify(|count| *count -= 1);
        Some(request)
    }

    /// Removes the requests of the partition with lane index `lane`. It avoids scanning all requests, since thousands
    /// of partitions may change leader at once.
    pub(super) fn remove_lane(&mut self, lane: usize) {
        while let Some(&(_, id)) = self.by_lane.range((lane, 0)..=(lane, u64::MAX)).next() {
            self.remove(id);
        }
    }

    /// Keeps only the requests for which `stays` returns true.
    pub(super) fn retain(&mut self, stays: impl Fn(&Request) -> bool) {
        for (id, request) in self.requests.extract_if(|_, request| !stays(request)) {
            self.by_lane.remove(&(request.lane, id));
            self.counts.entry(request.node).and_modify(|count| *count -= 1);
        }
    }

    /// Returns how much longer than the configured linger a batch for `node` should wait to fill. It depends only on
    /// that broker's backlog, so a slow broker does not delay batches for other brokers.
    pub(super) fn wait(&self, node: NodeId) -> Duration {
        let count = self.counts.get(&node).copied().unwrap_or(0);
        (WAIT_PER_REQUEST * count.saturating_sub(BACKLOG_THRESHOLD)).min(WAIT_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn linger_depends_only_on_the_backlog_of_the_same_broker() {
        let (mut backlog, busy, other) = (Backlog::default(), NodeId(1), NodeId(2));
        let send = |backlog: &mut Backlog, lanes: std::ops::Range<usize>| {
            lanes.for_each(|lane| backlog.insert(lane as u64, Request { node: busy, lane, number: 0 }));
            backlog.wait(busy)
        };
        assert_eq!(send(&mut backlog, 0..128), Duration::ZERO);
        assert_eq!(send(&mut backlog, 128..228), Duration::from_millis(20));
        assert_eq!(send(&mut backlog, 228..9000), WAIT_MAX);
        assert_eq!(backlog.wait(other), Duration::ZERO);
        backlog.retain(|request| request.lane < 131);
        backlog.insert(9000, Request { node: busy, lane: 3, number: 1 });
        [3, 500].into_iter().for_each(|lane| backlog.remove_lane(lane));
        assert_eq!((backlog.remove(7).map(|request| request.lane), backlog.remove(500)), (Some(7), None));
        assert_eq!(backlog.wait(busy), WAIT_PER_REQUEST);
    }
}
