//! An optional hook through which a program that embeds a broker can observe, delay or deny requests.
//!
//! A gate comes on top of the broker's own ACLs, quotas, audit log and metrics, and cannot relax them. `raftlined` installs none.

use std::time::Duration;

pub use crate::services::request::{ANONYMOUS, BROKERS, GRPC, HTTP, RequestContext, Work};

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
