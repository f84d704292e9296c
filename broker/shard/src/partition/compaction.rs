//! Schedules log compaction (docs/decisions/0007). The leader decides when and how far to compact, and writes that as a
//! command in the log. Every replica executes the last committed command once its own log is durable that far.
//!
//! The leader checks on the shard's retention timer, and only after the log has grown or records have become old
//! enough. An idle partition costs nothing.

use super::Partition;
use super::marks::{Mark, Marks};
use super::producer_snapshots::refers_only_to_earlier_entries;
use super::producers::SnapshotPosition;
use super::record_ages::RecordAges;
use super::tombstone_horizon::TombstoneHorizon;
use super::tombstone_times::TombstoneTimes;
use crate::deadlines::earliest;
use crate::group::Group;
use crate::group::context::Context;
use crate::group::tail::{TailBody, TailEntry};
use crate::limits::TOMBSTONE_TIMES_LEVEL;
use crate::topic_configs::RATIO_ONE;
use crate::types::{CompactionFacts, CompactionRule, DiskSpace, Effect, ShardAlarm};
use alloc::sync::Arc;
use core::time::Duration;
use raftline_proto::command::{Command, CompactionPoint};
use raftline_proto::entry::{BatchInfo, EntryBody};
use raftline_proto::ids::{EntryId, Index, Offset};
use raftline_proto::record_time::age_origin;
use raftline_proto::time::{Monotonic, Now};

/// A partition's compaction state.
#[derive(Debug, Default)]
pub(crate) struct Compaction {
    /// The last committed log entry in which a leader ordered all replicas to compact.
    ordered: Option<CompactionOrder>,
    /// How far this replica's log was last compacted and which tombstones were removed, or `None` if that is unknown.
    done: Option<CompactionRule>,
    work: JobState,
    /// The delay that was used after the latest failed compaction job. A success resets it to `None`.
    waited: Option<Duration>,
    /// The log position up to which each compaction command compacts, with the time at which the command committed on
    /// this replica. Tombstones below a position may be removed once that time is `delete.retention.ms` ago.
    points: Marks,
    times: TombstoneTimes,
    ages: RecordAges,
    horizon: TombstoneHorizon,
    /// The partition's `committed_bytes` when the leader last checked whether to compact.
    bytes_seen: Option<u64>,
    /// The earliest time at which the leader checks again whether to compact, if the log has grown.
    due: Monotonic,
    /// The time at which the leader checks again whether to compact, even if the log has not grown.
    again: Option<Monotonic>,
    /// Whether a client has asked for a compaction since the leader's last check.
    is_demanded: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct CompactionOrder {
    rule: CompactionRule,
    end_offset: Offset,
}

/// The state of this replica's compaction job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum JobState {
    #[default]
    Idle,
    /// A job is compacting the records below this offset.
    Running { end_offset: Offset },
    /// The last job failed, and will be retried at `again`.
    Waiting { again: Monotonic },
}

impl Compaction {
    /// Records a committed log entry in which the leader orders all replicas to compact.
    fn ordered(&mut self, ordered: CompactionOrder, now: Monotonic, tombstones_age: Duration) {
        let CompactionOrder {
            mut rule,
            end_offset,
        } = ordered;
        if let Some(before) = self.ordered {
            rule.through = rule.through.max(before.rule.through);
            rule.tombstones_before = rule.tombstones_before.max(before.rule.tombstones_before);
        }

        self.ordered = Some(CompactionOrder { rule, end_offset });
        self.points.note(
            Mark {
                index: rule.through,
                end_offset,
                at: now,
            },
            tombstones_age,
        );

        self.points
            .forget(|point| point.end_offset <= rule.tombstones_before);
    }

    /// Returns the compaction to run now, if any, given that the log is durable through `durable`.
    fn next_job(&mut self, now: Monotonic, durable: Index) -> Option<CompactionRule> {
        let rule = self.outstanding().filter(|rule| rule.through <= durable)?;
        match self.work {
            JobState::Running { .. } => None,
            JobState::Waiting { again } if again > now => None,
            JobState::Waiting { .. } | JobState::Idle => Some(rule),
        }
    }

    /// Returns how far to compact and which tombstones to remove, according to the leader's last committed order to
    /// compact.
    pub fn rule(&self) -> CompactionRule {
        self.ordered.unwrap_or_default().rule
    }

