//! Retention: the leader looks which whole segments of its log are too old or too much, and has the group delete their
//! records, by a command in the log as it does for a client (`delete_records.rs`). So all replicas begin at the same offset,
//! whatever their clocks say. Each lets go of its own segments that hold nothing but deleted records.
//! The same slow timer has leaders look whether to compact. A leader whose wall clock is doubted lets nothing go by age.
//!
//! There is one timer a shard, and only while some partition could have something to let go. Age is looked at rarely
//! where records live long; size only after growth.

use super::Partition;
use super::delete_records::deleted_below;
use crate::group::Group;
use crate::group::context::Context;
use crate::group::tail::{TailBody, TailEntry};
use crate::limits::PENDING_ENTRIES_MAX;
use crate::types::{Effect, Outlived};
use core::time::Duration;
use raftline_proto::command::{Command, TrimReason};
use raftline_proto::entry::EntryBody;
use raftline_proto::time::{Monotonic, Timestamp};

/// When retention last looked.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RetentionState {
    /// The partition's `committed_bytes` when size was looked at: without growth that rule lets nothing go. `None` if its
    /// bound is another since.
    bytes_seen: Option<u64>,
    /// When age, or size after growth, is looked at next.
    due: Monotonic,
    /// Whether segments that were to go are still there.
    pub held: Overdue,
    /// Why records went last.
    pub reason: TrimReason,
}

impl Default for RetentionState {
    fn default() -> Self {
        let (bytes_seen, due, held) = (None, Monotonic::ZERO, Overdue::No);
        Self { bytes_seen, due, held, reason: TrimReason::Asked }
    }
}

impl RetentionState {
    /// The topic's configs are others: look soon.
    pub fn look_anew(&mut self) {
        (self.bytes_seen, self.due) = (None, Monotonic::ZERO);
    }
}

/// What becomes of segments that were to go and are still there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Overdue {
    /// There are none, as far as is known.
    No,
    /// They wait for another snapshot of the producers. Only the leader looks again meanwhile: it is to write one.
    ForSnapshot,
    /// They should go about now. It is looked once more later whether they did: a file may not have been written.
    LookAgain,
}

/// Which groups look at their retention.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Look {
    /// Those for which it is time.
    Due,
    /// All: space is short.
    All,
}

impl Partition {
    /// When the partition wants the shard's slow timer.
    pub fn slow_due(&self, group: &Group) -> Option<Monotonic> {
        self.retention_due(group).into_iter().chain(self.compaction_due(group)).min()
    }

    /// Looks whether something of the log may go, or may be compacted.
    pub fn look<P>(&mut self, look: Look, context: &mut Context<'_, '_, P>) {
        let now = context.now().monotonic;
        let is_due = |at: Option<Monotonic>| at.is_some_and(|at| at <= now || look == Look::All);
        let group = context.group();
        let (retain, survey) = (is_due(self.retention_due(group)), is_due(self.compaction_due(group)));
        if retain {
            self.retain(context);
        }
        if survey {
            self.survey(context);
        }
    }

    /// When retention is to look; `None` if it has nothing to let go.
    fn retention_due(&self, group: &Group) -> Option<Monotonic> {
        let leads = group.status()?.leads();
        let tail = &group.tail;
        let empty = tail.start().offset == tail.high_watermark();
        let grown = self.retention.bytes_seen != Some(self.committed_bytes);
        let by_age = leads && self.settings.retention_ms.is_some();
        // What is deleted goes when its segment is sealed.
        let by_growth = leads && self.settings.retention_bytes.is_some() || deleted_below(tail).is_some();
        let again = match self.retention.held {
            Overdue::No => false,
            Overdue::ForSnapshot => leads,
            Overdue::LookAgain => true,
        };
        (!empty && (by_age || (by_growth && grown) || again)).then_some(self.retention.due)
    }

    /// What held segments back is over.
    pub fn retain_at_last<P>(&mut self, context: &mut Context<'_, '_, P>) {
        self.retain(context);
        self.retention.held = Overdue::No;
        self.look_again(context);
    }

    /// Something goes: looks once more later, whether all of it has gone.
    pub fn look_again<P>(&mut self, context: &Context<'_, '_, P>) {
        if self.retention.held != Overdue::ForSnapshot {
            self.retention.held = Overdue::LookAgain;
            self.retention.due = context.now().monotonic + context.config().timings.retention_interval;
        }
    }

    fn retain<P>(&mut self, context: &mut Context<'_, '_, P>) {
        let Some(status) = context.status() else { return };
        let (leads, commit) = (status.leads(), status.commit);
        let (group, now) = (context.id(), context.now());
        let settings = &self.settings;
        let slowest = match (settings.retention_bytes, deleted_below(context.tail())) {
            (None, None) => settings.retention_ms.map_or(Duration::ZERO, age_interval),
            (Some(_), _) | (_, Some(_)) => Duration::ZERO,
        };
        let retention = &mut self.retention;
        retention.due = now.monotonic + slowest.max(context.config().timings.retention_interval);
        retention.bytes_seen = Some(self.committed_bytes);
        retention.held = Overdue::No;
        if leads {
            // A clock that is days ahead would have everything go.
            let timings = &context.config().timings;
            let by_age = settings
                .retention_ms
                .filter(|_| context.peers().is_clock_right(context.node(), now, timings));
            let older_than = by_age.map(|ms| Timestamp(now.wall.get().saturating_sub(ms)));
            let (bytes_max, up_to) = (settings.retention_bytes, commit.next());
            if older_than.is_some() || bytes_max.is_some() {
                context.effect(Effect::Appraise { group, older_than, bytes_max, up_to });
            }
        }
        self.trim_files(commit, context);
    }

    /// What of the leader's log is not covered by retention any more. Deleted for all, then: by the group.
    pub fn appraised<P>(&mut self, outlived: Option<Outlived>, context: &mut Context<'_, '_, P>) {
        let Some(Outlived { below, reason }) = outlived else { return };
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
            // Refused as busy, or in the middle of a hand-over: the next look will see to it.
            let trim = EntryBody::Command(Command::TrimTo { offset: below, reason });
            let stands = self.producer_snapshot_above_offset(below, context);
            let _ = stands.and_then(|()| context.propose(trim, None));
            self.look_again(context);
        }
    }
}

/// How often age is looked at: often enough that records outlive their time by a sixteenth of it, at most ten minutes.
fn age_interval(retention_ms: i64) -> Duration {
    let ms = u64::try_from(retention_ms).unwrap_or(0) / 16;
    Duration::from_millis(ms).min(AGE_INTERVAL_MAX)
}

const AGE_INTERVAL_MAX: Duration = Duration::from_secs(600);
