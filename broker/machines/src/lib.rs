//! Pure state machines whose state is stored in a partition's log.
//!
//! A state machine turns requests into records, and builds its state from the committed records. It performs no I/O,
//! reads no clock and starts no thread.
//!
//! Suggested reading order: [`machine`] (the traits), [`runtime`] (which drives a state machine over its log),
//! [`limits`], and the implementations: [`transactions`], [`tables`], [`redis`], [`shares`] and [`consumer_groups`].
#![no_std]
#![forbid(unsafe_code)]
#![deny(clippy::wildcard_enum_match_arm)]

extern crate alloc;

pub mod consumer_groups;
mod fields;
pub mod limits;
pub mod machine;
pub mod redis;
pub mod runtime;
pub mod shares;
pub mod tables;
pub mod transactions;
