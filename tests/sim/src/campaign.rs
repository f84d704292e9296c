//! Runs a campaign: a series of simulations, one per seed. Sums up their outcomes, and decides whether the campaign as
//! a whole passes.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Mutex;
use std::time::Duration;

use super::marks::{Mark, Marks};
use super::plan::{Fault, Plan, Workload};
use super::run::{self, Outcome, TraceDetail, Verdict};
use super::trace::mix;
use super::world::Counts;

/// The totals over all simulations of a campaign (a series of seeds).
#[derive(Clone, Debug, Default)]
pub struct Summary {
    pub workload: Workload,
    /// The number of seeds that passed, and had enough activity for the pass to be meaningful.
    pub good: u64,
    /// The seeds that passed, but had too little activity for the pass to be meaningful.
    pub void: Vec<u64>,
    /// The seeds that violated a property, each with its violation.
    pub bad: Vec<(u64, String)>,
    /// The activity counters, summed over all runs.
    pub counts: Counts,
    /// How often the simulations reached each of the situations that the simulator is required to cover.
    pub marks: Marks,
    /// The lowest seed that reached each situation. A test can run that seed to cover a rare one.
    pub first_seeds: BTreeMap<Mark, u64>,
    /// The number of trace events in all runs.
    pub events: u64,
    /// The number of observations passed to the checkers.
    pub facts: u64,
    /// The total virtual time.
    pub elapsed: Duration,
    /// The total virtual time of the simulations that combine log corruption with reassignments or joining brokers.
    pub elapsed_moving_corrupt: Duration,
    /// The longest time that a cluster took to recover after the faults stopped.
    pub recovery_max: Duration,
    /// The seed with the longest recovery.
    pub slowest: u64,
    /// A hash over the event traces of all simulations. If a code change leaves it the same, no simulation behaved
    /// differently.
    pub hash: u64,
}

impl Summary {
    /// Adds one seed's outcome to the totals.
    pub fn add(&mut self, outcome: &Outcome) {
        match &outcome.verdict {
            Verdict::Good => self.good += 1,
            Verdict::Void => self.void.push(outcome.seed),
            Verdict::Bad(violation) => self.bad.push((outcome.seed, violation.to_string())),
        }
        self.marks.add(&outcome.marks);

        for (mark, _) in outcome.marks.counts().filter(|(_, count)| *count > 0) {
            let first = self.first_seeds.entry(mark).or_insert(outcome.seed);
            *first = outcome.seed.min(*first);
        }
        self.events += outcome.events;
        self.facts += outcome.facts;
        self.elapsed += outcome.elapsed;

        let plan = Plan::draw(outcome.seed);
        if plan.has(Fault::Rot) && (plan.upkeep.moving.is_some() || plan.founders < plan.nodes) {
            self.elapsed_moving_corrupt += outcome.elapsed;
        }

        if outcome.recovery > self.recovery_max {
            self.recovery_max = outcome.recovery;
            self.slowest = outcome.seed;
        }

        let mine = &mut self.counts;
        let theirs = &outcome.counts;
        mine.acks += theirs.acks;
        mine.elections += theirs.elections;
        mine.faults += theirs.faults;
        mine.starts += theirs.starts;
        mine.served += theirs.served;
        mine.messages += theirs.messages;
        mine.closed_by_disk += theirs.closed_by_disk;

        // The result must not depend on the order in which seeds finish.
        self.hash = self
            .hash
            .wrapping_add(mix(outcome.seed ^ outcome.hash.rotate_left(32)));
    }

    /// Returns the number of seeds run so far.
    #[must_use]
    pub fn seeds(&self) -> u64 {
        self.good + self.void.len() as u64 + self.bad.len() as u64
    }

    /// Returns the required situations (coverage marks) that no seed reached.
    #[must_use]
    pub fn missed(&self) -> Vec<Mark> {
        let mut missed = self.marks.missed();
        missed.retain(|mark| mark.workload() == self.workload);
        missed
    }

    /// Returns why the campaign fails: a violated property, too many seeds with too little activity, or a required
    /// situation that no seed reached. Returns `None` if it passes.
    #[must_use]
    pub fn failure_reason(&self) -> Option<String> {
        if let Some((seed, text)) = self.bad.iter().min() {
            return Some(format!(
                "seed {seed}: {text}\nreplay: {}",
                replay_command(self.workload, *seed)
            ));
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

/// Returns the shell command that reruns `seed` and prints its trace.
#[must_use]
pub fn replay_command(workload: Workload, seed: u64) -> String {
    match workload {
        Workload::Standard => format!("just sim --seed {seed}"),
        Workload::Counter => format!("just sim --counter --seed {seed}"),
        Workload::Link => format!("just sim --link --seed {seed}"),
        Workload::Bucket => format!("just sim --bucket --seed {seed}"),
        Workload::TopicChanges => format!("just sim --topic-changes --seed {seed}"),
        Workload::Balancer => format!("just sim --balancer --seed {seed}"),
    }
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
            self.elapsed_moving_corrupt.as_secs()
        )?;

        writeln!(formatter, "trace hash of all: {:016x}", self.hash)?;
        writeln!(formatter, "marks:")?;
        self.marks.counts().try_for_each(|(mark, count)| {
            let first = self
                .first_seeds
                .get(&mark)
                .map_or(String::new(), |seed| format!("  first in seed {seed}"));
            writeln!(formatter, "  {:<28} {count:>9}{first}", format!("{mark:?}"))
        })
    }
}

/// The action to take after a seed violates a property.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnBad {
    /// Stop without running the remaining seeds.
    Stop,
    /// Run the remaining seeds.
    Continue,
}

/// Runs `seeds` on `threads` threads, each seed on one thread. Calls `progress` after every seed.
#[must_use]
pub fn campaign(
    workload: Workload,
    seeds: impl Iterator<Item = u64> + Send,
    threads: usize,
    on_bad: OnBad,
    progress: impl Fn(&Outcome, &Summary) + Sync,
) -> Summary {
    let seeds = Mutex::new(seeds);
    let next = || seeds.lock().expect("no holder of this lock panics").next();
    let summary = Mutex::new(Summary {
        workload,
        ..Summary::default()
    });
    std::thread::scope(|scope| {
        for _ in 0..threads.max(1) {
            scope.spawn(|| {
                while let Some(seed) = next() {
                    let outcome = run_catching_panics(workload.plan(seed));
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

/// Runs the simulation that `plan` describes. A panic in the code under test is reported as a violated property.
#[must_use]
pub fn run_catching_panics(plan: Plan) -> Outcome {
    let seed = plan.seed;
    match std::panic::catch_unwind(|| run::run_plan(plan, TraceDetail::Hash)) {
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
