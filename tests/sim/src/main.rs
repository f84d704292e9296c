//! `raftline-sim`: the simulator without the rest of the broker, which makes it quick to build.

use clap::Parser;

/// Run whole clusters in virtual time, one per seed, and check every property after every event.
#[derive(Parser)]
struct Cli {
    #[command(flatten)]
    sim: raftline_sim::cli::SimArgs,
}

fn main() -> std::process::ExitCode {
    raftline_sim::cli::run(&Cli::parse().sim)
}
