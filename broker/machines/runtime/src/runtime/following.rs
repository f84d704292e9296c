//! Feeds the committed log to the state machine, whenever the machine does not lead.

use super::{
    Action, Actions, LoadedPart, LogReply, LogRequest, LogState, Runtime, RuntimeEvent, Ticket,
};
use crate::limits::{FAILURE_PAUSE, LOAD_ATTEMPTS_MAX, RETRY_PAUSE_MAX, SETTLE_PAUSE};
use crate::machine::{Integrity, LoadError, Machine};
use core::time::Duration;
use raftline_proto::batch::Record;
use raftline_proto::ids::{Offset, Term};
use raftline_proto::time::{Monotonic, Now};
use raftline_shard::limits::RECOVERY_TERMS;

/// The state machine's progress through the log.
#[derive(Debug, Default)]
pub(super) struct Feed {
    step: FeedStep,
    /// The offset of the next record to load.
    pub position: Offset,
    /// Whether the state is known to equal the leader's state at `position`.
    pub is_exact: bool,
    /// Whether the replica had committed more records than the last read returned.
    pub is_behind: bool,
    /// The offset after the last committed record, as the log last reported it.
    pub end: Offset,
    /// Whether any load has reached the end of the log, with or without a correct state.
    pub has_reached_end: bool,
    /// The number of records that the loaded snapshot stands for.
    pub restored: u64,
    /// The number of records loaded after the snapshot, or since this replica last led.
    pub records: u64,
    /// When loading started, or `None` while the state is empty and the snapshot has not been looked for.
    began: Option<Monotonic>,
    /// The replica's term at the last [`LogRequest::State`].
    term: Term,
    /// The start of the log at the last [`LogRequest::State`].
    start: Offset,
    /// The end of the log, if this replica leads and its whole log is committed. The machine leads once it is there.
    lead_at: Option<Offset>,
    /// The last pause after a failed request. It doubles with each failure.
    pause: Duration,
    /// The reason why loading last failed, until it succeeds.
    failure: Option<LoadError>,
    /// The number of loads in a row that reached the end of an elected replica's log without a correct state.
    pub failed_loads: u32,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum FeedStep {
    /// The state machine leads, so it receives its own records instead.
    #[default]
    Idle,
    /// The runtime waits before it queries the log's state. A change of leadership ends the pause.
    Paused(Monotonic),
    /// The runtime waits before it loads the log again after a failure.
    Failed(Monotonic),
    Describing(Ticket),
    Restoring {
        ticket: Ticket,
        part: u32,
    },
    /// The stored state is ahead of this replica's committed log, so the runtime asks for the group's.
    Confirming(Ticket),
    Reading(Ticket),
}

impl Feed {
    pub fn awaits(&self, ticket: Ticket) -> bool {
        match self.step {
            FeedStep::Describing(awaited)
            | FeedStep::Restoring {
                ticket: awaited, ..
            }
            | FeedStep::Confirming(awaited)
            | FeedStep::Reading(awaited) => awaited == ticket,
            FeedStep::Idle | FeedStep::Paused(_) | FeedStep::Failed(_) => false,
        }
    }

    pub const fn deadline(&self) -> Option<Monotonic> {
        if let FeedStep::Paused(until) | FeedStep::Failed(until) = self.step {
            Some(until)
        } else {
            None
        }
    }
}

impl<M: Machine> Runtime<M> {
    /// Queries the log's state, and abandons any read in flight.
    pub(super) fn describe(&mut self, actions: &mut Actions<M>) {
        self.feed.lead_at = None;
        self.feed.step = FeedStep::Describing(self.ask(LogRequest::State, actions));
    }

    /// Queries the log's state after a change of leadership, unless the current step ends with that query anyway.
    pub(super) fn describe_again(&mut self, actions: &mut Actions<M>) {
        if !matches!(
            self.feed.step,
            FeedStep::Restoring { .. } | FeedStep::Failed(_)
        ) {
            self.describe(actions);
        }
    }

