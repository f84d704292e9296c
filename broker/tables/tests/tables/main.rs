//! Tests of the state machines of etcd and Redis tables.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod etcd;
mod redis;
