//! Admission control: the one path through which every API authenticates, authorises, throttles, audits and counts its requests.
//!
//! | step | methods of [`Admission`] | module |
//! | --- | --- | --- |
//! | Limit connections | `admit_connection`, `admit_unauthenticated` | `connections` |
//! | List connections | `list_client`, `connected_clients` | `clients` |
//! | Authenticate | `sasl_step`, `log_in` | `logins`, `backoff` |
//! | Reserve memory | `reserve_memory`, `reserve_lists` | `receive_memory`, `list_memory`, `response_memory` |
//! | Admit and time the request | `admit`, `admit_after_throttle` | this one, `gate`, `request_metrics` |
//! | Check ACLs and audit denials | `demand`, `may` | `permissions`, `subjects` |
//! | Charge quotas | `charge`, `throttle` | `quotas` |
//! | Run the request and audit its changes | `serve` | this one |
//!
//! ACLs are a separate step because Kafka's protocol allows or denies each topic of a request separately.

mod backoff;
pub mod clients;
pub mod connections;
pub mod gate;
pub mod list_memory;
pub mod logins;
pub mod permissions;
mod quotas;
pub mod receive_memory;
pub mod request_metrics;
pub mod response_memory;
pub mod subjects;

pub use gate::Denied;
pub use raftline_engine::telemetry::trace;

use super::audit::AuditLog;
use super::connection_slots::ListenerSlots;
use super::local_node::LocalNode;
use super::request::{Arrival, RequestContext};
use gate::Gate;
use raftline_common::clock::Clock;
use raftline_config::security::Security;
use raftline_engine::view::NodeView;
use raftline_identity::Identity;
use raftline_proto::access::QuotaKind;
use raftline_proto::time::Monotonic;
use request_metrics::RequestMetrics;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// The service that authenticates, authorises and throttles every request, and records the result in the metrics and
/// the audit log.
pub struct Admission {
    identity: Arc<Identity>,
    view: Arc<NodeView>,
    clock: Clock,
    stop: CancellationToken,
    security: Arc<Security>,
    audit: Arc<AuditLog>,
    /// An optional hook that sees every request and can deny it. Only a program that embeds the broker installs one.
    gate: Option<Arc<dyn Gate>>,
    decisions: permissions::DecisionCache,
    clients: Arc<clients::ClientList>,
    pub logins: logins::Logins,
    pub quotas: quotas::Quotas,
    pub connections: Arc<connections::ConnectionCounts>,
    pub metrics: RequestMetrics,
}

impl Admission {
    pub(crate) fn new(
        node: &LocalNode,
        security: &Arc<Security>,
        audit: &Arc<AuditLog>,
        slots: &ListenerSlots,
        gate: Option<Arc<dyn Gate>>,
        trace_every: u32,
    ) -> Self {
        Self {
            identity: Arc::clone(&node.identity),
            view: Arc::clone(&node.view),
            clock: node.clock,
            stop: node.stop.clone(),
            security: Arc::clone(security),
            audit: Arc::clone(audit),
            gate,
            decisions: <_>::default(),
            clients: Arc::default(),
            logins: <_>::default(),
            quotas: <_>::default(),
            connections: Arc::new(connections::ConnectionCounts::new(slots.clone())),
            metrics: RequestMetrics::new(trace_every),
        }
    }

    /// Accepts a request that arrived at `now`, without waiting for its client's throttle time. The caller must then
    /// stop reading from the client for the time in [`RequestContext::throttled`].
    ///
    /// # Errors
    /// Fails if a program that embeds the broker has installed a hook, and that hook denies the request.
    pub fn admit(
        self: &Arc<Self>,
        request: &mut Arc<RequestContext>,
        now: Monotonic,
    ) -> Result<Admitted, Denied> {
        self.check_gate_and_quota(request)?;
        Ok(self.admitted(request, now))
    }

