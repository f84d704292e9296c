//! The runtime of pure state machines whose state is stored in a partition's log.
//!
//! A state machine turns requests into records, and builds its state from the committed records.
//! It performs no I/O, reads no clock and starts no thread.
//!
//! [`machine`] has the traits, and [`runtime`] drives a state machine over its log. The
//! implementations are in the crates `raftline-coordinators` and `raftline-tables`.
#![no_std]
#![forbid(unsafe_code)]
#![deny(clippy::wildcard_enum_match_arm)]

extern crate alloc;

pub mod footprint;
pub mod history;
pub mod limits;
pub mod links;
pub mod machine;
pub mod progress;
pub mod runtime;
