//! The broker's APIs, and the listeners that serve them.
//!
//! In reading order: [`incoming`] (accepting connections), [`securing`] (TLS), [`visitor`] (the client's identity),
//! [`wrong_door`] (clients that speak another listener's protocol), [`frames`] (peer connections on the gRPC port),
//! [`grpc`] (the native API), [`kafka`], [`http`], [`brokers`] (requests that other brokers forward).

pub(crate) mod brokers;
pub(crate) mod frames;
pub mod grpc;
pub(crate) mod http;
pub mod incoming;
pub mod kafka;
mod read_ahead;
mod securing;
mod visitor;
pub mod wrong_door;
