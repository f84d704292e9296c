//! Tracks unanswered produce requests, and lengthens the linger when a broker has many of them.
//!
//! Each partition allows a few batches in flight, so a thousand partitions could send thousands of one-record batches,
//! which would queue at the broker. Waiting in the client instead gives the same latency with fewer, larger batches.
//!
//! Two measures show such a queue: the number of unanswered requests, and by how much responses take longer than the
//! fastest one. The second reacts to much shorter queues, and does not mistake a distant broker for a busy one.

use raftline_proto::ids::NodeId;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;
use tokio::time::Instant;

/// The number of unanswered produce requests that a broker may have before batches for it linger longer.
const BACKLOG_THRESHOLD: u32 = 128;

/// The extra linger for each unanswered request above `BACKLOG_THRESHOLD`.
const WAIT_PER_REQUEST: Duration = Duration::from_micros(200);

/// The number of unanswered produce requests from which a broker's slow responses lengthen the linger. With fewer, larger
/// batches would not relieve the broker.
const QUEUEING_THRESHOLD: u32 = 32;

/// The extra linger as a multiple of the time that requests spend queued at the broker.
const WAIT_PER_QUEUEING: u32 = 2;

/// The number of responses over which the time in a broker's queue is averaged.
const RESPONSES_AVERAGED: u32 = 128;

/// The longest extra time that a batch lingers because its broker has many unanswered requests.
const WAIT_MAX: Duration = Duration::from_millis(250);

/// The shortest extra linger for slow responses. Tokio's timers cannot wait for less.
const WAIT_MIN: Duration = Duration::from_millis(1);

/// The interval at which a partition with a lingering batch checks whether the broker's backlog has cleared.
pub(super) const RECHECK_INTERVAL: Duration = Duration::from_millis(25);

/// A produce request in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Request {
    pub(super) node: NodeId,
    pub(super) lane: usize,
    /// The sequential number of the request's batch within its partition.
    pub(super) number: u64,
    pub(super) sent_at: Instant,
}

/// What a producer knows about one broker's load.
#[derive(Clone, Copy, Debug, Default)]
struct BrokerLoad {
    /// The number of requests in flight. Invariant: it matches the entries of [`Backlog::requests`].
    requests: u32,
    /// The shortest response time so far.
    fastest: Option<Duration>,
    /// The moving average of how much longer than `fastest` the responses take, while many requests are in flight.
    queueing: Duration,
    answered_at: Option<Instant>,
}

impl BrokerLoad {
    fn wait(&self, now: Instant) -> Duration {
        let by_count = WAIT_PER_REQUEST * self.requests.saturating_sub(BACKLOG_THRESHOLD);
        // Only responses lower the average, so it must not delay the first records after a pause.
        let is_current = self
            .answered_at
            .is_some_and(|at| self.requests > 0 || now < at + RECHECK_INTERVAL);
        let by_time =
            Some(self.queueing * WAIT_PER_QUEUEING).filter(|wait| is_current && *wait >= WAIT_MIN);
        by_count.max(by_time.unwrap_or_default()).min(WAIT_MAX)
    }
}

/// The requests in flight, by correlation id.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    requests: HashMap<u64, Request>,
    brokers: BTreeMap<NodeId, BrokerLoad>,
    /// An index into `requests` by partition. It holds each request's partition (as its lane index) and correlation id.
    by_lane: BTreeSet<(usize, u64)>,
}

impl Backlog {
    /// Adds a request. `id` must not be in use.
    pub(super) fn insert(&mut self, id: u64, request: Request) {
        self.requests.insert(id, request);
        self.by_lane.insert((request.lane, id));
        self.brokers.entry(request.node).or_default().requests += 1;
    }

