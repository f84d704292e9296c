//! The simulator's command line.

use std::num::NonZero;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use crate::campaign::{self, OnBad, Summary};
use crate::plan::{Fault, Plan};
use crate::run::{self, Outcome, Story, Verdict};
use crate::shrink::shrink;

/// Options of a simulation run.
#[derive(clap::Args)]
pub struct SimArgs {
    /// Repeat this one seed and print its story.
    #[arg(long)]
    seed: Option<u64>,
    /// How many seeds to run.
    #[arg(long, default_value_t = DEFAULT_SEEDS)]
    seeds: u64,
    /// The first of them.
    #[arg(long, default_value_t = 0)]
    start: u64,
    /// With --seed: first leave out the faults, clients and nodes that it fails without.
    #[arg(long, requires = "seed")]
    shrink: bool,
    /// Pass over seeds in whose runs no partition moves.
    #[arg(long)]
    moving: bool,
    /// Pass over seeds whose runs lack this fault.
    #[arg(long, value_name = "FAULT")]
    with: Option<Fault>,
    /// Threads; each runs whole seeds.
    #[arg(long)]
    threads: Option<usize>,
    /// Go on after the first bad seed.
    #[arg(long)]
    all: bool,
    /// How many of the story's last lines to print.
    #[arg(long, default_value_t = 400)]
    lines: usize,
}

/// The default campaign: every mutation that must die dies within these seeds, and every mark is reached.
const DEFAULT_SEEDS: u64 = 1000;

/// Runs one seed or a campaign, and prints the result.
#[must_use]
pub fn run(sim: &SimArgs) -> ExitCode {
    match sim.seed {
        Some(seed) if sim.shrink => story(shrunk(seed), sim.lines),
        Some(seed) => story(Plan::draw(seed), sim.lines),
        None => many(sim),
    }
}

/// The least plan that breaks the same property as the seed.
fn shrunk(seed: u64) -> Plan {
    let broken = |plan: &Plan| match campaign::run_guarded(plan.clone()).verdict {
        Verdict::Bad(violation) => Some(violation.check),
        Verdict::Good | Verdict::Void => None,
    };
    let plan = Plan::draw(seed);
    let Some(property) = broken(&plan) else { return plan };
    let least = shrink(plan, |plan| broken(plan) == Some(property));
    println!("{least:#?}");
    least
}

fn story(plan: Plan, lines: usize) -> ExitCode {
    let seed = plan.seed;
    name_seed_on_panic(seed);
    let outcome = run::run_plan(plan, Story::Lines(lines));
    println!("   seconds  node group what           detail");
    for line in &outcome.lines {
        println!("{line}");
    }
    println!(
        "seed {seed}: {} events, trace hash {:016x}, {:.1} virtual seconds, {:?}",
        outcome.events,
        outcome.hash,
        outcome.elapsed.as_secs_f64(),
        outcome.counts
    );
    match &outcome.verdict {
        Verdict::Good => println!("good: every property held; whole again after {:?}", outcome.recovery),
        Verdict::Void => println!("void: every property held, but too little happened"),
        Verdict::Bad(violation) => println!("BAD: {violation}"),
    }
    match outcome.verdict {
        Verdict::Bad(_) => ExitCode::FAILURE,
        Verdict::Good | Verdict::Void => ExitCode::SUCCESS,
    }
}

fn many(sim: &SimArgs) -> ExitCode {
    let threads = sim.threads.unwrap_or_else(|| std::thread::available_parallelism().map_or(1, NonZero::get));
    let on_bad = if sim.all { OnBad::GoOn } else { OnBad::Stop };
    let begun = wall_clock();
    let shown = std::sync::Mutex::new(begun);
    let seeds = sim.seeds;
    let chosen = (sim.start..).filter(|seed| {
        (!sim.moving || Plan::draw(*seed).upkeep.moving.is_some())
            && sim.with.is_none_or(|fault| Plan::draw(*seed).has(fault))
    });
    let chosen = chosen.take(usize::try_from(seeds).unwrap_or(usize::MAX));
    let summary = campaign::campaign(chosen, threads, on_bad, |outcome, summary| {
        progress(outcome, summary, seeds, begun, &shown);
    });
    print!("{summary}");
    let spent = begun.elapsed().as_secs_f64();
    println!("took {spent:.1} s, {:.1} seeds per second", f64_of(summary.seeds()) / spent);
    // Chosen seeds need not reach every mark.
    match summary.complaint().filter(|_| sim.with.is_none() && !sim.moving || !summary.bad.is_empty()) {
        Some(complaint) => {
            println!("RED: {complaint}");
            ExitCode::FAILURE
        }
        None => {
            println!("green");
            ExitCode::SUCCESS
        }
    }
}

fn progress(
    outcome: &Outcome,
    summary: &Summary,
    seeds: u64,
    begun: Instant,
    shown: &std::sync::Mutex<Instant>,
) {
    if let Verdict::Bad(violation) = &outcome.verdict {
        eprintln!("seed {} is BAD: {violation}", outcome.seed);
    }
    let mut shown = shown.lock().expect("no holder of this lock panics");
    if shown.elapsed() >= Duration::from_secs(5) {
        *shown = wall_clock();
        let rate = f64_of(summary.seeds()) / begun.elapsed().as_secs_f64();
        eprintln!(
            "{} of {seeds} seeds, {} void, {} bad, {rate:.1} seeds per second",
            summary.seeds(),
            summary.void.len(),
            summary.bad.len()
        );
    }
}

/// Before a release build's abort there is nothing but the panic's own output: it has to say how to repeat it.
fn name_seed_on_panic(seed: u64) {
    let earlier = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        eprintln!("seed {seed} panics; replay: {}", campaign::replay(seed));
        earlier(info);
    }));
}

#[allow(clippy::disallowed_methods, reason = "progress of a long campaign is told in real time")]
fn wall_clock() -> Instant {
    Instant::now()
}

fn f64_of(count: u64) -> f64 {
    u32::try_from(count).map_or(f64::INFINITY, f64::from)
}
