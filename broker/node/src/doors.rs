//! What clients speak.
//!
//! In reading order: [`incoming`] (the listener), [`securing`] (TLS), [`visitor`] (who has come), [`wrong_door`] (who came to the wrong one), [`frames`] (brokers among the clients), [`grpc`] (the native API),
//! [`kafka`], [`http`], [`brokers`] (what other brokers have this one do).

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
