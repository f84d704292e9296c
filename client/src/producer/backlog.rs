//! The requests that are not answered yet, and what follows from how many a broker has.
//!
//! Each partition has a few batches in flight, so a thousand partitions send thousands of batches of one record each: a broker spends its
//! time on batches, and the records wait there. They wait as long here, and leave in fewer batches.

use raftline_proto::ids::NodeId;
use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

/// With no more requests at its broker, a batch waits for its linger alone.
const REQUESTS_FREE: u32 = 128;

/// It waits so long for each one beyond,
const WAIT_PER_REQUEST: Duration = Duration::from_micros(200);

/// and so long at most.
const WAIT_MAX: Duration = Duration::from_millis(250);

/// Who waits for a backlog looks at it again after this: it may be gone by then.
pub(super) const LOOK_AGAIN: Duration = Duration::from_millis(25);

/// A batch on its way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Request {
    pub(super) node: NodeId,
    pub(super) lane: usize,
    /// The batch's, in its lane.
    pub(super) number: u64,
}

/// By correlation id.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    requests: HashMap<u64, Request>,
    /// Invariant: how many of them each node has.
    counts: HashMap<NodeId, u32>,
    /// Invariant: the lane and the id of each of them.
    by_lane: BTreeSet<(usize, u64)>,
}

impl Backlog {
    /// `id` is a new one.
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

    /// Forgets the requests of a lane without a look at the others: thousands of lanes may leave a broker at once.
    pub(super) fn remove_lane(&mut self, lane: usize) {
        while let Some(&(_, id)) = self.by_lane.range((lane, 0)..=(lane, u64::MAX)).next() {
            self.remove(id);
        }
    }

    /// Forgets the other requests.
    pub(super) fn retain(&mut self, stays: impl Fn(&Request) -> bool) {
        for (id, request) in self.requests.extract_if(|_, request| !stays(request)) {
            self.by_lane.remove(&(request.lane, id));
            self.counts.entry(request.node).and_modify(|count| *count -= 1);
        }
    }

    /// How long a batch for this broker that is not full had better gather. One that does not answer holds up nobody else's.
    pub(super) fn wait(&self, node: NodeId) -> Duration {
        let count = self.counts.get(&node).copied().unwrap_or(0);
        (WAIT_PER_REQUEST * count.saturating_sub(REQUESTS_FREE)).min(WAIT_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_gather_by_the_backlog_of_their_own_broker() {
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