    /// Handles the reply to the request that the current step waits for.
    pub(super) fn fed(&mut self, now: Now, reply: LogReply<'_>, actions: &mut Actions<M>) {
        let loaded = match (self.feed.step, reply) {
            (FeedStep::Describing(_), LogReply::State(state)) => {
                self.described(now, state, actions);
                Ok(())
            }
            (FeedStep::Restoring { part, .. }, LogReply::Snapshot(found)) => {
                self.restored(now, part, found, actions)
            }
            (FeedStep::Restoring { .. }, _) => {
                self.clear(now, actions);
                self.retry_later(now);
                Ok(())
            }
            (FeedStep::Confirming(_), LogReply::Confirmed(end)) => {
                if self.machine.resume().is_some_and(|last| last >= end) {
                    actions.push(Action::Report(RuntimeEvent::Reloads(
                        "its stored state is ahead of the group's log. No action is needed",
                    )));
                    self.clear(now, actions);
                }
                self.describe(actions);
                Ok(())
            }
            (
                FeedStep::Reading(_),
                LogReply::Records {
                    records,
                    next: Some(next),
                    high_watermark,
                },
            ) => self
                .load(records, next)
                .map(|()| self.read_on(now, high_watermark, actions)),
            (_, LogReply::Unreadable(detail)) => Err(LoadError::Unreadable { detail }),
            _ => {
                self.retry_later(now);
                Ok(())
            }
        };

        if let Err(why) = loaded {
            self.fail(now, why, actions);
        }
    }

    pub(super) fn fail(&mut self, now: Now, why: LoadError, actions: &mut Actions<M>) {
        self.clear(now, actions);
        self.feed.step = FeedStep::Failed(now.monotonic + FAILURE_PAUSE);
        if self.feed.failure.replace(why.clone()).is_none() {
            actions.push(Action::Report(RuntimeEvent::CannotLoad(why)));
        }
    }

    fn described(&mut self, now: Now, state: LogState, actions: &mut Actions<M>) {
        // After an unsafe recovery, the same offsets may hold other records.
        let was_recovered = state.term.0 >= self.feed.term.0 + RECOVERY_TERMS / 2;
        let went_back = state.start < self.feed.start || state.end < self.feed.position;
        if self.feed.position > Offset::ZERO && (was_recovered || went_back) {
            actions.push(Action::Report(RuntimeEvent::Reloads(
                "its log was replaced by a replica repair or by `raftline partition recover`. No action is \
                 needed",
            )));
            self.clear(now, actions);
        }

        self.feed.term = state.term;
        self.feed.start = state.start;
        self.feed.end = state.end;
        let is_elected = state.is_leader && self.elected == Some(state.term);
        if is_elected && !state.is_committed {
            // A new leader appends an entry of its own, which commits within a round trip.
            self.feed.step = FeedStep::Paused(now.monotonic + SETTLE_PAUSE);
        } else if self.feed.began.is_none() {
            self.feed.began = Some(now.monotonic);
            self.restore_part(0, actions);
        } else {
            if self.feed.position == Offset::ZERO
                && let Some(last) = self.machine.resume()
            {
                // The log is still opening. The step from this term to its real one could look like a recovery.
                if state.term == Term::ZERO {
                    return self.retry_later(now);
                }

                // A restart forgets which records are committed, and a power cut may lose the end of the local log.
                if last >= state.end {
                    self.feed.step = FeedStep::Confirming(self.ask(LogRequest::ReadIndex, actions));
                    return;
                }
                self.feed.position = last;
            }

            self.skip_to(state.start);
            // The machine must know of its setback before it answers any request.
            let may_lead = is_elected && !self.history.is_recovering();
            self.feed.lead_at = may_lead.then_some(state.end);
            self.read_on(now, state.end, actions);
        }
    }

    fn restore_part(&mut self, part: u32, actions: &mut Actions<M>) {
        self.feed.step = FeedStep::Restoring {
            ticket: self.ask(LogRequest::Snapshot { part }, actions),
            part,
        };
    }

    fn restored(
        &mut self,
        now: Now,
        part: u32,
        found: Option<LoadedPart<'_>>,
        actions: &mut Actions<M>,
    ) -> Result<(), LoadError> {
        match found {
            Some(LoadedPart {
                state,
                offset,
                is_last,
            }) => {
                if part == 0 {
                    self.feed.position = offset;
                }
                self.feed.restored += self.machine.restore(state)?;
                if !is_last {
                    self.restore_part(part + 1, actions);
                    return Ok(());
                }
            }
            // Compaction removed the snapshot while it was read.
            None if part > 0 => self.clear(now, actions),
            None => {}
        }

        self.describe(actions);
        Ok(())
    }