    /// Removes a request whose response arrived at `now`, and records how long that took.
    pub(super) fn answered(&mut self, id: u64, now: Instant) -> Option<Request> {
        let request = self.remove(id)?;
        let load = self.brokers.get_mut(&request.node)?;
        let took = now.saturating_duration_since(request.sent_at);
        let fastest = *load
            .fastest
            .insert(load.fastest.map_or(took, |fastest| fastest.min(took)));
        let queued = if load.requests >= QUEUEING_THRESHOLD {
            (took - fastest).min(WAIT_MAX)
        } else {
            Duration::ZERO
        };

        load.queueing = (load.queueing * (RESPONSES_AVERAGED - 1) + queued) / RESPONSES_AVERAGED;
        load.answered_at = Some(now);
        Some(request)
    }

    fn remove(&mut self, id: u64) -> Option<Request> {
        let request = self.requests.remove(&id)?;
        self.by_lane.remove(&(request.lane, id));
        self.brokers
            .entry(request.node)
            .and_modify(|load| load.requests -= 1);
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
            self.brokers
                .entry(request.node)
                .and_modify(|load| load.requests -= 1);
        }
    }

    /// Returns how much longer than the configured linger a batch for `node` should wait to fill. It depends only on
    /// that broker's backlog, so a slow broker does not delay batches for other brokers.
    pub(super) fn wait(&self, node: NodeId, now: Instant) -> Duration {
        self.brokers
            .get(&node)
            .map_or(Duration::ZERO, |load| load.wait(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn linger_depends_only_on_the_backlog_of_the_same_broker() {
        let mut backlog = Backlog::default();
        let busy = NodeId(1);
        let other = NodeId(2);
        let now = crate::clock::monotonic();
        let send = |backlog: &mut Backlog, lanes: std::ops::Range<usize>| {
            for lane in lanes {
                backlog.insert(
                    lane as u64,
                    Request {
                        node: busy,
                        lane,
                        number: 0,
                        sent_at: now,
                    },
                )
            }

            backlog.wait(busy, now)
        };

        assert_eq!(send(&mut backlog, 0..128), Duration::ZERO);
        assert_eq!(send(&mut backlog, 128..228), Duration::from_millis(20));
        assert_eq!(send(&mut backlog, 228..9000), WAIT_MAX);
        assert_eq!(backlog.wait(other, now), Duration::ZERO);

        backlog.retain(|request| request.lane < 131);
        backlog.insert(
            9000,
            Request {
                node: busy,
                lane: 3,
                number: 1,
                sent_at: now,
            },
        );

        for lane in [3, 500] {
            backlog.remove_lane(lane);
        }

        assert_eq!(
            (
                backlog.remove(7).map(|request| request.lane),
                backlog.remove(500)
            ),
            (Some(7), None)
        );
        assert_eq!(backlog.wait(busy, now), WAIT_PER_REQUEST);
    }

    #[test]
    fn linger_follows_the_time_in_a_busy_brokers_queue_and_not_its_distance() {
        let node = NodeId(1);
        let sent_at = crate::clock::monotonic();
        let millis = Duration::from_millis;
        let run = |in_flight: u64, slowest: u64| {
            let mut backlog = Backlog::default();
            for id in 0..2000 {
                backlog.insert(
                    id,
                    Request {
                        node,
                        lane: 0,
                        number: id,
                        sent_at,
                    },
                );

                if let Some(earlier) = id.checked_sub(in_flight) {
                    backlog.answered(
                        earlier,
                        sent_at + millis(if earlier == 0 { 80 } else { slowest }),
                    );
                }
            }

            backlog
        };

        let now = sent_at + millis(90);
        assert_eq!(
            (run(100, 80).wait(node, now), run(20, 90).wait(node, now)),
            (Duration::ZERO, Duration::ZERO)
        );

        let mut busy = run(100, 90);
        assert!(
            (millis(19)..=millis(20)).contains(&busy.wait(node, now)),
            "{busy:?}"
        );

        busy.retain(|_| false);
        assert_eq!(busy.wait(node, now + RECHECK_INTERVAL), Duration::ZERO);
    }
}
