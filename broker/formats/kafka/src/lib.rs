//! The Kafka wire protocol as functions over bytes.
//!
//! This crate uses no socket or clock, and does not decide how to respond to a request. It never panics on client
//! input, and never allocates from an unchecked size. A listener uses it in four steps:
//!
//! 1. [`frame::Splitter`] splits the received bytes into frames.
//! 2. [`request::open`] parses the header and accepts only the APIs in [`api::ServedApis`].
//! 3. [`messages::Body::decode`] prechecks and decodes the body, which shares the frame's memory.
//! 4. The listener handles the request. [`api_versions`], [`produce::ProduceResponse::encode`],
//!    [`fetch::FetchResponse::encode`] or [`messages::encode`] turns the response into a size-prefixed frame. If the
//!    client is not authorised, [`unauthorized::deny`] builds the response.
//!
//! An error in steps 1 to 3 closes the connection, except for [`request::HeaderError::ApiVersions`]. A decoded request
//! keeps its whole frame allocated, so copy any value that outlives the request, such as a group id.
//!
//! Suggested reading order: [`limits`], [`error`], [`api`], [`wire`], [`frame`], [`request`], [`api_versions`],
//! [`precheck`], `shapes`, [`messages`], [`leader`], [`produce`], [`fetch`], [`unauthorized`], [`batch`].
#![forbid(unsafe_code)]

pub mod api;
pub mod api_versions;
pub mod batch;
pub mod error;
pub mod fetch;
pub mod frame;
pub mod leader;
pub mod legacy;
pub mod limits;
pub mod messages;
pub mod outcome;
pub mod precheck;
pub mod produce;
pub mod request;
mod shapes;
pub mod shares;
pub mod topic_ids;
pub mod transactions;
pub mod unauthorized;
pub mod wire;

/// A re-export of the `kafka-protocol` crate, which defines every message that is not hand-written here. Callers thus
/// use the same version of it as this crate.
pub use kafka_protocol;
pub use uuid;
