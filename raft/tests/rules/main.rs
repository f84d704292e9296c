//! Raft's rules one by one, for followers, candidates and leaders, and why entries of older terms are not counted.
//!
//! One replica is told and asked; what the others would say is written out by hand.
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