    /// Returns whether this replica is known to have removed every tombstone that the leader's last order to compact
    /// marked as expired.
    pub fn has_dropped_tombstones(&self) -> bool {
        self.done
            .map_or(Offset::ZERO, |done| done.tombstones_before)
            >= self.rule().tombstones_before
    }

    /// Returns the offset below which the last committed order compacts.
    pub fn end_offset(&self) -> Offset {
        self.ordered.unwrap_or_default().end_offset
    }

    /// Returns the offset below which this replica has compacted, or zero while an order is outstanding.
    pub fn completed_below(&self) -> Offset {
        match self.outstanding() {
            Some(_) => Offset::ZERO,
            None => self.end_offset(),
        }
    }

    /// Returns the last committed order, unless this replica has carried it out.
    pub fn outstanding(&self) -> Option<CompactionRule> {
        self.ordered
            .map(|ordered| ordered.rule)
            .filter(|rule| self.done != Some(*rule))
    }

    /// Returns when to retry a failed compaction job. Returns `None` if the job is waiting for an fsync, because the
    /// completed fsync triggers the job without a timer.
    pub fn deadline(&self, durable: Index) -> Option<Monotonic> {
        match self.work {
            JobState::Waiting { again } => self
                .outstanding()
                .filter(|rule| rule.through <= durable)
                .map(|_| again),
            JobState::Idle | JobState::Running { .. } => None,
        }
    }

    /// Forgets the completed compaction, because the log was discarded.
    pub fn reset(&mut self) {
        self.done = None;
    }

    /// Schedules an early check of whether to compact, after an election or a config change.
    pub fn check_soon(&mut self) {
        self.bytes_seen = None;
        self.due = Monotonic::ZERO;
    }
}

impl Partition {
    /// Applies a committed partition command: a compaction, a deletion of old records, or a snapshot.
    pub fn apply_command<P>(
        &mut self,
        (id, base_offset): (EntryId, Offset),
        command: &Command,
        context: &mut Context<'_, '_, P>,
    ) {
        let index = id.index;
        match *command {
            Command::Compact {
                through,
                end_offset,
                tombstones_before,
                start_offset,
                ref points,
            } => {
                if through >= index || end_offset > base_offset || tombstones_before > end_offset {
                    ignored_command(context);
                    return;
                }

                let rule = CompactionRule {
                    through,
                    tombstones_before,
                };
                let age = millis(self.settings.delete_retention_ms);

                self.machine_snapshots.compacted(through);
                self.compaction.times = TombstoneTimes(Arc::clone(points));
                self.compaction.ordered(
                    CompactionOrder { rule, end_offset },
                    context.now().monotonic,
                    age,
                );
                context.trim_to(start_offset.min(base_offset));
            }
            Command::TrimTo { offset, reason } if offset <= base_offset => {
                self.trim((offset, reason), index, context);
            }
            Command::TrimTo { .. } => ignored_command(context),
            Command::Producers { ref producers }
                if refers_only_to_earlier_entries(producers, index) =>
            {
                self.producer_snapshot_committed(
                    SnapshotPosition {
                        index,
                        offset: base_offset,
                    },
                    producers,
                    context,
                );
            }
            Command::Producers { .. } => ignored_command(context),
            Command::ForgetProducers { through } => self.producers.sweep_committed(index, through),
            Command::MachineSnapshot { part, is_last, .. } => {
                self.machine_snapshots.committed(id, part, is_last);
            }
            Command::Manifest(_) => self.manifest_committed(index, context),
            Command::LinkState(ref state) => {
                let place = SnapshotPosition {
                    index,
                    offset: base_offset,
                };
                self.copies.committed(place, **state);
                self.resume_held_retention(context);
            }
        }
    }

    /// Records the age of a committed batch. A follower needs it once it becomes the leader.
    pub fn note_batch_age<P>(
        &mut self,
        entry: &TailEntry,
        batch: &BatchInfo,
        context: &Context<'_, '_, P>,
    ) {
        let now = context.now();
        let age = match context.status() {
            // The leader takes its samples when it checks whether to compact.
            Some(status) if status.leads() => return,
            Some(_) => Duration::ZERO,
            // The replica is replaying its log.
            None => {
                let origin = age_origin(batch.max_timestamp, now.wall);
                millis(now.wall.get().saturating_sub(origin.get()))
            }
        };

        let mark = Mark {
            index: entry.id.index,
            end_offset: entry.base_offset + u64::from(batch.record_count),
            at: now.monotonic,
        };
        let lag = millis(self.settings.compaction_lag_ms_min);
        self.compaction.ages.note(mark, age, lag);
    }

