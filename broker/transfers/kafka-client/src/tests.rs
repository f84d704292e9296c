//! Tests against scripted servers on loopback, which encode and decode with `kafka-protocol`.

mod credentials;
mod iam;
mod oauth;
mod registry;
mod requests;
mod server;
