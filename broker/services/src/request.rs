//! The description of a client's request that every API hands to the services.

use raftline_common::clock::Clock;
use raftline_engine::telemetry::trace::Trace;
use raftline_proto::time::Monotonic;
use raftline_shard::image::access::UserGroups;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

/// The client and the type of a request: everything that is known before its body is read.
#[derive(Clone, Debug)]
pub struct RequestContext {
    /// The client's identity in Kafka's `TYPE:NAME` form: `User:NAME` or [`ANONYMOUS`] for a client, and `Node:ID` for
    /// a broker with a certificate.
    pub principal: Arc<str>,
    /// The groups that the client's OAuth token lists. Other logins have none.
    pub groups: UserGroups,
    /// A name that the client chooses, up to 32,767 bytes.
    pub client_id: Arc<str>,
    /// The client's socket address.
    pub address: Option<SocketAddr>,
    /// The listener that received the request: a name from `--kafka`, [`GRPC`], [`HTTP`], [`ETCD`], [`REDIS`] or
    /// [`BROKERS`].
    pub listener: Arc<str>,
    /// The name of the request type in its protocol, such as `ListOffsets` or `CreateTopic`.
    pub api: &'static str,
    /// The version of the request type.
    pub version: i16,
    /// The category of the request.
    pub work: Work,
    /// When the client stops waiting, if it sent a timeout. The broker does not retry after this time.
    pub deadline: Option<Monotonic>,
    /// The time for which the client is throttled because of its quotas. It is set when the broker accepts the request
    /// for processing.
    pub throttled: Duration,
    /// When the login expires, which also ends a stream.
    pub expires: Option<Monotonic>,
}

impl RequestContext {
    /// Creates the context of a new connection: an anonymous client with no request yet.
    pub fn anonymous(listener: Arc<str>, address: Option<SocketAddr>) -> Self {
        Self {
            principal: ANONYMOUS.into(),
            groups: UserGroups::default(),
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

    /// Returns the client's IP address. An IPv4 client of an IPv6 socket gets its IPv4 address.
    pub fn ip(&self) -> Option<IpAddr> {
        self.address.map(|address| address.ip().to_canonical())
    }

    pub fn has_expired(&self, clock: &Clock) -> bool {
        self.expires.is_some_and(|end| clock.monotonic() >= end)
    }

    /// Returns the client's host in Kafka's format: a slash and the IP address.
    pub fn host(&self) -> String {
        self.address
            .map_or_else(String::new, |address| format!("/{}", address.ip()))
    }
}

/// The principal of unauthenticated clients.
pub const ANONYMOUS: &str = "User:ANONYMOUS";

/// The listener name of the gRPC API.
pub const GRPC: &str = "GRPC";

/// The listener name of the HTTP API: schemas, metrics, health and the console.
pub const HTTP: &str = "HTTP";

/// The name of the listener for etcd's clients.
pub const ETCD: &str = "ETCD-V3";

/// The name of the listener for Redis clients.
pub const REDIS: &str = "REDIS-RESP";

/// The listener name for connections from other brokers. They use the gRPC port to replicate, and to forward client
/// requests that they have already authorised.
pub const BROKERS: &str = "BROKERS";

/// The category of a request. The metrics use it, and so can the request hook of a program that embeds the broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    /// A request that appends records, or prepares a producer to append them.
    Produce,
    /// Reads records from a partition.
    Fetch,
    /// Joins or leaves a consumer group, sends a heartbeat, or accesses offsets.
    Groups,
    /// Reads metadata or status, and changes nothing.
    Describe,
    /// Changes the cluster or deletes data.
    Alter,
}

/// The time at which a request was admitted, and its trace if it is sampled.
#[derive(Clone, Debug)]
pub struct Arrival {
    pub at: Monotonic,
    pub trace: Option<Arc<Trace>>,
}
