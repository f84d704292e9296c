//! Reads the counters of applications' state machines.

use super::Metrics;
use super::collector::SampleSet;
use std::sync::atomic::Ordering;

impl Metrics {
    pub(super) fn gather_applications(&self, found: &mut SampleSet) {
        let applications = &self.broker.applications;
        found.set(
            "raftline_machine_stopped_replicas",
            applications.stopped.read().len() as u64,
        );

        for (machine, counts) in &applications.counts {
            for (metric, count) in [
                ("raftline_machine_commands", &counts.commands),
                ("raftline_machine_queries", &counts.queries),
                ("raftline_machine_snapshots", &counts.snapshots),
                ("raftline_machine_restores", &counts.restores),
                ("raftline_machine_resumes", &counts.resumes),
            ] {
                found.by(metric, machine, count.load(Ordering::Relaxed));
            }
        }
    }
}
