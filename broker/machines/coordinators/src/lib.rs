//! Kafka's group, transaction and share coordinators, as pure state machines.
//!
//! [`raftline_machines`] drives each coordinator over a partition of its internal topic.
//! [`transactions`] is the smallest, and the best one to read first.
#![no_std]
#![forbid(unsafe_code)]
#![deny(clippy::wildcard_enum_match_arm)]

extern crate alloc;

pub mod consumer_groups;
mod fields;
pub mod shares;
pub mod transactions;
