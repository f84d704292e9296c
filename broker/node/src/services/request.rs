//! The description of a client's request that every API hands to the services.

use crate::clock::Clock;
use crate::engine::trace::Trace;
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

/// When a request was let in, and its trace if it is sampled.
#[derive(Clone, Debug)]
pub(crate) struct Arrival {
    pub(crate) at: Monotonic,
    pub(crate) trace: Option<Arc<Trace>>,
}
