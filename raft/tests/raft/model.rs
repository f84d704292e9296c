//! Runs whole groups under seeded random faults. Checks the safety invariants, and convergence after the faults end.
//!
//! `RAFT_MODEL_SEEDS=10000 cargo test --workspace --test raft model` runs more seeds. `RAFT_MODEL_SEED=7` runs one seed
//! and prints a trace.

mod fault_injection;
mod faults;
mod reassignment;
mod world;

use faults::Faults;
use world::World;

/// The number of seeds in a plain `cargo test`.
const SEEDS: u64 = 400;
const SHORT_REIGNS_SEEDS: u64 = 200;
const CHANGING_SEEDS: u64 = 200;
const MOVING_SEEDS: u64 = 300;

/// The virtual time during which a run injects faults, in microseconds. The run then continues without faults for
/// `CALM_US`.
const FAULTY_US: u64 = 12_000_000;
const CALM_US: u64 = 12_000_000;

fn from_environment(name: &str) -> Option<u64> {
    std::env::var(name)
        .ok()
        .map(|text| text.parse().expect("a number"))
}

/// Prints the seed if the test panics while it runs.
struct SeedReporter(u64);

impl Drop for SeedReporter {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!(
                "\nfailing seed: RAFT_MODEL_SEED={} cargo test --workspace --test raft model",
                self.0
            );
        }
    }
}

fn run(seed: u64, faults: Faults, verbose: bool) -> crate::support::checker::Marks {
    let announce = SeedReporter(seed);
    let mut world = World::new(seed, faults, verbose);

    // At a faster pace, less virtual time yields as many events.
    let scale = |us: u64| if world.pace() == 1 { us } else { us / 3 };
    let faulty_us = scale(FAULTY_US);
    let calm_us = scale(CALM_US);
    world.run_until(faulty_us);
    world.calm();
    world.run_until(faulty_us + calm_us);
    world.assert_converged("after the faults");
    world.propose_anywhere();
    world.run_until(faulty_us + calm_us + 3_000_000);
    world.assert_converged("after one more write");
    world.checker.marks.thin_runs = u64::from(world.checker.marks.commits < 20);
    drop(announce);
    world.checker.marks
}

/// Runs `seeds` seeds, unless the environment overrides that. Returns the number of runs and their total coverage.
fn campaign(seeds: u64, faults: fn(u64) -> Faults) -> (u64, crate::support::checker::Marks) {
    if let Some(seed) = from_environment("RAFT_MODEL_SEED") {
        return (1, run(seed, faults(seed), true));
    }
    let seeds = from_environment("RAFT_MODEL_SEEDS").unwrap_or(seeds);
    let first = from_environment("RAFT_MODEL_FIRST").unwrap_or(1);
    let mut total = crate::support::checker::Marks::default();
    for seed in first..first + seeds {
        total.add(&run(seed, faults(seed), false));
    }
    (seeds, total)
}

#[test]
fn random_faults() {
    let (seeds, total) = campaign(SEEDS, Faults::draw);
    eprintln!("{seeds} seeds: {total:#?}");
    if seeds > 1 {
        total.assert_reached();
        assert!(
            total.thin_runs * 5 < seeds,
            "runs that commit next to nothing prove nothing"
        );
    }
}

#[test]
fn short_reigns() {
    let (seeds, total) = campaign(SHORT_REIGNS_SEEDS, Faults::short_reigns);
    eprintln!("{seeds} seeds: {total:#?}");
    assert!(
        total.old_term_pending_at_election * 3 > total.elections,
        "few elections with old entries: {total:#?}"
    );
}

#[test]
fn changing_members() {
    let (seeds, total) = campaign(CHANGING_SEEDS, Faults::changing);
    eprintln!("{seeds} seeds: {total:#?}");
    assert!(total.changes > 10 * seeds, "few changes: {total:#?}");
}

#[test]
fn moving_replicas() {
    let (seeds, total) = campaign(MOVING_SEEDS, Faults::moving);
    eprintln!("{seeds} seeds: {total:#?}");
    assert!(
        total.forgotten > 5 * seeds,
        "few replicas were removed: {total:#?}"
    );
}

#[test]
fn the_same_seed_gives_the_same_history() {
    for seed in 1..4 {
        let marks = || run(seed, Faults::draw(seed), false);
        assert_eq!(marks(), marks(), "seed {seed}");
    }
}
