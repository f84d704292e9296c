//! Time-based and size-based retention. The leader finds the whole segments that exceed a limit, and deletes their
//! records with a command in the log, as for a client (`delete_records.rs`). All replicas therefore start at the same
//! offset, whatever their clocks say. Each then removes its own segments that hold only deleted records. A leader whose
//! wall clock is distrusted deletes nothing by age, and one without a controller deletes nothing at all.
//!
//! Each shard has one retention timer, which also triggers compaction checks, and runs only while a partition may have
//! something to remove. Long retention times are checked rarely, and sizes only after growth.

use super::Partition;
use super::delete_records::deleted_below;
use crate::deadlines::earliest;
use crate::group::Group;
use crate::group::context::Context;
use crate::group::tail::{TailBody, TailEntry};
use crate::limits::PENDING_ENTRIES_MAX;
use crate::types::{Effect, ExpiredPrefix};
use core::time::Duration;
use raftline_proto::command::{Command, TrimReason};
use raftline_proto::entry::EntryBody;
use raftline_proto::time::Monotonic;
use raftline_raft::types::ProposeError;

/// The schedule and state of a partition's retention checks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RetentionState {
    /// The partition's `committed_bytes` when `retention.bytes` was last checked. No new check is needed until the log
    /// grows. `None` if the topic's configs have changed since.
    bytes_seen: Option<u64>,
    /// When to check next for records beyond `retention.ms`, or beyond `retention.bytes` if the log has grown.
    due: Monotonic,
    /// Whether the last check repeated an earlier one, after the executor had read timestamps for it.
    was_repeated: bool,
    /// Whether segments that hold only deleted records may still be on disk.
    pub held: PendingTrim,
    /// The reason why records were most recently deleted from this partition.
    pub reason: TrimReason,
}

impl Default for RetentionState {
    fn default() -> Self {
        let bytes_seen = None;
        let due = Monotonic::ZERO;
        let held = PendingTrim::No;
        Self {
            bytes_seen,
            due,
            was_repeated: false,
            held,
            reason: TrimReason::Asked,
        }
    }
}

impl RetentionState {
    /// Schedules an early retention check, after an election or a config change.
    pub fn check_soon(&mut self) {
        self.bytes_seen = None;
        self.due = Monotonic::ZERO;
    }
}

/// The state of segments that should have been removed but may still be on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PendingTrim {
    /// No segments are known to be awaiting removal.
    No,
    /// The segments cannot be removed until the log has a newer snapshot of the idempotent producers' state. Only the
    /// leader keeps checking, since it must write that snapshot.
    ForSnapshot,
    /// The segments are being removed. One more retention check is scheduled, because the removal needs a file write
    /// that may fail.
    Recheck,
}

/// The selection of partitions that run their retention check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CleanupScope {
    /// Only the partitions whose retention check is due.
    Due,
    /// All partitions, because disk space is low.
    All,
}

impl Partition {
    /// Returns when the partition next needs a retention or compaction check.
    pub fn cleanup_due(&self, group: &Group) -> Option<Monotonic> {
        earliest([self.retention_due(group), self.compaction_due(group)])
    }

    /// Runs the retention and compaction checks that `look` selects.
    pub fn check_cleanup<P>(&mut self, look: CleanupScope, context: &mut Context<'_, '_, P>) {
        let now = context.now().monotonic;
        let is_due =
            |at: Option<Monotonic>| at.is_some_and(|at| at <= now || look == CleanupScope::All);
        let group = context.group();
        let retain = is_due(self.retention_due(group));
        let survey = is_due(self.compaction_due(group));
        if retain {
            self.retain(context);
        }

        if survey {
            self.survey(context);
        }
    }

    /// Returns when the next retention check is due, or `None` if there can be nothing to remove.
    fn retention_due(&self, group: &Group) -> Option<Monotonic> {
        let leads = group.status()?.leads();
        let tail = &group.tail;
        let empty = tail.start().offset.min(tail.start_offset()) == tail.high_watermark();
        let grown = self.retention.bytes_seen != Some(self.committed_bytes);
        let by_age =
            leads && (self.settings.retention_ms.is_some() || self.has_ageing_uploads(tail));

        // Deleted records leave the disk only after growth seals their segment.
        let by_growth = leads && self.size_limit().is_some() || deleted_below(tail).is_some();
        let again = match self.retention.held {
            PendingTrim::No => false,
            PendingTrim::ForSnapshot => leads,
            PendingTrim::Recheck => true,
        };
        let discards = leads && self.settings.discards_remote && tail.has_remote_records();

        (!empty && (by_age || (by_growth && grown) || again || discards))
            .then_some(self.retention.due)
    }

