//! Log compaction (docs/decisions/0007): the leader decides when and up to where, by a command in the log; every
//! replica carries out the last command that is committed, as soon as its own log is durable that far.
//!
//! The leader looks by the shard's slow timer, and only after growth or when something becomes old enough. An idle
//! partition costs nothing.

use super::Partition;
use super::marks::{Mark, Marks};
use super::producer_snapshots::is_of_the_past;
use super::producers::SnapshotPlace;
use crate::coordinator::configs::RATIO_ONE;
use crate::group::Group;
use crate::group::context::Context;
use crate::group::tail::TailBody;
use crate::types::{CompactionFacts, CompactionRule, Effect, ShardAlarm};
use core::time::Duration;
use raftline_proto::command::Command;
use raftline_proto::entry::EntryBody;
use raftline_proto::ids::{EntryId, Index, Offset};
use raftline_proto::time::{Monotonic, Now};

/// What a partition knows of its compaction.
#[derive(Debug, Default)]
pub(crate) struct Compaction {
    /// The last command committed here.
    ordered: Option<Ordered>,
    /// What this replica's log is compacted by; `None` if that is not known.
    done: Option<CompactionRule>,
    work: Work,
    /// How long was waited after the last failure in a row; none since a success.
    waited: Option<Duration>,
    /// Compaction points, with the time when each was committed here: what is older than `delete.retention.ms` may
    /// lose its tombstones. A restart finds them with the time of the restart, which delays that and nothing else.
    points: Marks,
    /// Commit indexes with the time when each was seen, while leading: for `min.compaction.lag.ms`.
    ages: Marks,
    /// The partition's `committed_bytes` when the leader looked last.
    bytes_seen: Option<u64>,
    /// When the leader may look again after growth,
    due: Monotonic,
    /// and when it will without.
    again: Option<Monotonic>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Ordered {
    rule: CompactionRule,
    end_offset: Offset,
}

/// What this replica is doing about its orders.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Work {
    #[default]
    Idle,
    Running,
    /// The last job came to nothing. Tried again then.
    Waiting {
        again: Monotonic,
    },
}

impl Compaction {
    /// A command was committed.
    fn ordered(&mut self, ordered: Ordered, now: Monotonic, tombstones_age: Duration) {
        let Ordered { mut rule, end_offset } = ordered;
        if let Some(before) = self.ordered {
            rule.through = rule.through.max(before.rule.through);
            rule.tombstones_before = rule.tombstones_before.max(before.rule.tombstones_before);
        }
        self.ordered = Some(Ordered { rule, end_offset });
        self.points.note(Mark { index: rule.through, end_offset, at: now }, tombstones_age);
        self.points.forget(|point| point.end_offset <= rule.tombstones_before);
    }

    /// What is to be done now, by a replica whose log is durable through `durable`.
    fn next_job(&mut self, now: Monotonic, durable: Index) -> Option<CompactionRule> {
        let rule = self.outstanding().filter(|rule| rule.through <= durable)?;
        match self.work {
            Work::Running => None,
            Work::Waiting { again } if again > now => None,
            Work::Waiting { .. } | Work::Idle => Some(rule),
        }
    }

    /// What the last command that is committed here says.
    pub fn rule(&self) -> CompactionRule {
        self.ordered.unwrap_or_default().rule
    }

    /// Whether this replica's log is known to be rid of the tombstones that the last command lets go.
    pub fn has_dropped_tombstones(&self) -> bool {
        self.done.map_or(Offset::ZERO, |done| done.tombstones_before) >= self.rule().tombstones_before
    }

    fn outstanding(&self) -> Option<CompactionRule> {
        self.ordered.map(|ordered| ordered.rule).filter(|rule| self.done != Some(*rule))
    }

    /// When a failed job is tried again. Not if it has to wait for the disk then: a sync that is done is an event.
    pub fn deadline(&self, durable: Index) -> Option<Monotonic> {
        match self.work {
            Work::Waiting { again } => {
                self.outstanding().filter(|rule| rule.through <= durable).map(|_| again)
            }
            Work::Idle | Work::Running => None,
        }
    }

    /// The log was thrown away: what it was compacted by went with it.
    pub fn reset(&mut self) {
        self.done = None;
    }

    /// Leadership begins, or the topic's configs are others: look soon.
    pub fn look_anew(&mut self) {
        (self.bytes_seen, self.due) = (None, Monotonic::ZERO);
    }
}

