//! The Kafka client with which a cluster link reads its source: Kafka 2.1 or later, or Raftline.
//!
//! A [`Source`] batches requests, and routes them to leaders and coordinators. A [`Connection`] belongs to one fetcher.
//! Every call has a timeout. Responses are untrusted: their frames and their decoded size are bounded.
#![forbid(unsafe_code)]

mod connection;
mod credentials;
mod error;
mod fetch;
mod iam;
mod limits;
mod messages;
mod oauth;
mod registry;
mod source;
mod types;
mod url;
mod wire;

pub use connection::Connection;
pub use credentials::Credentials;
pub use error::{ClientError, KafkaCode};
pub use raftline_kafka::error::ErrorCode;
pub use registry::RegistryClient;
pub use source::Source;
pub use types::*;
pub use url::percent_encode;

#[cfg(test)]
mod tests;