    /// Starts the compaction that the leader last ordered through the log, if this replica can run it now.
    pub fn compact_if_ready<P>(&mut self, context: &mut Context<'_, '_, P>) {
        let Some(status) = context.status() else {
            return;
        };

        let durable = status.durable;
        let compaction = &mut self.compaction;
        if context.admission().draining {
            if let JobState::Waiting { .. } = compaction.work {
                compaction.work = JobState::Idle;
            }
            return;
        }

        if let Some(rule) = compaction.next_job(context.now().monotonic, durable) {
            let end_offset = compaction.ordered.unwrap_or_default().end_offset;
            compaction.work = JobState::Running { end_offset };
            let group = context.id();
            let aborted = self.transactions.aborted_below(end_offset);
            context.effect(Effect::Compact {
                group,
                rule,
                aborted,
                is_internal: self.is_internal,
            });
        }
    }

    /// Records a completed compaction job.
    pub fn compacted(&mut self, rule: CompactionRule) {
        let compaction = &mut self.compaction;
        if let JobState::Running { end_offset } = compaction.work {
            self.transactions.forget_aborted_below(end_offset);
        }
        compaction.work = JobState::Idle;
        compaction.waited = None;
        compaction.done = Some(rule);
    }

    /// Schedules a retry, with backoff, of a failed job. The log is unchanged.
    pub fn compaction_failed<P>(&mut self, context: &Context<'_, '_, P>) {
        let shortest = context.config().timings.retention_interval;
        let compaction = &mut self.compaction;
        let wait = compaction.waited.map_or(shortest, |waited| {
            (waited * 2).min(shortest * FAILED_WAITS_MAX)
        });
        compaction.waited = Some(wait);
        compaction.work = JobState::Waiting {
            again: context.now().monotonic + wait,
        };
    }

    /// Returns when the leader should next check whether to compact, or `None` if no check is needed.
    pub fn compaction_due(&self, group: &Group) -> Option<Monotonic> {
        if !group.status()?.leads() || !self.settings.cleanup.compacts() {
            return None;
        }
        let grown = self.compaction.bytes_seen != Some(self.committed_bytes);
        grown
            .then_some(self.compaction.due)
            .into_iter()
            .chain(self.compaction.again)
            .min()
    }

    /// Makes the leader compact its whole log now, unless it has already ordered a compaction up to `below`.
    pub fn demand_compaction<P>(&mut self, below: Offset, context: &mut Context<'_, '_, P>) {
        if context.leads() && self.compaction.end_offset() < below {
            self.compaction.is_demanded = true;
            self.survey(context);
        }
    }

    /// Asks the executor how much of the log is compacted. [`Partition::surveyed`] handles the answer.
    pub fn survey<P>(&mut self, context: &mut Context<'_, '_, P>) {
        let due = context.now().monotonic + context.config().timings.retention_interval;
        self.compaction.bytes_seen = Some(self.committed_bytes);
        self.compaction.due = due;
        self.compaction.again = None;
        let group = context.id();
        context.effect(Effect::Survey { group });
    }

    /// Decides, on the leader, whether and how far to compact. Proposes a log entry that orders all replicas to do so.
    pub fn surveyed<P>(&mut self, facts: &CompactionFacts, context: &mut Context<'_, '_, P>) {
        let is_demanded = core::mem::take(&mut self.compaction.is_demanded);
        let Some(status) = context.status().filter(|status| status.leads()) else {
            return;
        };
        if context.admission().draining || !self.settings.cleanup.compacts() {
            return;
        }

        let now = context.now();
        let tail = context.tail();
        let soon = now.monotonic + context.config().timings.retention_interval;
        let under_way = tail
            .pending()
            .any(|entry| matches!(entry.body, TailBody::Command(Command::Compact { .. })))
            || self.compaction.outstanding().is_some();
        if under_way || tail.has_remote_records() || !context.admission().may_clean_up {
            self.compaction.again = Some(soon);
            return;
        }

        // Compaction stays below the last stable offset, because an open transaction's records may still be aborted.
        let (index, end_offset) = match self.transactions.oldest_open() {
            Some(open) => (
                open.start.index.previous().unwrap_or_default(),
                open.start.offset,
            ),
            None => (tail.applied(), tail.high_watermark()),
        };
        let here = Mark {
            index,
            end_offset,
            at: now.monotonic,
        };

        // Keep tombstones during a reassignment: a replica that left may be added back with its old log.
        let held = status
            .held_by_all()
            .filter(|_| !context.group().is_moving());
        let held = self
            .compaction
            .horizon
            .advance(held, now.monotonic, &context.config().timings);
        let Some((through, command)) =
            next_compaction(self, (facts, is_demanded), (here, held), context)
        else {
            self.compaction.again = match self.uploads.delays_compaction(now.monotonic) {
                true => Some(soon),
                false => next_check(self, facts, here, now).map(|at| at.max(soon)),
            };
            return;
        };

        self.compaction.again = Some(soon);

        // If the proposal fails as busy or during a leadership transfer, the next check retries it.
        let Ok(()) = self.producer_snapshot_above(through, context) else {
            return;
        };

        let _ = context.propose(EntryBody::Command(command), None);
    }
}

