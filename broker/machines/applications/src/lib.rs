//! Replicates the state machine of a program that embeds Raftline (docs/internals/applications.md).
//!
//! The program's code is behind the trait [`application::Application`]. [`replica::Replica`] adds sessions, snapshots
//! and log truncation, and is driven by the same runtime as the built-in state machines.

#![no_std]
#![forbid(unsafe_code)]
#![deny(clippy::wildcard_enum_match_arm)]

extern crate alloc;

pub mod application;
mod fields;
pub mod limits;
pub mod messages;
pub mod record;
pub mod replica;
mod sessions;
