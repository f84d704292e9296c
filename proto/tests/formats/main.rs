//! Tests of the stored and wire formats.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod batch;
mod common;
mod compact;
mod generated;
mod link_records;
mod payload;
mod properties;
mod resp;
mod scan;
