//! Crashes the counter's replicas at each step of a snapshot. A step is named by the coverage mark of its crash.

use std::time::Duration;

use raftline_applications::limits::TRIM_DELAY;
use raftline_proto::time::Monotonic;
use raftline_shard::types::RequestId;

use super::{Step, World};
use crate::facts::Life;
use crate::marks::Mark;
use crate::node::CrashKind;
use crate::random::Odds;
use crate::trace::Place;

/// A run's progress through [`LEADER_STEPS`], which starts at a step that depends on the seed.
#[derive(Default)]
pub(super) struct SnapshotCrashes {
    count: u64,
    /// The end of the pause after a crash. Without it, no leader would last long enough to trim its log.
    paused_until: Monotonic,
}

impl World {
    /// Sometimes schedules the crash of a process that has just reached `step`. If the step is a request to the log, the
    /// crash happens only while that request is unanswered.
    pub(super) fn aim_crash(&mut self, life: Life, step: Mark, during: Option<RequestId>) {
        let now = self.heap.now();
        let is_due = match LEADER_STEPS.iter().position(|known| *known == step) {
            Some(position) => {
                let turn = self.plan.seed.wrapping_add(self.snapshot_crashes.count);
                now >= self.snapshot_crashes.paused_until
                    && turn % LEADER_STEPS.len() as u64 == position as u64
            }
            None => self.rng.hit(Odds::percent(20)),
        };
        if !is_due {
            return;
        }

        let delay_max = match during {
            Some(_) => self.plan.disks.sync_max + self.plan.network.delay_max,
            None if step == Mark::CrashBeforeTrim => TRIM_DELAY / 2,
            None => Duration::ZERO,
        };
        let at = now + self.rng.span(Duration::ZERO, delay_max);

        self.heap.push(at, Step::SnapshotCrash(life, step, during));
    }

    /// Performs a crash that [`World::aim_crash`] has scheduled, unless it comes too late.
    pub(super) fn crash_in_snapshot(&mut self, life: Life, step: Mark, during: Option<RequestId>) {
        let is_answered = during.is_some_and(|request| !self.users.pending.contains_key(&request));
        if is_answered || self.faults_ended_at.is_some() || self.machines(life).is_none() {
            return;
        }

        if LEADER_STEPS.contains(&step) {
            self.snapshot_crashes.count += 1;
            self.snapshot_crashes.paused_until =
                self.heap.now() + self.rng.around(self.plan.safety / 5);
        }

        self.counts.faults += 1;
        self.mark(step);
        self.trace(Place::on(life.node), "aimed crash", step as u64, || {
            format!("{step:?}")
        });

        let kind = if self.rng.coin() {
            CrashKind::Kill
        } else {
            CrashKind::PowerLoss
        };
        self.die(life.node, kind);
    }
}

/// The steps that a leader takes. The other steps belong to a replica that restores a snapshot.
const LEADER_STEPS: [Mark; 9] = [
    Mark::CrashWithStateFrozen,
    Mark::CrashDuringFirstPart,
    Mark::CrashAfterFirstPart,
    Mark::CrashDuringMiddlePart,
    Mark::CrashAfterMiddlePart,
    Mark::CrashDuringLastPart,
    Mark::CrashAfterLastPart,
    Mark::CrashBeforeTrim,
    Mark::CrashDuringTrim,
];
