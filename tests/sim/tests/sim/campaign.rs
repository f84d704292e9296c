//! Runs the simulator on a small number of seeds, and checks that it is deterministic.

use std::num::NonZero;

use raftline_sim::campaign::{self, OnBad};
use raftline_sim::run::{self, TraceDetail};

/// The number of seeds that reaches the common coverage marks. `just long campaign` runs many more.
const SMOKE_SEEDS: u64 = 54;

/// Seeds that reach the remaining marks. `just sim` prints the first seed that reaches each mark.
const RARE_SEEDS: [u64; 10] = [57, 76, 83, 85, 97, 115, 156, 161, 227, 244];

#[test]
fn a_short_campaign_upholds_every_property() {
    let threads = std::thread::available_parallelism().map_or(1, NonZero::get);
    let seeds = (0..SMOKE_SEEDS).chain(RARE_SEEDS);
    let summary = campaign::campaign(seeds, threads, OnBad::Stop, |_, _| {});
    println!("{summary}");
    if let Some(complaint) = summary.failure_reason() {
        panic!("{complaint}");
    }
}

#[test]
fn the_same_seed_produces_the_same_trace() {
    for seed in 0..12 {
        let first = run::run(seed, TraceDetail::Hash);
        let second = run::run(seed, TraceDetail::Lines(10));
        assert_eq!(
            first.hash, second.hash,
            "seed {seed}: keeping lines, or a second run, changes the trace"
        );
        assert_eq!(first.events, second.events, "seed {seed}");
        assert_eq!(first.verdict, second.verdict, "seed {seed}");
    }
}
