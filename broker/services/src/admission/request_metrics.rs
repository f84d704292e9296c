//! Lock-free counters of the rate, errors and duration of each request type.

use crate::request::{BROKERS, ETCD, GRPC, HTTP, REDIS, RequestContext, Work};
use raftline_engine::telemetry::counters::{Count, Distribution};
use raftline_engine::telemetry::trace::Trace;
use raftline_proto::time::Monotonic;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// The counters that requests update, and the sampler that picks requests to trace.
#[derive(Debug, Default)]
pub struct RequestMetrics {
    pub apis: ApiTable,
    /// The number of denied requests for each API, in the order of [`API_LABELS`].
    pub denied: [Count; API_LABELS.len()],
    /// One request in this many is traced; 0 disables tracing.
    trace_every: u32,
    /// The earliest time of the next trace, in microseconds of the monotonic clock.
    next_trace: AtomicU64,
}

impl RequestMetrics {
    pub(super) fn new(trace_every: u32) -> Self {
        Self {
            trace_every,
            ..Self::default()
        }
    }

    /// Records the duration of a request that was answered or abandoned.
    pub(super) fn measure(&self, request: &RequestContext, took: Duration, trace_id: Option<u128>) {
        self.apis
            .of(api_index(request), request.api, request.work)
            .times
            .add_traced(took, trace_id);
    }

    #[cold]
    pub(super) fn count_error(&self, request: &RequestContext) {
        self.apis
            .of(api_index(request), request.api, request.work)
            .errors
            .add(1);
    }

    /// Starts a trace for a sample of requests. The choice is random, because tracing every nth request could always
    /// pick the same client when two clients alternate.
    pub(super) fn sample(&self, request: &RequestContext, now: Monotonic) -> Option<Arc<Trace>> {
        if self.trace_every == 0
            || now.0 < self.next_trace.load(Ordering::Relaxed)
            || !rand::random_ratio(1, self.trace_every)
        {
            return None;
        }

        self.next_trace
            .store((now + TRACE_PAUSE).0, Ordering::Relaxed);
        Some(Trace::begin(
            (API_LABELS[api_index(request)], request.api),
            now,
            None,
        ))
    }

    pub(super) fn count_denied(&self, request: &RequestContext) {
        self.denied[api_index(request)].add(1);
    }
}

/// Returns the index of the request's API in [`API_LABELS`]. A listener with any other name is a Kafka listener.
pub(super) fn api_index(request: &RequestContext) -> usize {
    match &*request.listener {
        GRPC => 1,
        HTTP => 2,
        BROKERS => 3,
        ETCD => 4,
        REDIS => 5,
        _ => 0,
    }
}

/// The minimum time between two traced requests, because each trace writes a log line.
const TRACE_PAUSE: Duration = Duration::from_millis(10);

/// The values of the `api_index` metric label, which names the API that received a request.
pub const API_LABELS: [&str; 6] = ["kafka", "grpc", "http", "brokers", "etcd", "redis"];

/// The size of the hash table of request counters: several times the number of request types. Clients cannot add types,
/// so it never fills up.
const TABLE_SLOTS: usize = 509;

/// An insert-only hash table of counters by API and request type.
#[derive(Debug)]
pub struct ApiTable([OnceLock<Box<ApiCounts>>; TABLE_SLOTS]);

/// The latencies and errors of one request type.
#[derive(Debug)]
pub struct ApiCounts {
    pub api_index: usize,
    pub api: &'static str,
    pub work: Work,
    pub times: Distribution,
    pub errors: Count,
}

impl Default for ApiTable {
    fn default() -> Self {
        Self([const { OnceLock::new() }; TABLE_SLOTS])
    }
}

impl ApiTable {
    fn of(&self, api_index: usize, api: &'static str, work: Work) -> &ApiCounts {
        let hash = usize::from(api.bytes().next().unwrap_or(0)) * 131 + api.len() * 4 + api_index;
        let new = || {
            Box::new(ApiCounts {
                api_index,
                api,
                work,
                times: Distribution::default(),
                errors: Count::default(),
            })
        };

        let mut places =
            (hash..hash + TABLE_SLOTS).map(|place| self.0[place % TABLE_SLOTS].get_or_init(new));
        places
            .find(|counts| (counts.api_index, counts.api) == (api_index, api))
            .expect("there are more places than names")
    }

    /// Returns the counters of the request types that have been used since the start.
    pub fn iter(&self) -> impl Iterator<Item = &ApiCounts> {
        self.0
            .iter()
            .filter_map(|place| place.get().map(Box::as_ref))
    }
}
