//! Tests of the client against a mock broker.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod admin;
mod conditional;
mod config_syntax;
mod consumer;
mod mock;
mod paused;
mod producer;
mod suspended;