    /// Resumes removing old segments, which had to wait until a newer snapshot of the idempotent producers' state was
    /// committed.
    pub fn resume_retention<P>(&mut self, context: &mut Context<'_, '_, P>) {
        self.retain(context);
        self.retention.held = PendingTrim::No;
        self.schedule_recheck(context);
    }

    /// Repeats a check for which the executor had to read timestamps. Only the first repetition is immediate, because
    /// a growing log always has more to read.
    pub fn times_scanned<P>(&mut self, context: &mut Context<'_, '_, P>) {
        if self.retention.was_repeated {
            return self.schedule_recheck(context);
        }

        self.retain(context);
        self.retention.was_repeated = true;
    }

    /// Schedules one more retention check, to verify that the removal of segments has completed.
    pub fn schedule_recheck<P>(&mut self, context: &Context<'_, '_, P>) {
        if self.retention.held != PendingTrim::ForSnapshot {
            self.retention.held = PendingTrim::Recheck;
            self.retention.due =
                context.now().monotonic + context.config().timings.retention_interval;
        }
    }

    fn size_limit(&self) -> Option<u64> {
        self.settings
            .local_retention_bytes
            .or(self.settings.retention_bytes)
    }

    fn retain<P>(&mut self, context: &mut Context<'_, '_, P>) {
        let Some(status) = context.status() else {
            return;
        };

        let leads = status.leads();
        let commit = status.commit;
        let group = context.id();
        let now = context.now();
        let settings = &self.settings;
        let slowest = match (self.size_limit(), deleted_below(context.tail())) {
            (None, None) => settings
                .local_retention_ms
                .or(settings.retention_ms)
                .map_or(Duration::ZERO, age_interval),
            (Some(_), _) | (_, Some(_)) => Duration::ZERO,
        };

        let retention = &mut self.retention;
        retention.due = now.monotonic + slowest.max(context.config().timings.retention_interval);
        retention.bytes_seen = Some(self.committed_bytes);
        retention.held = PendingTrim::No;
        retention.was_repeated = false;

        if leads && !context.admission().may_clean_up {
            retention.due = now.monotonic + context.config().timings.retention_interval;
            retention.bytes_seen = None;
        } else if leads {
            self.measure_local(context);

            let older_than = self.segment_age_limit(context);
            let bytes_max = settings.retention_bytes;
            let up_to = commit.next();

            if older_than.is_some() || bytes_max.is_some() {
                context.effect(Effect::FindExpired {
                    group,
                    older_than,
                    bytes_max,
                    up_to,
                });
            }
        }

        self.trim_files(commit, context);
    }

    /// Proposes the deletion of the records that the executor found to be beyond the retention limits.
    pub fn appraised<P>(
        &mut self,
        outlived: Option<ExpiredPrefix>,
        context: &mut Context<'_, '_, P>,
    ) {
        let Some(ExpiredPrefix { below, reason }) = outlived else {
            return;
        };

        let trims = |entry: &TailEntry| match entry.body {
            TailBody::Command(Command::TrimTo { offset, .. }) => offset >= below,
            TailBody::Command(_)
            | TailBody::Plain
            | TailBody::Data(_)
            | TailBody::Metadata(_)
            | TailBody::Snapshot(_) => false,
        };

        let tail = context.tail();
        let is_news = below > tail.start_offset() && below <= tail.high_watermark();
        let may = context.leads()
            && !context.admission().draining
            && tail.pending().len() < PENDING_ENTRIES_MAX
            && !tail.pending().any(trims);

        if is_news && may {
            // If the proposal fails as busy or during a leadership transfer, the next check retries it.
            let stands = self.producer_snapshot_above_offset(below, context);
            let _ = stands.and_then(|()| propose_trim(ExpiredPrefix { below, reason }, context));
            self.schedule_recheck(context);
        }
    }
}

pub(super) fn propose_trim<P>(
    expired: ExpiredPrefix,
    context: &mut Context<'_, '_, P>,
) -> Result<(), ProposeError> {
    let trim = Command::TrimTo {
        offset: expired.below,
        reason: expired.reason,
    };
    context.propose(EntryBody::Command(trim), None).map(drop)
}

/// Returns the interval between age checks: a sixteenth of the retention time, and at most ten minutes.
fn age_interval(retention_ms: i64) -> Duration {
    let ms = u64::try_from(retention_ms).unwrap_or(0) / 16;
    Duration::from_millis(ms).min(AGE_INTERVAL_MAX)
}

const AGE_INTERVAL_MAX: Duration = Duration::from_secs(600);
