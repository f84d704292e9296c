//! Tests of the log and the state file through their public API, on the simulated disk and on the real one.
#![allow(
    clippy::unwrap_used,
    reason = "a test may panic; clippy sees only the test functions themselves as tests"
)]

mod common;
mod compaction;
mod compaction_crash;
mod crash;
mod durability;
mod footers;
mod full_disk;
mod journal;
mod keyed;
mod model;
mod power_disk;
mod reads;
mod real;
mod record_times;
mod recovery;
mod repair;
mod salvage;
mod scrub;
mod shipping;
mod smoke;
mod snapshot_repair;
