//! An optional hook, the gate, through which a program that embeds a broker can observe, delay or deny requests.
//!
//! The broker's own ACLs, quotas, audit log and metrics still apply, and a gate cannot relax them. `raftlined` installs
//! no gate.

use std::time::Duration;

pub use crate::request::{ANONYMOUS, BROKERS, GRPC, HTTP, RequestContext, Work};

/// The rejection of a request. The client receives its protocol's authorisation error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Denied;

/// A hook that sees every request. The default methods allow everything and record nothing.
pub trait Gate: Send + Sync {
    /// Decides whether the principal may make this request.
    ///
    /// # Errors
    /// Returns [`Denied`] to reject the request.
    fn authorize(&self, _request: &RequestContext) -> Result<(), Denied> {
        Ok(())
    }

    /// Observes each request and the result of `authorize`, before the request is served.
    fn audit(&self, _request: &RequestContext, _verdict: Result<(), Denied>) {}

    /// Returns how long to throttle the client. The gRPC API delays this request. The Kafka API reports the time to the
    /// client and delays the next request (KIP-219).
    fn throttle(&self, _request: &RequestContext) -> Duration {
        Duration::ZERO
    }

    /// Observes the time from admission until the response was ready or the client gave up. For a stream, it is called
    /// for each message and not for the stream itself.
    fn measure(&self, _request: &RequestContext, _took: Duration) {}
}

/// A request hook that allows every request.
#[derive(Clone, Copy, Debug, Default)]
pub struct OpenGate;

impl Gate for OpenGate {}
