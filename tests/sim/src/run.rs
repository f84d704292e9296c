//! Runs one seed: injects faults, waits for recovery, and produces a verdict.

use std::time::Duration;

use raftline_proto::time::Monotonic;

use super::check::Violation;
use super::marks::Marks;
use super::plan::{Family, Plan};
use super::trace::Trace;
use super::world::{Counts, World};

/// The verdict and statistics of one run.
#[derive(Clone, Debug)]
pub struct Outcome {
    pub seed: u64,
    pub verdict: Verdict,
    /// The activity counters, which decide whether the run did enough for a pass to be meaningful.
    pub counts: Counts,
    /// How often the run reached each of the situations that the simulator must cover.
    pub marks: Marks,
    /// The hash of the whole trace.
    pub hash: u64,
    /// The number of trace events.
    pub events: u64,
    /// The number of observations passed to the checkers.
    pub facts: u64,
    /// The virtual time from the last fault until the cluster had recovered.
    pub recovery: Duration,
    /// The total virtual time.
    pub elapsed: Duration,
    /// The last lines of the trace, if they were requested.
    pub lines: Vec<String>,
}

/// The pass or fail result of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Every property held, and the run had enough activity for that to be meaningful.
    Good,
    /// Every property held, but the run had too little activity for that to be meaningful.
    Void,
    /// A property was violated.
    Bad(Violation),
}

/// The amount of detail to keep about a run's events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TraceDetail {
    /// Keep only a hash of the event trace.
    Hash,
    /// Keep a hash of the event trace, and this many of its last lines as text.
    Lines(usize),
}

/// Generates the plan for `seed` and simulates it.
#[must_use]
pub fn run(seed: u64, story: TraceDetail) -> Outcome {
    run_plan(Plan::draw(seed), story)
}

/// Simulates `plan`. `story` sets how much of the event trace is kept, and does not affect the simulation.
#[must_use]
pub fn run_plan(plan: Plan, story: TraceDetail) -> Outcome {
    let seed = plan.seed;
    let limit = recovery_limit(&plan);
    let safety = Monotonic::ZERO + plan.safety;
    let trace = match story {
        TraceDetail::Hash => Trace::hash_only(),
        TraceDetail::Lines(bound) => Trace::with_lines(bound),
    };
    let mut world = World::new(plan, trace);
    world.run(safety);
    world.run_scenario();

    let mut recovery = Duration::ZERO;
    if world.judge.violation.is_none() {
        world.stop_faults();
        recovery = world.await_recovery(limit);
    }

    let verdict = match world.judge.violation.take() {
        Some(violation) => Verdict::Bad(violation),
        None if is_void(&world.counts) => Verdict::Void,
        None => Verdict::Good,
    };

    Outcome {
        seed,
        verdict,
        counts: world.counts,
        marks: world.judge.marks.clone(),
        hash: world.judge.trace.hash(),
        events: world.judge.trace.events(),
        facts: world.judge.checks.facts(),
        recovery,
        elapsed: world.elapsed(),
        lines: world.judge.trace.lines().map(str::to_owned).collect(),
    }
}

/// Returns the time that the cluster may take to recover after the faults stop. It allows five election timeouts for
/// electing a leader, plus time for client timeouts and retransmissions.
fn recovery_limit(plan: &Plan) -> Duration {
    let elections = plan.timings.heartbeat_timeout + plan.timings.election_max * 5;
    let rest = match plan.family {
        Family::Plain => Duration::from_secs(14),
        Family::Adversarial => Duration::from_secs(8),
    };
    elections + rest
}

fn is_void(counts: &Counts) -> bool {
    counts.acks < ACKS_MIN || counts.elections < ELECTIONS_MIN || counts.faults < FAULTS_MIN
}

/// The fewest acknowledged batches for a passing run to count as meaningful.
const ACKS_MIN: u64 = 30;
const ELECTIONS_MIN: u64 = 3;
const FAULTS_MIN: u64 = 2;
