//! Tests each of Raft's rules for followers, candidates and leaders, including the commit rule for older terms.
//!
//! Each test drives a replica directly and spells out the messages of its peers.
#![allow(clippy::unwrap_used, reason = "a test may panic where it will")]

#[path = "../support/mod.rs"]
mod support;

mod changing;
mod confirming;
mod receivers;
mod returning;
mod roles;
mod tested;
mod wandering;
mod wishes;
