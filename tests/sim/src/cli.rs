//! The simulator's command line.

use std::num::NonZero;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use crate::campaign::{self, OnBad, Summary};
use crate::plan::{Fault, Plan, Workload};
use crate::run::{self, Outcome, TraceDetail, Verdict};
use crate::shrink::shrink;

/// Options of a simulation run.
#[derive(clap::Args)]
pub struct SimArgs {
    /// Replay one seed and print its trace.
    #[arg(long)]
    seed: Option<u64>,
    /// Number of seeds to run.
    #[arg(long, default_value_t = DEFAULT_SEEDS)]
    seeds: u64,
    /// First seed to run.
    #[arg(long, default_value_t = 0)]
    start: u64,
    /// With --seed: first remove the faults, clients and nodes that the failure does not need.
    #[arg(long, requires = "seed")]
    shrink: bool,
    /// Run only seeds that reassign partitions.
    #[arg(long)]
    moving: bool,
    /// Run only seeds that have transactions.
    #[arg(long)]
    transactions: bool,
    /// Run only seeds that have a Redis table.
    #[arg(long)]
    redis: bool,
    /// Run only seeds that have a share group.
    #[arg(long)]
    shares: bool,
    /// Add a replicated counter to every seed, and crash it at each step of its snapshots.
    #[arg(long)]
    counter: bool,
    /// Add a topic to every seed that a cluster link copies, and then promote it or fail over.
    #[arg(long, conflicts_with = "counter")]
    link: bool,
    /// Upload the topics of every seed to a faulty bucket, back them up, and clean the bucket.
    #[arg(long, conflicts_with_all = ["counter", "link"])]
    bucket: bool,
    /// Run every seed on four to six brokers, with the balancer in its automatic mode.
    #[arg(long, conflicts_with_all = ["counter", "link", "bucket"])]
    balancer: bool,
    /// Run every seed on five brokers, and change, delete and recreate a topic that is cut off from the controller.
    #[arg(long, conflicts_with_all = ["counter", "link", "bucket", "balancer"])]
    topic_changes: bool,
    /// Run only seeds that include this fault.
    #[arg(long, value_name = "FAULT")]
    with: Option<Fault>,
    /// Number of threads; each runs whole seeds.
    #[arg(long)]
    threads: Option<usize>,
    /// Continue after the first failing seed.
    #[arg(long)]
    all: bool,
    /// Fail only if a property is violated, and not if the seeds do too little or miss a coverage mark.
    #[arg(long)]
    violations_only: bool,
    /// Number of lines to print from the end of the trace.
    #[arg(long, default_value_t = 400)]
    lines: usize,
}

/// The default number of seeds. It is enough to catch every deliberate bug (mutant) that the simulator must detect, and
/// to reach every situation that it must cover.
const DEFAULT_SEEDS: u64 = 1000;

/// Simulates one seed or a series of seeds, and prints the result.
pub fn run(sim: &SimArgs) -> ExitCode {
    let workload = if sim.counter {
        Workload::Counter
    } else if sim.link {
        Workload::Link
    } else if sim.bucket {
        Workload::Bucket
    } else if sim.balancer {
        Workload::Balancer
    } else if sim.topic_changes {
        Workload::TopicChanges
    } else {
        Workload::Standard
    };

    match sim.seed {
        Some(seed) if sim.shrink => print_trace(workload, shrunk_plan(workload, seed), sim.lines),
        Some(seed) => print_trace(workload, workload.plan(seed), sim.lines),
        None => run_campaign(workload, sim),
    }
}

/// Simplifies the simulation plan of a failing `seed`, and returns the smallest plan found that violates the same
/// property.
fn shrunk_plan(workload: Workload, seed: u64) -> Plan {
    let broken = |plan: &Plan| match campaign::run_catching_panics(plan.clone()).verdict {
        Verdict::Bad(violation) => Some(violation.check),
        Verdict::Good | Verdict::Void => None,
    };
    let plan = workload.plan(seed);
    let Some(property) = broken(&plan) else {
        return plan;
    };

    let least = shrink(plan, |plan| broken(plan) == Some(property));
    println!("{least:#?}");
    least
}

fn print_trace(workload: Workload, plan: Plan, lines: usize) -> ExitCode {
    let seed = plan.seed;
    name_seed_on_panic(workload, seed);
    let outcome = run::run_plan(plan, TraceDetail::Lines(lines));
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
        Verdict::Good => println!(
            "good: every property held; whole again after {:?}",
            outcome.recovery
        ),
        Verdict::Void => println!("void: every property held, but too little happened"),
        Verdict::Bad(violation) => println!("BAD: {violation}"),
    }

    match outcome.verdict {
        Verdict::Bad(_) => ExitCode::FAILURE,
        Verdict::Good | Verdict::Void => ExitCode::SUCCESS,
    }
}

fn run_campaign(workload: Workload, sim: &SimArgs) -> ExitCode {
    let threads = sim
        .threads
        .unwrap_or_else(|| std::thread::available_parallelism().map_or(1, NonZero::get));
    let on_bad = if sim.all {
        OnBad::Continue
    } else {
        OnBad::Stop
    };

    let begun = wall_clock();
    let shown = std::sync::Mutex::new(begun);
    let seeds = sim.seeds;
    let chosen = (sim.start..).filter(|seed| {
        (!sim.moving || Plan::draw(*seed).upkeep.moving.is_some())
            && (!sim.transactions || Plan::draw(*seed).transactions.is_some())
            && (!sim.redis || Plan::draw(*seed).upkeep.redis.is_some())
            && (!sim.shares || Plan::draw(*seed).upkeep.shares.is_some())
            && sim.with.is_none_or(|fault| Plan::draw(*seed).has(fault))
    });
    let chosen = chosen.take(usize::try_from(seeds).unwrap_or(usize::MAX));
    let summary = campaign::campaign(workload, chosen, threads, on_bad, |outcome, summary| {
        progress(outcome, summary, seeds, begun, &shown);
    });

    print!("{summary}");
    let spent = begun.elapsed().as_secs_f64();
    println!(
        "took {spent:.1} s, {:.1} seeds per second",
        f64_of(summary.seeds()) / spent
    );

    // A filtered set of seeds need not reach every mark.
    let is_filtered =
        sim.with.is_some() || sim.moving || sim.transactions || sim.redis || sim.shares;
    let needs_coverage = !is_filtered && !sim.violations_only;

    match summary
        .failure_reason()
        .filter(|_| needs_coverage || !summary.bad.is_empty())
    {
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

/// Installs a panic hook that prints the command to replay `seed`. It has to be a hook, because a release build aborts
/// on panic and so cannot catch it.
fn name_seed_on_panic(workload: Workload, seed: u64) {
    let earlier = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        eprintln!(
            "seed {seed} panics; replay: {}",
            campaign::replay_command(workload, seed)
        );
        earlier(info);
    }));
}

#[allow(
    clippy::disallowed_methods,
    reason = "progress of a long campaign is told in real time"
)]
fn wall_clock() -> Instant {
    Instant::now()
}

fn f64_of(count: u64) -> f64 {
    u32::try_from(count).map_or(f64::INFINITY, f64::from)
}