    fn load(&mut self, records: &[Record<'_>], next: Offset) -> Result<(), LoadError> {
        for record in records {
            self.skip_to(record.offset);
            if record.offset == self.feed.position {
                self.machine.load(record)?;
                self.feed.position = Offset(record.offset.0 + 1);
                self.feed.records += 1;
            }

            if let Some(offset) = self.machine.take_rewind() {
                self.feed.position = offset;
                return Ok(());
            }
        }

        self.skip_to(next);
        self.feed.pause = Duration::ZERO;
        Ok(())
    }

    /// Skips the offsets below `offset`, whose records were removed.
    fn skip_to(&mut self, offset: Offset) {
        if offset > self.feed.position {
            self.feed.position = offset;
            self.feed.is_exact = false;
            self.machine.note_gap();
        }
    }

    /// Decides the next step, given that this replica has committed the records below `end`.
    fn read_on(&mut self, now: Now, end: Offset, actions: &mut Actions<M>) {
        let is_due_to_lead = self
            .feed
            .lead_at
            .is_some_and(|end| self.feed.position >= end);

        self.feed.end = end;
        self.feed.is_behind = self.feed.position < end && !is_due_to_lead;

        if !self.feed.is_behind {
            self.feed.has_reached_end = true;
            let integrity = self.machine.caught_up();
            if let Some(why) = self.machine.take_failure() {
                return self.fail(now, why, actions);
            }

            match integrity {
                Integrity::Exact => self.became_exact(actions),
                Integrity::Incomplete if !is_due_to_lead => self.feed.is_exact = false,
                Integrity::Incomplete | Integrity::Broken => {
                    self.feed.failed_loads += u32::from(is_due_to_lead);
                    if !is_due_to_lead || self.feed.failed_loads < LOAD_ATTEMPTS_MAX {
                        return self.reload(now, actions);
                    }
                    if !self.ends_at_setback() {
                        return self.fail(now, LoadError::Inconsistent, actions);
                    }

                    self.machine.salvage();
                    if let Some(why) = self.machine.take_failure() {
                        return self.fail(now, why, actions);
                    }

                    actions.push(Action::Report(RuntimeEvent::Salvaged));
                    self.became_exact(actions);
                }
            }
        }

        self.with_machine(now, actions, M::state_changed);
        if is_due_to_lead {
            self.feed.step = FeedStep::Idle;
            self.lead(now, self.feed.term, actions);
        } else {
            let read = LogRequest::Read {
                from: self.feed.position,
                term: self.feed.term,
            };
            self.feed.step = FeedStep::Reading(self.ask(read, actions));
        }

        self.serve_applied_reads(now, actions);
    }

    /// Returns whether the loaded log is exactly the part that a restore or an unsafe recovery kept. Only then has an
    /// operator accepted that records are missing.
    fn ends_at_setback(&self) -> bool {
        match self.history.own_setback() {
            Some(setback) => self.feed.position <= setback.end,
            None => self.history.follows_unrecorded_setback(self.feed.term),
        }
    }

    fn became_exact(&mut self, actions: &mut Actions<M>) {
        self.feed.failed_loads = 0;
        self.feed.is_exact = true;
        if self.feed.failure.take().is_some() {
            actions.push(Action::Report(RuntimeEvent::LoadsAgain));
        }
        self.synchronise(actions);
    }

    /// Starts again from an empty state. A follower that copies a compacted log may get here repeatedly, so it pauses
    /// for longer than the last attempt took, up to a limit.
    fn reload(&mut self, now: Now, actions: &mut Actions<M>) {
        let took = self
            .feed
            .began
            .map_or(Duration::ZERO, |began| now.monotonic.since(began));
        let pause = match self.elected {
            Some(_) => SETTLE_PAUSE,
            None => (took * 2).clamp(RETRY_PAUSE_MAX, RETRY_PAUSE_MAX * 5),
        };

        if self.feed.failed_loads <= 1 && !self.ends_at_setback() && !self.history.is_read_only() {
            actions.push(Action::Report(RuntimeEvent::Reloads(
                OVERTAKEN_BY_COMPACTION,
            )));
        }
        self.clear(now, actions);
        self.feed.step = FeedStep::Paused(now.monotonic + pause);
    }

    /// Empties the state. The caller chooses the next step.
    pub(super) fn clear(&mut self, now: Now, actions: &mut Actions<M>) {
        self.feed = Feed {
            term: self.feed.term,
            end: self.feed.end,
            has_reached_end: self.feed.has_reached_end,
            failure: self.feed.failure.take(),
            failed_loads: self.feed.failed_loads,
            ..Feed::default()
        };
        self.reads.forget_contact();
        self.machine.clear();
        self.with_machine(now, actions, M::state_changed);
        self.serve_applied_reads(now, actions);
    }

    fn retry_later(&mut self, now: Now) {
        self.feed.pause = (self.feed.pause * 2).clamp(SETTLE_PAUSE, RETRY_PAUSE_MAX);
        self.feed.step = FeedStep::Paused(now.monotonic + self.feed.pause);
    }
}

/// The reason in [`RuntimeEvent::Reloads`] when compaction has overtaken a replica that was loading its log.
pub const OVERTAKEN_BY_COMPACTION: &str = "log compaction removed records before they were loaded. No data is lost, and no action is needed";
