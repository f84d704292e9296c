//! Test infrastructure that uses real broker processes. The simulator is in the `raftline-sim` crate.
//!
//! - [`cluster`] and [`inputs`] provide broker processes and input files for the end-to-end tests.
//! - [`idle`] measures the cost of idle brokers, and [`hostile`] sends them malformed requests.
//! - [`mutations`] checks that the tests catch deliberate bugs.
#![forbid(unsafe_code)]

pub mod cluster;
pub mod hostile;
pub mod idle;
pub mod inputs;
pub mod interference;
pub mod interruptions;
pub mod mutations;
pub mod versions;

use std::io::Write;

/// Reports that the current test cannot run here, and why. The line starts with `SKIPPED` and bypasses the test
/// harness's output capture, so that skips can be counted.
pub fn skipped(why: &str) {
    let current = std::thread::current();
    let test = current.name().unwrap_or("a test");
    // If stderr is closed, the line has no reader anyway.
    drop(writeln!(std::io::stderr(), "SKIPPED {test}: {why}"));
}