fn ignored_command<P>(context: &mut Context<'_, '_, P>) {
    context.alarm(ShardAlarm::Unexpected(
        "the replica ignored an invalid cleanup entry in its log, and removed no records because of it",
    ));
}

/// Returns the index through which to compact and the command to propose, if a compaction is needed. `held` is the last
/// entry that no replica can lose unnoticed.
fn next_compaction<P>(
    partition: &mut Partition,
    (facts, is_demanded): (&CompactionFacts, bool),
    (here, held): (Mark, Index),
    context: &Context<'_, '_, P>,
) -> Option<(Index, Command)> {
    let now = context.now();
    let disk = context.admission().disk;
    let Partition {
        settings,
        compaction,
        uploads,
        ..
    } = partition;
    let last = compaction.ordered.unwrap_or_default();
    let lag = millis(settings.compaction_lag_ms_min);
    compaction.ages.note(here, Duration::ZERO, lag);

    let ripe = if lag.is_zero() || is_demanded {
        Some(here)
    } else {
        compaction.ages.older(lag, now.monotonic, here)
    };
    let bytes = u128::from(facts.clean_bytes) + u128::from(facts.dirty_bytes);
    let dirty_share = u128::from(facts.dirty_bytes) * u128::from(RATIO_ONE);
    let age_ms = facts
        .dirty_since
        .map(|since| now.wall.get().saturating_sub(since.get()));

    // Kafka compacts a segment once it is full or has reached `segment.ms`.
    let fills_segment = facts.dirty_bytes >= settings.segment_bytes.min(DIRTY_BYTES_MIN)
        || age_ms >= Some(settings.segment_ms);

    // A full disk accepts no records, so the uncompacted part would never reach the dirty ratio.
    let is_disk_full = disk != DiskSpace::Enough;
    let reaches_ratio = dirty_share >= u128::from(settings.dirty_ratio_millionths) * bytes;
    let dirty = fills_segment && (reaches_ratio || is_disk_full);

    let urgent_lag_ms = if is_demanded {
        Some(0)
    } else {
        settings
            .compaction_lag_ms_max
            .filter(|max| age_ms >= Some(uploads.urgent_age_ms(*max)))
    };
    let overdue = urgent_lag_ms.is_some();

    // Without a new record above the last point, the log has gained only commands and snapshots.
    let grown = |mark: &Mark| mark.index > last.rule.through && mark.end_offset > last.end_offset;
    let forward = ripe.filter(|mark| grown(mark) && (dirty || overdue));

    // Without a step forward, the command may still remove tombstones, which a running upload also delays.
    let (index, end_offset) = forward.map_or((last.rule.through, last.end_offset), |mark| {
        (mark.index, mark.end_offset)
    });
    let wanted = Mark {
        index,
        end_offset,
        at: now.monotonic,
    };
    let forward =
        Some(uploads.compactable(wanted, last.end_offset, urgent_lag_ms, disk)?).filter(grown);

    let age = millis(settings.delete_retention_ms);
    let old = compaction.points.older(age, now.monotonic, held);

    let has_wall_time = context.admission().feature_level >= TOMBSTONE_TIMES_LEVEL
        && context
            .peers()
            .is_clock_trusted(context.node(), now, &context.config().timings);
    let expired_by_log = if has_wall_time {
        compaction
            .times
            .expired_below(settings.delete_retention_ms, now.wall, held)
    } else {
        Offset::ZERO
    };
    let tombstones_before = old
        .map_or(Offset::ZERO, |mark| mark.end_offset)
        .max(expired_by_log)
        .min(last_record(here))
        .max(last.rule.tombstones_before);

    // The latest mark that is old enough supersedes all earlier ones.
    compaction
        .points
        .forget(|point| old.is_some_and(|old| point.index < old.index));

    let (through, end_offset) = forward.map_or((last.rule.through, last.end_offset), |mark| {
        (mark.index, mark.end_offset)
    });

    // An earlier compaction lacks a time if it preceded the feature level, or if the clock was not trusted.
    let lacks_time = end_offset > tombstones_before && !compaction.times.covers(end_offset);
    let point = (has_wall_time && lacks_time).then_some(CompactionPoint {
        through,
        end_offset,
        at: now.wall,
    });
    if forward.is_none() && point.is_none() && tombstones_before == last.rule.tombstones_before {
        return None;
    }

    Some((
        through,
        Command::Compact {
            through,
            end_offset,
            tombstones_before,
            start_offset: context.tail().start_offset(),
            points: compaction
                .times
                .next(point, tombstones_before, settings.delete_retention_ms),
        },
    ))
}