impl Partition {
    /// Carries out a committed command.
    pub fn obey<P>(
        &mut self,
        (id, base_offset): (EntryId, Offset),
        command: &Command,
        context: &mut Context<'_, '_, P>,
    ) {
        let index = id.index;
        match *command {
            Command::Compact { through, end_offset, tombstones_before, start_offset } => {
                if through >= index || end_offset > base_offset || tombstones_before > end_offset {
                    ignored_command(context);
                    return;
                }
                let rule = CompactionRule { through, tombstones_before };
                let age = millis(self.settings.delete_retention_ms);
                self.machine_snapshots.compacted(through);
                self.compaction.ordered(Ordered { rule, end_offset }, context.now().monotonic, age);
                context.trim_to(start_offset.min(base_offset));
            }
            Command::TrimTo { offset, reason } if offset <= base_offset => {
                self.trim((offset, reason), index, context);
            }
            Command::TrimTo { .. } => ignored_command(context),
            Command::Producers { ref producers } if is_of_the_past(producers, index) => {
                self.producer_snapshot_committed(
                    SnapshotPlace { index, offset: base_offset },
                    producers,
                    context,
                );
            }
            Command::Producers { .. } => ignored_command(context),
            Command::MachineSnapshot { part, is_last, .. } => {
                self.machine_snapshots.committed(id, part, is_last);
            }
        }
    }

    /// Orders the compaction that the log asks for, if this replica can do it now.
    pub fn compact_if_ready<P>(&mut self, context: &mut Context<'_, '_, P>) {
        let Some(status) = context.status() else { return };
        let durable = status.durable;
        let compaction = &mut self.compaction;
        if context.admission().draining {
            if let Work::Waiting { .. } = compaction.work {
                compaction.work = Work::Idle;
            }
            return;
        }
        if let Some(rule) = compaction.next_job(context.now().monotonic, durable) {
            compaction.work = Work::Running;
            let group = context.id();
            context.effect(Effect::Compact { group, rule });
        }
    }

    /// A job is done.
    pub fn compacted(&mut self, rule: CompactionRule) {
        let compaction = &mut self.compaction;
        (compaction.work, compaction.waited, compaction.done) = (Work::Idle, None, Some(rule));
    }

    /// A job came to nothing. The log is as it was.
    pub fn compaction_failed<P>(&mut self, context: &Context<'_, '_, P>) {
        let shortest = context.config().timings.retention_interval;
        let compaction = &mut self.compaction;
        let wait = compaction.waited.map_or(shortest, |waited| (waited * 2).min(shortest * FAILED_WAITS_MAX));
        compaction.waited = Some(wait);
        compaction.work = Work::Waiting { again: context.now().monotonic + wait };
    }

    /// When the leader wants to look whether to compact; `None` if nothing can come of it.
    pub fn compaction_due(&self, group: &Group) -> Option<Monotonic> {
        if !group.status()?.leads() || !self.settings.cleanup.compacts() {
            return None;
        }
        let grown = self.compaction.bytes_seen != Some(self.committed_bytes);
        grown.then_some(self.compaction.due).into_iter().chain(self.compaction.again).min()
    }

    /// Asks how much of the log is compacted: the answer comes to [`Partition::surveyed`].
    pub fn survey<P>(&mut self, context: &mut Context<'_, '_, P>) {
        let due = context.now().monotonic + context.config().timings.retention_interval;
        self.compaction.bytes_seen = Some(self.committed_bytes);
        (self.compaction.due, self.compaction.again) = (due, None);
        let group = context.id();
        context.effect(Effect::Survey { group });
    }

    /// Decides whether to compact, and up to where.
    pub fn surveyed<P>(&mut self, facts: &CompactionFacts, context: &mut Context<'_, '_, P>) {
        let Some(status) = context.status().filter(|status| status.leads()) else { return };
        if context.admission().draining || !self.settings.cleanup.compacts() {
            return;
        }
        let (now, tail) = (context.now(), context.tail());
        let soon = now.monotonic + context.config().timings.retention_interval;
        let under_way =
            tail.pending().any(|entry| matches!(entry.body, TailBody::Command(Command::Compact { .. })))
                || self.compaction.outstanding().is_some();
        if under_way {
            self.compaction.again = Some(soon);
            return;
        }
        let here = Mark { index: tail.applied(), end_offset: tail.high_watermark(), at: now.monotonic };
        // A replica that has left the group may be wanted again, with all that it holds.
        let held = if context.group().is_moving() { Index::ZERO } else { status.held_by_all() };
        let Some((through, command)) = next_compaction(self, facts, (here, held), tail.start_offset(), now)
        else {
            self.compaction.again = next_look(self, facts, here.index, now).map(|at| at.max(soon));
            return;
        };
        self.compaction.again = Some(soon);
        // Refused as busy, or in the middle of a hand-over: the next look will see to it.
        let Ok(()) = self.producer_snapshot_above(through, context) else { return };
        let _ = context.propose(EntryBody::Command(command), None);
    }
}

