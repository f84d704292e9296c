//! Key-value tables, as pure state machines that [`raftline_machines`] drives.
//!
//! [`tables`] has etcd's data model. [`redis`] has Redis' data model, and shares the errors and
//! memory limits of [`tables`].
#![no_std]
#![forbid(unsafe_code)]
#![deny(clippy::wildcard_enum_match_arm)]

extern crate alloc;

pub mod redis;
pub mod tables;
