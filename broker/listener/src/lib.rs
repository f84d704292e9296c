//! The broker's APIs, and the listeners that serve them.
//!
//! In reading order: [`acceptor`] (accepting connections), [`connection_security`] (TLS), [`client_identity`] (the client's identity),
//! [`protocol_mismatch`] (clients that speak another listener's protocol), [`frames`] (peer connections on the gRPC port),
//! [`grpc`] (the native API), [`kafka`], [`http`], [`brokers`] (requests that other brokers forward).

pub mod acceptor;
pub mod client_identity;
pub mod connection_security;
pub mod limits;
pub mod protocol_mismatch;
mod read_ahead;
