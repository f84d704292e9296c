//! Tests of the group, transaction and share coordinators.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod consumer_groups;
mod metadata;
mod shares;
mod transactions;
