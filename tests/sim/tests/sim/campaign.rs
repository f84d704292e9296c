//! Runs the simulator on a small number of seeds, and checks that it is deterministic.

use std::num::NonZero;
use std::process::Command;

use raftline_sim::campaign::{self, OnBad, Summary};
use raftline_sim::marks::Mark;
use raftline_sim::plan::Workload;
use raftline_sim::run::{self, TraceDetail};

/// The most runs of one campaign, including its search for missing coverage marks.
const RUNS_MAX: u64 = 1000;

#[test]
fn a_short_campaign_upholds_every_property() {
    let seeds: Vec<u64> = (0..54).collect();
    let hints = [70, 80, 96, 97, 99, 116, 124, 190, 203, 821];

    must_pass(Workload::Standard, &seeds, &hints);
}

#[test]
fn the_counter_is_exact_with_a_crash_at_every_step_of_a_snapshot() {
    let seeds: Vec<u64> = (0..36).collect();

    must_pass(Workload::Counter, &seeds, &[]);
}

#[test]
fn a_link_copies_exactly_and_completes_its_cutover() {
    let seeds: Vec<u64> = (0..16).collect();

    must_pass(Workload::Link, &seeds, &[]);
}

#[test]
fn a_faulty_bucket_loses_and_leaks_no_object() {
    // Seed 12 tests `retention.bytes` across both tiers, and seed 111 an open transaction whose records are deleted
    // before their upload. In seed 6000160, a leader's files replace a longer log that conflicts with them.
    let seeds = [0, 1, 7, 12, 111, 6_000_160];

    must_pass(Workload::Bucket, &seeds, &[4, 28, 36]);
}

#[test]
fn the_balancer_repairs_the_cluster_and_then_stops() {
    // The first three seeds run the balancer's scenarios.
    must_pass(Workload::Balancer, &[0, 1, 2, 3], &[4, 9]);
}

#[test]
fn nothing_contradicts_a_topic_change_that_has_succeeded() {
    let seeds: Vec<u64> = (0..12).collect();

    must_pass(Workload::TopicChanges, &seeds, &[]);
}

/// Runs a campaign, which must uphold every property and reach every coverage mark of its workload.
///
/// All `seeds` run. While a mark is missing, the `hints` follow, and then the other seeds in ascending order. A hint is
/// a seed that once reached a rare mark, so a stale hint only costs time. To shorten a search, add the seeds that the
/// printed summary gives for the missing marks.
fn must_pass(workload: Workload, seeds: &[u64], hints: &[u64]) {
    let threads = std::thread::available_parallelism().map_or(1, NonZero::get);
    let mut summary = campaign::campaign(
        workload,
        seeds.iter().copied(),
        threads,
        OnBad::Stop,
        |_, _| {},
    );

    let others = (0..u64::MAX).filter(|seed| !seeds.contains(seed) && !hints.contains(seed));
    search_for_missing_marks(&mut summary, hints.iter().copied().chain(others));

    println!("{summary}");
    if let Some(reason) = summary.failure_reason() {
        panic!("{reason}");
    }
}

/// Adds runs to `summary` until no mark is missing, a property is violated, or it has [`RUNS_MAX`] runs. Runs one seed
/// at a time, so that every machine runs the same seeds.
fn search_for_missing_marks(summary: &mut Summary, candidates: impl Iterator<Item = u64>) {
    for seed in candidates {
        let missing = summary.missed();
        if missing.is_empty() || !summary.bad.is_empty() || summary.seeds() >= RUNS_MAX {
            return;
        }

        // The rarest marks need a part that few runs have.
        let plan = summary.workload.plan(seed);
        let is_reachable = |mark: &Mark| match mark {
            Mark::QueueFenced => plan.upkeep.shares.is_some(),
            Mark::TableReloaded => plan.upkeep.table.is_some(),
            _ => true,
        };
        if !missing.iter().any(is_reachable) {
            continue;
        }

        println!("trying seed {seed} for {missing:?}");
        summary.add(&campaign::run_catching_panics(plan));
    }
}

#[test]
fn violations_only_ignores_missed_coverage_marks() {
    let one_seed_passes = |options: &[&str]| {
        let mut sim = Command::new(env!("CARGO_BIN_EXE_raftline-sim"));
        sim.args(["--seeds", "1"]).args(options);

        sim.status().unwrap().success()
    };

    assert!(!one_seed_passes(&[]));
    assert!(one_seed_passes(&["--violations-only"]));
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