/// Returns the offset of the last record before `end`, which stays even if it is an expired tombstone. librdkafka does not
/// move its position past an empty batch, so an application that reads up to the end offset would wait forever.
const fn last_record(end: Mark) -> Offset {
    Offset(end.end_offset.0.saturating_sub(1))
}

/// Returns when a compaction can next become due without any new writes.
fn next_check(
    partition: &Partition,
    facts: &CompactionFacts,
    here: Mark,
    now: Now,
) -> Option<Monotonic> {
    let Partition {
        settings,
        compaction,
        ..
    } = partition;
    let through = compaction.rule().through;
    let lag = millis(settings.compaction_lag_ms_min);
    let ripens = (!lag.is_zero() && here.index > through)
        .then(|| compaction.ages.next(lag, now.monotonic, through))
        .flatten();

    // Returns when the first uncompacted batch reaches an age.
    let dirty_for = |age_ms: i64| {
        let due = facts.dirty_since?.get().saturating_add(age_ms);
        Some(now.monotonic + millis(due.saturating_sub(now.wall.get())))
    };
    let overdue = settings
        .compaction_lag_ms_max
        .and_then(|max| dirty_for(partition.uploads.urgent_age_ms(max)));

    // Records that are already old enough are waiting for the dirty ratio, not for a time.
    let fills_segment = dirty_for(settings.segment_ms).filter(|at| *at > now.monotonic);

    let age = millis(settings.delete_retention_ms);
    let may_remove_more = compaction.rule().tombstones_before < last_record(here);
    let timed_here = compaction
        .points
        .first()
        .map(|point| (point.at + age, point.index));
    let timed_by_log = compaction.times.0.first().map(|point| {
        let due = point.at.get().saturating_add(settings.delete_retention_ms);
        (
            now.monotonic + millis(due.saturating_sub(now.wall.get())),
            point.through,
        )
    });
    let oldest_point = timed_here.into_iter().chain(timed_by_log).min();
    let tombstones = oldest_point
        .filter(|_| may_remove_more)
        .map(|(due, index)| {
            if due > now.monotonic {
                return due;
            }

            // A point that is old enough but still unused is waiting for the replicas.
            compaction
                .horizon
                .next_step(index)
                .unwrap_or(now.monotonic + LAGGING_REPLICA_WAIT)
        });

    earliest([ripens, overdue, fills_segment, tombstones])
}

impl Default for CompactionOrder {
    fn default() -> Self {
        let rule = CompactionRule {
            through: Index::ZERO,
            tombstones_before: Offset::ZERO,
        };
        Self {
            rule,
            end_offset: Offset::ZERO,
        }
    }
}

fn millis(ms: i64) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}

/// The minimum number of uncompacted bytes that starts a compaction, or the segment size if that is smaller. Each
/// compaction adds a segment, so the minimum prevents many tiny segments. `segment.ms` and
/// `max.compaction.lag.ms` override it.
const DIRTY_BYTES_MIN: u64 = 1 << 20;

/// The longest backoff after a failed compaction job, in multiples of the retention check interval.
const FAILED_WAITS_MAX: u32 = 16;

/// How often the leader checks whether a lagging replica has caught up, while that replica delays the removal of
/// tombstones. Tombstones are not removed until every replica has them.
const LAGGING_REPLICA_WAIT: Duration = Duration::from_secs(600);
