//! What every request passes on its way in, whichever door it comes by: the one place each where it is said who may ask for
//! what, how much of it, and where that is written down and counted. Users, ACLs and quotas are in
//! `access`; a [`Gate`] is for programs that embed a broker and want a say of their own.

use super::broker::Broker;
use super::metrics::Metrics;
use crate::clock::Clock;
use crate::engine::trace::Trace;
use raftline_proto::access::QuotaKind;
use raftline_proto::time::Monotonic;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

/// Who asks for what, as far as that is known before the rest of a request is looked at.
#[derive(Clone, Debug)]
pub struct RequestContext {
    /// As Kafka writes it, `TYPE:NAME`. `User:NAME` for clients, [`ANONYMOUS`] among them; `Node:ID` for a broker with a certificate.
    pub principal: Arc<str>,
    /// What the client calls itself: of its choice, up to 32,767 bytes.
    pub client_id: Arc<str>,
    /// Where it comes from.
    pub address: Option<SocketAddr>,
    /// The listener that it came in by: a name of `--kafka`, [`GRPC`], [`HTTP`] or [`BROKERS`].
    pub listener: Arc<str>,
    /// What is asked for, as the door's protocol calls it: `ListOffsets`, `CreateTopic`.
    pub api: &'static str,
    /// Of the API.
    pub version: i16,
    /// What kind of work it makes.
    pub work: Work,
    /// When the client gives up waiting for the answer, if it said so: nothing is tried again for it then.
    pub deadline: Option<Monotonic>,
    /// How far the client is over its quota, once the gate has said so.
    pub throttled: Duration,
    /// When the login ends, and with it a stream.
    pub expires: Option<Monotonic>,
}

impl RequestContext {
    /// Of somebody who has connected and said nothing yet.
    pub(crate) fn of_stranger(listener: Arc<str>, address: Option<SocketAddr>) -> Self {
        Self {
            principal: ANONYMOUS.into(),
            client_id: Arc::default(),
            address,
            listener,
            api: "",
            version: 1,
            work: Work::Describe,
            deadline: None,
            throttled: Duration::ZERO,
            expires: None,
        }
    }

    /// An IPv4 client of an IPv6 socket has its IPv4 address.
    pub(crate) fn ip(&self) -> Option<IpAddr> {
        self.address.map(|address| address.ip().to_canonical())
    }

    pub(crate) fn has_expired(&self, clock: &Clock) -> bool {
        self.expires.is_some_and(|end| clock.monotonic() >= end)
    }

    /// Where it comes from, as Kafka shows it: a slash and the address.
    pub(crate) fn host(&self) -> String {
        self.address.map_or_else(String::new, |address| format!("/{}", address.ip()))
    }
}

/// The principal of those who do not say who they are.
pub const ANONYMOUS: &str = "User:ANONYMOUS";

/// The listener of the native API.
pub const GRPC: &str = "GRPC";

/// The listener of schemas, metrics and health.
pub const HTTP: &str = "HTTP";

/// That of the other brokers, on the same port: they replicate, and ask for what a client of theirs was let in for.
pub const BROKERS: &str = "BROKERS";

/// What kind of work a request makes: rights and quotas differ by it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    /// Records are appended.
    Produce,
    /// Records are read.
    Fetch,
    /// Members of consumer groups come, go and commit.
    Groups,
    /// Something is told, and stays as it is.
    Describe,
    /// The cluster changes, or what it keeps.
    Alter,
}

/// The request is not let in. Its client is told so, in the words of its protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Denied;

/// Who has a say in every request. What is not said otherwise is allowed, and not written down.
pub trait Gate: Send + Sync {
    /// Authorisation: may the principal ask for this at all?
    ///
    /// # Errors
    /// [`Denied`] if not.
    fn authorize(&self, _request: &RequestContext) -> Result<(), Denied> {
        Ok(())
    }

    /// Audit: what was asked for, and whether it was let in. Comes before anything is done.
    fn audit(&self, _request: &RequestContext, _verdict: Result<(), Denied>) {}

    /// Quotas: for how long the client is held up. Of the native API the request waits, of Kafka's protocol the next one, and
    /// the client is told (KIP-219).
    fn throttle(&self, _request: &RequestContext) -> Duration {
        Duration::ZERO
    }

