//! Raftline's proof: the deterministic simulator ([`sim`]), and what the end-to-end tests share: clusters of broker
//! processes ([`cluster`]) and files to feed them with ([`inputs`]); what idle brokers cost ([`idle`]), and what
//! hostile bytes do to them ([`hostile`]); and the faults that all of this has to notice ([`mutations`]).
#![forbid(unsafe_code)]

pub mod cluster;
pub mod disturbed;
pub mod hostile;
pub mod idle;
pub mod inputs;
pub mod interrupted;
pub mod mutations;
pub mod versions;

use std::io::Write;

/// Says of the test under way that it cannot be run here, and why: on a line that begins with `SKIPPED`, which the test
/// harness does not swallow, so that it can be counted.
pub fn skipped(why: &str) {
    let current = std::thread::current();
    let test = current.name().unwrap_or("a test");
    // If nobody can read it, nobody counts it.
    drop(writeln!(std::io::stderr(), "SKIPPED {test}: {why}"));
}