fn ignored_command<P>(context: &mut Context<'_, '_, P>) {
    context.alarm(ShardAlarm::Unexpected("a committed command that speaks of what comes after it"));
}

/// The command to propose, with its point, if one is called for. `held` is what every replica is known to have.
fn next_compaction(
    partition: &mut Partition,
    facts: &CompactionFacts,
    (here, held): (Mark, Index),
    start_offset: Offset,
    now: Now,
) -> Option<(Index, Command)> {
    let Partition { settings, compaction, .. } = partition;
    let last = compaction.ordered.unwrap_or_default();
    let lag = millis(settings.compaction_lag_ms_min);
    compaction.ages.note(here, lag);
    let ripe = if lag.is_zero() { Some(here) } else { compaction.ages.older(lag, now.monotonic, here.index) };
    let bytes = u128::from(facts.clean_bytes) + u128::from(facts.dirty_bytes);
    let dirty_share = u128::from(facts.dirty_bytes) * u128::from(RATIO_ONE);
    let dirty = dirty_share >= u128::from(settings.dirty_ratio_millionths) * bytes
        && facts.dirty_bytes >= settings.segment_bytes.min(DIRTY_BYTES_MIN);
    let age_ms = facts.dirty_since.map(|since| now.wall.get().saturating_sub(since.get()));
    let overdue = settings.compaction_lag_ms_max.is_some_and(|max| age_ms >= Some(max));
    // Without a record above the last point there is nothing to compact: what is there are commands and snapshots.
    let grown = |mark: &Mark| mark.index > last.rule.through && mark.end_offset > last.end_offset;
    let forward = ripe.filter(|mark| grown(mark) && (dirty || overdue));
    let age = millis(settings.delete_retention_ms);
    let old = compaction.points.older(age, now.monotonic, held);
    let tombstones_before = old.map_or(Offset::ZERO, |mark| mark.end_offset).max(last.rule.tombstones_before);
    // The last that is old enough is better than all before it.
    compaction.points.forget(|point| old.is_some_and(|old| point.index < old.index));
    compaction.ages.forget(|mark| ripe.is_some_and(|ripe| mark.index < ripe.index));
    if forward.is_none() && tombstones_before == last.rule.tombstones_before {
        return None;
    }
    let (through, end_offset) =
        forward.map_or((last.rule.through, last.end_offset), |mark| (mark.index, mark.end_offset));
    Some((through, Command::Compact { through, end_offset, tombstones_before, start_offset }))
}

/// When something that is not due now will be, without anything being written.
fn next_look(partition: &Partition, facts: &CompactionFacts, here: Index, now: Now) -> Option<Monotonic> {
    let Partition { settings, compaction, .. } = partition;
    let through = compaction.rule().through;
    let lag = millis(settings.compaction_lag_ms_min);
    let ripens = (!lag.is_zero() && here > through).then(|| compaction.ages.next(lag, through)).flatten();
    let overdue = facts.dirty_since.zip(settings.compaction_lag_ms_max).map(|(since, max)| {
        now.monotonic + millis(since.get().saturating_add(max).saturating_sub(now.wall.get()))
    });
    let age = millis(settings.delete_retention_ms);
    // One that is old enough and could not be used waits for a replica.
    let patience = now.monotonic + LAGGING_REPLICA_WAIT;
    let tombstones = compaction.points.next(age, Index::ZERO);
    let tombstones = tombstones.map(|at| if at <= now.monotonic { patience } else { at });
    // What is ripe already waits for more of it.
    let ripens = ripens.filter(|at| *at > now.monotonic);
    ripens.into_iter().chain(overdue).chain(tombstones).min()
}

impl Default for Ordered {
    fn default() -> Self {
        let rule = CompactionRule { through: Index::ZERO, tombstones_before: Offset::ZERO };
        Self { rule, end_offset: Offset::ZERO }
    }
}

fn millis(ms: i64) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}

/// A log is not compacted for less than this, or than one segment if that is smaller, unless `max.compaction.lag.ms`
/// says so: each time costs a segment of its own.
const DIRTY_BYTES_MIN: u64 = 1 << 20;

/// A job that fails is tried again after this many of the slow timer's intervals at the latest.
const FAILED_WAITS_MAX: u32 = 16;

/// How often the leader looks whether a replica that holds up the removal of tombstones has caught up.
const LAGGING_REPLICA_WAIT: Duration = Duration::from_secs(600);
