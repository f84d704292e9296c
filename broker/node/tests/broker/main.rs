//! Tests of the broker's APIs, with brokers that run in the test process.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod api;
mod balancer;
mod broker_removal;
mod cluster;
mod common;
mod config_files;
mod groups;
mod health;
mod join;
mod kafka;
mod metrics;
mod read_consistency;
mod schema_dialects;
mod schemas;
