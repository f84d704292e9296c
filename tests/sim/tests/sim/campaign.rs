//! Runs the simulator on a small number of seeds, and checks that it is deterministic.

use std::num::NonZero;

use raftline_sim::campaign::{self, OnBad};
use raftline_sim::plan::Workload;
use raftline_sim::run::{self, TraceDetail};

/// The number of seeds that reaches the common coverage marks. `just long campaign` runs many more.
const SMOKE_SEEDS: u64 = 54;

/// Seeds that reach the remaining marks. `just sim` prints the first seed that reaches each mark.
const RARE_SEEDS: [u64; 11] = [62, 73, 83, 95, 96, 97, 231, 234, 242, 381, 2_002_030];

/// Seeds in which a restarted controller has an outdated list of voters, and in which a setback lowers an offset.
const REGRESSION_SEEDS: [u64; 2] = [2_002_392, 2_017_837];

/// The number of seeds that reaches all coverage marks of the counter.
const COUNTER_SEEDS: u64 = 36;

/// The number of seeds that reaches all coverage marks of a cluster link.
const LINK_SEEDS: u64 = 16;

/// Seeds that reach all coverage marks of the bucket. The last two test `retention.bytes` across both tiers, and an
/// open transaction whose records are deleted before their upload.
const BUCKET_SEEDS: [u64; 8] = [0, 1, 4, 7, 28, 36, 12, 111];

/// Seeds that reach all coverage marks of the balancer. The first three run its scenarios.
const BALANCER_SEEDS: [u64; 6] = [0, 1, 2, 3, 4, 9];

#[test]
fn a_short_campaign_upholds_every_property() {
    must_pass(
        Workload::Standard,
        (0..SMOKE_SEEDS).chain(RARE_SEEDS).chain(REGRESSION_SEEDS),
    );
}

#[test]
fn the_counter_is_exact_with_a_crash_at_every_step_of_a_snapshot() {
    must_pass(Workload::Counter, 0..COUNTER_SEEDS);
}

#[test]
fn a_link_copies_exactly_and_completes_its_cutover() {
    must_pass(Workload::Link, 0..LINK_SEEDS);
}

#[test]
fn a_faulty_bucket_loses_and_leaks_no_object() {
    must_pass(Workload::Bucket, BUCKET_SEEDS.into_iter());
}

#[test]
fn the_balancer_repairs_the_cluster_and_then_stops() {
    must_pass(Workload::Balancer, BALANCER_SEEDS.into_iter());
}

/// Runs a campaign, which must uphold every property and reach every mark of its workload.
fn must_pass(workload: Workload, seeds: impl Iterator<Item = u64> + Send) {
    let threads = std::thread::available_parallelism().map_or(1, NonZero::get);
    let summary = campaign::campaign(workload, seeds, threads, OnBad::Stop, |_, _| {});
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
