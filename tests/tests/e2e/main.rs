//! End-to-end tests with broker processes, real sockets, real disks and the Rust client.

mod corruption;
mod descriptors;
mod directories;
mod examples;
mod files;
mod foreign_brokers;
mod full_disk;
mod house_rules;
mod hung_disk;
mod leader_discovery;
mod leader_killed;
mod loop_disk;
mod power_cuts;
mod reassignment;
mod slow_follower;

/// The broker executable. It is this package's own binary, so that `cargo test` builds it.
const PROGRAM: &str = env!("CARGO_BIN_EXE_raftline-tests");
