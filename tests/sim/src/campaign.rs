//! Many seeds: run, counted, and judged together.

use std::fmt;
use std::sync::Mutex;
use std::time::Duration;

use super::marks::{Mark, Marks};
use super::plan::{Fault, Plan};
use super::run::{self, Outcome, Story, Verdict};
use super::trace::mix;
use super::world::Counts;

/// What a campaign came to.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    /// Seeds that proved something.
    pub good: u64,
    /// Seeds in which too little happened.
    pub void: Vec<u64>,
    /// Seeds that broke a property, with what was broken.
    pub bad: Vec<(u64, String)>,
    /// How much happened.
    pub counts: Counts,
    /// The situations reached.
    pub marks: Marks,
    /// Events in all stories.
    pub events: u64,
    /// Facts judged.
    pub facts: u64,
    /// Virtual time.
    pub elapsed: Duration,
    /// Of that, in runs where bytes rot and replicas move or brokers join.
    pub elapsed_moving_rotten: Duration,
    /// The longest that a cluster took to become whole.
    pub recovery_max: Duration,
    /// The seed that took it.
    pub slowest: u64,
    /// All stories in one number: the same while a change changes no run.
    pub hash: u64,
}

impl Summary {
    /// Takes in a seed's outcome.
    pub fn add(&mut self, outcome: &Outcome) {
        match &outcome.verdict {
            Verdict::Good => self.good += 1,
            Verdict::Void => self.void.push(outcome.seed),
            Verdict::Bad(violation) => self.bad.push((outcome.seed, violation.to_string())),
        }
        self.marks.add(&outcome.marks);
        self.events += outcome.events;
        self.facts += outcome.facts;
        self.elapsed += outcome.elapsed;
        let plan = Plan::draw(outcome.seed);
        if plan.has(Fault::Rot) && (plan.upkeep.moving.is_some() || plan.founders < plan.nodes) {
            self.elapsed_moving_rotten += outcome.elapsed;
        }
        if outcome.recovery > self.recovery_max {
            (self.recovery_max, self.slowest) = (outcome.recovery, outcome.seed);
        }
        let (mine, theirs) = (&mut self.counts, &outcome.counts);
        mine.acks += theirs.acks;
        mine.elections += theirs.elections;
        mine.faults += theirs.faults;
        mine.starts += theirs.starts;
        mine.served += theirs.served;
        mine.messages += theirs.messages;
        mine.closed_by_disk += theirs.closed_by_disk;
        // The same in whatever order the seeds come to their ends.
        self.hash = self.hash.wrapping_add(mix(outcome.seed ^ outcome.hash.rotate_left(32)));
    }

    /// Seeds taken in.
    #[must_use]
    pub fn seeds(&self) -> u64 {
        self.good + self.void.len() as u64 + self.bad.len() as u64
    }

    /// Situations that no seed reached.
    #[must_use]
    pub fn missed(&self) -> Vec<Mark> {
        self.marks.missed()
    }

    /// Why the campaign proves nothing or shows a fault; `None` if it is green.
    #[must_use]
    pub fn complaint(&self) -> Option<String> {
        if let Some((seed, text)) = self.bad.iter().min() {
            return Some(format!("seed {seed}: {text}\nreplay: {}", replay(*seed)));
        }
        if self.void.len() as u64 * 4 > self.seeds() {
            return Some(format!(
                "{} of {} seeds are void: too little happened",
                self.void.len(),
                self.seeds()
            ));
        }
        let missed = self.missed();
        (!missed.is_empty()).then(|| format!("never reached: {missed:?}"))
    }
}

/// The command that repeats a seed with its story.
#[must_use]
pub fn replay(seed: u64) -> String {
    format!("cargo run --release -p raftline-sim -- --seed {seed}")
}

impl fmt::Display for Summary {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts = &self.counts;
        writeln!(
            formatter,
            "{} seeds: {} good, {} void, {} bad; {:.0} virtual seconds, {} events, {} facts judged",
            self.seeds(),
            self.good,
            self.void.len(),
            self.bad.len(),
            self.elapsed.as_secs_f64(),
            self.events,
            self.facts
        )?;
        writeln!(
            formatter,
            "{} acks, {} records served, {} elections, {} faults, {} starts, {} messages, {} logs closed by a bad disk",
            counts.acks,
            counts.served,
            counts.elections,
            counts.faults,
            counts.starts,
            counts.messages,
            counts.closed_by_disk
        )?;
        writeln!(
            formatter,
            "slowest recovery after the last fault: {:.2} s (seed {})",
            self.recovery_max.as_secs_f64(),
            self.slowest
        )?;
        writeln!(
            formatter,
            "with changes of membership and rot together: {} virtual seconds",
            self.elapsed_moving_rotten.as_secs()
        )?;
        writeln!(formatter, "trace hash of all: {:016x}", self.hash)?;
        write!(formatter, "marks:\n{}", self.marks)
    }
}

/// Whether to go on after a bad seed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnBad {
    /// Stop at the first.
    Stop,
    /// Run all seeds.
    GoOn,
}

/// Runs seeds on so many threads, each seed on one. `progress` sees every outcome as it comes.
#[must_use]
pub fn campaign(
    seeds: impl Iterator<Item = u64> + Send,
    threads: usize,
    on_bad: OnBad,
    progress: impl Fn(&Outcome, &Summary) + Sync,
) -> Summary {
    let seeds = Mutex::new(seeds);
    let next = || seeds.lock().expect("no holder of this lock panics").next();
    let summary = Mutex::new(Summary::default());
    std::thread::scope(|scope| {
        for _ in 0..threads.max(1) {
            scope.spawn(|| {
                while let Some(seed) = next() {
                    let outcome = run_guarded(Plan::draw(seed));
                    let mut summary = summary.lock().expect("no holder of this lock panics");
                    summary.add(&outcome);
                    progress(&outcome, &summary);
                    if on_bad == OnBad::Stop && !summary.bad.is_empty() {
                        return;
                    }
                }
            });
        }
    });
    summary.into_inner().expect("no holder of this lock panics")
}

/// Runs a plan; a panic of the code under test is a broken property like any other.
#[must_use]
pub fn run_guarded(plan: Plan) -> Outcome {
    let seed = plan.seed;
    match std::panic::catch_unwind(|| run::run_plan(plan, Story::Hash)) {
        Ok(outcome) => outcome,
        Err(panic) => {
            let text = panic
                .downcast_ref::<String>()
                .cloned()
                .or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()))
                .unwrap_or_else(|| "a panic without words".to_owned());
            let check = "no panic";
            Outcome {
                seed,
                verdict: Verdict::Bad(super::check::Violation { check, text }),
                counts: Counts::default(),
                marks: Marks::default(),
                hash: 0,
                events: 0,
                facts: 0,
                recovery: Duration::ZERO,
                elapsed: Duration::ZERO,
                lines: Vec::new(),
            }
        }
    }
}
