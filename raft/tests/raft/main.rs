//! Tests of the Raft protocol: single rules, scripted scenarios and random faults.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod model;
mod rules;
mod scripts;
mod support;
