//! What is told to whoever watches this broker. `docs/metrics.md` is the same list for people; a test compares them.
//!
//! In reading order: this file (what requests count on their way), `table` (all names), `traffic` (by topic), `groups` (by consumer group),
//! `apis`, `topics` (their partitions and sizes), `gathering` (all of it at one moment), `exposition` (as text).

mod apis;
pub(crate) mod exposition;
mod gathering;
pub(crate) mod groups;
pub(crate) mod table;
pub(super) mod topics;
pub(super) mod traffic;

use super::gate::{BROKERS, GRPC, HTTP, RequestContext, Work};
use crate::engine::counts::{Count, Measured};
use crate::engine::trace::Trace;
use raftline_proto::time::Monotonic;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use traffic::TrafficShares;

/// What requests count on their way, and what the last look at the traffic said.
#[derive(Debug, Default)]
pub struct Metrics {
    apis: apis::ApiTable,
    /// One request in so many is traced; 0: none.
    trace_every: u32,
    /// None is before this, in microseconds of the monotonic clock.
    next_trace: AtomicU64,
    /// Those that were not let in, by door.
    denied: [Count; DOORS.len()],
    shares: parking_lot::Mutex<TrafficShares>,
    /// When the process began, in seconds since 1970.
    began: OnceLock<f64>,
    /// So many topics, and so many groups, are told of one by one.
    series_max: usize,
}

/// From one sampled request to the next, at least: each is a line in the log.
const TRACE_PAUSE: Duration = Duration::from_millis(10);

const DOORS: [&str; 4] = ["kafka", "grpc", "http", "brokers"];

const WORKS: [(Work, &str); 5] = [
    (Work::Produce, "produce"),
    (Work::Fetch, "fetch"),
    (Work::Groups, "groups"),
    (Work::Describe, "describe"),
    (Work::Alter, "alter"),
];

/// One value, with what it is of.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Sample {
    /// In the order of the table's labels.
    pub(crate) labels: Vec<String>,
    pub(crate) value: SampleValue,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum SampleValue {
    Whole(u64),
    Fraction(f64),
    Times(Measured),
}

impl Metrics {
    pub(crate) fn new(series_max: usize, trace_every: u32) -> Self {
        Self { series_max, trace_every, ..Self::default() }
    }

    /// A request was answered, or nobody waits for it any more.
    pub(super) fn measure(&self, request: &RequestContext, took: Duration, trace_id: Option<u128>) {
        self.apis.of(door(request), request.api, request.work).times.add_traced(took, trace_id);
    }

    /// Once for a request whose answer is an error, or has one.
    #[cold]
    pub(crate) fn count_error(&self, request: &RequestContext) {
        self.apis.of(door(request), request.api, request.work).errors.add(1);
    }

    /// A request that was refused before the gate, for who sent it: an error that took no time.
    #[cold]
    pub(crate) fn count_stranger(&self, request: &RequestContext) {
        self.measure(request, Duration::ZERO, None);
        self.count_error(request);
    }

    /// By chance and not by count, which would fall into step with clients that alternate.
    pub(super) fn sample(&self, request: &RequestContext, now: Monotonic) -> Option<Arc<Trace>> {
        if self.trace_every == 0
            || now.0 < self.next_trace.load(Ordering::Relaxed)
            || !rand::random_ratio(1, self.trace_every)
        {
            return None;
        }
        self.next_trace.store((now + TRACE_PAUSE).0, Ordering::Relaxed);
        Some(Trace::begin((DOORS[door(request)], request.api), now, None))
    }

    pub(super) fn count_denied(&self, request: &RequestContext) {
        self.denied[door(request)].add(1);
    }
}

/// Which of [`DOORS`] the request came by: Kafka's listeners have names of their own.
fn door(request: &RequestContext) -> usize {
    match &*request.listener {
        GRPC => 1,
        HTTP => 2,
        BROKERS => 3,
        _ => 0,
    }
}
