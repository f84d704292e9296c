//! The broker's APIs, and the listeners that serve them.
//!
//! In reading order: [`incoming`] (accepting connections), [`securing`] (TLS), [`visitor`] (the client's identity),
//! [`wrong_door`] (clients that speak another listener's protocol), [`frames`] (peer connections on the gRPC port),
//! [`grpc`] (the native API), [`kafka`], [`http`], [`brokers`] (requests that other brokers forward).

pub mod incoming;
pub mod limits;
mod read_ahead;
pub mod securing;
pub mod visitor;
pub mod wrong_door;