    /// Accepts a request after waiting for its client's throttle time.
    ///
    /// # Errors
    /// Fails if a program that embeds the broker has installed a hook, and that hook denies the request.
    pub async fn admit_after_throttle(
        self: &Arc<Self>,
        request: &mut Arc<RequestContext>,
    ) -> Result<Admitted, Denied> {
        self.check_gate_and_quota(request)?;
        self.throttle(request.throttled).await;
        Ok(self.admitted(request, self.clock.monotonic()))
    }

    /// Checks the request only with the hook that a program embedding the broker may have installed. That is enough for
    /// opening a stream, because quotas and permissions are checked later for each message on the stream.
    ///
    /// # Errors
    /// Fails if the hook denies the request.
    pub fn ask_gate(&self, request: &RequestContext) -> Result<(), Denied> {
        let Some(gate) = &self.gate else {
            return Ok(());
        };
        let verdict = gate.authorize(request);
        if verdict.is_err() {
            self.metrics.count_denied(request);
        }
        gate.audit(request, verdict);
        verdict
    }

    /// Runs an admitted request. Its processing time counts against the client's quota, and its changes are audited.
    pub async fn serve<T>(
        &self,
        request: &Arc<RequestContext>,
        work: impl Future<Output = T> + Unpin,
    ) -> T {
        self.on_behalf(request, self.metered(request, work)).await
    }

    /// Wraps `work` so that the audit log attributes its changes to the request's client. A task that `work` spawns
    /// must be wrapped again.
    pub fn on_behalf<F: Future>(
        &self,
        request: &Arc<RequestContext>,
        work: F,
    ) -> impl Future<Output = F::Output> + use<F> {
        self.audit.on_behalf(request, work)
    }

    /// Counts a request whose response is or contains an error. Call it at most once per request.
    #[cold]
    pub fn count_error(&self, request: &RequestContext) {
        self.metrics.count_error(request);
    }

    /// Counts a request that was rejected before it could be timed, for example because its login failed. The metrics
    /// record it as an error with zero duration.
    #[cold]
    pub fn count_unadmitted(&self, request: &RequestContext) {
        self.metrics.measure(request, Duration::ZERO, None);
        self.metrics.count_error(request);
    }

    /// Asks whether to allow the request, if a program that embeds the broker has installed a hook for that. Also
    /// stores the client's throttle time in `request`.
    fn check_gate_and_quota(&self, request: &mut Arc<RequestContext>) -> Result<(), Denied> {
        self.ask_gate(request)?;
        let by_gate = self
            .gate
            .as_ref()
            .map_or(Duration::ZERO, |gate| gate.throttle(request));
        let throttled = by_gate.max(self.charge(request, QuotaKind::RequestTime, 0));
        if throttled != request.throttled {
            Arc::make_mut(request).throttled = throttled;
        }
        Ok(())
    }

    fn admitted(self: &Arc<Self>, request: &Arc<RequestContext>, since: Monotonic) -> Admitted {
        let arrival = Arrival {
            at: since,
            trace: self.metrics.sample(request, since),
        };
        Admitted {
            admission: Arc::clone(self),
            request: Arc::clone(request),
            arrival,
        }
    }
}

/// A guard for a request that the broker has accepted for processing. Drop it once the response is ready, which records
/// the request's duration.
pub struct Admitted {
    admission: Arc<Admission>,
    request: Arc<RequestContext>,
    pub arrival: Arrival,
}

impl Admitted {
    /// Records that the response is or contains an error.
    pub fn count_error(&self) {
        self.admission.count_error(&self.request);
    }
}

impl Drop for Admitted {
    fn drop(&mut self) {
        let Admission {
            gate,
            metrics,
            clock,
            ..
        } = &*self.admission;
        let now = clock.monotonic();
        let took = now.since(self.arrival.at);

        metrics.measure(
            &self.request,
            took,
            self.arrival.trace.as_ref().map(|trace| trace.answered(now)),
        );

        if let Some(gate) = gate {
            gate.measure(&self.request, took);
        }
    }
}
