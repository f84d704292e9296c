//! The library, with several nodes in the test's process.

#![allow(clippy::unwrap_used)]

mod cluster;
mod commands;
mod failures;
mod guest;
mod ledger;
mod operations;
mod persistence;
mod released_data;
mod security;
mod slow_machine;
mod stopped_replicas;
mod verification;
