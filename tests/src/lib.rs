//! Support for tests with real brokers.
//!
//! [`cluster`] starts the brokers, and [`inputs`] provides data for them. The other modules are checks that the
//! `raftline-tests` binary runs. The simulator is the crate `raftline-sim`.
#![forbid(unsafe_code)]

pub mod cluster;
pub mod hostile;
pub mod inputs;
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

/// Returns the field that marks the event `name` in a broker's text log.
#[must_use]
pub fn event(name: &str) -> String {
    format!("event_type=\"{name}\"")
}