    /// Metrics: the answer was decided, or nobody waits for it any more, so long after the request was let in. Of a stream, each
    /// request in it and each answer of it by itself, not that it begins.
    fn measure(&self, _request: &RequestContext, _took: Duration) {}
}

/// Has no say of its own.
#[derive(Clone, Copy, Debug, Default)]
pub struct OpenGate;

impl Gate for OpenGate {}

/// Whom a request passes, and who counts it.
pub struct Gatehouse {
    gate: Arc<dyn Gate>,
    metrics: Arc<Metrics>,
    clock: Clock,
}

impl Gatehouse {
    pub(crate) fn new(gate: Arc<dyn Gate>, metrics: Arc<Metrics>, clock: Clock) -> Arc<Self> {
        Arc::new(Self { gate, metrics, clock })
    }
}

/// A request that was let in, until its answer is decided.
pub(crate) struct Admitted {
    gatehouse: Arc<Gatehouse>,
    request: Arc<RequestContext>,
    pub(crate) arrival: Arrival,
}

/// When a request was let in, and its trace if it is sampled.
#[derive(Clone, Debug)]
pub(crate) struct Arrival {
    pub(crate) at: Monotonic,
    pub(crate) trace: Option<Arc<Trace>>,
}

impl Admitted {
    /// Its answer is an error, or has one.
    pub(crate) fn count_error(&self) {
        self.gatehouse.metrics.count_error(&self.request);
    }
}

impl Drop for Admitted {
    fn drop(&mut self) {
        let Gatehouse { gate, metrics, clock } = &*self.gatehouse;
        let now = clock.monotonic();
        let took = now.since(self.arrival.at);
        metrics.measure(&self.request, took, self.arrival.trace.as_ref().map(|trace| trace.answered(now)));
        gate.measure(&self.request, took);
    }
}

impl Broker {
    /// Whether a stream may begin. What goes by it is then [`admit`](Self::admit)ted one by one.
    ///
    /// # Errors
    /// [`Denied`]: nothing is to be done.
    pub(crate) fn authorize(&self, request: &RequestContext) -> Result<(), Denied> {
        let gate = &self.gatehouse.gate;
        let verdict = gate.authorize(request);
        if verdict.is_err() {
            self.metrics.count_denied(request);
        }
        gate.audit(request, verdict);
        verdict
    }

    /// Lets a request in, once its client may go on.
    ///
    /// # Errors
    /// [`Denied`]: nothing is to be done.
    pub(crate) async fn admit_in_time(&self, request: &mut Arc<RequestContext>) -> Result<Admitted, Denied> {
        self.judge(request)?;
        self.hold_up(request.throttled).await;
        Ok(self.admitted(request, self.clock.monotonic()))
    }

    /// Lets a request in at once that came at `now`. Nothing more is to be taken from its client until the time is over that
    /// [`RequestContext::throttled`] says.
    ///
    /// # Errors
    /// [`Denied`]: nothing is to be done.
    pub(crate) fn admit(
        &self,
        request: &mut Arc<RequestContext>,
        now: Monotonic,
    ) -> Result<Admitted, Denied> {
        self.judge(request)?;
        Ok(self.admitted(request, now))
    }

    /// Does what a request that was let in asks for: in its client's time, and in its name.
    pub(crate) async fn serve<T>(
        &self,
        request: &Arc<RequestContext>,
        work: impl Future<Output = T> + Unpin,
    ) -> T {
        self.audit.on_behalf(request, self.metered(request, work)).await
    }

    fn judge(&self, request: &mut Arc<RequestContext>) -> Result<(), Denied> {
        self.authorize(request)?;
        let throttled =
            self.gatehouse.gate.throttle(request).max(self.charge(request, QuotaKind::RequestTime, 0));
        if throttled != request.throttled {
            Arc::make_mut(request).throttled = throttled;
        }
        Ok(())
    }

    fn admitted(&self, request: &Arc<RequestContext>, since: Monotonic) -> Admitted {
        let gatehouse = Arc::clone(&self.gatehouse);
        let arrival = Arrival { at: since, trace: self.metrics.sample(request, since) };
        Admitted { gatehouse, request: Arc::clone(request), arrival }
    }
}
